"""Fake clients that connect one run to the model world, with fault injection."""

import json
import random
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import cache
from io import BytesIO
from typing import IO, Any, TypeVar

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding

from tests.simulation.clock import Gone, Killed
from tests.simulation.world import Cluster, Machines, World
from tests.simulation.world_databases import Programs
from thems_jobs.clients.certificates import EXPIRY_SCRIPT, NO_SHOP_CA, SHOP_CA_SCRIPT
from thems_jobs.clients.haproxy.vip import Switchover
from thems_jobs.clients.keepalived import RESTART, STATE_SCRIPT, STEP_ASIDE
from thems_jobs.clients.proxmox import Resources, Task, VmConfig
from thems_jobs.clients.snippets import APPLIED_SCRIPT
from thems_jobs.clients.ssh import CommandResult
from thems_jobs.core.facts import BackendList, Storage, TemplateImage, Unknown
from thems_jobs.core.machines.packages import Packages, TemplatePackages
from thems_jobs.core.record import Record
from thems_jobs.core.roles.database.facts import Backup, Member, MemberState, PasswordState, Proxy
from thems_jobs.core.roles.database.retention import RetentionPolicy, expired_backups
from thems_jobs.errors import StepFailed, Transient, Unreachable
from thems_vm.system.results import UpgradeReport

T = TypeVar("T")
RECORD_ATTEMPTS = 5
LINES_TAKE_S = 5.0  # log shipping delay from a VM to the log server
CALLS_LIMIT = 60000  # a run with more calls is looping (four slow SSTs in a row take 20,000 calls)


@cache
def issue_certificate(until: float) -> str:
    """Return a certificate (PEM) that expires at this Unix time."""
    key, name, end = Ed25519PrivateKey.generate(), x509.Name([]), datetime.fromtimestamp(until, UTC)
    return (
        x509.CertificateBuilder(name, name, key.public_key(), 1, end, end)
        .sign(key, None)
        .public_bytes(Encoding.PEM)
        .decode()
    )


@dataclass
class Faults:
    """The probability of each kind of failure, and the call (counted from 1) at which the run is interrupted."""

    read_fails: float = 0.0
    refused: float = 0.0  # a write that succeeds on retry, such as a lock timeout
    lost: float = 0.0  # a write that was applied, but whose response was lost
    failed: float = 0.0  # a write that fails permanently
    playbook_fails: float = 0.0
    kill_at: int = 0
    kill_how: str = "before"  # before, after, or late: the effect lands during the next run
    stall_at: int = 0  # the run stalls here for longer than its lease
    stop_at: int = 0  # here it is asked to stop, as by SIGTERM


@dataclass
class Session:
    """One run's connection to the model world. It numbers the calls and injects the faults."""

    world: World
    chance: random.Random
    faults: Faults = field(default_factory=Faults)
    meanwhile: Callable[[], None] = lambda: None  # what happens while the run is stalled
    late: list[Callable[[], object]] = field(default_factory=list)
    stop: Callable[[], None] | None = None  # asks this run to stop; None: there is only one
    calls: int = 0
    writes: list[int] = field(default_factory=list)  # the numbers of the calls that change something
    dead: bool = False

    def read(self, effect: Callable[[], T]) -> T:
        self._count(None)
        if self._luck(self.faults.read_fails):
            raise Unreachable("Proxmox API", "no endpoint answers.", "Check the endpoints.")
        return effect()

    def write(self, effect: Callable[[], T]) -> T:
        self._count(effect)
        if self._luck(self.faults.refused):
            raise Transient("Proxmox API", "can't lock file: got timeout.")
        if self._luck(self.faults.failed):
            raise StepFailed("Proxmox API", "something went wrong for good.")
        done = effect()
        if self.dead:
            raise Killed
        if self._luck(self.faults.lost):
            raise Transient("Proxmox API", "no answer in time. The change may have been applied anyway.")
        return done

    def _luck(self, odds: float) -> bool:
        return odds > 0 and self.chance.random() < odds

    def _count(self, effect: Callable[[], object] | None) -> None:
        if self.dead:
            raise Gone
        self.calls += 1
        if effect:
            self.writes.append(self.calls)
        if self.calls > CALLS_LIMIT:
            raise AssertionError(f"{self.calls} calls: the run is looping")
        if self.calls == self.faults.stall_at:
            self.meanwhile()
        if self.calls == self.faults.stop_at:
            (self.stop or self.world.clock.stop)()
        if self.calls == self.faults.kill_at:
            self.dead = True
            if self.faults.kill_how == "late" and effect:
                self.late.append(effect)
            if self.faults.kill_how != "after" or effect is None:
                raise Killed


class ProxmoxOfRun:
    """A fake of `clients.proxmox.Proxmox`."""

    def __init__(self, session: Session) -> None:
        self._session, self._cluster = session, Cluster(session.world)

    def is_quorate(self) -> bool:
        return self._session.read(self._cluster.is_quorate)

    def fetch_resources(self, cut: Collection[str] = ()) -> Resources:
        return self._session.read(lambda: self._cluster.fetch_resources(cut))

    def fetch_storage(self, storage: Storage) -> Storage:
        """Report that the storage of a node without statistics works."""
        return replace(storage, active=True)

    def fetch_token(self) -> None:
        """Report no expiry."""

    def is_node_reachable(self, node: str) -> bool:
        return self._session.read(lambda: self._cluster.is_node_reachable(node))

    def fetch_config(self, node: str, vmid: int) -> VmConfig | None:
        return self._session.read(lambda: self._cluster.fetch_config(node, vmid))

    def is_running(self, node: str, vmid: int) -> bool:
        return self._session.read(lambda: self._cluster.is_running(node, vmid))

    def fetch_uptime_s(self, node: str, vmid: int) -> int:
        return self._session.read(lambda: self._cluster.fetch_uptime_s(node, vmid))

    def read_guest_file(self, node: str, vmid: int, path: str) -> str | None:
        return self._session.read(lambda: self._cluster.read_guest_file(node, vmid, path))

    def fetch_backup_jobs(self) -> dict[int, str]:
        return self._session.read(self._cluster.fetch_backup_jobs)

    def list_tasks(self) -> tuple[Task, ...]:
        return self._session.read(self._cluster.list_tasks)

    def is_cloning(self) -> bool:
        return any(task.kind == "qmclone" and task.ended_at is None for task in self.list_tasks())

    def fetch_task(self, upid: str) -> Task:
        return self._session.read(lambda: self._cluster.fetch_task(upid))

    def clone(self, template: TemplateImage, **wanted: Any) -> str:
        return self._session.write(lambda: self._cluster.clone(template, **wanted))

    def configure(
        self, node: str, vmid: int, digest: str, options: Mapping[str, str | int], delete: Sequence[str] = ()
    ) -> None:
        self._session.write(lambda: self._cluster.configure(node, vmid, digest, options, delete))

    def start(self, node: str, vmid: int) -> str:
        return self._session.write(lambda: self._cluster.start(node, vmid))

    def shutdown(self, node: str, vmid: int, timeout_s: float) -> str:
        return self._session.write(lambda: self._cluster.shutdown(node, vmid, timeout_s))

    def destroy(self, node: str, vmid: int) -> str:
        return self._session.write(lambda: self._cluster.destroy(node, vmid))

    def read_record(self) -> tuple[Record, str]:
        return self._session.read(self._cluster.read_record)

    def change_record(self, change: Callable[[Record], Record]) -> Record:
        for attempt in range(1, RECORD_ATTEMPTS + 1):
            try:
                old, digest = self._session.read(self._cluster.read_record)
                new = change(old)
                self._session.write(lambda new=new, digest=digest: self._cluster.write_record(new, digest))  # type: ignore[misc]
            except Transient:
                if attempt == RECORD_ATTEMPTS:
                    raise
                continue
            return new
        raise AssertionError


class SshOfRun:
    """A fake of `clients.ssh.Ssh`."""

    public_key = "ssh-ed25519 AAAA"
    public_keys = (public_key,)

    def __init__(self, session: Session) -> None:
        self._session, self._machines = session, Machines(session.world)
        self.known: dict[str, str] = {}

    def is_reachable(self, address: str, _connect_s: float = 2.0) -> bool:
        return self._session.read(lambda: self._machines.answers(address)) if not self._session.dead else False

    is_reachable_after_arp = is_reachable

    def run(self, address: str, command: Sequence[str], _stdin: str = "", _timeout_s: float = 30.0) -> CommandResult:
        """Simulate the certificate query, keepalived's state, and the log commands: mark, find, show the backlog."""
        world = self._session.world

        def answer() -> CommandResult:
            vm = world.at(address)
            if vm is None:
                raise Unreachable(address, "it does not answer.")
            if command[-1] == EXPIRY_SCRIPT:
                return CommandResult(0, issue_certificate(vm.certified_until) if vm.certified_until else "", "")
            if APPLIED_SCRIPT in command:
                stored = vm.stored_snippets.get(command[-1], {}) if command[-1] else vm.snippets
                return CommandResult(0, f"{command[-1] or 'digest'}\n{json.dumps(stored)}", "")
            if command[:3] == ["sudo", "-u", "shop"]:  # thems-local-uploads finds no files
                return CommandResult(0, "{}", "")
            if command[-1] == SHOP_CA_SCRIPT:
                return CommandResult(0, NO_SHOP_CA, "")
            if STATE_SCRIPT in command:
                return CommandResult(0, vm.keepalived if vm.converged else "stopped", "")
            if command == RESTART:
                vm.keepalived = "BACKUP" if vm.keepalived == "unconfigured" else vm.keepalived
                return CommandResult(0, "", "")
            if command == STEP_ASIDE:
                self._machines.step_aside(vm)
                return CommandResult(0, "", "")
            if "-c" in command or command[0] == "logger":
                vm.log_markers[command[-1]] = world.now() + LINES_TAKE_S
                return CommandResult(0, command[-1], "")
            if "curl" in command:
                words = [
                    word for other in world.vms.values() for word, at in other.log_markers.items() if at <= world.now()
                ]
                return CommandResult(0, "".join(json.dumps({"_msg": word}) + "\n" for word in words), "")
            return CommandResult(0, f"{int(world.now()) - 600} 1000 1000000 0", "")

        reads = {"curl", EXPIRY_SCRIPT, APPLIED_SCRIPT, STATE_SCRIPT} & {*command}
        return self._session.read(answer) if reads else self._session.write(answer)

    def trust_host_keys(self, keys: Mapping[str, str]) -> None:
        self.known.update(keys)

    def has_other_host_key(self, _address: str) -> bool:
        return False

    def log_in(self, addresses: Sequence[str]) -> str:
        return next(iter(addresses), "")

    def run_json(self, name: str, address: str, command: Sequence[str], *_: object) -> tuple[int, dict[str, Any]]:
        """Simulate `thems-release`."""
        _, _, what, *given = command

        def answer() -> tuple[int, dict[str, Any]]:
            vm = self._session.world.at(address)
            if vm is None:
                raise Unreachable(name, "it does not answer.")
            others = tuple(one for one in vm.releases or ("",) if one not in given)
            if what == "install":
                vm.releases = (given[0], *others)
            if what == "switch":
                vm.releases = (*others, given[0])
            return 0, {"current": (vm.releases or ("",))[-1], "kept": list(vm.releases), "needs_secrets": False}

        return self._session.read(answer) if what == "show" else self._session.write(answer)


class ArchivesOfRun:
    """A fake of `clients.releases.Archives` that has every release."""

    def open(self, release: str) -> IO[bytes]:
        return BytesIO(release.encode())


class BalancersOfRun:
    """A fake of `clients.haproxy.Balancers`."""

    def __init__(self, session: Session) -> None:
        self._session, self._machines = session, Machines(session.world)
        self._written: dict[str, str] = {}  # generation of the backend list that this run last wrote, by host

    def fetch_states(self, hosts: Mapping[str, str]) -> dict[str, BackendList | Unknown]:
        views: dict[str, BackendList | Unknown] = {}
        for name, address in hosts.items():
            try:
                views[name] = self._one(name, address)
            except (Unreachable, StepFailed) as error:
                views[name] = Unknown(error.detail)
        return views

    def _one(self, name: str, address: str) -> BackendList:
        return self._session.read(lambda: self._machines.show(name, address))

    def fetch_proxy_states(self, hosts: Mapping[str, str]) -> dict[str, Proxy | Unknown]:
        views: dict[str, Proxy | Unknown] = {}
        for name, address in hosts.items():
            try:
                views[name] = self._proxy(name, address)
            except (Unreachable, StepFailed) as error:
                views[name] = Unknown(error.detail)
        return views

    def _proxy(self, name: str, address: str) -> Proxy:
        return self._session.read(lambda: self._session.world.proxies.show(name, address))

    def set_backends(
        self,
        hosts: Mapping[str, str],
        wanted: Mapping[str, tuple[str, int | None]],
        least_serving: int = 0,
        generations: Mapping[str, str] | None = None,
        order: Sequence[str] = (),
    ) -> None:
        views = {name: self._state(name, address) for name, address in hosts.items()}
        for name, (generation, serving) in views.items():
            if generation not in ((generations or {}).get(name, generation), self._written.get(name)):
                raise Transient(name, "its backend list was changed concurrently.")
            taken = {key for key in serving if key in wanted and not wanted[key][1]}
            if taken and len(serving - taken) < least_serving:
                raise Transient(name, f"only {len(serving - taken)} backends would remain active.")
        errors = []
        for name, address in hosts.items():
            try:
                self._written[name] = self._session.write(
                    lambda n=name, a=address, g=views[name][0]: self._apply(n, a, g, wanted, order)  # type: ignore[misc]
                )
            except (Transient, Unreachable, StepFailed) as error:
                errors.append(error)
        if errors:
            raise errors[0]

    def _state(self, name: str, address: str) -> tuple[str, set[str]]:
        """Return a backend list's generation, and the backends that are up and have weight."""
        if self._machines.is_proxy(address):
            proxy = self._proxy(name, address)
            return proxy.generation, {key for key, backend in proxy.backends.items() if backend.status == "up"}
        view = self._one(name, address)
        return view.generation, {key for key, server in view.servers.items() if server.up and server.weight > 0}

    def _apply(
        self, name: str, address: str, expected: str, wanted: Mapping[str, tuple[str, int | None]], order: Sequence[str]
    ) -> str:
        if self._machines.is_proxy(address):
            return self._session.world.proxies.apply(name, address, expected, wanted, order)
        return self._machines.apply(name, address, expected, wanted)

    def switch_over(self, move: Switchover) -> None:
        self._session.write(lambda: self._machines.hand_over(move.name, move.address))


class AnsibleOfRun:
    """A fake of `clients.ansible.Ansible`."""

    log_hint = "A model keeps no log."

    def __init__(self, session: Session) -> None:
        self._session, self._machines = session, Machines(session.world)

    def converge(
        self, hosts: Mapping[str, tuple[str, str]], variables: Mapping[str, Any], roles_changed: bool = False
    ) -> dict[str, str]:
        del roles_changed
        errors = {}
        for name, (address, key) in hosts.items():
            if self._session.chance.random() < self._session.faults.playbook_fails:
                errors[name] = "a task failed"
                continue
            try:
                error = self._session.write(
                    lambda a=address, k=key: self._machines.play(a, k, variables)  # type: ignore[misc]
                )
            except (Transient, StepFailed) as lost:
                error = str(lost)
            if error:
                errors[name] = error
        return errors

    def restart(self, hosts: Mapping[str, tuple[str, str]]) -> dict[str, str]:
        for name, (address, _) in hosts.items():
            self._session.write(lambda n=name, a=address: self._machines.restart(n, a))  # type: ignore[misc]
        return {}

    def cancel(self) -> None:
        """Do nothing: simulated playbooks finish at once."""


class PackagesOfRun:
    """A fake of `clients.packages.MachinePackages`."""

    def __init__(self, session: Session) -> None:
        self._session, self._machines = session, Machines(session.world)

    def offered(self, name: str, address: str) -> TemplatePackages:
        release = self._session.world.release
        return TemplatePackages(release, {}, "", self._session.read(lambda: self._machines.offered(name, address)))

    def show(self, name: str, address: str, _timeout_s: float = 0) -> Packages:
        self._session.read(lambda: self._machines.offered(name, address))
        return Packages("bookworm", {})

    def prepare(self, name: str, address: str, _wanted: TemplatePackages) -> None:
        self._session.write(lambda: self._machines.offered(name, address))

    def upgrade(self, name: str, address: str, wanted: TemplatePackages) -> UpgradeReport:
        self._session.write(lambda: self._machines.change_packages(name, address, wanted.build))
        return UpgradeReport({"openssl": ("1", "2")}, [], [], restart=True)

    def revert(self, name: str, address: str) -> UpgradeReport:
        self._session.write(lambda: self._machines.change_packages(name, address, ""))
        return UpgradeReport({"openssl": ("2", "1")}, self._session.world.lost_versions, [], restart=True)


class WebOfRun:
    """A fake of `clients.http_check.WebCheck`."""

    def __init__(self, session: Session) -> None:
        self._session, self._machines = session, Machines(session.world)

    def check(self, name: str, address: str, port: int, path: str, status: int = 200) -> float:
        del port, path, status
        self._read(name, address)
        return 0.01

    def warm(self, name: str, address: str, port: int, path: str = "/") -> tuple[float, ...]:
        del port, path
        self._read(name, address)
        return (0.01,)

    def connect(self, name: str, address: str, _port: int) -> None:
        self._read(name, address)

    def fetch_cache_status(self, name: str, address: str, _port: int, _site: str, _encrypted: bool) -> str:
        self._read(name, address)
        return "MISS"

    def store_cart(self, name: str, address: str, _port: int, _site: str) -> None:
        self._session.read(lambda: self._machines.work(name, address))

    def _read(self, name: str, address: str) -> None:
        try:
            self._session.read(lambda: self._machines.get(name, address))
        except Unreachable as error:
            raise Transient(name, error.detail) from error


class DatabasesOfRun:
    """A fake of both `clients.mysql.Databases` and `clients.galera_machines.GaleraMachines`."""

    def __init__(self, session: Session) -> None:
        self._session, self._programs = session, Programs(session.world)

    def fetch_members(self, hosts: Mapping[str, str], window_s: float | None = None) -> dict[str, Member | Unknown]:
        del window_s
        answers: dict[str, Member | Unknown] = {}
        for name, address in hosts.items():
            try:
                answers[name] = self._member(name, address)
            except Unreachable as error:
                answers[name] = Unknown(error.detail)
        return answers

    def _member(self, name: str, address: str) -> Member:
        return self._session.read(lambda: self._programs.member(name, address))

    def check_passwords(self, name: str, address: str) -> PasswordState:
        return self._session.read(lambda: self._programs.check_passwords(name, address))

    @property
    def passwords(self) -> dict[str, str]:
        return {"shop": self._session.world.password}

    def add_passwords(self, name: str, address: str, passwords: Mapping[str, str]) -> None:
        self._session.write(lambda: self._programs.add_passwords(name, address, {*passwords.values()}))

    def revoke_old_passwords(self, name: str, address: str, passwords: Mapping[str, str]) -> None:
        self._session.write(lambda: self._programs.revoke_old_passwords(name, address, {*passwords.values()}))

    def reject_queries(self, name: str, address: str, on: bool) -> None:
        self._session.write(lambda: self._programs.reject_queries(name, address, on))

    def write_test_row(self, name: str, address: str) -> None:
        self._session.read(lambda: Machines(self._session.world).work(name, address))

    def compare_data(self, source: tuple[str, str], copy: tuple[str, str]) -> tuple[str, ...]:
        return self._session.read(lambda: self._programs.compare_data(source[1], copy[1]))

    def fetch_state(self, name: str, address: str) -> MemberState:
        return self._session.read(lambda: self._programs.fetch_state(name, address))

    def join(self, name: str, address: str, donors: Sequence[str], members: Sequence[str]) -> None:
        self._session.write(lambda: self._programs.join(name, address, donors, members))

    def bootstrap(self, name: str, address: str, standing: MemberState, absent: Sequence[str]) -> None:
        self._session.write(lambda: self._programs.bootstrap(name, address, standing, absent))

    def await_upgrade(self, address: str) -> None:
        self.fetch_state(address, address)

    def leave(self, name: str, address: str) -> MemberState:
        return self._session.write(lambda: self._programs.leave(name, address))

    def start_backup(self, address: str, stopped: bool) -> Any:
        return lambda: self._programs.copied(address, stopped)


class BackupsOfRun:
    """A fake of `clients.backups.Backups`."""

    in_progress: frozenset[str] = frozenset()
    binlogs = None  # simulated members write no binlog

    def __init__(self, session: Session) -> None:
        self._session = session

    def find_latest(self) -> Backup | Unknown | None:
        return max(self._session.world.backups, key=lambda backup: backup.at, default=None)

    def save(self, member: str, begin: Callable[[], Callable[[], Backup]], tidy: bool = True) -> None:
        del member
        there = self._session.world.backups

        def keep() -> None:
            there.append(begin()())
            for old in expired_backups(there, RetentionPolicy(), there[-1].at) if tidy else ():
                there.remove(old)

        self._session.write(keep)

    def cancel(self) -> None:
        """Do nothing: simulated backups finish at once."""
