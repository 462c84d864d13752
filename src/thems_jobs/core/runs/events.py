"""Events in the calendar."""

from collections.abc import Mapping
from dataclasses import dataclass

FREEZE_BEFORE_S = 3600.0  # nothing risky is begun this long before an event asks for its machines


@dataclass(frozen=True)
class Event:
    """A time during which tiers need this many machines. Times are unix seconds.

    The machines are requested `lead_s` seconds before the start, so that all of them serve when it begins.
    """

    name: str
    starts_at: float
    ends_at: float
    tiers: Mapping[str, int]
    lead_s: float

    @property
    def begins_at(self) -> float:
        """When its machines are requested."""
        return self.starts_at - self.lead_s

    def is_near(self, at: float) -> bool:
        """True during the event, and shortly before its machines are requested."""
        return self.begins_at - FREEZE_BEFORE_S <= at < self.ends_at
