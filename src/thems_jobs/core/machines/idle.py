"""Idle machines: those that an OS upgrade has replaced, kept for some hours as the way back; those that are ready for
an event (ready.py); and those that have left, and only send the rest of their logs, for a day at most.

The first two are switched off. All count for nothing, but they have names, addresses, ids and disks. If anything new
needs one of these, they go first.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from thems_jobs.core.facts import LOGS_STUCK, Facts, Machine, Phase
from thems_jobs.core.machines.capacity import get_free_storage_mib
from thems_jobs.core.machines.identity import choose_vmids, find_free_names, find_tier
from thems_jobs.core.machines.lifecycle import RESERVE_KEY, can_retry, is_being_destroyed, plan_removal
from thems_jobs.core.plan import Action, Change, Dependency, PlanFragment, Step, merge_fragments
from thems_jobs.core.rules import TierUsages, log_server_available
from thems_jobs.core.schema.platform import Platform

HOUR_S = 3600.0
LOG_SHIPPING_TIMEOUT_S = 24 * HOUR_S  # for so long, a machine waits for somebody to take its logs


def compute_retention_end(platform: Platform, machine: Machine) -> float:
    """Given a machine that has left, return the unix time until which it stays, if nobody needs its place before."""
    stays_s = LOG_SHIPPING_TIMEOUT_S if machine.phase is Phase.SENDING else platform.keep_old_hours * HOUR_S
    return (machine.stamp.since if machine.stamp else 0.0) + stays_s


def idle_vms_removed_by(facts: Facts, steps: Iterable[Step]) -> frozenset[str]:
    """Given a plan's steps, return the names of the idle machines that they remove."""
    gone = {step.target for step in steps if step.action is Action.AWAIT_DESTROY}
    return frozenset(name for name in gone if name in facts.machines and facts.machines[name].idle)


def exclude_idle_vms(platform: Platform, facts: Facts, names: Collection[str]) -> Facts:
    """Given the names of idle machines, return the facts without them: names, ids and disks are free again.

    A disk counts with its full size, as a new machine's does; the next look at everything has the real numbers.
    """
    gone = [machine for name in names if (machine := facts.machines.get(name)) and machine.idle]
    if not gone:
        return facts
    freed = _disks_mib(platform, (machine.name for machine in gone))
    return replace(
        facts,
        machines={name: machine for name, machine in facts.machines.items() if machine not in gone},
        taken_vmids=facts.taken_vmids - {machine.vmid for machine in gone},
        storages=tuple(replace(s, free_mib=s.free_mib + freed[s.name]) for s in facts.storages),
    )


def _disks_mib(platform: Platform, names: Iterable[str]) -> Counter[str]:
    """Given the names of machines, return by storage the full size of their disks."""
    sizes = Counter[str]()
    for tier in (platform.tiers[find_tier(platform, name) or ""] for name in names):
        sizes[tier.template.storage] += tier.disk_gib * 1024
    return sizes


def find_blocking_idle_vms(
    platform: Platform, facts: Facts, tier: str, names: int, vmids: int, besides: frozenset[str]
) -> list[Machine]:
    """Given how many names and ids a tier needs, return its idle machines that go because too few are free."""
    free = len(find_free_names(platform, tier, facts, names, besides))
    missing = max(names - free, vmids - len(choose_vmids(platform.tiers[tier], facts.taken_vmids, vmids)), 0)
    return [machine for machine in _list_removable(facts, tier) if machine.name not in besides][:missing]


def _list_removable(facts: Facts, tier: str) -> list[Machine]:
    """Return the tier's idle machines that can be removed, in the order in which they go."""
    return [
        *_sort_removable(facts.list_retained(tier)),
        *_sort_removable(facts.list_standby(tier)),
        *_sort_removable(facts.list_shipping_logs(tier)),
    ]


def _sort_removable(machines: Iterable[Machine]) -> list[Machine]:
    """Return the machines that can be removed, those first that already go and those last that may have to wait.

    One that was switched off, and that somebody has started, is left alone.
    """
    able = [m for m in machines if (m.phase is Phase.SENDING or not m.running) and can_retry(m)]
    return sorted(able, key=lambda machine: (not is_being_destroyed(machine), machine.was_locked))


def list_running_idle_vms(platform: Platform, facts: Facts) -> list[Machine]:
    """Return the idle machines of all tiers that are not switched off: they go if new ones have no room."""
    return [machine for tier in platform.tiers for machine in _sort_removable(facts.list_shipping_logs(tier))]


def plan_idle_removal(
    platform: Platform, facts: Facts, uses: TierUsages, machines: Sequence[Machine], why: str
) -> PlanFragment:
    """Given idle machines, return the steps that remove them."""
    steps = [step for machine in machines for step in plan_removal(platform, facts, uses, machine)]
    return PlanFragment(tuple(steps), changes=tuple(Change("discard", m.name, m.node, why) for m in machines))


def plan_idle_cleanup(platform: Platform, facts: Facts, uses: TierUsages, steps: Sequence[Step]) -> PlanFragment:
    """Given a plan's steps, return those that remove other idle machines: if they were kept for long enough, if
    somebody takes their logs now, or if the new machines need the room of their disks.

    They wait until the new machines have names, so that these do not change while the plan is carried out.
    """
    gone = idle_vms_removed_by(facts, steps)
    off = [m for tier in platform.tiers for m in _list_removable(facts, tier) if m.name not in gone]
    clones = [step for step in steps if step.action is Action.CLONE]
    full = _find_blocking_disks(
        platform, exclude_idle_vms(platform, facts, gone), off, [step.target for step in clones]
    )
    over = [m for m in off if m not in full and (is_being_destroyed(m) or _is_expired(platform, facts, uses, m))]
    sent = [m for m in over if m.phase is Phase.SENDING]
    over = [m for m in over if m not in sent]
    room = plan_idle_removal(platform, facts, uses, full, "new machines need the room of its disk")
    part = merge_fragments([
        room, plan_idle_removal(platform, facts, uses, over, "it is no longer needed to go back"),
        plan_idle_removal(platform, facts, uses, sent, "it has only waited until its logs could be sent"),
    ])  # fmt: skip
    freed = frozenset(step.key for step in room.steps if step.action is Action.AWAIT_DESTROY)
    # A VM that Proxmox is already destroying has only AWAIT_DESTROY left, which frees its name too.
    removing = (Action.SWITCH_OFF, Action.DISCARD, Action.AWAIT_DESTROY)
    first = frozenset(step.key for step in part.steps if step.action in removing)
    orders = (Dependency(frozenset(step.key for step in clones), freed), Dependency(first, frozenset({RESERVE_KEY})))
    return replace(part, dependencies=orders)


def _is_expired(platform: Platform, facts: Facts, uses: TierUsages, machine: Machine) -> bool:
    """True if a machine has stayed for long enough. While Proxmox is backing it up, nobody waits for that."""
    if machine.is_locked_by_proxmox or machine.phase not in (Phase.KEPT, Phase.SENDING):
        return False
    able = log_server_available(uses) is not False and machine.run.lines != LOGS_STUCK
    going = not machine.running or machine.power == "stopping"
    return compute_retention_end(platform, machine) <= facts.at or (machine.phase is Phase.SENDING and (able or going))


def _find_blocking_disks(
    platform: Platform, facts: Facts, off: Sequence[Machine], made: Sequence[str]
) -> list[Machine]:
    """Given machines that are switched off and the names of new ones, return the former whose disks take up room that
    the latter need."""
    full = list[Machine]()
    for storage, needed_mib in _disks_mib(platform, made).items():
        missing_mib = needed_mib - (get_free_storage_mib(facts.storages, storage) or 0)
        for machine in off:
            mine_mib = _disks_mib(platform, [machine.name])[storage]
            if missing_mib > 0 and mine_mib:
                full.append(machine)
                missing_mib -= mine_mib
    return full
