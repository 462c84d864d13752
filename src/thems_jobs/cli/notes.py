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
    """Return the job with notes in every plan: on customizations, locks, and simulated VMs."""
    custom, simulated = read_custom(job.platform), [SIMULATED_WARNING] if job.platform.reach.simulated else []

    def plan(facts: Facts) -> Plan:
        found = add_to_plan(job.platform, custom, job.name, job.plan(facts), facts)
        return replace(found, notes=(*found.notes, *_describe_locks(job.platform, found, facts), *simulated))

    return replace(job, plan=plan)


def _describe_locks(platform: Platform, plan: Plan, facts: Facts) -> list[str]:
    """Return a note if Proxmox has locked the record VM, and for each locked template that the plan clones."""
    tiers = (find_tier(platform, step.target) for step in plan.steps if step.action is Action.CLONE)
    shared, locks = {storage.name for storage in facts.storages if storage.shared}, dict[str, str]()
    for copies in (facts.templates.get(tier or "", ()) for tier in tiers):
        if all(one.lock or one.storage not in shared for one in copies):  # or a free copy is cloned
            locks |= {f"template {one.name}": one.lock for one in copies if one.lock}
    locks |= {"the record VM": facts.record_lock} if facts.record_lock and plan.steps else {}
    return [f"Proxmox has locked {name} ({lock}): the run waits until it is unlocked." for name, lock in locks.items()]
