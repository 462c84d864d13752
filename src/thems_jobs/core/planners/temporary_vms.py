"""Temporary VMs, which never serve: they are created for one task and removed afterwards.

A staging copy has run untested code and keeps its own site and database. So the stamp marks the VM from its clone on.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.facts import Facts, Machine, Phase
from thems_jobs.core.machines import gates, idle
from thems_jobs.core.machines.capacity import relax_placement
from thems_jobs.core.machines.lifecycle import UNTIL_CONFIGURED, can_retry, plan_removal, plan_serving
from thems_jobs.core.plan import (
    TEMPORARY,
    Action,
    Change,
    Plan,
    PlanFragment,
    Step,
    add_predecessors,
    apply_dependencies,
    merge_fragments,
)
from thems_jobs.core.planners.fleet import add_reservation_steps, plan_creation, select_room_making
from thems_jobs.core.roles import registry
from thems_jobs.core.rules import TierUsage, TierUsages
from thems_jobs.core.runs import approval
from thems_jobs.core.schema.platform import Platform, Tier

LEFTOVER_REASON = "temporary, unless its own run removes it first"


def plan_temporary_vms(platform: Platform, facts: Facts, tiers: Sequence[str], work: Step | None, reason: str) -> Plan:
    """Return the remaining steps to create a temporary VM in each tier, run the step `work`, and remove the VMs.

    `work` gets the last VM as its target; None means that it is done. An interrupted run leaves its VMs. The next task
    reuses them, unless `plan_without_leftovers` has discarded them.
    """
    usages = registry.compute_tier_usages(platform, facts)
    there = {tier: temporary for tier in tiers if (temporary := find_temporary_vm(platform, facts, tier, usages))}
    if work is None:
        return build_gated_plan(
            platform,
            facts,
            merge_fragments([_plan_remove(platform, facts, usages, temporary) for temporary in there.values()]),
        )
    made, promised = dict[str, PlanFragment](), dict[str, list[Tier]]()
    for tier in tiers:
        temporary = there.get(tier)
        part = _plan_create(platform, facts, usages, tier, temporary, reason, promised)
        clones = [step for step in part.steps if step.action is Action.CLONE]
        name = temporary.name if temporary else next((step.target for step in clones), "")
        if not name:  # a gate has refused
            return build_gated_plan(platform, facts, part)
        made[name] = part
        for step in clones:
            promised.setdefault(step.node, []).append(platform.tiers[tier])
    all_made = merge_fragments([*made.values()])
    own = [step for part in made.values() for step in _select_until_configured(part.steps)]
    done = replace(work, target=[*made][-1], after=frozenset(step.key for step in own if step.target in made))
    steps, changes = [*own, done], [*all_made.changes]
    for tier, name in zip(tiers, made, strict=True):
        machine = there.get(tier) or Machine(name, tier, 0, "")
        used = replace(machine, exists=True, running=True, power="", clone="", locked="")
        removed = _plan_remove(platform, facts, usages, used)
        first, *rest = removed.steps
        if name not in idle.idle_vms_removed_by(facts, own):  # otherwise later: both removals have the same step keys
            steps += [add_predecessors(first, frozenset({done.key})), *rest]
        changes += removed.changes
    return build_gated_plan(platform, facts, replace(all_made, steps=tuple(steps), changes=tuple(changes)))


def _select_until_configured(steps: Sequence[Step]) -> list[Step]:
    """Return the steps that make room for one VM and configure it, without those that make it serve."""
    removals = select_room_making(steps)
    return [step for step in steps if step in removals or step.action in UNTIL_CONFIGURED]


def find_temporary_vm(platform: Platform, facts: Facts, tier: str, usages: TierUsages | None = None) -> Machine | None:
    """Return the tier's temporary VM, or None."""
    usage = (usages or registry.compute_tier_usages(platform, facts))[tier]
    return next((machine for machine in facts.list_machines(tier) if is_temporary(machine, usage)), None)


def plan_without_leftovers(platform: Platform, facts: Facts, plan: Callable[[Facts], Plan]) -> Plan:
    """Return what `plan` returns without the temporary VMs of earlier runs, plus the steps that discard these.

    That needs no approval. Only clones wait for it, because they may get the same names. A VM that cannot be removed
    at present stays in the facts. An active run is not interrupted only to discard its VMs.
    """
    left = [m for m in facts.machines.values() if m.temporary and not m.is_locked_by_proxmox and can_retry(m)]
    if not left:
        return plan(facts)
    names = {machine.name for machine in left}
    found = plan(idle.exclude_idle_vms(platform, facts, names))
    is_in_use = facts.active_lease and names <= approval.list_temporary_vms(facts.known_record.approved)
    if is_in_use and all(step.action is Action.CLEAR_RESERVATIONS for step in found.steps):
        return replace(found, steps=())
    part = idle.plan_idle_removal(platform, facts, registry.compute_tier_usages(platform, facts), left, LEFTOVER_REASON)
    gone = frozenset(step.key for step in part.steps if step.action is Action.AWAIT_DESTROY)
    keys = {step.key for step in part.steps}  # one that is still being cloned shares that wait with its successor
    steps = [
        add_predecessors(step, gone) if step.action is Action.RESERVE_VMID or step.target in names else step
        for step in found.steps if step.key not in keys
    ]  # fmt: skip
    return replace(found, steps=(*steps, *part.steps), changes=(*found.changes, *part.changes))


def exclude_other_runs_vms(facts: Facts) -> Facts:
    """Return the facts without the temporary VMs that the active run, if any, is still cloning."""
    marked = {name for name, machine in facts.machines.items() if machine.temporary and machine.complete}
    temporary = approval.list_temporary_vms(facts.known_record.approved) - marked
    return exclude_unfinished(facts, temporary) if facts.active_lease else facts


def exclude_unfinished(facts: Facts, names: Collection[str]) -> Facts:
    """Return the facts without those of the named VMs that have never served."""
    machines = {
        name: machine
        for name, machine in facts.machines.items()
        if name not in names or machine.phase not in (None, Phase.BUILDING)
    }
    return replace(facts, machines=machines)


def _plan_create(
    platform: Platform,
    facts: Facts,
    usages: TierUsages,
    tier: str,
    temporary: Machine | None,
    reason: str,
    promised: Mapping[str, Sequence[Tier]],
) -> PlanFragment:
    """Return the steps that create the VM, or finish the one that an interrupted run has left."""
    if temporary and temporary.begun:
        finished = Change("finish", temporary.name, temporary.node, reason)
        return PlanFragment(plan_serving(platform, facts, usages, temporary), changes=(finished,))
    reserved, count = ([temporary], 0) if temporary else ([], 1)
    made = plan_creation(relax_placement(platform, tier), facts, usages, tier, reserved, count, frozenset(), promised)
    steps = tuple(replace(step, note=TEMPORARY) if step.action is Action.CLONE else step for step in made.steps)
    return replace(made, steps=steps, changes=tuple(replace(change, why=reason) for change in made.changes))


def _plan_remove(platform: Platform, facts: Facts, usages: TierUsages, temporary: Machine) -> PlanFragment:
    """Return the steps that remove the VM."""
    if not temporary.exists:
        return PlanFragment()
    change = Change("remove", temporary.name, temporary.node, "when its task is done")
    return PlanFragment(plan_removal(platform, facts, usages, temporary), changes=(change,))


def is_temporary(machine: Machine, usage: TierUsage) -> bool:
    """Return whether the VM is temporary or has no stamp yet, and is neither a cluster member nor in a backend list."""
    own = usage.get(machine.name)
    return (machine.temporary or machine.stamp is None) and not own.must_leave_cluster and not own.weights


def build_gated_plan(platform: Platform, facts: Facts, part: PlanFragment) -> Plan:
    """Return a plan from steps for VMs that do not serve, with VMID reservations and the common gates added."""
    steps = apply_dependencies(list(part.steps), part.dependencies)
    before = {key for step in steps if step.action is Action.CLONE for key in step.after}
    first = [name for name in idle.idle_vms_removed_by(facts, steps) if f"{Action.AWAIT_DESTROY} {name}" in before]
    then = idle.exclude_idle_vms(platform, facts, first)
    refusals = [
        *part.refusals,
        *gates.check_gates(platform, then, registry.compute_tier_usages(platform, facts), steps, ()),
    ]
    steps, unnamed = add_reservation_steps(facts, steps, refusals, first)
    refusals += gates.check_free_vmids(platform, then, unnamed)
    return Plan(tuple(steps), tuple(refusals), part.changes)
