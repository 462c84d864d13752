"""The one plan of `up`: templates, VMs, certificate, shop and monitoring.

Each stage is a job of its own, and plans again when its turn comes. Later stages are predicted here.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace

from thems_jobs.core.certificate import certificates_due
from thems_jobs.core.config_digest import get_roles_digest
from thems_jobs.core.facts import Facts, Phase, Promotion, TemplateImage
from thems_jobs.core.machines.gates import check_record
from thems_jobs.core.plan import Action, Change, Plan, Step, add_predecessors, chain, merge_changes
from thems_jobs.core.planners.predict import predict_plan
from thems_jobs.core.roles.balancer import BalancerFacts, list_certificate_domains
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop import deploy


def assume_templates(
    platform: Platform, facts: Facts, builds: Plan, build_facts: Facts, promotion: Promotion = Promotion.DONE
) -> Facts:
    """Return `facts` as they will be once the plan of `template build`, made from `build_facts`, is done."""
    templates = dict(facts.templates)
    for name, tier in platform.tiers.items():
        sharing = {other for other, one in platform.tiers.items() if one.template.name == tier.template.name}
        built = [c for c in builds.changes if c.kind != "remove" and build_facts.machines[c.machine].tier in sharing]
        roles, template = get_roles_digest(facts.configurations.get(name, "")), tier.template
        new = tuple(
            TemplateImage(template.name, template.vmid, one.node, facts.at, roles, promotion=promotion) for one in built
        )
        is_new_build = any(change.machine == template.name for change in built)
        if new:
            templates[name] = new if is_new_build else (*templates.get(name, ()), *new)
    return replace(facts, templates=templates)


def plan_all(
    platform: Platform,
    facts: Facts,
    builds: Plan,
    plan_vms: Callable[[Facts], Plan],
    release: str,
    is_drill: bool = False,
) -> Plan:
    """Return all stages as one plan. `facts` assume the templates of `builds`; `release` is the one to serve, or ""."""
    if builds.refusals:  # the other refusals would be consequences
        return builds
    if unreadable := check_record(platform, facts):  # only the record says whether the shop is installed
        return Plan(refusals=tuple(unreadable))
    vms = plan_vms(facts)
    after = facts if vms.refusals else predict_plan(platform, facts, vms)
    stages = {
        "templates": builds, "VMs": vms, "certificate": _plan_certificate(platform, facts, after, is_drill),
        "shop": _plan_shop(platform, facts, after, release),
    }  # fmt: skip
    names = [name for name, stage in stages.items() if stage.steps]
    order = f"In this order: {', '.join([*names, *(['monitoring'] if platform.zabbix else [])])}."
    whole = _chain_plans([*stages.values()])
    whole = replace(whole, notes=(*whole.notes, order) if names else ())
    return _omit_nodes(whole, {one.machine for one in vms.changes if one.kind == "create"}) if builds.steps else whole


def _omit_nodes(plan: Plan, new: Collection[str]) -> Plan:
    """Return the plan without the nodes of these VMs. Placement follows free memory, which changes meanwhile."""
    changes = tuple(replace(change, node="") if change.machine in new else change for change in plan.changes)
    note = "The new VMs are placed once the templates exist. They fit on the nodes now."
    return replace(plan, changes=changes, notes=(*plan.notes, note)) if new and not plan.refusals else plan


def _list_serving(facts: Facts, tier: str) -> list[str]:
    return [machine.name for machine in facts.list_machines(tier) if machine.phase is Phase.SERVING]


def _plan_certificate(platform: Platform, facts: Facts, after: Facts, is_drill: bool) -> Plan:
    """Plan the ACME certificate. In a drill, DNS points to production, so the certificate is self-signed."""
    https, domains = platform.balancing.https, list_certificate_domains(platform)
    if https is None or https.acme is None:
        return Plan()
    installed, names = facts.get(BalancerFacts).certificates, _list_serving(after, platform.balancing.balancer_tier)
    due = [name for name in names if name in certificates_due(installed, domains, facts.at) or not installed]
    note = f"For the certificate, {' and '.join(domains)} must lead to {platform.balancing.vip} from the Internet."
    why = "gets a self-signed certificate" if is_drill else "gets the certificate"
    return Plan(
        chain(Step(Action.ISSUE_CERTIFICATE, name) for name in due), notes=(note,) if due and not is_drill else (),
        changes=tuple(Change("certify", name, after.machines[name].node, why) for name in due),
    )  # fmt: skip


def _plan_shop(platform: Platform, facts: Facts, after: Facts, release: str) -> Plan:
    if facts.known_record.delivered.release:
        return replace(plan_activation(platform, facts), refusals=())  # the VMs' stage repairs the web servers
    names = _list_serving(after, platform.balancing.web_tier) if release else []
    if not names:
        return Plan()
    steps = [Step(Action.UNPACK_RELEASE, name) for name in names] + [
        Step(Action.PUBLISH, deploy.DATABASE, note=release)
    ]
    changes = tuple(Change("release", name, after.machines[name].node, "gets the shop") for name in names)
    return Plan(chain([*steps, *(Step(Action.ACTIVATE_RELEASE, name) for name in names)]), changes=changes)


def plan_activation(platform: Platform, facts: Facts) -> Plan:
    """Plan to finish the deployment of the current release. `up` never looks for a newer one."""
    return deploy.plan(platform, facts, facts.known_record.delivered.release, "it lacks the current release")


def add_first_backup(platform: Platform, whole: Plan) -> Plan:
    """Return the plan with a backup, and its restore test."""
    settings = get_cluster_config(platform)
    steps = [Step(action, deploy.DATABASE) for action in (Action.BACKUP, Action.VERIFY_BACKUP)]
    note = f"Last, the first backup goes to {settings.backup if settings else ''}, and a temporary VM verifies it."
    return append_steps(whole, steps, (note,))


def append_steps(whole: Plan, steps: Sequence[Step], notes: Sequence[str]) -> Plan:
    """Return the plan with these steps in a row at its end, unless it is refused. They stand for later stages."""
    if whole.refusals:
        return whole
    after = frozenset(step.key for step in whole.steps)
    return replace(whole, steps=(*whole.steps, *chain(steps, after)), notes=(*whole.notes, *notes))


def _chain_plans(plans: Sequence[Plan]) -> Plan:
    """Return one plan in which each of these waits for the one before it. A repeated step counts once."""
    whole = Plan()
    for plan in plans:
        known = frozenset(step.key for step in whole.steps)
        last = known - {key for step in whole.steps for key in step.after}
        new = [step if step.after else add_predecessors(step, last) for step in plan.steps if step.key not in known]
        rows = {change.machine: change for change in merge_changes(whole.changes, plan.changes)}
        whole = Plan(
            (*whole.steps, *new), (*whole.refusals, *plan.refusals),
            tuple(rows[name] for name in dict.fromkeys(one.machine for one in (*whole.changes, *plan.changes))),
            {**whole.slots, **plan.slots}, (*whole.warnings, *plan.warnings), (*whole.checks, *plan.checks),
            notes=(*whole.notes, *plan.notes),
        )  # fmt: skip
    return whole
