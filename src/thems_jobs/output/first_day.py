"""The last lines of `init` and `up`: where things are, and what to do next."""

from thems_jobs.core.facts import Facts, Phase
from thems_jobs.core.humanize import format_count
from thems_jobs.core.roles.balancer import list_certificate_domains
from thems_jobs.core.roles.database.facts import DatabaseFacts
from thems_jobs.core.roles.database.members import get_cluster_config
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


def describe_end(platform: Platform, facts: Facts, *, has_certificate: bool, is_open: bool) -> list[str]:
    """Return the result of `up`: the login, what is not configured, the next step, and last the shop's URL."""
    serving = sum(machine.phase is Phase.SERVING for machine in facts.machines.values())
    lines, shop = [f"{format_count(serving, 'VM serves', 'VMs serve')}."], platform.shop
    if shop:
        admin = shop.administrator
        lines += [f"Log in at {shop.url}/wp-admin/ as {admin.name}, with the password in:", f"  {admin.password_file}"]
        lines += [] if shop.smtp_relay else ["The shop sends no email yet: set shop.smtp_relay."]
    if (cluster := get_cluster_config(platform)) and cluster.backup and facts.get(DatabaseFacts).backup is None:
        alert = ", and Zabbix alerts until there is one" if platform.zabbix else ""
        lines.append(f"There is no backup in {cluster.backup} yet{alert}: run thems-jobs backup.")
    if platform.zabbix and not platform.zabbix.telegram:
        lines.append("Nobody gets alerts yet: set zabbix.telegram.")
    if not has_certificate:
        lines += [_describe_dns(platform), "The shop is installed, but has no certificate yet."]
    elif not is_open:
        lines.append("The shop is installed, but fails its check: see thems-jobs status.")
    else:
        lines += ["Next, for backups, updates and the buttons in Jenkins:", "  thems-jobs jobs-sync apply"]
        lines.append(f"The shop is open: {shop.url}" if shop else "The platform is up.")
    return lines
