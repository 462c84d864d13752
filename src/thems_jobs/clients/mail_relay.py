"""Connection and login check for the SMTP relay that WordPress uses. No email is sent."""

import smtplib
import ssl

from thems_jobs.errors import Unreachable
from thems_jobs.tls import create_context

TIMEOUT_S = 5.0
SMTPS_PORT = 465  # implicit TLS (RFC 8314)


def check_relay(address: str, user: str = "", password: str = "") -> str:
    """Connect to the relay at HOST:PORT, log in if `user` is set, and return a summary. Raise Unreachable on failure.

    A login requires TLS with a valid certificate.
    """
    host, _, port = address.rpartition(":")
    context = create_context()
    if not user:  # opportunistic TLS, as between mail servers (RFC 7435)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    try:
        if int(port) == SMTPS_PORT:
            relay: smtplib.SMTP = smtplib.SMTP_SSL(host, int(port), timeout=TIMEOUT_S, context=context)
            encrypts = True
        else:
            relay = smtplib.SMTP(host, int(port), timeout=TIMEOUT_S)
            relay.ehlo()
            encrypts = relay.has_extn("starttls") or bool(user)
        with relay:
            if encrypts and int(port) != SMTPS_PORT:
                relay.starttls(context=context)
            if user:
                relay.login(user, password)
    except (OSError, smtplib.SMTPException) as error:
        raise Unreachable(address, f"WordPress could not use it: {error}") from None
    return f"{address} is reachable{', encrypted' if encrypts else ''}{f', login {user} accepted' if user else ''}"
