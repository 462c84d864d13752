"""The notes that the plans of all jobs get."""

from dataclasses import replace

from thems_jobs.config.custom_folder import read_custom
from thems_jobs.core.custom import add_to_plan
from thems_jobs.core.facts import Facts
from thems_jobs.core.job import Job
from thems_jobs.core.plan import Plan

SIMULATED_WARNING = "These VMs are simulated. Only the API is real: they serve no traffic."


def add_notes(job: Job) -> Job:
    """Return the job with notes in every plan: on the operator's customizations, and if the platform is simulated."""
    custom, simulated = read_custom(job.platform), [SIMULATED_WARNING] if job.platform.reach.simulated else []

    def plan(facts: Facts) -> Plan:
        found = add_to_plan(job.platform, custom, job.name, job.plan(facts), facts)
        return replace(found, notes=(*found.notes, *simulated))

    return replace(job, plan=plan)
