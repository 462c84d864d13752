"""A schedule in which an administrator works on the platform's VMs and templates, as Proxmox's web interface allows.

Sources: qemu-server 9.2.6 (API2/Qemu.pm: the locks of `migrate_vm` and `snapshot`, the checks of `update_vm`) and
pve-manager 9.2.11 (API2/Backup.pm). To trace one: python -m tests.simulation.simulate --administrator --seed N
"""

import inspect
import random
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from tests.simulation.nights import DAY_S, HOUR_S, Shop
from tests.simulation.schedules import Broken, Schedule, Wish, choose_wish, draw_schedule, provision_wish
from tests.simulation.session import Faults, Session
from tests.simulation.world import Vm, World
from thems_jobs.core.machines.identity import build_tags, read_stamp
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.output.status import render_summary
from thems_jobs.run.runner import preview

TAG, NOTE = "cost-centre-4711", "Ticket 4711"
FREQUENT = ("migrate", "migrate", "add_to_ha")
WORKING_S, LONGEST_LOCK_S = 240.0, 600.0
# The remedy of these refusals is to run the same command again: the VMs to remove are now others.
REPEATED = ("plan-changed",)
INTERRUPTED = ("converge-failed", "unreachable")  # likewise, after the VM was shut down in the middle of a step


@dataclass
class Administrator:
    """Each public method is an everyday action on a VM that is not locked."""

    world: World
    chance: random.Random
    trace: Callable[[str], None]
    additions: list[tuple[Vm, str, Callable[[], bool]]] = field(default_factory=list)  # with a check that it is there

    def tag(self, vm: Vm) -> None:
        vm.tags = tuple(sorted({*vm.tags, TAG}))
        self.additions.append((vm, "tag", lambda: TAG in vm.tags))

    def untag(self, vm: Vm) -> None:
        if vm.protection:
            vm.tags = tuple(tag for tag in vm.tags if tag != "thems")

    def annotate(self, vm: Vm) -> None:
        vm.description = self.chance.choice((f"{NOTE}\n{vm.description}", f"{vm.description}\n{NOTE}"))
        self.additions.append((vm, "note", lambda: NOTE in vm.description))

    def set_option(self, vm: Vm) -> None:
        vm.options["startup"] = "order=2"
        self.additions.append((vm, "start order", lambda: "startup" in vm.options))

    def switch_off(self, vm: Vm) -> None:
        if vm.protection:
            key = self.chance.choice(("onboot", "agent", "protection"))
            vm.protection = key != "protection"
            vm.options |= {key: "0"} if vm.protection else {}

    def shrink(self, vm: Vm) -> None:
        if vm.protection:
            vm.options["memory"] = "256"

    def enable_firewall(self, vm: Vm) -> None:
        if vm.protection and "firewall" not in vm.options["net0"]:
            vm.options["net0"] += ",firewall=1"
            self.additions.append((vm, "firewall", lambda: "firewall=1" in vm.options["net0"]))

    def add_to_ha(self, vm: Vm) -> None:
        if vm.protection and vm.running:
            vm.ha = "started"

    def add_to_backup_job(self, vm: Vm) -> None:
        vm.backup_job = "nightly"

    def back_up(self, vm: Vm) -> None:
        has_disk = vm.vmid != self.world.platform.proxmox.record_vmid
        self.world.lock(vm, "backup", self.chance.uniform(1, LONGEST_LOCK_S if has_disk else 3))

    def take_snapshot(self, vm: Vm) -> None:
        if vm.address:
            vm.options["parent"] = "before"
            self.world.lock(vm, "snapshot", self.chance.uniform(1, 30))

    def migrate(self, vm: Vm) -> None:
        others = [node for node in self.world.platform.proxmox.nodes if node != vm.node]
        if others and self.world.has_shared_storage:
            seconds = self.chance.uniform(5, 120) if vm.running else self.chance.uniform(0.5, 2)
            self.world.lock(vm, "migrate", seconds, self.chance.choice(others))

    def _act(self, among: Callable[[Vm], bool]) -> None:
        world = self.world
        busy = {task.vmid for task in world.tasks.values() if task.ended_at is None}
        free = [vm for vm in world.vms.values() if vm.pool and not (vm.lock or vm.ha_request or vm.vmid in busy)]
        if free := [*filter(among, free)]:
            actions = [name for name in dir(self) if inspect.ismethod(getattr(self, name)) and name[0] != "_"]
            vm, action = self.chance.choice(free), self.chance.choice((*actions, *FREQUENT))
            getattr(self, action)(vm)
            vm.version += 1
            self.trace(f"{world.now():.1f} the administrator: {action} {vm.name} ({vm.vmid})")

    def _check_additions(self) -> None:
        for vm, what, is_there in self.additions:
            if not is_there():
                raise Broken(f"the administrator's {what} of {vm.name} is erased")


@dataclass(kw_only=True)
class BoldAdministrator(Administrator):
    """Adds the actions that a schedule's invariants must know of."""

    schedule: Schedule
    has_stopped_a_vm: bool = False

    def clone(self, vm: Vm) -> None:
        """The copy has the next free VMID, and the source's Notes and tags. It stays off."""
        world = self.schedule.world
        vmid, pool = max(5000, *world.vms) + 1, self.chance.choice((vm.pool, "other"))
        world.vms[vmid] = Vm(vmid, f"Copy-of-VM-{vm.name}", vm.node, pool, vm.description, vm.tags, dict(vm.options))
        self.schedule.monitor.foreign[vmid] = world.vms[vmid].state()

    def shut_down(self, vm: Vm) -> None:
        """Only a serving web server, and only one: the shop is meant to survive that."""
        world, web = self.schedule.world, self.schedule.in_use("web")
        if vm in web and vm.protection and not vm.ha and all(world.up(one) for one in web):
            self.schedule.monitor.expect_less()
            world.power(vm, False)
            self.has_stopped_a_vm = True
            for balancer in self.schedule.in_use("balancer"):
                balancer.leaves.pop(vm.name, None)

    def reboot(self, vm: Vm) -> None:
        if vm.running:
            self.shut_down(vm)
            if not vm.running:
                self.schedule.world.power(vm, True)


def play_administrator(seed: int, trace: Callable[[str], None] = lambda _line: None) -> None:
    """Run the seed's command while the administrator works. Raise Broken if an invariant is violated."""
    schedule = draw_schedule(seed, trace)
    wish = choose_wish(schedule)
    administrator = BoldAdministrator(schedule.world, random.Random(seed), trace, schedule=schedule)
    act = partial(administrator._act, lambda vm: vm.vmid not in schedule.monitor.foreign)
    for _ in range(administrator.chance.randint(1, 20)):
        schedule.clock.later(max(0.0, administrator.chance.uniform(-WORKING_S / 3, WORKING_S)), act)
    schedule.clock.pass_by(0.01)
    _finish(schedule, wish, lambda: administrator.has_stopped_a_vm)
    schedule.clock.pass_by(WORKING_S + LONGEST_LOCK_S)
    _check_verdict(schedule, read_status(schedule))
    outcome = _finish(schedule, provision_wish(schedule.platform))
    schedule.assert_converged(wish)
    administrator._check_additions()
    again = _finish(schedule, provision_wish(schedule.platform))
    for message in (outcome.message, again.message, read_status(schedule)):
        _check_verdict(schedule, message)


def play_night(shop: Shop, chance: random.Random) -> None:
    """Upgrade two tiers while the administrator works on their templates and build VMs. The night must succeed."""
    administrator, shop.tiers = Administrator(shop.world, chance, print), chance.sample(shop.tiers, 2)
    names = {shop.platform.tiers[tier].template.name for tier in shop.tiers}
    start_s = DAY_S - shop.clock.now() % DAY_S + 2 * HOUR_S
    for _ in range(chance.randint(50, 400)):
        act = partial(administrator._act, lambda vm: vm.name in names)
        shop.clock.later(start_s + chance.uniform(-60, HOUR_S), act)
    try:
        shop.upgrade(shop.tiers)
    except AssertionError as error:  # a template has moved to the node of its copy; a scheduled run would resume
        if "reference='plan-changed'" not in str(error):
            raise
        shop.upgrade(shop.tiers)
    administrator._check_additions()


def read_status(schedule: Schedule) -> str:
    """Return the last line of `status`."""
    platform = schedule.platform
    session = Session(schedule.world, schedule.chance, Faults(), lambda: None, schedule.late, schedule.clock.stop)
    plan, facts = preview(provision_wish(platform).job(platform, schedule.connect(session, schedule.clock)))
    return render_summary(platform, facts, plan, None, 0).plain


def _check_verdict(schedule: Schedule, message: str) -> None:
    if "as declared" in message and (differences := _list_differences(schedule)):
        raise Broken(f"{message} But: {differences}")


def _finish(schedule: Schedule, wish: Wish, is_interrupted: Callable[[], bool] = lambda: False) -> Outcome:
    """Run a command, which must succeed. It is repeated only if it says so."""
    for _ in range(3):
        outcome = schedule.run(wish)
        assert outcome
        if outcome.exit is ExitCode.OK:
            return outcome
        repeated = REPEATED + (INTERRUPTED if is_interrupted() else ())
        if not outcome.refusals or any(refusal.reference not in repeated for refusal in outcome.refusals):
            break
    raise Broken(f"{outcome.message} {[refusal.reference for refusal in outcome.refusals]}")


def _list_differences(schedule: Schedule) -> list[str]:
    """Return what is not as declared, from the model alone."""
    found, platform = list[str](), schedule.platform
    for name, tier in platform.tiers.items():
        vms = schedule.in_use(name)
        for vm in vms:
            stamp = read_stamp(vm.description)
            is_on = vm.protection and vm.options["onboot"] == "1" and vm.options["agent"] != "0"
            if not (is_on and stamp and {*build_tags(stamp)} <= {*vm.tags}):
                found.append(f"{vm.name} has {vm.options} and {vm.tags}")
            if not vm.running:
                found.append(f"{vm.name} is off")
            if int(vm.options["memory"]) < tier.memory_mib:
                found.append(f"{vm.name} is too small")
        most = max(Counter(vm.node for vm in vms).values())
        survives = len(vms) - most > (len(vms) // 2 if tier.role == "database" else 0)
        if not survives and (most - 1) * len(platform.proxmox.nodes) >= len(vms):
            found.append(f"{name} needlessly depends on one node")
    return found
