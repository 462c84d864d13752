"""A second observation before a problem is reported during a run.

An observation takes seconds, so it can mix the states before and after a step, such as a switchover.
"""

from thems_jobs.core.facts import Facts
from thems_jobs.core.monitoring.planned_work import list_unfinished
from thems_jobs.core.record import Record
from thems_jobs.ops.clients import Clients

RECHECK_S = 45.0  # longer than a switchover, and than the pause before a halted run is resumed


def is_recheck_needed(clients: Clients, facts: Facts) -> bool:
    """Return whether a run was active while the facts were read, or has left work that it may resume."""
    if facts.active_lease or list_unfinished(facts):
        return True
    record = clients.read_record()
    return isinstance(record, Record) and record.lease != facts.known_record.lease
