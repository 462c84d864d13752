"""Recovery after a full outage: which member bootstraps, what is refused, and the plan run in the model."""

import random
from collections.abc import Mapping
from dataclasses import replace

import pytest

from tests.support import sample_clusters
from tests.support.fact_builders import cluster_in, seeing, with_machine
from tests.support.sample_database_tier import BARE as PLATFORM
from tests.support.sample_database_tier import (
    UUID,
    crashed,
    facts_with_databases,
    follow_recovery,
    members,
    stopped,
    with_member,
)
from thems_jobs.core.facts import Facts, Phase, Unknown, UnmanagedVm
from thems_jobs.core.plan import Action
from thems_jobs.core.record import Record
from thems_jobs.core.roles.database import recovery
from thems_jobs.core.roles.database.facts import MemberState
from thems_jobs.core.roles.database.galera import DONOR
from thems_jobs.core.roles.database.members import NIL_UUID

OTHER = "99999999-2222-3333-4444-555555555555"
NAMES = ("shop-db-1", "shop-db-2", "shop-db-3")
LOST_VMID = 1303  # of the tier's range


def refusals(facts: Facts, confirmed: str = "shop-db-1") -> set[tuple[str, str]]:
    return {(r.reference, r.subject) for r in recovery.plan(PLATFORM, facts, confirmed).refusals}


@pytest.mark.parametrize(
    ("seqnos", "order"),
    [
        ((9, 8, 7), (1, 2, 3)),
        ((7, 8, 9), (3, 2, 1)),
        ((7, 9, 9), (2, 3, 1)),
        ((5, 5, 5), (1, 2, 3)),
        ((0, 0, 1), (3, 1, 2)),
    ],
)
def test_the_newest_member_bootstraps_and_the_lowest_number_breaks_a_tie(
    seqnos: tuple[int, ...], order: tuple[int, ...]
) -> None:
    newest, *others = (f"shop-db-{number}" for number in order)
    plan = recovery.plan(PLATFORM, crashed(*map(stopped, seqnos)), newest)
    assert not plan.refusals, [str(refusal) for refusal in plan.refusals]
    assert [(change.kind, change.machine) for change in plan.changes] == [
        ("bootstrap", newest), *(("join", other) for other in others)
    ]  # fmt: skip
    assert f"{UUID}:{max(seqnos)}" in plan.changes[0].why
    assert ("the lowest number" in plan.changes[0].why) == (seqnos.count(max(seqnos)) > 1)
    assert [step.key for step in plan.steps if step.action is Action.BOOTSTRAP] == [f"bootstrap {newest}"]
    assert [step.target for step in plan.steps if step.action is Action.JOIN] == others


def test_the_approval_covers_the_exact_transaction_that_was_read() -> None:
    first, second = (recovery.plan(PLATFORM, crashed(*map(stopped, (n, 5, 4))), "shop-db-1") for n in (8, 9))
    assert first.digest != second.digest
    assert next(step.note for step in first.steps if step.action is Action.BOOTSTRAP) == f"{UUID}:8"


@pytest.mark.parametrize("confirmed", ["", "shop-db-1", "shop-db-3", "shop-db-9"])
def test_only_the_newest_member_can_be_confirmed(confirmed: str) -> None:
    plan = recovery.plan(PLATFORM, crashed(stopped(7), stopped(9), stopped(8)), confirmed)
    (refusal,) = plan.refusals
    assert refusal.reference == "recovery-not-confirmed"
    places = [refusal.measured.index(f"{name} {UUID}") for name in ("shop-db-2", "shop-db-3", "shop-db-1")]
    assert places == sorted(places), refusal.measured
    assert refusal.measured.startswith(f"it names {confirmed or 'no VM'};")
    assert refusal.remedy.endswith("--bootstrap shop-db-2")
    assert plan.steps, "the steps are still shown"


def test_the_plan_says_how_far_each_node_is_behind() -> None:
    changes = recovery.plan(PLATFORM, crashed(stopped(9), stopped(9), stopped(7)), "shop-db-1").changes
    assert [change.why for change in changes[1:]] == [
        f"{UUID}:9, equally new, but has a higher number", f"{UUID}:7, 2 behind",
    ]  # fmt: skip


def test_vms_that_are_switched_off_are_started_unless_a_node_is_named() -> None:
    facts = crashed(stopped(9), Unknown(recovery.NOT_RUNNING), stopped(7))
    facts = with_machine(facts, "shop-db-2", running=False, ssh_open=False)
    plan = recovery.plan(PLATFORM, facts, "")
    assert ([step.key for step in plan.steps], plan.refusals) == (["start shop-db-2", "await-boot shop-db-2"], ())
    assert ("recovery-unreadable", "shop-db-2") in refusals(facts)


def test_only_its_own_bootstrap_in_progress_is_resumed() -> None:
    primary = MemberState(running=True, uuid=UUID, seqno=9, view="member")
    facts = crashed(primary, stopped(8), stopped(7))
    assert refusals(facts, "shop-db-1") == set()
    assert refusals(facts, "shop-db-2") == {("recovery-still-primary", "shop-db-1")}
    joining = with_member(facts, "shop-db-2", seqno=9)
    assert ("recovery-still-primary", "shop-db-1, shop-db-2") in refusals(joining, "shop-db-1")


def test_every_join_waits_for_its_state_transfer() -> None:
    steps = recovery.plan(PLATFORM, crashed(stopped(9), stopped(8), stopped(7)), "shop-db-1").steps
    assert all(step.wait for step in steps if step.action is Action.AWAIT_SYNC)


WAITS = MemberState(running=True, uuid=UUID, seqno=-1, view="none")
BROKEN: Mapping[str, tuple[Facts, set[tuple[str, str]]]] = {
    "one without a reported state": (
        seeing(crashed(stopped(9), stopped(8), stopped(7)), member_states={name: stopped(9) for name in NAMES[:2]}),
        {("recovery-unreadable", "shop-db-3")},
    ),
    "one that is unreachable": (
        crashed(stopped(9), Unknown("no route to host"), stopped(7)), {("recovery-unreadable", "shop-db-2")}
    ),
    "one that runs outside the cluster, so that its position is not final": (
        crashed(stopped(9), stopped(7), replace(WAITS, seqno=8)), {("recovery-unreadable", "shop-db-3")}
    ),
    "one whose database starts": (crashed(stopped(9), stopped(8), WAITS), {("recovery-unreadable", "shop-db-3")}),
    "one that serves and says that it is empty": (
        crashed(stopped(9), stopped(-1, NIL_UUID), stopped(7)), {("recovery-unreadable", "shop-db-2")}
    ),
    "one whose log has no position": (
        crashed(stopped(9), stopped(-1), stopped(7)), {("recovery-unreadable", "shop-db-2")}
    ),
    "one in a minority": (
        with_member(crashed(stopped(9), stopped(8), stopped(7)), "shop-db-3", status="non-Primary", ready=False),
        {("recovery-unreadable", "shop-db-3")},
    ),
    "all are unreachable, which does not mean that they have no data": (
        crashed(*[Unknown("no route to host")] * 3), {("recovery-unreadable", name) for name in NAMES}
    ),
    "one with a seqno but no cluster UUID": (
        crashed(stopped(9), stopped(12, NIL_UUID), stopped(7)), {("recovery-unreadable", "shop-db-2")}
    ),
    "one that was joining when the last member went down": (
        with_machine(crashed(stopped(9), stopped(8), WAITS), "shop-db-3", joining=True),
        {("recovery-unreadable", "shop-db-3")},
    ),
    "one with data but no position, after the bootstrap": (
        with_member(crashed(stopped(9), stopped(-1)), "shop-db-1", seqno=9), {("recovery-unreadable", "shop-db-2")}
    ),
    "one in a primary component, but not synced yet": (
        with_member(crashed(stopped(9), stopped(9), stopped(7)), "shop-db-2", seqno=9, state=1, ready=False),
        {("recovery-still-primary", "shop-db-2")},
    ),
    "no database nodes": (crashed(), {("recovery-no-data", "tier db")}),
    "two clusters": (crashed(stopped(9), stopped(8, OTHER), stopped(7)), {("recovery-uuids-differ", "cluster")}),
    "none was ever a member": (
        with_machine(crashed(stopped(-1, NIL_UUID)), "shop-db-1",
                     stamp=replace(crashed(stopped(1)).machines["shop-db-1"].stamp, phase=Phase.BUILDING)),  # type: ignore[type-var]
        {("recovery-no-data", "tier db")},
    ),
    "no quorum": (
        replace(crashed(stopped(9), stopped(8), stopped(7)), quorate=False), {("no-quorum", "Proxmox cluster")}
    ),
    "no record": (
        replace(crashed(stopped(9), stopped(8), stopped(7)), record=Unknown("gone")),
        {("record-unreadable", f"record VM {PLATFORM.proxmox.record_vmid}")},
    ),
    "a node is down": (
        replace(crashed(stopped(9), stopped(8), stopped(7)), nodes={}),
        {("node-offline", name) for name in NAMES},
    ),
    "one is on a node that is down": (
        replace(
            crashed(stopped(9), stopped(8), stopped(7)),
            unreachable_vms=(UnmanagedVm(LOST_VMID, "", "shop", "node pve3 is offline"),),
        ),
        {("node-offline", f"VM {LOST_VMID} (name unknown)")},
    ),
    "a member is still there": (
        with_member(crashed(stopped(9), stopped(1), stopped(0)), "shop-db-2", seqno=9),
        {("recovery-still-primary", "shop-db-2")},
    ),
    "one is ahead of the cluster": (
        with_member(crashed(stopped(9), stopped(12), stopped(7)), "shop-db-1", seqno=11),
        {("recovery-newer-data", "shop-db-2")},
    ),
    "another cluster than the others'": (
        with_member(crashed(stopped(9), stopped(8), stopped(7)), "shop-db-1", uuid=OTHER, seqno=11),
        {("recovery-uuids-differ", "cluster")},
    ),
}  # fmt: skip


@pytest.mark.parametrize("what", BROKEN)
def test_an_uncertain_state_is_refused(what: str) -> None:
    facts, expected = BROKEN[what]
    assert refusals(facts) == expected


def test_a_partly_built_vm_without_data_blocks_nothing_and_joins() -> None:
    facts = crashed(stopped(9), stopped(8), stopped(-1, NIL_UUID))
    stamp = facts.machines["shop-db-3"].stamp
    assert stamp is not None
    facts = with_machine(facts, "shop-db-3", stamp=replace(stamp, phase=Phase.BUILDING))
    plan = recovery.plan(PLATFORM, facts, "shop-db-1")
    assert not plan.refusals
    assert [step.target for step in plan.steps if step.action is Action.JOIN] == ["shop-db-2", "shop-db-3"]


def test_an_sst_that_was_interrupted_after_the_bootstrap_is_restarted() -> None:
    facts = with_member(crashed(stopped(9), stopped(-1, NIL_UUID), stopped(7)), "shop-db-1", seqno=10)
    plan = recovery.plan(PLATFORM, facts, "shop-db-1")
    assert not plan.refusals
    assert [step.target for step in plan.steps if step.action is Action.JOIN] == ["shop-db-3", "shop-db-2"]


def seen_by_the_proxies(facts: Facts) -> Facts:
    """Return the facts after the proxies' health checks have passed: all members up, the first as the writer."""
    sound = cluster_in(facts_with_databases(PLATFORM))
    assert sound is not None
    return seeing(facts, cluster=replace(cluster_in(facts), proxies=sound.proxies))


@pytest.mark.parametrize("seed", range(10))
def test_the_others_are_barred_from_bootstrapping_and_then_join_one_at_a_time(seed: int) -> None:
    facts = crashed(stopped(0), stopped(1), stopped(0))
    facts, done = follow_recovery(facts, recovery.plan(PLATFORM, facts, "shop-db-2"), random.Random(seed))
    assert sorted(done[:2]) == ["forbid-bootstrap shop-db-1", "forbid-bootstrap shop-db-3"]
    assert done[2:] == [
        "bootstrap shop-db-2", "join shop-db-1", "await-sync shop-db-1", "join shop-db-3", "await-sync shop-db-3",
    ]  # fmt: skip
    blind = recovery.plan(PLATFORM, facts, "shop-db-2")
    assert {refusal.reference for refusal in blind.refusals} == {"proxies-disagree"}, "the run succeeds too early"
    facts = seen_by_the_proxies(facts)
    end = recovery.plan(PLATFORM, facts, "shop-db-2")
    assert not end.steps
    assert not end.refusals
    assert {check.reference for check in end.checks} >= {"galera-not-primary", "galera-size", "proxies-disagree"}


@pytest.mark.parametrize("seed", range(20))
def test_killed_anywhere_and_run_again_it_finishes(seed: int) -> None:
    chance = random.Random(seed)
    facts = crashed(stopped(0), stopped(1), stopped(0))
    facts, _ = follow_recovery(facts, recovery.plan(PLATFORM, facts, "shop-db-2"), chance, limit=chance.randint(1, 6))
    reset = {name: machine.updated(barred=False) for name, machine in facts.machines.items()}
    facts = replace(facts, machines=reset, record=Record())
    facts, _ = follow_recovery(facts, recovery.plan(PLATFORM, facts, "shop-db-2"), chance)
    assert members(facts) == set(NAMES)


@pytest.mark.parametrize(
    ("changes", "found"),
    [
        ({}, set()),
        ({"receive_queue": 50.0}, {("galera-lagging", "shop-db-1")}),
        ({"busy": ("backup by mariabackup",)}, {("galera-busy", "shop-db-1")}),
        ({"state": DONOR}, {("galera-not-synced", "shop-db-1")}),
        ({"switches": {}}, {("galera-maintenance", "shop-db-1")}),
        ({"view": None}, {("galera-views-differ", "shop-db-1")}),
    ],
)
def test_the_next_member_joins_when_the_current_members_are_healthy(
    changes: dict[str, object], found: set[tuple[str, str]]
) -> None:
    """The proxies are not checked: they may have gone down with everything else."""
    facts = with_member(crashed(stopped(9), stopped(8), stopped(7)), "shop-db-1", seqno=10, **changes)
    assert next(step.key for step in recovery.plan(PLATFORM, facts, "shop-db-1").steps) == "join shop-db-2"
    assert refusals(facts) == found
    first = with_member(crashed(stopped(9), stopped(8), WAITS), "shop-db-1", seqno=10, **changes)
    copying = with_machine(first, "shop-db-3", joining=True)
    while_copied = {("galera-maintenance", "shop-db-1"), ("galera-views-differ", "shop-db-1")}
    assert refusals(copying) == found & while_copied, "it is the donor for the third member"
    last = with_member(copying, "shop-db-2", index=1, seqno=10)
    assert {s.action for s in recovery.plan(PLATFORM, last, "shop-db-1").steps} == {Action.AWAIT_SYNC}
    assert refusals(last) == set(), "no other member is left to join"


def test_at_the_end_the_conditions_decide() -> None:
    facts = facts_with_databases(PLATFORM)
    slow = replace(cluster_in(facts).members["shop-db-3"], receive_queue=50.0)  # type: ignore[type-var]
    facts = seeing(facts, cluster=replace(cluster_in(facts), members={**cluster_in(facts).members, "shop-db-3": slow}))
    assert refusals(facts) == {("galera-lagging", "shop-db-3")}


def test_a_running_node_without_quorum_is_not_advised_to_be_started() -> None:
    facts = with_member(crashed(stopped(9), stopped(8), stopped(7)), "shop-db-3", status="non-Primary", ready=False)
    (refusal,) = recovery.plan(PLATFORM, facts, "").refusals
    assert "fix the network" in refusal.remedy
    assert "thems-galera leave" in refusal.remedy


@pytest.mark.parametrize(("tier", "blocks"), [("web", False), ("db", True), ("proxy", True), ("", True)])
def test_a_vm_without_a_stamp_blocks_only_if_it_may_concern_the_database(tier: str, blocks: bool) -> None:
    facts, vm = crashed(stopped(9), stopped(8), stopped(7)), UnmanagedVm(7000, "some-vm", "shop", "no stamp", tier=tier)
    assert bool(recovery.plan(PLATFORM, replace(facts, unmanaged_vms=(vm,)), "shop-db-1").refusals) is blocks


@pytest.mark.parametrize(
    "facts",
    [
        crashed(stopped(9), replace(stopped(8), view="member")),
        crashed(replace(WAITS, view="bootstrapped"), stopped(-1, NIL_UUID)),
        with_machine(crashed(stopped(9), stopped(8), Unknown("no such VM")), "shop-db-3", exists=False, stamp=None),
    ],
    ids=["a stopped node's last view", "an empty node during the bootstrap", "a VM that is only reserved"],
)
def test_what_cannot_hide_newer_data_blocks_nothing(facts: Facts) -> None:
    assert refusals(facts) == set()


def test_a_node_that_has_synced_is_not_awaited_again() -> None:
    facts = with_machine(facts_with_databases(PLATFORM), "shop-db-3", joining=True)
    assert not recovery.plan(PLATFORM, facts, "shop-db-1").steps


@pytest.mark.parametrize(("size", "found"), [(3, set()), (4, {("galera-size", "shop-db-1")})])
def test_the_cluster_may_count_joining_nodes_but_no_unknown_ones(size: int, found: set[tuple[str, str]]) -> None:
    facts = with_member(crashed(stopped(9), stopped(8), stopped(7)), "shop-db-1", seqno=10)
    assert (
        refusals(seeing(facts, cluster=sample_clusters.with_member(cluster_in(facts), "shop-db-1", size=size))) == found
    )


def test_only_reachable_nodes_of_unknown_state_are_queried() -> None:
    facts = seeing(with_member(crashed(*[stopped(9)] * 5), "shop-db-1"), member_states={"shop-db-2": stopped(9)})
    facts = with_machine(with_machine(facts, "shop-db-4", running=False), "shop-db-5", exists=False, running=False)
    assert [machine.name for machine in recovery.list_unqueried_machines(facts, "db")] == ["shop-db-3"]
    assert [*recovery.find_unreadable_machines(facts, "db")] == ["shop-db-4"]


def test_after_the_bootstrap_the_plan_announces_no_second_one() -> None:
    facts = with_member(crashed(stopped(9), stopped(8), stopped(7)), "shop-db-1", seqno=10)
    assert [change.kind for change in recovery.plan(PLATFORM, facts, "shop-db-1").changes] == ["join", "join"]


def test_a_resumed_plan_says_what_each_node_is_doing() -> None:
    facts = with_member(crashed(stopped(9), stopped(8), stopped(-1, NIL_UUID)), "shop-db-1", seqno=9)

    def list_reasons(seen: Facts) -> list[str]:
        return [change.why for change in recovery.plan(PLATFORM, seen, "shop-db-1").changes]

    assert list_reasons(facts) == [f"{UUID}:8", "it has no data yet"]
    assert list_reasons(with_machine(facts, "shop-db-3", joining=True)) == [f"{UUID}:8", "it is already joining"]


def test_a_healthy_cluster_is_reported_as_such() -> None:
    assert recovery.plan(PLATFORM, facts_with_databases(PLATFORM), "").finding.startswith("There is nothing to recover")
