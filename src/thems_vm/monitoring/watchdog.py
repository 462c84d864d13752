"""Monitoring watchdog (dead man's switch): send an email when the platform's monitoring is down.

It covers the monitoring VM, the log server, Zabbix and alert delivery to Telegram. It runs on the load balancers, and
only the VIP holder polls and sends email. It stays silent during an upgrade that the monitoring VM has announced.
"""

import json
import smtplib
import ssl
import sys
import time
import urllib.error
import urllib.request
from email.message import EmailMessage
from pathlib import Path
from typing import Any

from thems_vm.common.process import execute

POLL_S, GRACE_S = 30.0, 120.0  # poll interval; how long a failure must last, to allow for restarts
TIMEOUT_S = 10.0
SMTPS_PORT = 465  # SMTP with implicit TLS


def probe(base: str, parts: dict[str, str]) -> tuple[list[str], float]:
    """Poll the endpoints in `parts` ({path: service name}); return (problems, Unix time when an upgrade ends or 0)."""
    problems, until = list[str](), 0.0
    for page, service in parts.items():
        try:
            with urllib.request.urlopen(base + page, timeout=TIMEOUT_S) as response:
                text = response.read()
        except urllib.error.HTTPError as error:
            with error:
                text = error.read()
            body = parse_body(text)
            problems += body.get("troubles") or [f"{service} does not respond."]
        except OSError as error:
            return [f"The monitoring VM is unreachable ({getattr(error, 'reason', error)})."], 0.0
        until = max(until, parse_body(text).get("away_until", 0.0))
    return problems, until


def parse_body(text: bytes) -> dict[str, Any]:
    """Return the JSON object in a response body; {} for anything else, such as HAProxy's error pages."""
    try:
        body = json.loads(text)
    except ValueError:
        return {}
    return body if isinstance(body, dict) else {}


def has_address(address: str) -> bool:
    """Return whether this VM currently holds an IP address."""
    return bool(execute("ip", "-o", "address", "show", "to", address, timeout_s=None).stdout.strip())


def send_email(settings: dict[str, Any], subject: str, text: str) -> None:
    """Send an email. Raise OSError or SMTPException if the SMTP relay does not accept it."""
    mail = EmailMessage()
    mail["Subject"] = f"{settings['platform']}: {subject}"
    mail["From"], mail["To"] = settings["from"], settings["to"]
    mail.set_content(text)
    host, _, port = settings["relay"].rpartition(":")
    user, context = settings.get("user", ""), ssl.create_default_context()
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Python 3.13 would reject a CA without keyUsage
    if not user:  # opportunistic TLS, as between mail servers
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if int(port) == SMTPS_PORT:
        relay: smtplib.SMTP = smtplib.SMTP_SSL(host, int(port), timeout=TIMEOUT_S, context=context)
    else:
        relay = smtplib.SMTP(host, int(port), timeout=TIMEOUT_S)
    with relay:
        relay.ehlo()
        if int(port) != SMTPS_PORT and (user or relay.has_extn("starttls")):
            relay.starttls(context=context)
        if user:
            relay.login(user, settings["password"])
        relay.send_message(mail)


class Watchdog:
    """The watchdog's state between polls."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self.settings = settings
        self.since, self.away_until, self.reported = 0.0, 0.0, list[str]()

    def poll(self) -> None:
        """Poll once. Send an email about a new, persistent problem, or about recovery."""
        now = time.time()
        if not has_address(self.settings["address"]):
            self.since, self.reported = 0.0, []
            return
        problems, until = probe(self.settings["monitor"], self.settings["pages"])
        if not problems:
            self.since, self.away_until = 0.0, until
            if self.reported:
                send_email(self.settings, "monitoring has recovered", "All monitoring services respond again.")
                self.reported = []
            return
        self.away_until = max(self.away_until, until)
        self.since = self.since or now
        if now < max(self.since + GRACE_S, self.away_until) or {*problems} <= {*self.reported}:
            return
        lines = [
            *problems,
            f"Since {time.strftime('%H:%M UTC', time.gmtime(self.since))}.",
            "",
            self.settings["advice"],
        ]
        send_email(self.settings, "monitoring is down", "\n".join(lines))
        self.reported = problems


def main() -> None:
    watchdog = Watchdog(json.loads(Path(sys.argv[1]).read_text()))
    while True:
        try:
            watchdog.poll()
        except (OSError, smtplib.SMTPException) as error:  # the next poll retries
            print(f"Cannot send email: {error}", flush=True)
        time.sleep(POLL_S)
