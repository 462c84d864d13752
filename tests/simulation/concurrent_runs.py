"""Concurrent manual and scheduled runs on one platform, in random order. Some are killed or stopped."""

import logging
import random
import threading
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import Any, TypeVar

from tests.simulation.clock import Gone, Killed, VirtualClock
from tests.simulation.schedules import (
    CLEAN_RUNS,
    TIMEOUTS,
    Broken,
    Schedule,
    Wish,
    make_platform,
    provision_wish,
    scale_wish,
)
from tests.simulation.session import Faults
from thems_jobs.core.facts import Phase
from thems_jobs.core.machines.identity import read_stamp
from thems_jobs.core.outcome import ExitCode, Outcome, StepRun
from thems_jobs.core.record import Claim, Record, read
from thems_jobs.core.runs.events import Event
from thems_jobs.jobs import scale

T = TypeVar("T")
SEEN_S = 10.0  # a scheduled run must notice a queued run within this time: it polls every few seconds
GIVEN_BACK = {"undrain", "add-backend", "serve", "check"}


class Stage:
    """A scheduler: each run has a thread, only one executes at a time, and time advances while all of them wait."""

    def __init__(self, clock: VirtualClock, chance: random.Random) -> None:
        self.clock, self._chance = clock, chance
        self.yielded = threading.Semaphore(0)
        self._actors: list[ClockOfRun] = []
        self._errors: list[BaseException] = []

    def enter(self, after_s: float, play: "Callable[[ClockOfRun], None]") -> None:
        """Start a run after `after_s` seconds."""
        actor = ClockOfRun(self, after_s)

        def perform() -> None:
            actor.turn.acquire()
            try:
                play(actor)
            except BaseException as error:
                self._errors.append(error)
            self._actors.remove(actor)
            self.yielded.release()

        self._actors.append(actor)
        threading.Thread(target=perform, daemon=True).start()

    def play(self) -> None:
        """Execute all runs to their end. Re-raise the first error."""
        while self._actors:
            if due := [actor for actor in self._actors if actor.is_due()]:
                self._chance.choice(due).turn.release()
                self.yielded.acquire()
                if self._errors:
                    raise self._errors[0]
            else:
                self.clock.go_on(min(actor.wakes_at for actor in self._actors))


class ClockOfRun:
    """One run's view of the shared clock. While it waits, other runs execute."""

    def __init__(self, stage: Stage, after_s: float) -> None:
        self._stage, self._clock = stage, stage.clock
        self.turn, self.stop_at, self._killed = threading.Semaphore(0), float("inf"), False
        self._calls: Collection[Future[Any]] = ()
        self._until, self._was_stopping = self._clock.now() + after_s, False
        self.later, self.detach, self.map_parallel, self.now = (
            self._clock.later, self._clock.detach, self._clock.map_parallel, self._clock.now,
        )  # fmt: skip

    def is_stopping(self) -> bool:
        return self.now() >= self.stop_at

    def stop(self) -> None:
        self.stop_at = self.now()

    def submit(self, call: Callable[[], T]) -> "Future[T]":
        def mortal() -> T:
            try:
                return call()
            except Killed as end:  # raised again when the run resumes
                self._killed = True
                raise Gone from end

        return self._clock.submit(mortal)

    @property
    def wakes_at(self) -> float:
        return self._until

    def is_due(self) -> bool:
        """Return True if the run's wait is over or has timed out."""
        return (
            self._killed or self.now() >= self._until or any(call.done() for call in self._calls)
            or self.is_stopping() != self._was_stopping
        )  # fmt: skip

    def wait(self, calls: Collection["Future[Any]"], timeout_s: float) -> None:
        self._calls, self._until, self._was_stopping = calls, self.now() + timeout_s, self.is_stopping()
        self._stage.yielded.release()
        self.turn.acquire()
        if self._killed:
            raise Killed


@dataclass
class Together(Schedule):
    """A schedule with concurrent runs, and the invariants between them."""

    working: dict[str, set[str]] = field(default_factory=dict)  # steps in progress, by run token
    outcomes: dict[str, Outcome | None] = field(default_factory=dict)  # None: it was killed
    killed_at: dict[str, float] = field(default_factory=dict)
    cut_off: bool = False  # a run was killed or stopped, so its pending effects may land during other runs

    @property
    def record(self) -> Record:
        return read(self.world.vms[1000].description, self.platform.name)

    def _note(self, token: str, step: StepRun) -> None:
        super()._note(token, step)
        if step.action.startswith("await"):
            if step.action == "await-turn" and step.ended_at:
                self._judge_wait(step)
            return
        steps = self.working.setdefault(token, set())
        if step.ended_at:
            steps.discard(step.key)
            return
        steps.add(step.key)
        lease, now = self.record.lease, self.clock.now()
        if lease is None or lease.token != token or lease.until <= now:
            raise Broken(f"{token} begins {step.key} without the lease: {lease}")
        if others := {other: keys for other, keys in self.working.items() if keys and other != token}:
            raise Broken(f"{token} begins {step.key} while other runs have steps in progress: {others}")
        waiting = [ask for ask in self.record.asks if ask.until > now and ask.since < now - SEEN_S]
        if lease.gives_way and step.action not in GIVEN_BACK and waiting:
            raise Broken(f"scheduled {token} begins {step.key} while manual runs wait: {waiting}")

    def _judge_wait(self, step: StepRun) -> None:
        """Check that no run waits long for a killed run."""
        died_at = self.killed_at.get(step.target, float("inf"))
        if step.ended_at and step.ended_at > died_at + TIMEOUTS.lease_s + SEEN_S:
            raise Broken(f"{step.target} died at {died_at}, and was waited for until {step.ended_at}")

    def play(self, wish: Wish, faults: Faults, clock: ClockOfRun, **how: bool) -> None:
        """Run a command concurrently with others, and check its outcome against the injected faults."""
        token = f"run-{self.runs + 1}"
        outcome = self.outcomes[token] = self.run(wish, faults, clock=clock, **how)
        if outcome is None:
            self.killed_at[token], self.cut_off = self.clock.now(), True
            self.working.pop(token, None)
            self.land_late_effects()
            if self.chance.random() < 0.5:
                self.dead_tokens.add(token)
            return
        if outcome.exit is ExitCode.ABORTED:
            self.working.pop(token, None)
            self.cut_off = True
            return
        untrue = any(refusal.reference == "plan-changed" for refusal in outcome.refusals)
        excused = (untrue and not how["any_plan"]) or self.cut_off
        if outcome.exit is not ExitCode.OK and not excused:
            raise Broken(f"{token} failed because of other runs: {outcome.exit.name} {outcome.message}")
        if "Yielded to" in outcome.message:
            self._judge_yield(outcome)

    def _judge_yield(self, outcome: Outcome) -> None:
        """Check that a run that yielded left no running VM drained."""
        going = {task.vmid for task in self.world.tasks.values() if task.ended_at is None}
        for vm in self.ours():
            stamp = read_stamp(vm.description)
            if stamp and stamp.phase is Phase.DRAINING and self.world.up(vm) and vm.vmid not in going:
                raise Broken(f"{vm.name} is left drained: {outcome.message}")


def together(seed: int, trace: Callable[[str], None] = lambda _line: None) -> Together:
    """Run the seed's schedule of two to four concurrent runs. Raise Broken if an invariant is violated."""
    chance = random.Random(seed)
    platform = make_platform(chance)
    schedule, web = Together(platform, chance, trace), platform.tiers["web"]
    now, count = schedule.clock.now(), chance.randint(web.baseline, web.maximum)
    schedule.furnish(count, 2, (Claim("over", {"web": count}, now - 1, "anna"),))
    stage = Stage(schedule.clock, chance)
    kinds = [chance.choice(("up", "up", "end", "replace", "provision")), "expire"]
    kinds += chance.choices(("up", "replace", "expire", "calendar"), k=chance.randint(0, 2))
    for number, kind in enumerate(kinds):
        wish = _wish(schedule, kind, f"event-{number}")
        fate = chance.random()
        faults = Faults(
            kill_at=int(2 ** chance.uniform(0, 9)) if fate < 0.2 else 0,
            kill_how=chance.choice(("before", "after", "late")), stop_at=chance.randint(1, 300) if fate > 0.9 else 0,
        )  # fmt: skip
        timed = kind in ("expire", "calendar")
        how = {"scheduled": timed, "any_plan": timed or chance.random() < 0.7}
        stage.enter(chance.uniform(0, 90), _playing(schedule, wish, faults, how))
    stage.play()
    _settle(schedule)
    return schedule


def _playing(schedule: Together, wish: Wish, faults: Faults, how: dict[str, bool]) -> Callable[[ClockOfRun], None]:
    return lambda clock: schedule.play(wish, faults, clock, **how)


def _wish(schedule: Together, kind: str, name: str) -> Wish:
    platform, chance, now = schedule.platform, schedule.chance, schedule.clock.now()
    web = platform.tiers["web"]
    count = chance.randint(web.baseline, web.maximum)
    if kind == "up":
        return scale_wish(platform, scale.Parameters({"web": count}, now + 10**6, name, by=name))
    if kind == "end":
        return scale_wish(platform, scale.Parameters(end="over", by=name))
    if kind == "replace":
        return provision_wish(platform, f"shop-web-{chance.randint(1, web.baseline)}")
    if kind == "provision":
        return provision_wish(platform)
    event = (Event(name, now + 3600, now + 10**6, {"web": count}, 3600),) if kind == "calendar" else None
    return scale_wish(platform, scale.Parameters(calendar=event))


def _settle(schedule: Together) -> None:
    """Check that a final provision run converges to the claims and leaves the run queue empty."""
    schedule.clock.pass_by(TIMEOUTS.lease_s + 60)
    wish = provision_wish(schedule.platform)
    for _ in range(CLEAN_RUNS):
        outcome = schedule.run(wish)
        if outcome is not None and outcome.exit is ExitCode.OK:
            schedule.clock.pass_by(60)
            schedule.run(wish)
            schedule.assert_converged(wish)
            if schedule.record.asks:
                raise Broken(f"left over in the record: {schedule.record.asks}")
            return
    raise Broken(f"not converged after {CLEAN_RUNS} runs: {outcome and outcome.message}")


def all_of(seeds: Sequence[int]) -> list[str]:
    """Run the schedules of these seeds and return the failures."""
    logging.disable(logging.CRITICAL)
    wrong = list[str]()
    for seed in seeds:
        try:
            together(seed)
        except Exception as error:
            wrong.append(f"seed {seed}: {error!r}")
    return wrong
