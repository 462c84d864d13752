"""Machines that are ready: configured and switched off, until an event or a failure needs them.

They use disk alone. Whoever needs machines gets these first, after the time of one boot, and only the rest is cloned.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import pairwise

from thems_jobs.core.certificate import CERTIFIED_S
from thems_jobs.core.facts import Facts, Machine, Phase, built_at, number_of
from thems_jobs.core.machines import kept, model
from thems_jobs.core.machines.capacity import rooms, targets
from thems_jobs.core.machines.fleet import lacking, make, plan_tiers, with_recalls
from thems_jobs.core.machines.identity import tier_of
from thems_jobs.core.machines.life import RESERVE_KEY, steps_to_stand_by
from thems_jobs.core.machines.spare import gated
from thems_jobs.core.plan import Action, Change, Order, Part, Plan, Step, expected_s, together
from thems_jobs.core.platform import Platform
from thems_jobs.core.roles import all_roles
from thems_jobs.core.rules import TierUse, Uses
from thems_jobs.core.runs import approval
from thems_jobs.core.runs.events import Event
from thems_jobs.core.times import is_night, night_before

WAITS = "so that it only has to boot when it is needed"
SAVED = (Action.AWAIT_CLONE, Action.CONVERGE)  # what a machine that is ready has behind it
HOUR_S = 3600.0
LATER_S, LONG_S = 30 * HOUR_S, 12 * HOUR_S  # until the end of the next night; a sleep that counts as long


def usable(platform: Platform, facts: Facts, machine: Machine) -> bool:
    """True if a ready machine may serve: it is as its tier's new machines would be, and nobody has touched it.

    What else it missed, such as a release of the shop or a password, it gets before its first visitor. Its certificate
    is younger than its template.
    """
    tier, template = platform.tiers[machine.tier], facts.template_of(machine.tier)
    node = facts.nodes.get(machine.node)
    as_declared = (machine.memory_mib, machine.cores) in ((0, 0), (tier.memory_mib, tier.cores))
    newest = template is None or machine.build == template.build
    certified = facts.at - built_at(machine.build) < CERTIFIED_S
    there = node is not None and node.online and not machine.locked and not machine.running
    there = there and machine.address not in facts.taken_addresses
    may = newest and machine.build not in facts.untried and lasts_s(platform, facts, machine) >= 0
    return there and as_declared and certified and may


def lasts_s(platform: Platform, facts: Facts, machine: Machine) -> float:
    """Return for how many seconds more a ready machine can come back without a full copy; see `Rules.lasts_s`."""
    lasts = all_roles.RULES[platform.tiers[machine.tier].role].lasts_s
    return lasts(platform, facts, machine) if lasts else -1.0


def _awake(platform: Platform, facts: Facts, machines: Sequence[Machine]) -> Facts:
    """Return the facts once these ready machines have been called back."""
    for machine in machines:
        facts = model.after(platform, facts, Plan(), Step(Action.RECALL, machine.name))
    return facts


# Who needs machines


def plan_with_ready(
    platform: Platform, facts: Facts, wanted: Mapping[str, int], replaced: frozenset[str] = frozenset()
) -> Plan:
    """Like `plan_tiers`, but the machines that a tier lacks are first taken from those that are ready."""
    tiers = [tier for tier in wanted if facts.ready_of(tier)]
    if not tiers:
        return plan_tiers(platform, facts, wanted, replaced)
    started, woken, uses = dict[str, str](), facts, all_roles.uses(platform, facts)
    for tier in tiers:
        for _ in range(lacking(platform, facts, uses, tier, wanted[tier], replaced)):
            able = _with_room(platform, woken, tier, _good(platform, woken, tier), replaced)
            if not able:
                break
            started[able[0].name] = _saves(platform, facts, able[0])
            woken = _awake(platform, woken, able[:1])
    return with_recalls(plan_tiers(platform, woken, wanted, replaced), started, "start")


def _with_room(
    platform: Platform, facts: Facts, tier: str, machines: Sequence[Machine], replaced: frozenset[str] = frozenset()
) -> list[Machine]:
    """Return the machines whose nodes have room for them; first those on the node with the fewest of the tier."""
    free = {room.node: room for room in rooms(platform, facts, tier, {}, replaced, within=facts.nodes)}
    able = [m for m in machines if m.node in free and free[m.node].fits(platform.tiers[tier])]
    return sorted(able, key=lambda m: (free[m.node].of_tier, -free[m.node].memory_mib))


def _saves(platform: Platform, facts: Facts, machine: Machine) -> str:
    """Return in words why a ready machine is started, with the seconds that its tier does not wait for a clone."""
    seconds = sum(expected_s(Step(action, machine.name), facts.seconds)[0] for action in SAVED)
    data = "" if lasts_s(platform, facts, machine) else ", but it needs a full copy of the data"
    return f"it is ready, switched off: {seconds:.0f} s sooner than a clone{data}"


# Who makes them


def plan_ready(platform: Platform, facts: Facts, events: Sequence[Event] = (), at: float = 0.0) -> Plan:
    """Return the remaining steps until as many machines are ready as the platform file asks for, or as an event that
    was near at a time will need (0: now).

    A tier that has an event, or too few machines that serve, comes later. So does what is due only since the run began.
    """
    uses, wanted, later = all_roles.uses(platform, facts), targets(platform, facts), list[str]()
    counts = {name: _count(platform, name, events, at or facts.at) for name in platform.tiers}
    now = dict[str, int]()
    for name, tier in platform.tiers.items():
        there = len(facts.of_tier(name)) - len(_unfinished(facts, uses[name], name))
        if wanted[name] > tier.baseline:
            later.append(f"{name} has an event")
        elif there < wanted[name]:
            later.append(f"{name} has too few machines that serve: thems-jobs provision {name}")
        elif counts[name] or facts.ready_of(name):
            now[name] = counts[name]
    renewed, agreed = dict[str, str](), approval.agreed(facts)
    for name, count in now.items():
        for machine in _good(platform, facts, name)[:count]:
            may = (agreed is None or machine.name in agreed) and _with_room(platform, facts, name, [machine])
            if may and (why := _overdue(platform, facts, machine)):
                renewed[machine.name] = why
                facts = _awake(platform, facts, [machine])
    uses = all_roles.uses(platform, facts)
    parts = [_of_tier(platform, facts, uses, name, count) for name, count in now.items()]
    plan = with_recalls(gated(platform, facts, _with_gates(platform, facts, uses, together(parts))), renewed, "renew")
    found = ", ".join(f"{len(facts.ready_of(name))} of {name}" for name, count in counts.items() if count)
    finding = f"machines that are ready: {found or 'no tier asks for any (`ready`)'}"
    return replace(plan, finding=f"Nothing to do: {finding}.", notes=tuple(later))


def _count(platform: Platform, name: str, events: Sequence[Event], now: float) -> int:
    """Return how many machines of a tier shall be ready: from the night before an event on, all that it will need."""
    tier, zone = platform.tiers[name], platform.time_zone
    if all_roles.RULES[tier.role].lasts_s is None:
        return 0
    near = [event for event in events if night_before(event.begins_at, zone) <= now < event.ends_at]
    return max([tier.ready, *(event.tiers.get(name, 0) - tier.baseline for event in near)])


def _unfinished(facts: Facts, use: TierUse, name: str) -> list[Machine]:
    """Return the tier's machines that nobody uses yet: an earlier run has left them."""
    return [m for m in facts.of_tier(name) if m.phase in (None, Phase.BUILDING) and not use.of(m.name).weights]


def _good(platform: Platform, facts: Facts, name: str) -> list[Machine]:
    return [machine for machine in facts.ready_of(name) if usable(platform, facts, machine)]


def _overdue(platform: Platform, facts: Facts, machine: Machine) -> str:
    """Return why a ready machine must be woken for a while, "" if it can sleep on.

    Data is brought up to date before the others have lost what is missing: when half of that time is over, or at night.
    If they have lost it already, a full copy waits for the night.
    """
    if machine.converged != facts.configurations.get(machine.tier):
        return "its configuration is out of date"
    left_s, slept_s = lasts_s(platform, facts, machine), facts.at - (machine.stamp.since if machine.stamp else 0.0)
    tonight = is_night(facts.at, platform.time_zone) and slept_s > LONG_S and left_s < LATER_S
    return "it gets what was written in the meantime" if tonight or 0 < left_s < slept_s else ""


def _of_tier(platform: Platform, facts: Facts, uses: Uses, name: str, count: int) -> Part:
    """Return the steps until so many machines of a tier are ready; what is unfinished comes first.

    They are placed as if all were awake, so that there is room for them, and so that any one node may be away.
    """
    good, making = _good(platform, facts, name), _unfinished(facts, uses[name], name)
    there = [machine for machine in making if machine.exists or machine.clone == "cloning"]
    unmade = [machine for machine in making if machine not in there]
    steps = [step for machine in there for step in steps_to_stand_by(platform, facts, uses, machine)]
    changes = [Change("finish", machine.name, machine.node, WAITS) for machine in there]
    missing = max(0, count - len(good) - len(making))
    made = make(platform, _awake(platform, facts, good), uses, name, unmade, missing, frozenset(), {})
    clones = {step.target: step for step in made.steps if step.action is Action.CLONE}
    steps += [step for step in made.steps if step.target not in clones]
    for target, clone in clones.items():
        machine = facts.machines.get(target) or Machine(target, name, 0, "")
        steps += steps_to_stand_by(platform, facts, uses, machine, clone.node)
    changes += [replace(change, why=WAITS) if change.kind == "make" else change for change in made.changes]
    going = {step.target for step in steps}
    gone = [machine for machine in facts.ready_of(name) if machine not in good and not machine.running]
    gone = [machine for machine in [*gone, *good[count:]] if machine.name not in going]
    left = kept.leave(platform, facts, uses, gone, "no machine like it is needed any more")
    # Their names become free only when the new machines have theirs.
    first = Order(frozenset(step.key for step in left.steps), frozenset({RESERVE_KEY}))
    orders = (*made.orders, first, *(_one_joins(steps) if uses[name].joins else ()))
    return together([replace(made, steps=tuple(steps), changes=tuple(changes), orders=orders), left])


def _one_joins(steps: Sequence[Step]) -> list[Order]:
    """Given the steps of machines that join a cluster only for its data, let one join when the one before has left.

    A killed event may have left two on their way: they leave one after the other, once both have arrived.
    """
    joins = {step.target: step.key for step in steps if step.action is Action.JOIN}
    leaves = {step.target: step.key for step in steps if step.action is Action.LEAVE}
    names = sorted(leaves, key=lambda name: (name in joins, number_of(name)))
    arrivals = frozenset(step.key for step in steps if step.action is Action.AWAIT_SYNC and step.target not in joins)
    first = leaves | joins
    in_turn = [Order(frozenset({first[name]}), frozenset({leaves[before]})) for before, name in pairwise(names)]
    return [Order(frozenset(leaves.values()), arrivals), *in_turn]


def _with_gates(platform: Platform, facts: Facts, uses: Uses, part: Part) -> Part:
    """Given steps, add what roles say whose clusters they change. All others have no part in their tiers."""
    mine = [step for step in part.steps if (tier := tier_of(platform, step.target)) and uses[tier].joins]
    roles = {platform.tiers[tier_of(platform, step.target) or ""].role for step in mine}
    wanted = targets(platform, facts)
    return together([part, *(all_roles.RULES[role].adds(platform, facts, mine, wanted) for role in sorted(roles))])
