"""What waits in the shop, for others or for a person."""

from dataclasses import dataclass


@dataclass(frozen=True)
class QueuedEmails:
    """Mails that the relay would not take: how many, since when (unix seconds), and what it said about the last one."""

    waiting: int
    since: float
    why: str


@dataclass(frozen=True)
class StuckPayments:
    """How many orders hang because of their payment through PayU, and since when (unix seconds)."""

    hanging: int
    since: float


@dataclass(frozen=True)
class Backlog:
    """All of it; None where nothing waits, or nobody could be asked."""

    mails: QueuedEmails | None = None
    payments: StuckPayments | None = None


EMPTY_BACKLOG = Backlog()
