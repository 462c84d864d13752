"""Classification of a cluster's VMs as managed, unmanaged or orphaned."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from thems_jobs.clients.proxmox import Proxmox, Resources, VmConfig, VmRow
from thems_jobs.clock import Clock
from thems_jobs.core.facts import IDLE, SWITCHED_OFF, Machine, Node, Phase, Stamp, Unknown, UnmanagedVm
from thems_jobs.core.machines.drift import find_original, list_additions, list_hazards, list_switched_off
from thems_jobs.core.machines.identity import (
    NO_STAMP,
    TEMPLATE_TAG,
    build_tags,
    diagnose_stamp,
    find_tier,
    get_address,
    is_declared,
    ownership_problem,
    read_stamp,
    resembles_managed_vm,
)
from thems_jobs.core.machines.image import is_image
from thems_jobs.core.record import Record
from thems_jobs.core.roles.registry import RULES
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError
from thems_jobs.ops.inventory.ssh_keys import get_authorized_key

CLONE_LOST = "its task died and left it locked"
# Causes of orphaned VMs; each completes "left by …".
FAILED_CLONE = "a failed clone: {}"
OLD_DUPLICATE = "an OS upgrade; a new VM now has its name"
RENAMED = "a manual rename to {}"
IDLE_TAGS = frozenset(f"phase-{phase}" for phase in IDLE)
CONTAINER = "it is a container"  # containers are never managed


def select_candidate_rows(
    platform: Platform, resources: Resources, record: Record | Unknown
) -> tuple[list[VmRow], list[UnmanagedVm]]:
    """Return the VMs that look managed: those on reachable nodes, and those on unreachable nodes.

    Templates and the record VM are excluded.
    """
    intents = {} if isinstance(record, Unknown) else record.intents
    reserved = {intent.vmid: name for name, intent in intents.items()}
    node_problems = {node.name: node.problem for node in resources.nodes.values() if not node.is_reachable}
    rows = [
        row
        for row in resources.vms
        if not row.template
        and row.vmid != platform.proxmox.record_vmid
        and (row.vmid in reserved or resembles_managed_vm(platform, row.vmid, row.name, row.pool, row.tags))
    ]
    unreachable = [
        UnmanagedVm(r.vmid, r.name or reserved.get(r.vmid, ""), r.pool, f"node {r.node} {node_problems[r.node]}",
                    r.node, kept=not IDLE_TAGS.isdisjoint(r.tags))
        for r in rows
        if r.node in node_problems and TEMPLATE_TAG not in r.tags
    ]  # fmt: skip
    return [row for row in rows if row.node not in node_problems], unreachable


def drop_unreachable(record: Record | Unknown, unreachable: Collection[UnmanagedVm]) -> Record | Unknown:
    """Return the record without the reservations of VMs that already exist on unreachable nodes.

    Creating them again would duplicate a name and an IP address once the node returns.
    """
    if isinstance(record, Unknown):
        return record
    vmids = {vm.vmid for vm in unreachable}
    return replace(record, intents={n: intent for n, intent in record.intents.items() if intent.vmid not in vmids})


def classify_vms(
    platform: Platform, record: Record | Unknown, configs: Mapping[VmRow, VmConfig | None]
) -> tuple[dict[str, Machine], list[UnmanagedVm], list[UnmanagedVm]]:
    """Return the managed VMs by name, the unmanaged VMs, and the orphaned VMs.

    Reservations for names that the platform file no longer declares are ignored.
    """
    intents = {} if isinstance(record, Unknown) else record.intents
    intents = {name: intent for name, intent in intents.items() if is_declared(platform, name)}
    names = {intent.vmid: name for name, intent in intents.items()}
    found, unmanaged, orphaned = list[Machine](), list[UnmanagedVm](), list[UnmanagedVm]()

    def reject(row: VmRow, name: str, reason: str, clone_of: str = "") -> None:
        if row.vmid in names:
            taken = f"VM {row.vmid} is taken: {reason}"
            found.append(replace(build_reserved_machine(platform, names[row.vmid], row.vmid), clone=taken))
        else:
            unmanaged.append(UnmanagedVm(row.vmid, name, row.pool, reason, clone_of=clone_of))

    for row, config in configs.items():
        if row.kind != "qemu":
            reject(row, row.name, CONTAINER)
            continue
        if config is None or config.lock == "create":
            continue  # it disappeared between two requests, or is not finished yet
        if is_image(platform, row.vmid, row.pool, config.description):
            continue  # a template that is, or was just now, being built
        awaits_pool = _joins_pool_next(platform, row, config)
        if row.vmid in names and (config.lock == "clone" or awaits_pool):
            name = names[row.vmid]
            found.append(
                replace(build_reserved_machine(platform, name, row.vmid), exists=True, locked="clone", node=row.node)
            )
            continue
        stamp = read_stamp(config.description)
        reason = ownership_problem(platform, row.vmid, config.name, row.pool, stamp)
        original = find_original(platform, row.vmid, stamp, config.options, row.status == "running")
        if not reason:
            found.append(_build_machine(platform, row, config))
        elif stamp and stamp.phase in SWITCHED_OFF and row.status != "running" and _only_renamed(platform, row, stamp):
            by = RENAMED.format(config.name)
            orphaned.append(UnmanagedVm(row.vmid, stamp.machine, row.pool, by, row.node, kept=True))
        elif row.vmid not in names and is_stopped_clone(platform, row, stamp):
            clone = UnmanagedVm(row.vmid, config.name, row.pool, reason, clone_of=original, blocks=False)
            unmanaged += [clone] if original else []
        elif row.vmid not in names and (config.is_half_cloned or (config.lock == "clone" and awaits_pool)):
            orphaned.append(UnmanagedVm(row.vmid, config.name, row.pool, FAILED_CLONE.format(CLONE_LOST), row.node))
        elif reason == NO_STAMP and row.vmid not in names:
            vm = UnmanagedVm(row.vmid, config.name, row.pool, reason)
            unmanaged.append(diagnose_stamp(platform, vm, config.tags, config.description))
        else:
            reject(row, config.name, reason, original)
    machines, duplicates, old = split_duplicates(platform, found)
    for name, intent in intents.items():
        if name not in machines:
            machines[name] = build_reserved_machine(platform, name, intent.vmid)
    return machines, [*unmanaged, *duplicates], [*orphaned, *old]


def split_duplicates(
    platform: Platform, found: Iterable[Machine]
) -> tuple[dict[str, Machine], list[UnmanagedVm], list[UnmanagedVm]]:
    """Return one VM per name, the duplicates (as unmanaged VMs), and idle duplicates (as orphaned VMs).

    A run that stalled beyond its lease may have created the same VM as another run. An operator must resolve that. The
    serving VM is preferred, then the more advanced one, then the older one. An idle duplicate was retained on a node
    that went offline: Proxmox no longer listed its name, so the name was reused.
    """
    machines: dict[str, Machine] = {}
    duplicates, old = list[UnmanagedVm](), list[UnmanagedVm]()

    def order(machine: Machine) -> tuple[bool, bool, bool, bool, int]:
        serves, drains = machine.phase is Phase.SERVING, machine.phase is Phase.DRAINING
        return not serves, not drains, machine.idle, not machine.configured, machine.vmid

    for machine in sorted(found, key=order):
        first = machines.setdefault(machine.name, machine)
        if first is not machine and machine.idle:
            old.append(UnmanagedVm(machine.vmid, machine.name, platform.proxmox.pool, OLD_DUPLICATE, machine.node))
        elif first is not machine and machine.exists:
            reason = f"it duplicates the name {machine.name} of VM {first.vmid}"
            duplicates.append(UnmanagedVm(machine.vmid, machine.name, platform.proxmox.pool, reason))
    return machines, duplicates, old


def add_backup_jobs(machines: Mapping[str, Machine], jobs: Mapping[int, str]) -> dict[str, Machine]:
    """Return the VMs, with the backup job that selects one by its VMID among its additions."""
    selected = {name: f"place in the backup job {jobs[vm.vmid]}" for name, vm in machines.items() if vm.vmid in jobs}
    changed = {n: replace(machines[n], additions=(job, *machines[n].additions)) for n, job in selected.items()}
    return {**machines, **changed}


def is_switched_off(platform: Platform, vm: VmRow) -> bool:
    """Return whether a VM is a retained or standby VM of the platform, and is stopped."""
    is_idle = any(f"phase-{phase}" in vm.tags for phase in SWITCHED_OFF)
    return is_idle and vm.status == "stopped" and vm.pool == platform.proxmox.pool


def compute_other_usage(resources: Resources, machines: Iterable[Machine]) -> dict[str, Node]:
    """Return the nodes by name, with only the CPU and memory used by VMs other than `machines`."""
    managed = {m.vmid for m in machines if (m.exists and not m.template) or m.clone == "cloning"}
    nodes = dict(resources.nodes)
    for row in resources.vms:
        if row.vmid in managed and not row.template and (node := nodes.get(row.node)):
            memory_mib, cores = node.memory_used_mib - row.memory_mib, node.cores_used - row.cores
            nodes[row.node] = replace(node, memory_used_mib=memory_mib, cores_used=cores)
    return nodes


def is_stopped_clone(platform: Platform, row: VmRow, stamp: Stamp | None) -> bool:
    """Return whether a VM is someone's clone of a managed VM that shares no VMID range, name or IP address with it."""
    is_clone = stamp is not None and stamp.vmid != row.vmid
    return is_clone and row.status == "stopped" and not resembles_managed_vm(platform, row.vmid, row.name, row.pool, ())


def find_outside_clones(platform: Platform, proxmox: Proxmox, resources: Resources, clock: Clock) -> list[UnmanagedVm]:
    """Return the clones outside the pool that use the IP address of a managed VM, or will when their node boots.

    A VM that has the tag but cannot be read is returned as `is_unread`. None of them blocks a run.
    """

    def inspect(row: VmRow) -> UnmanagedVm | None:
        found = UnmanagedVm(row.vmid, row.name, row.pool, "it is a clone", blocks=False)
        try:
            config = proxmox.fetch_config(row.node, row.vmid)
        except ThemsError:
            return replace(found, why="it cannot be read", is_unread=True)
        if config is None:
            return None
        original = find_original(
            platform, row.vmid, read_stamp(config.description), config.options, row.status == "running"
        )
        return replace(found, clone_of=original) if original else None

    reachable = {node.name for node in resources.nodes.values() if node.is_reachable}
    tagged = [vm for vm in resources.vms if "thems" in vm.tags and vm.kind == "qemu" and not vm.template]
    rows = [vm for vm in tagged if not resembles_managed_vm(platform, vm.vmid, vm.name, vm.pool, vm.tags)]
    return [vm for vm in clock.map_parallel(inspect, [row for row in rows if row.node in reachable]) if vm]


def _only_renamed(platform: Platform, row: VmRow, stamp: Stamp) -> bool:
    """Return whether a VM would be managed if it still had the name in its stamp."""
    return row.vmid == stamp.vmid and not ownership_problem(platform, row.vmid, stamp.machine, row.pool, stamp)


def _joins_pool_next(platform: Platform, row: VmRow, config: VmConfig) -> bool:
    """Return whether a VM is a managed clone without a pool. Proxmox adds a clone to its pool after unlocking it."""
    pool = platform.proxmox.pool
    copy = is_image(platform, row.vmid, pool, config.description)
    return not row.pool and (
        copy or not ownership_problem(platform, row.vmid, config.name, pool, read_stamp(config.description))
    )


def build_reserved_machine(platform: Platform, name: str, vmid: int) -> Machine:
    """Return the placeholder for a VM that has a reserved VMID but does not exist yet."""
    return Machine(name, find_tier(platform, name) or "", vmid, get_address(platform, name))


def _build_machine(platform: Platform, row: VmRow, config: VmConfig) -> Machine:
    """Convert a managed VM's row and configuration to a Machine."""
    stamp = read_stamp(config.description)
    assert stamp is not None  # noqa: S101 - `ownership_problem` requires a stamp
    tier = platform.tiers[stamp.tier]
    configured = stamp.phase is Phase.SERVING or set(build_tags(stamp)) <= set(config.tags)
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
        tags=config.tags,
        nic=config.options.get("net0", ""),
        switched_off=list_switched_off(stamp, config.options, config.tags),
        hazards=list_hazards(tier, stamp, config.options, RULES[tier.role].keeps_data),
        additions=list_additions(platform, stamp, config.options, config.tags, is_ha_resource=bool(row.ha_state)),
        locked=config.lock,
        running=row.status == "running",
        host_key=stamp.host_key,
        authorized_key=get_authorized_key(config),
        converged=stamp.converged,
    )
