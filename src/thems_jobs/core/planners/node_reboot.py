"""Rebooting a Proxmox node: does the platform go on without it, and what must be moved first?"""

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from thems_jobs.core.facts import Facts, Machine, parse_machine_number
from thems_jobs.core.machines import gates
from thems_jobs.core.machines.capacity import compute_targets, count_serving, exclude_node, is_serving, sort_for_removal
from thems_jobs.core.plan import Refusal
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.planners.health import check_platform_health
from thems_jobs.core.record import list_active_claims
from thems_jobs.core.roles import registry
from thems_jobs.core.rules import TierUsage, TierUsages
from thems_jobs.core.runs.events import Event
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_time


@dataclass(frozen=True)
class RebootCheck:
    """What an administrator must know about a node. Commands are to be run in their order."""

    missing: tuple[Refusal, ...]  # why the platform is not whole
    closed: tuple[Refusal, ...]  # why the node must not be rebooted yet, even if the platform is whole
    first: tuple[str, ...] = ()  # the commands that move what must not be on the node
    later: tuple[str, ...] = ()  # the commands that use the node again once it is back
    notes: tuple[str, ...] = ()


def check_reboot(platform: Platform, facts: Facts, node: str, events: Sequence[Event] = ()) -> RebootCheck:
    """Given the facts and the calendar's events, return whether this node can be rebooted, and what to do first.

    As long as the platform is not whole, that comes first, and no other commands are given.
    """
    uses, away = registry.compute_tier_usages(platform, facts), tuple(check_platform_health(platform, facts))
    moved = {tier: there for tier, use in uses.items() if (there := _to_move(platform, facts, use, tier, node))}
    closed = [_too_few(platform, facts, uses[tier], tier, node, there) for tier, there in moved.items()]
    names = frozenset(name for there in moved.values() for name in there)
    if names and not away:
        wanted = {tier: target for tier, target in compute_targets(platform, facts).items() if tier in moved}
        closed += plan_tiers(exclude_node(platform, node), facts, wanted, names).refusals
    return RebootCheck(
        missing=away,
        closed=(*closed, *_check_no_lease(platform, facts), *_check_no_event(platform, facts, events)),
        first=()
        if away
        else (*_replace_commands(names, f" --avoid {node}"), *_record_move_commands(platform, facts, node)),
        later=() if away else _replace_commands(_to_spread(platform, facts, uses, node)),
        notes=tuple(_notes(platform, facts, node)),
    )


# Does it go on without the node?


def _required_minimum(platform: Platform, facts: Facts, use: TierUsage, tier: str) -> int:
    """Return how many of a tier's machines must always serve: its cluster's majority, or else its minimum or what is
    claimed for an event."""
    claimed = [claim.tiers.get(tier, 0) for claim in list_active_claims(facts.known_record, facts.at)]
    return use.majority or max(platform.tiers[tier].minimum, *claimed, 0)


def _to_move(platform: Platform, facts: Facts, use: TierUsage, tier: str, node: str) -> list[str]:
    """Return the machines that must leave the node first, because too few of their tier would serve without it.

    Those that are most in use come first, because a replacement takes over their work without a gap.
    """

    def rank(machine: Machine) -> tuple[bool, int]:
        mine = use.get(machine.name)
        return not (mine.holds_vip or mine.goes_last), -parse_machine_number(machine.name)

    here = [machine for machine in facts.list_machines(tier) if is_serving(machine) and machine.node == node]
    lacking = _required_minimum(platform, facts, use, tier) - count_serving(platform, facts, tier, besides=node)
    return [machine.name for machine in sorted(here, key=rank)[: max(0, lacking)]]


def _too_few(platform: Platform, facts: Facts, use: TierUsage, tier: str, node: str, names: Sequence[str]) -> Refusal:
    return Refusal(
        "below-minimum", f"tier {tier}",
        f"{count_serving(platform, facts, tier, besides=node)} would still serve without {node}",
        f"at least {_required_minimum(platform, facts, use, tier)}", f"Move {' and '.join(names)} to another node first.",
    )  # fmt: skip


def _check_no_lease(platform: Platform, facts: Facts) -> list[Refusal]:
    lease = facts.known_record.lease
    return [gates.refuse_held_lease(lease, facts.at, platform.time_zone)] if lease and lease.until > facts.at else []


def _check_no_event(platform: Platform, facts: Facts, events: Sequence[Event]) -> list[Refusal]:
    """No node is rebooted during an event of the calendar, or shortly before it."""
    zone = platform.time_zone
    return [
        Refusal(
            "event-near", event.name, f"it lasts from {format_time(event.starts_at, zone)} to {format_time(event.ends_at, zone)}",
            "no event now, and none about to ask for its machines", "Reboot the node when the event is over.",
        )
        for event in events
        if event.is_near(facts.at)
    ]  # fmt: skip


# What to do


def _replace_commands(names: Collection[str], how: str = "") -> tuple[str, ...]:
    """Given machines, return the command that replaces them, if there are any."""
    replaced = "".join(f" --replace {name}" for name in sorted(names))
    return (f"thems-jobs provision{replaced}{how}",) if names else ()


def _record_move_commands(platform: Platform, facts: Facts, node: str) -> tuple[str, ...]:
    """The record has no disk: moving it takes a second."""
    others = [other.name for other in facts.nodes.values() if other.online and other.name != node]
    if facts.record_node != node or not others:
        return ()
    return (f"qm migrate {platform.proxmox.record_vmid} {others[0]}  # as root on {node}",)


def _to_spread(platform: Platform, facts: Facts, uses: TierUsages, node: str) -> list[str]:
    """Return the machines to replace so that this node has its share of each tier again."""
    chosen = list[str]()
    if node not in platform.proxmox.nodes:
        return chosen
    for tier, use in uses.items():
        there = [machine for machine in facts.list_machines(tier) if machine.exists]
        crowd = Counter(machine.node for machine in there)
        last = [name for name, machine in use.machines.items() if machine.goes_last or machine.holds_vip]
        for machine in sort_for_removal(there, last):
            if crowd[machine.node] - crowd[node] >= 2:
                crowd.subtract([machine.node])
                crowd.update([node])
                chosen.append(machine.name)
    return chosen


def _notes(platform: Platform, facts: Facts, node: str) -> list[str]:
    """Return what else is on the node, and what does not work while it is away."""
    notes = list[str]()
    if facts.record_node == node:
        notes.append(f"The platform's record is on {node}: no thems-jobs command works while it is away.")
    homes = {tier: {template.node for template in facts.templates.get(tier, ())} for tier in platform.tiers}
    if alone := [tier for tier, nodes in homes.items() if nodes == {node}]:
        notes.append(f"Without {node}, no machines can be made for {', '.join(alone)}: no other node has a template.")
    here = [machine for machine in facts.machines.values() if machine.node == node]
    if here and not any(is_serving(machine) for machine in here):
        notes.append(f"Nothing on {node} serves now: a reboot takes nothing away.")
    return notes
