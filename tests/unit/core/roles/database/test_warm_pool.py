"""Standby database nodes: they hold all data, and catch up by IST."""

import math
import random
from dataclasses import replace

import pytest

from tests.support.fact_builders import cluster_in, seeing
from tests.support.sample_clusters import MIB, UUID, make_member
from tests.support.sample_database_tier import PLATFORM, facts_with_databases, follow, members, order
from tests.support.sample_platforms import AT
from thems_jobs.core.facts import Facts
from thems_jobs.core.plan import Action, Step, find_ready_steps
from thems_jobs.core.planners import predict
from thems_jobs.core.planners.warm_pool import is_usable, plan_warm_pool, plan_with_warm_pool
from thems_jobs.core.roles.database import recovery, restore
from thems_jobs.core.roles.database.cluster_gates import list_cluster_conditions
from thems_jobs.core.roles.database.facts import Backup, Member, MemberState
from thems_jobs.core.roles.database.members import NIL_UUID
from thems_jobs.core.roles.database.rejoin import compute_ist_window_s, parse_position
from thems_jobs.core.schema.platform import Platform

HOUR_S = 3600.0
NOON, MIDNIGHT = AT - AT % 86400 + 12 * HOUR_S, AT - AT % 86400 + 86400


def with_ready(count: int) -> Platform:
    return replace(PLATFORM, tiers={**PLATFORM.tiers, "db": replace(PLATFORM.tiers["db"], warm_pool=count)})


def asleep(slept_h: float = 0.0, at: float = NOON, **changes: object) -> Facts:
    """Return a cluster of three and a standby VM that left `slept_h` hours ago. `changes` apply to all members."""
    platform = with_ready(1)
    facts = replace(facts_with_databases(platform), at=at - slept_h * HOUR_S)
    facts = replace(predict.predict_plan(platform, facts, plan_warm_pool(platform, facts)), at=at)
    assert [machine.name for machine in facts.list_standby("db")] == ["shop-db-4"]
    cluster = cluster_in(facts)
    there = {name: member for name, member in cluster.members.items() if isinstance(member, Member)}
    reported = {name: replace(member, **changes) for name, member in there.items()}  # type: ignore[arg-type]
    return seeing(facts, cluster=replace(cluster, members=reported))


@pytest.mark.parametrize("seed", range(8))
def test_any_ready_steps_lead_to_synced_standby_members_that_join_one_at_a_time(seed: int) -> None:
    platform, chance = with_ready(2), random.Random(seed)
    facts, done = follow(
        platform, facts_with_databases(platform), lambda facts: plan_warm_pool(platform, facts), chance
    )
    assert order(done, "join shop-db-4", "await-sync shop-db-4", "leave shop-db-4", "join shop-db-5")
    assert not any(key.startswith(("add-backend", "serve")) for key in done)
    assert members(facts) == {"shop-db-1", "shop-db-2", "shop-db-3"}
    assert [machine.stamp.data for machine in facts.list_standby("db") if machine.stamp] == [f"{uuid_of(facts)}:1"] * 2


def uuid_of(facts: Facts) -> str | None:
    member = cluster_in(facts).members["shop-db-1"]
    assert isinstance(member, Member)
    return member.uuid


@pytest.mark.parametrize("seed", range(4))
def test_an_event_starts_standby_members_and_reports_the_ist_window(seed: int) -> None:
    platform, facts = with_ready(2), facts_with_databases(with_ready(2))
    facts = predict.predict_plan(platform, facts, plan_warm_pool(platform, facts))
    plan = plan_with_warm_pool(platform, facts, {"db": 5})
    assert [change.kind for change in plan.changes] == ["start", "start"]
    assert Action.CLONE not in {step.action for step in plan.steps}
    reported = [check.measured for check in plan.checks if check.reference == "galera-outage-needs-sst"]
    assert reported == ["IST: the gcache covers it while nothing is written"] * 2
    facts, _ = follow(
        platform, facts, lambda facts: plan_with_warm_pool(platform, facts, {"db": 5}), random.Random(seed)
    )
    assert len(members(facts)) == 5
    assert not any(machine.stamp.data for machine in facts.list_machines("db") if machine.stamp)


def most_on_their_way(ready: int, target: int, **changes: object) -> int:
    """Return how many VMs join at once for an event, if one member reports these changes."""
    platform = with_ready(ready)
    facts = facts_with_databases(platform)
    facts = predict.predict_plan(platform, facts, plan_warm_pool(platform, facts))
    cluster = cluster_in(facts)
    third = replace(cluster.members["shop-db-3"], **changes)  # type: ignore[arg-type]
    facts, most = seeing(facts, cluster=replace(cluster, members={**cluster.members, "shop-db-3": third})), 0
    while (plan := plan_with_warm_pool(platform, facts, {"db": target})).steps:
        step = min(
            find_ready_steps(plan, frozenset()), key=lambda step: step.action is Action.AWAIT_SYNC
        )  # the state transfer finishes last
        facts = predict.predict_step(platform, facts, plan, step)
        most = max(most, sum(machine.joining for machine in facts.list_machines("db")))
    assert len(members(facts)) == target
    return most


@pytest.mark.parametrize(
    ("ready", "target", "changes", "most"),
    [
        (2, 5, {}, 2),
        (4, 7, {}, 2),  # a third would get its data from the writer
        (1, 5, {}, 1),  # the other needs an SST
        (2, 5, {"resend_s": 1.0}, 1),  # it was started by an earlier version
        (2, 5, {"resend_s": None}, 1),
        (2, 5, {"seqno": 9, "gcache_downto": 9}, 1),  # its gcache no longer has what they missed
        (2, 5, {"write_bytes_s": 1e7}, 1),  # ... or not for long
        (2, 5, {"state": 2}, 1),  # it is already a donor
    ],
)
def test_two_members_rejoin_together_only_if_no_write_has_to_wait_for_it(
    ready: int, target: int, changes: dict[str, object], most: int
) -> None:
    assert most_on_their_way(ready, target, **changes) == most


@pytest.mark.parametrize(
    ("left_at", "changes", "hours"),
    [
        (90_000, {}, 0.8 * 128 * MIB / 1e5 / HOUR_S),  # nothing was written since
        (65_000, {}, 0.4 * 128 * MIB / 1e5 / HOUR_S),  # half of the gcache
        (39_999, {}, 0.0),
        (39_000, {}, 0.0),  # gone
        (65_000, {"write_bytes_s": 0.0}, math.inf),
        (65_000, {"write_bytes_s": None}, 0.0),
        (65_000, {"gcache_downto": None}, 0.0),
        (65_000, {"uuid": "another"}, 0.0),
        (90_001, {}, -1 / HOUR_S),  # it has what they lack
    ],
)
def test_the_ist_window_of_a_standby_member(left_at: int, changes: dict[str, object], hours: float) -> None:
    there = [make_member(3, index, **changes) for index in range(3)]
    assert compute_ist_window_s(there, f"{UUID}:{left_at}") == pytest.approx(hours * HOUR_S, rel=0.001)


def test_the_largest_ist_window_counts_and_an_unknown_position_has_none() -> None:
    forgetful = make_member(3, 0, gcache_downto=89_000)
    assert compute_ist_window_s([forgetful, make_member(3, 1)], f"{UUID}:65000") > HOUR_S / 10
    assert compute_ist_window_s([forgetful], f"{UUID}:65000") == 0
    assert compute_ist_window_s([forgetful], "") == 0


def rate(hours: float) -> float:
    """Return the write rate in bytes per second at which the model's gcache covers this many hours."""
    return 0.8 * (1 << 27) / (hours * HOUR_S)


@pytest.mark.parametrize(
    ("facts", "woken"),
    [
        (asleep(10, write_bytes_s=rate(24)), False),
        (asleep(25, write_bytes_s=rate(24)), True),  # half of the time is over
        (asleep(25, write_bytes_s=0.0), False),
        (asleep(13, MIDNIGHT, write_bytes_s=rate(24)), True),  # the next night would be too late
        (asleep(2, MIDNIGHT, write_bytes_s=rate(24)), False),
        (asleep(13, write_bytes_s=rate(24), seqno=9, gcache_downto=9), False),  # an SST waits for the night
        (asleep(13, MIDNIGHT, write_bytes_s=rate(24), seqno=9, gcache_downto=9), True),
    ],
)
def test_a_standby_member_is_synced_before_its_ist_window_closes(facts: Facts, woken: bool) -> None:
    plan = plan_warm_pool(with_ready(1), facts)
    assert [change.kind for change in plan.changes] == ["renew"] * woken
    assert ("join shop-db-4" in {step.key for step in plan.steps}) is woken


def test_a_standby_member_with_data_that_the_cluster_lacks_never_rejoins() -> None:
    """The cluster was bootstrapped from older data in the meantime."""
    facts = asleep(seqno=0)
    assert not is_usable(with_ready(1), facts, facts.machines["shop-db-4"])
    assert "wake shop-db-4" not in {step.key for step in plan_with_warm_pool(with_ready(1), facts, {"db": 5}).steps}


def test_a_restore_removes_standby_members_with_the_old_data() -> None:
    """New transactions then reuse old sequence numbers, so the stale data could not be detected."""
    facts, copy = asleep(), Backup(AT - 9e4, "shop-db-2", "cluster", 1, "/srv/shop-db-2.tar.gz")
    standings = {name: MemberState(True, "cluster", 9, "member") for name in cluster_in(facts).members}
    facts = seeing(facts, backups=(copy,), all_member_states=standings)
    plan = restore.plan(with_ready(1), facts, copy.name, AT)
    emptied = [step for step in plan.steps if step.action is Action.WIPE_DB]
    assert len(emptied) == 3
    assert all("await-destroy shop-db-4" in step.after for step in emptied)


def test_a_recovery_from_data_older_than_a_standby_member_s_is_refused() -> None:
    facts = asleep()
    uuid = uuid_of(facts) or ""
    silent = {name: MemberState(False, uuid, 0, "none") for name in cluster_in(facts).members}
    down = seeing(facts, cluster=replace(cluster_in(facts), members={}, arriving={}), member_states=silent)
    refused = recovery.plan(with_ready(1), down, "shop-db-1").refusals
    assert [(refusal.reference, refusal.subject) for refusal in refused] == [("recovery-newer-data", "shop-db-4")]


@pytest.mark.parametrize(("same_cluster", "behind"), [(True, 0), (False, 1)], ids=["equally new", "other cluster"])
def test_a_standby_member_without_newer_data_blocks_no_recovery(same_cluster: bool, behind: int) -> None:
    facts = asleep()
    stamp = facts.machines["shop-db-4"].stamp
    uuid, seqno = parse_position(stamp.data if stamp else "")
    silent = {name: MemberState(False, uuid if same_cluster else "other", 0, "none") for name in members(facts)}
    silent["shop-db-1"] = replace(silent["shop-db-1"], seqno=seqno - behind)
    down = seeing(facts, cluster=replace(cluster_in(facts), members={}, arriving={}), member_states=silent)
    assert recovery.plan(with_ready(1), down, "shop-db-1").refusals == ()


def begun(*keys: str) -> Facts:
    """Return the facts of an event after two standby VMs have booted and these steps are done."""
    platform = with_ready(2)
    facts = facts_with_databases(platform)
    facts = predict.predict_plan(platform, facts, plan_warm_pool(platform, facts))
    for key in (*(f"{action} shop-db-{n}" for action in ("wake", "start", "await-boot") for n in (4, 5)), *keys):
        plan = plan_with_warm_pool(platform, facts, {"db": 5})
        facts = predict.predict_step(
            platform, facts, plan, next(step for step in find_ready_steps(plan, frozenset()) if step.key == key)
        )
    return facts


@pytest.mark.parametrize("lost", ["", "shop-db-4", "shop-db-5"])
def test_a_standby_member_that_has_lost_its_data_joins_alone(lost: str) -> None:
    facts = seeing(
        begun("join shop-db-4"), member_states={lost: MemberState(lost == "shop-db-4", NIL_UUID, -1, "none")}
    )
    now = {step.key for step in find_ready_steps(plan_with_warm_pool(with_ready(2), facts, {"db": 5}), frozenset())}
    assert ("join shop-db-5" in now) is (not lost)


@pytest.mark.parametrize("seed", range(6))
def test_two_members_left_joining_by_a_killed_event_return_to_the_pool_one_at_a_time(seed: int) -> None:
    platform, facts = with_ready(2), begun("join shop-db-4", "join shop-db-5")
    _, done = follow(platform, facts, lambda facts: plan_warm_pool(platform, facts), random.Random(seed))
    assert order(done, "await-sync shop-db-5", "leave shop-db-4", "leave shop-db-5")


@pytest.mark.parametrize(
    ("changes", "measured"),
    [({"write_bytes_s": rate(24)}, "IST: the gcache covers it for "), ({"write_bytes_s": None}, "SST (accepted)")],
)
def test_the_plan_promises_ist_only_while_the_gcache_covers_it(changes: dict[str, object], measured: str) -> None:
    steps = [Step(Action.JOIN, "shop-db-4")]
    checks = list_cluster_conditions(with_ready(1), asleep(0, NOON, **changes), steps, {"db": 5})
    (check,) = (one for one in checks if one.reference == "galera-outage-needs-sst")
    assert check.measured.startswith(measured)
