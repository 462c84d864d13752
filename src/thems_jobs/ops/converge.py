"""The step `converge`: the configuration of VMs with Ansible."""

from collections.abc import Callable, Sequence

from thems_jobs.clients.ansible import translate_error
from thems_jobs.config.custom_folder import read_custom
from thems_jobs.core.config_digest import get_roles_digest
from thems_jobs.core.facts import Facts
from thems_jobs.core.job import StepResult
from thems_jobs.core.machines.capacity import is_serving
from thems_jobs.core.plan import Step
from thems_jobs.core.roles import registry
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import StepFailed
from thems_jobs.ops import canary
from thems_jobs.ops.ansible_vars import collect_secrets, collect_variables
from thems_jobs.ops.binaries import converge_with_binaries
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.roles.registry import get_effects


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
    results = _converge_batch(platform, clients, facts, others) if others else {}
    for step in sorted(careful, key=lambda one: usage.get(one.target).holds_vip or usage.get(one.target).goes_last):
        error = next((result.error for result in results.values() if result.error), None)
        error = error or mark_outdated(step).error
        results[step.key] = StepResult(error) if error else _converge_and_test(platform, clients, facts, step)
    return results


def _converge_and_test(platform: Platform, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """Configure a serving VM. That fails if the VM passed its smoke test before, and no longer does."""
    machine = facts.machines[step.target]
    worked = canary.repeat_smoke_test(platform, clients, facts, machine).error is None
    done = _converge_batch(platform, clients, facts, [step])[step.key]
    if worked and not done.error and (found := canary.repeat_smoke_test(platform, clients, facts, machine).error):
        detail = f"with the new configuration, its smoke test fails: {found.detail}"
        remedy = "The tier's next VMs were not changed. Revert the change in custom/, then run: thems-jobs provision"
        return StepResult(StepFailed(machine.name, detail, remedy, "converge-failed"))
    return done


def _converge_batch(platform: Platform, clients: Clients, facts: Facts, steps: Sequence[Step]) -> dict[str, StepResult]:
    """Configure VMs of one tier in a single Ansible run."""
    machines = [facts.machines[step.target] for step in steps]
    tier = machines[0].tier
    variables = {
        **collect_variables(platform, tier), **collect_secrets(platform, tier),
        **get_effects(platform, tier).observed_variables(facts),
        "thems_roles_digest": get_roles_digest(facts.configurations.get(tier, "")),
        "thems_ssh_key": clients.ssh.public_key, "thems_custom_folder": platform.custom_folder,
    }  # fmt: skip
    template = facts.get_template(tier)
    baked_from = {get_roles_digest(machine.converged) or (template.roles if template else "") for machine in machines}
    rebake = bool(baked_from - {variables["thems_roles_digest"]})
    hosts = {machine.name: (machine.address, machine.host_key) for machine in machines}
    errors = converge_with_binaries(
        platform, tier, clients.binaries, clients.ansible.converge, hosts, variables, rebake
    )
    converged = facts.configurations.get(tier, "")
    learned = {"renewed": True, "warm": False, "converged": converged, "health": "", "certified_until": 0.0}
    return {
        step.key: StepResult(translate_error(step.target, error, clients.ansible.log_hint, "converge-failed"))
        if (error := errors.get(step.target, ""))
        else StepResult(learned=learned)
        for step in steps
    }
