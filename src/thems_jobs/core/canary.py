"""Is a web canary as good as the other machines of its tier? Compares what visitors got from both at the same time.

The soak is divided into periods in which both gave at least 50 answers. Each period shows how much worse the canary
was; Student's t-test shows whether the mean over all periods is more than chance. The reasons:

- Whatever slows down all machines (the database, a crawler) affects both sides of a period, and cancels out.
- Trouble comes in bursts. A test that treats single answers as independent raises false alarms; periods are nearly
  independent.
- One bad minute is one period. It raises the mean, but also the spread, so it cannot fail a canary on its own.
- Times are compared by their logarithms. So 30 % slower counts the same for fast and slow pages, and a few answers that
  took a minute do not outweigh all others, as they would in an average.
- The verdict is reached only after 5, 20 or 40 periods, so checking every few seconds does not change it.
- Errors in the machines' own logs are compared kind by kind: in how many periods did only the canary have it, in how
  many only the others? On identical machines that is a toss of a coin, or better for the canary, as the others together
  have at least its visitors. So an error that all machines have, and one that came once, count for nothing.

`tests/simulation/test_soaks.py` verifies the result: at most 3 false alarms in 1,000 soaks of identical machines, and
at most 1 in 100 missed canaries that fail 5 % more of their answers, refuse 10 % more or are 30 % slower.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from math import comb, exp, inf, log, sqrt
from statistics import fmean, stdev

from thems_jobs.core.plan import Condition

PERIOD_RESPONSES = 50  # by the canary, and at least as many by the others
# After how many periods to judge the canary, and the t above which it fails. Chance exceeds that value 3 times in
# 10,000 (Student's table, one-sided, one degree of freedom fewer than periods): with three measures and three looks,
# that makes less than 3 false alarms in 1,000. The first look catches plainly bad canaries, the last one those still in
# doubt at the second.
CRITICAL_T_BY_PERIODS = {5: 9.832, 20: 4.107, 40: 3.735}
# What a soak needs before the canary can pass. With half as much, the simulation missed 4 to 7 in 100 bad ones.
PERIODS_NEEDED = 20
RESPONSES_NEEDED = PERIODS_NEEDED * PERIOD_RESPONSES

# How much worse the canary may be, as nodes differ. At half of what must be detected, neither mistake is likely.
MORE_FAILURES_RATIO = 0.01
MORE_REFUSED_RATIO = 0.01
SLOWER_RATIO = 0.15
RESPONSE_TIMEOUT_MS = 10_000  # after that, people turn to something else (Nielsen, Usability Engineering, 1993)
# How likely chance may be to explain an error that only the canary has: below the first value it fails, below the
# second it needs more periods. As there are many kinds of errors, both are low. If the others never have the error, it
# takes 17 and 10 periods.
ERROR_P_VALUE, INCONCLUSIVE_P_VALUE = 1e-5, 1e-3
SYNTHETIC_PER_VISITOR = 9  # so one answer in ten is a visitor's, and what fails for visitors alone is still seen
LOW_TRAFFIC_RESPONSES = (
    8  # answers of a machine in a window; a soak has 500 windows, and with fewer it takes over a quarter of them
)


@dataclass(frozen=True)
class ResponseStats:
    """What visitors got in a period: the number of pages by milliseconds taken, how many requests failed, and how many
    were refused (4xx: not found, forbidden). `own` is how many of the pages this job itself asked for. `errors` are the
    kinds of errors that the machine wrote to its logs meanwhile."""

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
        """The share that failed or came too late; 0 without answers."""
        late = sum(number for ms, number in self.pages.items() if ms > RESPONSE_TIMEOUT_MS)
        return (self.failed + late) / self.count if self.count else 0.0

    @property
    def refused_ratio(self) -> float:
        """The share that was refused; 0 without answers."""
        return self.refused / self.count if self.count else 0.0

    @property
    def mean_log_ms(self) -> float:
        """The mean of the logarithms of all times. There must be pages."""
        return sum(log(max(ms, 1)) * number for ms, number in self.pages.items()) / sum(self.pages.values())

    def compute_quantile_ms(self, ratio: float) -> int:
        """Return how long this share of the pages took at most (0.95: all but the slowest 5 %); 0 without pages."""
        missing = ratio * sum(self.pages.values())
        for ms, number in sorted(self.pages.items()):
            missing -= number
            if missing <= 0:
                return ms
        return 0


Pair = tuple[ResponseStats, ResponseStats]  # the canary's, and those of all others at the same time


class CanaryResult(StrEnum):
    """The result of a soak. Other machines follow only a canary that has passed."""

    PASSED = "passed"
    FAILED = "failed"
    INCONCLUSIVE = "inconclusive"


@dataclass(frozen=True)
class Verdict:
    """The result, the reasons, and the numbers behind it: of each complete period, and of all together.

    `final`: more visitors will not change it. `by_machine`: within how many ms half of each machine's pages came, and
    95 %, as the logs tell; empty without them.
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


def evaluate_canary(canary: str, windows: Iterable[Mapping[str, ResponseStats]]) -> Verdict:
    """Given each machine's answers in successive windows of time, return whether the canary is as good as the others.

    Windows may have any length, but only short ones distinguish a bad minute from a bad machine. Once a canary has
    passed or failed, more windows do not change that. Without visitors, the result is inconclusive.
    """
    together = [
        (window[canary], sum_stats(answers for name, answers in window.items() if name != canary))
        for window in windows
        if canary in window
    ]
    periods = _periods(together)
    for look, chance in CRITICAL_T_BY_PERIODS.items():
        if look <= len(periods):
            verdict = _compare(canary, periods[:look], periods[:look], chance)
            if verdict.finding is not CanaryResult.INCONCLUSIVE:
                return verdict
    so_far = _compare(canary, [_total(together)], periods, inf)
    return replace(so_far, finding=CanaryResult.INCONCLUSIVE, final=len(periods) >= max(CRITICAL_T_BY_PERIODS))


def count_synthetic_requests(windows: Iterable[Mapping[str, ResponseStats]]) -> int:
    """Given the windows so far, return how many pages the job should ask for itself until its next look.

    None while visitors open enough, and none in an empty shop: nobody could tell then whether visitors can buy.
    """
    busy = [window for window in windows if window]
    machines = {name for window in busy for name in window}
    everything = sum_stats(answers for window in busy for answers in window.values())
    visitors = everything.count - everything.own
    if visitors >= LOW_TRAFFIC_RESPONSES * len(machines) * len(busy):
        return 0
    return max(0, min(SYNTHETIC_PER_VISITOR * visitors - everything.own, LOW_TRAFFIC_RESPONSES * len(machines)))


def sum_stats(several: Iterable[ResponseStats]) -> ResponseStats:
    """Given the answers of several machines or windows, return their sum."""
    every, pages = list(several), Counter[int]()
    for answers in every:
        pages.update(answers.pages)
    return ResponseStats(
        pages,
        sum(answers.failed for answers in every),
        sum(answers.refused for answers in every),
        sum(answers.own for answers in every),
        frozenset().union(*(answers.errors for answers in every)),
    )


def _total(pairs: Sequence[Pair]) -> Pair:
    return sum_stats(canary for canary, _ in pairs), sum_stats(others for _, others in pairs)


def _periods(pairs: Sequence[Pair]) -> list[Pair]:
    """Given pairs in order of time, add them up to periods; leave out an incomplete period at the end."""
    periods: list[Pair] = []
    period: list[Pair] = []
    for pair in pairs:
        period.append(pair)
        if all(sum(answers.count for answers in side) >= PERIOD_RESPONSES for side in zip(*period, strict=True)):
            periods.append(_total(period))
            period = []
    return periods


def _compare(name: str, measured: Sequence[Pair], periods: Sequence[Pair], chance: float) -> Verdict:
    """Given what is measured, all complete periods, and the highest t that may be chance, return the verdict."""
    canary, others = _total(measured)
    conditions = (
        _check_traffic(name, canary, others, len(periods)),
        _check_5xx_rate(name, measured, chance),
        _check_4xx_rate(name, measured, chance),
        _check_latency(name, measured, chance),
        _check_log_errors(name, periods),
    )
    outcomes = [condition.ok for condition in conditions]
    finding = (
        CanaryResult.FAILED
        if False in outcomes
        else CanaryResult.INCONCLUSIVE
        if None in outcomes
        else CanaryResult.PASSED
    )
    return Verdict(finding, conditions, canary, others, tuple(periods))


def _check_traffic(name: str, canary: ResponseStats, others: ResponseStats, full: int) -> Condition:
    """Both must have had enough visitors for long enough. If not, `ok` is None, as that is not the canary's fault."""
    own = f" ({canary.own:,} of them to this job's own visits)" if canary.own else ""
    return Condition(
        "canary-visits", name,
        f"{canary.count:,} answers{own}, and {others.count:,} by the others at the same time, in {full} periods",
        f"{RESPONSES_NEEDED:,} by both, in {PERIODS_NEEDED} periods",
        full >= PERIODS_NEEDED or None,
        "Wait for more visitors.",
    )  # fmt: skip


def _check_5xx_rate(name: str, periods: Sequence[Pair], chance: float) -> Condition:
    canary, others, ok = _compare_means(periods, lambda answers: answers.failed_ratio, MORE_FAILURES_RATIO, chance)
    return Condition(
        "canary-failures", name,
        f"{_percent(canary, 1)} of its answers failed or took more than {RESPONSE_TIMEOUT_MS // 1000} s, "
        f"{_percent(others, 1)} of the others'{_doubt(ok)}",
        f"at most {_percent(MORE_FAILURES_RATIO)} of all answers more",
        ok,
        "Read the machine's Apache and PHP error logs.",
    )  # fmt: skip


def _check_4xx_rate(name: str, periods: Sequence[Pair], chance: float) -> Condition:
    canary, others, ok = _compare_means(periods, lambda answers: answers.refused_ratio, MORE_REFUSED_RATIO, chance)
    return Condition(
        "canary-refusals", name,
        f"{_percent(canary, 1)} of its answers were 4xx (not found, forbidden), "
        f"{_percent(others, 1)} of the others'{_doubt(ok)}",
        f"at most {_percent(MORE_REFUSED_RATIO)} of all answers more",
        ok,
        "Compare its Apache configuration and file permissions with another machine's.",
    )  # fmt: skip


def _check_latency(name: str, periods: Sequence[Pair], chance: float) -> Condition:
    required = f"at most {_percent(SLOWER_RATIO)} longer"
    timed = [period for period in periods if all(answers.pages for answers in period)]
    if not timed:
        return Condition("canary-slow", name, "there are no pages to compare", required, None)
    canary, others, ok = _compare_means(timed, lambda answers: answers.mean_log_ms, log(1 + SLOWER_RATIO), chance)
    longer = exp(canary - others) - 1
    measured = f"its pages took {_percent(abs(longer))} {'longer' if longer > 0 else 'less time'} than the others'"
    remedy = "Compare its packages, load and disk with another machine's."
    return Condition("canary-slow", name, f"{measured}{_doubt(ok)}", required, ok, remedy)


def _check_log_errors(name: str, periods: Sequence[Pair]) -> Condition:
    """Compare the logs by the sign test: the error that chance explains worst decides."""
    seen = Counter(kind for canary, others in periods for kind in canary.errors - others.errors)
    others_alone = Counter(kind for canary, others in periods for kind in others.errors - canary.errors)
    chances = {kind: _sign_test_p_value(count, others_alone[kind]) for kind, count in seen.items()}
    worst = min(chances, key=lambda kind: (chances[kind], kind), default="")
    chance = chances.get(worst, 1.0)
    ok = False if chance < ERROR_P_VALUE else None if chance < INCONCLUSIVE_P_VALUE else True
    alone = f"in {seen[worst]} of {len(periods)} periods, only its logs had this error: {worst}{_doubt(ok)}"
    measured = "its logs have the same errors as the others', or none" if ok else alone
    required = "no error that the other machines do not have"
    return Condition("canary-errors", name, measured, required, ok, "Find out which package causes it.")


def _sign_test_p_value(heads: int, tails: int) -> float:
    """Return how likely a fair coin shows at least so many heads."""
    tosses = heads + tails
    ways = sum(comb(tosses, number) for number in range(heads, tosses + 1))
    return ways / float(2**tosses)


def _compare_means(
    periods: Sequence[Pair], measure: Callable[[ResponseStats], float], allowed: float, chance: float
) -> tuple[float, float, bool | None]:
    """Return the canary's and the others' mean over the periods, and whether the difference is acceptable.

    None means that it is larger than allowed, but may be chance.
    """
    canary, others = ([measure(answers) for answers in side] for side in zip(*periods, strict=True))
    excess = fmean(canary) - fmean(others)
    ok: bool | None = True
    if excess > allowed:
        differences = [one - other for one, other in zip(canary, others, strict=True)]
        error = stdev(differences) / sqrt(len(differences)) if len(differences) > 1 else inf
        ok = False if excess > chance * error else None
    return fmean(canary), fmean(others), ok


def _percent(ratio: float, digits: int = 0) -> str:
    return f"{ratio * 100:.{digits}f} %"


def _doubt(ok: bool | None) -> str:
    return ", which may be chance" if ok is None else ""
