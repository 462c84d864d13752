"""The checks of the platform's images, templates and VMs, and of the room for them."""

from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from thems_jobs.clients.proxmox import VmConfig, VmRow
from thems_jobs.clients.ssh import Ssh
from thems_jobs.clock import SystemClock
from thems_jobs.core.checks import Check, report_next_step, report_unknown, run_guarded
from thems_jobs.core.facts import Facts, Machine, Phase, UnmanagedVm
from thems_jobs.core.humanize import format_count, format_mib
from thems_jobs.core.machines.drift import find_drift
from thems_jobs.core.machines.identity import (
    format_destroy_command,
    get_address,
    is_declared,
    read_stamp,
    resembles_managed_vm,
)
from thems_jobs.core.machines.image import (
    count_missing_templates,
    count_template_nodes,
    is_shared,
    list_image_vmids,
)
from thems_jobs.core.machines.sizing import check_totals, compute_totals
from thems_jobs.core.machines.template import describe_image_remedy
from thems_jobs.core.record import Record
from thems_jobs.core.roles.registry import compute_tier_usages
from thems_jobs.core.schema.platform import Platform, Reach, Tier, list_addresses, list_vips
from thems_jobs.jobs.doctor.cluster import EXPLAIN_NODE, View
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.inventory.addresses import find_build_address, find_declared_addresses, get_configured_address
from thems_jobs.ops.inventory.ownership import add_backup_jobs, classify_vms, find_outside_clones, is_stopped_clone
from thems_jobs.ops.inventory.storages import list_unreported
from thems_jobs.ops.inventory.templates import find_image_nodes, find_images, list_template_stamp_warnings

MIN_DATABASE_MIB = 1024  # with 512, a node was OOM-killed


def check_templates(view: View) -> Iterator[Check]:
    """Check each image and each template once, then whether what is still missing fits on the cluster."""
    tiers = view.platform.tiers
    templates = {name: find_templates(view, name) for name in tiers}
    for name in {(t.template.image, is_shared(t, view.resources.storages)): n for n, t in tiers.items()}.values():
        yield from _check_image(view, name)
    for name in {tier.template.name: name for name, tier in tiers.items()}.values():
        yield _check_template(view, name, templates[name])
    yield from _check_capacity(view, {name: [vm.node for vm in vms] for name, vms in templates.items()})


def find_templates(view: View, name: str) -> list[VmRow]:
    """Return a tier's finished templates. The cluster's VM list lags by seconds behind a conversion to a template."""
    found = find_images(view.platform, name, view.resources, view.proxmox)
    return [one.row for one in found if one.config.is_template]


def _check_image(view: View, name: str) -> Iterator[Check]:
    """Check that the tier's cloud image is on one node, or on each if the tier's storage is not shared."""
    platform, resources, tier = view.platform, view.resources, view.platform.tiers[name]
    if (image := tier.template.image) is None:
        return
    there, shared = find_image_nodes(platform, name, resources, view.proxmox), is_shared(tier, resources.storages)
    title, required = f"image {image}", "the image on one node" if shared else "the image on each node"
    lacking = [] if shared and there else [node for node in view.online_nodes if node not in there]
    unreported = list_unreported(platform, resources.nodes, resources.storages)
    silent = [s.node for s in unreported if s.name == image.partition(":")[0] and s.node in lacking]
    if silent and (shared or len(silent) == len(lacking)):
        yield report_unknown(title, f"Its storage does not respond on {', '.join(silent)}.", required, EXPLAIN_NODE)
    elif lacking:
        measured = f"It is not on {', '.join(node for node in lacking if node not in silent)}."
        yield Check(title, False, measured, required, describe_image_remedy(image, resources.storages))
    else:
        yield Check(title, True, f"It is on {', '.join(sorted(there))}.", required)


def _check_template(view: View, name: str, found: Sequence[VmRow]) -> Check:
    """Check that the template is on enough nodes. Until the tier has VMs, building it is just the next step."""
    tier = view.platform.tiers[name]
    count = count_template_nodes(view.platform, tier, view.resources.storages)
    title, required = f"template {tier.template.name}", f"a template on {format_count(count, 'node')}"
    measured = f"It is {', '.join(f'VM {vm.vmid} on {vm.node}' for vm in found)}." if found else "It does not exist."
    if not count_missing_templates(view.platform, tier, view.resources.storages, {vm.node for vm in found}):
        return Check(title, True, measured, required)
    if tier.template.image is None:
        remedy = f"Set tiers.{name}.template.image in the platform file, so that thems-jobs can build it."
        return Check(title, False, measured, required, remedy, needed=not found)
    if not view.list_vms(name):
        return report_next_step(
            title, f"{measured} It needs more copies." if found else "It is not built yet.", required
        )
    return Check(title, False, measured, required, f"thems-jobs template build {name}", needed=not found)


def _check_capacity(view: View, templates: Mapping[str, Sequence[str]]) -> Iterator[Check]:
    """Check that the missing VMs and templates fit into the free memory, cores and disk space."""
    platform, nodes, required = view.platform, dict(view.resources.nodes), "room for the baseline and its templates"
    if silent := [name for name in view.online_nodes if not nodes[name].memory_mib]:
        yield report_unknown("capacity", f"The size of {', '.join(silent)} is not reported.", required, EXPLAIN_NODE)
        return
    for vm in [vm for vm in view.list_vms(idle=True) if vm.status == "stopped"]:  # runs do not count these either
        node = nodes[vm.node]
        used_mib, cores = node.memory_used_mib - vm.memory_mib, node.cores_used - vm.cores
        nodes[vm.node] = replace(node, memory_used_mib=used_mib, cores_used=cores)
    vms = {name: [vm.node for vm in view.list_vms(name)] for name in platform.tiers}
    shortfalls = check_totals(platform, nodes, view.resources.storages, vms, templates)
    for one in shortfalls:
        yield Check(f"capacity: {one.resource}", False, one.sentence, required, one.remedy, needed=not one.is_warning)
    if not shortfalls:
        total = compute_totals(platform, view.resources.storages)
        yield Check(
            "capacity", True,
            f"The baseline fits: {format_count(total.vms, 'VM')}, {format_count(total.cores, 'core')}, "
            f"{format_mib(total.memory_mib)} of memory, and {total.disk_gib + total.template_disk_gib} GiB of disk "
            "with the templates.", required,
        )  # fmt: skip


def check_vms(view: View) -> Iterator[Check]:
    """Check that each tier has its baseline of VMs. `status` says whether they are healthy."""
    tiers, required = view.platform.tiers, "the baseline of each tier"
    missing = {name: count for name, tier in tiers.items() if (count := tier.baseline - len(view.list_vms(name))) > 0}
    if missing:
        listed = ", ".join(f"{count} of {tiers[name].baseline} in tier {name}" for name, count in missing.items())
        yield report_next_step("VMs", f"These have yet to be created: {listed}.", required)
    else:
        yield Check("VMs", True, "Each tier has its baseline. For their health, see: thems-jobs status.", required)


def check_database_memory(platform: Platform) -> Iterator[Check]:
    """Warn of database nodes that the OOM killer would end. A lab's hold too little data for that."""
    if platform.reach != Reach() or (platform.preset and platform.preset.size == "lab"):
        return
    for name, tier in platform.tiers.items():
        if tier.role == "database" and tier.memory_mib < MIN_DATABASE_MIB:
            measured = f"Tier {name} has {tier.memory_mib} MiB. With a full buffer pool, MariaDB may be OOM-killed."
            remedy = f"Raise tiers.{name}.memory_mib, and replace its VMs: see docs/how-to/replace-a-vm.md."
            yield Check("database memory", False, measured, f"at least {MIN_DATABASE_MIB} MiB", remedy, needed=False)


def check_unmanaged_vms(view: View) -> Iterator[Check]:
    """Check that no unmanaged VM or container uses the platform's VMIDs or names, and that all its VMs are declared.

    A damaged stamp gets a check of its own. VMs left by failed clones block nothing, but use disk space until root
    removes them.
    """
    unmanaged = [vm for vm in view.resources.vms if _is_unmanaged(view, vm)]
    half_cloned = [vm for vm in unmanaged if _is_half_cloned(view, vm)]
    configs = _fetch_configs(view)
    machines, unstamped, _ = classify_vms(view.platform, Record(), configs)
    in_the_way: list[VmRow | UnmanagedVm] = [vm for vm in unmanaged if vm not in half_cloned]
    in_the_way += [vm for vm in unstamped if not vm.remedy]
    named = ", ".join(f"{vm.vmid} ({vm.name or 'no name'}, pool {vm.pool or 'none'})" for vm in in_the_way)
    yield Check(
        "unmanaged VMs", not named, f"These are in the way: {named}." if named else "None is in the way.",
        "no unmanaged VM with the platform's VMIDs or names",
        "Give the platform's own VMs their names and pool back. Move or rename others, or change the platform file.",
    )  # fmt: skip
    for vm in (vm for vm in unstamped if vm.remedy):
        yield Check(f"stamp {vm.vmid}", False, f"{vm.name}: {vm.why}.", "a valid stamp", vm.remedy)
    for warning in list_template_stamp_warnings(view.platform, view.resources, view.proxmox):
        measured, _, remedy = warning.partition(". ")
        yield Check("template stamp", False, f"{measured}.", "a valid stamp", remedy, needed=False)
    may_be_dead = half_cloned if half_cloned and not view.proxmox.is_cloning() else []
    if dead := [vm for vm in may_be_dead if _is_half_cloned(view, vm)]:
        measured = f"Clone tasks died and left {', '.join(f'VM {vm.vmid} on {vm.node}' for vm in dead)}."
        remedy = f"As root, on the node of each: {'; '.join(format_destroy_command(vm.vmid) for vm in dead)}"
        yield Check("failed clones", False, measured, "none: they cannot resume", remedy, needed=False)
    yield from check_moved_vms(machines, configs)
    yield from _check_drift(view, machines)
    yield from run_guarded("additions to VMs", lambda: _check_additions(view, machines), needed=False)


def check_moved_vms(managed: Mapping[str, Machine], configs: Mapping[VmRow, VmConfig | None]) -> Iterator[Check]:
    """Warn of serving VMs with another IP address than the platform file gives them. The jobs would see them down."""
    found = {row.vmid: get_configured_address(config) for row, config in configs.items() if config}
    moved = [
        f"{vm.name} has {found[vm.vmid]} instead of {vm.address}"
        for vm in managed.values()
        if vm.phase is Phase.SERVING and found[vm.vmid] not in ("", vm.address)
    ]
    if moved:
        remedy = "VMs keep their IP addresses. If you have changed the start of network.addresses, change it back."
        yield Check("VM addresses", False, f"{'; '.join(moved)}.", "those of the platform file", remedy, needed=False)


def _check_drift(view: View, managed: Mapping[str, Machine]) -> Iterator[Check]:
    """Warn of the placement and the settings that `status` reports as drift."""
    clones = find_outside_clones(view.platform, view.proxmox, view.resources, SystemClock())
    facts = Facts(0.0, Record(), machines=managed, unmanaged_vms=tuple(clones))
    for subject, text in find_drift(view.platform, facts, compute_tier_usages(view.platform, facts)).items():
        measured, _, remedy = text.rpartition(". ")
        yield Check(f"drift: {subject}", False, f"{measured}.", "as declared", f"{remedy}.", needed=False)


def _check_additions(view: View, managed: Mapping[str, Machine]) -> Iterator[Check]:
    """Warn of what administrators have added to VMs, because each OS upgrade replaces most of them."""
    machines = add_backup_jobs(managed, view.proxmox.fetch_backup_jobs()).values()
    if losses := [f"{vm.name} loses its {', '.join(vm.additions)}" for vm in machines if vm.additions and not vm.idle]:
        remedy = "Declare what matters in the platform file, or add it again afterwards: thems-jobs explain vm-drift"
        measured = f"If it is replaced, {'; '.join(losses)}."
        yield Check("additions to VMs", False, measured, "none that matter", remedy, needed=False)


def _fetch_configs(view: View) -> dict[VmRow, VmConfig | None]:
    """Return the configurations of the VMs with the platform's pool and names; None for one that is gone."""
    rows = [vm for vm in (*view.list_vms(), *view.list_vms(idle=True)) if vm.kind == "qemu" and not vm.template]
    return {vm: view.proxmox.fetch_config(vm.node, vm.vmid) for vm in rows}


def _is_half_cloned(view: View, vm: VmRow) -> bool:
    config = view.proxmox.fetch_config(vm.node, vm.vmid) if vm.lock == "clone" and vm.kind == "qemu" else None
    return config is not None and config.is_half_cloned


def _is_unmanaged(view: View, vm: VmRow) -> bool:
    """Return whether a VM looks managed, but is in another pool, is a container, or is not in the platform file."""
    platform = view.platform
    undeclared = "thems" in vm.tags and vm.name != "" and not is_declared(platform, vm.name)
    is_foreign = vm.pool != platform.proxmox.pool or vm.kind != "qemu" or undeclared
    if not (is_foreign and resembles_managed_vm(platform, vm.vmid, vm.name, vm.pool, vm.tags)):
        return False
    may_be_clone = undeclared and vm.kind == "qemu" and vm.status == "stopped"
    config = view.proxmox.fetch_config(vm.node, vm.vmid) if may_be_clone else None
    return not (config and is_stopped_clone(platform, vm, read_stamp(config.description)))


def check_addresses(view: View, base: Path, clients: Clients | None = None) -> Check:
    """Check that no other host uses the platform's free IP addresses or VIPs. With `clients`, stopped VMs count too."""
    platform, tiers = view.platform, view.platform.tiers
    managed = {get_address(platform, vm.name) for vm in (*view.list_vms(), *view.list_vms(idle=True))}
    managed |= {
        find_build_address(platform, name, view.resources) for name in tiers if _is_being_built(view, tiers[name])
    }
    free = {at: tier.network for tier in tiers.values() for at in list_addresses(tier.network) if at not in managed}
    free |= {vip: tiers[name].network for name, vip in list_vips(platform).items() if not view.list_vms(name)}
    ssh = Ssh(platform.ssh.user, base / platform.ssh.key_file, base)
    with ThreadPoolExecutor(max_workers=64) as pool:
        responses = zip(free, pool.map(ssh.is_reachable, free), strict=True)
        taken = {address: "SSH responds there" for address, response in responses if response}
    ssh.close()
    taken |= find_declared_addresses(platform, clients, view.resources, free) if clients else {}
    listed = ", ".join(f"{address} ({what})" for address, what in sorted(taken.items()))
    return Check(
        "addresses", not taken,
        f"These are taken: {listed}." if taken else f"No other host was found at the {len(free)} unused IP addresses.",
        "no other host in the platform's IP ranges", "Identify the host, or change the ranges in the platform file.",
    )  # fmt: skip


def _is_being_built(view: View, tier: Tier) -> bool:
    """Return whether a template of the tier is being built."""
    names = ("", tier.template.name)  # Proxmox lists a new VM without its name at first
    ids = {*list_image_vmids(tier)}
    unfinished = [vm for vm in view.resources.vms if vm.pool == view.platform.proxmox.pool and not vm.template]
    return any(vm.vmid in ids and (vm.name in names or vm.name.startswith(f"{names[1]}-copy")) for vm in unfinished)
