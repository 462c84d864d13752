"""The total size of a platform's baseline, and whether the cluster has room for it."""

import math
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from thems_jobs.core.facts import Node, Storage
from thems_jobs.core.humanize import format_count, format_mib
from thems_jobs.core.machines.capacity import NodeCapacity, place
from thems_jobs.core.machines.image import count_missing_templates, count_template_nodes, is_shared
from thems_jobs.core.machines.storage import Disk, adjust_free_space, get_free_storage_mib, sum_disks_mib
from thems_jobs.core.schema.platform import Platform, Tier

THICK_STORAGES = ("lvm", "iscsi", "iscsidirect")  # see pvesm(1), "Storage Types"
THIN_TEMPLATE_GIB = 3  # an estimate of the data in a template: the disk size of Debian's cloud image

Homes = Mapping[str, Sequence[str]]  # by tier: one node name for each VM or template


@dataclass(frozen=True)
class Totals:
    """The size of all tiers at their baselines. `disk_gib` is for the VMs, `template_disk_gib` for their templates."""

    vms: int
    cores: int
    memory_mib: int
    disk_gib: int
    template_disk_gib: int


@dataclass(frozen=True)
class Shortfall:
    """Something of which the cluster has too little. `is_warning`: thin storage, which fills only as data arrives."""

    resource: Literal["nodes", "memory", "cores", "disk"]
    sentence: str  # with both numbers
    remedy: str
    is_warning: bool = False


def compute_totals(platform: Platform, storages: Collection[Storage] = ()) -> Totals:
    """Return the size of the baseline. Without `storages`, templates count as on local storage, which needs most."""
    tiers = platform.tiers.values()
    templates = {tier.template.name: tier.disk_gib * count_template_nodes(platform, tier, storages) for tier in tiers}
    return Totals(
        vms=sum(tier.baseline for tier in tiers),
        cores=sum(tier.baseline * tier.cores for tier in tiers),
        memory_mib=sum(tier.baseline * tier.memory_mib for tier in tiers),
        disk_gib=sum(tier.baseline * tier.disk_gib for tier in tiers),
        template_disk_gib=sum(templates.values()),
    )


def check_totals(
    platform: Platform,
    nodes: Mapping[str, Node],
    storages: Collection[Storage],
    vms: Homes | None = None,
    templates: Homes | None = None,
) -> list[Shortfall]:
    """Return what the cluster lacks for the baseline and its templates; [] if they fit.

    `nodes` and `storages` are those of `Proxmox.fetch_resources`. Only the platform's online nodes count. `vms` and
    `templates` say what exists already: it is part of the nodes' usage, and needs no more room.
    """
    vms, templates = vms or {}, templates or {}
    usable = _select_online(platform, nodes)
    hosts = _find_hosts(platform, usable, storages)
    missing = {name: max(0, tier.baseline - len(vms.get(name, ()))) for name, tier in platform.tiers.items()}
    if too_few := list(dict.fromkeys(_check_nodes(platform, hosts, missing, vms))):
        return too_few
    baked = _list_template_disks(platform, storages, hosts, templates)
    disks, crowded = _place_baseline(platform, usable, adjust_free_space(storages, taken=baked), hosts, vms)
    found = list(_check_sums(platform, usable, missing)) or crowded
    return found + list(_check_disks(storages, [*baked, *disks]))


def check_upgrade_room(
    platform: Platform,
    nodes: Mapping[str, Node],
    storages: Collection[Storage],
    replaced: Collection[str],
    staged: Collection[str],
) -> list[Shortfall]:
    """Return what a cluster that fits a new platform's baseline lacks for its nightly OS upgrades.

    Upgrades replace the VMs of the tiers in `replaced`. The other tiers in `staged` need a disk for a temporary VM.
    """
    usable = _select_online(platform, nodes)
    hosts = _find_hosts(platform, usable, storages)
    peak = _add_vms(platform, dict.fromkeys(staged, 1) | {name: platform.tiers[name].baseline for name in replaced})
    disks = _check_disks(storages, _list_upgrade_disks(peak, usable, storages, hosts, replaced))
    why = "That includes the previous templates and VMs, which OS upgrades retain."
    thick = [replace(one, sentence=f"{one.sentence} {why}") for one in disks if not one.is_warning]
    return [*_check_build_room(_add_vms(platform, dict.fromkeys(replaced, 1)), usable, storages, hosts), *thick]


def _select_online(platform: Platform, nodes: Mapping[str, Node]) -> dict[str, Node]:
    return {name: nodes[name] for name in platform.proxmox.nodes if name in nodes and nodes[name].online}


def subtract_thin_templates(platform: Platform, storages: Collection[Storage]) -> tuple[Storage, ...]:
    """Return thin storages as they will be once a new platform's templates are built."""
    disks = _list_template_disks(platform, storages, _find_hosts(platform, platform.proxmox.nodes, storages), {})
    return adjust_free_space(storages, taken=[replace(disk, size_gib=THIN_TEMPLATE_GIB) for disk in disks])


def _add_vms(platform: Platform, counts: Mapping[str, int]) -> Platform:
    """Return the platform with these numbers of VMs added to the baselines. They may share nodes."""
    tiers = platform.tiers
    more = {
        name: replace(tiers[name], baseline=tiers[name].baseline + n, placement="spread") for name, n in counts.items()
    }
    return replace(platform, tiers={**tiers, **more})


def _check_build_room(
    platform: Platform, nodes: Mapping[str, Node], storages: Collection[Storage], hosts: Homes
) -> Iterator[Shortfall]:
    """Check that the largest build VM fits beside the baseline; with local storage, on each node."""
    name, tier = max(platform.tiers.items(), key=lambda item: item[1].memory_mib)
    count = 1 if is_shared(tier, storages) else len(hosts[name])
    peak = replace(platform, tiers={**platform.tiers, "": replace(tier, baseline=count, placement="strict-spread")})
    for crowded in _place_baseline(peak, nodes, (), {**hosts, "": hosts[name]}, {})[1][:1]:
        yield replace(
            crowded,
            sentence="The baseline fits, but leaves no room for OS upgrades. They need a canary in each stateless "
            f"tier, and {format_mib(tier.memory_mib)} of memory and {format_count(tier.cores, 'core')} "
            f"on {'one' if count == 1 else 'each'} node to build the template of tier {name}.",
        )


def _list_upgrade_disks(
    platform: Platform,
    nodes: Mapping[str, Node],
    storages: Collection[Storage],
    hosts: Homes,
    replaced: Collection[str],
) -> list[Disk]:
    """Return the disks of the baseline and all retained builds. Old VMs of the `replaced` tiers hold one more build."""
    disks = list[Disk]()
    for name, tier in platform.tiers.items():
        build = _list_template_disks(replace(platform, tiers={name: tier}), storages, hosts, {})
        disks += build * (tier.template.keep_templates + (name in replaced))
    left = adjust_free_space(storages, taken=disks)
    return disks + _place_baseline(platform, nodes, left, hosts, {})[0]


def _find_hosts(platform: Platform, nodes: Collection[str], storages: Collection[Storage]) -> Homes:
    """Return by tier those of the nodes on which its storage is active."""
    return {
        name: sorted({s.node for s in storages if s.name == tier.template.storage and s.active} & {*nodes})
        for name, tier in platform.tiers.items()
    }


def _check_nodes(platform: Platform, hosts: Homes, missing: Mapping[str, int], vms: Homes) -> Iterator[Shortfall]:
    """Check that each tier has a node with its storage, and with strict-spread one for each VM."""
    for name, tier in platform.tiers.items():
        nodes = sorted({*hosts[name], *vms.get(name, ())})
        if missing[name] and not hosts[name]:
            sentence = f"Storage {tier.template.storage} is not active on any of the platform's online nodes."
            yield Shortfall("nodes", sentence, "Activate it, or choose another storage.")
        elif missing[name] and tier.placement == "strict-spread" and len(nodes) < tier.baseline:
            yield Shortfall(
                "nodes", f"Tier {name} needs {tier.baseline} nodes, one for each VM, but has only {', '.join(nodes)}.",
                f"Add a node to proxmox.nodes, or set tiers.{name}.placement to spread and accept the risk.",
            )  # fmt: skip


def _compute_free(platform: Platform, nodes: Mapping[str, Node]) -> tuple[dict[str, int], dict[str, int]]:
    """Return the memory (MiB) and the cores that new VMs may take, each by node."""
    reserve_mib, ratio = platform.proxmox.memory_reserve_mib, platform.proxmox.cpu_overcommit_ratio
    return (
        {name: max(0, node.memory_mib - node.memory_used_mib - reserve_mib) for name, node in nodes.items()},
        {name: max(0, int(node.cores * ratio) - node.cores_used) for name, node in nodes.items()},
    )


def _check_sums(platform: Platform, nodes: Mapping[str, Node], missing: Mapping[str, int]) -> Iterator[Shortfall]:
    """Check the missing VMs' memory and cores against those of all nodes together."""
    free_mib, free_cores = (sum(free.values()) for free in _compute_free(platform, nodes))
    memory_mib = sum(count * platform.tiers[name].memory_mib for name, count in missing.items())
    cores = sum(count * platform.tiers[name].cores for name, count in missing.items())
    subject, where = format_count(sum(missing.values()), "new VM needs", "new VMs need"), ", ".join(nodes)
    if memory_mib > free_mib:
        sentence = f"{subject} {format_mib(memory_mib)} of memory, but only {format_mib(free_mib)} is free on {where}."
        yield Shortfall("memory", sentence, "Choose smaller VMs, or free memory: stopped VMs count too.")
    if cores > free_cores:
        sentence = f"{subject} {cores} cores, but only {free_cores} can still be allocated on {where}."
        yield Shortfall("cores", sentence, "Choose smaller VMs, or raise proxmox.cpu_overcommit_ratio.")


def _list_template_disks(
    platform: Platform, storages: Collection[Storage], hosts: Homes, templates: Homes
) -> list[Disk]:
    """Return the disks of the missing templates. Tiers may share one."""
    disks = list[Disk]()
    for name, tier in {tier.template.name: (name, tier) for name, tier in platform.tiers.items()}.values():
        homes = {*templates.get(name, ())}
        free = [node for node in hosts[name] if node not in homes]
        count = count_missing_templates(platform, tier, storages, homes)
        disks += [Disk(tier.template.storage, node, tier.disk_gib) for node in free[:count]]
    return disks


def _place_baseline(
    platform: Platform, nodes: Mapping[str, Node], storages: Collection[Storage], hosts: Homes, vms: Homes
) -> tuple[list[Disk], list[Shortfall]]:
    """Place the missing VMs as a run would. Return their disks, and a shortfall for each tier that does not fit.

    VMs without room are spread over the nodes anyway, so that their disks count.
    """
    (memory_mib, cores), disks, crowded = _compute_free(platform, nodes), list[Disk](), []
    for name, tier in platform.tiers.items():
        count, left = Counter(vms.get(name, ())), adjust_free_space(storages, taken=disks)
        disk_mib = {s.node: s.free_mib for s in left if s.name == tier.template.storage and not s.shared}
        free = [NodeCapacity(n, memory_mib[n], cores[n], count[n], disk_mib.get(n, math.inf)) for n in hosts[name]]
        placed = place(tier, wanted := tier.baseline - count.total(), free)
        for node in placed:
            memory_mib[node] -= tier.memory_mib
            cores[node] -= tier.cores
        if len(placed) < wanted:
            crowded.append(_describe_crowding(name, tier, wanted, len(placed), free))
        while len(placed) < wanted:
            placed.append(min(hosts[name], key=(count + Counter(placed)).__getitem__))
        disks += [Disk(tier.template.storage, node, tier.disk_gib) for node in placed]
    return disks, crowded


def _describe_crowding(name: str, tier: Tier, wanted: int, placed: int, free: Sequence[NodeCapacity]) -> Shortfall:
    apart = ", each on another node" if tier.placement == "strict-spread" else ""
    left = ", ".join(f"{one.node} has {format_mib(one.memory_mib)} and {one.cores:.0f} cores" for one in free)
    return Shortfall(
        "cores" if any(one.cores < tier.cores for one in free) else "memory",
        f"Tier {name} needs {format_count(wanted, 'new VM')} with {format_mib(tier.memory_mib)} of memory and "
        f"{format_count(tier.cores, 'core')}{apart}, but there is room for {placed}: {left} left.",
        "Choose smaller VMs, or move other VMs away from the fullest node.",
    )


def _check_disks(storages: Collection[Storage], disks: Collection[Disk]) -> Iterator[Shortfall]:
    """Check the full size of the new disks against each storage: once if it is shared, otherwise on each node."""
    short = dict[str, list[str]]()
    for (name, node), needed_mib in sorted(sum_disks_mib(storages, disks).items()):
        if needed_mib > (free_mib := get_free_storage_mib(storages, name, node) or 0):
            at = f" on {node}" if node else ""
            short.setdefault(name, []).append(f"{needed_mib // 1024} GiB{at}, where {free_mib // 1024} GiB is free")
    for name, sizes in short.items():
        thin = not is_thick(storages, name)
        sentence = (
            f"On storage {name}, the new VMs and templates {'can grow to' if thin else 'need'} {'; '.join(sizes)}."
        )
        remedy = "Choose smaller disks, free some space or enlarge the storage."
        remedy += " A run creates disks only if their full size is free at that time." if thin else ""
        yield Shortfall("disk", sentence, remedy, thin)


def is_thick(storages: Collection[Storage], name: str) -> bool:
    """Return whether a storage allocates each disk in full. Such a storage has no linked clones."""
    return any(storage.kind in THICK_STORAGES for storage in storages if storage.name == name)
