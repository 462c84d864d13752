"""A clone task dies: its orphaned VM is reported and blocks nothing, and runs wait for the storage lock."""

import random

import pytest

from tests.simulation.schedules import Schedule, make_platform, scale_wish
from tests.simulation.session import ProxmoxOfRun
from tests.simulation.world import HALF_CLONED, Odds, Vm
from thems_jobs.clients.proxmox import Task
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.jobs import scale


def scaled_up(schedule: Schedule, count: int) -> Outcome:
    until = schedule.clock.now() + 10**6
    outcome = schedule.run(scale_wish(schedule.platform, scale.Parameters({"web": count}, until, "show")))
    assert outcome is not None
    return outcome


def made() -> Schedule:
    schedule = Schedule(make_platform(random.Random(2)), random.Random(0))
    schedule.furnish(2, 2)
    return schedule


@pytest.mark.parametrize("locked_s", [30, 125, 150])
def test_a_storage_that_a_dead_worker_locked_is_waited_for(locked_s: float) -> None:
    schedule = made()
    schedule.world.storage_locked_until = schedule.clock.now() + locked_s
    outcome = scaled_up(schedule, 4)
    assert outcome.exit is ExitCode.OK, [outcome.message, *map(str, outcome.refusals)]
    assert schedule.monitor.serving() == 4
    assert "await-unlock" in {step.action for step in outcome.steps}


def test_a_storage_that_stays_locked_is_reported() -> None:
    schedule = made()
    schedule.world.storage_locked_until = schedule.clock.now() + 10**6
    outcome = scaled_up(schedule, 3)
    assert outcome.exit is ExitCode.HALTED
    assert "cfs-lock 'storage-shared'" in str(outcome.refusals[0])


def test_an_orphaned_clone_blocks_nothing_and_is_reported_with_a_removal_command() -> None:
    """This holds without a trace of the clone too: the intent is gone, and the VM has no name and no pool."""
    schedule = made()
    schedule.world.vms[1102] = left = Vm(1102, "", "pve1", "", HALF_CLONED, lock="clone", created_at=0.0)
    before = left.state()
    for count in (3, 4):
        outcome = scaled_up(schedule, count)
        assert outcome.exit is ExitCode.DEGRADED, [outcome.message, *map(str, outcome.refusals)]
        assert "qm unlock 1102 && qm destroy 1102 --destroy-unreferenced-disks 1" in " ".join(outcome.warnings)
    assert left.state() == before
    assert schedule.monitor.serving() == 4


def test_a_clone_that_ends_during_observation_is_not_reported_as_orphaned(monkeypatch: pytest.MonkeyPatch) -> None:
    """An operator who followed that advice would destroy the next VM with that VMID."""
    schedule = made()
    schedule.world.vms[1102] = Vm(1102, "", "pve1", "", HALF_CLONED, lock="clone", created_at=0.0)
    monkeypatch.setattr(ProxmoxOfRun, "is_cloning", lambda _: bool(schedule.world.vms.pop(1102, None)) and False)
    outcome = scaled_up(schedule, 3)
    assert outcome.exit is ExitCode.OK, [outcome.message, *map(str, outcome.refusals)]
    assert not outcome.warnings


def test_a_dead_clone_worker_only_delays_the_run() -> None:
    schedule = made()
    schedule.world.odds = Odds(clone_dies=1.0)
    schedule.clock.later(5, lambda: setattr(schedule.world, "odds", Odds()))
    outcome = scaled_up(schedule, 3)
    assert outcome.exit is ExitCode.DEGRADED, [outcome.message, *map(str, outcome.refusals)]
    assert "qm unlock" in outcome.message
    assert schedule.monitor.serving() == 3


def waited_s(*before_s: float) -> float:
    """Return a run's total wait for its clones, after earlier clones on the cluster took `before_s` seconds."""
    schedule = made()
    for number, seconds in enumerate(before_s):
        began = schedule.clock.now() - 1000
        task = Task(f"UPID:{number}", "pve1", "qmclone", 5000 + number, "root@pam", began, began + seconds, "")
        schedule.world.tasks[task.upid] = task
    waits = [step for step in scaled_up(schedule, 4).steps if step.action == "await-clone"]
    return sum((step.ended_at or step.started_at) - step.started_at for step in waits)


def test_a_quick_clone_is_noticed_in_time_although_others_took_long() -> None:
    """Copying a template to another node is such a slow clone: it copies the whole disk."""
    assert waited_s(3.0, 300.0) < 1.2 * waited_s(3.0)
