"""The `diagnose` command: Jenkins' way to the commands that change nothing and write no report of their own."""

import os
import sys
import textwrap
from typing import Annotated

import typer

from thems_jobs.cli import execute
from thems_jobs.cli.errors import describe_rejected_commit, mask_credential_paths
from thems_jobs.cli.options import add_shared_options
from thems_jobs.run.invocation import Invocation

app = typer.Typer(rich_markup_mode=None)
ARGUMENT = "ARGUMENT"
# The commands, and what each takes from the form. Everyone who may start a job can run them.
COMMANDS = {
    "status": (), "doctor": (), "logs": ("--machine", "--since", ARGUMENT),
    "logs --errors": ("--machine", "--since", ARGUMENT), "explain": (ARGUMENT,), "binlog list": ("--since",),
    "node-check": (ARGUMENT,), "validate": (), "alert --test": (),
}  # fmt: skip


@app.command(epilog="Example: thems-jobs diagnose status --report-dir report")
@add_shared_options("platform_file", "report_dir", "started_by", "parameters")
def diagnose(
    invocation: Invocation,
    name: Annotated[str, typer.Argument(help=f"One of {', '.join(COMMANDS)}.")],
    argument: Annotated[str, typer.Argument(help="The command's argument.", show_default=False)] = "",
    machine: Annotated[str, typer.Option(metavar="NAME", help="Passed on to logs.")] = "",
    since: Annotated[str, typer.Option(metavar="TIME", help="Passed on to logs and binlog list.")] = "",
) -> None:
    """Run a read-only command as a job (for Jenkins).

    Its output is the report, and its exit code is passed on.
    """
    import subprocess

    from thems_jobs.output.report import write_output

    if name not in COMMANDS:
        execute.raise_usage_errors([f"NAME: found {name!r}, expected one of {', '.join(COMMANDS)}."])
    given = {key: value for key, value in (("--machine", machine), ("--since", since), (ARGUMENT, argument)) if value}
    errors = [f"{name} takes no {key}." for key in given if key not in COMMANDS[name]]
    for key, value in given.items():
        errors += [] if value.isprintable() else [f"{key}: found {value!r}, expected text without control characters."]
    execute.raise_usage_errors(errors)
    if invocation.report_dir:
        execute.make_report_dir(invocation.report_dir)
    words = name.split()
    for key, value in given.items():  # no value can pass for an option
        words += ["--", value] if key == ARGUMENT else [f"{key}={value}"]
    environment = os.environ | ({"THEMS_PLATFORM": str(invocation.platform_file)} if invocation.platform_file else {})
    line = [sys.executable, "-u", sys.argv[0], *words]
    rejected = describe_rejected_commit()
    if name == "validate":  # this directory has the last valid commit, but the question is about the latest
        execute.raise_usage_errors(rejected)
    lines = [textwrap.fill(warning, 100, break_long_words=False, break_on_hyphens=False) for warning in rejected]
    with subprocess.Popen(line, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        for raw in process.stdout or ():
            lines.append(mask_credential_paths(raw.decode(errors="replace").rstrip()))
            print(lines[-1], flush=True)
    if invocation.report_dir:
        title = f"thems-jobs {name}"
        last_paragraph = " ".join("\n".join(lines).strip().rpartition("\n\n")[2].split())
        verdict = last_paragraph if name in ("status", "doctor") else ""
        write_output(title, lines, verdict or f"{title}: see the report.", invocation.report_dir)
    raise typer.Exit(process.returncode)
