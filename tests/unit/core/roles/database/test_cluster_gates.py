"""Which problems of the Galera cluster a plan's own steps excuse, and which they do not."""

from dataclasses import replace
from typing import Any

import pytest

from tests.support.fact_builders import cluster_in, seeing, with_machine
from tests.support.sample_clusters import with_member, with_proxy
from tests.support.sample_database_tier import PLATFORM, crashed, facts_with_databases, stopped, with_writer, without
from thems_jobs.core.facts import Facts, Phase, Unknown, UnmanagedVm
from thems_jobs.core.machines.gates import check_gates
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.roles.database.cluster_gates import check_cluster_gates, list_cluster_conditions
from thems_jobs.core.roles.database.members import NIL_UUID, build_cluster
from thems_jobs.core.roles.registry import compute_tier_usages

OTHER = "99999999-2222-3333-4444-555555555555"
HEALTHY = facts_with_databases(PLATFORM)
CLUSTER = cluster_in(HEALTHY)
LAGGING = seeing(HEALTHY, cluster=with_member(CLUSTER, "shop-db-2", receive_queue=50.0))
ONE_DOWN = without(PLATFORM, HEALTHY, "shop-db-3", lambda machine: machine)
ONE_OFF = with_machine(ONE_DOWN, "shop-db-3", running=False)
FOREIGN = seeing(ONE_DOWN, member_states={"shop-db-3": stopped(5, OTHER)})
PROXY_DOWN = seeing(HEALTHY, cluster=replace(CLUSTER, proxies={**CLUSTER.proxies, "shop-proxy-2": Unknown("no route")}))
TWO_WRITERS = seeing(HEALTHY, cluster=with_proxy(CLUSTER, "shop-proxy-2", writer="shop-db-2"))
EMPTY = facts_with_databases(PLATFORM, count=0, proxies=0)


def list_references(facts: Facts, *keys: str, **targets: int) -> set[str]:
    steps = [Step(Action(action), target) for action, target in map(str.split, keys)]
    conditions = list_cluster_conditions(PLATFORM, facts, steps, targets)
    return {refusal.reference for refusal in check_cluster_gates(PLATFORM, facts, steps, conditions)}


@pytest.mark.parametrize(
    ("facts", "refused", "accepted", "reference"),
    [
        (PROXY_DOWN, "clone shop-db-4", "destroy shop-proxy-2", "proxy-unreachable"),
        (PROXY_DOWN, "remove-backend shop-proxy-2", "destroy shop-proxy-2", "proxy-unreachable"),
        (EMPTY, "serve shop-db-1", "clone shop-db-1", "proxy-unreachable"),
        (ONE_OFF, "start shop-db-3", "await-destroy shop-db-3", "database-unreachable"),
        (TWO_WRITERS, "serve shop-db-2", "drain shop-db-2", "proxies-disagree"),
        (FOREIGN, "join shop-db-3", "destroy shop-db-3", "recovery-uuids-differ"),
    ],
)
def test_a_gate_depends_on_the_step(facts: Facts, refused: str, accepted: str, reference: str) -> None:
    assert reference in list_references(facts, refused)
    assert reference not in list_references(facts, accepted)


@pytest.mark.parametrize("facts", [LAGGING, crashed(stopped(9)), seeing(HEALTHY, cluster=None)])
def test_the_cluster_blocks_only_plans_that_change_it(facts: Facts) -> None:
    assert list_references(facts, "clone shop-db-4")
    assert not list_references(facts)


def test_only_a_proxy_that_will_serve_counts_for_new_members() -> None:
    assert list_references(EMPTY, "serve shop-db-1", "destroy shop-proxy-1") == {"proxy-unreachable"}
    assert not list_references(EMPTY, "serve shop-db-1", "serve shop-proxy-1")


def test_the_cluster_must_end_with_an_odd_size() -> None:
    assert list_references(HEALTHY, "clone shop-db-4", db=4) == {"galera-majority"}
    assert not list_references(ONE_DOWN, "join shop-db-3"), "without a target, the baseline counts"


def test_lag_is_tolerated_only_during_a_state_transfer() -> None:
    down = without(PLATFORM, LAGGING, "shop-db-3", lambda machine: machine)
    joining, synced = (with_machine(facts, "shop-db-3", joining=True) for facts in (down, LAGGING))
    assert list_references(down, "join shop-db-3") == {"galera-lagging"}
    assert list_references(joining, "await-sync shop-db-3") == set()
    assert list_references(synced, "serve shop-db-3") == {"galera-lagging"}


def test_an_unreachable_member_is_refused_during_a_state_transfer_too() -> None:
    facts = without(PLATFORM, ONE_DOWN, "shop-db-2", lambda machine: replace(machine, joining=True))
    assert "database-unreachable" in list_references(facts, "await-sync shop-db-2")


@pytest.mark.parametrize(("state", "action", "refused"), [(4, "serve", False), (1, "serve", True), (4, "stop", True)])
def test_a_new_node_may_be_the_writer_only_if_it_is_synced_and_will_serve(
    state: int, action: str, refused: bool
) -> None:
    facts = with_writer(with_machine(HEALTHY, "shop-db-3", phase=Phase.BUILDING), "shop-db-3")
    seen = with_member(cluster_in(facts), "shop-db-3", state=state)
    facts = seeing(facts, cluster=build_cluster(PLATFORM, facts, seen.members, seen.proxies))
    assert list_references(facts, f"{action} shop-db-3") == ({"proxies-disagree"} if refused else set())


def test_a_joining_nodes_data_is_compared_only_with_the_primary_component() -> None:
    split = with_member(cluster_in(FOREIGN), "shop-db-2", status="non-Primary", uuid=OTHER, seqno=9)
    assert "recovery-uuids-differ" in list_references(seeing(FOREIGN, cluster=split), "join shop-db-3")
    assert list_references(crashed(stopped(9)), "join shop-db-1") == {"galera-all-down"}


def test_upgrading_a_proxy_is_not_a_members_outage() -> None:
    assert not list_references(ONE_DOWN, "join shop-db-3", "upgrade shop-proxy-2")


@pytest.mark.parametrize("missing", [{"uuid": None}, {"seqno": None}])
@pytest.mark.parametrize(("silent", "refused"), [(1, {"recovery-newer-data"}), (2, set())])
def test_a_joining_node_is_compared_with_the_members_that_report_a_position(
    missing: dict[str, Any], silent: int, refused: set[str]
) -> None:
    cluster = cluster_in(ONE_DOWN)
    for name in ("shop-db-1", "shop-db-2")[:silent]:
        cluster = with_member(cluster, name, **missing)
    facts = seeing(ONE_DOWN, cluster=cluster, member_states={"shop-db-3": stopped(10**9)})
    assert {one for one in list_references(facts, "join shop-db-3") if one.startswith("recovery-")} == refused


def test_an_empty_node_hides_no_later_one_that_would_lose_data() -> None:
    facts = seeing(FOREIGN, member_states={"shop-db-4": stopped(-1, NIL_UUID), "shop-db-3": stopped(5, OTHER)})
    assert "recovery-uuids-differ" in list_references(facts, "join shop-db-4", "join shop-db-3")


def test_a_state_transfer_ends_no_other_exception() -> None:
    facts = without(PLATFORM, HEALTHY, "shop-db-3", lambda machine: replace(machine, joining=True))
    facts = seeing(facts, cluster=with_proxy(cluster_in(facts), "shop-proxy-2", writer="shop-db-2"))
    assert "proxies-disagree" in list_references(facts, "await-sync shop-db-3")
    assert "proxies-disagree" not in list_references(facts, "await-sync shop-db-3", "drain shop-db-2")


@pytest.mark.parametrize(("target", "references"), [("shop-db-1", ["node-offline"]), ("shop-web-1", [])])
def test_a_member_on_an_offline_node_blocks_only_the_database(target: str, references: list[str]) -> None:
    facts = replace(HEALTHY, unreachable_vms=(UnmanagedVm(1303, "shop-db-4", "shop", "node pve3 is offline"),))
    found = check_gates(PLATFORM, facts, compute_tier_usages(PLATFORM, facts), [Step(Action.CONVERGE, target)], ())
    assert [one.reference for one in found] == references
