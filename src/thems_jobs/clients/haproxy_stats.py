"""What visitors got from each web machine, as counted by the balancers, and the errors that it noted meanwhile."""

from __future__ import annotations

import json
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, TypeVar

from thems_jobs import resources
from thems_jobs.core.canary import ResponseStats
from thems_jobs.errors import StepFailed, Unreachable, parsing_response

if TYPE_CHECKING:
    from thems_jobs.clients.ssh import Ssh

T = TypeVar("T")
PROGRAM = "/usr/local/sbin/thems-answers"
TIMEOUT_S = 20.0

Errors = Mapping[str, Sequence[int]]  # the unix seconds in which a machine noted each kind, in order


@dataclass(frozen=True)
class Window:
    """What machines answered, by name, from one unix second to another."""

    began_at: float
    ended_at: float
    answers: Mapping[str, ResponseStats]


def fetch_response_stats(
    ssh: Ssh, balancers: Mapping[str, str], machines: Mapping[str, str], since_at: float
) -> list[Mapping[str, ResponseStats]]:
    """Given addresses by name, return what the web machines have answered since then, in order of time.

    Each window lasts from one call to the next, so call this once before the canary gets visitors, then every half
    minute. A balancer that does not answer adds nothing; a machine whose logs cannot be read is left out. Raise
    Unreachable or EffectFailed if no balancer answers.
    """

    def count(name: str) -> list[Window]:
        return parse_windows(name, _run_command(ssh, name, balancers[name], ["sudo", PROGRAM]), since_at)

    counted, wrong = _query_all(balancers, count)
    if wrong and not counted:
        raise wrong[0]
    noted = fetch_errors(ssh, machines, since_at)
    windows = sorted((window for mine in counted.values() for window in mine), key=lambda window: window.began_at)
    return [merge_errors(window, noted) for window in windows]


def fetch_errors(ssh: Ssh, machines: Mapping[str, str], since_at: float) -> dict[str, Errors]:
    """Given addresses by name, return what these web machines have noted since then, if they answer."""
    program = resources.find_resource("web", "thems-errors").read_text()

    def errors(name: str) -> Errors:
        return parse_errors(
            name, _run_command(ssh, name, machines[name], ["sudo", "python3", "-", str(since_at)], program)
        )

    return _query_all(machines, errors)[0]


def merge_errors(window: Window, noted: Mapping[str, Errors]) -> dict[str, ResponseStats]:
    """Given the errors of each machine, return its answers in a window with the errors of that time."""
    return {
        name: replace(
            answers,
            errors=frozenset(
                kind for kind, seconds in noted[name].items()
                if bisect_left(seconds, window.began_at) < bisect_left(seconds, window.ended_at)
            ),
        )
        for name, answers in window.answers.items() if name in noted
    }  # fmt: skip


def _query_all(
    names: Mapping[str, str], ask: Callable[[str], T]
) -> tuple[dict[str, T], list[StepFailed | Unreachable]]:
    """Ask all machines at the same time; return their answers by name, and the errors of the others."""

    def try_it(name: str) -> T | StepFailed | Unreachable:
        try:
            return ask(name)
        except (StepFailed, Unreachable) as error:
            return error

    with ThreadPoolExecutor(max(len(names), 1)) as pool:
        told = dict(zip(names, pool.map(try_it, names), strict=True))
    wrong = [answer for answer in told.values() if isinstance(answer, StepFailed | Unreachable)]
    return {name: answer for name, answer in told.items() if not isinstance(answer, StepFailed | Unreachable)}, wrong


def _run_command(ssh: Ssh, name: str, address: str, command: Sequence[str], given: str = "") -> str:
    answer = ssh.run(address, command, given, timeout_s=TIMEOUT_S)
    if answer.code:
        raise StepFailed(name, f"{' '.join(command[1:])} exited with {answer.code}: {answer.error.strip()}")
    return answer.output


def parse_windows(balancer: str, text: str, since_at: float) -> list[Window]:
    """Given the output of `thems-answers`, return its windows since then.

    Raise EffectFailed if it makes no sense.
    """
    with parsing_response(balancer, "thems-answers", StepFailed):
        return [
            Window(note["from"], float(note["to"]), _parse_counters(note["answers"]))
            for note in json.loads(text)
            if note["from"] >= since_at
        ]


def parse_errors(machine: str, text: str) -> Errors:
    """Given the output of `thems-errors`, return it typed. Raise EffectFailed if it makes no sense."""
    with parsing_response(machine, "thems-errors", StepFailed):
        return {str(kind): [int(at) for at in seconds] for kind, seconds in json.loads(text).items()}


def _parse_counters(counted: Mapping[str, int]) -> dict[str, ResponseStats]:
    """Given counters by machine and milliseconds, or by machine and `failed`, `refused` or `own`, return them typed."""
    pages: dict[str, dict[int, int]] = defaultdict(dict)
    others: dict[str, dict[str, int]] = defaultdict(dict)
    for key, number in counted.items():
        machine, what = key.split(" ")
        if what.isdigit():
            pages[machine][int(what)] = int(number)
        else:
            others[machine][what] = int(number)
    return {
        machine: ResponseStats(
            pages[machine],
            others[machine].get("failed", 0),
            others[machine].get("refused", 0),
            others[machine].get("own", 0),
        )
        for machine in {*pages, *others}
    }
