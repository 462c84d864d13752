"""The checks of the account on an existing Zabbix server. They only warn, because runs go on without Zabbix."""

from collections.abc import Iterator

from thems_jobs.clients.zabbix import SET_UP_GROUPS, Zabbix
from thems_jobs.core.checks import Check
from thems_jobs.core.humanize import format_count
from thems_jobs.core.monitoring.hosts import MAINTENANCE_GROUP, list_groups
from thems_jobs.core.monitoring.templates import GROUP, STOCK_TEMPLATES
from thems_jobs.core.schema.platform import Platform


def check_account(platform: Platform, zabbix: Zabbix) -> Iterator[Check]:
    """Check that the account has what the platform needs, and sees no more. Raise ThemsError if Zabbix refuses."""
    groups = [*list_groups(platform.name, platform.tiers), MAINTENANCE_GROUP.format(platform=platform.name)]
    writable = zabbix.find_groups("host", groups) | zabbix.find_groups("template", [GROUP])
    missing = ", ".join(name for name in (*groups, GROUP) if name not in writable)
    found = f"Missing or not writable: {missing}." if missing else "All are writable."
    yield Check("Zabbix groups", not missing, found, "write access to the platform's groups", SET_UP_GROUPS, False)

    missing = ", ".join(sorted({*STOCK_TEMPLATES} - zabbix.fetch_template_versions(STOCK_TEMPLATES).keys()))
    found = f"Missing or not readable: {missing}." if missing else "All are readable."
    required = "Zabbix' stock templates; without them, their metrics and alerts are missing"
    remedy = "Grant read access to their template groups, or import them."
    yield Check("Zabbix templates", not missing, found, required, remedy, False)

    if platform.zabbix and platform.zabbix.telegram:
        others = zabbix.count_other_hosts(platform.name)
        found = f"The account sees {format_count(others, 'other host')}."
        required = "none, because the Telegram chat gets their problems too"
        remedy = "Unless you want that, use an Admin account with access to the platform's host groups only."
        yield Check("Zabbix hosts", not others, found, required, remedy, False)
