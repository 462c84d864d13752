"""Is the platform whole: do all its nodes, machines and lists do what they should?"""

from thems_jobs.core.facts import Facts, Machine, Node, Phase, parse_machine_number
from thems_jobs.core.machines import gates
from thems_jobs.core.machines.capacity import compute_targets, count_serving, describe_problem, is_serving
from thems_jobs.core.machines.identity import format_machine_name, format_vm_name, list_unreachable_vms
from thems_jobs.core.plan import Action, Refusal, Step, merge_fragments
from thems_jobs.core.planners.fleet import ignore_config_drift, plan_tiers
from thems_jobs.core.roles import registry
from thems_jobs.core.schema.platform import Platform

AUTOSTART_REMEDY = "Machines start with their node, within minutes. If they do not: thems-jobs provision."


def check_platform_health(platform: Platform, facts: Facts) -> list[Refusal]:
    """Return everything that keeps the platform from being whole. Each trouble is reported once."""
    refusals = gates.check_quorum(facts) + gates.check_record(platform, facts)
    refusals += [gates.refuse_unhealthy_node(node) for node in list_unhealthy_nodes(platform, facts)]
    away, short = {tier: _list_down(facts, tier) for tier in platform.tiers}, _list_underweighted(platform, facts)
    for tier, target in compute_targets(platform, facts).items():
        refusals += _too_few(platform, facts, tier, target, away[tier])
    refusals += [
        Refusal("not-serving", name, "it gets less than its share", "a full share", "Correct it: thems-jobs provision.")
        for name in short
    ]
    return refusals + _check_can_scale(
        platform, facts, [*(m.name for machines in away.values() for m in machines), *short]
    )


def list_unhealthy_nodes(platform: Platform, facts: Facts) -> list[Node]:
    """Return the nodes with which something is wrong, if they have to do with the platform: those that are for its
    machines, and those where anything of it is."""
    there = {machine.node for machine in facts.machines.values()} | {vm.node for vm in facts.unreachable_vms}
    there |= {template.node for known in facts.templates.values() for template in known}
    ours = {*platform.proxmox.nodes, facts.record_node, *there}
    return [node for name, node in sorted(facts.nodes.items()) if node.problem and name in ours]


def _list_down(facts: Facts, tier: str) -> list[Machine]:
    return [m for m in facts.list_machines(tier) if m.phase is Phase.SERVING and not is_serving(m)]


def _too_few(platform: Platform, facts: Facts, tier: str, target: int, away: list[Machine]) -> list[Refusal]:
    count = count_serving(platform, facts, tier)
    if count >= target:
        return []
    reasons = [f"{machine.name}: {describe_problem(machine)}" for machine in away]
    reasons += [f"{format_vm_name(vm)}: {vm.why}" for vm in list_unreachable_vms(platform, facts, tier)]
    why = f" ({'; '.join(reasons)})" if reasons else ""
    return [Refusal("not-serving", f"tier {tier}", f"{count} of {target} serve{why}", f"{target}", AUTOSTART_REMEDY)]


def _list_underweighted(platform: Platform, facts: Facts) -> list[str]:
    """Return the machines that serve, but not for everybody in front: one of those was away when its list changed."""
    steps = plan_tiers(platform, ignore_config_drift(facts), compute_targets(platform, facts)).steps
    return [step.target for step in steps if step.action is Action.RESTORE]


def _check_can_scale(platform: Platform, facts: Facts, known: list[str]) -> list[Refusal]:
    """Return why no further machine could serve now, although all tiers have enough: that takes all others to be well.

    Machines that are `known` to be in trouble count as coming back.
    """
    steps = [Step(action, name) for name in known for action in (Action.RETIRE, Action.AWAIT_UP)]
    for tier in platform.tiers:
        highest = max((parse_machine_number(machine.name) for machine in facts.list_machines(tier)), default=0)
        steps.append(Step(Action.ADMIT, format_machine_name(platform, tier, highest + 1)))
    return list(
        merge_fragments(
            registry.collect_role_additions(platform, facts, steps, compute_targets(platform, facts))
        ).refusals
    )
