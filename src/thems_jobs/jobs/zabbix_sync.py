"""The `zabbix-sync` command: register all VMs as Zabbix hosts and push the platform's status."""

import json
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from thems_jobs.core import humanize
from thems_jobs.core.facts import Facts
from thems_jobs.core.monitoring import missed_runs, templates
from thems_jobs.core.monitoring.hosts import Changes
from thems_jobs.core.monitoring.order_gap import WEEK_S, WEEKS, order_gap_warning
from thems_jobs.core.monitoring.problems import PROBLEMS, ExtraStatus, describe_problems
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import SHAPE_ERRORS, ThemsError, parsing_response
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.inventory.disk_usage import list_disk_warnings
from thems_jobs.ops.monitoring.logs import find_shipping_problems, open_logs
from thems_jobs.ops.monitoring.zabbix import open_zabbix, sync_hosts
from thems_jobs.ops.roles.web import fetch_backlog
from thems_jobs.ops.shop.php_scripts import run_on_web_servers


def run(
    platform: Platform, clients: Clients, facts: Facts, vulnerabilities: Sequence[str], expiring: Sequence[str]
) -> tuple[Changes, dict[str, str], list[str]]:
    """Sync the hosts and push the status, including the given vulnerability and expiry warnings.

    Return the host changes, the problem texts by key ("" means OK), and the values that Zabbix rejected.
    Raise ThemsError if Zabbix is unreachable.
    """
    zabbix = open_zabbix(platform, clients)
    changes = sync_hosts(platform, clients, zabbix)
    status = describe_problems(
        platform, facts, collect_extra_status(platform, clients, facts, vulnerabilities, expiring)
    )
    values = {f"thems[{key}]": text for key, text in status.items()} | {templates.HEARTBEAT_KEY: str(int(facts.at))}
    return changes, status, zabbix.push(platform.name, values)


def collect_extra_status(
    platform: Platform,
    clients: Clients,
    facts: Facts,
    vulnerabilities: Sequence[str] = (),
    expiring: Sequence[str] = (),
) -> ExtraStatus:
    """Collect the status that is not part of the facts: backlog, disks, log shipping, orders, scheduled runs."""
    shop = _fetch_shop_activity(platform, clients, facts.at)
    return ExtraStatus(
        vulnerabilities=vulnerabilities,
        backlog=fetch_backlog(clients, facts),
        early_warnings=[*list_disk_warnings(platform, clients, facts), *expiring],
        logs=find_shipping_problems(platform, clients, facts),
        orders=order_gap_warning(shop.get("hours", {}), shop.get("last", 0), facts.at, platform.time_zone),
        jobs=_check_scheduled_runs(platform, clients, facts.at),
        late_actions=shop.get("late", 0),
        late_since=shop.get("late_since", 0),
    )


def _check_scheduled_runs(platform: Platform, clients: Clients, now: float) -> list[str]:
    """Describe failed or missed scheduled runs. Return [] if the logs are unavailable; that has its own alert."""
    try:
        lines = open_logs(platform, clients).find(missed_runs.QUERY)
        with parsing_response("VictoriaLogs", "the query for scheduled runs"):
            return missed_runs.describe_missed_runs(lines, now, platform.time_zone)
    except ThemsError:
        return []


def _fetch_shop_activity(platform: Platform, clients: Clients, now: float) -> dict[str, Any]:
    """Query the shop's order counts and overdue scheduled actions. Return {} if no web server provides them."""
    for response in run_on_web_servers(platform, clients, "pulse.php", {"since": int(now - WEEKS * WEEK_S)}):
        with suppress(*SHAPE_ERRORS):  # try the next web server
            status = json.loads(response)
            hours = {int(hour): int(orders) for hour, orders in status.get("hours", ())}
            return {"hours": hours, **{key: int(status.get(key) or 0) for key in ("last", "late", "late_since")}}
    return {}


def format_sync_result(changes: Changes, status: dict[str, str], refused: Sequence[str]) -> str:
    """Format the result of `run` for the terminal."""
    problems = [f"{PROBLEMS[key][0]}: {text}" for key, text in status.items() if text]
    lines = [f"Zabbix hosts: {changes}; reported {humanize.format_count(len(problems), 'problem')}."]
    if changes.foreign:
        lines.append(f"Manually created hosts were not modified: {', '.join(changes.foreign)}.")
    if refused:
        lines.append(f"Zabbix rejected some values, which is normal right after its first start: {'; '.join(refused)}")
    return "\n".join([*lines, *problems])
