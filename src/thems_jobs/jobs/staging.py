"""The `staging` commands: a copy of the shop with a git branch and anonymized data, at a URL of its own."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from functools import partial

from thems_jobs.clients.mysql.shell import STAGING, SqlShell
from thems_jobs.core.anonymize.queries import DOMAIN
from thems_jobs.core.facts import Facts, Machine, Phase
from thems_jobs.core.importing.urls import UrlRewriter
from thems_jobs.core.job import Job, StepResult
from thems_jobs.core.machines.staging_sites import StagingSite, describe_site, list_sites
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.plan import Action, Plan, Refusal, Step
from thems_jobs.core.planners import staging_site as planner
from thems_jobs.core.planners.staging_site import REFERENCE, Request
from thems_jobs.core.record import Record
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.database import DatabaseCluster
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.shop import ShopConfig
from thems_jobs.errors import StepFailed, ThemsError, Transient
from thems_jobs.ops.chores.sessions import observe_machines, select_member
from thems_jobs.ops.clients import Clients, build_job, require_database_clients
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import enter_phase, perform
from thems_jobs.ops.shop import staging_site
from thems_jobs.ops.shop.anonymize import ADD_RULES, Anonymizer
from thems_jobs.ops.shop.staging import ADMINISTRATOR, StagingCopy
from thems_jobs.ops.shop.staging_site import Branch

BRANCH = re.compile(r"\w[\w./+-]{0,99}", re.ASCII)
DEFAULT_S, MAX_S = 3 * 86400.0, 30 * 86400.0  # until a site expires
PROBE, PROBE_STATUS = "/wp-admin/admin-ajax.php", 400  # WordPress sends that after it has loaded the plugins
NO_URL = (
    "shop.staging_urls: found nothing, expected a URL such as https://staging.example.com. "
    "See docs/how-to/staging-site.md."
)
LOG_IN = f"Log in as {ADMINISTRATOR}, in the browser's prompt and in WordPress. Password: thems-jobs staging password"


@dataclass(frozen=True)
class Parameters:
    """What `staging up` deploys."""

    request: Request
    branch: Branch


def validate(platform: Platform, branch: str = "", lasts_s: float = DEFAULT_S) -> list[str]:
    """Return a sentence for each thing that the platform lacks, or that is wrong with the request."""
    errors = list[str]()
    if platform.shop is None or platform.reach.simulated:
        errors.append("A staging site needs the section `shop`, and VMs that are not simulated.")
    if branch and not BRANCH.fullmatch(branch):
        errors.append(f"BRANCH: found {branch!r}, expected a git branch named in ASCII, such as new-theme.")
    if not 0 < lasts_s <= MAX_S:
        found = "too late" if lasts_s > 0 else "in the past"
        errors.append(f"--until: found a time {found}, expected one within the next 30 days.")
    return errors


def _get_settings(platform: Platform) -> tuple[ShopConfig, DatabaseCluster]:
    shop, cluster = platform.shop, get_cluster_config(platform)
    if shop is None or cluster is None:
        raise ValueError("a staging site on a platform without a shop")
    return shop, cluster


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Plan the remaining steps. The approver is told how the branch differs from the live release."""
    if isinstance(facts.record, Record) and not facts.record.delivered.release:
        remedy = "Run thems-jobs wordpress-update."
        return Plan(refusals=(Refusal(REFERENCE, "the shop", "it is not installed", "a shop to copy", remedy),))
    found, branch = planner.plan_up(platform, parameters.request, facts), parameters.branch
    changes = [f"Changes from the live release: {', '.join(branch.changes)}"] if found.notes and branch.changes else []
    return replace(found, notes=(*found.notes, *changes), warnings=(*found.warnings, *branch.warnings))


def perform_steps(
    parameters: Parameters, platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts
) -> Mapping[str, StepResult]:
    """Perform a batch of steps, including this job's own two."""
    if (own := {Action.LOAD_STAGING: _load, Action.DEPLOY_STAGING: _deploy}.get(steps[0].action)) is None:
        return perform(platform, clients, steps, facts)
    machine = facts.machines[steps[0].target]
    site = next(site for site in list_sites(facts) if machine in site.machines)
    fields = asdict(parameters.request) | ({"commit": ""} if own is _load else {})  # the deployment may still fail
    try:
        done = own(platform, clients, facts, parameters, site)
        stamped = enter_phase(platform, clients, facts, machine, Phase.STAGING, **fields)
    except ThemsError as error:
        return {steps[0].key: StepResult(error)}
    return {steps[0].key: replace(done, learned={**done.learned, **stamped})}


def _get_machine(site: StagingSite, tier: str) -> Machine:
    if (machine := site.get_machine(tier)) is None:
        raise Transient(site.url, f"its VM in the tier {tier} no longer exists.")
    return machine


def _open_database(clients: Clients, cluster: DatabaseCluster, site: StagingSite) -> SqlShell:
    machine = _get_machine(site, cluster.tier)
    return SqlShell(clients.ssh, machine.name, machine.address, cluster.application.database, STAGING)


def _load(platform: Platform, clients: Clients, facts: Facts, parameters: Parameters, site: StagingSite) -> StepResult:
    """Stream masked rows from a member into a new server, unless the site has its data. Files remember deleted rows."""
    shop, cluster = _get_settings(platform)
    target, user, gaps = _open_database(clients, cluster, site), cluster.application.user, list[str]()
    if not staging_site.has_account(target, user):
        member = select_member(platform, facts, writes=False)
        source = Anonymizer(SqlShell(clients.ssh, member.name, member.address, target.database), parameters.branch.live)
        require_database_clients(clients).machines.start_empty_database(
            target.name, target.address, user, target.database
        )
        list(target.stream(source.stream_dump(UrlRewriter([shop.url], site.url))))
        staging_site.create_account(target, user)
        gaps = source.report.describe()
    return StepResult(learned={"prepared": True}, message=" ".join([*gaps, ADD_RULES]) if gaps else "")


def _deploy(
    platform: Platform, clients: Clients, facts: Facts, parameters: Parameters, site: StagingSite
) -> StepResult:
    """Migrate the site's database, serve the branch's release, and request it through the load balancers."""
    shop, cluster = _get_settings(platform)
    shell, user = _open_database(clients, cluster, site), cluster.application.user
    database = {"address": f"{shell.address}:{cluster.port}", "name": shell.database, "user": user}
    database["password"] = staging_site.reset_password(shell, user)
    web = _get_machine(site, platform.balancing.web_tier)
    person = {"name": ADMINISTRATOR, "email": f"{ADMINISTRATOR}@{DOMAIN}", "is_required": True}
    try:
        StagingCopy(platform, clients, facts, web, parameters.branch.site, database).serve(
            parameters.branch.release,
            administrator=person | {"password": staging_site.derive_password(shop)},
            site={"url": site.url, **asdict(parameters.request)},
        )
    except StepFailed as error:
        remedy = "The live shop is unchanged. Correct the branch, and run the same command again."
        raise StepFailed(site.url, error.detail, remedy, "staging-unavailable") from error
    if problem := probe_site(platform, clients, site.url):
        commands = "thems-jobs provision" + (" and thems-jobs certificate" if platform.balancing.https else "")
        raise StepFailed(site.url, f"{problem}.", f"Run {commands}, then this command again.", REFERENCE)
    return StepResult(learned={"smoke_tested": True})


def probe_site(platform: Platform, clients: Clients, url: str) -> str:
    """Return what is wrong with a staging site as seen through the VIP; "" if its WordPress responds."""
    balancing, login = platform.balancing, f"{ADMINISTRATOR}:{staging_site.derive_password(_get_settings(platform)[0])}"
    port = (balancing.https or balancing).port
    try:
        status = clients.pages.fetch_status(balancing.vip, port, url + PROBE, bool(balancing.https), login)
    except Transient:
        return "it does not respond" + (", or the certificate lacks its name" if balancing.https else "")
    return "" if status == PROBE_STATUS else f"it returns {status}"


def describe_sites(platform: Platform, clients: Clients) -> tuple[list[str], bool]:
    """Return a sentence for each staging site, and whether all the open ones respond."""
    facts, lines, are_up = observe_machines(platform, clients, "balancer"), list[str](), True
    for site in list_sites(facts):
        problem = probe_site(platform, clients, site.url) if site.is_open(facts.at) else ""
        repair = problem and f", but {problem}. To repair it: thems-jobs staging up {site.stamp.branch}"
        lines.append(describe_site(site, facts, platform.time_zone) + (repair or "."))
        are_up = are_up and not problem
    return lines, are_up


def add_result(platform: Platform, clients: Clients, outcome: Outcome) -> Outcome:
    """Name the site in the outcome. A run that has yielded before its deployment is degraded."""
    deployed = [one.target for one in outcome.steps if one.action is Action.DEPLOY_STAGING and one.outcome == "ok"]
    if outcome.exit not in (ExitCode.OK, ExitCode.DEGRADED):
        return outcome
    if not deployed:
        reason = f"Yielded to {outcome.yielded_to}." if outcome.yielded_to else outcome.message
        message = f"The staging site was not deployed. {reason}"
        return replace(outcome, exit=ExitCode.DEGRADED, message=message, next=outcome.command)
    sites = list_sites(observe_machines(platform, clients, "balancer"))
    own = [site.describe(platform.time_zone) for site in sites if {m.name for m in site.machines} & {*deployed}]
    gaps = (one.message for one in outcome.steps if one.action is Action.LOAD_STAGING and one.message)
    advice = (*outcome.advice, *gaps, LOG_IN)
    return replace(outcome, message=f"Done: {own[0]}." if own else outcome.message, advice=advice)


def job(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Build the job of `staging up` for the runner."""
    planned = partial(plan, platform, parameters)
    return build_job("staging", platform, clients, observe, planned, partial(perform_steps, parameters))


def build_removal(platform: Platform, branch: str, clients: Clients) -> Job:
    """Build the job of `staging down` for the runner."""
    return build_job("staging", platform, clients, observe, partial(planner.plan_down, platform, branch), perform)
