"""The `galera-health` command: check the Galera cluster, and whether a planned operation is safe. Read-only."""

from dataclasses import dataclass, replace
from functools import partial

from thems_jobs.core import humanize
from thems_jobs.core.facts import Facts
from thems_jobs.core.job import Job, RefreshScope
from thems_jobs.core.machines.gates import refuse_unreachable_vms
from thems_jobs.core.machines.identity import find_tier, list_unreachable_vms
from thems_jobs.core.monitoring.planned_work import evaluate_galera_health
from thems_jobs.core.plan import Plan, Rejoin
from thems_jobs.core.roles.database import galera, reads
from thems_jobs.core.roles.database.facts import Cluster, DatabaseFacts
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.database.rejoin import compute_gcache_window, predict_rejoin
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.monitoring.recheck import wait_before_recheck
from thems_jobs.ops.roles.database import observe_readers

ACTIONS = ("remove", "restart", "add", "upgrade")
# Default downtime of a member: for a clean restart, and for a package upgrade with a reboot.
OUTAGE_S = {"restart": 60.0, "upgrade": galera.UPGRADE_S}


@dataclass(frozen=True)
class Parameters:
    """The planned operation and its member. An empty `action` only checks health; None selects the default."""

    action: str = ""
    name: str = ""
    outage_s: float | None = None
    target: int | None = None
    accept_sst: bool = False
    donors: tuple[str, ...] = ()  # members whose state 2 (Donor/Desynced) is known and accepted
    watch: bool = False


def validate(platform: Platform, parameters: Parameters) -> list[str]:
    """Return a message for each invalid option."""
    cluster = get_cluster_config(platform)
    if cluster is None:
        return ["The platform file has no database.cluster: there is nothing to check."]
    errors = []
    if parameters.action and parameters.action not in ACTIONS:
        errors.append(f"--for {parameters.action}: expected one of {', '.join(ACTIONS)}.")
    form = f"{platform.name}-{cluster.tier}-NUMBER"
    named = [("--for", parameters.name)] if parameters.action else []
    named += [("--accept-donor", name) for name in parameters.donors]
    errors += [
        f"{option} {name}: a member's name is {form}."
        for option, name in named
        if find_tier(platform, name) != cluster.tier
    ]
    if parameters.outage_s is not None and not 0 <= parameters.outage_s <= 7 * 86400:
        errors.append(f"--outage {parameters.outage_s:g}: expected a number of seconds, at most a week.")
    if parameters.outage_s is not None and parameters.action not in OUTAGE_S:
        errors.append("--outage: only restarting or upgrading a member causes an outage.")
    if parameters.target is not None and parameters.action not in ("add", "remove"):
        errors.append("--target: only with --for add or --for remove.")
    return errors


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Return a plan without steps that holds the checks, any refusals, the rejoin forecast and the reads."""
    settings, cluster = get_cluster_config(platform), facts.get(DatabaseFacts).cluster
    if settings is None or cluster is None:
        raise ValueError("galera-health was run on a platform without a database cluster")
    operation = build_operation(parameters)
    if operation.action == "add":
        cluster = galera.place_member(cluster, operation.name)
    allow = {("galera-not-synced", name) for name in parameters.donors}
    if parameters.accept_sst:
        allow.add(("galera-outage-needs-sst", operation.name))
    strict = galera.evaluate_conditions(settings, cluster, operation, allow)
    checks = strict if parameters.action else evaluate_galera_health(settings, cluster, facts, allow)
    rejoin = (
        predict_rejoin(cluster, operation.name, operation.outage_s)
        if operation.action in ("restart", "upgrade", "add")
        else None
    )
    refusals = galera.collect_refusals(checks)
    lines = [reads.describe_reads(facts), *reads.describe_read_problems(facts)]
    finding = _finding(operation, cluster, rejoin)
    if checks != strict and (lease := facts.active_lease):
        finding = (
            f"Planned work is going on ({lease.work}): {cluster.expected} members serve, and nothing else is wrong."
        )
    hidden = [vm for tier in (settings.tier, settings.proxy_tier) for vm in list_unreachable_vms(platform, facts, tier)]
    refusals = (*refuse_unreachable_vms(hidden), *refusals) if refusals else ()  # the checks count them as missing
    return Plan(refusals=refusals, checks=checks, rejoin=rejoin, finding=finding, notes=tuple(filter(None, lines)))


def build_operation(parameters: Parameters) -> galera.PlannedOperation:
    """Convert the options to the operation that the health conditions are evaluated for."""
    action: galera.Action = "none"
    for known in galera.ACTIONS:
        if known == parameters.action:
            action = known
    outage_s = OUTAGE_S.get(action, 0.0) if parameters.outage_s is None else parameters.outage_s
    return galera.PlannedOperation(action, parameters.name, outage_s, parameters.target)


def _finding(operation: galera.PlannedOperation, cluster: Cluster, rejoin: Rejoin | None) -> str:
    """Return the summary that is shown if all checks pass."""
    if operation.action == "none":
        summary = f"The database cluster is healthy: {cluster.expected} members, all conditions are met."
        return f"{summary} {_gcache(cluster)}".rstrip()
    return f"Safe: {operation.action} {operation.name}. {describe_rejoin(rejoin)}".rstrip()


def _gcache(cluster: Cluster) -> str:
    """Return advice on the gcache size for an upgrade, or "" if the gcache is large enough or its use is unknown."""
    outage_s = OUTAGE_S["upgrade"]
    cache = compute_gcache_window(cluster, outage_s)
    if cache is None or cache.seconds >= outage_s:
        return ""
    return (
        f"However, its gcache holds only {humanize.format_seconds(cache.seconds)} of writes at the current rate, "
        f"and an upgrade takes {humanize.format_seconds(outage_s)}: gcache_mib should be at least {cache.needed_mib}."
    )


def describe_rejoin(rejoin: Rejoin | None) -> str:
    """Format a rejoin forecast as a sentence; "" for None."""
    if rejoin is None:
        return ""
    duration = "duration unknown" if rejoin.seconds is None else f"about {humanize.format_seconds(rejoin.seconds)}"
    return f"It will rejoin by {rejoin.by}, {duration}: {rejoin.why}."


def _observe(
    parameters: Parameters, platform: Platform, clients: Clients, previous: Facts | None, scope: RefreshScope
) -> Facts:
    """Return the facts. A plain check that fails is repeated once; `--watch` repeats it anyway."""
    if previous:  # a full refresh keeps the record, and so the lease
        previous = replace(previous, record=clients.read_record())
    facts = observe(platform, clients, previous, scope)
    is_plain = not (parameters.action or parameters.watch)
    if is_plain and plan(platform, parameters, facts).refusals:
        wait_before_recheck(clients, facts)
        facts = observe(platform, clients, None, scope)
    return observe_readers(platform, clients, facts)


def job(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Build the job for the runner."""
    observing, planning = partial(_observe, parameters), partial(plan, platform, parameters)
    return replace(build_job("galera-health", platform, clients, observing, planning, lambda *_: {}), is_read_only=True)
