"""Temporary VMs, which never serve: they are created for one task and removed afterwards.

A staging copy has run untested code and keeps its own site and database. So the stamp marks the VM from its clone on.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from functools import partial

from thems_jobs.core.facts import Facts, Machine, Phase
from thems_jobs.core.machines import gates, idle
from thems_jobs.core.machines.capacity import relax_placement
from thems_jobs.core.machines.lifecycle import UNTIL_CONFIGURED, can_retry, plan_removal, plan_serving
from thems_jobs.core.machines.staging_sites import list_open_vms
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
    plan = partial(_plan_task, platform, tiers, work, reason)
    reused = {name for name, vm in facts.machines.items() if vm.stamp and not vm.stamp.site}
    return plan_beside_sites(platform, facts, plan, reused) if work else plan(facts)


def _plan_task(platform: Platform, tiers: Sequence[str], work: Step | None, reason: str, facts: Facts) -> Plan:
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
        name, part = plan_temporary_vm(platform, facts, usages, tier, there.get(tier), reason, promised)
        if not name:  # a gate has refused
            return build_gated_plan(platform, facts, part)
        made[name] = part
    all_made = merge_fragments([*made.values()])
    own = all_made.steps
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
    """Return the tier's temporary VM, or None. That of a staging site is for nothing else."""
    usage = (usages or registry.compute_tier_usages(platform, facts))[tier]
    machines = (machine for machine in facts.list_machines(tier) if not (machine.stamp and machine.stamp.site))
    return next((machine for machine in machines if is_temporary(machine, usage)), None)


def plan_beside_sites(
    platform: Platform, facts: Facts, plan: Callable[[Facts], Plan], spared: Collection[str] = ()
) -> Plan:
    """Return what `plan_without_leftovers` returns, also without the staging sites if they are in the way.

    They are if the plan would discard one of their VMs, or could start more standby VMs without them.
    """

    def count_woken(one: Plan) -> int:
        return sum(step.action is Action.WAKE for step in one.steps)

    sites = list_open_vms(facts)
    beside = plan_without_leftovers(platform, facts, plan, sites.union(spared))
    if not sites:
        return beside
    instead = plan_without_leftovers(platform, facts, plan, spared)
    are_needed = sites & idle.idle_vms_removed_by(facts, beside.steps) or count_woken(instead) > count_woken(beside)
    return instead if are_needed else beside


def plan_without_leftovers(
    platform: Platform, facts: Facts, plan: Callable[[Facts], Plan], spared: Collection[str] | None = None
) -> Plan:
    """Return what `plan` returns without the temporary VMs of earlier runs, plus the steps that discard these.

    That needs no approval. Only clones wait for it, because they may get the same names. A VM that cannot be removed
    at present stays in the facts. An active run is not interrupted only to discard its VMs. The VMs named in `spared`
    stay; by default, those of open staging sites. Standby VMs wait for the capacity of a discarded site.
    """
    spared = list_open_vms(facts) if spared is None else spared
    left = [m for m in facts.machines.values() if m.temporary and not m.is_locked_by_proxmox and can_retry(m)]
    left = [machine for machine in left if machine.name not in spared]
    if not left:
        return plan(facts)
    names = {machine.name for machine in left}
    found = plan(idle.exclude_idle_vms(platform, facts, names))
    is_in_use = facts.active_lease and names <= approval.list_temporary_vms(facts.known_record.approved)
    if is_in_use and all(step.action is Action.CLEAR_RESERVATIONS for step in found.steps):
        return replace(found, steps=())
    usages = registry.compute_tier_usages(platform, facts)
    part = merge_fragments([idle.plan_idle_removal(platform, facts, usages, [m], _explain(facts, m)) for m in left])
    waiting = (Action.RESERVE_VMID, *([Action.WAKE] if any(machine.idle for machine in left) else []))
    gone = frozenset(step.key for step in part.steps if step.action is Action.AWAIT_DESTROY)
    keys = {step.key for step in part.steps}  # one that is still being cloned shares that wait with its successor
    steps = [
        add_predecessors(step, gone) if step.action in waiting or step.target in names else step
        for step in found.steps if step.key not in keys
    ]  # fmt: skip
    return replace(found, steps=(*steps, *part.steps), changes=(*found.changes, *part.changes))


def _explain(facts: Facts, machine: Machine) -> str:
    """Return why a temporary VM is discarded."""
    if machine.stamp is None or machine.phase is not Phase.STAGING:
        return LEFTOVER_REASON
    if machine.name in list_open_vms(facts):
        return "the shop needs the capacity of its staging site"
    return f"its staging site {'has expired' if machine.stamp.until <= facts.at else 'is incomplete'}"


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


def plan_temporary_vm(
    platform: Platform, facts: Facts, usages: TierUsages, tier: str, temporary: Machine | None, reason: str,
    promised: dict[str, list[Tier]], site: str = "", besides: frozenset[str] = frozenset(),
) -> tuple[str, PlanFragment]:  # fmt: skip
    """Return a VM's name, and the steps that create it or finish the one that an interrupted run has left.

    The name is none of `besides`; "" if a gate refuses. The VM is added to `promised`, {node: planned clones' tiers}.
    `site` is the URL of the staging site for which it is, if any.
    """
    if temporary and temporary.begun:
        steps = _select_until_configured(plan_serving(platform, facts, usages, temporary))
        finished = Change("finish", temporary.name, temporary.node, reason)
        return temporary.name, PlanFragment(tuple(steps), changes=(finished,))
    reserved, count = ([temporary], 0) if temporary else ([], 1)
    made = plan_creation(relax_placement(platform, tier), facts, usages, tier, reserved, count, besides, promised)
    name, steps, note = temporary.name if temporary else "", [], f"{TEMPORARY} {site}".strip()
    for step in _select_until_configured(made.steps):
        if is_clone := step.action is Action.CLONE:
            name = step.target
            promised.setdefault(step.node, []).append(platform.tiers[tier])
        steps.append(replace(step, note=note) if is_clone else step)
    return name, replace(made, steps=tuple(steps), changes=tuple(replace(one, why=reason) for one in made.changes))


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


def build_gated_plan(platform: Platform, facts: Facts, part: PlanFragment, joins: bool = False) -> Plan:
    """Return a plan from steps for VMs that do not serve, with VMID reservations and the common gates added.

    Unless one of them `joins` a cluster, its members may be unreachable: a lost node must not stop security updates.
    """
    steps = apply_dependencies(list(part.steps), part.dependencies)
    before = {key for step in steps if step.action is Action.CLONE for key in step.after}
    first = [name for name in idle.idle_vms_removed_by(facts, steps) if f"{Action.AWAIT_DESTROY} {name}" in before]
    then = idle.exclude_idle_vms(platform, facts, first)
    usages = registry.compute_tier_usages(platform, facts)
    usages = {tier: replace(usage, needs_all=joins and usage.needs_all) for tier, usage in usages.items()}
    refusals = [*part.refusals, *gates.check_gates(platform, then, usages, steps, ())]
    steps, unnamed = add_reservation_steps(facts, steps, refusals, first)
    refusals += gates.check_free_vmids(platform, then, unnamed)
    return Plan(tuple(steps), tuple(refusals), part.changes)
