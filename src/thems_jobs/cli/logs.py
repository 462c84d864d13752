"""What the logs of all machines tell: `logs` finds lines."""

import json
import socket
import sys
import threading
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import endings, running
from thems_jobs.cli.options import shared_options
from thems_jobs.errors import parsing_response
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from collections.abc import Callable

    from thems_jobs.core.logs import Line

PAGE_PORT = 9428
NO_ZABBIX = "The platform file has no `zabbix`, so nobody watches: see docs/monitoring.md."

app = typer.Typer(rich_markup_mode=None)


@app.command(epilog="Example: thems-jobs logs --machine shop-web-1 --since 2h --errors")
@shared_options("platform_file", "as_json")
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
    from thems_jobs.core.logs import Wanted, once, query_of
    from thems_jobs.core.times import NoTime, read_length
    from thems_jobs.jobs.logs import logs_of

    platform = running.platform_of(invocation)
    if platform.logs is None:
        running.stop_on(
            [f"{invocation.platform_file}: it has no `logs`, so each machine keeps its own. See docs/logs.md."]
        )
    try:
        seconds = read_length(since)
    except NoTime as error:
        running.stop_on([f"--since: {error}."])
    door = _door() if page else None  # here, not in the machines' network
    with running.opened_clients(platform) as (clients, clock):
        found = logs_of(platform, clients)
        if door:
            _show_page(door, found.pass_on, "select/vmui/")
        wanted = Wanted(" ".join(text or ()), tuple(machine or ()), clock.now() - seconds, errors)
        with parsing_response("VictoriaLogs", "the log query"):
            lines = once(found.find(query_of(wanted), most))
            _print_lines(lines, platform.time_zone, invocation.as_json)
        if not follow:
            print(f"{len(lines)} lines. For more, in a browser: thems-jobs logs --page", file=sys.stderr)
            return
        for line in found.follow(query_of(replace(wanted, since=None))):
            with parsing_response("VictoriaLogs", "the live tail"):
                _print_lines([line], platform.time_zone, invocation.as_json)


@app.command("zabbix-sync", epilog="Example: thems-jobs zabbix-sync")
@shared_options("platform_file", "report_dir", "started_by", "parameters")
def zabbix_sync(
    invocation: Invocation,
    page: Annotated[bool, typer.Option("--page", help="Open the pages of our Zabbix for a browser here.")] = False,
) -> None:
    """Have Zabbix know all machines, and what only the jobs know of the platform; for a timer."""
    import os
    import time

    from thems_jobs.core.outcome import Exit
    from thems_jobs.errors import ThemsError
    from thems_jobs.jobs import alerting, provision
    from thems_jobs.jobs.jobs_sync import tokens_ending
    from thems_jobs.jobs.watching import door_to
    from thems_jobs.jobs.wordpress_update import exposed_now
    from thems_jobs.jobs.zabbix_sync import in_words, run
    from thems_jobs.run import runner

    platform, began = running.platform_of(invocation), time.time()
    if platform.zabbix is None:
        running.rest(platform, invocation, [NO_ZABBIX])
    door = _door() if page else None
    with running.opened_clients(platform) as (clients, _):
        if door:
            password, pass_on = door_to(platform, clients)
            print(f"Log in as operator with the password {password}")
            _show_page(door, pass_on, "")
        _, facts = runner.preview(provision.job(platform, provision.Parameters(), clients))
        try:
            known = exposed_now(platform), tokens_ending(os.environ, facts.at)
            seen = alerting.patiently(clients, lambda: run(platform, clients, facts, *known))
            message, silence = in_words(*seen), alerting.silence(platform, clients)
        except ThemsError as error:  # the monitoring machine may know better what it lacks
            message, silence = "", alerting.silence(platform, clients) or [str(error).rstrip(".")]
        if silence and alerting.is_upgraded(facts):
            message, silence = f"An OS upgrade is at work. Until it is over: {'; '.join(silence)}", []
        if silence:
            message = f"Nobody hears of problems: {'; '.join(silence)}. {alerting.MENDING}"
        running.end(platform, invocation, Exit.HALTED if silence else Exit.OK, message, clients, started_at=began)


def _print_lines(lines: "Sequence[Line]", zone: str, as_json: bool) -> None:
    from thems_jobs.core.logs import in_words, is_error
    from thems_jobs.shown.display import words

    console = endings.console_on(sys.stdout)
    for line in lines:
        if as_json:
            print(json.dumps(line), flush=True)
        else:
            console.print(words(in_words(line, zone), "red" if is_error(line) else ""), soft_wrap=True)


def _door() -> socket.socket:
    """Return a socket for browsers on this computer: on the usual port if it is free, else on any."""
    try:
        return socket.create_server(("127.0.0.1", PAGE_PORT))
    except OSError:
        return socket.create_server(("127.0.0.1", 0))


def _show_page(door: socket.socket, pass_on: "Callable[[socket.socket], None]", path: str) -> None:
    """Print the page's address, and bring browsers there until Ctrl-C: each connection goes through SSH."""
    print(f"http://localhost:{door.getsockname()[1]}/{path} is the page, until you press Ctrl-C.", flush=True)
    while True:
        connection, _ = door.accept()
        threading.Thread(target=pass_on, args=(connection,), daemon=True).start()
