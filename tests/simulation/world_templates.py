"""What whole nights need of the model world: template builds, disks on a storage, package updates and storage VMs.

Nothing fails at random here, and time passes in coarse steps, so that a year is cheap.
"""

import random
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, replace
from typing import Any, cast

from tests.simulation import session as fakes
from tests.simulation.clock import VirtualClock
from tests.simulation.platforms import IMAGE
from tests.simulation.world import Vm, World
from thems_jobs.clients import certificates, store_machines
from thems_jobs.clients.proxmox import Resources
from thems_jobs.clients.ssh import CommandResult
from thems_jobs.core.facts import Node, Storage, TemplateImage, parse_build_time
from thems_jobs.core.machines.packages import Packages, TemplatePackages, Update
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import Unreachable, VmLocked
from thems_jobs.ops.clients import Clients, DatabaseClients

NODES = ("pve1", "pve2", "pve3")
STORAGE = "disks"
IMAGE_GIB = 2  # what a template takes on thin storage; less with the token disks of size lab
FILL_RATIO = 0.25  # how much of its disk a VM takes on thin storage
STEP_S = 30.0  # the shortest wait


@dataclass(frozen=True)
class Hardware:
    """Three equal nodes and their storage. `kind` is lvm (thick, full clones) or a thin one with linked clones."""

    kind: str
    is_shared: bool
    memory_mib: int = 1 << 20
    disk_gib: int = 1 << 15

    def list_storages(self, vms: Collection[Vm] = ()) -> tuple[Storage, ...]:
        """Return each node's view of the storage with these VMs on it, and of the one with the cloud image."""
        used_mib, found = Counter[str](), list[Storage]()
        for vm in vms:
            used_mib[vm.node] += self._compute_used_mib(vm)
        for node in NODES:
            free_mib = self.disk_gib * 1024 - (used_mib.total() if self.is_shared else used_mib[node])
            assert free_mib >= 0, f"the storage is full on {node}"
            found.append(Storage(STORAGE, node, self.is_shared, True, free_mib, frozenset({"images"}), self.kind))
            found.append(Storage("local", node, False, True, 0, frozenset({"import"}), "dir"))
        return tuple(found)

    def _compute_used_mib(self, vm: Vm) -> int:
        volume, _, size = vm.options.get("scsi0", ",size=0G").partition(",size=")
        size_mib = int(size[:-1]) * 1024
        if self.kind == "lvm":
            return size_mib
        return int(size_mib * FILL_RATIO) if "/" in volume else min(size_mib // 8, IMAGE_GIB * 1024)

    def build_resources(self) -> Resources:
        """Return the empty cluster."""
        return Resources(
            (), {name: Node(name, True, 32, 0, self.memory_mib, 0) for name in NODES}, self.list_storages()
        )


class CoarseClock(VirtualClock):
    """A clock on which every call ends at once, and every wait takes at least STEP_S."""

    def submit(self, call: Callable[[], Any]) -> "Future[Any]":
        return self.detach(call)

    def wait(self, calls: Collection["Future[Any]"], timeout_s: float) -> None:
        self.pass_by(STEP_S / 2 if calls else max(STEP_S, timeout_s))


class TemplateWorld(World):
    """An empty cluster. `certificate` is the PEM of the shop's public certificate."""

    def __init__(self, platform: Platform, chance: random.Random, hardware: Hardware, certificate: str) -> None:
        super().__init__(platform, CoarseClock(chance), chance)
        self.hardware, self.certificate = hardware, certificate
        self.memory_mib, self.has_shared_storage = dict.fromkeys(NODES, hardware.memory_mib), hardware.is_shared
        self.updated_at = dict[str, float]()  # by role: when Debian last released an update for it
        self.store_members = dict[str, bool]()  # by IP address: whether its services run

    def power(self, vm: Vm, on: bool) -> None:
        others = [other for other in self.vms.values() if other.running and other is not vm]
        assert not on or vm.address not in {other.address for other in others}, f"{vm.address} is in use"
        super().power(vm, on)

    def get_vm(self, address: str) -> Vm:
        vm = self.at(address)
        assert vm is not None, address
        return vm

    def is_patched(self, vm: Vm) -> bool:
        """Return whether a VM has the latest update, from its template or from an upgrade in place."""
        at = parse_build_time(vm.packages[-1]) if vm.packages else float(vm.options["baked_at"])
        return at >= self.updated_at.get(vm.converged, 0.0)


class Proxmox(fakes.ProxmoxOfRun):
    """Adds disks, and the calls that create templates."""

    def __init__(self, session: fakes.Session, world: TemplateWorld) -> None:
        super().__init__(session)
        self.world = world
        self.destroyed = list[tuple[Vm, float]]()  # templates, and until when their disks still count

    def fetch_resources(self, cut: Collection[str] = ()) -> Resources:
        """Return the resources. As with Proxmox, freed space is reported late."""
        late = [vm for vm, until in self.destroyed if self.world.now() < until and vm.vmid not in self.world.vms]
        storages = self.world.hardware.list_storages([*self.world.vms.values(), *late])
        return replace(super().fetch_resources(cut), storages=storages)

    def has_volume(self, _node: str, volume: str) -> bool:
        return volume == IMAGE

    def create(
        self, node: str, vmid: int, *, name: str, pool: str, description: str, options: Mapping[str, Any]
    ) -> str:
        assert vmid not in self.world.vms
        given = {key: str(value) for key, value in options.items()}
        given["ide2"] = f"{STORAGE}:vm-{vmid}-cloudinit,media=cdrom"  # as Proxmox stores STORAGE:cloudinit
        given["scsi0"] = f"{STORAGE}:vm-{vmid}-disk-0,size={IMAGE_GIB}G"
        self.world.vms[vmid] = Vm(vmid, name, node, pool, description, options=given, created_at=self.world.now())
        return self.world.task(node, "qmcreate", vmid, 1, str)

    def resize(self, node: str, vmid: int, disk: str, size_gib: int) -> str:
        vm = self.world.ours(node, vmid)
        if not vm.lock:
            vm.options[disk] = f"{vm.options[disk].partition(',')[0]},size={size_gib}G"
        return self._end_task(vm, "resize")

    def convert_to_template(self, node: str, vmid: int) -> str:
        vm = self.world.ours(node, vmid)
        vm.template = not vm.lock
        if vm.template and self.world.hardware.kind != "lvm":
            vm.options["scsi0"] = vm.options["scsi0"].replace(":vm-", ":base-")
        return self._end_task(vm, "qmtemplate")

    def _end_task(self, vm: Vm, kind: str) -> str:
        """Return the UPID of a task that checks the lock only in its worker (qemu-server 9.2.6, API2/Qemu.pm)."""
        error = f"VM is locked ({vm.lock})" if vm.lock else ""
        return self.world.task(vm.node, kind, vm.vmid, 1, lambda: error)

    def clone(self, template: TemplateImage, **wanted: Any) -> str:
        world, vmid, node = self.world, wanted["vmid"], wanted["target_node"]
        source = world.ours(template.node, template.vmid)
        if source.lock:
            raise VmLocked(f"VM {source.vmid}", source.lock)
        assert vmid not in world.vms
        assert world.has_shared_storage or node == source.node, "local storage cannot clone to another node"
        base = "" if wanted["full"] else f"base-{source.vmid}-disk-0/"
        disk = f"{STORAGE}:{base}vm-{vmid}-disk-0,{source.options['scsi0'].partition(',')[2]}"
        world.vms[vmid] = Vm(
            vmid, wanted["name"], node, wanted["pool"], wanted["description"], source.tags,
            {**source.options, "scsi0": disk}, created_at=world.now(), offered=source.offered,
        )  # fmt: skip
        return world.task(source.node, "qmclone", vmid, 1, str)

    def destroy(self, node: str, vmid: int) -> str:
        clones = [vm.name for vm in self.world.vms.values() if f"base-{vmid}-disk-0/" in vm.options.get("scsi0", "")]
        assert not clones, f"template {vmid} has linked clones"
        if (vm := self.world.vms[vmid]).template:
            self.destroyed.append((vm, self.world.now() + STEP_S))
        return super().destroy(node, vmid)


class Ssh(fakes.SshOfRun):
    """Adds the public certificate, and `thems-store` on a storage cluster without objects."""

    def __init__(self, session: fakes.Session, world: TemplateWorld) -> None:
        super().__init__(session)
        self.world = world

    def run(self, address: str, command: Sequence[str], *_: Any, **__: Any) -> CommandResult:
        if certificates.FILE in command[-1]:
            return CommandResult(0, self.world.certificate, "")
        return super().run(address, command)

    def run_json(self, name: str, address: str, command: Sequence[str], *_: object) -> tuple[int, dict[str, Any]]:
        if store_machines.PROGRAM not in command:
            return super().run_json(name, address, command)
        members = self.world.store_members
        if command[2] in ("join", "leave"):
            members[address] = command[2] == "join"
        is_up = members.get(address, False)
        return 0, {
            "joined": is_up, "ready": is_up, "data": address in members, "members": [*members] if is_up else [],
            "copies": {}, "leaving": False, "empty": False,
        }  # fmt: skip


class Ansible(fakes.AnsibleOfRun):
    """Adds the playbooks of a template build."""

    def __init__(self, session: fakes.Session, world: TemplateWorld) -> None:
        super().__init__(session)
        self.world = world

    def bake(self, hosts: Mapping[str, tuple[str, str]], _variables: Mapping[str, Any]) -> dict[str, str]:
        for address, _ in hosts.values():
            self.world.get_vm(address).options["baked_at"] = str(self.world.now())  # clones inherit the options
        return {}

    def seal(self, hosts: Mapping[str, tuple[str, str]]) -> dict[str, str]:
        for address, _ in hosts.values():
            options = self.world.get_vm(address).options
            assert "sealed" not in options, "a sealed VM has no SSH login"
            options["sealed"] = "1"
        return {}


class MachinePackages(fakes.PackagesOfRun):
    """Adds pending updates, and the package lists of templates."""

    def __init__(self, session: fakes.Session, world: TemplateWorld) -> None:
        super().__init__(session)
        self.world = world

    def refresh(self, name: str, address: str) -> Packages:
        vm = self.world.get_vm(address)
        update = Update("1", "2", True, self.world.updated_at.get(vm.converged, 0.0))
        return replace(self.show(name, address), pending={} if self.world.is_patched(vm) else {"openssl": update})

    def record(self, _name: str, _address: str, build: str) -> TemplatePackages:
        return TemplatePackages(self.world.release, {}, "", build)

    def offer(self, _name: str, address: str, made: TemplatePackages) -> None:
        self.world.get_vm(address).offered = made.build

    def list_downgrades(self, *_: object) -> list[str]:
        return []


class Buckets:
    """A fake of `clients.s3.Buckets`."""

    def __init__(self, *_: object) -> None:
        """Connect to nothing."""

    def ensure(self, _buckets: object) -> None:
        """Do nothing: the model has no buckets."""


def open_zabbix(*_: object) -> None:
    """Fail to connect: the model has no Zabbix."""
    raise Unreachable("Zabbix", "it does not answer.")


def connect(world: TemplateWorld) -> Clients:
    """Return the clients of one run."""
    session = fakes.Session(world, world.chance)
    databases: Any = fakes.DatabasesOfRun(session)
    clients: dict[str, Any] = {
        "proxmox": Proxmox(session, world), "ssh": Ssh(session, world), "ansible": Ansible(session, world),
        "packages": MachinePackages(session, world), "balancers": fakes.BalancersOfRun(session),
        "pages": fakes.WebOfRun(session), "archives": fakes.ArchivesOfRun(),
        "databases": DatabaseClients(databases, databases, None, cast(Any, fakes.BackupsOfRun(session))),
    }  # fmt: skip
    return Clients(clock=world.clock, configurations={tier: f"role{tier}" for tier in world.platform.tiers}, **clients)
