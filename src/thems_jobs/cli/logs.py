"""What the logs of all machines tell: `logs` finds lines."""

import json
import socket
import sys
import threading
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import errors, execute
from thems_jobs.cli.options import add_shared_options
from thems_jobs.errors import parsing_response
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from collections.abc import Callable

    from thems_jobs.core.logs import Line

UI_PORT = 9428
NO_ZABBIX = "The platform file has no `zabbix`, so nobody watches: see docs/monitoring.md."

app = typer.Typer(rich_markup_mode=None)


@app.command(epilog="Example: thems-jobs logs --machine shop-web-1 --since 2h --errors")
@add_shared_options("platform_file", "as_json")
def logs(
    invocation: Invocation,
    text: Annotated[list[str] | None, typer.Argument(help="Words that a line must have.")] = None,
    machine: Annotated[list[str] | None, typer.Option(metavar="NAME", help="Only of this machine.")] = None,
    since: Annotated[str, typer.Option(help="How far back: 30m, 12h or 2 days.")] = "1h",
    errors: Annotated[bool, typer.Option("--errors", help="Only errors, and requests that failed.")] = False,
    follow: Annotated[bool, typer.Option("--follow", help="Go on with new lines until Ctrl-C.")] = False,
    most: Annotated[int, typer.Option("--count", min=1, help="So many lines at most, the newest.")] = 200,
    page: Annotated[bool, typer.Option("--page", help="Open VictoriaLogs' own web page for a browser here.")] = False,
) -> None:
    """Find lines in the logs of all machines."""
    from thems_jobs.core.logs import LogQuery, build_filter, deduplicate
    from thems_jobs.core.times import TimeParseError, parse_duration
    from thems_jobs.ops.monitoring.logs import open_logs

    platform = execute.platform_of(invocation)
    if platform.logs is None:
        execute.raise_usage_errors(
            [f"{invocation.platform_file}: it has no `logs`, so each machine keeps its own. See docs/logs.md."]
        )
    try:
        seconds = parse_duration(since)
    except TimeParseError as error:
        execute.raise_usage_errors([f"--since: {error}."])
    door = _open_listener() if page else None  # here, not in the machines' network
    with execute.opened_clients(platform) as (clients, clock):
        found = open_logs(platform, clients)
        if door:
            _serve_ui(door, found.forward, "select/vmui/")
        wanted = LogQuery(" ".join(text or ()), tuple(machine or ()), clock.now() - seconds, errors)
        with parsing_response("VictoriaLogs", "the log query"):
            lines = deduplicate(found.find(build_filter(wanted), most))
            _print_lines(lines, platform.time_zone, invocation.as_json)
        if not follow:
            print(f"{len(lines)} lines. For more, in a browser: thems-jobs logs --page", file=sys.stderr)
            return
        for line in found.follow(build_filter(replace(wanted, since=None))):
            with parsing_response("VictoriaLogs", "the live tail"):
                _print_lines([line], platform.time_zone, invocation.as_json)


@app.command("zabbix-sync", epilog="Example: thems-jobs zabbix-sync")
@add_shared_options("platform_file", "report_dir", "started_by", "parameters")
def zabbix_sync(
    invocation: Invocation,
    page: Annotated[bool, typer.Option("--page", help="Open the pages of our Zabbix for a browser here.")] = False,
) -> None:
    """Have Zabbix know all machines, and what only the jobs know of the platform; for a timer."""
    import os
    import time

    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.errors import ThemsError
    from thems_jobs.jobs import alert, provision
    from thems_jobs.jobs.jobs_sync import list_token_warnings
    from thems_jobs.jobs.wordpress_update import list_vulnerability_warnings
    from thems_jobs.jobs.zabbix_sync import format_sync_result, run
    from thems_jobs.ops.monitoring.zabbix import open_ui_tunnel
    from thems_jobs.run import runner

    platform, began = execute.platform_of(invocation), time.time()
    if platform.zabbix is None:
        execute.skip_unconfigured(platform, invocation, [NO_ZABBIX])
    door = _open_listener() if page else None
    with execute.opened_clients(platform) as (clients, _):
        if door:
            password, pass_on = open_ui_tunnel(platform, clients)
            print(f"Log in as operator with the password {password}")
            _serve_ui(door, pass_on, "")
        _, facts = runner.preview(provision.job(platform, provision.Parameters(), clients))
        try:
            known = list_vulnerability_warnings(platform), list_token_warnings(os.environ, facts.at)
            seen = alert.retry_zabbix(clients, lambda: run(platform, clients, facts, *known))
            message, silence = format_sync_result(*seen), alert.alerting_problems(platform, clients)
        except ThemsError as error:  # the monitoring machine may know better what it lacks
            message, silence = "", alert.alerting_problems(platform, clients) or [str(error).rstrip(".")]
        if silence and alert.is_upgrade_running(facts):
            message, silence = f"An OS upgrade is at work. Until it is over: {'; '.join(silence)}", []
        if silence:
            message = f"Nobody hears of problems: {'; '.join(silence)}. {alert.REMEDY}"
        execute.exit_with_outcome(
            platform, invocation, ExitCode.HALTED if silence else ExitCode.OK, message, clients, started_at=began
        )


def _print_lines(lines: "Sequence[Line]", zone: str, as_json: bool) -> None:
    from thems_jobs.core.logs import format_entry, is_error
    from thems_jobs.output.terminal import make_text

    console = errors.create_console(sys.stdout)
    for line in lines:
        if as_json:
            print(json.dumps(line), flush=True)
        else:
            console.print(make_text(format_entry(line, zone), "red" if is_error(line) else ""), soft_wrap=True)


def _open_listener() -> socket.socket:
    """Return a socket for browsers on this computer: on the usual port if it is free, else on any."""
    try:
        return socket.create_server(("127.0.0.1", UI_PORT))
    except OSError:
        return socket.create_server(("127.0.0.1", 0))


def _serve_ui(door: socket.socket, pass_on: "Callable[[socket.socket], None]", path: str) -> None:
    """Print the page's address, and bring browsers there until Ctrl-C: each connection goes through SSH."""
    print(f"http://localhost:{door.getsockname()[1]}/{path} is the page, until you press Ctrl-C.", flush=True)
    while True:
        connection, _ = door.accept()
        threading.Thread(target=pass_on, args=(connection,), daemon=True).start()
