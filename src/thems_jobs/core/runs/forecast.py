"""Duration estimates for a plan, per VM and in total."""

from collections.abc import Mapping
from dataclasses import dataclass

from thems_jobs.core.plan import Plan, estimate_step_s
from thems_jobs.core.runs.timeline import simulate_timeline


@dataclass(frozen=True)
class Estimate:
    """An expected duration. `assumed` is True if any part of it was never measured on this platform."""

    seconds: float
    assumed: bool


def estimate_machines(plan: Plan, measured: Mapping[str, float]) -> dict[str, Estimate]:
    """Estimate each VM's own steps, without waits for other VMs. `measured` maps actions to seconds."""
    sums: dict[str, Estimate] = {}
    for step in plan.steps:
        seconds, assumed = estimate_step_s(step, measured)
        before = sums.get(step.target, Estimate(0.0, False))
        sums[step.target] = Estimate(before.seconds + seconds, before.assumed or assumed)
    return sums


def estimate_plan(plan: Plan, measured: Mapping[str, float]) -> Estimate:
    """Estimate the duration of the entire plan. `measured` maps actions to seconds."""
    ends = [end for _, end in simulate_timeline(plan, measured).values()]
    return Estimate(max(ends, default=0.0), any(estimate_step_s(step, measured)[1] for step in plan.steps))
