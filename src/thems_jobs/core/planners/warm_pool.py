"""Machines that are ready: configured and switched off, until an event or a failure needs them.

They use disk alone. Whoever needs machines gets these first, after the time of one boot, and only the rest is cloned.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import pairwise

from thems_jobs.core.certificate import MTLS_VALIDITY_S
from thems_jobs.core.facts import Facts, Machine, Phase, parse_build_time, parse_machine_number
from thems_jobs.core.machines import idle
from thems_jobs.core.machines.capacity import compute_free_capacity, compute_targets
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.machines.lifecycle import RESERVE_KEY, plan_standby
from thems_jobs.core.plan import Action, Change, Dependency, Plan, PlanFragment, Step, estimate_step_s, merge_fragments
from thems_jobs.core.planners import predict
from thems_jobs.core.planners.fleet import add_wake_steps, count_new_machines, plan_creation, plan_tiers
from thems_jobs.core.planners.temporary_vms import build_gated_plan
from thems_jobs.core.roles import registry
from thems_jobs.core.rules import TierUsage, TierUsages
from thems_jobs.core.runs import approval
from thems_jobs.core.runs.events import Event
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import find_previous_night, is_night

STANDBY_REASON = "so that it only has to boot when it is needed"
SKIPPED_ACTIONS = (Action.AWAIT_CLONE, Action.CONVERGE)  # what a machine that is ready has behind it
HOUR_S = 3600.0
LATER_S, LONG_S = 30 * HOUR_S, 12 * HOUR_S  # until the end of the next night; a sleep that counts as long


def is_usable(platform: Platform, facts: Facts, machine: Machine) -> bool:
    """True if a ready machine may serve: it is as its tier's new machines would be, and nobody has touched it.

    What else it missed, such as a release of the shop or a password, it gets before its first visitor. Its certificate
    is younger than its template.
    """
    tier, template = platform.tiers[machine.tier], facts.get_template(machine.tier)
    node = facts.nodes.get(machine.node)
    as_declared = (machine.memory_mib, machine.cores) in ((0, 0), (tier.memory_mib, tier.cores))
    newest = template is None or machine.build == template.build
    certified = facts.at - parse_build_time(machine.build) < MTLS_VALIDITY_S
    there = node is not None and node.online and not machine.locked and not machine.running
    there = there and machine.address not in facts.taken_addresses
    may = (
        newest and machine.build not in facts.unpromoted_builds and compute_max_standby_s(platform, facts, machine) >= 0
    )
    return there and as_declared and certified and may


def compute_max_standby_s(platform: Platform, facts: Facts, machine: Machine) -> float:
    """Return for how many seconds more a ready machine can come back without a full copy; see `Rules.lasts_s`."""
    lasts = registry.RULES[platform.tiers[machine.tier].role].compute_max_standby_s
    return lasts(platform, facts, machine) if lasts else -1.0


def _predict_woken(platform: Platform, facts: Facts, machines: Sequence[Machine]) -> Facts:
    """Return the facts once these ready machines have been called back."""
    for machine in machines:
        facts = predict.predict_step(platform, facts, Plan(), Step(Action.RECALL, machine.name))
    return facts


# Who needs machines


def plan_with_warm_pool(
    platform: Platform, facts: Facts, wanted: Mapping[str, int], replaced: frozenset[str] = frozenset()
) -> Plan:
    """Like `plan_tiers`, but the machines that a tier lacks are first taken from those that are ready."""
    tiers = [tier for tier in wanted if facts.list_standby(tier)]
    if not tiers:
        return plan_tiers(platform, facts, wanted, replaced)
    started, woken, uses = dict[str, str](), facts, registry.compute_tier_usages(platform, facts)
    for tier in tiers:
        for _ in range(count_new_machines(platform, facts, uses, tier, wanted[tier], replaced)):
            able = _select_fitting(platform, woken, tier, _list_usable(platform, woken, tier), replaced)
            if not able:
                break
            started[able[0].name] = _describe_time_saved(platform, facts, able[0])
            woken = _predict_woken(platform, woken, able[:1])
    return add_wake_steps(plan_tiers(platform, woken, wanted, replaced), started, "start")


def _select_fitting(
    platform: Platform, facts: Facts, tier: str, machines: Sequence[Machine], replaced: frozenset[str] = frozenset()
) -> list[Machine]:
    """Return the machines whose nodes have room for them; first those on the node with the fewest of the tier."""
    free = {room.node: room for room in compute_free_capacity(platform, facts, tier, {}, replaced, within=facts.nodes)}
    able = [m for m in machines if m.node in free and free[m.node].fits(platform.tiers[tier])]
    return sorted(able, key=lambda m: (free[m.node].of_tier, -free[m.node].memory_mib))


def _describe_time_saved(platform: Platform, facts: Facts, machine: Machine) -> str:
    """Return in words why a ready machine is started, with the seconds that its tier does not wait for a clone."""
    seconds = sum(estimate_step_s(Step(action, machine.name), facts.seconds)[0] for action in SKIPPED_ACTIONS)
    data = "" if compute_max_standby_s(platform, facts, machine) else ", but it needs a full copy of the data"
    return f"it is ready, switched off: {seconds:.0f} s sooner than a clone{data}"


# Who makes them


def plan_warm_pool(platform: Platform, facts: Facts, events: Sequence[Event] = (), at: float = 0.0) -> Plan:
    """Return the remaining steps until as many machines are ready as the platform file asks for, or as an event that
    was near at a time will need (0: now).

    A tier that has an event, or too few machines that serve, comes later. So does what is due only since the run began.
    """
    uses, wanted, later = registry.compute_tier_usages(platform, facts), compute_targets(platform, facts), list[str]()
    counts = {name: _compute_pool_size(platform, name, events, at or facts.at) for name in platform.tiers}
    now = dict[str, int]()
    for name, tier in platform.tiers.items():
        there = len(facts.list_machines(name)) - len(_unfinished(facts, uses[name], name))
        if wanted[name] > tier.baseline:
            later.append(f"{name} has an event")
        elif there < wanted[name]:
            later.append(f"{name} has too few machines that serve: thems-jobs provision {name}")
        elif counts[name] or facts.list_standby(name):
            now[name] = counts[name]
    renewed, agreed = dict[str, str](), approval.get_approved_machines(facts)
    for name, count in now.items():
        for machine in _list_usable(platform, facts, name)[:count]:
            may = (agreed is None or machine.name in agreed) and _select_fitting(platform, facts, name, [machine])
            if may and (why := _refresh_reason(platform, facts, machine)):
                renewed[machine.name] = why
                facts = _predict_woken(platform, facts, [machine])
    uses = registry.compute_tier_usages(platform, facts)
    parts = [_plan_tier_pool(platform, facts, uses, name, count) for name, count in now.items()]
    plan = add_wake_steps(
        build_gated_plan(platform, facts, _with_gates(platform, facts, uses, merge_fragments(parts))), renewed, "renew"
    )
    found = ", ".join(f"{len(facts.list_standby(name))} of {name}" for name, count in counts.items() if count)
    finding = f"machines that are ready: {found or 'no tier asks for any (`ready`)'}"
    return replace(plan, finding=f"Nothing to do: {finding}.", notes=tuple(later))


def _compute_pool_size(platform: Platform, name: str, events: Sequence[Event], now: float) -> int:
    """Return how many machines of a tier shall be ready: from the night before an event on, all that it will need."""
    tier, zone = platform.tiers[name], platform.time_zone
    if registry.RULES[tier.role].compute_max_standby_s is None:
        return 0
    near = [event for event in events if find_previous_night(event.begins_at, zone) <= now < event.ends_at]
    return max([tier.ready, *(event.tiers.get(name, 0) - tier.baseline for event in near)])


def _unfinished(facts: Facts, use: TierUsage, name: str) -> list[Machine]:
    """Return the tier's machines that nobody uses yet: an earlier run has left them."""
    return [m for m in facts.list_machines(name) if m.phase in (None, Phase.BUILDING) and not use.get(m.name).weights]


def _list_usable(platform: Platform, facts: Facts, name: str) -> list[Machine]:
    return [machine for machine in facts.list_standby(name) if is_usable(platform, facts, machine)]


def _refresh_reason(platform: Platform, facts: Facts, machine: Machine) -> str:
    """Return why a ready machine must be woken for a while, "" if it can sleep on.

    Data is brought up to date before the others have lost what is missing: when half of that time is over, or at night.
    If they have lost it already, a full copy waits for the night.
    """
    if machine.converged != facts.configurations.get(machine.tier):
        return "its configuration is out of date"
    left_s, slept_s = (
        compute_max_standby_s(platform, facts, machine),
        facts.at - (machine.stamp.since if machine.stamp else 0.0),
    )
    tonight = is_night(facts.at, platform.time_zone) and slept_s > LONG_S and left_s < LATER_S
    return "it gets what was written in the meantime" if tonight or 0 < left_s < slept_s else ""


def _plan_tier_pool(platform: Platform, facts: Facts, uses: TierUsages, name: str, count: int) -> PlanFragment:
    """Return the steps until so many machines of a tier are ready; what is unfinished comes first.

    They are placed as if all were awake, so that there is room for them, and so that any one node may be away.
    """
    good, making = _list_usable(platform, facts, name), _unfinished(facts, uses[name], name)
    there = [machine for machine in making if machine.exists or machine.clone == "cloning"]
    unmade = [machine for machine in making if machine not in there]
    steps = [step for machine in there for step in plan_standby(platform, facts, uses, machine)]
    changes = [Change("finish", machine.name, machine.node, STANDBY_REASON) for machine in there]
    missing = max(0, count - len(good) - len(making))
    made = plan_creation(platform, _predict_woken(platform, facts, good), uses, name, unmade, missing, frozenset(), {})
    clones = {step.target: step for step in made.steps if step.action is Action.CLONE}
    steps += [step for step in made.steps if step.target not in clones]
    for target, clone in clones.items():
        machine = facts.machines.get(target) or Machine(target, name, 0, "")
        steps += plan_standby(platform, facts, uses, machine, clone.node)
    changes += [replace(change, why=STANDBY_REASON) if change.kind == "make" else change for change in made.changes]
    going = {step.target for step in steps}
    gone = [machine for machine in facts.list_standby(name) if machine not in good and not machine.running]
    gone = [machine for machine in [*gone, *good[count:]] if machine.name not in going]
    left = idle.plan_idle_removal(platform, facts, uses, gone, "no machine like it is needed any more")
    # Their names become free only when the new machines have theirs.
    first = Dependency(frozenset(step.key for step in left.steps), frozenset({RESERVE_KEY}))
    orders = (*made.dependencies, first, *(_serialize_joins(steps) if uses[name].joins else ()))
    return merge_fragments([replace(made, steps=tuple(steps), changes=tuple(changes), dependencies=orders), left])


def _serialize_joins(steps: Sequence[Step]) -> list[Dependency]:
    """Given the steps of machines that join a cluster only for its data, let one join when the one before has left.

    A killed event may have left two on their way: they leave one after the other, once both have arrived.
    """
    joins = {step.target: step.key for step in steps if step.action is Action.JOIN}
    leaves = {step.target: step.key for step in steps if step.action is Action.LEAVE}
    names = sorted(leaves, key=lambda name: (name in joins, parse_machine_number(name)))
    arrivals = frozenset(step.key for step in steps if step.action is Action.AWAIT_SYNC and step.target not in joins)
    first = leaves | joins
    in_turn = [Dependency(frozenset({first[name]}), frozenset({leaves[before]})) for before, name in pairwise(names)]
    return [Dependency(frozenset(leaves.values()), arrivals), *in_turn]


def _with_gates(platform: Platform, facts: Facts, uses: TierUsages, part: PlanFragment) -> PlanFragment:
    """Given steps, add what roles say whose clusters they change. All others have no part in their tiers."""
    mine = [step for step in part.steps if (tier := find_tier(platform, step.target)) and uses[tier].joins]
    roles = {platform.tiers[find_tier(platform, step.target) or ""].role for step in mine}
    wanted = compute_targets(platform, facts)
    return merge_fragments(
        [part, *(registry.RULES[role].plan_additions(platform, facts, mine, wanted) for role in sorted(roles))]
    )
