"""The `wordpress-rollback` command: roll the shop back to the previous release."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial

from thems_jobs.core.facts import Facts
from thems_jobs.core.job import Job, StepResult
from thems_jobs.core.plan import Action, Plan, Refusal, Step
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop import deploy
from thems_jobs.core.shop.lockfile import Lock, warn_of_old_secrets
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import guard_by_lease, perform
from thems_jobs.ops.release_history import record_deployment
from thems_jobs.ops.roles.web import run_rollback_hooks
from thems_jobs.ops.shop.repository import SiteFiles

OBSERVED_ROLES = ("balancer", "web")  # a rollback is urgent: do not wait for other tiers


def plan(platform: Platform, lock: Lock, secrets: Collection[str], facts: Facts) -> Plan:
    """Plan the remaining steps until all web servers run the previous release. `secrets` are names of constants.

    The database is not rolled back: WordPress and its plugins are designed to work with a newer schema.
    """
    delivered = facts.known_record.delivered
    target = delivered.before or (delivered.release if delivered.undone else "")
    if not target:
        return Plan(refusals=(Refusal(
            "no-rollback-target", "the shop", "no update since the installation", "an earlier release",
            "Change the site manifest and run thems-jobs wordpress-update.",
        ),))  # fmt: skip
    steps = deploy.plan(platform, facts, target, "rollback requested")
    warnings = warn_of_old_secrets(lock, secrets, delivered.release if delivered.before else delivered.undone)
    return replace(steps, warnings=(*steps.warnings, *warnings))


def perform_steps(
    platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts
) -> Mapping[str, StepResult]:
    """Perform a batch of steps. The publish step stores the rollback target in the record and runs the hooks."""
    if steps[0].action is not Action.PUBLISH:
        return perform(platform, clients, steps, facts)
    release, undone = steps[0].note, facts.known_record.delivered.release
    try:
        change = guard_by_lease(facts, lambda r: replace(r, delivered=deploy.mark_published(r.delivered, release)))
        record = clients.proxmox.change_record(change)
    except ThemsError as error:
        return {steps[0].key: StepResult(error)}
    warnings = record_deployment(platform, clients, record.delivered)
    warnings += run_rollback_hooks(platform, clients, facts, release, undone)
    return {steps[0].key: StepResult(record=record, warnings=warnings)}


def job(platform: Platform, clients: Clients) -> Job:
    """Build the job for the runner."""
    observe_job = partial(observe, roles=OBSERVED_ROLES)
    lock, secrets = SiteFiles(platform.shop).read_cached_secrets() if platform.shop else (Lock(), [])
    plan_job = partial(plan, platform, lock, secrets)
    return build_job("wordpress-rollback", platform, clients, observe_job, plan_job, perform_steps)
