"""API handlers for storages and their content."""

import time
from typing import Any

from thems_jobs.lab.api.cluster import Call
from thems_jobs.lab.api.drives import IMPORTABLE, find_image, list_images
from thems_jobs.lab.api.errors import make_permission_error, make_server_error
from thems_jobs.lab.api.formats import split_list
from thems_jobs.lab.api.settings import GIB, MIB, StorageSpec
from thems_jobs.lab.api.tasks import Task

HISTORY_POINTS, HISTORY_STEP_S = 70, 43200  # one month
VIEW_PRIVILEGES = ("Datastore.Audit", "Datastore.AllocateSpace")


def list_storage_configs(call: Call) -> list[dict[str, Any]]:
    """GET storage."""
    kind = call.params.get("type")
    return [
        _config(call, spec)
        for spec in call.cluster.settings.storages
        if call.has_privileges(f"/storage/{spec.name}", *VIEW_PRIVILEGES, any_of=True) and kind in (None, spec.kind)
    ]


def get_storage_config(call: Call) -> dict[str, Any]:
    """GET storage/{storage}."""
    return _config(call, call.cluster.volumes.get_spec(call.params["storage"]))


def _config(call: Call, spec: StorageSpec) -> dict[str, Any]:
    config = {"storage": spec.name, "type": spec.kind, "content": call.cluster.contents[spec.name], "digest": "0" * 40}
    if spec.is_lvm:
        kind = {"thinpool": "data"} if spec.kind == "lvmthin" else {"shared": int(spec.shared)}
        return {**config, "vgname": "pve", **kind}
    if spec.shared:
        return {**config, "shared": 1, "path": f"/mnt/pve/{spec.name}"}
    return {**config, "path": "/var/lib/vz"}


def list_storages(call: Call) -> list[dict[str, Any]]:
    """GET nodes/{node}/storage."""
    entries = []
    content = set(split_list(call.params.get("content", "")))
    target = call.params.get("target")
    for spec in call.cluster.settings.storages:
        if not call.has_privileges(f"/storage/{spec.name}", *VIEW_PRIVILEGES, any_of=True):
            continue
        if call.params.get("storage") not in (None, spec.name) or (target not in (None, call.node) and not spec.shared):
            continue
        if content and not content & set(call.cluster.contents[spec.name].split(",")):
            continue
        status = _status(call, spec)
        entries.append({"storage": spec.name, **status, "used_fraction": status["used"] / status["total"]})
    return entries


def get_storage_status(call: Call) -> dict[str, Any]:
    """GET nodes/{node}/storage/{storage}/status."""
    return _status(call, call.cluster.volumes.get_spec(call.params["storage"]))


def get_storage_history(call: Call) -> list[dict[str, Any]]:
    """GET nodes/{node}/storage/{storage}/rrddata. The lab keeps no history, so only the last point has values."""
    status, now = get_storage_status(call), int(time.time())
    points = [{"time": now - HISTORY_STEP_S * number} for number in range(HISTORY_POINTS - 1, -1, -1)]
    return [*points[:-1], {**points[-1], "total": float(status["total"]), "used": float(status["used"])}]


def _status(call: Call, spec: StorageSpec) -> dict[str, Any]:
    used, total = call.cluster.volumes.count_used_bytes(spec.name, call.node), spec.size_gib * GIB
    return {
        "type": spec.kind,
        "content": call.cluster.contents[spec.name],
        "shared": int(spec.shared),
        "active": 1,
        "enabled": 1,
        "total": total,
        "used": used,
        "avail": total - used,
    }


def list_content(call: Call) -> list[dict[str, Any]]:
    """GET nodes/{node}/storage/{storage}/content: list the VM disks the caller may see, and importable images."""
    name, kind = call.params["storage"], call.params.get("content")
    spec = call.cluster.volumes.get_spec(name)
    entries: list[dict[str, Any]] = []
    if kind in (None, "images"):
        entries += [entry for volid in _visible_volids(call, name) for entry in [_image_entry(call, volid)]]
    offers = name == IMPORTABLE.partition(":")[0] and "import" in call.cluster.contents[spec.name].split(",")
    if kind in (None, "import") and offers and "vmid" not in call.params:
        entries += [
            {"volid": IMPORTABLE + image, "content": "import", "format": image.rpartition(".")[2],
             "size": offered.size_mib * MIB, "ctime": int(offered.source.stat().st_mtime)}
            for image, offered in list_images(call.cluster, call.node).items()
        ]  # fmt: skip
    return entries


def _visible_volids(call: Call, storage: str) -> list[str]:
    sees_all = call.has_privileges(f"/storage/{storage}", "Datastore.Allocate")
    wanted = call.params.get("vmid")
    return [
        volume.volid
        for volume in call.cluster.volumes.list_on_storage(storage, call.node)
        if wanted in (None, volume.vmid) and (sees_all or call.has_privileges(f"/vms/{volume.vmid}", "VM.Audit"))
    ]


def _image_entry(call: Call, volid: str) -> dict[str, Any]:
    volume = call.cluster.volumes.get(volid, call.node)
    entry = {"volid": volid, "content": "images", "format": volume.format, "size": volume.size, "used": volume.used,
             "vmid": volume.vmid, "ctime": volume.made_at}  # fmt: skip
    return {**entry, "parent": volume.parent} if volume.parent else entry


def _volid(call: Call) -> str:
    storage, volume = call.params.get("storage"), call.params["volume"]
    return volume if ":" in volume else f"{storage}:{volume}"


def get_volume_info(call: Call) -> dict[str, Any]:
    """GET content/{volume}."""
    volid = _volid(call)
    call.require(f"/storage/{volid.partition(':')[0]}", *VIEW_PRIVILEGES, any_of=True)
    if volid.startswith(IMPORTABLE):
        image = find_image(call.cluster, call.node, volid)
        return {
            "path": str(image.source),
            "size": image.size_mib * MIB,
            "used": image.size_mib * MIB,
            "format": "qcow2",
        }
    volume = call.cluster.volumes.get(volid, call.node)
    return {"path": f"/var/lib/vz/images/{volume.vmid}/{volume.name}", "size": volume.size, "used": volume.used,
            "format": volume.format}  # fmt: skip


def remove_volume(call: Call) -> str:
    """DELETE content/{volume}: only if no VM uses it any more."""
    volid, cluster, node = _volid(call), call.cluster, call.node
    storage = volid.partition(":")[0]
    volume = cluster.volumes.get(volid, node)
    if not call.has_privileges(f"/storage/{storage}", "Datastore.Allocate"):
        raise make_permission_error(f"/storage/{storage}, Datastore.Allocate")
    owner = cluster.configs.find(volume.vmid)
    if owner and any(str(value).startswith(volid) for value in owner.values.values()):
        raise make_server_error(f"cannot remove image, a guest with VMID '{volume.vmid}' exists!")

    def work(_task: Task) -> None:
        cluster.volumes.free(volid, cluster.hypervisor.delete_disk)

    return call.fork("imgdel", f"{volume.vmid}@{storage}", work)
