"""Canary analysis: what decides the verdict, and how it is reported. Full soaks are in tests/simulation."""

from dataclasses import replace
from itertools import islice

import pytest

from tests.support.canary_samples import ending, soak
from thems_jobs.core.canary import (
    PERIOD_RESPONSES,
    PERIODS_NEEDED,
    RESPONSE_TIMEOUT_MS,
    CanaryResult,
    ResponseStats,
    Verdict,
    evaluate_canary,
    plan_synthetic_requests,
    sum_stats,
)

GOOD = ResponseStats({100: 30, 200: 15, 2000: 5})
BROKEN = ResponseStats(failed=PERIOD_RESPONSES)
SLOW = ResponseStats({ms * 3: pages for ms, pages in GOOD.pages.items()})


def measured(verdict: Verdict) -> dict[str, str]:
    return {condition.reference: condition.measured for condition in verdict.conditions}


@pytest.mark.parametrize(
    "windows",
    [[], [{"web-1": GOOD}] * 100, [{"canary": ResponseStats(), "web-1": GOOD}] * 100, [{"canary": GOOD}] * 100],
    ids=["no traffic", "none for the canary", "no responses", "none for the others"],
)
def test_without_traffic_the_result_is_inconclusive(windows: list[dict[str, ResponseStats]]) -> None:
    verdict = evaluate_canary("canary", windows)
    assert (verdict.finding, verdict.final) == (CanaryResult.INCONCLUSIVE, False)
    visits = verdict.conditions[0]
    assert visits.ok is None
    assert "0 " in visits.measured


def test_it_passes_with_enough_responses_and_not_with_one_period_less() -> None:
    window = {"canary": GOOD, "web-1": GOOD}
    assert evaluate_canary("canary", [window] * (PERIODS_NEEDED - 1)).finding is CanaryResult.INCONCLUSIVE
    assert evaluate_canary("canary", [window] * PERIODS_NEEDED).finding is CanaryResult.PASSED


def test_heavy_traffic_does_not_shorten_the_soak() -> None:
    crowd = sum_stats([GOOD] * 100)
    verdict = evaluate_canary("canary", [{"canary": crowd, "web-1": crowd}] * (PERIODS_NEEDED - 1))
    assert verdict.finding is CanaryResult.INCONCLUSIVE
    assert measured(verdict)["canary-low-traffic"].endswith("in 19 periods")


def test_a_clearly_bad_canary_fails_early_with_the_reason() -> None:
    broken = evaluate_canary("canary", [{"canary": BROKEN, "web-1": GOOD}] * 5)
    assert broken.finding is CanaryResult.FAILED
    assert measured(broken)["canary-5xx-rate"].startswith("100.0 % of its responses failed")
    slow = evaluate_canary("canary", [{"canary": SLOW, "web-1": GOOD}] * 5)
    assert slow.finding is CanaryResult.FAILED
    assert measured(slow)["canary-slow"] == "its pages took 200 % longer than its peers'"
    assert [condition.reference for condition in slow.conditions if condition.ok is False] == ["canary-slow"]


def test_4xx_responses_from_only_the_canary_fail_it() -> None:
    gone = ResponseStats({100: 20}, refused=30)
    verdict = evaluate_canary("canary", [{"canary": gone, "web-1": GOOD}] * 5)
    assert verdict.finding is CanaryResult.FAILED
    assert measured(verdict)["canary-4xx-rate"].startswith("60.0 % of its responses were 4xx")
    assert evaluate_canary("canary", [{"canary": gone, "web-1": gone}] * PERIODS_NEEDED).finding is CanaryResult.PASSED


def with_errors(*kinds: str) -> ResponseStats:
    return replace(GOOD, errors=frozenset(kinds))


def test_a_new_error_in_most_periods_fails_it_although_its_pages_load() -> None:
    canary, others = with_errors("PHP Fatal error: no imagewebp()", "old"), with_errors("old")
    verdict = evaluate_canary("canary", [{"canary": canary, "web-1": others}] * PERIODS_NEEDED)
    assert verdict.finding is CanaryResult.FAILED
    assert measured(verdict)["canary-log-errors"] == (
        "in 20 of 20 periods, only its logs had this error: PHP Fatal error: no imagewebp()"
    )
    assert (
        evaluate_canary("canary", [{"canary": canary, "web-1": canary}] * PERIODS_NEEDED).finding is CanaryResult.PASSED
    )


def test_an_occasional_new_error_is_inconclusive_until_there_is_more_data() -> None:
    noted, clean = ({"canary": with_errors(*kinds), "web-1": GOOD} for kinds in (["new"], []))
    assert evaluate_canary("canary", [noted, clean] * 10).finding is CanaryResult.INCONCLUSIVE
    assert evaluate_canary("canary", [noted, clean] * 20).finding is CanaryResult.FAILED
    assert evaluate_canary("canary", [noted, *[clean] * 9] * 2).finding is CanaryResult.PASSED


def test_synthetic_requests_fill_each_poll_up_to_a_period() -> None:
    """With a warm page cache, no visitor's request may reach a web server."""
    idle = plan_synthetic_requests([{}] * 10, 2)
    assert 2 * PERIOD_RESPONSES <= sum(idle) < 3 * PERIOD_RESPONSES
    assert plan_synthetic_requests([], 20) == idle * 10, "a large tier gets more visitors, not longer visits"
    mixed = {"canary": ResponseStats({100: 50}, own=40), "web-1": ResponseStats({100: 50}, own=44)}
    assert sum(plan_synthetic_requests([mixed, {}], 2)) == sum(idle) - 16, "the standby load balancer's window is empty"
    busy = {"canary": ResponseStats({100: 60}), "web-1": ResponseStats({100: 60})}
    assert plan_synthetic_requests([busy, {}], 2) == [], "real traffic is enough"
    assert plan_synthetic_requests([busy, *[{}] * 10], 2) == idle


def test_the_progress_names_the_responses_so_far_and_those_needed() -> None:
    noted, clean = ({"canary": with_errors(*kinds), "web-1": GOOD} for kinds in (["new"], []))
    assert evaluate_canary("canary", [clean] * 3).describe_progress() == "150 of 1,000 responses"
    assert (
        evaluate_canary("canary", [noted, clean] * 10).describe_progress().startswith("1,000 of 2,000 responses; in 10")
    )


def test_responses_slower_than_the_timeout_count_as_failed() -> None:
    hanging = ResponseStats({**GOOD.pages, 3 * RESPONSE_TIMEOUT_MS: 4})
    assert (
        evaluate_canary("canary", [{"canary": hanging, "web-1": GOOD}] * PERIODS_NEEDED).finding is CanaryResult.FAILED
    )


@pytest.mark.parametrize("trouble", [BROKEN, SLOW], ids=["broken", "slow"])
def test_a_problem_on_all_servers_is_not_the_canary_s_fault(trouble: ResponseStats) -> None:
    windows = [dict.fromkeys(("canary", "web-1", "web-2"), answers) for answers in (GOOD, trouble)] * PERIODS_NEEDED
    assert evaluate_canary("canary", windows).finding is CanaryResult.PASSED


@pytest.mark.parametrize("trouble", [BROKEN, ResponseStats({9000: PERIOD_RESPONSES})], ids=["broken", "slow"])
def test_one_bad_minute_does_not_fail_a_canary(trouble: ResponseStats) -> None:
    for minute in (0, 3, 15):
        windows = [{"canary": trouble if minute == number else GOOD, "web-1": GOOD} for number in range(42)]
        findings = {evaluate_canary("canary", windows[:seen]).finding for seen in range(len(windows))}
        assert CanaryResult.FAILED not in findings


def test_evaluating_often_does_not_change_the_result() -> None:
    for seed, worse in enumerate((0.0, 0.15, 0.3)):
        windows = list(islice(soak(seed, slower_ratio=worse), 80))
        findings = [evaluate_canary("canary", windows[:seen]).finding for seen in range(0, 81, 2)]
        decided = [finding for finding in findings if finding is not CanaryResult.INCONCLUSIVE]
        assert findings[len(findings) - len(decided) :] == decided, "once decided, it stays so"
        assert len(set(decided)) <= 1


def test_a_sample_of_soaks_ends_as_it_should() -> None:
    seeds = range(30)
    assert CanaryResult.FAILED not in {ending(soak(seed)).finding for seed in seeds}
    assert {ending(soak(seed, failing_ratio=0.05)).finding for seed in seeds} == {CanaryResult.FAILED}
    assert {ending(soak(seed, slower_ratio=0.3)).finding for seed in seeds} == {CanaryResult.FAILED}


def test_quantiles_cover_all_pages() -> None:
    assert [GOOD.compute_quantile_ms(ratio) for ratio in (0.5, 0.6, 0.9, 0.95, 1.0)] == [100, 100, 200, 2000, 2000]
    assert BROKEN.compute_quantile_ms(0.95) == 0
