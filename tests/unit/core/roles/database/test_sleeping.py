"""Database machines that wait switched off: they have all data, and come back with what they missed."""

import math
import random
from dataclasses import replace

import pytest
from clusters import MIB, UUID, make_member
from database_tier import PLATFORM, facts_with_databases, follow, members, order
from platforms import AT

from seeing import cluster_in, seeing
from thems_jobs.core.facts import Facts
from thems_jobs.core.machines import model
from thems_jobs.core.machines.ready import plan_ready, plan_with_ready, usable
from thems_jobs.core.plan import Action, heads
from thems_jobs.core.platform import Platform
from thems_jobs.core.roles.database import recovery, restoring
from thems_jobs.core.roles.database.facts import Backup, Member, Standing
from thems_jobs.core.roles.database.members import NEW
from thems_jobs.core.roles.database.rejoin import lasts_s

HOUR_S = 3600.0
NOON, MIDNIGHT = AT - AT % 86400 + 12 * HOUR_S, AT - AT % 86400 + 86400


def with_ready(count: int) -> Platform:
    return replace(PLATFORM, tiers={**PLATFORM.tiers, "db": replace(PLATFORM.tiers["db"], ready=count)})


def asleep(slept_h: float = 0.0, at: float = NOON, **changes: object) -> Facts:
    """A cluster of three, and a machine that left it so many hours ago; `changes` are of what all members report."""
    platform = with_ready(1)
    facts = replace(facts_with_databases(platform), at=at - slept_h * HOUR_S)
    facts = replace(model.at_end(platform, facts, plan_ready(platform, facts)), at=at)
    assert [machine.name for machine in facts.ready_of("db")] == ["shop-db-4"]
    cluster = cluster_in(facts)
    there = {name: member for name, member in cluster.members.items() if isinstance(member, Member)}
    told = {name: replace(member, **changes) for name, member in there.items()}  # type: ignore[arg-type]
    return seeing(facts, cluster=replace(cluster, members=told))


@pytest.mark.parametrize("seed", range(8))
def test_any_heads_lead_to_machines_that_sleep_with_all_data_and_join_one_at_a_time(seed: int) -> None:
    platform, chance = with_ready(2), random.Random(seed)
    facts, done = follow(platform, facts_with_databases(platform), lambda facts: plan_ready(platform, facts), chance)
    assert order(done, "join shop-db-4", "await-sync shop-db-4", "leave shop-db-4", "join shop-db-5")
    assert not any(key.startswith(("admit", "serve")) for key in done)
    assert members(facts) == {"shop-db-1", "shop-db-2", "shop-db-3"}
    assert [machine.stamp.data for machine in facts.ready_of("db") if machine.stamp] == [f"{uuid_of(facts)}:1"] * 2


def uuid_of(facts: Facts) -> str | None:
    member = cluster_in(facts).members["shop-db-1"]
    assert isinstance(member, Member)
    return member.uuid


@pytest.mark.parametrize("seed", range(4))
def test_an_event_starts_them_and_says_how_long_what_they_miss_is_kept(seed: int) -> None:
    platform, facts = with_ready(2), facts_with_databases(with_ready(2))
    facts = model.at_end(platform, facts, plan_ready(platform, facts))
    plan = plan_with_ready(platform, facts, {"db": 5})
    assert [change.kind for change in plan.changes] == ["start", "start"]
    assert Action.CLONE not in {step.action for step in plan.steps}
    told = [check.measured for check in plan.checks if check.reference == "galera-outage-needs-sst"]
    assert told == ["IST: what it misses is kept while nothing is written"] * 2
    facts, _ = follow(platform, facts, lambda facts: plan_with_ready(platform, facts, {"db": 5}), random.Random(seed))
    assert len(members(facts)) == 5
    assert not any(machine.stamp.data for machine in facts.of_tier("db") if machine.stamp)


def most_on_their_way(ready: int, target: int, **changes: object) -> int:
    """Return how many machines may join at once for an event, if one member reports these changes."""
    platform = with_ready(ready)
    facts = facts_with_databases(platform)
    facts = model.at_end(platform, facts, plan_ready(platform, facts))
    cluster = cluster_in(facts)
    third = replace(cluster.members["shop-db-3"], **changes)  # type: ignore[arg-type]
    facts, most = seeing(facts, cluster=replace(cluster, members={**cluster.members, "shop-db-3": third})), 0
    while (plan := plan_with_ready(platform, facts, {"db": target})).steps:
        step = min(heads(plan, frozenset()), key=lambda step: step.action is Action.AWAIT_SYNC)  # data comes slowly
        facts = model.after(platform, facts, plan, step)
        most = max(most, sum(machine.joining for machine in facts.of_tier("db")))
    assert len(members(facts)) == target
    return most


@pytest.mark.parametrize(
    ("ready", "target", "changes", "most"),
    [
        (2, 5, {}, 2),
        (4, 7, {}, 2),  # a third would get its data from the writer
        (1, 5, {}, 1),  # the other needs a full copy
        (2, 5, {"resend_s": 1.0}, 1),  # it has run since an earlier version
        (2, 5, {"resend_s": None}, 1),
        (2, 5, {"seqno": 9, "gcache_downto": 9}, 1),  # it no longer has what they missed
        (2, 5, {"write_bytes_s": 1e7}, 1),  # ... or not for long
        (2, 5, {"state": 2}, 1),  # it is giving its data to somebody
    ],
)
def test_two_come_back_together_only_if_no_order_has_to_wait_for_it(
    ready: int, target: int, changes: dict[str, object], most: int
) -> None:
    assert most_on_their_way(ready, target, **changes) == most


@pytest.mark.parametrize(
    ("left_at", "changes", "hours"),
    [
        (90_000, {}, 0.8 * 128 * MIB / 1e5 / HOUR_S),  # nothing was written since
        (65_000, {}, 0.4 * 128 * MIB / 1e5 / HOUR_S),  # half of what is kept
        (39_999, {}, 0.0),
        (39_000, {}, 0.0),  # gone
        (65_000, {"write_bytes_s": 0.0}, math.inf),
        (65_000, {"write_bytes_s": None}, 0.0),
        (65_000, {"gcache_downto": None}, 0.0),
        (65_000, {"uuid": "another"}, 0.0),
        (90_001, {}, -1 / HOUR_S),  # it has what they lack
    ],
)
def test_how_long_a_database_can_sleep_on(left_at: int, changes: dict[str, object], hours: float) -> None:
    there = [make_member(3, index, **changes) for index in range(3)]
    assert lasts_s(there, f"{UUID}:{left_at}") == pytest.approx(hours * HOUR_S, rel=0.001)


def test_the_longest_memory_counts_and_an_unknown_position_has_none() -> None:
    forgetful = make_member(3, 0, gcache_downto=89_000)
    assert lasts_s([forgetful, make_member(3, 1)], f"{UUID}:65000") > HOUR_S / 10
    assert lasts_s([forgetful], f"{UUID}:65000") == 0
    assert lasts_s([forgetful], "") == 0


def rate(hours: float) -> float:
    """Return at which rate of writes a gcache of the model keeps so many hours."""
    return 0.8 * (1 << 27) / (hours * HOUR_S)


@pytest.mark.parametrize(
    ("facts", "woken"),
    [
        (asleep(10, write_bytes_s=rate(24)), False),
        (asleep(25, write_bytes_s=rate(24)), True),  # half of the time is over
        (asleep(25, write_bytes_s=0.0), False),
        (asleep(13, MIDNIGHT, write_bytes_s=rate(24)), True),  # the next night would be too late
        (asleep(2, MIDNIGHT, write_bytes_s=rate(24)), False),
        (asleep(13, write_bytes_s=rate(24), seqno=9, gcache_downto=9), False),  # a full copy waits for the night
        (asleep(13, MIDNIGHT, write_bytes_s=rate(24), seqno=9, gcache_downto=9), True),
    ],
)
def test_it_is_woken_before_the_others_have_lost_what_it_misses(facts: Facts, woken: bool) -> None:
    plan = plan_ready(with_ready(1), facts)
    assert [change.kind for change in plan.changes] == ["renew"] * woken
    assert ("join shop-db-4" in {step.key for step in plan.steps}) is woken


def test_one_with_data_that_the_cluster_lacks_never_comes_back() -> None:
    """The cluster was started from older data while it slept."""
    facts = asleep(seqno=0)
    assert not usable(with_ready(1), facts, facts.machines["shop-db-4"])
    assert "recall shop-db-4" not in {step.key for step in plan_with_ready(with_ready(1), facts, {"db": 5}).steps}


def test_a_return_to_a_backup_removes_those_that_sleep_with_the_old_data() -> None:
    """After it, new transactions get old numbers again, so nobody could tell."""
    facts, copy = asleep(), Backup(AT - 9e4, "shop-db-2", "cluster", 1, "/srv/shop-db-2.tar.gz")
    standings = {name: Standing(True, "cluster", 9, "member") for name in cluster_in(facts).members}
    facts = seeing(facts, copies=(copy,), all_standings=standings)
    plan = restoring.plan(with_ready(1), facts, copy.name, AT)
    emptied = [step for step in plan.steps if step.action is Action.EMPTY]
    assert len(emptied) == 3
    assert all("await-destroy shop-db-4" in step.after for step in emptied)


def test_a_recovery_from_older_data_than_one_that_sleeps_has_is_refused() -> None:
    facts = asleep()
    uuid = uuid_of(facts) or ""
    silent = {name: Standing(False, uuid, 0, "none") for name in cluster_in(facts).members}
    down = seeing(facts, cluster=replace(cluster_in(facts), members={}, arriving={}), standings=silent)
    refused = recovery.plan(with_ready(1), down, "shop-db-1").refusals
    assert [(refusal.reference, refusal.subject) for refusal in refused] == [("recovery-newer-data", "shop-db-4")]


def begun(*keys: str) -> Facts:
    """Facts of an event for two machines that were ready: both have booted, and then these steps were done."""
    platform = with_ready(2)
    facts = facts_with_databases(platform)
    facts = model.at_end(platform, facts, plan_ready(platform, facts))
    for key in (*(f"{action} shop-db-{n}" for action in ("recall", "start", "await-boot") for n in (4, 5)), *keys):
        plan = plan_with_ready(platform, facts, {"db": 5})
        facts = model.after(platform, facts, plan, next(step for step in heads(plan, frozenset()) if step.key == key))
    return facts


@pytest.mark.parametrize("lost", ["", "shop-db-4", "shop-db-5"])
def test_one_that_has_lost_its_data_since_its_sleep_joins_alone(lost: str) -> None:
    facts = seeing(begun("join shop-db-4"), standings={lost: Standing(lost == "shop-db-4", NEW, -1, "none")})
    now = {step.key for step in heads(plan_with_ready(with_ready(2), facts, {"db": 5}), frozenset())}
    assert ("join shop-db-5" in now) is (not lost)


@pytest.mark.parametrize("seed", range(6))
def test_two_that_a_killed_event_has_left_on_their_way_go_back_to_sleep_one_at_a_time(seed: int) -> None:
    platform, facts = with_ready(2), begun("join shop-db-4", "join shop-db-5")
    _, done = follow(platform, facts, lambda facts: plan_ready(platform, facts), random.Random(seed))
    assert order(done, "await-sync shop-db-5", "leave shop-db-4", "leave shop-db-5")
