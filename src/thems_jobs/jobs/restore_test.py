"""The `restore-test` command: restore the latest backup on a temporary VM and check all its tables."""

from collections.abc import Mapping, Sequence
from functools import partial

from thems_jobs.core.facts import Facts
from thems_jobs.core.job import Job, StepResult
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.planners import restore_test
from thems_jobs.core.roles.database.facts import Backup, DatabaseFacts
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError, Transient
from thems_jobs.ops.clients import Clients, build_job, require_database_clients
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import perform


def perform_steps(
    platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts
) -> Mapping[str, StepResult]:
    """Perform a batch of steps with the same action. Return the results by step key."""
    if steps[0].action is not Action.VERIFY_BACKUP:
        return perform(platform, clients, steps, facts)
    try:
        return {step.key: StepResult(message=_verify_backup(clients, facts, step)) for step in steps}
    except ThemsError as error:
        return {step.key: StepResult(error) for step in steps}


def _verify_backup(clients: Clients, facts: Facts, step: Step) -> str:
    """Restore and check the latest backup on the temporary VM, then mark it as verified."""
    databases, machine = require_database_clients(clients), facts.machines[step.target]
    newest = facts.get(DatabaseFacts).backup
    if databases.backups is None or not isinstance(newest, Backup) or newest.name != step.note:
        raise Transient(machine.name, f"{step.note} is no longer the newest backup.")
    with databases.backups.open_backup(newest) as content:
        tables = databases.machines.verify_backup(machine.name, machine.address, content)
    databases.backups.mark_verified(newest, tables)
    return f"all {tables} tables of {newest.name} are intact"


def job(platform: Platform, clients: Clients) -> Job:
    """Build the job for the runner."""
    return build_job("restore-test", platform, clients, observe, partial(restore_test.plan, platform), perform_steps)
