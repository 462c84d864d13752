"""The `tamper` command."""

from typing import Annotated

import typer

from thems_jobs.cli import execute
from thems_jobs.cli.audit import audited
from thems_jobs.cli.options import add_shared_options
from thems_jobs.run.invocation import Invocation

NO_SHOP = "No shop is open yet, so there is nothing to check."

app = typer.Typer(rich_markup_mode=None)


@app.command(epilog="Example: thems-jobs tamper --accept 3fa85f64")
@add_shared_options("platform_file", "as_json", "report_dir", "started_by", "parameters")
def tamper(
    invocation: Invocation,
    accept: Annotated[
        list[str] | None, typer.Option(metavar="ID", help="Accept this change; repeatable, or separated by commas.")
    ] = None,
) -> None:
    """List suspicious changes in the shop, or accept them.

    Compares privileged users, roles, API keys, webhooks, payment settings and the checkout page's scripts with a
    baseline. Exits with 5 if there is a change, or if the checkout page cannot be read.
    """
    from thems_jobs.core.humanize import format_count
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.jobs import tamper as job
    from thems_jobs.run.host import get_tamper_file

    platform, ids = execute.load_platform(invocation), [one for text in accept or () for one in text.split(",")]
    execute.raise_usage_errors(job.validate(platform, ids))
    memory = get_tamper_file(platform.name)
    if ids:
        with audited(platform, invocation, reports=True) as task:
            if (result := job.check_now(platform, task.clients, memory)) is None:
                execute.raise_usage_errors([NO_SHOP])
                return
            left = job.accept_changes(task.clients, result.baseline, ids).changes
            chosen = [one.describe(platform.time_zone) for one in result.baseline.changes if one.id in ids]
            task.message = f"Accepted: {'; '.join(chosen)}. {format_count(len(left), 'change is', 'changes are')} left."
    if invocation.report_dir:
        execute.make_report_dir(invocation.report_dir)
    with execute.connect(platform) as (clients, _):
        result = job.check_now(platform, clients, memory)
        message, refusals = job.describe_result(result, platform.time_zone) if result else (NO_SHOP, ())
        code = ExitCode.DEGRADED if refusals or (result and result.gap) else ExitCode.OK
        command = f"  thems-jobs tamper --accept {','.join(refusal.subject for refusal in refusals)}"
        advice = ("If all were intended, run:", command) if refusals else ()
        execute.exit_with_outcome(platform, invocation, code, message, clients, refusals=refusals, advice=advice)
