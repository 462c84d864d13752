"""Repairs: hung VMs are replaced or reset, and a closed gate of one tier does not block the repair of another."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from itertools import combinations

from thems_jobs.core.facts import Facts, Phase
from thems_jobs.core.machines.hung import can_power_cycle, needs_repair
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.plan import Action, Change, Plan, Refusal, Step, merge_changes
from thems_jobs.core.roles import registry
from thems_jobs.core.schema.platform import Platform

# Takes {tier: VM count} and the names of hung VMs to replace. It resets the other hung VMs.
Planner = Callable[[Mapping[str, int], frozenset[str]], Plan]
POWER_ACTIONS = (Action.RESET, Action.AWAIT_STOP, Action.START, Action.AWAIT_BOOT)


def select_replaced(platform: Platform, facts: Facts, targets: Mapping[str, int], plan: Planner) -> frozenset[str]:
    """Return the hung VMs to replace. The others are reset: they hold data, or a gate refuses their replacement."""
    replaced = set[str]()
    for tier, target in targets.items():
        machines = facts.list_machines(tier)
        hung = frozenset(machine.name for machine in machines if machine.hung)
        if hung and not registry.RULES[platform.tiers[tier].role].keeps_data:
            has_begun = len(machines) > target or any(machine.phase is not Phase.SERVING for machine in machines)
            replaced |= hung if has_begun or not plan({tier: target}, hung).refusals else set()
    return frozenset(replaced)


def add_option_repairs(facts: Facts, tiers: Collection[str], plan: Plan) -> Plan:
    """Return the plan with a step for each VM whose options are off, once it has no other step and no lock."""
    busy = {step.target for step in plan.steps}
    found = [vm for tier in tiers for vm in facts.list_machines(tier) if vm.switched_off and vm.name not in busy]
    found = [vm for vm in found if vm.phase is Phase.SERVING and not vm.locked]
    changes = [Change("repair", vm.name, vm.node, f"drift: {', '.join(vm.switched_off)}") for vm in found]
    steps = [Step(Action.SET_OPTIONS, vm.name) for vm in found]
    return replace(plan, steps=(*plan.steps, *steps), changes=merge_changes(plan.changes, changes)) if found else plan


def ungate_repairs(
    platform: Platform, facts: Facts, whole: Plan, targets: Mapping[str, int], plan: Callable[[Mapping[str, int]], Plan]
) -> Plan:
    """Return the plan `whole` with `repairs` set to the steps that may run although it has closed gates.

    These are all steps of the broken tiers that pass their gates if `plan` plans them alone. In the other broken tiers,
    VMs are at least reset and started, if only the state of another tier refuses that.
    """
    if all(refusal.machine for refusal in whole.refusals):
        return whole
    broken = [tier for tier in targets if needs_repair(facts, tier, platform.tiers[tier].baseline)]
    tiers, part = _plan_most_tiers({tier: targets[tier] for tier in broken}, plan)
    repairs = [step for step in part.steps if step.action is not Action.CLEAR_RESERVATIONS]
    keys = {step.key for step in repairs}
    others = [step for step in whole.steps if step.key not in keys and find_tier(platform, step.target) not in tiers]
    if repairs:  # their clones would wait for the gated tiers' reservation, which has the same key as their own
        others = [step for step in others if step.action is not Action.RESERVE_VMID]
    for tier in broken:
        if tier not in tiers and all(_is_foreign(platform, tier, r) for r in plan({tier: targets[tier]}).refusals):
            keys |= {step.key for step in others if _is_power_step(platform, facts, tier, step)}
    if not keys:
        return whole
    listed = {change.machine for change in whole.changes}
    changes = merge_changes(whole.changes, [change for change in part.changes if change.machine not in listed])
    return replace(whole, steps=(*repairs, *others), changes=changes, repairs=frozenset(keys))


def _plan_most_tiers(
    targets: Mapping[str, int], plan: Callable[[Mapping[str, int]], Plan]
) -> tuple[Collection[str], Plan]:
    """Return the largest set of these tiers whose plan passes all gates, and that plan."""
    for size in range(len(targets), 0, -1):
        for tiers in combinations(targets, size):
            if not (part := plan({tier: targets[tier] for tier in tiers})).refusals:
                return tiers, part
    return (), Plan()


def _is_foreign(platform: Platform, tier: str, refusal: Refusal) -> bool:
    """Return whether a refusal is about a VM of another tier."""
    return find_tier(platform, refusal.subject) not in (None, tier)


def _is_power_step(platform: Platform, facts: Facts, tier: str, step: Step) -> bool:
    """Return whether a step brings one of the tier's serving VMs back up, which changes no backend list."""
    machine = facts.machines.get(step.target)
    if step.action not in POWER_ACTIONS or machine is None or (machine.tier, machine.phase) != (tier, Phase.SERVING):
        return False
    return machine.run.reset or (
        not machine.reachable and can_power_cycle(facts, registry.compute_tier_usages(platform, facts)[tier], machine)
    )
