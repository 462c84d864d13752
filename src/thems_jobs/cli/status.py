"""The commands that inspect the platform and change nothing: status, doctor, alert and node-check."""

import json
import os
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import errors, execute, prompts
from thems_jobs.cli.options import DEFAULT_PLATFORM, add_shared_options
from thems_jobs.cli.signals import stop_gracefully
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.clock import Clock
    from thems_jobs.core.facts import Facts
    from thems_jobs.core.schema.platform import Platform

WAIT_S, WAIT_POLL_S = 3600.0, 5.0  # timeout for a node's reboot, and the polling interval

app = typer.Typer(rich_markup_mode=None)


@app.command()
@add_shared_options("platform_file", "as_json")
def status(invocation: Invocation) -> None:
    """Show the state of the platform.

    The first line says whether customers can browse and buy. If they cannot, the exit code is 5.
    """
    from thems_jobs.clock import run_detached
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.core.readiness import check_readiness
    from thems_jobs.core.roles.balancer import list_page_cache_warnings
    from thems_jobs.core.roles.database.proxysql_version import list_proxysql_warnings
    from thems_jobs.core.shop.backlog import EMPTY_BACKLOG
    from thems_jobs.jobs import provision as job
    from thems_jobs.jobs.jobs_sync import list_token_warnings
    from thems_jobs.jobs.readiness import fetch_proof
    from thems_jobs.jobs.store_replicate import fetch_sync_marker
    from thems_jobs.jobs.wordpress_update import list_vulnerability_warnings
    from thems_jobs.ops.binlog_archive import observe_archive
    from thems_jobs.ops.inventory.disk_usage import list_disk_warnings
    from thems_jobs.ops.inventory.templates import list_template_stamp_warnings
    from thems_jobs.ops.monitoring.logs import find_shipping_problems
    from thems_jobs.ops.monitoring.shop import observe_shop
    from thems_jobs.ops.packages import fetch_security_updates
    from thems_jobs.ops.roles.database import observe_readers
    from thems_jobs.ops.roles.web import fetch_backlog
    from thems_jobs.ops.store_checks import list_store_warnings
    from thems_jobs.output import status as output
    from thems_jobs.run import runner

    platform = execute.load_platform(invocation)
    with execute.connect(platform) as (clients, _):
        with _spin("Checking the VMs"):
            plan, facts = runner.preview(job.job(platform, job.Parameters(), clients))
        queries = (
            lambda: observe_archive(platform, clients, observe_readers(platform, clients, facts)),
            lambda: fetch_security_updates(clients, facts),
            lambda: fetch_backlog(clients, facts) or EMPTY_BACKLOG,
            lambda: fetch_sync_marker(platform),
            lambda: check_readiness(platform, fetch_proof(platform, clients) if facts.machines else None),
            lambda: list_disk_warnings(platform, clients, facts),
            lambda: find_shipping_problems(platform, clients, facts),
            lambda: list_template_stamp_warnings(platform, clients.proxmox.fetch_resources(), clients.proxmox),
        )
        details = run_detached(lambda: clients.clock.map_parallel(lambda query: query(), queries))
        with _spin("Checking the shop"):
            health = observe_shop(platform, clients, facts)
        if health and not invocation.as_json:  # at once: the rest is slow during an outage
            errors.create_console(sys.stdout).print(output.render_health(health), soft_wrap=True)
        with _spin("Checking backups, updates, disks and logs"):
            facts, updates, backlog, replica, readiness, *found = details.result()
    warnings = [*chain(*found), *list_store_warnings(platform, facts), *list_page_cache_warnings(facts)]
    warnings += list_token_warnings(os.environ, facts.at) + list_proxysql_warnings(facts)
    vulnerabilities = list_vulnerability_warnings(platform)
    state = (platform, facts, plan, updates, vulnerabilities, backlog, warnings, replica, health, readiness)
    if invocation.as_json:
        print(json.dumps(output.build_status_json(*state), indent=2))
    else:
        errors.create_console(sys.stdout).print(output.render_status(*state))
    raise typer.Exit(ExitCode.DEGRADED if health and health.runbook else ExitCode.OK)


def _spin(text: str) -> AbstractContextManager[None]:
    """Show a spinner on a terminal. A log gets no line, so that its first is the shop's state."""
    return prompts.show_progress(text) if sys.stderr.isatty() else nullcontext()


@app.command()
@add_shared_options("platform_file", "as_json")
def doctor(invocation: Invocation) -> None:
    """Check access, prerequisites and readiness."""
    from thems_jobs.core.checks import has_passed
    from thems_jobs.jobs.doctor import run_checks
    from thems_jobs.jobs.readiness import add_readiness
    from thems_jobs.output import terminal

    platform = execute.load_platform(invocation)
    base = (invocation.platform_file or DEFAULT_PLATFORM).resolve().parent
    with execute.connect(platform) as (clients, _):
        checks = add_readiness(platform, clients, run_checks(platform, base, clients.proxmox, clients))
    if invocation.as_json:
        print(json.dumps(terminal.build_checks_json(checks), indent=2))
    else:
        errors.create_console(sys.stdout).print(terminal.render_checks(checks))
    raise typer.Exit(errors.OK if has_passed(checks) else errors.REFUSED)


@app.command()
@add_shared_options("platform_file")
def alert(
    invocation: Invocation,
    test: Annotated[  # noqa: ARG001 - test alerts are the only kind so far
        bool, typer.Option("--test", help="Optional: every alert is a test.", show_default=False)
    ] = True,
) -> None:
    """Send a test notification.

    Sends it to every configured recipient and reports each delivery. The Telegram alert goes through Zabbix.
    """
    from thems_jobs.cli import notify
    from thems_jobs.errors import ThemsError
    from thems_jobs.jobs.alert import send_test_alert

    platform = execute.load_platform(invocation)
    telegram = platform.zabbix.telegram if platform.zabbix else None
    if platform.notifications is None and telegram is None:
        where = f"{invocation.platform_file}: notifications, zabbix.telegram"
        execute.raise_usage_errors([f"{where}: neither is configured. See docs/how-to/monitoring.md."])
    text = f"This is a test by {invocation.started_by}. No action is needed."
    results = notify.send(errors.CURRENT.recipients, "test notification", text) if platform.notifications else {}
    if telegram:
        with execute.connect(platform) as (clients, _):
            try:
                result = send_test_alert(platform, clients, invocation.started_by)
                results[f"problems, chat {telegram.chat}: {result}"] = ""
            except ThemsError as error:
                results[f"problems, chat {telegram.chat}"] = str(error)
    for address, reason in results.items():
        print(f"✗ {address}: {reason}" if reason else f"✓ {address}")
    raise typer.Exit(errors.REFUSED if any(results.values()) else errors.OK)


@app.command("node-check", epilog="Example: thems-jobs node-check pve2")
@add_shared_options("platform_file", "as_json")
def node_check(
    invocation: Invocation,
    node: Annotated[str, typer.Argument(help="The Proxmox node that you want to reboot.")],
    wait: Annotated[
        bool, typer.Option("--wait", help="Wait up to an hour until it has rebooted and the platform is healthy.")
    ] = False,
    calendar: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Advise against a reboot around the events in this calendar.")
    ] = None,
) -> None:
    """Check that a node can be rebooted.

    Lists the VMs to move first. Changes nothing.
    """
    from thems_jobs.clock import Stopped, call_interruptibly
    from thems_jobs.config.events_file import read_events
    from thems_jobs.core.job import RefreshScope
    from thems_jobs.core.planners.node_reboot import check_reboot
    from thems_jobs.ops.inventory.observe import observe
    from thems_jobs.output import node_status as output

    platform = execute.load_platform(invocation)
    events = read_events(calendar, platform.time_zone) if calendar else ()
    with execute.connect(platform) as (clients, clock), stop_gracefully(clock):

        def poll() -> "Facts":
            facts = call_interruptibly(clock, partial(observe, platform, clients, None, RefreshScope()))
            if node not in facts.nodes:
                execute.raise_usage_errors([f"NODE: found {node!r}, expected one of {', '.join(sorted(facts.nodes))}."])
            return facts

        try:
            facts = _await_reboot(platform, node, poll, clock) if wait else poll()
        except Stopped:
            raise typer.Exit(errors.ABORTED) from None
    found = check_reboot(platform, facts, node, events)
    if invocation.as_json:
        print(json.dumps(output.build_node_json(platform, facts, node, found), indent=2))
    else:
        view = output.render_after_reboot if wait else output.render_node
        errors.create_console(sys.stdout).print(view(platform, facts, node, found))
    obstacles = output.describe_missing(platform, facts, node) if wait else found.missing or found.closed
    raise typer.Exit(errors.REFUSED if obstacles else errors.OK)


def _await_reboot(platform: "Platform", node: str, poll: "Callable[[], Facts]", clock: "Clock") -> "Facts":
    """Poll until the node has rebooted and the platform is healthy, or WAIT_S have passed. Return the last facts.

    Print what is still missing whenever that changes. If the last poll fails, raise its error.
    """
    from thems_jobs.errors import ThemsError, UsageError
    from thems_jobs.output import node_status as output

    end, message = clock.now() + WAIT_S, ""
    while True:
        late = clock.now() >= end
        try:
            facts = poll()
            missing = output.describe_missing(platform, facts, node)
            if late or not missing:
                return facts
        except ThemsError as error:
            if late or isinstance(error, UsageError):
                raise
            missing = f"{error.subject}: {error.detail}"
        if missing != message:
            errors.create_console(sys.stderr).print(output.render_waiting(missing, clock.now()), soft_wrap=True)
            message = missing
        clock.wait((), WAIT_POLL_S)
