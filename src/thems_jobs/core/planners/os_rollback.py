"""Goes back after an OS upgrade: the machines that it kept serve again, and those that replaced them leave.

First, the new template is set aside. From then on, this alone says what is left to do, also after a kill: whatever is
from such a template leaves.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.facts import Facts, Machine, Phase, parse_build_time
from thems_jobs.core.machines.capacity import compute_free_capacity, compute_targets
from thems_jobs.core.plan import Action, Plan, Refusal, Step, add_predecessors
from thems_jobs.core.planners import predict
from thems_jobs.core.planners.fleet import add_wake_steps, ignore_config_drift, plan_tiers
from thems_jobs.core.planners.rolling_upgrade import Stage, chain_stages
from thems_jobs.core.schema.platform import Platform

AFTER_TEMPLATE_REVERT = (Action.RECALL, Action.RESERVE, Action.CLONE)


def plan_os_rollback(platform: Platform, facts: Facts, tiers: Sequence[str]) -> Plan:
    """Given tiers, return the remaining steps until none of their machines is from the template of the last OS upgrade.

    As many machines change at once as there is room for. Refuse if there is nothing to go back to.
    """
    aside = _plan_template_revert(platform, facts, tiers)
    facts = ignore_config_drift(facts)
    for step in aside:
        facts = predict.predict_step(platform, facts, Plan(), step)
    back = [tier for tier in tiers if _leaving(facts, tier) or _is_rolled_back(platform, facts, tier)]
    if not back:
        return Plan(refusals=(_no_target_refusal(platform, tiers),))
    plan = chain_stages(list(_stages(platform, facts, back)))
    first = frozenset(step.key for step in aside)
    steps = [add_predecessors(step, first) if step.action in AFTER_TEMPLATE_REVERT else step for step in plan.steps]
    notes = [f"{tier} stays as it is: none of its machines was replaced lately" for tier in tiers if tier not in back]
    finding = "" if steps else "Nothing to do: the machines from before the last OS upgrade serve."
    return replace(plan, steps=(*aside, *steps), notes=tuple(notes), finding=finding)


def _leaving(facts: Facts, tier: str) -> list[Machine]:
    """Return the tier's machines from templates that are set aside, those first that are on their way out already."""
    machines = [machine for machine in facts.list_machines(tier) if machine.build in facts.rolled_back_builds]
    return sorted(machines, key=lambda machine: machine.phase is Phase.SERVING)


def _plan_template_revert(platform: Platform, facts: Facts, tiers: Sequence[str]) -> list[Step]:
    """Return the steps that set templates aside: all builds since the first one that machines in use have and the kept
    ones do not. A step's note says when that was built.

    There are none if this was done before: nobody goes back twice.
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
        newer = [built for built in used if built > last]
        if kept and newer and _undone_at(platform, facts, tier) < max(newer):
            since[name] = min([*newer, since.get(name, newer[0])])
    return [Step(Action.SET_ASIDE, name, note=str(built)) for name, built in since.items()]


def _undone_at(platform: Platform, facts: Facts, tier: str) -> int:
    """Return when the tier's newest template that somebody went back from was built, or 0 if there is none."""
    name = platform.tiers[tier].template.name
    return max(
        (parse_build_time(build) for build in facts.rolled_back_builds if build.startswith(f"{name}@")), default=0
    )


def _is_rolled_back(platform: Platform, facts: Facts, tier: str) -> bool:
    """True if all of the tier's machines are from before such a template. Some may still be unfinished."""
    return _undone_at(platform, facts, tier) > max(
        (parse_build_time(m.build) for m in facts.list_machines(tier)), default=0
    )


def _no_target_refusal(platform: Platform, tiers: Sequence[str]) -> Refusal:
    return Refusal(
        "nothing-to-go-back-to", f"tier {', '.join(tiers)}", "no machines from before an OS upgrade are kept",
        f"machines that an OS upgrade replaced in the last {platform.keep_old_hours:g} hours, and that nobody needed "
        "the room of", "Repair what the new packages broke, or hold them back: see the runbook.",
    )  # fmt: skip


# Who comes back, and who leaves


def _stages(platform: Platform, facts: Facts, tiers: Sequence[str]) -> Iterable[Stage]:
    """Return the remaining stages: as many machines at a time as there is room for."""
    wanted = {tier: number for tier, number in compute_targets(platform, facts).items() if tier in tiers}
    for _ in range(len(facts.machines) + 1):
        plan = _stage(platform, facts, wanted)
        facts = facts if plan.refusals else predict.predict_plan(platform, facts, plan)
        yield Stage(plan, facts)
        if plan.refusals or not any(_leaving(facts, tier) for tier in tiers):
            return


def _stage(platform: Platform, facts: Facts, wanted: Mapping[str, int]) -> Plan:
    """Return the steps that bring back all the kept machines that there is room for, and what then leaves.

    If a gate is closed to so many at once, it is half of them, and so on.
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
    """Given the kept machines that come back now, return the steps until they serve and as many others have left.

    New machines are made only where no kept ones are left, and only once nothing else is under way: their names would
    depend on how far it is.
    """
    idle = all(len(facts.list_machines(tier)) <= number for tier, number in wanted.items())
    for name in coming:
        facts = predict.predict_step(platform, facts, Plan(), Step(Action.RECALL, name))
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
    """Return a tier's kept machines that can be brought back now, those with the newest packages first."""
    able = [m for m in facts.list_retained(tier) if not m.locked and m.address not in facts.taken_addresses]
    return sorted(able, key=lambda machine: -parse_build_time(machine.build))


def _extend_retention(facts: Facts, wanted: Mapping[str, int]) -> Facts:
    """Return the facts with no time limit on the machines that are kept: their turn may come when there is room."""
    kept = {m.name: m for tier in wanted for m in facts.list_retained(tier) if m.stamp}
    fresh = {name: replace(m, stamp=replace(m.stamp, since=facts.at)) for name, m in kept.items() if m.stamp}
    return replace(facts, machines={**facts.machines, **fresh})


def _select_to_wake(platform: Platform, facts: Facts, wanted: Mapping[str, int]) -> list[str]:
    """Return the kept machines to bring back now: those that their tier still needs, and whose nodes have room."""
    coming, leaving = list[str](), frozenset(machine.name for tier in wanted for machine in _leaving(facts, tier))
    for tier, number in wanted.items():
        for machine in _usable(facts, tier):
            free = compute_free_capacity(platform, facts, tier, {}, leaving, within=facts.nodes)
            fits = any(room.node == machine.node and room.fits(platform.tiers[tier]) for room in free)
            if fits and _staying(facts, tier) < number:
                coming.append(machine.name)
                facts = predict.predict_step(platform, facts, Plan(), Step(Action.RECALL, machine.name))
    return coming
