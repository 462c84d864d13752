"""The runner's own guarantees, tested with handwritten plans."""

import random
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import replace
from typing import Any

import pytest

from tests.simulation.clock import VirtualClock
from tests.simulation.schedules import make_platform
from thems_jobs.core.facts import Facts
from thems_jobs.core.job import Job, RefreshScope, StepResult
from thems_jobs.core.outcome import ExitCode, Outcome, StepRun
from thems_jobs.core.plan import Action, Change, Plan, Refusal, Step, Wait
from thems_jobs.core.record import Record
from thems_jobs.errors import StepFailed, ThemsError, Transient
from thems_jobs.run.runner import Options, run

HELD_UP = Step(Action.ADD_BACKEND, "shop-web-3")
BALANCER = Step(Action.CONVERGE, "shop-balancer-1")
OPTIONS = Options("command", "anna", lambda _plan, _facts: True, "token")

Perform = Callable[[Sequence[Step]], Mapping[str, StepResult]]


def build_job(clock: VirtualClock, plan: Callable[[Facts], Plan], perform: Perform) -> Job:
    """Return a minimal job whose only facts are the time and the record."""
    facts = [Facts(clock.now(), Record())]

    def change_record(change: object) -> Record:
        assert callable(change)
        facts[0] = replace(facts[0], record=change(facts[0].known_record))
        return facts[0].known_record

    def observe(_before: Facts | None, _look: RefreshScope) -> Facts:
        return replace(facts[0], at=clock.now())

    platform = make_platform(random.Random(1))
    return Job("made up", platform, observe, plan, lambda steps, _facts: perform(steps), change_record, lambda: None)


def run_job(plan: Callable[[Facts], Plan], perform: Perform, seed: int = 1) -> Outcome:
    clock = VirtualClock(random.Random(seed))
    return run(build_job(clock, plan, perform), clock, OPTIONS, lambda _step: None)


def run_plans(first: Plan, then: Plan, errors: Mapping[str, ThemsError]) -> tuple[Outcome, int]:
    """Run a job whose plan changes after the first attempt. Return its outcome and how often it was planned."""
    tried, planned = list[str](), list[int]()

    def plan(_facts: Facts) -> Plan:
        planned.append(1)
        assert len(planned) < 1000, "the runner is looping"
        return then if tried else first

    def perform(steps: Sequence[Step]) -> Mapping[str, StepResult]:
        tried.extend(step.key for step in steps)
        return {step.key: StepResult(errors.get(step.key)) for step in steps}

    return run_job(plan, perform), len(planned)


class SlowClock(VirtualClock):
    """Each step takes two minutes."""

    def submit(self, call: Callable[[], Any]) -> "Future[Any]":
        future: Future[Any] = Future()
        self.later(120, lambda: future.set_result(call()))
        return future


def test_a_long_step_s_progress_is_shown_while_it_runs() -> None:
    clock, step = SlowClock(random.Random(1)), Step(Action.TEST_RELEASE, "shop-web-3")
    shown, plans = list[StepRun](), [Plan((step,), changes=(Change("create", step.target, "", ""),))]

    def perform(_steps: Sequence[Step]) -> Mapping[str, StepResult]:
        plans.append(Plan())
        return {step.key: StepResult()}

    job = build_job(clock, lambda _facts: plans[-1], perform)
    clock.later(30, lambda: job.progress.update({step.target: "restoring the backup"}))
    clock.later(60, lambda: job.progress.update({step.target: "testing the new release"}))
    assert run(job, clock, OPTIONS, shown.append).exit is ExitCode.OK
    assert [(one.outcome, one.detail) for one in shown] == [
        ("running", ""), ("running", "restoring the backup"), ("running", "testing the new release"), ("ok", ""),
    ]  # fmt: skip


def test_vms_that_boot_at_almost_the_same_time_are_configured_by_one_playbook() -> None:
    """The first VM waits briefly for the others, but not for one that is much later."""
    boots_s = {"shop-web-1": 27, "shop-web-2": 28, "shop-web-3": 31, "shop-web-4": 50}
    began, playbooks = list[float](), list[set[str]]()

    def plan(facts: Facts) -> Plan:
        began.append(facts.at)
        steps = list[Step]()
        for name in boots_s.keys() - set().union(*playbooks):
            configure = Step(Action.CONVERGE, name, batch="converge web")
            if facts.at < began[0] + boots_s[name]:
                boot = Step(Action.AWAIT_BOOT, name, wait=Wait("it boots", 1, 100))
                steps += [boot, replace(configure, after=frozenset({boot.key}))]
            else:
                steps.append(configure)
        return Plan(tuple(steps), changes=tuple(Change("create", step.target, "", "") for step in steps))

    def perform(steps: Sequence[Step]) -> Mapping[str, StepResult]:
        playbooks.append({step.target for step in steps})
        return {step.key: StepResult() for step in steps}

    assert run_job(plan, perform).exit is ExitCode.OK
    assert playbooks == [{"shop-web-1", "shop-web-2", "shop-web-3"}, {"shop-web-4"}]


@pytest.mark.parametrize("seed", range(9))
def test_a_vm_has_one_step_at_a_time_even_if_the_first_effect_is_observed_early(seed: int) -> None:
    """Otherwise the first step would overwrite the second one's result with the VM's earlier state."""
    done = set[Action]()
    restore, configure = (Step(action, "shop-db-1") for action in (Action.UNDRAIN, Action.CONVERGE))
    boot = Step(Action.AWAIT_BOOT, "shop-db-2", wait=Wait("it boots", 0.1, 100))  # keeps the runner polling

    def plan(_facts: Facts) -> Plan:
        steps = [step for step in (restore, configure) if step.action not in done]
        after = frozenset({restore.key}) if restore in steps else frozenset()
        steps = [replace(step, after=after) if step is configure else step for step in steps]
        return Plan((*steps, boot) if steps else (), changes=(Change("repair", "shop-db-1", "", ""),))

    def perform(steps: Sequence[Step]) -> Mapping[str, StepResult]:
        done.update(step.action for step in steps)
        return {step.key: StepResult() for step in steps}

    ran = {step.action: step for step in run_job(plan, perform, seed).steps}
    assert ran[Action.CONVERGE].started_at >= (ran[Action.UNDRAIN].ended_at or 0)


@pytest.mark.parametrize("seed", range(9))
def test_a_vm_that_its_configuration_has_drained_is_not_undrained_meanwhile(seed: int) -> None:
    done = set[Action]()
    restore, configure = (Step(action, "shop-web-1") for action in (Action.UNDRAIN, Action.CONVERGE))
    boot = Step(Action.AWAIT_BOOT, "shop-web-2", wait=Wait("it boots", 0.1, 100))  # keeps the runner polling

    def plan(_facts: Facts) -> Plan:
        steps = (restore, replace(configure, after=frozenset({restore.key}))) if done else (configure,)
        return Plan(() if Action.UNDRAIN in done else (*steps, boot), changes=(Change("repair", "shop-web-1", "", ""),))

    def perform(steps: Sequence[Step]) -> Mapping[str, StepResult]:
        done.update(step.action for step in steps)
        return {step.key: StepResult() for step in steps}

    ran = {step.action: step for step in run_job(plan, perform, seed).steps}
    assert ran[Action.UNDRAIN].started_at >= (ran[Action.CONVERGE].ended_at or 0)


def test_a_retry_is_not_awaited_once_a_failed_step_blocks_it() -> None:
    """The step failed transiently. Before its retry, a load balancer died and could not be repaired."""
    changes = (Change("create", "shop-web-3", "", ""), Change("repair", "shop-balancer-1", "", ""))
    first = Plan((HELD_UP, replace(BALANCER, after=frozenset({HELD_UP.key}))), changes=changes)
    then = Plan((BALANCER, replace(HELD_UP, after=frozenset({BALANCER.key}))), changes=changes)
    errors = {
        HELD_UP.key: Transient("shop-web-3", "not now."),
        BALANCER.key: StepFailed("shop-balancer-1", "no route to host."),
    }
    outcome, planned = run_plans(first, then, errors)
    assert outcome.exit is ExitCode.HALTED
    assert "shop-balancer-1" in outcome.message
    assert planned < 50


def test_a_step_that_succeeds_without_effect_is_given_up() -> None:
    plan = Plan((HELD_UP,), changes=(Change("create", "shop-web-3", "", ""),))
    outcome, planned = run_plans(plan, plan, {})
    assert outcome.exit is ExitCode.HALTED
    assert "shop-web-3" in outcome.message
    assert planned < 50


def test_a_transient_failure_is_retried_and_then_given_up() -> None:
    plan = Plan((HELD_UP,), changes=(Change("create", "shop-web-3", "", ""),))
    outcome, _ = run_plans(plan, plan, {HELD_UP.key: Transient("shop-web-3", "not now.")})
    assert outcome.exit is ExitCode.HALTED
    assert [step.outcome for step in outcome.steps].count("failed") == 5


def test_a_gate_that_starts_closed_is_checked_again_after_undraining() -> None:
    closed = Refusal("proxies-disagree", "shop-proxy-1", "shop-web-3 drained", "one writer", "Look.")
    given_back = Step(Action.UNDRAIN, "shop-web-3")
    first = Plan((given_back, BALANCER), (closed,), (Change("restore", "shop-web-3", "", ""),))
    outcome, _ = run_plans(first, Plan(), {})
    assert outcome.exit is ExitCode.OK
    assert [step.key for step in outcome.steps if step.outcome == "ok"] == [given_back.key]
    outcome, _ = run_plans(first, Plan((BALANCER,), (closed,)), {})
    assert outcome.exit is ExitCode.HALTED, "something was changed"


def test_the_warning_of_a_step_ends_the_run_with_warnings() -> None:
    done = list[Step]()

    def perform(steps: Sequence[Step]) -> Mapping[str, StepResult]:
        done.extend(steps)
        return {BALANCER.key: StepResult(warnings=("No order was placed.",))}

    outcome = run_job(lambda _facts: Plan(() if done else (BALANCER,)), perform)
    assert (outcome.exit, outcome.warnings) == (ExitCode.DEGRADED, ("No order was placed.",))
    assert outcome.message.endswith("No order was placed.")
