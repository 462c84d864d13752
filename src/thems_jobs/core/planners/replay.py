"""The plan that replays the binlog on a temporary VM. Production is not touched."""

from dataclasses import dataclass, replace

from thems_jobs.core.facts import Facts
from thems_jobs.core.plan import Action, Plan, Step
from thems_jobs.core.planners.temporary_vms import plan_temporary_vms
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform


@dataclass(frozen=True)
class ReplayFacts:
    """The state of a replay. `result` describes the backup or file that it has made; "": it is still to do."""

    result: str = ""
    notes: tuple[str, ...] = ()  # for the approver


def plan(platform: Platform, facts: Facts, moment: str) -> Plan:
    """Return the remaining steps to recover the data of `moment`. Raise ValueError if there is no cluster."""
    settings, known = get_cluster_config(platform), facts.get(ReplayFacts)
    if settings is None:
        raise ValueError("a replay needs database.cluster")
    work = None if known.result else Step(Action.REPLAY, "", note=moment)
    found = plan_temporary_vms(platform, facts, (settings.tier,), work, f"to recover the data of {moment}")
    return replace(found, notes=() if known.result else known.notes, finding=known.result)
