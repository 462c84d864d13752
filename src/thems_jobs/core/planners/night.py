"""The one plan of `os-upgrade`: each tier's template and rollout. A refused tier is left out, with a warning.

Each template build and each rollout is a run of its own, and plans again when its turn comes; see `run/night.py`.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from thems_jobs.core.facts import Facts, Promotion
from thems_jobs.core.plan import Plan, Refusal
from thems_jobs.core.planners.first_day import assume_templates
from thems_jobs.core.planners.rolling_upgrade import Stage, chain_stages
from thems_jobs.core.schema.platform import Platform

ORDER = "Tier by tier: a new template, its canary, then the other VMs. A tier that fails does not stop the next."
SKIPPED = "Tier {tier} is not upgraded: "


@dataclass(frozen=True)
class Builds:
    """The plan of `template build` for each tier that needs one, and the facts that it was made from."""

    by_tier: Mapping[str, tuple[Plan, Facts]] = field(default_factory=dict)


def plan_night(
    platform: Platform, facts: Facts, tiers: Sequence[str], plan_rollout: Callable[[Facts, Collection[str]], Plan]
) -> Plan:
    """Return the builds and rollouts of all `tiers`. `plan_rollout` takes the facts, and the tiers to leave out.

    The plan has refusals only if no tier can go ahead.
    """
    refused, builds = dict[str, tuple[Refusal, ...]](), dict[str, Plan]()
    left_out = set[str]()  # without a new template, a tier can still finish an earlier rollout
    tier_of = dict[str, str]()  # by step target and by changed VM
    for index, tier in enumerate(tiers):
        build, build_facts = facts.get(Builds).by_tier.get(tier, (Plan(), facts))
        then = facts if build.refusals else assume_templates(platform, facts, build, build_facts, Promotion.PENDING)
        rollout = plan_rollout(then, {*left_out, *tiers[index + 1 :]})
        if rollout.repairs:  # a failback comes before everything else
            return rollout
        names = (*(step.target for step in rollout.steps), *(change.machine for change in rollout.changes))
        tier_of = dict.fromkeys(names, tier) | tier_of
        left_out |= {tier} if rollout.refusals else set()
        if refusals := build.refusals or rollout.refusals:
            refused[tier] = refusals
        elif build.steps:
            facts, builds[tier] = then, build
    rollout = plan_rollout(facts, left_out)
    stages = _interleave(platform, tiers, builds, rollout, tier_of) if builds else [rollout]
    whole = chain_stages([Stage(plan, facts) for plan in stages])
    if not whole.steps:
        return replace(rollout, refusals=tuple(dict.fromkeys(one for some in refused.values() for one in some)))
    warnings = [warning for plan in (*builds.values(), rollout) for warning in plan.warnings]
    warnings += [f"{SKIPPED.format(tier=tier)}{one}" for tier, some in refused.items() for one in some]
    notes = (*rollout.notes, ORDER) if builds else rollout.notes
    return replace(rollout, steps=whole.steps, changes=whole.changes, warnings=tuple(warnings), notes=notes, finding="")


def _interleave(
    platform: Platform, tiers: Sequence[str], builds: Mapping[str, Plan], rollout: Plan, tier_of: Mapping[str, str]
) -> Iterator[Plan]:
    """Yield each tier's build, then its part of the rollout. A template that tiers share is built once."""
    built = set[str]()
    for tier in tiers:
        if tier in builds and platform.tiers[tier].template.name not in built:
            built.add(platform.tiers[tier].template.name)
            yield builds[tier]
        steps = tuple(step for step in rollout.steps if tier_of.get(step.target, tiers[-1]) == tier)
        yield Plan(steps, changes=tuple(one for one in rollout.changes if tier_of.get(one.machine, tiers[-1]) == tier))
