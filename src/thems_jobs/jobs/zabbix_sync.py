"""zabbix-sync: Zabbix knows all machines, and what only the jobs know of the platform. It changes nothing else."""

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
    platform: Platform, clients: Clients, facts: Facts, holes: Sequence[str], soon: Sequence[str]
) -> tuple[Changes, dict[str, str], list[str]]:
    """Given the facts, known holes and what ends soon, bring Zabbix up to date.

    Return what was changed, what it was told, and what it did not take.

    Raise ThemsError if it does not answer.
    """
    zabbix = open_zabbix(platform, clients)
    changes = sync_hosts(platform, clients, zabbix)
    told = describe_problems(platform, facts, collect_extra_status(platform, clients, facts, holes, soon))
    values = {f"thems[{key}]": text for key, text in told.items()} | {templates.HEARTBEAT_KEY: str(int(facts.at))}
    return changes, told, zabbix.push(platform.name, values)


def collect_extra_status(
    platform: Platform, clients: Clients, facts: Facts, holes: Sequence[str] = (), soon: Sequence[str] = ()
) -> ExtraStatus:
    """Return what there is to know besides the facts."""
    shop = _fetch_shop_activity(platform, clients, facts.at)
    return ExtraStatus(
        vulnerabilities=holes,
        backlog=fetch_backlog(clients, facts),
        early_warnings=[*list_disk_warnings(platform, clients, facts), *soon],
        logs=find_shipping_problems(platform, clients, facts),
        orders=order_gap_warning(shop.get("hours", {}), shop.get("last", 0), facts.at, platform.time_zone),
        jobs=_check_scheduled_runs(platform, clients, facts.at),
        late_actions=shop.get("late", 0),
        late_since=shop.get("late_since", 0),
    )


def _check_scheduled_runs(platform: Platform, clients: Clients, now: float) -> list[str]:
    """Return what is to be said of the runs that a timer starts; nothing without logs, which others miss."""
    try:
        lines = open_logs(platform, clients).find(missed_runs.QUERY)
        with parsing_response("VictoriaLogs", "the query for scheduled runs"):
            return missed_runs.describe_missed_runs(lines, now, platform.time_zone)
    except ThemsError:
        return []


def _fetch_shop_activity(platform: Platform, clients: Clients, now: float) -> dict[str, Any]:
    """Ask the shop for its orders and scheduled actions; return {} if it has no WooCommerce."""
    for answer in run_on_web_servers(platform, clients, "pulse.php", {"since": int(now - WEEKS * WEEK_S)}):
        with suppress(*SHAPE_ERRORS):  # the next web server may know
            told = json.loads(answer)
            hours = {int(hour): int(orders) for hour, orders in told.get("hours", ())}
            return {"hours": hours, **{key: int(told.get(key) or 0) for key in ("last", "late", "late_since")}}
    return {}


def format_sync_result(changes: Changes, told: dict[str, str], refused: Sequence[str]) -> str:
    """Return what was done, for people."""
    wrong = [f"{PROBLEMS[key][0]}: {text}" for key, text in told.items() if text]
    lines = [f"Zabbix knows the machines ({changes}), and was told of {humanize.format_count(len(wrong), 'problem')}."]
    if changes.foreign:
        lines.append(f"Somebody has made hosts by hand for {', '.join(changes.foreign)}: they were left alone.")
    if refused:
        lines.append(f"It did not take all yet, as right after its first start: {'; '.join(refused)}")
    return "\n".join([*lines, *wrong])
