"""Run reports: JSON, JUnit and text files for Jenkins, and HTML in a real browser."""

import itertools
import json
import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree as Xml

import pytest
from playwright.sync_api import Browser, Page, Route, sync_playwright

from tests.support import sample_outcomes
from thems_jobs.core.outcome import ExitCode, Outcome, ScreenshotPair
from thems_jobs.core.plan import Action, Plan
from thems_jobs.output import report

pytestmark = pytest.mark.timeout(120)
CHROMIUM = "/usr/bin/chromium"
# Jenkins' policy for build artifacts: no scripts, and styles only from files of the same origin.
JENKINS_CSP = "sandbox; default-src 'none'; img-src 'self'; style-src 'self';"
KINDS = {".html": "text/html; charset=utf-8", ".css": "text/css"}
OUTCOMES = [
    sample_outcomes.done, sample_outcomes.refused, sample_outcomes.halted, sample_outcomes.lost,
    lambda: sample_outcomes.done(40), sample_outcomes.drift, sample_outcomes.upgraded, sample_outcomes.load_tested,
]  # fmt: skip


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with sync_playwright() as playwright:
        chromium = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        yield chromium
        chromium.close()


Open = Callable[..., Page]


@pytest.fixture
def opened(browser: Browser, tmp_path: Path) -> Iterator[Open]:
    """Return a function that opens an outcome's report. Fail afterwards on console errors or unexpected requests.

    `alone` serves the page without its stylesheet file, as in an email.
    """
    pages: list[Page] = []
    wrong: list[str] = []

    def open_report(
        outcome: Outcome, width: int = 1200, scheme: str = "light", csp: str = "", alone: bool = False
    ) -> Page:
        report.write_report(outcome, tmp_path)
        page = browser.new_page(viewport={"width": width, "height": 900}, color_scheme=scheme)  # type: ignore[arg-type]
        pages.append(page)
        page.on("console", lambda message: wrong.append(message.text) if not csp and not alone else None)
        page.on("pageerror", lambda error: wrong.append(str(error)))
        page.on("request", lambda request: wrong.append(request.url) if request.url not in (URL, STYLE) else None)

        def answer(route: Route) -> None:
            file = tmp_path / route.request.url.rpartition("/")[2]
            headers = {"Content-Type": KINDS[file.suffix]} | ({"Content-Security-Policy": csp} if csp else {})
            there = file.exists() and not (alone and file.suffix == ".css")
            route.fulfill(status=200 if there else 404, headers=headers, body=file.read_text() if there else "")

        page.route("**/*", answer)
        page.goto(URL)
        return page

    yield open_report
    for page in pages:
        page.close()
    assert wrong == []


URL, STYLE = "http://report.invalid/report.html", "http://report.invalid/report.css"


@pytest.mark.parametrize("width", [1200, 390])
@pytest.mark.parametrize("make", OUTCOMES)
def test_nothing_is_cut_off_or_overlaps(opened: Open, make: Callable[[], Outcome], width: int) -> None:
    page = opened(make(), width)
    assert page.evaluate("document.documentElement.scrollWidth") <= width
    boxes = page.eval_on_selector_all(
        "main > *", "parts => parts.map(p => p.getBoundingClientRect()).map(r => [r.top, r.bottom, r.left, r.right])"
    )
    assert len(boxes) >= 5
    for above, below in itertools.pairwise(boxes):
        assert above[1] <= below[0]
    assert all(left >= 0 and right <= width for _, _, left, right in boxes)
    outside = page.eval_on_selector_all(
        "th, td, h1, h3, dd, code, .number, .note", f"all => all.filter(e => e.getBoundingClientRect().right > {width})"
    )
    assert outside == []


def test_a_night_lists_its_packages_and_its_smoke_tests(opened: Open) -> None:
    night = sample_outcomes.upgraded()
    bake = replace(night.steps[0], action=Action.BAKE, target="shop-web", message="it brings libssl3t64 3.5.4-1")
    passed = replace(bake, action=Action.SMOKE_TEST, target="shop-web-3", message="it stored a cart")
    failed = replace(passed, target="shop-db-2", outcome="failed", message="its smoke test failed")
    page = opened(replace(night, steps=(bake, passed, failed, *night.steps)))
    assert page.locator("section", has_text="Packages and smoke tests").locator("li").all_text_contents() == [
        "✓ shop-web it brings libssl3t64 3.5.4-1", "✓ shop-web-3 it stored a cart", "✗ shop-db-2 its smoke test failed",
    ]  # fmt: skip


def test_the_timeline_shows_every_step_at_its_time(opened: Open) -> None:
    outcome = sample_outcomes.done()
    page = opened(outcome)
    assert page.locator("rect.bar").count() == len(outcome.steps)
    assert page.locator("rect.outline[x]").count() >= len(outcome.plan.steps)
    names = page.locator(".lane .name").all_inner_texts()
    assert [name.split()[0] for name in names if name] == [
        "record", "shop-web-3", "shop-web-4", "shop-web-5", "shop-web-6",
    ]  # fmt: skip
    lane = page.locator(".lane", has_text="shop-web-3").locator("rect.bar")
    clone, boot = lane.nth(1).bounding_box(), lane.nth(4).bounding_box()
    assert clone
    assert boot
    runs = {run.key: run for run in outcome.steps}
    waits = [runs["await-clone shop-web-3"], runs["await-boot shop-web-3"]]
    seconds = [(run.ended_at or 0) - run.started_at for run in waits]
    assert clone["width"] / boot["width"] == pytest.approx(seconds[0] / seconds[1], rel=0.02)
    assert "await-boot shop-web-3" in lane.nth(4).locator("title").inner_html()


def test_the_outcome_comes_first_and_every_refusal_has_its_remedy(opened: Open) -> None:
    page = opened(sample_outcomes.refused())
    assert page.locator("h1").inner_text() == sample_outcomes.refused().message
    assert page.locator("header code").first.inner_text() == sample_outcomes.COMMAND
    text = page.locator("main").inner_text()
    for refusal in sample_outcomes.REFUSALS:
        for part in (refusal.subject, refusal.measured, refusal.required, refusal.remedy, refusal.reference):
            assert part in text
    assert page.locator(".gates .closed").count() == 2


def test_served_and_failed_requests_are_shown(opened: Open) -> None:
    text = opened(sample_outcomes.halted()).locator(".tile.bad").inner_text()
    assert "9,407" in text
    assert "3 failed" in text
    assert "not comparable" in opened(replace(sample_outcomes.done(), served=None)).locator("main").inner_text()


def test_a_run_without_steps_counts_no_requests() -> None:
    assert "Requests served" not in report.render_html(replace(sample_outcomes.done(), steps=()))


def test_fewer_steps_than_planned_are_explained() -> None:
    done = sample_outcomes.done()
    assert "The plan has" not in report.render_html(done)
    assert f"The plan has {len(done.steps)}." in report.render_html(replace(done, steps=done.steps[1:]))


def test_screenshots_have_captions_and_the_message_of_their_step() -> None:
    done = sample_outcomes.done()
    pairs = (ScreenshotPair("/", "a.jpeg", "b.jpeg", 0.5), ScreenshotPair("an order", "", "c.jpeg", 0))
    html = report.render_html(replace(done, steps=(replace(done.steps[0], screenshots=pairs, message="Accepted."),)))
    assert re.findall(r'<figcaption class="note">(\w+)<.*\n.*src="(\w)', html) == [
        ("Before", "a"), ("After", "b"), ("After", "c"),
    ]  # fmt: skip
    assert "<p>Accepted.</p>" in html


def test_the_canary_is_drawn_beside_the_others(opened: Open) -> None:
    page = opened(sample_outcomes.upgraded(slower_ratio=2.0))
    figure = page.locator("figure", has_text="Response time")
    assert "Canary: median" in figure.inner_text()
    canary, others = (figure.locator(f"line.s-{side}").first.bounding_box() for side in ("canary", "others"))
    assert canary
    assert others
    assert canary["y"] + canary["height"] < others["y"], "it took longer"
    assert page.locator(".checks .closed").count() == 1
    assert "no other VM was upgraded" in page.locator(".canary").inner_text()


def test_markup_in_messages_is_escaped(opened: Open) -> None:
    page = opened(sample_outcomes.halted())
    assert page.locator(".gates .closed").count() == 0  # what failed was no gate
    assert "<script>alert(1)</script>" in page.locator("h1").inner_text()
    assert page.locator("script").count() == 0


def test_dark_mode_is_dark_and_readable(opened: Open) -> None:
    page = opened(sample_outcomes.done(), scheme="dark")
    shades = page.evaluate(
        "['color', 'backgroundColor'].map(k => getComputedStyle(document.body)[k].match(/\\d+/g).map(Number))"
    )
    ink, paper = (sum(shade[:3]) / 3 for shade in shades)
    assert paper < 60
    assert ink > 180


def looks(page: Page) -> object:
    """Return where everything is and in which colours."""
    script = "all => all.map(e => [e.getBoundingClientRect().toJSON(), getComputedStyle(e).color])"
    return page.eval_on_selector_all("main *", script)


def test_it_looks_the_same_in_jenkins_on_disk_and_in_an_email(opened: Open, browser: Browser, tmp_path: Path) -> None:
    plain = opened(sample_outcomes.halted())
    expected = looks(plain)
    assert plain.locator(".facts").evaluate("e => getComputedStyle(e).display") == "grid"
    assert looks(opened(sample_outcomes.halted(), csp=JENKINS_CSP)) == expected
    assert looks(opened(sample_outcomes.halted(), alone=True)) == expected
    page = browser.new_page(viewport={"width": 1200, "height": 900})
    page.goto((tmp_path / "report.html").as_uri())
    assert looks(page) == expected
    page.close()


def test_it_fits_on_paper(opened: Open) -> None:
    page = opened(sample_outcomes.done(12))
    page.emulate_media(media="print")
    page.set_viewport_size({"width": 690, "height": 980})  # A4 less its margins, at 96 dots per inch
    assert page.evaluate("document.documentElement.scrollWidth") <= 690
    assert page.pdf()[:5] == b"%PDF-"


def test_a_report_without_any_step_can_be_read(opened: Open) -> None:
    empty = replace(
        sample_outcomes.done(),
        plan=Plan(),
        steps=(),
        before=(),
        after=(),
        served=None,
        message="Nothing to do.",
        measured={},
    )
    page = opened(empty)
    assert page.locator("h1").inner_text() == "Nothing to do."
    assert "Plan" not in page.locator("h2").all_inner_texts()
    assert page.locator(".timeline").count() == 0


def test_a_partial_report_shows_the_started_steps_and_claims_nothing_else(opened: Open) -> None:
    page = opened(sample_outcomes.lost())
    assert page.locator("td", has_text="running").first.is_visible()
    text = page.locator("main").inner_text()
    assert "The <gala> of the year" in text
    assert not [words for words in ("Before and after", "not comparable", "Ended") if words in text]


# Machine-readable output


def test_the_json_report_has_the_whole_run() -> None:
    outcome = sample_outcomes.halted()
    data = json.loads(json.dumps(report.build_report_json(outcome)))
    assert (data["outcome"], data["exit"], data["next"]) == ("halted", 6, sample_outcomes.COMMAND)
    assert data["plan"]["digest"] == outcome.plan.digest
    assert len(data["plan"]["steps"]) == len(outcome.plan.steps)
    assert data["served"] == {"requests": 9410, "failed": 3}
    assert data["rate_limited"] == {"login/192.0.2.66": 412}
    assert "Rate-limited since yesterday (login): 192.0.2.66, 412 requests" in report.render_html(outcome)
    failed = [step for step in data["steps"] if step["outcome"] == "failed"]
    assert [step["target"] for step in failed] == ["shop-web-5"]
    assert failed[0]["seconds"] > 0
    assert data["started_at"] == "2026-11-30T00:53:20.000Z"
    assert [row["name"] for row in data["after"]][-1] == "shop-web-6"


@pytest.mark.parametrize("exit_code", list(ExitCode))
def test_every_exit_code_has_a_name(exit_code: ExitCode) -> None:
    outcome = replace(sample_outcomes.done(), exit=exit_code)
    assert report.build_report_json(outcome)["outcome"] in report.render_html(outcome)


def test_junit_has_every_gate_closed_ones_as_failures() -> None:
    suite = Xml.fromstring(report.render_junit(sample_outcomes.refused()))  # noqa: S314 - our own text
    cases = {case.get("name"): case for case in suite}
    failed = [name for name, case in cases.items() if case.find("failure") is not None]
    skipped = [name for name, case in cases.items() if case.find("skipped") is not None]
    assert sorted(map(str, failed)) == ["storage-full", "vip-holder"]
    assert skipped == ["lease-held", "below-minimum", "image-missing"]
    assert (suite.get("tests"), suite.get("failures"), suite.get("skipped")) == (str(len(cases)), "2", "3")
    text = cases["storage-full"].find("failure")
    assert text is not None
    assert "Free some space or enlarge the storage." in (text.text or "")


def test_junit_can_be_read_whatever_an_error_says() -> None:
    suite = Xml.fromstring(report.render_junit(sample_outcomes.halted()))  # noqa: S314 - our own text
    case = next(case for case in suite if case.get("name") == "boot-timeout")
    assert case.get("classname") == "effects"
    assert "<script>" in (case.find("failure").text or "")  # type: ignore[union-attr]


def test_files_are_replaced_atomically(tmp_path: Path) -> None:
    path = tmp_path / "report.json"
    report.write_atomically(path, "old")
    before = path.stat().st_ino
    with path.open() as reader:
        report.write_atomically(path, "new")
        assert reader.read() == "old"
    assert path.read_text() == "new"
    assert path.stat().st_ino != before
    assert list(tmp_path.iterdir()) == [path]
    with pytest.raises(UnicodeEncodeError):
        report.write_atomically(path, "\ud800")
    assert list(tmp_path.iterdir()) == [path]
    assert path.read_text() == "new"


@pytest.mark.parametrize("make", OUTCOMES)
def test_what_a_pipeline_reads_is_plain_text(make: Callable[[], Outcome], tmp_path: Path) -> None:
    """A sandboxed Jenkins pipeline cannot parse JSON, so it reads these three files."""
    outcome = make()
    report.write_report(outcome, tmp_path)
    plan, message, digest = (
        (tmp_path / f"{name}.txt").read_text(encoding="utf-8") for name in ("plan", "message", "digest")
    )
    assert digest == outcome.plan.digest + "\n"
    assert message.count("\n") == 1
    lines = plan.splitlines()
    assert all(line.isprintable() for line in lines)
    for change in outcome.plan.changes:
        assert any(line.startswith(f"{change.machine}: {change.kind}") for line in lines)
    assert sum(line.startswith("Closed: ") for line in lines) == len(outcome.refusals)
    assert not outcome.plan.steps or lines[-1].endswith(f"Plan {outcome.plan.digest}")


def test_a_job_is_on_no_node() -> None:
    assert (
        report.render_text(sample_outcomes.drift()).splitlines()[0]
        == "shop/galera-health: update, it differs: +1 −1 lines"
    )


def test_job_drift_is_shown_as_a_diff_without_vm_details(opened: Open) -> None:
    text = opened(sample_outcomes.drift()).locator("main").inner_text()
    assert "+<script>alert(1)</script>" in text
    assert "Jenkins https://jenkins.example.com/" in text
    assert "every job in Jenkins can be read" in text
    assert not [word for word in ("Node", "VM", "Proxmox", "Requests served") if word in text]
    suite = Xml.fromstring(report.render_junit(sample_outcomes.drift()))  # noqa: S314 - our own text
    assert [(case.get("classname"), case.get("name")) for case in suite if case.find("failure") is not None] == [
        ("gates", "job-definition-invalid")
    ]
    assert suite.get("tests") == "4"


def test_the_plan_shows_a_vms_time_once_and_only_the_gates_that_were_checked(opened: Open) -> None:
    plan = (outcome := sample_outcomes.done()).plan
    twice = replace(plan, changes=(plan.changes[0], replace(plan.changes[0], kind="remove")))
    page = opened(replace(outcome, plan=twice))
    times = page.locator('tr:has(.change) [data-label="Expected"]').all_inner_texts()
    assert [text == "–" for text in times] == [False, True]
    gates = page.locator(".gates").inner_text()
    assert ("the template exists" in gates, "run lock acquired" in gates) == (True, False)
