"""The canary section of the report: a chart per metric, with captions."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from thems_jobs.core.canary import CanaryResult, Pair, ResponseStats, Verdict, sum_stats

RESULT_TEXTS: Mapping[CanaryResult, str] = {
    CanaryResult.PASSED: "It performs as well as the others.",
    CanaryResult.FAILED: "It performs worse than the others, so no other VM was upgraded.",
    CanaryResult.INCONCLUSIVE: "There is not enough data for a verdict yet.",
}
SERIES = (("others", "#8a94a6"), ("canary", "#5b8def"))  # drawn in this order; colours as in report_timeline.py
POINTS = 40  # more cannot be distinguished in the chart
TOP, BOTTOM = 18, 106  # where a chart's highest value and zero are, in pixels


@dataclass(frozen=True)
class Point:
    """`x` is percent of the width, `y` pixels from the top."""

    x: float
    y: float
    title: str


@dataclass(frozen=True)
class Line:
    """One series of a chart. `parts` are its segments."""

    side: str
    colour: str
    points: tuple[Point, ...]

    @property
    def parts(self) -> tuple[tuple[Point, Point], ...]:
        return tuple(pairwise(self.points))


@dataclass(frozen=True)
class Chart:
    """One metric over the whole comparison. The y axis runs from zero to `top`."""

    title: str
    top: str
    caption: str
    lines: tuple[Line, ...]
    ends: tuple[str, str] | None = None  # labels for both ends of the x axis


def build_charts(verdict: Verdict) -> tuple[Chart, ...]:
    """Return the response time and failure rate charts; () if there are fewer than two periods."""
    periods = _downsample(verdict.periods)
    if len(periods) < 2:
        return ()
    both = (verdict.canary, verdict.others)
    half, most = ([_milliseconds(answers.compute_quantile_ms(ratio)) for answers in both] for ratio in (0.5, 0.95))
    lost = [_percent(_failure_ratio(answers)) for answers in both]
    return (
        _chart(
            "Response time", periods, lambda answers: answers.compute_quantile_ms(0.5), _milliseconds, 10,
            f"Canary: median {half[0]}, 95th percentile {most[0]}. Others: {half[1]}, {most[1]}."
            + _by_machine(verdict),
        ),
        _chart(
            "Requests that failed, were rejected or took over 10 s", periods, _failure_ratio, _percent, 0.05,
            f"Canary: {lost[0]} of all requests. Others: {lost[1]}.",
        ),
    )  # fmt: skip


def build_canary_json(verdict: Verdict) -> dict[str, Any]:
    """Return the canary's verdict and metrics as JSON-serializable values."""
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
    """Return a sentence with each VM's median and 95th percentile from the logs; "" without logs."""
    times = [
        f"{name} {_milliseconds(half)} and {_milliseconds(most)}"
        for name, (half, most) in sorted(verdict.by_machine.items())
    ]
    return f" By VM, from the logs: {', '.join(times)}." if times else ""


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
    """Merge adjacent periods so that at most POINTS remain."""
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
