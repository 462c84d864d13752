"""The step `converge`: the configuration of VMs with Ansible."""

import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from thems_jobs.clients import snippets
from thems_jobs.clients.ansible import translate_error
from thems_jobs.config.custom_folder import read_custom
from thems_jobs.core.config_digest import get_checked_roles, get_roles_digest
from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.job import StepResult
from thems_jobs.core.machines.capacity import is_serving
from thems_jobs.core.machines.lifecycle import is_quarantined
from thems_jobs.core.plan import Step
from thems_jobs.core.roles import registry
from thems_jobs.core.rules import FULL_WEIGHT
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import StepFailed, ThemsError
from thems_jobs.ops import canary
from thems_jobs.ops.ansible_vars import collect_secrets, collect_variables, mark_unsafe
from thems_jobs.ops.binaries import converge_with_binaries
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.roles.registry import get_effects

log = logging.getLogger(__name__)


def converge(
    platform: Platform, clients: Clients, facts: Facts, steps: Sequence[Step],
    mark_outdated: Callable[[Step], StepResult],
) -> dict[str, StepResult]:  # fmt: skip
    """Configure VMs of one tier. The operator's snippets and roles reach the serving ones one at a time.

    `mark_outdated` changes a serving VM's stamp first. So it is configured again if the change halts and is reverted.
    """
    tier = facts.machines[steps[0].target].tier
    wanted = get_roles_digest(facts.configurations.get(tier, ""))
    usage, machines = registry.compute_tier_usages(platform, facts)[tier], facts.machines
    quarantined = [step for step in steps if is_quarantined(facts, usage, machines[step.target])]
    serving = [
        step for step in steps
        if is_serving(machine := machines[step.target]) and get_roles_digest(machine.converged) != wanted
        and step not in quarantined
    ]  # fmt: skip
    if not (quarantined or (serving and read_custom(platform).select(platform, tier).names)):
        marks = {step.key: mark_outdated(step).learned for step in serving}  # a VM that is locked stays unmarked
        results = _converge_batch(platform, clients, facts, steps)
        return {key: replace(done, learned=marks.get(key, {})) if done.error else done for key, done in results.items()}
    serving.sort(key=lambda one: usage.get(one.target).holds_vip or usage.get(one.target).goes_last)
    others = [step for step in steps if step not in quarantined + serving]
    began = clients.clock.now()
    results = _converge_batch(platform, clients, facts, others) if others else {}
    results = {key: replace(done, period=(began, clients.clock.now())) for key, done in results.items()}
    # If none works, there is nothing to lose, and the new configuration may be the repair.
    works = any(_is_working(platform, clients, facts, step) for step in serving)
    works = works or _has_working_peer(platform, clients, facts, machines[(quarantined + serving)[0].target])
    for step in quarantined + serving:
        began, error = clients.clock.now(), next((result.error for result in results.values() if result.error), None)
        marked = StepResult(error) if error else mark_outdated(step)
        if marked.error:
            done = StepResult(marked.error, is_untried=True)
        elif works:
            done = _converge_and_test(platform, clients, facts, step)
        else:
            done = _converge_batch(platform, clients, facts, [step])[step.key]
        learned = marked.learned if done.error else done.learned
        results[step.key] = replace(done, learned=learned, period=(began, clients.clock.now()))
    return results


def _is_working(platform: Platform, clients: Clients, facts: Facts, step: Step) -> bool:
    return not canary.repeat_smoke_test(platform, clients, facts, facts.machines[step.target]).error


def _has_working_peer(platform: Platform, clients: Clients, facts: Facts, machine: Machine) -> bool:
    """Return whether another VM of the tier has traffic and passes its smoke test."""
    usage = registry.compute_tier_usages(platform, facts)[machine.tier]
    for peer in facts.list_machines(machine.tier):
        if peer.name != machine.name and is_serving(peer) and all(usage.get(peer.name).weights):
            with suppress(ThemsError):
                get_effects(platform, machine.tier).smoke_test(platform, clients, facts, peer)
                return True
    return False


def _set_weight(platform: Platform, clients: Clients, facts: Facts, step: Step, weight: int) -> bool:
    """Drain or undrain a VM. Return whether that worked; a failure must not prevent the rollback."""
    try:
        get_effects(platform, facts.machines[step.target].tier).set_weight(platform, clients, facts, [step], weight)
    except ThemsError as error:
        log.warning("The weight of %s could not be set to %d: %s", step.target, weight, error)
        return False
    log.warning("%s %s.", step.target, "has its traffic back" if weight else "fails its smoke test, and is drained")
    return True


def _converge_and_test(platform: Platform, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """Configure a serving VM. If it fails its smoke test afterwards, roll its snippets back.

    A web server is drained while it fails. Draining it before the change would take a tier below its minimum.
    """
    machine = facts.machines[step.target]
    is_drained = is_quarantined(facts, registry.compute_tier_usages(platform, facts)[machine.tier], machine)

    def drain() -> None:
        nonlocal is_drained
        if machine.tier == platform.balancing.web_tier and _has_working_peer(platform, clients, facts, machine):
            is_drained |= _set_weight(platform, clients, facts, step, 0)

    try:  # after a killed run, the VM's own digest may be the faulty one
        digest, previous = snippets.fetch_applied(clients.ssh, step.target, machine.address, get_checked_roles(machine))
    except ThemsError as error:
        return StepResult(error)
    done = _converge_batch(platform, clients, facts, [step])[step.key]
    if done.error:
        return done
    problem = canary.repeat_smoke_test(platform, clients, facts, machine, drain).error
    damage = _roll_back(platform, clients, facts, step, digest, previous) if problem else ""
    if is_drained and not damage:
        _set_weight(platform, clients, facts, step, FULL_WEIGHT)
    if not problem:
        return replace(done, message="configured alone; its smoke test passed")
    state = f"{'It was drained. ' if is_drained else ''}It has its previous snippets again, and passes."
    remedy = "The tier's next VMs were not changed. Correct custom/, then run: thems-jobs provision"
    if damage:
        state, remedy = f"{damage} It stays drained." if is_drained else damage, f"{remedy} --replace {machine.name}"
    detail = f"with the new configuration, its smoke test fails: {problem.detail.rstrip('.')}. {state}"
    return StepResult(StepFailed(machine.name, detail, remedy, "converge-failed"))


def _roll_back(
    platform: Platform, clients: Clients, facts: Facts, step: Step, digest: str, previous: dict[str, str]
) -> str:
    """Give a VM its previous snippets. Return a sentence on why it still fails; "" if it works again."""
    rollback = {"thems_snippets": mark_unsafe(previous), "thems_roles_digest": digest, "thems_custom_roles": []}
    if failure := _converge_batch(platform, clients, facts, [step], rollback)[step.key].error:
        return f"The rollback failed: {failure.detail}"
    return "" if _is_working(platform, clients, facts, step) else "It fails with its previous snippets too."


def _converge_batch(
    platform: Platform, clients: Clients, facts: Facts, steps: Sequence[Step], overrides: Mapping[str, Any] = {},
) -> dict[str, StepResult]:  # fmt: skip
    """Configure VMs of one tier in a single Ansible run."""
    machines = [facts.machines[step.target] for step in steps]
    tier = machines[0].tier
    variables = {
        **collect_variables(platform, tier), **collect_secrets(platform, tier),
        **get_effects(platform, tier).observed_variables(facts),
        "thems_roles_digest": get_roles_digest(facts.configurations.get(tier, "")),
        "thems_ssh_key": clients.ssh.public_key, "thems_custom_folder": platform.custom_folder, **overrides,
    }  # fmt: skip
    template = facts.get_template(tier)
    baked_from = {get_roles_digest(machine.converged) or (template.roles if template else "") for machine in machines}
    rebake = bool(overrides or baked_from - {variables["thems_roles_digest"]})
    hosts = {machine.name: (machine.address, machine.host_key) for machine in machines}
    errors = converge_with_binaries(
        platform, tier, clients.binaries, clients.ansible.converge, hosts, variables, rebake
    )
    converged = facts.configurations.get(tier, "")
    learned = {"renewed": True, "warm": False, "converged": converged, "health": "", "certified_until": 0.0}
    is_snippet = any(f"{name}:" in error for error in errors.values() for name in read_custom(platform).snippets)
    remedy = "Correct that line in custom/, then run this again." if is_snippet else clients.ansible.log_hint
    return {
        step.key: StepResult(translate_error(step.target, error, remedy, "converge-failed"))
        if (error := errors.get(step.target, ""))
        else StepResult(learned=learned)
        for step in steps
    }
