"""Access to the central logs during runs. A run continues if the log server is down."""

import logging
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from thems_jobs.clients.victorialogs import Logs
from thems_jobs.clock import Clock
from thems_jobs.core import humanize
from thems_jobs.core.daily_report import build_event_entries
from thems_jobs.core.facts import Counters, Facts, Machine, Phase, Unknown
from thems_jobs.core.logs import (
    BY_TIMER,
    QUIET,
    SKIPPED,
    Line,
    LogBacklog,
    LogQuery,
    backlog_warning,
    build_context_query,
    build_errors_query,
    build_filter,
    build_page_times_query,
    build_served_query,
    deduplicate,
    format_entry,
    parse_backlog,
    parse_time,
)
from thems_jobs.core.machines.identity import find_tier, get_address
from thems_jobs.core.monitoring import missed_runs
from thems_jobs.core.outcome import ExitCode, Outcome, format_outcome
from thems_jobs.core.plan import Action
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError, Unreachable, parsing_response
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.monitoring.run_queue import RunQueue

log = logging.getLogger(__name__)

MAX_ENTRIES = 8  # log entries shown for a halted run
ARRIVED_S, POLL_S = 8.0, 2.0  # a VM's latest entries arrive within this time
FOLLOW_OVERLAP_S = 60.0  # allows for late entries and clock differences
TIMEOUT_S = 5.0  # a slower host is treated as unreachable
BACKLOG_PROGRAM = "/usr/local/sbin/thems-unsent"
SERVICE_CHANGES = (Action.SERVE, Action.DRAIN, Action.UNDRAIN)  # a VM enters or leaves service
RUN_LOG_FIELDS = {"machine": "jobs", "app": "thems-jobs"}


def find_reachable(platform: Platform, clients: Clients, tier: str) -> dict[str, str]:
    """Return {name: IP address} for a tier's running VMs whose host key can be read, and trust those keys."""
    found, resources = dict[str, str](), clients.proxmox.fetch_resources()
    for row in resources.vms:
        managed = row.pool == platform.proxmox.pool and not row.template and row.status == "running"
        if managed and find_tier(platform, row.name) == tier and resources.nodes[row.node].is_reachable:
            with suppress(Unreachable):  # its node hangs; the tier's other VMs still count
                if key := clients.read_host_key(row.node, row.vmid):
                    found[row.name] = get_address(platform, row.name)
                    clients.ssh.trust_host_keys({found[row.name]: key})
    return found


def open_logs(platform: Platform, clients: Clients) -> Logs:
    """Return a client for the log server. Raise Unreachable if it is not running."""
    tier = platform.logs.tier if platform.logs else ""
    for name, address in find_reachable(platform, clients, tier).items():
        return Logs(clients.ssh, name, address)
    raise Unreachable(f"tier {tier}", "the log server is not running or was renamed, or its node does not respond.")


def follow_logs(logs: Logs, clock: Clock, query: LogQuery, known: Sequence[Line]) -> Iterator[list[Line]]:
    """Poll for ever, and yield each time the entries that are neither `known` nor yielded before.

    The live tail of VictoriaLogs 1.52 drops entries that arrive ten seconds late, as a busy VM's can. So this counts
    the entries of each recent second, and reads from the first second that has gained one.
    Raise StepFailed or Unreachable.
    """
    counts, shown = list[Line](), {frozenset(line.items()): parse_time(line) for line in known}
    while True:
        since = max(query.since or 0, clock.now() // 1 - FOLLOW_OVERLAP_S)
        before, counts = counts, logs.find(f"{build_filter(replace(query, since=since))} | stats by (_time:1s) count()")
        lines = []
        if changed := [parse_time(second) for second in counts if second not in before]:
            lines = deduplicate(logs.find(build_filter(replace(query, since=max(since, min(changed))))))
        new = [line for line in lines if frozenset(line.items()) not in shown]
        shown = {key: at for key, at in shown.items() if at >= since - 1}  # a query rounds its time down
        shown |= {frozenset(line.items()): parse_time(line) for line in new}
        yield new
        clock.wait([], POLL_S)


def log_outcome(platform: Platform, clients: Clients, outcome: Outcome) -> Outcome:
    """Log a run's outcome. Return it with a count of the requests, and with the entries that explain a halt."""
    unsent = [build_log_entry(outcome), *(RUN_LOG_FIELDS | line for line in build_event_entries(outcome))]
    queue = RunQueue(Path(platform.shop.cache_folder) / "unsent-runs") if platform.shop else None
    try:
        logs = open_logs(platform, clients)
        while unsent:
            logs.write(unsent[0])
            del unsent[0]
        if queue:
            queue.flush(logs.write)
        if outcome.exit is ExitCode.HALTED:
            with parsing_response("VictoriaLogs", "the query for recent errors"):
                outcome = replace(outcome, lines=_fetch_last_errors(platform, clients, logs, outcome))
    except ThemsError as error:
        is_queued = queue and queue.add(unsent, outcome.ended_at)
        log.warning("This run was not recorded on the log server%s: %s", " yet" if is_queued else "", error)
        return outcome
    return _count_served(logs, outcome)


def _count_served(logs: Logs, outcome: Outcome) -> Outcome:
    """Count in the access log if the load balancers' counters cannot tell, as after their replacement."""
    if outcome.steps and outcome.about == "machine" and outcome.served is None:
        with suppress(ThemsError), parsing_response("VictoriaLogs", "the query for requests"):  # the report says so
            for line in logs.find(build_served_query(outcome.started_at)):
                if requests := int(line["requests"]):
                    return replace(outcome, served=Counters(requests, int(line["failed"])))
    return outcome


def build_log_entry(outcome: Outcome) -> dict[str, str]:
    """Return the log entry for a run's outcome. Reports parse its fields and `_msg`, so keep their format."""
    took = humanize.format_seconds(outcome.ended_at - outcome.started_at)
    word = format_outcome(outcome)
    quiet = outcome.exit is ExitCode.OK and not outcome.steps and outcome.started_by.startswith(BY_TIMER)
    changed = {step.target for step in outcome.steps if step.action in SERVICE_CHANGES and step.outcome == "ok"}
    return {
        **RUN_LOG_FIELDS, **({QUIET: "yes"} if quiet else {}),
        **({SKIPPED: "yes"} if outcome.is_skipped or outcome.yielded_to else {}),
        "_time": humanize.format_iso(outcome.ended_at), "outcome": word, "command": outcome.command,
        "steps": str(len(outcome.steps)), **({"changed_vms": str(len(changed))} if changed else {}),
        "level": "err" if outcome.exit in (ExitCode.HALTED, ExitCode.CRASHED) else "info",
        "_msg": f"{outcome.command} (by {outcome.started_by}) ended after {took}, {word}: {outcome.message}",
    }  # fmt: skip


def find_shipping_problems(platform: Platform, clients: Clients, facts: Facts) -> list[str]:
    """Return a warning for each serving VM with a log backlog, and one if the log server takes no entries."""
    return [warning for warning in check_shipping(platform, clients, facts).values() if warning]


def check_shipping(platform: Platform, clients: Clients, facts: Facts) -> dict[str, str | None]:
    """Return {VM name or "log server": its warning or ""}, with None for a VM that did not respond."""
    if platform.logs is None:
        return {}
    found = dict[str, str | None]()
    try:
        logs = open_logs(platform, clients)
        logs.find("_time:1m | limit 1", answer_s=TIMEOUT_S)
        logs.check_writable(TIMEOUT_S)
    except ThemsError as error:
        found["log server"] = f"{error.subject}: {error.detail} All VMs buffer their logs until it is back."
    machines = [m for m in facts.machines.values() if m.reachable and m.phase is Phase.SERVING]
    queues = clients.clock.map_parallel(partial(fetch_log_queue, clients), machines)
    for machine, queue in zip(machines, queues, strict=True):
        found[machine.name] = backlog_warning(machine.name, queue, facts.at, platform.time_zone) if queue else None
    return found


def check_scheduled_runs(platform: Platform, clients: Clients, now: float) -> dict[str, str] | Unknown | None:
    """Return the result of `describe_missed_runs`; None if the platform has no log server."""
    if platform.logs is None:
        return None
    try:
        lines = open_logs(platform, clients).find(missed_runs.QUERY, answer_s=4 * TIMEOUT_S)
        with parsing_response("VictoriaLogs", "the query for scheduled runs"):
            return missed_runs.describe_missed_runs(platform, lines, now)
    except ThemsError as error:
        return Unknown(error.detail)


def fetch_page_latencies(
    platform: Platform, clients: Clients, machines: Iterable[str], since: float
) -> dict[str, tuple[float, float]]:
    """Return {VM name: (median, 95th percentile)} of page response times in ms; {} if the logs are unavailable."""
    if platform.logs is None:
        return {}
    try:
        lines = open_logs(platform, clients).find(build_page_times_query(machines, since), answer_s=2 * TIMEOUT_S)
        with parsing_response("VictoriaLogs", "the query for response times"):
            return {line["server"]: (float(line["half"]), float(line["most"])) for line in lines}
    except ThemsError:
        return {}


def fetch_log_queue(clients: Clients, machine: Machine) -> LogBacklog | None:
    """Return a VM's backlog of unsent log entries, or None if it is unavailable."""
    try:
        return parse_backlog(clients.ssh.run(machine.address, ["sudo", BACKLOG_PROGRAM], "", TIMEOUT_S).output)
    except ThemsError:
        return None


def _fetch_last_errors(platform: Platform, clients: Clients, logs: Logs, outcome: Outcome) -> tuple[str, ...]:
    """Return the last error logged by the VMs at which the run halted, with its context; () if there is none."""
    named = dict.fromkeys(refusal.subject for refusal in outcome.refusals)
    machines = [name for name in named if find_tier(platform, name)]
    query, until = build_errors_query(machines, outcome.started_at), clients.clock.now() + ARRIVED_S
    while machines:
        if errors := deduplicate(logs.find(query, MAX_ENTRIES)):
            found = deduplicate(logs.find(build_context_query(errors[-1]), 2 * MAX_ENTRIES))
            return tuple(format_entry(line, platform.time_zone) for line in found[-MAX_ENTRIES:])
        if clients.clock.now() >= until:
            break
        clients.clock.wait([], POLL_S)
    return ()
