"""Proxmox VE cluster client. Each read or change is a single request where the API allows it."""

import re
import threading
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from tenacity import Retrying, retry_if_exception_type, stop_after_attempt, wait_random_exponential

from thems_jobs.clients.proxmox import responses
from thems_jobs.clients.proxmox.connection import Connection, connect_with_token
from thems_jobs.clients.proxmox.responses import Resources, Task, Token, VmConfig
from thems_jobs.core import record as records
from thems_jobs.core.facts import Storage, TemplateImage
from thems_jobs.core.machines.disk_usage import DiskSample
from thems_jobs.core.record import Record
from thems_jobs.core.schema.platform import ProxmoxConfig
from thems_jobs.errors import (
    Refused,
    StepFailed,
    Transient,
    Unreachable,
    VmLocked,
    VmNotFound,
    expect,
    parsing_response,
)

SYSTEM = "Proxmox API"

# Compare-and-swap attempts. One concurrent writer wins each round. None wins while Proxmox backs up the record VM,
# which takes seconds because it has no disk.
RECORD_ATTEMPTS = 8
RECORD_PAUSE = wait_random_exponential(multiplier=0.3, max=5)
NODE_S = 3.0  # for a node to list its VMs, which normally takes milliseconds
STORAGE_S = 5.0  # for a node to report one storage
UNREACHABLE_CACHE_S = 30.0  # before an unresponsive node is queried again

_NO_AGENT = re.compile(r"guest agent|VM \d+ is not running")
_NO_FILE = re.compile(r"No such file or directory")


@contextmanager
def _ignoring(*messages: re.Pattern[str]) -> Iterator[None]:
    """Suppress StepFailed if Proxmox's message matches one of the patterns."""
    try:
        yield
    except StepFailed as error:
        if not any(message.search(error.detail) for message in messages):
            raise


class Proxmox:
    """One cluster, with its endpoints and one API token. All methods are thread-safe.

    A response of an unexpected shape raises an error with the reference unexpected-response.
    """

    def __init__(
        self, settings: ProxmoxConfig, platform: str, base: Path, timeout_s: float, connection: Connection | None = None
    ) -> None:
        """`platform` names the record to use. File paths are relative to `base`.

        `connection` replaces the login with the token. Without it, raise UsageError if token or CA file cannot be used.
        """
        self._settings = settings
        self._platform = platform
        self._connection = connection or connect_with_token(settings, base, timeout_s)
        self._write = self._connection.write
        self._record_lock = threading.Lock()
        self._record_node, self._record_home_online = "", True
        self._timed_out_at = dict[str, float]()  # monotonic time of the last timeout, by node
        self._hung_storages = set[tuple[str, str]]()  # node and name

    @property
    def request_count(self) -> int:
        """The number of requests sent so far."""
        return self._connection.requests

    # Reading

    @contextmanager
    def _reading(self, path: str, /, **parameters: object) -> Iterator[Any]:
        """Send a GET request and yield its data. Raise Unreachable if the `with` block cannot parse it."""
        data = self._connection.read(path, **parameters)
        with parsing_response(SYSTEM, f"GET {path}"):
            yield data

    def fetch_version(self) -> str:
        """Return the version of Proxmox VE, for example 9.1.3."""
        with self._reading("version") as row:
            return expect(row["version"], str)

    def fetch_permissions(self, path: str, user: str = "") -> frozenset[str]:
        """Return the privileges on an ACL path such as /pool/shop: the token's, or those of the given user."""
        with self._reading("access/permissions", path=path, **({"userid": user} if user else {})) as by_path:
            return frozenset(expect(by_path.get(path, {}), dict))

    def fetch_token(self) -> Token | None:
        """Return the API token's settings, or None if the token cannot read them."""
        with self._reading("access/users", full=1) as rows:
            return responses.find_token(expect(rows, list), self._settings.token_id)

    def list_pools(self) -> frozenset[str]:
        """Return the pools the token may see."""
        with self._reading("pools") as rows:
            return frozenset(expect(row["poolid"], str) for row in expect(rows, list))

    def list_bridges(self, node: str, *, vnets: bool) -> frozenset[str]:
        """Return the names of a node's bridges; with `vnets`, also its SDN VNets."""
        with self._reading(f"nodes/{node}/network", type="any_bridge" if vnets else "any_local_bridge") as rows:
            return frozenset(expect(row["iface"], str) for row in expect(rows, list))

    def find_restricted_tags(self, wanted: Collection[str]) -> frozenset[str]:
        """Return those of the tags that only cluster administrators may set."""
        with self._reading("cluster/options") as options:
            return responses.find_restricted_tags(options, wanted)

    def is_quorate(self) -> bool:
        """Return whether the cluster has quorum. A standalone node always does."""
        with self._reading("cluster/status") as rows:
            return all(int(row["quorate"]) for row in expect(rows, list) if expect(row["type"], str) == "cluster")

    def fetch_ha_state(self, vmid: int) -> str:
        """Return a VM's requested HA state, such as "stopped", or "" if HA does not manage it."""
        with self._reading("cluster/ha/resources") as rows:
            states = {row["sid"]: expect(row.get("state", "started"), str) for row in expect(rows, list)}
        return states.get(f"vm:{vmid}", "")

    def fetch_backup_jobs(self) -> dict[int, str]:
        """Return {VMID: job ID} for the VMs that a backup job selects by VMID. See pve-manager's API2/Backup.pm."""
        with self._reading("cluster/backup") as rows:
            selected = {expect(row["id"], str): str(row.get("vmid", "")) for row in expect(rows, list)}
        return {int(vmid): job for job, vmids in selected.items() for vmid in re.findall(r"\d+", vmids)}

    def fetch_resources(self, cut: Collection[str] = ()) -> Resources:
        """Return every VM, node and storage that the token may see, in one request.

        After five minutes without statistics from a node, Proxmox drops the details of its VMs, even if they run.
        Such nodes are queried directly, as are offline nodes in `cut`, which may only be partitioned. Their
        storages are not: they are inactive here; see `fetch_storage`.

        Proxmox lists a node with a hung API as online. Once `is_node_reachable` has found one, it is unreachable here
        until it responds again.
        """
        with self._reading("cluster/resources") as rows:
            resources = self._parse_resources(expect(rows, list), cut)
        suspects = [name for name, node in resources.nodes.items() if node.online and name in self._timed_out_at]
        return resources.mark_unreachable(name for name in suspects if not self.is_node_reachable(name))

    def _parse_resources(self, rows: list[Any], cut: Collection[str]) -> Resources:
        nodes = {row["node"]: row.get("status") for row in rows if expect(row["type"], str) == "node"}
        doubtful = [node for node, state in nodes.items() if state == "unknown" or (state == "offline" and node in cut)]
        direct = {node: own for node in doubtful if (own := self._vms_on(node)) is not None}
        rows = [{**row, **direct.get(row.get("node"), {}).get(row.get("vmid"), {})} for row in rows]
        vms = tuple(responses.parse_vm_row(row) for row in rows if row["type"] in ("qemu", "lxc"))
        record = [vm for vm in vms if vm.vmid == self._settings.record_vmid and vm.pool == self._settings.pool]
        self._record_node = record[0].node if record else ""
        counted = [vm for vm in vms if not vm.template and vm.vmid != self._settings.record_vmid]
        sizes = {node: self._fetch_node_size(node) for node in direct if nodes[node] == "unknown"}
        seen = {
            r["node"]: responses.parse_node({**r, **sizes.get(r["node"], {})}, counted, answers=r["node"] in direct)
            for r in rows
            if r["type"] == "node"
        }
        self._record_home_online = self._record_node in seen and seen[self._record_node].online
        return Resources(vms, seen, tuple(responses.parse_storage(row) for row in rows if row["type"] == "storage"))

    def _fetch_node_size(self, node: str) -> Mapping[str, int]:
        """Query a node directly for the fields that its row in cluster/resources lacks; {} if it does not respond."""
        path = f"nodes/{node}/status"
        row = self._connection.try_read(path, NODE_S)
        with parsing_response(SYSTEM, f"GET {path}"):
            return {} if row is None else responses.parse_node_size(row)

    def fetch_storage(self, storage: Storage) -> Storage | None:
        """Return a storage as its node sees it now, or None if the node does not say within STORAGE_S.

        A hung storage blocks one of the node's API workers, so it gets one request, and none after that. The node's
        list of all storages is never used: it waits for each of them.
        """
        key = storage.node, storage.name
        path = f"nodes/{storage.node}/storage/{storage.name}/status"
        row = None if key in self._hung_storages else self._connection.try_read(path, STORAGE_S, once=True)
        if row is None:
            self._hung_storages.add(key)
            return None
        with parsing_response(SYSTEM, f"GET {path}"):
            return responses.parse_storage_status(storage, row)

    def fetch_storage_history(self, storage: Storage) -> tuple[DiskSample, ...]:
        """Return a storage's usage over the last month from the node's RRD data, without accessing the storage."""
        with self._reading(f"nodes/{storage.node}/storage/{storage.name}/rrddata", timeframe="month") as rows:
            measured = [row for row in expect(rows, list) if row.get("total") and row.get("used") is not None]
            return tuple(responses.parse_disk_sample(storage, row) for row in measured)

    def is_node_reachable(self, node: str) -> bool:
        """Return whether a node's own API responds. The cluster may report a hung node as online."""
        return self._vms_on(node) is not None

    def _vms_on(self, node: str) -> Mapping[int, Mapping[str, Any]] | None:
        """Query a node directly for its VMs, by VMID. Return None if it does not respond within NODE_S.

        Never query storages this way: with a hung storage, each request would block one of the node's few API workers.
        """
        if self._is_unreachable(node):
            return None
        path = f"nodes/{node}/qemu"
        rows = self._connection.try_read(path, NODE_S)
        if rows is None:
            self._timed_out_at[node] = time.monotonic()
            return None
        self._timed_out_at.pop(node, None)
        with parsing_response(SYSTEM, f"GET {path}"):
            return {int(row["vmid"]): row for row in expect(rows, list)}

    def _is_unreachable(self, node: str) -> bool:
        """Return whether a direct query to the node timed out recently."""
        return time.monotonic() - self._timed_out_at.get(node, float("-inf")) < UNREACHABLE_CACHE_S

    def list_tasks(self) -> tuple[Task, ...]:
        """Return the latest tasks, about 25 per node, in one request."""
        with self._reading("cluster/tasks") as rows:
            return tuple(responses.parse_task(row) for row in expect(rows, list))

    def is_cloning(self) -> bool:
        """Return whether any clone task is running. The task does not name the VM that it creates."""
        return any(task.kind == "qmclone" and task.ended_at is None for task in self.list_tasks())

    def fetch_task(self, upid: str) -> Task:
        """Return the task with this UPID. A task that its node no longer knows counts as failed."""
        row = responses.parse_upid(upid)
        try:
            status = self._task_status(row["node"], upid)
            if status.get("exitstatus") == "unexpected status":  # also appears briefly as a successful task ends
                time.sleep(1)
                status = self._task_status(row["node"], upid)
        except StepFailed as error:
            if "no such task" not in error.detail:
                raise
            status = {"status": "stopped", "exitstatus": "its node has no record of this task any more"}
        if status["status"] == "running":
            return responses.parse_task(row)
        # The response has no end time. Tasks are polled, so the current time is close enough.
        return responses.parse_task(
            {**row, "endtime": time.time(), "status": status.get("exitstatus", "unexpected status")}
        )

    def _task_status(self, node: str, upid: str) -> Mapping[str, Any]:
        with self._reading(f"nodes/{node}/tasks/{upid}/status") as row:
            expect(row["status"], str)
            return dict(row)

    def fetch_config(self, node: str, vmid: int) -> VmConfig | None:
        """Return a VM's configuration, including pending changes, or None if the VM is not on that node."""
        with suppress(VmNotFound), self._reading(f"nodes/{node}/qemu/{vmid}/config") as row:
            return responses.parse_vm_config(row)
        return None

    def is_running(self, node: str, vmid: int) -> bool:
        """Return whether a VM is running; False if it does not exist."""
        with suppress(VmNotFound), self._reading(f"nodes/{node}/qemu/{vmid}/status/current") as row:
            return expect(row["status"], str) == "running"
        return False

    def fetch_uptime_s(self, node: str, vmid: int) -> int:
        """Return the seconds since a VM was powered on; 0 if it is stopped or does not exist."""
        with suppress(VmNotFound), self._reading(f"nodes/{node}/qemu/{vmid}/status/current") as row:
            return expect(row["uptime"], int)
        return 0

    def read_guest_file(self, node: str, vmid: int, path: str) -> str | None:
        """Read a file through the guest agent. Return None if the agent is not running or the file is missing."""
        with (
            suppress(VmNotFound),
            _ignoring(_NO_AGENT, _NO_FILE),
            self._reading(f"nodes/{node}/qemu/{vmid}/agent/file-read", file=path) as row,
        ):
            return expect(row["content"], str)
        return None

    def has_volume(self, node: str, volume: str) -> bool:
        """Return whether a node can access a volume such as local:import/debian.qcow2."""
        storage = volume.partition(":")[0]
        with self._reading(f"nodes/{node}/storage/{storage}/content") as rows:
            return any(row["volid"] == volume for row in expect(rows, list))

    # The record

    def read_record(self) -> tuple[Record, str]:
        """Return the platform's record and its Proxmox digest. Raise Refused if it is missing or invalid."""
        config = self._record_vm()
        return self._parse_record(config), config.digest

    def _parse_record(self, config: VmConfig) -> Record:
        try:
            return records.read(config.description, self._platform)
        except ValueError as error:
            raise self._unreadable(f"{error}.") from error

    def change_record(self, change: Callable[[Record], Record]) -> Record:
        """Apply `change` to the record by compare-and-swap, and return the new record.

        After a concurrent write, `change` is called again with the latest record. Nothing is written if it raises
        or changes nothing. Raise Transient after RECORD_ATTEMPTS conflicts: VmLocked, if Proxmox has locked the VM.
        """
        rounds = Retrying(
            retry=retry_if_exception_type(Transient),
            stop=stop_after_attempt(RECORD_ATTEMPTS),
            wait=RECORD_PAUSE,
            reraise=True,
        )
        with self._record_lock:
            return rounds(self._swap_record, change)

    def _swap_record(self, change: Callable[[Record], Record]) -> Record:
        config = self._record_vm()
        old = self._parse_record(config)
        new = change(old)
        try:
            text = records.write(new, self._platform, config.description)
        except ValueError as error:
            raise Refused(
                "record-full", f"record VM {self._settings.record_vmid}", f"{error}.", "See: thems-jobs status."
            ) from error
        if text != records.write(old, self._platform, config.description):
            if config.lock:
                raise VmLocked(f"record VM {self._settings.record_vmid}", config.lock)
            self.configure(self._record_node, self._settings.record_vmid, config.digest, {"description": text})
        return new

    def _record_vm(self) -> VmConfig:
        """Return the VM that holds the record. Raise Refused if there is none, or it is not this platform's."""
        vmid, config = self._settings.record_vmid, None
        if self._is_unreachable(self._record_node):
            raise self._unreadable(f"its node {self._record_node} does not respond.")
        if self._record_node and self._record_home_online:  # querying a dead node takes 30 s
            with suppress(Unreachable):  # the node may have failed, and HA may have moved the VM
                config = self.fetch_config(self._record_node, vmid)
        if config is None:  # not looked up yet, or moved
            nodes = self.fetch_resources().nodes
            home = nodes.get(self._record_node)
            if home and not home.online:
                raise self._unreadable(
                    f"its node {home.name} {home.problem}. If HA manages the record VM, it moves within minutes."
                )
            config = self.fetch_config(self._record_node, vmid) if home else None
        if config is None:
            raise self._unreadable(f"there is no such VM in pool {self._settings.pool}.")
        if config.name != (name := f"{self._platform}-record"):
            raise self._unreadable(f"it is named {config.name}, not {name}: it is not the record of this platform.")
        return config

    def _unreadable(self, detail: str) -> Refused:
        remedy = "Run: thems-jobs doctor. It says how to create, repair or move it."
        return Refused("record-unreadable", f"record VM {self._settings.record_vmid}", detail, remedy)

    # Changing

    def _start_task(self, method: str, path: str, parameters: Mapping[str, object]) -> str:
        """Start a Proxmox task and return its UPID. Raise StepFailed if the response has none."""
        upid = self._write(method, path, parameters)
        with parsing_response(SYSTEM, f"{method} {path}", StepFailed):
            return expect(upid, str)

    def clone(
        self, template: TemplateImage, *, vmid: int, name: str, pool: str, description: str, target_node: str,
        full: bool = False,
    ) -> str:  # fmt: skip
        """Start a linked or full clone of a template and return the UPID.

        Raise StepFailed (vmid-taken) if the VMID is in use. Sometimes only the task reports that.
        """
        options: dict[str, object] = {
            "newid": vmid, "name": name, "pool": pool, "description": description, "full": full,
        }  # fmt: skip
        if target_node != template.node:
            options["target"] = target_node
        return self._start_task("POST", f"nodes/{template.node}/qemu/{template.vmid}/clone", options)

    def create(
        self, node: str, vmid: int, *, name: str, pool: str, description: str, options: Mapping[str, str | int]
    ) -> str:
        """Start creating a VM with these hardware options and return the UPID. Raise the same errors as `clone`."""
        new = {"vmid": vmid, "name": name, "pool": pool, "description": description, **options}
        return self._start_task("POST", f"nodes/{node}/qemu", new)

    def convert_to_template(self, node: str, vmid: int) -> str:
        """Start converting a stopped VM to a template and return the UPID."""
        return self._start_task("POST", f"nodes/{node}/qemu/{vmid}/template", {})

    def configure(
        self, node: str, vmid: int, digest: str, options: Mapping[str, str | int], delete: Sequence[str] = ()
    ) -> None:
        """Change options if the configuration still has this digest; otherwise raise Transient."""
        changes: dict[str, object] = {**options, "digest": digest}
        if delete:
            changes["delete"] = ",".join(delete)
        self._write("PUT", f"nodes/{node}/qemu/{vmid}/config", changes)

    def resize(self, node: str, vmid: int, disk: str, size_gib: int) -> str:
        """Start growing a disk such as scsi0 to `size_gib` and return the UPID."""
        return self._start_task("PUT", f"nodes/{node}/qemu/{vmid}/resize", {"disk": disk, "size": f"{size_gib}G"})

    def start(self, node: str, vmid: int) -> str:
        """Start a VM and return the UPID; the task fails if the VM is running already."""
        return self._start_task("POST", f"nodes/{node}/qemu/{vmid}/status/start", {})

    def shutdown(self, node: str, vmid: int, timeout_s: float) -> str:
        """Start a graceful shutdown, with a forced stop after `timeout_s`, and return the UPID."""
        options = {"timeout": int(timeout_s), "forceStop": True}
        return self._start_task("POST", f"nodes/{node}/qemu/{vmid}/status/shutdown", options)

    def destroy(self, node: str, vmid: int) -> str:
        """Start removing a VM and its own disks and return the UPID, or "" if it no longer exists."""
        options = {"purge": True, "destroy-unreferenced-disks": False}
        try:
            return self._start_task("DELETE", f"nodes/{node}/qemu/{vmid}", options)
        except Refused:  # a destroyed VM leaves the pool, so the token loses its privileges on it
            if self.fetch_config(node, vmid) is None:
                return ""
            raise
        except VmNotFound:
            return ""
