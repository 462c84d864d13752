"""The ramp of a load test, and the capacity that follows from it."""

from collections.abc import Sequence
from dataclasses import dataclass

from thems_jobs.core.demand import TARGET_UTILIZATION
from thems_jobs.core.humanize import format_count
from thems_jobs.core.record import Capacity, TierCapacity
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.database.reads import is_splitting
from thems_jobs.core.schema.platform import Platform

FIRST_PER_CORE = 8  # shoppers in the first stage, for each core of a web server
PRECISION = 0.1  # the ramp ends when the last good stage is this close to the first bad one
USUAL_STAGES, MAX_STAGES = 8, 14
MIN_REQUESTS = 100  # in a stage; with fewer, a handful of them decides its p95
# Work that every node of a cluster repeats. With page views alone, 3 nodes served 2.6 times as many as one, and 5 nodes
# 4.0 times; see docs/how-to/scale-the-database.md.
REPLICATION_SHARE = 0.07


@dataclass(frozen=True)
class Limits:
    """What a stage must not exceed."""

    p95_s: float
    error_ratio: float


@dataclass(frozen=True)
class Stage:
    """What a number of shoppers experienced. Pages from the page cache are not counted. CPU use is from 0 to 1."""

    shoppers: int
    seconds: float
    requests: int
    failed: int
    orders: int
    p95_s: float
    write_share: float  # of all response time, that of requests other than GET
    errors: tuple[str, ...] = ()  # the most frequent first
    generator_cpu: float = 0.0
    web_cpu: float = 0.0
    database_cpu: float = 0.0

    @property
    def error_ratio(self) -> float:
        """The share of failed requests; 1 if none has ended."""
        return self.failed / self.requests if self.requests else 1.0

    def passes(self, limits: Limits) -> bool:
        """Return whether it is within both limits."""
        return self.p95_s <= limits.p95_s and self.error_ratio <= limits.error_ratio


@dataclass(frozen=True)
class Result:
    """A finished load test."""

    stages: tuple[Stage, ...]  # by number of shoppers
    limits: Limits
    capacity: Capacity


def choose_shoppers(platform: Platform, stages: Sequence[Stage], limits: Limits) -> int | None:
    """Return the number of shoppers for the next stage, or None at the end. It doubles, then bisects."""
    good, bad = _find_bounds(stages, limits)
    if not stages:
        return FIRST_PER_CORE * platform.tiers[platform.balancing.web_tier].cores
    if len(stages) >= MAX_STAGES or (bad and bad.shoppers - (good.shoppers if good else 0) <= 1):
        return None
    if good is None or bad is None:
        return 2 * good.shoppers if good else min(one.shoppers for one in stages) // 2
    return (good.shoppers + bad.shoppers) // 2 if bad.shoppers > (1 + PRECISION) * good.shoppers else None


def _find_bounds(stages: Sequence[Stage], limits: Limits) -> tuple[Stage | None, Stage | None]:
    """Return the largest stage that passed and the smallest that failed."""
    ordered = sorted(stages, key=lambda one: one.shoppers)
    good, bad = ([one for one in ordered if one.passes(limits) is passes] for passes in (True, False))
    return good[-1] if good else None, bad[0] if bad else None


def compute_capacity(platform: Platform, stages: Sequence[Stage], limits: Limits, at: float) -> Capacity | None:
    """Return what one VM of each tier handles, or None if no stage passed.

    The tier that gave out first handles the last good stage. The other one is extrapolated from its CPU use.
    """
    (good, bad), cluster = _find_bounds(stages, limits), get_cluster_config(platform)
    if good is None or cluster is None:
        return None
    passed = [one for one in stages if one.passes(limits)]

    def extrapolate(cpu: float) -> int:
        return max(good.shoppers, round(good.shoppers * TARGET_UTILIZATION / max(cpu, 0.005)))

    def describe(tier: str, shoppers: int, serial_share: float) -> TierCapacity:
        return TierCapacity(shoppers, round(serial_share, 2), format_size(platform, tier))

    writes = sum(one.write_share * one.requests for one in passed) / sum(one.requests for one in passed)
    serial = REPLICATION_SHARE + (1 - REPLICATION_SHARE) * writes if is_splitting(platform) else 1.0
    web, is_database_first = platform.balancing.web_tier, bad is not None and _is_database_bound(bad)
    tiers = {
        web: describe(web, extrapolate(good.web_cpu) if is_database_first else good.shoppers, 0.0),
        cluster.tier: describe(
            cluster.tier, good.shoppers if is_database_first else extrapolate(good.database_cpu), serial
        ),
    }
    orders = 60 * sum(one.orders for one in passed) / sum(one.shoppers * one.seconds for one in passed)
    return Capacity(int(at), round(orders, 4), tiers)


def is_extrapolated(role: str, stages: Sequence[Stage], limits: Limits) -> bool:
    """Return whether the capacity of this role's VM is calculated from its CPU use: the other one gave out first."""
    bad = _find_bounds(stages, limits)[1]
    return (role == "web") == (bad is not None and _is_database_bound(bad))


def _is_database_bound(stage: Stage) -> bool:
    return stage.database_cpu > max(TARGET_UTILIZATION, stage.web_cpu)


def format_size(platform: Platform, name: str) -> str:
    """Return what the capacity of a tier's VM depends on, as in "4 cores, 8192 MiB, 24 PHP workers"."""
    tier = platform.tiers[name]
    workers = f", {tier.php_workers} PHP workers" if tier.php_workers else ""
    return f"{format_count(tier.cores, 'core')}, {tier.memory_mib} MiB{workers}"


def describe_stage(stage: Stage) -> str:
    """Return a stage's figures in one line."""
    return (
        f"{format_count(stage.shoppers, 'shopper')}: p95 {stage.p95_s:.2f} s, "
        f"{100 * stage.error_ratio:.1f} % errors, CPU web {100 * stage.web_cpu:.0f} %, "
        f"database {100 * stage.database_cpu:.0f} %"
    )


def describe_end(stages: Sequence[Stage], limits: Limits) -> str:
    """Return a sentence on what ended the ramp."""
    bad = _find_bounds(stages, limits)[1]
    if bad is None:
        return f"No limit was reached in {MAX_STAGES} stages, so the capacity is at least that."
    if bad.p95_s > limits.p95_s:
        symptom = f"p95 was {bad.p95_s:.1f} s (limit {limits.p95_s:g} s)"
    else:
        example = f", such as {bad.errors[0]}" if bad.errors else ""
        symptom = (
            f"{100 * bad.error_ratio:.1f} % of the requests failed (limit {100 * limits.error_ratio:g} %){example}"
        )
    first = "database node" if _is_database_bound(bad) else "web server"
    return f"With one VM of each, the {first} gave out first: with {bad.shoppers:,} shoppers, {symptom}."


def suggest_remedy(stage: Stage, limits: Limits) -> str:
    """Return what to do if not even this stage, the smallest, has passed."""
    if not stage.requests:
        return "No request has ended in it: raise --stage-seconds."
    return "Fix the errors." if stage.error_ratio > limits.error_ratio else "Find what is slow, or raise --max-p95."


def list_doubts(stages: Sequence[Stage], limits: Limits) -> list[str]:
    """Return a sentence for each reason to distrust the result."""
    (good, bad), doubts = _find_bounds(stages, limits), list[str]()
    if good and good.requests < MIN_REQUESTS:
        few = f"The last good stage had only {format_count(good.requests, 'request')}, so the result is rough."
        doubts.append(f"{few} Raise --stage-seconds.")
    if bad and max(bad.web_cpu, bad.database_cpu) < TARGET_UTILIZATION:
        doubts.append(
            f"The web server used only {100 * bad.web_cpu:.0f} % of its CPU. The limit may be php_workers, a busy "
            "Proxmox node, or a service that the copy cannot reach."
        )
    return doubts
