"""Restore: the steps that replace the data of all members with that of one backup, and bring its release back.

The backup is read to its end before anything stops. The current data is backed up, and that backup is read too, before
anything is wiped. Each node records the backup for which it was last wiped. An interrupted restore therefore resumes
where it stopped, and never deletes what was written after the cluster came back.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace

from thems_jobs.core import humanize
from thems_jobs.core.facts import Facts, Unknown, parse_machine_number
from thems_jobs.core.machines import gates, idle
from thems_jobs.core.machines.identity import find_tier, list_unreachable_vms
from thems_jobs.core.plan import Action, Change, Plan, Refusal, Step, Wait, add_predecessors, chain
from thems_jobs.core.roles.database import members
from thems_jobs.core.roles.database.facts import NO_DATABASE, Backup, DatabaseFacts, MemberState
from thems_jobs.core.roles.database.recovery import NOT_RUNNING
from thems_jobs.core.roles.database.replay import Target
from thems_jobs.core.rules import TierUsage
from thems_jobs.core.schema.database import DatabaseCluster
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop import deploy
from thems_jobs.core.shop.history import RecoveryFacts
from thems_jobs.core.shop.lockfile import summarize_changes
from thems_jobs.core.times import format_local_iso

MAX_BACKUPS_LISTED = 10  # in a refusal, newest first
UNREAD = "it has not been read"
UNREADABLE_REMEDY = (
    "If it is encrypted, its key must be in database.cluster.backup.encryption_key_file. "
    "If it is damaged, choose another: thems-jobs restore --list"
)


def find_backup(backups: Sequence[Backup], source: Target | str) -> Backup | None:
    """Return the backup with this name, or the result of a replay to this target; None if there is none."""
    if isinstance(source, str):
        return next((backup for backup in backups if backup.name == source), None)
    return next((backup for backup in backups if backup.recovery and backup.recovery.target == source.key), None)


def find_backup_before_restore(backups: Sequence[Backup]) -> Backup | None:
    """Return the backup of the data that the latest restore has replaced. `backups` are newest first."""
    starts = [one.at for backup in backups for one in backup.positions if one.uuid != backup.uuid]
    return next((one for one in backups if not one.recovery and one.at <= max(starts, default=math.inf)), None)


def describe_result(backups: Sequence[Backup], source: Target | str, zone: str) -> tuple[str, tuple[str, ...]]:
    """Return the message of a successful run, and advice on how to undo it; () if `source` is not restored yet."""
    backup = find_backup(backups, source)
    if backup and backup.recovery and all(one.uuid == backup.uuid for one in backup.positions):
        return "The replay is done, and the shop is unchanged. The restore has its own plan.", ()
    before = find_backup_before_restore(backups)
    message = f"The shop is restored to {source if isinstance(source, str) else source.describe(zone)}."
    return message, ("To undo that:", f" thems-jobs restore {before.name}") if before else ()


def describe_backup(backup: Backup, zone: str) -> str:
    """Return a backup's line in `restore --list`."""
    kind = f"  replayed to {format_local_iso(backup.data_at, zone)}" if backup.recovery else ""
    return f"{backup.name}  {backup.size / 2**20:10,.1f} MiB{'  verified' if backup.proved_at else ''}{kind}"


def plan(platform: Platform, facts: Facts, source: Target | str, since: float) -> Plan:
    """Return the remaining steps to restore a backup; see `find_backup`. Raise ValueError if there is no cluster.

    Nodes that were wiped for it before `since` (Unix time) are wiped again.
    """
    settings = members.get_cluster_config(platform)
    if settings is None:
        raise ValueError("restore was run on a platform without a database cluster")
    known = facts.get(DatabaseFacts)
    backup = find_backup(known.backups, source)
    if backup is None:
        return Plan(refusals=(_unspecified_backup_refusal(facts, source if isinstance(source, str) else source.key),))
    wanted = backup.name
    names = sorted(
        (machine.name for machine in facts.list_machines(settings.tier) if machine.exists), key=parse_machine_number
    )
    reported = {name: known.all_member_states.get(name, Unknown(NOT_RUNNING)) for name in names}
    seen = {name: state for name, state in reported.items() if isinstance(state, MemberState)}
    refusals = _check_gates(platform, facts, settings, reported)
    old = {name: s for name, s in seen.items() if s.emptied_for != wanted or s.emptied_at < since}
    emptied = _plan_wipe(backup, old, known)
    new = {name: state for name, state in seen.items() if name not in old}
    started = _steps_to_start(facts, backup, new, next(iter(seen), ""))
    steps = [*emptied, *chain(started, frozenset(step.key for step in emptied))]
    is_closed = backup.is_restoring or any(step.action is Action.RESTORE_DB for step in steps)
    shop = _plan_release(platform, facts) if is_closed else Plan()
    steps = _add_shop(steps, shop, next(iter(seen))) if is_closed and seen else steps
    bootstrapped = {step.target for step in steps if step.action is Action.BOOTSTRAP}
    waiting = [
        name for name in seen if name not in bootstrapped and (name in old or not members.has_joined(facts, name))
    ]
    steps += chain(_joins(platform, facts, waiting, old), frozenset(step.key for step in steps))
    if _needs_backup(steps):
        refusals += _check_restorable(backup, known.damage.get(wanted, UNREAD), seen)
    if not steps and not refusals:
        again = "To restore it again: --force."
        return Plan(finding=f"Nothing to do: all members are already restored from {wanted}. {again}")
    changes = tuple(Change("restore", name, facts.machines[name].node, f"restored from {wanted}") for name in seen)
    standby = facts.list_standby(settings.tier) if old else []
    gone = idle.plan_idle_removal(platform, facts, {settings.tier: TierUsage()}, standby, "it has the old data")
    first = frozenset(step.key for step in gone.steps)
    steps = [*gone.steps, *(add_predecessors(step, first) if step.action is Action.WIPE_DB else step for step in steps)]
    notes = (*_describe_result(backup, known.loss, platform.time_zone), *shop.notes) if old else ()
    changes = (*gone.changes, *changes, *shop.changes)
    return Plan(tuple(steps), tuple(refusals), changes, shop.slots, shop.warnings, notes=notes)


def _plan_release(platform: Platform, facts: Facts) -> Plan:
    """Return the steps to the release of the recovery point. The notes say which release the shop will have."""
    found, live = facts.get(RecoveryFacts), facts.known_record.delivered.release
    if found.deployment is None:
        reason = "is no longer stored" if found.is_lost else "is not recorded"
        note = f"The release of that moment {reason}. The current one stays, and its migrations run first."
        return Plan(notes=(note,) if live else ())
    release = found.deployment.release
    steps = deploy.plan(platform, facts, release, f"gets release {release[:12]} of the recovery point")
    # No migration runs, and without web servers, new ones get the release that the record names.
    record = [Step(Action.RETURN_RELEASE, deploy.DATABASE, note=release)] * (release != live)
    own = [replace(step, after=frozenset()) for step in steps.steps if step.action in deploy.STEPS]
    steps = replace(steps, steps=(*record, *own), refusals=())
    if release == live:
        return replace(steps, notes=(f"Release {release[:12]} was live then, and stays.",))
    later = " The next wordpress-update deploys the newer versions again: if one did the damage, pin it first."
    note = f"Release {release[:12]} was live then, and returns.{later if live else ''}"
    return replace(steps, notes=(note,), warnings=(*steps.warnings, *found.warnings))


def _add_shop(steps: Sequence[Step], release: Plan, first: str) -> list[Step]:
    """Return the database's steps with the release's, and the step on the node `first` that reopens the shop.

    The release is unpacked while the shop is open. It is activated when the old data is gone, so that neither release
    ever runs on the other's data.
    """
    unpack = [step for step in release.steps if step.action is Action.UNPACK_RELEASE]
    ready = (Action.UNPACK_RELEASE, Action.WIPE_DB, Action.RETURN_RELEASE)
    first_steps = frozenset(step.key for step in (*steps, *release.steps) if step.action in ready)
    switch = [add_predecessors(step, first_steps - {step.key}) for step in release.steps if step not in unpack]
    unpacked = frozenset(step.key for step in unpack)
    before = [*unpack, *(add_predecessors(step, unpacked) for step in steps), *switch]
    return [*before, Step(Action.REOPEN, first, frozenset(step.key for step in before))]


def describe_leftovers(held: Mapping[str, int], books: Mapping[str, int], stays_closed: bool) -> list[str]:
    """Return what staff must look at. `held` counts actions by hook; `books` is the output of restore-books.php."""
    count, found = humanize.format_count, list[str]()
    if held:
        hooks = summarize_changes([f"{number} of {hook!r}" for hook, number in held.items()])
        actions = count(sum(held.values()), "scheduled action is", "scheduled actions are")
        found.append(f"{actions} held, having perhaps run already: {hooks}. Run or cancel them in wp-admin.")
    if books.get("set_back"):
        found.append(f"{count(books['set_back'], 'order was', 'orders were')} set back: see wp-admin before shipping.")
    if books.get("flagged"):
        found.append(f"{count(books['flagged'], 'payment needs', 'payments need')} a decision in wp-admin.")
    if books.get("unchecked"):
        left = f"{count(books['unchecked'], 'payment is', 'payments are')} not reconciled yet. WP-Cron goes on."
        found.append(f"{left} It needs each point of sale: add those that are newer than the recovery point again.")
    return found + ["Maintenance mode is on, as before. To open the shop: thems-jobs maintenance off"] * stays_closed


def find_unread_backup(platform: Platform, facts: Facts, source: Target | str, since: float) -> Backup | None:
    """Return the next backup that the plan relies on and that has not been read; None if there is none.

    That is the one to restore and, once the nodes have stopped, the one that has their data.
    """
    known, steps = facts.get(DatabaseFacts), plan(platform, facts, source, since).steps
    backup = find_backup(known.backups, source)
    if backup is None or not _needs_backup(steps) or known.damage.get(backup.name):
        return None
    needed = [backup]
    for step in (step for step in steps if step.action is Action.BACKUP and not step.after):
        if isinstance(state := known.all_member_states[step.target], MemberState):
            needed += _list_backups_of(state, known.backups)
    return next((one for one in needed if one.name not in known.damage), None)


def _needs_backup(steps: Sequence[Step]) -> bool:
    return any(step.action in (Action.WIPE_DB, Action.RESTORE_DB) for step in steps)


def _check_restorable(backup: Backup, damage: str, states: Mapping[str, MemberState]) -> list[Refusal]:
    """Refuse a backup that is not intact, or that the nodes' database is too old to read."""
    required, series = "a backup that can be read to its end", members.parse_release_series(backup.version)
    refusals = [Refusal("backup-unreadable", backup.name, damage, required, UNREADABLE_REMEDY)] if damage else []
    return refusals + [
        Refusal(
            "database-version-mismatch", name, f"its database is {state.version}",
            f"the release series of the backup ({backup.version}), or a newer one",
            "Upgrade the database nodes, or choose an older backup.",
        )
        for name, state in states.items()
        if state.version and members.parse_release_series(state.version) < series
    ]  # fmt: skip


def _check_gates(
    platform: Platform, facts: Facts, settings: DatabaseCluster, states: Mapping[str, MemberState | Unknown]
) -> list[Refusal]:
    """Refuse unless there are database nodes, and all of them can be read."""
    tier = settings.tier
    refusals = gates.check_quorum(facts) + gates.check_record(platform, facts)
    refusals += gates.check_unmanaged_vms(facts, (tier, settings.proxy_tier))
    refusals += gates.refuse_unreachable_vms(list_unreachable_vms(platform, facts, tier))
    refusals += [_unreadable_refusal(name, one.reason) for name, one in states.items() if isinstance(one, Unknown)]
    hidden = [vm for vm in facts.unreachable_vms if vm.kept and find_tier(platform, vm.name) == tier]
    refusals += [_unreadable_refusal(vm.name, vm.why) for vm in hidden]
    if not states and not refusals:
        remedy = f"Create empty ones with thems-jobs provision {tier}, and run the same command again."
        refusals.append(Refusal("recovery-unreadable", f"tier {tier}", "it has no VMs", "nodes to restore to", remedy))
    return refusals


def _describe_result(backup: Backup, loss: Sequence[str], zone: str) -> tuple[str, ...]:
    """Return what the approver must know."""
    since, recovery = format_local_iso(backup.data_at, zone), backup.recovery
    notes = [f"Data written after {since} is removed from the shop. The current data is backed up first."]
    if recovery and recovery.orders is not None:
        newest = f", up to #{recovery.last_order}" if recovery.orders else ""
        notes.append(f"The restored shop has {humanize.format_count(recovery.orders, 'order')}{newest}.")
    return (*notes, *loss)


def _plan_wipe(backup: Backup, old: Mapping[str, MemberState], known: DatabaseFacts) -> list[Step]:
    """Return the steps that stop the nodes in `old`, back up their data, and wipe them.

    The node with the newest data is wiped last, so that a resumed run can still check whether that data is backed up.
    """
    halts = [Step(Action.STOP_DB, name, batch=Action.STOP_DB) for name, state in old.items() if state.running]
    filled = {name: state for name, state in old.items() if state.uuid != members.NIL_UUID}
    newest = max(filled, key=lambda name: filled[name].seqno, default="")
    steps = [*halts]
    if newest and (halts or not _is_backed_up(filled[newest], known)):
        steps.append(Step(Action.BACKUP, newest, frozenset(step.key for step in halts)))
    before = frozenset(step.key for step in steps)
    for name in sorted(old, key=lambda name: name == newest):
        last = frozenset(step.key for step in steps) if name == newest else before
        note = f"{old[name].uuid}:{old[name].seqno} for {backup.name}"
        steps.append(Step(Action.WIPE_DB, name, last, note=note))
    return steps


def _is_backed_up(state: MemberState, known: DatabaseFacts) -> bool:
    """Return whether a backup that was read has this data. A node that has lost files needs a restore all the more."""
    return any(known.damage.get(one.name) in ("", NO_DATABASE) for one in _list_backups_of(state, known.backups))


def _list_backups_of(state: MemberState, backups: Sequence[Backup]) -> list[Backup]:
    """Return the backups of exactly this data. They must postdate the last wipe, because restores reuse seqnos."""
    same = (one for one in backups if (one.uuid, one.seqno) == (state.uuid, state.seqno))
    return [one for one in same if one.at > state.emptied_at and not one.recovery]


def _steps_to_start(facts: Facts, backup: Backup, new: Mapping[str, MemberState], first: str) -> list[Step]:
    """Return the steps until one of the wiped nodes in `new` runs with the backup's data."""
    filled = {name: state for name, state in new.items() if state.uuid != members.NIL_UUID}
    if any(members.has_joined(facts, name) for name in new):
        return []
    if not filled:
        made = Step(Action.BOOTSTRAP, first, note=f"{backup.uuid}:{backup.seqno}")
        return [Step(Action.RESTORE_DB, first, note=backup.name), made] if first else []
    newest = max(filled, key=lambda name: filled[name].seqno)
    return [Step(Action.BOOTSTRAP, newest, note=f"{filled[newest].uuid}:{filled[newest].seqno}")]


def _joins(platform: Platform, facts: Facts, names: Sequence[str], old: Mapping[str, MemberState]) -> list[Step]:
    """Return the steps that join the nodes, one at a time."""
    wait, steps = Wait("it is receiving the cluster's data", 2.0, platform.timeouts.state_transfer_s), list[Step]()
    for name in names:
        if name in old or not facts.machines[name].joining:
            steps.append(Step(Action.JOIN, name))
        steps.append(Step(Action.AWAIT_SYNC, name, wait=wait))
    return steps


def _unreadable_refusal(name: str, reason: str) -> Refusal:
    return Refusal(
        "recovery-unreadable", name, reason.rstrip("."), "every database node responds, so none keeps old data",
        "Bring the VM back up, or remove it, and run the same command again.",
    )  # fmt: skip


def _unspecified_backup_refusal(facts: Facts, wanted: str) -> Refusal:
    names = [
        backup.name + (" (tested)" if backup.proved_at else "")
        for backup in facts.get(DatabaseFacts).backups[:MAX_BACKUPS_LISTED]
    ]
    found = f"{wanted or 'nothing'}; newest first: {', '.join(names) or 'there are none'}"
    return Refusal(
        "backup-not-specified", "BACKUP", found, "the name of one of the backups",
        f"Name the backup to restore: thems-jobs restore {names[0].split()[0] if names else 'NAME'}",
    )  # fmt: skip
