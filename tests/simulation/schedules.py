"""A schedule: a platform, a command and a series of faults, all derived from one seed."""

import itertools
import random
import re
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any, cast

from tests.simulation.clock import Killed, VirtualClock
from tests.simulation.invariants_databases import DatabaseMonitor
from tests.simulation.platforms import draft_for_schedules
from tests.simulation.schedules_databases import (
    PROXIES,
    database_odds,
    disturb,
    furnish_databases,
    keeps_majority,
    what_is_wrong,
    with_databases,
)
from tests.simulation.session import (
    AnsibleOfRun,
    ArchivesOfRun,
    BackupsOfRun,
    BalancersOfRun,
    DatabasesOfRun,
    Faults,
    PackagesOfRun,
    ProxmoxOfRun,
    Session,
    SshOfRun,
    WebOfRun,
)
from tests.simulation.world import Odds, Vm, World
from thems_jobs.clock import Clock
from thems_jobs.core.facts import (
    Facts,
    ImageStamp,
    NodeDegradation,
    Phase,
    Promotion,
    Stamp,
    TemplateStage,
    format_build,
    parse_machine_number,
)
from thems_jobs.core.job import Job
from thems_jobs.core.machines.capacity import compute_targets
from thems_jobs.core.machines.identity import (
    build_tags,
    find_tier,
    format_machine_name,
    get_address,
    read_stamp,
    write_stamp,
)
from thems_jobs.core.machines.image import write_image_stamp
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.record import Claim, Record, read, write
from thems_jobs.core.schema.platform import (
    Platform,
    Timeouts,
    build_hardware_options,
    get_vmid_range,
    list_addresses,
)
from thems_jobs.errors import ThemsError
from thems_jobs.jobs import os_rollback, os_upgrade, provision, scale
from thems_jobs.ops.clients import Clients, DatabaseClients
from thems_jobs.run.runner import Options, run

ROLES = {tier: f"role-of-{tier}" for tier in ("web", "balancer", "db", "proxy")}
TIMEOUTS = Timeouts(clone_s=120, boot_s=60, converge_s=300, health_check_s=30, drain_s=60, stop_s=60,
                    destroy_s=60, gate_s=30, state_transfer_s=600)  # fmt: skip
CHANGED_EVERY = 4  # every nth schedule starts with a changed database password
DATABASES_EVERY = 3  # every nth schedule has a database cluster
READY_EVERY = 5  # every nth schedule has a warm pool
STOP_S = 20.0  # Jenkins kills a process this long after SIGTERM
CLEAN_RUNS = 5  # after the last fault, the same command must converge within this many runs


class Broken(AssertionError):
    """An invariant does not hold."""


def make_platform(chance: random.Random) -> Platform:
    """Return the load balancers and web servers of `init`, on one to three nodes, with small bounds and timeouts."""
    minimum = chance.randint(1, 2)
    baseline = minimum + chance.randint(0, 1)
    platform = draft_for_schedules(chance.randint(1, 3))
    web = replace(platform.tiers["web"], minimum=minimum, baseline=baseline, maximum=baseline + 3)
    return replace(
        platform, tiers={"web": web, "balancer": platform.tiers["balancer"]}, database=None, shop=None,
        proxmox=replace(platform.proxmox, clones_per_storage=chance.randint(1, 4)), timeouts=TIMEOUTS,
    )  # fmt: skip


@dataclass
class Monitor:
    """The invariants that are checked after every change of the model."""

    world: World
    least: int = 0
    foreign: dict[int, tuple[object, ...]] = field(default_factory=dict)
    visited: set[str] = field(default_factory=set)  # host keys of web servers that have had traffic

    def __post_init__(self) -> None:
        self.databases = DatabaseMonitor(self.world)

    def expect_less(self) -> None:
        """Reset the minimum after an external failure. The remaining VMs must keep serving."""
        self.least = 0
        self.databases.expect_less()

    def serving(self) -> int:
        holder = self.world.current_holder()
        return len(self.world.served_by(holder)) if holder else 0

    def before(self, what: str, vm: Vm) -> None:
        if broken := self.databases.before(what, vm) or self._visited(what, vm) or self._unshipped_logs(what, vm):
            raise Broken(broken)

    def _visited(self, what: str, vm: Vm) -> str:
        """Return a violation if a web server is shut down while a load balancer has connections to it."""
        if what != "shutdown" or not self.world.web_serves(vm):
            return ""
        balancers = [other for other in self.world.vms.values() if self.world.balances(other)]
        seen = [other.name for other in balancers if self.world.visited(other, vm.name)]
        return f"{vm.name} is stopped, and {', '.join(seen)} has visitors on it" if seen else ""

    def _unshipped_logs(self, what: str, vm: Vm) -> str:
        """Return a violation if shutting down a departing VM would lose log entries before the deadline."""
        stamp, now = read_stamp(vm.description), self.world.now()
        logs, left = self.world.platform.logs, stamp and stamp.phase in (Phase.DRAINING, Phase.SENDING)
        if (
            logs is None
            or vm.name.startswith(f"shop-{logs.tier}-")
            or what != "shutdown"
            or not left
            or not self.world.up(vm)
        ):
            return ""
        arrived = vm.log_markers and max(vm.log_markers.values()) <= now
        waited = stamp and stamp.phase is Phase.SENDING and now - stamp.since >= 86400
        return "" if arrived or waited else f"{vm.name} is stopped, and its last log lines are lost"

    def _behind(self) -> str:
        """Return a violation if a web server gets its first traffic with the wrong release or an old password."""
        holder, record = self.world.current_holder(), self.world.vms.get(self.world.platform.proxmox.record_vmid)
        names = self.world.served_by(holder) if holder else set[str]()
        first = [vm for vm in self.world.vms.values() if vm.name in names and vm.key not in self.visited]
        if not first or record is None:
            return ""
        self.visited |= {vm.key for vm in first}
        release = read(record.description, self.world.platform.name).delivered.release
        for vm in first:
            if vm.releases[-1:] != ((release,) if release else ()):
                return f"{vm.name} gets visitors with release {vm.releases[-1:]}, not {release}"
            if self.world.platform.database and vm.password not in self.world.accepted:
                return f"{vm.name} gets visitors with an old password"
        return ""

    def check(self) -> None:
        if broken := self.databases.check() or self._behind():
            raise Broken(broken)
        serving = self.serving()
        if serving < self.least:
            raise Broken(f"{serving} web servers serve, {self.least} must")
        self.least = max(self.least, min(serving, self.world.platform.tiers["web"].minimum))
        for vmid, vm in self.world.vms.items():
            if vm.pool == "other" and vmid not in self.foreign:
                self.foreign[vmid] = vm.state()
        for vmid, state in self.foreign.items():
            there = self.world.vms.get(vmid)
            if there is None or there.state() != state:
                raise Broken(f"VM {vmid} is unmanaged but was changed")
        for what in ("address", "name"):
            seen: dict[object, int] = {}
            for vm in self.world.vms.values():
                # A run that stalled beyond its lease may leave a late clone, which never gets an IP address.
                if vm.vmid in self.foreign or vm.template or not vm.address:
                    continue
                value = getattr(vm, what)
                if value in seen:
                    raise Broken(f"VMs {seen[value]} and {vm.vmid} have the same {what} {value}")
                seen[value] = vm.vmid


@dataclass(frozen=True)
class Wish:
    """A command to run: its command line and a factory for its job."""

    command: str
    job: Callable[[Platform, Clients], Job]
    tiers: tuple[str, ...]
    gone: tuple[str, ...] = ()  # VMs that must be gone afterwards: by name, or by host key if the name may be reused
    apply: Callable[..., Outcome] = lambda _clients, *arguments: run(*arguments)  # takes the clients, then as `run`


def scale_wish(platform: Platform, parameters: scale.Parameters) -> Wish:
    tiers = tuple(parameters.tiers or ("web",))
    return Wish(f"scale {parameters.tiers or ''}", lambda _, clients: scale.job(platform, parameters, clients), tiers)


def provision_wish(platform: Platform, *replaced: str) -> Wish:
    parameters = provision.Parameters(replace=replaced)
    tiers = tuple(sorted({find_tier(platform, name) or "" for name in replaced})) or tuple(platform.tiers)
    command = "provision " + " ".join(f"--replace {name}" for name in replaced)
    return Wish(command, lambda _, clients: provision.job(platform, parameters, clients), tiers, replaced)


@dataclass
class Schedule:
    """A model world and the runs executed on it."""

    platform: Platform
    chance: random.Random
    trace: Callable[[str], None] = lambda _line: None
    late: list[Callable[[], object]] = field(default_factory=list)
    dead_tokens: set[str] = field(default_factory=set)
    runs: int = 0
    last: Session | None = None  # of the latest run
    lost_node: bool = False  # a node was offline for a while, with all its VMs
    calm_at: float = 0.0  # when all injected failures have happened and the temporary ones are over

    shop_check: Callable[[Any], str] | None = None  # see Clients

    def __post_init__(self) -> None:
        self.clock = VirtualClock(self.chance)
        self.world = World(self.platform, self.clock, self.chance)
        self.monitor = Monitor(self.world)

    # Initial state

    def furnish(self, web: int, balancers: int, claims: tuple[Claim, ...] = (), databases: int = 0) -> None:
        """Create the template, the record and serving VMs, as earlier runs would have left them."""
        nodes, pool, long_ago = self.platform.proxmox.nodes, self.platform.proxmox.pool, self.clock.now() - 86400
        self.world.vms[900] = Vm(900, "debian", nodes[0], pool, template=True, created_at=long_ago)
        text = write(Record(claims=claims), self.platform.name)
        self.world.vms[1000] = Vm(1000, "shop-record", nodes[0], pool, text, created_at=long_ago)
        counts = {"web": web, "balancer": balancers, "db": databases, "proxy": PROXIES if databases else 0}
        for tier, count in counts.items():
            for number in range(1, count + 1):
                self._furnish_machine(tier, number, nodes[number % len(nodes)], long_ago)
        table = {vm.name: (f"{vm.address}:80", 100) for vm in self.ours() if find_tier(self.platform, vm.name) == "web"}
        for vm in self.ours():
            if find_tier(self.platform, vm.name) == "balancer":
                vm.table = dict(table)
        furnish_databases(self.world)
        self.world.check, self.world.before = self.monitor.check, self.monitor.before
        self.monitor.check()

    def _furnish_machine(self, tier: str, number: int, node: str, at: float) -> None:
        name, vmid = (
            format_machine_name(self.platform, tier, number),
            get_vmid_range(self.platform.tiers[tier]).start + number - 1,
        )
        vm = Vm(vmid, name, node, self.platform.proxmox.pool, created_at=at, changed_at=at, protection=True)
        stamp = Stamp(
            self.platform.name, name, vmid, tier, Phase.SERVING, format_build("debian", at), ROLES[tier], at, vm.key
        )
        vm.description, vm.tags = write_stamp(stamp), build_tags(stamp)
        vm.options = {"ipconfig0": f"ip={get_address(self.platform, name)}/16", "cores": "1"}
        vm.options["memory"] = str(self.platform.tiers[tier].memory_mib)
        vm.options |= {"net0": str(build_hardware_options(self.platform.tiers[tier])["net0"])}
        vm.options |= {"onboot": "1", "agent": "enabled=1"}
        vm.running, vm.ready_at, vm.converged = True, at, self.platform.tiers[tier].role
        self.world.vms[vmid] = vm

    def furnish_idle(self, tier: str, count: int, hours: float, phase: Phase = Phase.KEPT) -> None:
        """Add stopped VMs under unused names: VMs retained by an OS upgrade `hours` ago, or standby VMs."""
        nodes, at, taken = self.platform.proxmox.nodes, self.clock.now() - hours * 3600, {vm.name for vm in self.ours()}
        numbers = range(1, len(list_addresses(self.platform.tiers[tier].network)) + 1)
        names = (format_machine_name(self.platform, tier, number) for number in numbers)
        for name in itertools.islice((name for name in names if name not in taken), count):
            number = parse_machine_number(name)
            self._furnish_machine(tier, number, nodes[number % len(nodes)], at - 86400)
            vm = self.world.vms[get_vmid_range(self.platform.tiers[tier]).start + number - 1]
            vm.running, vm.ready_at, vm.protection, vm.options["onboot"] = False, float("inf"), False, "0"
            self.restamp(vm, phase=phase, since=at)

    def with_newer_template(self, promotion: Promotion = Promotion.DONE) -> str:
        """Add a template that is newer than all VMs, and return its build."""
        at = self.clock.now() - 60
        stamp = ImageStamp("shop", "debian", 1119, "web", TemplateStage.SEALED, built_at=at, promotion=promotion)
        self.world.vms[1119] = Vm(
            1119, "debian", self.platform.proxmox.nodes[0], "shop", write_image_stamp(stamp), ("thems-template",),
            template=True, created_at=at,
        )  # fmt: skip
        return format_build("debian", at)

    def restamp(self, vm: Vm, **changes: Any) -> None:
        """Change fields of a VM's stamp."""
        stamp = read_stamp(vm.description)
        assert stamp is not None
        stamp = replace(stamp, **changes)
        vm.description, vm.tags = write_stamp(stamp), build_tags(stamp)

    def ours(self) -> list[Vm]:
        return [vm for vm in self.world.vms.values()
                if vm.vmid not in self.monitor.foreign and not vm.template and vm.vmid != 1000]  # fmt: skip

    def kept(self) -> list[Vm]:
        """Return the VMs that an OS upgrade retained for rollback."""
        return self._in_phase(Phase.KEPT)

    def ready(self) -> list[Vm]:
        """Return the VMs in the warm pool."""
        return self._in_phase(Phase.READY)

    def _in_phase(self, phase: Phase) -> list[Vm]:
        return [vm for vm in self.ours() if (stamp := read_stamp(vm.description)) and stamp.phase is phase]

    def in_use(self, tier: str) -> list[Vm]:
        """Return a tier's VMs, except retained and standby ones."""
        off = {vm.vmid for vm in (*self.kept(), *self.ready())}
        return [vm for vm in self.ours() if vm.vmid not in off and find_tier(self.platform, vm.name) == tier]

    # Running

    def connect(self, session: Session, clock: Clock) -> Clients:
        """Return the clients of one run."""
        databases: Any = DatabasesOfRun(session)
        tier = DatabaseClients(databases, databases, None, cast(Any, BackupsOfRun(session)))
        return Clients(
            proxmox=cast(Any, ProxmoxOfRun(session)), ssh=cast(Any, SshOfRun(session)),
            balancers=cast(Any, BalancersOfRun(session)), ansible=cast(Any, AnsibleOfRun(session)),
            pages=cast(Any, WebOfRun(session)), packages=cast(Any, PackagesOfRun(session)), clock=clock,
            archives=cast(Any, ArchivesOfRun()), configurations=self.configurations,
            databases=tier if self.platform.database else None, shop_check=self.shop_check,
        )  # fmt: skip

    def run(
        self,
        wish: Wish,
        faults: Faults | None = None,
        meanwhile: Callable[[], None] | None = None,
        clock: Any = None,
        **how: bool,
    ) -> Outcome | None:
        """Run a command once. Return its outcome, or None if it was killed.

        `clock` is the run's own clock when runs are concurrent. `how` holds options for the runner.
        """
        self.runs += 1
        token, clock = f"run-{self.runs}", clock or self.clock
        session = Session(
            self.world, self.chance, faults or Faults(), meanwhile or (lambda: None), self.late, clock.stop
        )
        self.last = session
        clients = self.connect(session, clock)
        options = Options(
            wish.command, token, lambda _plan, _facts: True, token, is_run_dead=lambda other: other in self.dead_tokens,
            **{"any_plan": True, **how},
        )  # fmt: skip
        self.trace(f"{self.clock.now():.1f} {token}: {wish.command} {faults or 'without faults'}")
        try:
            job = wish.job(self.platform, clients)
            outcome = wish.apply(clients, job, clock, options, lambda step: self._note(token, step))
        except Killed:
            session.dead = True
            self.trace(f"{self.clock.now():.1f} {token}: killed in call {session.calls}")
            return None
        finally:
            stopped_at, clock.stop_at = clock.stop_at, float("inf")
        self.trace(f"{self.clock.now():.1f} {token}: {outcome.exit.name} {outcome.message} ({session.calls} calls)")
        for refusal in outcome.refusals:
            self.trace(f"    {refusal.reference}: {refusal}")
        self._judge(outcome)
        self._judge_stop(outcome, session, token, self.clock.now() - stopped_at)
        if stopped_at < float("inf"):
            session.dead = True  # the process has exited, and its pending calls with it
        return outcome

    @property
    def configurations(self) -> dict[str, str]:
        """The expected configuration digest of each tier. It includes the database password once that has changed."""
        if self.world.password == "first":
            return ROLES
        return {tier: f"{role}+{self.world.password}" if tier != "balancer" else role for tier, role in ROLES.items()}

    def _note(self, token: str, step: Any) -> None:
        self.trace(f"{self.clock.now():.1f} {token}: {step.outcome} {step.key} {step.detail}")
        if step.outcome == "running" and self.clock.is_stopping():
            raise Broken(f"{token} was asked to stop, and began {step.key}")

    def _judge_stop(self, outcome: Outcome, session: Session, token: str, seconds: float) -> None:
        """Check that a stopped run aborted in time and released its lease. `seconds` is -inf if it was not stopped."""
        if (outcome.exit is ExitCode.ABORTED) != (seconds >= 0):
            raise Broken(f"{outcome.exit.name} {seconds:.1f} s after it was asked to stop: {outcome.message}")
        if seconds > STOP_S:
            raise Broken(f"it ended {seconds:.1f} s after it was asked to stop")
        lease = read(self.world.vms[1000].description, self.platform.name).lease
        cut_off = any(step.outcome == "aborted" and not step.action.startswith("await") for step in outcome.steps)
        away = session.faults.refused or self.world.offline or self.world.half  # the record may be unreachable
        if seconds >= 0 and not cut_off and not away and lease and lease.token == token:
            raise Broken("no step was in progress, but the lease was not released")

    def _judge(self, outcome: Outcome) -> None:
        """Check that the run did not crash, and that a refusal or halt gives a reason and a next command."""
        if outcome.exit in (ExitCode.CRASHED, ExitCode.USAGE):
            raise Broken(f"{outcome.exit.name}: {outcome.message}")
        if outcome.exit in (ExitCode.REFUSED, ExitCode.HALTED):
            if not outcome.refusals and "not what was approved" not in outcome.message:
                raise Broken(f"{outcome.exit.name} without a reason: {outcome.message}")
            if not outcome.next and outcome.refusals[0].reference != "shop-down":  # no step is left to repeat
                raise Broken(f"{outcome.exit.name} without a next command: {outcome.message}")
        changed = [step for step in outcome.steps if step.action != "claim" and not step.action.startswith("await")]
        if outcome.exit is ExitCode.REFUSED and [step for step in changed if step.outcome == "ok"]:
            raise Broken(f"refused after a change: {outcome.message}")

    def land_late_effects(self) -> None:
        """Apply the pending requests of a killed run after a short delay."""
        for effect in self.late:
            self.clock.later(self.chance.uniform(0, 20), lambda effect=effect: _carry_out(effect))  # type: ignore[misc]
        self.late.clear()

    # Final checks

    def assert_converged(self, wish: Wish) -> None:
        """Check that the platform is exactly as requested, with no leftovers."""
        record = read(self.world.vms[1000].description, self.world.platform.name)
        lease = record.lease
        held = lease and lease.until > self.clock.now() and lease.token not in self.dead_tokens
        if record.intents or held:
            raise Broken(f"left over in the record: {record.intents} {record.lease}")
        facts = Facts(self.clock.now(), record)
        wanted = compute_targets(self.platform, facts)
        for tier in wish.tiers:
            machines = self.in_use(tier)
            if len(machines) != wanted[tier]:
                raise Broken(f"{len(machines)} VMs in tier {tier}, {wanted[tier]} are wanted")
            for vm in machines:
                stamp = read_stamp(vm.description)
                if stamp is None or stamp.phase is not Phase.SERVING or not vm.protection or not self.world.up(vm):
                    raise Broken(f"{vm.name} does not serve: {vm}")
                if vm.name in wish.gone or vm.key in wish.gone:
                    raise Broken(f"{vm.name} was to be replaced")
        serving = {vm.name: (f"{vm.address}:80", 100) for vm in self.in_use("web")}
        for vm in self.in_use("balancer"):
            if vm.table != serving:
                raise Broken(f"the table of {vm.name} is {vm.table}, expected {serving}")
        for vm in (*self.kept(), *self.ready()):
            if vm.running or vm.protection or vm.options.get("onboot") != "0":
                raise Broken(f"{vm.name} should be off, but may run: {vm}")
        if "db" in wish.tiers:
            self.assert_sound()

    def assert_sound(self) -> None:
        """Check that the database cluster, if any, is healthy and that its proxies agree."""
        wanted = compute_targets(
            self.platform, Facts(self.clock.now(), read(self.world.vms[1000].description, self.platform.name))
        )
        if self.platform.database and (broken := what_is_wrong(self.world, wanted["db"])):
            raise Broken(broken)

    def obstacle(self) -> str:
        """Return a permanent fault that blocks every further run, or "" if there is none."""
        for vm in self.world.vms.values():
            if vm.vmid in self.monitor.foreign and (vm.vmid in range(1100, 1500) or vm.name != "postgres"):
                return f"unmanaged VM {vm.vmid} conflicts with the platform"
            if vm.running and vm.ready_at == float("inf"):
                return f"{vm.name} never boots"
            if any(end == float("inf") for end in vm.leaves.values()):
                return f"{vm.name} has connections that never drain"
        away = [*self.world.offline, *self.world.half]
        return f"{', '.join(away)} offline or degraded" if away else ""


def _carry_out(effect: Callable[[], object]) -> None:
    try:
        effect()
    except ThemsError:
        return


# Generating a schedule from a seed


def draw_schedule(seed: int, trace: Callable[[str], None]) -> Schedule:
    """Return the seed's platform in a world without VMs."""
    chance = random.Random(seed)
    platform = make_platform(chance)
    return Schedule(with_databases(platform, chance) if seed % DATABASES_EVERY == 1 else platform, chance, trace)


def choose_wish(schedule: Schedule) -> Wish:
    """Choose the initial state and the command."""
    return _begin_with_databases(schedule) if schedule.platform.database else _begin(schedule)


def schedule_of(seed: int, trace: Callable[[str], None] = lambda _line: None) -> Schedule:
    """Run the seed's schedule to its end. Raise Broken if an invariant is violated."""
    schedule = draw_schedule(seed, trace)
    wish, platform, chance = choose_wish(schedule), schedule.platform, schedule.chance
    if platform.database and seed % CHANGED_EVERY == 1:
        schedule.world.password = "second"
    if platform.database and chance.random() < 0.35:
        schedule.calm_at = disturb(schedule.world, chance, trace)
    if chance.random() < 0.3 and not schedule.kept():
        for tier in ("web", "balancer"):
            schedule.furnish_idle(tier, chance.randint(0, 4), chance.choice((1, 30)))
        schedule.monitor.check()
    if seed % READY_EVERY == 2 and not schedule.kept():
        schedule.furnish_idle("web", seed % 4 + 1, 0, Phase.READY)
        schedule.monitor.check()
    if chance.random() < 0.15:
        _add_unmanaged_vm(schedule)
    if chance.random() < 0.15:
        _break_something(schedule)
    if chance.random() < 0.15:
        _back_up(schedule)
    outcome = _faulty_runs(schedule, wish)
    schedule.world.odds = Odds()
    outcome = _clean_runs(schedule, wish, outcome)
    if outcome is None or outcome.exit is not ExitCode.OK:
        if not schedule.obstacle():
            raise Broken(f"not converged after {CLEAN_RUNS} runs without faults: {_why(outcome)}")
        return schedule
    # Wait until the tasks of killed or halted runs, and all temporary faults, are over.
    calm = schedule.calm_at <= schedule.clock.now()
    schedule.clock.pass_by(max(120.0, schedule.calm_at - schedule.clock.now()))
    outcome = schedule.run(wish)
    # A failed clone cannot be identified while another clone runs. A later run reports it, and an operator removes it.
    if not calm or (outcome is not None and "was left by a failed clone" in outcome.message):
        outcome = _clean_runs(schedule, wish, outcome)
    if outcome is None or outcome.exit is not ExitCode.OK:
        if schedule.obstacle():
            return schedule
        raise Broken(f"converged, but the next run fails: {_why(outcome)}")
    if schedule.lost_node and len(wish.tiers) == 1:  # a new load balancer lacks the backends on that node
        schedule.run(provision_wish(schedule.platform))
    schedule.assert_converged(wish)
    return _provision_after(schedule)


def _clean_runs(schedule: Schedule, wish: Wish, outcome: Outcome | None) -> Outcome | None:
    """Run without faults until a run succeeds, and return the last outcome. `outcome` is that of the previous run."""
    for _ in range(CLEAN_RUNS):
        if outcome is not None and (
            outcome.exit is ExitCode.OK or (outcome.exit is ExitCode.REFUSED and schedule.obstacle())
        ):
            break
        schedule.clock.pass_by(TIMEOUTS.lease_s + 1)
        _follow_advice(schedule, outcome)
        outcome = schedule.run(wish)
    return outcome


def _provision_after(schedule: Schedule) -> Schedule:
    """Check that provision repairs what the command left alone. Applies only to platforms with a database."""
    if not schedule.platform.database or schedule.obstacle():
        return schedule
    wish = provision_wish(schedule.platform)
    for _ in range(CLEAN_RUNS):
        outcome = schedule.run(wish)
        if outcome is not None and outcome.exit is ExitCode.OK:
            schedule.assert_converged(wish)
            if schedule.world.accepted != {schedule.world.password}:
                raise Broken("the database still accepts an old password")
            return schedule
        schedule.clock.pass_by(TIMEOUTS.lease_s + 1)
        _follow_advice(schedule, outcome)
    raise Broken(f"not as declared after {CLEAN_RUNS} runs of provision: {_why(outcome)}")


def _follow_advice(schedule: Schedule, outcome: Outcome | None) -> None:
    """Act as the operator: run the commands that a refusal or a warning recommends."""
    for vmid in re.findall(r"qm unlock (\d+)", " ".join((outcome.message, *outcome.warnings)) if outcome else ""):
        schedule.world.vms.pop(int(vmid), None)
    for refusal in outcome.refusals if outcome else ():
        if "it duplicates the name" in refusal.measured:
            vm = schedule.world.vms[int(refusal.subject.split()[1])]
            schedule.world.power(vm, False)  # stops its services too
            del schedule.world.vms[vm.vmid]
        if refusal.reference in ("balancer-unreachable", "proxy-unreachable"):
            schedule.run(provision_wish(schedule.platform, refusal.subject))
        # A member is missing, or a backend list was edited manually.
        if refusal.reference in ("database-unreachable", "galera-majority", "proxies-disagree"):
            schedule.run(provision_wish(schedule.platform))


def _why(outcome: Outcome | None) -> str:
    return "killed" if outcome is None else f"{outcome.message} {[str(refusal) for refusal in outcome.refusals]}"


def _begin(schedule: Schedule) -> Wish:
    """Choose the initial state and the command."""
    chance, platform = schedule.chance, schedule.platform
    tier, now = platform.tiers["web"], schedule.clock.now()
    kind = chance.choice(("provision", "up", "up", "down", "down", "replace", "replace-balancer", "upgrade", "back"))
    if kind == "provision":
        schedule.furnish(0, 0)
        return provision_wish(platform)
    if kind == "up":
        schedule.furnish(tier.baseline, 2)
        count = chance.randint(tier.baseline, tier.maximum)
        return scale_wish(platform, scale.Parameters({"web": count}, now + 10**6, "show", by="anna"))
    if kind == "down":
        count = chance.randint(tier.baseline, tier.maximum)
        schedule.furnish(count, 2, (Claim("show", {"web": count}, now - 1, "anna"),))
        return scale_wish(platform, scale.Parameters())
    schedule.furnish(tier.baseline, 2)
    if kind == "back":
        return _begin_rollback(schedule)
    if kind == "upgrade":
        schedule.with_newer_template()
        return upgrade_wish("web", "balancer")
    if kind == "replace":
        return provision_wish(platform, f"shop-web-{chance.randint(1, tier.baseline)}")
    return provision_wish(platform, f"shop-balancer-{chance.randint(1, 2)}")


def upgrade_wish(*tiers: str) -> Wish:
    """Return an os-upgrade of these tiers to their newest template."""
    return Wish("os-upgrade", lambda platform, clients: os_upgrade.job(
        platform, os_upgrade.Parameters(tiers), clients), tiers)  # fmt: skip


def _begin_rollback(schedule: Schedule) -> Wish:
    """Set up an os-rollback: some or all VMs are from a new template, and most of their predecessors are retained."""
    chance, build = schedule.chance, schedule.with_newer_template()
    new = [vm for vm in schedule.ours() if chance.random() < 0.8] or schedule.ours()
    for vm in new:
        schedule.restamp(vm, image=build)
    for tier in ("web", "balancer"):
        replaced = sum(find_tier(schedule.platform, vm.name) == tier for vm in new)
        schedule.furnish_idle(tier, chance.randint(min(1, replaced), replaced), chance.uniform(0, 30))
    return Wish("os-rollback", lambda platform, clients: os_rollback.job(platform, os_rollback.Parameters(), clients),
                ("web", "balancer"), tuple(vm.key for vm in new))  # fmt: skip


def _begin_with_databases(schedule: Schedule) -> Wish:
    """Choose the initial state and the command, which usually concerns the database."""
    chance, platform, now = schedule.chance, schedule.platform, schedule.clock.now()
    web, db = platform.tiers["web"], platform.tiers["db"]
    kind = chance.choice(("provision", "up", "up", "down", "down", "replace", "replace", "replace-proxy", "upgrade"))
    if kind == "provision":
        schedule.furnish(0, 0)
        return provision_wish(platform)
    counts = {"web": chance.randint(web.baseline, web.maximum), "db": chance.choice((3, 5, 5, 7))}
    if kind == "up":
        schedule.furnish(web.baseline, 2, databases=db.baseline)
        return scale_wish(platform, scale.Parameters(counts, now + 10**6, "show", by="anna"))
    if kind == "down":
        claim = Claim("show", counts, now - 1, "anna")
        schedule.furnish(counts["web"], 2, (claim,), databases=max(counts["db"], db.baseline))
        return scale_wish(platform, scale.Parameters())
    schedule.furnish(web.baseline, 2, databases=db.baseline)
    if kind == "upgrade":
        build = schedule.with_newer_template()
        for vm in schedule.ours():
            vm.offered = build
        schedule.monitor.databases.away = 1
        return upgrade_wish("db")
    if kind == "replace":  # the first one is the writer
        return provision_wish(platform, f"shop-db-{chance.randint(1, db.baseline)}")
    return provision_wish(platform, f"shop-proxy-{chance.randint(1, PROXIES)}")


def _add_unmanaged_vm(schedule: Schedule) -> None:
    """Add an unmanaged VM that has one of the platform's VMIDs, names or tags, or is a copy of one of its VMs."""
    chance, node = schedule.chance, schedule.platform.proxmox.nodes[0]
    copied = Stamp("shop", "shop-web-1", 1100, "web", Phase.SERVING)
    vm = chance.choice(
        (
            Vm(1110, "postgres", node, "other"),
            Vm(5000, "shop-web-4", node, "other"),
            Vm(1112, "shop-web-3", node, "shop", kind="lxc"),
            Vm(5001, "postgres", node, "other", tags=("thems", "tier-web")),
            Vm(1111, "shop-web-1", node, "shop", write_stamp(copied), build_tags(copied)),
            Vm(5002, "Copy-of-VM-shop-web-1", node, "shop", write_stamp(copied), build_tags(copied)),
        )
    )
    vm.running = True
    schedule.world.vms[vm.vmid] = vm
    schedule.monitor.foreign[vm.vmid] = vm.state()
    schedule.monitor.check()


def _break_something(schedule: Schedule) -> None:
    """Schedule a failure of a VM or a node at a random time."""
    chance, world = schedule.chance, schedule.world

    def _return(node: str) -> None:
        world.offline.discard(node)
        world.changed()

    def die() -> None:
        victims = [vm for vm in schedule.ours() if vm.running]
        if not victims:
            return
        victim = chance.choice(victims)
        alone = chance.random() < 0.7 or len(schedule.platform.proxmox.nodes) < 3
        lost = [victim] if alone else [vm for vm in schedule.ours() if vm.node == victim.node]
        if not keeps_majority(world, lost):
            return
        if alone:
            victim.running, victim.ready_at, victim.changed_at = False, float("inf"), world.now()
        else:
            world.offline.add(victim.node)
            schedule.lost_node = True
            schedule.clock.later(chance.uniform(60, 2000), lambda: _return(victim.node))
        schedule.monitor.expect_less()
        world.changed()
        schedule.trace(f"{world.now():.1f} {victim.name} dies, offline: {world.offline}")

    def half() -> None:
        """Degrade a node other than the record's. Its VMs keep running."""
        node, how = chance.choice(schedule.platform.proxmox.nodes[1:]), chance.choice([*NodeDegradation])
        world.half[node] = how
        schedule.clock.later(chance.uniform(60, 2000), lambda: world.half.pop(node, None))
        schedule.trace(f"{world.now():.1f} {node} {how}")

    seconds = chance.uniform(0, 200)
    schedule.calm_at = max(schedule.calm_at, schedule.clock.now() + seconds)
    schedule.clock.later(seconds, half if chance.random() < 0.3 and len(schedule.platform.proxmox.nodes) > 1 else die)


def _back_up(schedule: Schedule) -> None:
    """Schedule a Proxmox backup of one VM or all VMs at a random time."""
    chance, world = schedule.chance, schedule.world

    def begin() -> None:
        idle = [vm for vm in schedule.ours() if not vm.lock and vm.pool]
        for vm in idle if chance.random() < 0.3 else idle[:1]:
            world.back_up(vm, chance.uniform(1, 2000))
            schedule.trace(f"{world.now():.1f} {vm.name} is backed up")

    seconds = chance.choice((0.0, chance.uniform(0, 200)))
    schedule.calm_at = max(schedule.calm_at, schedule.clock.now() + seconds + 2000)
    schedule.clock.later(seconds, begin)


def _faulty_runs(schedule: Schedule, wish: Wish) -> Outcome | None:
    """Run the command a few times with injected faults, and return the last outcome."""
    chance, outcome = schedule.chance, None
    rough = chance.choice((0.0, 0.01, 0.05))
    schedule.world.odds = _odds(chance)
    if schedule.platform.database:
        schedule.world.odds = database_odds(chance, schedule.world.odds)
    for _ in range(chance.randint(1, 4)):
        fate = chance.random()
        faults = Faults(
            read_fails=rough * chance.random() / 4, refused=rough, lost=rough, failed=rough * chance.random() / 4,
            playbook_fails=rough, kill_at=int(2 ** chance.uniform(0, 9)) if fate < 0.55 else 0,
            kill_how=chance.choice(("before", "after", "late")),
            stall_at=int(2 ** chance.uniform(0, 9)) if chance.random() < 0.15 else 0,
            stop_at=chance.randint(1, 300) if fate > 0.75 else 0,
        )  # fmt: skip
        if faults.stall_at:  # a stalled run cannot stop in time
            faults.stop_at = 0
        outcome = schedule.run(wish, faults, lambda: _stall(schedule, wish))
        if outcome is None:
            schedule.land_late_effects()
            if chance.random() < 0.5:
                schedule.dead_tokens.add(f"run-{schedule.runs}")
            else:
                schedule.clock.pass_by(chance.choice((1.0, TIMEOUTS.lease_s + 1)))
        elif outcome.exit is ExitCode.ABORTED and chance.random() < 0.5:
            schedule.dead_tokens.add(f"run-{schedule.runs}")
        elif outcome.exit is ExitCode.OK:
            break
    return outcome


def _odds(chance: random.Random) -> Odds:
    """Return failure probabilities: half of the clusters are healthy, the others have one or two weak spots."""
    odds = Odds()
    if chance.random() < 0.5:
        return odds
    spots = (
        "clone_fails",
        "clone_dies",
        "id_race",
        "start_fails",
        "stop_fails",
        "never_boots",
        "destroy_fails",
        "never_drains",
    )
    return replace(odds, **{spot: chance.uniform(0, 0.3) for spot in chance.sample(spots, chance.randint(1, 2))})


def _stall(schedule: Schedule, wish: Wish) -> None:
    """Stall the run beyond its lease, and run the same command meanwhile."""
    schedule.trace(f"{schedule.clock.now():.1f} the run is stalled")
    schedule.clock.pass_by(TIMEOUTS.lease_s + schedule.chance.uniform(1, 60))
    schedule.run(wish)
    schedule.trace(f"{schedule.clock.now():.1f} the stalled run resumes")
