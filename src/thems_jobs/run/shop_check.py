"""The check around every run that changes something: if customers could buy before, they must be able to after."""

import logging
from concurrent.futures import Future
from dataclasses import replace

from thems_jobs.core.facts import Facts
from thems_jobs.core.monitoring.shop import CANNOT_PAY
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.plan import Refusal
from thems_jobs.errors import ThemsError
from thems_jobs.run.finish import RunResult
from thems_jobs.run.run_state import Run

log = logging.getLogger(__name__)

URGENT_JOB = "scale"  # an overloaded shop needs its new VMs now, and maybe more of them next
POLL_S = 3.0
RECOVERY_S = 10.0  # after that job, or if the shop was down before the run; otherwise it gets `timeouts.gate_s`
REMEDY = "Find the cause: thems-jobs status, and thems-jobs logs --errors --since 10m."


def start_check(state: Run, facts: Facts) -> "Future[str | None]":
    """Start checking the shop in the background. A failure is confirmed, because a failover can cost one request."""
    return state.clock.detach(lambda: _check(state, facts) and _check(state, facts))


def await_check(state: Run, first: "Future[str | None]") -> None:
    """Wait for the check before the first change, unless the job is urgent. Raise Stopped on a stop request."""
    if state.job.name != URGENT_JOB and not first.done():
        state.call_interruptibly(first.result)


def _check(state: Run, facts: Facts) -> str | None:
    """Call `Job.check_shop`. If the check itself fails, warn and return None.

    An outage of the payment provider halts no run. It only changes what the run says.
    """
    try:
        problem = state.job.check_shop(facts)
    except ThemsError as error:
        log.warning("The shop could not be checked: %s", error)
        return None
    state.payment_problem = problem if problem and problem.startswith(CANNOT_PAY) else ""
    return "" if state.payment_problem else problem


def verify_result(state: Run, first: "Future[str | None]", facts: Facts, ending: RunResult) -> RunResult:
    """Return the run's result, as a halt if customers can no longer buy. `first` is the check before the run.

    Raise Stopped on a stop request.
    """
    if not state.has_begun or state.yielding_to:  # the run that waits checks it
        return ending
    before = first.result() if first.done() else state.call_interruptibly(first.result)
    state.could_buy = state.could_buy or before == ""
    if not (state.could_buy or (before and ending.is_success)):
        return ending
    is_patient = state.could_buy and state.job.name != URGENT_JOB
    problem = _await_shop(state, facts, state.job.platform.timeouts.gate_s if is_patient else RECOVERY_S)
    if problem is None:
        return ending
    if not (problem and state.could_buy):
        works = f"Customers can browse, but {state.payment_problem}." if state.payment_problem else "Customers can buy."
        found = f"As before the run, customers {problem}." if problem else works
        return replace(ending, message=f"{ending.message} {found}" if ending.is_success else ending.message, shop=found)
    refusal = Refusal("shop-down", "shop", f"customers {problem}", "they can buy, as before the run", REMEDY)
    message = f"Halted: customers {problem}. They could buy before this run."
    return RunResult(ExitCode.HALTED, message, (refusal, *ending.refusals), ending.again)


def _await_shop(state: Run, facts: Facts, within_s: float) -> str | None:
    """Check the shop until it works, for at most `within_s`. Return the last result of `Job.check_shop`."""
    until, reported = state.clock.now() + within_s, ""
    while (problem := state.call_interruptibly(lambda: _check(state, facts))) and state.clock.now() < until:
        if state.lease.first_waiter:  # it may be the rescue
            break
        if problem != reported:
            log.warning("Customers %s. Checking again for %.0f s.", problem, until - state.clock.now())
        reported = problem
        state.clock.wait([], POLL_S)
        state.renew_lease()
    return problem
