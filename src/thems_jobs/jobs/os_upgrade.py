"""os-upgrade: replace machines with ones from the newest template, one at a time, starting with a canary."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from thems_jobs.core.edges.edges import EdgeFacts, add_edge_steps, validate_tier_names
from thems_jobs.core.facts import Facts, Machine, Phase, Promotion
from thems_jobs.core.job import Job, RefreshScope, StepResult
from thems_jobs.core.machines.capacity import compute_targets
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.machines.image import read_image_stamp, write_image_stamp
from thems_jobs.core.plan import Action, Condition, Plan, Step
from thems_jobs.core.planners.rolling_upgrade import is_stateful, list_outdated, plan_rolling_upgrade
from thems_jobs.core.planners.soak import Soak, update_stability
from thems_jobs.core.record import describe_current_event
from thems_jobs.core.roles import registry
from thems_jobs.core.runs.events import Event
from thems_jobs.core.schema.edges import EDGE
from thems_jobs.core.schema.platform import ConfigError, Platform
from thems_jobs.core.times import format_time
from thems_jobs.errors import IdentityMismatch, ThemsError
from thems_jobs.ops import edges
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.packages import fetch_debian_releases, find_package_lists
from thems_jobs.ops.perform import perform
from thems_jobs.ops.roles.registry import get_effects

NO_IMAGE = (
    "Tier {tier} gets no updates: the platform file names no image for its template (tiers.{tier}.template.image)."
)
RETURNS = 3  # tries to bring a machine back into its cluster before its new packages are to blame
CLONED = (Promotion.DONE, Promotion.PENDING)  # only this job also clones from templates that are not promoted yet


@dataclass(frozen=True)
class DebianReleases:
    """Which release of Debian templates and machines have. Only templates whose list of packages is there are named."""

    templates: Mapping[str, str] = field(default_factory=dict)  # by build
    machines: Mapping[str, str] = field(default_factory=dict)  # by name


@dataclass(frozen=True)
class Parameters:
    """An empty `tiers` means all, an empty `only` all machines. A `nightly` run starts nothing during an event.

    After `until` (unix seconds), or near an event of the calendar, a machine is finished but no other is begun.
    """

    tiers: tuple[str, ...] = ()
    only: tuple[str, ...] = ()
    nightly: bool = False
    until: float | None = None
    calendar: tuple[Event, ...] = ()


def validate(platform: Platform, parameters: Parameters) -> list[ConfigError]:
    """Given parameters, return the mistakes in them."""
    return validate_tier_names(platform, parameters.tiers) + [
        ConfigError("--only", repr(name), f"a machine of {' or '.join(parameters.tiers or platform.tiers)}")
        for name in parameters.only
        if find_tier(platform, name) not in (parameters.tiers or platform.tiers)
    ]


def order_tiers(platform: Platform, parameters: Parameters) -> Sequence[str]:
    """Given parameters, return the tiers to upgrade, in order."""
    able = [tier for tier in platform.tiers if tier not in _without_image(platform)]
    named = [tier for tier in parameters.tiers if tier != EDGE]
    if not parameters.tiers:
        named = sorted(able, key=lambda name: _rank(platform, name))
    return [tier for tier in named if not parameters.only or tier in {find_tier(platform, m) for m in parameters.only}]


def _without_image(platform: Platform) -> list[str]:
    """Return the tiers that keep data and have no image to build a template from. They must not stop the others."""
    return [name for name, tier in platform.tiers.items() if is_stateful(platform, name) and not tier.template.image]


def _rank(platform: Platform, tier: str) -> tuple[bool, bool]:
    """Tiers in front of others go first, and those that keep data last."""
    return is_stateful(platform, tier), tier == platform.balancing.web_tier


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Given the facts, return the remaining steps until all machines of the tiers are from their newest template."""
    tiers = order_tiers(platform, parameters)
    if postponed := _postponed(platform, parameters, facts):
        wanted = compute_targets(platform, facts)
        tiers = [tier for tier in tiers if _is_under_way(facts, tier, wanted[tier])]
        if not tiers:
            tidying = (Step(Action.SETTLE, "record"),) if facts.known_record.intents else ()
            return Plan(tidying, finding=f"Skipped: {postponed}.", later=f"The next run continues: {postponed}.")
    skipped = _find_unupgradable(platform, facts, tiers)
    if parameters.only:
        skipped |= {name: "" for name in facts.machines if name not in parameters.only}
    remaining = plan_rolling_upgrade(platform, facts, tiers, frozenset(skipped))
    left = [] if parameters.tiers else [NO_IMAGE.format(tier=tier) for tier in _without_image(platform)]
    warnings = (*remaining.warnings, *dict.fromkeys(filter(None, skipped.values())), *left)
    remaining = replace(remaining, warnings=warnings)
    if EDGE in (parameters.tiers or [EDGE]) and not (parameters.only or postponed):
        remaining = add_edge_steps(platform, facts, remaining, [Action.UPGRADE])
    finding = "" if remaining.steps else "Nothing to do: all machines are from the newest template."
    return replace(remaining, finding=finding, checks=_measured(facts))


def _find_unupgradable(platform: Platform, facts: Facts, tiers: Sequence[str]) -> dict[str, str]:
    """Return the machines that cannot be upgraded where they are, each with a sentence that says why.

    That takes the list of their template's packages, and the same release of Debian.
    """
    known, found = facts.get(DebianReleases), dict[str, str]()
    for tier in [tier for tier in tiers if is_stateful(platform, tier)]:
        template = facts.get_template(tier)
        for machine in list_outdated(facts, tier) if template else ():
            own, newer = known.machines.get(machine.name), known.templates.get(template.build)  # type: ignore[union-attr]
            if newer is None:
                found[machine.name] = (
                    f"Tier {tier} is left as it is: no machine has the list of its template's packages. "
                    f"Build a new template: thems-jobs template build {tier} --anew"
                )
            elif own and own != newer:
                found[machine.name] = (
                    f"{machine.name} is left as it is: it has Debian {own}, its template {newer}. "
                    f"Replace it: thems-jobs provision --replace {machine.name}"
                )
    return found


def _postponed(platform: Platform, parameters: Parameters, facts: Facts) -> str:
    """Return why no other machine is replaced now, or ""."""
    zone = platform.time_zone
    if parameters.nightly and (present := describe_current_event(facts.known_record, facts.at, zone)):
        return f"nothing is replaced during {present}"
    for event in parameters.calendar:
        if event.is_near(facts.at):
            return f"nothing is replaced around {event.name}, which starts at {format_time(event.starts_at, zone)}"
    if parameters.until is not None and facts.at >= parameters.until:
        return f"nothing is replaced after {format_time(parameters.until, zone)}"
    return ""


def _is_under_way(facts: Facts, tier: str, wanted: int) -> bool:
    """True if one of a tier's machines is half-replaced: that is finished at any time."""
    machines = facts.list_machines(tier)
    return len(machines) > wanted or any(machine.phase is not Phase.SERVING for machine in machines)


def observe_job(platform: Platform, clients: Clients, previous: Facts | None, asked: RefreshScope) -> Facts:
    """Given the previous facts, return the current ones, with templates not promoted yet, and the state of a canary."""
    facts = observe(platform, clients, previous, asked, CLONED)
    known = EdgeFacts in facts.seen
    facts = edges.observe_edges(platform, clients, facts, asked)
    if not known:
        facts = edges.observe_updates(platform, clients, facts)
    if DebianReleases not in facts.seen:
        facts = facts.updated(
            DebianReleases(
                find_package_lists(platform, clients, facts), fetch_debian_releases(platform, clients, facts)
            )
        )
    for step in asked.waits:
        if step.action is Action.AWAIT_SOAK and step.target in facts.machines and _is_due(facts, step):
            facts = _compared(platform, clients, facts, facts.machines[step.target])
    return facts


def _is_due(facts: Facts, step: Step) -> bool:
    """True if it is time for another comparison. The balancers remember a limited number, which must last the soak."""
    before = facts.get(Soak).compared_at
    return before is None or step.wait is None or facts.at - before >= step.wait.poll_s


def _compared(platform: Platform, clients: Clients, facts: Facts, canary: Machine) -> Facts:
    compare, soak = get_effects(platform, canary.tier).compare, replace(facts.get(Soak), compared_at=facts.at)
    if compare is None:
        uses = registry.compute_tier_usages(platform, facts)
        stability = update_stability(uses[canary.tier], canary, facts.at, soak.stability)
        found, soak = stability.found, replace(soak, stability=stability)
    else:
        compared = compare(platform, clients, facts, canary)
        found, soak = compared.found, replace(soak, verdict=compared.verdict or soak.verdict)
    machines = {**facts.machines, canary.name: canary.updated(soak=found)}
    return replace(facts, machines=machines).updated(soak)


def perform_steps(
    platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts
) -> Mapping[str, StepResult]:
    """Given a batch of steps with the same action, carry them out and return the result of each."""
    said = {Action.PROMOTE: Promotion.DONE, Action.REJECT: Promotion.REJECTED}
    if steps[0].action not in said:
        done = perform(platform, clients, steps, facts)
        return {step.key: _with_result(platform, facts, step, done[step.key]) for step in steps}
    try:
        for step in steps:
            _write_promotion(clients, facts, step.target, said[step.action])
    except ThemsError as error:
        return {step.key: StepResult(error) for step in steps}
    return {step.key: StepResult(message=_describe_canary(platform, facts, step.target)) for step in steps}


def _with_result(platform: Platform, facts: Facts, step: Step, done: StepResult) -> StepResult:
    """Given the result of a step, return it so that a canary that does not come back from an upgrade has failed.

    Its database is started once. If that is needed again and again, it does not stay up.
    """
    machine = facts.machines.get(step.target)
    if (
        machine is None
        or not machine.run.packages
        or machine.is_failed_canary
        or step.action not in (Action.JOIN, Action.CHECK)
    ):
        return done
    uses = registry.compute_tier_usages(platform, facts)
    started = step.action is Action.JOIN and not uses[machine.tier].get(machine.name).must_leave_cluster
    if not (started or done.error):
        return done
    returns = machine.run.returns + 1
    if returns < RETURNS:
        return replace(done, learned={**done.learned, "returns": returns})
    why = done.error.detail.rstrip(".") if done.error else "its database does not stay up with the new packages"
    return StepResult(learned={"soak": why})


def _measured(facts: Facts) -> tuple[Condition, ...]:
    """Return the measurements of the latest comparison of a canary with the others."""
    verdict = facts.get(Soak).verdict
    return verdict.conditions if verdict else ()


def _describe_canary(platform: Platform, facts: Facts, template: str) -> str:
    """Return the measurements of a template's own canary; some are not compared by numbers."""
    verdict = facts.get(Soak).verdict
    tier = find_tier(platform, verdict.machine) if verdict else None
    its_own = tier is not None and platform.tiers[tier].template.name == template
    return "; ".join(check.measured for check in _measured(facts)) if its_own else ""


def _write_promotion(clients: Clients, facts: Facts, name: str, promotion: Promotion) -> None:
    """Write to the template and its copies whether it is promoted."""
    templates = {t.vmid: t for known in facts.templates.values() for t in known if t.name == name}
    for template in templates.values():
        config = clients.proxmox.fetch_config(template.node, template.vmid)
        stamp = read_image_stamp(config.description) if config else None
        if config is None or stamp is None or (stamp.vmid, stamp.built_at) != (template.vmid, template.built_at):
            raise IdentityMismatch(name, f"VM {template.vmid} is not the template we saw before.", "It was left alone.")
        if stamp.promotion is Promotion.PENDING:
            text = write_image_stamp(replace(stamp, promotion=promotion))
            clients.proxmox.configure(template.node, template.vmid, config.digest, {"description": text})


def job(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Given a platform and its clients, return the job for the runner."""
    return build_job(
        "os-upgrade",
        platform,
        clients,
        observe_job,
        partial(plan, platform, parameters),
        edges.with_edge_steps(perform_steps),
    )
