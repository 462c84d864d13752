"""Notifications about the outcome of runs, as configured under `notifications` in the platform file."""

import fcntl
import json
import os
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from thems_jobs.cli.errors import CURRENT, create_console, mask_credential_paths

if TYPE_CHECKING:
    from thems_jobs.core.notifications import Notification
    from thems_jobs.core.outcome import Outcome
    from thems_jobs.core.schema.notifications import NotificationConfig
    from thems_jobs.core.schema.platform import Platform
    from thems_jobs.errors import ThemsError

TIMEOUT_S = 30.0  # for all URLs together, so that an unreachable service does not hold up a run
DECISIONS, DECISION_REPEAT_S = "autoscale", 3600.0  # their key in the state file; how often one is repeated


@dataclass(frozen=True)
class Recipients:
    """A platform's notification settings."""

    platform: str
    config: "NotificationConfig"


def register_recipients(platform: "Platform") -> None:
    """Remember the platform's notification settings, if it has any, for the running command."""
    CURRENT.recipients = Recipients(platform.name, platform.notifications) if platform.notifications else None


def notify_outcome(outcome: "Outcome", *causes: str) -> None:
    """Send a notification about a run's outcome, if one is due. With other `causes`, it is no repeat."""
    if CURRENT.recipients:
        from thems_jobs.core import notifications

        key = "; ".join((notifications.build_problem_key(outcome), *causes))
        _notify(notifications.build_notification(outcome), key)


def notify_error(error: "ThemsError") -> None:
    """Send a notification that a run could not start. Skip interactive runs, recognized by having no report."""
    if CURRENT.recipients and CURRENT.report_dir:
        from thems_jobs.core.notifications import Notification

        reasons = [mask_credential_paths(sentence) for sentence in getattr(error, "problems", [error.detail])]
        message = f"{mask_credential_paths(error.subject) or 'Invalid input'}: nothing was changed."
        notification = Notification(CURRENT.command, "refused", message, tuple(reasons), references=(error.reference,))
        _notify(notification, f"{error.reference} {error.subject}")


def notify_decision(title: str, text: str, problem: str = "") -> None:
    """Send a notification whatever `outcomes` says. One with a `problem` key is repeated at most once an hour."""
    if (recipients := CURRENT.recipients) is None:
        return
    path, now = _state_path(recipients.platform), time.time()
    sent = _read_state(path).get(DECISIONS, {})
    if now >= sent.get(problem, 0) + DECISION_REPEAT_S and _deliver(recipients, title, text):
        _write_state(path, DECISIONS, {**sent, problem: now} if problem else {})


def send(recipients: Recipients, title: str, text: str) -> dict[str, str]:
    """Send a message to all notification URLs. Return the error for each URL; "" means delivered."""
    from thems_jobs.clients import notifications
    from thems_jobs.clock import run_detached
    from thems_jobs.netns import use_host_network

    def send_from_host() -> dict[str, str]:
        with use_host_network():
            return notifications.send(recipients.config.urls_file, f"{recipients.platform}: {title}", text)

    try:
        return run_detached(send_from_host).result(TIMEOUT_S)
    except TimeoutError:
        return {"notifications": f"no response within {TIMEOUT_S:g} s."}


def _notify(notification: "Notification", problem_key: str) -> None:
    """Send a notification if it is wanted and not a repeat. If every delivery fails, the next run tries again."""
    from thems_jobs.core.notifications import decide_notification

    recipients: Recipients = CURRENT.recipients
    path = _state_path(recipients.platform)
    sent = _read_state(path).get(notification.command, {})
    is_due, remembered = decide_notification(notification, problem_key, recipients.config.outcomes, sent, time.time())
    if is_due:
        if build := os.environ.get("BUILD_URL"):
            notification = replace(notification, report=build)
        if not _deliver(recipients, notification.title, notification.text):
            remembered = sent
    if remembered != sent:
        _write_state(path, notification.command, remembered)


def _deliver(recipients: Recipients, title: str, text: str) -> bool:
    """Send a message, and print a warning for each URL that fails. Return whether any got it."""
    from thems_jobs.errors import ThemsError
    from thems_jobs.output.terminal import make_text

    try:
        results = send(recipients, title, text)
    except ThemsError as error:
        results = {"notifications": str(error)}
    failures = {url: reason for url, reason in results.items() if reason}
    for url, reason in failures.items():
        create_console(sys.stderr).print(
            make_text(mask_credential_paths(f"{url} was not notified: {reason}"), "yellow"), soft_wrap=True
        )
    return len(failures) < len(results)


def _state_path(platform: str) -> Path:
    """Return the file that records sent notifications. If it is lost, they are sent once more."""
    from thems_jobs.run.host import get_state_dir

    return get_state_dir() / f"told-{platform}.json"


def _read_state(path: Path) -> dict[str, Mapping[str, float]]:
    """Return {command: {problem key: Unix time of its last notification}}."""
    try:
        return dict(json.loads(path.read_text()))
    except (OSError, ValueError):
        return {}


def _write_state(path: Path, command: str, remembered: Mapping[str, float]) -> None:
    """Replace one command's entry. Others may run at the same time."""
    from thems_jobs.output.report import write_atomically

    with suppress(OSError):
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.with_suffix(".lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            state = {**_read_state(path), command: remembered}
            write_atomically(path, json.dumps({name: sent for name, sent in state.items() if sent}))
