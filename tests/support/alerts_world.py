"""The Telegram notifier, running between a real Zabbix API and a fake Telegram."""

import json
import signal
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from tests.support.ports import free_port
from tests.support.waiting import eventually
from tests.support.zabbix_server import Zabbix
from thems_jobs.lab.fake_telegram import CHAT, TOKEN, Telegram

MINUTE_S = 6.0  # length of a minute for the fake Telegram and the notifier
FASTER = {
    "POLL_S": 1, "BATCH_S": 1.0, "MAX_BATCH_S": 3.0, "SEND_GAP_S": 0.35, "RETRY_S": 1.0, "REMIND_S": 3.0,
    "GRACE_S": 3.0,
}  # fmt: skip
RUN = """\
import sys
from thems_vm.monitoring.alerts import api, cli, sender, state
for name, value in %s.items():
    modules = [module for module in (api, sender, state) if hasattr(module, name)]
    assert modules, name
    for module in modules:
        setattr(module, name, value)
sys.exit(cli.main())
"""


class Watch:
    """The notifier process, with its Zabbix and its Telegram chat."""

    def __init__(self, folder: Path, zabbix: Zabbix, token: str, *, hurries: bool = True) -> None:
        self.folder, self.zabbix, self.telegram = folder, zabbix, Telegram(MINUTE_S if hurries else 60)
        self.run = RUN % (FASTER if hurries else {})
        self.settings: dict[str, Any] = {
            "zabbix": zabbix.url, "telegram": self.telegram.url, "chat": str(CHAT), "zone": "Europe/Warsaw",
            "book": str(folder / "book.json"), "port": free_port(),
        }  # fmt: skip
        (folder / "zabbix").write_text(f"{token}\n")
        (folder / "telegram").write_text(f"{TOKEN}\n")
        self.sender: subprocess.Popen[bytes] | None = None

    def command(self, *options: str) -> list[str]:
        (self.folder / "settings.json").write_text(json.dumps(self.settings))
        return [sys.executable, "-c", self.run, str(self.folder / "settings.json"), *options]

    def start(self) -> None:
        with (self.folder / "said").open("ab") as said:
            self.sender = subprocess.Popen(self.command(), stdout=said, stderr=said)

    def kill(self) -> None:
        if self.sender:
            self.sender.send_signal(signal.SIGKILL)
            self.sender.wait(10)
            self.sender = None

    @property
    def said(self) -> str:
        """The text of all messages in the chat."""
        return "\n\n".join(message.text for message in self.telegram.messages)

    def reads(self, text: str, within_s: float = 30) -> int:
        """Wait for a message that contains the text, and return its id."""
        return eventually(
            lambda: next((message.number for message in self.telegram.messages if text in message.text), 0),
            f"no message has {text!r}; notifier output: {(self.folder / 'said').read_text()[-500:]}", within_s,
        )  # fmt: skip

    def health(self) -> list[str]:
        """Return the problems that the notifier's health endpoint reports."""
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.settings['port']}/", timeout=5) as answer:
                assert json.load(answer)["troubles"] == []
                return []
        except urllib.error.HTTPError as error:
            return list(json.load(error)["troubles"])
