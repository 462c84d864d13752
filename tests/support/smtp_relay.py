"""An SMTP relay with an untrusted certificate, as is usual on port 25."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from email import message_from_bytes
from email.message import Message
from ssl import PROTOCOL_TLS_SERVER, SSLContext

import trustme
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword, Session


def _knows(_: SMTP, __: Session, ___: Envelope, ____: str, given: LoginPassword) -> AuthResult:
    return AuthResult(success=given == LoginPassword(b"shop", b"secret"))


class Relay:
    """The received emails: message, recipients, and whether the connection was encrypted."""

    def __init__(self) -> None:
        self.mails, self.refuses = list[tuple[Message, list[str], bool]](), set[str]()
        self.senders = list[str | None]()

    async def handle_RCPT(self, _: SMTP, __: Session, envelope: Envelope, address: str, ___: list[str]) -> str:  # noqa: N802 - aiosmtpd's
        if address in self.refuses:
            return "450 4.2.1 Mailbox is busy"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, _: SMTP, session: Session, envelope: Envelope) -> str:  # noqa: N802
        content = envelope.content if isinstance(envelope.content, bytes) else b""
        self.senders.append(envelope.mail_from)
        self.mails.append((message_from_bytes(content), envelope.rcpt_tos, session.ssl is not None))
        return "250 OK"


@contextmanager
def smtp_relay(
    port: int, relay: Relay, can_encrypt: bool = True, authority: trustme.CA | None = None
) -> Iterator[Relay]:
    """Run the relay on this loopback port. It always offers STARTTLS.

    With a certificate from the CA `authority`, it requires the login `shop` with the password `secret`.
    """
    context = SSLContext(PROTOCOL_TLS_SERVER)
    if can_encrypt:
        (authority or trustme.CA()).issue_cert("localhost" if authority else "mail.example.com").configure_cert(context)
    asks = {"auth_required": True, "authenticator": _knows} if authority else {}
    controller = Controller(relay, hostname="127.0.0.1", port=port, tls_context=context, **asks)
    controller.start()
    try:
        yield relay
    finally:
        with suppress(RuntimeError):
            controller.stop()
