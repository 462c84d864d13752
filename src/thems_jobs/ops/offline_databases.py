"""Steps on database machines whose databases are stopped, or are to be: for a recovery, and to go back to a backup."""

from collections.abc import Callable, Mapping, Sequence

from thems_jobs.core.facts import Facts
from thems_jobs.core.job import StepResult
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.roles.database.facts import MemberState
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import StepFailed, ThemsError
from thems_jobs.ops.clients import Clients, DatabaseClients, require_database_clients
from thems_jobs.ops.perform import perform
from thems_jobs.ops.roles.database import ensure_passwords, save_backup


def perform_steps(
    platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts
) -> Mapping[str, StepResult]:
    """Given a batch of steps with the same action, carry them out and return the result of each."""
    effect = _EFFECTS.get(steps[0].action)
    if effect is None:
        return perform(platform, clients, steps, facts)
    databases = require_database_clients(clients)

    def one(step: Step) -> StepResult:
        try:
            return effect(databases, facts, step)
        except ThemsError as error:
            return StepResult(error)

    done = clients.clock.map_parallel(one, list(steps))
    return {step.key: each for step, each in zip(steps, done, strict=True)}


def _forbid(databases: DatabaseClients, facts: Facts, step: Step) -> StepResult:
    databases.machines.forbid_bootstrap(step.target, facts.machines[step.target].address)
    return StepResult(learned={"barred": True})


def _save(databases: DatabaseClients, facts: Facts, step: Step) -> StepResult:
    save_backup(databases, facts, step, stopped=True)
    return StepResult()


def _bootstrap(databases: DatabaseClients, facts: Facts, step: Step) -> StepResult:
    """Start the cluster from exactly the data that was read and approved; the machine refuses if that has changed."""
    machine = facts.machines[step.target]
    others = [
        other.address for other in facts.list_machines(machine.tier) if other.exists and other.name != machine.name
    ]
    databases.machines.bootstrap(machine.name, machine.address, _parse_position(step.note), others)
    ensure_passwords(databases, machine)  # the data's may be older than what all others have
    return StepResult()


def _stop_db(databases: DatabaseClients, facts: Facts, step: Step) -> StepResult:
    databases.machines.leave(step.target, facts.machines[step.target].address)
    return StepResult(learned={"joining": False})


def _wipe_db(databases: DatabaseClients, facts: Facts, step: Step) -> StepResult:
    """Remove exactly the data that was read, to make room for that of a copy."""
    position, _, copy = step.note.partition(" for ")
    databases.machines.wipe(step.target, facts.machines[step.target].address, _parse_position(position), copy)
    return StepResult()


def _restore_db(databases: DatabaseClients, facts: Facts, step: Step) -> StepResult:
    """Give a machine without data that of a copy."""
    machine, backups = facts.machines[step.target], databases.backups
    copy = next((copy for copy in backups.list_backups() if copy.name == step.note), None) if backups else None
    if backups is None or copy is None:
        raise StepFailed(step.note, "this backup has disappeared.", "Choose another one.", "restore-not-named")
    with backups.open_backup(copy) as content:
        databases.machines.restore(machine.name, machine.address, content)
    return StepResult()


def _parse_position(position: str) -> MemberState:
    """Given `uuid:seqno`, return the state of a stopped database that ends there."""
    uuid, _, seqno = position.partition(":")
    return MemberState(running=False, uuid=uuid, seqno=int(seqno), view="none")


_EFFECTS: Mapping[Action, Callable[[DatabaseClients, Facts, Step], StepResult]] = {
    Action.FORBID_BOOTSTRAP: _forbid, Action.BACKUP: _save, Action.BOOTSTRAP: _bootstrap, Action.HALT: _stop_db,
    Action.EMPTY: _wipe_db, Action.LOAD: _restore_db,
}  # fmt: skip
