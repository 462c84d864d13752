"""Properties of every plan: running any of its ready steps leaves the rest of it, and does no harm."""

from collections import Counter
from dataclasses import replace
from typing import Any

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.support.sampling import count_examples
from tests.support.strategies import worlds
from thems_jobs.core.facts import BackendList, Facts, Phase, Unknown
from thems_jobs.core.machines.capacity import compute_targets, is_serving
from thems_jobs.core.machines.lifecycle import cannot_start
from thems_jobs.core.plan import Action, Plan, find_ready_steps
from thems_jobs.core.planners import predict
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.roles.balancer import BalancerFacts
from thems_jobs.core.runs.approval import approve, covers
from thems_jobs.core.runs.timeline import simulate_timeline
from thems_jobs.core.schema.platform import Platform

QUIET = [HealthCheck.too_slow, HealthCheck.data_too_large]
CASES = settings(deadline=None, suppress_health_check=QUIET)
RUNS = settings(CASES, max_examples=count_examples(20))  # 20,000 take 10 to 15 CPU minutes


def keys(plan: Plan) -> set[str]:
    return {step.key for step in plan.steps}


def difference(rest: Plan, plan: Plan, done: set[str]) -> dict[str, set[str]]:
    """Return the steps that were unexpectedly added or lost when replanning after `done`."""
    added, lost = keys(rest) - (keys(plan) - done), (keys(plan) - done) - keys(rest)
    return {"added": added, "lost": lost, "done": done} if added or lost else {}


def visited(facts: Facts) -> set[str]:
    """Return the serving web servers to which at least one load balancer sends new requests."""
    views = [view for view in facts.get(BalancerFacts).serving.values() if isinstance(view, BackendList)]
    return {
        m.name
        for m in facts.list_machines("web")
        if is_serving(replace(m, health=m.health.removeprefix(predict.NOT_ASKED)))
        and any(m.name in view.servers and view.servers[m.name].weight > 0 for view in views)
    }


def assert_harmless(platform: Platform, before: Facts, after: Facts, plan: Plan) -> None:
    """Assert that the steps between `before` and `after` did no harm."""
    least = min(len(visited(before)), platform.tiers["web"].minimum)
    assert len(visited(after)) >= least, "fewer VMs are serving than the minimum"
    for what in ("vmid", "address"):
        counts = Counter(getattr(m, what) for m in after.machines.values() if m.vmid)
        assert counts.most_common(1)[0][1] == 1 if counts else True, f"two VMs share a {what}"
    unmanaged = {vm.name for vm in before.unmanaged_vms}
    assert not unmanaged & {step.target for step in plan.steps}, "a step for an unmanaged VM"


def choose(platform: Platform, facts: Facts, draw: Any) -> tuple[dict[str, int], frozenset[str]]:
    """Draw a request: the claims' targets for some tiers, and the VMs to replace."""
    wanted = compute_targets(platform, facts)
    wanted = {tier: wanted[tier] for tier in draw(st.sampled_from([("lb", "web"), ("lb", "web"), ("web",), ("lb",)]))}
    candidates = sorted(name for name, machine in facts.machines.items() if machine.tier in wanted)
    replaced = draw(st.sets(st.sampled_from(candidates), max_size=2)) if candidates else set()
    return wanted, frozenset(replaced)


def open_plan(plan: Plan) -> bool:
    return not plan.refusals


@RUNS
@given(worlds(sound=True), st.data())
def test_any_ready_steps_lead_to_the_rest_of_the_plan_and_finally_to_the_targets(
    world: tuple[Platform, Facts], data: Any
) -> None:
    platform, facts = world
    wanted, replaced = choose(platform, facts, data.draw)
    plan = plan_tiers(platform, facts, wanted, replaced)
    rounds = 0
    while open_plan(plan) and plan.steps:
        ready = find_ready_steps(plan, frozenset())
        assert ready, "the plan is deadlocked"
        chosen = data.draw(st.lists(st.sampled_from(ready), min_size=1, unique_by=lambda step: step.key))
        before = facts
        for step in chosen:
            facts = predict.predict_step(platform, facts, plan, step)
            assert_harmless(platform, before, facts, plan)
        rest = plan_tiers(platform, facts, wanted, replaced)
        assert not rest.refusals, [str(refusal) for refusal in rest.refusals]
        if any(step.action is Action.AWAIT_DESTROY and cannot_start(before.machines[step.target]) for step in chosen):
            assert covers(approve(plan, "", 0, ""), rest), facts  # the steps that rebuild it are planned only now
        else:
            assert not difference(rest, plan, {step.key for step in chosen}), facts
        plan, rounds = rest, rounds + 1
        assert rounds < 500
    if open_plan(plan):
        for tier, count in wanted.items():
            there = facts.list_machines(tier)
            assert len(there) == count, "the target is not reached"
            assert all(m.phase is Phase.SERVING and m.reachable and m.name not in replaced for m in there)
        if "web" in wanted:
            assert len(visited(facts)) == wanted["web"]
        assert not facts.known_record.intents


def promised_mib(platform: Platform, facts: Facts) -> Counter[str]:
    """Return the memory allocated to managed VMs on each node. Idle VMs are powered off and do not count."""
    taken = Counter[str]()
    for machine in facts.machines.values():
        if not machine.idle and (machine.exists or machine.clone == "cloning"):
            taken[machine.node] += platform.tiers[machine.tier].memory_mib
    return taken


@RUNS
@given(worlds(sound=True), st.data())
def test_no_node_exceeds_its_capacity_during_a_run(world: tuple[Platform, Facts], data: Any) -> None:
    """Clones start in waves, and their nodes are chosen again for each wave."""
    platform, facts = world
    room = {name: data.draw(st.integers(0, 8)) * 512 for name in facts.nodes}
    most = {name: room[name] + promised_mib(platform, facts)[name] for name in facts.nodes}
    nodes = {
        n: replace(node, memory_mib=most[n] + platform.proxmox.memory_reserve_mib) for n, node in facts.nodes.items()
    }
    facts = replace(facts, nodes=nodes)
    wanted, replaced = choose(platform, facts, data.draw)
    plan = plan_tiers(platform, facts, wanted, replaced)
    while open_plan(plan) and plan.steps:
        ready = find_ready_steps(plan, frozenset())
        for step in data.draw(st.lists(st.sampled_from(ready), min_size=1, unique_by=lambda step: step.key)):
            facts = predict.predict_step(platform, facts, plan, step)
        taken = promised_mib(platform, facts)
        assert all(taken[name] <= most[name] for name in most), (taken, most)
        plan = plan_tiers(platform, facts, wanted, replaced)


@CASES
@given(worlds(), st.data())
def test_a_failing_gate_allows_only_undraining(world: tuple[Platform, Facts], data: Any) -> None:
    platform, facts = world
    wanted, replaced = choose(platform, facts, data.draw)
    plan = plan_tiers(platform, facts, wanted, replaced)
    if not plan.refusals:
        return
    restoring = [step for step in find_ready_steps(plan, frozenset()) if step.action is Action.UNDRAIN]
    before = facts
    for step in restoring:
        facts = predict.predict_step(platform, facts, plan, step)
        assert_harmless(platform, before, facts, plan)
    rest = plan_tiers(platform, facts, wanted, replaced)
    assert not difference(rest, plan, {step.key for step in restoring})


@CASES
@given(worlds(), st.data())
def test_every_undrain_is_ready_at_once_if_a_load_balancer_is_reachable(
    world: tuple[Platform, Facts], data: Any
) -> None:
    platform, facts = world
    plan = plan_tiers(platform, facts, *choose(platform, facts, data.draw))
    answers = any(isinstance(view, BackendList) for view in facts.get(BalancerFacts).serving.values())
    for step in plan.steps:  # a VM locked by Proxmox may only lack its stamp, which has to wait
        if step.action is Action.UNDRAIN and answers and not facts.machines[step.target].is_locked_by_proxmox:
            assert step in find_ready_steps(plan, frozenset())


@CASES
@given(worlds(), st.data())
def test_no_vm_is_drained_before_the_vms_that_stay_are_up(world: tuple[Platform, Facts], data: Any) -> None:
    platform, facts = world
    plan = plan_tiers(platform, facts, *choose(platform, facts, data.draw))
    coming = {(s.target.split("-")[1], s.key) for s in plan.steps if s.action in (Action.SERVE, Action.UNDRAIN)}
    for step in plan.steps:
        machine = facts.machines.get(step.target)
        if step.action is Action.DRAIN and machine and machine.phase is Phase.SERVING:
            assert {key for tier, key in coming if tier == machine.tier} <= step.after


@CASES
@given(worlds(sound=True), st.data())
def test_an_unreadable_record_is_refused(world: tuple[Platform, Facts], data: Any) -> None:
    platform, facts = world
    wanted, replaced = choose(platform, facts, data.draw)
    plan = plan_tiers(platform, facts, wanted, replaced)
    if all(step.action is Action.UNDRAIN for step in plan.steps):
        return
    blind = replace(facts, record=Unknown("the record VM has no description"))
    again = plan_tiers(platform, blind, wanted, replaced)
    assert "record-unreadable" in {refusal.reference for refusal in again.refusals} or not again.steps


@CASES
@given(worlds(), st.data())
def test_the_timeline_has_every_step_after_its_dependencies(world: tuple[Platform, Facts], data: Any) -> None:
    platform, facts = world
    plan = plan_tiers(platform, facts, *choose(platform, facts, data.draw))
    spans = simulate_timeline(plan, {})
    assert set(spans) == keys(plan)
    for step in plan.steps:
        assert all(spans[key][1] <= spans[step.key][0] for key in step.after & set(spans))
