"""Going back to a backup: the steps that replace the data of all members with that of one copy.

The present data is copied first. Each machine knows for which copy it was emptied last. So an interrupted run goes on
where it was, and nothing is taken away that was written after the cluster came back.
"""

from collections.abc import Mapping, Sequence

from thems_jobs.core.facts import Facts, Unknown, parse_machine_number
from thems_jobs.core.machines import gates, idle
from thems_jobs.core.machines.identity import find_tier, list_unreachable_vms
from thems_jobs.core.plan import Action, Change, Plan, Refusal, Step, Wait, add_predecessors, chain
from thems_jobs.core.roles.database import members
from thems_jobs.core.roles.database.facts import Backup, DatabaseFacts, MemberState
from thems_jobs.core.roles.database.recovery import NOT_RUNNING
from thems_jobs.core.rules import TierUsage
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_local_iso

MAX_BACKUPS_LISTED = 10  # of the newest copies, in a refusal


def plan(platform: Platform, facts: Facts, wanted: str, since: float) -> Plan:
    """Given the name of a copy, return the remaining steps until all members have its data and what came after it.

    Machines that were emptied for it before `since` are emptied again.
    """
    settings = members.get_cluster_config(platform)
    if settings is None:
        raise ValueError("restore was run on a platform without a database cluster")
    known = facts.get(DatabaseFacts)
    copy = next((copy for copy in known.backups if copy.name == wanted), None)
    if copy is None:
        return Plan(refusals=(_unspecified_backup_refusal(facts, wanted),))
    names = sorted(
        (machine.name for machine in facts.list_machines(settings.tier) if machine.exists), key=parse_machine_number
    )
    told = {name: known.all_member_states.get(name, Unknown(NOT_RUNNING)) for name in names}
    seen = {name: standing for name, standing in told.items() if isinstance(standing, MemberState)}
    refusals = gates.check_quorum(facts) + gates.check_record(platform, facts) + gates.check_unmanaged_vms(facts)
    refusals += gates.refuse_unreachable_vms(list_unreachable_vms(platform, facts, settings.tier))
    refusals += [
        _unreadable_refusal(name, standing.reason) for name, standing in told.items() if isinstance(standing, Unknown)
    ]
    hidden = [vm for vm in facts.unreachable_vms if vm.kept and find_tier(platform, vm.name) == settings.tier]
    refusals += [_unreadable_refusal(vm.name, vm.why) for vm in hidden]
    old = {name: s for name, s in seen.items() if s.emptied_for != wanted or s.emptied_at < since}
    emptied = _plan_wipe(copy, old, known.backups)
    new = {name: standing for name, standing in seen.items() if name not in old}
    started = _steps_to_start(facts, copy, new, next(iter(seen), ""))
    steps = [*emptied, *chain(started, frozenset(step.key for step in emptied))]
    bootstrapped = {step.target for step in steps if step.action is Action.BOOTSTRAP}
    waiting = [
        name for name in seen if name not in bootstrapped and (name in old or not members.has_joined(facts, name))
    ]
    steps += chain(_joins(platform, facts, waiting, old), frozenset(step.key for step in steps))
    if not steps and not refusals:
        again = "To go back to it once more: --anew."
        return Plan(finding=f"Nothing to do: all members have the data of {wanted}, and what came after it. {again}")
    since_then = format_local_iso(copy.at, platform.time_zone)
    lost = f"What was written after {since_then} leaves the shop. A backup of it is made first."
    changes = tuple(Change("restore", name, facts.machines[name].node, f"gets the data of {wanted}") for name in seen)
    asleep = facts.list_standby(settings.tier) if old else []
    gone = idle.plan_idle_removal(platform, facts, {settings.tier: TierUsage()}, asleep, "it has the old data")
    first = frozenset(step.key for step in gone.steps)
    steps = [*gone.steps, *(add_predecessors(step, first) if step.action is Action.EMPTY else step for step in steps)]
    return Plan(tuple(steps), tuple(refusals), (*gone.changes, *changes), notes=(lost,) if old else ())


def _plan_wipe(copy: Backup, old: Mapping[str, MemberState], copies: Sequence[Backup]) -> list[Step]:
    """Given the machines that still have the old data, return the steps until it is in a copy, and nowhere else.

    The one with the newest data is emptied last, so that it is always clear whether that is in a copy.
    """
    halts = [Step(Action.HALT, name, batch=Action.HALT) for name, standing in old.items() if standing.running]
    filled = {name: standing for name, standing in old.items() if standing.uuid != members.NIL_UUID}
    newest = max(filled, key=lambda name: filled[name].seqno, default="")
    steps = [*halts]
    if newest and (halts or not _is_backed_up(filled[newest], copies)):
        steps.append(Step(Action.BACKUP, newest, frozenset(step.key for step in halts)))
    before = frozenset(step.key for step in steps)
    for name in sorted(old, key=lambda name: name == newest):
        last = frozenset(step.key for step in steps) if name == newest else before
        note = f"{old[name].uuid}:{old[name].seqno} for {copy.name}"
        steps.append(Step(Action.EMPTY, name, last, note=note))
    return steps


def _is_backed_up(standing: MemberState, copies: Sequence[Backup]) -> bool:
    """True if a copy has exactly this data. After a return to a backup, new transactions get old numbers again."""
    return any(
        (copy.uuid, copy.seqno) == (standing.uuid, standing.seqno) and copy.at > standing.emptied_at for copy in copies
    )


def _steps_to_start(facts: Facts, copy: Backup, new: Mapping[str, MemberState], first: str) -> list[Step]:
    """Given the machines that were emptied for the copy, return the steps until one of them runs with its data."""
    filled = {name: standing for name, standing in new.items() if standing.uuid != members.NIL_UUID}
    if any(members.has_joined(facts, name) for name in new):
        return []
    if not filled:
        made = Step(Action.BOOTSTRAP, first, note=f"{copy.uuid}:{copy.seqno}")
        return [Step(Action.LOAD, first, note=copy.name), made] if first else []
    newest = max(filled, key=lambda name: filled[name].seqno)
    return [Step(Action.BOOTSTRAP, newest, note=f"{filled[newest].uuid}:{filled[newest].seqno}")]


def _joins(platform: Platform, facts: Facts, names: Sequence[str], old: Mapping[str, MemberState]) -> list[Step]:
    """Return the steps that let machines join, one at a time."""
    wait, steps = Wait("it is receiving the cluster's data", 2.0, platform.timeouts.sync_s), list[Step]()
    for name in names:
        if name in old or not facts.machines[name].joining:
            steps.append(Step(Action.JOIN, name))
        steps.append(Step(Action.AWAIT_SYNC, name, wait=wait))
    return steps


def _unreadable_refusal(name: str, why: str) -> Refusal:
    return Refusal(
        "recovery-unreadable", name, why.rstrip("."), "every database machine answers, so that none keeps the old data",
        "Bring the machine back, or remove it, and run the same command again.",
    )  # fmt: skip


def _unspecified_backup_refusal(facts: Facts, wanted: str) -> Refusal:
    names = [
        copy.name + (" (tested)" if copy.proved_at else "")
        for copy in facts.get(DatabaseFacts).backups[:MAX_BACKUPS_LISTED]
    ]
    found = f"{wanted or 'nothing'}; newest first: {', '.join(names) or 'there are none'}"
    return Refusal(
        "restore-not-named", "BACKUP", found, "the name of one of the backups",
        f"Name the one to go back to: thems-jobs restore {names[0].split()[0] if names else 'NAME'}",
    )  # fmt: skip
