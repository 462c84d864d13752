"""VM identity: names, IP addresses, VMIDs, and the stamp that marks a VM as managed."""

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import asdict, fields, replace
from itertools import islice
from typing import Any

from thems_jobs.core import notes
from thems_jobs.core.facts import SERVED, Facts, Machine, Phase, Stamp, UnmanagedVm, parse_machine_number
from thems_jobs.core.plan import Step
from thems_jobs.core.schema.platform import Platform, Tier, get_vmid_range, list_addresses, list_vips

HEADING = "Made by thems-jobs; changed through Jenkins only."
TEMPLATE_TAG = "thems-template"  # on every template that thems-jobs builds
NO_STAMP = "it has no thems-jobs stamp"
_OPTIONAL_FIELDS = ("data", "temporary", "site", "branch", "commit", "until")  # earlier versions cannot read them


def format_machine_name(platform: Platform, tier: str, number: int) -> str:
    """Return the name of a tier's VM, as in `shop-web-7`. Numbers start at 1."""
    return f"{platform.name}-{tier}-{number}"


def find_tier(platform: Platform, name: str) -> str | None:
    """Return the tier in a VM's name, or None if the name does not follow this platform's pattern."""
    head, _, number = name.rpartition("-")
    if not (number.isascii() and number.isdigit()) or number.startswith("0"):
        return None
    tier = head.removeprefix(f"{platform.name}-")
    return tier if tier != head and tier in platform.tiers else None


def group_by_tier(platform: Platform, steps: Iterable[Step]) -> dict[str, list[Step]]:
    """Group steps by the tier of their target. Steps whose target is not a VM are under ""."""
    steps, found = list(steps), dict[str, list[Step]]()
    tiers = {target: find_tier(platform, target) or "" for target in {step.target for step in steps}}
    for step in steps:
        found.setdefault(tiers[step.target], []).append(step)
    return found


def get_address(platform: Platform, name: str) -> str:
    """Return a VM's IP address. Raise IndexError if it has no tier, or its number is beyond the tier's range."""
    tier = find_tier(platform, name)
    if tier is None:
        raise IndexError(name)
    return list_addresses(platform.tiers[tier].network)[parse_machine_number(name) - 1]


def is_declared(platform: Platform, name: str) -> bool:
    """Return whether the platform file has a tier and an IP address for a VM of this name."""
    tier = find_tier(platform, name)
    return tier is not None and parse_machine_number(name) <= len(list_addresses(platform.tiers[tier].network))


def find_free_names(
    platform: Platform, tier: str, facts: Facts, count: int, besides: frozenset[str] = frozenset()
) -> list[str]:
    """Return the `count` lowest names that are free and not in `besides`, or fewer if the range is used up.

    A name is free if no VM, managed or not, has it, and its IP address is unused.
    """
    addresses = list_addresses(platform.tiers[tier].network)
    renamed = [left for left in facts.orphaned_vms if left.kept]  # they still have the addresses of their names
    others = {vm.name for vm in (*facts.unmanaged_vms, *facts.unreachable_vms, *renamed)}
    taken = facts.machines.keys() | besides | others
    names = (format_machine_name(platform, tier, number) for number in range(1, len(addresses) + 1))
    free = (
        name
        for name, address in zip(names, addresses, strict=True)
        if name not in taken and address not in facts.taken_addresses
    )
    return list(islice(free, count))


def list_unused_vips(platform: Platform, machines: Iterable[Machine]) -> dict[str, str]:
    """Return the VIPs of the tiers that have no VM yet, by tier."""
    used = {machine.tier for machine in machines if machine.exists}
    return {tier: vip for tier, vip in list_vips(platform).items() if tier not in used}


def mark_running(
    platform: Platform, cut_off: Sequence[UnmanagedVm], answering: Collection[str]
) -> tuple[UnmanagedVm, ...]:
    """Return the VMs on unreachable nodes with `runs` set. `answering` are the unexplained IP addresses that respond.

    Proxmox forgets the names of such VMs. An unnamed VM counts as running if more addresses of its tier respond than
    the named VMs account for.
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
    """Return the VMs on unreachable nodes that may belong to a tier."""
    vmids = get_vmid_range(platform.tiers[tier])
    unreachable = [vm for vm in facts.unreachable_vms if not vm.kept]
    return [vm for vm in unreachable if find_tier(platform, vm.name) == tier or (not vm.name and vm.vmid in vmids)]


def unnamed_offline_vms(platform: Platform, facts: Facts, tier: str, listed: Collection[str]) -> list[UnmanagedVm]:
    """Return a tier's unnamed VMs on offline nodes, unless the backend lists account for all of them.

    Proxmox forgets a VM's name some minutes after its node goes down. VMs that served are still `listed` by the
    frontend, so their names are known.
    """
    without = [vm for vm in list_unreachable_vms(platform, facts, tier) if not vm.name]
    known = facts.machines.keys() | {vm.name for vm in facts.unreachable_vms}
    others = [name for name in listed if name not in known and find_tier(platform, name) == tier]
    return without if len(without) > len(others) else []


def choose_vmids(tier: Tier, taken: Iterable[int], count: int) -> list[int]:
    """Return up to `count` free VMIDs of the tier, lowest first. `taken` are all VMIDs in use on the cluster."""
    used = set(taken)
    return list(islice((vmid for vmid in get_vmid_range(tier) if vmid not in used), count))


def write_stamp(stamp: Stamp, description: str = "") -> str:
    """Return a VM's `description` with this stamp; notes are kept. Later fields are omitted unless set."""
    data = {key: value for key, value in asdict(stamp).items() if value or key not in _OPTIONAL_FIELDS}
    return notes.write_block(description, HEADING, _is_stamp, json.dumps(data, sort_keys=True))


def has_notes(description: str) -> bool:
    """Return whether a managed VM's description has more than its stamp, which takes two lines."""
    return len(description.strip().splitlines()) > len((HEADING, "stamp"))


def _is_stamp(data: Mapping[str, Any], _is_alone: bool) -> bool:
    return {"platform", "machine", "vmid"} <= data.keys()


def read_stamp(description: str) -> Stamp | None:
    """Return the stamp in a VM's description, or None if there is no valid one."""
    try:
        data = notes.read_block(description, HEADING, _is_stamp) or {}
        stamp = Stamp(**{**data, "phase": Phase(data["phase"]), "since": float(data.get("since", 0.0))})
    except (ValueError, TypeError, KeyError, OverflowError):
        return None
    kinds = {"vmid": int, "phase": Phase, "since": float, "temporary": bool, "until": float}
    valid = all(type(getattr(stamp, f.name)) is kinds.get(f.name, str) for f in fields(stamp))
    return stamp if valid else None


def build_tags(stamp: Stamp) -> tuple[str, ...]:
    """Return the Proxmox tags for a stamp, sorted as Proxmox sorts them."""
    return tuple(sorted(("thems", f"tier-{stamp.tier}", f"phase-{stamp.phase}")))


def merge_tags(platform: Platform, stamp: Stamp, present: Collection[str]) -> tuple[str, ...]:
    """Return a VM's tags for a new stamp. Those that an administrator has added stay."""
    return tuple(sorted({*present} - {TEMPLATE_TAG, *list_all_tags(platform)} | {*build_tags(stamp)}))


def list_all_tags(platform: Platform) -> tuple[str, ...]:
    """Return all tags that the platform's VMs can have."""
    stamps = (Stamp("", "", 0, tier, phase) for tier in platform.tiers for phase in Phase)
    return tuple(sorted({tag for stamp in stamps for tag in build_tags(stamp)}))


def ownership_problem(platform: Platform, vmid: int, name: str, pool: str, stamp: Stamp | None) -> str:
    """Return why a VM is not managed by this platform, or "" if it is.

    A clone of a managed VM has its stamp and tags, but another VMID. A VM that only shares the name has no stamp.
    """
    if pool != platform.proxmox.pool:
        return f"it is in pool {pool!r}, not in {platform.proxmox.pool!r}" if pool else "it is in no pool"
    if stamp is None:
        return NO_STAMP
    if stamp.platform != platform.name:
        return f"its stamp says platform {stamp.platform!r}"
    if stamp.vmid != vmid:
        return f"it has the stamp of {stamp.machine} ({stamp.vmid})"
    if stamp.machine != name:
        return f"it was renamed; rename it back to {stamp.machine}"
    if not is_declared(platform, name):
        return "the platform file does not declare it: no such tier, or too few addresses"
    return "" if find_tier(platform, name) == stamp.tier else f"its stamp says tier {stamp.tier!r}"


def diagnose_stamp(platform: Platform, vm: UnmanagedVm, tags: Collection[str], description: str) -> UnmanagedVm:
    """Return a VM without a valid stamp, with `tier` and `remedy` set if all else shows that it is the platform's.

    That is its pool, name and VMID. Its phase is taken from its tags. Only a VM that has served is worth a new stamp:
    an unfinished one may be temporary, and a stopped one has lost what says whether it can be used again.
    """
    tier = find_tier(platform, vm.name) or ""
    if vm.pool != platform.proxmox.pool or not is_declared(platform, vm.name):
        return vm
    if vm.vmid not in get_vmid_range(platform.tiers[tier]) or ({*tags} & _list_tier_tags(platform)) - {f"tier-{tier}"}:
        return vm
    phases = [phase for phase in Phase if f"phase-{phase}" in tags]
    if len(phases) != 1:
        return replace(vm, tier=tier)
    if phases[0] in SERVED:
        line = {"platform": platform.name, "machine": vm.name, "vmid": vm.vmid, "tier": tier, "phase": phases[0]}
        remedy = f"In its Notes, replace the stamp with {json.dumps(line)} and run thems-jobs provision."
    else:
        remedy = f"It does not serve. Remove it as root on its node: qm stop {vm.vmid} && qm destroy {vm.vmid}"
    state = "damaged" if HEADING in description or '"vmid"' in description else "missing"
    return replace(vm, why=f"the stamp in its Notes is {state}", tier=tier, remedy=remedy)


def _list_tier_tags(platform: Platform) -> set[str]:
    return {f"tier-{tier}" for tier in platform.tiers}


def resembles_managed_vm(platform: Platform, vmid: int, name: str, pool: str, tags: Iterable[str]) -> bool:
    """Return whether a VM uses the platform's VMID ranges, its name pattern, or its pool and tag."""
    in_range = any(vmid in get_vmid_range(tier) for tier in platform.tiers.values())
    return in_range or find_tier(platform, name) is not None or (pool == platform.proxmox.pool and "thems" in tags)


def format_vm_name(vm: UnmanagedVm) -> str:
    """Return a VM's label for messages. Proxmox forgets a VM's name some minutes after its node goes down."""
    return f"VM {vm.vmid} ({vm.name or 'name unknown'})"


def describe_unreachable_vm(vm: UnmanagedVm) -> str:
    """Describe a VM on an unreachable node."""
    return f"{format_vm_name(vm)} is unreachable: {vm.why}" + (", but the VM is running" if vm.runs else "")


def describe_orphaned_vm(vm: UnmanagedVm) -> str:
    """Describe an orphaned VM and what left it behind."""
    name = f" ({vm.name})" if vm.name else ""
    return f"VM {vm.vmid}{name} on {vm.node} was left by {vm.why}"


def format_destroy_command(vmid: int) -> str:
    """Return the command that destroys an orphaned VM, including disks that are not in its configuration."""
    return f"qm unlock {vmid} && qm destroy {vmid} --destroy-unreferenced-disks 1"
