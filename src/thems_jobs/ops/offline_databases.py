"""Steps on stopped database nodes, shared by `galera-recover` and `restore`."""

from collections.abc import Callable, Mapping, Sequence

from thems_jobs.core.facts import Facts
from thems_jobs.core.job import StepResult
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.roles.database.facts import DatabaseFacts, MemberState, Position
from thems_jobs.core.roles.database.restore import find_backup
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import StepFailed, ThemsError
from thems_jobs.ops.clients import Clients, DatabaseClients, require_database_clients
from thems_jobs.ops.perform import perform
from thems_jobs.ops.roles.database import ensure_passwords, save_backup


def perform_steps(
    platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts
) -> Mapping[str, StepResult]:
    """Perform a batch of steps with the same action. Return the results by step key."""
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
    """Bootstrap the cluster from the approved position. The node refuses if its data has changed since."""
    machine = facts.machines[step.target]
    others = [
        other.address for other in facts.list_machines(machine.tier) if other.exists and other.name != machine.name
    ]
    _record_restore(databases, facts, machine.name)
    databases.machines.bootstrap(machine.name, machine.address, _parse_position(step.note), others)
    ensure_passwords(databases, machine)  # the data may contain outdated passwords
    return StepResult()


def _record_restore(databases: DatabaseClients, facts: Facts, name: str) -> None:
    """Before a restored node starts a new cluster, record that this cluster's binlogs continue the backup."""
    known = facts.get(DatabaseFacts)
    state = known.all_member_states.get(name)
    if isinstance(state, MemberState) and state.restored_gtid is not None and databases.backups:
        backup = find_backup(known.backups, state.emptied_for)
        if backup and all(one.uuid != state.uuid for one in backup.positions):
            databases.backups.mark_restored(backup, Position(state.uuid, state.restored_gtid, int(facts.at)))


def _stop_db(databases: DatabaseClients, facts: Facts, step: Step) -> StepResult:
    databases.machines.leave(step.target, facts.machines[step.target].address)
    return StepResult(learned={"joining": False})


def _wipe_db(databases: DatabaseClients, facts: Facts, step: Step) -> StepResult:
    """Wipe the data directory for a restore. The node refuses if its data has changed since it was read."""
    position, _, backup = step.note.partition(" for ")
    databases.machines.wipe(step.target, facts.machines[step.target].address, _parse_position(position), backup)
    return StepResult()


def _restore_db(databases: DatabaseClients, facts: Facts, step: Step) -> StepResult:
    """Restore a backup on a node with an empty data directory."""
    machine, backups = facts.machines[step.target], databases.backups
    backup = next((backup for backup in backups.list_backups() if backup.name == step.note), None) if backups else None
    if backups is None or backup is None:
        raise StepFailed(step.note, "this backup no longer exists.", "Choose another one.", "backup-not-specified")
    backups.annotate(backup, {"restoring": True})
    with backups.open_backup(backup) as content:
        databases.machines.restore(machine.name, machine.address, content)
    return StepResult()


def _parse_position(position: str) -> MemberState:
    """Parse `uuid:seqno` into the state of a database that is stopped at that position."""
    uuid, _, seqno = position.partition(":")
    return MemberState(running=False, uuid=uuid, seqno=int(seqno), view="none")


_EFFECTS: Mapping[Action, Callable[[DatabaseClients, Facts, Step], StepResult]] = {
    Action.FORBID_BOOTSTRAP: _forbid, Action.BACKUP: _save, Action.BOOTSTRAP: _bootstrap, Action.STOP_DB: _stop_db,
    Action.WIPE_DB: _wipe_db, Action.RESTORE_DB: _restore_db,
}  # fmt: skip
