"""Expiry and renewal rules for the public TLS certificate and for the VMs' mTLS certificates."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from thems_jobs.core.times import format_duration, format_time

EXPIRY_WARNING_S = 14 * 86400  # remaining validity below which a warning is raised
EXPIRY_CRITICAL_S = 3 * 86400  # remaining validity below which it is critical
MTLS_VALIDITY_S = 825 * 86400  # equals the Ansible variable base_certificate_days
MTLS_RENEW_BEFORE_S = 275 * 86400  # must be less than the Ansible variable base_certificate_left_days
NOT_LOADED = "HAProxy has not loaded its new certificate"


@dataclass(frozen=True)
class Certificate:
    """A certificate's public data. Times are Unix time in seconds; `digest` is unique to each certificate."""

    names: tuple[str, ...]
    ends_at: float
    digest: str
    began_at: float = 0.0
    is_loaded: bool = True  # false from its installation until the server's reload has succeeded

    def covers(self, host: str) -> bool:
        """Return whether it is valid for a host name. A wildcard matches exactly one label (RFC 6125)."""
        return host in self.names or f"*.{host.partition('.')[2]}" in self.names


def find_first_expiring(held: Mapping[str, Certificate | None]) -> Certificate | None:
    """Return the certificate that expires first, or None if there is none. `held` is keyed by load balancer."""
    return min((one for one in held.values() if one), key=lambda one: one.ends_at, default=None)


def find_latest_issued(held: Mapping[str, Certificate | None]) -> Certificate | None:
    """Return the most recently issued certificate, or None if there is none. `held` is keyed by load balancer."""
    return max((one for one in held.values() if one), key=lambda one: one.began_at, default=None)


def format_expiry_warning(certificate: Certificate, now: float, zone: str, remedy: str) -> str:
    """Return a warning that ends with `remedy` if the certificate expires within two weeks, otherwise ""."""
    left, end = certificate.ends_at - now, format_time(certificate.ends_at, zone)
    if left >= EXPIRY_WARNING_S:
        return ""
    state = f"expires in {format_duration(left)}, on {end}" if left > 0 else f"expired on {end}: browsers reject it"
    return f"The certificate for {certificate.names[0]} {state}. {remedy}"


def certificates_due(held: Mapping[str, Certificate | None], names: Collection[str], now: float) -> dict[str, str]:
    """Return {load balancer: reason} for each that needs a new certificate for the host names `names`.

    A certificate is renewed when a third of its lifetime is left, as Let's Encrypt's Integration Guide recommends.
    """
    last, reasons = find_latest_issued(held), dict[str, str]()
    for balancer, one in held.items():
        if one is None:
            reasons[balancer] = "it has no certificate"
        elif missing := [name for name in names if not one.covers(name)]:
            reasons[balancer] = f"its certificate does not cover {', '.join(missing)}"
        elif one.ends_at - now < (one.ends_at - one.began_at) / 3:
            reasons[balancer] = f"its certificate expires in {format_duration(max(0.0, one.ends_at - now))}"
        elif last and one.digest != last.digest:
            reasons[balancer] = "another load balancer has a newer certificate"
        elif not one.is_loaded:
            reasons[balancer] = NOT_LOADED
    return reasons


def find_source(held: Mapping[str, Certificate | None], names: Collection[str], now: float) -> str | None:
    """Return a load balancer whose certificate file is current, so that none has to be issued; otherwise None."""
    due = certificates_due(held, names, now)
    return min((name for name in held if due.get(name) in (None, NOT_LOADED)), default=None)


def is_renewal_due(ends_at: float, now: float) -> bool:
    """Return whether an mTLS certificate has less than a third of its lifetime left. `ends_at` is 0 if it has none."""
    return 0 < ends_at < now + MTLS_RENEW_BEFORE_S
