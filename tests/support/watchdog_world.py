"""A monitoring VM, and the watchdog that sends an email when monitoring fails."""

import json
import subprocess
import sys
from contextlib import suppress
from email import message_from_bytes, policy
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any

from aiosmtpd.controller import Controller

from tests.support.balancer_lab import render, role_defaults, unprivileged
from tests.support.ports import free_port
from tests.support.waiting import eventually

RUN = """\
from thems_vm.monitoring import watchdog
vars(watchdog).update(%s)
watchdog.main()
"""
FASTER = {"POLL_S": 0.2, "GRACE_S": 1.0}


class Machine:
    """A monitoring VM: HAProxy with the role's configuration, in front of health endpoints that the test controls.

    `alerts_port` selects the health endpoint of a real Telegram notifier instead.
    """

    def __init__(self, folder: Path, alerts_port: int = 0) -> None:
        self.folder, self.port = folder, free_port()
        self.store, self.sender = (200, ""), (200, {"troubles": [], "away_until": 0})
        self.polls = 0
        machine = self

        class Answers(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                machine.polls += self.path == "/alerts"
                status, said = machine.sender if self.path == "/alerts" else machine.store
                self.send_response(status)
                with suppress(ConnectionError):  # HAProxy's checks close the connection early
                    self.end_headers()
                    self.wfile.write(json.dumps(said).encode())

            def log_message(self, *_: object) -> None:
                """Suppress the request log."""

        self.pages = ThreadingHTTPServer(("127.0.0.1", 0), Answers)
        Thread(target=self.pages.serve_forever, daemon=True).start()
        ports = {"monitor_port": free_port(), "monitor_health_port": self.port}
        ports["monitor_alerts_port"] = alerts_port or self.pages.server_port
        text = unprivileged(render("monitor", "haproxy.cfg.j2", role_defaults("monitor") | ports), "127.0.0.1")
        text = text.replace(":9428", f":{self.pages.server_port}")
        before, _, rest = text.partition("frontend logs")  # it needs certificates
        (folder / "haproxy.cfg").write_text(before + "backend store" + rest.partition("\nbackend store")[2])
        self.start()

    def start(self) -> None:
        self.haproxy = subprocess.Popen(["haproxy", "-f", str(self.folder / "haproxy.cfg")])

    def await_poll(self) -> None:
        """Wait until the watchdog has read the present responses: it has then begun another poll."""
        count = self.polls + 2
        eventually(lambda: self.polls >= count, "the watchdog does not poll", 60)

    def stop(self) -> None:
        self.haproxy.kill()
        self.haproxy.wait(10)


class Post:
    """An SMTP relay that records emails."""

    def __init__(self) -> None:
        self.mails = list[Any]()
        self.relay = Controller(self, hostname="127.0.0.1", port=free_port())
        self.relay.start()

    async def handle_DATA(self, _server: object, _session: object, envelope: Any) -> str:  # noqa: N802 - aiosmtpd's
        self.mails.append(message_from_bytes(envelope.content, policy=policy.default))
        return "250 OK"

    def said(self, number: int) -> str:
        """Wait for an email, and return its subject and its first line."""
        mail = eventually(lambda: self.mails[number:] and self.mails[number], "no email arrived", 20)
        text: str = mail.get_content()
        return f"{mail['Subject']}: {text.splitlines()[0]}"


def start_watch(folder: Path, machine: Machine, post: Post, *, hurries: bool = True) -> "subprocess.Popen[bytes]":
    """Start the watchdog, which runs on load balancers and sends an email when the monitoring VM is down."""
    pages = {"/healthz": "The log server", "/alerts": "The Telegram notifier"}
    settings = {
        "platform": "shop", "monitor": f"http://127.0.0.1:{machine.port}", "pages": pages, "address": "127.0.0.1",
        "relay": f"127.0.0.1:{post.relay.port}", "from": "shop@example.com", "to": "ops@example.com", "advice": "Look.",
    }  # fmt: skip
    (folder / "settings.json").write_text(json.dumps(settings))
    run = RUN % (FASTER if hurries else {})
    return subprocess.Popen([sys.executable, "-c", run, str(folder / "settings.json")])
