"""Free space on Proxmox storages. A shared storage counts once; any other counts separately on each node."""

from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace

from thems_jobs.core.facts import Storage
from thems_jobs.core.humanize import format_count
from thems_jobs.core.plan import Refusal

Location = tuple[str, str]  # a storage and a node; the node is "" if the storage is shared


@dataclass(frozen=True)
class Disk:
    """The disk of a VM or template, at its full size."""

    storage: str
    node: str
    size_gib: int


def get_free_storage_mib(storages: Iterable[Storage], name: str, node: str = "") -> int | None:
    """Return a storage's free space on `node`, or the least of all nodes if that is ""; None if it is not active."""
    free = [s.free_mib for s in storages if s.name == name and s.active and (s.shared or node in ("", s.node))]
    return min(free) if free else None


def sum_disks_mib(storages: Collection[Storage], disks: Iterable[Disk]) -> Counter[Location]:
    """Return the total size of the disks by location."""
    shared, sizes = {storage.name for storage in storages if storage.shared}, Counter[Location]()
    for disk in disks:
        sizes[disk.storage, "" if disk.storage in shared else disk.node] += disk.size_gib * 1024
    return sizes


def adjust_free_space(
    storages: Collection[Storage], *, taken: Iterable[Disk] = (), freed: Iterable[Disk] = ()
) -> tuple[Storage, ...]:
    """Return the storages as they will be once these disks are created and removed. Free space is never negative."""
    change = sum_disks_mib(storages, freed)
    change.subtract(sum_disks_mib(storages, taken))
    return tuple(replace(s, free_mib=max(0, s.free_mib + change[s.name, "" if s.shared else s.node])) for s in storages)


def check_free_space(storages: Collection[Storage], disks: Collection[Disk], noun: str) -> list[Refusal]:
    """Return one refusal for each storage that cannot hold its `disks`. `noun` says what one belongs to: "new VM"."""
    refusals = []
    for name in dict.fromkeys(disk.storage for disk in disks):
        own = [disk for disk in disks if disk.storage == name]
        sizes = [
            (f" on {node}" if node else "", needed_mib, get_free_storage_mib(storages, name, node) or 0)
            for (_, node), needed_mib in sorted(sum_disks_mib(storages, own).items())
        ]
        if any(needed_mib > free_mib for _, needed_mib, free_mib in sizes):
            free = ", ".join(f"{free_mib // 1024} GiB free{at}" for at, _, free_mib in sizes)
            needed = ", ".join(f"{needed_mib // 1024} GiB{at}" for at, needed_mib, _ in sizes)
            required, remedy = f"{needed} for {format_count(len(own), noun)}", "Free some space or enlarge the storage."
            refusals.append(Refusal("storage-full", f"storage {name}", free, required, remedy))
    return refusals
