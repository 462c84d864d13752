"""Canary metrics per web server: response statistics from the load balancers, and entries in its error logs."""

from __future__ import annotations

import json
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, TypeVar

from thems_jobs.core.canary import ResponseStats
from thems_jobs.errors import StepFailed, Unreachable, parsing_response
from thems_jobs.programs import build_script
from thems_jobs.results import parse_result
from thems_vm.balancer.results import CountedWindow

if TYPE_CHECKING:
    from thems_jobs.clients.ssh import Ssh

T = TypeVar("T")
PROGRAM = "/usr/local/sbin/thems-answers"
TIMEOUT_S = 20.0

Errors = Mapping[str, Sequence[int]]  # sorted Unix times (seconds) by kind of error


@dataclass(frozen=True)
class Window:
    """Response statistics by web server name, between two Unix times in seconds."""

    began_at: float
    ended_at: float
    answers: Mapping[str, ResponseStats]


def fetch_response_stats(
    ssh: Ssh, balancers: Mapping[str, str], machines: Mapping[str, str], since_at: float
) -> list[Mapping[str, ResponseStats]]:
    """Return response statistics by web server for each window since `since_at` (Unix time), oldest first.

    `balancers` and `machines` map name to IP address. Each call closes a window, so call this once before the canary
    gets traffic, then every 30 s. Unreachable load balancers and web servers with unreadable logs are skipped.
    Raise Unreachable or StepFailed if no load balancer responds.
    """

    def count(name: str) -> list[Window]:
        return parse_windows(name, _run_command(ssh, name, balancers[name], ["sudo", PROGRAM]), since_at)

    counted, failures = _query_all(balancers, count)
    if failures and not counted:
        raise failures[0]
    logged = fetch_errors(ssh, machines, since_at)
    windows = sorted(
        (window for per_balancer in counted.values() for window in per_balancer), key=lambda window: window.began_at
    )
    return [merge_errors(window, logged) for window in windows]


def fetch_errors(ssh: Ssh, machines: Mapping[str, str], since_at: float) -> dict[str, Errors]:
    """Return the errors logged since `since_at` (Unix time), by web server. Unreachable servers are skipped."""
    program = build_script("thems-errors")

    def errors(name: str) -> Errors:
        return parse_errors(
            name, _run_command(ssh, name, machines[name], ["sudo", "python3", "-", str(since_at)], program)
        )

    return _query_all(machines, errors)[0]


def merge_errors(window: Window, logged: Mapping[str, Errors]) -> dict[str, ResponseStats]:
    """Return a window's statistics by web server, each with the kinds of errors logged during the window."""
    return {
        name: replace(
            answers,
            errors=frozenset(
                kind for kind, seconds in logged[name].items()
                if bisect_left(seconds, window.began_at) < bisect_left(seconds, window.ended_at)
            ),
        )
        for name, answers in window.answers.items() if name in logged
    }  # fmt: skip


def _query_all(
    names: Mapping[str, str], query: Callable[[str], T]
) -> tuple[dict[str, T], list[StepFailed | Unreachable]]:
    """Query all hosts in parallel. Return the results by name, and the errors of those that failed."""

    def query_one(name: str) -> T | StepFailed | Unreachable:
        try:
            return query(name)
        except (StepFailed, Unreachable) as error:
            return error

    with ThreadPoolExecutor(max(len(names), 1)) as pool:
        results = dict(zip(names, pool.map(query_one, names), strict=True))
    failures = [result for result in results.values() if isinstance(result, StepFailed | Unreachable)]
    return {
        name: result for name, result in results.items() if not isinstance(result, StepFailed | Unreachable)
    }, failures


def _run_command(ssh: Ssh, name: str, address: str, command: Sequence[str], stdin: str = "") -> str:
    result = ssh.run(address, command, stdin, timeout_s=TIMEOUT_S)
    if result.code:
        raise StepFailed(name, f"{' '.join(command[1:])} exited with {result.code}: {result.error.strip()}")
    return result.output


def parse_windows(balancer: str, text: str, since_at: float) -> list[Window]:
    """Parse the windows since `since_at` from the output of `thems-answers`. Raise StepFailed if it is malformed."""
    with parsing_response(balancer, "thems-answers", StepFailed):
        counted = parse_result(list[CountedWindow], json.loads(text))
        return [Window(one.from_, one.to, _parse_counters(one.answers)) for one in counted if one.from_ >= since_at]


def parse_errors(machine: str, text: str) -> Errors:
    """Parse the output of `thems-errors`. Raise StepFailed if it is malformed."""
    with parsing_response(machine, "thems-errors", StepFailed):
        return {str(kind): [int(at) for at in seconds] for kind, seconds in json.loads(text).items()}


def _parse_counters(counted: Mapping[str, int]) -> dict[str, ResponseStats]:
    """Parse counters keyed "SERVER MILLISECONDS" or "SERVER failed|refused|own" into statistics by server."""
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
