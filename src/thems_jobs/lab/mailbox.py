"""The lab's mail relay: it sends nothing anywhere, but keeps every mail where one can read it."""

import mailbox
from collections.abc import Iterator
from email import message_from_bytes, policy
from email.message import EmailMessage
from pathlib import Path

RELAY_PORT = 25


def receive(address: str, folder: Path) -> None:
    """Take mails at this address from now on."""
    # Imported here, because only the lab's own process needs it.
    from aiosmtpd.controller import Controller
    from aiosmtpd.handlers import Mailbox

    Controller(Mailbox(folder), hostname=address, port=RELAY_PORT).start()


def read_emails(folder: Path) -> Iterator[EmailMessage]:
    """Return all mails that came, the oldest first."""
    box = mailbox.Maildir(folder)
    for name in sorted(box.keys()):
        yield message_from_bytes(box.get_bytes(name), policy=policy.default)


def format_email(mail: EmailMessage) -> str:
    """Return a mail as people read it."""
    body = mail.get_body(("plain", "html"))
    text = body.get_content().strip() if body else ""
    return f"To: {mail['To']}\nSubject: {mail['Subject']}\n\n{text}\n"
