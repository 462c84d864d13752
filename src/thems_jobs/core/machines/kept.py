"""Idle machines: those that an OS upgrade has replaced, kept for some hours as the way back; those that are ready for
an event (ready.py); and those that have left, and only send the rest of their logs, for a day at most.

The first two are switched off. All count for nothing, but they have names, addresses, ids and disks. If anything new
needs one of these, they go first.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from thems_jobs.core.facts import STUCK, Facts, Machine, Phase
from thems_jobs.core.machines.capacity import storage_left_mib
from thems_jobs.core.machines.identity import choose_vmids, free_names, tier_of
from thems_jobs.core.machines.life import RESERVE_KEY, is_dying, retries, steps_to_remove
from thems_jobs.core.plan import Action, Change, Order, Part, Step, together
from thems_jobs.core.platform import Platform
from thems_jobs.core.rules import Uses, heard

HOUR_S = 3600.0
SENDING_S = 24 * HOUR_S  # for so long, a machine waits for somebody to take its logs


def kept_until(platform: Platform, machine: Machine) -> float:
    """Given a machine that has left, return the unix time until which it stays, if nobody needs its place before."""
    stays_s = SENDING_S if machine.phase is Phase.SENDING else platform.keep_old_hours * HOUR_S
    return (machine.stamp.since if machine.stamp else 0.0) + stays_s


def going(facts: Facts, steps: Iterable[Step]) -> frozenset[str]:
    """Given a plan's steps, return the names of the idle machines that they remove."""
    gone = {step.target for step in steps if step.action is Action.AWAIT_DESTROY}
    return frozenset(name for name in gone if name in facts.machines and facts.machines[name].idle)


def without(platform: Platform, facts: Facts, names: Collection[str]) -> Facts:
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
    for tier in (platform.tiers[tier_of(platform, name) or ""] for name in names):
        sizes[tier.template.storage] += tier.disk_gib * 1024
    return sizes


def in_the_way(
    platform: Platform, facts: Facts, tier: str, names: int, vmids: int, besides: frozenset[str]
) -> list[Machine]:
    """Given how many names and ids a tier needs, return its idle machines that go because too few are free."""
    free = len(free_names(platform, tier, facts, names, besides))
    missing = max(names - free, vmids - len(choose_vmids(platform.tiers[tier], facts.taken_vmids, vmids)), 0)
    return [machine for machine in _off(facts, tier) if machine.name not in besides][:missing]


def _off(facts: Facts, tier: str) -> list[Machine]:
    """Return the tier's idle machines that can be removed, in the order in which they go."""
    return [*_can_go(facts.kept_of(tier)), *_can_go(facts.ready_of(tier)), *_can_go(facts.sending_of(tier))]


def _can_go(machines: Iterable[Machine]) -> list[Machine]:
    """Return the machines that can be removed, those first that already go and those last that may have to wait.

    One that was switched off, and that somebody has started, is left alone.
    """
    able = [m for m in machines if (m.phase is Phase.SENDING or not m.running) and retries(m)]
    return sorted(able, key=lambda machine: (not is_dying(machine), machine.spared))


def using_memory(platform: Platform, facts: Facts) -> list[Machine]:
    """Return the idle machines of all tiers that are not switched off: they go if new ones have no room."""
    return [machine for tier in platform.tiers for machine in _can_go(facts.sending_of(tier))]


def leave(platform: Platform, facts: Facts, uses: Uses, machines: Sequence[Machine], why: str) -> Part:
    """Given idle machines, return the steps that remove them."""
    steps = [step for machine in machines for step in steps_to_remove(platform, facts, uses, machine)]
    return Part(tuple(steps), changes=tuple(Change("discard", m.name, m.node, why) for m in machines))


def leave_in_time(platform: Platform, facts: Facts, uses: Uses, steps: Sequence[Step]) -> Part:
    """Given a plan's steps, return those that remove other idle machines: if they were kept for long enough, if
    somebody takes their logs now, or if the new machines need the room of their disks.

    They wait until the new machines have names, so that these do not change while the plan is carried out.
    """
    gone = going(facts, steps)
    off = [m for tier in platform.tiers for m in _off(facts, tier) if m.name not in gone]
    clones = [step for step in steps if step.action is Action.CLONE]
    full = _taking_room(platform, without(platform, facts, gone), off, [step.target for step in clones])
    over = [m for m in off if m not in full and (is_dying(m) or _is_over(platform, facts, uses, m))]
    sent = [m for m in over if m.phase is Phase.SENDING]
    over = [m for m in over if m not in sent]
    room = leave(platform, facts, uses, full, "new machines need the room of its disk")
    part = together([
        room, leave(platform, facts, uses, over, "it is no longer needed to go back"),
        leave(platform, facts, uses, sent, "it has only waited until its logs could be sent"),
    ])  # fmt: skip
    freed = frozenset(step.key for step in room.steps if step.action is Action.AWAIT_DESTROY)
    # A VM that Proxmox is already destroying has only AWAIT_DESTROY left, which frees its name too.
    removing = (Action.SWITCH_OFF, Action.DISCARD, Action.AWAIT_DESTROY)
    first = frozenset(step.key for step in part.steps if step.action in removing)
    orders = (Order(frozenset(step.key for step in clones), freed), Order(first, frozenset({RESERVE_KEY})))
    return replace(part, orders=orders)


def _is_over(platform: Platform, facts: Facts, uses: Uses, machine: Machine) -> bool:
    """True if a machine has stayed for long enough. While Proxmox is backing it up, nobody waits for that."""
    if machine.occupied or machine.phase not in (Phase.KEPT, Phase.SENDING):
        return False
    able = heard(uses) is not False and machine.run.lines != STUCK
    going = not machine.running or machine.power == "stopping"
    return kept_until(platform, machine) <= facts.at or (machine.phase is Phase.SENDING and (able or going))


def _taking_room(platform: Platform, facts: Facts, off: Sequence[Machine], made: Sequence[str]) -> list[Machine]:
    """Given machines that are switched off and the names of new ones, return the former whose disks take up room that
    the latter need."""
    full = list[Machine]()
    for storage, needed_mib in _disks_mib(platform, made).items():
        missing_mib = needed_mib - (storage_left_mib(facts.storages, storage) or 0)
        for machine in off:
            mine_mib = _disks_mib(platform, [machine.name])[storage]
            if missing_mib > 0 and mine_mib:
                full.append(machine)
                missing_mib -= mine_mib
    return full
