"""Waiting for the run lock, and yielding it in a scheduled run. The rules are in `core/runs/queue.py`."""

import logging
import math

from thems_jobs.clock import Stopped
from thems_jobs.core.facts import Facts
from thems_jobs.core.machines import gates
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.plan import Action, Plan, Step, Wait
from thems_jobs.core.planners.undrain import plan_undrain
from thems_jobs.core.record import Approval, Lease
from thems_jobs.core.runs import queue
from thems_jobs.errors import Transient, Unreachable, VmLocked
from thems_jobs.run.finish import CANCELLED_TO_YIELD, RunResult, mark_aborted
from thems_jobs.run.run_state import Run

log = logging.getLogger(__name__)

POLL_S = 3.0  # how often a queued run tries to take the lease
WATCH_S = 0.5  # how soon a scheduled run acts on its latest poll of the queue
# On a temporary VM, these take minutes and change nothing else. A run that yields does not wait for them.
ABANDONED_TO_YIELD = (
    Action.CONVERGE, Action.TEST_RELEASE, Action.VERIFY_BACKUP, Action.LOAD_TEST, Action.LOAD_STAGING,
    Action.DEPLOY_STAGING,
)  # fmt: skip


def should_yield(state: Run, plan: Plan) -> bool:
    """Return whether manual runs take priority over this one: it is scheduled, and not for an event."""
    return state.options.scheduled and not plan.for_event


def wait_for_lease(state: Run, approved: Approval) -> Lease | None:
    """Wait for the lease and take it. Return None on success, or the run ahead after a timeout.

    Each run that is waited for is shown as a step. A run that yields does not wait at all.
    """
    skips, other, platform = should_yield(state, state.plan), None, state.job.platform
    end = state.clock.now() + (0.0 if skips else platform.timeouts.lock_wait_s)
    while True:
        try:
            other = _acquire_when_unlocked(state, approved, skips)
        except (Transient, Unreachable) as error:
            if other is None:
                raise
            log.warning("While waiting for the run lock: %s", error)
        if other is None or state.clock.now() >= end:
            state.end_waits(Plan())
            return other
        if state.clock.is_stopping():  # requested during the attempt above
            raise Stopped
        step = Step(
            Action.AWAIT_TURN,
            other.holder,
            wait=Wait(queue.describe_lease(other, platform.time_zone), POLL_S, math.inf),
        )
        state.end_waits(Plan((step,)))
        state.start_waits([step])
        state.clock.wait([], min(POLL_S, end - state.clock.now()))


def _acquire_when_unlocked(state: Run, approved: Approval, gives_way: bool) -> Lease | None:
    """Call `HeldLease.acquire`. Wait while Proxmox works on the record VM, as in a backup of the whole pool."""
    end = state.clock.now() + state.job.platform.timeouts.proxmox_backup_s
    while True:
        try:
            return state.call_interruptibly(lambda: state.lease.acquire(approved, gives_way))
        except VmLocked as error:
            if state.clock.now() >= end:
                raise
            log.warning("Waiting for %s: %s", error.subject, error.detail)
        state.clock.wait([], POLL_S)
        if state.clock.is_stopping():
            raise Stopped


def wait_watching_queue(state: Run, timeout_s: float) -> bool:
    """Wait until a step ends, and return False. Return True instead if a scheduled run sees another one queue first."""
    clock, lease, end = state.clock, state.lease, state.clock.now() + timeout_s
    if not lease.polls_queue or lease.first_waiter:
        clock.wait(list(state.calls), timeout_s)
        return False
    while (left_s := end - clock.now()) > 0 and not lease.first_waiter:
        clock.wait(list(state.calls), min(left_s, WATCH_S))
        if clock.is_stopping() or any(call.done() for call in state.calls):
            return False
        state.renew_lease()
    return lease.first_waiter is not None


def build_missed_result(state: Run, lease: Lease) -> RunResult:
    """Return the result of a run that did not get the lock, because `lease` is ahead of it."""
    refusal = gates.refuse_held_lease(lease, state.clock.now(), state.job.platform.time_zone)
    if should_yield(state, state.plan):
        return RunResult(ExitCode.OK, f"Skipped: the platform is {refusal.measured}.", (), False, is_skipped=True)
    message = f"Refused, nothing was changed: the platform is {refusal.measured}."
    return RunResult(ExitCode.REFUSED, message, (refusal, *state.plan.refusals))


def plan_remaining(state: Run, facts: Facts) -> Plan:
    """Return the remaining plan. While the run is yielding, that is only the steps that restore capacity."""
    if not state.yielding_to:
        plan = state.job.plan(facts)
        is_resetting = any(m.run.reset and (m.power == "stopping" or not m.running) for m in facts.machines.values())
        if is_resetting or not (state.lease.first_waiter and plan.steps and should_yield(state, plan)):
            return plan
        state.yielding_to = state.lease.first_waiter
        state.end_waits(Plan(), "aborted")
    _cancel_long_steps(state, facts)
    busy = frozenset(step.target for steps in state.calls.values() for step in steps)
    return plan_undrain(state.job.platform, facts, busy)


def _cancel_long_steps(state: Run, facts: Facts) -> None:
    """Cancel the running steps once only long ones are left, and abandon those on temporary VMs."""
    temporary = {name for name, machine in facts.machines.items() if machine.temporary}
    abandoned = [
        call for call, steps in state.calls.items()
        if all(step.action in ABANDONED_TO_YIELD and step.target in temporary for step in steps)
    ]  # fmt: skip
    others = [step for call, steps in state.calls.items() if call not in abandoned for step in steps]
    if state.calls and all(step.action in CANCELLED_TO_YIELD for step in others):
        state.job.cancel()
        for call in abandoned:
            mark_aborted(state, state.calls.pop(call))
