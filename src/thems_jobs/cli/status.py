"""The commands that look at the whole platform and change nothing: status, doctor, node."""

import json
import os
import sys
import time
from collections.abc import Callable
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import errors, execute
from thems_jobs.cli.options import add_shared_options
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.clock import Clock
    from thems_jobs.core.facts import Facts
    from thems_jobs.core.schema.platform import Platform

WAIT_S, WAIT_POLL_S = 3600.0, 5.0  # for a node's reboot, and between two looks

app = typer.Typer(rich_markup_mode=None)


@app.command()
@add_shared_options("platform_file", "as_json")
def status(invocation: Invocation) -> None:
    """Show the platform as it is, and who started what."""
    from thems_jobs.jobs import provision as job
    from thems_jobs.jobs.jobs_sync import list_token_warnings
    from thems_jobs.jobs.store_replicate import fetch_sync_marker as look_at_copy
    from thems_jobs.jobs.wordpress_update import list_vulnerability_warnings
    from thems_jobs.ops.inventory.disk_usage import list_disk_warnings
    from thems_jobs.ops.monitoring.logs import find_shipping_problems
    from thems_jobs.ops.packages import fetch_security_updates
    from thems_jobs.ops.roles.web import fetch_backlog
    from thems_jobs.output import status as shown
    from thems_jobs.run import runner

    platform = execute.platform_of(invocation)
    with execute.opened_clients(platform) as (clients, _):
        plan, facts = runner.preview(job.job(platform, job.Parameters(), clients))
        updates, holes = fetch_security_updates(clients, facts), list_vulnerability_warnings(platform)
        waiting, soon = fetch_backlog(clients, facts), list_disk_warnings(platform, clients, facts)
        soon += find_shipping_problems(platform, clients, facts)
        copy = look_at_copy(platform)
    soon += list_token_warnings(os.environ, facts.at)
    if invocation.as_json:
        print(json.dumps(shown.build_status_json(platform, facts, plan, updates, holes, waiting, soon, copy), indent=2))
    else:
        errors.create_console(sys.stdout).print(
            shown.render_status(platform, facts, plan, updates, holes, waiting, soon, copy)
        )


@app.command()
@add_shared_options("platform_file", "as_json")
def doctor(invocation: Invocation) -> None:
    """Check that everything is ready for a first run."""
    from thems_jobs.jobs.alert import check_telegram
    from thems_jobs.jobs.doctor import Check, run_checks
    from thems_jobs.jobs.doctor_edges import check_edges
    from thems_jobs.jobs.jobs_sync import list_token_warnings
    from thems_jobs.output import terminal

    platform = execute.platform_of(invocation)
    with execute.opened_clients(platform) as (clients, _):
        checks = (
            run_checks(platform, Path(), clients.proxmox) + check_telegram(platform) + check_edges(platform, clients)
        )
    for text in list_token_warnings(os.environ, time.time()):
        said, _, remedy = text.partition(". ")
        checks += (Check("Jenkins token", False, said, "not within two weeks", remedy, needed=False),)
    if invocation.as_json:
        print(json.dumps([asdict(check) for check in checks], indent=2))
    else:
        errors.create_console(sys.stdout).print(terminal.render_checks(checks))
    raise typer.Exit(errors.OK if all(check.ok or not check.needed for check in checks) else errors.REFUSED)


@app.command()
@add_shared_options("platform_file")
def alert(
    invocation: Invocation,
    test: Annotated[  # noqa: ARG001 - there is no other alert yet
        bool, typer.Option("--test", help="Say that this is only a test.")
    ] = True,
) -> None:
    """Send a test message to all whom the platform file names, and say where it arrived.

    Those who hear of problems by Telegram get theirs the whole way: through Zabbix.
    """
    from thems_jobs.cli import notify
    from thems_jobs.errors import ThemsError
    from thems_jobs.jobs.alert import send_test_alert

    platform = execute.platform_of(invocation)
    telegram = platform.zabbix.telegram if platform.zabbix else None
    if platform.messages is None and telegram is None:
        where = f"{invocation.platform_file}: messages, zabbix.telegram"
        execute.raise_usage_errors([f"{where}: they name nobody. resources/platforms/example.yaml shows how."])
    text = f"This is a test by {invocation.started_by}. All is well."
    answers = notify.send(errors.REPORT_REQUEST.people, "can you read this?", text) if platform.messages else {}
    if telegram:
        with execute.opened_clients(platform) as (clients, _):
            try:
                answers[
                    f"problems, chat {telegram.chat}: {send_test_alert(platform, clients, invocation.started_by)}"
                ] = ""
            except ThemsError as error:
                answers[f"problems, chat {telegram.chat}"] = str(error)
    for address, reason in answers.items():
        print(f"✗ {address}: {reason}" if reason else f"✓ {address}")
    raise typer.Exit(errors.REFUSED if any(answers.values()) else errors.OK)


@app.command(epilog="Example: thems-jobs node pve2")
@add_shared_options("platform_file", "as_json")
def node(
    invocation: Invocation,
    node: Annotated[str, typer.Argument(help="The Proxmox node that you want to reboot.")],
    wait: Annotated[
        bool, typer.Option("--wait", help="Wait until it has been rebooted and all is well again, for an hour at most.")
    ] = False,
    calendar: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Advise against it around the events in this calendar.")
    ] = None,
) -> None:
    """Say what to move before a Proxmox node is rebooted, and whether all is well afterwards. Changes nothing."""
    from thems_jobs.clock import Stopped, call_interruptibly
    from thems_jobs.config.events_file import read_events
    from thems_jobs.core.job import RefreshScope
    from thems_jobs.core.planners.node_reboot import check_reboot
    from thems_jobs.ops.inventory.observe import observe
    from thems_jobs.output import node_status as shown

    platform = execute.platform_of(invocation)
    events = read_events(calendar, platform.time_zone) if calendar else ()
    with execute.opened_clients(platform) as (clients, clock), execute.stop_gracefully(clock):

        def look() -> "Facts":
            facts = call_interruptibly(clock, partial(observe, platform, clients, None, RefreshScope()))
            if node not in facts.nodes:
                execute.raise_usage_errors([f"NODE: found {node!r}, expected one of {', '.join(sorted(facts.nodes))}."])
            return facts

        try:
            facts = _await_reboot(platform, node, look, clock) if wait else look()
        except Stopped:
            raise typer.Exit(errors.ABORTED) from None
    found = check_reboot(platform, facts, node, events)
    if invocation.as_json:
        print(json.dumps(shown.build_node_json(platform, facts, node, found), indent=2))
    else:
        view = shown.render_after_reboot if wait else shown.render_node
        errors.create_console(sys.stdout).print(view(platform, facts, node, found))
    against = shown.describe_missing(platform, facts, node) if wait else found.missing or found.closed
    raise typer.Exit(errors.REFUSED if against else errors.OK)


def _await_reboot(platform: "Platform", node: str, look: "Callable[[], Facts]", clock: "Clock") -> "Facts":
    """Look until a node has been rebooted and the platform is whole, or time is up, and return the last facts.

    Print what is missing whenever that changes. If the last look fails, raise its error.
    """
    from thems_jobs.errors import ThemsError, UsageError
    from thems_jobs.output import node_status as shown

    end, said = clock.now() + WAIT_S, ""
    while True:
        late = clock.now() >= end
        try:
            facts = look()
            missing = shown.describe_missing(platform, facts, node)
            if late or not missing:
                return facts
        except ThemsError as error:
            if late or isinstance(error, UsageError):
                raise
            missing = f"{error.subject}: {error.detail}"
        if missing != said:
            errors.create_console(sys.stderr).print(shown.render_waiting(missing, clock.now()), soft_wrap=True)
            said = missing
        clock.wait((), WAIT_POLL_S)
