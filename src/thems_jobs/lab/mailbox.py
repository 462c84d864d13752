"""The lab's SMTP relay. It stores all email in a Maildir and delivers none."""

import mailbox
from collections.abc import Iterator
from email import message_from_bytes, policy
from email.message import EmailMessage
from pathlib import Path

RELAY_PORT = 25


def receive(address: str, folder: Path) -> None:
    """Start accepting email on this IP address in a background thread."""
    # Imported here, because only the supervisor needs it.
    from aiosmtpd.controller import Controller
    from aiosmtpd.handlers import Mailbox

    Controller(Mailbox(folder), hostname=address, port=RELAY_PORT).start()


def read_emails(folder: Path) -> Iterator[EmailMessage]:
    """Yield all received emails, oldest first."""
    box = mailbox.Maildir(folder)
    for name in sorted(box.keys()):
        yield message_from_bytes(box.get_bytes(name), policy=policy.default)


def format_email(mail: EmailMessage) -> str:
    """Format an email's recipient, subject and body for the terminal."""
    body = mail.get_body(("plain", "html"))
    text = body.get_content().strip() if body else ""
    return f"To: {mail['To']}\nSubject: {mail['Subject']}\n\n{text}\n"
