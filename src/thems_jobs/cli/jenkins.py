"""The commands that sync job definitions to Jenkins: jobs-sync plan and jobs-sync apply."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import errors, execute
from thems_jobs.cli.options import add_shared_options
from thems_jobs.cli.signals import handle_signals, stop_gracefully
from thems_jobs.errors import UsageError
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.clients.jenkins import Jenkins
    from thems_jobs.clock import SystemClock
    from thems_jobs.core.outcome import Outcome
    from thems_jobs.jobs.jobs_sync import Parameters

app = typer.Typer(
    help="Sync job definitions to Jenkins.\n\nAlso uploads the platform's secrets as credentials. Never deletes "
    "anything. The section `jenkins` of the platform file says where and how to sign in.",
    no_args_is_help=True,
    rich_markup_mode=None,
)


JenkinsUrl = Annotated[
    str, typer.Option(envvar=["THEMS_JENKINS_URL", "JENKINS_URL"], metavar="URL", help="The URL of Jenkins.")
]
JenkinsCaFile = Annotated[
    Path | None,
    typer.Option("--ca-file", envvar="THEMS_JENKINS_CA_FILE", metavar="FILE", help="CA certificate to verify Jenkins."),
]
JobsFolder = Annotated[
    Path | None, typer.Option(metavar="DIR", help="Directory of job definitions. [default: the bundled ones]")
]
DisableOrphans = Annotated[bool, typer.Option("--disable-orphans", help="Disable jobs that are no longer defined.")]


@app.command("plan", epilog="Example: thems-jobs jobs-sync plan --jenkins-url https://jenkins.example.com/")
@add_shared_options("platform_file", "detailed_exitcode", "as_json", "report_dir", "started_by", "parameters")
def jobs_sync_plan(
    invocation: Invocation,
    jenkins_url: JenkinsUrl = "",
    ca_file: JenkinsCaFile = None,
    definitions: JobsFolder = None,
    disable_orphans: DisableOrphans = False,
) -> None:
    """Show how the jobs differ from their definitions."""
    _sync_jobs(replace(invocation, plan_only=True), jenkins_url, ca_file, definitions, disable_orphans)


@app.command("apply", epilog="Example: thems-jobs jobs-sync apply --yes")
@add_shared_options("platform_file", "yes", "expect_plan", "as_json", "report_dir", "started_by", "parameters")
def jobs_sync_apply(
    invocation: Invocation,
    jenkins_url: JenkinsUrl = "",
    ca_file: JenkinsCaFile = None,
    definitions: JobsFolder = None,
    disable_orphans: DisableOrphans = False,
) -> None:
    """Create and update the jobs. One failure does not stop the rest."""
    _sync_jobs(invocation, jenkins_url, ca_file, definitions, disable_orphans)


def _sync_jobs(
    invocation: Invocation, url: str, ca_file: Path | None, definitions: Path | None, disable_orphans: bool
) -> None:
    """Compare the jobs in Jenkins with their definitions and, unless this is a dry run, update them."""
    from thems_jobs.clock import SystemClock
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.jobs import jobs_sync as job
    from thems_jobs.output import terminal
    from thems_jobs.output.screen import Screen

    if invocation.report_dir:
        execute.make_report_dir(invocation.report_dir)
    jenkins, parameters = _prepare(invocation.platform_file or Path("platform.yaml"), url, ca_file, definitions)
    parameters = replace(parameters, disable_orphans=disable_orphans)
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
    with stop_gracefully(clock):
        try:
            with _interrupt_on_signal(clock):
                outcome = job.run(jenkins, parameters, clock, options)
        finally:
            screen.close()
        has_changes = (
            invocation.plan_only and outcome.plan.steps and outcome.exit not in (ExitCode.REFUSED, ExitCode.ABORTED)
        )
        if has_changes or (screen.unapproved and not clock.is_stopping()):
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


def _prepare(
    platform_file: Path, url: str, ca_file: Path | None, directory: Path | None
) -> "tuple[Jenkins, Parameters]":
    """Return the client and the platform's job definitions. Raise UsageError. A fork needs no platform file."""
    from thems_jobs import resources
    from thems_jobs.clients.job_builder import read_defaults, read_definitions
    from thems_jobs.config.platform_file import read_platform
    from thems_jobs.jobs import jobs_sync as job
    from thems_jobs.jobs.jenkins_setup import (
        NO_APPROVERS,
        build_fork_setup,
        build_setup,
        describe_backup_risks,
        set_approvers,
    )

    directory, config, risks = directory or resources.find_jobs_dir(), None, tuple[str, ...]()
    if setup := build_fork_setup(read_defaults(directory)):
        with suppress(UsageError):
            config = read_platform(platform_file).jenkins
    else:
        platform = read_platform(platform_file)
        config, risks = platform.jenkins, describe_backup_risks(platform, platform_file)
        setup = build_setup(platform, platform_file, os.environ)
    jenkins, setup = job.open_jenkins(url, ca_file, os.environ, config), set_approvers(setup, config)
    definitions = replace(read_definitions(directory, setup), credentials=job.read_credentials(setup.secrets))
    warnings = (NO_APPROVERS,) if config and not config.approvers else ()
    return jenkins, job.Parameters(definitions, skipped=config.skip if config else (), risks=risks, warnings=warnings)


def _log_outcome(platform_file: Path | None, outcome: "Outcome") -> None:
    """Record the run on the log server, if the platform file exists and configures one."""
    import logging

    from thems_jobs.clock import run_detached
    from thems_jobs.config.platform_file import read_platform
    from thems_jobs.errors import ThemsError
    from thems_jobs.ops.monitoring.logs import log_outcome

    def record() -> None:
        if platform_file and platform_file.exists() and (platform := read_platform(platform_file)).logs:
            with execute.connect(platform) as (clients, _):
                log_outcome(platform, clients, errors.mask_outcome_paths(outcome))

    try:
        run_detached(record).result(errors.REPORT_S)  # in its own thread: it may enter the VMs' network namespace
    except (ThemsError, TimeoutError) as error:
        reason = str(error)[:300] or "it does not respond."
        logging.getLogger(__name__).warning("This run was not recorded on the log server: %s", reason)


@contextmanager
def _interrupt_on_signal(clock: "SystemClock") -> Iterator[None]:
    """Make a signal interrupt the job at once. That is safe: it only waits for responses, and is idempotent."""

    def stop(_number: int, _frame: object) -> None:
        clock.stop()
        raise KeyboardInterrupt

    with handle_signals(stop):
        yield
