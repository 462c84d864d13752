"""Recovery after a full outage: find the database node with the newest data, and bootstrap the cluster from it.

The bootstrap node is never guessed: every node's position must be known, and the operator must confirm it by name.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from thems_jobs.core.facts import Facts, Machine, Phase, Unknown, parse_machine_number
from thems_jobs.core.machines import gates
from thems_jobs.core.machines.identity import list_unreachable_vms
from thems_jobs.core.machines.lifecycle import plan_boot
from thems_jobs.core.plan import (
    Action,
    Change,
    Plan,
    PlanFragment,
    Refusal,
    Step,
    Wait,
    apply_dependencies,
    chain,
    merge_changes,
)
from thems_jobs.core.roles.database import backups, cluster_gates, galera, members, rejoin
from thems_jobs.core.roles.database.facts import DatabaseFacts, Member, MemberState
from thems_jobs.core.schema.database import DatabaseCluster
from thems_jobs.core.schema.platform import Platform

NOT_RUNNING = "it is stopped or unreachable by SSH, so its data cannot be read"
WAITING = "its database is running, but is not a member: while it is starting or waiting for others, it cannot be read"
STOP_IT = "It gives up starting after half a minute. If it is still running then, stop it: sudo thems-galera leave"
NO_QUORUM = "its database is running without quorum"
AWAIT_QUORUM = (
    "If other members are only cut off, fix the network: it regains quorum by itself. If they are down, stop its "
    "database, so that its last transaction can be read: sudo thems-galera leave"
)


@dataclass(frozen=True)
class Position:
    """The last transaction of one database node."""

    name: str
    uuid: str
    seqno: int

    def __str__(self) -> str:
        return f"{self.uuid}:{self.seqno}"


@dataclass(frozen=True)
class RecoveryState:
    """The state of all database nodes.

    `present` are members, `coming` are joining, and `empty` have no data. `positions` has the others' positions,
    newest first. `unread` maps each node whose position is unknown to the reason.
    """

    present: frozenset[str] = frozenset()
    coming: frozenset[str] = frozenset()
    positions: tuple[Position, ...] = ()
    empty: frozenset[str] = frozenset()
    unread: Mapping[str, str] = field(default_factory=dict)

    @property
    def order(self) -> str:
        """The positions on one line, newest first."""
        return "; ".join(f"{place.name} {place}" for place in self.positions)


def plan(platform: Platform, facts: Facts, confirmed: str) -> Plan:
    """Return the remaining steps until all nodes are members. Raise ValueError if the platform has no cluster.

    `confirmed` is the node that the operator named with --bootstrap, or "".
    """
    settings = members.get_cluster_config(platform)
    if settings is None:
        raise ValueError("galera-recover was run on a platform without a database cluster")
    seen = read(platform, facts)
    if not seen.unread and not seen.coming and not seen.positions and not seen.empty and seen.present:
        return _recovered(platform, facts, settings)
    refusals = gates.check_quorum(facts) + gates.check_record(platform, facts)
    refusals += gates.check_unmanaged_vms(facts, (settings.tier, settings.proxy_tier))
    if not confirmed and not seen.present and (starts := _plan_starts(platform, facts, seen)).steps:
        return replace(starts, refusals=(*refusals, *gates.check_nodes(facts, starts.steps)))
    refusals += _check_readable(seen) + _check_has_data(seen, settings) + _check_single_uuid(facts, seen)
    bootstrapped, made = bool(seen.present or seen.coming), PlanFragment()
    if bootstrapped:
        refusals += _check_none_ahead(facts, seen) + _check_no_primary(seen, confirmed)
        steps = _joins(platform, seen, [], frozenset())
        if any(step.action is Action.JOIN for step in steps):
            refusals += _check_present_members(platform, facts, settings, seen)
    else:
        refusals += _check_confirmed(seen, confirmed) + _check_standby_not_ahead(facts, settings, seen)
        made = _bootstrap(platform, facts, seen)
        steps, refusals = list(made.steps), [*refusals, *made.refusals]
    refusals += gates.check_nodes(facts, steps) + gates.refuse_unreachable_vms(
        list_unreachable_vms(platform, facts, settings.tier)
    )
    changes = merge_changes(_changes(facts, seen, bootstrapped), made.changes)
    return Plan(tuple(steps), tuple(refusals), changes=changes, warnings=made.warnings)


def _recovered(platform: Platform, facts: Facts, settings: DatabaseCluster) -> Plan:
    """Return the health conditions of a cluster in which all nodes are members. They decide the recovery's outcome.

    The proxies need a moment to notice a new member, so the run waits for these conditions.
    """
    cluster = facts.get(DatabaseFacts).cluster
    if cluster is None:
        return Plan()
    operation = galera.PlannedOperation(target=platform.tiers[settings.tier].baseline)
    passed = {("galera-placement", name) for name in cluster.members}
    checks = galera.evaluate_conditions(settings, cluster, operation, passed)
    finding = f"There is nothing to recover: {cluster.expected} database nodes are members of one cluster."
    return Plan(refusals=galera.collect_refusals(checks), checks=checks, finding=finding)


# State


def read(platform: Platform, facts: Facts) -> RecoveryState:
    """Return the recovery state of every VM in the database tier."""
    settings = members.get_cluster_config(platform)
    machines = [machine for machine in facts.list_machines(settings.tier) if machine.exists] if settings else []
    present = frozenset(machine.name for machine in machines if members.has_joined(facts, machine.name))
    coming = {m.name for m in machines if m.name not in present and _is_primary(facts, m.name)}
    coming |= {m.name for m in machines if m.name not in present and present and m.joining}
    positions, empty, unread = list[Position](), set[str](), dict[str, str]()
    for machine in machines:
        if machine.name in present | coming:
            continue
        state = _find_position(facts, machine, bootstrapped=bool(present or coming))
        if isinstance(state, Position):
            positions.append(state)
        elif state:
            unread[machine.name] = state
        else:
            empty.add(machine.name)
    positions.sort(key=lambda place: (-place.seqno, parse_machine_number(place.name)))
    return RecoveryState(present, frozenset(coming), tuple(positions), frozenset(empty), unread)


def _is_primary(facts: Facts, name: str) -> bool:
    """Return whether the node is in a primary component, even if it does not have all data yet."""
    member, state = members.member_status(facts, name), facts.get(DatabaseFacts).member_states.get(name)
    if member is not None:
        return member.status == "Primary"
    return isinstance(state, MemberState) and state.running and state.view != "none"


def _find_position(facts: Facts, machine: Machine, bootstrapped: bool) -> Position | str:
    """Return a non-member's position, or the reason why it is unknown, or "" if it has no data.

    If a node that has served reports no data, an SST to it was interrupted, and the age of its data is unknown.
    That no longer matters once the cluster is bootstrapped (`bootstrapped`).
    """
    if members.member_status(facts, machine.name) is not None:
        return NO_QUORUM
    state = facts.get(DatabaseFacts).member_states.get(machine.name, Unknown(NOT_RUNNING))
    if isinstance(state, Unknown):
        return state.reason
    if state.running:
        return WAITING
    if state.uuid != members.NIL_UUID and state.seqno >= 0:
        return Position(machine.name, state.uuid, state.seqno)
    if state.uuid == members.NIL_UUID and (bootstrapped or machine.phase is Phase.BUILDING):
        return ""
    return f"its data has no valid last transaction ({state.uuid}:{state.seqno})"


# Refusals


def _check_readable(seen: RecoveryState) -> list[Refusal]:
    remedies = {WAITING: STOP_IT, NO_QUORUM: AWAIT_QUORUM}
    return [
        Refusal(
            "recovery-unreadable", name, reason.rstrip("."),
            "uuid and seqno of every database node: this one may have the newest orders",
            remedies.get(reason, "Bring the VM back up: galera-recover --yes starts it, without --bootstrap."),
        )
        for name, reason in seen.unread.items()
    ]  # fmt: skip


def _check_has_data(seen: RecoveryState, settings: DatabaseCluster) -> list[Refusal]:
    if seen.unread or seen.positions or seen.present or seen.coming:
        return []
    return [
        Refusal(
            "recovery-no-data", f"tier {settings.tier}", "no database node has cluster data", "one that does",
            "There is nothing to recover: thems-jobs provision creates a new cluster.",
        )
    ]  # fmt: skip


def _check_single_uuid(facts: Facts, seen: RecoveryState) -> list[Refusal]:
    """Refuse unless all data belongs to one cluster: nodes of another would lose theirs by joining."""
    uuids = {place.name: place.uuid for place in seen.positions}
    for name in seen.present | seen.coming:
        member = members.member_status(facts, name)
        if member is not None and member.uuid:
            uuids[name] = member.uuid
    if len(set(uuids.values())) < 2:
        return []
    return [cluster_gates.refuse_uuid_mismatch("; ".join(f"{name} {uuid}" for name, uuid in sorted(uuids.items())))]


def _check_none_ahead(facts: Facts, seen: RecoveryState) -> list[Refusal]:
    """Refuse to join nodes with transactions that the cluster lacks, because joining would delete them."""
    newest = cluster_gates.find_last_seqno(facts, seen.present)
    if newest is None:
        return []
    return [
        cluster_gates.refuse_member_ahead(place.name, place.seqno, newest)
        for place in seen.positions
        if place.seqno > newest
    ]


def _check_standby_not_ahead(facts: Facts, settings: DatabaseCluster, seen: RecoveryState) -> list[Refusal]:
    """Refuse if a standby node is ahead of all others: it could never rejoin after the bootstrap."""
    if not seen.positions:
        return []
    newest, found = seen.positions[0], list[Refusal]()
    for machine in facts.list_standby(settings.tier):
        uuid, seqno = rejoin.parse_position(machine.stamp.data if machine.stamp else "")
        if uuid == newest.uuid and seqno > newest.seqno:
            found.append(cluster_gates.refuse_member_ahead(machine.name, seqno, newest.seqno))
    return found


def _check_no_primary(seen: RecoveryState, confirmed: str) -> list[Refusal]:
    """Refuse to bootstrap a second cluster, unless the running one is this command's own earlier bootstrap."""
    if confirmed and (confirmed in seen.present or (confirmed in seen.coming and not seen.present)):
        return []
    names = ", ".join(sorted(seen.present | seen.coming))
    return [
        Refusal(
            "recovery-still-primary", names, "in a primary component: the cluster is running", "no member anywhere",
            "There is nothing to recover: thems-jobs provision lets the others join. If this command started the "
            "cluster and was then stopped, run it again with the same --bootstrap.",
        )
    ]  # fmt: skip


def _check_confirmed(seen: RecoveryState, confirmed: str) -> list[Refusal]:
    """Refuse unless the operator has named the node with the newest data."""
    if not seen.positions or seen.unread or confirmed == seen.positions[0].name:
        return []
    first = seen.positions[0].name
    return [
        Refusal(
            "recovery-not-confirmed", "--bootstrap", f"it names {confirmed or 'no VM'}; newest first: {seen.order}",
            f"--bootstrap {first}, after you have reviewed these positions",
            f"If no other database node can have newer data, confirm it by name: --bootstrap {first}",
        )
    ]  # fmt: skip


def _check_present_members(
    platform: Platform, facts: Facts, settings: DatabaseCluster, seen: RecoveryState
) -> list[Refusal]:
    """Return the refusals that concern the current members, before others join them.

    The proxies are checked only at the end: they may have gone down with the databases, and are not repaired here.
    """
    there = {
        name: member
        for name in sorted(seen.present, key=parse_machine_number)
        if (member := members.member_status(facts, name))
    }
    cluster = facts.get(DatabaseFacts).cluster
    if cluster is None or not there:
        return []
    others = tuple(machine.name for machine in facts.list_machines(settings.tier) if machine.name not in there)
    cluster = replace(cluster, members=there, expected=len(there), moving=others)
    operation = galera.PlannedOperation(target=platform.tiers[settings.tier].baseline)
    allow = {(reference, name) for reference in cluster_gates.ALLOWED_DURING_BACKUP for name in there if seen.coming}
    checks = galera.evaluate_conditions(settings, cluster, operation, allow)
    passed = cluster_gates.PROXY_GATES | {"galera-placement"}
    return list(galera.collect_refusals([check for check in checks if check.reference not in passed]))


# Steps


def _plan_starts(platform: Platform, facts: Facts, seen: RecoveryState) -> Plan:
    """Return the plan that starts the VMs that are switched off, so that their positions can be read."""
    machines = [facts.machines[name] for name in seen.unread if facts.machines[name].phase is Phase.SERVING]
    off = [vm for vm in machines if not vm.reachable and (not vm.running or vm.run.task_at)]  # or started by this run
    steps = [step for vm in off for step in chain(plan_boot(platform, facts, vm, vm.node))]
    changes = tuple(Change("repair", vm.name, vm.node, "it is switched off, so it is started") for vm in off)
    note = "Nothing is bootstrapped yet: the run halts when it can name the node with the newest data."
    return Plan(tuple(steps), changes=changes, notes=(note,))


def _bootstrap(platform: Platform, facts: Facts, seen: RecoveryState) -> PlanFragment:
    """Return the steps that back up the newest data, bootstrap from it, and join the other nodes one by one."""
    if not seen.positions:
        return PlanFragment()
    newest, *others = seen.positions
    batch = f"{Action.FORBID_BOOTSTRAP} {facts.machines[newest.name].tier}"
    names = sorted([*(place.name for place in others), *seen.empty], key=parse_machine_number)
    bars = [Step(Action.FORBID_BOOTSTRAP, name, batch=batch) for name in names if not facts.machines[name].run.barred]
    before = frozenset(step.key for step in bars)
    made = Step(Action.BOOTSTRAP, newest.name, after=before, note=str(newest))
    copied = backups.plan_backup_before_bootstrap(platform, facts, made)
    first = apply_dependencies([*bars, *copied.steps, made], copied.dependencies)
    return replace(copied, steps=tuple(_joins(platform, seen, first, frozenset({made.key}))), dependencies=())


def _joins(platform: Platform, seen: RecoveryState, steps: list[Step], after: frozenset[str]) -> list[Step]:
    """Return `steps` followed by the other nodes' joins, one at a time: those in progress, then newest data first."""
    bootstrapped = {step.target for step in steps if step.action is Action.BOOTSTRAP}
    names = [*sorted(seen.coming, key=parse_machine_number), *(place.name for place in seen.positions)]
    names += sorted(seen.empty, key=parse_machine_number)
    turns = list[Step]()
    wait = Wait("it is receiving the cluster's data", 2.0, platform.timeouts.state_transfer_s)
    for name in names:
        if name not in bootstrapped:
            turns += [] if name in seen.coming else [Step(Action.JOIN, name)]
            turns.append(Step(Action.AWAIT_SYNC, name, wait=wait))
    return [*steps, *chain(turns, after)]


def _changes(facts: Facts, seen: RecoveryState, bootstrapped: bool) -> tuple[Change, ...]:
    """Return the change for each node, newest data first, with its position."""
    found = list[Change]()
    newest = seen.positions[0].seqno if seen.positions else 0
    for number, place in enumerate(seen.positions):
        equal = [other.name for other in seen.positions[1:] if other.seqno == newest]
        behind = f"{newest - place.seqno:,} behind" if place.seqno < newest else "equally new, but has a higher number"
        first = "newest" + (f", like {', '.join(equal)}; the lowest number of them" if equal else "")
        made = number == 0 and not bootstrapped
        reason = f"{place}" if bootstrapped else f"{place}, {first if made else behind}"
        node = facts.machines[place.name].node
        found.append(Change("bootstrap" if made else "join", place.name, node, reason))
    for name in sorted({*seen.coming, *seen.empty}, key=parse_machine_number):
        reason = "it is already joining" if name in seen.coming else "it has no data yet"
        found.append(Change("join", name, facts.machines[name].node, reason))
    return tuple(found)


def find_unreadable_machines(facts: Facts, tier: str) -> dict[str, Unknown]:
    """Return {VM name: reason} for the tier's VMs that are stopped or unreachable."""
    return {
        machine.name: Unknown(NOT_RUNNING)
        for machine in facts.list_machines(tier)
        if machine.exists and not machine.reachable
    }


def list_unqueried_machines(facts: Facts, tier: str) -> list[Machine]:
    """Return the tier's reachable VMs whose database state is still unknown."""
    return [
        machine
        for machine in facts.list_machines(tier)
        if machine.exists
        and machine.reachable
        and machine.name not in facts.get(DatabaseFacts).member_states
        and not isinstance(members.member_status(facts, machine.name), Member)
    ]
