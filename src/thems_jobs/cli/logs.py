"""The monitoring commands: logs, dashboard and zabbix-sync."""

import json
import socket
import sys
import threading
import time
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import audit, errors, execute
from thems_jobs.cli.options import add_shared_options
from thems_jobs.errors import parsing_response
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from collections.abc import Callable

    from thems_jobs.core.logs import Line, LogQuery
    from thems_jobs.core.schema.platform import Platform

UI_PORT = 9428
NO_ZABBIX = "The platform file has no `zabbix`, so monitoring is off: see docs/how-to/monitoring.md."

app = typer.Typer(rich_markup_mode=None)


@app.command(epilog="Example: thems-jobs logs --machine shop-web-1 --since 2h --errors")
@add_shared_options("platform_file", "as_json")
def logs(
    invocation: Invocation,
    text: Annotated[list[str] | None, typer.Argument(help="Words that an entry must contain.")] = None,
    machine: Annotated[list[str] | None, typer.Option(metavar="NAME", help="Only entries from this VM.")] = None,
    since: Annotated[str, typer.Option(help="How far back: 30m, 12h or 2 days.")] = "1h",
    errors: Annotated[bool, typer.Option("--errors", help="Only errors and failed requests.")] = False,
    follow: Annotated[bool, typer.Option("--follow", help="Stream new entries until Ctrl-C.")] = False,
    limit: Annotated[int, typer.Option("--limit", min=1, help="Show at most this many of the newest entries.")] = 200,
    web_ui: Annotated[bool, typer.Option("--web-ui", help="Forward the VictoriaLogs web UI to localhost.")] = False,
) -> None:
    """Search the logs of all VMs.

    Without a log server, shows the web servers' PHP errors, or with `--machine jobs` this user's audit log.
    """
    from thems_jobs.core.logs import LogQuery, build_filter, deduplicate, parse_time
    from thems_jobs.core.times import TimeParseError, parse_duration
    from thems_jobs.ops.monitoring.logs import follow_logs, open_logs

    platform = execute.load_platform(invocation)
    if platform.logs is None and web_ui:
        execute.raise_usage_errors(
            [f"{invocation.platform_file}: it has no `logs`, so there is no log server. See docs/how-to/logs.md."]
        )
    try:
        seconds = parse_duration(since)
    except TimeParseError as error:
        execute.raise_usage_errors([f"--since: {error}."])
    if platform.logs is None:
        query = LogQuery(" ".join(text or ()), tuple(machine or ()), time.time() - seconds, errors)
        _show_without_server(platform, invocation, query, limit, follow)
        return
    listener = _open_listener() if web_ui else None  # before entering the VMs' network namespace
    with execute.connect(platform) as (clients, clock):
        server = open_logs(platform, clients)
        if listener:
            _serve_ui(listener, server.forward, "select/vmui/")
        query = LogQuery(" ".join(text or ()), tuple(machine or ()), clock.now() - seconds, errors)
        with parsing_response("VictoriaLogs", "the log query"):
            lines = deduplicate(found := server.find(build_filter(query), limit))
            _print_lines(lines, platform.time_zone, invocation.as_json)
            for name in () if lines else query.machines:
                if not server.find(build_filter(LogQuery("", (name,), None)), 1):
                    print(f"The log server has no entries at all from {name!r}. Check the name.", file=sys.stderr)
        if not follow:
            print(f"{len(lines)} entries. To browse more: thems-jobs logs --web-ui", file=sys.stderr)
            return
        with parsing_response("VictoriaLogs", "the log query"):
            query = replace(query, since=parse_time(lines[0])) if len(found) == limit else query  # skip older ones
            for new in follow_logs(server, clock, query, lines):
                _print_lines(new, platform.time_zone, invocation.as_json)


def _show_without_server(
    platform: "Platform", invocation: Invocation, query: "LogQuery", limit: int, follow: bool
) -> None:
    """Print the web servers' merged error logs, or the control node's audit log. Exit with 5 if a VM's are missing."""
    from thems_jobs.core.logs import deduplicate, is_match
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.ops.chores.php_errors import fetch_php_errors, select_web_servers
    from thems_jobs.ops.monitoring.logs import FOLLOW_OVERLAP_S, POLL_S

    if query.machines == ("jobs",):
        entries = deduplicate(line for line in audit.read_audit_log(platform) if is_match(line, query))
        _print_lines(entries[-limit:], platform.time_zone, invocation.as_json)
        return
    with audit.audited(platform, invocation, ["logs"]) as task:
        machines, shown = select_web_servers(platform, task.clients, query.machines), set[str]()
        while True:
            lines, warnings = fetch_php_errors(task.clients, machines, query, limit)
            new = [line for line in deduplicate(lines)[-limit:] if str(line) not in shown]
            _print_lines(new, platform.time_zone, invocation.as_json)
            sys.stderr.writelines(f"{warning}\n" for warning in warnings if warning not in shown)
            if not follow:
                break
            shown |= {*map(str, lines), *warnings}
            query = replace(query, since=max(query.since or 0, time.time() - FOLLOW_OVERLAP_S))
            task.clients.clock.wait([], POLL_S)
        task.code = ExitCode.DEGRADED if warnings else ExitCode.OK
        task.message = f"{len(new)} entries in the web servers' error logs."
        print(f"{task.message} All other logs need a log server: docs/how-to/logs.md", file=sys.stderr)
    raise typer.Exit(task.code)


@app.command(epilog="Example: thems-jobs dashboard")
@add_shared_options("platform_file")
def dashboard(invocation: Invocation) -> None:
    """Open the shop's dashboard in Zabbix.

    Forwards the Zabbix web UI to localhost, and prints its URL and the login. With `zabbix.url`, prints only the URL.
    """
    from thems_jobs.ops.monitoring.zabbix import open_ui_tunnel, open_zabbix, sync_dashboard

    platform = execute.load_platform(invocation)
    if platform.zabbix is None:
        execute.raise_usage_errors([NO_ZABBIX])
        return
    listener = None if platform.zabbix.url else _open_listener()  # before entering the VMs' network namespace
    with execute.connect(platform) as (clients, _):
        path = sync_dashboard(platform, open_zabbix(platform, clients))
        if listener is None:
            print(f"{platform.zabbix.url.rstrip('/')}/{path}")
            return
        password, forward = open_ui_tunnel(platform, clients)
        print(f"Log in as operator with the password {password}")
        _serve_ui(listener, forward, "")


@app.command("zabbix-sync", epilog="Example: thems-jobs zabbix-sync")
@add_shared_options("platform_file", "report_dir", "started_by", "parameters")
def zabbix_sync(invocation: Invocation) -> None:
    """Sync hosts and status to Zabbix."""
    import os
    from functools import partial

    from thems_jobs.core.job import RefreshScope
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.errors import ThemsError
    from thems_jobs.jobs import alert, provision
    from thems_jobs.jobs.jobs_sync import find_token_warnings
    from thems_jobs.jobs.wordpress_update import find_vulnerabilities
    from thems_jobs.jobs.zabbix_sync import HostStatus, format_sync_result, run
    from thems_jobs.run.host import get_tamper_file

    platform, started_at = execute.load_platform(invocation), time.time()
    if platform.zabbix is None:
        execute.skip_unconfigured(platform, invocation, [NO_ZABBIX])
    with execute.connect(platform) as (clients, _):
        observe = partial(provision.job(platform, provision.Parameters(), clients).observe, None, RefreshScope())
        facts = observe()
        try:
            warnings = find_vulnerabilities(platform), find_token_warnings(os.environ, facts.at)
            host = HostStatus(get_tamper_file(platform.name), *warnings, os.environ.get("THEMS_REJECTED"))
            result = alert.retry_zabbix(clients, lambda: run(platform, clients, facts, host, observe))
            message, problems = format_sync_result(*result), alert.alerting_problems(platform, clients)
        except ThemsError as error:  # the monitoring VM may report a more specific cause
            message, problems = "", alert.alerting_problems(platform, clients) or [str(error).rstrip(".")]
        if problems and (alert.is_monitor_in_work(platform, facts) or alert.is_monitor_in_work(platform, observe())):
            message, problems = f"A run works on the monitor. Until it ends: {'; '.join(problems)}", []
        if problems:
            message = f"Alerts are not being delivered: {'; '.join(problems)}. {alert.REMEDY}"
        execute.exit_with_outcome(
            platform, invocation, ExitCode.HALTED if problems else ExitCode.OK, message, clients, started_at=started_at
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
    """Return a listening socket on localhost: on UI_PORT if that is free, else on any port."""
    try:
        return socket.create_server(("127.0.0.1", UI_PORT))
    except OSError:
        return socket.create_server(("127.0.0.1", 0))


def _serve_ui(listener: socket.socket, forward: "Callable[[socket.socket], None]", path: str) -> None:
    """Print the web UI's URL, and forward each connection over SSH until Ctrl-C."""
    print(f"http://localhost:{listener.getsockname()[1]}/{path} serves the web UI until you press Ctrl-C.", flush=True)
    while True:
        connection, _ = listener.accept()
        threading.Thread(target=forward, args=(connection,), daemon=True).start()
