"""The run queue: concurrent manual and scheduled runs on one platform."""

import os
import random
from concurrent.futures import ProcessPoolExecutor
from dataclasses import replace

import pytest

from tests.simulation.concurrent_runs import ClockOfRun, Stage, Together, all_of
from tests.simulation.schedules import Schedule, Wish, make_platform, provision_wish, scale_wish
from tests.simulation.schedules_databases import with_databases
from tests.simulation.session import Faults
from tests.simulation.simulate import SLICE
from tests.support.sampling import WHOLE, seed
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.record import Claim, Lease, Record, write
from thems_jobs.jobs import backup, scale
from thems_jobs.run.resume import run_in_turn

SCHEDULES = int(os.environ.get("THEMS_SEEDS") or ("1000" if WHOLE else "40"))


@pytest.mark.timeout(0)
def test_manual_runs_have_priority_and_all_runs_converge(capsys: pytest.CaptureFixture[str]) -> None:
    begin, end = seed(), seed() + SCHEDULES
    slices = [range(first, min(first + SLICE, end)) for first in range(begin, end, SLICE)]
    with ProcessPoolExecutor() as processes:
        wrong = [text for found in processes.map(all_of, slices) for text in found]
    with capsys.disabled():
        print(f"\n{SCHEDULES} schedules of several runs from seed {begin}, {len(wrong)} broken")
    assert not wrong, "\n".join(wrong[:10])


class Meeting:
    """A platform with an expired claim, and runs that start at chosen times."""

    def __init__(self, web: int) -> None:
        self.schedule = Together(make_platform(random.Random(2)), random.Random(0))
        now = self.schedule.clock.now()
        self.schedule.furnish(web, 2, (Claim("over", {"web": web}, now - 1, "anna"),))
        self.stage = Stage(self.schedule.clock, self.schedule.chance)
        self.machines = self.web()

    def web(self) -> set[int]:
        return {vm.vmid for vm in self.schedule.ours() if vm.name.startswith("shop-web")}

    def enter(self, after_s: float, wish: Wish, faults: Faults | None = None, **how: bool) -> None:
        def play(clock: ClockOfRun) -> None:
            self.schedule.play(wish, faults or Faults(), clock, **{"any_plan": True, **how})

        self.stage.enter(after_s, play)

    def up(self, web: int, name: str = "show") -> Wish:
        until = self.schedule.clock.now() + 10**6
        return scale_wish(self.schedule.platform, scale.Parameters({"web": web}, until, name, by=name))

    def play(self) -> list[Outcome]:
        """Return the outcomes in the order in which the runs started."""
        self.stage.play()
        return [outcome for _, outcome in sorted(self.schedule.outcomes.items()) if outcome]


def waits_of(outcome: Outcome) -> list[str]:
    return [step.target for step in outcome.steps if step.action == "await-turn"]


def test_a_scheduled_run_undrains_and_yields_to_a_manual_run() -> None:
    meeting = Meeting(web=4)
    meeting.enter(0, scale_wish(meeting.schedule.platform, scale.Parameters()), scheduled=True)
    meeting.enter(4, meeting.up(4))
    clock, person = meeting.play()
    assert (clock.exit, person.exit) == (ExitCode.OK, ExitCode.OK)
    assert clock.message.startswith("Yielded to run-2 (scale)")
    assert waits_of(person) == ["run-1"]
    assert meeting.web() == meeting.machines, "nothing was removed, and nothing had to be created"


def test_manual_runs_queue_in_order_and_scheduled_runs_skip() -> None:
    meeting = Meeting(web=2)
    meeting.enter(0, meeting.up(3, "first"))
    meeting.enter(5, meeting.up(4, "second"))
    meeting.enter(10, meeting.up(4, "third"))
    meeting.enter(15, scale_wish(meeting.schedule.platform, scale.Parameters()), scheduled=True)
    first, second, third, clock = meeting.play()
    assert waits_of(first) == []
    assert waits_of(second) == ["run-1"]
    assert waits_of(third) == ["run-1", "run-2"]
    assert clock.message.startswith("Skipped: the platform is held by run-1 (scale since ")
    assert len(meeting.web()) == 4


@pytest.mark.parametrize(("held_s", "code"), [(1200, ExitCode.OK), (7200, ExitCode.DEGRADED)])
def test_a_scheduled_backup_waits_for_the_hourly_update(held_s: float, code: ExitCode) -> None:
    schedule = Schedule(with_databases(make_platform(random.Random(2)), random.Random(2)), random.Random(0))
    schedule.furnish(1, 2, databases=3)
    lease = Lease("other", "timer", schedule.clock.now() + held_s, work="wordpress-update")
    schedule.world.vms[1000].description = write(Record(lease=lease), "shop")
    parameters = backup.Parameters(schedule.clock.now())
    wish = Wish("backup", lambda platform, clients: backup.job(platform, parameters, clients), ("db",))
    outcome = schedule.run(replace(wish, apply=lambda _clients, *arguments: run_in_turn(*arguments)), scheduled=True)
    assert outcome
    assert (outcome.exit, bool(outcome.steps)) == (code, code is ExitCode.OK), outcome.message
    assert all(step.started_at >= lease.until for step in outcome.steps)


@pytest.mark.parametrize("any_plan", [False, True], ids=["that plan", "whatever is needed"])
def test_an_approved_plan_that_another_run_invalidated_is_refused(any_plan: bool) -> None:
    """The first run takes the VM name that the second run planned to use."""
    meeting = Meeting(web=2)
    meeting.enter(0, provision_wish(meeting.schedule.platform, "shop-web-1"))
    meeting.enter(1, meeting.up(4), any_plan=any_plan)
    _, second = meeting.play()
    if any_plan:
        assert second.exit is ExitCode.OK, second.message
        return
    assert second.exit is ExitCode.REFUSED
    assert "nothing was changed" in second.message
    (refusal,) = second.refusals
    assert "new in this plan: shop-web-1 is added" in refusal.measured
    assert second.plan.digest in refusal.measured
