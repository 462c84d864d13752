"""What `status` and the plans say about read/write splitting."""

from dataclasses import replace

import pytest

from tests.support.fact_builders import cluster_in, seeing
from tests.support.sample_database_tier import BARE, facts_with_databases
from thems_jobs.core.facts import Facts
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.roles.database import reads
from thems_jobs.core.roles.database.facts import Member
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.shop import Administrator, ShopConfig
from thems_jobs.jobs import provision, scale
from thems_jobs.ops.roles.web import build_variables
from thems_jobs.output.status import build_status_json

SHOP = ShopConfig("http://shop", "site.yaml", "key", Administrator("anna", "a@example.com", "p"), "releases")


def make_shop(splitting: bool = True, max_connections: int = 1000) -> Platform:
    assert BARE.database
    assert BARE.database.cluster
    cluster = replace(BARE.database.cluster, read_write_splitting=splitting)
    tiers = {**BARE.tiers, "web": replace(BARE.tiers["web"], php_workers=10, memory_mib=1024)}
    database = replace(BARE.database, cluster=cluster, max_connections=max_connections)
    return replace(BARE, shop=SHOP, tiers=tiers, database=database)


def reading(*selects_s: float | None) -> Facts:
    facts = facts_with_databases(BARE)
    cluster = cluster_in(facts)
    rates = zip(cluster.members.items(), selects_s, strict=True)
    members = {name: replace(one, selects_s=rate) for (name, one), rate in rates if isinstance(one, Member)}
    return seeing(facts, cluster=replace(cluster, members=members))


@pytest.mark.parametrize(
    ("selects_s", "line"),
    [
        ((4, 306, 106), "database reads, 400 a second: shop-db-1 (writer) 0 %, shop-db-2 75 %, shop-db-3 25 %"),
        ((106, None, 2), "database reads, 100 a second: shop-db-1 (writer) 100 %, shop-db-3 0 %"),
        ((5, 2, 14), "database reads: too few to show each node's share"),
        ((None, None, None), ""),
    ],
)
def test_monitoring_queries_do_not_count_as_reads(selects_s: tuple[float | None, ...], line: str) -> None:
    assert reads.describe_reads(reading(*selects_s)) == line


def test_status_has_no_share_for_an_idle_shop_but_tells_why_a_node_takes_no_reads() -> None:
    facts = seeing(reading(2, 2, None), read_problems={"shop-db-3": "a backup is running"})
    shown = build_status_json(BARE, facts, provision.plan(BARE, provision.Parameters(), facts), {})["database_reads"]
    assert shown["shop-db-2"] == {"per_second": 0, "share": None, "problem": None}
    assert shown["shop-db-3"] == {"per_second": None, "share": None, "problem": "a backup is running"}


@pytest.mark.parametrize(
    ("splitting", "tiers", "notes"),
    [
        (True, {"db": 5}, ["Reads spread over 5 database nodes instead of 3. Checkouts still have one writer"]),
        (False, {"db": 5}, ["More database nodes add redundancy but no capacity: read_write_splitting is off"]),
        (True, {"db": 3, "web": 3}, []),
    ],
)
def test_the_plan_says_what_database_nodes_buy(splitting: bool, tiers: dict[str, int], notes: list[str]) -> None:
    platform = make_shop(splitting)
    facts = facts_with_databases(platform)
    plan = scale.plan(platform, scale.Parameters(tiers, facts.at + 3600, "gala"), facts)
    assert [note for note in plan.notes if "database" in note] == notes


@pytest.mark.parametrize(("splitting", "limit", "warned"), [(True, 79, True), (True, 80, False), (False, 60, False)])
def test_connections_for_reads_cause_a_warning_but_no_refusal(splitting: bool, limit: int, warned: bool) -> None:
    """Four web servers have 40 workers. With two nodes, the writer may get 20 of their read connections."""
    platform = make_shop(splitting, limit)
    plan = plan_tiers(platform, facts_with_databases(platform), {"web": 4})
    assert not plan.refusals
    assert any(warning.endswith(f"from {limit} to 80") for warning in plan.warnings) is warned


def test_web_servers_know_every_possible_node_unless_splitting_is_off() -> None:
    on, off = (build_variables(make_shop(splitting), "web") for splitting in (True, False))
    assert len(on["web_readers"]["addresses"]) == 19
    assert on["web_site"]["database"].keys() - off["web_site"]["database"].keys() == {"readers"}
    assert "web_readers" not in off
