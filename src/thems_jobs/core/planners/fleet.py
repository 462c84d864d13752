"""The planner shared by provisioning and scaling: it brings tiers to their target sizes without losing requests."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.config_digest import has_old_secrets
from thems_jobs.core.facts import SERVED, Facts, Machine, Phase, parse_machine_number
from thems_jobs.core.machines import failover, gates, idle, ordering
from thems_jobs.core.machines.capacity import find_nodes, is_serving, sort_for_removal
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
    is_quarantined,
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
    """Return all remaining steps to reach `targets` ({tier: VM count}) and replace the VMs named in `replaced`.

    `changed` maps VM names to an in-place package change: UPGRADE or REVERT_PACKAGES. If `patient`, a VM that is being
    removed keeps running while the log server cannot take its logs.
    """
    usages = registry.compute_tier_usages(platform, facts)
    if not patient and log_server_available(usages) is False:
        usages = {name: replace(usage, accepts_logs=None) for name, usage in usages.items()}
    needed = merge_fragments(_plan_all_tiers(platform, facts, usages, targets, replaced, changed or {}))
    # Several tiers may plan to remove the same idle VM for its capacity.
    steps = sorted(
        {step.key: step for step in needed.steps}.values(), key=lambda step: step.action is not Action.UNDRAIN
    )
    added = merge_fragments(registry.collect_role_additions(platform, facts, steps, targets))
    first, old = idle.idle_vms_removed_by(facts, steps), idle.plan_idle_cleanup(platform, facts, usages, steps)
    steps += [*added.steps, *old.steps]
    dependencies = [
        *needed.dependencies,
        *added.dependencies,
        *old.dependencies,
        *ordering.order_tiers(platform, facts, usages, group_by_tier(platform, steps)),
    ]
    steps = apply_dependencies(steps, dependencies)
    then = idle.exclude_idle_vms(platform, facts, idle.idle_vms_removed_by(facts, steps))
    refusals = [*needed.refusals, *gates.check_gates(platform, then, usages, steps, replaced), *added.refusals]
    steps, unnamed = add_reservation_steps(
        facts, [step for step in steps if step.key not in added.redundant_steps], refusals, first
    )
    refusals += gates.check_free_vmids(platform, then, unnamed)
    return Plan(
        tuple(steps),
        tuple(refusals),
        annotate_waits((*merge_changes([*dict.fromkeys(needed.changes)], added.changes), *old.changes), dependencies),
        slots={get_clone_slot(platform, name): platform.proxmox.clones_per_storage for name in platform.tiers},
        warnings=(
            *_describe_orphans(facts),
            *describe_unreachable_vms(facts, refusals),
            *gates.describe_missing_statistics(platform, facts),
            *gates.describe_storage_mismatches(platform, facts, steps),
            *expiry_warnings(platform, facts),
            *added.warnings,
        ),
        checks=added.checks,
        notes=added.notes,
    )


def ignore_config_drift(facts: Facts) -> Facts:
    """Return the facts as if every serving VM's configuration were up to date. Only `provision` corrects drift."""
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
    usages: TierUsages,
    targets: Mapping[str, int],
    replaced: frozenset[str],
    changed: Mapping[str, Action],
) -> list[PlanFragment]:
    """Return each tier's plan fragment. Frontend tiers get capacity first; tiers that depend on another come last."""
    parts, promised = list[PlanFragment](), dict[str, list[Tier]]()
    by_rank = sorted(usages, key=lambda name: (bool(usages[name].front), bool(usages[name].needs)))
    for name in by_rank:
        if name in targets:
            parts.append(_plan_tier(platform, facts, usages, name, targets[name], replaced, changed, promised))
            for step in parts[-1].steps:
                if step.action is Action.CLONE:
                    promised.setdefault(step.node, []).append(platform.tiers[name])
        elif usages[name].needs_all and usages[name].front in targets:
            parts.append(_plan_backend_repair(platform, facts, usages, name))
    stale = [step for name in reversed(by_rank) for step in _remove_stale_backends(platform, facts, usages[name], name)]
    return [*parts, PlanFragment(tuple(stale))]


def add_reservation_steps(
    facts: Facts, steps: list[Step], refusals: Sequence[Refusal], gone: Collection[str]
) -> tuple[list[Step], list[str]]:
    """Return (the steps plus those that reserve VMIDs and clear reservations, the new VMs without a VMID yet).

    The reservation waits until the idle VMs in `gone` are destroyed, because it reuses their names and VMIDs.
    """
    new = [step.target for step in steps if step.action is Action.CLONE]
    unnamed = [name for name in new if not _reserved(facts, name)]
    if unnamed:
        after = frozenset(f"{Action.AWAIT_DESTROY} {name}" for name in gone)
        steps = [Step(Action.RESERVE_VMID, "record", after, note=", ".join(unnamed)), *steps]
    if (unnamed or facts.known_record.intents) and not any(refusal.machine for refusal in refusals):
        steps = [*steps, Step(Action.CLEAR_RESERVATIONS, "record", after=frozenset(step.key for step in steps))]
    return steps, unnamed


def _reserved(facts: Facts, name: str) -> bool:
    machine = facts.machines.get(name)
    return machine is not None and not machine.idle and machine.vmid > 0 and not is_task_failed(machine.clone)


def _describe_orphans(facts: Facts) -> tuple[str, ...]:
    """Return a warning for each orphaned VM, such as one that an API token may not unlock."""
    return tuple(
        f"{describe_orphaned_vm(left)}. It blocks nothing; remove it as root on its node: "
        f"{format_destroy_command(left.vmid)}"
        for left in facts.orphaned_vms
    )


def describe_unreachable_vms(facts: Facts, refusals: Sequence[Refusal]) -> tuple[str, ...]:
    """Return a warning for each unreachable VM that may belong to the platform, unless a gate already reports it."""
    if any(refusal.reference == "node-offline" for refusal in refusals):
        return ()
    return tuple(f"{describe_unreachable_vm(vm)}." for vm in facts.unreachable_vms if not vm.kept)


def _plan_tier(
    platform: Platform,
    facts: Facts,
    usages: TierUsages,
    name: str,
    target: int,
    replaced: frozenset[str],
    changed: Mapping[str, Action],
    promised: Mapping[str, Sequence[Tier]],
) -> PlanFragment:
    tier, usage = platform.tiers[name], usages[name]
    is_fixed = _has_fixed_members(platform, name)
    replaced = _select_replaced(platform, facts, name, replaced)
    leaving, staying = _choose(facts, usage, name, target, replaced)
    steps, changes = list[Step](), list[Change]()
    refusals = gates.check_tier_size(name, tier, target) + [
        given for machine in staying if (given := _abandonment_refusal(machine))
    ]
    abandoned = {refusal.machine for refusal in refusals}
    uncreated = [m for m in staying if not m.begun and m.name not in abandoned]
    for machine in staying:
        todo = _plan_staying(platform, facts, usages, machine, changed)
        if todo and machine.name not in abandoned:
            steps += todo
            changes.append(_change_of(facts, usage, machine, todo))
    count = _count_missing(platform, facts, name, target, staying)
    made = plan_creation(platform, facts, usages, name, uncreated, count, replaced, promised)
    steps, changes, refusals = [*steps, *made.steps], [*changes, *made.changes], [*refusals, *made.refusals]
    if broken := {machine.name for machine in leaving if cannot_start(machine)}:
        # They are rebuilt after their removal, maybe under lower names. Gates and the approval must cover that now.
        then = replace(facts, machines={key: vm for key, vm in facts.machines.items() if key not in broken})
        count = _count_missing(platform, then, name, target, staying)
        later = plan_creation(platform, then, usages, name, uncreated, count, replaced, promised)
        announced = broken | {change.machine for change in changes}
        changes += [change for change in later.changes if change.machine not in announced]
        refusals += () if made.refusals else later.refusals
    if usage.joins and not usage.bootstrapped:
        steps = _add_bootstrap(steps)
    dependencies, gone, staying_first = [*made.dependencies], list[Step](), ordering.select_serving_keys(steps)
    for machine in leaving:
        reason = "to be replaced" if machine.name in replaced else f"{len(staying)} others remain"
        reason = "it hangs" if machine.hung else reason
        part = _plan_leaving(platform, facts, usages, machine, reason, staying_first, bool(abandoned))
        gone += part.steps
        dependencies += part.dependencies
        changes += part.changes
        refusals += part.refusals
    if any(is_serving(machine) for machine in leaving):
        refusals += gates.check_tier_minimum(name, tier, staying, target)
    serving = [machine.name for machine in leaving if machine.phase is Phase.SERVING]
    dependencies.append(ordering.order_vip_holders_last(gone, [name for name in serving if usage.get(name).holds_vip]))
    dependencies.append(failover.order_standby_first(facts, usage, name, steps))
    steps += gone
    if usage.joins and not is_fixed:
        returning = {machine for machine, seen in usage.machines.items() if seen.can_rejoin_concurrently}
        dependencies += ordering.serialize_cluster_changes(steps, [machine.name for machine in leaving], returning)
    return PlanFragment(tuple(steps), tuple(dependencies), tuple(changes), tuple(refusals))


def _plan_staying(
    platform: Platform, facts: Facts, usages: TierUsages, machine: Machine, changed: Mapping[str, Action]
) -> tuple[Step, ...]:
    """Return the steps until a VM that stays is serving, after its package change if it has one."""
    if machine.name in changed:
        return plan_package_change(platform, facts, usages, machine, changed[machine.name])
    return plan_serving(platform, facts, usages, machine) if machine.begun else ()


def _has_fixed_members(platform: Platform, tier: str) -> bool:
    return registry.RULES[platform.tiers[tier].role].has_fixed_members(platform)


def list_fixed_members(platform: Platform, names: Sequence[str]) -> dict[str, str]:
    """Return {VM name: tier} for the VMs that are rebuilt under their own names."""
    tiers = {name: tier for name in names if (tier := find_tier(platform, name))}
    return {name: tier for name, tier in tiers.items() if _has_fixed_members(platform, tier)}


def _select_replaced(platform: Platform, facts: Facts, tier: str, replaced: frozenset[str]) -> frozenset[str]:
    """Return the names in `replaced` that still belong to an old VM.

    A fixed member's successor has the same name. It is unfinished, or this run has put it into service.
    """
    if not _has_fixed_members(platform, tier):
        return replaced
    return replaced & {m.name for m in facts.list_machines(tier) if m.phase in SERVED and not m.run.warm}


def _plan_leaving(
    platform: Platform,
    facts: Facts,
    usages: TierUsages,
    machine: Machine,
    reason: str,
    first: frozenset[str],
    is_tier_short: bool,
) -> PlanFragment:
    """Return the removal of one VM. One that carries traffic waits for the steps in `first`.

    If `is_tier_short`, a VM that should stay was abandoned, so one that carries traffic is not removed yet.
    """
    usage, steps = usages[machine.tier], plan_removal(platform, facts, usages, machine)
    if cannot_start(machine):
        rebuild = Change("create", machine.name, machine.node, "it cannot be started, so it is rebuilt")
        return PlanFragment(steps, changes=(rebuild,))
    if abandonment := _abandonment_refusal(machine):
        return PlanFragment(refusals=(abandonment,))
    if not steps:
        return PlanFragment()
    own = usage.get(machine.name)
    counts = may_have_traffic(machine, own) or own.member is True  # even if it does not serve yet
    if not usage.joins and is_unpromoted(facts, machine):  # a canary
        counts = own.holds_vip
    reason += ", once Proxmox has backed it up" if machine.locked == "backup" else ""
    changes = (Change("remove", machine.name, machine.node, reason),)
    if _has_fixed_members(platform, machine.tier):
        changes = (Change("rebuild", machine.name, machine.node, "it is destroyed, then cloned with its IP address"),)
    if machine.additions:
        why = f"{changes[0].why}; it loses its {', '.join(machine.additions)}"
        changes = (replace(changes[0], why=why, losses=machine.additions),)
    if is_tier_short and counts and machine.phase is not Phase.DRAINING:
        return PlanFragment(changes=changes)
    return PlanFragment(steps, tuple(ordering.order_removal(steps, first if counts else frozenset())), changes)


def count_new_machines(
    platform: Platform, facts: Facts, usages: TierUsages, name: str, target: int, replaced: frozenset[str] = frozenset()
) -> int:
    """Return how many new VMs a tier needs to reach `target` when the VMs in `replaced` are replaced."""
    return _count_missing(platform, facts, name, target, _choose(facts, usages[name], name, target, replaced)[1])


def _count_missing(platform: Platform, facts: Facts, name: str, target: int, staying: Sequence[Machine]) -> int:
    """Return how many more VMs the tier needs now. A VM that cannot start is only rebuilt after its removal."""
    if _has_fixed_members(platform, name):  # so is each of these
        staying = facts.list_machines(name)
        return max(0, target - len(staying) - len(list_unreachable_vms(platform, facts, name)))
    coming = sum(vm.runs for vm in list_unreachable_vms(platform, facts, name))
    coming += sum(map(cannot_start, facts.list_machines(name)))
    return max(0, target - len(staying) - coming)


def add_wake_steps(plan: Plan, reasons: Mapping[str, str], kind: str) -> Plan:
    """Return the plan with a wake step first for each idle VM in `reasons` ({VM name: reason}), listed as `kind`."""
    recalls = {name: Step(Action.WAKE, name, frozenset({RESERVE_KEY})) for name in reasons}
    steps = [
        add_predecessors(step, frozenset({recalls[step.target].key})) if step.target in recalls else step
        for step in plan.steps
    ]
    changes = [replace(c, kind=kind, why=reasons[c.machine]) if c.machine in reasons else c for c in plan.changes]
    return replace(plan, steps=(*recalls.values(), *steps), changes=tuple(changes))


def _add_bootstrap(steps: Sequence[Step]) -> list[Step]:
    """Return the steps with the first VM's join replaced by a bootstrap of the new cluster, which needs no SST."""
    first_member = min(
        (step.target for step in steps if step.action is Action.JOIN), key=parse_machine_number, default=""
    )
    sync, made = f"{Action.AWAIT_SYNC} {first_member}", f"{Action.BOOTSTRAP} {first_member}"
    return [
        replace(step, action=Action.BOOTSTRAP) if step.key == f"{Action.JOIN} {first_member}"
        else replace(step, after=(step.after - {sync}) | {made}) if sync in step.after
        else step
        for step in steps
        if step.key != sync
    ]  # fmt: skip


def _choose(
    facts: Facts, usage: TierUsage, name: str, target: int, replaced: frozenset[str]
) -> tuple[list[Machine], list[Machine]]:
    """Return (the VMs to remove, in order; the VMs that remain) for a tier's target size."""
    machines, last = facts.list_machines(name), [key for key, machine in usage.machines.items() if machine.goes_last]
    gone = {m.name for m in machines if m.name in replaced or m.temporary or is_being_destroyed(m) or cannot_start(m)}
    gone |= _canaries(facts, usage, name)
    # A temporary VM has no traffic, so no run waits for Proxmox to unlock it.
    leaving = [m for m in machines if m.name in gone and not (m.temporary and m.is_locked_by_proxmox)]
    rest = [machine for machine in machines if machine.name not in gone]
    surplus = sort_for_removal(rest, last)
    if not usage.joins:
        surplus.sort(key=lambda one: not (has_rejected_template(facts, one) or is_quarantined(facts, usage, one)))
    leaving += surplus[: max(0, len(rest) - target)]
    leaving.sort(key=lambda machine: machine.name in last)
    gone |= {machine.name for machine in leaving}
    return leaving, [machine for machine in rest if machine.name not in gone]


def _canaries(facts: Facts, usage: TierUsage, name: str) -> set[str]:
    """Return the tier's VMs from unpromoted templates. Only os-upgrade may finish them; other jobs remove them."""
    machines = [] if usage.joins else facts.list_machines(name)
    return {machine.name for machine in machines if is_unpromoted(facts, machine)}


def _removable_canaries(facts: Facts, usage: TierUsage, name: str) -> set[str]:
    """Return the canaries that can be removed before any new VM serves."""
    canaries = _canaries(facts, usage, name)
    return {
        canary
        for canary in canaries
        if not usage.get(canary).holds_vip and not _abandonment_refusal(facts.machines[canary])
    }


def _abandonment_refusal(machine: Machine) -> Refusal | None:
    """Return a refusal if a Proxmox task of this VM failed and may not be retried in this run, otherwise None."""
    trouble = machine.clone if is_task_failed(machine.clone) else machine.power if is_task_failed(machine.power) else ""
    if not trouble or can_retry(machine):
        return None
    return Refusal(
        "task-failed", machine.name, trouble, "a task that succeeds",
        "Read the task's log in Proxmox, fix the cause and run the same command again.", machine.name,
    )  # fmt: skip


def _change_of(facts: Facts, usage: TierUsage, machine: Machine, steps: tuple[Step, ...]) -> Change:
    """Return the line of the plan that summarizes the remaining steps for an existing VM."""
    actions = {step.action for step in steps}
    if Action.UPGRADE in actions:
        return Change("upgrade", machine.name, machine.node, "its template has newer packages")
    if Action.REVERT_PACKAGES in actions:
        return Change("revert", machine.name, machine.node, "its packages are rolled back")
    if steps[0].action is Action.UNDRAIN:
        return Change("restore", machine.name, machine.node, f"its weight on {usage.front_label} is too low")
    if machine.phase is not Phase.SERVING:
        return Change("finish", machine.name, machine.node, "another run began it")
    if actions <= {*usage.setup_actions}:
        reason = "it missed an update"
    elif machine.hung:
        reason = "it hangs, so it is reset"
    elif not machine.running:
        reason = "it is stopped"
    elif not machine.reachable:
        reason = "it is unreachable"
    elif not machine.converged:
        reason = "its mTLS certificate is due for renewal"
    elif has_old_secrets(facts, machine):
        reason = "its secrets are out of date"
    else:
        reason = machine.health if machine.health not in ("", "ok") else "its configuration is out of date"
    return Change("repair", machine.name, machine.node, reason)


def plan_creation(
    platform: Platform,
    facts: Facts,
    usages: TierUsages,
    name: str,
    uncreated: list[Machine],
    count: int,
    replaced: frozenset[str],
    promised: Mapping[str, Sequence[Tier]],
) -> PlanFragment:
    """Return the steps that create the reserved VMs in `uncreated` and `count` more.

    A replacement never gets the name of the VM it replaces. If capacity is short, running idle VMs and canaries are
    removed first. Refuse if capacity or IP addresses still do not suffice. `promised` is {node: planned clones' tiers}.
    """
    besides, unnamed = replaced | list_all_backends(usages), [m for m in uncreated if not _reserved(facts, m.name)]
    wanted = len(uncreated) + count
    nodes, refusals = find_nodes(platform, facts, name, wanted, promised, replaced)
    running = idle.list_running_idle_vms(platform, facts) if refusals else []
    canaries = _removable_canaries(facts, usages[name], name) if refusals else set()
    if freed := canaries | {machine.name for machine in running}:
        nodes, refusals = find_nodes(platform, facts, name, wanted, promised, replaced, freed)
    old = idle.find_blocking_idle_vms(platform, facts, name, count, count + len(unnamed), besides)
    old += [machine for machine in running if machine not in old]
    left = idle.plan_idle_removal(platform, facts, usages, old, "a new VM needs its name, VMID or capacity")
    names = find_free_names(
        platform, name, idle.exclude_idle_vms(platform, facts, {m.name for m in old}), count, besides
    )
    new = [Machine(machine_name, name, 0, get_address(platform, machine_name)) for machine_name in names]
    refusals += gates.check_free_addresses(platform, name, count, len(names))
    steps, changes = list[Step](), list[Change]()
    for machine, node in zip([*uncreated, *new], nodes, strict=False):
        steps += plan_serving(platform, facts, usages, machine, node)
        changes.append(Change("create", machine.name, node, "to reach the target"))
    clones = frozenset(step.key for step in steps if step.action is Action.CLONE)
    capacity = Dependency(
        clones, frozenset(f"{Action.AWAIT_DESTROY} {canary}" for canary in canaries), "it holds the last free capacity"
    )
    names_free = Dependency(clones, frozenset(step.key for step in left.steps if step.action is Action.AWAIT_DESTROY))
    return PlanFragment((*left.steps, *steps), (capacity, names_free), (*left.changes, *changes), tuple(refusals))


def select_room_making(steps: Sequence[Step]) -> Sequence[Step]:
    """Return the steps of `plan_creation` that remove idle VMs. They come first; a new VM may reuse such a name."""
    ends = [number for number, step in enumerate(steps, 1) if step.action is Action.AWAIT_DESTROY]
    return steps[: max(ends, default=0)]


def _plan_backend_repair(platform: Platform, facts: Facts, usages: TierUsages, tier: str) -> PlanFragment:
    """Return the steps that restore a tier's VMs in the backend lists of a frontend tier that is about to change.

    A backend list that was edited by hand fails the frontend tier's gates, and that tier's own steps do not correct it.
    """
    if not usages[tier].has_reachable_frontend:
        return PlanFragment()
    serving = [machine for machine in facts.list_machines(tier) if machine.phase is Phase.SERVING]
    first = [(machine, plan_serving(platform, facts, usages, machine)[:1]) for machine in serving]
    short = [(machine, todo) for machine, todo in first if todo and todo[0].action is Action.UNDRAIN]
    steps = tuple(step for _, todo in short for step in todo)
    return PlanFragment(steps, changes=tuple(_change_of(facts, usages[tier], machine, todo) for machine, todo in short))


def _remove_stale_backends(platform: Platform, facts: Facts, usage: TierUsage, tier: str) -> list[Step]:
    """Return the steps that remove backends without a VM from the backend lists of the tier's frontend.

    Do nothing while VMs of the tier are on an offline node: the backends may be theirs, and return with the node.
    """
    if not usage.front or list_unreachable_vms(platform, facts, tier):
        return []
    return [
        Step(Action.REMOVE_BACKEND, name, frozenset({RESERVE_KEY}), batch=f"{Action.REMOVE_BACKEND} {tier}")
        for name in sorted(usage.listed)
        if (name not in facts.machines or facts.machines[name].idle) and find_tier(platform, name) == tier
    ]
