"""Machines that never serve: made for one piece of work, and removed after it."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.facts import Facts, Machine, Phase
from thems_jobs.core.machines import gates, idle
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


def plan_temporary_vms(platform: Platform, facts: Facts, tiers: Sequence[str], work: Step | None, why: str) -> Plan:
    """Given tiers, return the remaining steps until a spare machine of each has done its part, and all are gone.

    `work` is the step that they are for, and gets the last one as its target; None: it is done. A run that dies leaves
    machines that are not finished, which the next one uses, and every other job removes.
    """
    uses = registry.compute_tier_usages(platform, facts)
    there = {tier: spare for tier in tiers if (spare := find_temporary_vm(platform, facts, tier, uses))}
    if work is None:
        return build_gated_plan(
            platform, facts, merge_fragments([_plan_remove(platform, facts, uses, spare) for spare in there.values()])
        )
    made, promised = dict[str, PlanFragment](), dict[str, list[Tier]]()
    for tier in tiers:
        spare = there.get(tier)
        part = _plan_create(platform, facts, uses, tier, spare, why, promised)
        clones = [step for step in part.steps if step.action is Action.CLONE]
        name = spare.name if spare else next((step.target for step in clones), "")
        if not name:  # a gate is closed
            return build_gated_plan(platform, facts, part)
        made[name] = part
        for step in clones:
            promised.setdefault(step.node, []).append(platform.tiers[tier])
    all_made = merge_fragments([*made.values()])
    mine = [step for step in all_made.steps if step.target not in made or step.action in UNTIL_CONFIGURED]
    done = replace(work, target=[*made][-1], after=frozenset(step.key for step in mine if step.target in made))
    steps, changes = [*mine, done], [*all_made.changes]
    for tier, name in zip(tiers, made, strict=True):
        machine = there.get(tier) or Machine(name, tier, 0, "")
        used = replace(machine, exists=True, running=True, power="", clone="", locked="")
        removed = _plan_remove(platform, facts, uses, used)
        first, *rest = removed.steps
        steps += [add_predecessors(first, frozenset({done.key})), *rest]
        changes += removed.changes
    return build_gated_plan(platform, facts, replace(all_made, steps=tuple(steps), changes=tuple(changes)))


def find_temporary_vm(platform: Platform, facts: Facts, tier: str, uses: TierUsages | None = None) -> Machine | None:
    """Return the tier's spare machine, if there is one."""
    use = (uses or registry.compute_tier_usages(platform, facts))[tier]
    return next((machine for machine in facts.list_machines(tier) if is_temporary(machine, use)), None)


def exclude_other_runs_vms(facts: Facts) -> Facts:
    """Return the facts as they will be once the run at work, if there is one, has removed its spare machines."""
    record = facts.known_record
    at_work = record.lease is not None and record.lease.until > facts.at
    return exclude_unfinished(facts, approval.list_temporary_vms(record.approved)) if at_work else facts


def exclude_unfinished(facts: Facts, names: Collection[str]) -> Facts:
    """Given names of machines, return the facts without those of them that have never served."""
    machines = {
        name: machine
        for name, machine in facts.machines.items()
        if name not in names or machine.phase not in (None, Phase.BUILDING)
    }
    return replace(facts, machines=machines)


def _plan_create(
    platform: Platform,
    facts: Facts,
    uses: TierUsages,
    tier: str,
    spare: Machine | None,
    why: str,
    promised: Mapping[str, Sequence[Tier]],
) -> PlanFragment:
    """Return the steps that make the machine, or finish the one that a dead run has left."""
    if spare and (spare.exists or spare.clone == "cloning"):
        finished = Change("finish", spare.name, spare.node, why)
        return PlanFragment(plan_serving(platform, facts, uses, spare), changes=(finished,))
    made = plan_creation(
        platform, facts, uses, tier, [spare] if spare else [], 0 if spare else 1, frozenset(), promised
    )
    return replace(made, changes=tuple(replace(change, why=why) for change in made.changes))


def _plan_remove(platform: Platform, facts: Facts, uses: TierUsages, spare: Machine) -> PlanFragment:
    """Return the steps that remove the machine."""
    if not spare.exists:
        return PlanFragment()
    change = Change("remove", spare.name, spare.node, "when it has done its work")
    return PlanFragment(plan_removal(platform, facts, uses, spare), changes=(change,))


def is_temporary(machine: Machine, use: TierUsage) -> bool:
    """True if the machine has no part in its tier yet."""
    mine = use.get(machine.name)
    return machine.phase in (None, Phase.BUILDING) and not mine.must_leave_cluster and not mine.weights


def build_gated_plan(platform: Platform, facts: Facts, part: PlanFragment) -> Plan:
    """Given what is to be done with machines that do not serve, return it as a plan.

    It gets what records new ones, and the gates that every machine has.
    """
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
