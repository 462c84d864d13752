"""Database plans that start after a crash or a manual change. The simulation found these cases."""

import random
from dataclasses import replace

import pytest

from tests.support.fact_builders import cluster_in, seeing
from tests.support.sample_clusters import PERCONA
from tests.support.sample_database_tier import (
    facts_with_databases,
    follow,
    members,
    platform_with_databases,
    refusals,
    without,
)
from thems_jobs.core.facts import Facts, Phase, Unknown, parse_machine_number
from thems_jobs.core.machines.lifecycle import ATTEMPTS
from thems_jobs.core.plan import find_ready_steps
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.roles.database.facts import Backend, Member, MemberState, Proxy
from thems_jobs.core.roles.database.galera import DONOR, JOINED
from thems_jobs.core.roles.database.members import NIL_UUID, build_cluster
from thems_jobs.core.roles.database.predict import _in_one_view, _synced


def with_proxies(facts: Facts, first: Proxy, second: Proxy) -> Facts:
    return seeing(facts, cluster=replace(cluster_in(facts), proxies={"shop-proxy-1": first, "shop-proxy-2": second}))


def proxies_of(facts: Facts) -> tuple[Proxy, Proxy]:
    first, second = cluster_in(facts).proxies.values()
    assert isinstance(first, Proxy)
    assert isinstance(second, Proxy)
    return first, second


def with_joining(facts: Facts, like: str, name: str, number: int) -> Facts:
    """Return the facts with another database node that is receiving an SST."""
    machine = facts.machines[like]
    assert machine.stamp is not None
    stamp = replace(machine.stamp, machine=name, vmid=1299 + number, phase=Phase.BUILDING)
    joining = replace(
        machine, name=name, vmid=1299 + number, stamp=stamp, address=f"10.77.3.{10 + number}", joining=True
    )
    return replace(facts, machines={**facts.machines, name: joining})


def test_a_dead_surplus_member_is_removed() -> None:
    platform = platform_with_databases()
    facts = facts_with_databases(platform, count=5)
    facts = without(platform, facts, "shop-db-2", lambda m: replace(m, running=False, ssh_open=False))
    facts, _ = follow(platform, facts, lambda f: plan_tiers(platform, f, {"db": 3}), random.Random(1))
    assert len(members(facts)) == 3
    assert "shop-db-2" not in facts.machines


def test_an_unreachable_member_that_is_running_is_not_removed() -> None:
    facts = facts_with_databases(platform_with_databases(), count=5)
    silent = {**cluster_in(facts).members, "shop-db-5": Unknown("timed out")}
    facts = seeing(facts, cluster=replace(cluster_in(facts), members=silent))
    assert "database-unreachable" in refusals(facts, {"db": 3})


def test_a_donor_that_the_proxies_report_down_blocks_nothing_while_another_member_joins() -> None:
    platform = platform_with_databases()
    facts = facts_with_databases(platform)
    cluster = cluster_in(facts)
    assert cluster is not None
    giving = cluster.members["shop-db-3"]
    assert isinstance(giving, Member)
    first, second = (
        replace(proxy, backends={**proxy.backends, "shop-db-3": Backend("10.77.3.13", "down", 0)})
        for proxy in proxies_of(facts)
    )
    facts = with_proxies(facts, first, second)
    gives = {**cluster.members, "shop-db-3": replace(giving, state=DONOR, busy=("state transfer",))}
    facts = seeing(facts, cluster=replace(cluster_in(facts), members=gives))
    assert "proxies-disagree" in refusals(facts, {"db": 5})
    facts = with_joining(facts, "shop-db-3", "shop-db-4", 4)
    assert refusals(facts, {"db": 5}) == set()


def test_a_writer_that_was_drained_on_one_proxy_only_is_drained_on_all() -> None:
    platform = platform_with_databases()
    first, second = proxies_of(facts_with_databases(platform))
    drained = {**first.backends, "shop-db-1": Backend("10.77.3.11", "drained", 0)}
    facts = with_proxies(facts_with_databases(platform), replace(first, writer="shop-db-2", backends=drained), second)
    plan = plan_tiers(platform, facts, {"db": 3}, frozenset({"shop-db-1"}))
    assert not plan.refusals
    assert "drain shop-db-1" in {step.key for step in plan.steps}


def test_proxies_with_different_backend_orders_adopt_that_of_the_vip_holder() -> None:
    platform = platform_with_databases()
    first, second = proxies_of(facts_with_databases(platform))
    facts = with_proxies(facts_with_databases(platform), replace(first, writer="shop-db-3"), second)
    plan = plan_tiers(platform, facts, {"db": 3})
    assert [step.key for step in plan.steps] == ["undrain shop-db-3"]  # the first proxy holds the VIP
    facts, _ = follow(platform, facts, lambda f: replace(plan_tiers(platform, f, {"db": 3}), refusals=()),
                      random.Random(1))  # fmt: skip
    assert {proxy.writer for proxy in proxies_of(facts)} == {"shop-db-3"}
    down = {**second.backends, "shop-db-3": Backend("10.77.3.13", "down", 0)}
    facts = with_proxies(facts, replace(first, writer="shop-db-3"), replace(second, backends=down))
    assert not plan_tiers(platform, facts, {"db": 3}).steps, "their checks differ, not their orders"


def by_hand(facts: Facts, name: str, status: str) -> Facts:
    """Return the facts with this status for a backend of the first proxy. "" removes the backend."""
    first, second = proxies_of(facts)
    backends = {key: backend for key, backend in first.backends.items() if key != name}
    if status:
        backends[name] = Backend(f"10.77.3.{10 + parse_machine_number(name)}", status, 0)
    return with_proxies(facts, replace(first, writer=next(iter(backends)), backends=backends), second)


@pytest.mark.parametrize("status", ["drained", ""])
def test_a_plan_for_only_the_proxies_undrains_members(status: str) -> None:
    platform = platform_with_databases()
    facts = by_hand(facts_with_databases(platform), "shop-db-2", status)
    replaced = frozenset({"shop-proxy-2"})
    plan = plan_tiers(platform, facts, {"proxy": 2}, replaced)
    assert {refusal.reference for refusal in plan.refusals} == {"proxies-disagree"}
    assert "undrain shop-db-2" in {step.key for step in find_ready_steps(plan, frozenset())}
    assert ("restore", "shop-db-2") in {(change.kind, change.machine) for change in plan.changes}
    _, done = follow(platform, facts, lambda f: replace(plan_tiers(platform, f, {"proxy": 2}, replaced), refusals=()),
                     random.Random(1))  # fmt: skip
    assert "await-destroy shop-proxy-2" in done
    assert not [step for step in plan_tiers(platform, facts, {"web": 3}).steps if step.target == "shop-db-2"]


def test_a_plan_for_only_the_proxies_aligns_the_backend_order_and_skips_leaving_members() -> None:
    platform = platform_with_databases()
    facts = facts_with_databases(platform)
    first, second = proxies_of(facts)
    plan = plan_tiers(platform, with_proxies(facts, replace(first, writer="shop-db-3"), second), {"proxy": 2})
    assert [step.key for step in plan.steps] == ["undrain shop-db-3"]
    leaving = facts.machines["shop-db-2"]
    assert leaving.stamp is not None
    leaving = replace(leaving, stamp=replace(leaving.stamp, phase=Phase.DRAINING))
    facts = replace(facts, machines={**facts.machines, "shop-db-2": leaving})
    assert not plan_tiers(platform, by_hand(facts, "shop-db-2", "drained"), {"proxy": 2}).steps
    silent = dict.fromkeys(cluster_in(facts).proxies, Unknown("timed out"))
    facts = seeing(facts, cluster=replace(cluster_in(facts), proxies=silent))
    steps = plan_tiers(platform, facts, {"proxy": 2}).steps
    assert "undrain" not in {step.action for step in steps}, "the backend lists are unknown"


def test_a_backend_without_a_vm_is_removed() -> None:
    platform = platform_with_databases()
    facts = by_hand(facts_with_databases(platform), "shop-db-9", "down")
    assert [step.key for step in plan_tiers(platform, facts, {"db": 3}).steps] == ["remove-backend shop-db-9"]
    facts, _ = follow(platform, facts, lambda f: plan_tiers(platform, f, {"db": 3}), random.Random(1))
    assert all("shop-db-9" not in proxy.backends for proxy in proxies_of(facts))
    first, second = proxies_of(by_hand(facts, "shop-db-9", "up"))
    strange = with_proxies(facts, replace(first, writer="shop-db-9"), second)
    assert refusals(strange, {"db": 3}) == {"proxies-disagree"}, "an operator must check where the writes go"


def arrived(facts: Facts) -> Facts:
    """Return the facts with a fourth member that is synced and in the backend lists, but not serving yet."""
    facts = with_joining(facts, "shop-db-3", "shop-db-4", 4)
    machine = facts.machines["shop-db-4"].updated(joining=False, warm=True)
    facts = replace(facts, machines={**facts.machines, machine.name: machine})
    cluster = cluster_in(facts)
    assert cluster is not None
    answers = _in_one_view({**cluster.members, machine.name: _synced(3)})
    listed = Backend(machine.address, "up", 0)
    first, second = (replace(proxy, backends={**proxy.backends, machine.name: listed}) for proxy in proxies_of(facts))
    fronts = {"shop-proxy-1": first, "shop-proxy-2": second}
    return seeing(facts, cluster=build_cluster(platform_with_databases(), facts, answers, fronts))


def test_a_member_that_was_drained_manually_before_serving_is_added_again() -> None:
    """Otherwise the run would wait in vain for the proxies to report it up."""
    platform = platform_with_databases()
    facts = arrived(facts_with_databases(platform, count=3))
    assert [step.key for step in plan_tiers(platform, facts, {"db": 5}).steps if step.target == "shop-db-4"] == [
        "serve shop-db-4"
    ]
    facts = by_hand(facts, "shop-db-4", "drained")
    plan = plan_tiers(platform, facts, {"db": 5})
    assert [step.key for step in plan.steps if step.target == "shop-db-4"] == [
        "add-backend shop-db-4", "await-healthy shop-db-4", "serve shop-db-4",
    ]  # fmt: skip
    facts, _ = follow(platform, facts, lambda f: plan_tiers(platform, f, {"db": 5}), random.Random(1))
    assert len(members(facts)) == 5


@pytest.mark.parametrize("replaced", [frozenset[str](), frozenset({"shop-db-1"})])
def test_a_member_that_was_made_the_writer_manually_before_serving_can_still_serve(replaced: frozenset[str]) -> None:
    platform = platform_with_databases()
    facts = arrived(facts_with_databases(platform))
    first, second = proxies_of(facts)
    facts = with_proxies(facts, first, replace(second, writer="shop-db-4"))
    target = {"db": 3 if replaced else 5}
    plan = plan_tiers(platform, facts, target, replaced)
    assert not plan.refusals
    assert "serve shop-db-4" in {step.key for step in find_ready_steps(plan, frozenset())}


@pytest.mark.parametrize("seed", range(5))
def test_a_synced_surplus_member_stays_until_the_others_are_back(seed: int) -> None:
    """A cluster with two of its three members must not lose another one."""
    platform = platform_with_databases()
    facts = arrived(facts_with_databases(platform))
    facts = without(platform, facts, "shop-db-2", lambda m: replace(m, running=False, ssh_open=False))
    assert members(facts) == {"shop-db-1", "shop-db-3", "shop-db-4"}
    lost = facts.machines["shop-db-2"].updated(power="start failed", power_attempt=ATTEMPTS)
    given_up = replace(facts, machines={**facts.machines, "shop-db-2": lost})
    assert not [step for step in plan_tiers(platform, given_up, {"db": 3}).steps if step.target == "shop-db-4"]
    facts, done = follow(platform, facts, lambda f: plan_tiers(platform, f, {"db": 3}), random.Random(seed))
    assert members(facts) == {"shop-db-1", "shop-db-2", "shop-db-3"}
    assert done.index("serve shop-db-2") < done.index("drain shop-db-4") < done.index("leave shop-db-4")


def test_an_unreachable_member_that_reports_itself_joined_is_not_joined_again() -> None:
    platform = platform_with_databases()
    facts = facts_with_databases(platform)
    silent = {**cluster_in(facts).members, "shop-db-2": Unknown("timed out")}
    facts = seeing(facts, cluster=replace(cluster_in(facts), members=silent))
    runs = {"shop-db-2": MemberState(True, "11111111-2222-3333-4444-555555555555", 7, "member")}
    assert not plan_tiers(platform, seeing(facts, member_states=runs), {"db": 3}).steps
    runs = {"shop-db-2": MemberState(True, "11111111-2222-3333-4444-555555555555", 7, "none")}
    keys = {step.key for step in plan_tiers(platform, seeing(facts, member_states=runs), {"db": 3}).steps}
    assert "await-sync shop-db-2" in keys


def test_the_only_member_may_be_the_donor_for_the_second() -> None:
    """While a cluster is being built, the proxies send nothing to the donor, and there is no other member."""
    platform = platform_with_databases()
    facts = facts_with_databases(platform, count=1)
    cluster = cluster_in(facts)
    assert cluster is not None
    giving = cluster.members["shop-db-1"]
    assert isinstance(giving, Member)
    down, sees_it_up = ({"shop-db-1": Backend("10.77.3.11", status, 0)} for status in ("down", "up"))
    first, second = (replace(proxy, writer="", backends=down) for proxy in proxies_of(facts))
    facts = with_proxies(facts, first, second)
    gives = {"shop-db-1": replace(giving, state=DONOR, busy=("state transfer",))}
    facts = seeing(facts, cluster=replace(cluster_in(facts), members=gives))
    assert "proxies-disagree" in refusals(facts, {"db": 3})
    assert refusals(with_joining(facts, "shop-db-1", "shop-db-2", 2), {"db": 3}) == set()
    facts = with_proxies(facts, replace(first, writer="shop-db-1", backends=sees_it_up), second)
    assert refusals(with_joining(facts, "shop-db-1", "shop-db-2", 2), {"db": 3}) == set(), "one proxy saw the SST end"
    facts = with_proxies(facts, replace(first, writer="shop-db-9"), second)
    assert refusals(with_joining(facts, "shop-db-1", "shop-db-2", 2), {"db": 3}) == {"proxies-disagree"}


UUID, OTHER = "11111111-2222-3333-4444-555555555555", "99999999-2222-3333-4444-555555555555"


def one_left(stands: MemberState | Unknown, phase: Phase = Phase.SERVING) -> Facts:
    """Return facts in which only the first member is left, at transaction 1. The others are in state `stands`."""
    platform = platform_with_databases()
    facts = facts_with_databases(platform)
    for name in ("shop-db-2", "shop-db-3"):
        stamp = facts.machines[name].stamp
        assert stamp is not None
        changed = replace(stamp, phase=phase)
        facts = without(platform, facts, name, lambda m, s=changed: replace(m, stamp=s, health="down"))  # type: ignore[misc]
    return seeing(facts, member_states={"shop-db-2": stands, "shop-db-3": stands})


@pytest.mark.parametrize(
    ("stands", "phase", "found"),
    [
        (MemberState(False, UUID, 0, "none"), Phase.SERVING, set()),  # of an older view of the same cluster
        (MemberState(False, UUID, 1, "none"), Phase.SERVING, set()),
        (MemberState(False, UUID, -1, "none"), Phase.SERVING, set()),  # killed during an SST
        (MemberState(False, NIL_UUID, -1, "none"), Phase.SERVING, set()),  # its VM was rebuilt
        (MemberState(True, OTHER, 900, "none"), Phase.SERVING, set()),  # its data is changing right now
        (Unknown("exited with 127: there is no such program"), Phase.SERVING, set()),
        (
            MemberState(False, OTHER, 0, "none"),
            Phase.BUILDING,
            set(),
        ),  # a cluster that was bootstrapped but never served
        (MemberState(False, OTHER, 0, "none"), Phase.SERVING, {"recovery-uuids-differ"}),
        (MemberState(False, OTHER, 900, "none"), Phase.SERVING, {"recovery-uuids-differ"}),
        (MemberState(False, UUID, 2, "none"), Phase.SERVING, {"recovery-newer-data"}),
        (MemberState(False, UUID, 900, "none"), Phase.BUILDING, {"recovery-newer-data"}),
    ],
)
def test_no_member_joins_if_it_has_data_that_the_cluster_lacks(
    stands: MemberState | Unknown, phase: Phase, found: set[str]
) -> None:
    facts = one_left(stands, phase)
    plan = plan_tiers(platform_with_databases(), facts, {"db": 3})
    assert "join shop-db-2" in {step.key for step in plan.steps}, "the steps are still shown"
    assert {refusal.reference for refusal in plan.refusals} == found


def while_one_joins(writers: tuple[str, str], giving: str = "", **seen: str) -> Facts:
    """Return facts while a fourth member joins, with the proxies' writers, the donor and the backend statuses."""
    facts = facts_with_databases(platform_with_databases())
    fronts = tuple(
        replace(proxy, writer=writer, backends={
            name: replace(backend, status=seen.get(name.replace("-", "_"), "up"))
            for name, backend in proxy.backends.items() if seen.get(name.replace("-", "_")) != "gone"
        })
        for proxy, writer in zip(proxies_of(facts), writers, strict=True)
    )  # fmt: skip
    facts = with_proxies(facts, fronts[0], fronts[1])
    answers = {
        name: replace(member, state=DONOR) if isinstance(member, Member) and name == giving else member
        for name, member in cluster_in(facts).members.items()
    }
    return with_joining(seeing(facts, cluster=replace(cluster_in(facts), members=answers)), "shop-db-3", "shop-db-4", 4)


ALIKE = ("shop-db-1", "shop-db-1")


@pytest.mark.parametrize(
    ("facts", "closed"),
    [
        (while_one_joins(ALIKE), False),
        (while_one_joins(ALIKE, "shop-db-3", shop_db_3="down"), False),
        (while_one_joins(ALIKE, "shop-db-3"), False),  # the proxies notice with a delay that it is a donor
        (while_one_joins(ALIKE, shop_db_3="down"), False),  # ... and that it has finished
        (while_one_joins(("shop-db-2", "shop-db-2"), "shop-db-1", shop_db_1="down"), False),
        (while_one_joins(("shop-db-1", "shop-db-2"), "shop-db-3", shop_db_3="down"), True),
        (while_one_joins(("shop-db-1", "shop-db-2"), "shop-db-1"), True),
        (while_one_joins(("", ""), "shop-db-3", shop_db_3="down"), True),
        (while_one_joins(("shop-db-1", ""), "shop-db-3", shop_db_3="down"), True),
        (while_one_joins(ALIKE, "shop-db-3", shop_db_3="down", shop_db_2="down"), True),
        (while_one_joins(ALIKE, "shop-db-3", shop_db_3="drained"), True),
        (while_one_joins(ALIKE, "shop-db-3", shop_db_3="gone"), True),
    ],
)
def test_while_one_joins_the_proxies_still_send_all_writes_to_one(facts: Facts, closed: bool) -> None:
    assert refusals(facts, {"db": 5}) == ({"proxies-disagree"} if closed else set())


def behind_proxysql(phase: Phase, status: str, maintenance: str, dead: bool = False) -> set[str]:
    """Return the fifth member's steps and all refusals when scaling from five to three behind ProxySQL."""
    platform = platform_with_databases()
    assert platform.database is not None
    database = replace(platform.database, cluster=replace(PERCONA, proxy="proxysql"))
    platform = replace(platform, database=database)
    facts = facts_with_databases(platform, count=5)
    machine, cluster = facts.machines["shop-db-5"], cluster_in(facts)
    assert machine.stamp is not None
    assert cluster is not None
    answer = cluster.members["shop-db-5"]
    assert isinstance(answer, Member)
    answer = replace(answer, switches={**answer.switches, "pxc_maint_mode": maintenance})
    gone = {"running": not dead, "ssh_open": not dead}
    machines = {**facts.machines, "shop-db-5": replace(machine, stamp=replace(machine.stamp, phase=phase), **gone)}
    answers = {**cluster.members, "shop-db-5": Unknown("timed out") if dead else answer}
    first, second = proxies_of(facts)
    seen = {**first.backends, "shop-db-5": Backend("10.77.3.15", status, 0)}
    fronts = {"shop-proxy-1": replace(first, backends=seen), "shop-proxy-2": replace(second, backends=seen)}
    facts = replace(facts, machines=machines, quiet_since={"shop-db-5": facts.at - 60})
    facts = seeing(facts, cluster=build_cluster(platform, facts, answers, fronts))
    plan = plan_tiers(platform, facts, {"db": 3})
    return {step.key for step in plan.steps if step.target == "shop-db-5"} | {r.reference for r in plan.refusals}


def test_behind_proxysql_a_leaving_member_is_drained_once_it_is_down_in_maintenance_mode() -> None:
    drained = behind_proxysql(Phase.DRAINING, "down", "MAINTENANCE")
    assert "drain shop-db-5" not in drained
    assert {"remove-backend shop-db-5", "leave shop-db-5"} <= drained


def test_a_leaving_member_that_is_not_out_of_rotation_yet_is_not_drained() -> None:
    """A run died between stamping it and setting maintenance mode, or the proxies have not noticed yet."""
    assert "drain shop-db-5" in behind_proxysql(Phase.DRAINING, "up", "DISABLED")
    assert "drain shop-db-5" in behind_proxysql(Phase.DRAINING, "up", "MAINTENANCE")
    assert "drain shop-db-5" in behind_proxysql(Phase.DRAINING, "down", "DISABLED")


def test_a_leaving_member_that_died_need_not_be_drained() -> None:
    steps = behind_proxysql(Phase.DRAINING, "down", "DISABLED", dead=True)
    assert "drain shop-db-5" not in steps
    assert "remove-backend shop-db-5" in steps


def test_a_serving_member_in_maintenance_mode_is_refused() -> None:
    assert "galera-maintenance" in behind_proxysql(Phase.SERVING, "down", "MAINTENANCE")


@pytest.mark.parametrize("count", [0, 3])
def test_without_a_proxy_a_database_tier_is_refused_or_gets_its_proxies_first(count: int) -> None:
    """Members serve through the proxies. Without one, the run would halt midway with unreachable members."""
    platform = platform_with_databases()
    facts = facts_with_databases(platform, count=count, proxies=0)
    assert refusals(facts, {"db": 5}) == {"proxy-unreachable"}
    plan = plan_tiers(platform, facts, {"db": 5, "proxy": 2})
    assert plan.refusals == ()
    ready = {"serve shop-proxy-1", "serve shop-proxy-2"}
    assert all(ready <= step.after for step in plan.steps if step.key.startswith("serve shop-db"))


def test_behind_proxysql_backend_lists_with_different_writers_are_aligned() -> None:
    platform = platform_with_databases()
    assert platform.database is not None
    platform = replace(platform, database=replace(platform.database, cluster=replace(PERCONA, proxy="proxysql")))
    facts = facts_with_databases(platform)
    first, second = proxies_of(facts)
    facts = with_proxies(facts, replace(first, writer="shop-db-3"), second)
    for targets in ({"db": 3}, {"proxy": 2}):
        plan = plan_tiers(platform, facts, targets)
        assert [step.key for step in plan.steps] == ["undrain shop-db-3"], "the VIP holder decides"
        assert plan.refusals == ()


def test_a_misconfigured_proxy_is_repaired_and_blocks_nothing_else() -> None:
    platform = platform_with_databases()
    facts = facts_with_databases(platform)
    first, second = proxies_of(facts)
    facts = with_proxies(facts, first, replace(second, wrong="a restart would change its backend list"))
    assert refusals(facts, {"db": 5}) == set()
    unhealthy = replace(facts.machines["shop-proxy-2"], health="a restart would change its backend list")
    facts = replace(facts, machines={**facts.machines, unhealthy.name: unhealthy})
    plan = plan_tiers(platform, facts, {"proxy": 2})
    assert [step.key for step in plan.steps] == [f"{do} shop-proxy-2" for do in ("converge", "check", "serve")]
    assert plan.refusals == ()


@pytest.mark.parametrize(("ready", "brought_back"), [(True, False), (False, True)])
def test_a_donor_that_catches_up_is_waited_for_and_not_repaired(ready: bool, brought_back: bool) -> None:
    """Seen on MariaDB 11.8.9: both a donor and a new member pass through Joined, but only the donor is ready then."""
    facts = while_one_joins(ALIKE, shop_db_3="down")
    cluster = cluster_in(facts)
    third = cluster.members["shop-db-3"]
    assert isinstance(third, Member)
    answers = {**cluster.members, "shop-db-3": replace(third, state=JOINED, ready=ready)}
    plan = plan_tiers(platform_with_databases(), seeing(facts, cluster=replace(cluster, members=answers)), {"db": 5})
    assert ("shop-db-3" in {step.target for step in plan.steps}) is brought_back
    assert brought_back or {refusal.reference for refusal in plan.refusals} == {"galera-not-synced"}
