"""Temporary VMs, which never serve: they are created for one task and removed afterwards."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.facts import Facts, Machine, Phase
from thems_jobs.core.machines import gates, idle
from thems_jobs.core.machines.capacity import relax_placement
from thems_jobs.core.machines.lifecycle import UNTIL_CONFIGURED, plan_removal, plan_serving
from thems_jobs.core.plan import (
    Action,
    Change,
    Plan,
    PlanFragment,
    Step,
    add_predecessors,
    apply_dependencies,
    merge_fragments,
)
from thems_jobs.core.planners.fleet import add_reservation_steps, plan_creation
from thems_jobs.core.roles import registry
from thems_jobs.core.rules import TierUsage, TierUsages
from thems_jobs.core.runs import approval
from thems_jobs.core.schema.platform import Platform, Tier


def plan_temporary_vms(platform: Platform, facts: Facts, tiers: Sequence[str], work: Step | None, reason: str) -> Plan:
    """Return the remaining steps to create a temporary VM in each tier, run the step `work`, and remove the VMs.

    `work` gets the last VM as its target; None means that it is done. An interrupted run leaves unfinished VMs, which
    the next run of the same job reuses and every other job removes.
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
    own = [step for step in all_made.steps if step.target not in made or step.action in UNTIL_CONFIGURED]
    done = replace(work, target=[*made][-1], after=frozenset(step.key for step in own if step.target in made))
    steps, changes = [*own, done], [*all_made.changes]
    for tier, name in zip(tiers, made, strict=True):
        machine = there.get(tier) or Machine(name, tier, 0, "")
        used = replace(machine, exists=True, running=True, power="", clone="", locked="")
        removed = _plan_remove(platform, facts, usages, used)
        first, *rest = removed.steps
        steps += [add_predecessors(first, frozenset({done.key})), *rest]
        changes += removed.changes
    return build_gated_plan(platform, facts, replace(all_made, steps=tuple(steps), changes=tuple(changes)))


def find_temporary_vm(platform: Platform, facts: Facts, tier: str, usages: TierUsages | None = None) -> Machine | None:
    """Return the tier's temporary VM, or None."""
    usage = (usages or registry.compute_tier_usages(platform, facts))[tier]
    return next((machine for machine in facts.list_machines(tier) if is_temporary(machine, usage)), None)


def exclude_other_runs_vms(facts: Facts) -> Facts:
    """Return the facts as they will be once the active run, if any, has removed its temporary VMs."""
    temporary = approval.list_temporary_vms(facts.known_record.approved)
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
    if temporary and (temporary.exists or temporary.clone == "cloning"):
        finished = Change("finish", temporary.name, temporary.node, reason)
        return PlanFragment(plan_serving(platform, facts, usages, temporary), changes=(finished,))
    reserved, count = ([temporary], 0) if temporary else ([], 1)
    made = plan_creation(relax_placement(platform, tier), facts, usages, tier, reserved, count, frozenset(), promised)
    return replace(made, changes=tuple(replace(change, why=reason) for change in made.changes))


def _plan_remove(platform: Platform, facts: Facts, usages: TierUsages, temporary: Machine) -> PlanFragment:
    """Return the steps that remove the VM."""
    if not temporary.exists:
        return PlanFragment()
    change = Change("remove", temporary.name, temporary.node, "when its task is done")
    return PlanFragment(plan_removal(platform, facts, usages, temporary), changes=(change,))


def is_temporary(machine: Machine, usage: TierUsage) -> bool:
    """Return whether the VM is unfinished, and neither a cluster member nor in a backend list."""
    own = usage.get(machine.name)
    return machine.phase in (None, Phase.BUILDING) and not own.must_leave_cluster and not own.weights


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
