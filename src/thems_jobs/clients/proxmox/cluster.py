"""One Proxmox cluster: all reads and changes, each in a single request where Proxmox allows that."""

import re
import threading
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from tenacity import Retrying, retry_if_exception_type, stop_after_attempt, wait_random_exponential

from thems_jobs.clients.proxmox import responses
from thems_jobs.clients.proxmox.connection import Connection
from thems_jobs.clients.proxmox.responses import Resources, Task, Token, VmConfig
from thems_jobs.core import record as records
from thems_jobs.core.facts import Storage, TemplateImage
from thems_jobs.core.machines.disk_usage import DiskSample
from thems_jobs.core.record import Record
from thems_jobs.core.schema.platform import ProxmoxConfig as Settings
from thems_jobs.errors import Refused, StepFailed, Transient, Unreachable, expect, parsing_response

SYSTEM = "Proxmox API"

# Rounds of compare-and-swap. In each, one of several writers wins; none does while Proxmox backs up the record, which
# takes seconds because it has no disk.
RECORD_ATTEMPTS = 8
RECORD_PAUSE = wait_random_exponential(multiplier=0.3, max=5)
NODE_S = 3.0  # for a node to say which VMs it has, which takes milliseconds
UNREACHABLE_CACHE_S = 30.0  # before a node that did not is asked again

_GONE = re.compile(r"Configuration file '[^']*' does not exist|unable to find configuration file for VM")
_NO_AGENT = re.compile(r"guest agent|VM \d+ is not running")
_NO_FILE = re.compile(r"No such file or directory")


@contextmanager
def _ignoring(*messages: re.Pattern[str]) -> Iterator[None]:
    """Leave the block without an error if Proxmox fails with one of these messages."""
    try:
        yield
    except StepFailed as error:
        if not any(message.search(error.detail) for message in messages):
            raise


class Proxmox:
    """One cluster, with its endpoints and one API token. All methods are thread-safe.

    A response of an unexpected shape raises an error with the reference unexpected-response.
    """

    def __init__(self, settings: Settings, platform: str, base: Path, timeout_s: float) -> None:
        """`platform` is the name whose record we use, `base` the folder that relative paths start from.

        Raise UsageError if token or CA file cannot be used.
        """
        self._settings = settings
        self._platform = platform
        self._connection = Connection(settings, base, timeout_s)
        self._write = self._connection.write
        self._record_lock = threading.Lock()
        self._record_node, self._record_home_online = "", True
        self._silent_at = dict[str, float]()  # by node: when it did not answer

    @property
    def request_count(self) -> int:
        """How many requests have been sent so far."""
        return self._connection.requests

    # Reading

    @contextmanager
    def _reading(self, path: str, /, **parameters: object) -> Iterator[Any]:
        """Send a GET request and yield its data. If the block cannot parse that, raise Unreachable."""
        data = self._connection.read(path, **parameters)
        with parsing_response(SYSTEM, f"GET {path}"):
            yield data

    def fetch_version(self) -> str:
        """Return the version of Proxmox VE, for example 9.1.3."""
        with self._reading("version") as row:
            return expect(row["version"], str)

    def fetch_permissions(self, path: str, who: str = "") -> frozenset[str]:
        """Given an access control path such as /pool/shop, return the privileges there of the token, or of its user."""
        with self._reading("access/permissions", path=path, **({"userid": who} if who else {})) as by_path:
            return frozenset(expect(by_path.get(path, {}), dict))

    def fetch_token(self) -> Token | None:
        """Return what the cluster says about our token, or None if the token may not see that."""
        with self._reading("access/users", full=1) as rows:
            return responses.find_token(expect(rows, list), self._settings.token_id)

    def list_pools(self) -> frozenset[str]:
        """Return the pools the token may see."""
        with self._reading("pools") as rows:
            return frozenset(expect(row["poolid"], str) for row in expect(rows, list))

    def list_bridges(self, node: str, *, vnets: bool) -> frozenset[str]:
        """Given a node, return the names of its bridges, and with `vnets` also those of the SDN's vnets there."""
        with self._reading(f"nodes/{node}/network", type="any_bridge" if vnets else "any_local_bridge") as rows:
            return frozenset(expect(row["iface"], str) for row in expect(rows, list))

    def find_restricted_tags(self, wanted: Collection[str]) -> frozenset[str]:
        """Given tags, return those that only the cluster's administrators may set."""
        with self._reading("cluster/options") as options:
            return responses.find_restricted_tags(options, wanted)

    def is_quorate(self) -> bool:
        """True if the cluster has quorum; a single node without a cluster always does."""
        with self._reading("cluster/status") as rows:
            return all(int(row["quorate"]) for row in expect(rows, list) if expect(row["type"], str) == "cluster")

    def fetch_ha_state(self, vmid: int) -> str:
        """Return the state in which high availability keeps a VM, such as stopped, or "" if it does not manage it."""
        with self._reading("cluster/ha/resources") as rows:
            states = {row["sid"]: expect(row.get("state", "started"), str) for row in expect(rows, list)}
        return states.get(f"vm:{vmid}", "")

    def fetch_resources(self, cut: Collection[str] = ()) -> Resources:
        """Return every VM, node and storage that the token may see, in one request.

        Proxmox forgets what is on a node that has sent no statistics for five minutes, though everything there may run.
        Such a node is asked itself, and so are those that may only have been `cut` off from the others.
        """
        with self._reading("cluster/resources") as rows:
            return self._parse_resources(expect(rows, list), cut)

    def _parse_resources(self, rows: list[Any], cut: Collection[str]) -> Resources:
        nodes = {row["node"]: row.get("status") for row in rows if expect(row["type"], str) == "node"}
        doubtful = [node for node, state in nodes.items() if state == "unknown" or (state == "offline" and node in cut)]
        told = {node: own for node in doubtful if (own := self._vms_on(node)) is not None}
        rows = [{**row, **told.get(row.get("node"), {}).get(row.get("vmid"), {})} for row in rows]
        vms = tuple(responses.parse_vm_row(row) for row in rows if row["type"] in ("qemu", "lxc"))
        record = [vm for vm in vms if vm.vmid == self._settings.record_vmid and vm.pool == self._settings.pool]
        self._record_node = record[0].node if record else ""
        counted = [vm for vm in vms if not vm.template and vm.vmid != self._settings.record_vmid]
        seen = {
            r["node"]: responses.parse_node(r, counted, answers=r["node"] in told) for r in rows if r["type"] == "node"
        }
        self._record_home_online = self._record_node in seen and seen[self._record_node].online
        return Resources(vms, seen, tuple(responses.parse_storage(row) for row in rows if row["type"] == "storage"))

    def fetch_storage_history(self, storage: Storage) -> tuple[DiskSample, ...]:
        """Return how full a storage was in the last weeks, as its node noted it. The storage itself is not asked."""
        with self._reading(f"nodes/{storage.node}/storage/{storage.name}/rrddata", timeframe="month") as rows:
            measured = [row for row in expect(rows, list) if row.get("total") and row.get("used") is not None]
            return tuple(responses.parse_disk_sample(storage, row) for row in measured)

    def is_node_reachable(self, node: str) -> bool:
        """Given a node, return whether its own API answers. The cluster may say that it is online although it hangs."""
        return self._vms_on(node) is not None

    def _vms_on(self, node: str) -> Mapping[int, Mapping[str, Any]] | None:
        """Given a node, return its VMs by id, as it sees them itself, or None if it does not answer soon.

        Never ask it for its storages like this: if one hangs, each such request would block one of its few workers.
        """
        if self._is_unreachable(node):
            return None
        path = f"nodes/{node}/qemu"
        rows = self._connection.try_read(path, NODE_S)
        if rows is None:
            self._silent_at[node] = time.monotonic()
            return None
        with parsing_response(SYSTEM, f"GET {path}"):
            return {int(row["vmid"]): row for row in expect(rows, list)}

    def _is_unreachable(self, node: str) -> bool:
        """True if a node did not answer when it was asked a moment ago."""
        return time.monotonic() - self._silent_at.get(node, float("-inf")) < UNREACHABLE_CACHE_S

    def list_tasks(self) -> tuple[Task, ...]:
        """Return the latest tasks, about 25 per node, in one request."""
        with self._reading("cluster/tasks") as rows:
            return tuple(responses.parse_task(row) for row in expect(rows, list))

    def is_cloning(self) -> bool:
        """True if any clone is under way. The task does not say which VM it is creating."""
        return any(task.kind == "qmclone" and task.ended_at is None for task in self.list_tasks())

    def fetch_task(self, upid: str) -> Task:
        """Given a UPID, return its task. If its node has forgotten the task, it counts as failed."""
        row = responses.parse_upid(upid)
        try:
            status = self._task_status(row["node"], upid)
            if (
                status.get("exitstatus") == "unexpected status"
            ):  # also seen for an instant at the end of a successful task
                time.sleep(1)
                status = self._task_status(row["node"], upid)
        except StepFailed as error:
            if "no such task" not in error.detail:
                raise
            status = {"status": "stopped", "exitstatus": "its node has no record of this task any more"}
        if status["status"] == "running":
            return responses.parse_task(row)
        # The answer does not say when it ended, but we ask about the time it does.
        return responses.parse_task(
            {**row, "endtime": time.time(), "status": status.get("exitstatus", "unexpected status")}
        )

    def _task_status(self, node: str, upid: str) -> Mapping[str, Any]:
        with self._reading(f"nodes/{node}/tasks/{upid}/status") as row:
            expect(row["status"], str)
            return dict(row)

    def fetch_config(self, node: str, vmid: int) -> VmConfig | None:
        """Given a VM's node and id, return its configuration with pending changes, or None if it is not there."""
        with _ignoring(_GONE), self._reading(f"nodes/{node}/qemu/{vmid}/config") as row:
            return responses.parse_vm_config(row)
        return None

    def is_running(self, node: str, vmid: int) -> bool:
        """Given a VM's node and id, return whether it is running; False if it does not exist."""
        with _ignoring(_GONE), self._reading(f"nodes/{node}/qemu/{vmid}/status/current") as row:
            return expect(row["status"], str) == "running"
        return False

    def read_guest_file(self, node: str, vmid: int, path: str) -> str | None:
        """Given a path in a VM, return the file's text, or None if there is no running agent or no such file."""
        with (
            _ignoring(_NO_AGENT, _NO_FILE, _GONE),
            self._reading(f"nodes/{node}/qemu/{vmid}/agent/file-read", file=path) as row,
        ):
            return expect(row["content"], str)
        return None

    def has_volume(self, node: str, volume: str) -> bool:
        """Given a volume such as local:import/debian.qcow2, return whether the node has access to it."""
        storage = volume.partition(":")[0]
        with self._reading(f"nodes/{node}/storage/{storage}/content") as rows:
            return any(row["volid"] == volume for row in expect(rows, list))

    # The record

    def read_record(self) -> tuple[Record, str]:
        """Return the platform's record and its digest. Raise Refused if it does not exist or is not ours."""
        config = self._record_vm()
        try:
            return records.read(config.description, self._platform), config.digest
        except ValueError as error:
            raise self._unreadable(f"{error}.") from error

    def change_record(self, change: Callable[[Record], Record]) -> Record:
        """Given a function that changes the record, apply it by compare-and-swap; return the record that was written.

        If somebody else was quicker, `change` is called again with the newest record. Nothing is written if it raises
        or changes nothing. Raise Transient if others were quicker RECORD_ATTEMPTS times.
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
        old, digest = self.read_record()
        new = change(old)
        try:
            text = records.write(new, self._platform)
        except ValueError as error:
            raise Refused(
                "record-full", f"record VM {self._settings.record_vmid}", f"{error}.", "See: thems-jobs status."
            ) from error
        if text != records.write(old, self._platform):
            self.configure(self._record_node, self._settings.record_vmid, digest, {"description": text})
        return new

    def _record_vm(self) -> VmConfig:
        """Return the VM that holds the record. Raise Refused if there is none, or it is not this platform's."""
        vmid, config = self._settings.record_vmid, None
        if self._is_unreachable(self._record_node):
            raise self._unreadable(f"its node {self._record_node} does not answer.")
        if self._record_node and self._record_home_online:  # to ask a dead node costs half a minute
            with suppress(Unreachable):  # it may have died, and the VM may be on another one by now
                config = self.fetch_config(self._record_node, vmid)
        if config is None:  # not looked up yet, or moved
            nodes = self.fetch_resources().nodes
            home = nodes.get(self._record_node)
            if home and not home.online:
                raise self._unreadable(
                    f"its node {home.name} {home.problem}. If HA looks after the record, it moves within minutes."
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
        """Request a change that Proxmox makes in a task, and return the UPID. Raise EffectFailed if there is none."""
        upid = self._write(method, path, parameters)
        with parsing_response(SYSTEM, f"{method} {path}", StepFailed):
            return expect(upid, str)

    def clone(
        self, template: TemplateImage, *, vmid: int, name: str, pool: str, description: str, target_node: str,
        full: bool = False,
    ) -> str:  # fmt: skip
        """Given a template and the new VM's properties, start a clone, linked or full, and return its UPID.

        Raise EffectFailed with reference vmid-taken if the id is in use; sometimes only the task finds that out.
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
        """Given a node and hardware options, start creating a VM and return the UPID. Raise the same as `clone`."""
        new = {"vmid": vmid, "name": name, "pool": pool, "description": description, **options}
        return self._start_task("POST", f"nodes/{node}/qemu", new)

    def convert_to_template(self, node: str, vmid: int) -> str:
        """Given a VM that is switched off, start converting it to a template and return the UPID."""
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
        """Given a disk such as scsi0, start enlarging it to a size and return the UPID."""
        return self._start_task("PUT", f"nodes/{node}/qemu/{vmid}/resize", {"disk": disk, "size": f"{size_gib}G"})

    def start(self, node: str, vmid: int) -> str:
        """Start a VM and return the UPID; the task fails if the VM is running already."""
        return self._start_task("POST", f"nodes/{node}/qemu/{vmid}/status/start", {})

    def shutdown(self, node: str, vmid: int, timeout_s: float) -> str:
        """Ask a VM to shut down, switch it off after timeout_s, and return the UPID."""
        options = {"timeout": int(timeout_s), "forceStop": True}
        return self._start_task("POST", f"nodes/{node}/qemu/{vmid}/status/shutdown", options)

    def destroy(self, node: str, vmid: int) -> str:
        """Start removing a VM and its own disks and return the UPID, or "" if it no longer exists."""
        options = {"purge": True, "destroy-unreferenced-disks": False}
        try:
            return self._start_task("DELETE", f"nodes/{node}/qemu/{vmid}", options)
        except Refused:  # a VM that is gone has left the pool, and our privileges for it went too
            if self.fetch_config(node, vmid) is None:
                return ""
            raise
        except StepFailed as error:
            if _GONE.search(error.detail):
                return ""
            raise
