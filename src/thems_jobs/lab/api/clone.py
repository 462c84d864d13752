"""Cloning. As in Proxmox, the new VMID is not reserved until the worker starts, so another request can take it."""

import re
import uuid
from dataclasses import dataclass

from thems_jobs.lab.api.cluster import Call, Cluster
from thems_jobs.lab.api.configs import Values, Vm
from thems_jobs.lab.api.drives import make_cloudinit_volume, make_volume
from thems_jobs.lab.api.errors import make_permission_error, make_server_error
from thems_jobs.lab.api.locks import hold
from thems_jobs.lab.api.options import check_bridges
from thems_jobs.lab.api.tasks import Task, TaskStopped, WorkerDied
from thems_jobs.lab.api.values import format_drive, is_disk, parse_drives, replace_mac
from thems_jobs.lab.api.vm_create import destroy_volumes
from thems_jobs.lab.api.volumes import Volume, format_size

NOT_COPIED = ("template", "lock", "parent", "snaptime", "vmgenid", "meta", "smbios1")


@dataclass(frozen=True)
class CloneRequest:
    """The parameters of a clone request."""

    source: int
    newid: int
    node: str
    target: str
    name: str | None
    description: str | None
    pool: str | None
    full: bool
    storage: str | None
    suffix: str | None


def clone_vm(call: Call) -> str:
    """POST clone."""
    params, source = call.params, call.vm
    request = CloneRequest(
        source=call.vmid,
        newid=params["newid"],
        node=call.node,
        target=params.get("target", call.node),
        name=params.get("name"),
        description=params.get("description"),
        pool=params.get("pool"),
        full=bool(params.get("full", not source.is_template)),
        storage=params.get("storage"),
        suffix=params.get("format"),
    )
    _check_request(call, request)
    _check_source(call, request)

    def work(task: Task) -> None:
        _work(call, request, task)

    return call.fork("qmclone", request.source, work)


def _check_request(call: Call, request: CloneRequest) -> None:
    cluster = call.cluster
    if request.pool is not None and request.pool not in cluster.access.entries["pools"]:
        raise make_permission_error(f"pool '{request.pool}' does not exist")
    if cluster.settings.find_node(request.target) is None:
        raise make_server_error(f"no such cluster node '{request.target}'")
    if request.storage is not None:
        spec = cluster.volumes.get_spec(request.storage)
        if request.target != request.node and not spec.shared:
            raise make_server_error(f"can't clone to non-shared storage '{request.storage}'")
    if snapshot := call.params.get("snapname"):
        raise make_server_error(f"snapshot '{snapshot}' does not exist")
    if not request.full:
        for name in ("storage", "format"):
            if name in call.params:
                raise make_server_error(f"parameter '{name}' not allowed for linked clones")


def _check_source(call: Call, request: CloneRequest) -> Vm:
    """Validate and return the source VM. This runs before the task starts, and again under the worker's locks."""
    cluster = call.cluster
    vm = cluster.configs.get(request.source, request.node)
    vm.check_lock()
    for option, drive in parse_drives(vm.values).items():
        storage = drive["file"].partition(":")[0]
        if ":" not in drive["file"]:
            continue
        if request.target != request.node and not cluster.volumes.get_spec(storage).shared:
            raise make_server_error(f"can't clone VM to node '{request.target}' (VM uses local storage)")
        call.require(f"/storage/{request.storage or storage}", "Datastore.AllocateSpace")
        if not request.full and is_disk(drive) and not re.search(r"[:/]base-[^/]*$", drive["file"]):
            raise make_server_error(f"Linked clone feature is not supported for '{drive['file']}' ({option})")
    check_bridges(call, vm.values)
    existing = cluster.configs.find(request.newid)
    if existing and existing.node == request.node:
        raise make_server_error(f"unable to create VM {request.newid}: config file already exists")
    return vm


def _work(call: Call, request: CloneRequest, task: Task) -> None:
    cluster, wait_s = call.cluster, call.cluster.settings.new_id_wait_s
    shared = not cluster.guests.is_running(request.source)
    with (
        cluster.lock_vm(request.source, timeout_s=wait_s, shared=shared, log=task.log),
        cluster.lock_vm(request.newid, timeout_s=wait_s, log=task.log),
    ):
        source = _check_source(call, request)
        cluster.configs.create(request.newid, request.node, {"lock": "clone", "description": " qmclone temporary file"})
        others = {volume.volid for volume in cluster.volumes.list_all()}
        try:
            values = _copy_drives(call, source, request, _copied_values(source, request), task)
            cluster.configs.save(Vm(request.newid, request.target, values))
        except Exception as error:
            destroy_volumes(cluster, request.newid, kept=others)
            cluster.configs.remove(request.newid)
            text = "copy failed: interrupted by signal" if isinstance(error, TaskStopped) else str(error)
            raise make_server_error("clone failed: " + text.removeprefix("clone failed: ")) from error
        if request.pool:
            cluster.access.add_to_pool(request.pool, request.newid)


def _copied_values(source: Vm, request: CloneRequest) -> Values:
    values = {
        key: value
        for key, value in source.values.items()
        if key not in NOT_COPIED and not key.startswith("unused") and key not in parse_drives(source.values)
    }
    for key in values:
        if key.startswith("net") and key[3:].isdigit():
            values[key] = replace_mac(values[key])
    values["name"] = request.name or f"Copy-of-VM-{source.values.get('name', source.vmid)}"
    if request.description is not None:
        values["description"] = request.description
    return {
        **values,
        "smbios1": f"uuid={uuid.uuid4()}",
        "vmgenid": str(uuid.uuid4()),
        "meta": source.values.get("meta", "creation-qemu=10.1.2"),
    }


def _copy_drives(call: Call, source: Vm, request: CloneRequest, values: Values, task: Task) -> Values:
    """Wait for a clone slot on the storage and for the configured latency, then copy the drives.

    The requested values, such as the name, appear in the new VM's config after the first drive is copied.
    """
    cluster = call.cluster
    drives = dict(sorted(parse_drives(source.values).items()))
    volumes = [drive["file"] for drive in drives.values() if ":" in drive["file"]]
    queue = request.storage or (volumes[0].partition(":")[0] if volumes else "")
    fault = cluster.faults.take_clone()
    with cluster.clone_slots.hold(queue, lambda: cluster.latencies.clone_slots_per_storage, task.check):
        task.sleep(cluster.latencies.clone_s + (fault.seconds if fault else 0))
        if fault and fault.kind == "hang":
            task.sleep(None)
        if fault and fault.kind == "fail":
            raise make_server_error(fault.text)
        for option, drive in drives.items():
            kind = "full" if request.full or not is_disk(drive) else "linked"
            task.log(f"create {kind} clone of drive {option} ({drive['file']})")
            copied = _copied_drive(call, request, drive)
            if fault and fault.kind == "lost":
                _die(cluster, queue)
            values = {**values, option: copied}
            cluster.configs.save(Vm(request.newid, request.node, {**values, "lock": "clone"}))
            task.check()
    return values


def _die(cluster: Cluster, storage: str) -> None:
    """Simulate a killed worker: skip the cleanup, and leave the storage locked for `dead_lock_s`."""
    hold(cluster.lock_storage(storage), cluster.latencies.dead_lock_s)
    raise WorkerDied


def _copied_drive(call: Call, request: CloneRequest, drive: dict[str, str]) -> str:
    if ":" not in drive["file"]:
        return format_drive(drive)
    volumes = call.cluster.volumes
    original = volumes.get(drive["file"], request.node)
    storage = request.storage or original.storage
    if original.is_cloudinit:
        made = make_cloudinit_volume(call.cluster, storage, request.node, request.newid)
    elif request.full:
        made = _full_copy(call, request, original, storage)
    else:
        made = make_volume(
            call.cluster,
            storage,
            request.node,
            request.newid,
            size=original.size,
            suffix="qcow2",
            source=volumes.get_path(original),
            base=original,
        )
    return format_drive({**drive, "file": made.volid, "size": format_size(made.size)})


def _full_copy(call: Call, request: CloneRequest, original: Volume, storage: str) -> Volume:
    path = None if original.blank else call.cluster.volumes.get_path(original)
    return make_volume(
        call.cluster,
        storage,
        request.node,
        request.newid,
        size=original.size,
        suffix=request.suffix or original.format,
        source=path,
    )
