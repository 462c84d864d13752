"""Database backups, on demand and before risky changes: when one is due, from which member, and which steps wait."""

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
from thems_jobs.core.schema.database import BackupConfig
from thems_jobs.core.schema.platform import Platform

NO_FOLDER = "No backup is made before {what}: database.cluster.backup is not set (docs/how-to/backup-and-restore.md)."


def plan(platform: Platform, facts: Facts, since: float) -> Plan:
    """Return the plan for a backup, unless one exists from `since` (Unix time) on. Raise ValueError if unconfigured."""
    settings = get_cluster_config(platform)
    if settings is None or settings.backup is None:
        raise ValueError("a backup needs database.cluster.backup")
    newest = facts.get(DatabaseFacts).backup
    if isinstance(newest, Backup) and since <= newest.at <= facts.at + MAX_CLOCK_SKEW_S:
        return Plan(finding=f"Nothing to do: {newest.path} is recent enough.", done=f"backup {newest.name} is stored")
    source = _source(platform, facts, ())
    refusals = gates.check_record(platform, facts)
    if not source:
        down = cluster_gates.check_any_member(platform, facts, settings) or _check_split_brain(platform, facts)
        return Plan(refusals=(*refusals, *down), finding="There is no database to back up yet.")
    fragment = _plan_backup_first(settings.backup, facts, Step(Action.BACKUP, source), ())
    return Plan(fragment.steps, (*refusals, *fragment.refusals), fragment.changes)


def _check_split_brain(platform: Platform, facts: Facts) -> list[Refusal]:
    """Refuse if there are members, but it is unclear which partition has the shop's data."""
    names = [machine.name for machine in list_database_machines(platform, facts) if has_joined(facts, machine.name)]
    if not names:
        return []
    return [
        Refusal(
            "galera-views-differ", ", ".join(names), "different cluster views, and the writer's is unclear",
            "one cluster view", "Find out which ones have the newest data, and stop the others.",
        )
    ]  # fmt: skip


def plan_backup_before_removal(platform: Platform, facts: Facts, steps: Sequence[Step]) -> PlanFragment:
    """Return a backup of a remaining member that must finish before serving members are drained, unless one is fresh.

    Members that are already draining continue, because their backup came first. Steps that add VMs do not wait.
    """
    settings = get_cluster_config(platform)
    leaving = [step for step in steps if step.action is Action.DRAIN and _serves_as_member(platform, facts, step)]
    if settings is None or not leaving:
        return PlanFragment()
    if settings.backup is None:
        return PlanFragment(warnings=(NO_FOLDER.format(what="database members leave"),))
    source = _source(platform, facts, steps)
    if is_fresh(settings.backup, facts) or not source:  # if no member is left, the cluster's gates refuse
        return PlanFragment()
    going = {step.target for step in leaving}  # some of them rejoin
    coming = [s for s in steps if s.action in (Action.SERVE, Action.UNDRAIN) and s.target not in going]
    up = [step for step in coming if _of_tier(platform, step, settings.tier)]
    backup = Step(Action.BACKUP, source, frozenset(step.key for step in up))
    return _plan_backup_first(settings.backup, facts, backup, leaving)


def plan_backup_before_bootstrap(platform: Platform, facts: Facts, made: Step) -> PlanFragment:
    """Return a backup of a stopped node's data that the bootstrap step `made` must wait for.

    An existing backup suffices only if it has the very last transaction; its age does not matter.
    """
    settings = get_cluster_config(platform)
    folder = settings.backup if settings else None
    if folder is None:
        return PlanFragment(warnings=(NO_FOLDER.format(what="the cluster is restarted"),))
    newest = facts.get(DatabaseFacts).backup
    if isinstance(newest, Backup) and f"{newest.uuid}:{newest.seqno}" == made.note:
        return PlanFragment()
    return _plan_backup_first(folder, facts, Step(Action.BACKUP, made.target, made.after), [made])


def _plan_backup_first(folder: BackupConfig, facts: Facts, backup: Step, waiting: Sequence[Step]) -> PlanFragment:
    order = Dependency(
        frozenset(step.key for step in waiting), frozenset({backup.key}), "the database is backed up first"
    )
    source = facts.machines.get(backup.target)  # or one that the same plan creates first
    change = Change("backup", backup.target, source.node if source else "", "the database is backed up from it")
    return PlanFragment((backup,), (order,), (change,), check_backup_storage(folder, facts, backup.target))


def is_fresh(folder: BackupConfig, facts: Facts) -> bool:
    """Return whether the latest backup is of the current cluster and no older than `max_age_s`.

    A backup dated in the future does not count: it was made with a wrong clock, and may be of any age.
    """
    newest = facts.get(DatabaseFacts).backup
    if not isinstance(newest, Backup):
        return False
    statuses = [member_status(facts, name) for name in facts.machines if has_joined(facts, name)]
    age_s = facts.at - newest.at
    return {newest.uuid} == {m.uuid for m in statuses if m} and -MAX_CLOCK_SKEW_S <= age_s <= folder.max_age_s


def check_backup_storage(place: BackupConfig, facts: Facts, machine: str) -> tuple[Refusal, ...]:
    """Refuse the backup of `machine` if the backup storage is unusable. Steps that do not wait for it may continue."""
    newest = facts.get(DatabaseFacts).backup
    if not isinstance(newest, Unknown):
        return ()
    reference, required = "backup-folder", "a directory that this account can write to"
    remedy = "Mount it, correct its permissions"
    if place.bucket:
        reference, required = "backup-bucket", "a reachable bucket"
        remedy = "Check the object storage"
    remedy += ", or set another location in the platform file (database.cluster.backup)."
    return (Refusal(reference, str(place), newest.reason, required, remedy, machine),)


def _of_tier(platform: Platform, step: Step, tier: str) -> bool:
    return find_tier(platform, step.target) == tier


def _serves_as_member(platform: Platform, facts: Facts, step: Step) -> bool:
    machine = facts.machines.get(step.target)
    return machine is not None and is_database(platform, machine.tier) and machine.phase is Phase.SERVING


def _source(platform: Platform, facts: Facts, steps: Sequence[Step]) -> str:
    """Return the member to back up, or "". Prefer the highest-numbered non-writer: low numbers are the next writers."""
    settings = get_cluster_config(platform)
    if settings is None:
        return ""
    going = {Action.DRAIN, Action.REMOVE_BACKEND, Action.LEAVE, Action.STOP, Action.DESTROY, Action.AWAIT_DESTROY}
    leaving = {step.target for step in steps if step.action in going}
    coming = {s.target for s in steps if s.action is Action.SERVE and _of_tier(platform, s, settings.tier)}
    there = {
        m.name for m in facts.list_machines(settings.tier) if m.phase is Phase.SERVING and has_joined(facts, m.name)
    }
    writing = find_writers(facts)
    staying = (select_in_writer_view(facts, there) | coming) - leaving
    return max(staying, key=lambda name: (name not in writing, parse_machine_number(name)), default="")
