"""VIP failover: a VM that cannot take its tier's VIP is unhealthy, and the holder waits for its repair."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from thems_jobs.core.facts import Facts, Phase
from thems_jobs.core.machines.capacity import is_serving
from thems_jobs.core.plan import Action, Dependency, Step
from thems_jobs.core.rules import TierUsage


@dataclass(frozen=True)
class FailoverFacts:
    """`problems` maps the name of each serving VM that cannot take its tier's VIP to the reason."""

    problems: Mapping[str, str] = field(default_factory=dict)


def add_failover_problem(facts: Facts, name: str, health: str) -> str:
    """Return a serving VM's health, given that of its own service. A failed service is the cause, so it comes first."""
    return facts.get(FailoverFacts).problems.get(name, health) if health == "ok" else health


def order_standby_first(facts: Facts, usage: TierUsage, tier: str, steps: Sequence[Step]) -> Dependency:
    """Make the VIP holder's reconfiguration, which may restart services, wait until another VM can take over.

    `steps` are those of the tier. A removal waits for the remaining VMs anyway.
    """
    serving = [machine for machine in facts.list_machines(tier) if machine.phase is Phase.SERVING]
    holders = {machine.name for machine in serving if usage.get(machine.name).holds_vip}
    standbys = {machine.name: machine for machine in serving if machine.name not in holders}
    if not standbys or any(map(is_serving, standbys.values())):
        return Dependency(frozenset(), frozenset())
    later = [step for step in steps if step.target in holders and step.action is Action.CONVERGE]
    first = [
        step for step in steps
        if step.target not in holders and step.action is (Action.CHECK if step.target in standbys else Action.SERVE)
    ]  # fmt: skip
    why = "it holds the VIP, so its standby is repaired first"
    return Dependency(frozenset(step.key for step in later), frozenset(step.key for step in first), why)
