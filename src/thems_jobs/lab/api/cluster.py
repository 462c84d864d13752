"""The simulated cluster (state, hypervisor and faults) and the context of an API call."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from thems_jobs.lab.api.access import ROOT, Access
from thems_jobs.lab.api.configs import Configs, Vm
from thems_jobs.lab.api.errors import make_parameter_error, make_permission_error
from thems_jobs.lab.api.files import read_json, write_json
from thems_jobs.lab.api.guests import Guests
from thems_jobs.lab.api.locks import Locks, Slots
from thems_jobs.lab.api.settings import Image, Latencies, Settings
from thems_jobs.lab.api.stats import Stats
from thems_jobs.lab.api.tasks import Task, Tasks
from thems_jobs.lab.api.volumes import Volumes
from thems_jobs.lab.faults import Faults
from thems_jobs.lab.hypervisor import Hypervisor

ROOT_PARAMETERS = ("skiplock", "keepActive", "migratedfrom", "stateuri")


class Cluster:
    """The state that all API calls share."""

    def __init__(
        self, state_dir: Path, hypervisor: Hypervisor, latencies: Latencies, settings: Settings, root_password: Path
    ) -> None:
        state_dir.mkdir(parents=True, exist_ok=True)
        self.settings = settings
        self.latencies = latencies
        self.hypervisor = hypervisor
        self.faults = Faults()
        self.locks = Locks()
        self.clone_slots = Slots()
        self.daemons = {node.name: threading.Semaphore(settings.daemon_workers) for node in settings.nodes}
        self.access = Access(state_dir, root_password)
        self.tasks = Tasks(state_dir / "tasks")
        self.configs = Configs(state_dir / "nodes")
        self.volumes = Volumes(state_dir, settings)
        self.guests = Guests(hypervisor, latencies, self.faults)
        self.stats = Stats(self.configs, self.guests, settings, self.faults)
        self.booted_at = dict.fromkeys((node.name for node in settings.nodes), time.time())
        self.dns = {node.name: {"dns1": settings.dns_server, "search": "example.com"} for node in settings.nodes}
        self._storages_file = state_dir / "storages.json"
        stored = read_json(self._storages_file, {"contents": {}, "downloads": []})
        # The content types, by storage; and the downloaded images, by node and file name.
        self.contents: dict[str, str] = {spec.name: spec.content for spec in settings.storages} | stored["contents"]
        self.downloads = {
            (node, name): Image(settings.downloaded_disk, node=node) for node, name in stored["downloads"]
        }
        self._ha_file = state_dir / "ha.json"
        self.ha: dict[str, dict[str, str]] = read_json(self._ha_file, {})  # by resource id, such as vm:100
        self._backup_file = state_dir / "backup-jobs.json"
        self.backup_jobs: list[dict[str, str]] = read_json(self._backup_file, [])

    def save_storages(self) -> None:
        """Save `contents` and `downloads` after a change."""
        write_json(self._storages_file, {"contents": self.contents, "downloads": list(self.downloads)})

    def save_backup_jobs(self, jobs: list[dict[str, str]]) -> None:
        self.backup_jobs = jobs
        write_json(self._backup_file, jobs)

    def change_ha(self, sid: str, entry: dict[str, str] | None) -> None:
        """Save an HA resource, or remove it if `entry` is None."""
        others = {key: value for key, value in self.ha.items() if key != sid}
        self.ha = {**others, sid: entry} if entry else others
        write_json(self._ha_file, self.ha)

    @property
    def local_node(self) -> str:
        """The node that serves the shared endpoint: the first healthy one, or the first if none is healthy."""
        names = [node.name for node in self.settings.nodes]
        return next((name for name in names if not self.faults.has_lost(name, "api", "cluster")), names[0])

    def list_members(self, node: str) -> set[str]:
        """Return the nodes that `node` can reach on the cluster network, including itself."""
        if self.faults.has_lost(node, "cluster"):
            return {node}
        return {other.name for other in self.settings.nodes if not self.faults.has_lost(other.name, "cluster")}

    def is_quorate(self, node: str) -> bool:
        """Return whether a node may write to the cluster filesystem. All nodes that are not partitioned have quorum."""
        return not self.faults.quorum_lost and not self.faults.has_lost(node, "cluster")

    @contextmanager
    def lock_vm(
        self,
        vmid: int,
        *,
        timeout_s: float | None = None,
        shared: bool = False,
        log: Callable[[str], None] | None = None,
    ) -> Iterator[None]:
        """Hold the lock on a VM's config file. Raise a 500 on timeout."""
        wait_s = self.settings.lock_wait_s if timeout_s is None else timeout_s
        name = f"/var/lock/qemu-server/lock-{vmid}.conf"
        with self.locks.hold(name, wait_s, shared=shared, log=log):
            yield

    @contextmanager
    def lock_storage(self, storage: str) -> Iterator[None]:
        """Hold a storage's allocation lock. Raise a 500 on timeout."""
        if self.volumes.get_spec(storage).shared:
            text: str | None = f"cfs-lock 'storage-{storage}' error: got lock request timeout"
        else:
            text = None
        name = f"/var/lock/pve-manager/pve-storage-{storage}"
        with self.locks.hold(name, self.settings.lock_wait_s, text=text):
            yield


@dataclass
class Call:
    """The context of one request, as passed to its handler."""

    cluster: Cluster
    who: str  # user or token
    params: dict[str, Any]
    at: str  # the node that received the request
    extra: dict[str, Any] = field(default_factory=dict)  # response fields besides `data`
    proxied: bool = False  # the request was forwarded to another node

    @property
    def node(self) -> str:
        """The node in the path; `localhost` means the node that received the request."""
        name: str = self.params["node"]
        return self.at if name == "localhost" else name

    @property
    def vmid(self) -> int:
        """The VMID in the path."""
        vmid: int = self.params["vmid"]
        return vmid

    @property
    def vm(self) -> Vm:
        """The VM in the path. Raises a 500 if it does not exist."""
        return self.cluster.configs.get(self.vmid, self.node)

    def fork(self, kind: str, subject: str | int, work: Callable[[Task], None]) -> str:
        """Start a task of the caller on the call's node and return its UPID."""
        return self.cluster.tasks.fork(self.node, kind, subject, self.who, work)

    def has_privileges(self, path: str, *names: str, any_of: bool = False) -> bool:
        """Return whether the caller has all (or any) of the privileges at that path."""
        granted = self.cluster.access.get_privileges(self.who, path)
        return any(name in granted for name in names) if any_of else all(name in granted for name in names)

    def require(self, path: str, *names: str, any_of: bool = False) -> None:
        """Raise 403 unless the caller has all (or any) of the privileges at that path."""
        if not self.has_privileges(path, *names, any_of=any_of):
            granted = self.cluster.access.get_privileges(self.who, path)
            missing = "|".join(names) if any_of else next(name for name in names if name not in granted)
            raise make_permission_error(f"{path}, {missing}")

    def require_vm(self, vmid: int, pool: str | None, *names: str, any_of: bool = False) -> None:
        """Like require(), but also accept privileges on the VM's current or future pool."""
        if not (pool and self.has_privileges(f"/pool/{pool}", *names, any_of=any_of)):
            self.require(f"/vms/{vmid}", *names, any_of=any_of)

    def check_skiplock(self) -> bool:
        """Return whether to ignore config locks. Raise 400 for options that only root@pam with a password may use."""
        for name in ROOT_PARAMETERS:
            if self.params.get(name) and self.who != ROOT:
                raise make_parameter_error({name: "Only root may use this option."})
        return bool(self.params.get("skiplock"))
