"""Backups of all data, by themselves and before anything risky: when one is due, who is copied, and who waits."""

from collections.abc import Sequence

from thems_jobs.core.facts import Facts, Phase, Unknown, parse_machine_number
from thems_jobs.core.machines import gates
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.plan import Action, Change, Dependency, Plan, PlanFragment, Refusal, Step
from thems_jobs.core.roles.database import cluster_gates
from thems_jobs.core.roles.database.facts import Backup, DatabaseFacts
from thems_jobs.core.roles.database.members import (
    find_writers,
    get_cluster_config,
    has_joined,
    is_database,
    list_database_machines,
    member_status,
    select_in_writer_view,
)
from thems_jobs.core.roles.database.retention import MAX_CLOCK_SKEW_S
from thems_jobs.core.schema.platform import BackupConfig, Platform

NO_FOLDER = (
    "No backup is made before {what}: the platform file names no database.cluster.backup (docs/database-machines.md)."
)


def plan(platform: Platform, facts: Facts, since: float) -> Plan:
    """Given a moment, return the backup to make, unless there is one from after it."""
    settings = get_cluster_config(platform)
    if settings is None or settings.backup is None:
        raise ValueError("a backup on a platform that has no place for it")
    newest = facts.get(DatabaseFacts).backup
    if isinstance(newest, Backup) and since <= newest.at <= facts.at + MAX_CLOCK_SKEW_S:
        return Plan(finding=f"Nothing to do: {newest.path} is new enough.")
    source = _source(platform, facts, ())
    refusals = gates.check_record(platform, facts)
    if not source:
        down = cluster_gates.check_any_member(platform, facts, settings) or _check_split_brain(platform, facts)
        return Plan(refusals=(*refusals, *down), finding="There is no database yet that could be copied.")
    copied = _plan_backup_first(settings.backup, facts, Step(Action.BACKUP, source), ())
    return Plan(copied.steps, (*refusals, *copied.refusals), copied.changes)


def _check_split_brain(platform: Platform, facts: Facts) -> list[Refusal]:
    """There are members, but nobody can tell which half of the cluster has the shop's data."""
    names = [machine.name for machine in list_database_machines(platform, facts) if has_joined(facts, machine.name)]
    if not names:
        return []
    return [
        Refusal(
            "galera-views-differ", ", ".join(names), "not all in one view, and which is the writer's is not clear",
            "one view of the cluster", "Find out which ones have the newest data, and stop the others.",
        )
    ]  # fmt: skip


def plan_backup_before_removal(platform: Platform, facts: Facts, steps: Sequence[Step]) -> PlanFragment:
    """Given a plan's steps, let serving members leave for good only after a fresh backup of a remaining member.

    Members that are already leaving continue, because their backup came first. Steps that add machines do not wait.
    """
    settings = get_cluster_config(platform)
    leaving = [step for step in steps if step.action is Action.WITHDRAW and _serves_as_member(platform, facts, step)]
    if settings is None or not leaving:
        return PlanFragment()
    if settings.backup is None:
        return PlanFragment(warnings=(NO_FOLDER.format(what="database members leave"),))
    source = _source(platform, facts, steps)
    if is_fresh(settings.backup, facts) or not source:  # if no member is left, the cluster's gates are closed
        return PlanFragment()
    going = {step.target for step in leaving}  # some of them come back
    coming = [s for s in steps if s.action in (Action.SERVE, Action.RESTORE) and s.target not in going]
    up = [step for step in coming if _of_tier(platform, step, settings.tier)]
    copy = Step(Action.BACKUP, source, frozenset(step.key for step in up))
    return _plan_backup_first(settings.backup, facts, copy, leaving)


def plan_backup_before_bootstrap(platform: Platform, facts: Facts, made: Step) -> PlanFragment:
    """Given the step that starts a cluster from a stopped machine's data, make it wait for a backup of that data.

    A backup's age does not matter here, only whether it has the very last transaction.
    """
    settings = get_cluster_config(platform)
    folder = settings.backup if settings else None
    if folder is None:
        return PlanFragment(warnings=(NO_FOLDER.format(what="the cluster is restarted"),))
    newest = facts.get(DatabaseFacts).backup
    if isinstance(newest, Backup) and f"{newest.uuid}:{newest.seqno}" == made.note:
        return PlanFragment()
    return _plan_backup_first(folder, facts, Step(Action.BACKUP, made.target, made.after), [made])


def _plan_backup_first(folder: BackupConfig, facts: Facts, copy: Step, waiting: Sequence[Step]) -> PlanFragment:
    order = Dependency(frozenset(step.key for step in waiting), frozenset({copy.key}), "all data is copied first")
    source = facts.machines.get(copy.target)  # or one that the same plan creates first
    change = Change("backup", copy.target, source.node if source else "", "all data is copied from it")
    return PlanFragment((copy,), (order,), (change,), check_backup_storage(folder, facts, copy.target))


def is_fresh(folder: BackupConfig, facts: Facts) -> bool:
    """True if the newest backup is good enough before a change now: of the members' cluster, and recent.

    One from the future does not count: it was made with a wrong clock, and may be of any age.
    """
    newest = facts.get(DatabaseFacts).backup
    if not isinstance(newest, Backup):
        return False
    answers = [member_status(facts, name) for name in facts.machines if has_joined(facts, name)]
    age_s = facts.at - newest.at
    return {newest.uuid} == {m.uuid for m in answers if m} and -MAX_CLOCK_SKEW_S <= age_s <= folder.fresh_s


def check_backup_storage(place: BackupConfig, facts: Facts, machine: str) -> tuple[Refusal, ...]:
    """Given the machine to back up, return why no copy can be kept. Steps that do not wait for this may go on."""
    newest = facts.get(DatabaseFacts).backup
    if not isinstance(newest, Unknown):
        return ()
    reference, required = "backup-folder", "a folder that this account can write to"
    remedy = "Mount it, correct its permissions"
    if place.bucket:
        reference, required = "backup-bucket", "a bucket that answers"
        remedy = "See what is wrong with the object store"
    remedy += ", or name another place in the platform file (database.cluster.backup)."
    return (Refusal(reference, str(place), newest.reason, required, remedy, machine),)


def _of_tier(platform: Platform, step: Step, tier: str) -> bool:
    return find_tier(platform, step.target) == tier


def _serves_as_member(platform: Platform, facts: Facts, step: Step) -> bool:
    machine = facts.machines.get(step.target)
    return machine is not None and is_database(platform, machine.tier) and machine.phase is Phase.SERVING


def _source(platform: Platform, facts: Facts, steps: Sequence[Step]) -> str:
    """Return the machine to back up, or "": the last remaining one that serves by then and is not the writer, because
    the first ones in the proxies' lists are the next writers."""
    settings = get_cluster_config(platform)
    if settings is None:
        return ""
    going = {Action.WITHDRAW, Action.RETIRE, Action.LEAVE, Action.STOP, Action.DESTROY, Action.AWAIT_DESTROY}
    leaving = {step.target for step in steps if step.action in going}
    coming = {s.target for s in steps if s.action is Action.SERVE and _of_tier(platform, s, settings.tier)}
    there = {
        m.name for m in facts.list_machines(settings.tier) if m.phase is Phase.SERVING and has_joined(facts, m.name)
    }
    writing = find_writers(facts)
    staying = (select_in_writer_view(facts, there) | coming) - leaving
    return max(staying, key=lambda name: (name not in writing, parse_machine_number(name)), default="")
