"""The mail relay, asked as WordPress will ask it. No mail is sent."""

import smtplib
import ssl

from thems_jobs.errors import Unreachable
from thems_jobs.tls import create_context

TIMEOUT_S = 5.0
SMTPS_PORT = 465  # the port where connections are encrypted from the beginning


def check_relay(address: str, user: str = "", password: str = "") -> str:
    """Given HOST:PORT, and our account if there is one, return what it does. Raise Unreachable if it cannot be used.

    With a password, it must encrypt, with a certificate that proves whose it is.
    """
    host, _, port = address.rpartition(":")
    context = create_context()
    if not user:  # as mail servers do among themselves (RFC 7435)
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
    return f"{address} answers{', encrypted' if encrypts else ''}{f', and knows {user}' if user else ''}"
