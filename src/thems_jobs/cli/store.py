"""The command of the object store's copy in another place: store-copy."""

from functools import partial
from typing import Annotated

import typer

from thems_jobs.cli import execute
from thems_jobs.cli.options import add_shared_options
from thems_jobs.run.invocation import Invocation

app = typer.Typer(rich_markup_mode=None)


@app.command("store-copy", epilog="Example: thems-jobs store-copy")
@add_shared_options("platform_file", "as_json", "report_dir", "started_by", "parameters")
def store_copy(
    invocation: Invocation,
    lately: Annotated[
        bool, typer.Option("--lately", help="Only what is new this month, and everything once a night (for cron).")
    ] = False,
    minutes: Annotated[int, typer.Option(min=0, max=60, help="Look again every minute, for so long (for cron).")] = 0,
    delete: Annotated[
        int, typer.Option(metavar="NUMBER", min=0, help="So many objects may be deleted there, although that is much.")
    ] = 0,
    back: Annotated[
        bool, typer.Option("--back", help="Bring from the copy what our store lacks. Nothing is deleted.")
    ] = False,
) -> None:
    """Bring the copy of the object store in another place up to date, and say whether it is whole."""
    from thems_jobs.clock import Stopped, call_interruptibly
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.core.replication import ReplicationResult
    from thems_jobs.jobs import store_replicate as job

    platform, wanted = execute.platform_of(invocation), job.Parameters(lately, back, delete)
    if lately and (without := job.validate(platform)):
        execute.skip_unconfigured(platform, invocation, without)
    execute.raise_usage_errors(job.validate(platform, wanted))
    if invocation.report_dir:
        execute.make_report_dir(invocation.report_dir)
    with execute.opened_clients(platform) as (clients, clock), execute.stop_gracefully(clock):
        started_at = clock.now()
        try:
            told = call_interruptibly(clock, partial(job.replicate, platform, wanted, clock, minutes * 60.0))
        except Stopped:
            told = ReplicationResult(ExitCode.ABORTED, "Aborted on request. The next run copies what is left.")
        execute.exit_with_outcome(
            platform, invocation, told.exit, told.message, clients, started_at=started_at, refusals=told.refusals,
            warnings=told.warnings,
        )  # fmt: skip
