"""What the jobs tell Zabbix of the platform, in whole sentences: what `thems-jobs status` shows, by what it is."""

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
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop.backlog import EMPTY_BACKLOG, Backlog
from thems_jobs.core.times import format_duration, format_time


class Severity(Enum):
    """How bad a problem is, in Zabbix' words."""

    WARNING = 2
    AVERAGE = 3
    HIGH = 4
    DISASTER = 5


TEST = "test"  # of whether people hear of problems: see `thems-jobs alert --test`
# By key: what it is about, and how bad it is if there is anything to say.
PROBLEMS: Mapping[str, tuple[str, Severity]] = {
    "orders": ("Orders", Severity.DISASTER),
    "addresses": ("Addresses that exactly one machine must have", Severity.DISASTER),
    "database": ("The database's cluster", Severity.HIGH),
    "store": ("The object store", Severity.HIGH),
    "machines": ("Machines that are missing or not well", Severity.HIGH),
    "holes": ("Known holes in the shop", Severity.HIGH),
    "certificate": ("Visitors' certificate", Severity.HIGH),
    "backup": ("Backups", Severity.HIGH),
    "mails": ("Mails that do not leave", Severity.AVERAGE),
    "payments": ("Payments that hang", Severity.AVERAGE),
    "actions": ("Scheduled actions of the shop", Severity.AVERAGE),
    "nodes": ("Proxmox nodes", Severity.AVERAGE),
    "jobs": ("Jobs in Jenkins", Severity.AVERAGE),
    "logs": ("Logs that do not arrive", Severity.WARNING),
    "soon": ("What will be full or end soon", Severity.WARNING),
    TEST: ("Only a test", Severity.HIGH),  # it rings as others do
}

MAX_BACKUP_AGE_S = 30 * 3600  # it is made every night, and one night may be late
VIP_ROLES = ("balancer", "proxy")  # the roles whose machines have one address together


@dataclass(frozen=True)
class ExtraStatus:
    """What the jobs found out besides the facts, in whole sentences where it is text."""

    vulnerabilities: Sequence[str] = ()
    backlog: Backlog = EMPTY_BACKLOG
    early_warnings: Sequence[str] = ()
    logs: Sequence[str] = ()
    orders: str = ""
    late_actions: int = 0
    late_since: float = 0.0
    jobs: Sequence[str] = ()


def describe_problems(platform: Platform, facts: Facts, known: ExtraStatus) -> dict[str, str]:
    """Return by key what there is to say, "" where all is well.

    While a run is at work, machines come and go: then nothing is said of them, and Zabbix keeps what it was told last.
    """
    said: dict[str, Sequence[str]] = {
        "orders": [known.orders],
        "database": _database(platform, facts),
        "store": _store(facts),
        "holes": known.vulnerabilities,
        "certificate": _certificate(platform, facts),
        "backup": _backup(platform, facts),
        **_backlog_problems(known, platform.time_zone),
        "nodes": [f"{node.name} {node.problem}" for node in list_unhealthy_nodes(platform, facts)],
        "jobs": known.jobs,
        "logs": known.logs,
        "soon": [*expiry_warnings(platform, facts), *known.early_warnings],
        TEST: [],
    }  # fmt: skip
    lease = facts.known_record.lease
    if lease is None or lease.until < facts.at:
        said |= {"addresses": _vip_problems(platform, facts), "machines": _machines(platform, facts)}
    return {key: " · ".join(line for line in lines if line) for key, lines in said.items()}


def _backlog_problems(known: ExtraStatus, zone: str) -> dict[str, Sequence[str]]:
    """Return what is to be said of all that waits in the shop."""
    mails, payments, late = known.backlog.mails, known.backlog.payments, known.late_actions
    said = {"mails": "", "payments": "", "actions": ""}
    if mails:
        said["mails"] = (
            f"{humanize.format_count(mails.waiting, 'mail')} since {format_time(mails.since, zone)}: {mails.why}"
        )
    if payments:
        count, since = humanize.format_count(payments.hanging, "payment"), format_time(payments.since, zone)
        said["payments"] = f"{count} through PayU since {since}: open the shop's admin area, which says what to do"
    if late:
        count, since = humanize.format_count(late, "action is", "actions are"), format_time(known.late_since, zone)
        said["actions"] = f"{count} late, the oldest since {since}: see WooCommerce, Status, Scheduled Actions"
    return {key: [text] for key, text in said.items()}


def _vip_problems(platform: Platform, facts: Facts) -> list[str]:
    """Return a sentence for each tier with a VRRP address that no machine has, or several."""
    found = []
    for name, use in registry.compute_tier_usages(platform, facts).items():
        holders = sorted(machine for machine, mine in use.machines.items() if mine.holds_vip)
        if platform.tiers[name].role in VIP_ROLES and len(holders) != 1 and count_serving(platform, facts, name):
            found.append(f"{name}: {' and '.join(holders) or 'no machine'} {'have' if holders else 'has'} its address")
    return found


def _machines(platform: Platform, facts: Facts) -> list[str]:
    found = []
    for name, target in compute_targets(platform, facts).items():
        mine = [machine for machine in facts.list_machines(name) if machine.phase is Phase.SERVING]
        unwell = [f"{machine.name}: {why}" for machine in mine if (why := _machine_problem(machine))]
        if (there := count_serving(platform, facts, name)) < target:
            found.append(f"{name}: {there} of {target} serve: thems-jobs provision {name}")
        found += unwell
    edges = {name: describe_edge_state(edge) for name, edge in facts.get(EdgeFacts).machines.items()}
    return found + [f"{name} {said}" for name, (said, well) in edges.items() if not well]


def _machine_problem(machine: Machine) -> str:
    return describe_problem(machine) if machine.health or not machine.reachable else ""


def _database(platform: Platform, facts: Facts) -> list[str]:
    settings, cluster = get_cluster_config(platform), facts.get(DatabaseFacts).cluster
    if settings is None or cluster is None or not cluster.members:  # without any, `machines` says what is missing
        return []
    return [
        str(refusal)
        for refusal in galera.collect_refusals(
            galera.evaluate_conditions(settings, cluster, galera.PlannedOperation("none"))
        )
    ]


def _store(facts: Facts) -> list[str]:
    away = [
        f"{name}: {seen.reason}" for name, seen in store.get_store_nodes(facts).items() if isinstance(seen, Unknown)
    ]
    short = len(store.list_under_replicated(facts))
    return away + ([f"{humanize.format_count(short, 'volume has', 'volumes have')} too few copies"] if short else [])


def _certificate(platform: Platform, facts: Facts) -> list[str]:
    if platform.balancing.https is None:
        return []
    first = find_first_expiring(facts.get(BalancerFacts).certificates)
    remedy = "Find out why it is not renewed: thems-jobs certificate"
    return [format_expiry_warning(first, facts.at, platform.time_zone, remedy) if first else NO_CERTIFICATE]


def _backup(platform: Platform, facts: Facts) -> list[str]:
    settings = get_cluster_config(platform)
    if settings is None or settings.backup is None:
        return []
    newest = facts.get(DatabaseFacts).backup
    if isinstance(newest, Unknown):
        return [f"{settings.backup}: {newest.reason}"]
    if newest is None:
        return [f"there is none in {settings.backup}: thems-jobs backup"]
    age_s = facts.at - newest.at
    return (
        [f"the newest of the database is {format_duration(age_s)} old: thems-jobs backup"]
        if age_s > MAX_BACKUP_AGE_S
        else []
    )
