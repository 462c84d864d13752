"""The command store-replicate: offsite replication of object storage."""

from functools import partial
from typing import Annotated

import typer

from thems_jobs.cli import execute
from thems_jobs.cli.options import add_shared_options
from thems_jobs.cli.signals import stop_gracefully
from thems_jobs.run.invocation import Invocation

app = typer.Typer(rich_markup_mode=None)


@app.command("store-replicate", epilog="Example: thems-jobs store-replicate --incremental")
@add_shared_options("platform_file", "plan", "as_json", "report_dir", "started_by", "parameters")
def store_replicate(
    invocation: Invocation,
    incremental: Annotated[
        bool, typer.Option("--incremental", help="Copy only new objects; compare all nightly (for cron).")
    ] = False,
    loop_minutes: Annotated[int, typer.Option(min=0, max=60, help="Repeat every 45 s for this long (for cron).")] = 0,
    max_delete: Annotated[
        int, typer.Option(metavar="NUMBER", min=0, help="Allow deleting this many objects from the replica.")
    ] = 0,
    from_replica: Annotated[
        bool, typer.Option("--from-replica", help="Restore missing objects from the replica. Deletes nothing.")
    ] = False,
    take_over: Annotated[
        bool, typer.Option("--take-over", help="Restore missing objects, and make this site the replica's only writer.")
    ] = False,
) -> None:
    """Replicate object storage offsite."""
    from thems_jobs.clock import Stopped, call_interruptibly
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.core.replication import ReplicationResult
    from thems_jobs.jobs import store_replicate as job

    platform = execute.load_platform(invocation)
    parameters = job.Parameters(incremental, from_replica, max_delete, invocation.plan_only, take_over)
    if incremental and (problems := job.validate(platform)):
        execute.skip_unconfigured(platform, invocation, problems)
    execute.raise_usage_errors(job.validate(platform, parameters))
    if invocation.report_dir:
        execute.make_report_dir(invocation.report_dir)
    with execute.connect(platform) as (clients, clock), stop_gracefully(clock):
        started_at = clock.now()
        try:
            result = call_interruptibly(clock, partial(job.replicate, platform, parameters, clock, loop_minutes * 60.0))
        except Stopped:
            result = ReplicationResult(
                ExitCode.ABORTED, "Aborted on request. The next run copies the remaining objects."
            )
        execute.exit_with_outcome(  # a logged dry run would hide the alert about missed runs
            platform, invocation, result.exit, result.message, None if parameters.dry_run else clients,
            started_at=started_at, refusals=result.refusals, warnings=result.warnings,
        )  # fmt: skip
