"""The exception hierarchy.

ThemsError                what failed, where, and what to do
├── UsageError            invalid flag, file or secret; nothing was changed (exit 2)
├── Refused               a gate is closed or approval was declined; nothing was changed (exit 4)
├── Unreachable           a system did not respond (exit 4 before the first change, 6 after it)
├── StepFailed            a change failed permanently (exit 6)
│   ├── IdentityMismatch  the VM is unmanaged or was replaced; it was not changed
│   ├── FailedBack        the shop failed after a switchover, and works again on the previous VM
│   └── LeaseLost         another run holds the lease; this one must stop
└── Transient             a retry may succeed: a lock, a lost response, a changed digest
"""

import errno
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TypeVar

T = TypeVar("T")

# What Python raises when data has another shape than the code expects. SyntaxError is for invalid XML.
SHAPE_ERRORS = (ArithmeticError, AttributeError, LookupError, SyntaxError, TypeError, ValueError)
DISK_FULL_ERRNOS = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)


@dataclass
class ThemsError(Exception):
    """An error with its location (`subject`), cause (`detail`) and next step (`remedy`), in full sentences.

    `reference` is the name of a page in docs/runbooks, without `.md`.
    """

    reference: str
    subject: str
    detail: str
    remedy: str = ""

    def __str__(self) -> str:
        text = f"{self.subject}: {self.detail}"
        if not self.remedy:
            return text
        return f"{text if text.endswith(('.', '!', '?', ':')) else f'{text}.'} {self.remedy}"


class UsageError(ThemsError):
    """Invalid input. `problems` has one sentence per problem."""

    def __init__(self, reference: str, subject: str, problems: list[str], remedy: str = "") -> None:
        super().__init__(reference, subject, " ".join(problems), remedy)
        self.problems = problems


class Refused(ThemsError):
    """A gate is closed; nothing was changed."""


class Unreachable(ThemsError):
    """A system did not respond, or denied access."""

    def __init__(self, subject: str, detail: str, remedy: str = "", reference: str = "unreachable") -> None:
        super().__init__(reference, subject, detail, remedy)


class StepFailed(ThemsError):
    """A change failed. Running the same command again is safe."""

    def __init__(self, subject: str, detail: str, remedy: str = "", reference: str = "step-failed") -> None:
        super().__init__(reference, subject, detail, remedy)


class IdentityMismatch(StepFailed):
    """The VM is unmanaged, or no longer the one in the plan. It was not changed."""

    def __init__(self, subject: str, detail: str, remedy: str = "") -> None:
        super().__init__(subject, detail, remedy, reference="identity-mismatch")


class FailedBack(StepFailed):
    """The shop failed after a switchover away from the VM `old`, which has taken the traffic back."""

    def __init__(self, tier: str, old: str, outage: str) -> None:
        detail = f"after the failover, customers {outage}. {old} has the traffic again, and the shop works."
        super().__init__(f"tier {tier}", detail, "Examine the tier's other VMs.", reference="failover-failed")
        self.outage = outage


class LeaseLost(StepFailed):
    """Another run holds the lease. This one must stop."""

    def __init__(self, subject: str, detail: str, remedy: str = "") -> None:
        super().__init__(subject, detail, remedy, reference="lease-lost")


class VmNotFound(StepFailed):
    """A VM is not on the node that was asked: it was migrated or destroyed. The step is retried."""


class Transient(ThemsError):
    """A failure that may clear after a new observation. The runner limits the retries."""

    def __init__(self, subject: str, detail: str, remedy: str = "") -> None:
        super().__init__("transient", subject, detail, remedy)


class VmLocked(Transient):
    """Proxmox has locked the VM, for example for a backup. The run waits until the lock is released."""

    def __init__(self, machine: str, lock: str) -> None:
        super().__init__(machine, f"Proxmox has locked it ({lock}).", "The run waits for the lock to be released.")
        self.lock = lock


@contextmanager
def parsing_response(system: str, call: str, kind: type[Unreachable | StepFailed] = Unreachable) -> Iterator[None]:
    """Turn a wrong type, a null, a missing key or invalid JSON in this block into an error that names the call.

    Raise `kind` with the reference unexpected-response: Unreachable for a service that cannot be used now, StepFailed
    for a call that was carried out, such as a script on a VM. Keep the block small: it also catches bugs of that type.
    """
    try:
        yield
    except SHAPE_ERRORS as error:
        found = f"{error} is missing" if isinstance(error, KeyError) else " ".join(str(error).split())[:200]
        raise kind(
            system, f"unexpected response to {call}: {found.rstrip('.')}.",
            "Check its version and any proxy in front of it.", reference="unexpected-response",
        ) from error  # fmt: skip


def expect(value: object, kind: type[T]) -> T:
    """Return a value from a response if it has this type. Raise TypeError if not; for use in `parsing_response`.

    The message does not contain the value, which may be a secret.
    """
    if not isinstance(value, kind):
        raise TypeError(f"expected {kind.__name__}, found {'null' if value is None else type(value).__name__}")
    return value
