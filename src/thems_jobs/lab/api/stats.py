"""An imitation of pvestatd, which samples VMs and nodes periodically. Lists show these samples, so they lag."""

import threading
import time
from typing import Any

from thems_jobs.lab.api.configs import Configs, Vm
from thems_jobs.lab.api.guests import Guests
from thems_jobs.lab.api.settings import MIB, Settings
from thems_jobs.lab.api.values import count_cores, get_disk_size, get_memory_mib
from thems_jobs.lab.faults import Faults

SYSTEM_MEMORY = 2048 * MIB  # what a node's own system uses
PRESSURES = [f"pressure{of}{share}" for of in ("cpu", "io", "memory") for share in ("full", "some")]


class Stats:
    """The latest status samples of VMs and nodes. A node's samples expire after `forget_s` without an update."""

    def __init__(self, configs: Configs, guests: Guests, settings: Settings, faults: Faults) -> None:
        self._configs = configs
        self._guests = guests
        self._settings = settings
        self._faults = faults
        self._vms: dict[int, dict[str, Any]] = {}
        self._memory: dict[str, int] = {}
        self._sampled_at: dict[str, float] = {}  # by node
        self._lock = threading.Lock()  # held while sampling
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._collect_periodically, name="pvestatd", daemon=True)

    def start(self) -> None:
        """Take the first sample now, and further ones in a background thread."""
        self.collect()
        self._thread.start()

    def close(self) -> None:
        """Stop sampling."""
        self._closed.set()

    def get_vm_stats(self, vm: Vm, at: str) -> dict[str, Any]:
        """Return a VM's fields as known to node `at`: only status `unknown` if it has no valid sample."""
        seen = self.sample_vm(vm) if self._is_own(vm.node, at) else self._vms.get(vm.vmid)
        return {"status": "unknown"} if seen is None or not self.has_node_stats(vm.node, at) else dict(seen)

    def has_node_stats(self, node: str, at: str) -> bool:
        """Return whether node `at` has statistics for `node`."""
        return self._is_own(node, at) or self._has_valid_sample(node)

    def _is_own(self, node: str, at: str) -> bool:
        """Return whether a partitioned node is reporting on itself."""
        return node == at and self._faults.has_lost(node, "cluster") and not self._faults.has_lost(node, "statistics")

    def _has_valid_sample(self, node: str) -> bool:
        return time.monotonic() - self._sampled_at.get(node, float("-inf")) < self._settings.forget_s

    def get_node_memory_used(self, node: str) -> int:
        """Return the bytes in use on a node."""
        return SYSTEM_MEMORY + self._memory.get(node, 0)

    def drop_vm(self, vmid: int) -> None:
        """Drop a destroyed VM from the lists at once; a new VM with its id starts as unknown."""
        self._vms.pop(vmid, None)

    def drop_node(self, node: str) -> None:
        """Expire a node's statistics."""
        with self._lock:
            self._sampled_at.pop(node, None)

    def collect(self) -> None:
        """Sample every node whose pvestatd can report."""
        with self._lock:
            self._collect()

    def _collect(self) -> None:
        vms = self._configs.list_all()
        sending = [
            node.name for node in self._settings.nodes
            if not self._faults.has_lost(node.name, "statistics", "storage", "cluster")
        ]  # fmt: skip
        seen = {vm.vmid: self.sample_vm(vm) for vm in vms if vm.node in sending}
        memory = {node: sum(seen[vm.vmid]["mem"] for vm in vms if vm.node == node) for node in sending}
        self._memory = {**self._memory, **memory}
        old = {vm.vmid: self._vms[vm.vmid] for vm in vms if vm.node not in sending and vm.vmid in self._vms}
        self._vms = {**old, **seen}
        self._sampled_at.update(dict.fromkeys(sending, time.monotonic()))

    def sample_vm(self, vm: Vm) -> dict[str, Any]:
        """Return a VM's current fields."""
        running = self._guests.is_running(vm.vmid)
        return {
            "status": "running" if running else "stopped",
            "name": vm.values.get("name", f"VM {vm.vmid}"),
            "template": int(vm.is_template),
            "maxcpu": count_cores(vm.values),
            "cpu": 0.01 if running else 0,
            "maxmem": get_memory_mib(vm.values) * MIB,
            "mem": self._guests.get_memory_used(vm.vmid),
            "memhost": self._guests.get_memory_used(vm.vmid),
            "maxdisk": get_disk_size(vm.values),
            "disk": 0,
            "uptime": self._guests.get_uptime_s(vm.vmid),
            "netin": 0,
            "netout": 0,
            "diskread": 0,
            "diskwrite": 0,
        }

    def describe_on_node(self, vm: Vm) -> dict[str, Any]:
        """Return a VM's current fields as its own node lists them, which differ from those of the cluster's list."""
        seen = {"vmid": vm.vmid, **self.sample_vm(vm), **vm.uncached_fields}
        seen["cpus"] = seen.pop("maxcpu")
        del seen["diskread"], seen["diskwrite"]
        if not vm.is_template:
            del seen["template"]
        if any(option.startswith("serial") for option in vm.values):
            seen["serial"] = 1
        if seen["status"] == "running":
            seen |= {"pid": 10000 + vm.vmid, **dict.fromkeys(PRESSURES, 0)}
        return seen

    def _collect_periodically(self) -> None:
        while not self._closed.wait(self._settings.stats_period_s):
            self.collect()
