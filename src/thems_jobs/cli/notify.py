"""Tells people how runs ended that nobody watched, if the platform file says whom: see `messages` there."""

import json
import os
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from thems_jobs.cli.errors import REPORT_REQUEST, create_console, mask_credential_paths

if TYPE_CHECKING:
    from thems_jobs.core.notifications import Notification
    from thems_jobs.core.outcome import Outcome
    from thems_jobs.core.schema.notifications import NotificationConfig
    from thems_jobs.core.schema.platform import Platform
    from thems_jobs.errors import ThemsError

TIMEOUT_S = 30.0  # for all addresses together: a run does not wait long for a chat that is away


@dataclass(frozen=True)
class Recipients:
    """Whom to tell of a platform's runs. `home` is this host's network, where a run may enter that of the machines."""

    platform: str
    messages: "NotificationConfig"
    home: int | None


def register_recipients(platform: "Platform") -> None:
    """Remember whom to tell of this command, if the platform file names anybody."""
    REPORT_REQUEST.people = None
    if platform.messages:
        home = os.open("/proc/thread-self/ns/net", os.O_RDONLY) if platform.reach.netns else None
        REPORT_REQUEST.people = Recipients(platform.name, platform.messages, home)


def notify_outcome(outcome: "Outcome") -> None:
    """Tell how a run ended."""
    if REPORT_REQUEST.people:
        from thems_jobs.core import notifications

        _notify(notifications.build_notification(outcome), notifications.build_problem_key(outcome))


def notify_error(error: "ThemsError") -> None:
    """Tell that a run could not begin. Without a report, somebody sits before it and has read that."""
    if REPORT_REQUEST.people and REPORT_REQUEST.report_dir:
        from thems_jobs.core.notifications import Notification

        reasons = [mask_credential_paths(sentence) for sentence in getattr(error, "mistakes", [error.detail])]
        _notify(Notification(REPORT_REQUEST.command, "refused", f"{mask_credential_paths(error.subject)}: nothing was changed.", tuple(reasons)),
              f"{error.reference} {error.subject}")  # fmt: skip


def send(people: Recipients, title: str, text: str) -> dict[str, str]:
    """Send a message to everybody. Return for each address why it did not arrive; "" if it did."""
    from thems_jobs.clients import notifications
    from thems_jobs.clock import run_detached
    from thems_jobs.run.host import enter_network

    def from_home() -> dict[str, str]:
        if people.home is not None:
            enter_network(f"/proc/self/fd/{people.home}")
        return notifications.send(people.messages.addresses_file, f"{people.platform}: {title}", text)

    try:
        return run_detached(from_home).result(TIMEOUT_S)
    except TimeoutError:
        return {"messages": f"no answer within {TIMEOUT_S:g} s."}


def _notify(news: "Notification", met: str) -> None:
    """Tell news, if people want to know and do not know yet. If nobody could be told, the next run tries again."""
    from thems_jobs.core.notifications import decide_notification
    from thems_jobs.errors import ThemsError
    from thems_jobs.output.terminal import make_text

    people: Recipients = REPORT_REQUEST.people
    path = _state_path(people.platform)
    known = _read_state(path)
    told = known.get(news.command, {})
    wanted, remembered = decide_notification(news, met, people.messages.about, told, time.time())
    if wanted:
        if build := os.environ.get("BUILD_URL"):
            news = replace(news, report=build)
        try:
            answers = send(people, news.title, news.text)
        except ThemsError as error:
            answers = {"messages": str(error)}
        missed = {where: why for where, why in answers.items() if why}
        for where, why in missed.items():
            create_console(sys.stderr).print(
                make_text(mask_credential_paths(f"{where} was not told: {why}"), "yellow"), soft_wrap=True
            )
        if len(missed) == len(answers):
            remembered = told
    if remembered != told:
        _write_state(path, {**known, news.command: remembered})


# What people know is kept by the account that runs the jobs. If it is lost, they are told once more.


def _state_path(platform: str) -> Path:
    from thems_jobs.run.host import get_state_dir

    return get_state_dir() / f"told-{platform}.json"


def _read_state(path: Path) -> dict[str, Mapping[str, float]]:
    """Return which troubles of each command people know of, and since when."""
    try:
        return dict(json.loads(path.read_text()))
    except (OSError, ValueError):
        return {}


def _write_state(path: Path, known: Mapping[str, Mapping[str, float]]) -> None:
    from thems_jobs.output.report import write_atomically

    with suppress(OSError):
        path.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(path, json.dumps({command: told for command, told in known.items() if told}))
