"""The report's timeline: one lane per VM, with outlines for expected durations and bars for actual ones."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from thems_jobs.core import humanize
from thems_jobs.core.outcome import Outcome
from thems_jobs.core.plan import Action
from thems_jobs.core.runs.timeline import simulate_timeline

# By `ActionInfo.work`. Set as SVG attributes, so that the bars stay visible if Jenkins blocks styles.
COLOURS: Mapping[str, str] = {
    "record": "#8a94a6", "clone": "#5b8def", "boot": "#2fa8b8", "configure": "#8f6fd8",
    "join": "#c2549b", "copy": "#7c8a3a", "serve": "#3fa66a",
    "compare": "#4a7a5c", "drain": "#d99a2b", "remove": "#b0735a", "jenkins": "#8f6fd8",
    "failed": "#d64545",
}  # fmt: skip
TICKS_S = (1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 14400, 43200)
TICKS = 6  # more labels do not fit on a phone
MIN_BAR_WIDTH = 0.35  # percent; anything narrower would be invisible


@dataclass(frozen=True)
class Bar:
    """One step. `left` and `width` are percent of the lane."""

    left: float
    width: float
    kind: str
    colour: str
    wait: bool
    title: str


@dataclass
class Lane:
    """The steps of one VM."""

    name: str
    expected: list[Bar] = field(default_factory=list)
    actual: list[Bar] = field(default_factory=list)
    node: str = ""


@dataclass(frozen=True)
class Timeline:
    """All lanes on one time axis; `ticks` are percent and label."""

    lanes: tuple[Lane, ...]
    ticks: tuple[tuple[float, str], ...]
    kinds: tuple[tuple[str, str], ...]


def build_timeline(outcome: Outcome) -> Timeline | None:
    """Return a run's timeline, or None if no step was planned or executed."""
    spans = simulate_timeline(outcome.plan, outcome.measured)
    if not spans and not outcome.steps:
        return None
    origin = min((run.started_at for run in outcome.steps), default=outcome.started_at)
    ends = [(run.ended_at or outcome.ended_at) - origin for run in outcome.steps]
    horizon = max([end for _, end in spans.values()] + ends + [1.0]) * 1.01
    lanes: dict[str, Lane] = {}
    nodes = {change.machine: change.node for change in outcome.plan.changes}

    def lane_of(action: Action, target: str, node: str) -> Lane:
        name = "record" if action.about.work == "record" else target
        return lanes.setdefault(name, Lane(name, node=nodes.get(target, node)))

    def bar(action: Action, start: float, end: float, title: str, failed: bool = False) -> Bar:
        kind = "failed" if failed else action.about.work
        width = max(MIN_BAR_WIDTH, 100 * (end - start) / horizon)
        wait = action.startswith("await-") and not failed
        return Bar(round(100 * start / horizon, 3), round(width, 3), kind, COLOURS[kind], wait, title)

    for step in outcome.plan.steps:
        if step.key in spans:
            start, end = spans[step.key]
            title = f"{step.key}: expected {humanize.format_seconds(end - start)}"
            lane_of(step.action, step.target, step.node).expected.append(bar(step.action, start, end, title))
    for run in sorted(outcome.steps, key=lambda run: run.started_at):
        start, end = run.started_at - origin, (run.ended_at or outcome.ended_at) - origin
        title = (
            f"{run.key}: {humanize.format_seconds(end - start)} (expected {humanize.format_seconds(run.expected_s)})"
        )
        title += f", {run.outcome}" if run.outcome != "ok" else ""
        title += f" – {run.detail}" if run.detail else ""
        lane_of(run.action, run.target, run.node).actual.append(
            bar(run.action, start, end, title, run.outcome == "failed")
        )
    shown = {bar.kind for lane in lanes.values() for bar in lane.expected + lane.actual}
    kinds = tuple((kind, colour) for kind, colour in COLOURS.items() if kind in shown)
    return Timeline(tuple(lanes.values()), _ticks(horizon), kinds)


def _ticks(horizon: float) -> tuple[tuple[float, str], ...]:
    apart = next((seconds for seconds in TICKS_S if horizon / seconds <= TICKS), TICKS_S[-1])
    return tuple((round(100 * at / horizon, 3), _clock(at)) for at in range(0, int(horizon) + 1, apart))


def _clock(seconds: int) -> str:
    if seconds < 3600:
        return f"{seconds // 60}:{seconds % 60:02d}"
    return f"{seconds // 3600}:{seconds % 3600 // 60:02d} h"
