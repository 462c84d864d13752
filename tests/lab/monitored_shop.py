"""A lab platform with Zabbix monitoring and a fake Telegram chat for its alerts."""

import json
import re
import uuid
from typing import Any

from tests.lab.shop import Shop, Vm, list_urgent_alerts
from thems_jobs.core.schema.zabbix import derive_secret
from thems_jobs.lab import mailbox, telegram
from thems_jobs.lab.fake_telegram import Message
from thems_jobs.lab.monitor import WATCHDOG_EMAIL

API = "http://127.0.0.1:8480/api_jsonrpc.php"


class WatchedShop(Shop):
    """A platform with Zabbix."""

    @property
    def messages(self) -> list[Message]:
        """The messages in the lab's Telegram chat."""
        return telegram.read_messages(self.layout)

    def ask(self, method: str, **parameters: Any) -> Any:
        """Call the Zabbix API on the monitoring VM, with the jobs' token."""
        body = self.folder / f"asked-{uuid.uuid4().hex}"
        body.write_text(json.dumps({"jsonrpc": "2.0", "method": method, "params": parameters, "id": 1}))
        token = derive_secret(self.layout.zabbix_key.read_text().strip(), "jobs")
        headers = f"-H 'Content-Type: application/json-rpc' -H 'Authorization: Bearer {token}'"
        said = json.loads(self.ssh(self.monitor, f"curl --silent --data-binary @- {headers} {API}", given=body))
        assert "error" not in said, said["error"]
        return said["result"]

    @property
    def monitor(self) -> Vm:
        return self.tier("monitor")[0]

    def items(self, host: str) -> list[dict[str, Any]]:
        """Return a host's enabled items and their state."""
        found: list[dict[str, Any]] = self.ask(
            "item.get", host=host, output=["key_", "state", "error", "lastclock", "delay", "type"],
            filter={"status": 0, "flags": [0, 4]},
        )  # fmt: skip
        return found

    def values_since(self, host: str, moment: float) -> list[str]:
        """Return the keys of a host's items that have a value newer than `moment` (Unix time)."""
        return [item["key_"] for item in self.items(host) if int(item["lastclock"]) > moment]

    def has_value(self, host: str, key: str) -> bool:
        return key in self.values_since(host, 0)

    def on(self, vm: Vm, command: str) -> str:
        """Run shell commands as root on a VM."""
        return self.ssh(vm, f"sudo sh -c '{command}'")

    def alarms(self, host: str) -> dict[str, float]:
        """Return a host's high-severity notifications, each with the time it was first sent."""
        return {
            line: message.at
            for message in reversed(self.messages)
            for line in list_urgent_alerts(message)
            if re.search(rf"{host}\b", line)
        }

    def heard(self, text: str) -> list[str]:
        """Return the messages that contain this text."""
        return [message.text for message in self.messages if text in message.text]

    @property
    def mails(self) -> list[str]:
        """The subjects of the watchdog's emails."""
        return [str(mail["Subject"]) for mail in mailbox.read_emails(self.layout.mail) if mail["To"] == WATCHDOG_EMAIL]
