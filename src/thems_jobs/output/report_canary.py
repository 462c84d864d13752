"""How the first machine with new packages did, for the report: a chart for each measure, and the numbers in words."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from thems_jobs.core.canary import CanaryResult, Pair, ResponseStats, Verdict, sum_stats

RESULT_TEXTS: Mapping[CanaryResult, str] = {
    CanaryResult.PASSED: "It is as good as the others.",
    CanaryResult.FAILED: "It is worse than the others, so no other machine got these packages.",
    CanaryResult.INCONCLUSIVE: "It is too early to tell whether it is as good as the others.",
}
SERIES = (("others", "#8a94a6"), ("canary", "#5b8def"))  # drawn in this order; colours as in report_picture.py
POINTS = 40  # the most that can be told apart
TOP, BOTTOM = 18, 106  # where a chart's highest value and zero are, in pixels


@dataclass(frozen=True)
class Point:
    """`x` is percent of the width, `y` pixels from the top."""

    x: float
    y: float
    title: str


@dataclass(frozen=True)
class Line:
    """One side of a chart. `parts` are the pairs of points to connect."""

    side: str
    colour: str
    points: tuple[Point, ...]

    @property
    def parts(self) -> tuple[tuple[Point, Point], ...]:
        return tuple(pairwise(self.points))


@dataclass(frozen=True)
class Chart:
    """A measure over the whole comparison. `top` is the value at its upper edge; the lower one is zero."""

    title: str
    top: str
    caption: str
    lines: tuple[Line, ...]


def build_charts(verdict: Verdict) -> tuple[Chart, ...]:
    """Given a comparison, return its charts; none if there were too few answers to draw one."""
    periods = _downsample(verdict.periods)
    if len(periods) < 2:
        return ()
    both = (verdict.canary, verdict.others)
    half, most = ([_milliseconds(answers.compute_quantile_ms(ratio)) for answers in both] for ratio in (0.5, 0.95))
    lost = [_percent(_failure_ratio(answers)) for answers in both]
    return (
        _chart(
            "How long a page took", periods, lambda answers: answers.compute_quantile_ms(0.5), _milliseconds, 10,
            f"Half of its pages came within {half[0]}, 95 % within {most[0]}. The others': {half[1]}, {most[1]}."
            + _by_machine(verdict),
        ),
        _chart(
            "Answers that failed, were refused or came too late", periods, _failure_ratio, _percent, 0.05,
            f"{lost[0]} of all its answers, {lost[1]} of the others'.",
        ),
    )  # fmt: skip


def build_canary_json(verdict: Verdict) -> dict[str, Any]:
    """Given a comparison, return its result and numbers as plain values."""
    return {
        "machine": verdict.machine,
        "finding": str(verdict.finding),
        "measured": {check.reference: check.measured for check in verdict.conditions},
        "canary": _numbers(verdict.canary),
        "others": _numbers(verdict.others),
        "machines": {
            name: {"half_within_ms": half, "95_percent_within_ms": most}
            for name, (half, most) in verdict.by_machine.items()
        },
    }


def _by_machine(verdict: Verdict) -> str:
    """Return what the logs tell of each machine, "" without them."""
    times = [
        f"{name} {_milliseconds(half)} and {_milliseconds(most)}"
        for name, (half, most) in sorted(verdict.by_machine.items())
    ]
    return f" By machine, as the logs have it: {', '.join(times)}." if times else ""


def _numbers(answers: ResponseStats) -> dict[str, float]:
    return {
        "answers": answers.count,
        "own_visits": answers.own,
        "failed_ratio": round(answers.failed_ratio, 4),
        "refused_ratio": round(answers.refused_ratio, 4),
        "half_within_ms": answers.compute_quantile_ms(0.5),
        "95_percent_within_ms": answers.compute_quantile_ms(0.95),
    }


def _failure_ratio(answers: ResponseStats) -> float:
    return answers.failed_ratio + answers.refused_ratio


def _downsample(periods: Sequence[Pair]) -> list[Pair]:
    """Join neighbours if there are more periods than can be drawn."""
    each = -(-len(periods) // POINTS) or 1
    groups = [periods[start : start + each] for start in range(0, len(periods), each)]
    return [(sum_stats(canary for canary, _ in group), sum_stats(others for _, others in group)) for group in groups]


def _chart(
    title: str, periods: Sequence[Pair], measure: Callable[[ResponseStats], float], in_words: Callable[[float], str],
    least_top: float, caption: str,
) -> Chart:  # fmt: skip
    canary, others = ([measure(answers) for answers in side] for side in zip(*periods, strict=True))
    values, top = {"canary": canary, "others": others}, max(least_top, *canary, *others)

    def point(side: str, number: int) -> Point:
        value = values[side][number]
        y = BOTTOM - (BOTTOM - TOP) * value / top
        return Point(round(1 + 98 * number / (len(periods) - 1), 2), round(y, 1), f"{side}: {in_words(value)}")

    lines = (Line(side, colour, tuple(point(side, n) for n in range(len(periods)))) for side, colour in SERIES)
    return Chart(title, in_words(top), caption, tuple(lines))


def _milliseconds(value: float) -> str:
    return f"{value:,.0f} ms" if value < 1000 else f"{value / 1000:.1f} s"


def _percent(ratio: float) -> str:
    return f"{100 * ratio:.1f} %"
