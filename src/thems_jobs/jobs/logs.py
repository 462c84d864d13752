"""What runs have to do with the logs of all machines. They go on if the machine that keeps them is away."""

import logging
from collections.abc import Iterable
from dataclasses import replace
from functools import partial

from thems_jobs.clients.logs import Logs
from thems_jobs.core import phrases
from thems_jobs.core.day import event_lines
from thems_jobs.core.facts import Facts, Machine, Phase
from thems_jobs.core.logs import (
    BY_TIMER,
    QUIET,
    Queue,
    before,
    held_up,
    in_words,
    once,
    page_times,
    read_queue,
    trouble_of,
)
from thems_jobs.core.machines.identity import address_of, tier_of
from thems_jobs.core.outcome import Exit, Outcome
from thems_jobs.core.platform import Platform
from thems_jobs.errors import ThemsError, Unreachable, parsing_response
from thems_jobs.jobs.clients import Clients

log = logging.getLogger(__name__)

SHOWN = 8  # lines that explain why a run halted
ARRIVED_S, POLL_S = 8.0, 2.0  # by then, a machine's last lines have arrived
ANSWER_S = 5.0  # whoever takes longer counts as away
UNSENT = "/usr/local/sbin/thems-unsent"  # machines of an earlier version have none
BY_JOBS = {"machine": "jobs", "app": "thems-jobs"}


def reachable(platform: Platform, clients: Clients, tier: str) -> dict[str, str]:
    """Given a tier, return the addresses of its machines that run, by name, once their host keys are known."""
    found = dict[str, str]()
    for row in clients.proxmox.resources().vms:
        ours = row.pool == platform.proxmox.pool and not row.template and row.status == "running"
        if ours and tier_of(platform, row.name) == tier and (key := clients.host_key(row.node, row.vmid)):
            found[row.name] = address_of(platform, row.name)
            clients.ssh.know({found[row.name]: key})
    return found


def logs_of(platform: Platform, clients: Clients) -> Logs:
    """Return the logs of all machines. Raise Unreachable if no machine of the tier runs."""
    tier = platform.logs.tier if platform.logs else ""
    for name, address in reachable(platform, clients, tier).items():
        return Logs(clients.ssh, name, address)
    raise Unreachable(f"tier {tier}", "the machine that keeps all logs does not run.")


def noted(platform: Platform, clients: Clients, outcome: Outcome) -> Outcome:
    """Given how a run ended, keep a line about it. If it halted, return it with the last lines that explain why."""
    try:
        logs = logs_of(platform, clients)
        logs.write(line_about(outcome))
        for line in event_lines(outcome):
            logs.write({**BY_JOBS, "_time": phrases.iso(outcome.ended_at), **line})
        if outcome.exit is Exit.HALTED:
            with parsing_response("VictoriaLogs", "the query for recent errors"):
                return replace(outcome, lines=_why(platform, clients, logs, outcome))
    except ThemsError as error:
        log.warning("This run is not in the logs of all machines: %s", error)
    return outcome


def line_about(outcome: Outcome) -> dict[str, str]:
    """Given how a run ended, return the line that is kept of it."""
    took = phrases.duration(outcome.ended_at - outcome.started_at)
    word = phrases.word(outcome)
    quiet = outcome.exit is Exit.OK and not outcome.steps and outcome.started_by.startswith(BY_TIMER)
    return {
        **BY_JOBS, **({QUIET: "yes"} if quiet else {}),
        "_time": phrases.iso(outcome.ended_at), "outcome": word, "command": outcome.command,
        "steps": str(len(outcome.steps)),
        "level": "err" if outcome.exit in (Exit.HALTED, Exit.CRASHED) else "info",
        "_msg": f"{outcome.command} (by {outcome.started_by}) ended after {took}, {word}: {outcome.message}",
    }  # fmt: skip


def not_sent(platform: Platform, clients: Clients, facts: Facts) -> list[str]:
    """Return a sentence for each serving machine whose logs do not arrive, and when the oldest lines will be lost."""
    if platform.logs is None:
        return []
    machines = [m for m in facts.machines.values() if m.reachable and m.phase is Phase.SERVING]
    queues = zip(machines, clients.clock.at_once(partial(queue_of, clients), machines), strict=True)
    said = [held_up(machine.name, queue, facts.at, platform.time_zone) for machine, queue in queues if queue]
    try:
        logs_of(platform, clients).find("_time:1m | limit 1", answer_s=ANSWER_S)
    except ThemsError as error:
        said.insert(0, f"{error.subject}: {error.detail} Until it is back, all machines keep their logs.")
    return [sentence for sentence in said if sentence]


def times_of_pages(
    platform: Platform, clients: Clients, machines: Iterable[str], since: float
) -> dict[str, tuple[float, float]]:
    """Return within how many ms half of each machine's pages came, and 95 %; {} if nobody can tell."""
    if platform.logs is None:
        return {}
    try:
        lines = logs_of(platform, clients).find(page_times(machines, since), answer_s=2 * ANSWER_S)
        with parsing_response("VictoriaLogs", "the query for response times"):
            return {line["server"]: (float(line["half"]), float(line["most"])) for line in lines}
    except ThemsError:
        return {}


def queue_of(clients: Clients, machine: Machine) -> Queue | None:
    """Return how many of a machine's log lines wait to be sent; None if it does not say."""
    try:
        return read_queue(clients.ssh.run(machine.address, ["sudo", UNSENT], "", ANSWER_S).output)
    except ThemsError:
        return None


def _why(platform: Platform, clients: Clients, logs: Logs, outcome: Outcome) -> tuple[str, ...]:
    """Return the last error of the machines at which the run halted, with what led to it; () if they noted none."""
    named = dict.fromkeys(refusal.subject for refusal in outcome.refusals)
    machines = [name for name in named if tier_of(platform, name)]
    query, until = trouble_of(machines, outcome.started_at), clients.clock.now() + ARRIVED_S
    while machines:
        if errors := once(logs.find(query, SHOWN)):
            found = once(logs.find(before(errors[-1]), 2 * SHOWN))
            return tuple(in_words(line, platform.time_zone) for line in found[-SHOWN:])
        if clients.clock.now() >= until:
            break
        clients.clock.wait([], POLL_S)
    return ()
