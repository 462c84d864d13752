"""wordpress-rollback: give all visitors the release from before the last update."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial

from thems_jobs.core.facts import Facts
from thems_jobs.core.job import Job, StepResult
from thems_jobs.core.plan import Action, Plan, Refusal, Step
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop import deploy
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import guard_by_lease, perform
from thems_jobs.ops.roles.web import restore_cron_events

OBSERVED_ROLES = ("balancer", "web")  # visitors wait: nobody else has to answer first


def plan(platform: Platform, facts: Facts) -> Plan:
    """Given the facts, return the remaining steps until all web machines have the release from before.

    The database stays as it is: WordPress and its plugins are made to work with newer tables.
    """
    delivered = facts.known_record.delivered
    target = delivered.before or (delivered.release if delivered.undone else "")
    if not target:
        return Plan(refusals=(Refusal(
            "nothing-to-go-back-to", "the shop", "there was no update since it was installed", "an earlier release",
            "Change the site's list, and run thems-jobs wordpress-update.",
        ),))  # fmt: skip
    return deploy.plan(platform, facts, target, "somebody goes back")


def perform_steps(
    platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts
) -> Mapping[str, StepResult]:
    """Carry out steps; the platform's record first says that this release is the one."""
    if steps[0].action is not Action.PUBLISH:
        return perform(platform, clients, steps, facts)
    release, undone = steps[0].note, facts.known_record.delivered.release
    try:
        change = guard_by_lease(facts, lambda r: replace(r, delivered=deploy.mark_published(r.delivered, release)))
        record = clients.proxmox.change_record(change)
    except ThemsError as error:
        return {steps[0].key: StepResult(error)}
    return {
        steps[0].key: StepResult(record=record, message=restore_cron_events(platform, clients, facts, release, undone))
    }


def job(platform: Platform, clients: Clients) -> Job:
    """Given a platform and its clients, return the job for the runner."""
    return build_job(
        "wordpress-rollback",
        platform,
        clients,
        partial(observe, asked=OBSERVED_ROLES),
        partial(plan, platform),
        perform_steps,
    )
