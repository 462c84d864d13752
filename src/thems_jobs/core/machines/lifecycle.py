"""The life of one machine: given its facts, the remaining steps until it serves, or until it is gone."""

from dataclasses import dataclass, replace

from thems_jobs.core.facts import IN_PROGRESS, LOGS_SHIPPED, LOGS_STUCK, SERVED, Facts, Machine, Phase
from thems_jobs.core.plan import Action, Step, Wait, add_predecessors, chain
from thems_jobs.core.rules import FULL_WEIGHT, MachineUsage, TierUsage, TierUsages, log_server_available
from thems_jobs.core.schema.platform import Platform

DRAIN_QUIET_S = 2.0  # a machine counts as drained once no connection has been seen for this long
LOG_FLUSH_TIMEOUT_S = (
    60.0  # a machine's last log lines usually take five seconds to arrive; after this, something is wrong
)
RESERVE_KEY = f"{Action.RESERVE} record"
ATTEMPTS = 3  # for a clone, start or stop, before giving up on the machine
# A Proxmox worker that dies leaves its storage locked for two minutes. Each attempt waits ten seconds for the lock.
LOCK_ATTEMPTS, LOCK_PAUSE_S = 5, 40.0
# Until then, it takes no part in its tier.
UNTIL_CONFIGURED = frozenset({
    Action.CLONE, Action.AWAIT_CLONE, Action.AWAIT_UNLOCK, Action.CONFIGURE, Action.AWAIT_STOP, Action.START,
    Action.AWAIT_BOOT, Action.CONVERGE,
})  # fmt: skip
LOCKED_OUT = frozenset(action for action in Action if action.about.blocked_by_lock)


def may_have_traffic(machine: Machine, use: MachineUsage) -> bool:
    """True if the machine may have visitors: it serves, or did, or has the address that they use."""
    return machine.phase in (Phase.SERVING, Phase.DRAINING) or use.holds_vip


def is_drained(facts: Facts, name: str) -> bool:
    """True if the machine has had no connections for long enough."""
    since = facts.quiet_since.get(name)
    return since is not None and facts.at - since >= DRAIN_QUIET_S


def can_retry(machine: Machine) -> bool:
    """True if a failed task on this machine may be tried again."""
    return machine.run.clone_attempt < ATTEMPTS and machine.run.power_attempt < ATTEMPTS


def cannot_start(machine: Machine) -> bool:
    """True if a machine that never served cannot be started, for example because its disk is gone: it is made anew."""
    off = machine.exists and not machine.running and machine.phase is Phase.BUILDING
    return off and not can_retry(machine) and (is_task_failed(machine.power) or is_being_destroyed(machine))


def is_task_failed(state: str) -> bool:
    """Given the state of a task, return True if it is an error text."""
    return state != "" and state not in IN_PROGRESS


def describe_boot_wait(machine: Machine) -> str:
    """Given a machine that cannot be configured yet, return what we are waiting for."""
    if machine.ssh_open and not machine.host_key:
        return "SSH answers, but its guest agent does not (is qemu-guest-agent in its template's image?)"
    return "it is booting"


def is_being_destroyed(machine: Machine) -> bool:
    """True if Proxmox is already removing the machine, so that there is no way back."""
    return machine.power == "destroying" or machine.locked == "destroyed"


def is_unpromoted(facts: Facts, machine: Machine) -> bool:
    """True if the machine does not serve yet, and its template was not promoted.

    Only os-upgrade gives such a machine visitors, to find out whether the template is any good.
    """
    return (
        machine.stamp is not None
        and machine.phase is not Phase.SERVING
        and machine.stamp.image in facts.unpromoted_builds
    )


def has_rejected_template(facts: Facts, machine: Machine) -> bool:
    """True if the machine serves, but is from a template that was set aside since: it is the first that may go."""
    return machine.phase is Phase.SERVING and machine.build in facts.unpromoted_builds


def _wait(platform: Platform, action: Action, name: str, slot: str = "") -> Step:
    limits = platform.timeouts
    reason, poll_s, deadline_s = {
        Action.AWAIT_CLONE: ("Proxmox is cloning its disk", 0.5, limits.clone_s),
        Action.AWAIT_SYNC: ("it is receiving the cluster's data", 0.5, limits.sync_s),
        Action.AWAIT_DRAIN: ("its users are finishing their requests", 1.0, limits.drain_s),
        Action.AWAIT_LINES: ("its last log lines are on their way", 1.0, 2 * LOG_FLUSH_TIMEOUT_S),
        Action.AWAIT_STOP: ("it is shutting down", 1.0, limits.stop_s),
        Action.AWAIT_DESTROY: ("Proxmox is removing it", 1.0, limits.destroy_s),
    }[action]
    return Step(action, name, wait=Wait(reason, poll_s, deadline_s), slot=slot)


def _batched_step(action: Action, machine: Machine) -> Step:
    """Return a step that can be done for several machines of a tier at once, as part of a batch."""
    return Step(action, machine.name, batch=f"{action} {machine.tier}")


def get_clone_slot(platform: Platform, tier: str) -> str:
    """Given a tier, return the slot that its clones share, because Proxmox locks the storage for each clone."""
    return f"clone {platform.tiers[tier].template.storage}"


def insert_unlock_wait(
    platform: Platform, facts: Facts, machine: Machine, use: MachineUsage, steps: tuple[Step, ...]
) -> tuple[Step, ...]:
    """Given a machine's steps, insert a wait before the first one that Proxmox's lock would refuse.

    So a machine that is being backed up keeps its visitors until it can really leave.
    """
    reason, deadline_s, closed = "its storage is locked, trying again", 2 * LOCK_PAUSE_S, frozenset({Action.CLONE})
    if machine.is_locked_by_proxmox:
        doing = "backing it up" if machine.locked == "backup" else f"working on it ({machine.locked})"
        reason, deadline_s = f"Proxmox is {doing}", platform.timeouts.backup_s
        # If it already has its share back, only its stamp is left to write, and that needs the lock to go.
        closed = LOCKED_OUT | ({Action.RESTORE} if _has_full_weight(use) and not use.preferred else set())
    elif machine.run.clone_after <= facts.at:
        return steps
    first = next((index for index, step in enumerate(steps) if step.action in closed), None)
    if first is None:
        return steps
    before = frozenset({steps[first - 1].key}) if first else frozenset[str]()
    wait = Step(Action.AWAIT_UNLOCK, machine.name, before, Wait(reason, 5.0, deadline_s))
    return (*steps[:first], wait, add_predecessors(steps[first], frozenset({wait.key})), *steps[first + 1 :])


# Until it serves


@dataclass(frozen=True)
class _PendingWork:
    """What is missing before a machine can serve."""

    boot: tuple[Step, ...]  # the remaining steps until it is running and reachable
    converge: bool  # it must be configured (again)
    joining: bool  # it must still join its tier's cluster
    weight: bool  # it must get its share back


def plan_serving(
    platform: Platform, facts: Facts, uses: TierUsages, machine: Machine, node: str = ""
) -> tuple[Step, ...]:
    """Given a machine, and a node if it must be cloned, return the remaining steps until it serves; () if it does.

    A machine that was deprived of its share gets it back first. A serving machine that is stopped, unhealthy or
    outdated is configured and checked again; an unfinished one continues where it was left.
    """
    tier = uses[machine.tier]
    use, lack = tier.get(machine.name), _find_pending_work(platform, facts, tier, machine, node)
    renewed = machine.run.renewed and not lack.boot
    steps = [_batched_step(Action.RESTORE, machine)] if lack.weight else []
    steps += lack.boot
    if lack.converge:
        steps.append(_batched_step(Action.CONVERGE, machine))
    serving = machine.phase is Phase.SERVING or lack.weight
    own = [Step(action, machine.name) for action in tier.setup_actions if action not in use.completed_setup]
    if serving and not (lack.boot or lack.converge or renewed or lack.joining):
        return insert_unlock_wait(platform, facts, machine, use, chain([*steps, *own]))
    if lack.joining:
        steps += [] if machine.joining and not lack.boot else [Step(Action.JOIN, machine.name)]
        steps.append(_wait(platform, Action.AWAIT_SYNC, machine.name))
    steps += own
    if lack.boot or lack.converge or lack.joining or own or not machine.run.warm:
        steps.append(Step(Action.CHECK, machine.name))
    if tier.front:
        if not lack.weight and not (use.listed and all(weight > 0 for weight in use.weights)):
            steps.append(_batched_step(Action.ADMIT, machine))
        if lack.joining or not use.up:
            wait = Wait(f"{tier.front_label} are checking it", 0.5, platform.timeouts.up_s)
            steps.append(Step(Action.AWAIT_UP, machine.name, wait=wait))
    return insert_unlock_wait(platform, facts, machine, use, chain([*steps, _batched_step(Action.SERVE, machine)]))


def plan_standby(
    platform: Platform, facts: Facts, uses: TierUsages, machine: Machine, node: str = ""
) -> tuple[Step, ...]:
    """Given a machine, and a node if it must be cloned, return the remaining steps until it is configured and switched
    off, ready to serve after the time of a boot.

    Nobody uses it until then. If its tier forms a cluster, it joins that to get the data, and leaves it again. If it is
    off already, what it lacks is done when it is needed.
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
    return chain([*steps, Step(Action.STAND_BY, name)])


def plan_package_change(
    platform: Platform, facts: Facts, uses: TierUsages, machine: Machine, action: Action
) -> tuple[Step, ...]:
    """Given a machine that keeps data, return the steps until it serves with other packages.

    `action` is UPGRADE, or REVERT to undo that. Nobody uses the machine meanwhile; its data stays where it is.
    """
    tier, name = uses[machine.tier], machine.name
    use, steps = tier.get(name), [*_plan_boot(platform, machine, "")]
    if action is Action.UPGRADE and machine.phase is Phase.SERVING and not machine.run.prepared:
        steps.append(Step(Action.PREPARE, name))  # if that is impossible, it serves on
    steps += _plan_drain(platform, facts, tier, machine)
    steps += [_batched_step(Action.RETIRE, machine)] if use.weights else []
    steps += [Step(Action.LEAVE, name)] if use.must_leave_cluster else []
    steps.append(Step(action, name))
    stamp = replace(machine.stamp, phase=Phase.DRAINING) if machine.stamp else None
    away = machine.updated(
        stamp=stamp, running=True, power="", ssh_open=True, host_key="known", health="ok", locked="", joining=False,
        warm=False, renewed=False,
    )  # fmt: skip
    then = {**uses, machine.tier: replace(tier, machines={**tier.machines, name: MachineUsage(quiet=True)})}
    steps += plan_serving(platform, facts, then, away)
    return insert_unlock_wait(platform, facts, machine, use, chain(steps))


def _find_pending_work(platform: Platform, facts: Facts, tier: TierUsage, machine: Machine, node: str) -> _PendingWork:
    use, boot = tier.get(machine.name), _plan_boot(platform, machine, node)
    unwell = machine.health not in ("", "ok")
    outdated = not machine.converged or machine.converged != facts.configurations.get(machine.tier, machine.converged)
    renewed = machine.run.renewed and not boot
    joining = tier.joins and (use.member is False or any(step.action is Action.START for step in boot))
    share = not (boot or unwell or renewed or joining) and _needs_more_weight(tier, machine, use)
    went_down = machine.phase in (Phase.SERVING, Phase.DRAINING) and bool(boot)
    return _PendingWork(boot, outdated or (not renewed and (unwell or went_down)), joining, share)


def _plan_boot(platform: Platform, machine: Machine, node: str) -> tuple[Step, ...]:
    """Given a machine, return the remaining steps until it is running and reachable."""
    name, slot, steps = machine.name, get_clone_slot(platform, machine.tier), list[Step]()
    cloning = machine.clone == "cloning" or (machine.exists and machine.locked == "clone")
    if not machine.exists and not cloning:
        steps.append(Step(Action.CLONE, name, node=node, slot=slot, after=frozenset({RESERVE_KEY})))
    if steps or cloning:
        steps.append(_wait(platform, Action.AWAIT_CLONE, name, slot))
    if steps or (not machine.configured and machine.phase in (None, Phase.BUILDING)):
        steps.append(Step(Action.CONFIGURE, name))
    if machine.power == "stopping":
        steps.append(_wait(platform, Action.AWAIT_STOP, name))
    if machine.power == "stopping" or (not machine.running and machine.power != "starting"):
        steps.append(Step(Action.START, name))
    if not machine.reachable:
        wait = Wait(describe_boot_wait(machine), 0.5, platform.timeouts.boot_s)
        steps.append(Step(Action.AWAIT_BOOT, name, wait=wait))
    return tuple(steps)


def _needs_more_weight(tier: TierUsage, machine: Machine, use: MachineUsage) -> bool:
    """True if the tier in front sends the machine less than its share, and could change that at once."""
    if not tier.front:
        return False
    if use.preferred:
        return True
    if machine.phase is Phase.DRAINING:  # unless it had left the lists already, and has just been admitted again
        return any(weight != (tier.first_weight or FULL_WEIGHT) for weight in use.weights)
    return machine.phase is Phase.SERVING and not _has_full_weight(use)


def _has_full_weight(use: MachineUsage) -> bool:
    """True if every machine in front that answers gives this one a full share."""
    return use.listed and all(weight == FULL_WEIGHT for weight in use.weights)


# Until it is gone


def plan_removal(platform: Platform, facts: Facts, uses: TierUsages, machine: Machine) -> tuple[Step, ...]:
    """Given a machine, return the remaining steps until it is gone, or until it only sends the rest of its logs."""
    name, steps, tier = machine.name, list[Step](), uses[machine.tier]
    use, cloning = tier.get(name), machine.clone == "cloning" or machine.locked == "clone"
    if cloning:
        steps.append(_wait(platform, Action.AWAIT_CLONE, name, get_clone_slot(platform, machine.tier)))
    if machine.exists and not is_being_destroyed(machine):
        steps += _plan_drain(platform, facts, tier, machine)
    if use.weights:
        steps.append(_batched_step(Action.RETIRE, machine))
    if machine.running and use.must_leave_cluster:
        steps.append(Step(Action.LEAVE, name))
    steps += _plan_log_flush(platform, uses, machine)
    if steps and steps[-1].action is Action.HOLD:
        return insert_unlock_wait(platform, facts, machine, use, chain(steps))
    if (machine.running or machine.power == "starting") and machine.power != "stopping":
        steps.append(Step(Action.SWITCH_OFF if machine.phase is Phase.SENDING else Action.STOP, name))
    if machine.running or machine.power in ("starting", "stopping"):
        steps.append(_wait(platform, Action.AWAIT_STOP, name))
    if machine.exists or cloning:
        if not is_being_destroyed(machine):
            steps.append(Step(Action.DISCARD if machine.idle else Action.DESTROY, name))
        steps.append(_wait(platform, Action.AWAIT_DESTROY, name))
    return insert_unlock_wait(platform, facts, machine, use, chain(steps))


def _plan_drain(platform: Platform, facts: Facts, tier: TierUsage, machine: Machine) -> list[Step]:
    """Given a leaving machine, return the remaining steps until nobody uses it.

    If it stands alone and cannot be reached, nobody can tell who uses it, so there is no wait.
    """
    name, steps, use = machine.name, list[Step](), tier.get(machine.name)
    leaves = machine.phase is Phase.DRAINING and not use.holds_vip and not any(use.weights)
    if (may_have_traffic(machine, use) or use.weights) and not leaves:
        steps.append(_batched_step(Action.WITHDRAW, machine))
    alone = not tier.front and may_have_traffic(machine, use)
    visited = bool(use.weights) or (alone and machine.running and machine.ssh_open and machine.power != "stopping")
    if visited and (steps or not is_drained(facts, name)):
        steps.append(_wait(platform, Action.AWAIT_DRAIN, name))
    return steps


def _plan_log_flush(platform: Platform, uses: TierUsages, machine: Machine) -> list[Step]:
    """Given a machine that nobody uses any more, return the remaining steps until all its log lines have arrived.

    If nobody takes them now, it stays on with them, and a later run goes on.
    """
    heard_now, served = log_server_available(uses), machine.phase in SERVED
    keeps_them = uses[machine.tier].accepts_logs is not None
    if heard_now is None or keeps_them or not served or not machine.reachable or machine.run.lines == LOGS_SHIPPED:
        return []
    if heard_now and machine.run.lines != LOGS_STUCK:
        said = [] if machine.run.last_words else [Step(Action.SIGN_OFF, machine.name)]
        return [*said, _wait(platform, Action.AWAIT_LINES, machine.name)]
    return [] if machine.phase is Phase.SENDING else [Step(Action.HOLD, machine.name)]
