"""After a full crash: which machine has the newest data, and the steps that rebuild the cluster from it.

The machine that starts the cluster is never guessed: every machine has been read, and a person has named that one.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from thems_jobs.core.facts import Facts, Machine, Phase, Unknown, parse_machine_number
from thems_jobs.core.machines import gates
from thems_jobs.core.machines.identity import list_unreachable_vms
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
from thems_jobs.core.roles.database import backups, cluster_gates, galera, rejoin
from thems_jobs.core.roles.database import members as databases
from thems_jobs.core.roles.database.facts import DatabaseFacts, Member, MemberState
from thems_jobs.core.schema.platform import DatabaseCluster, Platform

NOT_RUNNING = "it is switched off, or SSH does not answer, so its data cannot be read"
WAITING = "its database is running, but is not a member: while it is starting or waiting for others, it cannot be read"
STOP_IT = "It gives up starting after half a minute. If it is still running then, stop it: sudo thems-galera leave"


@dataclass(frozen=True)
class Position:
    """The last transaction that one machine has."""

    name: str
    uuid: str
    seqno: int

    def __str__(self) -> str:
        return f"{self.uuid}:{self.seqno}"


@dataclass(frozen=True)
class RecoveryState:
    """The state of all machines: which are members or about to be, the others' last transactions, newest first, which
    have no data, and why the rest could not be read."""

    present: frozenset[str] = frozenset()
    coming: frozenset[str] = frozenset()
    positions: tuple[Position, ...] = ()
    empty: frozenset[str] = frozenset()
    unread: Mapping[str, str] = field(default_factory=dict)

    @property
    def order(self) -> str:
        """The order in one line, for a refusal."""
        return "; ".join(f"{place.name} {place}" for place in self.positions)


def plan(platform: Platform, facts: Facts, confirmed: str) -> Plan:
    """Given the facts and the machine that a person has named to start the cluster ("" for none), return the remaining
    steps until all machines are members."""
    settings = databases.get_cluster_config(platform)
    if settings is None:
        raise ValueError("galera-recover was run on a platform without a database cluster")
    seen = read(platform, facts)
    if not seen.unread and not seen.coming and not seen.positions and not seen.empty and seen.present:
        return _recovered(platform, facts, settings)
    refusals = gates.check_quorum(facts) + gates.check_record(platform, facts) + gates.check_unmanaged_vms(facts)
    refusals += _check_readable(seen) + _check_has_data(seen, settings) + _check_single_uuid(facts, seen)
    founded, made = bool(seen.present or seen.coming), PlanFragment()
    if founded:
        refusals += _check_none_ahead(facts, seen) + _check_no_primary(seen, confirmed)
        steps = _joins(platform, seen, [], frozenset())
        refusals += (
            _check_present_members(platform, facts, settings, seen)
            if any(s.action is Action.JOIN for s in steps)
            else []
        )
    else:
        refusals += _check_confirmed(seen, confirmed) + _check_standby_not_ahead(facts, settings, seen)
        made = _bootstrap(platform, facts, seen)
        steps, refusals = list(made.steps), [*refusals, *made.refusals]
    refusals += gates.check_nodes(facts, steps) + gates.refuse_unreachable_vms(
        list_unreachable_vms(platform, facts, settings.tier)
    )
    changes = merge_changes(_changes(facts, seen, founded), made.changes)
    return Plan(tuple(steps), tuple(refusals), changes=changes, warnings=made.warnings)


def _recovered(platform: Platform, facts: Facts, settings: DatabaseCluster) -> Plan:
    """All machines are members: return the conditions for a healthy cluster, which decide how the recovery ends.

    The proxies need a moment to notice a new member, so the run waits for these conditions.
    """
    cluster = facts.get(DatabaseFacts).cluster
    if cluster is None:
        return Plan()
    asked = galera.PlannedOperation(target=platform.tiers[settings.tier].baseline)
    passed = {("galera-placement", name) for name in cluster.members}
    checks = galera.evaluate_conditions(settings, cluster, asked, passed)
    finding = f"There is nothing to recover: {cluster.expected} machines are members of one cluster."
    return Plan(refusals=galera.collect_refusals(checks), checks=checks, finding=finding)


# Reading


def read(platform: Platform, facts: Facts) -> RecoveryState:
    """Given the facts, return the state of every machine in the tier."""
    settings = databases.get_cluster_config(platform)
    machines = [machine for machine in facts.list_machines(settings.tier) if machine.exists] if settings else []
    present = frozenset(machine.name for machine in machines if databases.has_joined(facts, machine.name))
    coming = {m.name for m in machines if m.name not in present and _is_primary(facts, m.name)}
    coming |= {m.name for m in machines if m.name not in present and present and m.joining}
    positions, empty, unread = list[Position](), set[str](), dict[str, str]()
    for machine in machines:
        if machine.name in present | coming:
            continue
        stands = _find_position(facts, machine, founded=bool(present or coming))
        if isinstance(stands, Position):
            positions.append(stands)
        elif stands:
            unread[machine.name] = stands
        else:
            empty.add(machine.name)
    positions.sort(key=lambda place: (-place.seqno, parse_machine_number(place.name)))
    return RecoveryState(present, frozenset(coming), tuple(positions), frozenset(empty), unread)


def _is_primary(facts: Facts, name: str) -> bool:
    """True if the machine's database is in a primary component, even if it does not have all data yet."""
    member, standing = databases.member_status(facts, name), facts.get(DatabaseFacts).member_states.get(name)
    if member is not None:
        return member.status == "Primary"
    return isinstance(standing, MemberState) and standing.running and standing.view != "none"


def _find_position(facts: Facts, machine: Machine, founded: bool) -> Position | str:
    """Given a machine that is not a member, return its last transaction, why that is unknown, or "" without data.

    If a machine that has served reports no data, a copy to it was interrupted, and nobody knows how new its data was.
    Once the cluster has been started (`founded`), that no longer matters.
    """
    if databases.member_status(facts, machine.name) is not None:
        return "its database is running without a majority"
    standing = facts.get(DatabaseFacts).member_states.get(machine.name, Unknown(NOT_RUNNING))
    if isinstance(standing, Unknown):
        return standing.reason
    if standing.running:
        return WAITING
    if standing.uuid != databases.NIL_UUID and standing.seqno >= 0:
        return Position(machine.name, standing.uuid, standing.seqno)
    if standing.uuid == databases.NIL_UUID and (founded or machine.phase is Phase.BUILDING):
        return ""
    return f"its data does not say which transaction was the last ({standing.uuid}:{standing.seqno})"


# Refusals


def _check_readable(seen: RecoveryState) -> list[Refusal]:
    return [
        Refusal(
            "recovery-unreadable", name, why.rstrip("."),
            "uuid and seqno of every machine: this one may have the newest orders",
            STOP_IT if why == WAITING else "Bring the machine back, and run the same command again.",
        )
        for name, why in seen.unread.items()
    ]  # fmt: skip


def _check_has_data(seen: RecoveryState, settings: DatabaseCluster) -> list[Refusal]:
    if seen.unread or seen.positions or seen.present or seen.coming:
        return []
    return [
        Refusal(
            "recovery-no-data", f"tier {settings.tier}", "no machine has data of a cluster", "one that does",
            "There is nothing to recover: thems-jobs provision makes a new cluster.",
        )
    ]  # fmt: skip


def _check_single_uuid(facts: Facts, seen: RecoveryState) -> list[Refusal]:
    """All data must belong to one cluster; machines of another would lose theirs by joining."""
    uuids = {place.name: place.uuid for place in seen.positions}
    for name in seen.present | seen.coming:
        member = databases.member_status(facts, name)
        if member is not None and member.uuid:
            uuids[name] = member.uuid
    if len(set(uuids.values())) < 2:
        return []
    return [cluster_gates.refuse_uuid_mismatch("; ".join(f"{name} {uuid}" for name, uuid in sorted(uuids.items())))]


def _check_none_ahead(facts: Facts, seen: RecoveryState) -> list[Refusal]:
    """No machine that is to join may have transactions that the cluster lacks, because joining would delete them."""
    newest = cluster_gates.find_last_seqno(facts, seen.present)
    if newest is None:
        return []
    return [
        cluster_gates.refuse_member_ahead(place.name, place.seqno, newest)
        for place in seen.positions
        if place.seqno > newest
    ]


def _check_standby_not_ahead(facts: Facts, settings: DatabaseCluster, seen: RecoveryState) -> list[Refusal]:
    """A machine that waits switched off may have what all others have lost. It could never come back later."""
    if not seen.positions:
        return []
    newest, found = seen.positions[0], list[Refusal]()
    for machine in facts.list_standby(settings.tier):
        uuid, seqno = rejoin.parse_position(machine.stamp.data if machine.stamp else "")
        if uuid == newest.uuid and seqno > newest.seqno:
            found.append(cluster_gates.refuse_member_ahead(machine.name, seqno, newest.seqno))
    return found


def _check_no_primary(seen: RecoveryState, confirmed: str) -> list[Refusal]:
    """Never start a second cluster. If this command has already started one, continue with that."""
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
    """A person must name the machine with the newest data."""
    if not seen.positions or seen.unread or confirmed == seen.positions[0].name:
        return []
    first = seen.positions[0].name
    return [
        Refusal(
            "recovery-not-confirmed", "--bootstrap", f"it names {confirmed or 'nobody'}; newest first: {seen.order}",
            f"--bootstrap {first}, by a person who has seen this order",
            f"If no other machine can have newer data, confirm it by name: --bootstrap {first}",
        )
    ]  # fmt: skip


def _check_present_members(
    platform: Platform, facts: Facts, settings: DatabaseCluster, seen: RecoveryState
) -> list[Refusal]:
    """Others are still to join: return what is wrong with the present members.

    The proxies are checked only at the end: they may have gone down with the databases, and are not repaired here.
    """
    there = {
        name: member
        for name in sorted(seen.present, key=parse_machine_number)
        if (member := databases.member_status(facts, name))
    }
    cluster = facts.get(DatabaseFacts).cluster
    if cluster is None or not there:
        return []
    others = tuple(machine.name for machine in facts.list_machines(settings.tier) if machine.name not in there)
    cluster = replace(cluster, members=there, expected=len(there), moving=others)
    asked = galera.PlannedOperation(target=platform.tiers[settings.tier].baseline)
    allow = {(reference, name) for reference in cluster_gates.ALLOWED_DURING_BACKUP for name in there if seen.coming}
    checks = galera.evaluate_conditions(settings, cluster, asked, allow)
    passed = cluster_gates.PROXY_GATES | {"galera-placement"}
    return list(galera.collect_refusals([check for check in checks if check.reference not in passed]))


# Steps


def _bootstrap(platform: Platform, facts: Facts, seen: RecoveryState) -> PlanFragment:
    """Return the steps that back up the newest data, start the cluster from it, and let the others join one by one."""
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
    """Given the steps before, add those that let the other machines join, one at a time: first any that are already
    joining, then the rest, newest data first."""
    bootstrapped = {step.target for step in steps if step.action is Action.BOOTSTRAP}
    names = [*sorted(seen.coming, key=parse_machine_number), *(place.name for place in seen.positions)]
    names += sorted(seen.empty, key=parse_machine_number)
    turns = list[Step]()
    wait = Wait("it is receiving the cluster's data", 2.0, platform.timeouts.sync_s)
    for name in names:
        if name not in bootstrapped:
            turns += [] if name in seen.coming else [Step(Action.JOIN, name)]
            turns.append(Step(Action.AWAIT_SYNC, name, wait=wait))
    return [*steps, *chain(turns, after)]


def _changes(facts: Facts, seen: RecoveryState, founded: bool) -> tuple[Change, ...]:
    """Return the change for each machine, newest data first, with its last transaction."""
    found = list[Change]()
    newest = seen.positions[0].seqno if seen.positions else 0
    for number, place in enumerate(seen.positions):
        equal = [other.name for other in seen.positions[1:] if other.seqno == newest]
        behind = f"{newest - place.seqno:,} behind" if place.seqno < newest else "equally new, but a higher number"
        first = "newest" + (f", like {', '.join(equal)}; the lowest number of them" if equal else "")
        made = number == 0 and not founded
        why = f"{place}" if founded else f"{place}, {first if made else behind}"
        node = facts.machines[place.name].node
        found.append(Change("bootstrap" if made else "join", place.name, node, why))
    for name in sorted({*seen.coming, *seen.empty}, key=parse_machine_number):
        why = "it is on its way" if name in seen.coming else "it has no data yet"
        found.append(Change("join", name, facts.machines[name].node, why))
    return tuple(found)


def find_unreadable_machines(facts: Facts, tier: str) -> dict[str, Unknown]:
    """Given a tier, return its machines that cannot be read, each with the reason."""
    return {
        machine.name: Unknown(NOT_RUNNING)
        for machine in facts.list_machines(tier)
        if machine.exists and not machine.reachable
    }


def list_unqueried_machines(facts: Facts, tier: str) -> list[Machine]:
    """Given a tier, return the machines that answer, but whose database's state is still unknown."""
    return [
        machine
        for machine in facts.list_machines(tier)
        if machine.exists
        and machine.reachable
        and machine.name not in facts.get(DatabaseFacts).member_states
        and not isinstance(databases.member_status(facts, machine.name), Member)
    ]
