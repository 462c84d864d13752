"""What a run does when it ends early: machines that it drained get their visitors back."""

from dataclasses import replace

from thems_jobs.core.facts import Facts, Phase
from thems_jobs.core.machines.lifecycle import is_unpromoted, plan_removal, plan_serving
from thems_jobs.core.plan import Action, Plan, Step
from thems_jobs.core.roles import registry
from thems_jobs.core.schema.platform import Platform

# These take seconds. A member that has just left its cluster still has its data, and gets only what it missed.
QUICK_ACTIONS = {action for action in Action if action.about.changes_backends} | {
    Action.CHECK, Action.AWAIT_UP, Action.JOIN, Action.AWAIT_SYNC
}  # fmt: skip


def plan_undrain(platform: Platform, facts: Facts, busy: frozenset[str] = frozenset()) -> Plan:
    """Given the facts, return the steps that bring drained machines back to their full share, if that takes seconds.

    Wait for machines that are shutting down. Leave those that are off to the next run. Machines that are `busy` with
    something else are left out, and so are canaries.
    """
    steps, uses = list[Step](), registry.compute_tier_usages(platform, facts)
    for machine in facts.machines.values():
        if machine.name in busy or machine.is_failed_canary or is_unpromoted(facts, machine):
            continue
        if machine.power in ("stopping", "destroying"):
            over = {"stopping": Action.AWAIT_STOP, "destroying": Action.AWAIT_DESTROY}[machine.power]
            todo = plan_removal(platform, facts, uses, machine)
            steps += [replace(step, after=frozenset()) for step in todo if step.action is over]
        elif machine.phase is Phase.DRAINING:
            as_it_is = replace(machine, converged=facts.configurations.get(machine.tier) or machine.converged)
            todo = plan_serving(platform, facts, uses, as_it_is)
            steps += todo if all(step.action in QUICK_ACTIONS for step in todo) else ()
    return Plan(tuple(steps))
