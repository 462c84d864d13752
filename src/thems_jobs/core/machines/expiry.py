"""Expiry warnings for the Proxmox API token, CAs, mTLS certificates and templates."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.certificate import EXPIRY_WARNING_S, MTLS_RENEW_BEFORE_S
from thems_jobs.core.facts import Facts
from thems_jobs.core.machines import privileges
from thems_jobs.core.machines.image import DAY_S, compute_fresh_since
from thems_jobs.core.plan import Plan, Refusal
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_duration, format_time

TOLERATED_FAILED_NIGHTS = 2  # nightly template builds that may fail without a warning
CA_EXPIRY_WARNING_S = 60 * 86400
MTLS_EXPIRY_WARNING_S = MTLS_RENEW_BEFORE_S - 30 * 86400  # nightly renewal has failed for a month
TOO_OLD = "template-too-old"
TOKEN = "Proxmox API token"  # noqa: S105 - the subject of its warning


def expiry_warnings(platform: Platform, facts: Facts) -> list[str]:
    """Return a warning, with the fix, for everything that expires soon and is not being renewed automatically."""
    ends = {name: machine.certified_until for name, machine in facts.machines.items() if machine.certified_until}
    warnings = [*find_expiries(platform, facts).values(), describe_mtls_expiry(ends, facts.at, platform.time_zone)]
    return [sentence for sentence in warnings if sentence]


def find_expiries(platform: Platform, facts: Facts, *, overdue: bool = False) -> dict[str, str]:
    """Return {subject: warning or ""} for the API token, the CAs and the templates.

    A template is rebuilt at half its maximum age, so an older one means that the rebuild has failed. One that is too
    old already is included only with `overdue`, because a run refuses it.
    """
    warnings, token, expires_at = dict[str, str](), platform.proxmox.token_id, facts.token_expires_at
    if 0 < expires_at < facts.at + EXPIRY_WARNING_S:
        warnings[TOKEN] = (
            f"{TOKEN} {token} expires on {format_time(expires_at, platform.time_zone)}. All "
            f"jobs will fail after that. As root on a node: {privileges.no_expiry_command(token)}"
        )
    for place, at in facts.ca_expiries.items():
        warnings[f"CA {place}"] = describe_ca_expiry(place, at, facts.at, platform.time_zone)
    for name, tier in platform.tiers.items():
        template = facts.get_template(name)
        if (
            template is None
            or template.built_at > compute_fresh_since(tier, facts.at) - TOLERATED_FAILED_NIGHTS * DAY_S
        ):
            continue
        left_s = template.built_at + tier.template.max_age_days * DAY_S - facts.at
        if left_s > 0 or overdue:
            state = f"will be too old in {format_duration(left_s)}" if left_s > 0 else "is too old"
            warnings[f"template {name}"] = (
                f"The template for {name} {state}, as no newer one was built. "
                f"Find out why: thems-jobs template build {name}"
            )
    return warnings


def describe_ca_expiry(place: str, ends_at: float, now: float, zone: str) -> str:
    """Return a warning if the CA at the configuration key `place` expires soon, otherwise ""."""
    if ends_at - now >= CA_EXPIRY_WARNING_S:
        return ""
    verb = "expires" if ends_at > now else "expired"
    return f"The CA {place} {verb} on {format_time(ends_at, zone)}. To replace it, see docs/how-to/rotate-secrets.md."


def describe_mtls_expiry(ends: Mapping[str, float], now: float, zone: str) -> str:
    """Return a warning if mTLS certificates expire soon, otherwise "". `ends` maps VM names to Unix time."""
    soon = sorted(name for name, at in ends.items() if at - now < MTLS_EXPIRY_WARNING_S)
    if not soon:
        return ""
    first = min(ends.values())
    verb = "expires" if first > now else "expired"
    return (
        f"The mTLS certificates of {', '.join(soon)} are a month overdue for renewal; the first {verb} on "
        f"{format_time(first, zone)}. Find out why: thems-jobs certificate"
    )


def allow_old_templates(plan: Plan) -> Plan:
    """Turn a scaling plan's refusals about old templates into warnings: an event cannot wait for a new template."""

    def allowed(refusal: Refusal) -> str:
        return (
            f"The {refusal.subject} is too old ({refusal.measured}). It is used for the event anyway, and the next "
            f"os-upgrade brings the new VMs up to date. {refusal.remedy}"
        )

    old: Sequence[Refusal] = [refusal for refusal in plan.refusals if refusal.reference == TOO_OLD]
    others = tuple(refusal for refusal in plan.refusals if refusal not in old)
    return replace(plan, refusals=others, warnings=(*plan.warnings, *map(allowed, old)))
