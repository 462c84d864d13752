"""galera-health: is the database cluster healthy, and could it take a planned action? It changes nothing."""

from dataclasses import dataclass
from functools import partial

from thems_jobs.core import humanize
from thems_jobs.core.facts import Facts
from thems_jobs.core.job import Job
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.plan import Plan, Rejoin
from thems_jobs.core.roles.database import galera
from thems_jobs.core.roles.database.facts import Cluster, DatabaseFacts
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.database.rejoin import compute_gcache_window, predict_rejoin
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.inventory.observe import observe

ACTIONS = ("remove", "restart", "add", "upgrade")
# How long a member is away by default: for a clean restart, and for one with a package upgrade and a reboot.
OUTAGE_S = {"restart": 60.0, "upgrade": galera.UPGRADE_S}


@dataclass(frozen=True)
class Parameters:
    """The planned action and its member; "" only checks the cluster's health. None means the action's default."""

    action: str = ""
    name: str = ""
    outage_s: float | None = None
    target: int | None = None
    accept_sst: bool = False
    donors: tuple[str, ...] = ()  # members whose state 2 (Donor/Desynced) is known and accepted


def validate(platform: Platform, parameters: Parameters) -> list[str]:
    """Given parameters, return a sentence for each mistake in them."""
    cluster = get_cluster_config(platform)
    if cluster is None:
        return ["The platform file names no database.cluster: there is nothing to check."]
    wrong = []
    if parameters.action and parameters.action not in ACTIONS:
        wrong.append(f"--for {parameters.action}: expected one of {', '.join(ACTIONS)}.")
    form = f"{platform.name}-{cluster.tier}-NUMBER"
    named = [("--for", parameters.name)] if parameters.action else []
    named += [("--accept-donor", name) for name in parameters.donors]
    wrong += [
        f"{option} {name}: a member's name is {form}."
        for option, name in named
        if find_tier(platform, name) != cluster.tier
    ]
    if parameters.outage_s is not None and not 0 <= parameters.outage_s <= 7 * 86400:
        wrong.append(f"--outage {parameters.outage_s:g}: expected a number of seconds, at most a week.")
    if parameters.outage_s is not None and parameters.action not in OUTAGE_S:
        wrong.append("--outage: only restarting or upgrading a member causes an outage.")
    if parameters.target is not None and parameters.action not in ("add", "remove"):
        wrong.append("--target: only with --for add or --for remove.")
    return wrong


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Given the facts, return a plan without steps: the checks, any refusals, and what would happen."""
    settings, cluster = get_cluster_config(platform), facts.get(DatabaseFacts).cluster
    if settings is None or cluster is None:
        raise ValueError("galera-health was run on a platform without a database cluster")
    asked = build_operation(parameters)
    if asked.action == "add":
        cluster = galera.place_member(cluster, asked.name)
    allow = {("galera-not-synced", name) for name in parameters.donors}
    if parameters.accept_sst:
        allow.add(("galera-outage-needs-sst", asked.name))
    checks = galera.evaluate_conditions(settings, cluster, asked, allow)
    rejoin = (
        predict_rejoin(cluster, asked.name, asked.outage_s) if asked.action in ("restart", "upgrade", "add") else None
    )
    refusals = galera.collect_refusals(checks)
    return Plan(refusals=refusals, checks=checks, rejoin=rejoin, finding=_finding(asked, cluster, rejoin))


def build_operation(parameters: Parameters) -> galera.PlannedOperation:
    """Given parameters, return the question for the cluster's conditions."""
    action: galera.Action = "none"
    for known in galera.ACTIONS:
        if known == parameters.action:
            action = known
    outage_s = OUTAGE_S.get(action, 0.0) if parameters.outage_s is None else parameters.outage_s
    return galera.PlannedOperation(action, parameters.name, outage_s, parameters.target)


def _finding(asked: galera.PlannedOperation, cluster: Cluster, rejoin: Rejoin | None) -> str:
    """Return the sentences for a healthy cluster."""
    if asked.action == "none":
        well = f"The database cluster is healthy: {cluster.expected} members, all conditions are met."
        return f"{well} {_gcache(cluster)}".rstrip()
    return f"Safe: {asked.action} {asked.name}. {describe_rejoin(rejoin)}".rstrip()


def _gcache(cluster: Cluster) -> str:
    """Return how large the gcache should be for an upgrade's outage, or "" if it is large enough or unknown."""
    outage_s = OUTAGE_S["upgrade"]
    cache = compute_gcache_window(cluster, outage_s)
    if cache is None or cache.seconds >= outage_s:
        return ""
    return (
        f"But its gcache keeps only {humanize.format_seconds(cache.seconds)} of writes at the current rate, and an upgrade "
        f"takes {humanize.format_seconds(outage_s)}: gcache_mib should be at least {cache.needed_mib}."
    )


def describe_rejoin(rejoin: Rejoin | None) -> str:
    """Given a forecast, return it as a sentence, or "" if there is none."""
    if rejoin is None:
        return ""
    seconds = (
        f"about {humanize.format_seconds(rejoin.seconds)}" if rejoin.seconds is not None else "for an unknown time"
    )
    return f"It comes back by {rejoin.by}, {seconds}: {rejoin.why}."


def job(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Given a platform and its clients, return the job for the runner."""
    return build_job("galera-health", platform, clients, observe, partial(plan, platform, parameters), lambda *_: {})
