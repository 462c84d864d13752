"""Which machine is which: names, addresses, ids, and the stamp that identifies our own."""

import json
from collections.abc import Collection, Iterable, Sequence
from dataclasses import asdict, fields, replace
from itertools import islice

from thems_jobs.core.facts import Facts, Phase, Stamp, UnmanagedVm, parse_machine_number
from thems_jobs.core.plan import Step
from thems_jobs.core.schema.platform import Platform, Tier, get_vmid_range, list_addresses


def format_machine_name(platform: Platform, tier: str, number: int) -> str:
    """Given a tier and a number from 1, return the machine's name."""
    return f"{platform.name}-{tier}-{number}"


def find_tier(platform: Platform, name: str) -> str | None:
    """Given a VM's name, return its tier, or None if it is not a name of ours."""
    head, _, number = name.rpartition("-")
    if not (number.isascii() and number.isdigit()) or number.startswith("0"):
        return None
    tier = head.removeprefix(f"{platform.name}-")
    return tier if tier != head and tier in platform.tiers else None


def group_by_tier(platform: Platform, steps: Iterable[Step]) -> dict[str, list[Step]]:
    """Given steps, return them by the tier of their machines; "" has those that are about none."""
    steps, found = list(steps), dict[str, list[Step]]()
    tiers = {target: find_tier(platform, target) or "" for target in {step.target for step in steps}}
    for step in steps:
        found.setdefault(tiers[step.target], []).append(step)
    return found


def get_address(platform: Platform, name: str) -> str:
    """Given a machine's name, return its address. Raise IndexError if its number is beyond the tier's range."""
    tier = find_tier(platform, name)
    if tier is None:
        raise IndexError(name)
    return list_addresses(platform.tiers[tier].network)[parse_machine_number(name) - 1]


def is_declared(platform: Platform, name: str) -> bool:
    """True if the platform file has a tier and an address for a machine of this name."""
    tier = find_tier(platform, name)
    return tier is not None and parse_machine_number(name) <= len(list_addresses(platform.tiers[tier].network))


def find_free_names(
    platform: Platform, tier: str, facts: Facts, count: int, besides: frozenset[str] = frozenset()
) -> list[str]:
    """Return the `count` lowest names that are free and not in `besides`, or fewer if the range is used up.

    A name is free if no machine or foreign VM has it, and nothing answers at its address.
    """
    addresses = list_addresses(platform.tiers[tier].network)
    renamed = [left for left in facts.orphaned_vms if left.kept]  # they still have the addresses of their names
    taken = (
        facts.machines.keys()
        | besides
        | {other.name for other in (*facts.unmanaged_vms, *facts.unreachable_vms, *renamed)}
    )
    names = (format_machine_name(platform, tier, number) for number in range(1, len(addresses) + 1))
    free = (
        name
        for name, address in zip(names, addresses, strict=True)
        if name not in taken and address not in facts.taken_addresses
    )
    return list(islice(free, count))


def mark_running(
    platform: Platform, cut_off: Sequence[UnmanagedVm], answering: Collection[str]
) -> tuple[UnmanagedVm, ...]:
    """Given the VMs on nodes that do not answer, and the addresses where something unexplained does, mark those that
    run.

    Proxmox forgets names. A VM without one runs if more addresses of its tier answer than VMs with names explain.
    """
    left, found = {*answering}, list[UnmanagedVm]()
    for vm in sorted(cut_off, key=lambda vm: not vm.name):
        own = {get_address(platform, vm.name)} if is_declared(platform, vm.name) else set[str]()
        tiers = [] if vm.name else [tier for tier in platform.tiers.values() if vm.vmid in get_vmid_range(tier)]
        at = sorted(left & (own or {address for tier in tiers for address in list_addresses(tier.network)}))[:1]
        left.difference_update(at)
        found.append(replace(vm, runs=bool(at)))
    return tuple(found)


def list_unreachable_vms(platform: Platform, facts: Facts, tier: str) -> list[UnmanagedVm]:
    """Given a tier, return the VMs on nodes that do not answer that may be machines of it."""
    vmids = get_vmid_range(platform.tiers[tier])
    away = [vm for vm in facts.unreachable_vms if not vm.kept]
    return [vm for vm in away if find_tier(platform, vm.name) == tier or (not vm.name and vm.vmid in vmids)]


def unnamed_offline_vms(platform: Platform, facts: Facts, tier: str, listed: Collection[str]) -> list[UnmanagedVm]:
    """Given a tier, return its machines on offline nodes whose names nobody can tell, if there are any.

    Proxmox forgets a VM's name some minutes after its node goes down. Machines that served are still `listed` by the
    tier in front, so their names are known.
    """
    without = [vm for vm in list_unreachable_vms(platform, facts, tier) if not vm.name]
    known = facts.machines.keys() | {vm.name for vm in facts.unreachable_vms}
    others = [name for name in listed if name not in known and find_tier(platform, name) == tier]
    return without if len(without) > len(others) else []


def choose_vmids(tier: Tier, taken: Iterable[int], count: int) -> list[int]:
    """Given all ids in use on the cluster, return up to `count` free ones of the tier, lowest first."""
    used = set(taken)
    return list(islice((vmid for vmid in get_vmid_range(tier) if vmid not in used), count))


def write_stamp(stamp: Stamp) -> str:
    """Given a stamp, return the description that carries it. Earlier versions can read it if `data` is not in it."""
    told = {key: value for key, value in asdict(stamp).items() if value or key != "data"}
    return f"Made by thems-jobs; changed through Jenkins only.\n{json.dumps(told, sort_keys=True)}"


def read_stamp(description: str) -> Stamp | None:
    """Given a VM's description, return its stamp, or None if there is no valid one."""
    _, brace, rest = description.partition("{")
    try:
        data = json.loads(brace + rest)
        stamp = Stamp(**{**data, "phase": Phase(data["phase"]), "since": float(data.get("since", 0.0))})
    except (ValueError, TypeError, KeyError, RecursionError):
        return None
    kinds = {"vmid": int, "phase": Phase, "since": float}
    well = all(type(getattr(stamp, f.name)) is kinds.get(f.name, str) for f in fields(stamp))
    return stamp if well else None


def build_tags(stamp: Stamp) -> tuple[str, ...]:
    """Given a stamp, return the tags for finding the machine in Proxmox, in Proxmox's own order."""
    return tuple(sorted(("thems", f"tier-{stamp.tier}", f"phase-{stamp.phase}")))


def list_all_tags(platform: Platform) -> tuple[str, ...]:
    """Given a platform, return all tags that its machines may have."""
    stamps = (Stamp("", "", 0, tier, phase) for tier in platform.tiers for phase in Phase)
    return tuple(sorted({tag for stamp in stamps for tag in build_tags(stamp)}))


def ownership_problem(platform: Platform, vmid: int, name: str, pool: str, stamp: Stamp | None) -> str:
    """Given a VM's properties, return "" if it is ours, or the reason why it is not.

    A copy of one of our machines has its stamp and tags, but a different id; a namesake has no stamp.
    """
    if pool != platform.proxmox.pool:
        return f"it is in pool {pool!r}, not in {platform.proxmox.pool!r}" if pool else "it is in no pool"
    if stamp is None:
        return "it has no thems-jobs stamp"
    if stamp.platform != platform.name:
        return f"its stamp says platform {stamp.platform!r}"
    if (stamp.vmid, stamp.machine) != (vmid, name):
        return f"it has the stamp of {stamp.machine} ({stamp.vmid})"
    if not is_declared(platform, name):
        return "the platform file has no place for it: no such tier, or too few addresses"
    return "" if find_tier(platform, name) == stamp.tier else f"its stamp says tier {stamp.tier!r}"


def resembles_managed_vm(platform: Platform, vmid: int, name: str, pool: str, tags: Iterable[str]) -> bool:
    """True if a VM looks like one of ours: an id in our ranges, a name like ours, or our pool and tag."""
    in_range = any(vmid in get_vmid_range(tier) for tier in platform.tiers.values())
    return in_range or find_tier(platform, name) is not None or (pool == platform.proxmox.pool and "thems" in tags)


def format_vm_name(vm: UnmanagedVm) -> str:
    """Given a VM, return what to call it. Proxmox forgets a VM's name some minutes after its node goes down."""
    return f"VM {vm.vmid} ({vm.name or 'name unknown'})"


def describe_unreachable_vm(vm: UnmanagedVm) -> str:
    """Given a VM on a node that does not answer, return a description."""
    return f"{format_vm_name(vm)} is out of reach: {vm.why}" + (", but the machine runs" if vm.runs else "")


def describe_orphaned_vm(vm: UnmanagedVm) -> str:
    """Given a VM that is left over, return a description."""
    name = f" ({vm.name})" if vm.name else ""
    return f"VM {vm.vmid}{name} on {vm.node} was left by {vm.why}"


def format_destroy_command(vmid: int) -> str:
    """Given such a VM's id, return the command that removes it, including disks that are not in its configuration."""
    return f"qm unlock {vmid} && qm destroy {vmid} --destroy-unreferenced-disks 1"
