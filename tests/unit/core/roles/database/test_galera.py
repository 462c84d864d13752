"""Each failing Galera condition gives exactly its own refusal, and so does a missing fact."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.sample_clusters import (
    MIB,
    PERCONA,
    PROXIES,
    SETTINGS,
    UUID,
    make_cluster,
    make_member,
    make_proxy,
    names,
    with_backend,
    with_member,
    with_proxy,
    with_switch,
)
from thems_jobs.core.facts import Unknown
from thems_jobs.core.roles.database.facts import Backend, Cluster
from thems_jobs.core.roles.database.galera import (
    CONDITIONS,
    PlannedOperation,
    collect_refusals,
    compute_majority,
    evaluate_conditions,
    place_member,
)
from thems_jobs.core.roles.database.rejoin import compute_gcache_mib, predict_rejoin
from thems_jobs.core.schema.database import DatabaseCluster

NONE = PlannedOperation()
HOUR_S = 3600.0
Breaking = Callable[[Cluster], Cluster]
OTHER = "0b1dfeed-c9e1-11f0-8000-0242ac110003"


def references(
    cluster: Cluster, asked: PlannedOperation = NONE, allow: Any = frozenset(), of: DatabaseCluster = SETTINGS
) -> list[str]:
    return sorted({refusal.reference for refusal in collect_refusals(evaluate_conditions(of, cluster, asked, allow))})


def member(**changes: Any) -> Breaking:
    return lambda cluster: with_member(cluster, "shop-db-2", **changes)


def switch(**changes: str | None) -> Breaking:
    return lambda cluster: with_switch(cluster, "shop-db-2", **changes)


def proxy(**changes: Any) -> Breaking:
    return lambda cluster: with_proxy(cluster, "shop-proxy-2", **changes)


def backend(**changes: Any) -> Breaking:
    return lambda cluster: with_backend(cluster, "shop-proxy-2", "shop-db-2", **changes)


def cluster_(**changes: Any) -> Breaking:
    return lambda cluster: replace(cluster, **changes)


def silent_member(cluster: Cluster) -> Cluster:
    return replace(cluster, members={**cluster.members, "shop-db-2": Unknown("timed out")})


def silent_proxy(cluster: Cluster) -> Cluster:
    return replace(cluster, proxies={**cluster.proxies, "shop-proxy-2": Unknown("no route to host")})


def unknown_backend(cluster: Cluster) -> Cluster:
    return with_proxy(cluster, "shop-proxy-2", backends={**make_proxy().backends, "old-db": Backend("x", "up", 0)})


def unlisted(cluster: Cluster) -> Cluster:
    backends = {name: seen for name, seen in make_proxy().backends.items() if name != "shop-db-3"}
    return with_proxy(cluster, "shop-proxy-2", backends=backends)


BROKEN: list[tuple[str, str, Breaking]] = [
    ("a member is unreachable", "database-unreachable", silent_member),
    ("a proxy is unreachable", "proxy-unreachable", silent_proxy),
    ("no proxy is known", "proxy-unreachable", cluster_(proxies={}, vip_holders=())),
    ("the VIP holder is unreachable", "proxy-unreachable", lambda c: replace(silent_proxy(c), vip_holders=())),
    ("non-Primary", "galera-not-primary", member(status="non-Primary")),
    ("status unknown", "galera-not-primary", member(status=None)),
    ("another uuid", "galera-views-differ", member(uuid=OTHER)),
    ("another view", "galera-views-differ", member(view=8)),
    ("the index of another", "galera-views-differ", member(index=0)),
    ("uuid unknown", "galera-views-differ", member(uuid=None)),
    ("view unknown", "galera-views-differ", member(view=None)),
    ("index unknown", "galera-views-differ", member(index=None)),
    ("one counts fewer", "galera-size", member(size=2)),
    ("one counts more", "galera-size", member(size=4)),
    ("size unknown", "galera-size", member(size=None)),
    ("a donor", "galera-not-synced", member(state=2)),
    ("a joiner", "galera-not-synced", member(state=1)),
    ("an unknown state", "galera-not-synced", member(state=9)),
    ("state unknown", "galera-not-synced", member(state=None)),
    ("not connected", "galera-not-ready", member(connected=False)),
    ("not ready", "galera-not-ready", member(ready=False)),
    ("connected unknown", "galera-not-ready", member(connected=None)),
    ("ready unknown", "galera-not-ready", member(ready=None)),
    ("rejects queries", "galera-maintenance", switch(wsrep_reject_queries="ALL")),
    ("desynced", "galera-maintenance", switch(wsrep_desync="ON")),
    ("rejects as a donor", "galera-maintenance", switch(wsrep_sst_donor_rejects_queries="ON")),
    ("rejecting unknown", "galera-maintenance", switch(wsrep_reject_queries=None)),
    ("desync unknown", "galera-maintenance", switch(wsrep_desync=None)),
    ("rejecting as a donor unknown", "galera-maintenance", switch(wsrep_sst_donor_rejects_queries=None)),
    ("a long queue", "galera-lagging", member(receive_queue=10.1)),
    ("writers stopped", "galera-lagging", member(flow_control_ratio=0.06)),
    ("queue unknown", "galera-lagging", member(receive_queue=None)),
    ("flow control unknown", "galera-lagging", member(flow_control_ratio=None)),
    ("a backup", "galera-busy", member(busy=("backup by mariabackup",))),
    ("sessions unknown", "galera-busy", member(busy=None)),
    ("another writer", "proxies-disagree", proxy(writer="shop-db-3")),
    ("no writer", "proxies-disagree", proxy(writer="")),
    ("a writer that is no member", "proxies-disagree", proxy(writer="shop-db-9")),
    ("a reader down", "proxies-disagree", backend(status="down")),
    ("a reader drained", "proxies-disagree", backend(status="drained")),
    ("an unknown backend", "proxies-disagree", unknown_backend),
    ("a missing backend", "proxies-disagree", unlisted),
    ("a second writer", "proxies-disagree", proxy(besides=("shop-db-3",))),
    ("a proxy that repeats statements", "proxy-settings", proxy(wrong="it repeats statements")),
    ("two on one node", "galera-placement", cluster_(hosts={"shop-db-1": "pve0", "shop-db-2": "pve0",
                                                            "shop-db-3": "pve2"})),
    ("a node unknown", "galera-placement", cluster_(hosts={"shop-db-1": "pve0", "shop-db-2": "pve1"})),
    ("no proxy holds the VIP", "vip-holder", cluster_(vip_holders=())),
    ("two hold the VIP", "vip-holder", cluster_(vip_holders=PROXIES)),
]  # fmt: skip


def test_a_healthy_cluster_passes_all_conditions() -> None:
    for count in (3, 5, 9):
        assert references(make_cluster(count)) == []


@pytest.mark.parametrize(("reference", "breaking"), [row[1:] for row in BROKEN], ids=[row[0] for row in BROKEN])
def test_one_thing_wrong_is_exactly_its_refusal(reference: str, breaking: Breaking) -> None:
    assert references(breaking(make_cluster())) == [reference]


def test_every_condition_is_covered_by_the_table_or_depends_on_the_operation() -> None:
    of_actions = {"galera-majority", "galera-outage-needs-sst", "galera-writer"}
    assert {row[1] for row in BROKEN} | of_actions == set(CONDITIONS)


@given(st.lists(st.sampled_from([row for row in BROKEN if row[0] not in ("a member is unreachable",)]), max_size=4))
def test_a_refusal_is_reported_whatever_else_is_wrong(rows: list[tuple[str, str, Breaking]]) -> None:
    """A later fault may overwrite an earlier one in the same fact. The last one is always reported."""
    cluster = make_cluster()
    for _, _, breaking in rows:
        try:
            cluster = breaking(cluster)
        except (AssertionError, KeyError):
            return  # an earlier fault removed what this one changes
    found = references(cluster)
    assert (found == []) == (not rows)
    if rows:
        last = rows[-1][1]
        assert last in found or (last == "vip-holder" and "proxy-unreachable" in found)


def test_every_check_has_its_values_and_every_failure_a_remedy() -> None:
    for _, _, breaking in BROKEN:
        checks = evaluate_conditions(SETTINGS, breaking(make_cluster()), NONE)
        assert all(check.measured and check.required for check in checks)
        assert all(check.remedy for check in checks if check.ok is False)


def test_the_table_has_every_condition_for_every_member_and_proxy() -> None:
    checks = evaluate_conditions(SETTINGS, make_cluster(9), PlannedOperation("restart", "shop-db-9", 60))
    per_member = [ref for ref in CONDITIONS if ref.startswith(("galera", "database"))]
    whole = {"galera-writer", "galera-majority", "galera-outage-needs-sst"}
    for reference in per_member:
        subjects = [check.subject for check in checks if check.reference == reference]
        assert len(subjects) == (1 if reference in whole else 9), reference
    assert [check.subject for check in checks if check.reference == "proxies-disagree"] == [*PROXIES]


def test_other_checks_of_an_unreachable_member_are_skipped() -> None:
    checks = evaluate_conditions(SETTINGS, silent_member(make_cluster()), NONE)
    silent = [check for check in checks if check.subject == "shop-db-2" and check.reference != "galera-placement"]
    assert [check.reference for check in silent if check.ok is False] == ["database-unreachable"]
    assert all(check.ok is None for check in silent if check.reference != "database-unreachable")


def test_two_partitions_that_both_look_healthy_are_refused() -> None:
    """Each side is Primary and Synced, and its proxy names a writer. Only comparing them shows the split."""
    left = {name: make_member(3, index, view=12) for index, name in enumerate(names(3))}
    right = {f"shop-db-{4 + index}": make_member(2, index, view=9) for index in range(2)}
    proxies = {PROXIES[0]: make_proxy(5, "shop-db-1"), PROXIES[1]: make_proxy(5, "shop-db-4")}
    split = replace(make_cluster(5), members={**left, **right}, proxies=proxies, vip_holders=PROXIES)
    assert references(split) == ["galera-size", "galera-views-differ", "proxies-disagree", "vip-holder"]


def test_two_partitions_of_the_same_size_and_view_are_refused() -> None:
    """After an even split both sides report the same size. Their indexes and that size reveal the split."""
    members = {name: make_member(2, index % 2) for index, name in enumerate(names(4))}
    split = replace(make_cluster(4), members=members)
    assert {"galera-size", "galera-views-differ", "galera-majority"} <= set(references(split))


def test_two_clusters_are_refused_even_if_each_counts_as_many_as_expected() -> None:
    members = {name: make_member(3, index, uuid=UUID if index else OTHER) for index, name in enumerate(names(3))}
    assert references(replace(make_cluster(), members=members)) == ["galera-views-differ"]


def test_when_halves_disagree_both_fail() -> None:
    members = {name: make_member(4, index, view=7 + index // 2) for index, name in enumerate(names(4))}
    checks = evaluate_conditions(SETTINGS, replace(make_cluster(4), members=members), NONE)
    assert [check.ok for check in checks if check.reference == "galera-views-differ"] == [False] * 4


# Percona


def test_percona_also_checks_pxc_maint_mode() -> None:
    cluster = make_cluster()
    assert references(cluster, of=PERCONA) == ["galera-maintenance"], "a missing pxc_maint_mode is a missing fact"
    for name in names(3):
        cluster = with_switch(cluster, name, pxc_maint_mode="DISABLED")
    assert references(cluster, of=PERCONA) == []
    for mode in ("MAINTENANCE", "SHUTDOWN"):
        assert references(with_switch(cluster, "shop-db-3", pxc_maint_mode=mode), of=PERCONA) == ["galera-maintenance"]


# Planned operations


@pytest.mark.parametrize(
    ("count", "asked", "found"),
    [
        (3, PlannedOperation("restart", "shop-db-3", 60), []),
        (3, PlannedOperation("upgrade", "shop-db-3", 60), []),
        (5, PlannedOperation("remove", "shop-db-5"), ["galera-majority"]),  # four
        (5, PlannedOperation("remove", "shop-db-5", target=3), []),
        (4, PlannedOperation("remove", "shop-db-4", target=3), []),
        (4, PlannedOperation("remove", "shop-db-4"), []),
        (3, PlannedOperation("remove", "shop-db-3"), ["galera-majority"]),
        (3, PlannedOperation("remove", "shop-db-3", target=1), ["galera-majority"]),
        (3, PlannedOperation("add", "shop-db-4"), ["galera-majority"]),
        (3, PlannedOperation("add", "shop-db-4", target=5), []),
        (3, PlannedOperation("add", "shop-db-4", target=4), ["galera-majority"]),
        (4, PlannedOperation("add", "shop-db-5"), []),
        (2, PlannedOperation("restart", "shop-db-2", 60, target=3), ["galera-majority"]),  # a lone survivor
        (2, PlannedOperation("remove", "shop-db-2", target=3), ["galera-majority"]),
        (1, PlannedOperation("add", "shop-db-2", target=3), []),  # a cluster that is being built
        (2, PlannedOperation("none"), ["galera-majority"]),
        (4, PlannedOperation("none"), ["galera-majority"]),
        (4, PlannedOperation("none", target=5), []),
        (3, PlannedOperation("restart", "shop-db-1", 60), ["galera-writer"]),
        (3, PlannedOperation("upgrade", "shop-db-1", 60), ["galera-writer"]),
        (5, PlannedOperation("remove", "shop-db-1", target=3), ["galera-writer"]),
        (3, PlannedOperation("restart", "shop-db-9", 60), ["database-unreachable"]),
        (3, PlannedOperation("restart", "shop-db-3", 1e6), ["galera-outage-needs-sst"]),
        (3, PlannedOperation("upgrade", "shop-db-3", 1e6), ["galera-outage-needs-sst"]),
    ],
    ids=str,
)
def test_the_refusals_depend_on_the_planned_operation(count: int, asked: PlannedOperation, found: list[str]) -> None:
    new = {asked.name: "pve9"} if asked.action == "add" else {}
    cluster = make_cluster(count)
    cluster = replace(cluster, hosts={**cluster.hosts, **new})
    assert references(cluster, asked) == found


def test_a_cluster_that_has_lost_a_member_gets_it_back_before_the_next_one_is_restarted() -> None:
    (refusal,) = collect_refusals(
        evaluate_conditions(SETTINGS, make_cluster(2), PlannedOperation("restart", "shop-db-2", 60, target=3))
    )
    assert "thems-jobs provision" in refusal.remedy


def test_a_new_member_goes_to_a_free_node_while_there_is_one() -> None:
    asked = PlannedOperation("add", "shop-db-4", target=5)
    cluster = replace(make_cluster(), nodes=("pve0", "pve1", "pve2", "pve3"))

    def placed(node: str, cluster: Cluster = cluster) -> list[str]:
        return references(replace(cluster, hosts={**cluster.hosts, "shop-db-4": node}), asked)

    assert placed("pve3") == []
    assert placed("pve0") == ["galera-placement"]
    assert references(cluster, asked) == ["galera-placement"], "an unknown placement is a missing fact"
    assert placed("pve0", make_cluster()) == [], "no node is free: it cannot be avoided"


def test_removing_a_member_that_shares_a_node_fixes_the_placement() -> None:
    hosts = {"shop-db-1": "pve0", "shop-db-2": "pve1", "shop-db-3": "pve2", "shop-db-4": "pve3", "shop-db-5": "pve3"}
    cluster = replace(make_cluster(5), hosts=hosts)
    assert references(cluster) == ["galera-placement"]
    assert references(cluster, PlannedOperation("remove", "shop-db-5", target=3)) == []


# Allowed exceptions


def tolerate(name: str) -> set[tuple[str, str]]:
    working = ("galera-not-synced", "galera-maintenance", "galera-lagging", "galera-busy", "proxies-disagree")
    return {(reference, name) for reference in working}


def test_a_member_that_a_plan_works_on_may_be_in_maintenance() -> None:
    cluster = with_switch(make_cluster(), "shop-db-3", wsrep_reject_queries="ALL", wsrep_desync="ON")
    cluster = with_member(cluster, "shop-db-3", state=2, receive_queue=900.0, busy=("backup",))
    for name in PROXIES:
        cluster = with_backend(cluster, name, "shop-db-3", status="drained")
    working = ["galera-busy", "galera-lagging", "galera-maintenance", "galera-not-synced", "proxies-disagree"]
    assert references(cluster) == working
    assert references(cluster, allow=tolerate("shop-db-2")) == working
    assert references(cluster, allow=tolerate("shop-db-3")) == []


@pytest.mark.parametrize("reference", ["galera-not-primary", "galera-views-differ", "galera-size", "galera-not-ready"])
def test_a_member_in_maintenance_must_still_be_in_the_cluster(reference: str) -> None:
    breaking = next(row[2] for row in BROKEN if row[1] == reference)
    assert references(breaking(make_cluster()), allow=tolerate("shop-db-2")) == [reference]


def test_of_states_only_the_donor_can_be_accepted() -> None:
    for state, found in (
        (2, []),
        (1, ["galera-not-synced"]),
        (3, ["galera-not-synced"]),
        (None, ["galera-not-synced"]),
    ):
        cluster = with_member(make_cluster(), "shop-db-2", state=state)
        assert references(cluster, allow={("galera-not-synced", "shop-db-2")}) == found


def test_any_other_outcome_can_be_accepted_by_name() -> None:
    asked = PlannedOperation("upgrade", "shop-db-3", 1e6)
    assert references(make_cluster(), asked, {("galera-outage-needs-sst", "shop-db-3")}) == []
    assert references(make_cluster(), asked, {("galera-outage-needs-sst", "shop-db-2")}) == ["galera-outage-needs-sst"]


def test_joining_and_leaving_members_may_be_counted_or_not() -> None:
    for size in (3, 4):
        members = {name: make_member(size, index) for index, name in enumerate(names(3))}
        backends = {**make_proxy().backends, "shop-db-4": Backend("10.77.3.14", "down", 0)}
        proxies = {name: make_proxy(backends=backends) for name in PROXIES}
        moving = replace(make_cluster(), members=members, proxies=proxies, moving=("shop-db-4",))
        assert references(moving, PlannedOperation(target=5)) == []
    members = {name: make_member(5, index) for index, name in enumerate(names(3))}
    assert references(replace(make_cluster(), members=members, moving=("shop-db-4",))) == ["galera-size"]


# How a member rejoins


def test_a_short_outage_is_an_ist_and_a_long_one_an_sst() -> None:
    short, long = (predict_rejoin(make_cluster(), "shop-db-3", seconds) for seconds in (600, 1200))
    assert (short.by, short.bytes) == ("IST", 60_000_000)
    assert "57.2 MiB written in 600 s fit in the 102 MiB kept by shop-db-1" in short.why
    assert (long.by, long.bytes) == ("SST", 2_000 * MIB)
    assert long.seconds == pytest.approx(50)
    assert "114 MiB written in 1200 s, 102 MiB kept by shop-db-1" in long.why


@pytest.mark.parametrize(
    ("memory_mib", "disk_gib", "gcache_mib"), [(512, 4, 128), (32768, 200, 4096), (32768, 20, 1024)]
)
def test_the_default_gcache_grows_with_the_memory_and_fits_the_disk(
    memory_mib: int, disk_gib: int, gcache_mib: int
) -> None:
    assert compute_gcache_mib(memory_mib, disk_gib) == gcache_mib


def test_the_donor_with_the_largest_gcache_is_chosen() -> None:
    cluster = with_member(make_cluster(), "shop-db-2", gcache_bytes=1024 * MIB)
    assert predict_rejoin(cluster, "shop-db-3", HOUR_S).by == "IST"
    assert "kept by shop-db-2" in predict_rejoin(cluster, "shop-db-3", HOUR_S).why
    only_itself = with_member(make_cluster(), "shop-db-3", gcache_bytes=1024 * MIB)
    assert predict_rejoin(only_itself, "shop-db-3", HOUR_S).by == "SST", "a member cannot be its own donor"


def test_the_highest_write_rate_of_any_member_counts() -> None:
    cluster = with_member(make_cluster(), "shop-db-2", write_bytes_s=1e7)
    assert predict_rejoin(cluster, "shop-db-3", 60).by == "SST"


def test_a_donor_whose_gcache_lacks_the_missing_writes_cannot_send_an_ist() -> None:
    cluster = make_cluster()
    for name in ("shop-db-1", "shop-db-2"):
        cluster = with_member(cluster, name, gcache_downto=90_002)
    assert predict_rejoin(cluster, "shop-db-3", 1).by == "SST"
    cluster = with_member(cluster, "shop-db-2", gcache_downto=90_001)
    assert predict_rejoin(cluster, "shop-db-3", 1).by == "IST"
    cluster = with_member(cluster, "shop-db-2", gcache_downto=None)
    assert predict_rejoin(cluster, "shop-db-3", 1).by == "IST", "an empty cache keeps what is written from now on"


@pytest.mark.parametrize("fact", ["seqno", "write_bytes_s", "gcache_bytes"])
def test_a_missing_fact_predicts_an_sst(fact: str) -> None:
    cluster = make_cluster()
    for name in names(3):
        cluster = with_member(cluster, name, **{fact: None})
    assert predict_rejoin(cluster, "shop-db-3", 1).by == "SST"
    assert references(cluster, PlannedOperation("restart", "shop-db-3", 1)) == ["galera-outage-needs-sst"]


def test_a_new_member_needs_an_sst() -> None:
    rejoin = predict_rejoin(make_cluster(), "shop-db-4", 0)
    assert (rejoin.by, rejoin.bytes) == ("SST", 2_000 * MIB)
    bare = make_cluster()
    for name in names(3):
        bare = with_member(bare, name, data_bytes=None)
    assert (predict_rejoin(bare, "shop-db-4", 0).seconds, predict_rejoin(bare, "shop-db-4", 0).bytes) == (None, None)


@given(st.floats(0, 1e5), st.floats(0, 1e5), st.floats(0, 1e9))
def test_a_longer_outage_is_never_better(one: float, other: float, rate: float) -> None:
    cluster = with_member(make_cluster(), "shop-db-1", write_bytes_s=rate)
    short, long = (predict_rejoin(cluster, "shop-db-3", seconds) for seconds in sorted((one, other)))
    assert (short.by, long.by) != ("SST", "IST")


def test_a_new_member_gets_the_emptiest_node_and_a_placed_one_stays() -> None:
    cluster = make_cluster(nodes=("pve0", "pve1", "pve2", "pve3"))
    assert place_member(cluster, "shop-db-4").hosts["shop-db-4"] == "pve3"
    assert place_member(cluster, "shop-db-1") == cluster


@pytest.mark.parametrize(("ready", "measured"), [(False, "wsrep_ready OFF"), (None, "wsrep_ready not reported")])
def test_a_missing_value_is_not_reported_as_off(ready: bool | None, measured: str) -> None:
    checks = evaluate_conditions(SETTINGS, member(ready=ready)(make_cluster()), NONE)
    assert [one.measured for one in collect_refusals(checks)] == [measured]


def judge_subjects(cluster: Cluster, reference: str) -> dict[str, bool | None]:
    return {one.subject: one.ok for one in evaluate_conditions(SETTINGS, cluster, NONE) if one.reference == reference}


def test_a_tier_without_members_is_not_reachable() -> None:
    assert judge_subjects(make_cluster(members={}), "database-unreachable") == {"tier db": False}


def test_only_the_member_outside_the_majoritys_view_is_blamed() -> None:
    found = judge_subjects(member(view=8)(make_cluster()), "galera-views-differ")
    assert found == {"shop-db-1": True, "shop-db-2": False, "shop-db-3": True}


def test_the_limits_of_lag_are_inclusive() -> None:
    limits = member(receive_queue=SETTINGS.receive_queue_limit, flow_control_ratio=SETTINGS.flow_control_limit_ratio)
    assert references(limits(make_cluster())) == []


def test_a_silent_proxy_passes_no_check_and_hides_no_fault_of_the_other() -> None:
    cluster = make_cluster(proxies={"shop-proxy-1": Unknown("timed out"), "shop-proxy-2": make_proxy(writer="")})
    assert judge_subjects(cluster, "proxies-disagree") == {"shop-proxy-1": None, "shop-proxy-2": False}
    assert judge_subjects(cluster, "proxy-settings")["shop-proxy-1"] is None


def test_the_only_member_must_be_the_writer_unless_it_is_a_donor() -> None:
    assert "proxies-disagree" in references(proxy(writer="")(make_cluster(1)))


@pytest.mark.parametrize(("breaking", "ok"), [(cluster_(), True), (silent_proxy, None)])
def test_a_member_is_known_not_to_be_the_writer_only_if_all_proxies_respond(
    breaking: Breaking, ok: bool | None
) -> None:
    checks = evaluate_conditions(SETTINGS, breaking(make_cluster()), PlannedOperation("restart", "shop-db-2"))
    assert [one.ok for one in checks if one.reference == "galera-writer"] == [ok]


@pytest.mark.parametrize(
    ("count", "operation", "measured"),
    [
        (2, PlannedOperation("add", "shop-db-3"), "3 in the end"),
        (4, PlannedOperation("remove", "shop-db-4"), "3 without it, 3 in the end"),
    ],
)
def test_the_final_size_follows_from_the_operation(count: int, operation: PlannedOperation, measured: str) -> None:
    checks = evaluate_conditions(SETTINGS, make_cluster(count), operation)
    assert [(one.measured, one.ok) for one in checks if one.reference == "galera-majority"] == [(measured, True)]


def test_a_majority_is_more_than_half_and_at_least_two() -> None:
    assert [compute_majority(members) for members in range(1, 8)] == [2, 2, 2, 3, 3, 4, 4]
