"""The notes that the plans of all jobs get."""

from dataclasses import replace

from thems_jobs.config.custom_folder import read_custom
from thems_jobs.core.custom import add_to_plan
from thems_jobs.core.facts import Facts
from thems_jobs.core.job import Job
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.plan import Action, Plan
from thems_jobs.core.schema.platform import Platform

SIMULATED_WARNING = "These VMs are simulated. Only the API is real: they serve no traffic."


def add_notes(job: Job) -> Job:
    """Return the job with notes in every plan: on customizations, locked templates, and simulated VMs."""
    custom, simulated = read_custom(job.platform), [SIMULATED_WARNING] if job.platform.reach.simulated else []

    def plan(facts: Facts) -> Plan:
        found = add_to_plan(job.platform, custom, job.name, job.plan(facts), facts)
        return replace(found, notes=(*found.notes, *_describe_locked_templates(job.platform, found, facts), *simulated))

    return replace(job, plan=plan)


def _describe_locked_templates(platform: Platform, plan: Plan, facts: Facts) -> list[str]:
    """Return a note for each template that the plan clones and Proxmox has locked."""
    tiers = (find_tier(platform, step.target) for step in plan.steps if step.action is Action.CLONE)
    templates = (facts.get_template(tier) for tier in tiers if tier)
    locks = {template.name: template.lock for template in templates if template and template.lock}
    return [f"Proxmox has locked template {name} ({lock}): add the wait for that." for name, lock in locks.items()]
