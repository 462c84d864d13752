"""Notifications through Apprise: Telegram, email, Slack and many other services."""

import logging
from pathlib import Path

from apprise import Apprise, LogCapture, NotifyFormat

from thems_jobs.config.yaml_loader import build_config_error, read_text

LIMIT = 64 * 1024  # maximum size of the URL file, in bytes


def send(urls_file: str, title: str, text: str) -> dict[str, str]:
    """Send a notification to every Apprise URL in a file.

    Return {URL with secrets masked: error, "" if delivered}. Raise UsageError if the file is invalid.
    """
    results = {}
    for url in _read_urls(Path(urls_file)):
        notifier = Apprise()
        notifier.add(url)
        with LogCapture(level=logging.WARNING, fmt="%(message)s") as log_output:  # type: ignore[no-untyped-call]
            delivered = notifier.notify(title=title, body=text, body_format=NotifyFormat.TEXT)
        name = str(notifier[0].url(privacy=True)).partition("?")[0]  # type: ignore[no-untyped-call]
        results[name] = "" if delivered else _reason(log_output.getvalue())
    return results


def _reason(log_output: str) -> str:
    return " ".join(log_output.split()) or "it was not accepted."


def _read_urls(path: Path) -> list[str]:
    """Return the file's URLs, one per line. Lines that start with # are comments."""
    lines = read_text(path, "notification URLs", LIMIT).splitlines()
    numbered = [(number, line.strip()) for number, line in enumerate(lines, 1) if line.strip()[:1] not in ("", "#")]
    errors = [
        f"line {number}: expected an Apprise URL, such as tgram://TOKEN/CHAT or mailto://HOST?to=PERSON."
        for number, url in numbered
        if not Apprise.instantiate(url, suppress_exceptions=True)
    ]
    if errors or not numbered:
        raise build_config_error(path, errors or ["expected one URL per line."])
    return [url for _, url in numbered]
