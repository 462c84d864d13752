"""The shop commands: wordpress-update, wordpress-rollback, certificate and purge."""

import json
import sys
from dataclasses import asdict, replace
from functools import partial
from typing import Annotated

import typer

from thems_jobs.cli import errors, execute
from thems_jobs.cli.options import Scheduled, add_shared_options
from thems_jobs.run.invocation import Invocation

app = typer.Typer(rich_markup_mode=None)


@app.command("wordpress-update", epilog="Example: thems-jobs wordpress-update --dry-run")
@add_shared_options()
def wordpress_update(
    invocation: Invocation,
    force: Annotated[bool, typer.Option("--force", help="Rebuild the release, even if it was rolled back.")] = False,
    accept_visual_changes: Annotated[
        bool, typer.Option("--accept-visual-changes", help="Deploy although the screenshots in the report differ.")
    ] = False,
    skip_staging: Annotated[bool, typer.Option("--skip-staging", help="Deploy without the staging test.")] = False,
    scheduled: Annotated[
        bool, typer.Option("--scheduled", help="Yield to other runs and to events (for cron).")
    ] = False,
) -> None:
    """Test and deploy WordPress updates.

    Updates core, plugins and themes as far as the site manifest allows. The first run installs the shop.
    """
    from thems_jobs.jobs import wordpress_update as job

    platform = execute.load_platform(invocation)
    if scheduled and platform.shop is None:
        execute.skip_unconfigured(platform, invocation, job.validate(platform))
    execute.raise_usage_errors(job.validate(platform))
    releases = execute.fetch_record(platform).delivered
    parameters = replace(
        job.prepare(platform, releases, force, partial(typer.echo, err=True)),
        scheduled=scheduled,
        accept_visual_changes=accept_visual_changes,
        skip_staging=skip_staging,
    )
    execute.execute_job(platform, partial(job.job, platform, parameters), invocation, scheduled=scheduled)


@app.command("wordpress-rollback", epilog="Example: thems-jobs wordpress-rollback --dry-run")
@add_shared_options()
def wordpress_rollback(invocation: Invocation) -> None:
    """Roll back to the previous release."""
    from thems_jobs.jobs import wordpress_rollback as job
    from thems_jobs.jobs import wordpress_update

    platform = execute.load_platform(invocation)
    execute.raise_usage_errors(wordpress_update.validate(platform))
    execute.execute_job(platform, partial(job.job, platform), invocation)


@app.command(epilog="Example: thems-jobs certificate --dry-run")
@add_shared_options()
def certificate(invocation: Invocation, scheduled: Scheduled = False) -> None:
    """Issue and renew TLS certificates.

    Installs the public certificate on all load balancers, and renews the VMs' mTLS certificates well before expiry.
    """
    from thems_jobs.jobs import certificate as job

    platform = execute.load_platform(invocation)
    if scheduled and (problems := job.validate(platform)):
        execute.skip_unconfigured(platform, invocation, problems)
    execute.raise_usage_errors(job.validate(platform))
    execute.execute_job(platform, partial(job.job, platform), invocation, scheduled=scheduled)


@app.command(epilog="Example: thems-jobs purge /wp-content/uploads/2026/12/hat.jpg")
@add_shared_options("platform_file", "plan", "yes", "as_json")
def purge(
    invocation: Invocation,
    paths: Annotated[list[str], typer.Argument(metavar="PATH...", help="URLs or paths of pages or media files.")],
) -> None:
    """Purge cached pages or delete media.

    Deletes a media file permanently, with all its sizes and versions. Then checks that no cache still serves it.
    """
    from thems_jobs.jobs import purge as job
    from thems_jobs.output import purge as output

    platform = execute.load_platform(invocation)
    parameters = job.read(platform, paths)
    console = errors.create_console(sys.stderr if invocation.as_json else sys.stdout)
    with execute.connect(platform) as (clients, _):
        found = job.find_versions(platform, parameters)
        console.print(output.render_targets(found.wanted, found.versions), soft_wrap=True)
        if invocation.plan_only:
            return
        if not invocation.yes and not (sys.stdin.isatty() and typer.confirm("Delete permanently?", err=True)):
            print("Nothing was changed. To skip the confirmation, use --yes.", file=sys.stderr)
            raise typer.Exit(errors.REFUSED)
        results = job.purge(platform, clients, found)
    if invocation.as_json:
        print(json.dumps([asdict(result) for result in results], indent=2))
    console.print(output.render_results(results), soft_wrap=True)
    raise typer.Exit(output.choose_exit_code(results))
