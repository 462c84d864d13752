"""The load test's section of the report: charts over the number of shoppers."""

from collections.abc import Callable, Mapping
from dataclasses import asdict
from typing import Any

from thems_jobs.core.load_test import Result, Stage
from thems_jobs.output.report_canary import BOTTOM, SERIES, TOP, Chart, Line, Point

Measure = Callable[[Stage], float]
COLOURS = dict(SERIES)
MAIN, OTHER = "canary", "others"  # the classes of the two colours in report.css


def build_charts(result: Result) -> tuple[Chart, ...]:
    """Return the charts of response time, throughput, CPU use and errors."""
    limits = result.limits
    return (
        _chart(
            result, "Response time, 95th percentile", "{:.1f} s", "The grey line is the limit.",
            {OTHER: lambda _: limits.p95_s, MAIN: lambda one: one.p95_s},
        ),
        _chart(
            result, "Requests a minute", "{:,.0f}", "Without pages from the page cache.",
            {MAIN: lambda one: 60 * one.requests / one.seconds},
        ),
        _chart(
            result, "CPU use", "{:.0f} %", "Blue: the web server. Grey: the database node.",
            {OTHER: lambda one: 100 * one.database_cpu, MAIN: lambda one: 100 * one.web_cpu}, 100,
        ),
        _chart(
            result, "Failed requests", "{:.1f} %", "The grey line is the limit.",
            {OTHER: lambda _: 100 * limits.error_ratio, MAIN: lambda one: 100 * one.error_ratio}, 2,
        ),
    )  # fmt: skip


def _chart(
    result: Result, title: str, form: str, caption: str, measures: Mapping[str, Measure], least_top: float = 1e-9
) -> Chart:
    stages, widest = result.stages, result.stages[-1].shoppers
    top = max(least_top, *(measure(one) for measure in measures.values() for one in stages))

    def place(stage: Stage, value: float) -> Point:
        x, y = 1 + 98 * stage.shoppers / widest, BOTTOM - (BOTTOM - TOP) * value / top
        return Point(round(x, 2), round(y, 1), f"{stage.shoppers:,} shoppers: {form.format(value)}")

    lines = (Line(side, COLOURS[side], tuple(place(one, of(one)) for one in stages)) for side, of in measures.items())
    return Chart(title, form.format(top), caption, tuple(lines), ("0", f"{widest:,} shoppers"))


def build_load_test_json(result: Result) -> dict[str, Any]:
    """Return the stages and the capacity by tier as JSON-serializable values."""
    tiers = {
        name: {**asdict(own), "orders_per_minute": round(own.shoppers * result.capacity.orders, 1)}
        for name, own in result.capacity.tiers.items()
    }
    stages = [{**asdict(one), "passed": one.passes(result.limits)} for one in result.stages]
    return {"limits": asdict(result.limits), "stages": stages, "tiers": tiers}
