"""The runner on the system clock: hanging calls, stop requests, and a lease that is lost during a step."""

import random
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

import pytest

from tests.simulation.schedules import make_platform
from tests.support.waiting import eventually
from thems_jobs.clock import SystemClock
from thems_jobs.core.facts import Facts, Machine, Phase, Stamp
from thems_jobs.core.job import Job, RefreshScope, StepResult
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.plan import Action, Change, Plan, Refusal, Step
from thems_jobs.core.record import Lease, Record
from thems_jobs.errors import Refused, StepFailed, ThemsError
from thems_jobs.run import finish, lease
from thems_jobs.run.runner import Options, run

LEASE_S = 3.0
FIRST, SECOND = Step(Action.CONVERGE, "shop-web-3"), Step(Action.CONVERGE, "shop-web-4")
CHANGES = (Change("create", "shop-web-3", "", ""), Change("create", "shop-web-4", "", ""))


@dataclass
class Place:
    """A fake platform that records its calls and can make them hang until `let_go` is set."""

    steps: tuple[Step, ...] = (FIRST,)
    refusals: tuple[Refusal, ...] = ()
    machines: Mapping[str, Machine] = field(default_factory=dict)
    record: Record = field(default_factory=Record)
    hangs: Callable[[str], bool] = lambda _call: False  # called with "look", "record" or "effect"
    fails: ThemsError | None = None  # raised by `observe` once a step has started
    stopped_at: float = 0.0
    calls: list[str] = field(default_factory=list)
    landed: list[tuple[str, bool]] = field(default_factory=list)  # steps, and whether the lease was valid then

    def __post_init__(self) -> None:
        self.clock, self.let_go, self.cancelled = SystemClock(), threading.Event(), threading.Event()
        self.lock = threading.Lock()
        platform = make_platform(random.Random(1))
        self.platform = replace(platform, timeouts=replace(platform.timeouts, lease_s=LEASE_S))

    def call(self, what: str) -> None:
        self.calls.append(what)
        if self.hangs(what):
            self.let_go.wait(60)

    def count(self, what: str) -> int:
        return self.calls.count(what)

    def observe(self, _before: Facts | None, _look: RefreshScope) -> Facts:
        self.call("look")
        if self.fails and self.count("effect"):
            raise self.fails
        return replace(Facts(self.clock.now(), self.record), machines=self.machines)

    def plan(self, _facts: Facts) -> Plan:
        landed = {key for key, _ in self.landed}
        return Plan(tuple(step for step in self.steps if step.key not in landed), self.refusals, CHANGES)

    def perform(self, steps: Sequence[Step], _facts: Facts) -> Mapping[str, StepResult]:
        self.call("effect")
        held = self.record.lease
        if self.cancelled.is_set() and steps[0].action is Action.BACKUP:
            return {step.key: StepResult(StepFailed(step.target, "it was cancelled.")) for step in steps}
        self.landed += [(step.key, held is not None and held.until > time.time()) for step in steps]
        return {step.key: StepResult() for step in steps}

    def change_record(self, change: Callable[[Record], Record]) -> Record:
        self.call("record")
        with self.lock:
            self.record = change(self.record)
            return self.record

    def run(self, scheduled: bool = False, lock_wait_s: float = 0.1) -> Outcome:
        timeouts = replace(self.platform.timeouts, lock_wait_s=lock_wait_s)
        self.platform = replace(self.platform, timeouts=timeouts)
        job = Job("made up", self.platform, self.observe, self.plan, self.perform, self.change_record, self.cancel)
        options = Options("command", "anna", lambda _plan, _facts: True, "ours", scheduled=scheduled)
        return run(job, self.clock, options, lambda _step: None)

    def cancel(self) -> None:
        self.cancelled.set()

    def stop_when(self, true: Callable[[], object]) -> threading.Thread:
        """Ask the run to stop shortly after a condition becomes true."""

        def stop() -> None:
            eventually(true, "what the stop waits for", 20)
            time.sleep(0.1)
            self.stopped_at = time.time()
            self.clock.stop()

        thread = threading.Thread(target=stop)
        thread.start()
        return thread


@pytest.fixture
def place(monkeypatch: pytest.MonkeyPatch) -> Iterator[Place]:
    """Return a fake platform, with the runner's timeouts shortened."""
    monkeypatch.setattr(finish, "STOP_S", 0.5)
    monkeypatch.setattr(finish, "RELEASE_TIMEOUT_S", 0.3)
    monkeypatch.setattr(lease, "MARGIN_S", 0.5)
    monkeypatch.setattr(lease, "RETRY_S", 0.2)
    made = Place()
    yield made
    made.let_go.set()
    made.clock.close()


HANGING: dict[str, Callable[[Place, str], bool]] = {
    "the first look": lambda place, what: what == "look" and not place.count("record"),
    "the record, when the lease is taken": lambda place, what: what == "record" and not place.count("effect"),
    "the look under the lease": lambda place, what: what == "look" and place.count("record") > 0,
    "a look while an effect is under way": lambda place, what: what == "look" and place.count("effect") > 0,
    "an effect": lambda place, what: what == "effect" and not place.landed,
    "the record, when the lease is given back": lambda place, what: what == "record" and bool(place.landed),
    "the record, from the effect on": lambda place, what: what != "look" and place.count("effect") > 0,
    "the look after the run": lambda place, what: what == "look" and place.count("record") > 1,
}


@pytest.mark.parametrize("what", HANGING)
def test_a_stop_is_prompt_and_starts_no_step_whichever_call_hangs(place: Place, what: str) -> None:
    hung = threading.Event()

    def hangs(call: str) -> bool:
        if HANGING[what](place, call):
            hung.set()
            return True
        return False

    place.hangs = hangs
    stopping = place.stop_when(hung.is_set)
    outcome = place.run()
    ended_at, effects = time.time(), place.count("effect")
    stopping.join()
    assert outcome.exit is ExitCode.ABORTED, outcome.message
    assert ended_at - place.stopped_at < 5, "STOP_S, RELEASE_TIMEOUT_S and a margin for a busy host"
    held, begun = place.record.lease, "effect" in what
    if not place.landed and not begun:
        assert "nothing was changed" in outcome.message
        assert effects == 0
    if what in ("the look under the lease", "a look while an effect is under way", "the look after the run"):
        assert held is None, "no step was in progress"
    if what in ("an effect", "the record, from the effect on"):
        assert held is not None, "it may still land"
        assert [step.outcome for step in outcome.steps] == ["aborted"]
    place.let_go.set()
    time.sleep(0.2)
    assert place.count("effect") == effects


def test_a_step_that_a_stop_cancels_is_aborted_and_has_not_failed(place: Place) -> None:
    place.steps, place.let_go = (Step(Action.BACKUP, "database"),), place.cancelled
    place.hangs = lambda what: what == "effect"
    stopping = place.stop_when(lambda: place.count("effect"))
    outcome = place.run()
    stopping.join()
    assert [(step.outcome, step.detail) for step in outcome.steps] == [("aborted", "database: it was cancelled.")]


def test_a_queued_step_is_not_started_after_a_stop(place: Place) -> None:
    place.clock, place.steps = SystemClock(workers=1), (FIRST, SECOND)
    place.hangs = lambda what: what == "effect"
    stopping = place.stop_when(lambda: place.count("effect"))
    assert place.run().exit is ExitCode.ABORTED
    stopping.join()
    place.let_go.set()
    eventually(lambda: place.landed, "the hanging step resumes", 10)
    time.sleep(0.3)
    assert [key for key, _ in place.landed] == [FIRST.key]


def test_a_permanent_observation_error_lets_steps_finish_under_the_lease(place: Place) -> None:
    """The effect takes longer than a lease lasts."""
    place.fails = Refused("privilege-missing", "cluster/tasks", "Permission check failed.")
    place.hangs = lambda what: what == "effect"
    threading.Timer(LEASE_S * 1.3, place.let_go.set).start()
    outcome = place.run()
    assert outcome.exit is ExitCode.HALTED, "something was changed"
    assert [refusal.reference for refusal in outcome.refusals] == ["privilege-missing"]
    assert place.landed == [(FIRST.key, True)]
    assert [step.outcome for step in outcome.steps] == ["ok"]
    assert place.record.lease is None
    assert not place.cancelled.is_set()


def test_a_stop_is_noticed_while_steps_finish(place: Place) -> None:
    place.fails, place.hangs = StepFailed("nodes/pve1", "no."), lambda what: what == "effect"
    threading.Thread(target=lambda: (place.cancelled.wait(30), place.let_go.set())).start()
    stopping = place.stop_when(lambda: place.count("look") > 2)  # the one that failed
    outcome = place.run()
    stopping.join()
    assert outcome.exit is ExitCode.ABORTED
    assert [refusal.reference for refusal in outcome.refusals] == ["step-failed"]
    assert place.cancelled.is_set()
    assert place.landed == [(FIRST.key, True)]
    assert place.record.lease is None


def test_a_run_that_lost_its_lease_cancels_its_running_steps(place: Place) -> None:
    theirs = Lease("theirs", "bert@jenkins", time.time() + 1000)
    place.hangs = lambda what: what == "effect"

    def take_over() -> None:
        eventually(lambda: place.count("effect"), "an effect is under way", 20)
        place.record = replace(place.record, lease=theirs)
        place.cancelled.wait(30)
        place.let_go.set()

    threading.Thread(target=take_over).start()
    outcome = place.run()
    assert outcome.exit is ExitCode.HALTED
    assert "bert@jenkins" in outcome.message
    assert place.cancelled.is_set()
    assert place.record.lease == theirs


def test_an_unrenewable_lease_is_given_up_before_it_expires(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lease, "MARGIN_S", 1.0)
    left_s: list[float] = []  # of the lease
    place.hangs = lambda what: what != "look" and place.count("effect") > 0

    def cancelled() -> None:
        place.cancelled.wait(30)
        held = place.record.lease
        left_s.append(held.until - time.time() if held else 0.0)
        place.let_go.set()

    threading.Thread(target=cancelled).start()
    outcome = place.run()
    assert outcome.exit is ExitCode.HALTED
    assert [refusal.reference for refusal in outcome.refusals] == ["lease-lost"]
    assert left_s[0] > 0, "another run may hold the lease by now"


def test_the_lease_holder_is_reported_even_when_gates_are_closed(place: Place) -> None:
    """The other run may be the reason why they are closed."""
    place.record = Record(lease=Lease("theirs", "bert@jenkins", time.time() + 1000))
    place.refusals = (Refusal("vip-holder", "10.77.0.10", "held by no VM", "exactly one holder", "Look."),)
    refused, skipped = place.run(), place.run(scheduled=True)
    assert refused.exit is ExitCode.REFUSED
    assert "bert@jenkins" in refused.message
    assert [refusal.reference for refusal in refused.refusals] == ["lease-held", "vip-holder"]
    assert skipped.exit is ExitCode.OK
    assert "bert@jenkins" in skipped.message
    assert place.record.asks == ()


def test_a_long_backup_is_cancelled_when_a_manual_run_queues(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lease, "QUEUE_POLL_S", 0.2)
    place.steps, place.hangs = (Step(Action.BACKUP, "shop-db-3"),), lambda what: what == "effect"

    def ask() -> None:
        eventually(lambda: place.count("effect"), "the backup is running", 20)
        theirs = Lease("theirs", "bert@jenkins", time.time() + 1000, time.time(), "scale")
        place.change_record(lambda record: replace(record, asks=(theirs,)))
        place.cancelled.wait(30)
        place.let_go.set()

    threading.Thread(target=ask).start()
    outcome = place.run(scheduled=True)
    assert outcome.exit is ExitCode.OK
    assert outcome.message.startswith("Yielded to bert@jenkins (scale)")
    assert place.record.lease is None


@pytest.mark.parametrize("action", [Action.CONVERGE, Action.TEST_RELEASE, Action.VERIFY_BACKUP, Action.LOAD_TEST])
def test_a_run_that_yields_does_not_wait_for_work_on_a_temporary_vm(
    place: Place, monkeypatch: pytest.MonkeyPatch, action: Action
) -> None:
    monkeypatch.setattr(lease, "QUEUE_POLL_S", 0.2)
    stamp = Stamp("shop", "shop-web-3", 1102, "web", Phase.BUILDING, temporary=True)
    place.machines = {stamp.machine: Machine(stamp.machine, "web", 1102, "10.77.1.13", exists=True, stamp=stamp)}
    place.steps, place.hangs = (Step(action, stamp.machine),), lambda what: what == "effect"

    def ask() -> None:
        eventually(lambda: place.count("effect"), "the step is running", 20)
        theirs = Lease("theirs", "autoscaler", time.time() + 1000, time.time(), "scale")
        place.change_record(lambda record: replace(record, asks=(theirs,)))

    threading.Thread(target=ask).start()
    outcome = place.run(scheduled=True)
    assert outcome.message.startswith("Yielded to autoscaler (scale)")
    assert outcome.yielded_to == "autoscaler (scale)"
    assert [step.outcome for step in outcome.steps] == ["aborted"]
    assert (place.cancelled.is_set(), place.landed, place.record.lease) == (True, [], None)


def test_a_run_stopped_while_queued_changes_nothing_and_leaves_the_queue(place: Place) -> None:
    theirs = Lease("theirs", "bert@jenkins", time.time() + 1000)
    place.record = Record(lease=theirs)
    stopping = place.stop_when(lambda: place.record.asks)
    outcome = place.run(lock_wait_s=600)
    stopping.join()
    assert outcome.exit is ExitCode.ABORTED
    assert outcome.message == "Aborted on request, nothing was changed."
    assert [(step.action, step.target) for step in outcome.steps] == [("await-turn", "bert@jenkins")]
    assert place.record == Record(lease=theirs)
