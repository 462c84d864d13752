"""The lifecycle of one VM: the remaining steps until it serves, is in the warm pool, or is destroyed."""

from dataclasses import dataclass, replace

from thems_jobs.core.config_digest import OUTDATED, get_applied_digest
from thems_jobs.core.facts import IN_PROGRESS, LOGS_SHIPPED, LOGS_STUCK, SERVED, Facts, Machine, Phase
from thems_jobs.core.machines.capacity import is_serving
from thems_jobs.core.plan import Action, Step, Wait, add_predecessors, chain
from thems_jobs.core.rules import FULL_WEIGHT, MachineUsage, TierUsage, TierUsages, log_server_available
from thems_jobs.core.schema.platform import Platform

DRAIN_QUIET_S = 2.0  # a VM counts as drained once no connection has been seen for this long
LOG_FLUSH_TIMEOUT_S = 60.0  # a VM's last log entries usually arrive within five seconds
RESERVE_KEY = f"{Action.RESERVE_VMID} record"
ATTEMPTS = 3  # for a clone, start or stop, before giving up on the VM
# A Proxmox worker that dies leaves its storage locked for two minutes. Each attempt waits ten seconds for the lock.
LOCK_ATTEMPTS, LOCK_PAUSE_S = 5, 40.0
COPY_S_PER_GIB, COPY_LIMIT_S_PER_GIB = 5.0, 40.0  # a full clone: assumed at 200 MiB/s, timed out at 25 MiB/s
# The steps before a VM takes any part in its tier.
UNTIL_CONFIGURED = frozenset({
    Action.CLONE, Action.AWAIT_CLONE, Action.AWAIT_UNLOCK, Action.SET_HARDWARE, Action.AWAIT_STOP, Action.START,
    Action.AWAIT_BOOT, Action.CONVERGE,
})  # fmt: skip
LOCKED_OUT = frozenset(action for action in Action if action.about.blocked_by_lock)


def may_have_traffic(machine: Machine, use: MachineUsage) -> bool:
    """Return whether the VM may have traffic: it is serving or draining, or holds the VIP."""
    return machine.phase in (Phase.SERVING, Phase.DRAINING) or use.holds_vip


def is_drained(facts: Facts, name: str) -> bool:
    """Return whether the VM has had no connections for DRAIN_QUIET_S."""
    since = facts.quiet_since.get(name)
    return since is not None and facts.at - since >= DRAIN_QUIET_S


def can_retry(machine: Machine) -> bool:
    """Return whether a failed Proxmox task on this VM may be retried."""
    return machine.run.clone_attempt < ATTEMPTS and machine.run.power_attempt < ATTEMPTS


def cannot_start(machine: Machine) -> bool:
    """Return whether a VM that never served fails to start, for example without its disk, and must be rebuilt."""
    off = machine.exists and not machine.running and machine.phase is Phase.BUILDING
    if is_being_destroyed(machine):
        return off and machine.run.rebuilding
    return off and is_task_failed(machine.power) and not can_retry(machine)


def is_task_failed(state: str) -> bool:
    """Return whether a task state (`Machine.clone` or `Machine.power`) is an error text."""
    return state != "" and state not in IN_PROGRESS


def describe_boot_wait(machine: Machine) -> str:
    """Return the reason why a booting VM cannot be configured yet."""
    if machine.host_key_changed:
        return "its SSH host key has changed"
    if machine.ssh_open and not machine.host_key:
        return "SSH responds, but its guest agent does not"
    if machine.phase is Phase.SERVING and machine.running and machine.health == "ok":
        return "it passes its health checks, but the control node cannot reach its SSH port"
    return "it is booting"


def is_being_destroyed(machine: Machine) -> bool:
    """Return whether Proxmox is already destroying the VM, which cannot be undone."""
    return machine.power == "destroying" or machine.locked == "destroyed"


def is_unpromoted(facts: Facts, machine: Machine) -> bool:
    """Return whether the VM does not serve yet, and its template was not promoted.

    Only os-upgrade sends traffic to such a VM, as a canary.
    """
    return (
        machine.stamp is not None
        and machine.phase is not Phase.SERVING
        and machine.stamp.image in facts.unpromoted_builds
    )


def has_rejected_template(facts: Facts, machine: Machine) -> bool:
    """Return whether the VM serves, but its template has since been rejected. Such VMs are removed first."""
    return machine.phase is Phase.SERVING and machine.build in facts.unpromoted_builds


def is_quarantined(facts: Facts, tier: TierUsage, machine: Machine) -> bool:
    """Return whether `converge` has drained the VM for a failed smoke test.

    While a peer serves, no job undrains it before it is configured again.
    """
    return (
        0 in tier.get(machine.name).weights
        and not tier.joins
        and machine.phase is Phase.SERVING
        and get_applied_digest(machine).startswith(OUTDATED)
        and any(is_serving(one) and _has_full_weight(tier.get(one.name)) for one in facts.list_machines(machine.tier))
    )


def _wait(platform: Platform, action: Action, name: str) -> Step:
    limits = platform.timeouts
    reason, poll_s, deadline_s = {
        Action.AWAIT_SYNC: ("it is receiving the cluster's data", 0.5, limits.state_transfer_s),
        Action.AWAIT_DRAIN: ("its open requests are finishing", 1.0, limits.drain_s),
        Action.AWAIT_LOGS: ("its last log entries are in transit", 1.0, 2 * LOG_FLUSH_TIMEOUT_S),
        Action.AWAIT_STOP: ("it is shutting down", 1.0, limits.stop_s),
        Action.AWAIT_DESTROY: ("Proxmox is removing it", 1.0, limits.destroy_s),
    }[action]
    return Step(action, name, wait=Wait(reason, poll_s, deadline_s))


def build_copy_wait(platform: Platform, tier: str) -> Wait:
    """Return the wait for a full clone of a tier's disk. Its duration grows with the disk's size."""
    size_gib = platform.tiers[tier].disk_gib
    deadline_s = platform.timeouts.clone_s + size_gib * COPY_LIMIT_S_PER_GIB
    return Wait("Proxmox is copying its whole disk", 1.0, deadline_s, size_gib * COPY_S_PER_GIB)


def _wait_for_clone(platform: Platform, facts: Facts, machine: Machine) -> Step:
    wait = Wait("Proxmox is cloning its disk", 0.5, platform.timeouts.clone_s)
    if (template := facts.get_template(machine.tier)) and not template.can_link:
        wait = build_copy_wait(platform, machine.tier)
    return Step(Action.AWAIT_CLONE, machine.name, wait=wait, slot=get_clone_slot(platform, machine.tier))


def _batched_step(action: Action, machine: Machine) -> Step:
    """Return a step that is performed in one batch for several VMs of a tier."""
    return Step(action, machine.name, batch=f"{action} {machine.tier}")


def get_clone_slot(platform: Platform, tier: str) -> str:
    """Return the slot that a tier's clones share, because Proxmox locks the storage for each clone."""
    return f"clone {platform.tiers[tier].template.storage}"


def build_unlock_wait(platform: Platform, machine: Machine) -> Wait:
    """Return the wait for the end of Proxmox's lock on a VM."""
    doing = "backing it up" if machine.locked == "backup" else f"working on it ({machine.locked})"
    return Wait(f"Proxmox is {doing}", 5.0, platform.timeouts.proxmox_backup_s)


def insert_unlock_wait(
    platform: Platform, facts: Facts, machine: Machine, use: MachineUsage, steps: tuple[Step, ...]
) -> tuple[Step, ...]:
    """Insert a wait before the first of a VM's steps that a Proxmox lock would block.

    A VM that is being backed up thus keeps its traffic until it can really be removed.
    """
    waiting, closed = Wait("its storage is locked, trying again", 5.0, 2 * LOCK_PAUSE_S), frozenset({Action.CLONE})
    if machine.is_locked_by_proxmox:
        waiting = build_unlock_wait(platform, machine)
        # If it has its full weight again, undrain only writes the stamp, which the lock blocks.
        closed = LOCKED_OUT | ({Action.UNDRAIN} if _has_full_weight(use) and not use.preferred else set())
    elif machine.run.clone_after <= facts.at:
        return steps
    first = next((index for index, step in enumerate(steps) if step.action in closed), None)
    if first is None:
        return steps
    before = frozenset({steps[first - 1].key}) if first else frozenset[str]()
    wait = Step(Action.AWAIT_UNLOCK, machine.name, before, waiting)
    return (*steps[:first], wait, add_predecessors(steps[first], frozenset({wait.key})), *steps[first + 1 :])


# Putting a VM into service


@dataclass(frozen=True)
class _PendingWork:
    """The work that remains before a VM can serve."""

    boot: tuple[Step, ...]  # the remaining steps until it is running and reachable
    converge: bool  # it must be configured (again)
    joining: bool  # it must still join its tier's cluster
    weight: bool  # its weight must be restored


def plan_serving(
    platform: Platform, facts: Facts, uses: TierUsages, machine: Machine, node: str = ""
) -> tuple[Step, ...]:
    """Return the remaining steps until a VM serves; () if it does. `node` is where to clone it, if needed.

    A drained VM gets its weight back first. A serving VM that is stopped, unhealthy or outdated is configured and
    checked again. An unfinished one continues where it stopped.
    """
    tier = uses[machine.tier]
    use, pending = tier.get(machine.name), _find_pending_work(platform, facts, tier, machine, node)
    renewed = machine.run.renewed and not pending.boot
    undrains = pending.weight and not is_quarantined(facts, tier, machine)
    steps = [_batched_step(Action.UNDRAIN, machine)] if undrains else []
    steps += pending.boot
    if pending.converge:
        steps.append(_batched_step(Action.CONVERGE, machine))
    serving = machine.phase is Phase.SERVING or pending.weight
    own = [Step(action, machine.name) for action in tier.setup_actions if action not in use.completed_setup]
    if serving and not (pending.boot or pending.converge or renewed or pending.joining):
        return insert_unlock_wait(platform, facts, machine, use, chain([*steps, *own]))
    if pending.joining:
        steps += [] if machine.joining and not pending.boot else [Step(Action.JOIN, machine.name)]
        steps.append(_wait(platform, Action.AWAIT_SYNC, machine.name))
    steps += own
    if pending.boot or pending.converge or pending.joining or own or not machine.run.warm:
        steps.append(Step(Action.CHECK, machine.name))
    if tier.front:
        if not pending.weight and not (use.listed and all(weight > 0 for weight in use.weights)):
            steps.append(_batched_step(Action.ADD_BACKEND, machine))
        if pending.joining or not use.up:
            wait = Wait(f"{tier.front_label} are checking it", 0.5, platform.timeouts.health_check_s)
            steps.append(Step(Action.AWAIT_HEALTHY, machine.name, wait=wait))
    return insert_unlock_wait(platform, facts, machine, use, chain([*steps, _batched_step(Action.SERVE, machine)]))


def plan_standby(
    platform: Platform, facts: Facts, uses: TierUsages, machine: Machine, node: str = ""
) -> tuple[Step, ...]:
    """Return the remaining steps until a VM is in the warm pool: configured and stopped, one boot away from serving.

    `node` is where to clone it, if needed. It gets no traffic. In a clustered tier, it joins to get the data and
    leaves again. If it is stopped already, any remaining work is done when it is started.
    """
    name, tier, steps = machine.name, uses[machine.tier], list[Step]()
    off = machine.exists and not (machine.running or machine.power)
    as_declared = machine.converged and machine.converged == facts.configurations.get(machine.tier)
    has_data = not tier.joins or machine.run.data != ""
    upto = UNTIL_CONFIGURED | {*tier.setup_actions} | (frozenset() if has_data else {Action.JOIN, Action.AWAIT_SYNC})
    if machine.power != "stopping" and not (off and as_declared and has_data):
        steps += [step for step in plan_serving(platform, facts, uses, machine, node) if step.action in upto]
        steps += [] if has_data else [Step(Action.LEAVE, name)]
        steps.append(Step(Action.STOP, name))
    if steps or machine.power == "stopping":
        steps.append(_wait(platform, Action.AWAIT_STOP, name))
    return chain([*steps, Step(Action.PARK, name)])


def plan_package_change(
    platform: Platform, facts: Facts, uses: TierUsages, machine: Machine, action: Action
) -> tuple[Step, ...]:
    """Return the steps that change a VM's packages in place and put it back into service.

    `action` is UPGRADE or REVERT_PACKAGES. The VM is drained meanwhile, and keeps its data.
    """
    tier, name = uses[machine.tier], machine.name
    use, steps = tier.get(name), [*plan_boot(platform, facts, machine, "")]
    if action is Action.UPGRADE and machine.phase is Phase.SERVING and not machine.run.prepared:
        steps.append(Step(Action.DOWNLOAD_PACKAGES, name))  # if this fails, it keeps serving
    steps += _plan_drain(platform, facts, tier, machine)
    steps += [_batched_step(Action.REMOVE_BACKEND, machine)] if use.weights else []
    steps += [Step(Action.LEAVE, name)] if use.must_leave_cluster else []
    steps.append(Step(action, name))
    stamp = replace(machine.stamp, phase=Phase.DRAINING) if machine.stamp else None
    upgraded = machine.updated(
        stamp=stamp, running=True, power="", ssh_open=True, host_key="known", health="ok", locked="", joining=False,
        warm=False, renewed=False,
    )  # fmt: skip
    then = {**uses, machine.tier: replace(tier, machines={**tier.machines, name: MachineUsage(quiet=True)})}
    steps += plan_serving(platform, facts, then, upgraded)
    return insert_unlock_wait(platform, facts, machine, use, chain(steps))


def _find_pending_work(platform: Platform, facts: Facts, tier: TierUsage, machine: Machine, node: str) -> _PendingWork:
    use, boot = tier.get(machine.name), plan_boot(platform, facts, machine, node)
    unhealthy = machine.health not in ("", "ok")
    outdated = not machine.converged or machine.converged != facts.configurations.get(machine.tier, machine.converged)
    renewed = machine.run.renewed and not boot
    joining = tier.joins and (use.member is False or any(step.action is Action.START for step in boot))
    needs_weight = not (boot or unhealthy or renewed or joining) and _needs_more_weight(tier, machine, use)
    went_down = machine.phase in (Phase.SERVING, Phase.DRAINING) and bool(boot)
    return _PendingWork(boot, outdated or (not renewed and (unhealthy or went_down)), joining, needs_weight)


def plan_boot(platform: Platform, facts: Facts, machine: Machine, node: str) -> tuple[Step, ...]:
    """Return the remaining steps until a VM is running and reachable."""
    name, slot, steps = machine.name, get_clone_slot(platform, machine.tier), list[Step]()
    cloning = machine.clone == "cloning" or (machine.exists and machine.locked == "clone")
    if not machine.exists and not cloning:
        steps.append(Step(Action.CLONE, name, node=node, slot=slot, after=frozenset({RESERVE_KEY})))
    if steps or cloning:
        steps.append(_wait_for_clone(platform, facts, machine))
    if steps or (not machine.configured and machine.phase in (None, Phase.BUILDING)):
        steps.append(Step(Action.SET_HARDWARE, name))
    if resets := machine.hung and machine.running and machine.power != "stopping":
        steps.append(Step(Action.RESET, name))
    if resets or machine.power == "stopping":
        steps.append(_wait(platform, Action.AWAIT_STOP, name))
    if resets or machine.power == "stopping" or (not machine.running and machine.power != "starting"):
        steps.append(Step(Action.START, name))
    if not machine.reachable:
        wait = Wait(describe_boot_wait(machine), 0.5, platform.timeouts.boot_s)
        steps.append(Step(Action.AWAIT_BOOT, name, wait=wait))
    return tuple(steps)


def _needs_more_weight(tier: TierUsage, machine: Machine, use: MachineUsage) -> bool:
    """Return whether the VM's backend weight is too low, and can be restored at once."""
    if not tier.front:
        return False
    if use.preferred:
        return True
    if machine.phase is Phase.DRAINING:  # unless it had been removed from the lists, and was just added again
        return any(weight != (tier.first_weight or FULL_WEIGHT) for weight in use.weights)
    return machine.phase is Phase.SERVING and not _has_full_weight(use)


def _has_full_weight(use: MachineUsage) -> bool:
    """Return whether the VM has its full weight on every reachable frontend."""
    return use.listed and all(weight == FULL_WEIGHT for weight in use.weights)


# Removing a VM


def plan_removal(
    platform: Platform, facts: Facts, uses: TierUsages, machine: Machine, discard: bool = False
) -> tuple[Step, ...]:
    """Return the remaining steps until a VM is destroyed, or only runs to ship its remaining logs.

    With `discard`, the VM provides no capacity, so the steps need no approval.
    """
    name, steps, tier = machine.name, list[Step](), uses[machine.tier]
    use, cloning = tier.get(name), machine.clone == "cloning" or machine.locked == "clone"
    if cloning:
        steps.append(_wait_for_clone(platform, facts, machine))
    if machine.exists and not is_being_destroyed(machine):
        steps += _plan_drain(platform, facts, tier, machine)
    if use.weights:
        steps.append(_batched_step(Action.REMOVE_BACKEND, machine))
    if machine.running and use.must_leave_cluster:
        steps.append(Step(Action.LEAVE, name))
    steps += _plan_log_flush(platform, uses, machine)
    if steps and steps[-1].action is Action.HOLD_FOR_LOGS:
        return insert_unlock_wait(platform, facts, machine, use, chain(steps))
    if (machine.running or machine.power == "starting") and machine.power != "stopping":
        steps.append(Step(Action.SWITCH_OFF if machine.phase is Phase.SENDING or discard else Action.STOP, name))
    if machine.running or machine.power in ("starting", "stopping"):
        steps.append(_wait(platform, Action.AWAIT_STOP, name))
    if machine.exists or cloning:
        if not is_being_destroyed(machine):
            steps.append(Step(Action.DESTROY_IDLE if machine.idle or discard else Action.DESTROY, name))
        steps.append(_wait(platform, Action.AWAIT_DESTROY, name))
    return insert_unlock_wait(platform, facts, machine, use, chain(steps))


def _plan_drain(platform: Platform, facts: Facts, tier: TierUsage, machine: Machine) -> list[Step]:
    """Return the remaining steps until a VM has no connections.

    There is no wait for an unreachable VM without a frontend, because its connections cannot be counted. There is
    none for a hung VM, whose requests never finish.
    """
    name, steps, use = machine.name, list[Step](), tier.get(machine.name)
    leaves = machine.phase is Phase.DRAINING and not use.holds_vip and not any(use.weights)
    if (may_have_traffic(machine, use) or use.weights) and not leaves:
        steps.append(_batched_step(Action.DRAIN, machine))
    alone = not tier.front and may_have_traffic(machine, use)
    visited = bool(use.weights) or (alone and machine.running and machine.ssh_open and machine.power != "stopping")
    if visited and (use.up or not machine.hung) and (steps or not is_drained(facts, name)):
        steps.append(_wait(platform, Action.AWAIT_DRAIN, name))
    return steps


def _plan_log_flush(platform: Platform, uses: TierUsages, machine: Machine) -> list[Step]:
    """Return the remaining steps until all log entries of a drained VM have reached the log server.

    If the log server is down, the VM keeps running if its tier allows that, and a later run removes it.
    """
    tier, accepts_logs = uses[machine.tier], log_server_available(uses)
    use, is_log_server = tier.get(machine.name), tier.accepts_logs is not None
    served = machine.phase in SERVED or use.holds_vip or bool(use.weights)  # an unfinished VM can have traffic too
    if accepts_logs is None or is_log_server or machine.run.lines == LOGS_SHIPPED or not (served and machine.reachable):
        return []
    if accepts_logs and machine.run.lines != LOGS_STUCK:
        flush = [] if machine.run.log_markers else [Step(Action.FLUSH_LOGS, machine.name)]
        return [*flush, _wait(platform, Action.AWAIT_LOGS, machine.name)]
    must_hold = tier.can_hold_for_logs and machine.phase is not Phase.SENDING
    return [Step(Action.HOLD_FOR_LOGS, machine.name)] if must_hold else []
