"""The outcome of a run: its steps, and how it ended."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum

from thems_jobs.core.canary import Verdict
from thems_jobs.core.facts import Counters, Facts
from thems_jobs.core.plan import Action, Plan, Refusal
from thems_jobs.core.roles.balancer import BalancerFacts


class ExitCode(IntEnum):
    """The whole contract with Jenkins."""

    OK = 0
    CRASHED = 1
    USAGE = 2
    CHANGES = 3
    REFUSED = 4
    DEGRADED = 5
    HALTED = 6
    ABORTED = 143


EXIT_WORDS = {
    ExitCode.OK: "ok",
    ExitCode.CRASHED: "crashed",
    ExitCode.USAGE: "usage",
    ExitCode.CHANGES: "changes",
    ExitCode.REFUSED: "refused",
    ExitCode.DEGRADED: "degraded",
    ExitCode.HALTED: "halted",
    ExitCode.ABORTED: "aborted",
}


@dataclass(frozen=True)
class ScreenshotPair:
    """A page before and after a change. Its pictures lie beside the report, under these names."""

    page: str
    before: str
    after: str
    differs_ratio: float  # which share of the pixels differs visibly


@dataclass(frozen=True)
class StepRun:
    """One step as it was carried out; `ended_at` is None while it is under way. Times are unix seconds."""

    key: str
    action: Action
    target: str
    node: str
    expected_s: float
    assumed: bool
    started_at: float
    ended_at: float | None = None
    outcome: str = "running"  # running, ok, failed, aborted
    detail: str = ""
    told: str = ""  # what people should know even if it succeeded
    shown: tuple[ScreenshotPair, ...] = ()


@dataclass(frozen=True)
class MachineRow:
    """One machine in the before/after table."""

    name: str
    tier: str
    node: str
    address: str
    phase: str
    connections: int | None
    weight: int | None


@dataclass(frozen=True)
class Outcome:
    """A run from its beginning to its end. `plan` is what was shown and approved."""

    command: str
    platform: str
    started_by: str
    started_at: float
    ended_at: float
    exit: ExitCode
    message: str  # the most important line
    next: str  # the command that continues; "" if there is nothing to do
    plan: Plan
    measured: Mapping[str, float]  # seconds by action, on which the plan's expected times are based
    steps: tuple[StepRun, ...] = ()
    refusals: tuple[Refusal, ...] = ()
    warnings: tuple[str, ...] = ()
    before: tuple[MachineRow, ...] = ()
    after: tuple[MachineRow, ...] = ()
    about: str = "machine"  # what the plan's changes and the differences are about
    differences: Mapping[str, str] = field(default_factory=dict)  # a diff for each thing that differs
    canary: Verdict | None = None  # how the first machine with new packages compared with the others
    served: Counters | None = None  # by the balancers, between before and after; None if not comparable
    turned_away: Mapping[str, int] = field(default_factory=dict)  # as in `Front`, by all balancers together
    lines: tuple[str, ...] = ()  # of the machines' logs: why a run has halted
    pages: tuple[str, ...] = ()  # files beside the report, about events that are over
    reason: str = ""  # what the run is for, in the user's words
    approved_by: str = ""  # who approved the plan; "" if that is who started the run, or nobody was asked
    running: bool = False  # not finished: `exit` and `ended_at` apply only if nothing more is heard of it


def build_machine_rows(facts: Facts) -> tuple[MachineRow, ...]:
    """Given facts, return a row for each machine, tier by tier."""
    views = list(facts.get(BalancerFacts).reachable.values())
    rows = []
    for tier in sorted({machine.tier for machine in facts.machines.values()}):
        for machine in facts.list_machines(tier):
            servers = [view.servers[machine.name] for view in views if machine.name in view.servers]
            rows.append(
                MachineRow(
                    machine.name, tier, machine.node, machine.address,
                    str(machine.phase or ("template" if machine.template else "cloning")),
                    sum(server.connections for server in servers) if servers else None,
                    min(server.weight for server in servers) if servers else None,
                )
            )  # fmt: skip
    return tuple(rows)


def count_rate_limited(after: Facts) -> Counter[str]:
    """Given the facts at the end, return how many requests the balancers have turned away since yesterday."""
    return sum((Counter(view.rate_limited) for view in after.get(BalancerFacts).reachable.values()), Counter[str]())


def count_served(before: Facts, after: Facts) -> Counters | None:
    """Given the facts before and after, return the requests in between, or None if a balancer was replaced."""
    first, last = before.get(BalancerFacts).reachable, after.get(BalancerFacts).reachable
    if not first or first.keys() != last.keys():
        return None
    requests = [last[name].counters.requests - first[name].counters.requests for name in first]
    failed = [last[name].counters.failed - first[name].counters.failed for name in first]
    return Counters(sum(requests), sum(failed)) if min(requests) >= 0 and min(failed) >= 0 else None


def format_outcome(outcome: Outcome) -> str:
    """Given an outcome, return the one word for it."""
    return "running" if outcome.running else EXIT_WORDS[outcome.exit]
