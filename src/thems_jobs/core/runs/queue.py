"""Who waits for whom: only one run at a time changes a platform, and people come before scheduled runs.

Runs that people start wait for one another, first come, first served. A waiting run is listed in the record, and keeps
renewing its entry. A scheduled run never waits: it does not start while another run is at work or waiting, and gives
way if one starts to wait.
"""

from collections.abc import Callable
from dataclasses import replace

from thems_jobs.core.record import Lease, Record
from thems_jobs.core.times import format_time

QUEUE_ENTRY_TTL_S = 30.0  # a waiting run that has not renewed its entry for this long is dead

IsAlive = Callable[[Lease], bool]


def find_run_ahead(record: Record, token: str, is_alive: IsAlive) -> Lease | None:
    """Given a run's token, return who comes before it, or None if it is its turn."""
    others = [record.lease] if record.lease and record.lease.token != token else []
    for ask in record.asks:
        if ask.token == token:
            break
        others.append(ask)
    return next((lease for lease in others if is_alive(lease)), None)


def enqueue(record: Record, ask: Lease, is_alive: IsAlive) -> Record:
    """Given a waiting run, return the record with it in the queue, and without dead runs.

    If its entry is there already, and does not need renewing yet, the record is returned unchanged.
    """
    there = next((other for other in record.asks if other.token == ask.token), None)
    if there and ask.until - there.until < QUEUE_ENTRY_TTL_S / 2:
        return record
    asks = [ask if other is there else other for other in record.asks if other is there or is_alive(other)]
    if there is None:  # perhaps because a run of an earlier version, which knows no queue, wrote the record
        asks = sorted([*asks, ask], key=lambda other: other.since)
    return replace(record, asks=tuple(asks))


def remove_run(record: Record, token: str) -> Record:
    """Given a run's token, return the record without its lease and its place in the queue."""
    lease = None if record.lease and record.lease.token == token else record.lease
    return replace(record, lease=lease, asks=tuple(ask for ask in record.asks if ask.token != token))


def format_queue_note(lease: Lease, zone: str) -> str:
    """Given a run that comes first, return what whoever approves a plan should know about it."""
    return f"{lease.holder} comes first ({describe_lease(lease, zone)}): this run waits for its turn, then plans again"


def describe_lease(lease: Lease, zone: str) -> str:
    """Given a lease, return in words what it is for, since when (in this time zone), and whether it gives way."""
    since = f" since {format_time(lease.since, zone)}" if lease.since else ""
    return f"{lease.work or 'a run'}{since}{', gives way at its next step' if lease.gives_way else ''}"
