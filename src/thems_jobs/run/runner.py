"""The reconcile loop: observe, plan, perform the steps that are ready, and repeat until none remain."""

import logging
from collections.abc import Callable
from dataclasses import replace

from thems_jobs.clock import Clock, Stopped
from thems_jobs.core.facts import Facts
from thems_jobs.core.job import Job, RefreshScope
from thems_jobs.core.outcome import ExitCode, Outcome, StepRun
from thems_jobs.core.plan import Action, Plan, Step, find_ready_steps
from thems_jobs.core.record import Approval
from thems_jobs.core.runs import approval
from thems_jobs.core.runs.queue import format_queue_note
from thems_jobs.errors import StepFailed, ThemsError, Transient, Unreachable
from thems_jobs.run import queue, shop_check
from thems_jobs.run.finish import (
    RunResult,
    build_aborted_result,
    build_failed_result,
    build_finished_result,
    build_outcome,
    build_refused_result,
    is_repeatable,
    release_lease,
    wait_for_steps,
)
from thems_jobs.run.run_state import ATTEMPTS, Options, Run

__all__ = ["Options", "preview", "run"]

log = logging.getLogger(__name__)

BATCHES = 2  # concurrent batches of one kind; later steps accumulate for the next batch
GATHER_S = 5.0  # how long a booted VM waits for others that are booting, so that one playbook run configures them all
COALESCE_S = 0.1  # how long to wait for more steps of a kind after one has ended; an observation takes longer
CLOSED_POLL_S = 2.0  # how often to recheck a gate that closed during the run
CHANGED = "Refused, nothing was changed: the plan is no longer the one that was approved."
OBSERVATION_TTL_S = 10.0  # for this long, the parts of an observation that cannot have changed are reused


def preview(job: Job) -> tuple[Plan, Facts]:
    """Return a job's plan and the facts that it is based on. Change nothing."""
    facts = job.observe(None, RefreshScope())
    return job.plan(facts), facts


def run(job: Job, clock: Clock, options: Options, on_step: Callable[[StepRun], None]) -> Outcome:
    """Perform a job's plan until no steps remain, and return the outcome.

    Raise only for bugs: any external failure becomes an outcome, and a stop request becomes ABORTED.
    """
    state, started_at = Run(job, clock, options, on_step), clock.now()
    ending: RunResult | None = None
    try:
        state.plan, before = state.call_interruptibly(lambda: preview(job))
        state.before, state.measured = before, before.seconds
        ending = _refusal_before(state, before) or _apply(state, before)
    except ThemsError as error:
        ending = build_failed_result(state, error)
    except Stopped:
        log.info("Stop requested before anything was changed.")
    after = _observe_final(state)
    if ending is None or clock.is_stopping():
        ending = build_aborted_result(state, ending)
    return build_outcome(state, started_at, state.plan, after, ending)


def _observe_final(state: Run) -> Facts | None:
    """Return the facts at the end of a run. The VMs are known already, so only the roles' facts are refreshed."""
    facts = state.facts
    if facts is None:
        return state.before
    try:
        return state.call_interruptibly(
            lambda: state.job.observe(facts, RefreshScope(frozenset(facts.machines), last=True))
        )
    except ThemsError as error:
        log.warning("The platform could not be checked after the run: %s", error)
    except Stopped:
        log.info("The platform was not checked after the run.")
    return facts


def _refusal_before(state: Run, facts: Facts) -> RunResult | None:
    """Return the result if the run must end before it changes anything, or None if it may continue.

    Another active run may be what closes gates or alters the plan. In that case, both are checked only after this run
    has the lease.
    """
    plan = state.plan
    if not plan.steps and not plan.refusals:
        _clean_record(state, facts)
        exit_code = ExitCode.DEGRADED if plan.warnings else ExitCode.OK
        return RunResult(
            exit_code,
            plan.warnings[0] if plan.warnings else plan.finding or "Nothing to do.",
            (),
            False,
        )
    if not state.job.is_read_only and (other := state.lease.find_run_ahead(facts.known_record)):
        if queue.should_yield(state, plan):
            return queue.build_missed_result(state, other)
        state.plan = replace(plan, notes=(*plan.notes, format_queue_note(other, state.job.platform.time_zone)))
    elif refused := _refused(state, facts):
        return refused
    if not state.options.approve(state.plan, facts):
        return RunResult(ExitCode.REFUSED, "Not approved, nothing was changed.")
    return None


def _refused(state: Run, facts: Facts) -> RunResult | None:
    """Return a refusal result if gates are closed or the plan is not the approved one, otherwise None."""
    plan = state.plan
    if plan.refusals and not any(map(plan.is_ungated, plan.steps)):
        count = len(plan.refusals)
        gates_closed = "1 gate is" if count == 1 else f"{count} gates are"
        message = f"Refused, nothing was changed: {gates_closed} closed."
        return RunResult(ExitCode.REFUSED, message, plan.refusals, is_repeatable(plan.refusals))
    changed = approval.check_approval(plan, state.options.expect_plan, facts.known_record.approved)
    return RunResult(ExitCode.REFUSED, CHANGED, tuple(changed)) if changed else None


def _clean_record(state: Run, facts: Facts) -> None:
    """Remove from the record what a run left behind that died after its last step."""
    record = facts.known_record
    if state.options.within and not record.lease:
        return
    if (record.lease or record.approved or record.asks) and state.lease.find_run_ahead(record) is None:
        state.call_interruptibly(
            lambda: state.lease.clear_stale_lease(lambda approved: approval.is_fulfilled(approved, facts))
        )


def _apply(state: Run, before: Facts) -> RunResult:
    """Wait for the lease, apply the approved plan, and release the lease."""
    plan, options = state.plan, state.options
    is_approved = not approval.check_approval(plan, options.expect_plan, before.known_record.approved)
    digest = options.expect_plan or plan.digest
    approved = approval.approve(plan if is_approved else Plan(), options.approver, state.clock.now(), digest)
    if options.within and approval.covers(options.within, plan):
        approved = options.within
    try:
        other = queue.wait_for_lease(state, approved)
        if other:
            ending = queue.build_missed_result(state, other)
        else:
            first_check = shop_check.start_check(state, before)
            state.before = before = _observe_under_lease(state, before)
            shop_check.await_check(state, first_check)
            ending = shop_check.verify_result(state, first_check, before, _reconcile(state, approved, before))
    except ThemsError as error:
        ending = build_failed_result(state, error)
    except Stopped:
        ending = build_aborted_result(state, None)
    except Exception:  # a bug: the running steps would be left unsupervised
        wait_for_steps(state, cancel=True)
        release_lease(state, done=False)
        raise
    wait_for_steps(state)
    # The approval tells the next run which VMs are temporary.
    leaves_vms = state.yielding_to is not None and bool(approval.list_temporary_vms(approved))
    release_lease(state, ending.is_success and approved is not options.within and not leaves_vms)
    return ending


def _observe_under_lease(state: Run, before: Facts) -> Facts:
    """Observe everything again, now that no other run can change it.

    If `before` is only moments old and no run has been active since, skip what Proxmox lists as unchanged. Each VM's
    configuration is checked again before every change anyway.
    """
    lease, age_s = state.lease, state.clock.now() - before.at
    if lease.record is None or lease.found != before.record or age_s > OBSERVATION_TTL_S:
        return state.call_interruptibly(lambda: state.job.observe(None, RefreshScope()))
    again = replace(before, record=lease.record)
    return state.call_interruptibly(lambda: state.job.observe(again, RefreshScope(full=True)))


def _reconcile(state: Run, approved: Approval, facts: Facts) -> RunResult:
    """Plan, perform the ready steps and observe again until the run ends. Return its result.

    Raise Stopped on a stop request, LeaseLost if the lease is lost, and ThemsError if observing fails permanently.
    """
    while True:
        state.facts, plan = facts, queue.plan_remaining(state, facts)
        if not state.yielding_to and not approval.covers(approved, plan):
            if state.has_begun or not (state.options.any_plan or plan.digest == approved.digest):
                return _unapproved_result(state, approved, plan)
            approved = _reapprove(state, plan, facts)
        state.show_progress()
        state.end_waits(plan)
        state.renew_lease()
        if state.clock.is_stopping():
            raise Stopped
        ready = _ready(state, plan)
        waits = [step for step in ready if step.wait]
        state.start_waits(waits)
        for batch in _batches([step for step in ready if not step.wait]):
            if state.clock.is_stopping():
                raise Stopped
            _start(state, batch, facts)
        later = _retry_times(state, plan)
        if not state.calls and not waits and not state.closed_since and not later:
            return build_finished_result(state, plan)
        if state.closed_since and _is_repairing(state, plan):
            state.closed_since = state.clock.now()  # the repair may open the gate
        elif state.closed_since and _has_gate_timed_out(state):
            return build_refused_result(state, plan)
        facts = _wait_and_observe(state, facts, waits, later)


def _unapproved_result(state: Run, approved: Approval, plan: Plan) -> RunResult:
    """Return the result for a plan that exceeds its approval."""
    refusals = (*plan.refusals, *approval.check_approval(plan, approved.digest, approved))
    if state.has_begun:
        message = "The platform changed during the run: the remaining plan is not what was approved."
        return RunResult(ExitCode.HALTED, message, refusals)
    state.plan = plan
    return RunResult(ExitCode.REFUSED, CHANGED, refusals)


def _reapprove(state: Run, plan: Plan, facts: Facts) -> Approval:
    """Show a plan that has changed before the first step but is still acceptable, and save its approval."""
    state.plan = plan
    state.options.approve(plan, facts)
    approved = approval.approve(plan, state.options.approver, state.clock.now(), plan.digest)
    state.call_interruptibly(lambda: state.lease.save_approval(approved))
    return approved


def _ready(state: Run, plan: Plan) -> list[Step]:
    """Return the steps that may start now, and the waits that continue.

    While a gate is closed, only steps that restore capacity begin; waits continue.
    """
    now = state.clock.now()
    closed = any(not refusal.machine for refusal in plan.refusals)
    state.closed_since = (state.closed_since or now) if closed else 0.0
    running = {step.key: step.target for steps in state.calls.values() for step in steps}
    # A step's effect can be observed before its call returns. Until then, the call may still write the VM's old state.
    ending = {running[key] for key in running.keys() - {step.key for step in plan.steps}}
    ready = []
    for step in find_ready_steps(plan, frozenset(running)):
        if not step.wait and step.target in ending:
            continue
        if step.action is Action.UNDRAIN and Step(Action.CONVERGE, step.target).key in running:
            continue  # converge has drained it for a rollback
        if not step.wait and state.successes[step.key, step.note] >= ATTEMPTS:
            state.failed.setdefault(step.key, _no_effect_error(step))
        if step.key in state.failed or state.not_before.get(step.key, 0) > now:
            continue
        if closed and not step.wait and not plan.is_ungated(step):
            continue
        ready.append(step)
    busy = [steps[0].batch for steps in state.calls.values()]
    full = {batch for batch in busy if busy.count(batch) >= BATCHES} | _gathering(state, plan, ready)
    ready = [step for step in ready if not step.batch or step.batch not in full]
    backend_batch = _select_backend_batch(state, ready)
    return [step for step in ready if not step.action.about.changes_backends or step.batch == backend_batch]


def _gathering(state: Run, plan: Plan, ready: list[Step]) -> set[str]:
    """Return the batches to delay because VMs that are still booting will soon join them."""
    now, found = state.clock.now(), set[str]()
    booted = {run.target: run.ended_at or now for run in state.ended if run.action == Action.AWAIT_BOOT}
    booting = {
        run.target for run in state.runs.values()
        if run.action == Action.AWAIT_BOOT and run.started_at + run.expected_s < now + GATHER_S
    }  # fmt: skip
    for step in plan.steps:
        if step.action is Action.CONVERGE and step.target in booting and step.batch not in found:
            waiting = [booted.get(other.target, 0) for other in ready if other.batch == step.batch]
            if waiting and now < min(waiting) + GATHER_S:
                found.add(step.batch)
    return found


def _select_backend_batch(state: Run, ready: list[Step]) -> str | None:
    """Return the batch that may change the backend lists now, if any. Two at once would conflict."""
    if any(steps[0].action.about.changes_backends for steps in state.calls.values()):
        return None
    return next((step.batch for step in ready if step.action.about.changes_backends), None)


def _no_effect_error(step: Step) -> StepFailed:
    """Return the error for a step that has succeeded repeatedly but is still in the plan."""
    return StepFailed(
        step.target, f"{step.action} succeeded {ATTEMPTS} times, but is still needed.",
        "Find out what undoes it, then run the same command again.",
    )  # fmt: skip


def _retry_times(state: Run, plan: Plan) -> list[float]:
    """Return the retry times of steps that failed transiently and whose predecessors are done."""
    now = state.clock.now()
    times = [
        state.not_before.get(step.key, 0)
        for step in find_ready_steps(plan, frozenset())
        if step.key not in state.failed
    ]
    return [at for at in times if at > now]


def _batches(steps: list[Step]) -> list[tuple[Step, ...]]:
    """Group steps by batch. Each group is performed in one call."""
    groups: dict[str, list[Step]] = {}
    for step in steps:
        groups.setdefault(step.batch or step.key, []).append(step)
    return [tuple(group) for group in groups.values()]


def _start(state: Run, batch: tuple[Step, ...], facts: Facts) -> None:
    for step in batch:
        state.not_before.pop(step.key, None)
        state.begin(step)
    call = state.clock.submit(lambda: dict(state.job.perform(batch, facts)))
    state.calls[call] = batch


def _wait_and_observe(state: Run, facts: Facts, waits: list[Step], later: list[float]) -> Facts:
    """Wait until a step ends or a poll is due, collect the results, and observe the affected VMs again."""
    now = state.clock.now()
    polls = [step.wait.poll_s for step in waits if step.wait] + [at - now for at in later]
    if state.closed_since:  # each poll then observes everything, so limit the rate
        polls = [max(CLOSED_POLL_S, poll) for poll in (CLOSED_POLL_S, *polls)]
    renewal = state.lease.renew_at - now
    if queue.wait_watching_queue(state, max(0.05, min([*polls, renewal, 5.0]))):
        return facts  # an observation would only delay the run that waits
    _coalesce_results(state)
    touched, modified, record = set[str](), set[str](), None
    machines = dict(facts.machines)
    for step, done in state.collect_finished():
        touched.add(step.target)
        if done.error or not (step.action is Action.CHECK or step.action.about.changes_backends):
            modified.add(step.target)
        record = done.record or record
        if step.target in machines and done.learned:
            machines[step.target] = machines[step.target].updated(**done.learned)
    facts = replace(facts, machines=machines)
    scope = RefreshScope(frozenset(touched), tuple(waits), record, unmodified=frozenset(touched - modified))
    if state.closed_since:
        scope = RefreshScope(frozenset(facts.machines), tuple(waits), record)
    try:
        return state.call_interruptibly(lambda: state.job.observe(facts, scope))
    except (Transient, Unreachable) as error:
        if not state.closed_since:
            log.warning("Observation failed, retrying: %s", error)
        return replace(facts, at=state.clock.now())


def _coalesce_results(state: Run) -> None:
    """Wait briefly for other steps of the kinds that just ended, so that their VMs share one observation."""
    kinds = {steps[0].action for call, steps in state.calls.items() if call.done()}
    while rest := [call for call, steps in state.calls.items() if steps[0].action in kinds and not call.done()]:
        state.clock.wait(rest, COALESCE_S)
        if not any(call.done() for call in rest):
            return


def _is_repairing(state: Run, plan: Plan) -> bool:
    """Return whether a repair that passes the closed gates is running, or can go on."""
    ready = find_ready_steps(plan, frozenset()) if plan.repairs else []
    return any(step.key in plan.repairs and step.key not in state.failed for step in ready)


def _has_gate_timed_out(state: Run) -> bool:
    """Return whether a gate has been closed for too long. Until then, restored capacity may open it."""
    gate_s = state.job.platform.timeouts.gate_s if state.has_begun else 0.0
    return state.clock.now() - state.closed_since > gate_s
