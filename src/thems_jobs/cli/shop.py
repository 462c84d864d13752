"""The commands of the shop itself: wordpress-update, wordpress-rollback, certificate, forget."""

import json
import sys
from dataclasses import asdict, replace
from functools import partial
from typing import Annotated

import typer

from thems_jobs.cli import errors, execute
from thems_jobs.cli.options import add_shared_options
from thems_jobs.run.invocation import Invocation

app = typer.Typer(rich_markup_mode=None)


@app.command("wordpress-update", epilog="Example: thems-jobs wordpress-update --plan")
@add_shared_options()
def wordpress_update(
    invocation: Invocation,
    anew: Annotated[
        bool, typer.Option("--anew", help="Make the release again, even if somebody went back from it.")
    ] = False,
    looks_right: Annotated[
        bool, typer.Option("--looks-right", help="Somebody has compared the new release's pictures in the report.")
    ] = False,
    untried: Annotated[
        bool, typer.Option("--untried", help="Do not try a new release first: it must be quick.")
    ] = False,
    hourly: Annotated[
        bool, typer.Option("--hourly", help="Stop when somebody else needs the platform, or for an event (for cron).")
    ] = False,
) -> None:
    """Bring WordPress, plugins and themes to what the site's list in git says. The first run installs the shop."""
    from thems_jobs.jobs import wordpress_update as job

    platform = execute.platform_of(invocation)
    if hourly and platform.shop is None:
        execute.skip_unconfigured(platform, invocation, job.validate(platform))
    execute.raise_usage_errors(job.validate(platform))
    delivered = execute.fetch_record(platform).delivered
    wanted = replace(
        job.prepare(platform, delivered, anew, partial(typer.echo, err=True)),
        hourly=hourly,
        looks_right=looks_right,
        untried=untried,
    )
    execute.execute_job(platform, partial(job.job, platform, wanted), invocation, scheduled=hourly)


@app.command("wordpress-rollback", epilog="Example: thems-jobs wordpress-rollback --plan")
@add_shared_options()
def wordpress_rollback(invocation: Invocation) -> None:
    """Give all visitors the release from before the last update."""
    from thems_jobs.jobs import wordpress_rollback as job
    from thems_jobs.jobs import wordpress_update

    platform = execute.platform_of(invocation)
    execute.raise_usage_errors(wordpress_update.validate(platform))
    execute.execute_job(platform, partial(job.job, platform), invocation)


@app.command(epilog="Example: thems-jobs certificate --plan")
@add_shared_options()
def certificate(
    invocation: Invocation,
    nightly: Annotated[
        bool, typer.Option("--nightly", help="Stop when somebody else needs the platform (for cron).")
    ] = False,
) -> None:
    """Get the certificate for HTTPS, renew it in time, and bring it to all balancers.

    Machines that show one another certificates get new ones, too, long before theirs end.
    """
    from thems_jobs.jobs import certificate as job

    platform = execute.platform_of(invocation)
    if nightly and (without := job.validate(platform)):
        execute.skip_unconfigured(platform, invocation, without)
    execute.raise_usage_errors(job.validate(platform))
    execute.execute_job(platform, partial(job.job, platform), invocation, scheduled=nightly)


@app.command(epilog="Example: thems-jobs forget /wp-content/uploads/2026/12/hat.jpg")
@add_shared_options("platform_file", "plan", "yes", "as_json")
def forget(
    invocation: Invocation,
    paths: Annotated[
        list[str], typer.Argument(metavar="PATH...", help="Addresses of pictures or pages, as browsers show them.")
    ],
) -> None:
    """Remove a picture with all its sizes, or a page from memory, everywhere; then ask who still shows it.

    Old versions of a picture are removed, too, so nobody can bring it back.
    """
    from thems_jobs.jobs import purge as job
    from thems_jobs.output import purge as shown

    platform = execute.platform_of(invocation)
    wanted = job.read(platform, paths)
    console = errors.create_console(sys.stderr if invocation.as_json else sys.stdout)
    with execute.opened_clients(platform) as (clients, _):
        found = job.find_versions(platform, wanted)
        console.print(shown.render_targets(found.wanted, found.versions), soft_wrap=True)
        if invocation.plan_only:
            return
        if not invocation.yes and not (sys.stdin.isatty() and typer.confirm("Remove this for ever?", err=True)):
            print("Nothing was changed. To do it without a question: --yes", file=sys.stderr)
            raise typer.Exit(errors.REFUSED)
        answers = job.purge(platform, clients, found)
    if invocation.as_json:
        print(json.dumps([asdict(answer) for answer in answers], indent=2))
    console.print(shown.render_results(answers), soft_wrap=True)
    raise typer.Exit(shown.choose_exit_code(answers))
