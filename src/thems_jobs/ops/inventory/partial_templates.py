"""Discovery of unfinished template builds and their progress, including builds of earlier runs."""

import re
from collections.abc import Sequence
from dataclasses import replace

from thems_jobs.clients.proxmox import Resources, VmConfig
from thems_jobs.clients.ssh import PROBE_TIMEOUT_S
from thems_jobs.core.facts import ImageStamp, Machine, Promotion, TemplateImage, TemplateStage, Unknown
from thems_jobs.core.machines.image import is_image, list_build_names, list_image_vmids, needs_rebuild, read_image_stamp
from thems_jobs.core.record import Record
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import StepFailed, Unreachable
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.inventory.addresses import find_build_address, get_configured_address
from thems_jobs.ops.inventory.ssh_keys import get_authorized_key, is_revoked
from thems_jobs.ops.inventory.templates import TemplateCandidate
from thems_jobs.ops.migrations import find_migrated_vm

CLOUD_INIT_STATUS = ("cloud-init", "status")
IN_USE = re.compile(r"base volume '.*' is still in use")  # Proxmox's error; nothing has been removed yet
GIB_IN = {"K": 1024**-2, "M": 1024**-1, "G": 1.0, "T": 1024.0}


def find_partial_templates(
    platform: Platform, tier_name: str, for_upgrade: bool, clients: Clients, images: Sequence[TemplateCandidate],
    templates: Sequence[TemplateImage], missing: int, since: float, roles: str, address: str,
) -> dict[str, Machine]:  # fmt: skip
    """Return the tier's build VMs by name, with placeholders for builds that have not started.

    A resumable VM is keyed by the template's name, or by the next copy's name if current `templates` exist and more are
    `missing`. Any other is keyed by NAME-VMID. `address` is the IP address for new builds.
    """
    tier = platform.tiers[tier_name]
    nodes = {template.node for template in templates}
    name, names = tier.template.name, list_build_names(platform, tier, nodes)
    machines = {key: Machine(key, tier_name, 0, address) for key in (name, *names)}
    for found in sorted(images, key=lambda found: found.row.vmid):
        stamp, config = found.stamp, found.config
        if not stamp or stamp.tier != tier_name or config.is_template or config.lock == "clone":
            continue
        stale = not missing or machines[names[0]].exists or found.row.node in nodes
        stale = stale or needs_rebuild(stamp, tier, roles, since) or is_revoked(clients, get_authorized_key(config))
        stale = stale or (stamp.promotion is Promotion.PENDING) is not for_upgrade
        key = f"{name}-{found.row.vmid}" if stale else names[0]
        blank = Machine(key, tier_name, found.row.vmid, get_configured_address(config) or address, node=found.row.node)
        machines[key] = observe_partial_template(clients, blank, config, stamp)
    return machines


def find_running_build(
    platform: Platform, tier_name: str, clients: Clients, templates: Sequence[TemplateImage],
    resources: Resources, record: Record | Unknown,
) -> dict[str, Machine]:  # fmt: skip
    """Return the VM of an earlier run's unfinished create or copy task, by name; {} if there is none.

    Until the task ends, the VM is in no pool and may have no name, so only the task identifies it. A copy task names
    the source template. So do ordinary clone tasks, but their VMIDs are reserved in the record.
    """
    tier = platform.tiers[tier_name]
    ids, sources = {*list_image_vmids(tier)}, {template.vmid for template in templates}
    names = list_build_names(platform, tier, {template.node for template in templates})
    blank = Machine(names[0], tier_name, 0, find_build_address(platform, tier_name, resources))
    reserved = set() if isinstance(record, Unknown) else {intent.vmid for intent in record.intents.values()}
    locked = [row for row in resources.vms if row.lock == "clone" and row.vmid in ids - reserved]
    for task in clients.proxmox.list_tasks():
        if task.ended_at is not None or task.user != platform.proxmox.token_id:
            continue
        begun = blank.updated(node=task.node, task=task.upid, task_at=task.started_at)
        if task.kind == "qmcreate" and task.vmid in ids:
            return {blank.name: replace(begun, vmid=task.vmid or 0, power="creating")}
        if task.kind == "qmclone" and task.vmid in sources and locked:
            return {blank.name: replace(begun, vmid=locked[0].vmid, power="copying")}
    return {}


def refresh_template_vm(platform: Platform, clients: Clients, machine: Machine) -> Machine:
    """Return the current state of a build VM or an old template. Raise StepFailed if its pending task has failed.

    A task that a lock or a migration has blocked is forgotten, so that its step is planned again.
    """
    if machine.run.task:
        task = clients.proxmox.fetch_task(machine.run.task)
        if task.ended_at is None:
            return machine
        if machine.template and IN_USE.search(task.error):
            return machine.updated(task="", power="", in_use="an unmanaged VM still depends on it")
        if task.error and not task.was_blocked:
            raise StepFailed(
                machine.name, f"{task.kind} of VM {machine.vmid} on {task.node} failed: {task.error}.",
                "Read the task's log in Proxmox, fix the cause and run the same command again.", "task-failed",
            )  # fmt: skip
        if machine.power == "copying":
            return machine.updated(task="", power="")
        machine = machine.updated(task="", power="")
    config = clients.proxmox.fetch_config(machine.node, machine.vmid) if machine.vmid else None
    if config is None and machine.exists and (row := find_migrated_vm(clients, machine.vmid, machine.node)):
        machine, config = replace(machine, node=row.node), clients.proxmox.fetch_config(row.node, machine.vmid)
    pool = platform.proxmox.pool  # where it was created; only an administrator can move it elsewhere
    if machine.template and config and config.is_template:
        return replace(machine, locked=config.lock)
    if config is None or config.is_template or not is_image(platform, machine.vmid, pool, config.description):
        return replace(machine, exists=False, running=False, locked="", power="")
    return observe_partial_template(clients, machine, config, read_image_stamp(config.description))


def observe_partial_template(clients: Clients, machine: Machine, config: VmConfig, stamp: ImageStamp | None) -> Machine:
    """Return a build VM with its current state, including its host key if available."""
    running = clients.proxmox.is_running(machine.node, machine.vmid)
    ssh_open = running and clients.ssh.is_reachable(machine.address, PROBE_TIMEOUT_S)
    is_new = ssh_open and stamp is not None and stamp.making is TemplateStage.MADE
    seen = replace(
        machine, exists=True, image=stamp, digest=config.digest, locked=config.lock, running=running,
        ssh_open=ssh_open, host_key="", disk_gib=_disk_gib(config), first_boot="", lacks_agent=False,
    )  # fmt: skip
    # Asking a missing agent blocks one of the node's API workers for three seconds, so not while cloud-init runs.
    if is_new and machine.lacks_agent and (still := _observe_without_agent(clients, seen)).first_boot:
        return still
    host_key = clients.read_host_key(machine.node, machine.vmid) if ssh_open else ""
    if not host_key:
        return _observe_without_agent(clients, seen) if is_new else seen
    clients.ssh.trust_host_keys({machine.address: host_key})
    return replace(seen, host_key=host_key, first_boot=_first_boot(clients, machine) if is_new else "")


def _observe_without_agent(clients: Clients, machine: Machine) -> Machine:
    """Return a build VM whose host key is unknown with cloud-init's status; unchanged if SSH login fails."""
    try:
        status = clients.ssh.run_unverified(machine.address, CLOUD_INIT_STATUS)
    except Unreachable:
        return machine
    return replace(machine, lacks_agent=True, first_boot=_describe_cloud_init(status.output))


def _first_boot(clients: Clients, machine: Machine) -> str:
    """Return what the VM's first boot is still doing, or why SSH login fails; "" if it has finished."""
    try:
        return _describe_cloud_init(clients.ssh.run(machine.address, CLOUD_INIT_STATUS).output)
    except Unreachable as error:
        return f"SSH login failed: {error.detail.rstrip('.')}"


def _describe_cloud_init(status: str) -> str:
    """Return what cloud-init is still doing; "" if it has finished or is not installed.

    SSH is available before the end, and the last stage may still run an image's own scripts.
    """
    busy = re.search(r"^status: (running|not run|not started)", status, re.MULTILINE)
    return "cloud-init is still running" if busy else ""


def _disk_gib(config: VmConfig) -> int:
    """Return the size of the VM's disk in GiB, or 0 if unknown."""
    size = config.options.get("scsi0", "").rpartition("size=")[2].partition(",")[0]
    return int(float(size[:-1]) * GIB_IN[size[-1]]) if size[-1:] in GIB_IN else 0
