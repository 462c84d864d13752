"""Check that the Telegram bot can post to its chat, using the `thems-alerts` script that sends the alerts."""

import json
import subprocess
from pathlib import Path

from thems_jobs.errors import Unreachable
from thems_jobs.programs import build_command
from thems_jobs.tempdir import PrivateTempDir

TIMEOUT_S = 60.0
NETWORK = "Check the control node's route to Telegram, and zabbix.telegram.url."
# How the script's messages begin. Each completes a sentence that starts with "Telegram".
UNAVAILABLE, DENIED = ("does not respond", "returned", "gives", "is rate"), ("rejects", "does not let", "has no")


def check(address: str, chat: int, token: str) -> str:
    """Return a summary of which bot posts to which chat. `address` is the Bot API URL. No message is posted.

    Raise Unreachable with the reason if the bot cannot post.
    """
    with PrivateTempDir() as folder:
        settings = folder.path / "settings.json"
        settings.write_text(json.dumps({"telegram": address, "chat": str(chat)}))
        secret = Path(folder.path / "telegram")
        secret.write_text(token)
        command = [*build_command("thems-alerts"), str(settings), "--check"]
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        except subprocess.TimeoutExpired:
            raise Unreachable("Telegram", f"it did not respond within {TIMEOUT_S:g} s.", NETWORK) from None
    if done.returncode:
        message = (done.stderr.strip().splitlines() or ["does not respond"])[-1]
        if "Traceback (most recent call last)" in done.stderr:  # the script could not parse a response
            detail = f"it gave an unexpected response to getMe, getChat or getChatMember: {message}."
            raise Unreachable("Telegram", detail, "Check the Bot API's URL.", "unexpected-response")
        raise _build_error(message.removeprefix("Telegram "))
    return done.stdout.strip()


def _build_error(message: str) -> Unreachable:
    """Return the script's message as a sentence. The reference is token-refused if Telegram denies the bot."""
    if message.startswith(UNAVAILABLE):
        return Unreachable("Telegram", f"it {message}.", NETWORK)
    start = "it" if message.startswith(DENIED) else "the" if message.startswith("bot token") else "it says:"
    return Unreachable("Telegram", f"{start} {message}.", "Fix zabbix.telegram or the chat.", "token-refused")
