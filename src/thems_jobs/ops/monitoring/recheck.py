"""A second observation before a problem is reported.

An observation takes seconds, so it can mix the states before and after a step, such as a switchover. And on
a busy host, one query may time out although its VM is healthy.
"""

from collections.abc import Callable, Iterable

from thems_jobs.core.facts import Facts
from thems_jobs.core.monitoring.planned_work import list_unfinished
from thems_jobs.core.monitoring.problems import Finding, OpenProblem, confirm_findings, has_new_problem
from thems_jobs.core.record import Record
from thems_jobs.ops.clients import Clients

RECHECK_S = 45.0  # longer than a switchover, and than the pause before a halted run is resumed
IDLE_RECHECK_S = 5.0  # without a run


def wait_before_recheck(clients: Clients, facts: Facts) -> None:
    """Wait until a transient problem in `facts` would be over."""
    clients.clock.wait([], RECHECK_S if _is_during_run(clients, facts) else IDLE_RECHECK_S)


def _is_during_run(clients: Clients, facts: Facts) -> bool:
    """Return whether a run was active while the facts were read, or has left work that it may resume."""
    if facts.active_lease or list_unfinished(facts):
        return True
    record = clients.read_record()
    return isinstance(record, Record) and record.lease != facts.known_record.lease


def confirm_new_problems(
    clients: Clients,
    facts: Facts,
    findings: list[Finding],
    known: Iterable[OpenProblem],
    check: Callable[[], list[Finding]],
) -> list[Finding]:
    """Return the findings to report. Those from `facts` open a problem only if a later `check` finds it too."""
    if not has_new_problem(findings, known):
        return findings
    wait_before_recheck(clients, facts)
    return confirm_findings(findings, check())
