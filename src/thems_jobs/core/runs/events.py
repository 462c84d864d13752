"""Events in the calendar."""

from collections.abc import Mapping
from dataclasses import dataclass

FREEZE_BEFORE_S = 3600.0  # change freeze: no risky run starts this long before an event's VMs are requested


@dataclass(frozen=True)
class Event:
    """A period in which tiers need a given number of VMs. Times are Unix time in seconds.

    The VMs are requested `lead_s` seconds before the start, so that all of them serve when it begins.
    """

    name: str
    starts_at: float
    ends_at: float
    tiers: Mapping[str, int]
    lead_s: float
    shoppers: int = 0  # at the same time; core/planners/shoppers.py adds their VMs to `tiers`

    @property
    def begins_at(self) -> float:
        """When its VMs are requested."""
        return self.starts_at - self.lead_s

    def is_near(self, at: float) -> bool:
        """Return whether `at` is between the start of the change freeze and the end of the event."""
        return self.begins_at - FREEZE_BEFORE_S <= at < self.ends_at
