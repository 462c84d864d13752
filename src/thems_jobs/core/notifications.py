"""What people are told about a run that nobody watched: how it ended, why, and what to do next."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from thems_jobs.core.outcome import ExitCode, Outcome

REPEAT_INTERVAL_S = 86_400.0  # the same trouble is told once a day, even if a timer meets it every few minutes
MAX_REASONS = 5  # in one message; the report has them all
TITLES = {
    "halted": "halted half-way",
    "refused": "was refused",
    "degraded": "left something undone",
    "done": "is done",
    "well": "is well again",
}


@dataclass(frozen=True)
class Notification:
    """How a command ended. `kind` is one of `TITLES`, or "" if that says nothing about the platform."""

    command: str
    kind: str
    message: str  # the most important line
    reasons: tuple[str, ...] = ()
    next: str = ""  # the command that goes on
    report: str = ""  # where to read more

    @property
    def title(self) -> str:
        """Which job it was, and how it ended."""
        return f"{self.command.split()[1]} {TITLES[self.kind]}"

    @property
    def text(self) -> str:
        """All that is told, as plain lines."""
        reasons = [" ".join(reason.split()) for reason in self.reasons if reason not in self.message]
        lines = [self.message, *(f"• {reason}" for reason in reasons[:MAX_REASONS])]
        if (more := len(reasons) - MAX_REASONS) > 0:
            lines.append(f"and {more} more")
        lines += [f"To go on: {self.next}" if self.next else self.command]
        return "\n".join([*lines, *([self.report] if self.report else [])])


def build_notification(outcome: Outcome) -> Notification:
    """Given how a run ended, return the news of it."""
    return Notification(outcome.command, _kind(outcome), outcome.message, tuple(_reasons(outcome)), outcome.next)


def _kind(outcome: Outcome) -> str:
    planned = bool(outcome.plan.steps)
    match outcome.exit:
        case ExitCode.OK:
            return "done" if outcome.steps else "" if planned else "well"  # "": skipped, as another run was at work
        case ExitCode.REFUSED:
            return "" if planned and not outcome.refusals else "refused"  # "": a person said no
        case ExitCode.HALTED | ExitCode.DEGRADED:
            return outcome.exit.name.lower()
    return ""


def _reasons(outcome: Outcome) -> Iterator[str]:
    yield from map(str, outcome.refusals)
    yield from (f"{step.target}: {step.detail}" for step in outcome.steps if step.outcome == "failed" and step.detail)
    if outcome.exit is ExitCode.DEGRADED:
        yield from outcome.warnings


def build_problem_key(outcome: Outcome) -> str:
    """Return what the trouble is, without anything that differs each time it is met, such as what was measured."""
    closed = {f"{refusal.reference} {refusal.subject}" for refusal in outcome.refusals}
    failed = {f"{step.action} {step.target}" for step in outcome.steps if step.outcome == "failed"}
    return "; ".join([outcome.exit.name.lower(), *sorted(closed | failed)])


def decide_notification(
    news: Notification, met: str, about: Sequence[str], told: Mapping[str, float], now: float
) -> tuple[bool, Mapping[str, float]]:
    """Given news, the trouble that was met, and each trouble that people know of since when, return whether to tell.

    Return also what they know afterwards. The end of all trouble is news, too. Times are unix seconds.
    """
    if news.kind in ("done", "well"):
        return bool(told) or news.kind in about, {}
    if news.kind not in about or now < told.get(met, -REPEAT_INTERVAL_S) + REPEAT_INTERVAL_S:
        return False, told
    return True, {**told, met: now}
