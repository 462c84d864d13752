"""What ends soon, unless somebody looks after it: our token at Proxmox, authorities and what they have signed, and
templates that get too old for an event."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.certificate import EXPIRY_WARNING_S, MTLS_RENEW_BEFORE_S
from thems_jobs.core.facts import Facts
from thems_jobs.core.machines import privileges
from thems_jobs.core.machines.image import DAY_S, compute_fresh_since
from thems_jobs.core.plan import Plan, Refusal
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_duration, format_time

TOLERATED_FAILED_NIGHTS = 2  # that may fail before anybody is told
CA_EXPIRY_WARNING_S = 60 * 86400
MTLS_EXPIRY_WARNING_S = MTLS_RENEW_BEFORE_S - 30 * 86400  # for a month, the nights have not renewed it
TOO_OLD = "template-too-old"


def expiry_warnings(platform: Platform, facts: Facts) -> list[str]:
    """Return a sentence with the way out for all that ends soon, and is not renewed by itself.

    A template is renewed when half of its time is over, so one that is older could not be.
    """
    said, end = list[str](), facts.token_expires_at
    if 0 < end < facts.at + EXPIRY_WARNING_S:
        said.append(
            f"The Proxmox token {platform.proxmox.token_id} ends on {format_time(end, platform.time_zone)}, and with it all "
            f"jobs. As root on a node: {privileges.no_expiry_command(platform.proxmox.token_id)}"
        )
    said += [describe_ca_expiry(place, at, facts.at, platform.time_zone) for place, at in facts.ca_expiries.items()]
    ends = {name: machine.certified_until for name, machine in facts.machines.items() if machine.certified_until}
    said.append(describe_mtls_expiry(ends, facts.at, platform.time_zone))
    for name, tier in platform.tiers.items():
        template = facts.get_template(name)
        if (
            template is None
            or template.built_at > compute_fresh_since(tier, facts.at) - TOLERATED_FAILED_NIGHTS * DAY_S
        ):
            continue
        left_s = template.built_at + tier.template.max_age_days * DAY_S - facts.at
        if left_s > 0:
            said.append(
                f"The template for {name} will be too old in {format_duration(left_s)}, as no newer one was built. "
                f"Find out why: thems-jobs template build {name}"
            )
    return [sentence for sentence in said if sentence]


def describe_ca_expiry(place: str, ends_at: float, now: float, zone: str) -> str:
    """Given an authority's place in the platform file, return what people must know of its end, "" if that is far."""
    if ends_at - now >= CA_EXPIRY_WARNING_S:
        return ""
    verb = "ends" if ends_at > now else "ended"
    return f"The authority {place} {verb} on {format_time(ends_at, zone)}. Make a new one as docs/secrets.md says."


def describe_mtls_expiry(ends: Mapping[str, float], now: float, zone: str) -> str:
    """Given when the certificates of machines end, by name, return what people must know of it, "" if that is far."""
    soon = sorted(name for name, at in ends.items() if at - now < MTLS_EXPIRY_WARNING_S)
    if not soon:
        return ""
    first = min(ends.values())
    verb = "ends" if first > now else "ended"
    return (
        f"For a month, no night has renewed the certificates of {', '.join(soon)}; the first {verb} on "
        f"{format_time(first, zone)}. Find out why: thems-jobs certificate"
    )


def allow_old_templates(plan: Plan) -> Plan:
    """Given a plan to scale, return it with old templates allowed: an event does not wait for a new one."""

    def allowed(refusal: Refusal) -> str:
        return (
            f"The {refusal.subject} is too old ({refusal.measured}). The event takes it all the same, and the next "
            f"os-upgrade brings the new machines up to date. {refusal.remedy}"
        )

    old: Sequence[Refusal] = [refusal for refusal in plan.refusals if refusal.reference == TOO_OLD]
    others = tuple(refusal for refusal in plan.refusals if refusal not in old)
    return replace(plan, refusals=others, warnings=(*plan.warnings, *map(allowed, old)))
