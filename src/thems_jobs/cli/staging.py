"""The `staging` commands."""

import time
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from thems_jobs.cli import execute
from thems_jobs.cli.options import add_shared_options
from thems_jobs.run.invocation import Invocation

app = typer.Typer(rich_markup_mode=None, no_args_is_help=True, help="Open a git branch on a staging site.")


@app.command(epilog="Example: thems-jobs staging up new-theme --until 'friday 18:00'")
@add_shared_options()
def up(
    invocation: Invocation,
    branch: Annotated[str, typer.Argument(help="A branch of the site manifest. [default: the live manifest]")] = "",
    until: Annotated[str, typer.Option(metavar="TIME", help="When the site expires. [default: 3 days]")] = "",
) -> None:
    """Create a staging site, or deploy a branch's new commit to it.

    The site has an anonymized copy of the database, and one of shop.staging_urls, behind a password.
    """
    from thems_jobs.clients.releases import Archives
    from thems_jobs.core.planners.staging_site import Request
    from thems_jobs.core.times import TimeParseError, parse_time
    from thems_jobs.jobs import staging as job
    from thems_jobs.ops.connect import open_archives
    from thems_jobs.ops.shop.staging_site import HEAD, build_branch

    platform, now, errors = execute.load_platform(invocation), time.time(), list[str]()
    try:
        expires_at = parse_time(until, platform.time_zone, now) if until else now + job.DEFAULT_S
    except TimeParseError as error:
        expires_at, errors = now + job.DEFAULT_S, [f"--until: found {error.found}, expected {error.expected}."]
    errors += job.validate(platform, branch, expires_at - now)
    execute.raise_usage_errors(errors + ([job.NO_URL] if platform.shop and not platform.shop.staging_urls else []))
    assert platform.shop  # noqa: S101 - validated
    archives = open_archives(platform) or Archives(Path(platform.shop.cache_folder), None)
    built = build_branch(platform.shop, archives, branch or HEAD, partial(typer.echo, err=True))
    parameters = job.Parameters(Request(branch or HEAD, built.commit, float(round(expires_at))), built)
    then = partial(job.add_result, platform)
    execute.execute_job(platform, partial(job.job, platform, parameters), invocation, scheduled=True, then=then)


@app.command(epilog="Example: thems-jobs staging down new-theme")
@add_shared_options()
def down(
    invocation: Invocation, branch: Annotated[str, typer.Argument(help="Its branch. [default: the only site]")] = ""
) -> None:
    """Remove a staging site with its data."""
    from thems_jobs.jobs import staging as job

    platform = execute.load_platform(invocation)
    execute.raise_usage_errors(job.validate(platform, branch))
    execute.execute_job(platform, partial(job.build_removal, platform, branch), invocation)


@app.command("list", epilog="Example: thems-jobs staging list")
@add_shared_options("platform_file", "as_json", "report_dir", "started_by", "parameters")
def list_sites(invocation: Invocation) -> None:
    """List the staging sites.

    Exits with 5 if one does not respond.
    """
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.jobs import staging as job

    platform = execute.load_platform(invocation)
    execute.raise_usage_errors(job.validate(platform))
    if invocation.report_dir:
        execute.make_report_dir(invocation.report_dir)
    with execute.connect(platform) as (clients, _):
        lines, are_up = job.describe_sites(platform, clients)
        code = ExitCode.OK if are_up else ExitCode.DEGRADED
        execute.exit_with_outcome(platform, invocation, code, " ".join(lines) or "There is no staging site.", clients)


@app.command(epilog="Example: thems-jobs staging password")
@add_shared_options("platform_file")
def password(invocation: Invocation) -> None:
    """Print the password of the staging sites.

    It is that of the user `staging`, in the browser's prompt and in WordPress. It changes with the shop key.
    """
    from thems_jobs.jobs import staging as job
    from thems_jobs.ops.shop.staging_site import derive_password

    platform = execute.load_platform(invocation)
    execute.raise_usage_errors(job.validate(platform))
    assert platform.shop  # noqa: S101 - validated
    print(derive_password(platform.shop))
