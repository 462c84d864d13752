"""The `thems-jobs lab` commands for logs, alerts, Debian packages and scheduled jobs."""

import signal
import threading
import time
from typing import Annotated

import typer

from thems_jobs.lab import monitor, schedule, telegram, zabbix_packages
from thems_jobs.lab.cli.common import (
    DEGRADED,
    REFUSED,
    CacheOption,
    DirOption,
    exit_on_error,
    find_running_lab,
    require_running_lab,
)
from thems_jobs.lab.layout import DEFAULT_DIRECTORY

monitoring = typer.Typer(rich_markup_mode=None)


@monitoring.command("log-server")
def add_log_server(directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Add a log server. The next template build needs Go to build VictoriaLogs.

    Example: thems-jobs lab log-server && thems-jobs template build monitor --yes && thems-jobs provision
    """
    with exit_on_error(REFUSED):
        layout, _ = find_running_lab(directory)
        changed = monitor.add_log_server(layout)
    print(f"{layout.platform} {'now has a log server' if changed else 'already has a log server'}.")
    print("Next: thems-jobs template build monitor --yes && thems-jobs provision")


@monitoring.command("zabbix")
def enable_zabbix(directory: DirOption = DEFAULT_DIRECTORY, cache: CacheOption = None) -> None:
    """Add Zabbix, the log server that it runs on, and a fake Telegram chat for its alerts.

    Example: thems-jobs lab zabbix && thems-jobs template build --yes && thems-jobs provision
    """
    with exit_on_error(REFUSED):
        layout = require_running_lab(directory)
        folder = (cache or layout.cache).absolute()
        monitor.add_log_server(layout)
        changed = monitor.enable_zabbix(layout, folder)
    print(f"{layout.platform} {'now enables Zabbix' if changed else 'already enables Zabbix'}.")
    print("Next: thems-jobs template build --yes && thems-jobs provision")


@monitoring.command("packages")
def offer_packages(
    names: Annotated[list[str], typer.Argument(metavar="NAME...", help="Debian packages.")],
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Offer Debian packages to the lab's VMs, which cannot reach Debian, for `packages` in the site manifest.

    Example: thems-jobs lab packages ghostscript
    """
    with exit_on_error(REFUSED):
        layout, _ = find_running_lab(directory)
        zabbix_packages.publish(layout, layout.cache.absolute(), "packages", names)
    print(f"The lab's APT repository now has {', '.join(names)}.")


@monitoring.command("telegram")
def show_chat(
    follow: Annotated[bool, typer.Option("--follow", help="Keep showing new messages, until Ctrl-C.")] = False,
    until: Annotated[str | None, typer.Option(help="Follow until a message contains this text.")] = None,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Show the alerts in the lab's fake Telegram chat. None leaves the lab.

    Example: thems-jobs lab telegram --follow
    """
    shown = 0
    with exit_on_error(REFUSED):
        layout, _ = find_running_lab(directory)
        while True:
            new = telegram.read_messages(layout)[shown:]
            shown += len(new)
            for message in new:
                print(telegram.format_message(message), flush=True)
            if not (follow or until) or any(until and until in message.text for message in new):
                break
            time.sleep(1)
    if not shown:
        print("The chat has no message yet. Send one with: thems-jobs alert --test")


@monitoring.command("schedule")
def run_scheduled_jobs(
    once: Annotated[bool, typer.Option("--once", help="Run each job once. Exit with 5 if any fails.")] = False,
    every: Annotated[
        float | None, typer.Option(min=1, help="Seconds between two runs of a job. [default: as in Jenkins]")
    ] = None,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Run the scheduled jobs as Jenkins would, until Ctrl-C.

    These are zabbix-sync, galera-health, scale --expire and warm-pool, if the platform needs them.

    Example: thems-jobs lab schedule --every 60
    """
    with exit_on_error(REFUSED):
        layout, _ = find_running_lab(directory)
        jobs = schedule.list_jobs(layout)
        if once:
            codes = [_print_run(job, *schedule.run_job(layout, job)) for job in jobs]
            raise typer.Exit(DEGRADED if any(codes) else 0)
    stop = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stop.set())
    threads = []
    for job in jobs:
        every_s = every or job.every_min * 60
        print(f"Every {every_s:g} s: thems-jobs {job.arguments}", flush=True)
        threads.append(threading.Thread(target=schedule.repeat_job, args=(layout, job, every_s, stop, _print_run)))
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


def _print_run(job: schedule.ScheduledJob, code: int, output: str) -> int:
    """Print a finished run, and return its exit code."""
    print(f"--- {time.strftime('%H:%M:%S')}, thems-jobs {job.arguments}: exit {code}\n{output.rstrip()}\n", flush=True)
    return code
