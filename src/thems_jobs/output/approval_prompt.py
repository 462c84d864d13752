"""The approval prompt of a Jenkins pipeline: a one-paragraph summary of the plan.

Jenkins shows an input message as a heading, without line breaks and, without extra plugins, on an otherwise empty page.
"""

import re
from collections.abc import Mapping, Sequence

from thems_jobs.core import humanize
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.plan import Action, Plan, Refusal
from thems_jobs.core.planners.gate_registry import list_gate_states
from thems_jobs.core.runs import forecast
from thems_jobs.core.runs.timeline import simulate_timeline
from thems_jobs.core.times import format_duration

MAX_NAMES = 6  # longer lists of VMs show only the first two and the last
REASON = ' The reason given, in the requester\'s words: "{}".'
QUOTES = re.compile(r'["\u201c-\u201f\u2033\uff02]')  # and their look-alikes
VERBS = {"backup": "back up", "certify": "issue a certificate for"}  # other change kinds are verbs already


def format_approval_prompt(outcome: Outcome) -> str:
    """Return the prompt: what customers notice, who asks, what changes, how long it takes, and the state of the gates.

    Return "" unless the plan awaits approval, follows an approved one, or has changed since it was approved.
    """
    plan, outdated = outcome.plan, _is_plan_outdated(outcome)
    is_next = outcome.exit is ExitCode.REFUSED and bool(plan.steps and outcome.next) and not outcome.refusals
    if outcome.about != "machine" or not (outcome.exit is ExitCode.CHANGES or outdated or is_next):
        return ""
    question = f"Apply this plan for {outcome.started_by}?"
    if outdated:
        question = f"The platform has changed, so the approved plan is out of date. {question}"
    claims = [f"{step.target}: {step.note}" for step in plan.steps if step.action is Action.CLAIM]
    estimate = forecast.estimate_plan(plan, outcome.measured)
    assumed = ", partly estimated" if estimate.assumed else ""
    takes = f"It takes about {format_duration(estimate.seconds)}{assumed}" if estimate.seconds else "It takes a moment"
    losses = [f"{change.machine} loses its {', '.join(change.losses)}" for change in plan.changes if change.losses]
    sentences = [_changes(plan), *losses, *_ready(plan, outcome.measured), *claims, *plan.notes, takes]
    sentences += [_safety(plan, () if outdated else outcome.refusals), *outcome.warnings]
    question = f"{describe_downtime(plan, outcome.measured) or 'No downtime is planned.'} {question}"
    text = " ".join([question, *(f"{sentence.rstrip('.')}." for sentence in sentences)])
    if outcome.reason:  # last, and without a quote of its own, so that it cannot pass for a part of the plan
        text += REASON.format(QUOTES.sub("'", outcome.reason))
    return " ".join(humanize.strip_control_chars(text).split())


def describe_downtime(plan: Plan, measured: Mapping[str, float]) -> str:
    """Return a sentence on what customers will notice, and for how long; "" if nothing."""
    spans = simulate_timeline(plan, measured)

    def list_spans(*actions: Action) -> list[tuple[float, float]]:
        return [spans[step.key] for step in plan.steps if step.action in actions and step.key in spans]

    if wipes := list_spans(Action.WIPE_DB):
        opens_at = max(end for _, end in list_spans(Action.REOPEN) or spans.values())
        return f"The shop will be down for about {format_duration(opens_at - min(wipes)[0])}."
    if starts := list_spans(Action.BOOTSTRAP, Action.REOPEN):
        return f"The shop has no database for at least {format_duration(max(end for _, end in starts))} more."
    if list_spans(Action.END_SESSIONS):
        carts = ", and guests lose their carts" if list_spans(Action.ROTATE_SECRETS) else ""
        return f"Customers are logged out{carts}. No downtime is planned."
    if list_spans(Action.PUBLISH):
        return "Orders will wait while database migrations run, if there are any."
    return ""


def _is_plan_outdated(outcome: Outcome) -> bool:
    """Return whether the approved plan was refused only because it has changed."""
    return outcome.exit is ExitCode.REFUSED and {refusal.reference for refusal in outcome.refusals} == {"plan-changed"}


def _changes(plan: Plan) -> str:
    """Summarize the changes, for example "Create shop-web-3 and shop-web-4, remove shop-web-1"."""
    kinds: dict[str, list[str]] = {}
    for change in plan.changes:
        kinds.setdefault(change.kind, []).append(change.machine)
    text = ", ".join(f"{VERBS.get(kind, kind)} {_names(machines)}" for kind, machines in kinds.items())
    return text[:1].upper() + text[1:] or "No VM is added or removed"


def _ready(plan: Plan, measured: Mapping[str, float]) -> list[str]:
    """Return a sentence on how many new VMs come from the warm pool and how soon they serve; [] if none do."""
    ready = [change.machine for change in plan.changes if change.kind == "start"]
    new = len(ready) + sum(change.kind == "create" for change in plan.changes)
    if not ready:
        return []
    spans = simulate_timeline(plan, measured)
    seconds = max((spans[key][1] for name in ready if (key := f"{Action.SERVE} {name}") in spans), default=0.0)
    who = "all serve" if len(ready) == new else "they serve"
    return [f"{len(ready)} of {new} VMs come from the warm pool: {who} in about {humanize.format_seconds(seconds)}"]


def _names(machines: Sequence[str]) -> str:
    if len(machines) > MAX_NAMES:
        return f"{len(machines)} VMs ({machines[0]}, {machines[1]} … {machines[-1]})"
    return " and ".join([", ".join(machines[:-1]), machines[-1]] if len(machines) > 1 else machines)


def _safety(plan: Plan, refusals: Sequence[Refusal]) -> str:
    """Return a sentence that says whether all gates passed, or names those that did not."""
    gates = [gate for gate in list_gate_states(plan, refusals) if gate.checked]
    closed = [gate.title for gate in gates if gate.refusals]
    if closed:
        return f"It will wait until these checks pass: {', '.join(closed)}"
    return f"All {len(gates)} checks passed, and they are repeated along the way"
