"""One schedule: a platform, what is asked of it, and all that goes wrong on the way, from one seed."""

import itertools
import random
import re
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any, cast

from tests.simulation.clock import Killed, VirtualClock
from tests.simulation.invariants_databases import DatabaseMonitor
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
    Balancing,
    Health,
    Network,
    Platform,
    ProxmoxConfig,
    SshConfig,
    Template,
    Tier,
    Timeouts,
    get_vmid_range,
)
from thems_jobs.errors import ThemsError
from thems_jobs.jobs import os_rollback, os_upgrade, provision, scale
from thems_jobs.ops.clients import Clients, DatabaseClients
from thems_jobs.run.runner import Options, run

ROLES = {tier: f"role-of-{tier}" for tier in ("web", "lb", "db", "proxy")}
TIMEOUTS = Timeouts(clone_s=120, boot_s=60, converge_s=300, up_s=30, drain_s=60, stop_s=60, destroy_s=60, patience_s=30,
                    sync_s=600)  # fmt: skip
CHANGED_EVERY = 4  # so many schedules is one in which the shop's password has just been changed
DATABASES_EVERY = 3  # so many schedules is one on a platform with a database cluster
READY_EVERY = 5  # so many schedules is one with machines that are ready
STOP_S = 20.0  # Jenkins kills what has not ended so long after SIGTERM
CLEAN_RUNS = 5  # after the last fault the same command must have converged within so many runs


class Broken(AssertionError):
    """An invariant does not hold."""


def make_platform(chance: random.Random) -> Platform:
    minimum = chance.randint(1, 2)
    baseline = minimum + chance.randint(0, 1)
    template = Template("debian", 900, "shared")
    web = Tier("web", template, minimum, baseline, baseline + 3, 2, 1024, 8, "1100-1119",
               Network("vmbr0", "10.77.1.11-10.77.1.20", 16), Health(80), php_workers=4)  # fmt: skip
    lb = Tier("balancer", template, 1, 2, 2, 1, 512, 4, "1200-1209",
              Network("vmbr0", "10.77.2.11-10.77.2.16", 16), Health(8080))  # fmt: skip
    nodes = tuple(f"pve{n + 1}" for n in range(chance.randint(1, 3)))
    proxmox = ProxmoxConfig(("https://10.77.0.1:8006",), "thems@pve!jobs", "token", "shop", 1000, nodes, None,
                      chance.randint(1, 4))  # fmt: skip
    balancing = Balancing("10.77.0.10", 51, "lb", "web")
    return Platform("shop", proxmox, SshConfig("thems", "key"), balancing, {"web": web, "lb": lb}, timeouts=TIMEOUTS)


@dataclass
class Monitor:
    """What must hold after every change of the world."""

    world: World
    least: int = 0
    foreign: dict[int, tuple[object, ...]] = field(default_factory=dict)
    visited: set[str] = field(default_factory=set)  # host keys of web machines that have had visitors

    def __post_init__(self) -> None:
        self.databases = DatabaseMonitor(self.world)

    def expect_less(self) -> None:
        """Something outside took machines away: from now on those that are left are to be kept."""
        self.least = 0
        self.databases.expect_less()

    def serving(self) -> int:
        holder = self.world.current_holder()
        return len(self.world.served_by(holder)) if holder else 0

    def before(self, what: str, vm: Vm) -> None:
        if broken := self.databases.before(what, vm) or self._visited(what, vm) or self._untold(what, vm):
            raise Broken(broken)

    def _visited(self, what: str, vm: Vm) -> str:
        """Given a web machine that we are about to stop, return which balancer still has visitors on it."""
        if what != "shutdown" or not self.world.web_serves(vm):
            return ""
        balancers = [other for other in self.world.vms.values() if self.world.balances(other)]
        seen = [other.name for other in balancers if self.world.visited(other, vm.name)]
        return f"{vm.name} is stopped, and {', '.join(seen)} has visitors on it" if seen else ""

    def _untold(self, what: str, vm: Vm) -> str:
        """Given a machine that leaves, and that we are about to stop, return whether log lines are lost too early."""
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
        arrived = vm.last_words and max(vm.last_words.values()) <= now
        waited = stamp and stamp.phase is Phase.SENDING and now - stamp.since >= 86400
        return "" if arrived or waited else f"{vm.name} is stopped, and its last log lines are lost"

    def _behind(self) -> str:
        """Return which web machine gets its first visitors without the shop's release, or with an old password."""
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
            raise Broken(f"{serving} machines serve, {self.least} must")
        self.least = max(self.least, min(serving, self.world.platform.tiers["web"].minimum))
        for vmid, vm in self.world.vms.items():
            if vm.pool == "other" and vmid not in self.foreign:
                self.foreign[vmid] = vm.state()
        for vmid, state in self.foreign.items():
            there = self.world.vms.get(vmid)
            if there is None or there.state() != state:
                raise Broken(f"VM {vmid} is somebody else's and was touched")
        for what in ("address", "name"):
            seen: dict[object, int] = {}
            for vm in self.world.vms.values():
                # Of a run that was held up for longer than its lease a clone may come late; it stays without address.
                if vm.vmid in self.foreign or vm.template or not vm.address:
                    continue
                value = getattr(vm, what)
                if value in seen:
                    raise Broken(f"VMs {seen[value]} and {vm.vmid} have the same {what} {value}")
                seen[value] = vm.vmid


@dataclass(frozen=True)
class Wish:
    """What somebody asks for: the words of the command, and the job for it."""

    command: str
    job: Callable[[Platform, Clients], Job]
    tiers: tuple[str, ...]
    gone: tuple[str, ...] = ()  # machines that must not be there afterwards, by name or, if others may get that, by key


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
    """A world and the runs on it."""

    platform: Platform
    chance: random.Random
    trace: Callable[[str], None] = lambda _line: None
    late: list[Callable[[], object]] = field(default_factory=list)
    dead_tokens: set[str] = field(default_factory=set)
    runs: int = 0
    last: Session | None = None  # of the latest run
    lost_node: bool = False  # for a while, a node was away with all that is on it
    calm_at: float = 0.0  # when all that was to go wrong by itself has, and what was to for a while is over

    def __post_init__(self) -> None:
        self.clock = VirtualClock(self.chance)
        self.world = World(self.platform, self.clock, self.chance)
        self.monitor = Monitor(self.world)

    # The world at the beginning

    def furnish(self, web: int, balancers: int, claims: tuple[Claim, ...] = (), databases: int = 0) -> None:
        """Make template, record and machines that serve, as earlier runs would have left them."""
        nodes, pool, long_ago = self.platform.proxmox.nodes, self.platform.proxmox.pool, self.clock.now() - 86400
        self.world.vms[900] = Vm(900, "debian", nodes[0], pool, template=True, created_at=long_ago)
        text = write(Record(claims=claims), self.platform.name)
        self.world.vms[1000] = Vm(1000, "shop-record", nodes[0], pool, text, created_at=long_ago)
        counts = {"web": web, "lb": balancers, "db": databases, "proxy": PROXIES if databases else 0}
        for tier, count in counts.items():
            for number in range(1, count + 1):
                self._furnish_machine(tier, number, nodes[number % len(nodes)], long_ago)
        table = {vm.name: (f"{vm.address}:80", 100) for vm in self.ours() if find_tier(self.platform, vm.name) == "web"}
        for vm in self.ours():
            if find_tier(self.platform, vm.name) == "lb":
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
        vm.options = {"ipconfig0": f"ip={get_address(self.platform, name)}/16", "cores": "1", "memory": "1024"}
        vm.running, vm.ready_at, vm.converged = True, at, self.platform.tiers[tier].role
        self.world.vms[vmid] = vm

    def furnish_idle(self, tier: str, count: int, hours: float, phase: Phase = Phase.KEPT) -> None:
        """Add machines that wait switched off, under names that nobody has: those that an OS upgrade replaced so many
        hours ago, or those that are ready."""
        nodes, at, taken = self.platform.proxmox.nodes, self.clock.now() - hours * 3600, {vm.name for vm in self.ours()}
        names = (format_machine_name(self.platform, tier, number) for number in itertools.count(1))
        for name in itertools.islice((name for name in names if name not in taken), count):
            number = parse_machine_number(name)
            self._furnish_machine(tier, number, nodes[number % len(nodes)], at - 86400)
            vm = self.world.vms[get_vmid_range(self.platform.tiers[tier]).start + number - 1]
            vm.running, vm.ready_at, vm.protection, vm.options["onboot"] = False, float("inf"), False, "0"
            self.restamp(vm, phase=phase, since=at)

    def with_newer_template(self, promotion: Promotion = Promotion.DONE) -> str:
        """Add a template that was made after all machines; return its build."""
        at = self.clock.now() - 60
        stamp = ImageStamp("shop", "debian", 1119, "web", TemplateStage.SEALED, built_at=at, promotion=promotion)
        self.world.vms[1119] = Vm(
            1119, "debian", self.platform.proxmox.nodes[0], "shop", write_image_stamp(stamp), ("thems-template",),
            template=True, created_at=at,
        )  # fmt: skip
        return format_build("debian", at)

    def restamp(self, vm: Vm, **changes: Any) -> None:
        """Change what a machine's stamp says."""
        stamp = read_stamp(vm.description)
        assert stamp is not None
        stamp = replace(stamp, **changes)
        vm.description, vm.tags = write_stamp(stamp), build_tags(stamp)

    def ours(self) -> list[Vm]:
        return [vm for vm in self.world.vms.values()
                if vm.vmid not in self.monitor.foreign and not vm.template and vm.vmid != 1000]  # fmt: skip

    def kept(self) -> list[Vm]:
        """Return the machines that an OS upgrade replaced and kept."""
        return self._in_phase(Phase.KEPT)

    def ready(self) -> list[Vm]:
        """Return the machines that wait until they are needed."""
        return self._in_phase(Phase.READY)

    def _in_phase(self, phase: Phase) -> list[Vm]:
        return [vm for vm in self.ours() if (stamp := read_stamp(vm.description)) and stamp.phase is phase]

    def in_use(self, tier: str) -> list[Vm]:
        """Given a tier, return its machines, without those that are switched off on purpose."""
        off = {vm.vmid for vm in (*self.kept(), *self.ready())}
        return [vm for vm in self.ours() if vm.vmid not in off and find_tier(self.platform, vm.name) == tier]

    # Running

    def run(
        self,
        wish: Wish,
        faults: Faults | None = None,
        meanwhile: Callable[[], None] | None = None,
        clock: Any = None,
        **how: bool,
    ) -> Outcome | None:
        """Run a command once; return how it ended, or None if it was killed.

        `clock` is the run's own where several are at work; `how` are options of the runner.
        """
        self.runs += 1
        token, clock = f"run-{self.runs}", clock or self.clock
        session = Session(
            self.world, self.chance, faults or Faults(), meanwhile or (lambda: None), self.late, clock.stop
        )
        self.last = session
        databases: Any = DatabasesOfRun(session)
        tier = DatabaseClients(databases, databases, None, cast(Any, BackupsOfRun(session)))
        clients = Clients(
            proxmox=cast(Any, ProxmoxOfRun(session)), ssh=cast(Any, SshOfRun(session)),
            balancers=cast(Any, BalancersOfRun(session)), ansible=cast(Any, AnsibleOfRun(session)),
            pages=cast(Any, WebOfRun(session)), packages=cast(Any, PackagesOfRun(session)), clock=clock,
            archives=cast(Any, ArchivesOfRun()), configurations=self.configurations,
            databases=tier if self.platform.database else None,
        )  # fmt: skip
        options = Options(
            wish.command, token, lambda _plan, _facts: True, token, is_run_dead=lambda other: other in self.dead_tokens,
            **{"any_plan": True, **how},
        )  # fmt: skip
        self.trace(f"{self.clock.now():.1f} {token}: {wish.command} {faults or 'without faults'}")
        try:
            outcome = run(wish.job(self.platform, clients), clock, options, lambda step: self._note(token, step))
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
            session.dead = True  # it has ended, with all that it still had under way
        return outcome

    @property
    def configurations(self) -> dict[str, str]:
        """By tier, what its machines should have: the database's password, too, once that has changed."""
        if self.world.password == "first":
            return ROLES
        return {tier: f"{role}+{self.world.password}" if tier != "lb" else role for tier, role in ROLES.items()}

    def _note(self, token: str, step: Any) -> None:
        self.trace(f"{self.clock.now():.1f} {token}: {step.outcome} {step.key} {step.detail}")
        if step.outcome == "running" and self.clock.is_stopping():
            raise Broken(f"{token} was asked to stop, and began {step.key}")

    def _judge_stop(self, outcome: Outcome, session: Session, token: str, seconds: float) -> None:
        """Given the seconds since a run was asked to stop, -inf if it was not: it ended so, soon, and let go."""
        if (outcome.exit is ExitCode.ABORTED) != (seconds >= 0):
            raise Broken(f"{outcome.exit.name} {seconds:.1f} s after it was asked to stop: {outcome.message}")
        if seconds > STOP_S:
            raise Broken(f"it ended {seconds:.1f} s after it was asked to stop")
        lease = read(self.world.vms[1000].description, self.platform.name).lease
        cut_off = any(step.outcome == "aborted" and not step.action.startswith("await") for step in outcome.steps)
        away = session.faults.refused or self.world.offline or self.world.half  # the record may be
        if seconds >= 0 and not cut_off and not away and lease and lease.token == token:
            raise Broken("nothing was under way any more, and the lease was not given back")

    def _judge(self, outcome: Outcome) -> None:
        """Every ending says what it must."""
        if outcome.exit in (ExitCode.CRASHED, ExitCode.USAGE):
            raise Broken(f"{outcome.exit.name}: {outcome.message}")
        if outcome.exit in (ExitCode.REFUSED, ExitCode.HALTED):
            if not outcome.refusals and "not what was approved" not in outcome.message:
                raise Broken(f"{outcome.exit.name} without a reason: {outcome.message}")
            if not outcome.next:
                raise Broken(f"{outcome.exit.name} without a next command: {outcome.message}")
        changed = [step for step in outcome.steps if step.action != "claim" and not step.action.startswith("await")]
        if outcome.exit is ExitCode.REFUSED and [step for step in changed if step.outcome == "ok"]:
            raise Broken(f"refused after a change: {outcome.message}")

    def land_late_effects(self) -> None:
        """Requests of a run that was killed may still be carried out, a little later."""
        for effect in self.late:
            self.clock.later(self.chance.uniform(0, 20), lambda effect=effect: _carry_out(effect))  # type: ignore[misc]
        self.late.clear()

    # The end

    def assert_converged(self, wish: Wish) -> None:
        """The platform is as it was asked to be: no more, no less, nothing left over."""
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
                raise Broken(f"{len(machines)} machines of tier {tier}, {wanted[tier]} are wanted")
            for vm in machines:
                stamp = read_stamp(vm.description)
                if stamp is None or stamp.phase is not Phase.SERVING or not vm.protection or not self.world.up(vm):
                    raise Broken(f"{vm.name} does not serve: {vm}")
                if vm.name in wish.gone or vm.key in wish.gone:
                    raise Broken(f"{vm.name} was to be replaced")
        serving = {vm.name: (f"{vm.address}:80", 100) for vm in self.in_use("web")}
        for vm in self.in_use("lb"):
            if vm.table != serving:
                raise Broken(f"the table of {vm.name} is {vm.table}, expected {serving}")
        for vm in (*self.kept(), *self.ready()):
            if vm.running or vm.protection or vm.options.get("onboot") != "0":
                raise Broken(f"{vm.name} should be off, but may run: {vm}")
        if "db" in wish.tiers:
            self.assert_sound()

    def assert_sound(self) -> None:
        """The database cluster, if there is one, is whole, and its proxies agree."""
        wanted = compute_targets(
            self.platform, Facts(self.clock.now(), read(self.world.vms[1000].description, self.platform.name))
        )
        if self.platform.database and (broken := what_is_wrong(self.world, wanted["db"])):
            raise Broken(broken)

    def obstacle(self) -> str:
        """Return what stands in the way of every further run, if anything does."""
        for vm in self.world.vms.values():
            if vm.vmid in self.monitor.foreign and (vm.vmid in range(1100, 1420) or vm.name != "postgres"):
                return f"VM {vm.vmid} of somebody else in our way"
            if vm.running and vm.ready_at == float("inf"):
                return f"{vm.name} never boots"
            if any(end == float("inf") for end in vm.leaves.values()):
                return f"{vm.name} has visitors that never leave"
        away = [*self.world.offline, *self.world.half]
        return f"{', '.join(away)} not there, or only half" if away else ""


def _carry_out(effect: Callable[[], object]) -> None:
    try:
        effect()
    except ThemsError:
        return


# From a seed


def schedule_of(seed: int, trace: Callable[[str], None] = lambda _line: None) -> Schedule:
    """Given a seed, play a schedule to its end. Raise Broken where an invariant does not hold."""
    chance = random.Random(seed)
    platform = make_platform(chance)
    if seed % DATABASES_EVERY == 1:
        platform = with_databases(platform, chance)
    schedule = Schedule(platform, chance, trace)
    wish = _begin_with_databases(schedule) if platform.database else _begin(schedule)
    if platform.database and seed % CHANGED_EVERY == 1:
        schedule.world.password = "second"
    if platform.database and chance.random() < 0.35:
        schedule.calm_at = disturb(schedule.world, chance, trace)
    if chance.random() < 0.3 and not schedule.kept():
        for tier in ("web", "lb"):
            schedule.furnish_idle(tier, chance.randint(0, 4), chance.choice((1, 30)))
        schedule.monitor.check()
    if seed % READY_EVERY == 2 and not schedule.kept():
        schedule.furnish_idle("web", seed % 4 + 1, 0, Phase.READY)
        schedule.monitor.check()
    if chance.random() < 0.15:
        _add_stranger(schedule)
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
    # What a dead or halted run had begun has ended by then, and all that disturbs for a while.
    calm = schedule.calm_at <= schedule.clock.now()
    schedule.clock.pass_by(max(120.0, schedule.calm_at - schedule.clock.now()))
    outcome = schedule.run(wish)
    # While another clone runs nobody can tell what an earlier one left: a later run names it, and a person removes it.
    if not calm or (outcome is not None and "was left by a failed clone" in outcome.message):
        outcome = _clean_runs(schedule, wish, outcome)
    if outcome is None or outcome.exit is not ExitCode.OK:
        if schedule.obstacle():
            return schedule
        raise Broken(f"converged, but the next run ends otherwise: {_why(outcome)}")
    if schedule.lost_node and len(wish.tiers) == 1:  # a balancer made meanwhile does not know what was on that node
        schedule.run(provision_wish(schedule.platform))
    schedule.assert_converged(wish)
    return _provision_after(schedule)


def _clean_runs(schedule: Schedule, wish: Wish, outcome: Outcome | None) -> Outcome | None:
    """Given how the latest run ended, run without faults until one ends well; return how the last one ended."""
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
    """A wish leaves alone what it does not ask for; provisioning mends that, too, on a platform with databases."""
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
    """Do what a refusal or a warning told the operator to do, where that is a command."""
    for vmid in re.findall(r"qm unlock (\d+)", " ".join((outcome.message, *outcome.warnings)) if outcome else ""):
        schedule.world.vms.pop(int(vmid), None)
    for refusal in outcome.refusals if outcome else ():
        if "it is a second" in refusal.measured:
            vm = schedule.world.vms[int(refusal.subject.split()[1])]
            schedule.world.power(vm, False)  # what runs on it leaves with it
            del schedule.world.vms[vm.vmid]
        if refusal.reference in ("balancer-unreachable", "proxy-unreachable"):
            schedule.run(provision_wish(schedule.platform, refusal.subject))
        # A member is missing, or somebody has changed something by hand.
        if refusal.reference in ("database-unreachable", "galera-majority", "proxies-disagree"):
            schedule.run(provision_wish(schedule.platform))


def _why(outcome: Outcome | None) -> str:
    return "killed" if outcome is None else f"{outcome.message} {[str(refusal) for refusal in outcome.refusals]}"


def _begin(schedule: Schedule) -> Wish:
    """Choose what there is and what is asked for."""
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
        return _begin_to_go_back(schedule)
    if kind == "upgrade":
        schedule.with_newer_template()
        return upgrade_wish("web", "lb")
    if kind == "replace":
        return provision_wish(platform, f"shop-web-{chance.randint(1, tier.baseline)}")
    return provision_wish(platform, f"shop-lb-{chance.randint(1, 2)}")


def upgrade_wish(*tiers: str) -> Wish:
    """Bring all machines of these tiers to their newest template."""
    return Wish("os-upgrade", lambda platform, clients: os_upgrade.job(
        platform, os_upgrade.Parameters(tiers), clients), tiers)  # fmt: skip


def _begin_to_go_back(schedule: Schedule) -> Wish:
    """All machines, or some, are from a new template, and most of those from before it are kept."""
    chance, build = schedule.chance, schedule.with_newer_template()
    new = [vm for vm in schedule.ours() if chance.random() < 0.8] or schedule.ours()
    for vm in new:
        schedule.restamp(vm, image=build)
    for tier in ("web", "lb"):
        replaced = sum(find_tier(schedule.platform, vm.name) == tier for vm in new)
        schedule.furnish_idle(tier, chance.randint(min(1, replaced), replaced), chance.uniform(0, 30))
    return Wish("os-rollback", lambda platform, clients: os_rollback.job(platform, os_rollback.Parameters(), clients),
                ("web", "lb"), tuple(vm.key for vm in new))  # fmt: skip


def _begin_with_databases(schedule: Schedule) -> Wish:
    """Choose what there is and what is asked for, of the database as a rule."""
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


def _add_stranger(schedule: Schedule) -> None:
    """Somebody else has an id of ours, a name of ours, a tag of ours, or a copy of one of our machines."""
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
    """Something fails at a random moment, by itself: a machine dies, or a node with all that is on it."""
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
        """A node but the record's loses something, and all that is on it runs on."""
        node, how = chance.choice(schedule.platform.proxmox.nodes[1:]), chance.choice([*NodeDegradation])
        world.half[node] = how
        schedule.clock.later(chance.uniform(60, 2000), lambda: world.half.pop(node, None))
        schedule.trace(f"{world.now():.1f} {node} {how}")

    seconds = chance.uniform(0, 200)
    schedule.calm_at = max(schedule.calm_at, schedule.clock.now() + seconds)
    schedule.clock.later(seconds, half if chance.random() < 0.3 and len(schedule.platform.proxmox.nodes) > 1 else die)


def _back_up(schedule: Schedule) -> None:
    """Proxmox backs machines up at a random moment, one or all."""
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
    """Run some times while things go wrong; return how the last one ended."""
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
        if faults.stall_at:  # who is held up cannot end soon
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
    """Half of the clusters are well; the others have one or two weak spots."""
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
    """The run is stopped for longer than its lease; meanwhile somebody else does the same."""
    schedule.trace(f"{schedule.clock.now():.1f} the run is stalled")
    schedule.clock.pass_by(TIMEOUTS.lease_s + schedule.chance.uniform(1, 60))
    schedule.run(wish)
    schedule.trace(f"{schedule.clock.now():.1f} the stalled run goes on")
