"""Demand for web servers, as the load balancers see it, and what the busy PHP workers are doing."""

import math
from collections.abc import Sequence
from dataclasses import dataclass

from thems_jobs.core.schema.platform import Tier

TARGET_UTILIZATION = 0.7  # above this share of its capacity, a web server starts to queue requests
HYSTERESIS = 1.15
CLICK_S = 10.0  # between two requests of a shopper; the waiting room reloads as often
MAX_WORKERS_PER_CORE = 3  # more busy workers than this only wait for the CPU
QUIET_WORKER_SHARE = 0.55  # well below TARGET_UTILIZATION, so that scaling in cannot cause an overload
MIN_RUNNING_SHARE = 0.25  # of the busy workers; with fewer, they wait for something that more servers do not speed up


@dataclass(frozen=True)
class Sample:
    """About a second at the load balancers, ending at `at` (Unix time). Counts are for these `seconds`."""

    at: float
    seconds: float
    servers: int  # healthy, and with a weight
    busy: float  # requests on web servers, on average
    queued: float  # requests in HAProxy's queue, on average
    backlog: int = 0  # the change of busy plus queued
    pages: int = 0  # successful HTML and JSON responses of web servers
    waiting: int = 0  # requests that were sent to the waiting room
    rate_limited: int = 0


@dataclass(frozen=True)
class Demand:
    """The means of some samples. `load` is in fully used web servers, and includes the demand that was not served."""

    servers: int
    busy: float
    queued: float
    pages_s: float  # per second, like the next two
    waiting_s: float
    rate_limited_s: float
    load: float

    @property
    def servers_needed(self) -> int:
        """The number of web servers that would run at the target utilization."""
        return math.ceil(round(self.load / TARGET_UTILIZATION, 6))

    @property
    def servers_kept(self) -> int:
        """The number of web servers to scale in to. With only the needed ones, noise would soon scale out again."""
        return math.ceil(round(self.load * HYSTERESIS / TARGET_UTILIZATION, 6))


@dataclass(frozen=True)
class Workers:
    """The PHP workers of one web server, as medians: the `busy` ones, and those of them that use or await the CPU."""

    busy: float
    running: float


def sum_samples(samples: Sequence[Sample]) -> Sample:
    """Return one sample from those that several load balancers took at the same time."""
    return Sample(
        max(one.at for one in samples), max(one.seconds for one in samples), max(one.servers for one in samples),
        sum(one.busy for one in samples), sum(one.queued for one in samples), sum(one.backlog for one in samples),
        sum(one.pages for one in samples), sum(one.waiting for one in samples),
        sum(one.rate_limited for one in samples),
    )  # fmt: skip


def compute_demand(tier: Tier, samples: Sequence[Sample]) -> Demand:
    """Return the demand during consecutive samples, of which there must be one.

    Busy workers show the load only up to saturation. Beyond it, each request that was not served counts as much as a
    page that was.
    """
    slots, quiet = min(tier.cores, tier.php_workers), min(tier.cores, QUIET_WORKER_SHARE * tier.php_workers)
    seconds = busy = queued = served = used = 0.0
    for one in samples:
        seconds += one.seconds
        busy += one.busy * one.seconds
        queued += one.queued * one.seconds
        served += min(one.servers, TARGET_UTILIZATION * one.busy / quiet) * one.seconds
        used += min(one.servers, one.busy / slots) * one.seconds
    pages, waiting = sum(one.pages for one in samples), sum(one.waiting for one in samples)
    unserved = waiting + max(0, sum(one.backlog for one in samples)) + queued / CLICK_S
    load = (served + unserved * used / max(1, pages)) / seconds
    rates = (count / seconds for count in (pages, waiting, sum(one.rate_limited for one in samples)))
    return Demand(samples[-1].servers, busy / seconds, queued / seconds, *rates, load)  # type: ignore[call-arg]


def compute_busy_limit(tier: Tier) -> float:
    """Return the number of busy PHP workers at which a web server is overloaded."""
    return min(TARGET_UTILIZATION * tier.php_workers, MAX_WORKERS_PER_CORE * tier.cores)


def is_overloaded(tier: Tier, samples: Sequence[Sample]) -> bool:
    """Return whether shoppers had to wait during these samples: for a worker, for the CPU or in the waiting room."""
    limit = compute_busy_limit(tier)
    return any(one.waiting for one in samples) or sum(one.busy - limit * one.servers for one in samples) >= 0


def is_web_bound(tier: Tier, workers: Workers) -> bool:
    """Return whether the web servers themselves are the limit, so that more of them would help."""
    return workers.running >= min(MIN_RUNNING_SHARE * workers.busy, TARGET_UTILIZATION * tier.cores)


def describe_demand(tier: Tier, demand: Demand) -> str:
    """Return the demand in one line, without a full stop."""
    workers = demand.servers * tier.php_workers  # `busy` includes the requests on servers that are down
    parts = [f"{min(demand.busy, workers):.0f} of {workers} PHP workers are busy"]
    parts += [f"{demand.queued:,.0f} requests are queued"] if demand.queued >= 2 else []
    parts += [f"{60 * demand.waiting_s:,.0f} requests a minute get the waiting room"] if demand.waiting_s else []
    return ", ".join(parts)
