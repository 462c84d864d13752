"""The options that commands share, and the decorator that adds them."""

import os
import sys
from collections.abc import Callable
from functools import wraps
from inspect import Signature, signature
from pathlib import Path
from typing import Annotated, Any, Concatenate

import typer

from thems_jobs.cli.errors import CURRENT
from thems_jobs.run.invocation import Invocation

AskedAt = Annotated[
    int | None, typer.Option(envvar="THEMS_ASKED_AT_MS", hidden=True, help="When the run was requested, in Unix ms.")
]
Scheduled = Annotated[bool, typer.Option("--scheduled", help="Yield to other runs (for cron).")]
DEFAULT_PLATFORM = Path("platform.yaml")  # as `init` names it
PER_BUILD_OPTIONS = ("report_dir", "started_by", "approved_by")  # omitted from the command that repeats a run


def add_shared_options(*names: str) -> Callable[[Callable[Concatenate[Invocation, ...], None]], Callable[..., None]]:
    """Add the named options of `build_invocation` (default: all) to a command, which gets them as an Invocation."""
    declared = signature(build_invocation).parameters
    shared = [declared[name] for name in names or declared]

    def extend(command: Callable[Concatenate[Invocation, ...], None]) -> Callable[..., None]:
        @wraps(command)
        def extended(**values: Any) -> None:
            invocation = build_invocation(**{option.name: values.pop(option.name) for option in shared})
            command(invocation, **values)

        _, *own = signature(command).parameters.values()
        extended.__signature__ = Signature([*own, *shared])  # type: ignore[attr-defined]  # typer reads it
        return extended

    return extend


def _load_parameter_file(ctx: typer.Context, path: Path | None) -> Path | None:
    """Use the values in a parameter file as defaults for the command's options."""
    CURRENT.options, CURRENT.form = {}, {}
    if path is None or ctx.resilient_parsing:
        return path
    from thems_jobs.cli.parameters import read_parameters

    known: dict[str, Any] = {}
    options = {}
    for parameter in ctx.command.params:
        if parameter.name and parameter.name not in ("parameters", "help"):
            long = [option.removeprefix("--") for option in parameter.opts if option.startswith("--")]
            known |= dict.fromkeys(long or [parameter.name], parameter.name)
            options[parameter.name] = f"--{long[0]}" if long else ""
    ctx.default_map, CURRENT.form = read_parameters(path, known)
    CURRENT.options = {options[name]: value for name, value in ctx.default_map.items() if name not in PER_BUILD_OPTIONS}
    return path


def build_invocation(
    platform_file: Annotated[
        Path | None,
        typer.Option(
            "--platform", envvar="THEMS_PLATFORM", metavar="FILE", help="The platform file. [default: ./platform.yaml]"
        ),
    ] = None,
    plan: Annotated[bool, typer.Option("--dry-run", "--plan", help="Show the plan; change nothing.")] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    expect_plan: Annotated[
        str, typer.Option(metavar="DIGEST", help="Apply only this plan, or its remaining steps.")
    ] = "",
    detailed_exitcode: Annotated[
        bool, typer.Option("--detailed-exitcode", help="Exit with 3 if a dry run finds changes.")
    ] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print the result as JSON.")] = False,
    report_dir: Annotated[
        Path | None, typer.Option(metavar="DIR", help="Write report.json, gates.xml and report.html to DIR.")
    ] = None,
    started_by: Annotated[
        str, typer.Option(metavar="WHO", help="Who started the run. [default: the current user]")
    ] = "",
    approved_by: Annotated[
        str, typer.Option(metavar="WHO", help="Who approved the plan. [default: who started the run]")
    ] = "",
    parameters: Annotated[  # noqa: ARG001 - its callback reads it
        Path | None,
        typer.Option(
            metavar="FILE",
            help="Read options from this JSON file; the command line overrides it.",
            is_eager=True,
            callback=_load_parameter_file,
        ),
    ] = None,
) -> Invocation:
    """Return the shared options as an Invocation. This signature declares them for typer."""
    from thems_jobs.run.host import NAME_LIMIT, identify_user

    CURRENT.report_dir = report_dir
    platform_file = platform_file or (DEFAULT_PLATFORM if os.path.exists(DEFAULT_PLATFORM) else None)  # noqa: PTH110
    invocation = Invocation(
        tuple(sys.argv[1:]), plan, yes, expect_plan, detailed_exitcode, as_json, report_dir,
        (started_by or identify_user())[:NAME_LIMIT], platform_file=platform_file,
        approved_by=approved_by[:NAME_LIMIT],
    )  # fmt: skip
    invocation = invocation.inline_parameters(CURRENT.options)
    CURRENT.command = invocation.command
    return invocation
