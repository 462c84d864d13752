"""The `import` commands: assess, convert, copy, cut-over and rollback."""

import json
import sys
import time
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import errors, execute
from thems_jobs.cli.options import add_shared_options
from thems_jobs.cli.progress import ThrottledProgress
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.core.schema.platform import Platform
    from thems_jobs.jobs.import_shop import Parameters
    from thems_jobs.ops.importing.source import Source
    from thems_jobs.ops.shop.publish import Release

Sources = Annotated[
    list[str],
    typer.Argument(metavar="SOURCE...", help="[USER@]HOST:DIRECTORY, or files: directories, archives, an SQL dump."),
]
SkipStaging = Annotated[bool, typer.Option("--skip-staging", help="Go on without the staging test.")]

app = typer.Typer(rich_markup_mode=None, no_args_is_help=True, help="Move an existing shop to the platform.")


@app.command(epilog="Example: thems-jobs import assess shop@old.example.com:/var/www/shop --report-dir report")
@add_shared_options("platform_file", "as_json")
def assess(
    invocation: Invocation,
    sources: Sources,
    folder: Annotated[
        Path | None, typer.Option("--report-dir", metavar="DIR", help="Write assessment.html to DIR.")
    ] = None,
) -> None:
    """Report on the old shop; change nothing.

    Compares its plugins and themes with wordpress.org, and lists what the import will change.
    """
    from thems_jobs.clients.wordpress_org import WordPressOrg
    from thems_jobs.jobs import import_convert as job
    from thems_jobs.output import assessment as output

    platform, source = _open(invocation, sources)
    if folder:
        execute.make_report_dir(folder)
    found = job.assess(platform, source, WordPressOrg(), ThrottledProgress())
    if invocation.as_json:
        print(json.dumps(asdict(found), indent=2))
    else:
        errors.create_console(sys.stdout).print(output.render_assessment(found))
    if folder:
        with job.writing(folder):
            print(f"Report: {output.write_assessment(found, folder)}", file=sys.stderr)


@app.command(epilog="Example: thems-jobs import convert shop@old.example.com:/var/www/shop --output imported-site")
@add_shared_options("platform_file")
def convert(
    invocation: Invocation,
    sources: Sources,
    output: Annotated[Path, typer.Option(metavar="DIR", help="A new directory, for git.")] = Path("imported-site"),
) -> None:
    """Write the old shop's site manifest.

    Also writes its lock file, and copies of modified and premium code. Secrets go next to shop.key_file.
    """
    from thems_jobs.clients.wordpress_org import WordPressOrg
    from thems_jobs.jobs import import_convert as job

    platform, source = _open(invocation, sources, job.validate_output(output))
    assert platform.shop  # noqa: S101 - validated
    for warning in job.convert(platform, source, output, WordPressOrg(), ThrottledProgress()):
        print(f"Warning: {warning}", file=sys.stderr)
    print(f"Wrote {output / job.MANIFEST}. Review it, then commit and push {output}.")
    if source.old.config:
        print(f"Its secrets are in {job.get_secrets_folder(platform.shop, output)}. Back them up with the others.")
    print("Name it in the platform file as shop.manifest. Then run: thems-jobs import copy SOURCE")


@app.command(epilog="Example: thems-jobs import copy shop@old.example.com:/var/www/shop --report-dir report")
@add_shared_options()
def copy(
    invocation: Invocation,
    sources: Sources,
    accept_visual_changes: Annotated[
        bool, typer.Option("--accept-visual-changes", help="Pass although the screenshots in the report differ.")
    ] = False,
    skip_staging: SkipStaging = False,
) -> None:
    """Copy the database and uploads, and test the copy.

    The old shop stays open. The new one shows a maintenance page until the cut-over.
    """
    from thems_jobs.jobs import import_shop as job

    since = time.time()
    platform, source = _open(invocation, sources)
    execute.raise_usage_errors(job.validate_copy(platform, source))
    parameters = job.Parameters("copy", since, ThrottledProgress(), _build_release(platform), source, source.server)
    _execute(
        platform,
        invocation,
        replace(parameters, skip_staging=skip_staging, accept_visual_changes=accept_visual_changes),
    )


@app.command("cut-over", epilog="Example: thems-jobs import cut-over --dry-run")
@add_shared_options()
def cut_over(invocation: Invocation, skip_staging: SkipStaging = False) -> None:
    """Close the old shop, and open the new one.

    In between, it copies the last changes and proves by checksums that both databases are equal.
    """
    from thems_jobs.core.record import ImportPhase
    from thems_jobs.jobs import import_shop as job
    from thems_jobs.ops.importing.source import open_source

    since, platform = time.time(), execute.load_platform(invocation)
    execute.raise_usage_errors(job.validate(platform))
    state = execute.fetch_record(platform).imported
    parameters = job.Parameters("cut-over", since, ThrottledProgress(), skip_staging=skip_staging)
    if state and state.phase is not ImportPhase.OPEN:
        source = open_source([state.server], ThrottledProgress()) if state.server else None
        parameters = replace(
            parameters, release=_build_release(platform), source=source, server=source.server if source else None
        )
    _execute(platform, invocation, parameters)


@app.command(epilog="Example: thems-jobs import rollback")
@add_shared_options()
def rollback(invocation: Invocation) -> None:
    """Close the new shop, and reopen the old one.

    Refused once the new shop has taken an order.
    """
    from thems_jobs.clients.old_shop.server import Server
    from thems_jobs.jobs import import_shop as job

    platform = execute.load_platform(invocation)
    execute.raise_usage_errors(job.validate(platform))
    state = execute.fetch_record(platform).imported
    server = Server(state.server) if state and state.server else None
    _execute(platform, invocation, job.Parameters("rollback", time.time(), ThrottledProgress(), server=server))


def _open(invocation: Invocation, names: list[str], problems: list[str] | None = None) -> "tuple[Platform, Source]":
    from thems_jobs.jobs.import_shop import validate
    from thems_jobs.ops.importing import source

    platform = execute.load_platform(invocation)
    execute.raise_usage_errors([*validate(platform), *source.validate(names), *(problems or ())])
    return platform, source.open_source(names, ThrottledProgress())


def _build_release(platform: "Platform") -> "Release":
    from thems_jobs.core.record import ReleaseState
    from thems_jobs.jobs.wordpress_update import prepare

    parameters = prepare(platform, ReleaseState(), False, partial(typer.echo, err=True))
    for warning in parameters.warnings:
        print(f"Warning: {warning}", file=sys.stderr)
    return parameters.built


def _execute(platform: "Platform", invocation: Invocation, parameters: "Parameters") -> None:
    from thems_jobs.jobs import import_shop as job

    add_result = partial(job.add_result, platform, parameters.command)
    execute.execute_job(platform, partial(job.job, platform, parameters), invocation, then=add_result)
