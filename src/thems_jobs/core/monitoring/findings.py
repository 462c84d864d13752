"""What is wrong with the platform, and what could not be checked, as the person on call reads it."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from thems_jobs.core import humanize
from thems_jobs.core.certificate import find_first_expiring, format_expiry_warning
from thems_jobs.core.edges.edges import EdgeFacts, describe_edge_state
from thems_jobs.core.facts import EXPIRY_UNKNOWN, Facts, Phase, Unknown
from thems_jobs.core.machines.capacity import compute_targets, count_serving, describe_problem
from thems_jobs.core.machines.disk_usage import NEARLY_FULL
from thems_jobs.core.machines.drift import find_drift
from thems_jobs.core.machines.expiry import TOKEN, describe_mtls_expiry, find_expiries
from thems_jobs.core.machines.failover import FailoverFacts
from thems_jobs.core.machines.lifecycle import is_quarantined
from thems_jobs.core.monitoring.planned_work import (
    evaluate_galera_health,
    is_restore_running,
    is_store_key_in_work,
    is_tier_in_work,
    list_in_work,
    list_unfinished,
)
from thems_jobs.core.monitoring.problems import UNNOTICED, Finding, Problem, Unchecked
from thems_jobs.core.planners.health import list_unhealthy_nodes
from thems_jobs.core.replication import MAX_LAG_S
from thems_jobs.core.roles import registry, store
from thems_jobs.core.roles.balancer import BalancerFacts
from thems_jobs.core.roles.database import archive
from thems_jobs.core.roles.database.facts import Cluster, DatabaseFacts, Proxy
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.store import minio, seaweedfs
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop.backlog import EMPTY_BACKLOG, Backlog
from thems_jobs.core.times import format_duration, format_time

# {subject: what is wrong}. None: the subjects that begin with these words could not be checked; "" begins all.
Warnings = Mapping[str, str | None]

MAX_BACKUP_AGE_S = 30 * 3600  # backups are nightly; this allows for a late one
MAX_MAINTENANCE_S = 3600  # after this, maintenance mode may have been forgotten
VIP_ROLES = ("balancer", "proxy")  # roles whose VMs share a VIP
CANNOT_BROWSE, CANNOT_BUY = "Customers probably cannot reach the shop", "Customers probably cannot buy"
# What customers notice when no VM of a role works.
OUTAGES = {
    "balancer": CANNOT_BROWSE, "web": CANNOT_BUY, "proxy": CANNOT_BUY, "database": CANNOT_BUY,
    "store": "Customers may miss pictures",
}  # fmt: skip
QUARANTINED = "is quarantined, because it failed its smoke test"
READ_LOG = "Read its log: thems-jobs logs --machine {name} --errors"
# {Galera gate: (its part of the subject, the fact, the action)}. A cause comes before its consequences.
GALERA = {
    "database-unreachable": ("down", "the database on {name} does not respond ({seen})", READ_LOG),
    "proxy-unreachable": ("down", "the database proxy on {name} does not respond ({seen})", READ_LOG),
    "galera-not-primary": ("quorum", "{name} is cut off from the other database nodes", "Check the network to {name}"),
    "galera-not-synced": ("sync", "the database on {name} is not in sync with the others", READ_LOG),
    "galera-not-ready": ("readiness", "the database on {name} accepts no queries", READ_LOG),
    "galera-maintenance": ("maintenance", "the database on {name} is out of service ({seen})", "Find out who did that"),
    "galera-lagging": ("lag", "the database on {name} cannot keep up with the writes", "Check the disk of {name}"),
    "galera-views-differ": ("view", "{name} sees another cluster than the other database nodes", READ_LOG),
    "galera-size": ("size", "{name} counts {seen} database nodes instead of {wanted}", "Run thems-jobs status"),
    "proxies-disagree": ("backends", "the database proxy {name} reports {seen}", "Run thems-jobs status"),
    "proxy-settings": ("settings", "the database proxy {name} is misconfigured ({seen})", "Run thems-jobs provision"),
    "galera-majority": ("quorum", "the database needs an odd number of nodes, at least 3", "Run thems-jobs provision"),
    "galera-placement": (
        "placement",
        "{name} and another database node fail together, on one Proxmox node",
        "Migrate one in Proxmox",
    ),
}
CAUSES = ("database-unreachable", "galera-not-primary", "galera-not-synced", "galera-not-ready", "galera-maintenance")
CONSEQUENCES = ("galera-views-differ", "galera-size", "proxies-disagree")  # of another member's fault


@dataclass(frozen=True)
class ExtraStatus:
    """Findings that are not part of `Facts`. None means that the shop could not be queried."""

    vulnerabilities: Warnings = field(default_factory=dict)
    backlog: Backlog | None = EMPTY_BACKLOG
    early_warnings: Warnings = field(default_factory=dict)
    logs: Warnings = field(default_factory=dict)
    orders: str | None = ""
    late_actions: tuple[int, float] | None = (0, 0.0)  # how many, and since when (Unix time)
    jobs: Mapping[str, str] = field(default_factory=dict)  # see `describe_missed_runs`
    rejected_commit: str | None = None  # why Jenkins' jobs use an older commit; None outside Jenkins
    maintenance_since: float | None = 0.0  # Unix time; 0: maintenance mode is off
    synced_at: float | Unknown | None = None  # Unix time up to which the offsite replica is complete; None: no replica


def list_findings(platform: Platform, facts: Facts, extra: ExtraStatus) -> list[Finding]:
    """Return one problem per subject, and the subjects that could not be checked.

    What planned work explains counts as not checked: it neither opens nor resolves a problem.
    """
    vms = [*_check_vips(platform, facts), *_check_machines(platform, facts)]
    logs: Warnings = {"": None} if platform.logs and is_tier_in_work(facts, platform.logs.tier) else extra.logs
    down = {one.subject for one in vms if isinstance(one, Problem)}
    commit = {} if extra.rejected_commit is None else {"commit": extra.rejected_commit}
    return [
        *vms, *_list_silent_vms(platform, facts), *_check_shop(extra, platform.time_zone),
        *_check_maintenance(extra.maintenance_since, facts.at, platform.time_zone),
        *_check_database(platform, facts, down), *_check_store(facts, down), *_check_certificate(platform, facts),
        *_check_backup(platform, facts), *_check_binlog(platform, facts, down),
        *_check_replica(extra.synced_at, facts.at, platform.time_zone),
        *_check_early_warnings(platform, facts, extra.early_warnings), *_check_drift(platform, facts),
        *_convert("holes", extra.vulnerabilities, "Update it: thems-jobs wordpress-update", "The shop can be attacked"),
        *_convert("logs", logs, "Check the log server: thems-jobs status"),
        *_convert("jobs", extra.jobs, "Read the job's last build in Jenkins"),
        *_convert("jobs", commit, "Push a corrected commit"),
        Unchecked("jobs", besides=(*extra.jobs, *commit)),  # only a later run shows that a job works again
        *(
            Problem("nodes", node.name, f"Proxmox node {node.name} {node.problem}", "Check its console and network")
            for node in list_unhealthy_nodes(platform, facts)
        ),
    ]  # fmt: skip


def _convert(kind: str, warnings: Warnings, action: str, effect: str = UNNOTICED) -> Iterator[Finding]:
    for subject, text in warnings.items():
        if text is None:
            yield Unchecked(kind, subject)
        elif text:
            yield Problem(kind, subject, text, action, effect)


def _list_silent_vms(platform: Platform, facts: Facts) -> Iterator[Unchecked]:
    """Yield the VMs that should serve but could not be queried. On an offline node, even their names are unknown."""
    for kind in ("database", "store", "logs", "soon"):
        for name, machine in facts.machines.items():
            if machine.phase is Phase.SERVING and not machine.reachable:
                yield Unchecked(kind, name)
    for kind in ("machines", "database", "store", "logs", "soon"):
        for name in {vm.name or platform.name for vm in facts.unreachable_vms}:
            yield Unchecked(kind, name, tuple(facts.machines))


def _check_shop(extra: ExtraStatus, zone: str) -> Iterator[Finding]:
    """Check the orders, queued emails, stuck payments and overdue scheduled actions."""
    if extra.orders is None:
        yield Unchecked("orders")
    elif extra.orders:
        yield Problem("orders", "orders", extra.orders, "Place a test order", "Customers may be unable to buy")
    if extra.backlog is None:
        yield from (Unchecked("mails"), Unchecked("payments"))
    if extra.backlog and (mails := extra.backlog.mails):
        count, since = humanize.format_count(mails.waiting, "email waits", "emails wait"), mails.since
        fact = f"{count} since {format_time(since, zone)} ({mails.why})"
        yield Problem("mails", "emails", fact, "Check the SMTP relay in shop.smtp_relay", "Customers get no emails")
    if extra.backlog and (payments := extra.backlog.payments):
        count, since = humanize.format_count(payments.hanging, "payment hangs", "payments hang"), payments.since
        fact, effect = f"{count} at PayU since {format_time(since, zone)}", "Customers wait for their orders"
        yield Problem("payments", "PayU", fact, "Follow the notice in wp-admin", effect)
    if extra.late_actions is None:
        yield Unchecked("actions")
    elif extra.late_actions[0]:
        count = humanize.format_count(extra.late_actions[0], "scheduled action is", "scheduled actions are")
        fact = f"{count} overdue, the oldest since {format_time(extra.late_actions[1], zone)}"
        action = "In wp-admin, open WooCommerce, Status, Scheduled Actions"
        yield Problem("actions", "WooCommerce", fact, action, "Customers may get emails late")


def _check_maintenance(since: float | None, now: float, zone: str) -> Iterator[Finding]:
    """Check that maintenance mode has not been left on."""
    if since is None:
        yield Unchecked("maintenance")
    elif since and now - since > MAX_MAINTENANCE_S:
        fact, action = f"maintenance mode is on since {format_time(since, zone)}", "Run thems-jobs maintenance off"
        yield Problem("maintenance", "shop", fact, action, "Customers cannot browse or buy")


def _check_vips(platform: Platform, facts: Facts) -> Iterator[Finding]:
    """Check that exactly one VM of each tier with a VIP holds it."""
    for name, usage in registry.compute_tier_usages(platform, facts).items():
        role = platform.tiers[name].role
        if role not in VIP_ROLES:
            continue
        holders = sorted(machine for machine, own in usage.machines.items() if own.holds_vip)
        has_keepalived_failed = bool(usage.machines.keys() & facts.get(FailoverFacts).problems.keys())
        if not (count_serving(platform, facts, name) or has_keepalived_failed):  # `_check_machines` reports that
            yield Unchecked("addresses", name)
        elif not holders:
            fact, action = f"no VM of the tier {name} holds the VIP", "On its VMs, read journalctl -u keepalived"
            yield Problem("addresses", f"{name} missing", fact, action, OUTAGES[role])
        elif len(holders) > 1:
            fact, action = f"{' and '.join(holders)} hold the same VIP", "Check the network between them"
            yield Problem("addresses", f"{name} twice", fact, action, "Customers may lose connections")
        elif any(machine.running and not machine.reachable for machine in facts.list_machines(name)):
            yield Unchecked("addresses", f"{name} twice")


def _check_machines(platform: Platform, facts: Facts) -> Iterator[Finding]:
    """Check each serving VM and edge, and that no tier lacks a VM."""
    usages = registry.compute_tier_usages(platform, facts)
    for name, target in compute_targets(platform, facts).items():
        role, there, unhealthy = platform.tiers[name].role, count_serving(platform, facts, name), 0
        works = there > target // 2 if role == "database" else there > 0
        effect, action = UNNOTICED if works else OUTAGES.get(role, UNNOTICED), f"Run thems-jobs provision {name}"
        action = "Run thems-jobs galera-recover" if role == "database" and not there else action
        is_restored = role == "database" and is_restore_running(facts)
        for machine in (machine for machine in facts.list_machines(name) if machine.phase is Phase.SERVING):
            if machine.reachable and (is_restored or not machine.health):
                yield Unchecked("machines", machine.name)
            elif reason := describe_problem(machine):
                state = f"fails its health check ({reason})" if machine.reachable else f"is {reason}"
                yield Problem("machines", machine.name, f"{machine.name} {state}", action, effect)
                unhealthy += 1
            elif is_quarantined(facts, usages[name], machine):
                problem = Problem("machines", machine.name, f"{machine.name} {QUARANTINED}", action)
                yield Unchecked("machines", machine.name) if facts.active_lease else problem
        if there + unhealthy < target:
            fact = f"the tier {name} has only {there} of its {target} VMs in service"
            if left := ", ".join(machine.name for machine in list_unfinished(facts) if machine.tier == name):
                fact += f": a run left {left} unfinished"
                action = f"Repeat that run, or run thems-jobs provision {name}"
            problem = Problem("machines", f"tier {name}", fact, action, effect)
            yield Unchecked("machines", problem.subject) if is_restored or is_tier_in_work(facts, name) else problem
    for name, edge in facts.get(EdgeFacts).machines.items():
        state, is_healthy = describe_edge_state(edge)
        if not is_healthy:
            fact = f"the edge {name} {state.removesuffix(': thems-jobs provision edge')}"
            yield Problem("machines", name, fact, "Run thems-jobs provision edge", "Customers abroad may see errors")


def _check_database(platform: Platform, facts: Facts, down: set[str]) -> Iterator[Finding]:
    """Report the first failed gate of each member and proxy, except for the VMs that are reported as `down`."""
    settings, cluster = get_cluster_config(platform), facts.get(DatabaseFacts).cluster
    if settings is None:
        return
    if cluster is None or not cluster.members or is_restore_running(facts):  # `_check_machines` reports lost VMs
        yield Unchecked("database")
        return
    effect, told = UNNOTICED if _has_writer(cluster) else CANNOT_BUY, {*down}
    if effect == CANNOT_BUY:
        yield Problem("database", "writer", "no database node takes writes", "Run thems-jobs status", effect)
    checks = evaluate_galera_health(settings, cluster, facts)
    has_cause = any(check.ok is False and check.reference in CAUSES for check in checks)
    for reference, (part, *texts) in GALERA.items():
        for check in (check for check in checks if check.reference == reference and not check.ok):
            subject = f"{check.subject} {part}"
            if check.ok is None or check.subject in told or (has_cause and reference in CONSEQUENCES):
                yield Unchecked("database", subject)
                continue
            seen = check.measured.rstrip(".")
            fact, action = (text.format(name=check.subject, seen=seen, wanted=check.required) for text in texts)
            yield Problem("database", subject, fact, action, effect)
            told.add(check.subject)


def _has_writer(cluster: Cluster) -> bool:
    return any(isinstance(proxy, Proxy) and proxy.writer for proxy in cluster.proxies.values())


def _check_store(facts: Facts, down: set[str]) -> Iterator[Finding]:
    nodes, in_work = store.get_store_nodes(facts), {machine.name for machine in list_in_work(facts)}
    is_in_work = any(is_tier_in_work(facts, facts.machines[name].tier) for name in nodes.keys() & facts.machines.keys())
    silent = {name: seen.reason for name, seen in nodes.items() if isinstance(seen, Unknown)}
    effect = UNNOTICED if len(silent) < 2 else OUTAGES["store"]
    for name, reason in silent.items():
        fact = f"the object storage on {name} does not respond ({reason.rstrip('.')})"
        problem = Problem("store", name, fact, READ_LOG.format(name=name), effect)
        yield Unchecked("store", name) if name in down | in_work else problem
    if silent or is_in_work or not nodes:
        yield Unchecked("store", "replicas")
    elif unhealed := minio.describe_unhealed(facts):
        yield Problem("store", "replicas", f"MinIO is not healed: {unhealed}", "Run thems-jobs provision")
    elif short := len(seaweedfs.list_under_replicated(facts)):
        fact = f"{humanize.format_count(short, 'volume has', 'volumes have')} too few replicas"
        yield Problem("store", "replicas", fact, "Run thems-jobs provision")


def _check_certificate(platform: Platform, facts: Facts) -> Iterator[Finding]:
    """Check the public certificate. Once it has expired, that is a second problem, so that it rings again."""
    https, balancers = platform.balancing.https, facts.get(BalancerFacts)
    if https is None:
        return
    action = "Put a new certificate into balancing.https.certificate_file and run thems-jobs provision"
    if https.acme:
        action = "Run thems-jobs certificate: it renews the certificate, or says why it cannot"
    if not balancers.certificates or (https.acme and balancers.serving.keys() - balancers.certificates.keys()):
        yield Unchecked("certificate")
    first = find_first_expiring(balancers.certificates)
    if first is None:
        if balancers.certificates:
            yield Problem("certificate", "missing", "no load balancer has a TLS certificate", action, CANNOT_BROWSE)
    elif text := format_expiry_warning(first, facts.at, platform.time_zone, ""):
        fact, name = text.replace("The ", "the ", 1), first.names[0]
        if first.ends_at > facts.at:
            yield Problem("certificate", name, fact, action)
        else:
            yield Unchecked("certificate", name)
            yield Problem("certificate", f"{name} expired", fact, action, "Customers see a security warning")


def _check_backup(platform: Platform, facts: Facts) -> Iterator[Finding]:
    settings, newest = get_cluster_config(platform), facts.get(DatabaseFacts).backup
    if settings is None or settings.backup is None:
        return
    if isinstance(newest, Unknown) and is_store_key_in_work(platform, facts):
        yield Unchecked("backup")
    elif isinstance(newest, Unknown):
        yield Unchecked("backup", "age")
        fact = f"the backups in {settings.backup} cannot be read ({newest.reason})"
        yield Problem("backup", "storage", fact, "Check that storage from the control node")
    elif newest is None:
        yield Problem("backup", "age", f"there is no database backup in {settings.backup}", "Run thems-jobs backup")
    elif (age_s := facts.at - newest.at) > MAX_BACKUP_AGE_S:
        fact = f"the latest database backup is {format_duration(age_s)} old"
        yield Problem("backup", "age", fact, "Run thems-jobs backup")


def _check_binlog(platform: Platform, facts: Facts, down: set[str]) -> Iterator[Finding]:
    """Check the binlog archive. `_check_backup` reports a storage that cannot be read, and a missing first backup."""
    status, has_backup = facts.get(archive.ArchiveFacts).status, facts.get(DatabaseFacts).backup is not None
    if isinstance(status, Unknown):
        yield Unchecked("binlog")
    elif status and has_backup:
        for subject, (fact, action) in archive.find_problems(platform, status, facts.at).items():
            yield Unchecked("binlog", subject) if subject in down else Problem("binlog", subject, fact, action)


def _check_replica(synced_at: float | Unknown | None, now: float, zone: str) -> Iterator[Finding]:
    """Check the offsite replica's lag. If it has never been complete, the job that replicates is reported."""
    if isinstance(synced_at, Unknown):
        yield Unchecked("replica")
    elif synced_at is not None and now - synced_at > MAX_LAG_S:
        fact = f"orders and uploads since {format_time(synced_at, zone)} may be missing from the offsite replica"
        yield Problem("replica", "lag", fact, "Run thems-jobs store-replicate: it says what is wrong")


def _check_drift(platform: Platform, facts: Facts) -> Iterator[Finding]:
    """Report drift, unless a run is changing VMs. `_check_database` reports the database's placement."""
    settings = get_cluster_config(platform)
    if list_in_work(facts) or facts.unreachable_vms:
        yield Unchecked("drift")
        return
    for subject, text in find_drift(platform, facts, registry.compute_tier_usages(platform, facts)).items():
        fact, _, action = text.rpartition(". ")
        if not settings or subject != f"tier {settings.tier} placement":
            yield Problem("drift", subject, fact, action)


def _check_early_warnings(platform: Platform, facts: Facts, warnings: Warnings) -> Iterator[Finding]:
    """Report what expires or fills up. The last of several sentences is the action."""
    mtls = {
        f"{name} mTLS": describe_mtls_expiry({name: machine.certified_until}, facts.at, platform.time_zone)
        for name, machine in facts.machines.items()
        if machine.certified_until
    }
    token = {TOKEN: None} if facts.token_expires_at == EXPIRY_UNKNOWN else {}
    for subject, text in {**find_expiries(platform, facts, overdue=True), **mtls, **token, **warnings}.items():
        is_vm = subject.partition(" ")[0] in facts.machines
        if text is None:
            yield from (Unchecked(kind, subject) for kind in (["soon"] if is_vm else ["soon", "disks"]))
        elif text.endswith(NEARLY_FULL):
            yield Unchecked("soon", subject)  # the earlier forecast is not over
            if not is_vm:  # a VM's agent has reported it
                yield Problem("disks", subject, text, "Free space there, or enlarge it")
        elif text:
            fact, _, action = text.rpartition(". ") if ". " in text else (text, "", "Free space there, or enlarge it")
            yield Problem("soon", subject, f"the {fact[4:]}" if fact.startswith("The ") else fact, action)
