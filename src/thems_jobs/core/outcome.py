"""The outcome of a run: its steps, and how it ended."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum

from thems_jobs.core.canary import Verdict
from thems_jobs.core.facts import Counters, Facts, Machine, Phase
from thems_jobs.core.load_test import Result
from thems_jobs.core.machines.capacity import describe_problem, is_serving
from thems_jobs.core.plan import TEMPORARY, Action, Plan, Refusal
from thems_jobs.core.roles.balancer import BalancerFacts


class ExitCode(IntEnum):
    """The exit codes of all commands. The Jenkins steps depend on these values."""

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
    """Screenshots of a page before and after a change, as file names beside the report."""

    page: str
    before: str
    after: str
    differs_ratio: float  # fraction of pixels that differ visibly


@dataclass(frozen=True)
class StepRun:
    """One execution of a step. Times are Unix time; `ended_at` is None while it is running."""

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
    message: str = ""  # a message to show even if it succeeded
    screenshots: tuple[ScreenshotPair, ...] = ()


@dataclass(frozen=True)
class MachineRow:
    """One VM in the report's before/after table. `problem` is why it does not serve although it should, or ""."""

    name: str
    tier: str
    node: str
    address: str
    phase: str
    connections: int | None
    weight: int | None
    problem: str = ""

    @property
    def is_serving(self) -> bool:
        """True if the VM serves traffic."""
        return self.phase == Phase.SERVING and not self.problem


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
    canary: Verdict | None = None  # result of the canary analysis
    load_test: Result | None = None
    served: Counters | None = None  # by the load balancers, between before and after; None if not comparable
    rate_limited: Mapping[str, int] = field(default_factory=dict)  # `BackendList.rate_limited`, summed
    lines: tuple[str, ...] = ()  # entries from the VMs' logs that may explain a halt
    pages: tuple[str, ...] = ()  # reports on past events, as file names beside this report
    advice: tuple[str, ...] = ()  # what the user needs to know after the run; an indented line is to be copied
    reason: str = ""  # what the run is for, in the user's words
    approved_by: str = ""  # who approved the plan; "" if the user who started the run did, or none was needed
    yielded_to: str = ""  # who started the run to which this one has yielded, and its job: "anna (scale)"
    could_buy: bool = False  # the synthetic check passed before the first change
    shop: str = ""  # a sentence on the synthetic check after the last change, unless it has halted the run
    is_skipped: bool = False  # it was scheduled, and another run held the lease
    running: bool = False  # not finished: `exit` and `ended_at` apply only if the run reports nothing further


def build_machine_rows(facts: Facts) -> tuple[MachineRow, ...]:
    """Return a row for each VM, ordered by tier."""
    views = list(facts.get(BalancerFacts).reachable.values())
    rows = []
    for tier in sorted({machine.tier for machine in facts.machines.values()}):
        for machine in facts.list_machines(tier):
            servers = [view.servers[machine.name] for view in views if machine.name in view.servers]
            rows.append(
                MachineRow(
                    machine.name, tier, machine.node, machine.address, _describe_phase(machine),
                    sum(server.connections for server in servers) if servers else None,
                    min(server.weight for server in servers) if servers else None,
                    describe_problem(machine) if machine.phase is Phase.SERVING and not is_serving(machine) else "",
                )
            )  # fmt: skip
    return tuple(rows)


def _describe_phase(machine: Machine) -> str:
    if machine.temporary and not machine.idle:
        return TEMPORARY
    return str(machine.phase or ("template" if machine.template else "cloning"))


def describe_failed_vms(outcome: Outcome) -> str:
    """Return a sentence on the VMs that should serve after the run but do not; "" if there are none."""
    failed = ", ".join(f"{row.name} ({row.problem})" for row in outcome.after if row.problem)
    return failed and f"Not serving: {failed}. See: thems-jobs status"


def count_rate_limited(after: Facts) -> Counter[str]:
    """Return the requests rate-limited by all load balancers since yesterday, keyed as in `BackendList`."""
    return sum((Counter(view.rate_limited) for view in after.get(BalancerFacts).reachable.values()), Counter[str]())


def count_served(before: Facts, after: Facts) -> Counters | None:
    """Return the requests served between two observations, or None if a load balancer was replaced or reloaded."""
    first, last = before.get(BalancerFacts).reachable, after.get(BalancerFacts).reachable
    if not first or first.keys() != last.keys() or any(first[name].worker != last[name].worker for name in first):
        return None
    requests = [last[name].counters.requests - first[name].counters.requests for name in first]
    failed = [last[name].counters.failed - first[name].counters.failed for name in first]
    return Counters(sum(requests), sum(failed)) if min(requests) >= 0 and min(failed) >= 0 else None


def format_outcome(outcome: Outcome) -> str:
    """Return the outcome as one word, such as "ok", "halted" or "running"."""
    return "running" if outcome.running else EXIT_WORDS[outcome.exit]
