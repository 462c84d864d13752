"""The lab's Telegram chat: the fake Bot API as a process of the lab, and the file with its messages."""

import json
import subprocess
import sys
import threading
import time
from datetime import datetime
from pathlib import Path

from thems_jobs.lab.errors import LabError
from thems_jobs.lab.fake_telegram import CHAT, TOKEN, Message, Telegram
from thems_jobs.lab.layout import ROUTER_ADDRESS, LabLayout
from thems_jobs.lab.process import format_nsenter

PORT = 8081
START_S = 60.0


def start(layout: LabLayout) -> dict[str, str | int]:
    """Start the Bot API unless it runs, and return the value of `zabbix.telegram`. Raise LabError on failure.

    The process runs in the lab's PID namespace and ends with it.
    """
    if not layout.telegram_chat.exists():
        layout.telegram_token.touch(mode=0o600)
        layout.telegram_token.write_text(TOKEN)
        serve = [sys.executable, "-m", __name__, str(layout.telegram_chat)]
        with layout.supervisor_log.open("ab") as log:
            command = [*format_nsenter(layout, "net"), "setsid", "--fork", *serve]
            subprocess.run(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd="/", check=False)
    began = time.monotonic()
    while not layout.telegram_chat.exists():
        if time.monotonic() - began > START_S:
            raise LabError(f"the fake Telegram did not start within {START_S:g} s; see {layout.supervisor_log}")
        time.sleep(0.1)
    token_file = str(layout.telegram_token.relative_to(layout.directory))
    return {"token_file": token_file, "chat": CHAT, "url": f"http://{ROUTER_ADDRESS}:{PORT}"}


def resume(layout: LabLayout) -> None:
    """In a lab from a snapshot, start the Bot API again if it ran. The chat starts empty."""
    if layout.telegram_chat.exists():
        layout.telegram_chat.unlink()
        start(layout)


def read_messages(layout: LabLayout) -> list[Message]:
    """Return the chat's messages, oldest first. Raise LabError if the lab has no chat."""
    if not layout.telegram_chat.exists():
        raise LabError(f"the lab in {layout.directory} has no Telegram chat; add it with `thems-jobs lab zabbix`")
    complete = layout.telegram_chat.read_text().split("\n")[:-1]
    return [Message(*json.loads(line)) for line in complete]


def format_message(message: Message) -> str:
    """Format a message for the terminal: its local time, whether the phone rings, and its text."""
    at = datetime.fromtimestamp(message.at).astimezone()
    return f"--- {at:%H:%M:%S}, {'rings' if message.rings else 'silent'}\n{message.text}\n"


def _serve(chat_file: Path) -> None:
    Telegram(host=ROUTER_ADDRESS, port=PORT, chat_file=chat_file)
    chat_file.touch()  # tells `start` that the API listens
    threading.Event().wait()


if __name__ == "__main__":
    _serve(Path(sys.argv[1]))
