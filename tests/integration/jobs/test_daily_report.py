"""The daily report, from a real VictoriaLogs to a real browser."""

import http.client
import json
import os
import re
import shutil
import socket
from collections.abc import Iterator
from contextlib import nullcontext
from dataclasses import replace
from datetime import date
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, Route, sync_playwright
from typer.testing import CliRunner

from tests.support import sample_outcomes
from tests.support.balancer_lab import ANNAS_COOKIE, BalancerLab, WebMachine
from tests.support.platform_files import whole_example
from tests.support.sample_access_log import BusyDay
from tests.support.victorialogs_server import LogStore, clients_of, log_store
from thems_jobs.cli import app, execute
from thems_jobs.cli.event_reports import add_event_reports
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.daily_report import (
    Day,
    ShopData,
    TimeRange,
    Traffic,
    build_day,
    build_report_queries,
    build_traffic_queries,
    compute_day_range,
    parse_traffic,
    shift_days_back,
)
from thems_jobs.core.logs import build_page_times_query
from thems_jobs.core.outcome import StepRun
from thems_jobs.core.plan import Action, Plan, Step
from thems_jobs.core.schema.platform import Platform
from thems_jobs.jobs.daily_report import collect_event_report, render_goaccess, send_report
from thems_jobs.ops.clients import Clients
from thems_jobs.output.daily_report import build_context, format_summary, render_email, write_day
from thems_jobs.output.goaccess import add_static_tables

needs_goaccess = pytest.mark.skipif(not shutil.which("goaccess"), reason="goaccess is not installed")
ZONE = "Europe/Warsaw"
CHROMIUM = "/usr/bin/chromium"
# Jenkins' policy for build artifacts: no scripts, and styles only from files of the same origin.
JENKINS_CSP = "sandbox; default-src 'none'; img-src 'self'; style-src 'self';"
HOSTILE = "<img src=x onerror=alert(1)><script>alert(2)</script>\u202e\x1b[31m"


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LogStore]:
    with log_store(tmp_path_factory.mktemp("logs"), monitor_retention_days=3650) as store:
        yield store


@pytest.fixture
def platform(tmp_path: Path) -> Platform:
    (tmp_path / "platform.yaml").write_text(whole_example())
    return read_platform(tmp_path / "platform.yaml", {})


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with sync_playwright() as playwright:
        chromium = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        yield chromium
        chromium.close()


def opened(browser: Browser, folder: Path, name: str, csp: str, wrong: list[str]) -> Page:
    """Open a page in a phone-sized viewport under this CSP. Append the text of script dialogs to `wrong`."""
    page = browser.new_page(viewport={"width": 390, "height": 800})
    page.on("dialog", lambda dialog: wrong.append(dialog.message))

    def answer(route: Route) -> None:
        headers = {"Content-Security-Policy": csp} if csp else {}
        route.fulfill(path=folder / route.request.url.rpartition("/")[2], headers=headers)

    page.route("**/*", answer)
    page.goto(f"http://report.invalid/{name}")
    return page


def day_in(store: LogStore, span: TimeRange) -> Day:
    return build_day(
        span, {name: store.find(query) for name, query in build_report_queries(span, "shop-web-").items()}, ShopData()
    )


def headline_in(store: LogStore, span: TimeRange) -> Traffic:
    return parse_traffic(span, {name: store.find(query) for name, query in build_traffic_queries(span).items()})


def test_the_figures_of_a_day_match_its_traffic(store: LogStore) -> None:
    """Duplicate log entries count once. Bots, staff, attackers and payment notifications are not visitors."""
    span = compute_day_range(date(2026, 12, 22), ZONE)
    busy = BusyDay(span.start, 30_000)
    lines = [*busy.lines()]
    for _ in range(2):
        store.take(lines)
    day, truth = day_in(store, span), busy.truth
    traffic = day.traffic
    assert (traffic.visitors, traffic.orders) == (len(truth.visitors), truth.orders)
    assert (traffic.requests, traffic.guesses) == (truth.requests, truth.attacks)
    assert len(traffic.by_column) == 24
    assert {path.split("/")[2]: people for path, people in day.wanted.items() if path.startswith("/product/")} == {
        product: len(people) for product, people in truth.looked.items()
    }
    assert max(work.machines for work in day.work) == busy.machines
    assert headline_in(store, span).visitors == traffic.visitors


def test_the_logs_give_page_latencies_per_web_server(store: LogStore) -> None:
    at = compute_day_range(date(2026, 12, 22), ZONE).start
    told = {"_time": f"{int(at)}000", "app": "request", "_msg": "GET", "status": 200}
    pages = [(f"/product/{ms}/", machine, ms * machine) for ms in range(1, 100) for machine in (8, 9)]
    pages += [(f"/picture-{n}.jpg", 8, 1) for n in range(500)]
    store.take(json.dumps({**told, "path": path, "server": f"shop-web-{n}", "ms": ms}) for path, n, ms in pages)
    found = {line["server"]: line for line in store.find(build_page_times_query(["shop-web-8", "shop-web-9"], at))}
    assert {name: (line["half"], line["most"]) for name, line in found.items()} == {
        "shop-web-8": ("400", "760"),
        "shop-web-9": ("450", "855"),
    }


@pytest.mark.parametrize(
    ("day", "zone", "hours", "marks"),
    [
        (date(2026, 3, 29), "Europe/Warsaw", 23, ["0:00", "6:00", "12:00", "18:00"]),
        (date(2026, 10, 25), "Europe/Warsaw", 25, ["0:00", "6:00", "12:00", "18:00"]),
        (date(2026, 7, 1), "Asia/Kolkata", 24, ["0:00", "6:00", "12:00", "18:00"]),
    ],
)
def test_hours_follow_local_time(
    store: LogStore, platform: Platform, day: date, zone: str, hours: int, marks: list[str]
) -> None:
    span = compute_day_range(day, zone)
    assert span.end - span.start == hours * 3600
    store.take(
        json.dumps({
            "_time": f"{int(span.start) + 3600 * hour + 60}000", "app": "request", "path": "/", "method": "GET",
            "ajax": "-", "robot": "-", "status": 200, "ms": 90, "ip": f"10.0.{visitor}.0", "agent": "Firefox",
            "server": "shop-web-1",
        })
        for hour in range(hours) for visitor in range(hour + 1)
    )  # fmt: skip
    seen = day_in(store, span)
    assert seen.traffic.by_column == tuple(range(1, hours + 1))
    before = shift_days_back(span, 1, zone)
    yesterday = Traffic(visitors=1, by_column=tuple(range(100, 100 + len(before.columns))))
    object.__setattr__(platform, "time_zone", zone)
    columns = build_context(seen, {1: (yesterday, None)}, platform)["visitors"]
    assert [column.mark for column in columns if column.mark] == marks
    assert columns[-1].tooltip.startswith(f"23:00: {hours} visitors, 123 ")


def test_gaps_in_the_logs_are_reported(store: LogStore, platform: Platform) -> None:
    span = compute_day_range(date(2026, 11, 3), ZONE)
    store.take(BusyDay(span.start, 4_000, seconds=43_200).lines())
    # Each VM logs something every ten minutes, even without traffic.
    notes = (
        {"_time": f"{int(span.start) + 3600 * hour}000", "app": "systemd", "_msg": "Started"} for hour in range(12)
    )
    store.take(map(json.dumps, notes), "shop-web-1")
    day = day_in(store, span)
    known = " ".join(build_context(day, {}, platform)["known"])
    assert "No visits were recorded from 12:00 to 0:00, so some visitors may be missing." in known
    nothing = day_in(store, compute_day_range(date(2026, 11, 5), ZONE))
    assert "is unknown" in format_summary(nothing, ZONE)
    assert build_context(nothing, {}, platform)["numbers"][0].shown == "–", "unknown is not zero"


def test_visitor_input_is_escaped(store: LogStore, platform: Platform, browser: Browser, tmp_path: Path) -> None:
    span = compute_day_range(date(2026, 11, 10), ZONE)
    at = {"_time": f"{int(span.start) + 60}000"}
    request = {
        "app": "request",
        "method": "GET",
        "ajax": "-",
        "robot": "-",
        "status": 200,
        "ip": "10.0.0.0",
        "agent": HOSTILE,
    }
    store.take(json.dumps(at | request | {"path": f"/product/{HOSTILE}/", "ms": 3000 + n}) for n in range(30))
    store.take([json.dumps(at | {"app": "apache", "level": "err", "_msg": HOSTILE})])
    run = {
        "app": "thems-jobs",
        "steps": "1",
        "command": "thems-jobs scale",
        "outcome": "ok",
        "_msg": f", ok: {HOSTILE}",
    }
    store.take([json.dumps(at | run)])
    write_day(build_context(day_in(store, span), {}, platform), tmp_path)
    for csp in ("", JENKINS_CSP):
        wrong = list[str]()
        page = opened(browser, tmp_path, "report.html", csp, wrong)
        assert wrong == []
        assert page.locator("img, script").count() == 0
        assert page.get_by_text("<script>alert(2)</script>").count() >= 3
        assert page.evaluate("document.documentElement.scrollWidth") == 390
        assert "\x1b" not in page.content()
        page.close()


def test_the_access_log_distinguishes_visitors_from_bots_and_staff(tmp_path: Path) -> None:
    shop, balancer = (
        WebMachine("web"),
        BalancerLab(tmp_path, log_shipper_to="127.0.0.1:1", balancer_rate_limits={"login": 60, "checkout": 60}),
    )
    config = balancer.config.read_text()
    balancer.config.write_text(
        config.replace("frontend shop\n", f"frontend shop\n    log {tmp_path}/log len 8192 local0\n")
    )
    phone = "Mozilla/5.0 (Linux; Android 9; CUBOT X18) AppleWebKit/537.36 Chrome/143.0.0.0 Mobile Safari/537.36"
    asked = {
        phone: "-", "Mozilla/5.0 (compatible; Googlebot/2.1)": "1", "UptimeRobot/2.0": "1", "Zabbix 7.0": "1",
        "Java/17.0.1": "1",
        "Mozilla/5.0 (X11; Linux x86_64) HeadlessChrome/143.0.0.0 Safari/537.36": "1", "thems-jobs": "1", "": "1",
    }  # fmt: skip
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as log:
        log.bind(str(tmp_path / "log"))
        log.settimeout(10)
        balancer.start()
        balancer.put_up({"shop-web-1": (shop.address, 100)})

        def noted(headers: dict[str, str]) -> str:
            link = http.client.HTTPConnection("127.0.0.1", balancer.port)
            link.request("GET", "/", headers=headers)
            assert link.getresponse().status == 200
            while "{" not in (line := log.recv(9000).decode()):
                pass
            return str(json.loads(line[line.index("{") :])["robot"])

        assert {agent: noted({"User-Agent": agent} if agent else {}) for agent in asked} == asked
        assert noted({"User-Agent": phone, "Cookie": ANNAS_COOKIE}) == "staff"
    balancer.stop()
    shop.close()


@pytest.fixture
def clients(store: LogStore, platform: Platform, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Clients:
    return clients_of(store, platform, tmp_path, monkeypatch)


@needs_goaccess
def test_goaccess_reports_the_same_day(
    store: LogStore, platform: Platform, clients: Clients, browser: Browser, tmp_path: Path
) -> None:
    """It copes with duplicate and unordered entries, a time zone other than UTC, and Jenkins' ban on scripts."""
    span = compute_day_range(date(2026, 11, 17), ZONE)
    busy = BusyDay(span.start, 3_000)
    lines = [*busy.lines()]
    hostile = json.loads(lines[0]) | {"path": "/x/", "agent": '</script><script>alert(1)</script>"\t\n'}
    for some in (lines[1000:], lines, [json.dumps(hostile)]):
        store.take(some)
    page = render_goaccess(platform, clients, span)
    pages = [line for line in lines if not re.search(r"[.](jpg|js|css|ico)$", json.loads(line)["path"])]
    told = dict(re.findall(r'"(valid_requests|failed_requests|start_date|end_date)": ?"?([^",]+)', page))
    assert told == {
        "valid_requests": str(len(pages) + 1), "failed_requests": "0", "start_date": "17/Nov/2026",
        "end_date": "17/Nov/2026",
    }  # fmt: skip
    assert "<script>alert" not in page
    both = add_static_tables(page)
    assert re.sub("<noscript>.*</noscript>", "", both, flags=re.DOTALL) == page, "the scripted page changed"
    write_day(build_context(day_in(store, span), {}, platform), tmp_path, visits=both)
    shown = opened(browser, tmp_path, "visits.html", JENKINS_CSP, [])
    assert shown.locator("td:visible", has_text="/product/linen-dress/").count() == 1
    assert shown.evaluate("document.documentElement.scrollWidth") == 390
    shown.close()
    assert render_goaccess(platform, clients, compute_day_range(date(2026, 11, 19), ZONE)) == ""


def test_an_event_has_its_own_report_which_is_emailed_to_the_owner(
    store: LogStore, platform: Platform, clients: Clients, browser: Browser, tmp_path: Path
) -> None:
    begin = compute_day_range(date(2026, 11, 24), ZONE).start + 18 * 3600
    store.take(BusyDay(begin, 12_000, seconds=4 * 3600).lines())
    about = {"app": "thems-jobs", "event": "gala"}
    for at, phase in ((begin, "claimed"), (begin + 4 * 3600, "over")):
        store.take([json.dumps(about | {"_time": f"{int(at)}000", "phase": phase, "_msg": f"gala: {phase}"})], "jobs")
    noted = dict.fromkeys(("shop-db-2", "shop-db-3", "shop-db-4"), (4,))
    noted |= {"shop-db-1": (9, 34, 12), "shop-balancer-1": (81,)}
    for machine, percents in noted.items():
        told = [f"{percent} % busy in the busiest minute of ten" for percent in percents]
        lines = [
            {"_time": f"{int(begin) + 600 * n}000", "app": "thems-busy", "_msg": said} for n, said in enumerate(told)
        ]
        store.take(map(json.dumps, lines), machine)
    path, sales = "/product/linen-dress/", {"orders": 5, "turnover": 900.5, "foreign": 0}
    pages = {path: {"title": "Linen <b>dress</b>", "product": True, "sold": 4}}
    answer = {"currency": "PLN", "hanging": 0, "spans": [sales] * 3, "pages": pages}
    (tmp_path / "answer").write_text(json.dumps(answer))
    assert collect_event_report(platform, clients, "gala-2", begin + 86_400) is None
    seen = collect_event_report(platform, clients, "gala", begin + 86_400)
    assert seen is not None
    shown = build_context(seen.day, seen.earlier, platform)
    assert shown["date"] == "gala, Tuesday, 24 November 2026, 18:00 to 22:00"
    assert shown["said"].endswith("visited the shop and placed 5 orders for 900 PLN.")
    assert shown["before"] == "on Monday"
    assert "of 4 web servers would have been enough" in shown["used"]
    assert (
        "Peak load: the database 34 %, the load balancers 81 %. Larger servers were needed for the load balancers."
        in shown["used"]
    )
    assert [bar.name for bar in shown["wanted"]] == ["Linen <b>dress</b>"]
    logs = platform.logs
    assert logs
    platform = replace(platform, logs=replace(logs, report_to=("anna@example.com",)))
    (tmp_path / "answer").write_text("sent")
    assert send_report(platform, clients, "A day", render_email(shown, "https://jenkins.example.com/")) == ""
    (tmp_path / "answer").write_text("SMTP Error: no such person")
    assert "no such person" in send_report(platform, clients, "A day", "")
    page = browser.new_page(viewport={"width": 390, "height": 800})
    page.set_content(render_email(shown, ""))
    assert page.get_by_text("Linen <b>dress</b>").count() == 1
    assert page.locator("svg, img, script, link").count() == 0
    assert page.evaluate("document.documentElement.scrollWidth") == 390
    page.screenshot(path=os.environ.get("SHOT", str(tmp_path / "mail.png")), full_page=True)
    page.close()


@needs_goaccess
def test_the_command_writes_all_pages_and_says_what_is_missing(
    store: LogStore, platform: Platform, clients: Clients, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Covers a day with logs, a day without, and an event that a run has just ended."""
    monkeypatch.setattr(execute, "load_platform", lambda _invocation: platform)
    monkeypatch.setattr(execute, "connect", lambda *_: nullcontext((clients, clients.clock)))
    sales = {"orders": 5, "turnover": 900.5, "foreign": 0}
    (tmp_path / "answer").write_text(json.dumps({"currency": "PLN", "hanging": 0, "spans": [sales] * 3, "pages": {}}))
    begin = compute_day_range(date(2026, 12, 1), ZONE).start
    store.take(BusyDay(begin, 4_000).lines())
    folder = tmp_path / "report"
    asked = ["daily-report", "--report-dir", str(folder), "--day"]
    done = CliRunner().invoke(app, [*asked, "2026-12-01", "--mail"])
    assert (done.exit_code, "placed 5 orders for 900 PLN" in done.output) == (0, True), done.output
    assert "No email was sent: logs.report_to" in done.output
    store.take(())
    (kept,) = store.find('{app="thems-jobs"} "placed 5 orders for 900 PLN"')
    assert kept["outcome"] == "ok", "this run cannot be found in the logs"
    assert {path.name for path in folder.iterdir()} >= {"report.html", "visits.html", "day.css", "message.txt"}
    assert CliRunner().invoke(app, [*asked, "2999-12-01"]).exit_code != 0
    monkeypatch.chdir(tmp_path)
    assert CliRunner().invoke(app, ["daily-report", "--day", "2026-12-01"]).exit_code == 0
    assert (Path("report.html").exists(), Path("plan.txt").exists()) == (True, False), "plan.txt is only for Jenkins"
    claim = Step(Action.CLAIM, "fair", note="ended, was web=4")
    store.take(
        [json.dumps({"_time": f"{int(begin)}000", "app": "thems-jobs", "event": "fair", "phase": "claimed"})], "jobs"
    )
    run = StepRun(claim.key, Action.CLAIM, "fair", "", 1, False, begin, begin + 1, "ok")
    outcome = replace(sample_outcomes.done(), plan=Plan((claim,)), steps=(run,), ended_at=begin + 7200)
    told = add_event_reports(platform, folder, clients, outcome)
    assert told.pages == ("event-fair.html",)
    assert outcome.message.removeprefix("Done: ") in (folder / "event-fair.html").read_text(), "the last run is missing"
    assert re.search(r"fair, Tuesday, .* At the peak, at .* web server", told.message)
