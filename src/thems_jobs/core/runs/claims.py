"""Rules for changing claims, manually and from the calendar. Times are Unix time in seconds."""

import hashlib
import re
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime

from thems_jobs.core.record import Claim, Record, set_claim
from thems_jobs.core.runs.events import Event

CALENDAR = "calendar"  # `Claim.by` of the calendar's claims


def parse_person(by: str) -> str:
    """Return the user in `user@host`. Claims belong to the user, regardless of the host."""
    return by.partition("@")[0]


def ensure_name(claim: Claim) -> Claim:
    """Return the claim with a generated name. Only the same request by the same user gets the same name."""
    who = re.sub(r"[^A-Za-z0-9]+", "-", parse_person(claim.by))[:18].strip("-") or "claim"
    request = f"{parse_person(claim.by)} {sorted(claim.tiers.items())} {claim.until}"
    digest = hashlib.sha256(request.encode("utf-8", "replace")).hexdigest()[:4]
    return replace(claim, name=f"{who}-{datetime.fromtimestamp(claim.until, UTC):%Y%m%dT%H%MZ}-{digest}")


def reduces_others_claim(wanted: Claim, held: Claim, now: float) -> bool:
    """Return whether replacing `held` with `wanted` would reduce or shorten another user's active claim."""
    if held.until <= now or parse_person(held.by) == parse_person(wanted.by):
        return False
    return wanted.until < held.until or any(wanted.tiers.get(tier, 0) < count for tier, count in held.tiers.items())


def is_expired(claim: Claim, now: float) -> bool:
    """Return whether a claim can be deleted. One that was ended early stays until its event ends."""
    return claim.until <= now and claim.event_until <= now


def sync_with_calendar(record: Record, events: Sequence[Event], now: float) -> Record:
    """Return the record with its claims updated to match the calendar.

    Moving or cancelling an event moves or ends its claim, unless the claim was changed manually. A manual change
    stays until the event changes in the calendar, and even then the calendar can only extend the claim.
    """
    current = {event.name: event for event in events if event.begins_at <= now < event.ends_at}
    held = {claim.name: claim for claim in record.claims}
    for event in current.values():
        wanted, existing = build_event_claim(event), held.get(event.name)
        if existing and existing.by != CALENDAR:
            if existing.event == wanted.event:
                continue
            if existing.until > now:
                wanted = _merge_claims(existing, wanted)
        if wanted != existing:
            record = set_claim(record, wanted)
    left = [claim for claim in record.claims if claim.by == CALENDAR and claim.name not in current]
    for claim in left:
        record = set_claim(record, replace(claim, until=min(claim.until, now), event_until=0.0))
    return record


def build_event_claim(event: Event) -> Claim:
    """Return the calendar's claim for an event."""
    identity = f"{event.starts_at} {event.ends_at} {sorted(event.tiers.items())}"
    digest = hashlib.sha256(identity.encode()).hexdigest()[:8]
    return Claim(event.name, event.tiers, event.ends_at, CALENDAR, event=digest, event_until=event.ends_at)


def _merge_claims(held: Claim, wanted: Claim) -> Claim:
    """Return the manual claim `held`, raised to the sizes and end time of the calendar's claim where larger."""
    tiers = {
        tier: max(held.tiers.get(tier, 0), wanted.tiers.get(tier, 0)) for tier in sorted({*held.tiers, *wanted.tiers})
    }
    return replace(wanted, tiers=tiers, until=max(held.until, wanted.until), by=held.by, reason=held.reason)
