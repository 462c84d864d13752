"""The plan that provisioning and scaling share: bring tiers to their targets without losing a request."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.configured import has_old_secrets
from thems_jobs.core.facts import Facts, Machine, Phase, number_of
from thems_jobs.core.machines import gates, kept, order
from thems_jobs.core.machines.capacity import leaving_order, place, room_refusals, rooms, serves
from thems_jobs.core.machines.ending import ending_soon
from thems_jobs.core.machines.identity import (
    address_of,
    by_tier,
    cut_off_of,
    free_names,
    left_over,
    out_of_reach,
    removal,
    tier_of,
)
from thems_jobs.core.machines.life import (
    RESERVE_KEY,
    cannot_start,
    clone_slot,
    failed,
    is_dying,
    is_set_aside,
    is_untried,
    relied_on,
    retries,
    steps_to_change_packages,
    steps_to_remove,
    steps_to_serve,
)
from thems_jobs.core.plan import (
    Action,
    Change,
    Order,
    Part,
    Plan,
    Refusal,
    Step,
    behind,
    in_order,
    together,
    with_more,
    with_waits,
)
from thems_jobs.core.platform import Platform, Tier
from thems_jobs.core.roles import all_roles
from thems_jobs.core.rules import TierUse, Uses, heard, listed_anywhere


def plan_tiers(
    platform: Platform,
    facts: Facts,
    targets: Mapping[str, int],
    replaced: frozenset[str] = frozenset(),
    changed: Mapping[str, Action] | None = None,
    patient: bool = True,
) -> Plan:
    """Given the targets of some tiers, and machines to replace, return all remaining steps.

    `changed` names machines that get other packages where they are: UPGRADE, or REVERT to undo that. If `patient`,
    machines that leave stay on while nobody takes their logs.
    """
    uses = all_roles.uses(platform, facts)
    if not patient and heard(uses) is False:
        uses = {name: replace(use, hears=None) for name, use in uses.items()}
    needed = together(_needed(platform, facts, uses, targets, replaced, changed or {}))
    # Several tiers may need the room of the same machine.
    steps = sorted(
        {step.key: step for step in needed.steps}.values(), key=lambda step: step.action is not Action.RESTORE
    )
    added = together(all_roles.additions(platform, facts, steps, targets))
    first, old = kept.going(facts, steps), kept.leave_in_time(platform, facts, uses, steps)
    steps += [*added.steps, *old.steps]
    orders = [*needed.orders, *added.orders, *old.orders, *order.between_tiers(uses, by_tier(platform, steps))]
    steps = in_order(steps, orders)
    then = kept.without(platform, facts, kept.going(facts, steps))
    refusals = [*needed.refusals, *gates.closed(platform, then, uses, steps, replaced), *added.refusals]
    steps, unnamed = recorded(facts, [step for step in steps if step.key not in added.in_vain], refusals, first)
    refusals += gates.identifiers(platform, then, unnamed)
    return Plan(
        tuple(steps),
        tuple(refusals),
        with_waits((*with_more([*dict.fromkeys(needed.changes)], added.changes), *old.changes), orders),
        slots={clone_slot(platform, name): platform.proxmox.clones_per_storage for name in platform.tiers},
        warnings=(
            *_remains(facts),
            *unseen(facts, refusals),
            *gates.elsewhere(platform, facts, steps),
            *ending_soon(platform, facts),
            *added.warnings,
        ),
        checks=added.checks,
    )


def settled(facts: Facts) -> Facts:
    """Return the facts as if every serving machine's configuration were up to date: updating it is provision's job."""
    machines = {
        name: replace(machine, converged=facts.configurations.get(machine.tier, ""))
        if machine.phase is Phase.SERVING and not machine.run.renewed
        else machine
        for name, machine in facts.machines.items()
    }
    return replace(facts, machines=machines)


def _needed(
    platform: Platform,
    facts: Facts,
    uses: Uses,
    targets: Mapping[str, int],
    replaced: frozenset[str],
    changed: Mapping[str, Action],
) -> list[Part]:
    """Return what each tier needs. Tiers in front of others get room first; those that need another tier come last."""
    parts, promised = list[Part](), dict[str, list[Tier]]()
    by_rank = sorted(uses, key=lambda name: (bool(uses[name].front), bool(uses[name].needs)))
    for name in by_rank:
        if name in targets:
            parts.append(_plan_tier(platform, facts, uses, name, targets[name], replaced, changed, promised))
            for step in parts[-1].steps:
                if step.action is Action.CLONE:
                    promised.setdefault(step.node, []).append(platform.tiers[name])
        elif uses[name].needs_all and uses[name].front in targets:
            parts.append(_places_given_back(platform, facts, uses, name))
    strays = [step for name in reversed(by_rank) for step in _strays(platform, facts, uses[name], name)]
    return [*parts, Part(tuple(strays))]


def recorded(
    facts: Facts, steps: list[Step], refusals: Sequence[Refusal], gone: Collection[str]
) -> tuple[list[Step], list[str]]:
    """Given all steps, add those that record which machines are created; also return which of these have no id yet.

    They get names and ids once the kept machines that had them are `gone`.
    """
    new = [step.target for step in steps if step.action is Action.CLONE]
    unnamed = [name for name in new if not _reserved(facts, name)]
    if unnamed:
        after = frozenset(f"{Action.AWAIT_DESTROY} {name}" for name in gone)
        steps = [Step(Action.RESERVE, "record", after, note=", ".join(unnamed)), *steps]
    if (unnamed or facts.known_record.intents) and not any(refusal.machine for refusal in refusals):
        steps = [*steps, Step(Action.SETTLE, "record", after=frozenset(step.key for step in steps))]
    return steps, unnamed


def _reserved(facts: Facts, name: str) -> bool:
    machine = facts.machines.get(name)
    return machine is not None and not machine.idle and machine.vmid > 0 and not failed(machine.clone)


def _remains(facts: Facts) -> tuple[str, ...]:
    """Return a sentence for each VM that is left over, such as one that no API token may unlock."""
    return tuple(
        f"{left_over(left)}. It blocks nothing; remove it as root on its node: {removal(left.vmid)}"
        for left in facts.remains
    )


def unseen(facts: Facts, refusals: Sequence[Refusal]) -> tuple[str, ...]:
    """Return a sentence for each VM that may be ours but is out of reach, unless a gate is closed because of it."""
    if any(refusal.reference == "node-offline" for refusal in refusals):
        return ()
    return tuple(f"{out_of_reach(vm)}." for vm in facts.cut_off if not vm.kept)


def _plan_tier(
    platform: Platform,
    facts: Facts,
    uses: Uses,
    name: str,
    target: int,
    replaced: frozenset[str],
    changed: Mapping[str, Action],
    promised: Mapping[str, Sequence[Tier]],
) -> Part:
    tier, use = platform.tiers[name], uses[name]
    leaving, staying = _choose(facts, use, name, target, replaced)
    steps, changes = list[Step](), list[Change]()
    refusals = gates.size(name, tier, target) + [given for machine in staying if (given := _given_up(machine))]
    hopeless = {refusal.machine for refusal in refusals}
    unmade = [m for m in staying if not m.exists and m.clone != "cloning" and m.name not in hopeless]
    for machine in staying:
        if machine.name in changed:
            todo = steps_to_change_packages(platform, facts, uses, machine, changed[machine.name])
        elif machine.exists or machine.clone == "cloning":
            todo = steps_to_serve(platform, facts, uses, machine)
        else:
            todo = ()
        if todo and machine.name not in hopeless:
            steps += todo
            changes.append(_change_of(facts, use, machine, todo))
    count = _missing(platform, facts, name, target, staying)
    made = make(platform, facts, uses, name, unmade, count, replaced, promised)
    steps, changes, refusals = [*steps, *made.steps], [*changes, *made.changes], [*refusals, *made.refusals]
    changes += _announce_successors(platform, facts, name, replaced | listed_anywhere(uses), made)
    if use.joins and not use.founded:
        steps = _with_founder(steps)
    orders, gone, staying_first = [*made.orders], list[Step](), order.serving_keys(steps)
    canaries = _canaries(facts, use, name)
    for machine in leaving:
        mine = use.of(machine.name)
        counts = relied_on(machine, mine) or mine.member is True  # even if it does not serve yet
        if machine.name in canaries:
            counts = mine.has_address
        if cannot_start(machine):
            gone += steps_to_remove(platform, facts, uses, machine)
            changes.append(Change("make", machine.name, machine.node, "it cannot be started, so it is made anew"))
        elif given_up := _given_up(machine):
            refusals.append(given_up)
        elif todo := steps_to_remove(platform, facts, uses, machine):
            held = hopeless and counts and machine.phase is not Phase.DRAINING
            gone += () if held else todo
            orders += [] if held else order.before_leaving(todo, staying_first if counts else frozenset())
            why = "to be replaced" if machine.name in replaced else f"{len(staying)} others stay"
            why += ", once Proxmox has backed it up" if machine.locked == "backup" else ""
            changes.append(Change("remove", machine.name, machine.node, why))
    if any(serves(machine) for machine in leaving):
        refusals += gates.survivors(name, tier, staying, target)
    serving = [machine.name for machine in leaving if machine.phase is Phase.SERVING]
    orders.append(order.address_last(gone, [name for name in serving if use.of(name).has_address]))
    steps += gone
    if use.joins:
        returning = {machine for machine, seen in use.machines.items() if seen.returns}
        orders += order.one_at_a_time(steps, [machine.name for machine in leaving], returning)
    return Part(tuple(steps), tuple(orders), tuple(changes), tuple(refusals))


def _announce_successors(
    platform: Platform, facts: Facts, tier: str, besides: frozenset[str], made: Part
) -> list[Change]:
    """Return a change for each other name that a rebuilt VM will get, so that the approval covers it.

    A VM that cannot be started is rebuilt once it is gone, under the lowest free name, which may not be its own.
    """
    own = [machine.name for machine in facts.of_tier(tier) if cannot_start(machine)]
    if not own:
        return []
    free = free_names(platform, tier, facts, len(own), besides | {step.target for step in made.steps})
    lowest = sorted([*free, *(name for name in own if name not in besides)], key=number_of)[: len(own)]
    return [Change("make", name, "", "in place of a VM that cannot be started") for name in lowest if name in free]


def lacking(
    platform: Platform, facts: Facts, uses: Uses, name: str, target: int, replaced: frozenset[str] = frozenset()
) -> int:
    """Given a tier's target, and machines to replace, return how many new machines it needs."""
    return _missing(platform, facts, name, target, _choose(facts, uses[name], name, target, replaced)[1])


def _missing(platform: Platform, facts: Facts, name: str, target: int, staying: Sequence[Machine]) -> int:
    """Return how many more machines the tier needs now. One that cannot be started is made anew when it is gone."""
    coming = sum(vm.runs for vm in cut_off_of(platform, facts, name)) + sum(map(cannot_start, facts.of_tier(name)))
    return max(0, target - len(staying) - coming)


def with_recalls(plan: Plan, whys: Mapping[str, str], kind: str) -> Plan:
    """Given a plan that finishes machines which are switched off on purpose, and why, by their names, return it so
    that each is first called back. `kind` says so to people."""
    recalls = {name: Step(Action.RECALL, name, frozenset({RESERVE_KEY})) for name in whys}
    steps = [
        behind(step, frozenset({recalls[step.target].key})) if step.target in recalls else step for step in plan.steps
    ]
    changes = [replace(c, kind=kind, why=whys[c.machine]) if c.machine in whys else c for c in plan.changes]
    return replace(plan, steps=(*recalls.values(), *steps), changes=tuple(changes))


def _with_founder(steps: Sequence[Step]) -> list[Step]:
    """Given steps that join a cluster which has never existed, have the first machine start it; it needs no copy."""
    founder = min((step.target for step in steps if step.action is Action.JOIN), key=number_of, default="")
    sync, made = f"{Action.AWAIT_SYNC} {founder}", f"{Action.BOOTSTRAP} {founder}"
    return [
        replace(step, action=Action.BOOTSTRAP) if step.key == f"{Action.JOIN} {founder}"
        else replace(step, after=(step.after - {sync}) | {made}) if sync in step.after
        else step
        for step in steps
        if step.key != sync
    ]  # fmt: skip


def _choose(
    facts: Facts, use: TierUse, name: str, target: int, replaced: frozenset[str]
) -> tuple[list[Machine], list[Machine]]:
    """Given a target, return the tier's machines that leave, in order, and those that stay."""
    machines, last = facts.of_tier(name), [key for key, machine in use.machines.items() if machine.goes_last]
    gone = {m.name for m in machines if m.name in replaced or is_dying(m) or cannot_start(m)}
    gone |= _canaries(facts, use, name)
    leaving = [machine for machine in machines if machine.name in gone]
    rest = [machine for machine in machines if machine.name not in gone]
    surplus = leaving_order(rest, last)
    if not use.joins:
        surplus.sort(key=lambda machine: not is_set_aside(facts, machine))
    leaving += surplus[: max(0, len(rest) - target)]
    leaving.sort(key=lambda machine: machine.name in last)
    gone |= {machine.name for machine in leaving}
    return leaving, [machine for machine in rest if machine.name not in gone]


def _canaries(facts: Facts, use: TierUse, name: str) -> set[str]:
    """Return the tier's machines that only os-upgrade may finish. Everybody else removes them."""
    return set() if use.joins else {machine.name for machine in facts.of_tier(name) if is_untried(facts, machine)}


def _making_room(facts: Facts, use: TierUse, name: str) -> set[str]:
    """Return the canaries that can go before any new machine serves."""
    canaries = _canaries(facts, use, name)
    return {canary for canary in canaries if not use.of(canary).has_address and not _given_up(facts.machines[canary])}


def _given_up(machine: Machine) -> Refusal | None:
    """Given a machine, return why this run has given it up, if it has."""
    trouble = machine.clone if failed(machine.clone) else machine.power if failed(machine.power) else ""
    if not trouble or retries(machine):
        return None
    return Refusal(
        "task-failed", machine.name, trouble, "a task that succeeds",
        "Read the task's log in Proxmox, fix the cause and run the same command again.", machine.name,
    )  # fmt: skip


def _change_of(facts: Facts, use: TierUse, machine: Machine, steps: tuple[Step, ...]) -> Change:
    """Given the remaining steps for an existing machine, return them in words."""
    actions = {step.action for step in steps}
    if Action.UPGRADE in actions:
        return Change("upgrade", machine.name, machine.node, "its template has newer packages")
    if Action.REVERT in actions:
        return Change("revert", machine.name, machine.node, "it gets its previous packages back")
    if steps[0].action is Action.RESTORE:
        return Change("restore", machine.name, machine.node, f"{use.front_called} send it less than its share")
    if machine.phase is not Phase.SERVING:
        return Change("finish", machine.name, machine.node, "an earlier run left it unfinished")
    if actions <= {*use.equips}:
        why = "it missed an update"
    elif not machine.running:
        why = "it is switched off"
    elif not machine.reachable:
        why = "it does not answer"
    elif not machine.converged:
        why = "its certificate ends in some months"
    elif has_old_secrets(facts, machine):
        why = "it has an old password or key"
    else:
        why = machine.health if machine.health not in ("", "ok") else "its configuration is out of date"
    return Change("repair", machine.name, machine.node, why)


def make(
    platform: Platform,
    facts: Facts,
    uses: Uses,
    name: str,
    unmade: list[Machine],
    count: int,
    replaced: frozenset[str],
    promised: Mapping[str, Sequence[Tier]],
) -> Part:
    """Given machines that are reserved but not created, and how many more are needed, return what creates them all.

    A replacement never gets the name of the machine it replaces. If there is no room or no free address, refuse; but
    canaries, which leave in any case, make room first.
    """
    besides, unnamed = replaced | listed_anywhere(uses), [m for m in unmade if not _reserved(facts, m.name)]
    wanted = len(unmade) + count
    gone = frozenset() if platform.tiers[name].placement == "strict-spread" else replaced
    nodes = place(platform.tiers[name], wanted, rooms(platform, facts, name, promised, gone)) if wanted else []
    idle = kept.using_memory(platform, facts) if len(nodes) < wanted else []
    canaries = _making_room(facts, uses[name], name) if len(nodes) < wanted else set()
    if idle or canaries:
        freed = canaries | {machine.name for machine in idle}
        nodes = place(platform.tiers[name], wanted, rooms(platform, facts, name, promised, gone, freed=freed))
    old = kept.in_the_way(platform, facts, name, count, count + len(unnamed), besides)
    old += [machine for machine in idle if machine not in old]
    left = kept.leave(platform, facts, uses, old, "a new machine needs its name, id or room")
    names = free_names(platform, name, kept.without(platform, facts, {m.name for m in old}), count, besides)
    new = [Machine(machine_name, name, 0, address_of(platform, machine_name)) for machine_name in names]
    refusals = room_refusals(name, platform.tiers[name], wanted, len(nodes), facts)
    refusals += gates.free_addresses(platform, name, count, len(names))
    steps, changes = list[Step](), list[Change]()
    for machine, node in zip([*unmade, *new], nodes, strict=False):
        steps += steps_to_serve(platform, facts, uses, machine, node)
        changes.append(Change("make", machine.name, node, "to reach the target"))
    clones = frozenset(step.key for step in steps if step.action is Action.CLONE)
    room = Order(clones, frozenset(f"{Action.AWAIT_DESTROY} {canary}" for canary in canaries), "it has the last room")
    names_free = Order(clones, frozenset(step.key for step in left.steps if step.action is Action.AWAIT_DESTROY))
    return Part((*left.steps, *steps), (room, names_free), (*left.changes, *changes), tuple(refusals))


def _places_given_back(platform: Platform, facts: Facts, uses: Uses, tier: str) -> Part:
    """Given a tier behind one that is to change, return what puts its machines back into the lists in front.

    A list that somebody changed by hand closes the gates of the tier in front, whose own steps do not correct it.
    """
    if not uses[tier].answers:
        return Part()
    serving = [machine for machine in facts.of_tier(tier) if machine.phase is Phase.SERVING]
    first = [(machine, steps_to_serve(platform, facts, uses, machine)[:1]) for machine in serving]
    short = [(machine, todo) for machine, todo in first if todo and todo[0].action is Action.RESTORE]
    steps = tuple(step for _, todo in short for step in todo)
    return Part(steps, changes=tuple(_change_of(facts, uses[tier], machine, todo) for machine, todo in short))


def _strays(platform: Platform, facts: Facts, use: TierUse, tier: str) -> list[Step]:
    """Given a tier, return the steps that remove servers without a machine from the lists in front of it.

    Do nothing while machines of the tier are on an offline node: the servers may be theirs, and come back with the
    node.
    """
    if not use.front or cut_off_of(platform, facts, tier):
        return []
    return [
        Step(Action.RETIRE, name, frozenset({RESERVE_KEY}), batch=f"{Action.RETIRE} {tier}")
        for name in sorted(use.listed)
        if (name not in facts.machines or facts.machines[name].idle) and tier_of(platform, name) == tier
    ]
