"""Asks Telegram whether our bot can write to the chat, with the program that will do so on the monitoring machine."""

import json
import subprocess
import sys
from pathlib import Path

from thems_jobs import resources
from thems_jobs.errors import Unreachable
from thems_jobs.tempdir import PrivateTempDir

TIMEOUT_S = 60.0


def check(address: str, chat: int, token: str) -> str:
    """Given the Bot API's address, a chat and the bot's token, return who writes where, in words.

    Raise Unreachable with the reason if the bot cannot. Nobody in the chat notices.
    """
    program = resources.find_resource("ansible", "roles", "alerts", "files", "thems-alerts")
    with PrivateTempDir() as folder:
        settings = folder.path / "settings.json"
        settings.write_text(json.dumps({"telegram": address, "chat": str(chat)}))
        secret = Path(folder.path / "telegram")
        secret.write_text(token)
        command = [sys.executable, str(program), str(settings), "--check"]
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        except subprocess.TimeoutExpired:
            raise Unreachable("Telegram", f"no answer within {TIMEOUT_S:g} s.") from None
    if done.returncode:
        said = (done.stderr.strip().splitlines() or ["it cannot be asked"])[-1]
        if "Traceback (most recent call last)" in done.stderr:  # the script could not parse a response
            detail = f"unexpected response to getMe, getChat or getChatMember: {said}."
            raise Unreachable("Telegram", detail, "Check the Bot API's URL.", "unexpected-response")
        raise Unreachable("Telegram", f"it {said.removeprefix('Telegram ')}.", "Mend zabbix.telegram, or the chat.")
    return done.stdout.strip()
