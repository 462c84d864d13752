"""The last lines of `init` and `up`: where things are, and what to do next."""

from collections.abc import Sequence

from thems_jobs.core.checks import Check
from thems_jobs.core.facts import Facts, Phase
from thems_jobs.core.humanize import format_count
from thems_jobs.core.readiness import START_SCHEDULES, describe_gaps
from thems_jobs.core.roles.balancer import list_certificate_domains
from thems_jobs.core.schema.platform import Platform


def describe_setup(platform: Platform, secrets: str) -> list[str]:
    """Return the steps after `init`, with the command last. `secrets` is their directory."""
    lines = [f"Keep a copy of {secrets}/ away from the cluster: README.md says how. Git ignores it; commit the rest."]
    if platform.balancing.https and platform.balancing.https.acme:
        lines.append(_describe_dns(platform))
    return lines


def _describe_dns(platform: Platform) -> str:
    domains = " and ".join(list_certificate_domains(platform))
    return f"Point {domains} to {platform.balancing.vip}, or forward ports 80 and 443 to that address."


def describe_end(
    platform: Platform, facts: Facts, readiness: Sequence[Check], *, has_certificate: bool, is_open: bool
) -> list[str]:
    """Return the result of `up`: the login, the readiness gaps, the next step, and last the shop's URL."""
    serving = sum(machine.phase is Phase.SERVING for machine in facts.machines.values())
    lines, shop = [f"{format_count(serving, 'VM serves', 'VMs serve')}."], platform.shop
    if shop:
        admin = shop.administrator
        lines += [f"Log in at {shop.url}/wp-admin/ as {admin.name}, with the password in:", f"  {admin.password_file}"]
    lines += describe_gaps(check for check in readiness if check.remedy != START_SCHEDULES)  # that is the next step
    if not has_certificate:
        lines += [_describe_dns(platform), "The shop is installed, but has no certificate yet."]
    elif not is_open:
        lines.append("The shop is installed, but fails its check: see thems-jobs status.")
    else:
        lines += ["Next, for backups, updates and the buttons in Jenkins:", "  thems-jobs jobs-sync apply"]
        lines.append(f"The shop is open: {shop.url}" if shop else "The platform is up.")
    return lines
