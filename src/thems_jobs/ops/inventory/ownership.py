"""Sorts a cluster's VMs: ours, foreign ones that look like ours, and those left by failed clones."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from thems_jobs.clients.proxmox import Resources, VmConfig, VmRow
from thems_jobs.core.facts import IDLE, SWITCHED_OFF, Machine, Node, Phase, Stamp, Unknown, UnmanagedVm
from thems_jobs.core.machines.identity import (
    build_tags,
    find_tier,
    get_address,
    is_declared,
    ownership_problem,
    read_stamp,
    resembles_managed_vm,
)
from thems_jobs.core.machines.image import is_image
from thems_jobs.core.record import Record
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.inventory.templates import TAG

CLONE_LOST = "its task died and left it locked"
# What left a machine behind.
FAILED_CLONE = "a failed clone: {}"
OLD_DUPLICATE = "an OS upgrade, and there is a new machine of its name"
RENAMED = "somebody who named it {}"
IDLE_TAGS = frozenset(f"phase-{phase}" for phase in IDLE)
CONTAINER = "it is a container"  # ours are all VMs, so there is no need to check who made it


def select_candidate_rows(
    platform: Platform, resources: Resources, record: Record | Unknown
) -> tuple[list[VmRow], list[UnmanagedVm]]:
    """Return the VMs that are ours or look like ours, and separately those of them on nodes that do not answer.

    Templates and the record VM are left out.
    """
    intents = {} if isinstance(record, Unknown) else record.intents
    promised = {intent.vmid: name for name, intent in intents.items()}
    silent = {node.name: node.problem for node in resources.nodes.values() if not node.is_reachable}
    rows = [
        row
        for row in resources.vms
        if not row.template
        and row.vmid != platform.proxmox.record_vmid
        and (row.vmid in promised or resembles_managed_vm(platform, row.vmid, row.name, row.pool, row.tags))
    ]
    cut_off = [
        UnmanagedVm(r.vmid, r.name or promised.get(r.vmid, ""), r.pool, f"node {r.node} {silent[r.node]}", r.node,
                 kept=not IDLE_TAGS.isdisjoint(r.tags))
        for r in rows
        if r.node in silent and TAG not in r.tags
    ]  # fmt: skip
    return [row for row in rows if row.node not in silent], cut_off


def drop_unreachable(record: Record | Unknown, cut_off: Collection[UnmanagedVm]) -> Record | Unknown:
    """Given the VMs on offline nodes, return the record without the machines that these are, as they exist already.

    Creating them again would give two machines the same name and address once the node is back.
    """
    if isinstance(record, Unknown):
        return record
    away = {vm.vmid for vm in cut_off}
    return replace(record, intents={n: intent for n, intent in record.intents.items() if intent.vmid not in away})


def classify_vms(
    platform: Platform, record: Record | Unknown, configs: Mapping[VmRow, VmConfig | None]
) -> tuple[dict[str, Machine], list[UnmanagedVm], list[UnmanagedVm]]:
    """Given these VMs, return our machines, the foreign VMs, and those left by failed clones.

    Intents for names that the platform file no longer has a place for are ignored.
    """
    intents = {} if isinstance(record, Unknown) else record.intents
    intents = {name: intent for name, intent in intents.items() if is_declared(platform, name)}
    names = {intent.vmid: name for name, intent in intents.items()}
    found, strangers, remains = list[Machine](), list[UnmanagedVm](), list[UnmanagedVm]()

    def turn_away(row: VmRow, name: str, why: str) -> None:
        if row.vmid in names:
            taken = f"VM {row.vmid} is taken: {why}"
            found.append(replace(build_reserved_machine(platform, names[row.vmid], row.vmid), clone=taken))
        else:
            strangers.append(UnmanagedVm(row.vmid, name, row.pool, why))

    for row, config in configs.items():
        if row.kind != "qemu":
            turn_away(row, row.name, CONTAINER)
            continue
        if config is None or config.lock == "create":
            continue  # it disappeared between two requests, or is not finished yet
        if is_image(platform, row.vmid, row.pool, config.description):
            continue  # a template that is, or was just now, being built
        ours_but_for_pool = _joins_pool_next(platform, row, config)
        if row.vmid in names and (config.lock == "clone" or ours_but_for_pool):
            name = names[row.vmid]
            found.append(
                replace(build_reserved_machine(platform, name, row.vmid), exists=True, locked="clone", node=row.node)
            )
            continue
        stamp = read_stamp(config.description)
        why = ownership_problem(platform, row.vmid, config.name, row.pool, stamp)
        if not why:
            found.append(_build_machine(platform, row, config))
        elif stamp and stamp.phase in SWITCHED_OFF and row.status != "running" and _only_renamed(platform, row, stamp):
            by = RENAMED.format(config.name)
            remains.append(UnmanagedVm(row.vmid, stamp.machine, row.pool, by, row.node, kept=True))
        elif row.vmid not in names and (config.is_half_cloned or (config.lock == "clone" and ours_but_for_pool)):
            remains.append(UnmanagedVm(row.vmid, config.name, row.pool, FAILED_CLONE.format(CLONE_LOST), row.node))
        else:
            turn_away(row, config.name, why)
    machines, seconds, old = split_duplicates(platform, found)
    for name, intent in intents.items():
        if name not in machines:
            machines[name] = build_reserved_machine(platform, name, intent.vmid)
    return machines, [*strangers, *seconds], [*remains, *old]


def split_duplicates(
    platform: Platform, found: Iterable[Machine]
) -> tuple[dict[str, Machine], list[UnmanagedVm], list[UnmanagedVm]]:
    """Given machines, return one of each name, any duplicates as foreign VMs, and those that are only left over.

    A run that was delayed for longer than its lease may have created a machine that another run also created. A person
    must look into that. The one that serves counts, or else the one that got further, or else the older one. What is
    left over was kept on a node that went offline; Proxmox forgot its name, so a new machine got it.
    """
    machines: dict[str, Machine] = {}
    seconds, old = list[UnmanagedVm](), list[UnmanagedVm]()

    def order(machine: Machine) -> tuple[bool, bool, bool, bool, int]:
        serves, drains = machine.phase is Phase.SERVING, machine.phase is Phase.DRAINING
        return not serves, not drains, machine.idle, not machine.configured, machine.vmid

    for machine in sorted(found, key=order):
        first = machines.setdefault(machine.name, machine)
        if first is not machine and machine.idle:
            old.append(UnmanagedVm(machine.vmid, machine.name, platform.proxmox.pool, OLD_DUPLICATE, machine.node))
        elif first is not machine and machine.exists:
            why = f"it is a second {machine.name}; the first is VM {first.vmid}"
            seconds.append(UnmanagedVm(machine.vmid, machine.name, platform.proxmox.pool, why))
    return machines, seconds, old


def compute_other_usage(resources: Resources, machines: Iterable[Machine]) -> dict[str, Node]:
    """Given our machines, return the nodes with what all other VMs use there."""
    ours = {m.vmid for m in machines if (m.exists and not m.template) or m.clone == "cloning"}
    nodes = dict(resources.nodes)
    for row in resources.vms:
        if row.vmid in ours and not row.template and (node := nodes.get(row.node)):
            memory_mib, cores = node.memory_used_mib - row.memory_mib, node.cores_used - row.cores
            nodes[row.node] = replace(node, memory_used_mib=memory_mib, cores_used=cores)
    return nodes


def _only_renamed(platform: Platform, row: VmRow, stamp: Stamp) -> bool:
    """True if a VM that has another name than its stamp says would be ours by that name."""
    return row.vmid == stamp.vmid and not ownership_problem(platform, row.vmid, stamp.machine, row.pool, stamp)


def _joins_pool_next(platform: Platform, row: VmRow, config: VmConfig) -> bool:
    """True if a VM is ours, or a template's copy, but not in our pool yet: Proxmox adds a clone to its pool last, after
    unlocking it."""
    pool = platform.proxmox.pool
    copy = is_image(platform, row.vmid, pool, config.description)
    return not row.pool and (
        copy or not ownership_problem(platform, row.vmid, config.name, pool, read_stamp(config.description))
    )


def build_reserved_machine(platform: Platform, name: str, vmid: int) -> Machine:
    """Given one of our names and the id reserved for it, return the machine that is to be created."""
    return Machine(name, find_tier(platform, name) or "", vmid, get_address(platform, name))


def _build_machine(platform: Platform, row: VmRow, config: VmConfig) -> Machine:
    """Given a VM that is ours, return it as a machine."""
    stamp = read_stamp(config.description)
    assert stamp is not None  # noqa: S101 - `doubts` found none, so there is a stamp
    configured = set(build_tags(stamp)) <= set(config.tags)
    return Machine(
        name=config.name,
        tier=stamp.tier,
        vmid=row.vmid,
        address=get_address(platform, config.name),
        exists=True,
        node=row.node,
        stamp=stamp,
        digest=config.digest,
        configured=configured,
        memory_mib=config.memory_mib if configured else 0,
        cores=config.cores if configured else 0,
        locked=config.lock,
        running=row.status == "running",
        host_key=stamp.host_key,
        converged=stamp.converged,
    )
