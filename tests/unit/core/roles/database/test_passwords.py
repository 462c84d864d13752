"""A changed password, in plans followed to their end in the model: nobody ever has one that is not accepted."""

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
HAVE = {"web", "db", "proxy"}  # the tiers with passwords of the database


def changed(refused: str = "shop") -> Facts:
    """Facts of a platform whose file has a new password; the machines have the old one."""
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
def test_the_new_one_is_accepted_before_anybody_has_it_and_the_old_one_until_nobody_has(seed: int) -> None:
    facts, done = follow(PLATFORM, changed(), provision, random.Random(seed))
    converged = [key for key in done if key.startswith("converge ")]
    assert len(converged) == len(facts.list_machines("web") + facts.list_machines("db") + facts.list_machines("proxy"))
    assert all(order(done, "accept shop-db-1", key, "revoke shop-db-1") for key in converged)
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


def test_machines_say_why_they_are_configured_again() -> None:
    plan = provision(changed())
    assert not plan.refusals
    assert {change.why for change in plan.changes if "web" in change.machine} == {"it has an old password or key"}
    assert {change.machine.rsplit("-", 1)[0] for change in plan.changes} == {"shop-web", "shop-db", "shop-proxy"}


def test_an_event_gets_machines_with_the_new_password_and_those_that_serve_keep_the_old_one() -> None:
    """Before a show nothing that serves is touched; and the new machines must get in."""

    def scale(facts: Facts) -> Plan:
        return plan_tiers(PLATFORM, ignore_config_drift(facts), {**compute_targets(PLATFORM, facts), "web": 4})

    facts, done = follow(PLATFORM, changed(), scale, random.Random(1))
    assert order(done, "accept shop-db-1", "converge shop-web-3")
    assert not [key for key in done if key.startswith("revoke") or key == "converge shop-web-1"]
    assert facts.get(DatabaseFacts).passwords == PasswordState(old=frozenset({"shop"}))


def part_of_the_platform(facts: Facts) -> Plan:
    return plan_tiers(PLATFORM, facts, {"db": 3})


def with_a_machine_out_of_sight(facts: Facts) -> Plan:
    from thems_jobs.core.facts import UnmanagedVm

    hidden = UnmanagedVm(1150, "shop-web-9", "shop", "node pve3 is offline", "pve3")
    return provision(replace(facts, unreachable_vms=(hidden,)))


@pytest.mark.parametrize("plan", [part_of_the_platform, with_a_machine_out_of_sight])
def test_the_old_one_does_not_end_while_a_machine_may_have_it(plan: Callable[[Facts], Plan]) -> None:
    steps = {step.action for step in plan(changed()).steps}
    assert "accept" in steps
    assert "revoke" not in steps


def test_certificates_that_end_in_some_months_are_renewed_by_the_clock_and_before_no_show() -> None:
    facts = facts_with_databases(PLATFORM)
    due = {name: replace(machine, converged="") for name, machine in facts.machines.items() if machine.tier == "db"}
    facts = replace(facts, machines={**facts.machines, **due})
    renewing = [f"converge {name}" for name in due]
    assert [step.key for step in certificate.plan(PLATFORM, facts).steps] == renewing
    assert {*renewing} <= {step.key for step in provision(facts).steps}
    assert {change.why for change in provision(facts).changes} == {"its certificate ends in some months"}
    assert not plan_tiers(PLATFORM, ignore_config_drift(facts), compute_targets(PLATFORM, facts)).steps
    later = certificate.plan(PLATFORM, replace(facts, configurations=dict.fromkeys(PLATFORM.tiers, "another")))
    assert not later.steps
    assert "wait for thems-jobs provision" in later.warnings[0]


def test_every_run_says_in_time_that_an_authority_ends() -> None:
    facts = facts_with_databases(PLATFORM)
    facts = replace(facts, ca_expiries={"database.cluster.ca_file": facts.at + 30 * 86400, "ca_file": facts.at * 2})
    (said,) = provision(facts).warnings
    assert said.startswith("The authority database.cluster.ca_file ends on ")
