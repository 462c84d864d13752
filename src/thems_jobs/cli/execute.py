"""Carries out a command: opens the clients, previews or runs the job, prints and reports the result."""

import json
import re
import signal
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
from thems_jobs.cli.errors import ABORTED, REPORT_S, STOPPED_REPORT_S, create_console, mask_outcome_paths
from thems_jobs.cli.notify import notify_outcome, register_recipients
from thems_jobs.errors import UsageError

if TYPE_CHECKING:
    from thems_jobs.clock import SystemClock
    from thems_jobs.core.facts import Facts
    from thems_jobs.core.job import Job
    from thems_jobs.core.outcome import ExitCode, Outcome
    from thems_jobs.core.plan import Plan
    from thems_jobs.core.record import Lease, Record
    from thems_jobs.core.schema.platform import Platform
    from thems_jobs.ops.clients import Clients
    from thems_jobs.run.invocation import Invocation

SIMULATED_WARNING = (
    "These machines are pretended. Only their API is real: nobody is served, and nothing can be visited."
)
FOLDER_TIMEOUT_MESSAGE = "its folder does not answer"  # when the file system hangs
# What we write into a report's folder besides the report. It may hold the files of others.
REPORT_FILE_PATTERN = re.compile(r"ansible-(bake|converge|seal)-\d+\.log|page-\d+-(before|after)\.jpeg")


def platform_of(invocation: "Invocation") -> "Platform":
    """Return the platform that the invocation names. Raise UsageError if it names none or the file is malformed."""
    from thems_jobs.config.platform_file import read_platform

    if invocation.platform_file is None:
        raise UsageError("usage", "--platform", ["no platform file is named: use --platform FILE or THEMS_PLATFORM."])
    platform = read_platform(invocation.platform_file)
    register_recipients(platform)
    return platform


def raise_usage_errors(mistakes: list[str]) -> None:
    """Given the mistakes in a command's options, one sentence each, raise UsageError if there are any."""
    if mistakes:
        raise UsageError("usage", "", mistakes, "Nothing was changed.")


def skip_unconfigured(platform: "Platform", invocation: "Invocation", mistakes: list[str]) -> None:
    """End a timer's run well, although it has nothing to do: this platform lacks what it is for, as `mistakes` say."""
    from thems_jobs.core.outcome import ExitCode

    exit_with_outcome(
        platform, invocation, ExitCode.OK, f"{' '.join(mistakes)} If that is right, switch its timer off.", None
    )


def exit_with_outcome(
    platform: "Platform",
    invocation: "Invocation",
    code: "ExitCode",
    message: str,
    clients: "Clients | None",
    **more: Any,
) -> NoReturn:
    """Report how a command ended that has no steps, with `more` of its outcome, and exit.

    With `clients`, a line about it is kept where the logs of all machines are. None is for whoever found nothing to do
    without asking a machine.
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
    platform: "Platform",
    make_job: "Callable[[Clients], Job]",
    invocation: "Invocation",
    scheduled: bool = False,
    first: "Sequence[Callable[[Clients], Job]]" = (),
    then: "Callable[[Clients, Outcome], Outcome]" = lambda _, outcome: outcome,
) -> None:
    """Given a job, preview or run it, as the invocation says. Print and report the result, and exit.

    `first`: jobs that come before it, and must end well. What follows a job that has work to do is not known yet, so a
    preview ends with that job, and an approved plan covers no other. `then` may add to what is told of how it ended.
    """
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.ops.monitoring.maintenance import MaintenanceWindow

    if invocation.report_dir:
        make_report_dir(invocation.report_dir)
    with opened_clients(platform, invocation.report_dir) as (clients, clock):
        for make in (*first, make_job):
            work = MaintenanceWindow(platform, clients)
            job = work.wrap(_warn_if_simulated(make(clients)))
            keep = partial(run_log.record_run, work, platform, clients, then)
            outcome = (
                preview(job, invocation, clock, partial(run_log.log_run, platform, clients))
                if invocation.plan_only
                else run(job, invocation, clock, scheduled, keep)
            )
            if outcome.exit not in (ExitCode.OK, ExitCode.DEGRADED, ExitCode.CHANGES) or (
                invocation.plan_only and outcome.plan.steps
            ):
                break
            if outcome.plan.steps:
                invocation = replace(invocation, expect_plan="", yes=invocation.yes and not invocation.expect_plan)
    raise typer.Exit(int(outcome.exit))


def _warn_if_simulated(job: "Job") -> "Job":
    """Have every plan say so if the machines are only pretended."""

    def plan(facts: "Facts") -> "Plan":
        found = job.plan(facts)
        return replace(found, notes=(*found.notes, SIMULATED_WARNING))

    return replace(job, plan=plan) if job.platform.reach.pretended else job


def preview(
    job: "Job",
    invocation: "Invocation",
    clock: "SystemClock",
    keep: "Callable[[Outcome], Outcome]" = lambda outcome: outcome,
) -> "Outcome":
    """Given a job, show what it would do, and the command that does it.

    `keep` the outcome if the exit code is to tell it, as in Jenkins: a run may end here, refused or never approved.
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
            return _stopped(job, invocation, started_at, clock.now())
    refusals = (*plan.refusals, *approval.check_approval(plan, invocation.expect_plan, facts.known_record.approved))
    closed = humanize.format_count(len(refusals), "gate is", "gates are") + " closed"
    if other := queue.find_run_ahead(facts.known_record, "", partial(_is_alive, facts.at)):
        plan = replace(plan, notes=(*plan.notes, queue.format_queue_note(other, job.platform.time_zone)))
    if refusals and not (other and plan.steps):  # the other run may be the reason that they are closed
        ending = (ExitCode.REFUSED, f"It would be refused: {closed}. Nothing was changed.")
    elif plan.steps:
        now = f" While {other.holder} is at work, {closed}." if other and refusals else ""
        ending = (
            ExitCode.CHANGES if invocation.detailed else ExitCode.OK,
            f"Plan {plan.digest}; nothing was changed.{now}",
        )
    else:
        ending = (ExitCode.OK, plan.finding or "Nothing to do: everything is as declared.")
    rows = build_machine_rows(facts)
    outcome = Outcome(
        command=invocation.command, platform=job.platform.name, started_by=invocation.started_by, started_at=started_at,
        ended_at=clock.now(), exit=ending[0], message=ending[1],
        next=invocation.format_approved_command(plan.digest) if plan.steps and ending[0] is not ExitCode.REFUSED else "",
        plan=plan, measured=facts.seconds, refusals=refusals, warnings=plan.warnings, before=rows, after=rows,
    )  # fmt: skip
    if not invocation.as_json:
        console = create_console(sys.stdout)
        console.print(terminal.render_plan(plan, outcome.measured, refusals))
        console.print()
    if invocation.detailed:
        outcome = keep(outcome)
    report_outcome(outcome, invocation, plan_shown=True)
    return outcome


def _is_alive(now: float, lease: "Lease") -> bool:
    from thems_jobs.run import process

    return lease.until > now and not process.is_dead(lease.token)


def _stopped(job: "Job", invocation: "Invocation", started_at: float, ended_at: float) -> "Outcome":
    """Given a job that was stopped before its plan was known, report that nothing was changed."""
    from thems_jobs.core.outcome import ExitCode, Outcome
    from thems_jobs.core.plan import Plan

    outcome = Outcome(
        command=invocation.command, platform=job.platform.name, started_by=invocation.started_by, started_at=started_at,
        ended_at=ended_at, exit=ExitCode.ABORTED, message="Aborted on request, nothing was changed.",
        next=invocation.command, plan=Plan(), measured={},
    )  # fmt: skip
    report_outcome(outcome, invocation)
    return outcome


def run(
    job: "Job",
    invocation: "Invocation",
    clock: "SystemClock",
    scheduled: bool,
    keep: "Callable[[Outcome], Outcome]" = lambda outcome: outcome,
) -> "Outcome":
    """Given a job, run it, `keep` its outcome, and report the result."""
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.output.screen import Screen
    from thems_jobs.run import process, runner

    screen = Screen(invocation, clock, create_console(sys.stderr), job.platform.name)
    options = runner.Options(
        command=invocation.command, started_by=invocation.started_by, approved_by=invocation.approved_by,
        approve=screen.approve, token=process.identify(), is_run_dead=process.is_dead, expect_plan=invocation.expect_plan,
        any_plan=invocation.yes and not invocation.expect_plan, scheduled=scheduled,
    )  # fmt: skip
    with stop_gracefully(clock):
        try:
            outcome = runner.run(job, clock, options, screen.on_step)
        finally:
            screen.close()
        untrue = any(refusal.reference == "plan-changed" for refusal in outcome.refusals)
        if outcome.exit is ExitCode.REFUSED and (screen.unapproved or untrue):
            outcome = replace(outcome, next=invocation.format_approved_command(outcome.plan.digest))
            if untrue:
                screen.show(outcome.plan, outcome.measured)
        outcome = keep(outcome)
        report_outcome(outcome, invocation)
    return outcome


def report_outcome(outcome: "Outcome", invocation: "Invocation", plan_shown: bool = False) -> None:
    """Given a run's outcome, write the report and print it, with the most important line last."""
    from thems_jobs.clock import run_detached
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.output import report, terminal

    outcome = replace(mask_outcome_paths(outcome), reason=invocation.reason, approved_by=invocation.approved_by)
    if folder := invocation.report_dir:
        within_s = STOPPED_REPORT_S if outcome.exit is ExitCode.ABORTED else REPORT_S
        try:
            run_detached(lambda: report.write_report(outcome, folder)).result(within_s)
            create_console(sys.stderr).print(terminal.make_text(f"Report: {folder / 'report.html'}", "dim"))
        except OSError as error:
            reason = str(error) or FOLDER_TIMEOUT_MESSAGE
            create_console(sys.stderr).print(
                terminal.make_text(f"The report could not be written: {reason}", "bold red")
            )
    if invocation.as_json:
        print(json.dumps(report.build_report_json(outcome), indent=2))
    else:
        create_console(sys.stdout).print(terminal.render_outcome(outcome, plan_shown), crop=False)
    if not invocation.plan_only:
        notify_outcome(outcome)


@contextmanager
def opened_clients(platform: "Platform", logs: Path | None = None) -> "Iterator[tuple[Clients, SystemClock]]":
    """Given a platform, open its clients for one run, in the machines' network. Ansible's logs go to `logs`."""
    from thems_jobs.clock import SystemClock
    from thems_jobs.config.platform_file import check_files
    from thems_jobs.ops.connect import open_clients
    from thems_jobs.run.host import enter_network
    from thems_jobs.tempdir import PrivateTempDir, remove_stale_dirs

    check_files(platform)
    if platform.reach.netns:
        enter_network(platform.reach.netns)
    clock = SystemClock()

    remove_stale_dirs()
    with PrivateTempDir() as folder:
        clients = open_clients(platform, Path(), folder.path, clock, logs)
        try:
            yield clients, clock
        finally:
            clients.ssh.close()
            clock.close()


def fetch_record(platform: "Platform") -> "Record":
    """Return the platform's record, before there is a job; an empty one if it cannot be read: the job will refuse.

    A thread of its own asks, because whoever has entered the machines' network does not come out again.
    """
    from concurrent.futures import ThreadPoolExecutor

    from thems_jobs.core.record import Record

    def ask() -> "Record":
        with opened_clients(platform) as (clients, _):
            clients.proxmox.fetch_resources()  # also finds it
            found = clients.read_record()
        return found if isinstance(found, Record) else Record()

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(ask).result()


def make_report_dir(folder: Path) -> None:
    """Create the report's folder, and remove what an earlier run left there. Raise UsageError if that fails."""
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
        raise UsageError("usage", f"--report-dir {folder}", [f"it cannot be made ({reason})."]) from error


@contextmanager
def handle_signals(handler: Callable[[int, object], None]) -> Iterator[None]:
    """Call this on SIGTERM and Ctrl-C, as long as the context lasts."""
    before = {number: signal.signal(number, handler) for number in (signal.SIGTERM, signal.SIGINT)}
    try:
        yield
    finally:
        for number, earlier in before.items():
            signal.signal(number, earlier)


@contextmanager
def stop_gracefully(clock: "SystemClock") -> Iterator[None]:
    """Let a signal stop the clock, so that a run can end properly. A second Ctrl-C exits at once."""

    def stop(number: int, _frame: object) -> None:
        if clock.is_stopping() and number == signal.SIGINT:
            sys.exit(ABORTED)
        clock.stop()

    with handle_signals(stop):
        yield
