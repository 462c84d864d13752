"""What the autoscaler decides from the load balancers' samples."""

from dataclasses import replace

import pytest

from tests.support.sample_platforms import AT, make_platform
from thems_jobs.core.demand import Sample, Workers
from thems_jobs.core.planners.autoscaling import (
    GRACE_S,
    Decision,
    apply_hold,
    check_bottleneck,
    decide,
    has_surge_begun,
    validate,
)
from thems_jobs.core.record import AUTOSCALER, Claim, Record, describe_current_event
from thems_jobs.core.schema.autoscaling import AutoscalingConfig

BASE = make_platform()
WEB = replace(BASE.tiers["web"], baseline=2, maximum=20, cores=2, php_workers=16)
PLATFORM = replace(BASE, tiers={**BASE.tiers, "web": WEB}, autoscaling=AutoscalingConfig(maximum=12, cooldown_s=900))
QUIET = Sample(AT, 1, servers=2, busy=1, queued=0, pages=10)
RUSH = Sample(AT, 1, servers=2, busy=32, queued=30, pages=40, waiting=77)  # three times what they can serve


def decide_after(*periods: tuple[int, Sample], claims: tuple[Claim, ...] = ()) -> Decision | None:
    """`periods` are (seconds, sample), and end at AT."""
    samples = [sample for seconds, sample in periods for _ in range(seconds)]
    timed = [replace(one, at=AT + 1 + n - len(samples)) for n, one in enumerate(samples)]
    return decide(PLATFORM, Record(claims=claims), timed)


def own(count: int, left_s: float) -> Claim:
    return Claim("autoscale-1", {"web": count}, AT + left_s + GRACE_S, AUTOSCALER)


def summarize(decision: Decision | None) -> tuple[str, int, float] | None:
    """Return the kind, the number of servers, and the seconds until they may go."""
    if decision is None or decision.claim is None:
        return decision and (decision.cause, 0, 0)  # type: ignore[return-value]
    return decision.kind, decision.claim.tiers["web"], decision.claim.until - GRACE_S - AT


def test_it_scales_out_at_once_by_as_many_as_the_unserved_demand_needs() -> None:
    decision = decide_after((60, QUIET), (6, RUSH))
    assert summarize(decision) == ("out", 9, 900)
    assert decision
    assert decision.reason == (
        "32 of 32 PHP workers are busy, 30 requests are queued, 4,620 requests a minute get the waiting room: "
        "demand needs 9 web servers"
    )


def test_a_crowd_that_the_waiting_room_sends_back_in_waves_is_a_spike() -> None:
    decision = decide_after((60, QUIET), (4, RUSH), (6, QUIET), (3, RUSH))
    assert summarize(decision) == ("out", 5, 900)


def test_requests_on_a_server_that_is_down_are_no_busy_workers() -> None:
    decision = decide_after((60, QUIET), (6, replace(RUSH, servers=1)))
    assert decision
    assert decision.reason.startswith("16 of 16 PHP workers are busy")


def test_a_waiting_room_that_keeps_the_servers_idle_is_demand_too() -> None:
    assert summarize(decide_after((6, replace(QUIET, waiting=110)))) == ("out", 9, 900)


@pytest.mark.parametrize(
    "periods",
    [
        [(60, QUIET)],
        [(60, QUIET), (2, RUSH)],
        *([(60, QUIET), (4, RUSH), (after_s, QUIET)] for after_s in range(6)),  # a burst, wherever the window ends
        [(60, replace(QUIET, waiting=1))],  # it is emptying
        [(60, QUIET), (3, RUSH), (2, QUIET), (1, replace(QUIET, waiting=1))],  # it stays open after a burst
        [(60, QUIET), (3, RUSH), (10, replace(QUIET, waiting=1))],
        [(60, replace(RUSH, servers=0))],  # an outage
        [(60, RUSH), (3, replace(RUSH, servers=9))],  # the new servers have only just begun
    ],
)
def test_these_need_no_decision(periods: list[tuple[int, Sample]]) -> None:
    assert decide_after(*periods) is None


def test_the_platform_is_observed_ahead_only_when_an_overload_begins_that_more_servers_may_end() -> None:
    assert has_surge_begun(PLATFORM, [QUIET, RUSH])
    assert has_surge_begun(PLATFORM, [RUSH])
    for samples in ([QUIET, QUIET], [QUIET, RUSH, RUSH], [QUIET, replace(RUSH, servers=12)]):
        assert not has_surge_begun(PLATFORM, samples)


def test_it_stops_at_the_maximum_and_says_so() -> None:
    assert summarize(decide_after((6, replace(RUSH, waiting=900)))) == ("out", 12, 900)
    full = replace(RUSH, servers=12, busy=192)
    assert summarize(decide_after((6, full), claims=(own(12, 900),))) == ("maximum", 0, 0)
    assert summarize(decide_after((6, full), claims=(own(12, 100),))) == ("hold", 12, 900)


def test_rate_limited_bots_get_no_servers_but_a_notice() -> None:
    assert summarize(decide_after((60, replace(QUIET, rate_limited=500)))) == ("bots", 0, 0)


@pytest.mark.parametrize(
    ("busy", "left_s", "expected"),
    [
        (16, 900, None),
        (16, 800, ("hold", 8, 900)),
        (1, 1, None),
        (1, 0, ("in", 6, 60)),
        (11, 0, ("in", 7, 60)),
        (13, 0, ("hold", 8, 900)),
    ],  # seven would do, without any to spare
)
def test_it_scales_in_slowly_after_the_cooldown(busy: int, left_s: int, expected: object) -> None:
    assert summarize(decide_after((60, replace(QUIET, servers=8, busy=busy)), claims=(own(8, left_s),))) == expected


def test_the_last_step_ends_the_claim() -> None:
    decision = decide_after((60, replace(QUIET, servers=3)), claims=(own(3, 0),))
    assert decision
    assert (decision.kind, decision.claim and decision.claim.until) == ("in", AT)


def test_it_claims_what_demand_needs_of_a_persons_claim_and_never_reduces_that() -> None:
    gala = Claim("gala", {"web": 8}, AT + 60, "anna")
    held = decide_after((60, replace(QUIET, servers=8, busy=10)), claims=(gala,))
    assert summarize(held) == ("hold", 6, 900)
    assert summarize(decide_after((60, replace(QUIET, servers=8)), claims=(gala, own(5, 0)))) == ("hold", 4, 60)
    assert held
    assert held.claim
    record = apply_hold(PLATFORM, held.claim, AT, Record(claims=(gala,)))
    assert record.claims == (gala, held.claim)
    assert describe_current_event(record, AT + 61, "UTC") == ""
    assert apply_hold(PLATFORM, held.claim, AT, Record()) == Record(), "the event has ended meanwhile"


@pytest.mark.parametrize(
    ("workers", "queries", "cause"),
    [
        (Workers(16, 14), {"db-1": 0}, None),
        (Workers(16, 2), {"db-1": 14}, None),  # both cores are in use
        (Workers(16, 0.3), {"db-1": 12, "db-2": 2}, "database"),
        (Workers(16, 0), {"db-1": None, "db-2": None, "db-3": 0}, "database"),
        (Workers(16, 0.3), {"db-1": 1, "db-2": None, "db-3": 0}, "dependency"),
        (Workers(0, 0), {}, None),
    ],
)
def test_workers_that_only_wait_get_no_more_servers(
    workers: Workers, queries: dict[str, float | None], cause: str | None
) -> None:
    found = check_bottleneck(PLATFORM, workers, queries)
    assert (found and found.cause) == cause


def test_each_wrong_setting_is_named() -> None:
    assert validate(PLATFORM) == []
    errors = validate(replace(PLATFORM, autoscaling=AutoscalingConfig(maximum=21, cooldown_s=5)))
    assert [error.path for error in errors] == ["autoscaling.maximum", "autoscaling.cooldown_s"]
