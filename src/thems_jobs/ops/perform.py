"""Execution of plan steps. A VM's identity is verified again before any irreversible change."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any
from urllib.parse import quote

from thems_jobs.clients.proxmox import VmConfig
from thems_jobs.core.config_digest import get_applied_digest, mark_roles_outdated
from thems_jobs.core.facts import IDLE, INCOMPLETE_LOCKS, SWITCHED_OFF, Facts, Machine, Phase, Stamp
from thems_jobs.core.job import StepResult
from thems_jobs.core.machines.drift import build_repaired_options
from thems_jobs.core.machines.identity import (
    choose_vmids,
    find_tier,
    merge_tags,
    ownership_problem,
    read_stamp,
    write_stamp,
)
from thems_jobs.core.machines.lifecycle import cannot_start
from thems_jobs.core.plan import Action, Step, read_clone_note
from thems_jobs.core.record import Intent, Record
from thems_jobs.core.roles import registry
from thems_jobs.core.rules import FULL_WEIGHT
from thems_jobs.core.schema.platform import Platform, build_address_options, build_hardware_options
from thems_jobs.errors import (
    IdentityMismatch,
    LeaseLost,
    StepFailed,
    ThemsError,
    Transient,
    Unreachable,
    VmLocked,
    VmNotFound,
)
from thems_jobs.ops import failover, packages
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.converge import converge
from thems_jobs.ops.effects import Effect, Effects
from thems_jobs.ops.migrations import clone_any_copy, follow_migrated_vms
from thems_jobs.ops.roles.registry import get_effects
from thems_jobs.ops.roles.vrrp import check_failover

TEMPORARY_STOP_S = 1.0  # until a temporary VM is powered off: it has nothing to save
HELD_FOR_LOGS = "{} has unshipped logs: it keeps running without traffic until a later run finds them shipped."


def perform(platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts) -> dict[str, StepResult]:
    """Perform a batch of steps with the same action. Return the results, including errors, by step key."""
    return follow_migrated_vms(clients, steps, facts, _perform_batch(platform, clients, steps, facts))


def _perform_batch(platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts) -> dict[str, StepResult]:
    action = steps[0].action
    try:
        if action in _RECORDED:
            return {step.key: StepResult(record=_RECORDED[action](platform, clients, facts, step)) for step in steps}
        if action in _BATCHED:
            return _BATCHED[action](platform, clients, facts, steps)
        if action in _WITH_MESSAGE:
            return {step.key: _WITH_MESSAGE[action](platform, clients, facts, step) for step in steps}
        return {
            step.key: StepResult(learned=_SINGLE.get(action, _perform_role_step)(platform, clients, facts, step))
            for step in steps
        }
    except ThemsError as error:
        return {step.key: _failed(step, error) for step in steps}


def _failed(step: Step, error: ThemsError) -> StepResult:
    """Return a step's failure. The plan waits for a lock on the step's own VM, and the runner for any other."""
    is_own = error.subject == step.target
    return StepResult(error, {"locked": error.lock} if isinstance(error, VmLocked) and is_own else {})


def guard_by_lease(facts: Facts, change: Callable[[Record], Record]) -> Callable[[Record], Record]:
    """Wrap a record change so that it raises LeaseLost if this run no longer holds the lease."""
    lease = facts.known_record.lease

    def checked(record: Record) -> Record:
        if lease is None or record.lease is None or record.lease.token != lease.token:
            detail = f"it is held by {record.lease.holder} now." if record.lease else "it has been released."
            raise LeaseLost("lease", detail, "Wait for any other run to end, then run this command again.")
        return change(record)

    return checked


# The record


def _reserve(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Record:
    """Reserve a VMID in the record for each VM before any is created.

    If another client takes a VMID first, Proxmox refuses the clone and a new one is reserved.
    """
    names = [name.strip() for name in step.note.split(",")]

    def change(record: Record) -> Record:
        intents = dict(record.intents)
        used = set(facts.taken_vmids) | {intent.vmid for intent in intents.values()}
        for name in names:
            tier = platform.tiers[find_tier(platform, name) or ""]
            attempt = intents[name].attempt + 1 if name in intents else 1
            free = choose_vmids(tier, used, 1)
            if not free:
                raise StepFailed(
                    name, f"there is no free VMID in {tier.vmids}.", "Widen the tier's vmids.", "vmid-range-exhausted"
                )
            intents[name] = Intent(free[0], attempt, facts.at)
            used.add(free[0])
        return replace(record, intents=intents)

    return clients.proxmox.change_record(guard_by_lease(facts, change))


def _clear_reservations(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Record:
    """Remove all VMID reservations from the record."""
    del platform, step
    return clients.proxmox.change_record(guard_by_lease(facts, lambda record: replace(record, intents={})))


# Proxmox


def _clone(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    machine = facts.machines[step.target]
    build = facts.templates[machine.tier][0].build
    stamp = Stamp(
        platform.name, machine.name, machine.vmid, machine.tier, Phase.BUILDING, image=build, since=facts.at,
        **read_clone_note(step.note),
    )  # fmt: skip
    clone = partial(
        clients.proxmox.clone, vmid=machine.vmid, name=machine.name, pool=platform.proxmox.pool,
        description=write_stamp(stamp), target_node=step.node,
    )  # fmt: skip
    try:
        task = clone_any_copy(clients, facts, machine.tier, step.node, lambda one: clone(one, full=not one.can_link))
    except StepFailed as error:
        if error.reference != "vmid-taken":
            raise
        return {"clone": str(error), "clone_attempt": machine.run.clone_attempt}  # the next plan reserves another id
    return {"clone": "cloning", "task": task, "task_at": clients.clock.now(), "node": step.node}


def _configure(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Set a new clone's CPU, memory, network, SSH access and tags.

    Passing the digest of the verified configuration ensures that no other VM is modified.
    """
    machine = facts.machines[step.target]
    tier, stamp = platform.tiers[machine.tier], machine.stamp
    options: dict[str, str | int] = {
        **build_hardware_options(tier),
        "agent": "enabled=1",
        "onboot": 1,
        **build_address_options(tier.network, machine.address),
        "ciuser": platform.ssh.user,
        "ciupgrade": 0,  # packages come from the template, not from the first boot
        "sshkeys": quote(clients.ssh.public_key, safe=""),
    }

    def write(digest: str, present: Sequence[str]) -> None:
        tags = ";".join(merge_tags(platform, stamp, present)) if stamp else "thems"
        clients.proxmox.configure(machine.node, machine.vmid, digest, {**options, "tags": tags})

    try:
        write(machine.digest, machine.tags)
    except Transient:  # stale digest or lost response: verify the VM and retry once
        config = _verify_unlocked(platform, clients, machine)
        write(config.digest, config.tags)
    return {"configured": True, "digest": "", "nic": options["net0"]}


def _set_options(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Turn on the options of a serving VM that an administrator has turned off."""
    machine = facts.machines[step.target]
    config = _verify_unlocked(platform, clients, machine)
    stamp = read_stamp(config.description)
    if stamp and (options := build_repaired_options(platform, stamp, config.options, config.tags)):
        clients.proxmox.configure(machine.node, machine.vmid, config.digest, options)
    return {"switched_off": (), "digest": ""}


def _start(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    del platform
    machine = facts.machines[step.target]
    task = clients.proxmox.start(machine.node, machine.vmid)
    return {"power": "starting", "task": task, "task_at": clients.clock.now(), "running": True, "hung": False}


def _flush_logs(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Make a VM write its final log entries. An earlier run may have just stopped it."""
    machine = facts.machines[step.target]
    try:
        markers = [get_effects(platform, tier).flush_logs(platform, clients, facts, machine) for tier in platform.tiers]
    except Unreachable:
        return {"ssh_open": False}
    return {"log_markers": tuple(word for words in markers for word in words), "signed_off_at": clients.clock.now()}


def _hold_for_logs(platform: Platform, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """Keep a VM with unshipped logs running. Mask keepalived so that it cannot take a VIP from a serving VM."""
    machine = facts.machines[step.target]
    with suppress(Unreachable):  # an unreachable VM holds no VIP
        clients.ssh.run(machine.address, ["sudo", "systemctl", "mask", "--now", "keepalived.service"])
    learned = enter_phase(platform, clients, facts, machine, Phase.SENDING)
    return StepResult(learned=learned, message=HELD_FOR_LOGS.format(machine.name))


def _stop(platform: Platform, clients: Clients, facts: Facts, step: Step) -> StepResult:
    machine = facts.machines[step.target]
    saved = get_effects(platform, machine.tier).save_data(platform, clients, facts, machine)
    _verify_unlocked(platform, clients, machine)
    lost = [get_effects(platform, tier).describe_loss(platform, clients, facts, machine) for tier in platform.tiers]
    grace_s = TEMPORARY_STOP_S if machine.temporary else platform.timeouts.stop_s / 2
    task = clients.proxmox.shutdown(machine.node, machine.vmid, grace_s)
    learned = {"power": "stopping", "task": task, "task_at": clients.clock.now()}
    return StepResult(learned=learned, message=" ".join(filter(None, (saved, *lost))))


def _reset(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Power a hung VM off, unless it responds again. It may still shut down cleanly before Proxmox forces it."""
    machine = facts.machines[step.target]
    _verify_unlocked(platform, clients, machine)
    if clients.ssh.is_reachable(machine.address):
        return {"hung": False}
    task = clients.proxmox.shutdown(machine.node, machine.vmid, platform.timeouts.stop_s / 2)
    return {"power": "stopping", "task": task, "task_at": clients.clock.now(), "hung": False, "reset": True}


def _destroy(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Destroy a VM that is out of service. A serving VM has Proxmox's protection flag, which is never cleared here."""
    machine = facts.machines[step.target]
    dying = {"power": "destroying", "locked": "destroyed", "task_at": clients.clock.now()}
    dying["rebuilding"] = cannot_start(machine)
    try:
        config = _verify_unlocked(platform, clients, machine)
    except VmNotFound:  # the response to an earlier attempt was lost
        return dying
    stamp = read_stamp(config.description)
    if stamp is None or stamp.phase is Phase.SERVING or config.protection:
        raise IdentityMismatch(
            machine.name, "it is serving again, so it was not destroyed.", "Find out who changed that."
        )
    return {**dying, "task": clients.proxmox.destroy(machine.node, machine.vmid)}


# A woken VM returns to the building phase and is finished like a new one.
_PHASES = {Action.RETAIN: Phase.KEPT, Action.PARK: Phase.READY, Action.WAKE: Phase.BUILDING}


def _mark(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    marked = enter_phase(platform, clients, facts, facts.machines[step.target], _PHASES[step.action])
    return {**marked, "data": ""}


def _accept_host_key(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Store the host key in the step's note in the VM's stamp, if the SSH server at the VM's IP address has it.

    The VM also counts as outdated, so that `provision` undoes whatever else cloud-init has changed.
    """
    machine = facts.machines[step.target]
    machine = replace(machine, host_key=step.note, converged=mark_roles_outdated(get_applied_digest(machine)))
    clients.ssh.trust_host_keys({machine.address: step.note})
    if machine.phase is None or clients.ssh.has_other_host_key(machine.address):
        detail = f"the SSH server at {machine.address} does not have the host key that the VM's guest agent reports."
        raise IdentityMismatch(machine.name, detail, "Nothing was accepted. Check whether another host has this IP.")
    stamped = enter_phase(platform, clients, facts, machine, machine.phase)
    return {**stamped, "host_key": step.note, "host_key_changed": False, "converged": machine.converged}


def _destroy_idle(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Destroy a temporary VM once it is off, or an idle VM unless it has been woken or started in the meantime."""
    machine = facts.machines[step.target]
    config = clients.proxmox.fetch_config(machine.node, machine.vmid)
    stamp = read_stamp(config.description) if config else None
    is_running = stamp is not None and clients.proxmox.is_running(machine.node, machine.vmid)
    if stamp and stamp.temporary:
        if is_running:  # its run has just started it, and Proxmox's list of VMs lags
            return {"running": True}
    elif stamp and (stamp.phase not in IDLE or is_running):
        raise IdentityMismatch(machine.name, "it is in use again, so it was not removed.", "Find out who started it.")
    return _destroy(platform, clients, facts, step)


def _verify_identity(platform: Platform, clients: Clients, machine: Machine) -> VmConfig:
    """Return a VM's current configuration. Raise IdentityMismatch if its VMID now belongs to a different VM."""
    config = clients.proxmox.fetch_config(machine.node, machine.vmid)
    if config is None:
        raise VmNotFound(machine.name, f"VM {machine.vmid} does not exist.")
    reason = ownership_problem(
        platform, machine.vmid, config.name, platform.proxmox.pool, read_stamp(config.description)
    )
    if reason or config.name != machine.name:
        raise IdentityMismatch(
            machine.name,
            f"VM {machine.vmid} is not the expected VM: {reason or f'its name is {config.name}'}.",
            "It was not modified.",
        )
    return config


def _verify_unlocked(platform: Platform, clients: Clients, machine: Machine) -> VmConfig:
    """Verify a VM's identity and return its configuration. Raise VmLocked if Proxmox has locked it."""
    config = _verify_identity(platform, clients, machine)
    check_unlocked(machine, config)
    return config


def check_unlocked(machine: Machine, config: VmConfig) -> None:
    """Raise VmLocked if Proxmox has locked a complete VM, for example for a backup."""
    if config.lock and config.lock not in INCOMPLETE_LOCKS:
        raise VmLocked(machine.name, config.lock)


def enter_phase(
    platform: Platform, clients: Clients, facts: Facts, machine: Machine, phase: Phase, **more: Any
) -> Mapping[str, Any]:
    """Store a VM's new phase in its stamp and tags. Protect a serving VM, and disable `onboot` on a powered-off one.

    `more` are further fields of the stamp. Nothing is written if all is unchanged, so a VM that Proxmox is backing up
    can still be undrained.
    """
    config = _verify_identity(platform, clients, machine)
    old = read_stamp(config.description)
    assert old is not None  # noqa: S101 - `_verify_identity` requires a stamp
    stamp = replace(
        old, phase=phase, host_key=machine.host_key or old.host_key, converged=machine.converged or old.converged,
        image=machine.build if phase is Phase.SERVING else old.image,
        since=old.since if old.phase is phase else facts.at,
        data=machine.run.data if phase is Phase.READY else "" if phase is Phase.SERVING else old.data, **more,
    )  # fmt: skip
    protected, tags = phase is Phase.SERVING, merge_tags(platform, stamp, config.tags)
    if (stamp, set(tags), protected) != (old, set(config.tags), config.protection):
        options: dict[str, str | int] = {
            "description": write_stamp(stamp, config.description),
            "tags": ";".join(tags), "protection": int(protected),
        }  # fmt: skip
        if phase in SWITCHED_OFF or old.phase in SWITCHED_OFF:
            options["onboot"] = int(phase not in SWITCHED_OFF)
        if machine.run.renewed:  # only now is cloud-init known to be disabled: this changes the instance ID
            options["sshkeys"] = quote(clients.ssh.public_key, safe="")
        check_unlocked(machine, config)
        clients.proxmox.configure(machine.node, machine.vmid, config.digest, options)
    return {"stamp": stamp, "digest": "", "renewed": False}


# Batches


def _each(facts: Facts, steps: Sequence[Step], effect: Callable[[Machine], Mapping[str, Any]]) -> dict[str, StepResult]:
    """Apply `effect` to each step's VM and return the results by step key. A failure does not stop the others."""
    results = {}
    for step in steps:
        try:
            results[step.key] = StepResult(learned=effect(facts.machines[step.target]))
        except ThemsError as error:
            results[step.key] = _failed(step, error)
    return results


def _converge(platform: Platform, clients: Clients, facts: Facts, steps: Sequence[Step]) -> dict[str, StepResult]:
    def mark_outdated(machine: Machine) -> Mapping[str, Any]:
        outdated = replace(machine, converged=mark_roles_outdated(get_applied_digest(machine)))
        return enter_phase(platform, clients, facts, outdated, Phase.SERVING)

    return converge(platform, clients, facts, steps, lambda step: _each(facts, [step], mark_outdated)[step.key])


def _check(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Check a VM directly before it gets traffic."""
    machine = facts.machines[step.target]
    health = platform.tiers[machine.tier].health
    clients.pages.check(machine.name, machine.address, health.port, health.path, health.status)
    get_effects(platform, machine.tier).check(platform, clients, facts, machine)
    check_failover(platform, clients, machine)
    return {"warm": True, "health": "ok"}


def _perform_role_step(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Perform a role-specific step."""
    return get_effects(platform, facts.machines[step.target].tier).steps[step.action](platform, clients, facts, step)


# Backend weights


def _effects(platform: Platform, steps: Sequence[Step]) -> Effects:
    """Return the effects of the batch's role. The steps' VMs may no longer exist."""
    return get_effects(platform, find_tier(platform, steps[0].target) or "")


def _add_backend(platform: Platform, clients: Clients, facts: Facts, steps: Sequence[Step]) -> dict[str, StepResult]:
    use = registry.compute_tier_usages(platform, facts)[find_tier(platform, steps[0].target) or ""]
    _effects(platform, steps).set_weight(platform, clients, facts, steps, use.first_weight or FULL_WEIGHT)
    return {step.key: StepResult() for step in steps}


def _raise_weight(platform: Platform, clients: Clients, facts: Facts, steps: Sequence[Step]) -> dict[str, StepResult]:
    """Give canaries the full weight before they count as serving. With less traffic they would appear faster."""
    _effects(platform, steps).set_weight(platform, clients, facts, steps, FULL_WEIGHT)
    return {step.key: StepResult() for step in steps}


def _serve(platform: Platform, clients: Clients, facts: Facts, steps: Sequence[Step]) -> dict[str, StepResult]:
    """Give VMs the full weight, then mark them as serving."""
    effects, machines = _effects(platform, steps), [facts.machines[step.target] for step in steps]
    effects.set_weight(platform, clients, facts, steps, FULL_WEIGHT)
    effects.prepare(platform, clients, facts, machines)
    return _each(facts, steps, lambda machine: enter_phase(platform, clients, facts, machine, Phase.SERVING))


def _drain(platform: Platform, clients: Clients, facts: Facts, steps: Sequence[Step]) -> dict[str, StepResult]:
    """Drain VMs, except those that Proxmox has locked: they keep their traffic until they can be removed."""

    def verify(machine: Machine) -> Mapping[str, Any]:
        _verify_unlocked(platform, clients, machine)
        return {}

    seen = _each(facts, steps, verify)
    free = [step for step in steps if not seen[step.key].error]
    return {**seen, **(_start_draining(platform, clients, facts, free) if free else {})}


def _start_draining(platform: Platform, clients: Clients, facts: Facts, steps: Sequence[Step]) -> dict[str, StepResult]:
    """Set the VMs' weight to 0, then mark them as draining.

    If draining uses a switch that an administrator can also set, mark them first to show that thems-jobs set it.
    """
    effects = _effects(platform, steps)

    def enter() -> dict[str, StepResult]:
        return _each(facts, steps, lambda machine: enter_phase(platform, clients, facts, machine, Phase.DRAINING))

    entered = enter() if effects.drained_by_switch(platform) else {}
    if any(done.error for done in entered.values()):
        return entered
    try:
        message = effects.set_weight(platform, clients, facts, steps, 0)
        for step in steps:
            failover.switch_over(platform, clients, facts, facts.machines[step.target])
    except ThemsError as error:
        return {step.key: StepResult(error, entered[step.key].learned if entered else {}) for step in steps}
    return {key: replace(done, message=message) for key, done in (entered or enter()).items()}


def _remove_backend(platform: Platform, clients: Clients, facts: Facts, steps: Sequence[Step]) -> dict[str, StepResult]:
    _effects(platform, steps).set_weight(platform, clients, facts, steps, None)
    return {step.key: StepResult() for step in steps}


_RECORDED: Mapping[Action, Callable[[Platform, Clients, Facts, Step], Record]] = {
    Action.RESERVE_VMID: _reserve,
    Action.CLEAR_RESERVATIONS: _clear_reservations,
}
# Steps that can return a message.
_WITH_MESSAGE: Mapping[Action, Callable[[Platform, Clients, Facts, Step], StepResult]] = {
    Action.HOLD_FOR_LOGS: _hold_for_logs,
    Action.STOP: _stop,
    Action.SWITCH_OFF: _stop,
    Action.DOWNLOAD_PACKAGES: packages.download_packages,
    Action.UPGRADE: packages.upgrade,
    Action.REVERT_PACKAGES: packages.revert,
}
_SINGLE: Mapping[Action, Effect] = {
    Action.CLONE: _clone,
    Action.SET_HARDWARE: _configure,
    Action.SET_OPTIONS: _set_options,
    Action.RESET: _reset,
    Action.START: _start,
    Action.ACCEPT_HOST_KEY: _accept_host_key,
    Action.CHECK: _check,
    Action.FLUSH_LOGS: _flush_logs,
    Action.DESTROY: _destroy,
    **dict.fromkeys(_PHASES, _mark),
    Action.DESTROY_IDLE: _destroy_idle,
}
_BATCHED: Mapping[Action, Callable[[Platform, Clients, Facts, Sequence[Step]], dict[str, StepResult]]] = {
    Action.CONVERGE: _converge,
    Action.ADD_BACKEND: _add_backend,
    Action.RAISE_WEIGHT: _raise_weight,
    Action.SERVE: _serve,
    Action.UNDRAIN: _serve,
    Action.DRAIN: _drain,
    Action.REMOVE_BACKEND: _remove_backend,
}
