"""The platform-wide health check: Proxmox nodes, VMs and backend lists."""

from thems_jobs.core.facts import Facts, Machine, Node, Phase, parse_machine_number
from thems_jobs.core.machines import gates
from thems_jobs.core.machines.capacity import compute_targets, count_serving, describe_problem, is_serving
from thems_jobs.core.machines.identity import format_machine_name, format_vm_name, list_unreachable_vms
from thems_jobs.core.machines.lifecycle import is_quarantined
from thems_jobs.core.plan import Action, Refusal, Step, merge_fragments
from thems_jobs.core.planners.fleet import ignore_config_drift, plan_tiers
from thems_jobs.core.roles import registry
from thems_jobs.core.rules import TierUsage
from thems_jobs.core.schema.platform import Platform

AUTOSTART_REMEDY = "VMs start automatically within minutes of their node. If they do not: thems-jobs provision."


def check_platform_health(platform: Platform, facts: Facts) -> list[Refusal]:
    """Return a refusal for each problem that makes the platform unhealthy. Each problem is reported once."""
    refusals = gates.check_quorum(facts) + gates.check_record(platform, facts)
    refusals += [gates.refuse_unhealthy_node(node) for node in list_unhealthy_nodes(platform, facts)]
    down, short = {tier: _list_down(facts, tier) for tier in platform.tiers}, _list_underweighted(platform, facts)
    usages = registry.compute_tier_usages(platform, facts)
    short += [m.name for tier in usages for m in facts.list_machines(tier) if is_quarantined(facts, usages[tier], m)]
    for tier, target in compute_targets(platform, facts).items():
        refusals += _too_few(platform, facts, tier, target, down[tier]) or _check_redundancy(tier, usages[tier])
    refusals += [
        Refusal("platform-degraded", name, "its weight is too low", "full weight", "Correct it: thems-jobs provision.")
        for name in short
    ]
    return refusals + _check_can_scale(
        platform, facts, [*(m.name for machines in down.values() for m in machines), *short]
    )


def list_unhealthy_nodes(platform: Platform, facts: Facts) -> list[Node]:
    """Return the unhealthy nodes among those that are configured for the platform or hold any of its VMs."""
    there = {machine.node for machine in facts.machines.values()} | {vm.node for vm in facts.unreachable_vms}
    there |= {template.node for known in facts.templates.values() for template in known}
    relevant = {*platform.proxmox.nodes, facts.record_node, *there}
    return [node for name, node in sorted(facts.nodes.items()) if node.problem and name in relevant]


def _list_down(facts: Facts, tier: str) -> list[Machine]:
    return [m for m in facts.list_machines(tier) if m.phase is Phase.SERVING and not is_serving(m)]


def _too_few(platform: Platform, facts: Facts, tier: str, target: int, down: list[Machine]) -> list[Refusal]:
    count = count_serving(platform, facts, tier)
    if count >= target:
        return []
    reasons = [f"{machine.name}: {describe_problem(machine)}" for machine in down]
    reasons += [f"{format_vm_name(vm)}: {vm.why}" for vm in list_unreachable_vms(platform, facts, tier)]
    detail = f" ({'; '.join(reasons)})" if reasons else ""
    found = f"{count} of {target} serving{detail}"
    return [Refusal("platform-degraded", f"tier {tier}", found, f"{target}", AUTOSTART_REMEDY)]


def _check_redundancy(tier: str, usage: TierUsage) -> list[Refusal]:
    if not usage.missing_redundancy:
        return []
    remedy = "Wait: the cluster restores it by itself. If it does not: thems-jobs provision."
    return [Refusal("platform-degraded", f"tier {tier}", usage.missing_redundancy, "full redundancy", remedy)]


def _list_underweighted(platform: Platform, facts: Facts) -> list[str]:
    """Return the serving VMs that lack full weight on some frontend, usually one that was down during a change."""
    steps = plan_tiers(platform, ignore_config_drift(facts), compute_targets(platform, facts)).steps
    return [step.target for step in steps if step.action is Action.UNDRAIN]


def _check_can_scale(platform: Platform, facts: Facts, known: list[str]) -> list[Refusal]:
    """Return the refusals that adding one VM to each tier would meet, because that needs all other VMs healthy.

    The VMs in `known` are already reported as unhealthy and are assumed to recover.
    """
    steps = [Step(action, name) for name in known for action in (Action.REMOVE_BACKEND, Action.AWAIT_HEALTHY)]
    for tier in platform.tiers:
        highest = max((parse_machine_number(machine.name) for machine in facts.list_machines(tier)), default=0)
        steps.append(Step(Action.ADD_BACKEND, format_machine_name(platform, tier, highest + 1)))
    return list(
        merge_fragments(
            registry.collect_role_additions(platform, facts, steps, compute_targets(platform, facts))
        ).refusals
    )
