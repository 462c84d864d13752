"""Cleanup after a run that ends early: VMs that it drained get their traffic back."""

from dataclasses import replace

from thems_jobs.core.facts import Facts, Phase
from thems_jobs.core.machines.lifecycle import is_unpromoted, plan_removal, plan_serving
from thems_jobs.core.plan import Action, Plan, Step
from thems_jobs.core.roles import registry
from thems_jobs.core.schema.platform import Platform

# These take seconds. A member that has just left its cluster still has its data and needs only an IST.
QUICK_ACTIONS = {action for action in Action if action.about.changes_backends} | {
    Action.CHECK, Action.AWAIT_HEALTHY, Action.JOIN, Action.AWAIT_SYNC
}  # fmt: skip


def plan_undrain(platform: Platform, facts: Facts, busy: frozenset[str] = frozenset()) -> Plan:
    """Return the steps that restore drained VMs to full weight, where that takes only seconds.

    Wait for VMs that are shutting down. Leave stopped VMs to the next run. Skip canaries and the VMs in `busy`.
    """
    steps, usages = list[Step](), registry.compute_tier_usages(platform, facts)
    for machine in facts.machines.values():
        if machine.name in busy or machine.is_failed_canary or is_unpromoted(facts, machine):
            continue
        if machine.power in ("stopping", "destroying"):
            over = {"stopping": Action.AWAIT_STOP, "destroying": Action.AWAIT_DESTROY}[machine.power]
            todo = plan_removal(platform, facts, usages, machine)
            steps += [replace(step, after=frozenset()) for step in todo if step.action is over]
        elif machine.phase is Phase.DRAINING:
            unchanged = replace(machine, converged=facts.configurations.get(machine.tier) or machine.converged)
            todo = plan_serving(platform, facts, usages, unchanged)
            steps += todo if all(step.action in QUICK_ACTIONS for step in todo) else ()
    return Plan(tuple(steps))
