"""The certificate that visitors' browsers check: whom it is for, when it ends, and which balancers need another one.

And when machines need new ones of those that they show one another.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from thems_jobs.core.times import format_duration, format_time

EXPIRY_WARNING_S = 14 * 86400  # before its end, a certificate needs somebody's attention
EXPIRY_CRITICAL_S = 3 * 86400  # and now at once
MTLS_VALIDITY_S = 825 * 86400  # how long a machine's own lasts (base_certificate_days)
MTLS_RENEW_BEFORE_S = 275 * 86400  # before its end, a machine's own is renewed; less than base_certificate_left_days


@dataclass(frozen=True)
class Certificate:
    """What is public in it. The times are as in `Facts.at`; `digest` is another for every new certificate."""

    names: tuple[str, ...]
    ends_at: float
    digest: str
    began_at: float = 0.0

    def covers(self, host: str) -> bool:
        """Return whether browsers accept it for a host. *.example.com stands for names with one more part."""
        return host in self.names or f"*.{host.partition('.')[2]}" in self.names


def find_first_expiring(held: Mapping[str, Certificate | None]) -> Certificate | None:
    """Given the certificate of each balancer, return the one that ends first, or None if there is none."""
    return min((one for one in held.values() if one), key=lambda one: one.ends_at, default=None)


def find_latest_issued(held: Mapping[str, Certificate | None]) -> Certificate | None:
    """Given the certificate of each balancer, return the one that was issued last, or None if there is none."""
    return max((one for one in held.values() if one), key=lambda one: one.began_at, default=None)


def format_expiry_warning(certificate: Certificate, now: float, zone: str, remedy: str) -> str:
    """Return what people must know about a certificate that ends soon, with what to do about it, or ""."""
    left, end = certificate.ends_at - now, format_time(certificate.ends_at, zone)
    if left >= EXPIRY_WARNING_S:
        return ""
    state = f"ends in {format_duration(left)}, on {end}" if left > 0 else f"ended on {end}: browsers turn visitors away"
    return f"The certificate for {certificate.names[0]} {state}. {remedy}"


def certificates_due(held: Mapping[str, Certificate | None], names: Collection[str], now: float) -> dict[str, str]:
    """Given what each balancer has, and the shop's names, return which balancers need another certificate, and why.

    A certificate is renewed when a third of its time is left, as authorities advise.
    """
    last, reasons = find_latest_issued(held), dict[str, str]()
    for balancer, one in held.items():
        if one is None:
            reasons[balancer] = "it has no certificate"
        elif missing := [name for name in names if not one.covers(name)]:
            reasons[balancer] = f"its certificate is not for {', '.join(missing)}"
        elif one.ends_at - now < (one.ends_at - one.began_at) / 3:
            reasons[balancer] = f"its certificate ends in {format_duration(max(0.0, one.ends_at - now))}"
        elif last and one.digest != last.digest:
            reasons[balancer] = "another balancer has a newer certificate"
    return reasons


def is_renewal_due(ends_at: float, now: float) -> bool:
    """True if a machine's own certificate has only a third of its time left, or less; 0 stands for none."""
    return 0 < ends_at < now + MTLS_RENEW_BEFORE_S
