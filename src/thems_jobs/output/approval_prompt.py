"""What a pipeline asks before it carries out a plan: all that a person needs to know to approve it, in one paragraph.

Jenkins shows a question as a heading, without line breaks and, unless certain plugins are installed, on an empty page.
"""

from collections.abc import Mapping, Sequence

from thems_jobs.core import humanize
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.plan import Action, Plan, Refusal
from thems_jobs.core.planners.gate_registry import list_gate_states
from thems_jobs.core.runs import forecast
from thems_jobs.core.runs.timeline import simulate_timeline
from thems_jobs.core.times import format_duration

MAX_NAMES = 6  # machines; if there are more, only the first two and the last are named
VERBS = {
    "backup": "copy all data from",
    "certify": "give a certificate to",
}  # the other kinds of change are verbs already


def format_approval_prompt(outcome: Outcome) -> str:
    """Given an outcome, return the question about its plan: for whom, what, how long it takes, and whether it is safe.

    Return "" unless the plan is waiting for approval, or replaces the one that was approved.
    """
    plan, untrue = outcome.plan, _is_plan_outdated(outcome)
    if outcome.about != "machine" or not (outcome.exit is ExitCode.CHANGES or untrue):
        return ""
    invocation = f" ({outcome.reason})" if outcome.reason else ""
    asked = f"Do this for {outcome.started_by}{invocation}?"
    if untrue:
        asked = f"The platform has changed, so the approved plan is no longer right. {asked}"
    claims = [f"{step.target}: {step.note}" for step in plan.steps if step.action is Action.CLAIM]
    whole = forecast.estimate_plan(plan, outcome.measured)
    assumed = ", partly assumed" if whole.assumed else ""
    takes = f"It takes about {format_duration(whole.seconds)}{assumed}" if whole.seconds else "It takes a moment"
    told = [_changes(plan), *_ready(plan, outcome.measured), *claims, *plan.notes, takes]
    told += [_safety(plan, () if untrue else outcome.refusals), *outcome.warnings]
    text = " ".join([asked, *(f"{sentence.rstrip('.')}." for sentence in told)])
    return " ".join(humanize.strip_control_chars(text).split())


def _is_plan_outdated(outcome: Outcome) -> bool:
    """True if the approved plan was refused only because the plan has changed."""
    return outcome.exit is ExitCode.REFUSED and {refusal.reference for refusal in outcome.refusals} == {"plan-changed"}


def _changes(plan: Plan) -> str:
    """Given a plan, return its changes in words: Make shop-web-3 and shop-web-4, remove shop-web-1."""
    kinds: dict[str, list[str]] = {}
    for change in plan.changes:
        kinds.setdefault(change.kind, []).append(change.machine)
    text = ", ".join(f"{VERBS.get(kind, kind)} {_names(machines)}" for kind, machines in kinds.items())
    return text[:1].upper() + text[1:] or "No machine is added or removed"


def _ready(plan: Plan, measured: Mapping[str, float]) -> list[str]:
    """Given a plan, return how many of the machines that it adds were made before, if any, and how soon they serve."""
    ready = [change.machine for change in plan.changes if change.kind == "start"]
    new = len(ready) + sum(change.kind == "make" for change in plan.changes)
    if not ready:
        return []
    spans = simulate_timeline(plan, measured)
    seconds = max((spans[key][1] for name in ready if (key := f"{Action.SERVE} {name}") in spans), default=0.0)
    who = "all serve" if len(ready) == new else "they serve"
    return [f"{len(ready)} of {new} machines are ready: {who} in about {humanize.format_seconds(seconds)}"]


def _names(machines: Sequence[str]) -> str:
    if len(machines) > MAX_NAMES:
        return f"{len(machines)} machines ({machines[0]}, {machines[1]} … {machines[-1]})"
    return " and ".join([", ".join(machines[:-1]), machines[-1]] if len(machines) > 1 else machines)


def _safety(plan: Plan, refusals: Sequence[Refusal]) -> str:
    """Given a plan and its present refusals, return whether all checks passed."""
    gates = [gate for gate in list_gate_states(plan, refusals) if gate.checked]
    closed = [gate.title for gate in gates if gate.refusals]
    if closed:
        return f"It is not safe yet, so it will wait until this is true again: {', '.join(closed)}"
    return f"It is safe: all {len(gates)} checks passed, and they are repeated along the way"
