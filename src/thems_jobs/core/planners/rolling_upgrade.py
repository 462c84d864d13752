"""Brings a tier's machines to its newest template; the first of them is a canary.

Machines that keep data get the template's packages where they are; all others are replaced. Those that share the load
are replaced several at a time, all others one by one.

The remaining work is planned stage by stage, each based on the facts at the end of the one before.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from thems_jobs.core.canary import Verdict
from thems_jobs.core.facts import PASSED, SOAK_OK_SO_FAR, Facts, Machine, Phase, Promotion, parse_machine_number
from thems_jobs.core.machines.capacity import compute_targets
from thems_jobs.core.machines.lifecycle import is_being_destroyed, plan_package_change, plan_removal, plan_serving
from thems_jobs.core.plan import Action, Change, Plan, Refusal, Step, Wait
from thems_jobs.core.planners import predict
from thems_jobs.core.planners.fleet import describe_unreachable_vms, ignore_config_drift, plan_tiers
from thems_jobs.core.planners.soak import MIN_HEALTHY_S, Soak
from thems_jobs.core.roles import registry
from thems_jobs.core.rules import FULL_WEIGHT
from thems_jobs.core.schema.platform import Platform

WINDOWS = 500  # per comparison, as many as the balancers remember; so this is how often we look before its deadline
AFTER_DRAIN = (Action.RETIRE, Action.LEAVE, Action.STOP)  # the first of them ends what a drained machine can still do
REMOVED = (Action.DESTROY, Action.AWAIT_DESTROY)
CANARY_DRAIN_ACTIONS = (
    Action.WITHDRAW,
    Action.AWAIT_DRAIN,
    Action.RETIRE,
)  # a failed canary is kept until somebody has examined it


@dataclass(frozen=True)
class CanaryComparison:
    """How a canary compares with the others (see `Remembered.soak`), and the measurements if they are by numbers."""

    found: str = ""
    verdict: Verdict | None = None


@dataclass(frozen=True)
class Stage:
    """What is done before the next part is begun, such as replacing one machine, and the facts afterwards."""

    plan: Plan
    after: Facts


def plan_rolling_upgrade(
    platform: Platform, facts: Facts, tiers: Sequence[str], skipped: frozenset[str] = frozenset()
) -> Plan:
    """Given tiers, return the remaining steps until all machines are from the newest template, or why a canary failed.
    Machines to be `skipped` stay as they are.

    Machines of which only the configuration is out of date are left alone: updating that is provision's job.
    """
    facts = ignore_config_drift(facts)
    for machine in facts.machines.values():
        if machine.tier in tiers and machine.is_failed_canary:
            return _plan_canary_rollback(platform, facts, machine)
    plan = chain_stages(list(_stages(platform, facts, tiers, skipped)))
    return plan if plan.steps else replace(plan, warnings=describe_unreachable_vms(facts, plan.refusals))


def list_outdated(facts: Facts, tier: str) -> list[Machine]:
    """Given a tier, return its machines that are not from the newest template."""
    template = facts.get_template(tier)
    return [m for m in facts.list_machines(tier) if m.exists and template and m.build != template.build]


def _stages(platform: Platform, facts: Facts, tiers: Sequence[str], skipped: frozenset[str]) -> Iterable[Stage]:
    """Return the remaining stages, one machine after the other. The record is tidied only at the very end, because its
    contents may concern a machine of another tier."""
    tidying = Plan()
    for tier in tiers:
        most = 2 * len(facts.list_machines(tier)) + 2  # one stage for each machine, and one for removing the old one
        for _ in range(most):
            machine = _next(platform, facts, tier, skipped)
            plan = _plan_next(platform, facts, tier, machine, skipped)
            if all(step.target == "record" for step in plan.steps):
                tidying = replace(plan, refusals=()) if plan.steps else tidying
                break
            plan = _with_canary(platform, facts, tier, machine, _add_failover_wait(platform, facts, tier, plan))
            plan = _retain_old_vms(platform, facts, tier, plan)
            facts = facts if plan.refusals else predict.predict_plan(platform, facts, plan)
            yield Stage(plan, facts)
            if plan.refusals:
                break
    if tidying.steps:
        yield Stage(tidying, facts)


def is_stateful(platform: Platform, tier: str) -> bool:
    """True if a tier's machines are upgraded where they are, because replacing one would mean copying all its data."""
    return registry.RULES[platform.tiers[tier].role].keeps_data


def _plan_next(platform: Platform, facts: Facts, tier: str, machine: str, skipped: frozenset[str]) -> Plan:
    """Given the machine to bring to the newest template next, or "", return the plan for it, and for as many others as
    can be replaced at the same time."""
    wanted, names = {tier: compute_targets(platform, facts)[tier]}, [machine] if machine else []
    if is_stateful(platform, tier):
        return plan_tiers(platform, facts, wanted, changed=dict.fromkeys(names, Action.UPGRADE))

    def replacing(some: Sequence[str]) -> Plan:
        # Machines that are kept have their logs, and send them if they come back.
        patient = not platform.keep_old_hours
        return plan_tiers(platform, facts, wanted, replaced=frozenset(some), patient=patient)

    names += _select_batch(platform, facts, tier, machine, wanted[tier], skipped)
    while len(names) > 1:
        plan = replacing(names)
        if not plan.refusals and (not _discards(plan) or _discards(plan) <= _discards(replacing(names[:1]))):
            return plan
        names = names[: len(names) // 2]  # there is no room for so many, or the way back would be lost
    return replacing(names)


def _discards(plan: Plan) -> int:
    return sum(step.action is Action.DISCARD for step in plan.steps)


def _select_batch(
    platform: Platform, facts: Facts, tier: str, machine: str, target: int, skipped: frozenset[str]
) -> list[str]:
    """Return which machines are replaced together with one: as many in all as Proxmox clones at once.

    Only machines that share the load, and only once the template has proved itself. While some are being replaced, the
    tier has as many too many, and nothing else is begun.
    """
    template, share = (
        facts.get_template(tier),
        registry.compute_tier_usages(platform, facts)[tier].first_weight is not None,
    )
    if not machine or not share or template is None or template.promotion is not Promotion.DONE:
        return []
    count = max(0, len(facts.list_machines(tier)) - target) or platform.proxmox.clones_per_storage
    ranked = _ranked(platform, facts, tier, skipped)
    return [name for name in ranked if name != machine][: count - 1]


def _next(platform: Platform, facts: Facts, tier: str, skipped: frozenset[str]) -> str:
    """Return the machine to bring to the newest template next, or "" if there is none, or one before is unfinished.

    Unfinished machines go first: the canary is then always from the newest template. The most important ones go last: a
    cluster's writer, and the holder of the VRRP address, which then moves only once.
    """
    machines, old = facts.list_machines(tier), list_outdated(facts, tier)
    away = [m for m in machines if m.phase is not Phase.SERVING and m not in old] if is_stateful(platform, tier) else []
    dying, target = sum(map(is_being_destroyed, machines)), compute_targets(platform, facts)[tier]
    others_leave = len(machines) - dying > target and not is_stateful(platform, tier)  # those replaced together
    if away or (dying and not others_leave):
        return ""
    return next(iter(_ranked(platform, facts, tier, skipped)), "")


def _ranked(platform: Platform, facts: Facts, tier: str, skipped: frozenset[str]) -> list[str]:
    """Return a tier's machines that are not from the newest template, in the order in which they are changed."""
    use = registry.compute_tier_usages(platform, facts)[tier]

    def rank(machine: Machine) -> tuple[bool, bool, int]:
        mine = use.get(machine.name)
        return machine.phase is Phase.SERVING, mine.goes_last or mine.holds_vip, parse_machine_number(machine.name)

    return [machine.name for machine in sorted(list_outdated(facts, tier), key=rank) if machine.name not in skipped]


def _with_canary(platform: Platform, facts: Facts, tier: str, changing: str, plan: Plan) -> Plan:
    """Given a stage, make its machine a canary if the template is not promoted yet.

    The template becomes the one for all only if the canary does as well as the other machines."""
    template = facts.get_template(tier)
    old = {machine.name for machine in list_outdated(facts, tier)}  # one of them may need repair
    old -= {changing} if is_stateful(platform, tier) else set()
    serve = next((step for step in plan.steps if step.action is Action.SERVE and step.target not in old), None)
    if template is None or template.promotion is not Promotion.PENDING or serve is None:
        return plan
    canary, promote = facts.machines.get(serve.target), Step(Action.PROMOTE, template.name)
    deadline_s = platform.timeouts.soak_s
    wait = Wait(_describe_canary_wait(facts), max(3.0, deadline_s / WINDOWS), deadline_s)
    soak = Step(Action.AWAIT_SOAK, serve.target, serve.after, wait)
    tried = canary is not None and canary.run.soak == PASSED
    promote = replace(promote, after=serve.after if tried else frozenset({soak.key}))
    first = [promote] if tried else [soak, promote]
    if canary is not None and canary.run.soak == SOAK_OK_SO_FAR and not _has_full_weight(platform, facts, canary):
        first.insert(0, Step(Action.WIDEN, canary.name))
    steps = [
        step for each in plan.steps
        for step in ([*first, replace(each, after=each.after | {promote.key})] if each is serve else [each])
    ]  # fmt: skip
    return replace(plan, steps=tuple(_with_reason(step, serve.target) for step in steps))


def _with_reason(step: Step, canary: str) -> Step:
    """Given a step, say what is special if the canary does not come up."""
    if step.wait is None or (step.action, step.target) != (Action.AWAIT_BOOT, canary):
        return step
    return replace(step, wait=replace(step.wait, reason=f"{step.wait.reason}, for the first time with new packages"))


def _add_failover_wait(platform: Platform, facts: Facts, tier: str, plan: Plan) -> Plan:
    """Given a stage, let the old machine stay until the others have carried its load for a while.

    One machine of such a tier has the VRRP address or gets all writes. If its successor fails, it can take them back.
    """
    if registry.compute_tier_usages(platform, facts)[tier].first_weight is not None:
        return plan  # all machines share the load, and the canary had its part
    steps = list(plan.steps)
    for machine in list_outdated(facts, tier):
        leaves = next((step for step in steps if step.target == machine.name and step.action in AFTER_DRAIN), None)
        drained_at = machine.stamp.since if machine.stamp and machine.phase is Phase.DRAINING else facts.at
        served = machine.running and machine.phase in (Phase.SERVING, Phase.DRAINING)
        if leaves is None or not served or facts.at - drained_at >= MIN_HEALTHY_S:
            continue
        wait = Wait("the others carry its load for a minute first", 3.0, 3 * MIN_HEALTHY_S)
        ready = Step(Action.AWAIT_SUCCESSOR, machine.name, leaves.after, wait)
        index = steps.index(leaves)
        steps[index : index + 1] = [ready, replace(leaves, after=frozenset({ready.key}))]
    return replace(plan, steps=tuple(steps))


def _describe_canary_wait(facts: Facts) -> str:
    """Return what a canary is waiting for, and what is missing for a verdict."""
    verdict = facts.get(Soak).verdict
    doubts = [check.measured for check in verdict.conditions if check.ok is None] if verdict else []
    return ": ".join(["it is being compared with the others", *doubts[:1]])


def _retain_old_vms(platform: Platform, facts: Facts, tier: str, plan: Plan) -> Plan:
    """Given a stage, keep the machines that leave, switched off, instead of removing them: they are the way back.

    Not those that never served, nor those from a template that was set aside.
    """
    served = {m.name for m in list_outdated(facts, tier) if m.phase in (Phase.SERVING, Phase.DRAINING)}
    served -= {machine.name for machine in facts.list_machines(tier) if machine.build in facts.unpromoted_builds}
    old = {step.target for step in plan.steps if step.action is Action.DESTROY} & served
    if not old or not platform.keep_old_hours or is_stateful(platform, tier):
        return plan
    kept = f"; switched off and kept for {platform.keep_old_hours:g} hours"
    keep = {f"{action} {name}": f"{Action.KEEP} {name}" for action in REMOVED for name in old}
    steps = [
        replace(
            step,
            action=Action.KEEP if step.key in keep else step.action,
            after=frozenset(keep.get(k, k) for k in step.after),
        )
        for step in plan.steps
        if step.action is not Action.AWAIT_DESTROY or step.target not in old
    ]
    changes = tuple(replace(c, why=c.why + kept) if c.machine in old else c for c in plan.changes)
    return replace(plan, steps=tuple(steps), changes=changes)


def _has_full_weight(platform: Platform, facts: Facts, canary: Machine) -> bool:
    use = registry.compute_tier_usages(platform, facts)[canary.tier]
    return not use.front or all(weight == FULL_WEIGHT for weight in use.get(canary.name).weights)


def chain_stages(stages: Sequence[Stage]) -> Plan:
    """Given stages, join them into one plan. Only the first writes to the record now."""
    if not stages:
        return Plan()
    first, *later = (stage.plan for stage in stages)
    steps = list(first.steps)
    before = _last(first.steps)
    for plan in later:
        mine = [step for step in plan.steps if step.action not in (Action.RESERVE, Action.SETTLE)]
        keys = {step.key for step in mine}
        steps += [step if step.after & keys else replace(step, after=before) for step in mine]
        before = _last(mine) or before
    refusals = dict.fromkeys(refusal for stage in stages for refusal in stage.plan.refusals)
    changes = tuple(change for stage in stages for change in stage.plan.changes)
    return replace(first, steps=tuple(steps), refusals=tuple(refusals), changes=changes)


def _last(steps: Sequence[Step]) -> frozenset[str]:
    """Return the steps that no other step waits for; tidying up counts only if there is nothing else."""
    real = [step for step in steps if step.action is not Action.SETTLE] or list(steps)
    waited = {key for step in real for key in step.after}
    return frozenset(step.key for step in real if step.key not in waited)


def _plan_canary_rollback(platform: Platform, facts: Facts, canary: Machine) -> Plan:
    """Given a canary that is worse than the others, return the steps that drain it and withdraw its template.

    It is left running so that it can be examined; the next run removes it.
    """
    if is_stateful(platform, canary.tier):
        return _plan_package_revert(platform, facts, canary)
    template, uses = facts.get_template(canary.tier), registry.compute_tier_usages(platform, facts)
    steps = [step for step in plan_removal(platform, facts, uses, canary) if step.action in CANARY_DRAIN_ACTIONS]
    if template and template.promotion is Promotion.PENDING:
        steps.append(Step(Action.REJECT, template.name))
    refusal = Refusal(
        "canary-failed", canary.name, canary.run.soak, "as good as the other machines of its tier",
        "Examine it before the next run removes it. New machines are cloned from the previous template.", canary.name,
    )  # fmt: skip
    change = Change("reject", canary.name, canary.node, "it is worse than the others, so it gets no more visitors")
    return Plan(tuple(steps), (refusal,), (change,) if steps else ())


def _plan_package_revert(platform: Platform, facts: Facts, canary: Machine) -> Plan:
    """Given a canary that keeps data, return the steps until it serves with its previous packages.

    It does not wait for somebody to examine it, because the cluster needs it.
    """
    template, uses = facts.get_template(canary.tier), registry.compute_tier_usages(platform, facts)
    if canary.run.packages:
        steps = list(plan_package_change(platform, facts, uses, canary, Action.REVERT))
    else:
        steps = list(plan_serving(platform, facts, uses, canary))
    if template and template.promotion is Promotion.PENDING and canary.run.packages:
        steps.append(Step(Action.REJECT, template.name))
    refusal = Refusal(
        "canary-failed", canary.name, canary.run.soak, "as good as before the upgrade",
        "It has its previous packages again. Read its log and the report for what went wrong.", canary.name,
    )  # fmt: skip
    change = Change("revert", canary.name, canary.node, "it is worse than before, so it gets its old packages back")
    return Plan(tuple(steps), (refusal,), (change,) if steps else ())
