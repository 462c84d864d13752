"""The VM config files, as in the cluster filesystem (pmxcfs): one per VMID, owned by one node."""

import hashlib
import json
import threading
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from thems_jobs.lab.api.errors import make_not_found_error, make_server_error
from thems_jobs.lab.api.files import read_json, write_json

Values = dict[str, Any]


@dataclass(frozen=True)
class Vm:
    """A VM's config (immutable). `pending` changes apply at the next cold start."""

    vmid: int
    node: str
    values: Values
    pending: Values = field(default_factory=dict)
    pending_delete: tuple[str, ...] = ()

    @property
    def digest(self) -> str:
        """SHA1 of the config, pending changes included."""
        content = json.dumps([self.values, self.pending, self.pending_delete], sort_keys=True)
        return hashlib.sha1(content.encode(), usedforsecurity=False).hexdigest()

    @property
    def merged(self) -> Values:
        """The values as they will be after the next cold start."""
        kept = {key: value for key, value in self.values.items() if key not in self.pending_delete}
        return {**kept, **self.pending}

    @property
    def is_template(self) -> bool:
        """Whether the VM is a template."""
        return bool(self.values.get("template"))

    @property
    def uncached_fields(self) -> Values:
        """The fields that lists show without waiting for pvestatd: lock and tags."""
        return {key: self.values[key] for key in ("lock", "tags") if key in self.values}

    def apply_pending(self) -> "Vm":
        """Return the config with its pending changes applied."""
        return replace(self, values=self.merged, pending={}, pending_delete=())

    def check_lock(self) -> None:
        """Raise the 500 `VM is locked (...)` if the config has a lock."""
        if lock := self.values.get("lock"):
            raise make_server_error(f"VM is locked ({lock})")


class Configs:
    """All VMs of the cluster. Changes are written to disk before they become visible."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._lock = threading.RLock()
        self._vms: dict[int, Vm] = {}
        for path in directory.glob("*/*.json"):
            content = read_json(path, {})
            vm = Vm(
                int(path.stem),
                path.parent.name,
                content["values"],
                content["pending"],
                tuple(content["pending_delete"]),
            )
            self._vms[vm.vmid] = vm

    def list_all(self) -> list[Vm]:
        """Return all VMs, sorted by VMID."""
        with self._lock:
            return [self._vms[vmid] for vmid in sorted(self._vms)]

    def find(self, vmid: int) -> Vm | None:
        """Return the VM, regardless of its node, or None."""
        return self._vms.get(vmid)

    def get(self, vmid: int, node: str) -> Vm:
        """Return the VM. Raise a 500 if it is not on that node."""
        vm = self._vms.get(vmid)
        if vm is None or vm.node != node:
            raise make_not_found_error(vmid, node)
        return vm

    def create(self, vmid: int, node: str, values: Values) -> Vm:
        """Create a config file. Raise a 500, as pmxcfs does, if the VMID exists on any node."""
        with self._lock:
            if vmid in self._vms:
                path = f"/etc/pve/nodes/{node}/qemu-server/{vmid}.conf"
                raise make_server_error(f"close (rename) atomic file '{path}' failed: File exists")
            return self.save(Vm(vmid, node, values))

    def save(self, vm: Vm) -> Vm:
        """Write the VM's config file on `vm.node`, and remove it from the previous node."""
        with self._lock:
            old = self._vms.get(vm.vmid)
            content = {"values": vm.values, "pending": vm.pending, "pending_delete": vm.pending_delete}
            write_json(self._path(vm), content)
            if old and old.node != vm.node:
                self._path(old).unlink()
            self._vms[vm.vmid] = vm
            return vm

    def change(self, vm: Vm, **values: Any) -> Vm:
        """Write single values; None removes one. The caller must hold the VM's lock."""
        changed = {key: value for key, value in {**vm.values, **values}.items() if value is not None}
        return self.save(replace(vm, values=changed))

    def remove(self, vmid: int) -> None:
        """Remove the VM's config file."""
        with self._lock:
            vm = self._vms.pop(vmid, None)
            if vm:
                self._path(vm).unlink(missing_ok=True)

    def _path(self, vm: Vm) -> Path:
        return self._directory / vm.node / f"{vm.vmid}.json"
