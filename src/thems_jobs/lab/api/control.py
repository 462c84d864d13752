"""The control socket: faults, latencies and counters, changed from outside while the API runs.

One JSON object per line in, one out. `{"do": "clone", "kind": "fail", "times": 2, "text": "..."}` and so on;
the functions below are the commands, their keyword arguments the keys. A mistake is answered with `error`.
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
    """The commands."""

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
        """End all faults; latencies stay."""
        self._cluster.faults.clear()
        self._cluster.volumes.full.clear()
        self._cluster.access.refused_tokens.clear()
        self._cluster.access.free_tags = True
        return {}

    def latencies(self, **seconds: float) -> Reply:
        """Change any of the latencies (api/settings.py has them); return all."""
        known = asdict(self._cluster.latencies)
        for name, value in seconds.items():
            if name not in known or not isinstance(value, int | float) or value < 0:
                raise ValueError(f"{name}={value!r}: expected one of {', '.join(known)} and a number from 0 up")
            setattr(self._cluster.latencies, name, int(value) if name == "clone_slots_per_storage" else float(value))
        return {"latencies": asdict(self._cluster.latencies)}

    def requests(self, *, reset: bool = False) -> Reply:
        """Return how often each call was made."""
        counts = self._counts.read(reset=reset)
        return {"total": sum(counts.values()), "requests": counts}

    def clone(
        self,
        kind: Literal["fail", "slow", "hang", "lost"],
        times: int = 1,
        text: str = CloneFault.text,
        seconds: float = 0.0,
    ) -> Reply:
        """Let the next clones fail with a text, be slow, hang, or lose their worker: it leaves a half-made VM and, for
        `dead_lock_s`, the storage's lock."""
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
        """Lose the answers to the next requests whose path matches, after (or before) their effect; status 0: only
        delay them."""
        self._cluster.faults.arm_answers(AnswerFault(method, path, status, text, executed, delay_s), times)
        return {}

    def storage(self, storage: str, *, full: bool) -> Reply:
        """Fill a storage, or empty it again."""
        self._cluster.volumes.get_spec(storage)
        _put(self._cluster.volumes.full, storage, full)
        return {}

    def node(self, node: str, *, offline: bool) -> Reply:
        """Cut a node's power, or restore it. Its guests are off until then, its tasks are lost, and HA fences it."""
        if self._cluster.settings.find_node(node) is None:
            raise ValueError(f"no node {node!r}")
        returns = not offline and node in self._cluster.faults.offline_nodes
        _put(self._cluster.faults.offline_nodes, node, offline)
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
        """Let a node lose its statistics, storages, API or cluster while its machines run on, or give that back.

        What the cluster forgets after five minutes without statistics, it forgets at once.
        """
        if self._cluster.settings.find_node(node) is None or lost not in get_args(Lost):
            known = ", ".join(spec.name for spec in self._cluster.settings.nodes)
            raise ValueError(f"{lost!r} of {node!r}: expected one of {', '.join(get_args(Lost))}, of {known}")
        _put(self._cluster.faults.half_there.setdefault(node, set()), lost, not back)
        self.forget(node)
        return {}

    def forget(self, node: str) -> Reply:
        """Let the cluster forget a node's statistics, as after five minutes without any, until there are new ones."""
        self._cluster.stats.drop_node(node)
        self._cluster.stats.collect()
        return {}

    def agent(self, vm: int | str, *, silent: bool) -> Reply:
        """Let the agent of a VM (id or name) never answer, or answer again."""
        _put(self._cluster.faults.silent_agents, str(vm), silent)
        return {}

    def boot(self, vm: int | str | None = None, *, never: bool = True, times: int = 0) -> Reply:
        """Let a VM (id or name), or the next started ones, never boot."""
        if vm is not None:
            _put(self._cluster.faults.dead_boots, str(vm), never)
        self._cluster.faults.arm_boots(times)
        return {}

    def quorum(self, *, lost: bool) -> Reply:
        """Make the cluster's file system read-only, or writable again."""
        self._cluster.faults.quorum_lost = lost
        return {}

    def token(self, token: str, *, refused: bool) -> Reply:
        """Refuse a token, or accept it again."""
        _put(self._cluster.access.refused_tokens, token, refused)
        return {}

    def tags(self, *, free: bool) -> Reply:
        """Let everybody who may configure a VM tag it, or only those who may change the whole cluster."""
        self._cluster.access.free_tags = free
        return {}

    def certificate(self) -> Reply:
        """Reload the certificate and key, for instance after a test has put an expired one there."""
        self._read_certificate()
        return {}

    def lock(self, vm: int | str, lock: str | None) -> Reply:
        """Write or remove the config lock of a VM, such as backup."""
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
        """Create a VM that thems-jobs knows nothing about, as if by hand."""
        values = {"name": name, "cores": 1, "memory": "512", "tags": tags, "description": description}
        given = {key: value for key, value in values.items() if value is not None}
        self._cluster.configs.create(vmid, node or self._cluster.local_node, given)
        if pool:
            with self._cluster.access.edit() as entries:
                entries["pools"].setdefault(pool, {"comment": None, "vms": [], "storage": []})["vms"].append(vmid)
        return {}

    def cut(self, vm: int | str, *, cut: bool) -> Reply:
        """Unplug the network cable of a guest, or plug it in."""
        self._cluster.hypervisor.cut_network(self._vm(vm).vmid, cut)
        return {}

    def freeze(self, vm: int | str, *, frozen: bool) -> Reply:
        """Freeze a guest, or resume it."""
        self._cluster.hypervisor.freeze(self._vm(vm).vmid, frozen)
        return {}

    def kill(self, vm: int | str) -> Reply:
        """Cut a guest's power, as a crash of its QEMU would."""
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


def _put(names: set[T], name: T, present: bool) -> None:
    if present:
        names.add(name)
    else:
        names.discard(name)


class ControlSocket:
    """Answers commands on a unix socket that only root may use."""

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
        """Start answering."""
        self._thread.start()

    def close(self) -> None:
        """Stop answering and remove the socket."""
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
