"""Rolling upgrade: VMs are replaced from a new template, and a canary decides whether the others follow."""

import random
from collections.abc import Callable
from dataclasses import replace

import pytest

from tests.support.fact_builders import seeing, with_machine
from tests.support.sample_platforms import AT, make_platform, sound_facts
from tests.support.sampling import sample
from thems_jobs.core.facts import Facts, Machine, Phase, Promotion, TemplateImage
from thems_jobs.core.machines.capacity import is_serving
from thems_jobs.core.plan import Action, Plan, find_ready_steps
from thems_jobs.core.planners import predict
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.planners.rolling_upgrade import list_outdated, plan_rolling_upgrade
from thems_jobs.core.planners.undrain import plan_undrain
from thems_jobs.core.runs import approval
from thems_jobs.core.schema.platform import Platform

PLATFORM = make_platform(nodes=("pve1", "pve2", "pve3"), minimum=2, baseline=3, maximum=6)
LARGE = make_platform(nodes=("pve1", "pve2", "pve3"), minimum=4, baseline=6, maximum=9)


def with_template(facts: Facts, promotion: Promotion = Promotion.PENDING) -> Facts:
    """Return the facts with a template that is newer than all VMs."""
    new = (TemplateImage("debian", 901, "pve1", AT - 60, promotion=promotion),)
    return replace(facts, templates=dict.fromkeys(facts.templates, new))


def plan(facts: Facts) -> Plan:
    return plan_rolling_upgrade(PLATFORM, facts, ("lb", "web"))


def serving(facts: Facts, tier: str) -> int:
    return sum(is_serving(replace(machine, health="")) for machine in facts.list_machines(tier))


@pytest.mark.parametrize(
    ("platform", "seed"),
    [*((PLATFORM, seed) for seed in sample(range(10), 2)), (LARGE, 0), (replace(LARGE, rollback_retention_hours=0), 1)],
)
def test_any_ready_steps_lead_to_the_rest_until_all_vms_are_from_the_new_template(
    platform: Platform, seed: int
) -> None:
    web = platform.tiers["web"].baseline
    facts, chance = with_template(sound_facts(platform, web=web)), random.Random(seed)
    whole = plan_rolling_upgrade(platform, facts, ("lb", "web"))
    agreed, remaining, done = approval.approve(whole, "anna", AT, whole.digest), whole, list[str]()
    while remaining.steps:
        assert not remaining.refusals
        ready = find_ready_steps(remaining, frozenset())
        for step in chance.sample(ready, chance.randint(1, len(ready))):
            facts = predict.predict_step(platform, facts, remaining, step)
            done.append(step.key)
            assert serving(facts, "web") >= web, f"after {step.key}"
            assert serving(facts, "lb") >= 2, f"after {step.key}"
        remaining = plan_rolling_upgrade(platform, facts, ("lb", "web"))
        assert approval.covers(agreed, remaining), "it goes beyond what was approved"
    assert not list_outdated(facts, "web")
    assert not list_outdated(facts, "lb")
    assert {key for key in done if not key.endswith(" record")} == {s.key for s in whole.steps if s.target != "record"}
    assert sum(key.startswith("await-soak") for key in done) == 1, "one template, one canary"
    assert done.index("promote debian") < min(done.index(key) for key in done if key.startswith("drain"))


def at_once(platform: Platform, facts: Facts, tier: str) -> int:
    """Return how many VMs are created before the first old one is removed."""
    steps = plan_rolling_upgrade(platform, facts, (tier,)).steps
    made = [step for step in steps if step.action is Action.CLONE]
    return sum(not any(key.startswith(("retain", "await-destroy")) for key in step.after) for step in made)


def test_once_the_template_is_promoted_web_servers_follow_in_batches() -> None:
    """A batch is limited by Proxmox's parallel clones and by capacity. Load balancers go one at a time."""
    facts = with_template(sound_facts(LARGE, web=6), Promotion.DONE)
    assert (at_once(LARGE, facts, "web"), at_once(LARGE, facts, "lb")) == (4, 1)
    assert at_once(LARGE, with_template(sound_facts(LARGE, web=6)), "web") == 1, "the canary goes alone"
    addresses = make_platform(minimum=4, baseline=6, maximum=9, web_addresses="10.77.1.11-10.77.1.18")
    assert at_once(addresses, facts, "web") == 2


def test_a_promoted_template_needs_no_canary() -> None:
    keys = {step.action for step in plan(with_template(sound_facts(PLATFORM, web=3), Promotion.DONE)).steps}
    assert "await-soak" not in keys
    assert "promote" not in keys


def test_nothing_is_done_if_all_vms_are_from_the_template() -> None:
    facts = with_template(sound_facts(PLATFORM, web=3), Promotion.DONE)
    build = facts.templates["web"][0].build
    machines = {
        name: replace(machine, stamp=replace(machine.stamp, image=build))
        for name, machine in facts.machines.items()
        if machine.stamp
    }
    assert not plan(replace(facts, machines=machines)).steps


def test_a_failed_canary_is_drained_and_no_vm_follows() -> None:
    facts = with_template(sound_facts(PLATFORM, web=3))
    remaining = plan_rolling_upgrade(PLATFORM, facts, ("web",))
    while "await-soak shop-web-4" not in {step.key for step in find_ready_steps(remaining, frozenset())}:
        for step in find_ready_steps(remaining, frozenset()):
            facts = predict.predict_step(PLATFORM, facts, remaining, step)
        remaining = plan_rolling_upgrade(PLATFORM, facts, ("web",))
    canary = facts.machines["shop-web-4"].updated(soak="5.1 % of its responses failed, 0.1 % of its peers'")
    facts = replace(facts, machines={**facts.machines, canary.name: canary})
    remaining = plan_rolling_upgrade(PLATFORM, facts, ("web",))
    assert [refusal.reference for refusal in remaining.refusals] == ["canary-failed"]
    while remaining.steps:
        for step in find_ready_steps(remaining, frozenset()):
            facts = predict.predict_step(PLATFORM, facts, remaining, step)
        remaining = plan_rolling_upgrade(PLATFORM, facts, ("web",))
    assert facts.machines["shop-web-4"].phase is Phase.DRAINING
    assert facts.machines["shop-web-4"].running
    assert facts.templates["web"][0].promotion is Promotion.REJECTED
    assert serving(facts, "web") == 3


def until_soak(facts: Facts, tier: str = "web") -> tuple[Facts, str]:
    """Run the plan until a canary receives traffic. Return the facts and the canary's name."""
    while True:
        remaining = plan_rolling_upgrade(PLATFORM, facts, (tier,))
        ready = find_ready_steps(remaining, frozenset())
        if soak := next((step for step in ready if step.action is Action.AWAIT_SOAK), None):
            return facts, soak.target
        for step in ready:
            facts = predict.predict_step(PLATFORM, facts, remaining, step)


def image_of(facts: Facts, name: str) -> str:
    stamp = facts.machines[name].stamp
    assert stamp is not None
    return stamp.image


def newer(facts: Facts) -> Facts:
    """Return the facts with a newer template, as on the night after an interrupted soak."""
    newest = TemplateImage("debian", 902, "pve1", AT - 5, promotion=Promotion.PENDING)
    return replace(facts, templates=dict.fromkeys(facts.templates, (newest,)))


@pytest.mark.parametrize(
    "change",
    [newer, lambda facts: replace(facts, configurations=dict.fromkeys(facts.configurations, "another configuration"))],
    ids=["a newer template", "another configuration"],
)
def test_the_canary_is_always_from_the_pending_template(change: Callable[[Facts], Facts]) -> None:
    facts, _ = until_soak(with_template(sound_facts(PLATFORM, web=3)))
    facts = change(facts)
    facts, canary = until_soak(facts)
    assert image_of(facts, canary) == facts.templates["web"][0].build
    facts, canary = until_soak(change(with_template(sound_facts(PLATFORM, web=3))))
    assert image_of(facts, canary) == facts.templates["web"][0].build


def seen_by_others(facts: Facts) -> Facts:
    """Return the facts as other jobs see them: they do not clone from a template that is not promoted yet."""
    proven = sound_facts(PLATFORM).templates
    machines = {name: machine.updated(soak="") for name, machine in facts.machines.items()}
    untried = {template.build for templates in facts.templates.values() for template in templates}
    return replace(facts, templates=proven, machines=machines, unpromoted_builds=frozenset(untried))


def test_an_event_gets_vms_from_a_promoted_template_and_not_the_canary() -> None:
    facts, canary = until_soak(with_template(sound_facts(PLATFORM, web=3)))
    facts = seen_by_others(facts)
    changes = {change.machine: change.kind for change in plan_tiers(PLATFORM, facts, {"web": 4}).changes}
    assert changes == {canary: "remove", "shop-web-5": "create"}


def without_room(facts: Facts) -> Facts:
    """Return the facts with capacity for the existing VMs and no more."""
    full = {name: replace(node, memory_mib=PLATFORM.proxmox.memory_reserve_mib) for name, node in facts.nodes.items()}
    for machine in facts.machines.values():
        node, size = full[machine.node], PLATFORM.tiers[machine.tier].memory_mib
        full[machine.node] = replace(node, memory_mib=node.memory_mib + size)
    return replace(facts, nodes=full)


def test_if_capacity_is_short_an_event_gets_the_capacity_of_the_canary() -> None:
    facts, canary = until_soak(with_template(sound_facts(PLATFORM, web=3)))
    facts = without_room(seen_by_others(facts))
    remaining = plan_tiers(PLATFORM, facts, {"web": 4})
    while remaining.steps:
        assert not remaining.refusals
        for step in find_ready_steps(remaining, frozenset()):
            facts = predict.predict_step(PLATFORM, facts, remaining, step)
        remaining = plan_tiers(PLATFORM, facts, {"web": 4})
    assert canary not in facts.machines
    assert serving(facts, "web") == 4
    assert plan_tiers(PLATFORM, facts, {"web": 5}).refusals


@pytest.mark.parametrize(
    "change",
    [
        lambda facts, canary: seeing(facts, vip_holders=(canary.name,)),
        lambda facts, canary: replace(
            facts, machines={**facts.machines, canary.name: canary.updated(power="it is stuck", power_attempt=9)}
        ),
    ],
    ids=["holds the VIP", "cannot be stopped"],
)
def test_the_capacity_of_a_canary_that_must_stay_is_not_reused(change: Callable[[Facts, Machine], Facts]) -> None:
    facts, canary = until_soak(with_template(sound_facts(PLATFORM, web=3)), "lb")
    facts = change(without_room(seen_by_others(facts)), facts.machines[canary])
    assert "node-capacity" in {refusal.reference for refusal in plan_tiers(PLATFORM, facts, {"lb": 3}).refusals}


def test_a_failed_canary_is_not_undrained_when_the_run_yields() -> None:
    facts, name = until_soak(with_template(sound_facts(PLATFORM, web=3)))
    worse = facts.machines[name].updated(soak="5.1 % of its responses failed, 0.1 % of its peers'")
    facts = replace(facts, machines={**facts.machines, name: worse})
    while (remaining := plan_rolling_upgrade(PLATFORM, facts, ("web",))).steps:
        for step in find_ready_steps(remaining, frozenset()):
            facts = predict.predict_step(PLATFORM, facts, remaining, step)
        assert not plan_undrain(PLATFORM, facts).steps
    assert not plan_undrain(PLATFORM, seen_by_others(facts)).steps
    for later in (newer(facts), newer(seen_by_others(facts))):  # the next template is no reason to trust it again
        machines = {key: machine.updated(soak="") for key, machine in later.machines.items()}
        later = replace(later, machines=machines)
        assert not plan_undrain(PLATFORM, later).steps
        assert {change.machine: change.kind for change in plan_tiers(PLATFORM, later, {"web": 4}).changes}[
            name
        ] == "remove"


@pytest.mark.parametrize(
    ("upgraded", "failed_back", "is_rejected", "keys"),
    [
        (True, False, False, ["fail-back shop-lb-1", "reject debian"]),
        (True, True, False, ["reject debian"]),
        (True, True, True, []),
        (False, False, False, ["fail-back shop-lb-1"]),
    ],
)
def test_after_a_failed_failover_the_old_vm_takes_over_and_the_template_is_rejected(
    upgraded: bool, failed_back: bool, is_rejected: bool, keys: list[str]
) -> None:
    facts = with_template(sound_facts(PLATFORM, web=3), Promotion.DONE)
    build = facts.templates["lb"][0].build
    facts = with_machine(facts, "shop-lb-1", outage="got no response", failed_back=failed_back)
    facts = with_machine(facts, "shop-lb-2", packages=build if upgraded else "")
    back = plan(replace(facts, unpromoted_builds=frozenset([build] if is_rejected else [])))
    assert [step.key for step in back.steps] == keys
    assert [refusal.reference for refusal in back.refusals] == ["failover-failed"]


def test_a_failed_canary_that_could_take_the_vip_is_stopped() -> None:
    facts = with_machine(with_template(sound_facts(PLATFORM, web=3, lb=3)), "shop-lb-3", soak="its smoke test failed")
    assert "await-stop shop-lb-3" in {step.key for step in plan(facts).steps}
