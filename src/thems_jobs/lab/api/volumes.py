"""Volumes on storages: names, sizes, usage, and the directory that holds each for the hypervisor."""

import re
import threading
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from thems_jobs.lab.api.errors import make_server_error
from thems_jobs.lab.api.files import read_json, write_json
from thems_jobs.lab.api.settings import GIB, MIB, Settings, StorageSpec

BASE_USE = GIB  # space used on an empty storage
LINKED_USE = 256 * MIB  # initial space used by a linked clone
UNITS = {"": 1, "K": 1024, "M": MIB, "G": GIB, "T": 1024 * GIB}


@dataclass(frozen=True)
class Volume:
    """One disk of one VM."""

    volid: str
    vmid: int
    node: str | None  # None on a shared storage
    size: int
    used: int
    made_at: int
    directory: str | None  # below the disks' directory; None for a cloud-init drive
    blank: bool  # never written to, so not bootable
    parent: str | None = None  # the base a linked clone needs

    @property
    def storage(self) -> str:
        """The storage's name."""
        return self.volid.partition(":")[0]

    @property
    def name(self) -> str:
        """The last part of the volume id."""
        return re.split("[:/]", self.volid)[-1]

    @property
    def format(self) -> str:
        """The image format, from the file name's suffix. A logical volume has none."""
        return self.name.partition(".")[2] or "raw"

    @property
    def is_cloudinit(self) -> bool:
        """Whether this is a cloud-init drive."""
        return "cloudinit" in self.name


class Volumes:
    """All volumes of the cluster. `full` names the storages that an injected fault marks as full."""

    def __init__(self, state_dir: Path, settings: Settings) -> None:
        self._file = state_dir / "volumes.json"
        self._disks = state_dir / "disks"
        self._settings = settings
        self._lock = threading.RLock()
        self._volumes = {entry["volid"]: Volume(**entry) for entry in read_json(self._file, [])}
        self.full: set[str] = set()

    def get_spec(self, name: str) -> StorageSpec:
        """Return the storage. Raise 500 if there is none."""
        spec = self._settings.find_storage(name)
        if spec is None:
            raise make_server_error(f"storage '{name}' does not exist")
        return spec

    def list_all(self) -> list[Volume]:
        """Return all volumes."""
        with self._lock:
            return list(self._volumes.values())

    def find(self, volid: str, node: str) -> Volume | None:
        """Return the volume as that node sees it."""
        volume = self._volumes.get(volid)
        return volume if volume and volume.node in (None, node) else None

    def get(self, volid: str, node: str) -> Volume:
        """Return the volume. Raise 500 if the node does not have it."""
        volume = self.find(volid, node)
        if volume is None:
            raise make_server_error(f"volume '{volid}' does not exist")
        return volume

    def list_on_storage(self, storage: str, node: str) -> list[Volume]:
        """Return the volumes of a storage as that node sees it."""
        return [v for v in self.list_all() if v.storage == storage and v.node in (None, node)]

    def count_used_bytes(self, storage: str, node: str) -> int:
        """Return the bytes in use."""
        spec = self.get_spec(storage)
        if storage in self.full:
            return spec.size_gib * GIB
        return min(spec.size_gib * GIB, BASE_USE + sum(v.used for v in self.list_on_storage(storage, node)))

    def allocate(
        self,
        storage: str,
        node: str,
        vmid: int,
        *,
        size: int,
        suffix: str,
        blank: bool = True,
        base: Volume | None = None,
        cloudinit: bool = False,
    ) -> Volume:
        """Register a new volume and its space; with a base, it is a linked clone. Raise 500 if the storage is full."""
        spec = self.get_spec(storage)
        with self._lock:
            kind = "cloudinit" if cloudinit else f"disk-{self._free_number(storage, node, vmid)}"
            name = f"vm-{vmid}-{kind}.{suffix}"
            parent = f"{base.volid.partition(':')[2]}/" if base else ""
            volid = f"{storage}:vm-{vmid}-{kind}" if spec.is_lvm else f"{storage}:{parent}{vmid}/{name}"
            if volid in self._volumes:
                raise make_server_error(f"disk image '/mnt/pve/{storage}/images/{vmid}/{name}' already exists")
            used = 4 * MIB if cloudinit else LINKED_USE if base else size
            if self.count_used_bytes(storage, node) + used > spec.size_gib * GIB:
                path = f"/mnt/pve/{storage}/images/{vmid}/{name}"
                raise make_server_error(f"unable to create image: qemu-img: {path}: No space left on device")
            where = storage if spec.shared else f"{storage}@{node}"
            now = time.time()
            directory = None if cloudinit else f"{where}/{vmid}/{int(now * 1e6):x}"
            owner = None if spec.shared else node
            parent_id = base.volid if base and not spec.is_lvm else None  # a thin snapshot outlives its origin
            volume = Volume(volid, vmid, owner, size, used, int(now), directory, blank, parent_id)
            self._save({**self._volumes, volid: volume})
            return volume

    def free(self, volid: str, delete: Callable[[Path], None]) -> None:
        """Remove a volume and its directory. Raise 500 if linked clones still need it."""
        with self._lock:
            volume = self._volumes.get(volid)
            if volume is None:
                return
            if any(other.parent == volid for other in self._volumes.values()):
                raise make_server_error(f"base volume '{volid}' is still in use by linked cloned")
        if path := self.get_path(volume):
            delete(path)
        with self._lock:
            self._save({key: other for key, other in self._volumes.items() if key != volid})

    def convert_to_base(self, volid: str) -> str:
        """Rename vm-N-disk-M to base-N-disk-M; return the new volume id. Thick LVM has no base volumes."""
        with self._lock:
            volume = self._volumes[volid]
            if self.get_spec(volume.storage).kind == "lvm":
                return volid
            base = replace(volume, volid=volid.removesuffix(volume.name) + volume.name.replace("vm-", "base-", 1))
            self._save(
                {
                    base.volid if key == volid else key: base if key == volid else other
                    for key, other in self._volumes.items()
                }
            )
            return base.volid

    def change(self, volid: str, **values: object) -> None:
        """Change fields of a volume, such as its size or node."""
        with self._lock:
            self._save({**self._volumes, volid: replace(self._volumes[volid], **values)})  # type: ignore[arg-type]

    def get_path(self, volume: Volume) -> Path | None:
        """Return the directory for the hypervisor, or None for a volume that has none."""
        return self._disks / volume.directory if volume.directory else None

    def _free_number(self, storage: str, node: str, vmid: int) -> int:
        names = {v.name.partition(".")[0] for v in self.list_on_storage(storage, node)}
        number = 0
        while {f"vm-{vmid}-disk-{number}", f"base-{vmid}-disk-{number}"} & names:
            number += 1
        return number

    def _save(self, volumes: dict[str, Volume]) -> None:
        write_json(self._file, [asdict(volume) for volume in volumes.values()])
        self._volumes = volumes


def parse_size(text: str) -> int:
    """Convert a size such as `10G` to bytes."""
    match = re.fullmatch(r"(\d+(?:\.\d+)?)([KMGT]?)", text)
    if match is None:
        raise make_server_error(f"unable to parse size '{text}'")
    return int(float(match[1]) * UNITS[match[2]])


def format_size(size: int) -> str:
    """Format bytes as Proxmox does, for example as `10G`."""
    for unit in ("T", "G", "M", "K"):
        if size % UNITS[unit] == 0:
            return f"{size // UNITS[unit]}{unit}"
    return str(size)
