"""Stateful VMs get a new template's packages in place: one at a time, and the writer last."""

import random
from dataclasses import replace

import pytest

from tests.support.fact_builders import cluster_in, seeing, with_machine
from tests.support.sample_database_tier import PLATFORM, facts_with_databases
from tests.support.sample_platforms import AT
from tests.support.sampling import sample
from thems_jobs.core.facts import Facts, Phase, Promotion, TemplateImage
from thems_jobs.core.plan import Plan, find_ready_steps
from thems_jobs.core.planners import predict
from thems_jobs.core.planners.rolling_upgrade import list_outdated, plan_rolling_upgrade
from thems_jobs.core.roles.database.members import has_joined
from thems_jobs.core.runs import approval


def with_template(promotion: Promotion) -> Facts:
    """Return the facts of a healthy Galera cluster and a template that is newer than its VMs."""
    facts = facts_with_databases(PLATFORM)
    return replace(facts, templates={"db": (TemplateImage("debian", 901, "pve1", AT - 60, promotion=promotion),)})


def plan(facts: Facts, *skipped: str) -> Plan:
    return plan_rolling_upgrade(PLATFORM, facts, ("db",), frozenset(skipped))


@pytest.mark.parametrize("seed", sample(range(8), 2))
def test_any_ready_steps_lead_to_the_rest_and_two_members_always_serve(seed: int) -> None:
    facts, chance, done = with_template(Promotion.PENDING), random.Random(seed), list[str]()
    vmids = {machine.name: machine.vmid for machine in facts.list_machines("db")}
    whole = remaining = plan(facts)
    agreed = approval.approve(whole, "anna", AT, whole.digest)
    while remaining.steps:
        assert not remaining.refusals
        ready = find_ready_steps(remaining, frozenset())
        for step in chance.sample(ready, chance.randint(1, len(ready))):
            facts = predict.predict_step(PLATFORM, facts, remaining, step)
            done.append(step.key)
            assert sum(has_joined(facts, name) for name in vmids) >= 2, f"after {step.key}"
        remaining = plan(facts)
        assert approval.covers(agreed, remaining), "it goes beyond what was approved"
    assert not list_outdated(facts, "db")
    assert {machine.name: machine.vmid for machine in facts.list_machines("db")} == vmids, "no VM is replaced"
    upgrades = [key for key in done if key.startswith("upgrade")]
    assert upgrades[-1] == "upgrade shop-db-1", "the writer goes last"
    assert done.index("promote debian") < done.index(upgrades[1]), "no member follows before the canary has passed"
    assert done.index("await-failover shop-db-1") < done.index("leave shop-db-1")


def test_a_single_vm_can_be_upgraded() -> None:
    targets = {step.target for step in plan(with_template(Promotion.DONE), "shop-db-1", "shop-db-2").steps}
    assert {name for name in targets if name.startswith("shop-db")} - {"shop-db-3"} <= {"shop-db-2"}, "but for a backup"


def test_a_member_leaves_only_if_it_can_rejoin_by_ist() -> None:
    facts = with_template(Promotion.DONE)
    busy = {name: replace(member, write_bytes_s=1e9) for name, member in cluster_in(facts).members.items()}  # type: ignore[type-var]
    refusals = plan(seeing(facts, cluster=replace(cluster_in(facts), members=busy))).refusals
    assert {refusal.reference for refusal in refusals} == {"galera-outage-needs-sst"}


def test_a_member_whose_upgrade_failed_gets_its_old_packages_back() -> None:
    facts = with_template(Promotion.PENDING)
    canary = facts.machines["shop-db-2"]
    assert canary.stamp
    away = canary.updated(
        soak="dpkg exited with 1", packages="debian@1", stamp=replace(canary.stamp, phase=Phase.DRAINING)
    )
    back = plan(replace(facts, machines={**facts.machines, canary.name: away}))
    actions = [step.action for step in back.steps]
    assert "revert-packages" in actions
    assert "reject" in actions
    assert actions.index("revert-packages") < actions.index("serve")
    assert [refusal.reference for refusal in back.refusals] == ["canary-failed"]


@pytest.mark.parametrize(
    ("promotion", "packages", "actions"),
    [(Promotion.PENDING, "", set()), (Promotion.DONE, "debian@1", {"revert-packages"})],
)
def test_only_new_packages_are_reverted_and_only_a_pending_template_is_rejected(
    promotion: Promotion, packages: str, actions: set[str]
) -> None:
    back = plan(with_machine(with_template(promotion), "shop-db-2", soak="it lags", packages=packages))
    assert {step.action for step in back.steps} & {"revert-packages", "reject"} == actions
