"""A new release is tested on temporary VMs before it reaches the database or visitors."""

import random
from dataclasses import replace

import pytest

from tests.support.fact_builders import seeing
from tests.support.sample_database_tier import PLATFORM, facts_with_databases, follow, members, saved
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.plan import Action, Plan, find_ready_steps
from thems_jobs.core.planners import predict, staging
from thems_jobs.core.record import Record, ReleaseState
from thems_jobs.core.roles.database.facts import DatabaseFacts, Member
from thems_jobs.core.runs import approval
from thems_jobs.core.shop import deploy
from thems_jobs.core.shop.deploy import InstalledReleases, ReleaseFacts, get_installed

OLD, NEW = "a" * 64, "b" * 64


def with_shop(release: str = OLD, **changes: object) -> Facts:
    facts = facts_with_databases(PLATFORM)
    web = [machine.name for machine in facts.list_machines("web")]
    facts = seeing(
        facts,
        backup=saved(900),
        record=Record(delivered=ReleaseState(release)),
        installed=dict.fromkeys(web, InstalledReleases(release, frozenset({release}))),
    )
    return seeing(facts, **changes)  # type: ignore[arg-type]


def planned(facts: Facts) -> Plan:
    return staging.prepend_staging_test(PLATFORM, facts, NEW, deploy.plan(PLATFORM, facts, NEW, "new"))


@pytest.mark.parametrize("seed", range(20))
def test_a_release_is_tested_before_the_database_is_touched_and_no_temporary_vm_remains(seed: int) -> None:
    begin = with_shop()
    approved = approval.approve(planned(begin), "anna", 0, "")

    def remaining(now: Facts) -> Plan:
        plan = planned(now)
        assert approval.covers(approved, plan)
        return plan

    facts, done = follow(PLATFORM, begin, remaining, random.Random(seed))
    actions = [key.split()[0] for key in done]
    assert (
        actions.index("converge")
        < actions.index("test-release")
        < actions.index("publish")
        < actions.index("activate-release")
    )
    assert actions.count("clone") == actions.count("destroy") == 2
    assert not {"join", "serve", "add-backend", "leave", "drain"} & set(actions)
    assert {machine.name for machine in facts.machines.values()} == {
        machine.name for machine in begin.machines.values()
    }
    assert members(facts) == members(begin)
    assert {seen.current for m in facts.list_machines("web") if (seen := get_installed(facts, m.name))} == {NEW}


def test_anti_affinity_does_not_apply_to_the_staging_vms() -> None:
    tiers = {name: replace(tier, placement="strict-spread") for name, tier in PLATFORM.tiers.items()}
    strict, facts = replace(PLATFORM, tiers=tiers), with_shop()
    facts = replace(facts, nodes={"pve1": facts.nodes["pve1"]})
    plan = staging.prepend_staging_test(strict, facts, NEW, deploy.plan(strict, facts, NEW, "new"))
    assert [step.node for step in plan.steps if step.action is Action.CLONE] == ["pve1", "pve1"]


def test_a_first_install_and_a_rollback_need_no_staging_test() -> None:
    first = with_shop("")
    assert Action.TEST_RELEASE not in {step.action for step in planned(first).steps}, "there is no shop yet"
    back = with_shop(record=Record(delivered=ReleaseState(OLD, NEW)))
    assert Action.TEST_RELEASE not in {step.action for step in planned(back).steps}, "that release was live before"


def test_without_a_backup_one_is_made_first() -> None:
    (copied,) = (step for step in planned(with_shop(backup=None)).steps if step.action is Action.BACKUP)
    (tried,) = (step for step in planned(with_shop(backup=None)).steps if step.action is Action.TEST_RELEASE)
    assert copied.key in tried.after
    away = planned(with_shop(backup=Unknown("it does not exist")))
    assert "backup-folder" in {refusal.reference for refusal in away.refusals}


def test_leftover_staging_vms_are_removed_by_the_next_install() -> None:
    facts = with_shop()
    while (first := find_ready_steps(plan := planned(facts), frozenset())[0]).action is not Action.TEST_RELEASE:
        facts = predict.predict_step(PLATFORM, facts, plan, first)
    begin = seeing(facts, record=Record(), installed=with_shop("").get(ReleaseFacts).installed)
    approved = approval.approve(planned(begin), "anna", 0, "")

    def remaining(now: Facts) -> Plan:
        plan = planned(now)
        assert approval.covers(approved, plan), "the plan changed during the run"
        return plan

    facts, done = follow(PLATFORM, begin, remaining, random.Random(0))
    assert "publish database" in done
    assert facts.machines.keys() == with_shop().machines.keys()


def test_skipping_the_test_removes_the_staging_vms_of_an_aborted_one() -> None:
    facts = with_shop()
    while (first := find_ready_steps(plan := planned(facts), frozenset())[0]).action is not Action.TEST_RELEASE:
        facts = predict.predict_step(PLATFORM, facts, plan, first)

    def remaining(now: Facts) -> Plan:
        return staging.prepend_staging_test(PLATFORM, now, NEW, deploy.plan(PLATFORM, now, NEW, "new"), skip=True)

    facts, done = follow(PLATFORM, facts, remaining, random.Random(0))
    assert "publish database" in done
    assert not [key for key in done if key.startswith(Action.TEST_RELEASE)]
    assert facts.machines.keys() == with_shop().machines.keys()


def test_the_next_staging_test_reuses_a_staging_database_that_is_still_running() -> None:
    """It responds like a member, with the accounts of the cluster that was backed up."""
    facts = with_shop()
    while (first := find_ready_steps(plan := planned(facts), frozenset())[0]).action is not Action.TEST_RELEASE:
        facts = predict.predict_step(PLATFORM, facts, plan, first)
    (spare,) = {machine.name for machine in facts.list_machines("db")} - members(facts)
    cluster = facts.get(DatabaseFacts).cluster
    assert cluster is not None
    member = cluster.members["shop-db-1"]
    assert isinstance(member, Member)
    alone = replace(member, status="Disconnected", uuid="", size=0, ready=False, connected=False)
    plan = planned(seeing(facts, cluster=replace(cluster, arriving={spare: alone})))
    assert {change.machine for change in plan.changes if change.kind == "create"} == set()
    assert not {Action.CLONE, Action.LEAVE} & {step.action for step in plan.steps}
    assert f"destroy {spare}" in {step.key for step in plan.steps}
