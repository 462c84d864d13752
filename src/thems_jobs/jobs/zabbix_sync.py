"""The `zabbix-sync` command: register all VMs as Zabbix hosts and push the platform's status."""

import json
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from thems_jobs.clients.zabbix import Zabbix
from thems_jobs.core import humanize
from thems_jobs.core.facts import Facts
from thems_jobs.core.monitoring import triggers
from thems_jobs.core.monitoring.findings import ExtraStatus, Warnings, list_findings
from thems_jobs.core.monitoring.hosts import Changes
from thems_jobs.core.monitoring.order_gap import WEEK_S, WEEKS, order_gap_warning
from thems_jobs.core.monitoring.planned_work import list_awaiting_secrets
from thems_jobs.core.monitoring.problems import PROBLEMS, Finding, Problem, Unchecked, is_test_running, plan_values
from thems_jobs.core.record import Record
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import SHAPE_ERRORS
from thems_jobs.jobs import tamper
from thems_jobs.jobs.store_replicate import fetch_synced_at
from thems_jobs.ops.binlog_archive import observe_archive
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.inventory.disk_usage import find_disk_warnings
from thems_jobs.ops.monitoring.logs import check_scheduled_runs, check_shipping
from thems_jobs.ops.monitoring.recheck import confirm_new_problems
from thems_jobs.ops.monitoring.zabbix import open_zabbix, sync_hosts, sync_templates
from thems_jobs.ops.roles.web import fetch_backlog
from thems_jobs.ops.shop.php_scripts import run_on_web_servers

CONFIG_CACHE_S = 15.0  # until the server uses imported triggers; its CacheUpdateFrequency is 10 s by default


@dataclass(frozen=True)
class HostStatus:
    """What only the control node knows. `tamper_memory` is the file of `tamper.check`.

    `rejected_commit` is why a Jenkins agent uses an older commit: "" if it does not, None outside Jenkins.
    """

    tamper_memory: Path
    vulnerabilities: Warnings
    expiring: Warnings = field(default_factory=dict)
    rejected_commit: str | None = None


def run(
    platform: Platform, clients: Clients, facts: Facts, host: HostStatus, observe: Callable[[], Facts] | None = None
) -> tuple[Changes, list[Finding], list[str]]:
    """Sync the hosts and the problems, including those of the control node and of the tamper check.

    A new problem must also show in later facts from `observe`, if that is given.
    Return the host changes, the findings, and the values that Zabbix rejected.
    Raise ThemsError if Zabbix is unreachable.
    """
    zabbix = open_zabbix(platform, clients)
    if sync_templates(zabbix, platform.zabbix.runbook_url if platform.zabbix else ""):
        clients.clock.wait([], CONFIG_CACHE_S)
    changes = sync_hosts(platform, clients, zabbix, list_awaiting_secrets(facts))

    def check(seen: Facts) -> list[Finding]:
        seen = observe_archive(platform, clients, seen)
        return list_findings(platform, seen, collect_extra_status(platform, clients, seen, host))

    findings = check(facts)
    if observe:
        known = zabbix.list_open_problems(platform.name)
        findings = confirm_new_problems(clients, facts, findings, known, lambda: check(observe()))
    if isinstance(facts.record, Record):  # a change needs no second look, which would delay its alert
        findings += tamper.list_findings(platform, clients, facts.record, host.tamper_memory)
    else:
        findings.append(Unchecked("tamper"))
    return changes, findings, report_findings(zabbix, platform.name, findings, clients.clock.now())


def report_findings(zabbix: Zabbix, host: str, findings: Sequence[Finding], now: float) -> list[str]:
    """Open the new problems and resolve those that are over. Return the values that Zabbix rejected."""
    known = [problem for problem in zabbix.list_open_problems(host) if not is_test_running(problem, now)]
    values, replaced = plan_values(findings, known)
    rejected = zabbix.push(host, [*values, (triggers.HEARTBEAT_KEY, str(int(now)))])
    if not rejected:
        zabbix.close_problems(replaced, "Each subject now has its own problem.")
    return rejected


def collect_extra_status(platform: Platform, clients: Clients, facts: Facts, host: HostStatus) -> ExtraStatus:
    """Collect the status that is not part of the facts: backlog, disks, log shipping, orders, jobs, the replica."""
    jobs = check_scheduled_runs(platform, clients, facts.at)
    extra = ExtraStatus(
        vulnerabilities=host.vulnerabilities,
        early_warnings={**find_disk_warnings(platform, clients, facts), **host.expiring},
        logs=check_shipping(platform, clients, facts),
        jobs=jobs if isinstance(jobs, dict) else {},  # the log server has its own alert
        rejected_commit=host.rejected_commit,
        synced_at=fetch_synced_at(platform),
    )
    if platform.shop is None:
        return extra
    outputs = run_on_web_servers(platform, clients, "pulse.php", {"since": int(facts.at - WEEKS * WEEK_S)})
    orders, late_actions = parse_shop_activity(outputs, facts.at, platform.time_zone)
    maintenance_since = _fetch_maintenance_since(platform, clients)
    return replace(
        extra, backlog=fetch_backlog(clients, facts), orders=None if maintenance_since else orders,
        late_actions=late_actions, maintenance_since=maintenance_since,
    )  # fmt: skip


def _fetch_maintenance_since(platform: Platform, clients: Clients) -> float | None:
    """Return since when maintenance mode is on (Unix time), 0 if it is off, or None if no web server can tell."""
    for output in run_on_web_servers(platform, clients, "maintenance.php", {"on": None}):
        with suppress(*SHAPE_ERRORS):  # try the next web server
            return float(json.loads(output)["since"])
    return None


def parse_shop_activity(outputs: Iterable[str], now: float, zone: str) -> tuple[str | None, tuple[int, float] | None]:
    """Return `ExtraStatus.orders` and `.late_actions` from the first usable output of pulse.php, or else Nones."""
    for output in outputs:
        with suppress(*SHAPE_ERRORS):  # try the next web server
            status = json.loads(output)
            hours, last = {int(hour): int(orders) for hour, orders in status["hours"]}, int(status["last"])
            late = int(status["late"]), float(status["late_since"])
            since = max(last, int(status.get("reopened", 0)))  # nobody can order in maintenance mode
            return order_gap_warning(hours, since, now, zone) if last else None, late  # only an order ends a gap
    return None, None


def format_sync_result(changes: Changes, findings: Sequence[Finding], refused: Sequence[str]) -> str:
    """Format the result of `run` for the terminal."""
    problems = [f"{one.name}. {one.action}" for one in findings if isinstance(one, Problem)]
    gaps = [one for one in findings if isinstance(one, Unchecked) and one.is_whole_kind]
    lines = [f"Zabbix hosts: {changes}; reported {humanize.format_count(len(problems), 'problem')}."]
    if changes.foreign:
        lines.append(f"Manually created hosts were not modified: {', '.join(changes.foreign)}.")
    if refused:
        lines.append(f"Zabbix rejected some values, which is normal right after its first start: {'; '.join(refused)}")
    if gaps:
        lines.append(f"No data, so these stay as they are: {'; '.join(PROBLEMS[gap.kind].name for gap in gaps)}.")
    return "\n".join([*lines, *problems])
