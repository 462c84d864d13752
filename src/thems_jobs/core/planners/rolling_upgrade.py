"""The rolling upgrade of a tier's VMs to its newest template. The first VM is a canary.

Stateful VMs get the template's packages in place; all others are replaced. Load-balanced VMs are replaced in batches,
all others one at a time.

The remaining work is planned in stages, each from the facts predicted for the end of the previous one.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from thems_jobs.core.canary import RESPONSES_NEEDED, CanaryResult, Verdict
from thems_jobs.core.facts import PASSED, SOAK_OK_SO_FAR, Facts, Machine, Phase, Promotion, parse_machine_number
from thems_jobs.core.machines.capacity import compute_targets
from thems_jobs.core.machines.lifecycle import is_being_destroyed, plan_package_change, plan_removal, plan_serving
from thems_jobs.core.plan import Action, Change, Plan, Refusal, Step, Wait, add_predecessors, chain
from thems_jobs.core.planners import predict
from thems_jobs.core.planners.fleet import describe_unreachable_vms, ignore_config_drift, plan_tiers
from thems_jobs.core.planners.soak import MIN_HEALTHY_S, Soak
from thems_jobs.core.roles import registry
from thems_jobs.core.rules import FULL_WEIGHT
from thems_jobs.core.schema.platform import Platform

WINDOWS = 500  # polls per canary comparison, at most; the load balancers keep this many windows of statistics
# The first of these makes a drained VM unable to take its traffic back.
AFTER_DRAIN = (Action.REMOVE_BACKEND, Action.LEAVE, Action.STOP)
# The first of these gives a canary traffic.
INTO_SERVICE = (Action.ADD_BACKEND, Action.AWAIT_HEALTHY, Action.SERVE)
REMOVED = (Action.DESTROY, Action.AWAIT_DESTROY)
# A failed web canary is only drained, so that it can be examined.
CANARY_DRAIN_ACTIONS = (Action.DRAIN, Action.AWAIT_DRAIN, Action.REMOVE_BACKEND)


@dataclass(frozen=True)
class CanaryComparison:
    """A canary's result, as in `RunMemory.soak`, and the measurements if it was compared by metrics."""

    found: str = ""
    verdict: Verdict | None = None


@dataclass(frozen=True)
class Stage:
    """One stage of a plan, such as replacing one VM, and the facts predicted for its end."""

    plan: Plan
    after: Facts


def plan_rolling_upgrade(
    platform: Platform, facts: Facts, tiers: Sequence[str], skipped: frozenset[str] = frozenset()
) -> Plan:
    """Return the remaining steps until all VMs of these tiers run the newest template, except those in `skipped`.

    If a canary or a failover has failed, return its rollback and a refusal. Configuration drift is left to `provision`.
    """
    facts = ignore_config_drift(facts)
    for machine in facts.machines.values():
        if machine.tier in tiers and machine.is_failed_canary:
            return _plan_canary_rollback(platform, facts, machine)
        if machine.tier in tiers and machine.run.outage:
            return _plan_failback(facts, machine)
    plan = chain_stages(list(_stages(platform, facts, tiers, skipped)))
    return plan if plan.steps else replace(plan, warnings=describe_unreachable_vms(facts, plan.refusals))


def list_outdated(facts: Facts, tier: str) -> list[Machine]:
    """Return the tier's VMs that are not from the newest template."""
    template = facts.get_template(tier)
    return [m for m in facts.list_machines(tier) if m.exists and template and m.build != template.build]


def _stages(platform: Platform, facts: Facts, tiers: Sequence[str], skipped: frozenset[str]) -> Iterable[Stage]:
    """Yield the remaining stages. Reservations are cleared last, because they may belong to another tier's VM."""
    cleanup = Plan()
    for tier in tiers:
        most = 2 * len(facts.list_machines(tier)) + 2  # one stage for each VM, and one for removing the old one
        for _ in range(most):
            machine = _next(platform, facts, tier, skipped)
            plan = _plan_next(platform, facts, tier, machine, skipped)
            if all(step.target == "record" for step in plan.steps):
                cleanup = replace(plan, refusals=()) if plan.steps else cleanup
                break
            plan = _with_canary(platform, facts, tier, machine, _add_failover_wait(platform, facts, tier, plan))
            plan = _retain_old_vms(platform, facts, tier, plan)
            facts = facts if plan.refusals else predict.predict_plan(platform, facts, plan)
            yield Stage(plan, facts)
            if plan.refusals:
                break
    if cleanup.steps:
        yield Stage(cleanup, facts)


def is_stateful(platform: Platform, tier: str) -> bool:
    """Return whether a tier's VMs are upgraded in place, because a replacement would have to copy all their data."""
    return registry.RULES[platform.tiers[tier].role].keeps_data


def has_canary_analysis(platform: Platform, tier: str) -> bool:
    """Return whether a tier's canary gets a share of the traffic, and is compared with its peers."""
    return registry.RULES[platform.tiers[tier].role].has_canary_analysis


def _plan_next(platform: Platform, facts: Facts, tier: str, machine: str, skipped: frozenset[str]) -> Plan:
    """Return the plan that upgrades `machine` ("": none) and as many other VMs as can be replaced with it."""
    wanted, names = {tier: compute_targets(platform, facts)[tier]}, [machine] if machine else []
    if is_stateful(platform, tier):
        return plan_tiers(platform, facts, wanted, changed=dict.fromkeys(names, Action.UPGRADE))

    def replacing(some: Sequence[str]) -> Plan:
        # Retained VMs keep their unshipped logs, and ship them if they are started again.
        patient = not platform.rollback_retention_hours
        plan = plan_tiers(platform, facts, wanted, replaced=frozenset(some), patient=patient)
        why = f"replaces {some[0]}" if len(some) == 1 else "replaces an outdated VM"
        changes = tuple(replace(one, why=why) if some and one.kind == "create" else one for one in plan.changes)
        return replace(plan, changes=changes)

    names += _select_batch(platform, facts, tier, machine, wanted[tier], skipped)
    while len(names) > 1:
        plan = replacing(names)
        if not plan.refusals and (not _discards(plan) or _discards(plan) <= _discards(replacing(names[:1]))):
            return plan
        names = names[: len(names) // 2]  # not enough capacity, or retained VMs would be destroyed
    return replacing(names)


def _discards(plan: Plan) -> int:
    return sum(step.action is Action.DESTROY_IDLE for step in plan.steps)


def _select_batch(
    platform: Platform, facts: Facts, tier: str, machine: str, target: int, skipped: frozenset[str]
) -> list[str]:
    """Return the VMs to replace together with `machine`. A batch is as large as the limit on concurrent clones.

    Only load-balanced VMs are batched, and only once the template is promoted. While a batch is in progress, the tier
    exceeds its target by the batch's size, and no further VM is added to it.
    """
    template = facts.get_template(tier)
    share = registry.compute_tier_usages(platform, facts)[tier].first_weight is not None
    if not machine or not share or template is None or template.promotion is not Promotion.DONE:
        return []
    count = max(0, len(facts.list_machines(tier)) - target) or platform.proxmox.clones_per_storage
    ranked = _ranked(platform, facts, tier, skipped)
    return [name for name in ranked if name != machine][: count - 1]


def _next(platform: Platform, facts: Facts, tier: str, skipped: frozenset[str]) -> str:
    """Return the VM to upgrade next, or "" if there is none or the previous one is unfinished.

    Unfinished VMs go first, so that the canary is always from the newest template. A cluster's writer or leader and
    the VIP holder go last, so that there is only one switchover.
    """
    machines, old = facts.list_machines(tier), list_outdated(facts, tier)
    unfinished = any(m.phase is not Phase.SERVING and m not in old for m in machines)
    in_progress = unfinished and is_stateful(platform, tier)
    destroying, target = sum(map(is_being_destroyed, machines)), compute_targets(platform, facts)[tier]
    others_leave = len(machines) - destroying > target and not is_stateful(platform, tier)  # those replaced together
    if in_progress or (destroying and not others_leave):
        return ""
    return next(iter(_ranked(platform, facts, tier, skipped)), "")


def _ranked(platform: Platform, facts: Facts, tier: str, skipped: frozenset[str]) -> list[str]:
    """Return a tier's outdated VMs in upgrade order."""
    usage = registry.compute_tier_usages(platform, facts)[tier]

    def rank(machine: Machine) -> tuple[bool, bool, int]:
        own = usage.get(machine.name)
        is_active = own.goes_last or own.holds_vip or own.is_leader
        return machine.phase is Phase.SERVING, is_active, parse_machine_number(machine.name)

    return [machine.name for machine in sorted(list_outdated(facts, tier), key=rank) if machine.name not in skipped]


def _with_canary(platform: Platform, facts: Facts, tier: str, changing: str, plan: Plan) -> Plan:
    """Return the stage with its VM as a canary if the template is not promoted yet.

    The template is promoted only if the canary does its tier's real work, and as well as the other VMs.
    """
    template = facts.get_template(tier)
    old = {machine.name for machine in list_outdated(facts, tier)}  # one of them may need repair
    old -= {changing} if is_stateful(platform, tier) else set()
    serve = next((step for step in plan.steps if step.action is Action.SERVE and step.target not in old), None)
    if template is None or serve is None:
        return plan
    canary, promote = facts.machines.get(serve.target), Step(Action.PROMOTE, template.name)
    is_canary = template.promotion is Promotion.PENDING
    # A cluster can hide a faulty member until the last one follows, so each is tested.
    is_member = canary is not None and (serve.target == changing or bool(canary.run.packages))
    if (is_canary or is_member) and not (canary and (canary.run.smoke_tested or canary.run.soak)):
        plan = _add_smoke_test(plan, serve.target)
        serve = next(step for step in plan.steps if step.key == f"{Action.SERVE} {serve.target}")
    if not is_canary:
        return plan
    soak = Step(Action.AWAIT_SOAK, serve.target, serve.after, _build_soak_wait(platform, facts, tier))
    tried = canary is not None and canary.run.soak == PASSED
    promote = replace(promote, after=serve.after if tried else frozenset({soak.key}))
    first = [promote] if tried else [soak, promote]
    if canary is not None and canary.run.soak == SOAK_OK_SO_FAR and not _has_full_weight(platform, facts, canary):
        first.insert(0, Step(Action.RAISE_WEIGHT, canary.name))
    steps = [
        step for each in plan.steps
        for step in ([*first, replace(each, after=each.after | {promote.key})] if each is serve else [each])
    ]  # fmt: skip
    changes = tuple(
        replace(one, why=f"canary; {one.why}") if one.machine == serve.target and one.kind != "discard" else one
        for one in plan.changes
    )
    return replace(plan, steps=tuple(_with_reason(step, serve.target) for step in steps), changes=changes)


def _add_smoke_test(plan: Plan, canary: str) -> Plan:
    """Return the stage with the canary's smoke test, before it gets traffic."""
    index, first = next((n, s) for n, s in enumerate(plan.steps) if s.target == canary and s.action in INTO_SERVICE)
    test = Step(Action.SMOKE_TEST, canary, first.after)
    steps = (*plan.steps[:index], test, add_predecessors(first, frozenset({test.key})), *plan.steps[index + 1 :])
    return replace(plan, steps=steps)


def _with_reason(step: Step, canary: str) -> Step:
    """Return the step, with a mention of the new packages if it waits for the canary's boot."""
    if step.wait is None or (step.action, step.target) != (Action.AWAIT_BOOT, canary):
        return step
    return replace(step, wait=replace(step.wait, reason=f"{step.wait.reason}, for the first time with new packages"))


def list_fallbacks(platform: Platform, facts: Facts, tier: str) -> list[Machine]:
    """Return the outdated VMs after whose drain an upgraded VM has the tier's VIP or writes, and may fail with them."""
    usage, old = registry.compute_tier_usages(platform, facts)[tier], list_outdated(facts, tier)
    if usage.first_weight is not None:
        return []  # load-balanced tier: the canary has already served traffic
    active = {m.name for m in old if usage.get(m.name).holds_vip or usage.get(m.name).goes_last}
    return [machine for machine in old if active <= {machine.name} and machine.build not in facts.unpromoted_builds]


def _add_failover_wait(platform: Platform, facts: Facts, tier: str, plan: Plan) -> Plan:
    """Return the stage with a wait that keeps the old VM on standby until the others have carried its load.

    In such a tier, one VM holds the VIP or takes all writes. If its successor fails, the old VM can take over again.
    """
    steps = list(plan.steps)
    for machine in list_fallbacks(platform, facts, tier):
        leaves = next((step for step in steps if step.target == machine.name and step.action in AFTER_DRAIN), None)
        drained_at = machine.stamp.since if machine.stamp and machine.phase is Phase.DRAINING else facts.at
        served = machine.running and machine.phase in (Phase.SERVING, Phase.DRAINING)
        if leaves is None or not served or facts.at - drained_at >= MIN_HEALTHY_S:
            continue
        wait = Wait("standing by for a minute after the failover", 2.0, 3 * MIN_HEALTHY_S, lasts_s=MIN_HEALTHY_S)
        ready = Step(Action.AWAIT_FAILOVER, machine.name, leaves.after, wait)
        index = steps.index(leaves)
        steps[index : index + 1] = [ready, replace(leaves, after=frozenset({ready.key}))]
    return replace(plan, steps=tuple(steps))


def _build_soak_wait(platform: Platform, facts: Facts, tier: str) -> Wait:
    """Return the wait for a canary's verdict. Its reason shows the progress; it ends once more traffic cannot help."""
    verdict, deadline_s = facts.get(Soak).verdict, platform.timeouts.soak_s
    if not has_canary_analysis(platform, tier):
        return Wait("it must stay healthy for a minute", 5.0, deadline_s, lasts_s=MIN_HEALTHY_S)
    progress = verdict.describe_progress() if verdict else f"0 of {RESPONSES_NEEDED:,} responses"
    if verdict and verdict.final and verdict.finding is CanaryResult.INCONCLUSIVE:
        deadline_s = 0.0
    poll_s = max(3.0, platform.timeouts.soak_s / WINDOWS)
    return Wait(f"it is being compared with the others: {progress}", poll_s, deadline_s)


def _retain_old_vms(platform: Platform, facts: Facts, tier: str, plan: Plan) -> Plan:
    """Return the stage with the replaced VMs stopped and retained for rollback instead of destroyed.

    VMs that never served, and those from a rejected or rolled-back template, are still destroyed.
    """
    served = {m.name for m in list_outdated(facts, tier) if m.phase in (Phase.SERVING, Phase.DRAINING)}
    served -= {machine.name for machine in facts.list_machines(tier) if machine.build in facts.unpromoted_builds}
    old = {step.target for step in plan.steps if step.action is Action.DESTROY} & served
    if not old or not platform.rollback_retention_hours or is_stateful(platform, tier):
        return plan
    kept = f"; stopped and retained for {platform.rollback_retention_hours:g} hours"
    keep = {f"{action} {name}": f"{Action.RETAIN} {name}" for action in REMOVED for name in old}
    steps = [
        replace(
            step,
            action=Action.RETAIN if step.key in keep else step.action,
            after=frozenset(keep.get(k, k) for k in step.after),
        )
        for step in plan.steps
        if step.action is not Action.AWAIT_DESTROY or step.target not in old
    ]
    changes = tuple(replace(c, why=c.why + kept) if c.machine in old else c for c in plan.changes)
    return replace(plan, steps=tuple(steps), changes=changes)


def _has_full_weight(platform: Platform, facts: Facts, canary: Machine) -> bool:
    usage = registry.compute_tier_usages(platform, facts)[canary.tier]
    return not usage.front or all(weight == FULL_WEIGHT for weight in usage.get(canary.name).weights)


def chain_stages(stages: Sequence[Stage]) -> Plan:
    """Join the stages into one plan. Only the first keeps its VMID reservation steps."""
    if not stages:
        return Plan()
    first, *later = (stage.plan for stage in stages)
    steps = list(first.steps)
    before = _last(first.steps)
    for plan in later:
        own = [step for step in plan.steps if step.action not in (Action.RESERVE_VMID, Action.CLEAR_RESERVATIONS)]
        keys = {step.key for step in own}
        steps += [step if step.after & keys else replace(step, after=before) for step in own]
        before = _last(own) or before
    refusals = dict.fromkeys(refusal for stage in stages for refusal in stage.plan.refusals)
    changes = tuple(change for stage in stages for change in stage.plan.changes)
    return replace(first, steps=tuple(steps), refusals=tuple(refusals), changes=changes)


def _last(steps: Sequence[Step]) -> frozenset[str]:
    """Return the keys of the steps that no other step waits for. Clearing reservations counts only if it is alone."""
    real = [step for step in steps if step.action is not Action.CLEAR_RESERVATIONS] or list(steps)
    waited = {key for step in real for key in step.after}
    return frozenset(step.key for step in real if step.key not in waited)


def _plan_canary_rollback(platform: Platform, facts: Facts, canary: Machine) -> Plan:
    """Return the steps that drain a failed canary and reject its template.

    The next run removes it. One that could take a VIP is stopped first, and that run follows at once.
    """
    if is_stateful(platform, canary.tier):
        return _plan_package_revert(platform, facts, canary)
    template, usages = facts.get_template(canary.tier), registry.compute_tier_usages(platform, facts)
    is_kept = has_canary_analysis(platform, canary.tier)
    steps = [
        step for step in plan_removal(platform, facts, usages, canary, discard=not is_kept)
        if (step.action in CANARY_DRAIN_ACTIONS if is_kept else step.action not in (*REMOVED, Action.DESTROY_IDLE))
    ]  # fmt: skip
    if template and template.promotion is Promotion.PENDING:
        steps.append(Step(Action.REJECT, template.name))
    advice = (
        "Examine it before the next run removes it." if is_kept else "It is removed, because it could take the VIP."
    )
    refusal = Refusal(
        "canary-failed", canary.name, canary.run.soak, "as good as the other VMs of its tier",
        f"{advice} New VMs are cloned from the previous template.", canary.name,
    )  # fmt: skip
    change = Change("reject", canary.name, canary.node, "it performs worse than the others, so it is drained")
    return Plan(tuple(steps), (refusal,), (change,) if steps else ())


def _plan_failback(facts: Facts, old: Machine) -> Plan:
    """Return the steps that give the traffic back to an old VM and, if that ends the outage, reject the template."""
    template, builds = facts.get_template(old.tier), {machine.build for machine in facts.list_machines(old.tier)}
    steps = [] if old.run.failed_back else [Step(Action.FAIL_BACK, old.name)]
    if template and template.build in builds - {old.build} and builds.isdisjoint(facts.unpromoted_builds):
        steps.append(Step(Action.REJECT, template.name))
    refusal = Refusal(
        "failover-failed", f"tier {old.tier}", f"after the failover to an upgraded VM, customers {old.run.outage}",
        "a shop that works with the new packages", f"{old.name} takes the traffic back.", old.name,
    )  # fmt: skip
    return Plan(chain(steps), (refusal,), repairs=frozenset(step.key for step in steps))


def _plan_package_revert(platform: Platform, facts: Facts, canary: Machine) -> Plan:
    """Return the steps until a failed stateful canary serves with its previous packages.

    It is not held for examination, because the cluster needs it. Only this run knows that it has the new packages, so
    the template is rejected after the rollback. If that is interrupted, the next run tries the canary again.
    """
    template, usages = facts.get_template(canary.tier), registry.compute_tier_usages(platform, facts)
    if canary.run.packages:
        steps = list(plan_package_change(platform, facts, usages, canary, Action.REVERT_PACKAGES))
    else:
        steps = list(plan_serving(platform, facts, usages, canary))
    if template and template.promotion is Promotion.PENDING and (canary.run.packages or canary.run.reverted):
        reverts = frozenset(step.key for step in steps if step.action is Action.REVERT_PACKAGES)
        steps.append(Step(Action.REJECT, template.name, reverts))
    remedy = "It has its previous packages again. Read its log and the report for what went wrong."
    if canary.run.lost_versions:
        remedy = (
            f"The rollback is incomplete: it could not restore {', '.join(canary.run.lost_versions)}. "
            "Install the previous versions by hand, or replace the VM."
        )
    refusal = Refusal(
        "canary-failed", canary.name, canary.run.soak, "as good as before the upgrade", remedy, canary.name
    )
    change = Change(
        "revert", canary.name, canary.node, "it performs worse than before, so its packages are rolled back"
    )
    return Plan(tuple(steps), (refusal,), (change,) if steps else ())
