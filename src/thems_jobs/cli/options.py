"""The options that commands share, declared once, and how a command gets them."""

import sys
from collections.abc import Callable
from functools import wraps
from inspect import Signature, signature
from pathlib import Path
from typing import Annotated, Any, Concatenate

import typer

from thems_jobs.cli.errors import REPORT_REQUEST
from thems_jobs.run.invocation import Invocation

AskedAt = Annotated[
    int | None, typer.Option(envvar="THEMS_ASKED_AT_MS", hidden=True, help="When this was asked for, in unix ms.")
]
PER_BUILD_OPTIONS = ("report_dir", "started_by", "approved_by")  # left out where the command is shown to be run again


def add_shared_options(*names: str) -> Callable[[Callable[Concatenate[Invocation, ...], None]], Callable[..., None]]:
    """Give a command the options that `invoked` declares, or only those named. Its first argument is the Invocation."""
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


def _take_parameters(ctx: typer.Context, path: Path | None) -> Path | None:
    """Given a parameter file, use its values for options that are not on the command line."""
    REPORT_REQUEST.options, REPORT_REQUEST.form = {}, {}
    if path is None or ctx.resilient_parsing:
        return path
    from thems_jobs.cli.parameters import read_parameters

    known, options = {}, {}
    for parameter in ctx.command.params:
        if parameter.name and parameter.name not in ("parameters", "help"):
            long = [option.removeprefix("--") for option in parameter.opts if option.startswith("--")]
            known[(long or [parameter.name])[0]] = parameter.name
            options[parameter.name] = f"--{long[0]}" if long else ""
    ctx.default_map, REPORT_REQUEST.form = read_parameters(path, known)
    REPORT_REQUEST.options = {
        options[name]: value for name, value in ctx.default_map.items() if name not in PER_BUILD_OPTIONS
    }
    return path


def build_invocation(
    platform_file: Annotated[
        Path | None, typer.Option("--platform", envvar="THEMS_PLATFORM", metavar="FILE", help="The platform file.")
    ] = None,
    plan: Annotated[bool, typer.Option("--plan", help="Only show the plan; change nothing.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    expect_plan: Annotated[
        str, typer.Option(metavar="DIGEST", help="Carry out this plan, or what is left of it; no other.")
    ] = "",
    detailed_exitcode: Annotated[
        bool, typer.Option("--detailed-exitcode", help="When planning, exit with 3 if there is work to do.")
    ] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print the result as JSON.")] = False,
    report_dir: Annotated[
        Path | None, typer.Option(metavar="DIR", help="Write report.json, gates.xml and report.html there.")
    ] = None,
    started_by: Annotated[str, typer.Option(metavar="WHO", help="Who started this. [default: the current user]")] = "",
    approved_by: Annotated[
        str, typer.Option(metavar="WHO", help="Who approved the plan. [default: who started this]")
    ] = "",
    parameters: Annotated[  # noqa: ARG001 - its callback reads it
        Path | None,
        typer.Option(
            metavar="FILE",
            help="Read options from this JSON file; the command line wins.",
            is_eager=True,
            callback=_take_parameters,
        ),
    ] = None,
) -> Invocation:
    """Given the options that commands share, return them as one value."""
    from thems_jobs.run.host import NAME_LIMIT, identify_user

    REPORT_REQUEST.report_dir = report_dir
    invocation = Invocation(
        tuple(sys.argv[1:]), plan, yes, expect_plan, detailed_exitcode, as_json, report_dir,
        (started_by or identify_user())[:NAME_LIMIT], platform_file=platform_file,
        approved_by=approved_by[:NAME_LIMIT],
    )  # fmt: skip
    invocation = invocation.inline_parameters(REPORT_REQUEST.options)
    REPORT_REQUEST.command = invocation.command
    return invocation
