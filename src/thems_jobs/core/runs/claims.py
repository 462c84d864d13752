"""Who may change which claims: people, and the calendar. Times are unix seconds."""

import hashlib
import re
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime

from thems_jobs.core.record import Claim, Record, set_claim
from thems_jobs.core.runs.events import Event

CALENDAR = "calendar"  # the name under which the calendar claims


def parse_person(by: str) -> str:
    """Given `person@host`, return the person, who is the same on every host."""
    return by.partition("@")[0]


def ensure_name(claim: Claim) -> Claim:
    """Given a claim without a name, return it with one; only the same request by the same person gets the same name."""
    who = re.sub(r"[^A-Za-z0-9]+", "-", parse_person(claim.by))[:18].strip("-") or "claim"
    wish = f"{parse_person(claim.by)} {sorted(claim.tiers.items())} {claim.until}"
    digest = hashlib.sha256(wish.encode("utf-8", "replace")).hexdigest()[:4]
    return replace(claim, name=f"{who}-{datetime.fromtimestamp(claim.until, UTC):%Y%m%dT%H%MZ}-{digest}")


def reduces_others_claim(wanted: Claim, held: Claim, now: float) -> bool:
    """True if replacing the claim `held` would take away something that somebody else claimed."""
    if held.until <= now or parse_person(held.by) == parse_person(wanted.by):
        return False
    return wanted.until < held.until or any(wanted.tiers.get(tier, 0) < count for tier, count in held.tiers.items())


def is_expired(claim: Claim, now: float) -> bool:
    """True if a claim can be forgotten. One that was ended early is kept until its event's own end."""
    return claim.until <= now and claim.event_until <= now


def sync_with_calendar(record: Record, events: Sequence[Event], now: float) -> Record:
    """Given the calendar, return the record with the claims updated to match it.

    Claims that nobody touched follow the calendar, so moving or cancelling an event moves or ends its claim. Claims
    that a person changed are left alone until the calendar changes that event, and then it can only add to them.
    """
    current = {event.name: event for event in events if event.begins_at <= now < event.ends_at}
    held = {claim.name: claim for claim in record.claims}
    for event in current.values():
        wanted, there = build_event_claim(event), held.get(event.name)
        if there and there.by != CALENDAR:
            if there.event == wanted.event:
                continue
            if there.until > now:
                wanted = _merge_claims(there, wanted)
        if wanted != there:
            record = set_claim(record, wanted)
    left = [claim for claim in record.claims if claim.by == CALENDAR and claim.name not in current]
    for claim in left:
        record = set_claim(record, replace(claim, until=min(claim.until, now), event_until=0.0))
    return record


def build_event_claim(event: Event) -> Claim:
    """Given an event, return the claim that the calendar makes for it."""
    said = f"{event.starts_at} {event.ends_at} {sorted(event.tiers.items())}"
    digest = hashlib.sha256(said.encode()).hexdigest()[:8]
    return Claim(event.name, event.tiers, event.ends_at, CALENDAR, event=digest, event_until=event.ends_at)


def _merge_claims(held: Claim, wanted: Claim) -> Claim:
    """Given a person's claim and what the calendar wants, return the person's claim with the larger of each value."""
    tiers = {
        tier: max(held.tiers.get(tier, 0), wanted.tiers.get(tier, 0)) for tier in sorted({*held.tiers, *wanted.tiers})
    }
    return replace(wanted, tiers=tiers, until=max(held.until, wanted.until), by=held.by, reason=held.reason)
