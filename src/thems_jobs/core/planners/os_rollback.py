"""Rollback of an OS upgrade: the retained VMs serve again, and their replacements are removed.

The new template is marked as rolled back first. From then on that mark alone determines the remaining work, even after
an interrupted run: every VM from such a template is removed.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.facts import Facts, Machine, Phase, parse_build_time
from thems_jobs.core.machines.capacity import compute_free_capacity, compute_targets
from thems_jobs.core.machines.lifecycle import build_unlock_wait
from thems_jobs.core.plan import Action, Plan, Refusal, Step, add_predecessors
from thems_jobs.core.planners import predict
from thems_jobs.core.planners.fleet import add_wake_steps, ignore_config_drift, plan_tiers
from thems_jobs.core.planners.rolling_upgrade import Stage, chain_stages
from thems_jobs.core.schema.platform import Platform

AFTER_TEMPLATE_REVERT = (Action.WAKE, Action.RESERVE_VMID, Action.CLONE)


def plan_os_rollback(platform: Platform, facts: Facts, tiers: Sequence[str]) -> Plan:
    """Return the remaining steps until no VM of these tiers is from the template of the last OS upgrade.

    As many VMs are swapped at once as capacity allows. Refuse if there is nothing to roll back to.
    """
    reverts = _plan_template_revert(platform, facts, tiers)
    facts = ignore_config_drift(facts)
    for step in reverts:
        facts = predict.predict_step(platform, facts, Plan(), step)
    back = [tier for tier in tiers if _leaving(facts, tier) or _is_rolled_back(platform, facts, tier)]
    if not back:
        return Plan(refusals=(_no_target_refusal(platform, tiers),))
    locked = {m.name: m for tier in back for m in facts.list_retained(tier) if m.is_locked_by_proxmox}
    unlocked = {name: replace(m, locked="", running=False) for name, m in locked.items()}  # vzdump starts it paused
    plan = chain_stages(list(_stages(platform, replace(facts, machines={**facts.machines, **unlocked}), back)))
    plan = _await_locks(platform, plan, locked)
    first = frozenset(step.key for step in reverts)
    steps = [add_predecessors(step, first) if step.action in AFTER_TEMPLATE_REVERT else step for step in plan.steps]
    notes = [f"{tier} is unchanged: none of its VMs was replaced recently" for tier in tiers if tier not in back]
    finding = "" if steps else "Nothing to do: the VMs from before the last OS upgrade are serving."
    return replace(plan, steps=(*reverts, *steps), notes=tuple(notes), finding=finding)


def _await_locks(platform: Platform, plan: Plan, locked: Mapping[str, Machine]) -> Plan:
    """Return the plan with a wait before each locked VM is woken."""
    steps = list[Step]()
    for step in plan.steps:
        if step.action is Action.WAKE and step.target in locked:
            wait = Step(Action.AWAIT_UNLOCK, step.target, step.after, build_unlock_wait(platform, locked[step.target]))
            steps += [wait, add_predecessors(step, frozenset({wait.key}))]
        else:
            steps.append(step)
    return replace(plan, steps=tuple(steps))


def _leaving(facts: Facts, tier: str) -> list[Machine]:
    """Return the tier's VMs from rolled-back templates, starting with those that are no longer serving."""
    machines = [machine for machine in facts.list_machines(tier) if machine.build in facts.rolled_back_builds]
    return sorted(machines, key=lambda machine: machine.phase is Phase.SERVING)


def _plan_template_revert(platform: Platform, facts: Facts, tiers: Sequence[str]) -> list[Step]:
    """Return the steps that mark every build in use that is newer than the retained VMs as rolled back.

    A step's note is the Unix time of the oldest such build. Return [] if they are already marked: a rollback never
    goes back two upgrades. So a canary that is still being tested is all that its tier rolls back.
    """
    since = dict[str, int]()
    for tier in tiers:
        name, kept = platform.tiers[tier].template.name, facts.list_retained(tier)
        last = max((parse_build_time(machine.build) for machine in kept), default=0)
        used = [
            parse_build_time(machine.build)
            for machine in facts.list_machines(tier)
            if machine.build not in facts.unpromoted_builds
        ]
        tested = [
            parse_build_time(machine.build)
            for machine in facts.list_machines(tier)
            if machine.phase is Phase.BUILDING and machine.build in facts.unpromoted_builds
        ]
        newer = tested or [built for built in used if kept and built > last]
        if newer and _undone_at(platform, facts, tier) < max(newer):
            since[name] = min([*newer, since.get(name, newer[0])])
    return [Step(Action.REVERT_TEMPLATE, name, note=str(built)) for name, built in since.items()]


def _undone_at(platform: Platform, facts: Facts, tier: str) -> int:
    """Return the build time (Unix time) of the tier's newest rolled-back template, or 0 if there is none."""
    name = platform.tiers[tier].template.name
    return max(
        (parse_build_time(build) for build in facts.rolled_back_builds if build.startswith(f"{name}@")), default=0
    )


def _is_rolled_back(platform: Platform, facts: Facts, tier: str) -> bool:
    """Return whether all of the tier's VMs predate a rolled-back template. Some may still be unfinished."""
    return _undone_at(platform, facts, tier) > max(
        (parse_build_time(m.build) for m in facts.list_machines(tier)), default=0
    )


def _no_target_refusal(platform: Platform, tiers: Sequence[str]) -> Refusal:
    return Refusal(
        "no-rollback-target", f"tier {', '.join(tiers)}", "no VMs from before an OS upgrade are retained",
        f"VMs that an OS upgrade replaced in the last {platform.rollback_retention_hours:g} hours, and that were not "
        "destroyed to free capacity", "Fix what the new packages broke, or hold them back: see the runbook.",
    )  # fmt: skip


# Stages of the rollback


def _stages(platform: Platform, facts: Facts, tiers: Sequence[str]) -> Iterable[Stage]:
    """Yield the remaining stages, each with as many VMs as capacity allows."""
    wanted = {tier: number for tier, number in compute_targets(platform, facts).items() if tier in tiers}
    for _ in range(len(facts.machines) + 1):
        plan = _stage(platform, facts, wanted)
        facts = facts if plan.refusals else predict.predict_plan(platform, facts, plan)
        yield Stage(plan, facts)
        if plan.refusals or not any(_leaving(facts, tier) for tier in tiers):
            return


def _stage(platform: Platform, facts: Facts, wanted: Mapping[str, int]) -> Plan:
    """Return the steps that wake all retained VMs that fit, and remove the VMs that they replace.

    If a gate refuses so many at once, halve the number until it passes.
    """
    coming, refused = _select_to_wake(platform, facts, wanted), None
    count = len(coming)
    while True:
        plan = _swap(platform, facts, wanted, coming[:count])
        if plan.steps and not plan.refusals:
            return plan
        refused = refused or plan
        if not count:
            return refused
        count //= 2


def _swap(platform: Platform, facts: Facts, wanted: Mapping[str, int], coming: Sequence[str]) -> Plan:
    """Return the steps until the retained VMs in `coming` serve and as many others are removed.

    New VMs are created only if no retained ones are left, and only when no other change is in progress, because their
    names would depend on its progress.
    """
    idle = all(len(facts.list_machines(tier)) <= number for tier, number in wanted.items())
    for name in coming:
        facts = predict.predict_step(platform, facts, Plan(), Step(Action.WAKE, name))
    leaving = [machine.name for tier in wanted for machine in _leaving(facts, tier)]
    rest = [tier for tier, number in wanted.items() if _staying(facts, tier) < number and _usable(facts, tier)]
    first = [m.name for tier, number in wanted.items() for m in _leaving(facts, tier)[: _surplus(facts, tier, number)]]
    choices = [leaving] if idle and not rest else []
    choices += [first] if first else []
    choices += [[*first, *[name for name in leaving if name not in first][:1]]] if idle and not coming else []
    plan, facts = Plan(), _extend_retention(facts, wanted)
    for replaced in choices or [first]:
        plan = plan_tiers(platform, facts, wanted, frozenset(replaced))
        if plan.steps and not plan.refusals:
            break
    return add_wake_steps(plan, dict.fromkeys(coming, "it served before the OS upgrade"), "recall")


def _surplus(facts: Facts, tier: str, wanted: int) -> int:
    return max(0, len(facts.list_machines(tier)) - wanted)


def _staying(facts: Facts, tier: str) -> int:
    return len(facts.list_machines(tier)) - len(_leaving(facts, tier))


def _usable(facts: Facts, tier: str) -> list[Machine]:
    """Return a tier's retained VMs that can be started now, newest build first."""
    able = [m for m in facts.list_retained(tier) if not m.locked and m.address not in facts.taken_addresses]
    able = [machine for machine in able if not machine.has_revoked_key]
    return sorted(able, key=lambda machine: -parse_build_time(machine.build))


def _extend_retention(facts: Facts, wanted: Mapping[str, int]) -> Facts:
    """Return the facts with the retention of these tiers' VMs restarted, so that a later stage can still use them."""
    kept = {m.name: m for tier in wanted for m in facts.list_retained(tier) if m.stamp}
    fresh = {name: replace(m, stamp=replace(m.stamp, since=facts.at)) for name, m in kept.items() if m.stamp}
    return replace(facts, machines={**facts.machines, **fresh})


def _select_to_wake(platform: Platform, facts: Facts, wanted: Mapping[str, int]) -> list[str]:
    """Return the retained VMs to start now: those that their tier still needs and whose nodes have capacity."""
    coming, leaving = list[str](), frozenset(machine.name for tier in wanted for machine in _leaving(facts, tier))
    for tier, number in wanted.items():
        for machine in _usable(facts, tier):
            free = compute_free_capacity(platform, facts, tier, {}, leaving, within=facts.nodes)
            fits = any(capacity.node == machine.node and capacity.fits(platform.tiers[tier]) for capacity in free)
            if fits and _staying(facts, tier) < number:
                coming.append(machine.name)
                facts = predict.predict_step(platform, facts, Plan(), Step(Action.WAKE, machine.name))
    return coming
