"""The run queue: only one run at a time changes a platform, and manual runs take priority over scheduled runs.

Manual runs wait for the lock in order of arrival. A waiting run has an entry in the record, which it keeps renewing.
A scheduled run never waits: it does not start while another run is active or queued, and it yields as soon as
another run joins the queue.
"""

from collections.abc import Callable
from dataclasses import replace

from thems_jobs.core.record import Lease, Record
from thems_jobs.core.times import format_time

QUEUE_ENTRY_TTL_S = 30.0  # a waiting run that has not renewed its entry for this long is dead

IsAlive = Callable[[Lease], bool]


def find_run_ahead(record: Record, token: str, is_alive: IsAlive) -> Lease | None:
    """Return the first live run ahead of the run with `token`, or None if that run may take the lock."""
    others = [record.lease] if record.lease and record.lease.token != token else []
    for ask in record.asks:
        if ask.token == token:
            break
        others.append(ask)
    return next((lease for lease in others if is_alive(lease)), None)


def enqueue(record: Record, ask: Lease, is_alive: IsAlive) -> Record:
    """Return the record with `ask` in the queue, and without the entries of dead runs.

    If the entry exists and needs no renewal yet, return the record unchanged.
    """
    existing = next((other for other in record.asks if other.token == ask.token), None)
    if existing and ask.until - existing.until < QUEUE_ENTRY_TTL_S / 2:
        return record
    asks = [ask if other is existing else other for other in record.asks if other is existing or is_alive(other)]
    if existing is None:  # a run whose entry had expired regains its place
        asks = sorted([*asks, ask], key=lambda other: other.since)
    return replace(record, asks=tuple(asks))


def remove_run(record: Record, token: str) -> Record:
    """Return the record without the lease and the queue entry of the run with `token`."""
    lease = None if record.lease and record.lease.token == token else record.lease
    return replace(record, lease=lease, asks=tuple(ask for ask in record.asks if ask.token != token))


def format_queue_note(lease: Lease, zone: str) -> str:
    """Return the note that tells a plan's approver about the run ahead in the queue."""
    return f"{lease.holder} comes first ({describe_lease(lease, zone)}): this run waits for the lock, then plans again"


def describe_lease(lease: Lease, zone: str) -> str:
    """Describe a lease: its job, its start in time zone `zone`, and whether it yields."""
    since = f" since {format_time(lease.since, zone)}" if lease.since else ""
    return f"{lease.work or 'a run'}{since}{', yields to manual runs' if lease.gives_way else ''}"
