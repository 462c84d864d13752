"""Canary analysis: compare a web server's responses with those of its peers at the same time.

The soak is divided into periods in which both sides gave at least 50 responses. Each period shows how much worse the
canary was; Student's t-test shows whether the mean over all periods is significant. The reasons:

- Anything that slows down all servers (the database, a crawler) affects both sides of a period, and cancels out.
- Errors come in bursts. A test that treats single responses as independent raises false alarms; periods are nearly
  independent.
- One bad minute is one period. It raises the mean, but also the variance, so it cannot fail a canary on its own.
- Latencies are compared by their logarithms. So 30 % slower counts the same for fast and slow pages, and a few
  responses that took a minute do not outweigh all others, as they would in an arithmetic mean.
- The test is evaluated only after 5, 20 or 40 periods, so polling every few seconds does not change the verdict.
- Error logs are compared per kind of error with a sign test: the periods in which only the canary logged it, against
  those in which only its peers did. On identical servers the odds are even, or favour the canary, because its peers
  together get at least as much traffic. So errors that all servers log, and one-off errors, do not count.

`tests/simulation/test_soaks.py` verifies the result: at most 3 false alarms in 1,000 soaks of identical servers, and
at most 1 in 100 missed canaries that have 5 % more 5xx responses, have 10 % more 4xx responses or are 30 % slower.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from math import ceil, comb, exp, inf, log, sqrt
from statistics import fmean, stdev

from thems_jobs.core.plan import Condition

PERIOD_RESPONSES = 50  # by the canary, and at least as many by its peers
# Number of periods -> the t above which the canary fails. These are the critical values for p = 0.0003 (Student's
# t-distribution, one-sided, periods - 1 degrees of freedom). With three metrics and three evaluations, that gives fewer
# than 3 false alarms in 1,000. The first evaluation catches clearly bad canaries, the last one those that were
# inconclusive at the second.
CRITICAL_T_BY_PERIODS = {5: 9.832, 20: 4.107, 40: 3.735}
# The minimum before a canary can pass. With half as many, the simulation missed 4 to 7 in 100 bad canaries.
PERIODS_NEEDED = 20
RESPONSES_NEEDED = PERIODS_NEEDED * PERIOD_RESPONSES

# How much worse the canary may be, as nodes differ. Far enough below what must be detected to keep both errors rare.
MORE_FAILURES_RATIO = 0.01
MORE_REFUSED_RATIO = 0.01
SLOWER_RATIO = 0.15
RESPONSE_TIMEOUT_MS = 10_000  # the limit of a user's attention (Nielsen, Usability Engineering, 1993)
# Thresholds for the p-value of an error that only the canary logs: below the first it fails, below the second it needs
# more periods. Both are low because many kinds of errors are tested. If its peers never log the error, reaching them
# takes 17 and 10 periods.
ERROR_P_VALUE, INCONCLUSIVE_P_VALUE = 1e-5, 1e-3
RECENT_WINDOWS = 4  # two polls of two load balancers


@dataclass(frozen=True)
class ResponseStats:
    """One server's responses in a period.

    `pages` maps latency in milliseconds to a count. `failed` and `refused` count failed requests and 4xx responses.
    `own` counts this job's synthetic requests. `errors` are the kinds of errors in the server's logs.
    """

    pages: Mapping[int, int] = field(default_factory=dict)
    failed: int = 0
    refused: int = 0
    own: int = 0
    errors: frozenset[str] = frozenset()

    @property
    def count(self) -> int:
        return sum(self.pages.values()) + self.failed + self.refused

    @property
    def failed_ratio(self) -> float:
        """The fraction that failed or exceeded RESPONSE_TIMEOUT_MS; 0 without responses."""
        late = sum(number for ms, number in self.pages.items() if ms > RESPONSE_TIMEOUT_MS)
        return (self.failed + late) / self.count if self.count else 0.0

    @property
    def refused_ratio(self) -> float:
        """The fraction of 4xx responses; 0 without responses."""
        return self.refused / self.count if self.count else 0.0

    @property
    def mean_log_ms(self) -> float:
        """The mean of the logarithms of the latencies. `pages` must not be empty."""
        return sum(log(max(ms, 1)) * number for ms, number in self.pages.items()) / sum(self.pages.values())

    def compute_quantile_ms(self, ratio: float) -> int:
        """Return a latency quantile in milliseconds (`ratio` 0.95: the 95th percentile); 0 without pages."""
        missing = ratio * sum(self.pages.values())
        for ms, number in sorted(self.pages.items()):
            missing -= number
            if missing <= 0:
                return ms
        return 0


Pair = tuple[ResponseStats, ResponseStats]  # the canary's, and its peers' at the same time


class CanaryResult(StrEnum):
    """The result of a soak. The rollout continues only after PASSED."""

    PASSED = "passed"
    FAILED = "failed"
    INCONCLUSIVE = "inconclusive"


@dataclass(frozen=True)
class Verdict:
    """The result of the analysis, its checks, and the statistics: per complete period and in total.

    `final`: more traffic will not change it. `by_machine`: each server's median and 95th-percentile latency in
    milliseconds, from the logs; empty without a log server.
    """

    finding: CanaryResult
    conditions: tuple[Condition, ...]
    canary: ResponseStats
    others: ResponseStats
    periods: tuple[Pair, ...] = ()
    final: bool = True
    by_machine: Mapping[str, tuple[float, float]] = field(default_factory=dict)

    @property
    def machine(self) -> str:
        """The canary's name."""
        return self.conditions[0].subject

    def describe_progress(self) -> str:
        """Return the canary's responses in complete periods, how many are needed, and why if more than usual."""
        counted, most = len(self.periods) * PERIOD_RESPONSES, max(CRITICAL_T_BY_PERIODS) * PERIOD_RESPONSES
        if counted < RESPONSES_NEEDED:
            return f"{counted:,} of {RESPONSES_NEEDED:,} responses"
        undecided = [check.measured for check in self.conditions if check.ok is None]
        return "; ".join([f"{counted:,} of {most:,} responses", *undecided[:1]])


def evaluate_canary(canary: str, windows: Iterable[Mapping[str, ResponseStats]]) -> Verdict:
    """Judge the canary from each server's responses (by name) in successive time windows.

    Windows may have any length, but only short ones distinguish a bad minute from a bad server. Once a canary has
    passed or failed, more windows do not change that. Without traffic, the result is inconclusive.
    """
    together = [
        (window[canary], sum_stats(stats for name, stats in window.items() if name != canary))
        for window in windows
        if canary in window
    ]
    periods = _periods(together)
    for count, critical_t in CRITICAL_T_BY_PERIODS.items():
        if count <= len(periods):
            verdict = _compare(canary, periods[:count], periods[:count], critical_t)
            if verdict.finding is not CanaryResult.INCONCLUSIVE:
                return verdict
    so_far = _compare(canary, [_total(together)], periods, inf)
    return replace(so_far, finding=CanaryResult.INCONCLUSIVE, final=len(periods) >= max(CRITICAL_T_BY_PERIODS))


def plan_synthetic_requests(windows: Sequence[Mapping[str, ResponseStats]], servers: int) -> list[int]:
    """Return how many requests each synthetic visitor sends before the next poll, so that it completes a period.

    They only fill up what real traffic leaves: with a warm page cache, almost none of that reaches the `servers`.
    There is a visitor for each server, so a large tier takes no longer than a small one, and lends one PHP worker each.
    """
    recent = (sum_stats(window.values()) for window in windows[-RECENT_WINDOWS:])
    missing = (PERIOD_RESPONSES + 2) * servers - max((stats.count - stats.own for stats in recent), default=0)
    return [ceil(missing / servers)] * servers if missing > 0 else []


def sum_stats(several: Iterable[ResponseStats]) -> ResponseStats:
    """Add up the statistics of several servers or windows."""
    every, pages = list(several), Counter[int]()
    for stats in every:
        pages.update(stats.pages)
    return ResponseStats(
        pages,
        sum(stats.failed for stats in every),
        sum(stats.refused for stats in every),
        sum(stats.own for stats in every),
        frozenset().union(*(stats.errors for stats in every)),
    )


def _total(pairs: Sequence[Pair]) -> Pair:
    return sum_stats(canary for canary, _ in pairs), sum_stats(others for _, others in pairs)


def _periods(pairs: Sequence[Pair]) -> list[Pair]:
    """Group chronological pairs into periods. Drop an incomplete period at the end."""
    periods: list[Pair] = []
    period: list[Pair] = []
    for pair in pairs:
        period.append(pair)
        if all(sum(stats.count for stats in side) >= PERIOD_RESPONSES for side in zip(*period, strict=True)):
            periods.append(_total(period))
            period = []
    return periods


def _compare(name: str, measured: Sequence[Pair], periods: Sequence[Pair], critical_t: float) -> Verdict:
    """Return the verdict on `measured`. `periods` are the complete periods; `critical_t` is the t that fails."""
    canary, others = _total(measured)
    conditions = (
        _check_traffic(name, canary, others, len(periods)),
        _check_5xx_rate(name, measured, critical_t),
        _check_4xx_rate(name, measured, critical_t),
        _check_latency(name, measured, critical_t),
        _check_log_errors(name, periods),
    )
    outcomes = [condition.ok for condition in conditions]
    undecided = CanaryResult.INCONCLUSIVE if None in outcomes else CanaryResult.PASSED
    finding = CanaryResult.FAILED if False in outcomes else undecided
    return Verdict(finding, conditions, canary, others, tuple(periods))


def _check_traffic(name: str, canary: ResponseStats, others: ResponseStats, full: int) -> Condition:
    """Check that both sides had enough traffic. If not, `ok` is None, because the canary is not at fault."""
    own = f" ({canary.own:,} of them to synthetic requests)" if canary.own else ""
    return Condition(
        "canary-low-traffic", name,
        f"{canary.count:,} responses{own}, and {others.count:,} by its peers at the same time, in {full} periods",
        f"{RESPONSES_NEEDED:,} by both, in {PERIODS_NEEDED} periods",
        full >= PERIODS_NEEDED or None,
        "Wait for more traffic.",
    )  # fmt: skip


def _check_5xx_rate(name: str, periods: Sequence[Pair], critical_t: float) -> Condition:
    canary, others, ok = _compare_means(periods, lambda stats: stats.failed_ratio, MORE_FAILURES_RATIO, critical_t)
    return Condition(
        "canary-5xx-rate", name,
        f"{_percent(canary, 1)} of its responses failed or took more than {RESPONSE_TIMEOUT_MS // 1000} s, "
        f"{_percent(others, 1)} of its peers'{_significance_note(ok)}",
        f"at most {_percent(MORE_FAILURES_RATIO)} more, of all responses",
        ok,
        "Read the server's Apache and PHP error logs.",
    )  # fmt: skip


def _check_4xx_rate(name: str, periods: Sequence[Pair], critical_t: float) -> Condition:
    canary, others, ok = _compare_means(periods, lambda stats: stats.refused_ratio, MORE_REFUSED_RATIO, critical_t)
    return Condition(
        "canary-4xx-rate", name,
        f"{_percent(canary, 1)} of its responses were 4xx (not found, forbidden), "
        f"{_percent(others, 1)} of its peers'{_significance_note(ok)}",
        f"at most {_percent(MORE_REFUSED_RATIO)} more, of all responses",
        ok,
        "Compare its Apache configuration and file permissions with another web server's.",
    )  # fmt: skip


def _check_latency(name: str, periods: Sequence[Pair], critical_t: float) -> Condition:
    required = f"at most {_percent(SLOWER_RATIO)} longer"
    timed = [period for period in periods if all(stats.pages for stats in period)]
    if not timed:
        return Condition("canary-slow", name, "there are no pages to compare", required, None)
    canary, others, ok = _compare_means(timed, lambda stats: stats.mean_log_ms, log(1 + SLOWER_RATIO), critical_t)
    longer = exp(canary - others) - 1
    measured = f"its pages took {_percent(abs(longer))} {'longer' if longer > 0 else 'less time'} than its peers'"
    remedy = "Compare its packages, load and disk with another web server's."
    return Condition("canary-slow", name, f"{measured}{_significance_note(ok)}", required, ok, remedy)


def _check_log_errors(name: str, periods: Sequence[Pair]) -> Condition:
    """Compare the error logs with a sign test. The error with the lowest p-value decides."""
    seen = Counter(kind for canary, others in periods for kind in canary.errors - others.errors)
    others_alone = Counter(kind for canary, others in periods for kind in others.errors - canary.errors)
    p_values = {kind: _sign_test_p_value(count, others_alone[kind]) for kind, count in seen.items()}
    worst = min(p_values, key=lambda kind: (p_values[kind], kind), default="")
    p_value = p_values.get(worst, 1.0)
    ok = False if p_value < ERROR_P_VALUE else None if p_value < INCONCLUSIVE_P_VALUE else True
    alone = f"in {seen[worst]} of {len(periods)} periods, only its logs had this error: {worst}{_significance_note(ok)}"
    measured = "its logs have the same errors as its peers', or none" if ok else alone
    required = "no error that its peers do not log"
    return Condition("canary-log-errors", name, measured, required, ok, "Find out which package causes it.")


def _sign_test_p_value(heads: int, tails: int) -> float:
    """Return the probability that a fair coin shows at least this many heads."""
    tosses = heads + tails
    ways = sum(comb(tosses, number) for number in range(heads, tosses + 1))
    return ways / float(2**tosses)


def _compare_means(
    periods: Sequence[Pair], measure: Callable[[ResponseStats], float], allowed: float, critical_t: float
) -> tuple[float, float, bool | None]:
    """Return the canary's and its peers' mean over the periods, and whether the difference is acceptable.

    None means that it is larger than allowed, but not statistically significant.
    """
    canary, others = ([measure(stats) for stats in side] for side in zip(*periods, strict=True))
    excess = fmean(canary) - fmean(others)
    ok: bool | None = True
    if excess > allowed:
        differences = [one - other for one, other in zip(canary, others, strict=True)]
        error = stdev(differences) / sqrt(len(differences)) if len(differences) > 1 else inf
        ok = False if excess > critical_t * error else None
    return fmean(canary), fmean(others), ok


def _percent(ratio: float, digits: int = 0) -> str:
    return f"{ratio * 100:.{digits}f} %"


def _significance_note(ok: bool | None) -> str:
    return " (not significant)" if ok is None else ""
