"""Creating VMs, listing them, converting them to templates, resizing and destroying them."""

import time
import uuid
from collections.abc import Collection

from thems_jobs.lab.api.backup_jobs import purge_vm
from thems_jobs.lab.api.cluster import Call, Cluster
from thems_jobs.lab.api.configs import Values, Vm
from thems_jobs.lab.api.drives import check_storages
from thems_jobs.lab.api.errors import ApiError, make_permission_error, make_server_error
from thems_jobs.lab.api.options import check_option_rights, check_ssh_keys, check_tags
from thems_jobs.lab.api.power import start_vm
from thems_jobs.lab.api.tasks import Task
from thems_jobs.lab.api.values import DRIVE, format_drive, is_disk, parse_drive, parse_drives
from thems_jobs.lab.api.vm_config import extract_options, prepare_value
from thems_jobs.lab.api.volumes import format_size, parse_size

QEMU_VERSION = "10.1.2"


def list_vms(call: Call) -> list[Values]:
    """GET qemu: list the live state of the node's VMs that the caller may see."""
    return [
        call.cluster.stats.describe_on_node(vm)
        for vm in call.cluster.configs.list_all()
        if vm.node == call.node and call.has_privileges(f"/vms/{vm.vmid}", "VM.Audit")
    ]


def get_vm_index(_call: Call) -> list[Values]:
    """GET qemu/{vmid}: list the subpaths."""
    names = ("config", "pending", "clone", "status", "agent", "migrate", "resize", "template", "cloudinit")
    return [{"subdir": name} for name in names]


def create_vm(call: Call) -> str:
    """POST qemu: create a VM with its drives."""
    vmid, pool = call.vmid, call.params.get("pool")
    options = extract_options(call.params)
    _check_may_create(call, vmid, pool)
    check_ssh_keys(options)
    if "archive" in call.params:
        raise make_server_error(f"unable to restore VM {vmid} - volume '{call.params['archive']}' does not exist")
    check_option_rights(call, vmid, pool, options)
    check_storages(call, {key: value for key, value in options.items() if DRIVE.fullmatch(key)})
    existing = call.cluster.configs.find(vmid)
    if existing:
        raise make_server_error(f"unable to create VM {vmid} - VM {vmid} already exists on node '{existing.node}'")
    if not any(DRIVE.fullmatch(key) or key.startswith("net") for key in options):
        options = {"boot": " ", **options}  # the default boot order when there is no device to boot from
    try:
        call.cluster.configs.create(vmid, call.node, {"lock": "create"})
    except ApiError as error:
        raise make_server_error(f"unable to create VM {vmid} - {error}") from error

    def work(task: Task) -> None:
        _fill_new_vm(call, task, options)
        if pool:
            call.cluster.access.add_to_pool(pool, vmid)
        if call.params.get("start"):
            start_vm(call.cluster, vmid, call.node, task)

    return call.fork("qmcreate", vmid, work)


def _check_may_create(call: Call, vmid: int, pool: str | None) -> None:
    if pool is not None and pool not in call.cluster.access.entries["pools"]:
        raise make_permission_error(f"pool '{pool}' does not exist")
    if not call.has_privileges(f"/vms/{vmid}", "VM.Allocate") and not (
        pool and call.has_privileges(f"/pool/{pool}", "VM.Allocate")
    ):
        raise make_permission_error()


def _fill_new_vm(call: Call, task: Task, options: Values) -> None:
    cluster, vmid, node = call.cluster, call.vmid, call.node
    with cluster.lock_vm(vmid, log=task.log):
        values: Values = {}
        try:
            check_tags(call, vmid, "", options.get("tags", ""))
            for key, value in options.items():
                values[key] = prepare_value(call, Vm(vmid, node, values), key, value)
                if DRIVE.fullmatch(key):
                    task.log(f"{key}: successfully created disk '{values[key]}'")
        except Exception as error:
            destroy_volumes(cluster, vmid)
            cluster.configs.remove(vmid)
            code = f"{error.status} " if isinstance(error, ApiError) and error.status != 500 else ""
            raise make_server_error(f"unable to create VM {vmid} - {code}{error}") from error
        if order := _boot_order(values):
            values.setdefault("boot", f"order={order}")
        values.setdefault("smbios1", f"uuid={uuid.uuid4()}")
        values["vmgenid"] = str(uuid.uuid4())
        values["meta"] = f"creation-qemu={QEMU_VERSION},ctime={int(time.time())}"
        cluster.configs.save(Vm(vmid, node, values))


def _boot_order(values: Values) -> str:
    drives = [key for key in sorted(parse_drives(values)) if not key.startswith(("efi", "tpm"))]
    nics = [key for key in sorted(values) if key.startswith("net")]
    disks = [key for key in drives if is_disk(parse_drive(key, values[key]))]
    others = [key for key in drives if key not in disks and "cloudinit" not in values[key]]
    return ";".join([*disks[:1], *others, *nics[:1]])


def destroy_volumes(cluster: Cluster, vmid: int, kept: Collection[str] = ()) -> list[str]:
    """Remove a VM's volumes except those to keep; return an error text for each that could not be removed."""
    problems = []
    for volume in cluster.volumes.list_all():
        if volume.vmid == vmid and volume.volid not in kept:
            try:
                cluster.volumes.free(volume.volid, cluster.hypervisor.delete_disk)
            except (ApiError, OSError) as error:
                problems.append(f"Could not remove disk '{volume.volid}', check manually: {error}")
    return problems


def destroy_vm(call: Call) -> str:
    """DELETE qemu/{vmid}."""
    cluster, vmid, node = call.cluster, call.vmid, call.node
    skiplock = call.check_skiplock()
    vm = call.vm
    if vm.values.get("protection"):
        raise make_server_error(f"can't remove VM {vmid} - protection mode enabled")
    if cluster.guests.is_running(vmid):
        raise make_server_error(f"VM {vmid} is running - destroy failed")
    if f"vm:{vmid}" in cluster.ha and not call.params.get("purge"):
        raise make_server_error(f"unable to remove VM {vmid} - used in HA resources and purge parameter not set.")

    def work(task: Task) -> None:
        with cluster.lock_vm(vmid, log=task.log):
            vm = cluster.configs.get(vmid, node)
            if not skiplock:
                vm.check_lock()
            if cluster.guests.is_running(vmid):
                raise make_server_error(f"VM {vmid} is running - destroy failed")
            _check_bases_unused(cluster, vm)
            cluster.configs.change(vm, lock="destroyed")
            unreferenced = set() if call.params.get("destroy-unreferenced-disks") else _unreferenced(cluster, vm)
            for problem in destroy_volumes(cluster, vmid, kept=unreferenced):
                task.warn(problem)
            cluster.access.remove_vm(vmid)
            cluster.change_ha(f"vm:{vmid}", None)
            if call.params.get("purge"):
                purge_vm(cluster, vmid)
            cluster.configs.remove(vmid)
            cluster.stats.drop_vm(vmid)

    return call.fork("qmdestroy", vmid, work)


def _unreferenced(cluster: Cluster, vm: Vm) -> set[str]:
    """Return the VM's volumes that its config does not name."""
    named = {drive["file"] for drive in parse_drives(vm.values).values()}
    named |= {value for key, value in vm.values.items() if key.startswith("unused")}
    return {volume.volid for volume in cluster.volumes.list_all() if volume.vmid == vm.vmid} - named


def _check_bases_unused(cluster: Cluster, vm: Vm) -> None:
    used = {volume.parent for volume in cluster.volumes.list_all()}
    for drive in parse_drives(vm.values).values():
        if drive["file"] in used:
            raise make_server_error(f"base volume '{drive['file']}' is still in use by linked cloned")


def make_template(call: Call) -> str:
    """POST template: convert the VM to a template and its disks to base volumes."""
    cluster, vmid, node = call.cluster, call.vmid, call.node
    _check_can_be_template(cluster, call.vm)

    def work(task: Task) -> None:
        with cluster.lock_vm(vmid, log=task.log):
            vm = cluster.configs.get(vmid, node)
            vm.check_lock()
            _check_can_be_template(cluster, vm)
            values = {**vm.apply_pending().values, "template": 1}
            for key, drive in parse_drives(values).items():
                if is_disk(drive) and cluster.volumes.find(drive["file"], node):
                    values[key] = format_drive({**drive, "file": cluster.volumes.convert_to_base(drive["file"])})
            cluster.configs.save(Vm(vmid, node, values))

    return call.fork("qmtemplate", vmid, work)


def _check_can_be_template(cluster: Cluster, vm: Vm) -> None:
    if vm.is_template:
        raise make_server_error("you can't convert a template to a template")
    if cluster.guests.is_running(vm.vmid):
        raise make_server_error("you can't convert a VM to template if VM is running")


def resize_disk(call: Call) -> str:
    """PUT resize: grow a disk."""
    cluster, vmid, node, option = call.cluster, call.vmid, call.node, call.params["disk"]
    skiplock = call.check_skiplock()
    call.vm  # noqa: B018 - it must exist before there is a task

    def work(task: Task) -> None:
        with cluster.lock_vm(vmid, log=task.log):
            vm = cluster.configs.get(vmid, node)
            if not skiplock:
                vm.check_lock()
            if call.params.get("digest") not in (None, vm.digest):
                raise make_server_error("checksum mismatch (file change by other user?)")
            _grow(cluster, vm, option, call.params["size"])

    return call.fork("resize", vmid, work)


def _grow(cluster: Cluster, vm: Vm, option: str, wanted: str) -> None:
    if option not in vm.values:
        raise make_server_error(f"disk '{option}' does not exist")
    drive = parse_drive(option, vm.values[option])
    volume = cluster.volumes.get(drive["file"], vm.node)
    size = parse_size(wanted.removeprefix("+")) + (volume.size if wanted.startswith("+") else 0)
    if size < volume.size:
        raise make_server_error("shrinking disks is not supported")
    cluster.volumes.change(volume.volid, size=size, used=volume.used + size - volume.size)
    cluster.configs.change(vm, **{option: format_drive({**drive, "size": format_size(size)})})
