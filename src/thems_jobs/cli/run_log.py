"""Recording of finished runs on the log server and in Zabbix, with short timeouts."""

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
    """Record a run on the log server, if there is one and it responds in time.

    Return the outcome; that of a halted run gains the VMs' log entries.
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
    window: "MaintenanceWindow",
    platform: "Platform",
    clients: "Clients",
    then: "Callable[[Clients, Outcome], Outcome]",
    outcome: "Outcome",
) -> "Outcome":
    """End the Zabbix maintenance window, update its hosts, and log the run. Return the outcome as `then` extends it."""
    from thems_jobs.core.outcome import ExitCode

    window.end(STOPPED_REPORT_S if outcome.exit is ExitCode.ABORTED else REPORT_S)
    return then(clients, log_run(platform, clients, outcome))
