"""Sends messages to people, wherever they read them: Telegram, mail, Slack and a hundred others, by Apprise."""

import logging
from pathlib import Path

from apprise import Apprise, LogCapture, NotifyFormat

from thems_jobs.config.yaml_loader import build_config_error, read_text

LIMIT = 64 * 1024  # bytes of the file with addresses


def send(addresses_file: str, title: str, text: str) -> dict[str, str]:
    """Given a file with an address in each line, send a message to all of them.

    Return for each, without its secrets, why it did not arrive; "" if it did. Raise UsageError if the file is wrong.
    """
    answers = {}
    for address in _addresses(Path(addresses_file)):
        place = Apprise()
        place.add(address)
        with LogCapture(level=logging.WARNING, fmt="%(message)s") as said:  # type: ignore[no-untyped-call]
            arrived = place.notify(title=title, body=text, body_format=NotifyFormat.TEXT)
        name = str(place[0].url(privacy=True)).partition("?")[0]  # type: ignore[no-untyped-call]
        answers[name] = "" if arrived else _reason(said.getvalue())
    return answers


def _reason(said: str) -> str:
    return " ".join(said.split()) or "it was not accepted."


def _addresses(path: Path) -> list[str]:
    """Return the file's addresses; lines that begin with # are comments."""
    lines = read_text(path, "addresses for messages", LIMIT).splitlines()
    numbered = [(number, line.strip()) for number, line in enumerate(lines, 1) if line.strip()[:1] not in ("", "#")]
    wrong = [
        f"line {number}: this is no address that Apprise knows, such as tgram://TOKEN/CHAT or mailto://HOST?to=PERSON."
        for number, address in numbered
        if not Apprise.instantiate(address, suppress_exceptions=True)
    ]
    if wrong or not numbered:
        raise build_config_error(path, wrong or ["expected an address in each line."])
    return [address for _, address in numbered]
