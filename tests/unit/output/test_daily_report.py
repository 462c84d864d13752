"""The wording of the shop owner's daily report, which must be grammatical for every number."""

from dataclasses import replace
from datetime import date
from pathlib import Path

import pytest

from tests.support.platform_files import whole_example
from tests.support.sample_database_tier import PLATFORM
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.daily_report import (
    Day,
    LoggedRun,
    Page,
    PeakLoad,
    Sales,
    ShopData,
    TimeRange,
    Traffic,
    compute_day_range,
    count_machines_needed,
    shift_days_back,
)
from thems_jobs.core.demand import Sample, compute_demand, is_overloaded
from thems_jobs.core.outages import Outage
from thems_jobs.output.daily_report import (
    build_context,
    build_machines_chart,
    build_scale,
    describe_other_usage,
    describe_outage,
    describe_web_usage,
    format_comparison,
    format_summary,
    render_email,
    render_html,
)

ZONE = "Europe/Warsaw"
TUESDAY = compute_day_range(date(2026, 12, 22), ZONE)


@pytest.mark.parametrize(
    ("now", "before", "said"),
    [
        (112, 100, "12 % more than on Monday"), (97, 100, "3 % fewer than on Monday"),
        (100, 100, "as many as on Monday"),
        (450, 100, "4 times as many as on Monday"), (5, 0, ""), (0, 10, "100 % fewer than on Monday"),
    ],
)  # fmt: skip
def test_a_number_is_compared_in_words(now: int, before: int, said: str) -> None:
    assert format_comparison(now, before, "on Monday") == said


def test_further_database_nodes_are_not_called_needless() -> None:
    """They take reads, or were temporary VMs."""
    day = Day(TUESDAY, Traffic(), busy={f"shop-db-{number}": 60 for number in range(1, 6)})
    assert describe_other_usage(day, PLATFORM) == "Peak load: the database 60 %."


@pytest.mark.parametrize(
    ("visitors", "orders", "turnover", "said"),
    [
        (1200, 31, 4100.4, "1,200 people visited the shop and placed 31 orders for 4,100 PLN."),
        (1, 1, 50, "1 person visited the shop and placed 1 order for 50 PLN."),
        (40, 0, 0, "40 people visited the shop; there were no orders."),
        (0, 1, 50, "No one visited the shop; there was 1 order for 50 PLN."),
        (0, 0, 0, "No one visited the shop; there were no orders."),
    ],
)
def test_the_day_is_one_sentence(visitors: int, orders: int, turnover: float, said: str) -> None:
    day = Day(TUESDAY, Traffic(visitors=visitors), ShopData({TUESDAY: Sales(orders, turnover, "PLN")}))
    assert format_summary(day, ZONE) == f"Tuesday, 22 December 2026: {said}"


def test_without_woocommerce_the_report_does_not_claim_zero_orders(tmp_path: Path) -> None:
    (tmp_path / "platform.yaml").write_text(whole_example())
    platform = read_platform(tmp_path / "platform.yaml", {})
    for orders, said, names in (
        (0, "2 people visited the shop.", 1),
        (1, "2 people visited the shop and placed 1 order.", 2),
    ):
        shown = build_context(Day(TUESDAY, Traffic(visitors=2, orders=orders)), {}, platform)
        assert (shown["said"], len(shown["numbers"])) == (said, names)


def test_a_day_that_is_not_over_and_an_event_say_until_when() -> None:
    noon = TimeRange(TUESDAY.start, TUESDAY.start + 43_200)
    assert format_summary(Day(noon, Traffic()), ZONE).startswith("Tuesday, 22 December 2026, until 12:00: ")
    night = TimeRange(TUESDAY.end - 7200, TUESDAY.end + 3600)
    shown = format_summary(Day(night, Traffic(), event="gala"), ZONE)
    assert shown.startswith("gala, Tuesday, 22 December 2026, 22:00 to 23 December, 01:00: ")


def test_an_owner_reads_names_and_only_what_matters(tmp_path: Path) -> None:
    (tmp_path / "platform.yaml").write_text(whole_example())
    platform = read_platform(tmp_path / "platform.yaml", {})
    pages = {"/produkt/p%C5%82aszcz/": Page("Płaszcz", True, 3), "/kasa/": Page("Kasa")}
    monday, week = (shift_days_back(TUESDAY, days, ZONE) for days in (1, 7))
    sales = {TUESDAY: Sales(10, 1000, "PLN"), monday: Sales(20, 4000, "PLN"), week: Sales(0, 0, "PLN")}
    day = Day(
        TUESDAY, Traffic(visitors=100, requests=1000), ShopData(sales, pages), "",
        {"/": 90, "/produkt/p%C5%82aszcz/": 50, "/kasa/": 20},
        {"/kasa/": 1530, "/": 40}, {}, tuple(PeakLoad(at, 40.0, 6) for at in TUESDAY.columns),
        (LoggedRun(TUESDAY.start + 3600, "scale", "Done: web 2 → 6 serving."),
         LoggedRun(TUESDAY.start, "backup", "Done: all."),
         LoggedRun(TUESDAY.start, "restore-test", "Halted: no room", "halted")),
    )  # fmt: skip
    incomplete = Traffic(visitors=3, silent=(monday.start,))
    shown = build_context(day, {1: (incomplete, sales[monday]), 7: (Traffic(visitors=50), sales[week])}, platform)
    assert [(bar.name, bar.shown) for bar in shown["wanted"]] == [("Płaszcz", "50, 3 sold")]
    assert [(bar.name, bar.shown) for bar in shown["slow"]] == [("Kasa", "1.5 s")]
    visitors, orders, turnover, _ = shown["numbers"]
    assert visitors.compared == ("100 % more than a week before",)  # Monday's data is incomplete
    assert (orders.compared, turnover.compared) == (("50 % fewer than on Monday",), ("75 % less than on Monday",))
    assert shown["used"] == "At the peak, at 0:00, 4 of 6 web servers would have been enough."
    assert [change[1:] for change in shown["changes"]] == [
        ("Servers scaled for an event", "web 2 → 6 serving."), ("Not finished: restore-test", "Halted: no room"),
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("pages", "machines", "said"),
    [
        (58, 6, "5 of 6 web servers would have been enough."), (1, 6, "2 of 6 web servers would have been enough."),
        (1, 2, "the load on 2 web servers was low."), (1, 1, "the load on 1 web server was about right."),
        (70, 6, "the load on 6 web servers was about right."), (80, 6, "7 web servers were needed instead of 6."),
        (170, 6, "11 web servers were needed instead of 6, so some visitors waited."),
    ],
)  # fmt: skip
def test_the_report_says_how_many_web_servers_were_needed(pages: int, machines: int, said: str, tmp_path: Path) -> None:
    """A web server has 24 workers and 4 cores, so 12 workers may be busy. The minimum is two web servers."""
    (tmp_path / "platform.yaml").write_text(whole_example())
    platform = read_platform(tmp_path / "platform.yaml", {})
    day = Day(TUESDAY, Traffic(), work=(PeakLoad(TUESDAY.start, pages, machines),))
    assert describe_web_usage(day, platform) == f"At the peak, at 0:00, {said}"
    assert describe_web_usage(Day(TUESDAY, Traffic()), platform) == "The web servers were idle."


def test_the_chart_shows_no_spare_server_in_a_minute_in_which_visitors_waited() -> None:
    span = TimeRange(TUESDAY.start, TUESDAY.start + 120)
    work = (PeakLoad(span.start, 0.5, 3, unserved=0.5), PeakLoad(span.start + 60, 0.5, 3))
    platform = replace(PLATFORM, tiers={"web": replace(PLATFORM.tiers["web"], cores=2, php_workers=4)})
    columns = build_machines_chart(Day(span, Traffic(), work=work), platform).columns
    assert [one.tooltip.partition(": ")[2] for one in columns] == ["3 needed, 3 available", "1 needed, 3 available"]


@pytest.mark.parametrize(("cores", "workers"), [(2, 4), (2, 16), (4, 4), (4, 24)])
def test_the_report_and_the_autoscaler_agree_on_the_servers_needed(cores: int, workers: int) -> None:
    tier = replace(PLATFORM.tiers["web"], cores=cores, php_workers=workers)
    for busy in range(1, 3 * workers):
        is_short = count_machines_needed(PeakLoad(0, busy + 0.1, 3), tier) > 3
        assert is_short == is_overloaded(tier, [Sample(0, 60, 3, busy + 0.1, 0)]), busy
    for waiting in (10, 100, 650):
        demand = compute_demand(tier, [Sample(0, 60, 3, 3 * workers, 0, pages=100, waiting=waiting)])
        assert count_machines_needed(PeakLoad(0, 3 * workers, 3, waiting / 100), tier) == demand.servers_needed


@pytest.mark.parametrize(
    ("highest", "scale"),
    [(0, [1, 0]), (3, [3, 2, 1, 0]), (5, [6, 4, 2, 0]), (40, [40, 30, 20, 10, 0]), (4321, [6000, 4000, 2000, 0])],
)
def test_a_scale_has_whole_round_numbers(highest: int, scale: list[int]) -> None:
    assert build_scale(highest) == scale


def test_columns_are_drawn_to_the_scale_in_the_page_and_the_email(tmp_path: Path) -> None:
    (tmp_path / "platform.yaml").write_text(whole_example())
    day = Day(TUESDAY, Traffic(visitors=4500, by_column=(4500, *[0] * 23)))
    shown = build_context(day, {}, read_platform(tmp_path / "platform.yaml", {}))
    assert shown["visitors"][0].front == 75
    for page in (render_html(shown), render_email(shown, "")):
        assert all(f">{label}<" in page for label in ("6,000", "4,000", "2,000", "0", "Visitors per hour"))


def test_an_outage_has_a_date_if_the_event_lasts_several_days() -> None:
    event = TimeRange(TUESDAY.end - 7200, TUESDAY.end + 3600)
    said = describe_outage(Outage(TUESDAY.end - 60, TUESDAY.end + 60, "buy"), event, ZONE)
    assert said == "From 22 December, 23:59 to 23 December, 0:01 (2 minutes), customers could not buy."


def test_the_page_and_the_email_name_the_time_zone_and_a_successful_load_test() -> None:
    tested = LoggedRun(TUESDAY.start, "load-test", "Done: the capacity is measured.")
    work = tuple(map(PeakLoad, TUESDAY.columns))
    shown = build_context(Day(TUESDAY, Traffic(), work=work, changes=(tested,)), {}, replace(PLATFORM, time_zone=ZONE))
    for page in (render_html(shown), render_email(shown, "")):
        assert "Time zone: Europe/Warsaw" in page
        assert "the capacity is measured" in page
