"""A release comes to all web machines at once, and to new ones before their first visitor."""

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
    """Facts of a platform whose web machines have the old release, but for these answers (web_1=…)."""
    machines = dict.fromkeys(WEB[:web], InstalledReleases(OLD, frozenset({OLD})))
    changed = {f"shop-{name.replace('_', '-')}": answer for name, answer in answers.items()}
    record = Record(delivered=ReleaseState(OLD))
    return sound_facts(PLATFORM, web=web, record=record, installed={**machines, **changed})


@pytest.mark.parametrize("seed", range(8))
def test_nobody_switches_before_all_have_it_and_the_database_is_ready(seed: int) -> None:
    facts, chance = with_releases(), random.Random(seed)
    while (plan := deploy.plan(PLATFORM, facts, NEW, "new")).steps:
        step = chance.choice(find_ready_steps(plan, frozenset()))
        having = [name for name in WEB if (seen := get_installed(facts, name)) and NEW in seen.kept]
        if step.action is Action.PUBLISH:
            assert having == [*WEB]
        if step.action is Action.SWITCH:
            assert facts.known_record.delivered.release == NEW
        facts = predict.predict_step(PLATFORM, facts, plan, step)
    assert [get_installed(facts, name) for name in WEB] == [InstalledReleases(NEW, frozenset({OLD, NEW}))] * 3
    assert facts.known_record.delivered == ReleaseState(NEW, OLD, since=facts.at)


def test_a_new_release_is_watched_at_last_but_a_shop_s_first_one_is_not() -> None:
    def planned(facts: Facts) -> Plan:
        return deploy.add_error_watch(facts, NEW, deploy.plan(PLATFORM, facts, NEW, "new"))

    facts, done = with_releases(), list[str]()
    while (plan := planned(facts)).steps:
        step = find_ready_steps(plan, frozenset())[0]
        done.append(step.action)
        facts = predict.predict_step(PLATFORM, facts, plan, step)
    assert done.count(Action.WATCH) == 1
    assert done[-1] == Action.WATCH
    late = replace(facts.known_record, delivered=ReleaseState(NEW, OLD, since=facts.at - 600))
    assert not planned(replace(facts, record=late)).steps, "a run that was killed does not begin it an hour later"
    first = planned(replace(with_releases(), record=Record()))
    assert Action.WATCH not in {step.action for step in first.steps}


def test_a_machine_that_does_not_answer_keeps_its_release_and_is_named() -> None:
    plan = deploy.plan(PLATFORM, with_releases(web_2=Unknown("no answer")), NEW, "new")
    assert "shop-web-2" not in {step.target for step in plan.steps}
    assert [warning for warning in plan.warnings if "shop-web-2" in warning]


def test_without_any_machine_that_answers_nothing_is_done() -> None:
    silent = Unknown("no answer")
    plan = deploy.plan(PLATFORM, with_releases(2, web_1=silent, web_2=silent), NEW, "new")
    assert [refusal.reference for refusal in plan.refusals] == ["no-web-machine"]
    assert "no answer" in plan.refusals[0].measured


def test_a_new_machine_has_the_release_before_it_is_checked_and_before_its_first_visitor() -> None:
    facts = with_releases(2)
    done = list[str]()
    while (plan := plan_tiers(PLATFORM, facts, {"web": 3, "lb": 2})).steps:
        assert not plan.refusals, plan.refusals
        for step in find_ready_steps(plan, frozenset()):
            facts = predict.predict_step(PLATFORM, facts, plan, step)
            done.append(step.action)
    order = [
        done.index(action) for action in (Action.CONVERGE, Action.INSTALL, Action.SWITCH, Action.CHECK, Action.ADMIT)
    ]
    assert order == sorted(order)
    assert get_installed(facts, "shop-web-3") == InstalledReleases(OLD, frozenset({OLD}))


def test_a_machine_that_serves_an_older_release_is_repaired() -> None:
    facts = with_releases(web_3=InstalledReleases("c" * 64, frozenset({"c" * 64})))
    steps = {step.action for step in plan_tiers(PLATFORM, facts, {"web": 3, "lb": 2}).steps if step.target == WEB[2]}
    assert {Action.INSTALL, Action.SWITCH} <= steps


def test_going_back_is_remembered_until_another_release_comes() -> None:
    updated = mark_published(ReleaseState(OLD), NEW)
    back = mark_published(updated, OLD)
    assert back == ReleaseState(OLD, "", undone=NEW)
    assert mark_published(back, OLD) == back
    assert mark_published(back, "c" * 64) == ReleaseState("c" * 64, OLD)


def test_the_record_keeps_which_release_the_platform_has() -> None:
    record = Record(delivered=ReleaseState(NEW, OLD, "c" * 64))
    assert read(write(record, "shop"), "shop").delivered == record.delivered
    assert "delivered" not in write(replace(record, delivered=ReleaseState()), "shop")
