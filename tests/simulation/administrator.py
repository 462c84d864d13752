"""A schedule in which an administrator works on the platform's VMs and templates, as Proxmox's web interface allows.

Sources: qemu-server 9.2.6 (API2/Qemu.pm: the locks of `migrate_vm` and `snapshot`, the checks of `update_vm`) and
pve-manager 9.2.11 (API2/Backup.pm). To trace one: python -m tests.simulation.simulate --administrator --seed N
"""

import random
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from tests.simulation.schedules import Broken, Schedule, Wish, choose_wish, draw_schedule, provision_wish
from tests.simulation.session import Faults, Session
from tests.simulation.world import Vm
from thems_jobs.core.machines.identity import build_tags, read_stamp
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.output.status import render_summary
from thems_jobs.run.runner import preview

TAG, NOTE = "cost-centre-4711", "Ticket 4711"
WORKING_S, LONGEST_LOCK_S = 240.0, 600.0
# The remedy of these refusals is to run the same command again: the VMs to remove are now others.
REPEATED = ("plan-changed",)
INTERRUPTED = ("converge-failed", "unreachable")  # likewise, after the VM was shut down in the middle of a step


@dataclass
class Administrator:
    """Each public method is an everyday action on a VM that is not locked."""

    schedule: Schedule
    chance: random.Random
    additions: list[tuple[Vm, str, Callable[[], bool]]] = field(default_factory=list)  # with a check that it is there
    has_stopped_a_vm: bool = False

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
        has_disk = vm.vmid != self.schedule.platform.proxmox.record_vmid
        self.schedule.world.lock(vm, "backup", self.chance.uniform(1, LONGEST_LOCK_S if has_disk else 3))

    def take_snapshot(self, vm: Vm) -> None:
        if vm.address:
            vm.options["parent"] = "before"
            self.schedule.world.lock(vm, "snapshot", self.chance.uniform(1, 30))

    def migrate(self, vm: Vm) -> None:
        if others := [node for node in self.schedule.platform.proxmox.nodes if node != vm.node]:
            seconds = self.chance.uniform(5, 120) if vm.running else self.chance.uniform(0.5, 2)
            self.schedule.world.lock(vm, "migrate", seconds, self.chance.choice(others))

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

    def _act(self) -> None:
        world = self.schedule.world
        busy = {task.vmid for task in world.tasks.values() if task.ended_at is None}
        busy |= self.schedule.monitor.foreign.keys()
        free = [vm for vm in world.vms.values() if vm.pool and not (vm.lock or vm.ha_request or vm.vmid in busy)]
        if not free:
            return
        vm, action = self.chance.choice(free), self.chance.choice(ACTIONS)
        getattr(self, action)(vm)
        vm.version += 1
        self.schedule.trace(f"{world.now():.1f} the administrator: {action} {vm.name}")


METHODS = [name for name, value in vars(Administrator).items() if callable(value) and not name.startswith("_")]
ACTIONS = (*METHODS, "migrate", "migrate", "add_to_ha")


def play_administrator(seed: int, trace: Callable[[str], None] = lambda _line: None) -> None:
    """Run the seed's command while the administrator works. Raise Broken if an invariant is violated."""
    schedule = draw_schedule(seed, trace)
    wish, administrator = choose_wish(schedule), Administrator(schedule, random.Random(seed))
    for _ in range(administrator.chance.randint(1, 20)):
        schedule.clock.later(max(0.0, administrator.chance.uniform(-WORKING_S / 3, WORKING_S)), administrator._act)
    schedule.clock.pass_by(0.01)
    _finish(schedule, wish, lambda: administrator.has_stopped_a_vm)
    schedule.clock.pass_by(WORKING_S + LONGEST_LOCK_S)
    _check_verdict(schedule, _read_status(schedule))
    outcome = _finish(schedule, provision_wish(schedule.platform))
    schedule.assert_converged(wish)
    for vm, what, is_there in administrator.additions:
        if not is_there():
            raise Broken(f"the administrator's {what} of {vm.name} is erased")
    again = _finish(schedule, provision_wish(schedule.platform))
    for message in (outcome.message, again.message, _read_status(schedule)):
        _check_verdict(schedule, message)


def _read_status(schedule: Schedule) -> str:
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
