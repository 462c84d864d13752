"""After every step of real plans: planned work is no problem, and a fault beside it is one."""

from collections.abc import Iterator
from dataclasses import replace

import pytest

from tests.support import sample_database_tier as databases
from tests.support.fact_builders import cluster_in, seeing
from tests.support.sample_clusters import with_member, with_proxy
from tests.support.sample_platforms import AT, serving, with_logs
from tests.unit.core.monitoring.test_problems import having, is_resolved, wrong
from tests.unit.core.roles import test_minio, test_store
from thems_jobs.core.facts import Facts, Phase, Unknown
from thems_jobs.core.monitoring.findings import ExtraStatus
from thems_jobs.core.monitoring.planned_work import list_awaiting_secrets
from thems_jobs.core.plan import Action, Plan, find_ready_steps
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.planners.predict import predict_step
from thems_jobs.core.planners.rolling_upgrade import plan_rolling_upgrade
from thems_jobs.core.record import Claim, Lease, Record
from thems_jobs.core.roles.database.facts import DatabaseFacts
from thems_jobs.core.roles.database.galera import DONOR
from thems_jobs.core.roles.store import get_store_nodes
from thems_jobs.core.schema.platform import Platform
from thems_jobs.jobs import galera_health

SHOP, LEASED = databases.BARE, Record(Lease("token", "anna", AT + 60))
SOUND = replace(databases.facts_with_databases(SHOP), record=LEASED)
WORLDS = {
    **{tier: (SHOP, SOUND, tier) for tier in SHOP.tiers},
    "seaweedfs": (test_store.PLATFORM, replace(test_store.with_store(), record=LEASED), "store"),
    "minio": (test_minio.PLATFORM, replace(test_minio.make_facts(), record=LEASED), "store"),
}


def walk(platform: Platform, facts: Facts, plan: Plan) -> Iterator[tuple[str, Facts]]:
    """Yield each step's key and the facts after it. A storage VM does not respond while it is upgraded."""
    assert plan.steps
    assert not plan.refusals
    rest = plan
    while rest.steps:
        step = find_ready_steps(rest, frozenset())[0]
        if step.action is Action.UPGRADE and step.target in (nodes := get_store_nodes(facts)):
            yield step.key, seeing(facts, store_nodes={**nodes, step.target: Unknown("refused")})
        facts = predict_step(platform, facts, plan, step)
        rest = replace(rest, steps=tuple(other for other in rest.steps if other is not step))
        yield step.key, facts


def check_health(facts: Facts, *operation: str) -> Plan:
    return galera_health.plan(SHOP, galera_health.Parameters(*operation), facts)  # type: ignore[arg-type]


def assert_only_faults_are_reported(platform: Platform, start: Facts, plan: Plan) -> None:
    for key, facts in walk(platform, start, plan):
        if platform is test_minio.PLATFORM and key.startswith(Action.AWAIT_DESTROY):
            continue  # the next step reserves its VMID again; the recheck covers that moment
        assert not wrong(facts, platform=platform), key
        assert platform is not SHOP or not check_health(facts).refusals, key
        for machine in (machine for machine in facts.machines.values() if machine.phase is Phase.SERVING):
            broken = having(facts, replace(machine, running=False))
            assert f"machines: {machine.name}" in wrong(broken, platform=platform), key
        assert "addresses: lb missing" in wrong(seeing(facts, vip_holders=()), platform=platform), key


@pytest.mark.parametrize("world", ["db", "seaweedfs", "minio"])
def test_an_upgrade_in_place(world: str) -> None:
    platform, facts, tier = WORLDS[world]
    assert_only_faults_are_reported(platform, facts, plan_rolling_upgrade(platform, facts, [tier]))


@pytest.mark.parametrize("world", WORLDS)
def test_a_replacement(world: str) -> None:
    platform, facts, tier = WORLDS[world]
    plan = plan_tiers(platform, facts, {tier: platform.tiers[tier].baseline}, frozenset({f"shop-{tier}-1"}))
    assert_only_faults_are_reported(platform, facts, plan)


@pytest.mark.parametrize(("before", "after"), [(3, 5), (5, 3)])
def test_scaling(before: int, after: int) -> None:
    targets = {"db": after, "web": after}
    record = replace(LEASED, claims=(Claim("gala", targets, AT + 60, "anna"),))
    facts = replace(databases.facts_with_databases(SHOP, before), record=record)
    assert_only_faults_are_reported(SHOP, facts, plan_tiers(SHOP, facts, targets))


AWAY = databases.without(SHOP, SOUND, "shop-db-3", lambda _: serving(SHOP, "db", 3, phase=Phase.DRAINING))


def test_a_member_that_a_run_left_out_is_one_problem() -> None:
    left = replace(AWAY, at=AT + 61)
    (problem,) = wrong(left, platform=SHOP).values()
    assert problem.fact.endswith("a run left shop-db-3 unfinished")
    assert check_health(left).refusals
    assert not is_resolved("machines: tier db", AWAY, platform=SHOP), "a new run is no recovery"


def test_a_lost_writer_and_another_operation_are_not_excused() -> None:
    assert check_health(AWAY).finding.startswith("Planned work")
    assert check_health(AWAY, "restart", "shop-db-2").refusals
    cluster = with_proxy(with_proxy(cluster_in(AWAY), "shop-proxy-1", writer=""), "shop-proxy-2", writer="")
    assert "database: writer" in wrong(seeing(AWAY, cluster=cluster), platform=SHOP)
    assert check_health(seeing(AWAY, cluster=cluster)).refusals


@pytest.mark.parametrize(
    ("facts", "busy", "is_planned"), [(AWAY, (), True), (SOUND, ("backup of shop",), True), (SOUND, (), False)]
)
def test_a_donor_needs_a_joiner_or_a_backup(facts: Facts, busy: tuple[str, ...], is_planned: bool) -> None:
    facts = seeing(facts, cluster=with_member(cluster_in(facts), "shop-db-2", state=DONOR, busy=busy))
    assert bool(wrong(facts, platform=SHOP)) is bool(check_health(facts).refusals) is not is_planned


@pytest.mark.parametrize(("phase", "problems"), [(Phase.DRAINING, []), (Phase.SERVING, ["logs: log server"])])
def test_the_log_server_may_be_down_only_for_its_own_upgrade(phase: Phase, problems: list[str]) -> None:
    platform = with_logs(SHOP)
    facts = having(SOUND, serving(platform, "monitor", 1, phase=phase))
    assert [*wrong(facts, ExtraStatus(logs={"log server": "refused"}), platform)] == problems


@pytest.mark.parametrize(
    ("secrets", "record", "rings"), [("old", LEASED, False), ("old", Record(), True), ("new", LEASED, True)]
)
def test_unreadable_backups_ring_unless_a_run_rotates_the_key(secrets: str, record: Record, rings: bool) -> None:
    store, machines = test_store.PLATFORM, test_store.with_store().machines
    platform = replace(databases.PLATFORM, tiers={**SHOP.tiers, "store": store.tiers["store"]})
    node, had = machines["shop-store-1"], f"roles+{secrets}"
    assert node.stamp
    facts = having(SOUND, replace(node, converged=had, stamp=replace(node.stamp, converged=had)))
    facts = replace(facts, record=record, configurations={**facts.configurations, "store": "roles+new"})
    facts = facts.updated(replace(facts.get(DatabaseFacts), backup=Unknown("Access denied")))
    assert list_awaiting_secrets(facts) == ({node.name} if secrets == "old" else set())
    assert ("backup: storage" in wrong(facts, platform=platform)) == rings


@pytest.mark.parametrize(
    ("work", "ends_in_s", "rings"), [("restore", 60, False), ("restore", -1, True), ("", 60, True)]
)
def test_a_node_that_is_down_rings_unless_a_restore_is_running(work: str, ends_in_s: int, rings: bool) -> None:
    facts = having(SOUND, serving(SHOP, "db", 3, health="the proxies report it down"))
    facts = seeing(facts, cluster=with_member(cluster_in(facts), "shop-db-2", state=DONOR))
    facts = replace(facts, record=Record(Lease("token", "anna", AT + ends_in_s, work=work)))
    assert [*wrong(facts, platform=SHOP)] == ["machines: shop-db-3", "database: shop-db-2 sync"] * rings
    off = having(facts, serving(SHOP, "db", 1, running=False))
    assert "machines: shop-db-1" in wrong(off, platform=SHOP), "a restore stops no VM"
