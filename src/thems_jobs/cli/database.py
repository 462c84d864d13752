"""The database commands: galera-health, galera-recover, backup and restore-test."""

import json
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import errors, execute
from thems_jobs.cli.options import AskedAt, Scheduled, add_shared_options
from thems_jobs.cli.signals import stop_gracefully
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.core.job import Job
    from thems_jobs.core.schema.platform import Platform
    from thems_jobs.ops.clients import Clients

WATCH_PAUSE_S = 3.0  # pause between checks, which take a few seconds each

app = typer.Typer(rich_markup_mode=None)


@app.command("galera-health", epilog="Example: thems-jobs galera-health --for restart shop-db-2 --outage 90")
@add_shared_options("platform_file", "as_json", "report_dir", "started_by", "parameters")
def galera_health(
    invocation: Invocation,
    operation: Annotated[
        tuple[str, str] | None,
        typer.Option("--for", metavar="ACTION NAME", help="Check if NAME is safe to remove, restart, add or upgrade."),
    ] = None,
    outage: Annotated[
        float | None,
        typer.Option(metavar="SECONDS", help="Expected downtime of the member. [default: 60; upgrade 600]"),
    ] = None,
    target: Annotated[int | None, typer.Option(metavar="NUMBER", help="Cluster size after the operation.")] = None,
    accept_sst: Annotated[
        bool, typer.Option("--accept-sst", help="Allow the member to rejoin by a full state transfer (SST).")
    ] = False,
    accept_donor: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="Allow this member to be a donor during the check.")
    ] = None,
    watch: Annotated[bool, typer.Option("--watch", help="Keep checking until Ctrl-C.")] = False,
) -> None:
    """Check the Galera cluster.

    Checks every member and proxy. Changes nothing.
    """
    from thems_jobs.core.roles.database.members import get_cluster_config
    from thems_jobs.jobs import galera_health as job

    platform = execute.load_platform(invocation)
    action, name = operation or ("", "")
    parameters = job.Parameters(action, name, outage, target, accept_sst, tuple(accept_donor or ()), watch)
    if not action and get_cluster_config(platform) is None:
        execute.skip_unconfigured(platform, invocation, job.validate(platform, parameters))
    execute.raise_usage_errors(job.validate(platform, parameters))

    def make_job(clients: "Clients") -> "Job":
        return job.job(platform, parameters, clients)

    if watch:
        _watch(platform, make_job, invocation.as_json)
    else:
        execute.execute_job(platform, make_job, invocation)


@app.command("galera-recover", epilog="Example: thems-jobs galera-recover --bootstrap shop-db-2")
@add_shared_options()
def galera_recover(
    invocation: Invocation,
    bootstrap: Annotated[
        str,
        typer.Option(metavar="NAME", help="Bootstrap from this member. [default: only show which has the newest data]"),
    ] = "",
) -> None:
    """Bootstrap Galera after a full outage.

    Shows which member has the newest data. The cluster is bootstrapped only if you name it with --bootstrap.
    Without that, --yes starts the members that are switched off.
    """
    from thems_jobs.jobs import galera_recover as job

    platform = execute.load_platform(invocation)
    parameters = job.Parameters(bootstrap)
    execute.raise_usage_errors(job.validate(platform, parameters))
    only_shows = not (bootstrap or invocation.yes or invocation.expect_plan)
    invocation = replace(invocation, plan_only=invocation.plan_only or only_shows)
    execute.execute_job(platform, lambda clients: job.job(platform, parameters, clients), invocation)


@app.command(epilog="Example: thems-jobs backup --if-older 20")
@add_shared_options()
def backup(
    invocation: Invocation,
    if_older: Annotated[
        float, typer.Option(metavar="HOURS", help="Skip if the latest backup is newer than this (for cron).")
    ] = 0.0,
    asked_at_ms: AskedAt = None,
) -> None:
    """Back up the database and logs."""
    import time

    from thems_jobs.core.roles.database.members import get_cluster_config
    from thems_jobs.jobs import backup as job

    platform = execute.load_platform(invocation)
    if if_older and get_cluster_config(platform) is None and (problems := job.validate(platform)):
        execute.skip_unconfigured(platform, invocation, problems)
    execute.raise_usage_errors(job.validate(platform, if_older))
    requested_at = asked_at_ms / 1000 if asked_at_ms else time.time()
    parameters = job.Parameters(requested_at - if_older * 3600)
    execute.execute_job(platform, partial(job.job, platform, parameters), invocation, scheduled=if_older > 0)


@app.command("restore-test", epilog="Example: thems-jobs restore-test --dry-run")
@add_shared_options()
def restore_test(invocation: Invocation, scheduled: Scheduled = False) -> None:
    """Verify the latest backup.

    Restores it on a temporary VM, replays the binlog to a random moment, checks every table, and destroys the VM.
    """
    from thems_jobs.core.roles.database.members import get_cluster_config
    from thems_jobs.jobs import restore, restore_test

    platform = execute.load_platform(invocation)
    if scheduled and get_cluster_config(platform) is None:
        execute.skip_unconfigured(platform, invocation, restore.validate(platform))
    execute.raise_usage_errors(restore.validate(platform))
    execute.execute_job(platform, partial(restore_test.job, platform), invocation, scheduled=scheduled)


def _watch(platform: "Platform", make_job: "Callable[[Clients], Job]", as_json: bool) -> None:
    """Repeat a read-only job and show each result until a signal arrives.

    Exit with the code of the last result, or with ABORTED if there is none yet.
    """
    from rich.live import Live

    from thems_jobs.clock import Stopped, call_interruptibly
    from thems_jobs.core.job import RefreshScope
    from thems_jobs.output import report, terminal

    facts, plan = None, None
    with execute.connect(platform) as (clients, clock), stop_gracefully(clock):
        job = make_job(clients)
        with Live(console=errors.create_console(sys.stderr if as_json else sys.stdout)) as live, suppress(Stopped):
            while True:
                facts = call_interruptibly(clock, partial(job.observe, facts, RefreshScope(full=True)))
                plan = job.plan(facts)
                if as_json:
                    print(json.dumps(report.build_health_json(plan, facts.at)), flush=True)
                else:
                    live.update(terminal.render_health(plan, facts.at))
                clock.wait((), WATCH_PAUSE_S)
    if plan is None:
        raise typer.Exit(errors.ABORTED)
    raise typer.Exit(errors.REFUSED if plan.refusals else errors.OK)
