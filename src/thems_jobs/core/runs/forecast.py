"""How long a plan will take, for each machine and as a whole."""

from collections.abc import Mapping
from dataclasses import dataclass

from thems_jobs.core.plan import Plan, estimate_step_s
from thems_jobs.core.runs.timeline import simulate_timeline


@dataclass(frozen=True)
class Estimate:
    """How many seconds something should take; `assumed` if any part of it has never been measured here."""

    seconds: float
    assumed: bool


def estimate_machines(plan: Plan, measured: Mapping[str, float]) -> dict[str, Estimate]:
    """Given measured seconds by action, return how long each machine's own steps should take, without other waits."""
    sums: dict[str, Estimate] = {}
    for step in plan.steps:
        seconds, assumed = estimate_step_s(step, measured)
        before = sums.get(step.target, Estimate(0.0, False))
        sums[step.target] = Estimate(before.seconds + seconds, before.assumed or assumed)
    return sums


def estimate_plan(plan: Plan, measured: Mapping[str, float]) -> Estimate:
    """Given measured seconds by action, return how long the whole plan should take."""
    ends = [end for _, end in simulate_timeline(plan, measured).values()]
    return Estimate(max(ends, default=0.0), any(estimate_step_s(step, measured)[1] for step in plan.steps))
