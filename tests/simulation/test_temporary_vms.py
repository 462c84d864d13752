"""A run with a temporary VM yields or is killed at any moment. That VM never serves, and never delays a scale-out."""

import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

import pytest

from tests.simulation.concurrent_runs import Stage, Together
from tests.simulation.schedules import TIMEOUTS, Wish, provision_wish, scale_wish
from tests.simulation.session import Faults
from tests.simulation.test_warm_pool import MAKE, begin, done, made, show
from tests.support.sampling import WHOLE
from thems_jobs.core.facts import Facts
from thems_jobs.core.job import Job, StepResult
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.plan import Action, Plan, Step
from thems_jobs.core.planners.temporary_vms import plan_temporary_vms
from thems_jobs.core.schema.platform import Platform
from thems_jobs.jobs import scale
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import perform

STANDBY = 2


@dataclass
class Task:
    """A job that works on a temporary web server. `used` are the host keys of the VMs that it has worked on."""

    used: set[str] = field(default_factory=set)

    def build(self, platform: Platform, clients: Clients) -> Job:
        def plan(facts: Facts) -> Plan:
            return plan_temporary_vms(platform, facts, ["web"], None if self.used else Step(Action.LOAD_TEST, ""), "")

        return build_job("load-test", platform, clients, observe, plan, self.perform)

    def perform(
        self, platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts
    ) -> Mapping[str, StepResult]:
        if steps[0].action is not Action.LOAD_TEST:
            return perform(platform, clients, steps, facts)
        self.used.add(facts.machines[steps[0].target].host_key)
        return {}

    @property
    def wish(self) -> Wish:
        return Wish("load-test", self.build, ("web",))


def begin_with_pool(seed: int) -> Together:
    model = begin(STANDBY)
    schedule = Together(model.platform, random.Random(seed))
    schedule.furnish(model.platform.tiers["web"].baseline, 2)
    done(schedule, MAKE)
    return schedule


def list_host_keys(schedule: Together) -> set[str]:
    return {vm.key for vm in schedule.ours()}


@pytest.mark.parametrize("more", [1, STANDBY + 1], ids=["within the warm pool", "beyond it"])
@pytest.mark.parametrize("after_s", range(0, 100, 4 if WHOLE else 8))
def test_a_scale_out_keeps_its_approved_plan_and_takes_standby_vms_first(after_s: int, more: int) -> None:
    schedule, task = begin_with_pool(after_s), Task()
    stage, wish = Stage(schedule.clock, schedule.chance), show(schedule, more)
    stage.enter(0, lambda clock: schedule.play(task.wish, Faults(), clock, any_plan=True, scheduled=True))
    stage.enter(after_s, lambda clock: schedule.play(wish, Faults(), clock, any_plan=False))
    stage.play()
    (scaled,) = [one for one in schedule.outcomes.values() if one and one.command == wish.command]
    assert scaled.exit is ExitCode.OK, (scaled.message, scaled.refusals)
    assert sum(step.action == "wake" for step in scaled.steps) == min(more, STANDBY)
    assert len(made(scaled)) <= max(0, more - STANDBY)
    assert task.used.isdisjoint(list_host_keys(schedule))
    done(schedule, scale_wish(schedule.platform, scale.Parameters()))


@pytest.mark.parametrize("command", ["provision", "warm-pool"])
def test_a_command_with_nothing_to_do_does_not_interrupt_the_task(command: str) -> None:
    schedule, task = begin_with_pool(0), Task()
    stage, wish = Stage(schedule.clock, schedule.chance), provision_wish(schedule.platform)
    whole = done(begin_with_pool(0), Task().wish)
    (booted_s,) = [step.started_at - whole.started_at for step in whole.steps if step.action == "converge"]
    stage.enter(0, lambda clock: schedule.play(task.wish, Faults(), clock, any_plan=True, scheduled=True))
    idle = MAKE if command == "warm-pool" else wish
    stage.enter(booted_s, lambda clock: schedule.play(idle, Faults(), clock, any_plan=True))
    stage.play()
    results = [one.message.partition(":")[0] for one in schedule.outcomes.values() if one]
    assert sorted(results) == ["Done", "Nothing to do"]
    assert task.used


@pytest.mark.parametrize("command", ["scale out", "scheduled scale", "provision", "warm-pool"])
def test_the_next_run_discards_the_vm_of_a_killed_run(command: str) -> None:
    whole, task = begin_with_pool(0), Task()
    done(whole, task.wish)
    assert whole.last
    left = 0
    spread = range(whole.last.calls - 1, 0, -1 if WHOLE else -whole.last.calls // 6)
    for kill_at in sorted({*spread, *whole.last.writes[-6:-3]}):  # those writes remove the used VM
        schedule, task = begin_with_pool(0), Task()
        schedule.run(task.wish, Faults(kill_at=kill_at, kill_how="after"))
        schedule.working.clear()
        schedule.clock.pass_by(TIMEOUTS.lease_s + 60)
        left += (is_left := bool(task.used & list_host_keys(schedule)))
        if command == "warm-pool":  # it needs one more VM
            web = replace(schedule.platform.tiers["web"], warm_pool=STANDBY + 1)
            schedule.platform = replace(schedule.platform, tiers={**schedule.platform.tiers, "web": web})
        wishes = {
            "scale out": show(schedule, STANDBY + 1), "provision": provision_wish(schedule.platform),
            "scheduled scale": scale_wish(schedule.platform, scale.Parameters()), "warm-pool": MAKE,
        }  # fmt: skip
        phases = {row.phase for row in done(schedule, wishes[command]).before}
        assert "temporary" in phases or not is_left
        assert task.used.isdisjoint(list_host_keys(schedule)), kill_at
    assert left, "no kill left a used VM behind"
