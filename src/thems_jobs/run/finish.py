"""The end of a run: wait for running steps, release the lease, and build the outcome."""

import logging
from dataclasses import dataclass, replace
from statistics import fmean

from thems_jobs.core.facts import Facts, Phase
from thems_jobs.core.job import StepResult
from thems_jobs.core.outcome import ExitCode, Outcome, build_machine_rows, count_rate_limited, count_served
from thems_jobs.core.plan import Action, Plan, Refusal, Step
from thems_jobs.core.planners.soak import Soak
from thems_jobs.errors import ThemsError
from thems_jobs.run.run_state import Run

log = logging.getLogger(__name__)

# Budget from SIGTERM to exit: 10 s, 2 s, 3 s for the report, and the CLI's wait on exit. Jenkins kills after 20 s.
STOP_S = 10.0  # for steps that are still running
RELEASE_TIMEOUT_S = 2.0  # for releasing the lease in the platform's record
POLL_S = 0.2  # how often to check whether something has ended
CANCELLED_TO_YIELD = (Action.BACKUP,)  # it may take an hour; the next run starts again
# The same command would end the same way; the remedy names another command, or an option.
NEEDS_ANOTHER_COMMAND = ("visual-regression", "import-has-orders", "import-order")


@dataclass(frozen=True)
class RunResult:
    """The result of a run: its exit code, summary line and refusals."""

    exit: ExitCode
    message: str
    refusals: tuple[Refusal, ...] = ()
    again: bool = True  # run the command again to continue
    is_skipped: bool = False  # see Outcome, as for the next
    shop: str = ""

    @property
    def is_success(self) -> bool:
        return self.exit in (ExitCode.OK, ExitCode.DEGRADED)


# Results


def build_failed_result(run: Run, error: ThemsError) -> RunResult:
    """Return the result of a run that `error` has stopped."""
    if run.has_begun:
        return RunResult(ExitCode.HALTED, f"Halted: {error}", (describe_as_refusal(error),))
    return RunResult(ExitCode.REFUSED, f"Refused, nothing was changed: {error}", (describe_as_refusal(error),))


def build_aborted_result(run: Run, ending: RunResult | None) -> RunResult:
    """Return the result after a stop request. `ending` is the run's own result, or None if it had not ended."""
    if ending and ending.is_success:
        return replace(ending, exit=ExitCode.ABORTED, message=f"{ending.message} Then it was aborted on request.")
    text = "Aborted on request. Run the same command again to continue."
    text = text if run.has_begun else "Aborted on request, nothing was changed."
    return RunResult(ExitCode.ABORTED, text, ending.refusals if ending else ())


def is_repeatable(refusals: tuple[Refusal, ...]) -> bool:
    """Return whether the same command may succeed once the causes of these refusals are gone."""
    return not any(one.reference in NEEDS_ANOTHER_COMMAND for one in refusals)


def build_refused_result(run: Run, plan: Plan) -> RunResult:
    """Return the result of a run whose gates stayed closed."""
    first = plan.refusals[0]
    if not run.has_begun:
        return RunResult(ExitCode.REFUSED, f"Refused, nothing was changed: {first}", plan.refusals)
    return RunResult(ExitCode.HALTED, f"Halted because a gate closed: {first}", plan.refusals)


def build_finished_result(run: Run, plan: Plan) -> RunResult:
    """Return the result of a run in which no step is running and none can start."""
    if run.yielding_to:
        run.failed = {key: error for key, error in run.failed.items() if not key.startswith(CANCELLED_TO_YIELD)}
    known = {(refusal.reference, refusal.subject) for refusal in plan.refusals}
    errors = [error for error in run.failed.values() if (error.reference, error.subject) not in known]
    refusals = (*plan.refusals, *dict.fromkeys(map(describe_as_refusal, errors)))
    if run.failed or plan.refusals or plan.steps:
        first = next(iter(errors), None) or (plan.refusals[0] if plan.refusals else "")
        return RunResult(ExitCode.HALTED, f"Halted: {first}", refusals, is_repeatable(refusals))
    if run.yielding_to:
        message = f"Yielded to {_name_successor(run)}. Everything serves; the next run does the rest."
        return RunResult(ExitCode.OK, message, (), False)
    text = _describe_tier_sizes(run.before, run.facts) or plan.done
    warnings = (*plan.warnings, *run.warnings)
    exit_code = ExitCode.DEGRADED if warnings else ExitCode.OK
    summary = [f"There are {len(warnings)} warnings."] if len(warnings) > 1 else [f"Warning: {one}" for one in warnings]
    return RunResult(exit_code, " ".join([f"Done: {text}.", *filter(None, [plan.later]), *summary]), (), False)


def _name_successor(run: Run) -> str:
    """Return the holder and job of the run that this one yields to; "" if there is none."""
    return f"{run.yielding_to.holder} ({run.yielding_to.work})" if run.yielding_to else ""


def _describe_tier_sizes(before: Facts | None, after: Facts | None) -> str:
    """Describe how many VMs serve in each tier that changed; "" if none changed."""
    if before is None or after is None:
        return ""
    parts = []
    for tier in sorted({machine.tier for machine in (*before.machines.values(), *after.machines.values())}):
        first, last = (
            {m.name for m in facts.list_machines(tier) if m.phase is Phase.SERVING} for facts in (before, after)
        )
        if len(first) != len(last):
            parts.append(f"{tier} {len(first)} → {len(last)} serving")
        elif first != last:
            parts.append(f"{tier} {len(last - first)} of {len(last)} replaced")
        elif upgraded := [name for name in last if after.machines[name].build != before.machines[name].build]:
            parts.append(f"{tier} {len(upgraded)} upgraded")
        elif rekeyed := [n for n in last if before.machines[n].host_key_changed and after.machines[n].host_key]:
            parts.append(f"the new host key of {' and '.join(sorted(rekeyed))} is accepted")
    return ", ".join(parts)


def describe_as_refusal(error: ThemsError) -> Refusal:
    """Return an error in the form in which outcomes list it."""
    return Refusal(error.reference, error.subject, error.detail, "success", error.remedy)


# Shutdown


def wait_for_steps(run: Run, cancel: bool = False) -> None:
    """Keep renewing the lease and wait until all running steps have ended. Start no new ones.

    On a stop request or a lost lease, cancel long-running steps and give the others STOP_S. Steps that have not ended
    by then are recorded as aborted, and stay in `calls`.
    """
    for call in [call for call in run.calls if call.cancel()]:  # it had not begun
        mark_aborted(run, run.calls.pop(call))
    deadline, hurried = run.clock.now() + run.job.platform.timeouts.converge_s, False
    while has_pending_changes(run) and run.clock.now() < deadline:
        if not hurried and (cancel or run.clock.is_stopping() or run.lease.lost):
            run.job.cancel()
            deadline, hurried = min(deadline, run.clock.now() + STOP_S), True
        run.clock.wait(list(run.calls), POLL_S)
        run.collect_finished()
        run.lease.keep_alive()
    for steps in run.calls.values():
        mark_aborted(run, steps)
    mark_aborted(run, tuple(Step(wait.action, wait.target) for wait in run.runs.values()))


def has_pending_changes(run: Run) -> bool:
    """Return whether a change that this run started may still take effect."""
    return bool(run.calls) or run.lease.being_taken


def mark_aborted(run: Run, steps: tuple[Step, ...]) -> None:
    """Record the steps as aborted."""
    for step in steps:
        run.end(step, StepResult(), "aborted")


def release_lease(run: Run, done: bool) -> None:
    """Release the lease, unless a change may still take effect. `done` is True if the run converged."""
    if has_pending_changes(run):
        log.warning("A step may still take effect, so the lease is not released; it will expire.")
        return
    release, stopped_at = run.clock.detach(lambda: run.lease.release(done, _measured(run))), 0.0
    while not release.done():
        if run.clock.is_stopping():
            stopped_at = stopped_at or run.clock.now()
            if run.clock.now() - stopped_at > RELEASE_TIMEOUT_S:
                log.warning("The platform's record is unreachable, so the lease is not released; it will expire.")
                return
        run.clock.wait([release], POLL_S)
    release.result()


def _measured(run: Run) -> dict[str, float]:
    """Return how many seconds each action took in this run, on average. Waits of a fixed duration do not count."""
    seconds: dict[str, list[float]] = {}
    fixed = {step.key for step in run.plan.steps if step.wait and step.wait.lasts_s}
    for step in (step for step in run.ended if step.key not in fixed):
        if step.outcome == "ok" and step.ended_at is not None and step.action != Action.AWAIT_TURN:
            seconds.setdefault(step.action, []).append(step.ended_at - step.started_at)
    return {action: fmean(values) for action, values in seconds.items()}


# The outcome


def build_outcome(run: Run, started_at: float, plan: Plan, after: Facts | None, ending: RunResult) -> Outcome:
    """Build the outcome from the plan that was shown, the final facts and the run's result."""
    before = run.before
    return Outcome(
        command=run.options.command,
        platform=run.job.platform.name,
        started_by=run.options.started_by,
        started_at=started_at,
        ended_at=run.clock.now(),
        exit=ending.exit,
        message=ending.message,
        next=run.options.command if ending.again else "",
        plan=plan,
        measured=run.measured,
        steps=tuple(run.ended),
        refusals=ending.refusals,
        warnings=(*plan.warnings, *run.warnings),
        before=build_machine_rows(before) if before else (),
        after=build_machine_rows(after) if after else (),
        served=count_served(before, after) if before and after else None,
        rate_limited=count_rate_limited(after) if after else {},
        canary=after.get(Soak).verdict if after else None,
        yielded_to=_name_successor(run),
        could_buy=run.could_buy,
        shop=ending.shop,
        is_skipped=ending.is_skipped,
    )
