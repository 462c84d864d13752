"""The step `converge`: the configuration of VMs with Ansible."""

import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from typing import Any

from thems_jobs.clients import snippets
from thems_jobs.clients.ansible import translate_error
from thems_jobs.config.custom_folder import read_custom
from thems_jobs.core.config_digest import get_roles_digest
from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.job import StepResult
from thems_jobs.core.machines.capacity import is_serving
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

    `mark_outdated` changes the stamp of such a VM first. So it is configured again if the change halts and is reverted.
    """
    tier = facts.machines[steps[0].target].tier
    wanted = get_roles_digest(facts.configurations.get(tier, ""))
    careful = [
        step for step in steps
        if is_serving(machine := facts.machines[step.target]) and get_roles_digest(machine.converged) != wanted
    ]  # fmt: skip
    if not (careful and read_custom(platform).select(platform, tier).names):
        return _converge_batch(platform, clients, facts, steps)
    usage, others = registry.compute_tier_usages(platform, facts)[tier], [s for s in steps if s not in careful]
    began = clients.clock.now()
    results = _converge_batch(platform, clients, facts, others) if others else {}
    results = {key: replace(done, period=(began, clients.clock.now())) for key, done in results.items()}
    # If none works, there is nothing to lose, and the new configuration may be the repair.
    works = any(_is_working(platform, clients, facts, step) for step in careful)
    for step in sorted(careful, key=lambda one: usage.get(one.target).holds_vip or usage.get(one.target).goes_last):
        began, error = clients.clock.now(), next((result.error for result in results.values() if result.error), None)
        if error := error or mark_outdated(step).error:
            done = StepResult(error, is_untried=True)
        elif works:
            done = _converge_and_test(platform, clients, facts, step)
        else:
            done = _converge_batch(platform, clients, facts, [step])[step.key]
        results[step.key] = replace(done, period=(began, clients.clock.now()))
    return results


def _is_working(platform: Platform, clients: Clients, facts: Facts, step: Step) -> bool:
    return not canary.repeat_smoke_test(platform, clients, facts, facts.machines[step.target]).error


@contextmanager
def _drain_faulty(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Iterator[None]:
    """Drain a web server that has failed its smoke test for the block, if a peer passes.

    Draining it before the change would take a tier below its minimum. If the undrain fails, the next plan has it.
    """
    machine = facts.machines[step.target]
    effects = get_effects(platform, machine.tier)

    def passes(one: Machine) -> bool:
        try:
            effects.smoke_test(platform, clients, facts, one)
        except ThemsError:
            return False
        return True

    def set_weight(weight: int, result: str) -> None:
        try:
            effects.set_weight(platform, clients, facts, [step], weight)
            log.warning("%s %s.", machine.name, result)
        except ThemsError as error:
            log.warning("The weight of %s could not be set to %d: %s", machine.name, weight, error)

    peers = [one for one in facts.list_machines(machine.tier) if is_serving(one) and one.name != machine.name]
    is_faulty = machine.tier == platform.balancing.web_tier and any(map(passes, peers))
    if is_faulty:
        set_weight(0, "fails its smoke test, and is drained")
    yield
    if is_faulty:
        set_weight(FULL_WEIGHT, "has its traffic back")


def _converge_and_test(platform: Platform, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """Configure a serving VM. If it fails its smoke test afterwards, roll its snippets back."""
    machine = facts.machines[step.target]
    try:
        digest, previous = snippets.fetch_applied(clients.ssh, machine.name, machine.address)
    except ThemsError as error:
        return StepResult(error)
    done = _converge_batch(platform, clients, facts, [step])[step.key]
    if done.error:
        return done
    rollback = {"thems_snippets": mark_unsafe(previous), "thems_roles_digest": digest, "thems_custom_roles": []}
    with ExitStack() as drained:
        drain = partial(drained.enter_context, _drain_faulty(platform, clients, facts, step))
        if not (problem := canary.repeat_smoke_test(platform, clients, facts, machine, drain).error):
            return replace(done, message="configured alone; its smoke test passed")
        failure = _converge_batch(platform, clients, facts, [step], rollback)[step.key].error
    remedy = "The tier's next VMs were not changed. Correct custom/, then run: thems-jobs provision"
    if failure or not _is_working(platform, clients, facts, step):
        state = f"The rollback failed: {failure.detail}" if failure else "It fails with its previous snippets too."
        remedy += f" --replace {machine.name}"
    else:
        state = "It has its previous snippets again, and passes."
    detail = f"with the new configuration, its smoke test fails: {problem.detail.rstrip('.')}. {state}"
    return StepResult(StepFailed(machine.name, detail, remedy, "converge-failed"))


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
