"""A run that has nothing to do reassures. Each sentence is checked where it is true, and where it would be false."""

import random
from collections.abc import Callable

import pytest

from tests.simulation.schedules import Schedule, Wish, make_platform, provision_wish
from tests.simulation.session import Faults, Session
from tests.simulation.test_os_rollback import BACK
from tests.simulation.test_os_upgrade import UPGRADE, done
from tests.simulation.world import Vm
from thems_jobs.jobs.autoscale import Autoscaler


def lose_node(schedule: Schedule, vm: Vm) -> None:
    schedule.world.offline.add(vm.node)
    schedule.lost_node = True


FAULTS: dict[str, Callable[[Schedule, Vm], None]] = {
    "stopped": lambda schedule, vm: schedule.world.power(vm, False),
    "hung": lambda schedule, vm: schedule.world.hang(vm),
    "node offline": lose_node,
}


def upgrade() -> Schedule:
    """Return a platform on several nodes, after an OS upgrade."""
    schedule = Schedule(make_platform(random.Random(5)), random.Random(0))
    schedule.furnish(schedule.platform.tiers["web"].baseline, 2)
    schedule.with_newer_template()
    done(schedule)
    return schedule


def say(schedule: Schedule, wish: Wish) -> str:
    outcome = schedule.run(wish)
    assert outcome
    return outcome.message


def break_web_server(schedule: Schedule, fault: str) -> None:
    spared = schedule.world.vms[schedule.platform.proxmox.record_vmid].node
    schedule.monitor.expect_less()
    FAULTS[fault](schedule, next(vm for vm in schedule.in_use("web") if vm.node != spared))
    schedule.clock.pass_by(600)


@pytest.mark.parametrize("fault", FAULTS)
def test_a_platform_with_a_broken_vm_is_not_as_declared(fault: str) -> None:
    schedule, sentence = upgrade(), "Nothing to do: everything is as declared."
    assert say(schedule, provision_wish(schedule.platform)) == sentence
    break_web_server(schedule, fault)
    assert say(schedule, provision_wish(schedule.platform)) != sentence


@pytest.mark.parametrize("fault", FAULTS)
def test_a_broken_vm_is_not_said_to_serve_after_a_rollback(fault: str) -> None:
    schedule, sentence = upgrade(), "the VMs from before the last OS upgrade are serving"
    done(schedule, BACK)
    assert sentence in say(schedule, BACK)
    break_web_server(schedule, fault)
    assert sentence not in say(schedule, BACK)


def test_a_vm_that_cannot_be_read_is_not_said_to_be_upgraded() -> None:
    schedule, sentence = upgrade(), "VMs are from the newest template"
    assert sentence in say(schedule, UPGRADE)
    break_web_server(schedule, "node offline")
    assert sentence not in say(schedule, UPGRADE)


def test_a_demand_that_cannot_be_measured_is_a_problem() -> None:
    """`autoscale` says that the web servers meet the demand only without a problem."""
    schedule = Schedule(make_platform(random.Random(5)), random.Random(0))
    schedule.furnish(0, 0)
    clock = schedule.clock
    clients = schedule.connect(Session(schedule.world, schedule.chance, Faults(), lambda: None, [], clock.stop), clock)
    autoscaler = Autoscaler(schedule.platform, clients, clock.now() + 30, True, lambda _demand: None)
    assert not list(autoscaler.watch())
    assert "demand cannot be measured" in autoscaler.problem
