"""The `provision` command: bring tiers or the whole platform to the declared state, or replace single VMs."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from thems_jobs.core.edges.edges import add_edge_steps, validate_tier_names
from thems_jobs.core.facts import Facts, Phase
from thems_jobs.core.job import Job
from thems_jobs.core.machines.capacity import compute_targets, exclude_node
from thems_jobs.core.machines.drift import list_differences
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.plan import Action, Plan
from thems_jobs.core.planners import repair
from thems_jobs.core.planners.external_buckets import add_bucket_steps
from thems_jobs.core.planners.fleet import list_fixed_members
from thems_jobs.core.planners.predict import predict_plan
from thems_jobs.core.planners.rolling_upgrade import Stage, chain_stages
from thems_jobs.core.planners.warm_pool import plan_with_warm_pool
from thems_jobs.core.roles.registry import compute_tier_usages
from thems_jobs.core.schema.edges import EDGE
from thems_jobs.core.schema.platform import ConfigError, Platform
from thems_jobs.ops import edges
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.external_buckets import with_bucket_facts, with_bucket_steps
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import perform

JUST_REBUILT_S = 3600.0  # for this long, `--replace` of a fixed member counts as a repetition
MIN_REBUILD_S = 20.0  # VMs that entered service closer together were created together
AS_DECLARED = "everything is as declared"
KEPT = "entered service within the last hour, is healthy and up to date. To replace it anyway, shut it down first"


@dataclass(frozen=True)
class Parameters:
    """Options of `provision`. An empty `tiers` selects all; `replace` names VMs to replace without losing capacity.

    No VM is created on the node `excluded_node`.
    """

    tiers: tuple[str, ...] = ()
    replace: tuple[str, ...] = ()
    excluded_node: str = ""


def validate(platform: Platform, parameters: Parameters) -> list[ConfigError]:
    """Return an error for each invalid tier, VM or node name."""
    errors = validate_tier_names(platform, parameters.tiers)
    for name in parameters.replace:
        tier = find_tier(platform, name)
        if tier is None:
            expected = f"a VM name, {platform.name}-TIER-NUMBER with one of the tiers {', '.join(platform.tiers)}"
            errors.append(ConfigError("--replace", repr(name) if name else "nothing", expected))
        elif parameters.tiers and tier not in parameters.tiers:
            errors.append(ConfigError("--replace", f"{name} of tier {tier}", "a VM of one of the tiers you named"))
    if len(fixed := list_fixed_members(platform, parameters.replace)) > 1:
        errors.append(ConfigError("--replace", " and ".join(fixed), "one at a time, as each is destroyed first"))
    if parameters.excluded_node and parameters.excluded_node not in platform.proxmox.nodes:
        expected = f"a node that the platform uses: {', '.join(platform.proxmox.nodes)}"
        errors.append(ConfigError("--exclude-node", repr(parameters.excluded_node), expected))
    return errors


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Plan the remaining steps until the tiers match the platform file."""
    wanted = compute_targets(platform, facts)
    tiers: Mapping[str, int] = {n: wanted[n] for n in parameters.tiers if n != EDGE} if parameters.tiers else wanted
    if parameters.replace and not parameters.tiers:
        tiers = {name: wanted[name] for name in {find_tier(platform, machine) or "" for machine in parameters.replace}}
    allowed = exclude_node(platform, parameters.excluded_node)
    kept = [name for name in parameters.replace if _is_just_rebuilt(allowed, facts, name)]

    def plan_machines(targets: Mapping[str, int], hung: frozenset[str]) -> Plan:
        replaced = (*(name for name in parameters.replace if name not in kept), *hung)
        return _plan_machines(allowed, facts, targets, replaced)

    hung = repair.select_replaced(platform, facts, tiers, plan_machines)
    remaining = plan_machines(tiers, hung)
    if EDGE in parameters.tiers or not (parameters.tiers or parameters.replace):
        remaining = add_edge_steps(platform, facts, remaining)
    if platform.store and not platform.store.cluster:
        remaining = add_bucket_steps(platform.store.buckets, facts, remaining)
    remaining = repair.ungate_repairs(platform, facts, remaining, tiers, partial(plan_machines, hung=hung))
    remaining = _add_verdict(platform, parameters, facts, repair.add_option_repairs(facts, tiers, remaining))
    missing = _describe_missing(platform, parameters, facts)
    missing += [f"{name} {KEPT}" for name in kept if not facts.machines[name].run.warm]
    if not missing:
        return remaining
    notes = (*missing, *remaining.notes) if remaining.steps else ()
    return replace(remaining, finding=f"Nothing to do: {'; '.join(missing)}.", notes=notes)


def _add_verdict(platform: Platform, parameters: Parameters, facts: Facts, remaining: Plan) -> Plan:
    """Return a plan without steps with what still differs. Only a run for all tiers knows that nothing does."""
    if remaining.steps or remaining.refusals or remaining.finding:
        return remaining
    if differences := list_differences(platform, facts, compute_tier_usages(platform, facts)):
        text = ". ".join(differences)
        return replace(remaining, finding=f"Nothing to do for provision, but {text}.", later=f"{text}.")
    if parameters.tiers or parameters.replace:
        return remaining
    return replace(remaining, finding=f"Nothing to do: {AS_DECLARED}.", done=AS_DECLARED)


def _plan_machines(platform: Platform, facts: Facts, tiers: Mapping[str, int], replaced: Sequence[str]) -> Plan:
    """Return the steps for the VMs. The successor of a fixed member is planned from the facts after its removal."""
    first = plan_with_warm_pool(platform, facts, tiers, frozenset(replaced))
    rebuilt = list_fixed_members(platform, [s.target for s in first.steps if s.action is Action.AWAIT_DESTROY])
    if first.refusals or not rebuilt:
        return first
    after = predict_plan(platform, facts, first)
    second = plan_with_warm_pool(platform, after, {tier: tiers[tier] for tier in rebuilt.values()})
    whole = chain_stages([Stage(first, after), Stage(second, after)])
    nodes = {change.machine: change.node for change in second.changes}
    changes = [replace(change, node=nodes.pop(change.machine, change.node)) for change in first.changes]
    changes += [change for change in second.changes if change.machine in nodes]
    return replace(whole, changes=tuple(changes), notes=second.notes)


def _is_just_rebuilt(platform: Platform, facts: Facts, name: str) -> bool:
    """Return whether a fixed member looks like a finished successor, which another rebuild would not change.

    It has entered service recently and after all its peers, is healthy, and has the current template and size.
    """
    machine = facts.machines.get(name)
    if not (machine and machine.stamp and machine.phase is Phase.SERVING and list_fixed_members(platform, [name])):
        return False
    tier, template, since = platform.tiers[machine.tier], facts.get_template(machine.tier), machine.stamp.since
    peers = [peer.stamp for peer in facts.list_machines(machine.tier) if peer.stamp and peer.name != name]
    is_new = facts.at - since < JUST_REBUILT_S and all(since - peer.since > MIN_REBUILD_S for peer in peers)
    is_healthy = machine.reachable and machine.health == "ok"
    has_size = machine.cores in (0, tier.cores) and machine.memory_mib in (0, tier.memory_mib)
    has_template = template is not None and machine.build == template.build
    return is_new and is_healthy and has_size and has_template and machine.node in platform.proxmox.nodes


def _describe_missing(platform: Platform, parameters: Parameters, facts: Facts) -> list[str]:
    """Return a note for each VM to replace that does not exist, because it is already replaced or misspelled."""
    seen = facts.find_active_names() | {vm.name for vm in facts.unreachable_vms}
    remarks = list[str]()
    for name in parameters.replace:
        if name not in seen:
            tier = find_tier(platform, name) or ""
            there = ", ".join(machine.name for machine in facts.list_machines(tier)) or "no VMs"
            remarks.append(f"{name} does not exist: it was replaced, or has another name ({tier} has {there})")
    return remarks


def job(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Build the job for the runner."""
    observe_job = with_bucket_facts(edges.with_edge_facts(observe))
    perform_steps = with_bucket_steps(edges.with_edge_steps(perform))
    return build_job("provision", platform, clients, observe_job, partial(plan, platform, parameters), perform_steps)
