"""How many VMs a number of shoppers needs, by the last load test."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from thems_jobs.core.humanize import format_count
from thems_jobs.core.load_test import format_size
from thems_jobs.core.plan import Refusal
from thems_jobs.core.record import Capacity, TierCapacity
from thems_jobs.core.roles.registry import RULES
from thems_jobs.core.runs.events import Event
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_time

HEADROOM = 0.3  # on top of the expected shoppers
MAX_AGE_S = 90 * 86400  # plugins and data change, so an older load test gets a warning
NOUNS = {"web": "web server", "database": "database node"}  # by role


@dataclass(frozen=True)
class Sizing:
    """The VMs by tier for a number of shoppers, and the calculation. With a refusal, `tiers` is as many as possible."""

    tiers: Mapping[str, int] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    refusals: tuple[Refusal, ...] = ()


def count_shoppers(capacity: TierCapacity, machines: int) -> int:
    """Return how many shoppers so many VMs of a tier handle (Amdahl's law)."""
    return math.floor(round(capacity.shoppers / (capacity.serial_share + (1 - capacity.serial_share) / machines), 6))


def list_sizes(platform: Platform, name: str) -> tuple[list[int], str]:
    """Return the numbers of VMs that a tier may have from its baseline on, and what sets the largest."""
    tier, database = platform.tiers[name], platform.database
    most, limit = tier.maximum, f"tiers.{name}.maximum"
    if database and tier.php_workers:
        connected = (database.max_connections - database.reserved_connections) // tier.php_workers
        most, limit = min((most, limit), (connected, "database.max_connections"), key=lambda pair: pair[0])
    step = 2 if RULES[tier.role].odd_size_reason else 1
    return [*range(tier.baseline, max(most, tier.baseline) + 1, step)], limit


def find_limit(platform: Platform, capacity: Capacity) -> tuple[int, str]:
    """Return the most shoppers that the platform handles, without headroom, and what sets that."""
    limits = []
    for name, own in _select_tiers(platform, capacity).items():
        (*_, most), key = list_sizes(platform, name)
        machines = format_count(most, NOUNS[platform.tiers[name].role])
        serial = ": one of them takes all writes, so give them more cores" if own.serial_share else ""
        limits.append((count_shoppers(own, most), f"{machines} ({key}){serial}"))
    return min(limits)


def _select_tiers(platform: Platform, capacity: Capacity | None) -> dict[str, TierCapacity]:
    known = capacity.tiers if capacity else {}
    return {name: known[name] for name, tier in platform.tiers.items() if name in known and tier.role in NOUNS}


def size_tiers(platform: Platform, capacity: Capacity | None, shoppers: int, now: float) -> Sizing:
    """Return the VMs for `shoppers` at a time, with headroom. `now` is Unix time."""
    subject, measured = format_count(shoppers, "shopper"), _select_tiers(platform, capacity)
    if capacity is None or not measured:
        remedy = "Run thems-jobs load-test, or ask for a number of VMs."
        return Sizing(refusals=(Refusal("load-test-missing", subject, "no load test", "one load test", remedy),))
    wanted, when = math.ceil(round(shoppers * (1 + HEADROOM), 6)), format_time(capacity.at, platform.time_zone)
    tiers, warnings = dict[str, int](), list[str]()
    notes = [f"{subject} plus {100 * HEADROOM:.0f} % headroom are {wanted:,}. By the load test of {when}:"]
    for name, own in measured.items():
        sizes, noun = list_sizes(platform, name)[0], NOUNS[platform.tiers[name].role]
        tiers[name] = count = next((size for size in sizes if count_shoppers(own, size) >= wanted), sizes[-1])
        notes.append(f"One {noun} handles {own.shoppers:,} shoppers, and {count} handle {count_shoppers(own, count):,}")
        if own.size != (size := format_size(platform, name)):
            warnings.append(f"The load test had a {noun} with {own.size}, not {size}: run thems-jobs load-test")
    if now > capacity.at + MAX_AGE_S:
        warnings.append(f"The load test is {(now - capacity.at) // 86400:.0f} days old: run thems-jobs load-test")
    most, limit = find_limit(platform, capacity)
    refusal = Refusal(
        "too-many-shoppers", subject, f"{wanted:,} with headroom, but the limit is {most:,}, set by {limit}",
        f"at most {format_count(math.floor(most / (1 + HEADROOM)), 'shopper')}, by the load test of {when}",
        "Ask for fewer shoppers, or raise that limit in the platform file.",
    )  # fmt: skip
    return Sizing(tiers, tuple(notes), tuple(warnings), (refusal,) if wanted > most else ())


def merge_tiers(platform: Platform, given: Mapping[str, int], sized: Mapping[str, int]) -> dict[str, int]:
    """Return the larger count for each tier. A tier at its baseline is only named if it is the web tier."""
    web = platform.balancing.web_tier
    needed = {name: count for name, count in sized.items() if name == web or count > platform.tiers[name].baseline}
    return {name: max(given.get(name, 0), needed.get(name, 0)) for name in {**needed, **given}}


def size_events(platform: Platform, capacity: Capacity | None, events: Sequence[Event]) -> tuple[Event, ...]:
    """Return the events with the VMs for their shoppers. One that cannot be served gets as many as possible."""
    return tuple(
        replace(
            event, tiers=merge_tiers(platform, event.tiers, size_tiers(platform, capacity, event.shoppers, 0).tiers)
        )
        if event.shoppers
        else event
        for event in events
    )


def review_events(
    platform: Platform, capacity: Capacity | None, events: Sequence[Event], now: float, ahead_s: float
) -> Sizing:
    """Return the calculations of the current events, and warnings for those within `ahead_s`. None is refused."""
    notes, warnings = list[str](), list[str]()
    for event in (event for event in events if event.shoppers and event.begins_at - ahead_s <= now < event.ends_at):
        sizing = size_tiers(platform, capacity, event.shoppers, now)
        notes += [f"{event.name}: {note}" for note in sizing.notes if event.begins_at <= now]
        effect = "gets the most VMs possible" if sizing.tiers else "gets no VMs for its shoppers"
        warnings += [*(f"Event {event.name} {effect}: {refusal}" for refusal in sizing.refusals), *sizing.warnings]
    return Sizing(notes=tuple(notes), warnings=tuple(dict.fromkeys(warnings)))
