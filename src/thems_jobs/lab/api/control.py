"""The control socket, which injects faults, sets latencies and reads counters while the API runs.

Each line is a JSON request, such as `{"do": "clone", "kind": "fail", "times": 2}`, and gets one line in response.
An invalid request gets a response with `error`.
"""

import contextlib
import inspect
import json
import os
import socket
import threading
import time
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path
from typing import Any, Literal, TypeVar, get_args

from thems_jobs.lab.api.cluster import Cluster
from thems_jobs.lab.api.configs import Vm
from thems_jobs.lab.api.dispatch import RequestCounts
from thems_jobs.lab.api.errors import ApiError
from thems_jobs.lab.api.ha import fence_later
from thems_jobs.lab.api.locks import hold
from thems_jobs.lab.api.power import start_after_boot
from thems_jobs.lab.faults import AnswerFault, CloneFault, Lost
from thems_jobs.lab.hypervisor import GuestError

Reply = dict[str, Any]
T = TypeVar("T")


class Control:
    """The commands. Method and parameter names are the protocol, which running labs speak: do not rename them."""

    def __init__(self, cluster: Cluster, counts: RequestCounts, read_certificate: Callable[[], None]) -> None:
        self._cluster = cluster
        self._counts = counts
        self._read_certificate = read_certificate

    def show(self) -> Reply:
        """Return the active faults and the latencies."""
        cluster = self._cluster
        return {
            "latencies": asdict(cluster.latencies),
            "faults": cluster.faults.list_armed(),
            "full_storages": sorted(cluster.volumes.full),
            "refused_tokens": sorted(cluster.access.refused_tokens),
        }

    def clear(self) -> Reply:
        """Clear all faults. Latencies are unchanged."""
        self._cluster.faults.clear()
        self._cluster.volumes.full.clear()
        self._cluster.access.refused_tokens.clear()
        self._cluster.access.free_tags = True
        for vm in self._cluster.configs.list_all():
            if vm.values.get("lock") == "backup":  # only a fault sets it
                self._cluster.configs.change(vm, lock=None)
        return {}

    def latencies(self, **seconds: float) -> Reply:
        """Set fields of settings.Latencies, and return all of them."""
        known = asdict(self._cluster.latencies)
        for name, value in seconds.items():
            if name not in known or not isinstance(value, int | float) or value < 0:
                raise ValueError(f"{name}={value!r}: expected one of {', '.join(known)} and a non-negative number")
            setattr(self._cluster.latencies, name, int(value) if name == "clone_slots_per_storage" else float(value))
        return {"latencies": asdict(self._cluster.latencies)}

    def requests(self, *, reset: bool = False) -> Reply:
        """Return the number of requests per endpoint."""
        counts = self._counts.read(reset=reset)
        return {"total": sum(counts.values()), "requests": counts}

    def clone(
        self,
        kind: Literal["fail", "slow", "hang", "lost"],
        times: int = 1,
        text: str = CloneFault.text,
        seconds: float = 0.0,
    ) -> Reply:
        """Make the next clones fail with `text`, run slowly, hang, or lose their worker. A lost worker leaves a
        partial VM behind, and the storage stays locked for `dead_lock_s`."""
        if kind not in ("fail", "slow", "hang", "lost"):
            raise ValueError(f"kind={kind!r}: expected fail, slow, hang or lost")
        self._cluster.faults.arm_clones(CloneFault(kind, text, seconds), times)
        return {}

    def answer(
        self,
        path: str,
        method: str = ".*",
        status: int = 596,
        text: str = "Broken pipe",
        times: int = 1,
        executed: bool = True,
        delay_s: float = 0.0,
    ) -> Reply:
        """Fail the next requests whose path matches, after they take effect (or before, if `executed` is false).
        Status 0 only delays them."""
        self._cluster.faults.arm_answers(AnswerFault(method, path, status, text, executed, delay_s), times)
        return {}

    def storage(self, storage: str, *, full: bool) -> Reply:
        """Mark a storage as full, or clear that fault."""
        self._cluster.volumes.get_spec(storage)
        _set_membership(self._cluster.volumes.full, storage, full)
        return {}

    def node(self, node: str, *, offline: bool) -> Reply:
        """Power a node off or on. Powering off stops its guests, kills its tasks and makes HA fence it."""
        if self._cluster.settings.find_node(node) is None:
            raise ValueError(f"no node {node!r}")
        returns = not offline and node in self._cluster.faults.offline_nodes
        _set_membership(self._cluster.faults.offline_nodes, node, offline)
        if returns:
            self._cluster.booted_at[node] = time.time()
            start_after_boot(self._cluster, node)
        if offline:
            for task in self._cluster.tasks.list_active():
                if task.node == node:
                    task.stop(died=True)
            for vm in self._cluster.configs.list_all():
                if vm.node == node:
                    self._cluster.guests.power_off(vm.vmid)
            fence_later(self._cluster, node)
        return {}

    def half_node(self, node: str, lost: Lost, *, back: bool = False) -> Reply:
        """Degrade a node while its VMs keep running, or restore it with `back`. See faults.Lost.

        The node's statistics expire immediately, not after the usual five minutes.
        """
        if self._cluster.settings.find_node(node) is None or lost not in get_args(Lost):
            known = ", ".join(spec.name for spec in self._cluster.settings.nodes)
            raise ValueError(f"{lost!r} of {node!r}: expected one of {', '.join(get_args(Lost))}, of {known}")
        _set_membership(self._cluster.faults.half_there.setdefault(node, set()), lost, not back)
        self.forget(node)
        return {}

    def forget(self, node: str) -> Reply:
        """Expire a node's statistics, as happens after five minutes without an update."""
        self._cluster.stats.drop_node(node)
        self._cluster.stats.collect()
        return {}

    def search_domain(self, domain: str) -> Reply:
        """Set the DNS search domain of all nodes. A VM without its own gets a new instance ID at its next start."""
        for settings in self._cluster.dns.values():
            settings["search"] = domain
        return {}

    def agent(self, vm: int | str, *, silent: bool) -> Reply:
        """Make the guest agent of a VM (VMID or name) unresponsive, or restore it."""
        _set_membership(self._cluster.faults.silent_agents, str(vm), silent)
        return {}

    def boot(self, vm: int | str | None = None, *, never: bool = True, times: int = 0) -> Reply:
        """Prevent a VM (VMID or name), or the next `times` VMs that start, from booting."""
        if vm is not None:
            _set_membership(self._cluster.faults.dead_boots, str(vm), never)
        self._cluster.faults.arm_boots(times)
        return {}

    def quorum(self, *, lost: bool) -> Reply:
        """Make the cluster filesystem read-only, or writable again."""
        self._cluster.faults.quorum_lost = lost
        return {}

    def token(self, token: str, *, refused: bool) -> Reply:
        """Refuse a token, or accept it again."""
        _set_membership(self._cluster.access.refused_tokens, token, refused)
        return {}

    def tags(self, *, free: bool) -> Reply:
        """Allow tagging for all users who may configure a VM (`free`), or only for those with Sys.Modify on /."""
        self._cluster.access.free_tags = free
        return {}

    def certificate(self) -> Reply:
        """Reload the certificate and key, for instance after a test has put an expired one there."""
        self._read_certificate()
        return {}

    def lock(self, vm: int | str, lock: str | None) -> Reply:
        """Set a VM's config lock, such as `backup`, or remove it."""
        found = self._vm(vm)
        self._cluster.configs.change(found, lock=lock)
        return {}

    def flock(self, vm: int | str, seconds: float) -> Reply:
        """Hold the lock of a VM's config file for that many seconds."""
        return {"held": hold(self._cluster.lock_vm(self._vm(vm).vmid), seconds)}

    def storage_lock(self, storage: str, seconds: float) -> Reply:
        """Hold a storage's allocation lock for that many seconds."""
        return {"held": hold(self._cluster.lock_storage(storage), seconds)}

    def foreign_vm(
        self,
        vmid: int,
        name: str = "foreign",
        pool: str | None = None,
        node: str | None = None,
        tags: str | None = None,
        description: str | None = None,
    ) -> Reply:
        """Create an unmanaged VM, as an administrator might by hand."""
        values = {"name": name, "cores": 1, "memory": "512", "tags": tags, "description": description}
        given = {key: value for key, value in values.items() if value is not None}
        self._cluster.configs.create(vmid, node or self._cluster.local_node, given)
        if pool:
            with self._cluster.access.edit() as entries:
                entries["pools"].setdefault(pool, {"comment": None, "vms": [], "storage": []})["vms"].append(vmid)
        return {}

    def cut(self, vm: int | str, *, cut: bool) -> Reply:
        """Disconnect a guest from the network, or reconnect it."""
        self._cluster.hypervisor.cut_network(self._vm(vm).vmid, cut)
        return {}

    def freeze(self, vm: int | str, *, frozen: bool) -> Reply:
        """Freeze a guest, or resume it."""
        self._cluster.hypervisor.freeze(self._vm(vm).vmid, frozen)
        return {}

    def kill(self, vm: int | str) -> Reply:
        """Power a guest off hard, as if QEMU had crashed."""
        self._cluster.guests.power_off(self._vm(vm).vmid)
        return {}

    def _vm(self, vm: int | str) -> Vm:
        found = [
            other
            for other in self._cluster.configs.list_all()
            if str(vm) in (str(other.vmid), other.values.get("name"))
        ]
        if len(found) != 1:
            raise ValueError(f"vm={vm!r}: {len(found)} VMs have that id or name")
        return found[0]


def _set_membership(names: set[T], name: T, present: bool) -> None:
    if present:
        names.add(name)
    else:
        names.discard(name)


class ControlSocket:
    """A server for the commands, on a Unix socket that only the lab's owner can use."""

    def __init__(self, path: Path, control: Control) -> None:
        self._path = path
        self._commands: dict[str, Callable[..., Reply]] = {
            name.replace("_", "-"): method
            for name, method in inspect.getmembers(control, inspect.ismethod)
            if not name.startswith("_")
        }
        path.unlink(missing_ok=True)
        self._socket = socket.socket(socket.AF_UNIX)
        before = os.umask(0o077)
        try:
            self._socket.bind(str(path))
        finally:
            os.umask(before)
        self._socket.listen()
        self._thread = threading.Thread(target=self._accept, name="control", daemon=True)

    def start(self) -> None:
        """Start serving in a background thread."""
        self._thread.start()

    def close(self) -> None:
        """Stop serving and remove the socket."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        self._socket.close()
        self._path.unlink(missing_ok=True)

    def _accept(self) -> None:
        while True:
            try:
                connection, _ = self._socket.accept()
            except OSError:
                return
            threading.Thread(target=self._serve, args=(connection,), daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        with connection, connection.makefile("rw") as lines, contextlib.suppress(OSError):
            for line in lines:
                lines.write(json.dumps(self._reply(line)) + "\n")
                lines.flush()

    def _reply(self, line: str) -> Reply:
        try:
            command = json.loads(line)
            name = command.pop("do")
            known = ", ".join(sorted(self._commands))
            return (
                self._commands[name](**command) if name in self._commands else {"error": f"do: expected one of {known}"}
            )
        except (ValueError, KeyError, TypeError, AttributeError, OSError, ApiError, GuestError) as error:
            return {"error": f"{type(error).__name__}: {error}"}
