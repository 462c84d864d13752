"""Password rotation, run to completion in the model: no VM ever has a password that is rejected."""

import random
from collections.abc import Callable
from dataclasses import replace

import pytest

from tests.support.sample_database_tier import facts_with_databases, follow, order, platform_with_databases
from thems_jobs.core.facts import Facts
from thems_jobs.core.machines.capacity import compute_targets
from thems_jobs.core.plan import Plan
from thems_jobs.core.planners.fleet import ignore_config_drift, plan_tiers
from thems_jobs.core.roles.database.facts import DatabaseFacts, PasswordState
from thems_jobs.jobs import certificate

PLATFORM = platform_with_databases()
HAVE = {"web", "db", "proxy"}  # the tiers that have database passwords


def changed(refused: str = "shop") -> Facts:
    """Return facts in which the platform has a new password and the VMs have the old one."""
    facts = facts_with_databases(PLATFORM)
    wanted = {tier: f"roles+{'new' if tier in HAVE else 'same'}" for tier in PLATFORM.tiers}
    machines = {}
    for name, machine in facts.machines.items():
        assert machine.stamp
        had = "roles+old" if machine.tier in HAVE else "roles+same"
        machines[name] = replace(machine, converged=had, stamp=replace(machine.stamp, converged=had))
    known = replace(facts.get(DatabaseFacts), passwords=PasswordState(frozenset({refused})))
    return replace(facts, configurations=wanted, machines=machines).updated(known)


def provision(facts: Facts) -> Plan:
    return plan_tiers(PLATFORM, facts, compute_targets(PLATFORM, facts))


@pytest.mark.parametrize("seed", range(8))
def test_the_new_password_is_added_before_any_vm_has_it_and_the_old_one_is_revoked_last(seed: int) -> None:
    facts, done = follow(PLATFORM, changed(), provision, random.Random(seed))
    converged = [key for key in done if key.startswith("converge ")]
    assert len(converged) == len(facts.list_machines("web") + facts.list_machines("db") + facts.list_machines("proxy"))
    assert all(order(done, "add-password shop-db-1", key, "revoke-password shop-db-1") for key in converged)
    assert facts.get(DatabaseFacts).passwords == PasswordState()
    assert not provision(facts).steps


def test_proxysql_which_knows_one_password_gets_it_after_the_shop_which_knows_two() -> None:
    database = PLATFORM.database
    assert database
    assert database.cluster
    platform = replace(PLATFORM, database=replace(database, cluster=replace(database.cluster, proxy="proxysql")))

    def provision(facts: Facts) -> Plan:
        return plan_tiers(platform, facts, compute_targets(platform, facts))

    _, done = follow(platform, changed(), provision, random.Random(1))
    shop, proxies = ([key for key in done if key.startswith(f"converge shop-{tier}-")] for tier in ("web", "proxy"))
    assert shop
    assert proxies
    assert all(order(done, first, then) for first in shop for then in proxies)


def test_the_plan_says_why_vms_are_reconfigured() -> None:
    plan = provision(changed())
    assert not plan.refusals
    assert {change.why for change in plan.changes if "web" in change.machine} == {"its secrets are out of date"}
    assert {change.machine.rsplit("-", 1)[0] for change in plan.changes} == {"shop-web", "shop-db", "shop-proxy"}


def test_an_event_gets_vms_with_the_new_password_and_serving_vms_keep_the_old_one() -> None:
    """Serving VMs are not touched before an event, but the new VMs must be able to log in."""

    def scale(facts: Facts) -> Plan:
        return plan_tiers(PLATFORM, ignore_config_drift(facts), {**compute_targets(PLATFORM, facts), "web": 4})

    facts, done = follow(PLATFORM, changed(), scale, random.Random(1))
    assert order(done, "add-password shop-db-1", "converge shop-web-3")
    assert not [key for key in done if key.startswith("revoke-password") or key == "converge shop-web-1"]
    assert facts.get(DatabaseFacts).passwords == PasswordState(old=frozenset({"shop"}))


def part_of_the_platform(facts: Facts) -> Plan:
    return plan_tiers(PLATFORM, facts, {"db": 3})


def with_a_machine_out_of_sight(facts: Facts) -> Plan:
    from thems_jobs.core.facts import UnmanagedVm

    hidden = UnmanagedVm(1150, "shop-web-9", "shop", "node pve3 is offline", "pve3")
    return provision(replace(facts, unreachable_vms=(hidden,)))


@pytest.mark.parametrize("plan", [part_of_the_platform, with_a_machine_out_of_sight])
def test_the_old_password_is_not_revoked_while_a_vm_may_have_it(plan: Callable[[Facts], Plan]) -> None:
    steps = {step.action for step in plan(changed()).steps}
    assert "add-password" in steps
    assert "revoke-password" not in steps


def test_due_mtls_certificates_are_renewed_on_schedule_but_not_before_an_event() -> None:
    facts = facts_with_databases(PLATFORM)
    due = {name: replace(machine, converged="") for name, machine in facts.machines.items() if machine.tier == "db"}
    facts = replace(facts, machines={**facts.machines, **due})
    renewing = [f"converge {name}" for name in due]
    assert [step.key for step in certificate.plan(PLATFORM, facts).steps] == renewing
    assert {*renewing} <= {step.key for step in provision(facts).steps}
    assert {change.why for change in provision(facts).changes} == {"its mTLS certificate is due for renewal"}
    assert not plan_tiers(PLATFORM, ignore_config_drift(facts), compute_targets(PLATFORM, facts)).steps
    later = certificate.plan(PLATFORM, replace(facts, configurations=dict.fromkeys(PLATFORM.tiers, "another")))
    assert not later.steps
    assert "needs thems-jobs provision" in later.warnings[0]


def test_every_run_warns_in_time_that_a_ca_expires() -> None:
    facts = facts_with_databases(PLATFORM)
    facts = replace(facts, ca_expiries={"database.cluster.ca_file": facts.at + 30 * 86400, "ca_file": facts.at * 2})
    (warning,) = provision(facts).warnings
    assert warning.startswith("The CA database.cluster.ca_file expires on ")
