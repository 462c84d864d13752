"""The commands that make the jobs in Jenkins match their definitions: jobs-sync plan, jobs-sync apply."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import errors, execute
from thems_jobs.cli.options import add_shared_options
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.clock import SystemClock
    from thems_jobs.core.outcome import Outcome

app = typer.Typer(
    help="Make the jobs in Jenkins match their definitions. Nothing is ever deleted. THEMS_JENKINS_USER says "
    "who logs in, THEMS_JENKINS_TOKEN_FILE which file has that user's API token.",
    no_args_is_help=True,
    rich_markup_mode=None,
)


JenkinsUrl = Annotated[
    str, typer.Option(envvar=["THEMS_JENKINS_URL", "JENKINS_URL"], metavar="URL", help="The address of Jenkins.")
]
JenkinsCaFile = Annotated[
    Path | None,
    typer.Option(
        "--ca-file",
        envvar="THEMS_JENKINS_CA_FILE",
        metavar="FILE",
        help="The authority that signed its certificate.",
    ),
]
JobsFolder = Annotated[
    Path | None, typer.Option(metavar="DIR", help="The folder of definitions. [default: those of thems-jobs]")
]
DisableLeft = Annotated[bool, typer.Option("--disable-left", help="Disable jobs that are no longer defined.")]


@app.command("plan", epilog="Example: thems-jobs jobs-sync plan --jenkins-url https://jenkins.example.com/")
@add_shared_options("platform_file", "detailed_exitcode", "as_json", "report_dir", "started_by", "parameters")
def jobs_sync_plan(
    invocation: Invocation,
    jenkins_url: JenkinsUrl = "",
    ca_file: JenkinsCaFile = None,
    definitions: JobsFolder = None,
    disable_left: DisableLeft = False,
) -> None:
    """Show how the jobs differ from their definitions."""
    _sync_jobs(replace(invocation, plan_only=True), jenkins_url, ca_file, definitions, disable_left)


@app.command("apply", epilog="Example: thems-jobs jobs-sync apply --yes")
@add_shared_options("platform_file", "yes", "expect_plan", "as_json", "report_dir", "started_by", "parameters")
def jobs_sync_apply(
    invocation: Invocation,
    jenkins_url: JenkinsUrl = "",
    ca_file: JenkinsCaFile = None,
    definitions: JobsFolder = None,
    disable_left: DisableLeft = False,
) -> None:
    """Create and update the jobs. If one fails, the others are still done."""
    _sync_jobs(invocation, jenkins_url, ca_file, definitions, disable_left)


def _sync_jobs(
    invocation: Invocation, url: str, ca_file: Path | None, definitions: Path | None, disable_left: bool
) -> None:
    """Compare the jobs in Jenkins with their definitions and, unless only the plan is wanted, update them."""
    from thems_jobs import resources
    from thems_jobs.clients.job_builder import read_definitions
    from thems_jobs.clock import SystemClock
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.jobs import jobs_sync as job
    from thems_jobs.output import terminal
    from thems_jobs.output.screen import Screen

    if invocation.report_dir:
        execute.make_report_dir(invocation.report_dir)
    jenkins = job.open_jenkins(url, ca_file, os.environ)
    wanted = job.Parameters(read_definitions(definitions or resources.find_jobs_dir()), disable_left)
    execute.raise_usage_errors(job.validate(wanted.definitions))
    clock = SystemClock()
    screen = Screen(invocation, clock, errors.create_console(sys.stderr), jenkins.url)
    options = job.Options(
        invocation.command,
        invocation.started_by,
        screen.approve_jobs,
        screen.on_step,
        invocation.plan_only,
        invocation.detailed,
        invocation.expect_plan,
    )
    with execute.stop_gracefully(clock):
        try:
            with _interrupting(clock):
                outcome = job.run(jenkins, wanted, clock, options)
        finally:
            screen.close()
        shown = invocation.plan_only and outcome.plan.steps and outcome.exit not in (ExitCode.REFUSED, ExitCode.ABORTED)
        if shown or (screen.unapproved and not clock.is_stopping()):
            arguments = ("jobs-sync", "apply", *invocation.arguments[2:])
            outcome = replace(
                outcome, next=replace(invocation, arguments=arguments).format_approved_command(outcome.plan.digest)
            )
        if invocation.plan_only and not invocation.as_json:
            errors.create_console(sys.stdout).print(terminal.render_jobs(outcome.plan, outcome.differences))
        if invocation.detailed or not invocation.plan_only:
            _log_outcome(invocation.platform_file, outcome)
        execute.report_outcome(outcome, invocation, plan_shown=invocation.plan_only)
    raise typer.Exit(int(outcome.exit))


def _log_outcome(platform_file: Path | None, outcome: "Outcome") -> None:
    """Keep a line about the run where the logs of all machines are, if a platform file is there that names them."""
    import logging

    from thems_jobs.clock import run_detached
    from thems_jobs.config.platform_file import read_platform
    from thems_jobs.errors import ThemsError
    from thems_jobs.ops.monitoring.logs import log_outcome

    def note() -> None:
        if platform_file and platform_file.exists() and (platform := read_platform(platform_file)).logs:
            with execute.opened_clients(platform) as (clients, _):
                log_outcome(platform, clients, errors.mask_outcome_paths(outcome))

    try:
        run_detached(note).result(errors.REPORT_S)  # in a thread of its own, as it may enter the machines' network
    except (ThemsError, TimeoutError) as error:
        why = str(error)[:300] or "they do not answer."
        logging.getLogger(__name__).warning("This run is not in the logs of all machines: %s", why)


@contextmanager
def _interrupting(clock: "SystemClock") -> Iterator[None]:
    """Let a signal interrupt the job at once: it only waits for answers, and can be run again."""

    def stop(_number: int, _frame: object) -> None:
        clock.stop()
        raise KeyboardInterrupt

    with execute.handle_signals(stop):
        yield
