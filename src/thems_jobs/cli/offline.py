"""The commands that need no network and no secrets: validate and explain."""

import json
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs import resources
from thems_jobs.cli import execute
from thems_jobs.cli.options import add_shared_options
from thems_jobs.errors import UsageError
from thems_jobs.run.invocation import Invocation

DEFAULT_CALENDAR = Path("events.yaml")  # as in vars/eventCalendar.groovy

if TYPE_CHECKING:
    from thems_jobs.core.schema.platform import Platform

app = typer.Typer(rich_markup_mode=None)


@app.command(epilog="Example: thems-jobs validate --schema site")
@add_shared_options("platform_file")
def validate(
    invocation: Invocation,
    kind: Annotated[
        str, typer.Argument(help="With --schema: platform or site. [default: platform]", show_default=False)
    ] = "",
    schema: Annotated[bool, typer.Option("--schema", help="Print a file's JSON Schema and exit.")] = False,
    show: Annotated[bool, typer.Option("--print", help="Print the platform file with its preset's defaults.")] = False,
    manifest: Annotated[
        Path | None, typer.Option(metavar="FILE", help="The site manifest. [default: shop.manifest, if it is local]")
    ] = None,
    calendar: Annotated[
        Path | None,
        typer.Option(envvar="THEMS_CALENDAR", metavar="FILE", help="The calendar. [default: events.yaml, if present]"),
    ] = None,
) -> None:
    """Check the configuration files offline.

    Checks the platform file, its CAs, customizations, the site manifest, its lock file and the calendar, but no secret.
    """
    from thems_jobs.cli.parameters import ScaleOptions, read_scale
    from thems_jobs.config.custom_folder import read_custom
    from thems_jobs.config.json_schema import build_json_schema
    from thems_jobs.config.platform_file import format_expanded
    from thems_jobs.config.site_file import check_folders, get_lock_path, read_lock

    if kind not in ("", "platform", "site"):
        expected = "expected platform or site, with --schema. To check a platform file, pass it with --platform."
        execute.raise_usage_errors([f"KIND: found {kind!r}, {expected}"])
    if schema:
        print(json.dumps(build_json_schema("site" if kind == "site" else "platform"), indent=2))
        return
    execute.raise_usage_errors([f"{kind}: this argument needs --schema."] if kind else [])
    platform = execute.load_platform(invocation)
    if show and invocation.platform_file:
        print(format_expanded(invocation.platform_file), end="")
        return
    print(f"✓ platform file: {invocation.platform_file}")
    if names := [*(custom := read_custom(platform)).names, *custom.hooks]:
        print(f"✓ customizations: {', '.join(names)}")
    else:
        print(f"- customizations not checked: none were found in {platform.custom_folder}")
    if not manifest and platform.shop and not platform.shop.repository:
        manifest = Path(platform.shop.manifest)
    lock = manifest and get_lock_path(manifest)
    calendar = calendar or (DEFAULT_CALENDAR if DEFAULT_CALENDAR.exists() else None)
    no_manifest = (
        "it is in a git repository; pass a checkout with --manifest" if platform.shop else "there is no `shop`"
    )
    errors = [
        *_check_file("site manifest", manifest, check_folders, no_manifest),
        *_check_file("lock file", lock if lock and lock.exists() else None, read_lock, "none was found"),
        *_check_file(
            "calendar", calendar, lambda path: read_scale(platform, ScaleOptions(calendar=path), "", time.time()),
            "none was found; pass one with --calendar",
        ),
        *_check_ca_files(platform, Path(invocation.platform_file or "").parent),
    ]  # fmt: skip
    if errors:
        raise UsageError("config-invalid", "", errors)
    print("No errors found. Secrets and access were not checked: run `thems-jobs doctor`.")


def _check_ca_files(platform: "Platform", directory: Path) -> list[str]:
    """Return the errors of the CA certificates in the platform's directory. Others are not in its repository."""
    from thems_jobs.config.platform_file import list_own_ca_files
    from thems_jobs.config.secret_files import check_ca_file

    paths, read = list_own_ca_files(platform, directory), partial(check_ca_file, remedy="")
    return [error for path in paths for error in _check_file("CA certificate", path, read, "")]


def _check_file(title: str, path: Path | None, read: Callable[[Path], object], why_skipped: str) -> list[str]:
    """Read a file and return its validation errors. Print a line if it is valid, or skipped because `path` is None."""
    try:
        if path:
            read(path)
    except UsageError as error:
        return [text if text.startswith(str(path)) else f"{path}: {text}" for text in error.problems]
    print(f"✓ {title}: {path}" if path else f"- {title} not checked: {why_skipped}")
    return []


@app.command(epilog="Example: thems-jobs explain no-quorum")
def explain(
    reference: Annotated[str, typer.Argument(help="The reference in an error message. [default: list all]")] = "",
) -> None:
    """Print the runbook for an error."""
    import difflib

    pages = {page.stem: page for page in resources.find_files(resources.find_runbooks_dir(), "*.md")}
    index = pages.pop("README")
    reference = reference.lower().removesuffix(".md")
    if reference and reference not in pages:
        close = ", ".join(difflib.get_close_matches(reference, pages))
        error = f"found {reference!r}, expected the name of a runbook{f' (did you mean {close}?)' if close else ''}."
        raise UsageError("usage", "REFERENCE", [error], "`thems-jobs explain` lists all runbooks.")
    print(pages.get(reference, index).read_text(encoding="utf-8"), end="")
