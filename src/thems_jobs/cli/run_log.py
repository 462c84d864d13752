"""Has others note how a run ended: the logs of all machines, and Zabbix. It waits for neither for long."""

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from thems_jobs.cli.errors import REPORT_S, STOPPED_REPORT_S, mask_outcome_paths

if TYPE_CHECKING:
    from thems_jobs.core.outcome import Outcome
    from thems_jobs.core.schema.platform import Platform
    from thems_jobs.ops.clients import Clients
    from thems_jobs.ops.monitoring.maintenance import MaintenanceWindow


def log_run(platform: "Platform", clients: "Clients", outcome: "Outcome") -> "Outcome":
    """Keep a line about a run where the logs of all machines are, if there is such a place and it answers in time.

    If the run halted, return its outcome with what the machines noted.
    """
    from thems_jobs.clock import run_detached
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.ops.monitoring.logs import log_outcome

    if platform.logs:
        within_s = STOPPED_REPORT_S if outcome.exit is ExitCode.ABORTED else REPORT_S
        with suppress(TimeoutError):
            return run_detached(lambda: log_outcome(platform, clients, mask_outcome_paths(outcome))).result(within_s)
    return outcome


def record_run(
    work: "MaintenanceWindow",
    platform: "Platform",
    clients: "Clients",
    then: "Callable[[Clients, Outcome], Outcome]",
    outcome: "Outcome",
) -> "Outcome":
    """Have Zabbix know that the work is over, and what machines there are now; and keep a line about the run."""
    from thems_jobs.core.outcome import ExitCode

    work.end(STOPPED_REPORT_S if outcome.exit is ExitCode.ABORTED else REPORT_S)
    return then(clients, log_run(platform, clients, outcome))
