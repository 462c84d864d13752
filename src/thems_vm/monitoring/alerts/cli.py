"""Telegram notifier: send Zabbix problems and recoveries to a chat, grouped, deduplicated and most severe first.

A state file records which notifications were sent. Each cycle polls Zabbix, compares its events with the state, sends
the difference and saves the state. If the daemon is killed, or Telegram is unreachable for hours, the next cycle sends
the backlog.

A thumbs-up reaction or reply to a message acknowledges its problems in Zabbix. High and Disaster problems are repeated
until they are acknowledged.
"""

import argparse
import json
import os
import sys
import threading
from pathlib import Path

from thems_vm.common.health_server import HealthServer, Reply
from thems_vm.monitoring.alerts.api import Refused, Telegram, Unavailable, Zabbix
from thems_vm.monitoring.alerts.sender import Sender

UPGRADE_S = 1800.0  # how long this VM's upgrade may take, including the reboot
UPGRADED = Path("/run/thems-packages")  # exists from a package change until the next boot


def serve_health(port: int, sender: Sender) -> None:
    """Serve the watchdog's health endpoint: 200 or 503, with `troubles` and `away_until` (end of an upgrade)."""

    def respond(_path: str) -> Reply:
        problems = sender.find_problems()
        away_until = UPGRADED.stat().st_mtime + UPGRADE_S if UPGRADED.exists() else 0
        return Reply(503 if problems else 200, json.dumps({"troubles": problems, "away_until": away_until}))

    server = HealthServer(respond, ("127.0.0.1", port))
    threading.Thread(target=server.serve_forever, daemon=True).start()


def check(telegram: Telegram) -> str:
    """Return a description of the bot and its chat. Raise Unavailable or Refused if the bot cannot post there."""
    bot = telegram.call("getMe")
    telegram.call("sendChatAction", chat_id=telegram.chat, action="typing")  # tests write permission
    chat = telegram.call("getChat", chat_id=telegram.chat)
    name = chat.get("title") or chat.get("first_name") or telegram.chat
    if chat.get("type") != "private":
        member = telegram.call("getChatMember", chat_id=telegram.chat, user_id=bot["id"])
        if member["status"] in ("left", "kicked"):
            raise Unavailable(f"has no @{bot['username']} in the chat {name}: add it there")
        if member["status"] not in ("administrator", "creator"):
            return f"@{bot['username']} writes to {name}; make it an administrator there, or it cannot see reactions"
    return f"@{bot['username']} writes to {name}"


def main() -> int:
    parser = argparse.ArgumentParser(prog="thems-alerts", description=__doc__.split("\n\n")[0])
    parser.add_argument("settings", type=Path, help="the JSON settings file that the Ansible role writes")
    parser.add_argument("--check", action="store_true", help="only check that the bot can write to the chat")
    parser.add_argument("--say", metavar="TEXT", help="only send this text, and print the message ID")
    arguments = parser.parse_args()
    settings = json.loads(arguments.settings.read_text())
    folder = Path(os.environ.get("CREDENTIALS_DIRECTORY", arguments.settings.parent))
    telegram = Telegram(settings["telegram"], (folder / "telegram").read_text().strip(), str(settings["chat"]))
    if arguments.check or arguments.say:
        try:
            print(telegram.send(arguments.say, False) if arguments.say else check(telegram))
        except (Unavailable, Refused) as error:
            print(f"Telegram {error}", file=sys.stderr)
            return 1
        return 0
    zabbix = Zabbix(settings["zabbix"], (folder / "zabbix").read_text().strip())
    sender = Sender(zabbix, telegram, Path(settings["book"]), settings["zone"], settings.get("runbook_url", ""))
    serve_health(settings["port"], sender)
    while True:
        sender.run_cycle()
