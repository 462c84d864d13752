"""The shop commands: wordpress-update, wordpress-rollback, certificate and purge."""

import json
import sys
from dataclasses import asdict, replace
from functools import partial
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import errors, execute
from thems_jobs.cli.audit import audited
from thems_jobs.cli.options import Scheduled, add_shared_options
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.core.schema.platform import Platform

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
@add_shared_options("platform_file", "plan", "yes", "as_json", "report_dir", "started_by", "parameters")
def purge(
    invocation: Invocation,
    paths: Annotated[
        list[str] | None, typer.Argument(metavar="PATH...", help="URLs or paths of pages or media files.")
    ] = None,
    everything: Annotated[
        bool, typer.Option("--all", help="Empty the page and media caches, also on edges. Deletes no media.")
    ] = False,
) -> None:
    """Purge cached pages or delete media.

    Deletes a media file permanently, with all its sizes and versions. Then checks that no cache still serves it.
    """
    from thems_jobs.jobs import purge as job
    from thems_jobs.output import purge as output

    platform = execute.load_platform(invocation)
    if bool(paths) == everything:
        execute.raise_usage_errors([f"purge: found {'both' if paths else 'neither'}, expected either PATH or --all."])
    parameters = job.read(platform, paths or [])
    if everything:
        _purge_all(platform, invocation)
    console = errors.create_console(sys.stderr if invocation.as_json else sys.stdout)
    with audited(platform, invocation) as task:
        found, task.message = job.find_versions(platform, parameters), "Nothing was changed."
        console.print(output.render_targets(found.wanted, found.versions), soft_wrap=True)
        if invocation.plan_only:
            return
        if not invocation.yes and not (sys.stdin.isatty() and typer.confirm("Delete permanently?", err=True)):
            print("Nothing was changed. To skip the confirmation, use --yes.", file=sys.stderr)
            task.code = errors.REFUSED
            raise typer.Exit(task.code)
        results = job.purge(platform, task.clients, found)
        task.code = output.choose_exit_code(results)
        task.message = "Some of it is still served." if task.code else "Purged."
    if invocation.as_json:
        print(json.dumps([asdict(result) for result in results], indent=2))
    console.print(output.render_results(results), soft_wrap=True)
    raise typer.Exit(task.code)


def _purge_all(platform: "Platform", invocation: Invocation) -> None:
    """Empty all caches, and exit. It needs no confirmation, because nothing is lost."""
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.jobs.purge import clear_caches

    with audited(platform, invocation, reports=True) as task:
        if invocation.plan_only:
            task.message = "It would empty the caches of all load balancers and edges. Nothing was changed."
        elif problems := clear_caches(platform, task.clients, media=True):
            task.code, task.message = ExitCode.HALTED, f"Not all caches were emptied. {' '.join(problems)}"
        else:
            task.message = "The page and media caches were emptied. Browsers keep their own copies."
