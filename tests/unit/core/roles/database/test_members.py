"""Plans for the database tier, run to completion in the model: one change at a time, and only when needed."""

import random
from collections import Counter
from dataclasses import replace

import pytest

from tests.support.fact_builders import cluster_in, seeing
from tests.support.sample_clusters import make_member
from tests.support.sample_database_tier import (
    facts_with_databases,
    follow,
    members,
    order,
    platform_with_databases,
    refusals,
    with_writer,
    without,
)
from tests.support.sample_platforms import AT, ROLE
from thems_jobs.core.facts import Facts, Phase, UnmanagedVm
from thems_jobs.core.plan import Action
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.roles.database.facts import Member
from thems_jobs.core.roles.database.members import describe_stop_blocker


@pytest.mark.parametrize("seed", range(10))
def test_the_first_member_bootstraps_and_the_others_join_one_at_a_time(seed: int) -> None:
    platform = platform_with_databases()
    facts = facts_with_databases(platform, count=0, proxies=0)
    targets = {"db": 3, "proxy": 2}
    facts, done = follow(platform, facts, lambda f: plan_tiers(platform, f, targets), random.Random(seed))
    assert members(facts) == {"shop-db-1", "shop-db-2", "shop-db-3"}
    assert [key for key in done if key.startswith(("bootstrap", "join"))] == [
        "bootstrap shop-db-1", "join shop-db-2", "join shop-db-3",
    ]  # fmt: skip
    assert order(done, "serve shop-proxy-1", "add-backend shop-db-1", "serve shop-db-1", "join shop-db-2")
    assert order(done, "serve shop-db-2", "join shop-db-3")


@pytest.mark.parametrize("seed", range(10))
def test_an_event_scales_the_database_and_web_tiers_out_and_in_with_one_plan_each(seed: int) -> None:
    platform, chance = platform_with_databases(), random.Random(seed)
    facts = facts_with_databases(platform)
    up, down = {"db": 5, "web": 4}, {"db": 3, "web": 2}
    facts, done = follow(platform, facts, lambda f: plan_tiers(platform, f, up), chance)
    assert len(members(facts)) == 5
    assert order(done, "serve shop-db-4", "join shop-db-5", "serve shop-db-5", "add-backend shop-web-3")
    facts, done = follow(platform, facts, lambda f: plan_tiers(platform, f, down), chance)
    assert len(members(facts)) == 3
    assert "shop-db-1" in members(facts), "the writer was not the last to go"
    leaves = [key for key in done if key.startswith("leave")]
    assert len(leaves) == 2
    first, second = (key.removeprefix("leave ") for key in leaves)
    assert order(done, f"drain {first}", f"await-drain {first}", f"remove-backend {first}", f"leave {first}",
                 f"await-stop {first}", f"drain {second}", f"leave {second}")  # fmt: skip
    assert max(done.index(key) for key in done if key.startswith("remove-backend shop-web")) < done.index(
        f"drain {first}"
    )


def crowded(facts: Facts) -> set[str]:
    """Return the Proxmox nodes with more than one database node, if another node has none."""
    hosts = Counter(machine.node for machine in facts.list_machines("db"))
    return {node for node, count in hosts.items() if count > 1} if hosts.keys() < facts.nodes.keys() else set()


@pytest.mark.parametrize("nodes", [3, 4, 5])
@pytest.mark.parametrize(("count", "target"), [(5, 3), (7, 3), (7, 5)])
def test_the_writer_stays_and_the_other_members_stay_spread(count: int, target: int, nodes: int) -> None:
    platform = platform_with_databases(tuple(f"pve{n + 1}" for n in range(nodes)))
    for writer in range(1, count + 1):
        facts = with_writer(facts_with_databases(platform, count), f"shop-db-{writer}")
        assert not crowded(facts)
        facts, _ = follow(platform, facts, lambda f: plan_tiers(platform, f, {"db": target}), random.Random(writer))
        assert f"shop-db-{writer}" in members(facts)
        assert not crowded(facts), f"shop-db-{writer} is the writer"


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("name", ["shop-db-1", "shop-db-3", "shop-proxy-1", "shop-proxy-2"])
def test_a_member_or_a_proxy_is_replaced_by_a_new_one_first(name: str, seed: int) -> None:
    platform = platform_with_databases()
    facts, tier = facts_with_databases(platform), "db" if "db" in name else "proxy"
    targets = {tier: platform.tiers[tier].baseline}
    replaced = frozenset({name})
    facts, done = follow(platform, facts, lambda f: plan_tiers(platform, f, targets, replaced), random.Random(seed))
    new = "shop-db-4" if tier == "db" else "shop-proxy-3"
    assert name not in facts.machines
    assert facts.machines[new].phase is Phase.SERVING
    assert order(done, f"serve {new}", f"drain {name}", f"await-destroy {name}")


@pytest.mark.parametrize("seed", range(5))
def test_a_member_whose_database_or_vm_crashed_rejoins(seed: int) -> None:
    platform, chance = platform_with_databases(), random.Random(seed)
    for crashed in (lambda m: replace(m, health="the proxies report it down"),
                    lambda m: replace(m, running=False, ssh_open=False)):  # fmt: skip
        facts = without(platform, facts_with_databases(platform), "shop-db-2", crashed)
        facts, done = follow(platform, facts, lambda f: plan_tiers(platform, f, {"db": 3}), chance)
        assert "shop-db-2" in members(facts)
        assert order(done, "converge shop-db-2", "join shop-db-2", "await-sync shop-db-2", "serve shop-db-2")


def test_a_cluster_with_all_members_down_is_not_bootstrapped_again() -> None:
    platform = platform_with_databases()
    facts = facts_with_databases(platform)
    for number in (1, 2, 3):
        facts = without(platform, facts, f"shop-db-{number}", lambda m: replace(m, health="down"))
    plan = plan_tiers(platform, facts, {"db": 3})
    assert "galera-all-down" in {refusal.reference for refusal in plan.refusals}
    assert not [step for step in plan.steps if step.action is Action.BOOTSTRAP]


def test_the_cluster_s_gates_apply_only_to_plans_that_change_the_cluster() -> None:
    platform = platform_with_databases()
    facts = facts_with_databases(platform)
    cluster = cluster_in(facts)
    assert cluster is not None
    slow = replace(cluster.members["shop-db-3"], receive_queue=50.0)  # type: ignore[type-var]
    facts = seeing(facts, cluster=replace(cluster, members={**cluster.members, "shop-db-3": slow}))
    assert refusals(facts, {"db": 5}) == {"galera-lagging"}
    assert refusals(facts, {"web": 4}) == set()
    assert refusals(facts, {"db": 3}) == set(), "nothing is to be done"
    assert refusals(seeing(facts, cluster=None), {"db": 5}) >= {"database-unreachable"}


def test_a_member_on_an_offline_node_blocks_only_database_plans() -> None:
    """It may still be a member, or have data that no other member has."""
    facts = replace(
        facts_with_databases(platform_with_databases()),
        unreachable_vms=(UnmanagedVm(1303, "shop-db-4", "shop", "offline"),),
    )
    assert "node-offline" in refusals(facts, {"db": 5})
    assert "node-offline" not in refusals(facts, {"web": 4})


def test_two_halves_that_both_claim_to_be_primary_are_left_alone() -> None:
    platform = platform_with_databases()
    facts = facts_with_databases(platform, count=5)
    cluster = cluster_in(facts)
    assert cluster is not None
    halves = {
        name: replace(member, size=3 if number < 3 else 2, view=8 if number < 3 else 9)
        for number, (name, member) in enumerate(cluster.members.items())
        if isinstance(member, Member)
    }
    facts = seeing(facts, cluster=replace(cluster, members=halves))
    assert {"galera-views-differ", "galera-size"} <= refusals(facts, {"db": 3})


@pytest.mark.parametrize("half", [1, 2])
def test_halves_that_differ_in_nothing_but_size_and_index_lose_no_member(half: int) -> None:
    """Both were made primary manually: they have the same UUID, view and last transaction."""
    split = {f"shop-db-{n + 1}": make_member(half, n % half, connections=0) for n in range(2 * half)}
    whole = {f"shop-db-{n + 1}": make_member(2 * half, n, connections=0) for n in range(2 * half)}
    for name in split:
        assert "in one view" in describe_stop_blocker(
            split[name], {other: split[other] for other in split if other != name}
        )
        assert describe_stop_blocker(whole[name], {other: whole[other] for other in whole if other != name}) == ""


def test_the_sample_facts_need_no_steps() -> None:
    platform = platform_with_databases()
    facts = facts_with_databases(platform)
    assert (facts.at, facts.configurations["db"]) == (AT, ROLE)
    plan = plan_tiers(platform, facts, {"db": 3, "proxy": 2, "web": 2, "lb": 2})
    assert not plan.steps
    assert not plan.refusals
