"""Going back to a backup, followed to its end in the model: no data is removed that is in no copy."""

import random
from dataclasses import replace

import pytest

from tests.support.fact_builders import cluster_in, seeing
from tests.support.sample_database_tier import PLATFORM, UUID, facts_with_databases, members
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.plan import Action, Plan, Step, find_ready_steps
from thems_jobs.core.planners import predict
from thems_jobs.core.roles.database import restore
from thems_jobs.core.roles.database.facts import Backup, DatabaseFacts, MemberState
from thems_jobs.core.roles.database.members import NIL_UUID
from thems_jobs.core.runs import approval

OLD = "shop-db-3-20261201T010000Z"
NAMES = ("shop-db-1", "shop-db-2", "shop-db-3")
COPY = Backup(1000.0, "shop-db-3", UUID, 41, f"/srv/backups/{OLD}.tar.gz")


def damaged(*seqnos: int, running: bool = True, copies: tuple[Backup, ...] = (COPY,)) -> Facts:
    """Facts of a cluster whose data nobody wants to keep."""
    told = {name: MemberState(running, UUID, seqno, "member") for name, seqno in zip(NAMES, seqnos, strict=True)}
    facts = facts_with_databases(PLATFORM)
    down = replace(cluster_in(facts), members=dict.fromkeys(NAMES, Unknown("connection refused")))
    databases = cluster_in(facts) if running else down
    return seeing(facts, cluster=databases, all_member_states=told, backups=copies)


def plan(facts: Facts, name: str = OLD, since: float = 0.0) -> Plan:
    return restore.plan(PLATFORM, facts, name, since)


def standings(facts: Facts) -> dict[str, MemberState]:
    return {
        name: seen for name, seen in facts.get(DatabaseFacts).all_member_states.items() if isinstance(seen, MemberState)
    }


def expect_copied(facts: Facts, step: Step) -> None:
    """Data is removed only if the newest of it is in a copy that was made after it stopped."""
    seen = standings(facts)
    if step.action is Action.EMPTY and seen[step.target].uuid != NIL_UUID:
        assert not any(standing.running for standing in seen.values())
        assert any(copy.seqno >= seen[step.target].seqno for copy in facts.get(DatabaseFacts).backups)


@pytest.mark.parametrize("seed", range(40))
def test_however_it_is_interrupted_all_members_get_the_copy_s_data(seed: int) -> None:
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
    """As if a run had been killed while the last machine was joining, and then the power had gone."""
    facts = damaged(60, 55, 0, running=False)
    told = {name: replace(s, emptied_for=OLD, emptied_at=2000.0) for name, s in standings(facts).items()}
    told["shop-db-3"] = replace(told["shop-db-3"], uuid=NIL_UUID, seqno=-1)
    facts = seeing(facts, all_member_states=told)
    steps = plan(facts).steps
    assert not {step.action for step in steps} & {Action.EMPTY, Action.LOAD, Action.HALT}
    assert next((s.target, s.note) for s in steps if s.action is Action.BOOTSTRAP) == ("shop-db-1", f"{UUID}:60")
    again = plan(facts, since=3000.0)
    assert {step.target for step in again.steps if step.action is Action.EMPTY} == set(NAMES), "--anew begins again"


def test_data_that_is_in_a_copy_already_is_not_copied_again() -> None:
    now = Backup(5000.0, "shop-db-1", UUID, 90, "/srv/backups/shop-db-1-20261202T010000Z.tar.gz")
    stopped = damaged(90, 90, 90, running=False, backups=(now, COPY))
    assert Action.BACKUP not in {step.action for step in plan(stopped).steps}
    # After an earlier return to a backup, the same number may stand for other data.
    told = {name: replace(s, emptied_for="another", emptied_at=6000.0) for name, s in standings(stopped).items()}
    later = seeing(stopped, all_member_states=told)
    assert Action.BACKUP in {step.action for step in plan(later).steps}


def test_a_person_names_the_copy_and_sees_them_all() -> None:
    tested = replace(COPY, path="/srv/backups/shop-db-1-20261130T010000Z.tar.gz", proved_at=9.0)
    for name in ("", "shop-db-9-20261201T010000Z"):
        (refusal,) = plan(damaged(9, 9, 9, backups=(COPY, tested)), name).refusals
        assert refusal.reference == "restore-not-named"
        assert f"newest first: {OLD}, {tested.name} (tested)" in refusal.measured
        assert f"thems-jobs restore {OLD}" in refusal.remedy


def test_a_machine_that_cannot_be_asked_might_keep_the_old_data() -> None:
    facts = damaged(9, 9, 9)
    told = {**standings(facts), "shop-db-2": Unknown("it does not answer")}
    found = plan(seeing(facts, all_member_states=told)).refusals
    assert [(refusal.reference, refusal.subject) for refusal in found] == [("recovery-unreadable", "shop-db-2")]
