"""Job execution for the commands: connect, preview or run, then print and report the outcome."""

import json
import re
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

import typer

from thems_jobs.cli import run_log
from thems_jobs.cli.errors import (
    REPORT_S,
    STOPPED_REPORT_S,
    create_console,
    describe_rejected_commit,
    mask_outcome_paths,
)
from thems_jobs.cli.notify import notify_outcome, register_recipients
from thems_jobs.cli.signals import stop_gracefully
from thems_jobs.errors import UsageError

if TYPE_CHECKING:
    from thems_jobs.clock import SystemClock
    from thems_jobs.core.facts import Facts
    from thems_jobs.core.job import Job
    from thems_jobs.core.outcome import ExitCode, Outcome, StepRun
    from thems_jobs.core.plan import Plan
    from thems_jobs.core.record import Lease, Record
    from thems_jobs.core.schema.platform import Platform
    from thems_jobs.ops.clients import Clients
    from thems_jobs.run.invocation import Invocation
    from thems_jobs.run.runner import Options

NO_PLATFORM = "no platform file given, and no platform.yaml here: use --platform FILE or THEMS_PLATFORM."
FOLDER_TIMEOUT_MESSAGE = "the directory does not respond"  # a hung file system
# Files that a run writes next to its report. The directory may also hold unrelated files.
REPORT_FILE_PATTERN = re.compile(r"ansible-(bake|converge|seal)-\d+\.log|page-\d+-(before|after)\.jpeg")


def load_platform(invocation: "Invocation") -> "Platform":
    """Read the platform file and register its notification recipients. Raise UsageError if it is missing or invalid."""
    from thems_jobs.config.platform_file import read_platform

    if invocation.platform_file is None:
        raise UsageError("usage", "--platform", [NO_PLATFORM], "For a new platform, run: thems-jobs init.")
    platform = read_platform(invocation.platform_file)
    register_recipients(platform)
    return platform


def raise_usage_errors(errors: list[str]) -> None:
    """Raise UsageError with these validation errors, one sentence each, if there are any."""
    if errors:
        raise UsageError("usage", "", errors, "Nothing was changed.")


def skip_unconfigured(platform: "Platform", invocation: "Invocation", errors: list[str]) -> None:
    """Exit with success from a scheduled run of a feature that is not configured; `errors` say what is missing."""
    from thems_jobs.core.outcome import ExitCode

    message = f"{' '.join(errors)} If that is intended, disable this job's schedule."
    exit_with_outcome(platform, invocation, ExitCode.OK, message, None)


def exit_with_outcome(
    platform: "Platform",
    invocation: "Invocation",
    code: "ExitCode",
    message: str,
    clients: "Clients | None",
    **more: Any,
) -> NoReturn:
    """Report the outcome of a command without steps, and exit. `more` are further fields of Outcome.

    The run is also recorded on the log server, unless `clients` is None.
    """
    outcome = build_outcome(platform, invocation, code, message, **more)
    report_outcome(run_log.log_run(platform, clients, outcome) if clients else outcome, invocation)
    raise typer.Exit(int(code))


def build_outcome(
    platform: "Platform", invocation: "Invocation", code: "ExitCode", message: str, **more: Any
) -> "Outcome":
    """Return the outcome of a command that has no steps."""
    from thems_jobs.core.outcome import ExitCode, Outcome
    from thems_jobs.core.plan import Plan

    now = time.time()
    return Outcome(
        command=invocation.command, platform=platform.name, started_by=invocation.started_by, ended_at=now, exit=code,
        message=message, next=invocation.command if code in (ExitCode.HALTED, ExitCode.ABORTED) else "", plan=Plan(),
        measured={}, **{"started_at": now, **more},
    )  # fmt: skip


def execute_job(
    platform: "Platform", make_job: "Callable[[Clients], Job]", invocation: "Invocation", **how: Any
) -> NoReturn:
    """Call `run_job`, and exit with the outcome's code."""
    raise typer.Exit(int(run_job(platform, make_job, invocation, **how).exit))


def run_job(
    platform: "Platform",
    make_job: "Callable[[Clients], Job]",
    invocation: "Invocation",
    scheduled: bool = False,
    first: "Sequence[Callable[[Clients], Job]]" = (),
    then: "Callable[[Clients, Outcome], Outcome]" = lambda _, outcome: outcome,
    shared: "Clients | None" = None,
) -> "Outcome":
    """Preview or run a job, as the invocation says. Print, report and return the outcome.

    The jobs in `first` run before it and must succeed. A job's plan depends on the changes of those before it, so a
    preview stops at the first job that has steps, and an approval covers one plan only. `then` may extend the outcome.
    `shared` are clients whose connections are open already.
    """
    from thems_jobs.cli.notes import add_notes
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.ops.monitoring.maintenance import MaintenanceWindow

    if invocation.report_dir:
        make_report_dir(invocation.report_dir)
    with connect(platform, invocation.report_dir, shared) as (clients, clock):
        for make in (*first, make_job):
            window = MaintenanceWindow(platform, clients)
            job = window.wrap(add_notes(make(clients)))
            record = partial(run_log.record_run, window, platform, clients, then)
            outcome = (
                preview(job, invocation, clock, partial(run_log.log_run, platform, clients))
                if invocation.plan_only
                else run(job, invocation, clock, scheduled, record)
            )
            is_success = outcome.exit in (ExitCode.OK, ExitCode.DEGRADED, ExitCode.CHANGES)
            if not is_success or (invocation.plan_only and outcome.plan.steps):
                break
            if outcome.plan.steps:
                invocation = replace(invocation, expect_plan="", yes=invocation.yes and not invocation.expect_plan)
    return outcome


def preview(
    job: "Job",
    invocation: "Invocation",
    clock: "SystemClock",
    record: "Callable[[Outcome], Outcome]" = lambda outcome: outcome,
) -> "Outcome":
    """Show a job's plan and the command that applies it. Return the outcome.

    `record` is called only with --detailed-exitcode: a Jenkins build may end here, refused or unapproved.
    """
    from thems_jobs.clock import Stopped, call_interruptibly
    from thems_jobs.core import humanize
    from thems_jobs.core.outcome import ExitCode, Outcome, build_machine_rows
    from thems_jobs.core.runs import approval, queue
    from thems_jobs.output import terminal
    from thems_jobs.run import runner

    started_at = clock.now()
    with stop_gracefully(clock):
        try:
            plan, facts = call_interruptibly(clock, lambda: runner.preview(job))
        except Stopped:
            return _report_aborted(job, invocation, started_at)
    refusals = (*plan.refusals, *approval.check_approval(plan, invocation.expect_plan, facts.known_record.approved))
    closed = humanize.format_count(len(refusals), "gate is", "gates are") + " closed"
    if other := queue.find_run_ahead(facts.known_record, "", partial(_is_alive, facts.at)):
        plan = replace(plan, notes=(*plan.notes, queue.format_queue_note(other, job.platform.time_zone)))
    if refusals and not (other and plan.steps) and not (plan.repairs and refusals == plan.refusals):
        result = (ExitCode.REFUSED, f"It would be refused: {closed}. Nothing was changed.")
    elif plan.steps:
        now = f" While {other.holder} is running, {closed}." if other else f" Only repairs can run: {closed}."
        code = ExitCode.CHANGES if invocation.detailed else ExitCode.OK
        result = (code, f"Plan {plan.digest}; nothing was changed.{now if refusals else ''}")
    else:
        result = (ExitCode.OK, plan.finding or "Nothing to do.")
    rows = build_machine_rows(facts)
    is_applicable = plan.steps and result[0] is not ExitCode.REFUSED
    outcome = Outcome(
        command=invocation.command, platform=job.platform.name, started_by=invocation.started_by, started_at=started_at,
        ended_at=clock.now(), exit=result[0], message=result[1],
        next=invocation.format_approved_command(plan.digest) if is_applicable else "",
        plan=plan, measured=facts.seconds, refusals=refusals, warnings=plan.warnings, before=rows, after=rows,
    )  # fmt: skip
    if not invocation.as_json:
        create_console(sys.stdout).print(terminal.render_plan(plan, outcome.measured, refusals))
        print()
    if invocation.detailed:
        outcome = record(outcome)
    report_outcome(outcome, invocation, plan_shown=True)
    return outcome


def _is_alive(now: float, lease: "Lease") -> bool:
    from thems_jobs.run import process

    return lease.until > now and not process.is_dead(lease.token)


def _report_aborted(job: "Job", invocation: "Invocation", started_at: float) -> "Outcome":
    """Report and return the outcome of a job that was aborted before it had a plan."""
    from thems_jobs.core.outcome import ExitCode

    message = "Aborted on request, nothing was changed."
    outcome = build_outcome(job.platform, invocation, ExitCode.ABORTED, message, started_at=started_at)
    report_outcome(outcome, invocation)
    return outcome


def run(
    job: "Job",
    invocation: "Invocation",
    clock: "SystemClock",
    scheduled: bool,
    record: "Callable[[Outcome], Outcome]" = lambda outcome: outcome,
    apply: "Callable[[Job, SystemClock, Options, Callable[[StepRun], None]], Outcome] | None" = None,
) -> "Outcome":
    """Run a job, pass its outcome to `record`, report it and return it. A `scheduled` run yields to other runs.

    `apply` replaces the runner, for a job that consists of others.
    """
    from thems_jobs.cli.hooks import Hooks
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.output.screen import Screen
    from thems_jobs.run.resume import run_in_turn

    screen = Screen(invocation, clock, create_console(sys.stderr), job.platform.name)
    hooks = Hooks(job, invocation, clock)
    options = replace(build_run_options(invocation, hooks.guard(screen.approve)), scheduled=scheduled)
    with stop_gracefully(clock):
        try:
            outcome = (apply or run_in_turn)(job, clock, options, screen.on_step)
        finally:
            screen.close()
        plan_changed = any(refusal.reference == "plan-changed" for refusal in outcome.refusals)
        if outcome.exit is ExitCode.REFUSED and (screen.unapproved or plan_changed):
            outcome = replace(outcome, next=invocation.format_approved_command(outcome.plan.digest))
            if plan_changed:
                screen.show(outcome.plan, outcome.measured)
        outcome = record(hooks.finish(outcome))
        report_outcome(outcome, invocation)
    return outcome


def build_run_options(invocation: "Invocation", approve: "Callable[[Plan, Facts], bool]") -> "Options":
    """Return the runner's options for a run that a person has started."""
    from thems_jobs.run import process, runner

    return runner.Options(
        command=invocation.command, started_by=invocation.started_by, approved_by=invocation.approved_by,
        approve=approve, token=process.identify(), is_run_dead=process.is_dead, expect_plan=invocation.expect_plan,
        any_plan=invocation.yes and not invocation.expect_plan,
    )  # fmt: skip


def report_outcome(outcome: "Outcome", invocation: "Invocation", plan_shown: bool = False) -> None:
    """Write the report, print the outcome with its summary line last, and send notifications."""
    from thems_jobs.clock import run_detached
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.output import report, terminal

    outcome = replace(mask_outcome_paths(outcome), reason=invocation.reason, approved_by=invocation.approved_by)
    outcome = replace(outcome, warnings=(*describe_rejected_commit(), *outcome.warnings))
    if folder := invocation.report_dir:
        within_s = STOPPED_REPORT_S if outcome.exit is ExitCode.ABORTED else REPORT_S
        try:
            run_detached(lambda: report.write_report(outcome, folder)).result(within_s)
            create_console(sys.stderr).print(terminal.make_text(f"Report: {folder / 'report.html'}", "dim"))
        except OSError as error:
            message = f"The report could not be written: {str(error) or FOLDER_TIMEOUT_MESSAGE}"
            create_console(sys.stderr).print(terminal.make_text(message, "bold red"))
    if invocation.as_json:
        print(json.dumps(report.build_report_json(outcome), indent=2))
    else:
        create_console(sys.stdout).print(terminal.render_outcome(outcome, plan_shown))
    if invocation.notifies and not invocation.plan_only:
        notify_outcome(outcome)


@contextmanager
def connect(
    platform: "Platform", logs: Path | None = None, shared: "Clients | None" = None
) -> "Iterator[tuple[Clients, SystemClock]]":
    """Yield the clients and the clock for one run, in the VMs' network namespace. Ansible's logs go to `logs`."""
    from thems_jobs.clock import SystemClock
    from thems_jobs.config.platform_file import check_files
    from thems_jobs.netns import enter_network
    from thems_jobs.ops.connect import open_clients
    from thems_jobs.tempdir import PrivateTempDir, remove_stale_dirs

    check_files(platform)
    if platform.reach.netns:
        enter_network(platform.reach.netns)
    clock = SystemClock()
    remove_stale_dirs()
    with PrivateTempDir() as folder:
        clients = open_clients(platform, Path(), folder.path, clock, logs, shared)
        try:
            yield clients, clock
        finally:
            if shared is None:
                clients.ssh.close()
            clock.close()


def fetch_record(platform: "Platform") -> "Record":
    """Return the platform's record before a job starts, or an empty one if it is unreadable: the job then refuses.

    The request runs in its own thread, because a thread that enters the VMs' network namespace stays in it.
    """
    from concurrent.futures import ThreadPoolExecutor

    from thems_jobs.core.record import Record

    def fetch() -> "Record":
        with connect(platform) as (clients, _):
            clients.proxmox.fetch_resources()  # also locates the record VM
            found = clients.read_record()
        return found if isinstance(found, Record) else Record()

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(fetch).result()


def make_report_dir(folder: Path) -> None:
    """Create the report directory and delete the files of an earlier run. Raise UsageError if that fails."""
    from thems_jobs.clock import run_detached

    def make() -> None:
        folder.mkdir(parents=True, exist_ok=True)
        for old in [*folder.glob("ansible-*.log"), *folder.glob("page-*.jpeg")]:
            if REPORT_FILE_PATTERN.fullmatch(old.name):
                old.unlink()

    try:
        run_detached(make).result(REPORT_S)
    except OSError as error:
        reason = error.strerror or FOLDER_TIMEOUT_MESSAGE
        raise UsageError("usage", f"--report-dir {folder}", [f"it cannot be created ({reason})."]) from error
