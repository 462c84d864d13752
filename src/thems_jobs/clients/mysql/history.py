"""Recent status samples of a Galera member, used as baselines for rates.

A run polls the cluster before and after each step. Comparing with an earlier sample avoids waiting for a full
window each time, and covers the time between polls.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from statistics import fmean

from thems_jobs.clients.mysql.connection import Row

COUNTERS = ("Uptime", "wsrep_flow_control_paused_ns", "wsrep_replicated_bytes", "wsrep_received_bytes")


@dataclass(frozen=True)
class Sample:
    """Status and sessions of a member at one moment (`at` is monotonic time, in seconds)."""

    at: float
    status: Mapping[str, str]
    sessions: Sequence[Row]


@dataclass
class History:
    """One member's recent samples, oldest first. A queue length of None means that the member did not report it."""

    kept_s: float
    samples: list[Sample] = field(default_factory=list)
    queues: list[tuple[float, int | None]] = field(default_factory=list)

    def pick_baseline(self, now: Sample, window_s: float) -> Sample:
        """Return the latest sample that is at least `window_s` old, or `now` if there is none.

        Drop samples older than `kept_s`. Drop all of them if a restart or FLUSH STATUS has reset the counters.
        """
        if self.samples and not _is_monotonic(self.samples[-1].status, now.status):
            self.samples, self.queues = [], []
        kept_since = now.at - self.kept_s
        self.samples = [sample for sample in self.samples if sample.at >= kept_since]
        self.queues = [poll for poll in self.queues if poll[0] >= kept_since]
        return max((s for s in self.samples if now.at - s.at >= window_s), key=lambda s: s.at, default=now)

    def compute_mean_queue(self, since: float) -> float | None:
        """Return the mean receive queue length since a monotonic time, or None if any reading is missing."""
        seen = [queue for at, queue in self.queues if at >= since]
        known = [queue for queue in seen if queue is not None]
        return fmean(known) if known and len(known) == len(seen) else None


def _is_monotonic(before: Mapping[str, str], now: Mapping[str, str]) -> bool:
    """Return whether no counter has decreased."""
    pairs = [(before.get(name, ""), now.get(name, "")) for name in COUNTERS]
    return all(first.isdigit() and last.isdigit() and int(first) <= int(last) for first, last in pairs)
