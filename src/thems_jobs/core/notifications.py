"""Notifications about unattended runs: the outcome, its reasons, and what to do next."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from thems_jobs.core.outcome import ExitCode, Outcome

REPEAT_INTERVAL_S = 86_400.0  # a problem is notified once a day, however often scheduled runs hit it
MAX_REASONS = 5  # per notification; the report lists all
TITLES = {
    "halted": "halted before completion",
    "refused": "was refused",
    "degraded": "finished with problems",
    "done": "is done",
    "well": "has recovered",
}


@dataclass(frozen=True)
class Notification:
    """A command's outcome. `kind` is a key of `TITLES`, or "" if the run says nothing about the platform's health."""

    command: str
    kind: str
    message: str  # the most important line
    reasons: tuple[str, ...] = ()
    next: str = ""  # the command that resumes the work
    report: str = ""  # link to the report
    references: tuple[str, ...] = ()  # of the runbooks that apply

    @property
    def title(self) -> str:
        """The subcommand and its outcome."""
        return f"{self.command.split()[1]} {TITLES[self.kind]}"

    @property
    def text(self) -> str:
        """The body, as plain text."""
        reasons = [" ".join(reason.split()) for reason in self.reasons if reason not in self.message]
        lines = [self.message, *(f"• {reason}" for reason in reasons[:MAX_REASONS])]
        if (more := len(reasons) - MAX_REASONS) > 0:
            lines.append(f"and {more} more")
        lines += [f"Runbook: thems-jobs explain {reference}" for reference in self.references[:MAX_REASONS]]
        lines += [f"To continue: {self.next}" if self.next else self.command]
        return "\n".join([*lines, *([self.report] if self.report else [])])


def build_notification(outcome: Outcome) -> Notification:
    """Return the notification for a run's outcome."""
    reasons, references = tuple(_reasons(outcome)), tuple(dict.fromkeys(one.reference for one in outcome.refusals))
    return Notification(outcome.command, _kind(outcome), outcome.message, reasons, outcome.next, references=references)


def _kind(outcome: Outcome) -> str:
    planned = bool(outcome.plan.steps)
    match outcome.exit:
        case ExitCode.OK:
            return "done" if outcome.steps else "" if planned else "well"  # "": skipped for another active run
        case ExitCode.REFUSED:
            return "" if planned and not outcome.refusals else "refused"  # "": the operator declined
        case ExitCode.HALTED | ExitCode.DEGRADED:
            return outcome.exit.name.lower()
    return ""


def _reasons(outcome: Outcome) -> Iterator[str]:
    yield from map(str, outcome.refusals)
    for step in outcome.steps:
        if step.outcome == "failed" and step.detail:
            yield f"{step.target}: {step.detail.removeprefix(f'{step.target}: ')}"
    if outcome.exit is ExitCode.DEGRADED:
        yield from outcome.warnings


def build_problem_key(outcome: Outcome) -> str:
    """Return a key that identifies a problem across runs. It omits details that vary, such as measured values."""
    closed = {f"{refusal.reference} {refusal.subject}" for refusal in outcome.refusals}
    failed = {f"{step.action} {step.target}" for step in outcome.steps if step.outcome == "failed"}
    return "; ".join([outcome.exit.name.lower(), *sorted(closed | failed)])


def decide_notification(
    notification: Notification, problem: str, kinds: Sequence[str], notified: Mapping[str, float], now: float
) -> tuple[bool, Mapping[str, float]]:
    """Return (whether to notify, the updated `notified`).

    `problem` is the run's `build_problem_key`, `kinds` are the subscribed outcomes, and `notified` maps each open
    problem to the Unix time of its last notification. Recovery from all problems is always notified.
    """
    if notification.kind in ("done", "well"):
        return bool(notified) or notification.kind in kinds, {}
    if notification.kind not in kinds or now < notified.get(problem, -REPEAT_INTERVAL_S) + REPEAT_INTERVAL_S:
        return False, notified
    return True, {**notified, problem: now}
