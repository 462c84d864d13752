"""The commands of the database cluster: galera-health, galera-recover, backup, restore-test, restore."""

import json
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import errors, execute
from thems_jobs.cli.options import AskedAt, add_shared_options
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.core.job import Job
    from thems_jobs.core.schema.platform import Platform
    from thems_jobs.ops.clients import Clients

WATCH_PAUSE_S = 3.0  # between two checks, which take some seconds themselves

app = typer.Typer(rich_markup_mode=None)


@app.command("galera-health", epilog="Example: thems-jobs galera-health --for restart shop-db-2 --outage 90")
@add_shared_options("platform_file", "as_json", "report_dir", "started_by", "parameters")
def galera_health(
    invocation: Invocation,
    asked: Annotated[
        tuple[str, str] | None,
        typer.Option(
            "--for",
            metavar="ACTION NAME",
            help="Is it safe to remove, restart, add or upgrade this member?",
        ),
    ] = None,
    outage: Annotated[
        float | None,
        typer.Option(metavar="SECONDS", help="How long the member will be away. [default: 60; upgrade 600]"),
    ] = None,
    target: Annotated[
        int | None, typer.Option(metavar="NUMBER", help="How many members the cluster is to have in the end.")
    ] = None,
    accept_sst: Annotated[
        bool, typer.Option("--accept-sst", help="Accept that the member comes back by a full copy (SST).")
    ] = False,
    accept_donor: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="Accept that this member is a donor at the moment.")
    ] = None,
    watch: Annotated[bool, typer.Option("--watch", help="Keep checking until Ctrl-C.")] = False,
) -> None:
    """Check every member and proxy of the database cluster. Changes nothing."""
    from thems_jobs.core.roles.database.members import get_cluster_config
    from thems_jobs.jobs import galera_health as job

    platform = execute.platform_of(invocation)
    action, name = asked or ("", "")
    wanted = job.Parameters(action, name, outage, target, accept_sst, tuple(accept_donor or ()))
    if not action and get_cluster_config(platform) is None:
        execute.skip_unconfigured(platform, invocation, job.validate(platform, wanted))
    execute.raise_usage_errors(job.validate(platform, wanted))

    def make_job(clients: "Clients") -> "Job":
        return job.job(platform, wanted, clients)

    if watch:
        _follow(platform, make_job, invocation.as_json)
    else:
        execute.execute_job(platform, make_job, invocation)


@app.command("galera-recover", epilog="Example: thems-jobs galera-recover --bootstrap shop-db-2")
@add_shared_options()
def galera_recover(
    invocation: Invocation,
    bootstrap: Annotated[
        str,
        typer.Option(
            metavar="NAME",
            help="Start the cluster from this machine's data. [default: only show whose is the newest]",
        ),
    ] = "",
) -> None:
    """Recover the database cluster after a full crash.

    Shows which machine has the newest data. The cluster is started from it only if you name it with --bootstrap.
    """
    from thems_jobs.jobs import galera_recover as job

    platform = execute.platform_of(invocation)
    wanted = job.Parameters(bootstrap)
    execute.raise_usage_errors(job.validate(platform, wanted))
    invocation = replace(invocation, plan_only=invocation.plan_only or not bootstrap)
    execute.execute_job(platform, lambda clients: job.job(platform, wanted, clients), invocation)


@app.command(epilog="Example: thems-jobs backup --if-older 20")
@add_shared_options()
def backup(
    invocation: Invocation,
    if_older: Annotated[
        float, typer.Option(metavar="HOURS", help="Make one only if the newest is older than this (for cron).")
    ] = 0.0,
    asked_at_ms: AskedAt = None,
) -> None:
    """Copy all data of the database while it serves, and the logs of all machines."""
    import time

    from thems_jobs.core.roles.database.members import get_cluster_config
    from thems_jobs.jobs import backup as job

    platform = execute.platform_of(invocation)
    if if_older and get_cluster_config(platform) is None and (without := job.validate(platform)):
        execute.skip_unconfigured(platform, invocation, without)
    execute.raise_usage_errors(job.validate(platform, if_older))
    asked_at = asked_at_ms / 1000 if asked_at_ms else time.time()
    wanted = job.Parameters(asked_at - if_older * 3600)
    execute.execute_job(platform, partial(job.job, platform, wanted), invocation, scheduled=if_older > 0)


@app.command("restore-test", epilog="Example: thems-jobs restore-test --plan")
@add_shared_options()
def restore_test(
    invocation: Invocation,
    nightly: Annotated[
        bool, typer.Option("--nightly", help="Stop when somebody else needs the platform (for cron).")
    ] = False,
) -> None:
    """Start a database from the newest backup on a spare machine, check all its tables, and remove it again."""
    from thems_jobs.core.roles.database.members import get_cluster_config
    from thems_jobs.jobs import restore, restore_test

    platform = execute.platform_of(invocation)
    if nightly and get_cluster_config(platform) is None:
        execute.skip_unconfigured(platform, invocation, restore.validate(platform))
    execute.raise_usage_errors(restore.validate(platform))
    execute.execute_job(platform, partial(restore_test.job, platform), invocation, scheduled=nightly)


@app.command(epilog="Example: thems-jobs restore shop-db-3-20261201T010000Z --plan")
@add_shared_options()
def restore(
    invocation: Invocation,
    name: Annotated[
        str, typer.Argument(metavar="BACKUP", help="The backup to go back to; if none is named, list them.")
    ] = "",
    anew: Annotated[bool, typer.Option("--anew", help="Go back to it even if that was done before.")] = False,
    asked_at_ms: AskedAt = None,
) -> None:
    """Give the whole database cluster the data of a backup. The shop is down meanwhile.

    The present data is copied first.
    """
    import time

    from thems_jobs.jobs import restore as job

    platform = execute.platform_of(invocation)
    execute.raise_usage_errors(job.validate(platform))
    asked_at = asked_at_ms / 1000 if asked_at_ms else time.time()
    wanted = job.Parameters(name, asked_at if anew else 0.0)
    execute.execute_job(
        platform, partial(job.job, platform, wanted), replace(invocation, plan_only=invocation.plan_only or not name)
    )


def _follow(platform: "Platform", make_job: "Callable[[Clients], Job]", as_json: bool) -> None:
    """Given a job whose plan has no steps, repeat it and show each result. Exit with the last verdict.

    A signal ends it, also while it looks; without any verdict it is aborted.
    """
    from rich.live import Live

    from thems_jobs.clock import Stopped, call_interruptibly
    from thems_jobs.core.job import RefreshScope
    from thems_jobs.output import report, terminal

    facts, plan = None, None
    with execute.opened_clients(platform) as (clients, clock), execute.stop_gracefully(clock):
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
