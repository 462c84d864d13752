"""The shop's backlog: queued emails and stuck payments."""

from dataclasses import dataclass


@dataclass(frozen=True)
class QueuedEmails:
    """Emails that the SMTP relay has not accepted: their count, since when (Unix time), and the last error."""

    waiting: int
    since: float
    why: str


@dataclass(frozen=True)
class StuckPayments:
    """The number of orders with a stuck PayU payment, and since when (Unix time)."""

    hanging: int
    since: float


@dataclass(frozen=True)
class Backlog:
    """Both backlogs. A field is None if nothing is waiting."""

    mails: QueuedEmails | None = None
    payments: StuckPayments | None = None


EMPTY_BACKLOG = Backlog()
