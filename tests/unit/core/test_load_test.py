"""The ramp of a load test, its result, and the VMs that `scale --shoppers` derives from that."""

import re
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.support import sample_outcomes
from tests.support.fact_builders import seeing
from tests.support.sample_database_tier import PLATFORM, facts_with_databases, saved
from tests.support.sample_platforms import AT
from thems_jobs.cli.parameters import ScaleOptions, read_scale
from thems_jobs.clients.locust import Scenario
from thems_jobs.core import load_test, record
from thems_jobs.core.facts import Unknown
from thems_jobs.core.load_test import Limits, Result, Stage
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.plan import Action, Plan
from thems_jobs.core.planners import load_test as planner
from thems_jobs.core.record import Capacity, Record, ReleaseState, TierCapacity
from thems_jobs.core.runs.events import Event
from thems_jobs.core.runs.forecast import estimate_plan
from thems_jobs.errors import UsageError
from thems_jobs.jobs import load_test as job
from thems_jobs.jobs import scale
from thems_jobs.output.report import build_report_json, render_html

LIMITS, FACTS = Limits(2.0, 0.01), facts_with_databases(PLATFORM)
SIZES = {tier: load_test.format_size(PLATFORM, tier) for tier in ("web", "db")}
CAPACITY = Capacity(
    AT - 3600, 0.1, {"web": TierCapacity(500, 0, SIZES["web"]), "db": TierCapacity(900, 0.2, SIZES["db"])}
)


def ramp(web: int, database: int) -> list[Stage]:
    """Return the stages on VMs that are fully used by so many shoppers."""
    stages = list[Stage]()
    while count := load_test.choose_shoppers(PLATFORM, stages, LIMITS):
        used = min(1, count / web), min(1, count / database)
        stages.append(Stage(count, 60, 6 * count, 0, count // 10, 9 if 1 in used else 0.3, 0.1, (), 0, *used))
    return stages


@pytest.mark.parametrize("limit", [2, 7, 50, 333, 2000])
def test_the_ramp_finds_the_limit_within_a_tenth(limit: int) -> None:
    capacity = load_test.compute_capacity(PLATFORM, ramp(limit, 10 * limit), LIMITS, AT)
    assert capacity
    assert min(limit - 1, limit / 1.1) <= capacity.tiers["web"].shoppers < limit
    assert capacity.tiers["db"].shoppers == pytest.approx(7 * limit, abs=1)


def test_the_tier_that_gives_out_first_is_named_and_the_report_draws_the_ramp() -> None:
    stages = sorted(ramp(1000, 200), key=lambda one: one.shoppers)
    capacity = load_test.compute_capacity(PLATFORM, stages, LIMITS, AT)
    assert capacity
    assert (capacity.tiers["db"].shoppers, capacity.tiers["web"].shoppers) == (192, 700)
    assert "the database node gave out first: with 208 shoppers, p95 was 9.0 s" in load_test.describe_end(
        stages, LIMITS
    )
    outcome = replace(sample_outcomes.done(), load_test=Result(tuple(stages), LIMITS, capacity))
    assert render_html(outcome).count("256 shoppers</text>") == 4
    assert build_report_json(outcome)["load_test"]["tiers"]["db"]["shoppers"] == 192


def test_a_result_from_few_requests_or_idle_servers_is_doubted() -> None:
    assert not load_test.list_doubts(ramp(50, 500), LIMITS)
    few, idle = load_test.list_doubts([replace(one, web_cpu=0.25) for one in ramp(9, 90)], LIMITS)
    assert ("only 48 requests" in few, "only 25 % of its CPU" in idle) == (True, True)


def test_a_shop_that_always_fails_has_no_capacity() -> None:
    assert load_test.compute_capacity(PLATFORM, ramp(1, 1), LIMITS, AT) is None


def test_it_runs_on_temporary_vms_until_the_record_has_a_new_result() -> None:
    known = Record(delivered=ReleaseState("a" * 64), capacity=CAPACITY)
    assert record.read(record.write(known, "shop"), "shop") == known
    facts = seeing(FACTS, backup=saved(900), record=known)
    actions = [step.action for step in planner.plan(PLATFORM, AT, facts).steps]
    assert (actions.count(Action.CLONE), actions.count(Action.DESTROY), actions.count(Action.LOAD_TEST)) == (2, 2, 1)
    assert not {Action.JOIN, Action.ADD_BACKEND} & {*actions}
    assert not planner.plan(PLATFORM, CAPACITY.at, facts).steps


def test_an_approval_covers_the_scenario_and_the_length_of_a_stage() -> None:
    def compute_digest(path: str, stage_s: int) -> str:
        facts = seeing(FACTS, backup=saved(900), record=Record(delivered=ReleaseState("a" * 64)))
        scenario = Scenario(Path(path), ()) if path else None
        return job.plan(PLATFORM, job.Parameters(scenario, LIMITS, stage_s, AT), facts).digest

    assert len({compute_digest(*asked) for asked in (("", 90), ("", 1800), ("/a/x.py", 90), ("/a/y.py", 90))}) == 4
    assert compute_digest("/agent-1/x.py", 90) == compute_digest("/agent-2/x.py", 90)


@pytest.mark.parametrize(("web", "database", "marked"), [(200, 1000, "database node"), (1000, 200, "web server")])
def test_the_result_says_which_figure_is_extrapolated(web: int, database: int, marked: str) -> None:
    done = sample_outcomes.done()
    done = replace(done, steps=(replace(done.steps[0], action=Action.LOAD_TEST, outcome="ok"),))
    unused: Any = None
    said = job.add_result(PLATFORM, job.Parameters(None, LIMITS, 90, AT), ramp(web, database), unused, done).message
    assert [one.partition(" handles")[0] for one in said.split("One ") if "(extrapolated)." in one] == [marked]


@pytest.mark.parametrize(
    ("changes", "references"),
    [
        ({}, []),
        ({"backup": None}, ["backup-missing"]),
        ({"backup": Unknown("it is not mounted")}, ["backup-folder"]),
        ({"record": Record()}, ["backup-missing"]),
        ({"record": Unknown("gone")}, ["record-unreadable"]),
    ],
)
def test_it_needs_a_release_and_a_backup(changes: dict[str, Any], references: list[str]) -> None:
    facts = seeing(FACTS, backup=saved(900), record=Record(delivered=ReleaseState("a" * 64)))
    assert [one.reference for one in planner.plan(PLATFORM, AT, seeing(facts, **changes)).refusals] == references


def plan_scale(capacity: Capacity | None = CAPACITY, **asked: object) -> Plan:
    parameters = scale.Parameters(until=AT + 3600, event="gala", by="anna", **asked)  # type: ignore[arg-type]
    return scale.plan(PLATFORM, parameters, seeing(FACTS, record=Record(capacity=capacity)))


def get_claimed(plan: Plan) -> str:
    return next(step.note.partition(" until")[0] for step in plan.steps if step.action is Action.CLAIM)


def test_shoppers_become_vms_with_headroom_and_the_plan_shows_how() -> None:
    plan = plan_scale(shoppers=1600)
    assert get_claimed(plan) == "db=5 web=5"
    assert plan.notes[0].startswith("1,600 shoppers plus 30 % headroom are 2,080. By the load test of 2027-01-15")
    assert plan.notes[1:3] == (
        "One web server handles 500 shoppers, and 5 handle 2,500",
        "One database node handles 900 shoppers, and 5 handle 2,500",
    )
    assert get_claimed(plan_scale(shoppers=10)) == "web=2"
    assert [get_claimed(plan_scale(shoppers=count)) for count in (769, 770)] == ["web=2", "web=3"]
    assert get_claimed(plan_scale(shoppers=10, tiers={"web": 4})) == "web=4"


def test_too_many_shoppers_are_refused_with_the_limit_and_what_sets_it() -> None:
    (refusal,) = (plan := plan_scale(shoppers=50_000)).refusals
    assert (refusal.reference, plan.steps) == ("too-many-shoppers", ())
    assert "(tiers.db.maximum): one of them takes all writes" in refusal.measured
    most = int(refusal.required.split()[2].replace(",", ""))
    assert [bool(plan_scale(shoppers=count).steps) for count in (most, most + 1)] == [True, False]


def test_a_missing_old_or_outdated_load_test_is_named() -> None:
    assert not plan_scale(shoppers=10).warnings
    for missing in (None, replace(CAPACITY, tiers={"renamed": CAPACITY.tiers["web"]})):
        assert [one.reference for one in plan_scale(missing, shoppers=10).refusals] == ["load-test-missing"]
    stale = Capacity(AT - 100 * 86400, 0.1, {"web": TierCapacity(500, 0, "64 cores")})
    assert [one[:24] for one in plan_scale(stale, shoppers=10).warnings] == [
        "The load test had a web ",
        "The load test is 100 day",
    ]


def test_an_event_of_the_calendar_gets_what_is_possible_and_a_warning() -> None:
    def plan_event(capacity: Capacity | None, shoppers: int) -> Plan:
        parameters = scale.Parameters(calendar=(Event("gala", AT, AT + 3600, {}, 600, shoppers),))
        return scale.plan(PLATFORM, parameters, seeing(FACTS, record=Record(capacity=capacity)))

    assert get_claimed(plan_event(CAPACITY, 1600)) == "db=5 web=5"
    crowded, unknown = plan_event(CAPACITY, 50_000), plan_event(None, 1600)
    assert f"web={PLATFORM.tiers['web'].maximum}" in get_claimed(crowded)
    assert crowded.warnings[0].startswith("Event gala gets the most VMs possible")
    assert (unknown.steps, unknown.warnings[0][:37]) == ((), "Event gala gets no VMs for its shoppe")


@pytest.mark.parametrize(("text", "count"), [("5000", 5000), ("5,000", 5000), ("5 000", 5000), ("0", 0), ("5.5", 0)])
def test_the_number_of_shoppers_is_read_as_people_write_it(text: str, count: int) -> None:
    options = ScaleOptions(until="6 hours", shoppers=text)
    if count:
        assert read_scale(PLATFORM, options, "anna", AT).shoppers == count
    else:
        with pytest.raises(UsageError, match="--shoppers: found"):
            read_scale(PLATFORM, options, "anna", AT)


def test_an_aborted_load_test_names_the_vms_that_it_leaves() -> None:
    rows = (*sample_outcomes.rows(1), replace(sample_outcomes.rows(2)[-1], phase="temporary"))
    aborted = replace(sample_outcomes.done(), exit=ExitCode.ABORTED, after=rows)
    unused: Any = None
    outcome = job.add_result(PLATFORM, job.Parameters(None, LIMITS, 90, AT), [], unused, aborted)
    assert outcome.advice == ("Temporary VMs are left: shop-web-2. To discard them:", " thems-jobs scale --expire")


def test_a_load_test_that_has_yielded_is_no_success() -> None:
    yielded = replace(sample_outcomes.done(), command="thems-jobs load-test", yielded_to="autoscaler (scale)")
    unused: Any = None
    outcome = job.add_result(PLATFORM, job.Parameters(None, LIMITS, 90, AT), ramp(500, 900)[:2], unused, yielded)
    assert (outcome.exit, outcome.next, outcome.load_test) == (ExitCode.DEGRADED, "thems-jobs load-test", None)
    assert outcome.message == "The load test has no result. Yielded to autoscaler (scale)."


def test_the_plan_names_the_staging_copy_and_its_estimate_follows_the_length_of_a_stage() -> None:
    facts = seeing(FACTS, backup=saved(900), record=Record(delivered=ReleaseState("a" * 64)))
    short, long = (job.plan(PLATFORM, job.Parameters(None, LIMITS, stage_s, AT), facts) for stage_s in (10, 100))
    earlier = {"load-test": 500.0}
    assert estimate_plan(long, earlier).seconds - estimate_plan(short, earlier).seconds == pytest.approx(8 * 90)
    assert short.notes[0].startswith("A staging copy runs the live release")


@pytest.mark.parametrize(
    ("requests", "failed", "option"), [(20, 0, ["--max-p95"]), (20, 5, []), (0, 0, ["--stage-seconds"])]
)
def test_only_an_option_that_can_help_is_suggested(requests: int, failed: int, option: list[str]) -> None:
    remedy = load_test.suggest_remedy(Stage(1, 60, requests, failed, 0, 9.0, 0.1), LIMITS)
    assert re.findall(r"--[\w-]+", remedy) == option
