"""Parsers for Proxmox API responses. Call them inside `parsing_response`."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from thems_jobs.core.facts import INCOMPLETE_LOCKS, Node, NodeDegradation, Storage
from thems_jobs.core.machines.disk_usage import DiskSample
from thems_jobs.core.times import is_timestamp
from thems_jobs.errors import StepFailed, expect

LOCKED = re.compile(r"VM is locked \(([\w-]+)\)")
NOT_FOUND = re.compile(r"Configuration file '[^']*' does not exist|unable to find configuration file for VM")
_STORAGE_LOCKED = re.compile(r"cfs-lock 'storage-[^']*' error|/pve-storage-[^']*' - got timeout")


@dataclass(frozen=True)
class VmRow:
    """A VM or container in cluster/resources, where name, size and status lag by up to 10 s."""

    vmid: int
    name: str
    node: str
    pool: str
    tags: tuple[str, ...]
    template: bool
    status: str
    lock: str
    memory_mib: int
    cores: int
    kind: str  # qemu or lxc
    ha_state: str = ""  # "" if it is no HA resource


@dataclass(frozen=True)
class Resources:
    """The cluster's VMs, nodes and storages, from one response."""

    vms: tuple[VmRow, ...]
    nodes: dict[str, Node]
    storages: tuple[Storage, ...]

    def mark_unreachable(self, nodes: Iterable[str]) -> "Resources":
        """Return a copy in which these nodes, which failed a direct query, are marked unreachable."""
        silent = {name: replace(self.nodes[name], online=False, degradation=NodeDegradation.SILENT) for name in nodes}
        return replace(self, nodes={**self.nodes, **silent})


@dataclass(frozen=True)
class VmConfig:
    """A VM's configuration. `created_at` is 0 if Proxmox does not know it; `options` has all keys, with text values."""

    name: str
    description: str
    digest: str
    tags: tuple[str, ...]
    lock: str
    protection: bool
    created_at: float
    options: dict[str, str]

    @property
    def is_template(self) -> bool:
        """Whether the VM is a template. The configuration shows this at once; cluster/resources lags up to 10 s."""
        return self.options.get("template", "0") == "1"

    @property
    def is_half_cloned(self) -> bool:
        """Whether a clone is still copying its first disk. Until then the VM has no name and no pool."""
        return self.lock == "clone" and self.description.strip() == "qmclone temporary file"

    @property
    def memory_mib(self) -> int:
        """The VM's memory. Proxmox writes NUMBER or current=NUMBER, and defaults to 512 (see qm.conf(5))."""
        return int(self.options.get("memory", "512").removeprefix("current=").partition(",")[0])

    @property
    def volume(self) -> str:
        """The volume of its first disk, such as local-lvm:vm-100-disk-0, or "" if it has none."""
        disks = (self.options.get(f"{bus}0", "") for bus in ("scsi", "virtio", "sata", "ide"))
        return next((disk.partition(",")[0] for disk in disks if ":" in disk and "media=cdrom" not in disk), "")

    @property
    def volumes(self) -> list[str]:
        """The volumes of all its disks."""
        disks = (value for key, value in self.options.items() if re.fullmatch(r"(scsi|virtio|sata|ide)\d+", key))
        return [disk.partition(",")[0] for disk in disks if ":" in disk and "media=cdrom" not in disk]

    @property
    def storage(self) -> str:
        """The storage of its first disk, or "" if it has none."""
        return self.volume.partition(":")[0]

    @property
    def cores(self) -> int:
        return int(self.options.get("cores", "1")) * int(self.options.get("sockets", "1"))


@dataclass(frozen=True)
class Token:
    """An API token. `separated`: privilege separation (the default); it needs each privilege on token and user."""

    separated: bool
    ends_at: float | None  # Unix time at which it or its user expires; 0 if neither does, None if unknown


@dataclass(frozen=True)
class Task:
    """A Proxmox task. `ended_at` is None while it runs; `error` is "" while it runs and if it succeeded."""

    upid: str
    node: str
    kind: str
    vmid: int | None
    user: str
    started_at: float
    ended_at: float | None
    error: str

    @property
    def is_ha_request(self) -> bool:
        """Whether the task only asked HA to start or stop its VM, which follows 10 to 20 s after the task's end."""
        return self.kind in ("hastart", "hastop") and not self.error

    @property
    def was_blocked(self) -> bool:
        """Whether the task did nothing because its VM was locked, as for a backup, or had left the node."""
        locked = LOCKED.search(self.error)
        return locked[1] not in INCOMPLETE_LOCKS if locked else NOT_FOUND.search(self.error) is not None

    @property
    def has_storage_lock_error(self) -> bool:
        """Whether the task failed because another task held the storage's allocation lock."""
        return _STORAGE_LOCKED.search(self.error) is not None


def parse_vm_row(row: Mapping[str, Any]) -> VmRow:
    return VmRow(
        vmid=int(row["vmid"]),
        # For up to 10 s, pvestatd lists a VM that it first saw without a name as "VM 105".
        name=str(row.get("name") or "").removeprefix(f"VM {row['vmid']}"),
        node=expect(row["node"], str),
        pool=str(row.get("pool") or ""),
        tags=parse_tags(str(row.get("tags") or "")),
        template=bool(row.get("template", 0)),
        status=expect(row.get("status", "unknown"), str),
        lock=expect(row.get("lock") or "", str),
        memory_mib=int(row.get("maxmem", 0)) >> 20,
        cores=int(row.get("maxcpu", row.get("cpus", 0))),
        kind=row["type"],
        ha_state=str(row.get("hastate") or ""),
    )


def find_token(users: Iterable[Mapping[str, Any]], token_id: str) -> Token | None:
    """Return the token with this ID from an access/users response, or None if it is not listed."""
    userid, _, name = token_id.partition("!")
    for user in users:
        for row in user.get("tokens") or ():  # null for a user without tokens
            if (user["userid"], row["tokenid"]) == (userid, name):
                ends = [float(entry.get("expire") or 0) for entry in (user, row)]
                first = min(filter(None, ends), default=0.0) if all(map(is_timestamp, ends)) else None
                return Token(bool(int(row.get("privsep", 1))), first)
    return None


def _parse_timestamp(value: Any) -> float:
    if not is_timestamp(at := float(value)):
        raise ValueError(f"expected a Unix time in seconds, found {at}")
    return at


def parse_tags(text: str) -> tuple[str, ...]:
    return tuple(tag for tag in re.split(r"[;, ]+", text) if tag)


def find_restricted_tags(options: Mapping[str, Any], wanted: Iterable[str]) -> frozenset[str]:
    """Return those of the tags that only administrators may set, according to cluster/options.

    `allowed-tags` (since Proxmox VE 9) lists the tags that the token may set; with free access, new tags are allowed
    too. For an administrator's token it includes the registered tags.
    """

    def listed(value: Any) -> tuple[str, ...]:
        return parse_tags(value if isinstance(value, str) else ";".join(value))

    access = options.get("user-tag-access", {})
    free = access.get("user-allow", "free") == "free"
    kept = listed(options.get("registered-tags", ""))
    listed_by_hand = [tag for tag in listed(access.get("user-allow-list", "")) if tag not in kept]
    allowed = listed(options.get("allowed-tags", listed_by_hand))
    return frozenset(tag for tag in wanted if tag not in allowed and (tag in kept or not free))


def parse_node(row: Mapping[str, Any], vms: Iterable[VmRow], *, answers: bool) -> Node:
    """Parse a node's row, adding the cores and memory allocated to those of `vms` that are on it.

    `answers` is whether a node that is not listed as online responded to a direct query.
    """
    state = row.get("status")
    own_vms = [vm for vm in vms if vm.node == row["node"]]
    has_unsized = state == "unknown" and any(vm.kind == "lxc" for vm in own_vms)  # only VMs are queried directly
    return Node(
        name=expect(row["node"], str),
        online=state == "online" or (state == "unknown" and answers),
        cores=int(row.get("maxcpu", 0)),
        cores_used=sum(vm.cores for vm in own_vms),
        memory_mib=int(row.get("maxmem", 0)) >> 20,
        memory_used_mib=max(sum(vm.memory_mib for vm in own_vms), int(row.get("mem", 0)) >> 20 if has_unsized else 0),
        up_s=int(row.get("uptime", 0)),
        degradation={
            ("unknown", True): NodeDegradation.GREY,
            ("unknown", False): NodeDegradation.SILENT,
            ("offline", True): NodeDegradation.CUT,
        }.get((str(state), answers)),
    )


def parse_node_size(row: Mapping[str, Any]) -> dict[str, int]:
    """Parse nodes/NODE/status into the fields of a node's row in cluster/resources."""
    memory, cores = row["memory"], row["cpuinfo"]["cpus"]
    return {
        "maxcpu": int(cores),
        "maxmem": int(memory["total"]),
        "mem": int(memory["used"]),
        "uptime": int(row["uptime"]),
    }


def parse_storage_status(storage: Storage, row: Mapping[str, Any]) -> Storage:
    """Return the storage with the state and free space from nodes/NODE/storage/NAME/status."""
    active = bool(int(row["active"]) and int(row.get("enabled", 1)))
    return replace(storage, active=active, free_mib=int(row["avail"]) >> 20 if active else 0)


def parse_storage(row: Mapping[str, Any]) -> Storage:
    free_bytes = int(row.get("maxdisk", 0)) - int(row.get("disk", 0))
    return Storage(
        name=expect(row["storage"], str),
        node=expect(row["node"], str),
        shared=bool(row.get("shared", 0)),
        active=row.get("status") == "available",
        free_mib=max(0, free_bytes) >> 20,
        content=frozenset(str(row.get("content", "")).split(",")),
        kind=str(row.get("plugintype", "")),
    )


def parse_disk_sample(storage: Storage, row: Mapping[str, Any]) -> DiskSample:
    """Parse one point of a storage's RRD data."""
    name = f"storage {storage.name}" if storage.shared else f"storage {storage.name} on {storage.node}"
    used, total = float(row["used"]), float(row["total"])
    return DiskSample(_parse_timestamp(row["time"]), name, int(used) >> 20, int(total - used) >> 20)


def parse_vm_config(row: Mapping[str, Any]) -> VmConfig:
    created = re.search(r"\bctime=(\d+)", str(row.get("meta", "")))
    config = VmConfig(
        name=str(row.get("name") or ""),
        description=str(row.get("description") or ""),
        digest=expect(row["digest"], str),
        tags=parse_tags(str(row.get("tags") or "")),
        lock=expect(row.get("lock") or "", str),
        protection=bool(int(row.get("protection", 0))),
        created_at=float(created[1]) if created and is_timestamp(float(created[1])) else 0.0,
        options={name: str(value) for name, value in row.items()},
    )
    _ = config.memory_mib, config.cores  # a size that is not a number must fail here, where the call is known
    return config


def parse_upid(upid: str) -> dict[str, Any]:
    """Parse a UPID into a task list row. Raise StepFailed if it is invalid."""
    match = re.fullmatch(r"UPID:([^:]+):[0-9A-F]{8}:[0-9A-F]{8,9}:([0-9A-F]{8}):([^:]+):([^:]*):([^:]+):", upid, re.I)
    if not match:
        raise StepFailed("task", f"{upid!r} is not a Proxmox task.")
    node, started, kind, vmid, user = match.groups()
    return {"upid": upid, "node": node, "starttime": int(started, 16), "type": kind, "id": vmid, "user": user}


def parse_task(row: Mapping[str, Any]) -> Task:
    """Parse a task list row. The status OK or WARNINGS means success; any other status is the error message."""
    ended, status = row.get("endtime"), str(row.get("status", ""))
    vmid, token = str(row.get("id", "")), row.get("tokenid")
    succeeded = ended is None or status == "OK" or re.fullmatch(r"WARNINGS: \d+", status)
    return Task(
        upid=expect(row["upid"], str),
        node=expect(row["node"], str),
        kind=expect(row["type"], str),
        vmid=int(vmid) if vmid.isdigit() else None,
        user=f"{row['user']}!{token}" if token else expect(row["user"], str),
        started_at=_parse_timestamp(row["starttime"]),
        ended_at=None if ended is None else _parse_timestamp(ended),
        error="" if succeeded else status or "unexpected status",
    )
