"""The plan that provisioning and scaling share: bring tiers to their targets without losing a request."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.config_digest import has_old_secrets
from thems_jobs.core.facts import Facts, Machine, Phase, parse_machine_number
from thems_jobs.core.machines import gates, ordering
from thems_jobs.core.machines import idle as kept
from thems_jobs.core.machines.capacity import check_capacity, compute_free_capacity, is_serving, place, sort_for_removal
from thems_jobs.core.machines.expiry import expiry_warnings
from thems_jobs.core.machines.identity import (
    describe_orphaned_vm,
    describe_unreachable_vm,
    find_free_names,
    find_tier,
    format_destroy_command,
    get_address,
    group_by_tier,
    list_unreachable_vms,
)
from thems_jobs.core.machines.lifecycle import (
    RESERVE_KEY,
    can_retry,
    cannot_start,
    get_clone_slot,
    has_rejected_template,
    is_being_destroyed,
    is_task_failed,
    is_unpromoted,
    may_have_traffic,
    plan_package_change,
    plan_removal,
    plan_serving,
)
from thems_jobs.core.plan import (
    Action,
    Change,
    Dependency,
    Plan,
    PlanFragment,
    Refusal,
    Step,
    add_predecessors,
    annotate_waits,
    apply_dependencies,
    merge_changes,
    merge_fragments,
)
from thems_jobs.core.roles import registry
from thems_jobs.core.rules import TierUsage, TierUsages, list_all_backends, log_server_available
from thems_jobs.core.schema.platform import Platform, Tier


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
    uses = registry.compute_tier_usages(platform, facts)
    if not patient and log_server_available(uses) is False:
        uses = {name: replace(use, accepts_logs=None) for name, use in uses.items()}
    needed = merge_fragments(_plan_all_tiers(platform, facts, uses, targets, replaced, changed or {}))
    # Several tiers may need the room of the same machine.
    steps = sorted(
        {step.key: step for step in needed.steps}.values(), key=lambda step: step.action is not Action.RESTORE
    )
    added = merge_fragments(registry.collect_role_additions(platform, facts, steps, targets))
    first, old = kept.idle_vms_removed_by(facts, steps), kept.plan_idle_cleanup(platform, facts, uses, steps)
    steps += [*added.steps, *old.steps]
    orders = [
        *needed.dependencies,
        *added.dependencies,
        *old.dependencies,
        *ordering.order_tiers(uses, group_by_tier(platform, steps)),
    ]
    steps = apply_dependencies(steps, orders)
    then = kept.exclude_idle_vms(platform, facts, kept.idle_vms_removed_by(facts, steps))
    refusals = [*needed.refusals, *gates.check_gates(platform, then, uses, steps, replaced), *added.refusals]
    steps, unnamed = add_reservation_steps(
        facts, [step for step in steps if step.key not in added.redundant_steps], refusals, first
    )
    refusals += gates.check_free_vmids(platform, then, unnamed)
    return Plan(
        tuple(steps),
        tuple(refusals),
        annotate_waits((*merge_changes([*dict.fromkeys(needed.changes)], added.changes), *old.changes), orders),
        slots={get_clone_slot(platform, name): platform.proxmox.clones_per_storage for name in platform.tiers},
        warnings=(
            *_describe_orphans(facts),
            *describe_unreachable_vms(facts, refusals),
            *gates.describe_storage_mismatches(platform, facts, steps),
            *expiry_warnings(platform, facts),
            *added.warnings,
        ),
        checks=added.checks,
    )


def ignore_config_drift(facts: Facts) -> Facts:
    """Return the facts as if every serving machine's configuration were up to date: updating it is provision's job."""
    machines = {
        name: replace(machine, converged=facts.configurations.get(machine.tier, ""))
        if machine.phase is Phase.SERVING and not machine.run.renewed
        else machine
        for name, machine in facts.machines.items()
    }
    return replace(facts, machines=machines)


def _plan_all_tiers(
    platform: Platform,
    facts: Facts,
    uses: TierUsages,
    targets: Mapping[str, int],
    replaced: frozenset[str],
    changed: Mapping[str, Action],
) -> list[PlanFragment]:
    """Return what each tier needs. Tiers in front of others get room first; those that need another tier come last."""
    parts, promised = list[PlanFragment](), dict[str, list[Tier]]()
    by_rank = sorted(uses, key=lambda name: (bool(uses[name].front), bool(uses[name].needs)))
    for name in by_rank:
        if name in targets:
            parts.append(_plan_tier(platform, facts, uses, name, targets[name], replaced, changed, promised))
            for step in parts[-1].steps:
                if step.action is Action.CLONE:
                    promised.setdefault(step.node, []).append(platform.tiers[name])
        elif uses[name].needs_all and uses[name].front in targets:
            parts.append(_plan_backend_repair(platform, facts, uses, name))
    strays = [step for name in reversed(by_rank) for step in _remove_stale_backends(platform, facts, uses[name], name)]
    return [*parts, PlanFragment(tuple(strays))]


def add_reservation_steps(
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
    return machine is not None and not machine.idle and machine.vmid > 0 and not is_task_failed(machine.clone)


def _describe_orphans(facts: Facts) -> tuple[str, ...]:
    """Return a sentence for each VM that is left over, such as one that no API token may unlock."""
    return tuple(
        f"{describe_orphaned_vm(left)}. It blocks nothing; remove it as root on its node: {format_destroy_command(left.vmid)}"
        for left in facts.orphaned_vms
    )


def describe_unreachable_vms(facts: Facts, refusals: Sequence[Refusal]) -> tuple[str, ...]:
    """Return a sentence for each VM that may be ours but is out of reach, unless a gate is closed because of it."""
    if any(refusal.reference == "node-offline" for refusal in refusals):
        return ()
    return tuple(f"{describe_unreachable_vm(vm)}." for vm in facts.unreachable_vms if not vm.kept)


def _plan_tier(
    platform: Platform,
    facts: Facts,
    uses: TierUsages,
    name: str,
    target: int,
    replaced: frozenset[str],
    changed: Mapping[str, Action],
    promised: Mapping[str, Sequence[Tier]],
) -> PlanFragment:
    tier, use = platform.tiers[name], uses[name]
    leaving, staying = _choose(facts, use, name, target, replaced)
    steps, changes = list[Step](), list[Change]()
    refusals = gates.check_tier_size(name, tier, target) + [
        given for machine in staying if (given := _abandonment_refusal(machine))
    ]
    hopeless = {refusal.machine for refusal in refusals}
    unmade = [m for m in staying if not m.exists and m.clone != "cloning" and m.name not in hopeless]
    for machine in staying:
        if machine.name in changed:
            todo = plan_package_change(platform, facts, uses, machine, changed[machine.name])
        elif machine.exists or machine.clone == "cloning":
            todo = plan_serving(platform, facts, uses, machine)
        else:
            todo = ()
        if todo and machine.name not in hopeless:
            steps += todo
            changes.append(_change_of(facts, use, machine, todo))
    count = _count_missing(platform, facts, name, target, staying)
    made = plan_creation(platform, facts, uses, name, unmade, count, replaced, promised)
    steps, changes, refusals = [*steps, *made.steps], [*changes, *made.changes], [*refusals, *made.refusals]
    changes += _announce_successors(platform, facts, name, replaced | list_all_backends(uses), made)
    if use.joins and not use.bootstrapped:
        steps = _add_bootstrap(steps)
    orders, gone, staying_first = [*made.dependencies], list[Step](), ordering.select_serving_keys(steps)
    canaries = _canaries(facts, use, name)
    for machine in leaving:
        mine = use.get(machine.name)
        counts = may_have_traffic(machine, mine) or mine.member is True  # even if it does not serve yet
        if machine.name in canaries:
            counts = mine.holds_vip
        if cannot_start(machine):
            gone += plan_removal(platform, facts, uses, machine)
            changes.append(Change("make", machine.name, machine.node, "it cannot be started, so it is made anew"))
        elif given_up := _abandonment_refusal(machine):
            refusals.append(given_up)
        elif todo := plan_removal(platform, facts, uses, machine):
            held = hopeless and counts and machine.phase is not Phase.DRAINING
            gone += () if held else todo
            orders += [] if held else ordering.order_removal(todo, staying_first if counts else frozenset())
            why = "to be replaced" if machine.name in replaced else f"{len(staying)} others stay"
            why += ", once Proxmox has backed it up" if machine.locked == "backup" else ""
            changes.append(Change("remove", machine.name, machine.node, why))
    if any(is_serving(machine) for machine in leaving):
        refusals += gates.check_tier_minimum(name, tier, staying, target)
    serving = [machine.name for machine in leaving if machine.phase is Phase.SERVING]
    orders.append(ordering.order_vip_holders_last(gone, [name for name in serving if use.get(name).holds_vip]))
    steps += gone
    if use.joins:
        returning = {machine for machine, seen in use.machines.items() if seen.can_rejoin_concurrently}
        orders += ordering.serialize_cluster_changes(steps, [machine.name for machine in leaving], returning)
    return PlanFragment(tuple(steps), tuple(orders), tuple(changes), tuple(refusals))


def _announce_successors(
    platform: Platform, facts: Facts, tier: str, besides: frozenset[str], made: PlanFragment
) -> list[Change]:
    """Return a change for each other name that a rebuilt VM will get, so that the approval covers it.

    A VM that cannot be started is rebuilt once it is gone, under the lowest free name, which may not be its own.
    """
    own = [machine.name for machine in facts.list_machines(tier) if cannot_start(machine)]
    if not own:
        return []
    free = find_free_names(platform, tier, facts, len(own), besides | {step.target for step in made.steps})
    lowest = sorted([*free, *(name for name in own if name not in besides)], key=parse_machine_number)[: len(own)]
    return [Change("make", name, "", "in place of a VM that cannot be started") for name in lowest if name in free]


def count_new_machines(
    platform: Platform, facts: Facts, uses: TierUsages, name: str, target: int, replaced: frozenset[str] = frozenset()
) -> int:
    """Given a tier's target, and machines to replace, return how many new machines it needs."""
    return _count_missing(platform, facts, name, target, _choose(facts, uses[name], name, target, replaced)[1])


def _count_missing(platform: Platform, facts: Facts, name: str, target: int, staying: Sequence[Machine]) -> int:
    """Return how many more machines the tier needs now. One that cannot be started is made anew when it is gone."""
    coming = sum(vm.runs for vm in list_unreachable_vms(platform, facts, name)) + sum(
        map(cannot_start, facts.list_machines(name))
    )
    return max(0, target - len(staying) - coming)


def add_wake_steps(plan: Plan, whys: Mapping[str, str], kind: str) -> Plan:
    """Given a plan that finishes machines which are switched off on purpose, and why, by their names, return it so
    that each is first called back. `kind` says so to people."""
    recalls = {name: Step(Action.RECALL, name, frozenset({RESERVE_KEY})) for name in whys}
    steps = [
        add_predecessors(step, frozenset({recalls[step.target].key})) if step.target in recalls else step
        for step in plan.steps
    ]
    changes = [replace(c, kind=kind, why=whys[c.machine]) if c.machine in whys else c for c in plan.changes]
    return replace(plan, steps=(*recalls.values(), *steps), changes=tuple(changes))


def _add_bootstrap(steps: Sequence[Step]) -> list[Step]:
    """Given steps that join a cluster which has never existed, have the first machine start it; it needs no copy."""
    founder = min((step.target for step in steps if step.action is Action.JOIN), key=parse_machine_number, default="")
    sync, made = f"{Action.AWAIT_SYNC} {founder}", f"{Action.BOOTSTRAP} {founder}"
    return [
        replace(step, action=Action.BOOTSTRAP) if step.key == f"{Action.JOIN} {founder}"
        else replace(step, after=(step.after - {sync}) | {made}) if sync in step.after
        else step
        for step in steps
        if step.key != sync
    ]  # fmt: skip


def _choose(
    facts: Facts, use: TierUsage, name: str, target: int, replaced: frozenset[str]
) -> tuple[list[Machine], list[Machine]]:
    """Given a target, return the tier's machines that leave, in order, and those that stay."""
    machines, last = facts.list_machines(name), [key for key, machine in use.machines.items() if machine.goes_last]
    gone = {m.name for m in machines if m.name in replaced or is_being_destroyed(m) or cannot_start(m)}
    gone |= _canaries(facts, use, name)
    leaving = [machine for machine in machines if machine.name in gone]
    rest = [machine for machine in machines if machine.name not in gone]
    surplus = sort_for_removal(rest, last)
    if not use.joins:
        surplus.sort(key=lambda machine: not has_rejected_template(facts, machine))
    leaving += surplus[: max(0, len(rest) - target)]
    leaving.sort(key=lambda machine: machine.name in last)
    gone |= {machine.name for machine in leaving}
    return leaving, [machine for machine in rest if machine.name not in gone]


def _canaries(facts: Facts, use: TierUsage, name: str) -> set[str]:
    """Return the tier's machines that only os-upgrade may finish. Everybody else removes them."""
    return (
        set() if use.joins else {machine.name for machine in facts.list_machines(name) if is_unpromoted(facts, machine)}
    )


def _removable_canaries(facts: Facts, use: TierUsage, name: str) -> set[str]:
    """Return the canaries that can go before any new machine serves."""
    canaries = _canaries(facts, use, name)
    return {
        canary
        for canary in canaries
        if not use.get(canary).holds_vip and not _abandonment_refusal(facts.machines[canary])
    }


def _abandonment_refusal(machine: Machine) -> Refusal | None:
    """Given a machine, return why this run has given it up, if it has."""
    trouble = machine.clone if is_task_failed(machine.clone) else machine.power if is_task_failed(machine.power) else ""
    if not trouble or can_retry(machine):
        return None
    return Refusal(
        "task-failed", machine.name, trouble, "a task that succeeds",
        "Read the task's log in Proxmox, fix the cause and run the same command again.", machine.name,
    )  # fmt: skip


def _change_of(facts: Facts, use: TierUsage, machine: Machine, steps: tuple[Step, ...]) -> Change:
    """Given the remaining steps for an existing machine, return them in words."""
    actions = {step.action for step in steps}
    if Action.UPGRADE in actions:
        return Change("upgrade", machine.name, machine.node, "its template has newer packages")
    if Action.REVERT in actions:
        return Change("revert", machine.name, machine.node, "it gets its previous packages back")
    if steps[0].action is Action.RESTORE:
        return Change("restore", machine.name, machine.node, f"{use.front_label} send it less than its share")
    if machine.phase is not Phase.SERVING:
        return Change("finish", machine.name, machine.node, "an earlier run left it unfinished")
    if actions <= {*use.setup_actions}:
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


def plan_creation(
    platform: Platform,
    facts: Facts,
    uses: TierUsages,
    name: str,
    unmade: list[Machine],
    count: int,
    replaced: frozenset[str],
    promised: Mapping[str, Sequence[Tier]],
) -> PlanFragment:
    """Given machines that are reserved but not created, and how many more are needed, return what creates them all.

    A replacement never gets the name of the machine it replaces. If there is no room or no free address, refuse; but
    canaries, which leave in any case, make room first.
    """
    besides, unnamed = replaced | list_all_backends(uses), [m for m in unmade if not _reserved(facts, m.name)]
    wanted = len(unmade) + count
    gone = frozenset() if platform.tiers[name].placement == "strict-spread" else replaced
    nodes = (
        place(platform.tiers[name], wanted, compute_free_capacity(platform, facts, name, promised, gone))
        if wanted
        else []
    )
    idle = kept.list_running_idle_vms(platform, facts) if len(nodes) < wanted else []
    canaries = _removable_canaries(facts, uses[name], name) if len(nodes) < wanted else set()
    if idle or canaries:
        freed = canaries | {machine.name for machine in idle}
        nodes = place(
            platform.tiers[name], wanted, compute_free_capacity(platform, facts, name, promised, gone, freed=freed)
        )
    old = kept.find_blocking_idle_vms(platform, facts, name, count, count + len(unnamed), besides)
    old += [machine for machine in idle if machine not in old]
    left = kept.plan_idle_removal(platform, facts, uses, old, "a new machine needs its name, id or room")
    names = find_free_names(
        platform, name, kept.exclude_idle_vms(platform, facts, {m.name for m in old}), count, besides
    )
    new = [Machine(machine_name, name, 0, get_address(platform, machine_name)) for machine_name in names]
    refusals = check_capacity(name, platform.tiers[name], wanted, len(nodes), facts)
    refusals += gates.check_free_addresses(platform, name, count, len(names))
    steps, changes = list[Step](), list[Change]()
    for machine, node in zip([*unmade, *new], nodes, strict=False):
        steps += plan_serving(platform, facts, uses, machine, node)
        changes.append(Change("make", machine.name, node, "to reach the target"))
    clones = frozenset(step.key for step in steps if step.action is Action.CLONE)
    room = Dependency(
        clones, frozenset(f"{Action.AWAIT_DESTROY} {canary}" for canary in canaries), "it has the last room"
    )
    names_free = Dependency(clones, frozenset(step.key for step in left.steps if step.action is Action.AWAIT_DESTROY))
    return PlanFragment((*left.steps, *steps), (room, names_free), (*left.changes, *changes), tuple(refusals))


def _plan_backend_repair(platform: Platform, facts: Facts, uses: TierUsages, tier: str) -> PlanFragment:
    """Given a tier behind one that is to change, return what puts its machines back into the lists in front.

    A list that somebody changed by hand closes the gates of the tier in front, whose own steps do not correct it.
    """
    if not uses[tier].has_reachable_frontend:
        return PlanFragment()
    serving = [machine for machine in facts.list_machines(tier) if machine.phase is Phase.SERVING]
    first = [(machine, plan_serving(platform, facts, uses, machine)[:1]) for machine in serving]
    short = [(machine, todo) for machine, todo in first if todo and todo[0].action is Action.RESTORE]
    steps = tuple(step for _, todo in short for step in todo)
    return PlanFragment(steps, changes=tuple(_change_of(facts, uses[tier], machine, todo) for machine, todo in short))


def _remove_stale_backends(platform: Platform, facts: Facts, use: TierUsage, tier: str) -> list[Step]:
    """Given a tier, return the steps that remove servers without a machine from the lists in front of it.

    Do nothing while machines of the tier are on an offline node: the servers may be theirs, and come back with the
    node.
    """
    if not use.front or list_unreachable_vms(platform, facts, tier):
        return []
    return [
        Step(Action.RETIRE, name, frozenset({RESERVE_KEY}), batch=f"{Action.RETIRE} {tier}")
        for name in sorted(use.listed)
        if (name not in facts.machines or facts.machines[name].idle) and find_tier(platform, name) == tier
    ]
