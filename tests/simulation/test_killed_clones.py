"""A clone's worker dies: what it leaves is named and stops nothing, and the lock of its storage is outwaited."""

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


def test_a_storage_that_stays_locked_is_named() -> None:
    schedule = made()
    schedule.world.storage_locked_until = schedule.clock.now() + 10**6
    outcome = scaled_up(schedule, 3)
    assert outcome.exit is ExitCode.HALTED
    assert "cfs-lock 'storage-shared'" in str(outcome.refusals[0])


def test_what_a_dead_worker_left_stops_nothing_and_is_named_with_what_removes_it() -> None:
    """Also a run that knows nothing of the clone any more: its intent is gone, the VM has no name and no pool."""
    schedule = made()
    schedule.world.vms[1102] = left = Vm(1102, "", "pve1", "", HALF_CLONED, lock="clone", created_at=0.0)
    before = left.state()
    for count in (3, 4):
        outcome = scaled_up(schedule, count)
        assert outcome.exit is ExitCode.DEGRADED, [outcome.message, *map(str, outcome.refusals)]
        assert "qm unlock 1102 && qm destroy 1102 --destroy-unreferenced-disks 1" in " ".join(outcome.warnings)
    assert left.state() == before
    assert schedule.monitor.serving() == 4


def test_a_clone_that_ends_while_it_is_looked_at_is_not_named_for_removal(monkeypatch: pytest.MonkeyPatch) -> None:
    """Who was told to destroy it would destroy what has the id by then."""
    schedule = made()
    schedule.world.vms[1102] = Vm(1102, "", "pve1", "", HALF_CLONED, lock="clone", created_at=0.0)
    monkeypatch.setattr(ProxmoxOfRun, "is_cloning", lambda _: bool(schedule.world.vms.pop(1102, None)) and False)
    outcome = scaled_up(schedule, 3)
    assert outcome.exit is ExitCode.OK, [outcome.message, *map(str, outcome.refusals)]
    assert not outcome.warnings


def test_a_worker_that_dies_costs_a_run_some_minutes_and_no_more() -> None:
    schedule = made()
    schedule.world.odds = Odds(clone_dies=1.0)
    schedule.clock.later(5, lambda: setattr(schedule.world, "odds", Odds()))
    outcome = scaled_up(schedule, 3)
    assert outcome.exit is ExitCode.DEGRADED, [outcome.message, *map(str, outcome.refusals)]
    assert "qm unlock" in outcome.message
    assert schedule.monitor.serving() == 3


def waited_s(*before_s: float) -> float:
    """Return how long a run waits for its clones in all, after others on this cluster took so many seconds."""
    schedule = made()
    for number, seconds in enumerate(before_s):
        began = schedule.clock.now() - 1000
        task = Task(f"UPID:{number}", "pve1", "qmclone", 5000 + number, "root@pam", began, began + seconds, "")
        schedule.world.tasks[task.upid] = task
    waits = [step for step in scaled_up(schedule, 4).steps if step.action == "await-clone"]
    return sum((step.ended_at or step.started_at) - step.started_at for step in waits)


def test_a_quick_clone_is_noticed_in_time_although_others_took_long() -> None:
    """As that of a template from node to node, which is a copy of its whole disk."""
    assert waited_s(3.0, 300.0) < 1.2 * waited_s(3.0)
