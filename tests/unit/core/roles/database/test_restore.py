"""Restoring a backup, run to completion in the model: no data is wiped unless it is in a backup."""

import random
from dataclasses import replace

import pytest

from tests.support.fact_builders import cluster_in, seeing, with_machine
from tests.support.sample_database_tier import PLATFORM, UUID, facts_with_databases, members, stopped
from tests.support.sample_platforms import serving
from thems_jobs.core.facts import Facts, Phase, Unknown, UnmanagedVm
from thems_jobs.core.plan import Action, Plan, Step, find_ready_steps
from thems_jobs.core.planners import predict
from thems_jobs.core.record import Record, ReleaseState
from thems_jobs.core.roles.database import restore
from thems_jobs.core.roles.database.facts import NO_DATABASE, Backup, DatabaseFacts, MemberState, Position, Recovery
from thems_jobs.core.roles.database.members import NIL_UUID
from thems_jobs.core.roles.database.replay import Target
from thems_jobs.core.runs import approval
from thems_jobs.core.shop.deploy import InstalledReleases
from thems_jobs.core.shop.history import Deployment, RecoveryFacts, warn_of_return
from thems_jobs.core.shop.lockfile import Lock, Locked

OLD = "shop-db-3-20261201T010000Z"
NAMES = ("shop-db-1", "shop-db-2", "shop-db-3")
COPY = Backup(1000.0, "shop-db-3", UUID, 41, f"/srv/backups/{OLD}.tar.gz")


def damaged(*seqnos: int, running: bool = True, copies: tuple[Backup, ...] = (COPY,)) -> Facts:
    """Return the facts of a cluster whose data is to be replaced."""
    states = {name: MemberState(running, UUID, seqno, "member") for name, seqno in zip(NAMES, seqnos, strict=True)}
    facts = facts_with_databases(PLATFORM)
    down = replace(cluster_in(facts), members=dict.fromkeys(NAMES, Unknown("connection refused")))
    databases, intact = cluster_in(facts) if running else down, {one.name: "" for one in copies}
    return seeing(facts, cluster=databases, all_member_states=states, backups=copies, damage=intact)


def plan(facts: Facts, name: str = OLD, since: float = 0.0) -> Plan:
    return restore.plan(PLATFORM, facts, name, since)


def standings(facts: Facts) -> dict[str, MemberState]:
    return {
        name: seen for name, seen in facts.get(DatabaseFacts).all_member_states.items() if isinstance(seen, MemberState)
    }


def expect_copied(facts: Facts, step: Step) -> None:
    """Assert that data is only wiped after all members have stopped and its latest state is in a backup."""
    seen = standings(facts)
    if step.action is Action.WIPE_DB and seen[step.target].uuid != NIL_UUID:
        assert not any(standing.running for standing in seen.values())
        assert any(copy.seqno >= seen[step.target].seqno for copy in facts.get(DatabaseFacts).backups)


@pytest.mark.parametrize("seed", range(40))
def test_however_it_is_interrupted_all_members_get_the_data_of_the_backup(seed: int) -> None:
    chance, facts, done = random.Random(seed), damaged(90, 90, 88, running=seed % 2 == 0), list[str]()
    remaining = plan(facts)
    approved = approval.approve(remaining, "anna", 0, "")
    while remaining.steps:
        assert not remaining.refusals
        assert approval.covers(approved, remaining)
        for step in chance.sample(ready := find_ready_steps(remaining, frozenset()), chance.randint(1, len(ready))):
            expect_copied(facts, step)
            facts = predict.predict_step(PLATFORM, facts, remaining, step)
            done.append(step.key)
        rest = plan(facts)
        assert {step.key for step in rest.steps} == {step.key for step in remaining.steps} - set(done)
        remaining = rest
    assert members(facts) == set(NAMES)
    assert {(s.uuid, s.seqno, s.emptied_for) for s in standings(facts).values()} == {(UUID, 41, OLD)}
    assert len(done) == len(set(done)), "something was done twice"
    assert "Nothing to do" in remaining.finding


def test_what_was_written_after_the_cluster_came_back_is_never_removed() -> None:
    """A run was killed while the last member was joining, and then the power failed."""
    facts = damaged(60, 55, 0, running=False)
    states = {name: replace(s, emptied_for=OLD, emptied_at=2000.0) for name, s in standings(facts).items()}
    states["shop-db-3"] = replace(states["shop-db-3"], uuid=NIL_UUID, seqno=-1)
    facts = seeing(facts, all_member_states=states)
    steps = plan(facts).steps
    assert not {step.action for step in steps} & {Action.WIPE_DB, Action.RESTORE_DB, Action.STOP_DB}
    assert next((s.target, s.note) for s in steps if s.action is Action.BOOTSTRAP) == ("shop-db-1", f"{UUID}:60")
    again = plan(facts, since=3000.0)
    assert {step.target for step in again.steps if step.action is Action.WIPE_DB} == set(NAMES), "--force begins again"


def test_data_that_is_already_in_a_backup_is_not_backed_up_again() -> None:
    now = Backup(5000.0, "shop-db-1", UUID, 90, "/srv/backups/shop-db-1-20261202T010000Z.tar.gz")
    stopped = damaged(90, 90, 90, running=False, copies=(now, COPY))
    assert Action.BACKUP not in {step.action for step in plan(stopped).steps}
    # After an earlier restore, the same seqno may stand for other data.
    states = {name: replace(s, emptied_for="another", emptied_at=6000.0) for name, s in standings(stopped).items()}
    later = seeing(stopped, all_member_states=states)
    assert Action.BACKUP in {step.action for step in plan(later).steps}


def test_the_backup_must_be_named_and_the_refusal_lists_them_all() -> None:
    tested = replace(COPY, path="/srv/backups/shop-db-1-20261130T010000Z.tar.gz", proved_at=9.0)
    for name in ("", "shop-db-9-20261201T010000Z"):
        (refusal,) = plan(damaged(9, 9, 9, copies=(COPY, tested)), name).refusals
        assert refusal.reference == "backup-not-specified"
        assert f"newest first: {OLD}, {tested.name} (tested)" in refusal.measured
        assert f"thems-jobs restore {OLD}" in refusal.remedy


def test_an_unreachable_member_is_refused_because_it_might_keep_the_old_data() -> None:
    facts = damaged(9, 9, 9)
    states = {**standings(facts), "shop-db-2": Unknown("it does not respond")}
    found = plan(seeing(facts, all_member_states=states)).refusals
    assert [(refusal.reference, refusal.subject) for refusal in found] == [("recovery-unreadable", "shop-db-2")]


def test_the_result_of_a_replay_is_restored_like_a_backup_and_the_plan_names_the_lost_orders() -> None:
    replayed = replace(COPY, recovery=Recovery(Target(1000).key, 1000, orders=12, last_order=40))
    facts = seeing(damaged(90, 90, 90, copies=(replayed,)), loss=("Lost: 1 order.",))
    found = restore.plan(PLATFORM, facts, Target(1000), 0.0)
    assert found.steps == plan(facts).steps
    assert found.notes[1:] == ("The restored shop has 12 orders, up to #40.", "Lost: 1 order.")
    assert restore.plan(PLATFORM, facts, Target(1001), 0.0).refusals


def test_without_database_nodes_the_restore_is_refused() -> None:
    facts = damaged(90, 90, 90)
    others = {name: machine for name, machine in facts.machines.items() if machine.tier != "db"}
    (refusal,) = plan(replace(facts, machines=others)).refusals
    assert "thems-jobs provision db" in refusal.remedy


def half_wiped() -> Facts:
    """Return the facts after a run that was killed when it had wiped one node."""
    now = Backup(5000.0, "shop-db-1", UUID, 90, "/srv/backups/shop-db-1-20261202T010000Z.tar.gz")
    facts = damaged(90, 90, 88, running=False, copies=(now, COPY))
    return seeing(
        facts, all_member_states=standings(facts) | {"shop-db-3": MemberState(False, NIL_UUID, -1, "none", "", OLD)}
    )


@pytest.mark.parametrize("facts", [damaged(90, 90, 90), half_wiped()], ids=["new", "resumed"])
@pytest.mark.parametrize("damage", [{OLD: "it cannot be decrypted"}, {}], ids=["damaged", "not read"])
def test_nothing_starts_unless_the_whole_backup_was_read(facts: Facts, damage: dict[str, str]) -> None:
    found = plan(seeing(facts, damage=damage))
    assert [(one.reference, one.subject, one.machine) for one in found.refusals] == [("backup-unreadable", OLD, "")]
    assert not any(map(found.is_ungated, found.steps))


def test_the_backup_of_the_current_data_is_read_too_and_taken_again_if_it_is_damaged() -> None:
    facts = seeing(half_wiped(), damage={})
    safety = facts.get(DatabaseFacts).backups[0].name

    def after_reading(damage: dict[str, str]) -> tuple[str, bool]:
        """Return the next backup to read, and whether the current data is backed up again."""
        seen = seeing(facts, damage=damage)
        unread = restore.find_unread_backup(PLATFORM, seen, OLD, 0.0)
        return unread.name if unread else "", Action.BACKUP in {step.action for step in plan(seen).steps}

    assert after_reading({}) == (OLD, True)
    assert after_reading({OLD: "it is truncated"}) == ("", True), "the restore is refused anyway"
    assert after_reading({OLD: ""}) == (safety, True)
    assert after_reading({OLD: "", safety: ""}) == ("", False)
    assert after_reading({OLD: "", safety: "it is truncated"}) == ("", True)
    assert after_reading({OLD: "", safety: NO_DATABASE}) == ("", False), "the node had lost that file itself"


def test_a_restore_that_only_has_to_join_nodes_does_not_need_its_backup() -> None:
    facts = damaged(60, 55, 50, running=False)
    states = {name: replace(s, emptied_for=OLD, emptied_at=2000.0) for name, s in standings(facts).items()}
    facts = seeing(facts, all_member_states=states, damage={})
    assert plan(facts).steps
    assert not plan(facts).refusals
    assert restore.find_unread_backup(PLATFORM, facts, OLD, 0.0) is None


@pytest.mark.parametrize(
    ("version", "refused"), [("11.8.3", True), ("10.11.19", False), ("10.6.1", False), ("", False)]
)
def test_a_backup_of_a_newer_release_series_is_refused(version: str, refused: bool) -> None:
    facts = damaged(90, 90, 90, copies=(replace(COPY, version=version),))
    states = {name: replace(s, version="10.11.6-MariaDB") for name, s in standings(facts).items()}
    references = {one.reference for one in plan(seeing(facts, all_member_states=states)).refusals}
    assert references == ({"database-version-mismatch"} if refused else set())


@pytest.mark.parametrize(("tier", "blocks"), [("web", False), ("db", True), ("proxy", True), ("", True)])
def test_a_vm_without_a_stamp_blocks_only_if_it_may_concern_the_database(tier: str, blocks: bool) -> None:
    facts, vm = damaged(90, 90, 88), UnmanagedVm(7000, "some-vm", "shop", "no stamp", tier=tier)
    assert bool(plan(replace(facts, unmanaged_vms=(vm,))).refusals) is blocks


@pytest.mark.parametrize(
    ("changes", "reference"), [({"quorate": False}, "no-quorum"), ({"record": Unknown("gone")}, "record-unreadable")]
)
def test_it_needs_a_quorate_cluster_and_its_record(changes: dict[str, object], reference: str) -> None:
    assert [one.reference for one in plan(seeing(damaged(90, 90, 88), **changes)).refusals] == [reference]


@pytest.mark.parametrize(("name", "references"), [("shop-db-4", ["recovery-unreadable"]), ("shop-web-4", [])])
def test_an_unreachable_standby_node_is_refused_because_it_would_keep_the_old_data(
    name: str, references: list[str]
) -> None:
    vm = UnmanagedVm(7000, name, "shop", "node pve3 is offline", kept=True)
    assert [one.reference for one in plan(replace(damaged(90, 90, 88), unreachable_vms=(vm,))).refusals] == references


def test_the_backup_that_undoes_a_restore_is_the_last_one_before_it() -> None:
    def take(at: float, name: str) -> Backup:
        return Backup(at, "shop-db-1", UUID, 90, f"/srv/backups/{name}.tar.gz", positions=(Position(UUID, 90, at),))

    restored = replace(COPY, positions=(Position(UUID, 41, 1000), Position("new cluster", 41, 5000)))
    replayed = replace(take(4000, "replayed"), recovery=Recovery(Target(3000).key, 3000))
    backups = [take(6000, "afterwards"), replayed, take(3500, "before"), restored]
    advice = ("To undo that:", " thems-jobs restore before")
    assert restore.describe_result(backups, OLD, "UTC") == (f"The shop is restored to {OLD}.", advice)


def list_targets(facts: Facts, action: Action) -> list[str]:
    found = plan(facts)
    assert not found.refusals
    return [step.target for step in found.steps if step.action is action]


@pytest.mark.parametrize("count", [0, 3])
def test_a_member_on_an_offline_node_is_refused(count: int) -> None:
    vm = UnmanagedVm(1303, "shop-db-4", "shop", "node pve3 is offline")
    facts = replace(damaged(90, 90, 88), machines=facts_with_databases(PLATFORM, count).machines, unreachable_vms=(vm,))
    assert [one.reference for one in plan(facts).refusals] == ["node-offline"]


@pytest.mark.parametrize(
    "facts",
    [damaged(41, 41, 41), damaged(41, 41, 41, running=False, copies=(replace(COPY, recovery=Recovery("", 1000)),))],
    ids=["the nodes still take writes", "it is the result of a replay"],
)
def test_a_backup_with_the_same_seqno_does_not_count_if_the_data_may_differ(facts: Facts) -> None:
    assert list_targets(facts, Action.BACKUP) == ["shop-db-1"]


def test_empty_nodes_are_not_backed_up() -> None:
    facts = seeing(damaged(0, 0, 0, running=False), all_member_states=dict.fromkeys(NAMES, stopped(-1, NIL_UUID)))
    assert list_targets(facts, Action.BACKUP) == []


def test_a_node_that_was_joining_the_old_cluster_is_joined_again_after_its_wipe() -> None:
    facts = with_machine(damaged(90, 90, 88), "shop-db-3", joining=True)
    assert list_targets(facts, Action.JOIN) == ["shop-db-2", "shop-db-3"]


def test_a_vm_that_is_only_reserved_is_left_out() -> None:
    facts = with_machine(damaged(90, 90, 88), "shop-db-3", exists=False, stamp=None)
    assert list_targets(facts, Action.WIPE_DB) == ["shop-db-2", "shop-db-1"]


def test_a_node_that_reports_no_version_is_not_refused_as_too_old() -> None:
    assert not plan(damaged(90, 90, 90, copies=(replace(COPY, version="11.8.3"),))).refusals


@pytest.mark.parametrize(("emptied_for", "discarded"), [("", ["shop-db-4"]), (OLD, [])])
def test_a_standby_node_is_discarded_only_with_the_old_data(emptied_for: str, discarded: list[str]) -> None:
    facts, standby = damaged(60, 55, 50, running=False), serving(PLATFORM, "db", 4, phase=Phase.READY, running=False)
    states = {name: replace(s, emptied_for=emptied_for) for name, s in standings(facts).items()}
    facts = seeing(facts, all_member_states=states, machines={**facts.machines, standby.name: standby})
    assert list_targets(facts, Action.AWAIT_DESTROY) == discarded


def test_a_refusal_names_what_was_asked_for_even_without_any_backup() -> None:
    for source, named in (("", "nothing"), (OLD, OLD), (Target(1000), Target(1000).key)):
        (refusal,) = restore.plan(PLATFORM, damaged(9, 9, 9, copies=()), source, 0.0).refusals
        assert refusal.measured == f"{named}; newest first: there are none"


def test_no_undo_is_offered_without_a_backup_from_before_the_restore() -> None:
    positions = (Position(UUID, 41, 1000), Position("new cluster", 41, 5000))
    replayed = replace(COPY, positions=positions, recovery=Recovery(Target(1000).key, 1000))
    assert restore.describe_result([replayed], OLD, "UTC")[1] == ()


def test_the_list_calls_verified_only_what_was_verified() -> None:
    plain = replace(COPY, size=3 << 19)
    assert restore.describe_backup(plain, "UTC").split() == [OLD, "1.5", "MiB"]
    assert restore.describe_backup(replace(plain, proved_at=9.0), "UTC").endswith("MiB  verified")
    assert "MiB  replayed to 1970-01-01" in restore.describe_backup(replace(plain, recovery=Recovery("", 1000)), "UTC")


def test_a_backup_from_the_moment_of_a_wipe_does_not_count_for_the_data_after_it() -> None:
    facts = damaged(41, 41, 41, running=False)
    states = {name: replace(s, emptied_for="another", emptied_at=COPY.at) for name, s in standings(facts).items()}
    assert list_targets(seeing(facts, all_member_states=states), Action.BACKUP) == ["shop-db-1"]


def test_no_backup_of_the_current_data_is_read_while_the_nodes_still_take_writes() -> None:
    now = Backup(5000.0, "shop-db-1", UUID, 90, "/srv/backups/shop-db-1-20261202T010000Z.tar.gz")
    facts = seeing(damaged(90, 90, 90, copies=(now, COPY)), damage={OLD: ""})
    assert restore.find_unread_backup(PLATFORM, facts, OLD, 0.0) is None


def test_a_resumed_restore_announces_no_loss_once_the_old_data_is_wiped() -> None:
    facts = damaged(60, 55, 50, running=False)
    states = {name: replace(s, emptied_for=OLD) for name, s in standings(facts).items()}
    assert "is removed from the shop" in plan(facts).notes[0]
    assert plan(seeing(facts, all_member_states=states)).notes == ()


THEN, NOW = "a" * 64, "b" * 64


def with_release(recovery: RecoveryFacts, live: str = NOW) -> Facts:
    """Return the facts of a shop whose web servers run the release `live`."""
    facts = damaged(90, 90, 90)
    web = {one.name: InstalledReleases(live, frozenset({live})) for one in facts.list_machines("web")}
    assert web
    return seeing(facts, record=Record(delivered=ReleaseState(live)), installed=web).updated(recovery)


def test_a_restore_warns_of_the_secrets_of_an_older_release() -> None:
    old, new = (Locked("", "", digit * 64) for digit in "12")
    then = Deployment(THEN, lock=Lock({"site/constants/AUTH_KEY": old, "site/constants/ERP_TOKEN": old}, THEN))
    now = Lock({"site/constants/ERP_TOKEN": old, "site/constants/SHIP_TOKEN": new}, NOW)
    secrets = ["AUTH_KEY", "ERP_TOKEN", "SHIP_TOKEN"]
    warnings = warn_of_return(Deployment(NOW, lock=now), then, secrets)
    assert "previous secrets in AUTH_KEY. " in str(plan(with_release(RecoveryFacts(then, warnings=warnings))).warnings)

    rolled_back = Deployment("c" * 64, NOW, replace(now, before={"site/constants/AUTH_KEY": old}))
    assert warn_of_return(rolled_back, then, secrets) == (), "they are back already"
    assert warn_of_return(Deployment(""), then, secrets) == (), "an empty site has no newer ones"


@pytest.mark.parametrize("live", [NOW, ""], ids=["a newer release", "an empty site"])
@pytest.mark.parametrize("seed", range(20))
def test_no_release_runs_on_the_data_of_another(seed: int, live: str) -> None:
    chance, facts, done = random.Random(seed), with_release(RecoveryFacts(Deployment(THEN)), live), list[Action]()
    approved = approval.approve(plan(facts), "anna", 0, "")
    assert f"Release {THEN[:12]} was live then, and returns." in plan(facts).notes[-1]
    while (remaining := plan(facts)).steps:
        assert approval.covers(approved, remaining)
        step = chance.choice(find_ready_steps(remaining, frozenset()))
        facts = predict.predict_step(PLATFORM, facts, remaining, step)
        done.append(step.action)
    order = [Action.UNPACK_RELEASE, Action.STOP_DB, Action.WIPE_DB, Action.RETURN_RELEASE, Action.ACTIVATE_RELEASE]
    order += [Action.REOPEN, Action.JOIN]
    ranks = [order.index(action) for action in done if action in order]
    assert (ranks == sorted(ranks), {*ranks}) == (True, {*range(len(order))})
    later = seeing(facts, record=Record(delivered=ReleaseState(NOW)))
    assert not plan(later).steps, "a finished restore does not undo later deployments"


@pytest.mark.parametrize(
    ("recovery", "said"),
    [
        (RecoveryFacts(), "is not recorded. The current one stays, and its migrations run first"),
        (RecoveryFacts(is_lost=True), "is no longer stored. The current one stays"),
        (RecoveryFacts(Deployment(NOW)), "was live then, and stays"),
    ],
)
def test_the_plan_says_why_the_release_stays(recovery: RecoveryFacts, said: str) -> None:
    found = plan(with_release(recovery))
    assert said in found.notes[-1]
    assert {step.action for step in found.steps} & {Action.RETURN_RELEASE, Action.REOPEN} == {Action.REOPEN}


def test_a_restore_is_only_plain_success_if_staff_have_nothing_to_look_at() -> None:
    assert restore.describe_leftovers({}, {"set_back": 0, "flagged": 0, "unchecked": 0}, stays_closed=False) == []
    found = restore.describe_leftovers({"ship": 2}, {"set_back": 1, "flagged": 3, "unchecked": 4}, stays_closed=True)
    assert [" ".join(line.split()[:3]) for line in found] == [
        "2 scheduled actions", "1 order was", "3 payments need", "4 payments are", "Maintenance mode is",
    ]  # fmt: skip
