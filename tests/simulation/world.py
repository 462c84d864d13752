"""A model of a Proxmox cluster, its VMs and its load balancers that responds as the real clients do.

test_conformance.py compares its API with the lab's. Tasks, boots and drains happen in virtual time. A `Session` in
front of it injects the faults of one run: lost responses, lock timeouts, kills.
"""

import hashlib
import itertools
import random
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import Any, TypeVar

from tests.simulation.clock import VirtualClock
from tests.simulation.world_databases import Database, Galera, Proxies
from thems_jobs.clients.proxmox import Resources, Task, VmConfig, VmRow
from thems_jobs.core import record as records
from thems_jobs.core.facts import BackendList, BackendServer, Counters, Node, NodeDegradation, Storage, TemplateImage
from thems_jobs.core.record import Record
from thems_jobs.core.roles.database.facts import Backup
from thems_jobs.core.roles.database.galera import SYNCED
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import Refused, StepFailed, Transient, Unreachable, VmLocked, VmNotFound

T = TypeVar("T")
DEAD_LOCK_S = 120.0  # a storage lock outlives a dead worker by this time
LOCK_WAIT_S = 10.0  # other tasks give up waiting for it after this time
HALF_CLONED = " qmclone temporary file"  # a clone's description until it has its first disk
LOCKED = "cfs-lock 'storage-shared' error: got lock request timeout"
LAG_S = 10.0  # maximum staleness of the cluster's VM list
GIB = 1024
CERTIFIED_S, LEFT_S = 825 * 86400.0, 280 * 86400.0  # certificate lifetime; time left when playbooks renew it
NOT_THERE = "Configuration file 'nodes/{node}/qemu-server/{vmid}.conf' does not exist."


@cache
def _address(ipconfig: str) -> str:
    match = re.match(r"ip=([0-9.]+)/", ipconfig)
    return match.group(1) if match else ""


@dataclass
class Vm:
    """One VM and the state of its guest."""

    vmid: int
    name: str
    node: str
    pool: str = ""
    description: str = ""
    tags: tuple[str, ...] = ()
    options: dict[str, str] = field(default_factory=dict)
    template: bool = False
    lock: str = ""
    protection: bool = False
    version: int = 0
    created_at: float = 0.0
    running: bool = False
    kind: str = "qemu"  # or lxc
    changed_at: float = 0.0  # when `running` changed last
    ready_at: float = float("inf")  # when SSH and the guest agent become reachable
    converged: str = ""  # the role it was configured for
    snippets: dict[str, str] = field(default_factory=dict)  # the operator's, by name
    stored_snippets: dict[str, dict[str, str]] = field(default_factory=dict)  # by the roles' digest
    table: dict[str, tuple[str, int]] = field(default_factory=dict)  # backend list: name -> (address, weight)
    leaves: dict[str, float] = field(default_factory=dict)  # by backend: when its last connection closes
    database: Database = field(default_factory=Database)
    password: str = "first"  # the shop's database password, as last configured
    certified_until: float = 0.0  # expiry of its mTLS certificate; 0 if it has none
    offered: str = ""  # the template whose package list it has
    packages: tuple[str, ...] = ()  # the templates that it was upgraded to, oldest first
    releases: tuple[str, ...] = ()  # installed releases; the last one is active
    log_markers: dict[str, float] = field(default_factory=dict)  # log markers, and when each reaches the log server
    diskless: bool = False  # its disk was deleted
    keepalived: str = "BACKUP"  # see clients/keepalived.py; here, nothing cures FAULT
    ha: str = ""  # its state, if it is an HA resource
    ha_request: bool = False  # HA has yet to start or stop it
    backup_job: str = ""  # that selects it by VMID

    @property
    def address(self) -> str:
        return _address(self.options.get("ipconfig0", ""))

    @property
    def can_hold_vip(self) -> bool:
        return self.keepalived == "BACKUP"

    @property
    def digest(self) -> str:
        return f"{self.version:040x}"

    @property
    def key(self) -> str:
        return f"ssh-ed25519 KEY{self.vmid}x{int(self.created_at)}"

    def state(self) -> tuple[object, ...]:
        """Return the properties that only the VM's owner may change."""
        return (self.name, self.node, self.pool, self.description, self.tags, tuple(sorted(self.options.items())),
                self.template, self.lock, self.protection, self.running)  # fmt: skip


@dataclass
class Odds:
    """The probability of each kind of failure in the cluster."""

    clone_fails: float = 0.0
    clone_dies: float = 0.0  # the worker dies, leaving a partial VM and a storage lock for two minutes
    id_race: float = 0.0  # another API client takes the VMID first
    start_fails: float = 0.0
    stop_fails: float = 0.0
    never_boots: float = 0.0
    destroy_fails: float = 0.0
    never_drains: float = 0.0
    copy_slow: float = 0.0  # an SST is slow
    copy_fails: float = 0.0


class World:
    """The true state of the simulated platform. It fails only as `odds` allows."""

    def __init__(self, platform: Platform, clock: VirtualClock, chance: random.Random) -> None:
        self.platform, self.clock, self.chance = platform, clock, chance
        self.odds = Odds()
        self.vms: dict[int, Vm] = {}
        self.tasks: dict[str, Task] = {}
        self.offline: set[str] = set()
        self.has_forgotten_names = False  # of the VMs on offline nodes, as Proxmox has after some minutes
        self.unreadable = set[int]()  # VMIDs whose configuration times out
        self.hidden: set[str] = set()  # IP addresses whose SSH port does not respond to probes
        self.half: dict[str, NodeDegradation] = {}  # degraded nodes; their VMs keep running
        self.memory_mib = dict.fromkeys(platform.proxmox.nodes, 65536)
        self.has_shared_storage = True
        self.storage_locked_until = 0.0
        self.holder = 0  # VMID of the load balancer that holds the VIP
        self.check: Callable[[], None] = lambda: None  # called after every change
        self.before: Callable[[str, Vm], None] = lambda _what, _vm: None  # called before an operation on a VM
        self.galera, self.proxies = Galera(self), Proxies(self)
        self.backups: list[Backup] = []  # complete backups
        self.password = "first"  # in the platform's password file
        self.accepted = {"first"}  # by the database
        self.release = "bookworm"  # of Debian, in templates
        self.lost_versions = list[str]()  # that a rollback of packages reports
        self.is_faulty: Callable[[Vm], bool] = lambda _vm: False  # it passes its health checks, but cannot do its work
        self._numbers = itertools.count(1)

    # State

    def now(self) -> float:
        return self.clock.now()

    def up(self, vm: Vm) -> bool:
        """Return True if the VM is reachable by SSH."""
        return vm.running and vm.node not in self.offline and self.now() >= vm.ready_at

    def at(self, address: str) -> Vm | None:
        """Return the reachable VM with this IP address."""
        return next((vm for vm in self.vms.values() if vm.address == address and self.up(vm)), None)

    def web_serves(self, vm: Vm) -> bool:
        return self.up(vm) and vm.converged == "web"

    def balances(self, vm: Vm) -> bool:
        return self.up(vm) and vm.converged == "balancer"

    def current_holder(self) -> Vm | None:
        """Return the load balancer that holds the VIP, after a failover if necessary."""
        held = self.vms.get(self.holder)
        if held is None or not self.balances(held) or not held.can_hold_vip:
            held = next((vm for vm in self.vms.values() if self.balances(vm) and vm.can_hold_vip), None)
            self.holder = held.vmid if held else 0
        return held

    def served_by(self, balancer: Vm) -> set[str]:
        """Return the load balancer's backends that get traffic and respond."""
        return {
            name
            for name, (address, weight) in balancer.table.items()
            if weight > 0 and (vm := self.at(address.partition(":")[0])) is not None and self.web_serves(vm)
        }

    def visited(self, balancer: Vm, name: str) -> bool:
        """Return True if a backend has or may get connections through this load balancer."""
        _, weight = balancer.table.get(name, ("", 0))
        return weight > 0 or self.now() < balancer.leaves.get(name, 0.0)

    # Changes

    def changed(self) -> None:
        if self.platform.database:
            self.galera.settle()
        self.check()

    def task(self, node: str, kind: str, vmid: int, seconds: float, end: Callable[[], str]) -> str:
        """Start a task and return its UPID. It ends after `seconds` with the error `end` returns ("" for none)."""
        user = self.platform.proxmox.token_id  # by this, a run recognizes the tasks of a killed run
        upid = f"UPID:{node}:{next(self._numbers):08X}:0000AAAA:{int(self.now()):08X}:{kind}:{vmid}:{user}:"
        self.tasks[upid] = Task(upid, node, kind, vmid, user, self.now(), None, "")

        def over() -> None:
            error = end()
            began = self.tasks[upid]
            self.tasks[upid] = Task(upid, node, kind, vmid, began.user, began.started_at, self.now(), error)
            self.changed()

        self.clock.later(seconds, over)
        return upid

    def luck(self, odds: float) -> bool:
        return odds > 0 and self.chance.random() < odds

    def ours(self, node: str, vmid: int, *, to_read: bool = False) -> Vm:
        """Return a VM of the platform's pool. Raise Refused for any other, as privileges are granted on the pool."""
        vm = self.vms.get(vmid)
        path = f"nodes/{node}/qemu/{vmid}"
        if vm is None or vm.pool != self.platform.proxmox.pool:
            raise Refused("privilege-missing", path, f"Permission check failed (/vms/{vmid}).", "Run doctor.")
        if vm.node != node:
            raise VmNotFound(path, NOT_THERE.format(node=node, vmid=vmid))
        if node in self.offline or self.half.get(node) is NodeDegradation.SILENT:
            raise Transient(path, f"no answer from {node}. The change may have been applied anyway.")
        if self.half.get(node) is NodeDegradation.CUT and not to_read:
            raise Transient(path, "cluster not ready - no quorum?")
        return vm

    def power(self, vm: Vm, on: bool) -> None:
        vm.running, vm.changed_at = on, self.now()
        boots = not self.luck(self.odds.never_boots)
        vm.ready_at = self.now() + self.chance.uniform(1, 8) if on and boots else float("inf")
        if not on:
            self.galera.stop(vm)
        elif boots:
            self.clock.later(vm.ready_at - self.now(), lambda: self.galera.boot(vm))
        self.changed()

    def hang(self, vm: Vm) -> None:
        """Make a running VM stop responding to everything, until it is powered off."""
        vm.ready_at = float("inf")
        self.galera.stop(vm)
        self.changed()

    def back_up(self, vm: Vm, seconds: float) -> None:
        """Lock a VM for a Proxmox backup of this duration. It keeps running."""
        self.lock(vm, "backup", seconds)

    def lock(self, vm: Vm, lock: str, seconds: float, target: str = "") -> None:
        """Lock a VM for this duration. After a migration, it is on the node `target`."""

        def unlock() -> None:
            vm.lock, vm.node, vm.version = "", target or vm.node, vm.version + 1

        vm.lock, vm.version = lock, vm.version + 1
        self.clock.later(seconds, unlock)

    def request_ha_state(self, vm: Vm, on: bool) -> str:
        """Return the UPID of a task that ends at once. HA follows after 10 to 20 s, as seen on Proxmox VE 9.2.11."""

        def follow() -> None:
            vm.ha_request = False
            if vm.running != (vm.ha == "started"):
                self.power(vm, not vm.running)

        vm.ha, vm.ha_request = "started" if on else "stopped", True
        self.clock.later(self.chance.uniform(10, 20), follow)
        return self.task(vm.node, "hastart" if on else "hastop", vm.vmid, 0.5, lambda: "")

    def take_id(self, vmid: int) -> None:
        """Create an unmanaged VM with this VMID."""
        self.vms[vmid] = Vm(vmid, f"elsewhere-{vmid}", self.platform.proxmox.nodes[0], "other", created_at=self.now())


class Cluster:
    """The methods of `clients.proxmox.Proxmox`, implemented on the model."""

    def __init__(self, world: World) -> None:
        self.world = world

    def is_node_reachable(self, node: str) -> bool:
        return node not in self.world.offline and self.world.half.get(node) is not NodeDegradation.SILENT

    def _reach(self, node: str) -> None:
        if not self.is_node_reachable(node):
            raise Unreachable("Proxmox API", f"no answer from {node}.")

    def is_quorate(self) -> bool:
        return len(self.world.offline) * 2 < len(self.world.platform.proxmox.nodes)

    def fetch_resources(self, cut: Collection[str] = ()) -> Resources:
        world, half = (
            self.world,
            {name: how for name, how in self.world.half.items() if how is not NodeDegradation.SILENT},
        )
        half = {name: how for name, how in half.items() if how is NodeDegradation.GREY or name in cut}
        away = world.offline | {name for name, how in world.half.items() if how is NodeDegradation.CUT}
        vms = tuple(self._row(vm) for vm in world.vms.values())
        record = world.platform.proxmox.record_vmid
        counted = [vm for vm in world.vms.values() if not vm.template and vm.vmid != record]
        nodes = {
            name: Node(
                name, name not in away, 32,
                sum(int(vm.options.get("cores", 1)) for vm in counted if vm.node == name),
                world.memory_mib[name],
                sum(int(vm.options.get("memory", 512)) for vm in counted if vm.node == name),
                degradation=half.get(name),
            )
            for name in world.platform.proxmox.nodes
        }  # fmt: skip
        active = {name: name not in away and name not in half for name in nodes}
        storages = tuple(Storage("shared", name, world.has_shared_storage, active[name], 1 << 20) for name in nodes)
        return Resources(vms, nodes, storages)

    def _row(self, vm: Vm) -> VmRow:
        late = self.world.now() - vm.changed_at < LAG_S
        status = "running" if vm.running != late else "stopped"
        is_forgotten = self.world.has_forgotten_names and vm.node in self.world.offline
        name = "" if is_forgotten or self.world.now() - vm.created_at < LAG_S / 2 else vm.name
        memory_mib, cores = int(vm.options.get("memory", 512)), int(vm.options.get("cores", 1))
        return VmRow(vm.vmid, name, vm.node, vm.pool, vm.tags, vm.template, status, vm.lock, memory_mib, cores, vm.kind,
                     vm.ha)  # fmt: skip

    def fetch_config(self, node: str, vmid: int) -> VmConfig | None:
        vm = self.world.vms.get(vmid)
        if vm is None or vm.node != node or vm.kind != "qemu":
            return None
        self._reach(node)
        if vmid in self.world.unreadable:
            raise Unreachable("Proxmox API", f"no answer from {node}.")
        options = {
            **vm.options,
            "name": vm.name,
            "template": str(int(vm.template)),
            "protection": str(int(vm.protection)),
        }
        options["description"] = vm.description
        return VmConfig(vm.name, vm.description, vm.digest, vm.tags, vm.lock, vm.protection, vm.created_at, options)

    def is_running(self, node: str, vmid: int) -> bool:
        self._reach(node)
        vm = self.world.vms.get(vmid)
        return vm is not None and vm.node == node and vm.running

    def fetch_uptime_s(self, node: str, vmid: int) -> int:
        return int(self.world.now() - self.world.vms[vmid].changed_at) if self.is_running(node, vmid) else 0

    def read_guest_file(self, node: str, vmid: int, path: str) -> str | None:
        assert path == "/etc/ssh/ssh_host_ed25519_key.pub"
        self._reach(node)
        vm = self.world.ours(node, vmid, to_read=True)
        return f"{vm.key} root@{vm.name}\n" if self.world.up(vm) else None

    def fetch_backup_jobs(self) -> dict[int, str]:
        return {vm.vmid: vm.backup_job for vm in self.world.vms.values() if vm.backup_job}

    def list_tasks(self) -> tuple[Task, ...]:
        return tuple(list(self.world.tasks.values())[-25:])

    def fetch_task(self, upid: str) -> Task:
        return self.world.tasks[upid]

    def clone(
        self, template: TemplateImage, *, vmid: int, name: str, pool: str, description: str, target_node: str,
        full: bool = False,
    ) -> str:  # fmt: skip
        world = self.world
        assert not full, "the simulated storage has linked clones"
        assert world.has_shared_storage or target_node == template.node, "local storage cannot clone to another node"
        source = world.vms.get(template.vmid)
        if source is None or source.node != template.node or template.node in world.offline:
            raise VmNotFound("clone", NOT_THERE.format(node=template.node, vmid=template.vmid))
        if source.lock:  # qemu-server 9.2.6: `clone_vm` checks the source's lock, which vzdump also sets on templates
            raise VmLocked(f"VM {template.vmid}", source.lock)
        if world.luck(world.odds.id_race) and vmid not in world.vms:
            world.take_id(vmid)
        taken = f"unable to create VM {vmid}: config file already exists"
        if vmid in world.vms:
            if world.chance.random() < 0.5:
                raise StepFailed("clone", taken, "The next attempt uses another VMID.", "vmid-taken")
            return world.task(template.node, "qmclone", vmid, 0.2, lambda: taken)
        vm = world.vms[vmid] = Vm(
            vmid, "", template.node, "", HALF_CLONED, lock="clone", created_at=world.now(), changed_at=world.now()
        )
        if world.now() + LOCK_WAIT_S < world.storage_locked_until:
            return world.task(template.node, "qmclone", vmid, LOCK_WAIT_S, lambda: self._clone_failed(vmid, LOCKED))
        seconds = world.chance.uniform(1, 12)
        if world.luck(world.odds.clone_dies):
            world.storage_locked_until = world.now() + seconds + DEAD_LOCK_S
            return world.task(template.node, "qmclone", vmid, seconds, lambda: "unexpected status")
        fails = world.luck(world.odds.clone_fails)

        def unlock() -> None:
            if not fails:
                vm.name, vm.node, vm.description = name, target_node, description
                vm.tags, vm.options, vm.lock, vm.version = source.tags, dict(source.options), "", vm.version + 1

        def end() -> str:
            if fails:
                return self._clone_failed(vmid, "no space left on device")
            vm.pool = pool  # Proxmox does so last, after the lock is gone
            return ""

        world.clock.later(seconds - world.chance.uniform(0, 1), unlock)
        upid = world.task(template.node, "qmclone", vmid, seconds, end)
        world.changed()
        return upid

    def _clone_failed(self, vmid: int, why: str) -> str:
        self.world.vms.pop(vmid, None)
        return f"clone failed: {why}"

    def configure(
        self, node: str, vmid: int, digest: str, options: Mapping[str, str | int], delete: Sequence[str] = ()
    ) -> None:
        vm = self.world.ours(node, vmid)
        if vm.lock:
            raise VmLocked(f"VM {vmid}", vm.lock)
        if digest != vm.digest:
            raise Transient(
                f"VM {vmid}", "detected modified configuration - file changed by other user? checksum mismatch"
            )
        vm.version += 1
        for key in delete:
            vm.options.pop(key, None)
        for key, value in options.items():
            if key == "description":
                vm.description = str(value)
            elif key == "tags":
                vm.tags = tuple(str(value).split(";"))
            elif key == "protection":
                vm.protection = bool(int(value))
            else:
                vm.options[key] = str(value)
        self.world.changed()

    def start(self, node: str, vmid: int) -> str:
        world = self.world
        if (managed := world.ours(node, vmid)).ha:
            return world.request_ha_state(managed, True)

        def end() -> str:
            vm = world.vms.get(vmid)
            if vm is None or vm.node != node:
                return NOT_THERE.format(node=node, vmid=vmid)
            if vm.lock:
                return f"VM is locked ({vm.lock})"
            if vm.running:
                return f"VM {vmid} already running"
            if vm.diskless:
                return f"volume 'shared:vm-{vmid}-disk-0' does not exist"
            if world.luck(world.odds.start_fails):
                return "start failed: QEMU exited with code 1"
            world.power(vm, True)
            return ""

        return world.task(node, "qmstart", vmid, world.chance.uniform(0.2, 4), end)

    def shutdown(self, node: str, vmid: int, timeout_s: float) -> str:
        world, seconds = self.world, self.world.chance.uniform(0.5, min(timeout_s, 8))
        world.before("shutdown", managed := world.ours(node, vmid))
        if managed.ha:
            return world.request_ha_state(managed, False)

        def end() -> str:
            vm = world.vms.get(vmid)
            if vm is None or vm.node != node:
                return NOT_THERE.format(node=node, vmid=vmid)
            if vm.lock:
                return f"VM is locked ({vm.lock})"
            if world.luck(world.odds.stop_fails):
                return "VM quit/powerdown failed - got timeout"
            world.power(vm, False)
            return ""

        return world.task(node, "qmshutdown", vmid, seconds, end)

    def destroy(self, node: str, vmid: int) -> str:
        world = self.world
        if vmid not in world.vms or world.vms[vmid].node != node:
            return ""
        vm = world.ours(node, vmid)
        if vm.protection:
            raise StepFailed(f"VM {vmid}", f"can't remove VM {vmid} - protection mode enabled.")
        if vm.running:
            raise StepFailed(f"VM {vmid}", f"VM {vmid} is running - destroy failed.")

        def end() -> str:
            if world.vms.get(vmid) is not vm:
                return NOT_THERE.format(node=node, vmid=vmid)
            if vm.lock not in ("", "destroyed") or world.luck(world.odds.destroy_fails):
                return f"VM is locked ({vm.lock or 'backup'})"
            world.vms.pop(vmid)
            return ""

        return world.task(node, "qmdestroy", vmid, world.chance.uniform(0.2, 6), end)

    # The record, with the same compare-and-swap

    def read_record(self) -> tuple[Record, str]:
        vm = self.world.vms.get(self.world.platform.proxmox.record_vmid)
        if vm is None:
            raise Refused("record-unreadable", "record VM", "there is no such VM.")
        try:
            return records.read(vm.description, self.world.platform.name), vm.digest
        except ValueError as error:
            raise Refused("record-unreadable", "record VM", f"{error}.") from error

    def write_record(self, record: Record, digest: str) -> None:
        vm = self.world.vms[self.world.platform.proxmox.record_vmid]
        text = records.write(record, self.world.platform.name, vm.description)
        if text != vm.description:
            if vm.lock:
                raise VmLocked("the record VM", vm.lock)
            self.configure(vm.node, vm.vmid, digest, {"description": text})


class Machines:
    """Operations inside VMs: SSH, backend lists, playbooks, HTTP."""

    def __init__(self, world: World) -> None:
        self.world = world

    def answers(self, address: str) -> bool:
        return self.world.at(address) is not None and address not in self.world.hidden

    def show(self, name: str, address: str) -> BackendList:
        """Return a load balancer's backend list. Raise Unreachable if it does not respond."""
        vm = self._balancer(name, address)
        servers = {key: self._server(vm, key) for key in vm.table}
        holds = (self.world.platform.balancing.vip,) if self.world.current_holder() is vm else ()
        connections = sum(server.connections for server in servers.values()) if holds else 0
        return BackendList(servers, self.generation(vm), holds, connections, Counters())

    def _server(self, balancer: Vm, name: str) -> BackendServer:
        address, weight = balancer.table[name]
        vm = self.world.at(address.partition(":")[0])
        visitors = 1 if vm is not None and self.world.visited(balancer, name) else 0
        return BackendServer(address, weight, vm is not None and self.world.web_serves(vm), visitors)

    @staticmethod
    def generation(vm: Vm) -> str:
        return hashlib.sha256(repr(sorted(vm.table.items())).encode()).hexdigest()[:16]

    def _balancer(self, name: str, address: str) -> Vm:
        vm = self.world.at(address)
        if vm is None:
            raise Unreachable(name, "no route to host.")
        if vm.converged != "balancer":
            raise StepFailed(name, "show exited with 1: there is no such program.")
        return vm

    def apply(self, name: str, address: str, expected: str, wanted: Mapping[str, tuple[str, int | None]]) -> str:
        """Change a backend list if its generation is `expected`, and return the new generation."""
        vm, world = self._balancer(name, address), self.world
        if self.generation(vm) != expected:
            raise Transient(name, "its backend list was changed concurrently.")
        for key, (to, weight) in wanted.items():
            if weight is None:
                vm.table.pop(key, None)
                continue
            if weight == 0 and vm.table.get(key, (to, 0))[1] > 0:
                stays = float("inf") if world.luck(world.odds.never_drains) else world.chance.uniform(0, 8)
                vm.leaves[key] = world.now() + (stays if world.at(to.partition(":")[0]) else 0)
            vm.table[key] = (to, weight)
        world.changed()
        return self.generation(vm)

    def hand_over(self, name: str, address: str) -> None:
        if self.is_proxy(address):
            self.world.proxies.hand_over(name, address)
            return
        vm = self._balancer(name, address)
        peers = [other for other in self.world.vms.values() if other is not vm and self.world.balances(other)]
        self.world.before("switchover", vm)
        if self.world.current_holder() is vm and peers:
            self.world.holder = max(peers, key=lambda peer: peer.can_hold_vip).vmid
        self.world.changed()

    def step_aside(self, vm: Vm) -> None:
        """Stop a VM's keepalived for five seconds."""
        vm.keepalived = "stopped"
        self.world.clock.later(5, lambda: setattr(vm, "keepalived", "BACKUP"))
        self.world.changed()

    def work(self, name: str, address: str) -> None:
        """Do a VM's real work. Raise Unreachable if it is faulty."""
        if (vm := self.world.at(address)) and self.world.is_faulty(vm):
            raise Unreachable(name, "it refuses the write.")

    def is_proxy(self, address: str) -> bool:
        vm = self.world.at(address)
        return vm is not None and vm.converged == "proxy"

    def play(self, address: str, key: str, variables: Mapping[str, Any]) -> str:
        """Run the playbook on one VM. Return the error, or "" on success."""
        vm, role = self.world.at(address), variables["thems_role"]
        if vm is None:
            return "Failed to connect to the host via ssh: no route to host"
        if vm.key != key:
            return "Host key verification failed."
        self.world.before("converge", vm)
        vm.converged, vm.password = role, self.world.password
        vm.snippets = {name: one["__ansible_unsafe"] for name, one in variables.get("thems_snippets", {}).items()}
        vm.keepalived = "BACKUP" if vm.keepalived in ("masked", "stopped") else vm.keepalived
        if role == "database" and vm.certified_until < self.world.now() + LEFT_S:
            vm.certified_until = self.world.now() + CERTIFIED_S
        self.world.changed()
        return ""

    def _reached(self, name: str, address: str) -> Vm:
        vm = self.world.at(address)
        if vm is None:
            raise Unreachable(name, "no route to host.")
        return vm

    def offered(self, name: str, address: str) -> str:
        return self._reached(name, address).offered

    def change_packages(self, name: str, address: str, build: str) -> None:
        """Upgrade a VM to a template's packages, or roll back if `build` is ""."""
        vm = self._reached(name, address)
        self.world.before("shutdown", vm)  # services restart, which counts as a shutdown
        if build not in vm.packages[-1:]:  # a resumed upgrade keeps its first rollback record, as in thems-packages
            vm.packages = (*vm.packages, build) if build else vm.packages[:-1]

    def restart(self, name: str, address: str) -> None:
        vm, world = self._reached(name, address), self.world
        world.before("shutdown", vm)
        world.galera.stop(vm)
        world.galera.boot(vm)
        world.changed()

    def get(self, name: str, address: str) -> None:
        """Request a page from a VM or the VIP. Raise Transient if that fails."""
        world = self.world
        if address == world.platform.balancing.vip:
            holder = world.current_holder()
            if holder is None or not world.served_by(holder):
                raise Transient(name, f"http://{address} answered 503, expected 200.")
            return
        vm = world.at(address)
        if vm is None or not vm.converged or (vm.converged == "database" and vm.database.state != SYNCED):
            raise Transient(name, f"http://{address} does not answer.")
