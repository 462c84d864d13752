"""Outages, duplicates and the synthetic check in the daily report, with a real VictoriaLogs."""

import json
from collections.abc import Iterator
from dataclasses import replace
from datetime import date
from pathlib import Path
from typing import Any

import pytest

from tests.support import sample_outcomes
from tests.support.platform_files import whole_example
from tests.support.sample_access_log import BusyDay
from tests.support.sample_database_tier import PLATFORM
from tests.support.victorialogs_server import LogStore, log_store
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.daily_report import (
    BestSeller,
    Day,
    ShopData,
    TimeRange,
    build_day,
    build_failed_scale_outs_query,
    build_report_queries,
    build_visits_query,
    compute_day_range,
    count_machines_needed,
    extend_to_first_attempt,
)
from thems_jobs.core.logs import LogQuery, build_filter, build_page_times_query
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.record import AUTOSCALER
from thems_jobs.ops.monitoring.logs import build_log_entry
from thems_jobs.output.daily_report import build_context, format_summary, render_email, render_html

ZONE = "Europe/Warsaw"
SMALL = replace(PLATFORM.tiers["web"], cores=2, php_workers=4)


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LogStore]:
    with log_store(tmp_path_factory.mktemp("logs"), monitor_retention_days=3650) as store:
        yield store


def read_day(store: LogStore, span: TimeRange) -> Day:
    results = {name: store.find(query) for name, query in build_report_queries(span, "shop-web-").items()}
    return build_day(span, results, ShopData())


def format_request(at: float, **fields: Any) -> str:
    return json.dumps({
        "_time": f"{int(at * 1000)}", "app": "request", "_msg": "GET", "path": "/", "method": "GET", "ajax": "-",
        "robot": "-", "status": 200, "ms": 90, "ip": "10.0.0.0", "agent": "Firefox", "server": "shop-web-1",
    } | fields)  # fmt: skip


def format_error(at: float, app: str, text: str) -> str:
    return json.dumps({"_time": f"{int(at * 1000)}", "app": app, "level": "err", "_msg": text})


def test_entries_that_were_shipped_twice_change_no_figure(store: LogStore) -> None:
    """Only the slow requests are resent, which would shift every average and percentile."""
    span = compute_day_range(date(2026, 10, 6), ZONE)
    at = span.start + 3600
    lines = [*BusyDay(span.start, 2000).lines()]
    lines += [format_request(at + n, path="/search/", ms=9000 if n < 2 else 1500) for n in range(50)]
    lines += [format_request(at + n, path="/rare/", ms=5000, status=500 if n < 3 else 200) for n in range(15)]
    lines += [format_error(at + n // 2, "apache", f"worker {n}: Access denied") for n in range(430)]
    store.take(lines)
    store.take([format_error(at, "apache", "worker 0: Access denied")], "shop-web-2")
    times = build_page_times_query(["shop-web-1"], span.start)
    once = read_day(store, span), store.find(times)
    assert once[0].errors == {"apache: worker <N>: Access denied": 431}
    assert once[0].slow["/search/"] == 1500
    assert "/rare/" not in once[0].slow
    store.take(4 * [line for line in lines if json.loads(line).get("ms", 9000) > 200])
    assert (read_day(store, span), store.find(times)) == once


def test_the_synthetic_check_is_neither_a_visitor_nor_a_bot(store: LogStore) -> None:
    span = compute_day_range(date(2026, 9, 8), ZONE)
    store.take([format_request(span.start + 5)])
    alone = read_day(store, span), store.find(build_visits_query(span))
    store.take(
        format_request(span.start + n, agent="thems-shop-check", robot=robot, ms=2000)
        for n, robot in enumerate(20 * ["-", "1"])
    )
    assert (read_day(store, span), store.find(build_visits_query(span))) == alone
    assert alone[0].traffic.visitors == 1


def test_web_servers_without_a_visitor_are_available(store: LogStore) -> None:
    at = compute_day_range(date(2026, 4, 7), ZONE).start
    store.take([format_request(at + 5)])
    store.take(
        format_request(at + n, agent="thems-shop-check", server=f"shop-web-{n % (3 if n < 120 else 2)}")
        for n in range(0, 180, 5)
    )
    work = read_day(store, TimeRange(at, at + 180)).work
    assert [(bool(one.pages), one.machines) for one in work] == [(True, 3), (False, 3), (False, 2)]


def test_a_failed_synthetic_check_is_an_error_only_if_it_says_so(store: LogStore) -> None:
    """Its requests also fail while a new platform has no web servers."""
    at = compute_day_range(date(2026, 8, 4), ZONE).start
    requests = [format_request(at + n, agent=agent, status=503) for n, agent in enumerate(("thems-shop-check", "Edge"))]
    store.take([*requests, format_error(at, "thems-shop-check", "customers cannot buy: 503")], "shop-balancer-2")
    found = store.find(build_filter(LogQuery(machines=("shop-balancer-2",), errors=True)))
    assert sorted(line.get("agent", line["_msg"]) for line in found) == ["Edge", "customers cannot buy: 503"]


def test_the_columns_of_an_event_begin_at_its_start(store: LogStore) -> None:
    begin = compute_day_range(date(2026, 9, 15), ZONE).start + 18 * 3600 + 77.123
    store.take(format_request(begin + at, ip=f"10.0.{at}.0", ms=6000) for at in (1, 299, 301, 899))
    day = read_day(store, TimeRange(begin, begin + 2100))
    assert day.traffic.by_column == (2, 1, 1, 0, 0, 0, 0)
    assert [work.pages for work in day.work] == [0.1, 0.1, 0.1, 0, 0, 0, 0]


def test_the_page_and_the_email_name_each_outage_and_the_best_sellers(store: LogStore, tmp_path: Path) -> None:
    span = compute_day_range(date(2026, 9, 1), ZONE)
    night, noon, evening = (span.start + 3600 * hour for hour in (3, 14, 20))
    checks = [(night + n, "browse" if n == 60 else "buy") for n in range(0, 121, 15)]  # no visitor noticed this one
    checks += [(noon + 125 + n, "buy") for n in range(0, 316, 15)]
    store.take(format_error(at, "thems-shop-check", f"customers cannot {what}: it returns 500") for at, what in checks)
    store.take(format_request(noon + n, status=500 if 125 <= n < 440 else 200) for n in range(0, 900, 3))
    store.take(format_request(evening + n, status=503 if n < 180 and n % 2 else 200) for n in range(300))
    # No outages: one failure in a quiet minute, a few in a busy one, and missing images.
    store.take([format_request(evening + 1800, status=500)])
    store.take(format_request(evening + 3600 + n / 4, status=500 if n < 6 else 200) for n in range(200))
    store.take(format_request(evening + 7200 + n, path="/a.jpg", status=503) for n in range(20))
    day = replace(read_day(store, span), shop=ShopData(best_sellers=(BestSeller("Hat & scarf", 1200),)))
    (tmp_path / "platform.yaml").write_text(whole_example())
    context = build_context(day, {}, read_platform(tmp_path / "platform.yaml", {}))
    assert context["outages"] == [
        "From 3:00 to 3:02 (2 minutes), customers could not open the shop: it returns 500.",
        "From 14:02 to 14:07 (5 minutes), customers could not buy: it returns 500.",
        "From 20:00 to 20:03 (3 minutes), many pages showed an error.",
    ]
    assert format_summary(day, ZONE).endswith(". There were 3 outages, 10 minutes in all.")
    for page in (render_html(context), render_email(context, "")):
        assert all(text in page for text in (*context["outages"], "Best sellers", "Hat &amp; scarf", "1,200 sold"))


def test_the_servers_needed_include_the_demand_in_the_waiting_room(store: LogStore) -> None:
    """Three servers with four workers each are two thirds busy, and 628 of 724 requests get the waiting room."""
    span = compute_day_range(date(2026, 7, 7), ZONE)
    served = [format_request(span.start + n / 2, ms=5000, server=f"shop-web-{n % 3}") for n in range(96)]
    refused = [format_request(span.start + n / 20, ms=0, status=429, server="<NOSRV>", waiting="1") for n in range(628)]
    limited = [format_request(span.start + n / 20, ms=1, status=429, server="<NOSRV>", waiting="-") for n in range(900)]
    store.take([*served, *limited])
    assert count_machines_needed(read_day(store, span).work[0], SMALL) == 3
    store.take(refused)
    peak = read_day(store, span).work[0]
    assert (peak.machines, count_machines_needed(peak, SMALL)) == (3, 22)


def test_the_report_of_a_spike_shows_each_minute_and_those_who_never_got_in(store: LogStore, tmp_path: Path) -> None:
    at = compute_day_range(date(2026, 5, 5), ZONE).start
    held = {"ms": 0, "status": 429, "server": "<NOSRV>", "waiting": "1"}
    store.take([format_request(at + n, ip=f"10.0.0.{n}", **held) for n in range(5)])
    store.take([format_request(at + 70 + n, ip=f"10.0.0.{n}") for n in range(3)])
    day = replace(read_day(store, TimeRange(at, at + 300)), event="autoscale-20260504T220000Z")
    (tmp_path / "platform.yaml").write_text(whole_example())
    context = build_context(day, {}, read_platform(tmp_path / "platform.yaml", {}))
    assert (context["date"].partition(",")[0], context["per"], day.traffic.by_column) == (
        "Traffic spike", "minute", (0, 3, 0, 0, 0)
    )  # fmt: skip
    assert "2 people never got past the waiting room." in " ".join(context["known"])
    assert len(context["machines"]) == len(context["visitors"]) - 1, "the last minute is not logged yet"


def test_a_spike_begins_with_the_first_of_the_refused_attempts_that_led_to_it(store: LogStore) -> None:
    at = compute_day_range(date(2026, 3, 3), ZONE).start + 7200
    runs = [(-3000, AUTOSCALER), (-330, "anna"), (-200, AUTOSCALER), (-125, AUTOSCALER), (-50, AUTOSCALER)]
    refused = replace(sample_outcomes.done(), exit=ExitCode.REFUSED)
    store.take(json.dumps(build_log_entry(replace(refused, started_by=by, ended_at=at + s))) for s, by in runs)
    span = TimeRange(at, at + 600)
    failed_runs = store.find(build_failed_scale_outs_query(span))
    assert extend_to_first_attempt(span, failed_runs) == TimeRange(at - 240, at + 600)


def test_servers_that_the_autoscaler_added_were_missing_at_the_peak(store: LogStore) -> None:
    """Two servers are overloaded for 40 s. Then three more join, and nobody waits."""
    span = compute_day_range(date(2026, 6, 9), ZONE)
    before = [format_request(span.start + n / 2, ms=4000, server=f"shop-web-{n % 2}") for n in range(80)]
    refused = [format_request(span.start + n / 2, ms=0, status=429, server="<NOSRV>", waiting="1") for n in range(80)]
    after = [format_request(span.start + 40 + n / 4, ms=500, server=f"shop-web-{n % 5}") for n in range(600)]
    later = [format_request(span.start + 3600 + n, server=f"shop-web-{n % 5}") for n in range(5)]
    store.take([*before, *refused, *after, *later])
    peak, calm, *_ = read_day(store, span).work
    assert (peak.at, peak.machines, count_machines_needed(peak, SMALL), calm.machines) == (span.start, 2, 4, 5)
