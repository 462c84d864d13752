"""Scaling and replacement, killed (before or after the effect) or stopped at every call."""

import logging
import random
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor

import pytest

from tests.simulation.schedules import TIMEOUTS, Schedule, Wish, make_platform, provision_wish, scale_wish
from tests.simulation.schedules_databases import with_databases
from tests.simulation.session import Faults
from tests.support.sampling import WHOLE, sample
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.record import Claim
from thems_jobs.jobs import scale

KILLS = 6  # per command and kind of interruption, when sampling
Begin = Callable[[Schedule], Wish]


def up(schedule: Schedule) -> Wish:
    schedule.furnish(2, 2)
    until = schedule.clock.now() + 10**6
    return scale_wish(schedule.platform, scale.Parameters({"web": 4}, until, "show", by="anna"))


def down(schedule: Schedule) -> Wish:
    schedule.furnish(4, 2, (Claim("show", {"web": 4}, schedule.clock.now() - 1, "anna"),))
    return scale_wish(schedule.platform, scale.Parameters())


def replacement(schedule: Schedule) -> Wish:
    schedule.furnish(2, 2)
    return provision_wish(schedule.platform, "shop-web-1")


def replacement_of_a_balancer(schedule: Schedule) -> Wish:
    schedule.furnish(2, 2)
    return provision_wish(schedule.platform, "shop-balancer-1")


def databases_up(schedule: Schedule) -> Wish:
    schedule.furnish(2, 2, databases=3)
    until = schedule.clock.now() + 10**6
    return scale_wish(schedule.platform, scale.Parameters({"db": 5}, until, "show", by="anna"))


def databases_down(schedule: Schedule) -> Wish:
    schedule.furnish(2, 2, (Claim("show", {"db": 5}, schedule.clock.now() - 1, "anna"),), databases=5)
    return scale_wish(schedule.platform, scale.Parameters())


def replacement_of_the_writer(schedule: Schedule) -> Wish:
    schedule.furnish(2, 2, databases=3)
    return provision_wish(schedule.platform, "shop-db-1")


def replacement_of_a_proxy(schedule: Schedule) -> Wish:
    schedule.furnish(2, 2, databases=3)
    return provision_wish(schedule.platform, "shop-proxy-1")


WEB = (up, down, replacement, replacement_of_a_balancer)
DATABASES = (databases_up, databases_down, replacement_of_the_writer, replacement_of_a_proxy)


def schedule(begin: Begin) -> tuple[Schedule, Wish]:
    chance = random.Random(2)
    platform = make_platform(chance)
    made = Schedule(with_databases(platform, chance) if begin in DATABASES else platform, random.Random(0))
    return made, begin(made)


def calls_of(begin: Begin, how: str) -> list[int]:
    """Return the call numbers of a fault-free run at which to interrupt it.

    A read has no effect that could land late. Database runs are slow, so only the exhaustive run kills at their reads.
    """
    whole, wish = schedule(begin)
    outcome = whole.run(wish)
    assert outcome is not None
    assert outcome.exit is ExitCode.OK
    assert whole.last is not None
    assert whole.last.calls > 10
    assert len(whole.last.writes) > (10 if begin in DATABASES else 8)
    only_writes = how == "late" or (begin in DATABASES and not WHOLE)
    return whole.last.writes if only_writes else list(range(1, whole.last.calls + 1))


def finishes(begin: Begin, how: str, index: int) -> None:
    """Kill or stop the command at a call, and check that running it again completes the work."""
    killed, wish = schedule(begin)
    if how == "stopped":
        stopped = killed.run(wish, Faults(stop_at=index))
        assert stopped is not None
        assert stopped.exit is ExitCode.ABORTED
    else:
        assert killed.run(wish, Faults(kill_at=index, kill_how=how)) is None
    killed.land_late_effects()
    if index % 2:  # the next run is on the same host and sees that its process is gone
        killed.dead_tokens.add("run-1")
    else:
        killed.clock.pass_by(TIMEOUTS.lease_s + 1)
    for _ in range(2):  # a late effect may come after the next run has begun
        outcome = killed.run(wish)
        if outcome is not None and outcome.exit is ExitCode.OK:
            break
        killed.clock.pass_by(TIMEOUTS.lease_s + 1)
    assert outcome is not None
    assert outcome.exit is ExitCode.OK, outcome.message
    killed.clock.pass_by(60)
    outcome = killed.run(wish)
    assert outcome is not None
    assert outcome.exit is ExitCode.OK, outcome.message
    killed.assert_converged(wish)
    killed.assert_sound()


def trouble(begin: Begin, how: str, index: int) -> str:
    """Return the failure after a kill at a call, or "" if there is none."""
    logging.disable(logging.CRITICAL)
    try:
        finishes(begin, how, index)
    except Exception as error:
        return f"at call {index}, {how}: {error!r}"
    return ""


@pytest.mark.parametrize("how", ["after", "late", "stopped"])  # "before" a call is after the one before it
@pytest.mark.parametrize("begin", [*WEB, *DATABASES], ids=lambda begin: begin.__name__)
def test_killed_at_any_call_the_same_command_finishes(begin: Begin, how: str) -> None:
    kills = [(begin, how, index) for index in sample(calls_of(begin, how), KILLS)]
    with ProcessPoolExecutor() as processes:
        found = processes.map(trouble, *zip(*kills, strict=True), chunksize=2)
        wrong = [text for text in found if text]
    assert not wrong, "\n".join(wrong[:10])


def test_a_run_that_lost_its_lease_does_nothing_more() -> None:
    both, wish = schedule(up)

    def take_over() -> None:
        both.clock.pass_by(TIMEOUTS.lease_s + 1)
        both.run(wish)

    outcome = both.run(wish, Faults(stall_at=80), take_over)
    assert outcome is not None
    assert outcome.exit in (ExitCode.HALTED, ExitCode.OK)
    both.clock.pass_by(60)
    last = both.run(wish)
    assert last is not None
    assert last.exit is ExitCode.OK
    both.assert_converged(wish)
