"""The result type of `doctor`'s checks."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import StrEnum

from thems_jobs.errors import ThemsError

RUN_UP = "Run: thems-jobs up"


class Result(StrEnum):
    """What a check found."""

    OK = "ok"
    FAILED = "failed"
    WARNING = "warning"
    NEXT_STEP = "next step"  # it has not been built yet
    UNKNOWN = "unknown"  # it cannot be asked, which says nothing about whether it exists
    NOT_CONFIGURED = "not configured"
    WAIVED = "waived"  # the platform file accepts this gap


@dataclass(frozen=True)
class Check:
    """One check. `measured` and `remedy` are sentences or commands; `required` follows the word "required".

    If it is not `ok`, its result is `otherwise`. Then `needed` makes the command fail; without it, FAILED is a WARNING.
    """

    name: str
    ok: bool
    measured: str
    required: str
    remedy: str = ""
    needed: bool = True
    otherwise: Result = Result.FAILED

    @property
    def result(self) -> Result:
        if self.ok:
            return Result.OK
        return Result.WARNING if self.otherwise is Result.FAILED and not self.needed else self.otherwise

    @property
    def is_blocking(self) -> bool:
        """Whether something that the platform needs has failed or cannot be asked."""
        return self.needed and not self.ok


def has_passed(checks: Iterable[Check]) -> bool:
    """Return whether `doctor` exits with 0: warnings and next steps pass."""
    return not any(check.is_blocking for check in checks)


def report_next_step(name: str, measured: str, required: str, remedy: str = RUN_UP) -> Check:
    """Return the check of something that `thems-jobs up` has yet to create."""
    return Check(name, False, measured, required, remedy, needed=False, otherwise=Result.NEXT_STEP)


def report_unknown(name: str, measured: str, required: str, remedy: str, *, needed: bool = True) -> Check:
    """Return the check of something that cannot be asked."""
    return Check(name, False, measured, required, remedy, needed, Result.UNKNOWN)


def describe_error(error: ThemsError) -> str:
    """Return an error without its remedy, as a sentence."""
    return f"{error.subject}: {error.detail.rstrip('.')}."


def run_guarded(name: str, checks: Callable[[], Iterable[Check]], *, needed: bool = True) -> list[Check]:
    """Return the results of `checks`. If it raises ThemsError, the rest is one unknown result."""
    found = list[Check]()
    try:
        for check in checks():
            found.append(check)
    except ThemsError as error:
        found.append(report_unknown(name, describe_error(error), "a response", error.remedy, needed=needed))
    return found
