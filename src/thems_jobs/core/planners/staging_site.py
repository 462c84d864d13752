"""The plans of `staging up` and `staging down`."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial

from thems_jobs.core.config_digest import is_current
from thems_jobs.core.facts import Facts, Machine, Phase
from thems_jobs.core.machines import idle
from thems_jobs.core.machines.identity import format_machine_name
from thems_jobs.core.machines.lifecycle import plan_removal
from thems_jobs.core.machines.staging_sites import list_open_vms, list_sites
from thems_jobs.core.plan import Action, Change, Plan, PlanFragment, Refusal, Step, merge_fragments
from thems_jobs.core.planners.temporary_vms import build_gated_plan, plan_temporary_vm, plan_without_leftovers
from thems_jobs.core.record import describe_current_event
from thems_jobs.core.roles import registry
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.web import assign_web_servers
from thems_jobs.core.schema.platform import Platform, Tier, list_addresses
from thems_jobs.core.times import format_time

REFERENCE = "staging-unavailable"


@dataclass(frozen=True)
class Request:
    """A branch for a staging site, until `until` (Unix time). `commit` is "" if the manifest is not in git."""

    branch: str
    commit: str
    until: float


def choose_url(platform: Platform, facts: Facts, branch: str) -> str:
    """Return the URL of the branch's site, or else the first one without an open site; "" if there is none."""
    sites, urls = {site.url: site for site in list_sites(facts)}, [*assign_web_servers(platform)]
    own = [url for url in urls if url in sites and sites[url].stamp.branch == branch]
    free = [url for url in urls if url not in sites or not sites[url].is_open(facts.at)]
    return next(iter(own or free), "")


def plan_up(platform: Platform, request: Request, facts: Facts) -> Plan:
    """Return the remaining steps until a staging site has the branch. Raise ValueError without a database cluster."""
    if (cluster := get_cluster_config(platform)) is None:
        raise ValueError("a staging site needs database.cluster")
    if not (url := choose_url(platform, facts, request.branch)):
        found = "; ".join(site.describe(platform.time_zone) for site in list_sites(facts))
        remedy = "Remove a site with thems-jobs staging down BRANCH, or add a URL."
        return Plan(refusals=(Refusal(REFERENCE, "shop.staging_urls", found, "a free URL", remedy),))
    own = [
        machine for site in list_sites(facts) for machine in site.machines
        if site.url == url and _can_reuse(platform, machine, request.branch)
    ]  # fmt: skip
    if any(machine.run.smoke_tested for machine in own):
        return build_gated_plan(platform, facts, PlanFragment())
    plan = partial(_plan_site, platform, request, url, cluster.tier, own)
    return plan_without_leftovers(platform, facts, plan, list_open_vms(facts) | {machine.name for machine in own})


def _can_reuse(platform: Platform, machine: Machine, branch: str) -> bool:
    """Return whether a site's VM is unfinished, or still runs with this branch's data or code."""
    if machine.stamp is None or not machine.complete or machine.power in ("stopping", "destroying"):
        return machine.stamp is not None and machine.clone == "cloning"
    is_web = machine.tier == platform.balancing.web_tier
    if is_web and machine.name != assign_web_servers(platform)[machine.stamp.site]:
        return False
    return machine.phase is Phase.BUILDING or (machine.running and machine.stamp.branch == branch)


def _plan_site(platform: Platform, request: Request, url: str, tier: str, own: Sequence[Machine], facts: Facts) -> Plan:
    web_tier, web_name = platform.balancing.web_tier, assign_web_servers(platform)[url]
    numbers = range(1, len(list_addresses(platform.tiers[web_tier].network)) + 1)
    others = frozenset(format_machine_name(platform, web_tier, number) for number in numbers) - {web_name}
    usages, promised = registry.compute_tier_usages(platform, facts), dict[str, list[Tier]]()
    parts, names = list[PlanFragment](), list[str]()
    for name in (tier, web_tier):
        unstamped = (m for m in facts.list_machines(name) if m.stamp is None and m.name not in others)
        machine = next((machine for machine in own if machine.tier == name), None) or next(unstamped, None)
        if machine and machine.phase is Phase.STAGING:
            parts.append(PlanFragment(changes=(Change("finish", machine.name, machine.node, f"it has {url}"),)))
            names.append(machine.name)
        else:
            made, part = plan_temporary_vm(platform, facts, usages, name, machine, f"for {url}", promised, url, others)
            parts.append(part)
            names.append(made)
    made_all = merge_fragments(parts)
    refusals = (*_check_request(platform, facts, made_all, web_name), *made_all.refusals)
    if not all(names):
        return Plan(refusals=refusals[:1] if refusals[0].reference == REFERENCE else refusals)
    expiry = f"when it expires, at {format_time(request.until, platform.time_zone)}"
    removals = [Change("remove", one.machine, one.node, expiry) for one in made_all.changes if one.kind != "discard"]
    steps = (*made_all.steps, *_plan_work(request, facts, names, parts))
    whole = replace(made_all, steps=steps, changes=(*made_all.changes, *removals), refusals=refusals)
    is_new = any(step.action is Action.CLONE and step.target == names[0] for step in steps)
    data = "an anonymized copy of the live database" if is_new else "the data that it has"
    note = f"{url} gets {' at '.join(filter(None, (request.branch, request.commit)))}, with {data}"
    return replace(build_gated_plan(platform, facts, whole), notes=(note,))


def _plan_work(request: Request, facts: Facts, names: Sequence[str], parts: Sequence[PlanFragment]) -> Iterator[Step]:
    """Yield the steps on the database node and the web server, whose names and creation are in that order."""
    first, second = (frozenset(step.key for step in part.steps) for part in parts)
    if not (names[0] in facts.machines and facts.machines[names[0]].run.prepared):
        yield (load := Step(Action.LOAD_STAGING, names[0], first))
        second |= {load.key}
    yield Step(Action.DEPLOY_STAGING, names[1], second, note=f"{request.branch} {request.commit}".strip())


def _check_request(platform: Platform, facts: Facts, made: PlanFragment, web_name: str) -> Iterator[Refusal]:
    """Yield the reasons why there can be no new site, or no route to it."""
    if (holder := facts.machines.get(web_name)) and holder.stamp and not (holder.idle or holder.temporary):
        remedy = f"Wait until the event is over, or run thems-jobs provision --replace {web_name}."
        yield Refusal(REFERENCE, web_name, "it serves the shop", "its IP address for the staging site", remedy)
    serving = [m for m in facts.list_machines(platform.balancing.balancer_tier) if m.phase is Phase.SERVING]
    if outdated := ", ".join(machine.name for machine in serving if not is_current(facts, machine)):
        found = "the configuration is out of date"
        yield Refusal(REFERENCE, outdated, found, "the route to the staging site", "Run thems-jobs provision.")
    event = describe_current_event(facts.known_record, facts.at, platform.time_zone)
    if event and any(step.action is Action.CLONE for step in made.steps):
        yield Refusal(REFERENCE, "the shop", f"it is scaled for {event}", "no event", "Try again afterwards.")
    for name in sorted(idle.idle_vms_removed_by(facts, made.steps)):
        if facts.machines[name].phase in (Phase.READY, Phase.STAGING):
            found, remedy = "its name, VMID or capacity would be needed", "Widen the tier's ranges, or add capacity."
            yield Refusal(REFERENCE, name, found, "room beside the warm pool and the other staging sites", remedy)


def plan_down(platform: Platform, branch: str, facts: Facts) -> Plan:
    """Return the remaining steps to remove a branch's staging site; with "", the only one."""
    sites = [site for site in list_sites(facts) if site.stamp.branch and branch in ("", site.stamp.branch)]
    if sites[1:]:
        found = "; ".join(site.describe(platform.time_zone) for site in sites)
        return Plan(refusals=(Refusal(REFERENCE, "staging down", found, "one site", "Name its branch."),))
    machines = [machine for site in sites for machine in site.machines]
    usages = registry.compute_tier_usages(platform, facts)
    steps = tuple(step for machine in machines for step in plan_removal(platform, facts, usages, machine))
    changes = tuple(Change("remove", m.name, m.node, "with the staging site's data") for m in machines)
    found_none = f"Nothing to do: there is no staging site{branch and f' for {branch}'}."
    plan = build_gated_plan(platform, facts, PlanFragment(steps, changes=changes))
    return replace(plan, finding=found_none, done="the staging site is removed")
