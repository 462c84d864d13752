"""Prediction of the facts after a step has succeeded: the counterpart of every planner.

Planning again from the predicted facts must give the rest of the plan. The simulation and property tests rely on this.
"""

from collections.abc import Mapping
from dataclasses import replace

from thems_jobs.core.facts import (
    LOGS_SHIPPED,
    PASSED,
    Facts,
    Machine,
    Phase,
    Promotion,
    RunMemory,
    Stamp,
    parse_build_time,
)
from thems_jobs.core.machines.identity import choose_vmids, find_tier, get_address
from thems_jobs.core.machines.idle import exclude_idle_vms
from thems_jobs.core.machines.lifecycle import DRAIN_QUIET_S, cannot_start
from thems_jobs.core.plan import Action, Plan, Step, find_ready_steps, read_clone_note
from thems_jobs.core.planners.external_buckets import predict_bucket
from thems_jobs.core.record import Intent
from thems_jobs.core.roles.registry import RULES
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop import deploy

NOT_ASKED = "not checked since it became reachable again"
# The steps whose only effect on their VM is to set these fields.
_LEARNED: Mapping[Action, Mapping[str, object]] = {
    Action.SET_HARDWARE: {"configured": True},
    Action.START: {"running": True, "power": "", "ssh_open": False, "joining": False, "hung": False},
    Action.SET_OPTIONS: {"switched_off": ()},
    Action.RESET: {"power": "stopping", "hung": False, "reset": True},
    Action.STOP: {"power": "stopping"},
    Action.SWITCH_OFF: {"power": "stopping"},
    Action.AWAIT_STOP: {"running": False, "power": ""},
    Action.JOIN: {"joining": True},
    Action.AWAIT_SYNC: {"joining": False},
    Action.LEAVE: {"joining": False},
    Action.FORBID_BOOTSTRAP: {"barred": True},
    Action.ACTIVATE_RELEASE: {"warm": False},
    Action.CHECK: {"warm": True, "health": "ok"},
    Action.SMOKE_TEST: {"smoke_tested": True},
    Action.LOAD_STAGING: {"prepared": True},
    Action.DEPLOY_STAGING: {"smoke_tested": True},
    Action.FAIL_BACK: {"failed_back": True},
    Action.DOWNLOAD_PACKAGES: {"prepared": True},
    Action.REVERT_PACKAGES: {"packages": "", "reverted": True, "warm": False},
    Action.AWAIT_SOAK: {"soak": PASSED},
    Action.AWAIT_LOGS: {"lines": LOGS_SHIPPED},
}


def predict_step(platform: Platform, facts: Facts, plan: Plan, step: Step) -> Facts:
    """Return the facts as they will be after this step of the plan succeeds."""
    if step.action is Action.RESERVE_VMID:
        return _reserve(platform, facts, step)
    if step.action is Action.CLEAR_RESERVATIONS:
        wanted = {s.target for s in plan.steps if s.action is Action.CLONE}
        kept = {name: intent for name, intent in facts.known_record.intents.items() if name in wanted}
        there = {k: v for k, v in facts.machines.items() if k in wanted or v.begun}
        return replace(facts, record=replace(facts.known_record, intents=kept), machines=there)
    if step.action in (Action.TEST_RELEASE, Action.PUBLISH, Action.RETURN_RELEASE, Action.WATCH_ERRORS):
        return deploy.predict_release_state(facts, step)
    if step.action is Action.CONFIGURE_BUCKET:
        return predict_bucket(facts, step)
    if step.action in (Action.PROMOTE, Action.REJECT):
        return _predict_promotion(facts, step)
    if step.action is Action.REVERT_TEMPLATE:
        return _predict_template_revert(platform, facts, step)
    before, tier = facts.machines.get(step.target), find_tier(platform, step.target) or ""
    if before and before.idle and step.action is Action.AWAIT_DESTROY:
        return exclude_idle_vms(platform, facts, {before.name})
    if before:
        facts = _predict_machine_facts(facts, before, step)
    if step.action is Action.HOLD_FOR_LOGS:  # the roles treat it as removed
        step = replace(step, action=Action.AWAIT_DESTROY)
    return RULES[platform.tiers[tier].role].predict(platform, facts, step, before)


def predict_plan(platform: Platform, facts: Facts, plan: Plan) -> Facts:
    """Return the facts as they will be after all steps of the plan succeed."""
    remaining = plan
    while remaining.steps:
        ready = find_ready_steps(remaining, frozenset())
        for step in ready:
            facts = predict_step(platform, facts, plan, step)
        remaining = replace(remaining, steps=tuple(step for step in remaining.steps if step not in ready))
    return facts


def _predict_machine_facts(facts: Facts, machine: Machine, step: Step) -> Facts:
    """Return the facts with the VM as it will be after the step."""
    rest = {name: other for name, other in facts.machines.items() if name != machine.name}
    if step.action is Action.AWAIT_DESTROY:
        return replace(facts, machines=rest)
    facts = replace(facts, machines={**facts.machines, machine.name: _machine_after(facts, machine, step)})
    if step.action is Action.DRAIN:
        return replace(facts, quiet_since={k: since for k, since in facts.quiet_since.items() if k != machine.name})
    if step.action is Action.AWAIT_DRAIN:
        return replace(facts, quiet_since={**facts.quiet_since, machine.name: facts.at - DRAIN_QUIET_S})
    return facts


def _machine_after(facts: Facts, machine: Machine, step: Step) -> Machine:
    if step.action in _LEARNED:
        return machine.updated(**_LEARNED[step.action])
    match step.action:
        case Action.CLONE:
            marked = replace(_stamp(machine, facts), **own) if (own := read_clone_note(step.note)) else machine.stamp
            return replace(machine, clone="cloning", node=step.node, stamp=marked)
        case Action.AWAIT_CLONE:
            stamp = machine.stamp or _stamp(machine, facts)
            return replace(machine, exists=True, configured=False, locked="", clone="", stamp=stamp)
        case Action.AWAIT_UNLOCK:
            return machine.updated(locked="" if machine.is_locked_by_proxmox else machine.locked, clone_after=0.0)
        case Action.AWAIT_BOOT:
            # State observed before the VM went down is no longer valid.
            served = machine.phase in (Phase.SERVING, Phase.DRAINING)
            health = NOT_ASKED if served else machine.health
            booted = replace(machine, running=True, power="", host_key="known", ssh_open=True)
            return booted.updated(warm=False, renewed=False, health=health)
        case Action.ACCEPT_HOST_KEY:
            return replace(machine, host_key=step.note, host_key_changed=False)
        case Action.CONVERGE:
            converged = facts.configurations.get(machine.tier, "as declared")
            return machine.updated(renewed=True, warm=False, converged=converged, certified_until=0.0)
        case Action.UPGRADE:
            return machine.updated(packages=_newest(facts, machine), warm=False)
        case Action.FLUSH_LOGS:
            return machine.updated(log_markers=("bye",), signed_off_at=facts.at)
        case Action.DESTROY | Action.DESTROY_IDLE:
            return machine.updated(locked="destroyed", rebuilding=cannot_start(machine))
    return _predict_stamp(facts, machine, step.action)


def _predict_stamp(facts: Facts, machine: Machine, action: Action) -> Machine:
    """Return the VM after an action that rewrites its stamp. Any other action leaves it unchanged."""
    match action:
        case Action.AWAIT_FAILOVER:
            return replace(machine, stamp=replace(machine.stamp, since=0.0) if machine.stamp else None)
        case Action.SERVE | Action.UNDRAIN:
            stamp = machine.stamp or _stamp(machine, facts)
            image = machine.build or stamp.image
            since = stamp.since if stamp.phase is Phase.SERVING else facts.at
            stamp = replace(stamp, phase=Phase.SERVING, since=since, converged=machine.converged, image=image, data="")
            return machine.updated(stamp=stamp, renewed=False)
        case Action.DRAIN:
            stamp = machine.stamp or _stamp(machine, facts)
            since = stamp.since if stamp.phase is Phase.DRAINING else facts.at
            return replace(machine, stamp=replace(stamp, phase=Phase.DRAINING, since=since))
        case Action.HOLD_FOR_LOGS:
            held = replace(machine.stamp or _stamp(machine, facts), phase=Phase.SENDING, since=facts.at)
            return replace(machine, stamp=held)
        case Action.RETAIN | Action.PARK:
            phase = Phase.KEPT if action is Action.RETAIN else Phase.READY
            stamp = replace(machine.stamp or _stamp(machine, facts), phase=phase, since=facts.at, data=machine.run.data)
            return machine.updated(stamp=stamp, renewed=False, data="")
        case Action.WAKE:
            stamp = replace(machine.stamp or _stamp(machine, facts), phase=Phase.BUILDING)
            return machine.updated(stamp=stamp, data="")
    return machine


def _stamp(machine: Machine, facts: Facts) -> Stamp:
    image = _newest(facts, machine)
    return Stamp("", machine.name, machine.vmid, machine.tier, Phase.BUILDING, image=image, since=facts.at)


def _newest(facts: Facts, machine: Machine) -> str:
    template = facts.get_template(machine.tier)
    return template.build if template else ""


def _predict_promotion(facts: Facts, step: Step) -> Facts:
    """Return the facts after a template is promoted or rejected."""
    promotion = Promotion.DONE if step.action is Action.PROMOTE else Promotion.REJECTED
    templates = {
        tier: tuple(
            replace(t, promotion=promotion) if t.name == step.target and t.promotion is Promotion.PENDING else t
            for t in known
        )
        for tier, known in facts.templates.items()
    }
    failed = {t.build for known in facts.templates.values() for t in known if t.name == step.target}
    untried = facts.unpromoted_builds | failed if promotion is Promotion.REJECTED else facts.unpromoted_builds
    return replace(facts, templates=templates, unpromoted_builds=untried)


def _predict_template_revert(platform: Platform, facts: Facts, step: Step) -> Facts:
    """Return the facts after all builds of a template since the time in the step's note are marked as rolled back.

    New VMs are then cloned from the newest earlier build. It still exists, because the other VMs depend on it.
    """
    since, templates = int(step.note), dict(facts.templates)
    own = [m for m in facts.machines.values() if platform.tiers[m.tier].template.name == step.target]
    gone = {m.build for m in own if parse_build_time(m.build) >= since}
    gone |= {t.build for known in templates.values() for t in known if t.name == step.target and t.built_at >= since}
    older = [m for m in own if m.exists and m.build not in gone]
    for tier in [tier for tier, known in templates.items() if known[0].build in gone]:
        at = max((parse_build_time(m.build) for m in older), default=0) or templates[tier][0].built_at - 1
        copies = {template.node for template in templates[tier]} if older else set()  # each build gets the same
        nodes = sorted({machine.node for machine in older} | copies)
        templates[tier] = tuple(replace(templates[tier][0], node=node, built_at=at) for node in nodes)
    templates = {tier: known for tier, known in templates.items() if known}
    return replace(
        facts,
        templates=templates,
        unpromoted_builds=facts.unpromoted_builds | gone,
        rolled_back_builds=facts.rolled_back_builds | gone,
    )


def _reserve(platform: Platform, facts: Facts, step: Step) -> Facts:
    """Return the facts with a VMID reserved for every VM in the step's note."""
    intents, machines, taken = dict(facts.known_record.intents), dict(facts.machines), set(facts.taken_vmids)
    for name in step.note.split(", "):
        known, tier = machines.get(name), find_tier(platform, name) or ""
        vmid = choose_vmids(platform.tiers[tier], taken, 1)[0]
        taken.add(vmid)
        attempt = known.run.clone_attempt + 1 if known and known.clone else 1
        intents[name] = Intent(vmid, attempt, facts.at)
        machines[name] = Machine(name, tier, vmid, get_address(platform, name), run=RunMemory(clone_attempt=attempt))
    return replace(
        facts, record=replace(facts.known_record, intents=intents), machines=machines, taken_vmids=frozenset(taken)
    )
