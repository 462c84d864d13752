"""A scheduled run that no other will follow for hours waits for the lease, and resumes (`core/runs/retry.py`)."""

import logging
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

from thems_jobs.clock import Clock, Stopped, call_interruptibly
from thems_jobs.core.job import Job
from thems_jobs.core.outcome import ExitCode, Outcome, StepRun
from thems_jobs.core.runs import queue
from thems_jobs.core.runs.retry import has_temporary_cause
from thems_jobs.errors import ThemsError
from thems_jobs.run import runner
from thems_jobs.run.run_state import Options

log = logging.getLogger(__name__)

LEASE_POLL_S = 5.0
PAUSES_S = (15.0, 60.0, 180.0)  # before each further attempt
# The next run of the other scheduled jobs resumes them within the hour.
NIGHTLY_JOBS = ("os-upgrade", "backup", "certificate", "restore-test")


def run_in_turn(
    job: Job, clock: Clock, options: Options, on_step: Callable[[StepRun], None], is_persistent: bool = False
) -> Outcome:
    """Call `run_and_resume`. A nightly or persistent job that it skips waits for the lease, without queueing.

    Otherwise an hourly job that starts just before it could shut it out every night.
    """

    def is_lease_taken() -> bool:
        record = job.change_record(lambda record: record)
        return queue.find_run_ahead(record, options.token, lambda lease: lease.until > clock.now()) is not None

    until, waits = clock.now() + job.platform.timeouts.lock_wait_s, is_persistent or job.name in NIGHTLY_JOBS
    while (outcome := run_and_resume(job, clock, options, on_step, is_persistent)).is_skipped and waits:
        if clock.now() >= until:
            return replace(outcome, exit=ExitCode.DEGRADED)
        log.warning("Waiting: %s", outcome.message.removeprefix("Skipped: "))
        clock.wait([], LEASE_POLL_S)
        with suppress(ThemsError, Stopped):  # the next attempt reports it
            while clock.now() < until and call_interruptibly(clock, is_lease_taken):
                clock.wait([], LEASE_POLL_S)
    return outcome


def run_and_resume(
    job: Job, clock: Clock, options: Options, on_step: Callable[[StepRun], None], is_persistent: bool = False
) -> Outcome:
    """Run a job. Resume a scheduled nightly one if a temporary cause halts it.

    A persistent one is always resumed, and also after a refusal.
    Return the last attempt's outcome, with the steps of all attempts.
    """
    outcome = runner.run(job, clock, options, on_step)
    for pause_s in PAUSES_S if is_persistent or (options.scheduled and job.name in NIGHTLY_JOBS) else ():
        if not (has_temporary_cause(outcome, options.any_plan) and (is_persistent or outcome.exit is ExitCode.HALTED)):
            break
        if clock.is_stopping():
            break
        log.warning("Resuming in %g s. %s", pause_s, outcome.message)
        clock.wait([], pause_s)
        options = replace(options, could_buy=outcome.could_buy)
        outcome = _join(outcome, runner.run(job, clock, options, on_step))
    return outcome


def _join(first: Outcome, then: Outcome) -> Outcome:
    """Return the outcome of two attempts. A halt stands if the second one could not begin."""
    if first.exit is not ExitCode.HALTED:
        return then
    if then.is_skipped or then.exit is ExitCode.REFUSED:
        return replace(first, ended_at=then.ended_at, refusals=tuple(dict.fromkeys((*first.refusals, *then.refusals))))
    return replace(
        then, started_at=first.started_at, plan=first.plan, before=first.before, steps=(*first.steps, *then.steps),
        canary=then.canary or first.canary, message=then.message.replace(", nothing was changed", ""),
    )  # fmt: skip
