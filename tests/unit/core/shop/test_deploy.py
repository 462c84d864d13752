"""A release is activated on all web servers at once, and on new ones before they receive traffic."""

import random
from dataclasses import replace

import pytest

from tests.support.sample_platforms import make_platform, sound_facts
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.plan import Action, Plan, find_ready_steps
from thems_jobs.core.planners import predict
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.record import Record, ReleaseState, read, write
from thems_jobs.core.shop import deploy
from thems_jobs.core.shop.deploy import InstalledReleases, get_installed, mark_published

PLATFORM = make_platform()
OLD, NEW = "a" * 64, "b" * 64
WEB = ("shop-web-1", "shop-web-2", "shop-web-3")


def with_releases(web: int = 3, **answers: InstalledReleases | Unknown) -> Facts:
    """Return facts in which the web servers have the old release, except for these overrides (web_1=…)."""
    machines = dict.fromkeys(WEB[:web], InstalledReleases(OLD, frozenset({OLD})))
    changed = {f"shop-{name.replace('_', '-')}": answer for name, answer in answers.items()}
    record = Record(delivered=ReleaseState(OLD))
    return sound_facts(PLATFORM, web=web, record=record, installed={**machines, **changed})


@pytest.mark.parametrize("seed", range(8))
def test_no_server_activates_a_release_before_all_have_it_and_the_database_is_ready(seed: int) -> None:
    facts, chance = with_releases(), random.Random(seed)
    while (plan := deploy.plan(PLATFORM, facts, NEW, "new")).steps:
        step = chance.choice(find_ready_steps(plan, frozenset()))
        having = [name for name in WEB if (seen := get_installed(facts, name)) and NEW in seen.kept]
        if step.action is Action.PUBLISH:
            assert having == [*WEB]
        if step.action is Action.ACTIVATE_RELEASE:
            assert facts.known_record.delivered.release == NEW
        facts = predict.predict_step(PLATFORM, facts, plan, step)
    assert [get_installed(facts, name) for name in WEB] == [InstalledReleases(NEW, frozenset({OLD, NEW}))] * 3
    assert facts.known_record.delivered == ReleaseState(NEW, OLD, since=facts.at)


def test_a_new_release_is_watched_for_errors_except_on_the_first_install() -> None:
    def planned(facts: Facts) -> Plan:
        return deploy.add_error_watch(facts, NEW, deploy.plan(PLATFORM, facts, NEW, "new"))

    facts, done = with_releases(), list[str]()
    while (plan := planned(facts)).steps:
        step = find_ready_steps(plan, frozenset())[0]
        done.append(step.action)
        facts = predict.predict_step(PLATFORM, facts, plan, step)
    assert done.count(Action.WATCH_ERRORS) == 1
    assert done[-1] == Action.WATCH_ERRORS
    late = replace(facts.known_record, delivered=ReleaseState(NEW, OLD, since=facts.at - 86400))
    assert not planned(replace(facts, record=late)).steps, "a much later run does not start watching"
    first = planned(replace(with_releases(), record=Record()))
    assert Action.WATCH_ERRORS not in {step.action for step in first.steps}


def test_an_unreachable_web_server_keeps_its_release_and_is_named() -> None:
    plan = deploy.plan(PLATFORM, with_releases(web_2=Unknown("timed out")), NEW, "new")
    assert "shop-web-2" not in {step.target for step in plan.steps}
    assert [warning for warning in plan.warnings if "shop-web-2" in warning]


def test_a_deployment_without_a_reachable_web_server_is_refused() -> None:
    silent = Unknown("timed out")
    plan = deploy.plan(PLATFORM, with_releases(2, web_1=silent, web_2=silent), NEW, "new")
    assert [refusal.reference for refusal in plan.refusals] == ["no-web-server"]
    assert "timed out" in plan.refusals[0].measured


def test_a_new_web_server_has_the_release_before_it_is_checked_and_receives_traffic() -> None:
    facts = with_releases(2)
    done = list[str]()
    while (plan := plan_tiers(PLATFORM, facts, {"web": 3, "lb": 2})).steps:
        assert not plan.refusals, plan.refusals
        for step in find_ready_steps(plan, frozenset()):
            facts = predict.predict_step(PLATFORM, facts, plan, step)
            done.append(step.action)
    order = [
        done.index(action)
        for action in (
            Action.CONVERGE,
            Action.UNPACK_RELEASE,
            Action.ACTIVATE_RELEASE,
            Action.CHECK,
            Action.ADD_BACKEND,
        )
    ]
    assert order == sorted(order)
    assert get_installed(facts, "shop-web-3") == InstalledReleases(OLD, frozenset({OLD}))


def test_a_web_server_with_an_older_release_is_repaired() -> None:
    facts = with_releases(web_3=InstalledReleases("c" * 64, frozenset({"c" * 64})))
    steps = {step.action for step in plan_tiers(PLATFORM, facts, {"web": 3, "lb": 2}).steps if step.target == WEB[2]}
    assert {Action.UNPACK_RELEASE, Action.ACTIVATE_RELEASE} <= steps


def test_a_rollback_is_remembered_until_another_release_is_deployed() -> None:
    updated = mark_published(ReleaseState(OLD), NEW)
    back = mark_published(updated, OLD)
    assert back == ReleaseState(OLD, "", undone=NEW)
    assert mark_published(back, OLD) == back
    assert mark_published(back, "c" * 64) == ReleaseState("c" * 64, OLD)


def test_the_record_keeps_which_release_the_platform_has() -> None:
    record = Record(delivered=ReleaseState(NEW, OLD, "c" * 64))
    assert read(write(record, "shop"), "shop").delivered == record.delivered
    assert "delivered" not in write(replace(record, delivered=ReleaseState()), "shop")


def test_a_run_that_resumes_much_later_watches_the_servers_that_it_still_switches() -> None:
    facts = with_releases()
    facts = replace(facts, record=Record(delivered=ReleaseState(NEW, OLD, since=facts.at - 86400)))
    plan = deploy.add_error_watch(facts, NEW, deploy.plan(PLATFORM, facts, NEW, "new"))
    assert plan.steps[-1].action is Action.WATCH_ERRORS


def test_the_next_hourly_run_watches_a_release_that_another_job_has_activated() -> None:
    switched = InstalledReleases(NEW, frozenset({OLD, NEW}))
    facts = with_releases(2, web_1=switched, web_2=switched)
    facts = replace(facts, record=Record(delivered=ReleaseState(NEW, OLD, since=facts.at - 3600)))
    assert not deploy.is_deployed(facts.known_record, NEW, facts.at)
    plan = deploy.add_error_watch(facts, NEW, deploy.plan(PLATFORM, facts, NEW, "new"))
    assert [step.action for step in plan.steps] == [Action.WATCH_ERRORS]
    assert deploy.is_deployed(predict.predict_step(PLATFORM, facts, plan, plan.steps[0]).known_record, NEW, facts.at)


def test_only_a_web_server_that_reports_another_release_counts_as_having_one() -> None:
    assert not deploy.has_other_release(with_releases(web_2=Unknown("timed out")))
    assert deploy.has_other_release(with_releases(web_2=InstalledReleases(NEW, frozenset({OLD, NEW}))))
