"""Whether the platform tolerates the reboot of a Proxmox node, and what must be moved first."""

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from thems_jobs.core.facts import Facts, Machine, parse_machine_number
from thems_jobs.core.machines import gates
from thems_jobs.core.machines.capacity import compute_targets, count_serving, exclude_node, is_serving, sort_for_removal
from thems_jobs.core.plan import Refusal
from thems_jobs.core.planners.fleet import list_fixed_members, plan_tiers
from thems_jobs.core.planners.health import check_platform_health
from thems_jobs.core.record import list_active_claims
from thems_jobs.core.roles import registry
from thems_jobs.core.rules import TierUsage, TierUsages
from thems_jobs.core.runs.events import Event
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_time


@dataclass(frozen=True)
class RebootCheck:
    """The result of a reboot check. Commands must be run in the order given."""

    missing: tuple[Refusal, ...]  # why the platform is unhealthy
    closed: tuple[Refusal, ...]  # why the node must not be rebooted yet, even on a healthy platform
    first: tuple[str, ...] = ()  # commands that move VMs off the node
    later: tuple[str, ...] = ()  # commands that rebalance the tiers after the reboot
    notes: tuple[str, ...] = ()


def check_reboot(platform: Platform, facts: Facts, node: str, events: Sequence[Event] = ()) -> RebootCheck:
    """Return whether the node can be rebooted, and what to do first. `events` are the calendar's events.

    While the platform is unhealthy, no commands are suggested: it must be repaired first.
    """
    usages, problems = registry.compute_tier_usages(platform, facts), tuple(check_platform_health(platform, facts))
    moved = {tier: there for tier, usage in usages.items() if (there := _to_move(platform, facts, usage, tier, node))}
    closed = [_too_few(platform, facts, usages[tier], tier, node, there) for tier, there in moved.items()]
    names = frozenset(name for there in moved.values() for name in there)
    if names and not problems:
        wanted = {tier: target for tier, target in compute_targets(platform, facts).items() if tier in moved}
        closed += plan_tiers(exclude_node(platform, node), facts, wanted, names).refusals
    return RebootCheck(
        missing=problems,
        closed=(*closed, *_check_no_lease(platform, facts), *_check_no_event(platform, facts, events)),
        first=()
        if problems
        else (*_replace_commands(platform, names, node), *_record_move_commands(platform, facts, node)),
        later=() if problems else _replace_commands(platform, _to_spread(platform, facts, usages, node)),
        notes=tuple(_notes(platform, facts, node)),
    )


# Reboot checks


def _required_minimum(platform: Platform, facts: Facts, usage: TierUsage, tier: str) -> int:
    """Return how many of a tier's VMs must serve: its cluster's majority, or else its minimum or largest claim."""
    claimed = [claim.tiers.get(tier, 0) for claim in list_active_claims(facts.known_record, facts.at)]
    return usage.majority or max(platform.tiers[tier].minimum, *claimed, 0)


def _to_move(platform: Platform, facts: Facts, usage: TierUsage, tier: str, node: str) -> list[str]:
    """Return the VMs that must move off the node because too few of their tier would serve without it.

    VIP holders and writers are chosen first, because a replacement takes over their work without interruption.
    """

    def rank(machine: Machine) -> tuple[bool, int]:
        own = usage.get(machine.name)
        return not (own.holds_vip or own.goes_last), -parse_machine_number(machine.name)

    here = [machine for machine in facts.list_machines(tier) if is_serving(machine) and machine.node == node]
    lacking = _required_minimum(platform, facts, usage, tier) - count_serving(platform, facts, tier, besides=node)
    return [machine.name for machine in sorted(here, key=rank)[: max(0, lacking)]]


def _too_few(platform: Platform, facts: Facts, usage: TierUsage, tier: str, node: str, names: Sequence[str]) -> Refusal:
    return Refusal(
        "below-minimum", f"tier {tier}",
        f"{count_serving(platform, facts, tier, besides=node)} would still serve without {node}",
        f"at least {_required_minimum(platform, facts, usage, tier)}",
        f"Move {' and '.join(names)} to another node first.",
    )  # fmt: skip


def _check_no_lease(platform: Platform, facts: Facts) -> list[Refusal]:
    lease = facts.active_lease
    return [gates.refuse_held_lease(lease, facts.at, platform.time_zone)] if lease else []


def _check_no_event(platform: Platform, facts: Facts, events: Sequence[Event]) -> list[Refusal]:
    """Refuse a reboot during a calendar event or shortly before it."""
    zone = platform.time_zone
    return [
        Refusal(
            "event-imminent", event.name,
            f"it lasts from {format_time(event.starts_at, zone)} to {format_time(event.ends_at, zone)}",
            "no event in progress or about to scale out", "Reboot the node after the event.",
        )
        for event in events
        if event.is_near(facts.at)
    ]  # fmt: skip


# Suggested commands


def _replace_commands(platform: Platform, names: Collection[str], excluded_node: str = "") -> tuple[str, ...]:
    """Return the commands that replace these VMs. Each fixed member of a cluster needs its own."""
    fixed = list_fixed_members(platform, sorted(names))
    groups = [sorted({*names} - {*fixed}), *([name] for name in fixed)]
    how = f" --exclude-node {excluded_node}" if excluded_node else ""
    return tuple(f"thems-jobs provision --replace {' --replace '.join(group)}{how}" for group in groups if group)


def _record_move_commands(platform: Platform, facts: Facts, node: str) -> tuple[str, ...]:
    """Return the command that migrates the record VM off the node. It has no disk, so that takes a second."""
    others = [other.name for other in facts.nodes.values() if other.online and other.name != node]
    if facts.record_node != node or not others:
        return ()
    return (f"qm migrate {platform.proxmox.record_vmid} {others[0]}  # as root on {node}",)


def _to_spread(platform: Platform, facts: Facts, usages: TierUsages, node: str) -> list[str]:
    """Return the VMs to replace so that each tier is spread evenly over the nodes again."""
    chosen = list[str]()
    if node not in platform.proxmox.nodes:
        return chosen
    for tier, usage in usages.items():
        there = [machine for machine in facts.list_machines(tier) if machine.exists]
        per_node = Counter(machine.node for machine in there)
        last = [name for name, machine in usage.machines.items() if machine.goes_last or machine.holds_vip]
        for machine in sort_for_removal(there, last):
            if per_node[machine.node] - per_node[node] >= 2:
                per_node.subtract([machine.node])
                per_node.update([node])
                chosen.append(machine.name)
    return chosen


def _notes(platform: Platform, facts: Facts, node: str) -> list[str]:
    """Return notes on what else is on the node, and what stops working while it is down."""
    notes = list[str]()
    if facts.record_node == node:
        notes.append(f"The platform's record is on {node}: no thems-jobs command works while that node is down.")
    homes = {tier: {template.node for template in facts.templates.get(tier, ())} for tier in platform.tiers}
    if alone := [tier for tier, nodes in homes.items() if nodes == {node}]:
        notes.append(f"Without {node}, no VMs can be created for {', '.join(alone)}: no other node has a template.")
    here = [machine for machine in facts.machines.values() if machine.node == node]
    if here and not any(is_serving(machine) for machine in here):
        notes.append(f"No VM on {node} is serving: a reboot does not affect traffic.")
    return notes
