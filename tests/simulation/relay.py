"""A minimal example of a role with rules of its own, for tests.

A relay forwards the shop's email. It may be removed when its queue is empty, and not while any relay's queue is full.
A real role spreads this file over three places: RULES in core/roles/, EFFECTS in ops/roles/, and its Ansible role
in resources/ansible/roles/.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from tests.simulation.world import World
from thems_jobs.core.facts import Facts
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.plan import Action, PlanFragment, Refusal, Step
from thems_jobs.core.rules import TRAFFIC_ACTIONS, MachineUsage, RoleRules, TierUsage
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.effects import Effects

FULL = 100  # queue length at which a relay counts as stuck


@dataclass(frozen=True)
class Queues:
    """The number of queued emails, by relay."""

    mails: Mapping[str, int] = field(default_factory=dict)


def use(_platform: Platform, facts: Facts, tier: str) -> TierUsage:
    """Report a relay as quiet when its queue is empty."""
    return TierUsage(
        {
            machine.name: MachineUsage(quiet=facts.get(Queues).mails.get(machine.name) == 0)
            for machine in facts.list_machines(tier)
        }
    )


def adds(platform: Platform, facts: Facts, steps: Sequence[Step], _targets: Mapping[str, int]) -> PlanFragment:
    """Refuse to drain a relay while any queue is full: the others could not take its traffic."""
    leave = [
        s
        for s in steps
        if s.action is Action.DRAIN and platform.tiers[find_tier(platform, s.target) or ""].role == "relay"
    ]
    full = [name for name, mails in facts.get(Queues).mails.items() if mails >= FULL] if leave else []
    return PlanFragment(
        refusals=tuple(Refusal("relay-full", name, "its queue grows", "mail passes", "Look at it.") for name in full)
    )


RULES = RoleRules(compute_usage=use, plan_additions=adds, gates={"relay-full": ("mail passes", TRAFFIC_ACTIONS)})


def effects_in(world: World) -> Effects:
    """Return the role's effects, which observe the relays in `world`."""

    def look(_platform: Platform, _clients: Clients, facts: Facts, _again: RefreshScope | None) -> Facts:
        there = {vm.name: vm for vm in world.vms.values() if vm.running}
        mails = {name: int(there[name].options.get("mails", 0)) for name in facts.machines if name in there}
        return facts.updated(Queues(mails))

    return Effects(observe=look)
