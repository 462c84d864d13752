"""The warm pool: standby VMs that are configured and stopped until an event or a failure needs them.

They use only disk space. A tier that needs VMs starts these first, which takes one boot, and clones only the rest.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import pairwise

from thems_jobs.core.certificate import MTLS_VALIDITY_S
from thems_jobs.core.facts import Facts, Machine, Phase, parse_build_time, parse_machine_number
from thems_jobs.core.machines import idle
from thems_jobs.core.machines.capacity import compute_free_capacity, compute_targets
from thems_jobs.core.machines.identity import find_tier, list_unreachable_vms
from thems_jobs.core.machines.lifecycle import RESERVE_KEY, plan_standby
from thems_jobs.core.plan import Action, Change, Dependency, Plan, PlanFragment, Step, estimate_step_s, merge_fragments
from thems_jobs.core.planners import predict, shoppers
from thems_jobs.core.planners.fleet import (
    add_wake_steps,
    count_new_machines,
    plan_creation,
    plan_tiers,
    select_room_making,
)
from thems_jobs.core.planners.temporary_vms import build_gated_plan, plan_beside_sites, plan_without_leftovers
from thems_jobs.core.roles import registry
from thems_jobs.core.rules import TierUsage, TierUsages
from thems_jobs.core.runs import approval
from thems_jobs.core.runs.events import Event
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import find_previous_night, is_night

STANDBY_REASON = "for the warm pool"
SKIPPED_ACTIONS = (Action.AWAIT_CLONE, Action.CONVERGE)  # steps that a standby VM has already completed
HOUR_S = 3600.0
LATER_S, LONG_S = 30 * HOUR_S, 12 * HOUR_S  # until the end of the next night; a long time on standby


def is_usable(platform: Platform, facts: Facts, machine: Machine) -> bool:
    """Return whether a standby VM may serve: it matches a new VM of its tier, and is stopped and unlocked.

    It gets missed releases and passwords before it takes traffic. The template's age bounds that of its certificate.
    """
    tier, template = platform.tiers[machine.tier], facts.get_template(machine.tier)
    node = facts.nodes.get(machine.node)
    as_configured = (machine.memory_mib, machine.cores) in ((0, 0), (tier.memory_mib, tier.cores))
    newest = template is None or machine.build == template.build
    certified = facts.at - parse_build_time(machine.build) < MTLS_VALIDITY_S
    there = node is not None and node.online and not machine.locked and not machine.running
    there = there and machine.address not in facts.taken_addresses and not machine.has_revoked_key
    promoted = newest and machine.build not in facts.unpromoted_builds
    return there and as_configured and certified and promoted and compute_max_standby_s(platform, facts, machine) >= 0


def compute_max_standby_s(platform: Platform, facts: Facts, machine: Machine) -> float:
    """Return the seconds left in which a standby VM can rejoin without an SST; see `RoleRules`. Negative: unusable."""
    compute = registry.RULES[platform.tiers[machine.tier].role].compute_max_standby_s
    return compute(platform, facts, machine) if compute else -1.0


def _predict_woken(platform: Platform, facts: Facts, machines: Sequence[Machine]) -> Facts:
    """Return the facts as they will be after these standby VMs are woken."""
    for machine in machines:
        facts = predict.predict_step(platform, facts, Plan(), Step(Action.WAKE, machine.name))
    return facts


# Using the warm pool


def plan_with_warm_pool(
    platform: Platform, facts: Facts, wanted: Mapping[str, int], replaced: frozenset[str] = frozenset()
) -> Plan:
    """Return the plan of `plan_tiers`, with missing VMs taken from the warm pool before any are cloned."""
    return plan_beside_sites(platform, facts, lambda rest: _plan_waking(platform, rest, wanted, replaced))


def _plan_waking(platform: Platform, facts: Facts, wanted: Mapping[str, int], replaced: frozenset[str]) -> Plan:
    tiers = [tier for tier in wanted if facts.list_standby(tier)]
    if not tiers:
        return plan_tiers(platform, facts, wanted, replaced)
    started, woken, usages = dict[str, str](), facts, registry.compute_tier_usages(platform, facts)
    for tier in tiers:
        for _ in range(count_new_machines(platform, facts, usages, tier, wanted[tier], replaced)):
            able = _select_fitting(platform, woken, tier, _list_usable(platform, woken, tier), replaced)
            if not able:
                break
            started[able[0].name] = _describe_time_saved(platform, facts, able[0])
            woken = _predict_woken(platform, woken, able[:1])
    return add_wake_steps(plan_tiers(platform, woken, wanted, replaced), started, "start")


def _select_fitting(
    platform: Platform, facts: Facts, tier: str, machines: Sequence[Machine], replaced: frozenset[str] = frozenset()
) -> list[Machine]:
    """Return the VMs whose nodes have capacity for them, starting with the node that has the fewest of the tier."""
    free = {
        capacity.node: capacity
        for capacity in compute_free_capacity(platform, facts, tier, {}, replaced, within=facts.nodes)
    }
    able = [m for m in machines if m.node in free and free[m.node].fits(platform.tiers[tier])]
    return sorted(able, key=lambda m: (free[m.node].of_tier, -free[m.node].memory_mib))


def _describe_time_saved(platform: Platform, facts: Facts, machine: Machine) -> str:
    """Return the reason for starting a standby VM, with the seconds saved compared with a clone."""
    seconds = sum(estimate_step_s(Step(action, machine.name), facts.seconds)[0] for action in SKIPPED_ACTIONS)
    data = "" if compute_max_standby_s(platform, facts, machine) else ", but it needs a full state transfer (SST)"
    return f"from the warm pool: {seconds:.0f} s sooner than a clone{data}"


# Refilling the warm pool


def plan_warm_pool(platform: Platform, facts: Facts, events: Sequence[Event] = (), at: float = 0.0) -> Plan:
    """Return the remaining steps to fill the warm pool to its configured size, or to what an imminent event needs.

    Events are evaluated at `at` (Unix time; 0: now), so work that became due during the run is left to the next one.
    Tiers that are scaled out for an event, or have too few serving VMs, are skipped.
    """
    return plan_without_leftovers(platform, facts, lambda rest: _plan_refill(platform, rest, events, at))


def _plan_refill(platform: Platform, facts: Facts, events: Sequence[Event], at: float) -> Plan:
    usages, wanted, later = registry.compute_tier_usages(platform, facts), compute_targets(platform, facts), list[str]()
    events = shoppers.size_events(platform, facts.known_record.capacity, events)
    counts = {name: _compute_pool_size(platform, name, events, at or facts.at) for name in platform.tiers}
    now = dict[str, int]()
    for name, tier in platform.tiers.items():
        there = len(facts.list_machines(name)) - len(_unfinished(facts, usages[name], name))
        if wanted[name] > tier.baseline:
            later.append(f"{name} is refilled after the active event")
        elif there < wanted[name] <= there + sum(vm.runs for vm in list_unreachable_vms(platform, facts, name)):
            later.append(f"{name} is refilled when all its VMs are reachable")
        elif there < wanted[name]:
            later.append(f"{name} has too few serving VMs: thems-jobs provision {name}")
        elif locked := [machine.name for machine in facts.list_standby(name) if machine.is_locked_by_proxmox]:
            later.append(f"{name} is refilled when Proxmox has unlocked {', '.join(locked)}")
        elif counts[name] or facts.list_standby(name):
            now[name] = counts[name]
    renewed, agreed = dict[str, str](), approval.get_approved_machines(facts)
    for name, count in now.items():
        for machine in _list_usable(platform, facts, name)[:count]:
            may = (agreed is None or machine.name in agreed) and _select_fitting(platform, facts, name, [machine])
            if may and (reason := _refresh_reason(platform, facts, machine)):
                renewed[machine.name] = reason
                facts = _predict_woken(platform, facts, [machine])
    usages = registry.compute_tier_usages(platform, facts)
    parts = [_plan_tier_pool(platform, facts, usages, name, count) for name, count in now.items()]
    plan = add_wake_steps(
        build_gated_plan(platform, facts, _with_gates(platform, facts, usages, merge_fragments(parts)), joins=True),
        renewed,
        "renew",
    )
    found = ", ".join(f"{len(facts.list_standby(name))} of {name}" for name, count in counts.items() if count)
    finding = f"standby VMs: {found or 'none configured (`warm_pool`)'}"
    return replace(plan, finding=f"Nothing to do: {finding}.", notes=tuple(later))


def _compute_pool_size(platform: Platform, name: str, events: Sequence[Event], now: float) -> int:
    """Return a tier's pool size. From the night before an event, it covers all VMs that the event will add."""
    tier, zone = platform.tiers[name], platform.time_zone
    if registry.RULES[tier.role].compute_max_standby_s is None:
        return 0
    near = [event for event in events if find_previous_night(event.begins_at, zone) <= now < event.ends_at]
    return max([tier.warm_pool, *(event.tiers.get(name, 0) - tier.baseline for event in near)])


def _unfinished(facts: Facts, usage: TierUsage, name: str) -> list[Machine]:
    """Return the tier's unused, unfinished VMs, which an earlier run has left."""
    return [m for m in facts.list_machines(name) if m.phase in (None, Phase.BUILDING) and not usage.get(m.name).weights]


def _list_usable(platform: Platform, facts: Facts, name: str) -> list[Machine]:
    return [machine for machine in facts.list_standby(name) if is_usable(platform, facts, machine)]


def _refresh_reason(platform: Platform, facts: Facts, machine: Machine) -> str:
    """Return why a standby VM must be started for a refresh, or "" if it can stay stopped.

    A database catches up while an IST is still possible: when half of that time has passed, or at night. If it already
    needs an SST, that waits for the night.
    """
    if machine.converged != facts.configurations.get(machine.tier):
        return "its configuration is out of date"
    left_s = compute_max_standby_s(platform, facts, machine)
    standby_s = facts.at - (machine.stamp.since if machine.stamp else 0.0)
    tonight = is_night(facts.at, platform.time_zone) and standby_s > LONG_S and left_s < LATER_S
    return "it catches up with recent writes" if tonight or 0 < left_s < standby_s else ""


def _plan_tier_pool(platform: Platform, facts: Facts, usages: TierUsages, name: str, count: int) -> PlanFragment:
    """Return the steps until a tier has `count` standby VMs. Unfinished VMs are completed first.

    They are placed as if all were running, so that they fit when started and the loss of any one node is tolerated.
    """
    good = _list_usable(platform, facts, name)
    making = [machine for machine in _unfinished(facts, usages[name], name) if not machine.temporary]
    there = [machine for machine in making if machine.begun]
    uncreated = [machine for machine in making if machine not in there]
    steps = [step for machine in there for step in plan_standby(platform, facts, usages, machine)]
    changes = [Change("finish", machine.name, machine.node, STANDBY_REASON) for machine in there]
    missing = max(0, count - len(good) - len(making))
    made = plan_creation(
        platform, _predict_woken(platform, facts, good), usages, name, uncreated, missing, frozenset(), {}
    )
    clones = {step.target: step for step in made.steps if step.action is Action.CLONE}
    steps += select_room_making(made.steps)
    for target, clone in clones.items():
        machine = next((m for m in uncreated if m.name == target), Machine(target, name, 0, ""))
        is_held = target in facts.machines and facts.machines[target].running  # stopping both would share step keys
        steps += [clone] if is_held else plan_standby(platform, facts, usages, machine, clone.node)
    changes += [replace(change, why=STANDBY_REASON) if change.kind == "create" else change for change in made.changes]
    going = {step.target for step in steps}
    gone = [machine for machine in facts.list_standby(name) if machine not in good and not machine.running]
    gone = [machine for machine in [*gone, *good[count:]] if machine.name not in going]
    left = idle.plan_idle_removal(platform, facts, usages, gone, "it is outdated or no longer needed")
    # Their names are freed only after the new VMs have reserved theirs.
    first = Dependency(frozenset(step.key for step in left.steps), frozenset({RESERVE_KEY}))
    dependencies = (*made.dependencies, first, *(_serialize_joins(steps) if usages[name].joins else ()))
    return merge_fragments([replace(made, steps=tuple(steps), changes=tuple(changes), dependencies=dependencies), left])


def _serialize_joins(steps: Sequence[Step]) -> list[Dependency]:
    """Return dependencies so that VMs which join a cluster only to fetch its data join and leave one at a time.

    An interrupted scale-out may have left two joining. They leave one after the other, once both are synced.
    """
    joins = {step.target: step.key for step in steps if step.action is Action.JOIN}
    leaves = {step.target: step.key for step in steps if step.action is Action.LEAVE}
    names = sorted(leaves, key=lambda name: (name in joins, parse_machine_number(name)))
    arrivals = frozenset(step.key for step in steps if step.action is Action.AWAIT_SYNC and step.target not in joins)
    first = leaves | joins
    in_turn = [Dependency(frozenset({first[name]}), frozenset({leaves[before]})) for before, name in pairwise(names)]
    return [Dependency(frozenset(leaves.values()), arrivals), *in_turn]


def _with_gates(platform: Platform, facts: Facts, usages: TierUsages, part: PlanFragment) -> PlanFragment:
    """Return the fragment with the additions and gates of the roles whose clusters its steps change."""
    own = [step for step in part.steps if (tier := find_tier(platform, step.target)) and usages[tier].joins]
    roles = {platform.tiers[find_tier(platform, step.target) or ""].role for step in own}
    wanted = compute_targets(platform, facts)
    return merge_fragments(
        [part, *(registry.RULES[role].plan_additions(platform, facts, own, wanted) for role in sorted(roles))]
    )
