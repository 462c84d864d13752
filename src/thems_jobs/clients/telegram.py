"""Check that the Telegram bot can post to its chat, using the `thems-alerts` script that sends the alerts."""

import json
import subprocess
import sys
from pathlib import Path

from thems_jobs import resources
from thems_jobs.errors import Unreachable
from thems_jobs.tempdir import PrivateTempDir

TIMEOUT_S = 60.0


def check(address: str, chat: int, token: str) -> str:
    """Return a summary of which bot posts to which chat. `address` is the Bot API URL. No message is posted.

    Raise Unreachable with the reason if the bot cannot post.
    """
    program = resources.find_resource("ansible", "roles", "telegram_alerts", "files", "thems-alerts")
    with PrivateTempDir() as folder:
        settings = folder.path / "settings.json"
        settings.write_text(json.dumps({"telegram": address, "chat": str(chat)}))
        secret = Path(folder.path / "telegram")
        secret.write_text(token)
        command = [sys.executable, str(program), str(settings), "--check"]
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        except subprocess.TimeoutExpired:
            raise Unreachable("Telegram", f"no response within {TIMEOUT_S:g} s.") from None
    if done.returncode:
        message = (done.stderr.strip().splitlines() or ["cannot be reached"])[-1]
        if "Traceback (most recent call last)" in done.stderr:  # the script could not parse a response
            detail = f"unexpected response to getMe, getChat or getChatMember: {message}."
            raise Unreachable("Telegram", detail, "Check the Bot API's URL.", "unexpected-response")
        raise Unreachable("Telegram", f"{message.removeprefix('Telegram ')}.", "Fix zabbix.telegram or the chat.")
    return done.stdout.strip()
