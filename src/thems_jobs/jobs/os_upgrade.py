"""The `os-upgrade` command: a rolling upgrade of the VMs to the newest template, starting with a canary."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from thems_jobs.core.edges.edges import EdgeFacts, add_edge_steps, validate_tier_names
from thems_jobs.core.facts import Facts, Phase, Promotion, parse_build_time
from thems_jobs.core.job import Job, RefreshScope, StepResult
from thems_jobs.core.machines.capacity import compute_targets
from thems_jobs.core.machines.identity import find_tier, is_declared
from thems_jobs.core.machines.image import read_image_stamp, write_image_stamp
from thems_jobs.core.plan import Action, Condition, Plan, Step
from thems_jobs.core.planners.rolling_upgrade import is_stateful, list_outdated, plan_rolling_upgrade
from thems_jobs.core.planners.soak import Soak
from thems_jobs.core.record import describe_current_event
from thems_jobs.core.runs.events import Event
from thems_jobs.core.schema.edges import EDGE
from thems_jobs.core.schema.platform import ConfigError, Platform
from thems_jobs.core.times import format_time
from thems_jobs.errors import IdentityMismatch, ThemsError, VmNotFound
from thems_jobs.ops import canary, edges
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.packages import fetch_debian_releases, find_package_lists
from thems_jobs.ops.perform import perform

NO_IMAGE = (
    "Tier {tier} gets no updates: the platform file names no image for its template (tiers.{tier}.template.image)."
)
REJECTED = "The newest packages of tier {tier} were rejected or rolled back; it waits for the next update."
CLONED = (Promotion.DONE, Promotion.PENDING)  # only this job clones templates that are not promoted yet


@dataclass(frozen=True)
class DebianReleases:
    """The Debian release of templates and VMs. Templates without an available package list are omitted."""

    templates: Mapping[str, str] = field(default_factory=dict)  # by build
    machines: Mapping[str, str] = field(default_factory=dict)  # by name


@dataclass(frozen=True)
class Parameters:
    """Options of `os-upgrade`. Empty `tiers` or `only` select all. A scheduled run starts nothing during an event.

    After `until` (Unix time), or near a calendar event, the current VM is finished but no other is started.
    """

    tiers: tuple[str, ...] = ()
    only: tuple[str, ...] = ()
    scheduled: bool = False
    until: float | None = None
    calendar: tuple[Event, ...] = ()
    only_rejected: bool = False  # replace only the VMs from a rejected template


def validate(platform: Platform, parameters: Parameters) -> list[ConfigError]:
    """Return an error for each invalid tier or VM name. A VM need not exist: an earlier run may have replaced it."""
    return validate_tier_names(platform, parameters.tiers) + [
        ConfigError("--only", repr(name), f"a VM of {' or '.join(parameters.tiers or platform.tiers)}")
        for name in parameters.only
        if find_tier(platform, name) not in (parameters.tiers or platform.tiers) or not is_declared(platform, name)
    ]


def order_tiers(platform: Platform, parameters: Parameters) -> Sequence[str]:
    """Return the tiers to upgrade, in order."""
    able = [tier for tier in platform.tiers if tier not in _without_image(platform)]
    named = [tier for tier in parameters.tiers if tier != EDGE]
    if not parameters.tiers:
        named = sorted(able, key=lambda name: _rank(platform, name))
    return [tier for tier in named if not parameters.only or tier in {find_tier(platform, m) for m in parameters.only}]


def has_edges(parameters: Parameters) -> bool:
    """Return whether the edge caches are selected, if there are any."""
    return EDGE in (parameters.tiers or [EDGE]) and not parameters.only


def _without_image(platform: Platform) -> list[str]:
    """Return the stateful tiers that have no image to build a template from. They must not block the others."""
    return [name for name, tier in platform.tiers.items() if is_stateful(platform, name) and not tier.template.image]


def _rank(platform: Platform, tier: str) -> tuple[bool, bool]:
    """Return the sort key of a tier: frontend tiers first, stateful tiers last."""
    return is_stateful(platform, tier), tier == platform.balancing.web_tier


def plan(platform: Platform, parameters: Parameters, facts: Facts, besides: Collection[str] = ()) -> Plan:
    """Plan the remaining steps until all selected VMs match their newest template, except the tiers in `besides`."""
    tiers = [tier for tier in order_tiers(platform, parameters) if tier not in besides]
    begun = list_under_way(platform, facts, tiers)
    tiers.sort(key=lambda tier: tier not in begun)
    if postponed := describe_postponement(platform, parameters, facts):
        tiers = begun
        if not tiers:
            cleanup = (Step(Action.CLEAR_RESERVATIONS, "record"),) if facts.known_record.intents else ()
            finding, later = f"Skipped: {postponed}.", f"The next run continues: {postponed}."
            return Plan(cleanup, finding=finding, later=later, notes=(finding,) if cleanup else ())
    skipped = _find_unupgradable(platform, facts, tiers) | _find_irreplaceable(facts, tiers)
    if parameters.only:
        skipped |= {name: "" for name in facts.machines if name not in parameters.only}
    if parameters.only_rejected:
        skipped |= {name: "" for name, vm in facts.machines.items() if vm.build not in facts.unpromoted_builds}
    remaining = plan_rolling_upgrade(platform, facts, tiers, frozenset(skipped))
    left = [] if parameters.tiers else [NO_IMAGE.format(tier=tier) for tier in _without_image(platform)]
    warnings = (*remaining.warnings, *dict.fromkeys(filter(None, skipped.values())), *left)
    remaining = replace(remaining, warnings=warnings)
    if has_edges(parameters) and EDGE not in besides and not postponed:
        remaining = add_edge_steps(platform, facts, remaining, [Action.UPGRADE])
    held = [REJECTED.format(tier=tier) for tier in tiers if _has_rejected_build(facts, tier)]
    in_service = facts.find_active_names()
    held += [f"No VM named {name} is in service." for name in parameters.only if name not in in_service]
    if remaining.steps:
        return replace(remaining, finding="", notes=(*remaining.notes, *held), checks=_measured(facts))
    which = "the selected" if parameters.tiers or skipped or besides or postponed else "all"
    current = f"Nothing to do: {which} VMs are from the newest template."
    finding = " ".join(["Nothing to do.", *held]) if held or warnings or parameters.only_rejected else current
    return replace(remaining, finding=finding, checks=_measured(facts))


def _has_rejected_build(facts: Facts, tier: str) -> bool:
    """Return whether a newer build than the tier's template was rejected or rolled back."""
    template = facts.get_template(tier)
    return template is not None and any(
        build.startswith(f"{template.name}@") and parse_build_time(build) > parse_build_time(template.build)
        for build in facts.unpromoted_builds
    )


def _find_unupgradable(platform: Platform, facts: Facts, tiers: Sequence[str]) -> dict[str, str]:
    """Return the reason, by VM name, for each VM that cannot be upgraded in place.

    An in-place upgrade needs the template's package list and the same Debian release.
    """
    known, found = facts.get(DebianReleases), dict[str, str]()
    for tier in [tier for tier in tiers if is_stateful(platform, tier)]:
        template = facts.get_template(tier)
        if template is None or template.built_at >= facts.at:  # it is only planned
            continue
        for machine in list_outdated(facts, tier):
            own, newer = known.machines.get(machine.name), known.templates.get(template.build)
            if newer is None and machine.build in facts.unpromoted_builds:
                found[machine.name] = f"{machine.name} has rejected packages. See: thems-jobs explain failover-failed"
            elif newer is None:
                found[machine.name] = (
                    f"Tier {tier} is skipped: no VM has its template's package list. "
                    f"Build a new template: thems-jobs template build {tier} --force"
                )
            elif own and own != newer:
                found[machine.name] = (
                    f"{machine.name} is skipped: it runs Debian {own}, its template {newer}. "
                    f"Replace it: thems-jobs provision --replace {machine.name}"
                )
    return found


def _find_irreplaceable(facts: Facts, tiers: Sequence[str]) -> dict[str, str]:
    """Return the reason, by VM name, for each VM whose replacement would destroy an administrator's disk."""
    return {
        vm.name: f"{vm.name} is skipped: its replacement would destroy a further disk. See: thems-jobs explain vm-drift"
        for tier in tiers for vm in list_outdated(facts, tier)
        if "disks" in vm.hazards and vm.build not in facts.unpromoted_builds
    }  # fmt: skip


def describe_postponement(platform: Platform, parameters: Parameters, facts: Facts) -> str:
    """Return the reason why no further VM may be replaced now, or ""."""
    zone = platform.time_zone
    if parameters.scheduled and (present := describe_current_event(facts.known_record, facts.at, zone)):
        return f"nothing is replaced during {present}"
    for event in parameters.calendar:
        if event.is_near(facts.at):
            return f"nothing is replaced around {event.name}, which starts at {format_time(event.starts_at, zone)}"
    if parameters.until is not None and facts.at >= parameters.until:
        return f"nothing is replaced after {format_time(parameters.until, zone)}"
    return ""


def list_under_way(platform: Platform, facts: Facts, tiers: Sequence[str]) -> list[str]:
    """Return the tiers in which a replacement is in progress. It is finished first, even when postponed."""
    wanted = compute_targets(platform, facts)
    return [
        tier for tier in tiers
        if len(machines := facts.list_machines(tier)) > wanted[tier]
        or any(m.phase is not Phase.SERVING or m.is_failed_canary or m.run.outage for m in machines)
    ]  # fmt: skip


def observe_job(
    parameters: Parameters, platform: Platform, clients: Clients, previous: Facts | None, scope: RefreshScope
) -> Facts:
    """Return the current facts, including unpromoted templates and the state of the canary."""
    facts = observe(platform, clients, previous, scope, CLONED)
    if has_edges(parameters):
        known = EdgeFacts in facts.seen
        facts = edges.observe_edges(platform, clients, facts, scope)
        facts = facts if known else edges.observe_updates(platform, clients, facts)
    if DebianReleases not in facts.seen and any(is_stateful(platform, t) for t in order_tiers(platform, parameters)):
        lists, releases = find_package_lists(platform, clients, facts), fetch_debian_releases(platform, clients, facts)
        facts = facts.updated(DebianReleases(lists, releases))
    return canary.observe_canary(platform, clients, facts, scope)


def perform_steps(
    platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts
) -> Mapping[str, StepResult]:
    """Perform a batch of steps with the same action. Return the results by step key."""
    own = {
        Action.SMOKE_TEST: canary.run_smoke_test, Action.FAIL_BACK: canary.fail_back,
        Action.DOWNLOAD_PACKAGES: canary.download_packages,
        Action.PROMOTE: _write_promotion, Action.REJECT: _write_promotion,
    }  # fmt: skip
    if steps[0].action not in own:
        done = perform(platform, clients, steps, facts)
        return {step.key: canary.judge_step(platform, facts, step, done[step.key]) for step in steps}
    try:
        return {step.key: own[step.action](platform, clients, facts, step) for step in steps}
    except ThemsError as error:
        return {step.key: StepResult(error) for step in steps}


def _measured(facts: Facts) -> tuple[Condition, ...]:
    """Return the measurements of the latest canary comparison."""
    verdict = facts.get(Soak).verdict
    return verdict.conditions if verdict else ()


def _describe_canary(platform: Platform, facts: Facts, template: str) -> str:
    """Describe the measurements of this template's canary; "" if it had no numeric comparison."""
    verdict = facts.get(Soak).verdict
    tier = find_tier(platform, verdict.machine) if verdict else None
    its_own = tier is not None and platform.tiers[tier].template.name == template
    return "; ".join(check.measured for check in _measured(facts)) if its_own else ""


def _write_promotion(platform: Platform, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """Store the promotion state in the stamps of the template and its copies. A promoted one can be rejected."""
    name, promotion = step.target, Promotion.DONE if step.action is Action.PROMOTE else Promotion.REJECTED
    templates = {t.vmid: t for known in facts.templates.values() for t in known if t.name == name}
    for template in templates.values():
        config = clients.proxmox.fetch_config(template.node, template.vmid)
        if config is None:
            raise VmNotFound(name, f"VM {template.vmid} is not on {template.node}.")
        stamp = read_image_stamp(config.description)
        if stamp is None or (stamp.vmid, stamp.built_at) != (template.vmid, template.built_at):
            raise IdentityMismatch(name, f"VM {template.vmid} is not the expected template.", "It was not modified.")
        if stamp.promotion in CLONED and stamp.promotion is not promotion:
            text = write_image_stamp(replace(stamp, promotion=promotion), config.description)
            clients.proxmox.configure(template.node, template.vmid, config.digest, {"description": text})
    return StepResult(message=_describe_canary(platform, facts, name))


def job(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Build the job for the runner."""
    perform_all = edges.with_edge_steps(perform_steps)
    observing, planning = partial(observe_job, parameters), partial(plan, platform, parameters)
    return build_job("os-upgrade", platform, clients, observing, planning, perform_all)
