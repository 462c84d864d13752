"""Idle VMs: those retained for rollback after an OS upgrade, standby VMs (planners/warm_pool.py), those of staging
sites, and VMs that are out of service and only ship their remaining logs, for a day at most.

The first two kinds are stopped. Idle VMs provide no capacity, but occupy names, IP addresses, VMIDs and disk space.
They are destroyed when a new VM needs any of these.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from thems_jobs.core.facts import LOGS_STUCK, SWITCHED_OFF, Facts, Machine, Phase, parse_build_time
from thems_jobs.core.machines.capacity import get_clone_disk
from thems_jobs.core.machines.gates import list_new_disks
from thems_jobs.core.machines.identity import choose_vmids, find_free_names
from thems_jobs.core.machines.lifecycle import RESERVE_KEY, can_retry, is_being_destroyed, plan_removal
from thems_jobs.core.machines.storage import adjust_free_space, get_free_storage_mib, sum_disks_mib
from thems_jobs.core.plan import Action, Change, Dependency, PlanFragment, Step, merge_fragments
from thems_jobs.core.rules import TierUsages, log_server_available
from thems_jobs.core.schema.platform import Platform

HOUR_S = 3600.0
LOG_SHIPPING_TIMEOUT_S = 24 * HOUR_S  # how long a VM waits for the log server to accept its logs


def compute_retention_end(platform: Platform, machine: Machine) -> float:
    """Return the Unix time until which a replaced VM is kept, unless a new VM needs its resources earlier."""
    stays_s = LOG_SHIPPING_TIMEOUT_S if machine.phase is Phase.SENDING else platform.rollback_retention_hours * HOUR_S
    return (machine.stamp.since if machine.stamp else 0.0) + stays_s


def idle_vms_removed_by(facts: Facts, steps: Iterable[Step]) -> frozenset[str]:
    """Return the names of the idle VMs that these steps destroy."""
    gone = {step.target for step in steps if step.action is Action.AWAIT_DESTROY}
    return frozenset(name for name in gone if name in facts.machines and facts.machines[name].idle)


def exclude_idle_vms(platform: Platform, facts: Facts, names: Collection[str]) -> Facts:
    """Return the facts without the named idle or temporary VMs, with their names, VMIDs and disk space free again.

    A disk counts with its full size, as a new VM's does. The next full observation has the real numbers.
    """
    gone = [vm for name in names if (vm := facts.machines.get(name)) and (vm.idle or vm.temporary)]
    if not gone:
        return facts
    freed = [get_clone_disk(platform, facts, machine.tier, machine.node) for machine in gone]
    return replace(
        facts,
        machines={name: machine for name, machine in facts.machines.items() if machine not in gone},
        taken_vmids=facts.taken_vmids - {machine.vmid for machine in gone},
        storages=adjust_free_space(facts.storages, freed=freed),
    )


def find_blocking_idle_vms(
    platform: Platform, facts: Facts, tier: str, names: int, vmids: int, besides: frozenset[str]
) -> list[Machine]:
    """Return the idle VMs to destroy so that the tier has the given numbers of free `names` and `vmids`."""
    free = len(find_free_names(platform, tier, facts, names, besides))
    missing = max(names - free, vmids - len(choose_vmids(platform.tiers[tier], facts.taken_vmids, vmids)), 0)
    return [machine for machine in _list_removable(facts, tier) if machine.name not in besides][:missing]


def _list_removable(facts: Facts, tier: str) -> list[Machine]:
    """Return the tier's idle VMs that can be destroyed, in order of removal. A rollback needs the newest build."""
    return [
        *_sort_removable(sorted(facts.list_retained(tier), key=lambda machine: parse_build_time(machine.build))),
        *_sort_removable(facts.list_staging(tier)),
        *_sort_removable(facts.list_standby(tier)),
        *_sort_removable(facts.list_shipping_logs(tier)),
    ]


def _sort_removable(machines: Iterable[Machine]) -> list[Machine]:
    """Return the removable VMs: first those already being destroyed, last those that Proxmox had locked.

    A stopped VM that was started manually is left alone.
    """
    can_go = [m for m in machines if (m.phase not in SWITCHED_OFF or not m.running) and can_retry(m)]
    return sorted(can_go, key=lambda machine: (not is_being_destroyed(machine), machine.was_locked))


def list_running_idle_vms(platform: Platform, facts: Facts) -> list[Machine]:
    """Return the idle VMs that run. They are destroyed if new VMs need their CPU or memory."""
    running = (facts.list_staging(tier) + facts.list_shipping_logs(tier) for tier in platform.tiers)
    return [machine for machines in running for machine in _sort_removable(machines)]


def plan_idle_removal(
    platform: Platform, facts: Facts, uses: TierUsages, machines: Sequence[Machine], why: str
) -> PlanFragment:
    """Plan the removal of idle or temporary VMs. `why` is the reason shown in the plan."""
    steps = [step for machine in machines for step in plan_removal(platform, facts, uses, machine, machine.temporary)]
    return PlanFragment(tuple(steps), changes=tuple(Change("discard", m.name, m.node, why) for m in machines))


def plan_idle_cleanup(platform: Platform, facts: Facts, uses: TierUsages, steps: Sequence[Step]) -> PlanFragment:
    """Plan the removal of further idle VMs: their retention is over, their logs can ship, or their disk is needed.

    The removal waits until the new VMs' names are reserved, so that these do not change during the run.
    """
    gone = idle_vms_removed_by(facts, steps)
    off = [m for tier in platform.tiers for m in _list_removable(facts, tier) if m.name not in gone]
    clones = [step for step in steps if step.action is Action.CLONE]
    full = _find_blocking_disks(platform, exclude_idle_vms(platform, facts, gone), off, clones)
    over = [m for m in off if m not in full and (is_being_destroyed(m) or _is_expired(platform, facts, uses, m))]
    sent = [m for m in over if m.phase is Phase.SENDING]
    over = [m for m in over if m not in sent]
    for_space = plan_idle_removal(platform, facts, uses, full, "new VMs need its disk space")
    part = merge_fragments([
        for_space, plan_idle_removal(platform, facts, uses, over, "it is no longer needed for rollback"),
        plan_idle_removal(platform, facts, uses, sent, "it was only kept to ship its logs"),
    ])  # fmt: skip
    freed = frozenset(step.key for step in for_space.steps if step.action is Action.AWAIT_DESTROY)
    # A VM that Proxmox is already destroying has only AWAIT_DESTROY left, which frees its name too.
    removing = (Action.SWITCH_OFF, Action.DESTROY_IDLE, Action.AWAIT_DESTROY)
    first = frozenset(step.key for step in part.steps if step.action in removing)
    clones_wait = Dependency(frozenset(step.key for step in clones), freed)
    return replace(part, dependencies=(clones_wait, Dependency(first, frozenset({RESERVE_KEY}))))


def _is_expired(platform: Platform, facts: Facts, uses: TierUsages, machine: Machine) -> bool:
    """Return whether an idle VM is no longer needed. One that Proxmox has locked is left for a later run."""
    if machine.is_locked_by_proxmox or machine.phase not in (Phase.KEPT, Phase.SENDING):
        return False
    can_go = log_server_available(uses) is not False and machine.run.lines != LOGS_STUCK
    going = not machine.running or machine.power == "stopping"
    return compute_retention_end(platform, machine) <= facts.at or (
        machine.phase is Phase.SENDING and (can_go or going)
    )


def _find_blocking_disks(
    platform: Platform, facts: Facts, off: Sequence[Machine], clones: Sequence[Step]
) -> list[Machine]:
    """Return those of the idle VMs in `off` whose disk space the `clones` need."""
    full = list[Machine]()
    for location, needed_mib in sum_disks_mib(facts.storages, list_new_disks(platform, facts, clones)).items():
        missing_mib = needed_mib - (get_free_storage_mib(facts.storages, *location) or 0)
        for machine in off:
            disk = get_clone_disk(platform, facts, machine.tier, machine.node)
            mine_mib = sum_disks_mib(facts.storages, [disk])[location]
            if missing_mib > 0 and mine_mib:
                full.append(machine)
                missing_mib -= mine_mib
    return full
