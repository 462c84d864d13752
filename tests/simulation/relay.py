"""A kind of machine made for a test, as small as one can be that has something particular.

A relay passes the shop's mail on. It may go when its queue is empty, and none goes while another one's queue grows.
What is in this one file is in three places for a real one: RULES in core/roles/, EFFECTS in jobs/roles/, and what
configures it in resources/ansible/roles/.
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

FULL = 100  # mails in a queue that does not get shorter


@dataclass(frozen=True)
class Queues:
    """How many mails wait on each relay."""

    mails: Mapping[str, int] = field(default_factory=dict)


def use(_platform: Platform, facts: Facts, tier: str) -> TierUsage:
    """A relay is quiet when no mail waits on it."""
    return TierUsage(
        {
            machine.name: MachineUsage(quiet=facts.get(Queues).mails.get(machine.name) == 0)
            for machine in facts.list_machines(tier)
        }
    )


def adds(platform: Platform, facts: Facts, steps: Sequence[Step], _targets: Mapping[str, int]) -> PlanFragment:
    """No relay leaves while a queue is full: the others could not take its mail."""
    leave = [
        s
        for s in steps
        if s.action is Action.WITHDRAW and platform.tiers[find_tier(platform, s.target) or ""].role == "relay"
    ]
    full = [name for name, mails in facts.get(Queues).mails.items() if mails >= FULL] if leave else []
    return PlanFragment(
        refusals=tuple(Refusal("relay-full", name, "its queue grows", "mail passes", "Look at it.") for name in full)
    )


RULES = RoleRules(compute_usage=use, plan_additions=adds, gates={"relay-full": ("mail passes", TRAFFIC_ACTIONS)})


def effects_in(world: World) -> Effects:
    """Given the world that the relays are in, return how they are looked at there."""

    def look(_platform: Platform, _clients: Clients, facts: Facts, _again: RefreshScope | None) -> Facts:
        there = {vm.name: vm for vm in world.vms.values() if vm.running}
        mails = {name: int(there[name].options.get("mails", 0)) for name in facts.machines if name in there}
        return facts.updated(Queues(mails))

    return Effects(look=look)
