"""The backup before a risky step: when it is planned, from which member, and which steps wait for it."""

import random
from dataclasses import replace

import pytest

from tests.support.fact_builders import cluster_in, seeing, with_machine
from tests.support.sample_database_tier import (
    BARE,
    DOWN,
    PLATFORM,
    crashed,
    facts_with_databases,
    five,
    follow,
    follow_recovery,
    members,
    order,
    saved,
    stopped,
    with_member,
    with_writer,
    without,
)
from tests.support.sample_platforms import AT
from thems_jobs.core.facts import Facts, Phase, Unknown
from thems_jobs.core.plan import Action, Plan, find_ready_steps
from thems_jobs.core.planners import predict
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.roles.database import backups, recovery
from thems_jobs.core.roles.database import members as databases
from thems_jobs.core.roles.database.facts import Backup, DatabaseFacts, Member, Proxy
from thems_jobs.core.roles.database.members import NIL_UUID
from thems_jobs.core.runs import approval
from thems_jobs.core.schema.database import BackupConfig
from thems_jobs.core.schema.platform import Platform


def in_phase(facts: Facts, name: str, phase: Phase) -> Facts:
    """Return the facts with one member in another phase, drained by the proxies."""
    machine, cluster = facts.machines[name], cluster_in(facts)
    assert machine.stamp is not None
    assert cluster is not None
    machines = {**facts.machines, name: replace(machine, stamp=replace(machine.stamp, phase=phase))}
    proxies = {
        key: replace(proxy, backends={**proxy.backends, name: replace(proxy.backends[name], status="drained")})
        for key, proxy in cluster.proxies.items()
        if isinstance(proxy, Proxy)
    }
    facts = replace(facts, machines=machines)
    return seeing(facts, cluster=databases.build_cluster(PLATFORM, facts, cluster.members, proxies))


def copies(plan: Plan) -> list[str]:
    return [step.target for step in plan.steps if step.action is Action.BACKUP]


@pytest.mark.parametrize("seed", range(10))
def test_a_reader_that_stays_is_backed_up_before_any_member_leaves(seed: int) -> None:
    facts = five()
    facts, done = follow(PLATFORM, facts, lambda f: plan_tiers(PLATFORM, f, DOWN), random.Random(seed))
    assert len(members(facts)) == 3
    assert [key for key in done if key.startswith("backup")] == ["backup shop-db-3"]
    leaves = [key for key in done if key.startswith(("drain shop-db", "leave", "destroy shop-db"))]
    assert leaves
    assert done.index("backup shop-db-3") < min(map(done.index, leaves))
    assert isinstance(facts.get(DatabaseFacts).backup, Backup)


@pytest.mark.parametrize(
    ("halves", "same_view", "copied"),
    [((5,), True, "shop-db-5"), ((3, 1), True, "shop-db-3"), ((3, 2), True, "shop-db-3"), ((1, 3), True, "shop-db-1"),
     ((2, 2), False, "shop-db-2"), ((2, 2), True, "")],
    ids=str,
)  # fmt: skip
def test_in_a_split_cluster_the_partition_that_the_shop_writes_to_is_backed_up(
    halves: tuple[int, ...], same_view: bool, copied: str
) -> None:
    """An operator made the other partition primary: its members look healthy, but have stale data."""
    facts = facts_with_databases(PLATFORM, count=sum(halves))
    cluster = cluster_in(facts)
    assert cluster is not None
    places = [(size, index, 0 if same_view else half) for half, size in enumerate(halves) for index in range(size)]
    answers = {
        name: replace(member, size=size, index=index, view=(member.view or 0) + half)
        for (name, member), (size, index, half) in zip(sorted(cluster.members.items()), places, strict=True)
        if isinstance(member, Member)
    }
    plan = backups.plan(PLATFORM, seeing(facts, cluster=replace(cluster, members=answers)), AT)
    assert copies(plan) == ([copied] if copied else [])
    assert [refusal.reference for refusal in plan.refusals] == ([] if copied else ["galera-views-differ"])


def test_the_plan_names_the_member_that_is_backed_up() -> None:
    shrink = {change.machine: change for change in plan_tiers(PLATFORM, five(), DOWN).changes}
    assert (shrink["shop-db-3"].kind, shrink["shop-db-5"].kind) == ("backup", "remove")
    facts = facts_with_databases(PLATFORM)
    new = {c.machine: c for c in plan_tiers(PLATFORM, facts, {"db": 3}, frozenset({"shop-db-2"})).changes}
    assert new["shop-db-4"].kind == "create"
    assert "backed up" in new["shop-db-4"].why
    assert "backed up" in next(c for c in recovering(PLATFORM).changes if c.kind == "bootstrap").why


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize("name", ["shop-db-1", "shop-db-2", "shop-db-3"])
def test_a_replaced_member_leaves_after_its_replacement_serves_and_is_backed_up(name: str, seed: int) -> None:
    facts, chance = facts_with_databases(PLATFORM), random.Random(seed)
    replaced = frozenset({name})
    facts, done = follow(PLATFORM, facts, lambda f: plan_tiers(PLATFORM, f, {"db": 3}, replaced), chance)
    assert order(done, "serve shop-db-4", "backup shop-db-4", f"drain {name}", f"await-destroy {name}")


@pytest.mark.parametrize("seed", range(10))
def test_a_backup_delays_no_step_that_adds_capacity(seed: int) -> None:
    chance = random.Random(seed)
    repaired = without(PLATFORM, five(), "shop-db-2", lambda m: replace(m, health="down"))
    for facts, targets, replaced in (
        (five(), {"db": 3, "web": 4}, frozenset[str]()),
        (repaired, {"db": 5, "web": 4}, frozenset({"shop-db-5"})),
    ):
        plan = plan_tiers(PLATFORM, facts, targets, replaced)
        behind = {f"backup {name}" for name in copies(plan)}
        assert behind
        while more := {step.key for step in plan.steps if step.after & behind} - behind:
            behind |= more
        gives = (Action.CLONE, Action.JOIN, Action.ADD_BACKEND, Action.SERVE, Action.UNDRAIN, Action.CONVERGE)
        assert not [step for step in plan.steps if step.key in behind and step.action in gives]
        follow(PLATFORM, facts, lambda f, t=targets, r=replaced: plan_tiers(PLATFORM, f, t, r), chance)  # type: ignore[misc]


@pytest.mark.parametrize(
    ("backup", "due"),
    [
        (None, True),
        (saved(60), False),
        (saved(3600), False),
        (saved(3601), True),
        (saved(-30), False),
        (saved(-61), True),
        (saved(-9e6), True),  # two clocks differ a little, or one is wrong
        (replace(saved(60), uuid="9" * 36), True),  # of another cluster
    ],
)
def test_a_recent_backup_of_this_cluster_is_not_repeated(backup: Backup | None, due: bool) -> None:
    assert bool(copies(plan_tiers(PLATFORM, five(backup=backup), DOWN))) is due


@pytest.mark.parametrize(("writer", "source"), [("shop-db-1", "shop-db-3"), ("shop-db-3", "shop-db-2")])
def test_the_writer_is_spared(writer: str, source: str) -> None:
    assert copies(plan_tiers(PLATFORM, with_writer(five(), writer), DOWN)) == [source]


def test_no_backup_is_planned_if_no_member_leaves() -> None:
    for targets in ({"db": 5, "web": 2}, {"db": 7}, {"web": 4}, {"web": 2, "lb": 2, "proxy": 2}):
        assert copies(plan_tiers(PLATFORM, five(), targets)) == []
    half_made = in_phase(five(), "shop-db-5", Phase.BUILDING)
    assert copies(plan_tiers(PLATFORM, half_made, {"db": 4})) == []


@pytest.mark.parametrize("seed", range(5))
def test_a_member_that_has_begun_to_leave_continues_without_another_backup(seed: int) -> None:
    leaving = in_phase(five(), "shop-db-5", Phase.DRAINING)
    assert copies(plan_tiers(PLATFORM, leaving, {"db": 4})) == []
    _, done = follow(PLATFORM, leaving, lambda f: plan_tiers(PLATFORM, f, DOWN), random.Random(seed))
    assert order(done, "backup shop-db-3", "drain shop-db-4")
    assert not next(s for s in plan_tiers(PLATFORM, leaving, DOWN).steps if s.key == "leave shop-db-5").after & {
        "backup shop-db-3"
    }


def test_without_a_backup_directory_the_plan_warns_and_makes_no_backup() -> None:
    plan = plan_tiers(BARE, five(), DOWN)
    assert copies(plan) == []
    assert ["database.cluster.backup" in warning for warning in plan.warnings] == [True]
    assert not plan_tiers(BARE, five(), {"db": 5, "web": 4}).warnings
    assert not plan_tiers(PLATFORM, five(), DOWN).warnings


def test_an_unusable_backup_directory_refuses_only_plans_that_need_a_backup() -> None:
    blind = five(backup=Unknown("it does not exist and cannot be created"))
    plan = plan_tiers(PLATFORM, blind, DOWN)
    assert [(r.reference, r.subject, r.machine) for r in plan.refusals] == [
        ("backup-folder", "/srv/backups", "shop-db-3")
    ]
    assert not plan_tiers(PLATFORM, blind, {"db": 5, "web": 4}).refusals


def test_an_approval_holds_whether_a_backup_is_due_or_not() -> None:
    """An hour may pass between approval and the last step. Meanwhile a backup may become too old, or be made."""
    with_copy, without_copy = (plan_tiers(PLATFORM, five(backup=b), DOWN) for b in (None, saved(60)))
    assert with_copy.digest == without_copy.digest
    given = approval.approve(without_copy, "anna", AT, without_copy.digest)
    assert approval.covers(given, with_copy)
    assert "shop-db-3" not in given.changes["up"]


def test_the_run_s_own_backup_passes_the_gates_and_any_other_backup_fails_them() -> None:
    facts = five()
    member = cluster_in(facts).members["shop-db-3"]
    assert isinstance(member, Member)
    busy = replace(member, busy=("backup (BACKUP STAGE START)",), state=2, receive_queue=50.0)
    proxies = {
        name: replace(
            proxy, backends={**proxy.backends, "shop-db-3": replace(proxy.backends["shop-db-3"], status="down")}
        )
        for name, proxy in cluster_in(facts).proxies.items()
        if isinstance(proxy, Proxy)
    }
    cluster = replace(cluster_in(facts), members={**cluster_in(facts).members, "shop-db-3": busy}, proxies=proxies)
    theirs = seeing(facts, cluster=cluster)
    closed = {refusal.reference for refusal in plan_tiers(PLATFORM, theirs, DOWN).refusals}
    assert closed == {"galera-busy", "galera-not-synced", "galera-lagging", "proxies-disagree"}
    for copied, refused in ((frozenset({"shop-db-3"}), False), (frozenset({"shop-db-2"}), True)):
        ours = seeing(facts, cluster=replace(cluster, being_backed_up=copied))
        assert bool(plan_tiers(PLATFORM, ours, DOWN).refusals) is refused


@pytest.mark.parametrize("seed", range(10))
def test_however_often_the_run_is_killed_every_leave_has_a_backup_before_it(seed: int) -> None:
    chance = random.Random(seed)
    facts = five()
    for _ in range(60):
        plan = plan_tiers(PLATFORM, facts, DOWN)
        if not plan.steps:
            break
        step = chance.choice(find_ready_steps(plan, frozenset()))
        if step.action is Action.DRAIN and step.target.startswith("shop-db"):
            assert isinstance(facts.get(DatabaseFacts).backup, Backup)
        facts = predict.predict_step(PLATFORM, facts, plan, step)
        if chance.random() < 0.2:
            facts = replace(facts, at=facts.at + 4000)  # long enough for the backup to become too old
            facts = replace(facts, quiet_since={})
    assert len(members(facts)) == 3


# Recovery


def recovering(platform: Platform, backup: Backup | Unknown | None = None) -> Plan:
    facts = seeing(crashed(stopped(0), stopped(1), stopped(0)), backup=backup)
    return recovery.plan(platform, facts, "shop-db-2")


def test_the_bootstrap_member_is_backed_up_first() -> None:
    plan = recovering(PLATFORM)
    assert copies(plan) == ["shop-db-2"]
    made = next(step for step in plan.steps if step.action is Action.BOOTSTRAP)
    copy = next(step for step in plan.steps if step.action is Action.BACKUP)
    bars = {step.key for step in plan.steps if step.action is Action.FORBID_BOOTSTRAP}
    assert made.after == {copy.key, *bars}
    assert copy.after == bars
    assert plan.digest == recovering(BARE).digest


def test_a_recent_backup_of_another_transaction_does_not_count() -> None:
    assert copies(recovering(PLATFORM, saved(60, seqno=0))) == ["shop-db-2"]
    assert copies(recovering(PLATFORM, replace(saved(60), uuid="9" * 36))) == ["shop-db-2"]
    assert copies(recovering(PLATFORM, saved(9000, seqno=1))) == []


def test_a_recovery_warns_without_a_backup_directory_and_is_refused_with_a_broken_one() -> None:
    assert ["database.cluster.backup" in warning for warning in recovering(BARE).warnings] == [True]
    blind = recovering(PLATFORM, Unknown("it cannot be written to"))
    assert [refusal.reference for refusal in blind.refusals] == ["backup-folder"]


@pytest.mark.parametrize("seed", range(5))
def test_a_recovery_with_a_backup_runs_to_completion(seed: int) -> None:
    facts = crashed(stopped(0), stopped(1), stopped(0))
    plan = recovery.plan(PLATFORM, facts, "shop-db-2")
    facts, done = follow_recovery(facts, plan, random.Random(seed), platform=PLATFORM)
    assert order(done, "forbid-bootstrap shop-db-1", "backup shop-db-2", "bootstrap shop-db-2", "join shop-db-1")
    assert members(facts) == {"shop-db-1", "shop-db-2", "shop-db-3"}


def test_after_a_manual_restore_the_wiped_members_join() -> None:
    """One member has the restored data and has bootstrapped the cluster. The other two were wiped."""
    facts = with_member(crashed(stopped(9), stopped(-1, NIL_UUID), stopped(-1, NIL_UUID)), "shop-db-1", seqno=41)
    plan = recovery.plan(PLATFORM, facts, "shop-db-1")
    assert not plan.refusals, [str(refusal) for refusal in plan.refusals]
    assert [step.key for step in plan.steps] == [
        "join shop-db-2", "await-sync shop-db-2", "join shop-db-3", "await-sync shop-db-3",
    ]  # fmt: skip


def test_a_platform_without_database_nodes_has_nothing_to_back_up_and_is_not_refused() -> None:
    unstarted = with_machine(crashed(stopped(-1, NIL_UUID)), "shop-db-1", phase=Phase.BUILDING)
    for facts in (crashed(), unstarted):
        assert backups.plan(PLATFORM, facts, AT) == Plan(finding="There is no database to back up yet.")


def test_an_unreachable_bucket_has_its_own_refusal() -> None:
    (refusal,) = backups.check_backup_storage(BackupConfig(bucket="backups"), five(backup=Unknown("timeout")), "")
    assert refusal.reference == "backup-bucket"
