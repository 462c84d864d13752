"""The platform's problems as text for Zabbix trapper items: the findings of `thems-jobs status`, by category."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import Enum

from thems_jobs.core import humanize
from thems_jobs.core.certificate import find_first_expiring, format_expiry_warning
from thems_jobs.core.edges.edges import EdgeFacts, describe_edge_state
from thems_jobs.core.facts import Facts, Machine, Phase, Unknown
from thems_jobs.core.machines.capacity import compute_targets, count_serving, describe_problem
from thems_jobs.core.machines.expiry import expiry_warnings
from thems_jobs.core.planners.health import list_unhealthy_nodes
from thems_jobs.core.roles import registry, store
from thems_jobs.core.roles.balancer import NO_CERTIFICATE, BalancerFacts
from thems_jobs.core.roles.database import galera
from thems_jobs.core.roles.database.facts import DatabaseFacts
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.store import minio, seaweedfs
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop.backlog import EMPTY_BACKLOG, Backlog
from thems_jobs.core.times import format_duration, format_time


class Severity(Enum):
    """Zabbix trigger severities, with the numbers that the Zabbix API uses."""

    WARNING = 2
    AVERAGE = 3
    HIGH = 4
    DISASTER = 5


TEST = "test"  # key of the test notification; see `thems-jobs alert --test`
# {key: (item and trigger name, severity)}. Zabbix UUIDs are derived from the keys: do not rename them.
PROBLEMS: Mapping[str, tuple[str, Severity]] = {
    "orders": ("No recent orders", Severity.DISASTER),
    "addresses": ("VIP missing or held twice", Severity.DISASTER),
    "database": ("Galera cluster unhealthy", Severity.HIGH),
    "store": ("Object storage degraded", Severity.HIGH),
    "machines": ("VMs down or unhealthy", Severity.HIGH),
    "holes": ("Vulnerable plugin, theme or core", Severity.HIGH),
    "certificate": ("TLS certificate expiring", Severity.HIGH),
    "backup": ("Backup missing or too old", Severity.HIGH),
    "mails": ("Email queue stuck", Severity.AVERAGE),
    "payments": ("Payments stuck", Severity.AVERAGE),
    "actions": ("Action Scheduler overdue", Severity.AVERAGE),
    "nodes": ("Proxmox node unhealthy", Severity.AVERAGE),
    "jobs": ("Scheduled job failed or missed", Severity.AVERAGE),
    "logs": ("Log shipping stalled", Severity.WARNING),
    "soon": ("Disk filling up or credential expiring", Severity.WARNING),
    TEST: ("Test alert", Severity.HIGH),  # high, so that it notifies like a real problem
}

MAX_BACKUP_AGE_S = 30 * 3600  # backups are nightly; this allows for a late one
VIP_ROLES = ("balancer", "proxy")  # roles whose VMs share a VIP


@dataclass(frozen=True)
class ExtraStatus:
    """Findings that are not part of `Facts`. Text fields hold complete sentences; `late_since` is Unix time."""

    vulnerabilities: Sequence[str] = ()
    backlog: Backlog = EMPTY_BACKLOG
    early_warnings: Sequence[str] = ()
    logs: Sequence[str] = ()
    orders: str = ""
    late_actions: int = 0
    late_since: float = 0.0
    jobs: Sequence[str] = ()


def describe_problems(platform: Platform, facts: Facts, extra: ExtraStatus) -> dict[str, str]:
    """Return {key of `PROBLEMS`: problem text}, with "" where there is no problem.

    While a run holds the lease, VMs come and go. The VM and VIP keys are then omitted, so Zabbix keeps their values.
    """
    texts: dict[str, Sequence[str]] = {
        "orders": [extra.orders],
        "database": _database(platform, facts),
        "store": _store(facts),
        "holes": extra.vulnerabilities,
        "certificate": _certificate(platform, facts),
        "backup": _backup(platform, facts),
        **_backlog_problems(extra, platform.time_zone),
        "nodes": [f"{node.name} {node.problem}" for node in list_unhealthy_nodes(platform, facts)],
        "jobs": extra.jobs,
        "logs": extra.logs,
        "soon": [*expiry_warnings(platform, facts), *extra.early_warnings],
        TEST: [],
    }  # fmt: skip
    lease = facts.known_record.lease
    if lease is None or lease.until < facts.at:
        texts |= {"addresses": _vip_problems(platform, facts), "machines": _machines(platform, facts)}
    return {key: " · ".join(line for line in lines if line) for key, lines in texts.items()}


def _backlog_problems(extra: ExtraStatus, zone: str) -> dict[str, Sequence[str]]:
    """Return the problems with queued emails, stuck payments and overdue scheduled actions, by key."""
    mails, payments, late = extra.backlog.mails, extra.backlog.payments, extra.late_actions
    texts = {"mails": "", "payments": "", "actions": ""}
    if mails:
        texts["mails"] = (
            f"{humanize.format_count(mails.waiting, 'email')} since {format_time(mails.since, zone)}: {mails.why}"
        )
    if payments:
        count, since = humanize.format_count(payments.hanging, "payment"), format_time(payments.since, zone)
        texts["payments"] = f"{count} through PayU since {since}: see the notice in wp-admin for what to do"
    if late:
        count, since = humanize.format_count(late, "action is", "actions are"), format_time(extra.late_since, zone)
        texts["actions"] = f"{count} overdue, the oldest since {since}: see WooCommerce, Status, Scheduled Actions"
    return {key: [text] for key, text in texts.items()}


def _vip_problems(platform: Platform, facts: Facts) -> list[str]:
    """Return a sentence for each tier whose VIP is held by no VM or by several."""
    found = []
    for name, usage in registry.compute_tier_usages(platform, facts).items():
        holders = sorted(machine for machine, own in usage.machines.items() if own.holds_vip)
        if platform.tiers[name].role in VIP_ROLES and len(holders) != 1 and count_serving(platform, facts, name):
            found.append(f"{name}: {' and '.join(holders) or 'no VM'} {'hold' if holders else 'holds'} the VIP")
    return found


def _machines(platform: Platform, facts: Facts) -> list[str]:
    found = []
    for name, target in compute_targets(platform, facts).items():
        own = [machine for machine in facts.list_machines(name) if machine.phase is Phase.SERVING]
        unhealthy = [f"{machine.name}: {reason}" for machine in own if (reason := _machine_problem(machine))]
        if (there := count_serving(platform, facts, name)) < target:
            found.append(f"{name}: {there} of {target} serving: thems-jobs provision {name}")
        found += unhealthy
    edges = {name: describe_edge_state(edge) for name, edge in facts.get(EdgeFacts).machines.items()}
    return found + [f"{name} {texts}" for name, (texts, healthy) in edges.items() if not healthy]


def _machine_problem(machine: Machine) -> str:
    return describe_problem(machine) if machine.health or not machine.reachable else ""


def _database(platform: Platform, facts: Facts) -> list[str]:
    settings, cluster = get_cluster_config(platform), facts.get(DatabaseFacts).cluster
    if settings is None or cluster is None or not cluster.members:  # `_machines` reports missing members
        return []
    return [
        str(refusal)
        for refusal in galera.collect_refusals(
            galera.evaluate_conditions(settings, cluster, galera.PlannedOperation("none"))
        )
    ]


def _store(facts: Facts) -> list[str]:
    down = [
        f"{name}: {seen.reason}" for name, seen in store.get_store_nodes(facts).items() if isinstance(seen, Unknown)
    ]
    short = len(seaweedfs.list_under_replicated(facts))
    if unhealed := minio.describe_unhealed(facts):
        down.append(f"MinIO is not healed: {unhealed}")
    return down + ([f"{humanize.format_count(short, 'volume has', 'volumes have')} too few replicas"] if short else [])


def _certificate(platform: Platform, facts: Facts) -> list[str]:
    if platform.balancing.https is None:
        return []
    first = find_first_expiring(facts.get(BalancerFacts).certificates)
    remedy = "To see why renewal fails, run thems-jobs certificate"
    return [format_expiry_warning(first, facts.at, platform.time_zone, remedy) if first else NO_CERTIFICATE]


def _backup(platform: Platform, facts: Facts) -> list[str]:
    settings = get_cluster_config(platform)
    if settings is None or settings.backup is None:
        return []
    newest = facts.get(DatabaseFacts).backup
    if isinstance(newest, Unknown):
        return [f"{settings.backup}: {newest.reason}"]
    if newest is None:
        return [f"no backup in {settings.backup}: thems-jobs backup"]
    age_s = facts.at - newest.at
    problem = f"the latest database backup is {format_duration(age_s)} old: thems-jobs backup"
    return [problem] if age_s > MAX_BACKUP_AGE_S else []
