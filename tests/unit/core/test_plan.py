"""Plans: digest, ready steps, slots, timeline, and the steps of single VMs."""

from dataclasses import replace

import pytest

from tests.support.fact_builders import seeing
from tests.support.sample_platforms import AT, make_platform, serving, sound_facts
from thems_jobs.core.facts import BackendList, BackendServer, Facts, Machine, Node, Phase, RunMemory
from thems_jobs.core.plan import Action, Plan, Step, Wait, chain, find_ready_steps
from thems_jobs.core.planners import predict
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.record import Approval, Intent, Record
from thems_jobs.core.roles.balancer import BalancerFacts
from thems_jobs.core.runs.approval import approve, check_approval, covers
from thems_jobs.core.runs.timeline import simulate_timeline

PLATFORM = make_platform()


def with_machine(facts: Facts, machine: Machine) -> Facts:
    return replace(facts, machines={**facts.machines, machine.name: machine})


def actions(plan: Plan, name: str) -> list[str]:
    return [str(step.action) for step in plan.steps if step.target == name]


def test_nothing_to_do_is_an_empty_plan() -> None:
    assert plan_tiers(PLATFORM, sound_facts(PLATFORM), {"web": 2, "lb": 2}) == Plan(slots={"clone shared": 4})


@pytest.mark.parametrize(
    ("replaced", "first"), [("", "undrain shop-web-2"), ("shop-web-2", "remove-backend shop-web-2")]
)
def test_a_load_balancer_leaves_only_when_no_web_server_is_known_to_it_alone(replaced: str, first: str) -> None:
    """A run killed between two load balancers, or a manual change, leaves such backend lists."""
    facts = sound_facts(PLATFORM)
    short = {
        name: server
        for name, server in facts.get(BalancerFacts).reachable["shop-lb-2"].servers.items()
        if name != "shop-web-2"
    }
    tables = {
        **facts.get(BalancerFacts).serving,
        "shop-lb-2": replace(facts.get(BalancerFacts).reachable["shop-lb-2"], servers=short),
    }
    leaving = frozenset({"shop-lb-1", replaced} - {""})
    plan = plan_tiers(PLATFORM, seeing(facts, serving=tables), {"web": 2, "lb": 2}, leaving)
    assert not plan.refusals
    assert first in next(step for step in plan.steps if step.key == "drain shop-lb-1").after
    assert simulate_timeline(plan, {}).keys() == {step.key for step in plan.steps}, "the plan is deadlocked"


def test_a_new_vm_takes_no_name_that_is_still_in_a_backend_list() -> None:
    facts = sound_facts(PLATFORM)
    gone = {"shop-web-3": BackendServer("10.77.1.13:80", 100, False, 0)}
    tables = {
        name: replace(view, servers={**view.servers, **gone})
        for name, view in facts.get(BalancerFacts).reachable.items()
    }
    plan = plan_tiers(PLATFORM, seeing(facts, serving=tables), {"web": 3})
    assert [step.target for step in plan.steps if step.action is Action.CLONE] == ["shop-web-4"]
    assert actions(plan, "shop-web-3") == ["remove-backend"]


def test_a_new_vm_takes_every_step_in_order() -> None:
    plan = plan_tiers(PLATFORM, sound_facts(PLATFORM), {"web": 3})
    assert actions(plan, "shop-web-3") == [
        "clone", "await-clone", "set-hardware", "start", "await-boot", "converge", "check", "add-backend",
        "await-healthy", "serve",
    ]  # fmt: skip
    assert actions(plan, "record") == ["reserve-vmid", "clear-reservations"]
    assert find_ready_steps(plan, frozenset())[0].action is Action.RESERVE_VMID


def test_a_vm_that_leaves_is_drained_before_anything_else() -> None:
    plan = plan_tiers(PLATFORM, sound_facts(PLATFORM, web=3), {"web": 2})
    assert actions(plan, "shop-web-3") == [
        "drain", "await-drain", "remove-backend", "stop", "await-stop", "destroy", "await-destroy"
    ]  # fmt: skip


def test_a_replacement_serves_before_the_old_vm_leaves_and_has_another_name() -> None:
    plan = plan_tiers(PLATFORM, sound_facts(PLATFORM), {"web": 2}, frozenset({"shop-web-1"}))
    (withdraw,) = [step for step in plan.steps if step.action is Action.DRAIN]
    assert withdraw.target == "shop-web-1"
    assert "serve shop-web-3" in withdraw.after


@pytest.mark.parametrize(
    ("change", "before"),
    [
        ({}, "drain"),
        ({"phase": Phase.DRAINING}, "stop"),
        ({"phase": Phase.DRAINING, "running": False, "ssh_open": False}, "destroy"),
    ],
)
def test_one_that_is_backed_up_is_waited_for_where_proxmox_would_refuse(change: dict[str, object], before: str) -> None:
    facts = with_machine(sound_facts(PLATFORM), serving(PLATFORM, "web", 1, locked="backup", **change))
    if change:  # it was drained before the backup began
        away = {
            "shop-web-1": BackendServer("10.77.1.11", 0, True, 0),
            "shop-web-2": BackendServer("10.77.1.12", 100, True, 0),
        }
        facts = seeing(facts, serving=dict.fromkeys(facts.get(BalancerFacts).serving, BackendList(away, "generation")))
    facts = replace(facts, quiet_since={"shop-web-1": AT - 60})
    plan = plan_tiers(PLATFORM, facts, {"web": 2}, frozenset({"shop-web-1"}))
    steps = actions(plan, "shop-web-1")
    assert steps[steps.index("await-unlock") + 1] == before
    assert "to be replaced, once Proxmox has backed it up" in {change.why for change in plan.changes}


def test_a_proxmox_backup_that_began_later_does_not_invalidate_the_approval() -> None:
    facts, gone = sound_facts(PLATFORM), frozenset({"shop-web-1"})
    locked = with_machine(facts, serving(PLATFORM, "web", 1, locked="backup"))
    assert len({plan_tiers(PLATFORM, seen, {"web": 2}, gone).digest for seen in (facts, locked)}) == 1


def test_a_replacement_that_is_given_up_keeps_the_old_vm() -> None:
    lost = Machine("shop-web-3", "web", 1102, "10.77.1.13", clone="no space left", run=RunMemory(clone_attempt=3))
    facts = replace(sound_facts(PLATFORM), record=Record(intents={"shop-web-3": Intent(1102, 3, AT)}))
    plan = plan_tiers(PLATFORM, with_machine(facts, lost), {"web": 2}, frozenset({"shop-web-1"}))
    assert [(refusal.reference, refusal.machine) for refusal in plan.refusals] == [("task-failed", "shop-web-3")]
    assert plan.steps == ()


def test_a_vm_that_is_being_destroyed_is_not_counted_and_another_is_created() -> None:
    dying = serving(PLATFORM, "web", 3, phase=Phase.DRAINING, running=False, ssh_open=False, power="destroying")
    plan = plan_tiers(PLATFORM, with_machine(sound_facts(PLATFORM), dying), {"web": 3})
    assert actions(plan, "shop-web-3") == ["await-destroy"]
    assert "clone" in actions(plan, "shop-web-4")


def test_a_vm_that_was_about_to_leave_is_undrained_first() -> None:
    facts = with_machine(sound_facts(PLATFORM), serving(PLATFORM, "web", 3, phase=Phase.DRAINING, health=""))
    views = {
        name: replace(view, servers={**view.servers, "shop-web-3": BackendServer("10.77.1.13", 0, True, 1)})
        for name, view in facts.get(BalancerFacts).serving.items()
        if isinstance(view, BackendList)
    }
    plan = plan_tiers(PLATFORM, seeing(facts, serving=views), {"web": 4})
    assert plan.steps[1].key == "undrain shop-web-3"
    assert "undrain shop-web-3" in {step.key for step in find_ready_steps(plan, frozenset())}
    assert actions(plan, "shop-web-3") == ["undrain"]


def test_a_vm_that_is_shutting_down_is_started_again_after_it_has_stopped() -> None:
    down = serving(PLATFORM, "web", 2, power="stopping")
    plan = plan_tiers(PLATFORM, with_machine(sound_facts(PLATFORM), down), {"web": 2})
    assert actions(plan, "shop-web-2")[:3] == ["await-stop", "start", "await-boot"]


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"running": False, "ssh_open": False}, ["start", "await-boot", "converge", "check", "serve"]),
        ({"converged": "outdated"}, ["converge", "check", "serve"]),
        ({"health": "the load balancers report it down"}, ["converge", "check", "serve"]),
        ({"renewed": True, "warm": True}, ["serve"]),
    ],
)
def test_a_broken_serving_vm_is_repaired(change: dict[str, object], expected: list[str]) -> None:
    facts = with_machine(sound_facts(PLATFORM), serving(PLATFORM, "web", 2, **change))
    assert actions(plan_tiers(PLATFORM, facts, {"web": 2}), "shop-web-2") == expected


def test_a_leaving_load_balancer_that_took_the_vip_back_hands_it_over_again() -> None:
    leaving = serving(PLATFORM, "lb", 3, phase=Phase.DRAINING, health="")
    facts = seeing(with_machine(sound_facts(PLATFORM), leaving), vip_holders=("shop-lb-3",))
    assert actions(plan_tiers(PLATFORM, facts, {"lb": 2}), "shop-lb-3")[:2] == ["drain", "await-drain"]


def test_a_load_balancer_that_is_shutting_down_is_not_drained_again() -> None:
    leaving = serving(PLATFORM, "lb", 3, phase=Phase.DRAINING, power="stopping")
    facts = with_machine(sound_facts(PLATFORM), leaving)
    assert actions(plan_tiers(PLATFORM, facts, {"lb": 2}), "shop-lb-3")[0] == "await-stop"


def test_a_backend_without_a_vm_is_removed_from_the_backend_lists() -> None:
    facts = sound_facts(PLATFORM)
    ghost = {"shop-web-7": BackendServer("10.77.1.17", 100, False, 0)}
    views = {
        n: replace(v, servers={**v.servers, **ghost})
        for n, v in facts.get(BalancerFacts).serving.items()
        if isinstance(v, BackendList)
    }
    plan = plan_tiers(PLATFORM, seeing(facts, serving=views), {"web": 2})
    assert [step.key for step in plan.steps] == ["remove-backend shop-web-7"]


def same_but(facts: Facts) -> list[Facts]:
    """Return variants of the facts that differ only in details that an approval does not cover."""
    later = replace(facts, at=facts.at + 3600, taken_vmids=facts.taken_vmids | {1102, 1103})
    measured = replace(facts, record=Record(seconds={"clone": 9.0}))
    moved = replace(facts, nodes={name: replace(node, memory_used_mib=9000) for name, node in facts.nodes.items()})
    busy = replace(facts, nodes=facts.nodes | {"pve1": Node("pve1", True, 64, 60, 1 << 18, 1 << 17)})
    return [later, measured, moved, busy]


def test_a_digest_does_not_cover_ids_times_places_or_measurements() -> None:
    facts = sound_facts(PLATFORM)
    digest = plan_tiers(PLATFORM, facts, {"web": 4}).digest
    assert {plan_tiers(PLATFORM, other, {"web": 4}).digest for other in same_but(facts)} == {digest}


def test_a_digest_covers_targets_and_steps() -> None:
    facts = sound_facts(PLATFORM)
    plans = [plan_tiers(PLATFORM, facts, {"web": count}) for count in (2, 3, 4)]
    assert len({plan.digest for plan in plans}) == 3
    claims = [Plan((Step(Action.CLAIM, "show", note=note),)).digest for note in ("web=4", "web=5")]
    assert len(set(claims)) == 2


def test_the_digest_is_known() -> None:
    """It is stored in records and approvals, so it must not change unnoticed between releases."""
    assert plan_tiers(PLATFORM, sound_facts(PLATFORM), {"web": 3}).digest == "bec4df539edd"


def test_a_plan_approved_under_the_old_step_names_resumes_or_asks_for_approval_again() -> None:
    plan, old_digest = plan_tiers(PLATFORM, sound_facts(PLATFORM), {"web": 3}), "e00f7de428a2"
    started = Approval(old_digest, "ann", 0.0, {"up": ("shop-web-3",), "down": (), "claims": ()})
    assert check_approval(plan, old_digest, started) == []
    (refusal,) = check_approval(plan, old_digest, None)
    assert refusal.reference == "plan-changed"
    assert "version of thems-jobs" in refusal.remedy


def clones(*names: str) -> list[Step]:
    """Return steps that clone VMs on one storage: a short call, then a wait, in the same slot."""
    wait = Wait("Proxmox is cloning its disk", 2, 600)
    return [
        step
        for name in names
        for step in chain(
            [Step(Action.CLONE, name, slot="disk"), Step(Action.AWAIT_CLONE, name, wait=wait, slot="disk")]
        )
    ]


def test_slots_limit_the_ready_steps_and_waits_hold_their_slot() -> None:
    steps = clones("a", "b", "c")
    assert [step.key for step in find_ready_steps(Plan(tuple(steps), slots={"disk": 2}), frozenset())] == [
        "clone a",
        "clone b",
    ]
    cloned = Plan(tuple(steps[1:]), slots={"disk": 2})
    assert [step.key for step in find_ready_steps(cloned, frozenset())] == ["await-clone a", "clone b"]
    assert [step.key for step in find_ready_steps(cloned, frozenset({"clone b"}))] == ["await-clone a"]


def test_the_timeline_plays_what_the_runner_would_do() -> None:
    spans = simulate_timeline(
        Plan(tuple(clones("a", "b", "c")), slots={"disk": 2}), {"clone": 2.0, "await-clone": 10.0}
    )
    assert spans == {
        "clone a": (0, 2), "await-clone a": (2, 12), "clone b": (0, 2), "await-clone b": (2, 12),
        "clone c": (12, 14), "await-clone c": (14, 24),
    }  # fmt: skip


def test_a_deadlocked_plan_gives_an_empty_timeline() -> None:
    knot = (Step(Action.START, "a", frozenset({"start b"})), Step(Action.START, "b", frozenset({"start a"})))
    assert simulate_timeline(Plan(knot), {}) == {}


@pytest.mark.parametrize("differs", ["weight", "missing"])
def test_a_load_balancer_leaves_only_when_the_backend_lists_agree(differs: str) -> None:
    """shop-lb-2 is to leave, and the two disagree about shop-web-1, which needs repair."""
    platform = make_platform(balancers=1)
    facts = with_machine(sound_facts(platform, lb=2), serving(platform, "web", 1, health="it returns 500"))
    balancers = facts.get(BalancerFacts)
    name = "shop-lb-1" if differs == "weight" else "shop-lb-2"
    servers = dict(balancers.reachable[name].servers)
    entry = servers.pop("shop-web-1")
    if differs == "weight":
        servers["shop-web-1"] = replace(entry, weight=0)
    facts = facts.updated(replace(balancers, serving={**balancers.serving, name: BackendList(servers, "")}))
    plan = plan_tiers(platform, facts, {"web": 2, "lb": 1})
    assert not plan.refusals
    (withdraw,) = (step for step in plan.steps if step.key == "drain shop-lb-2")
    assert "serve shop-web-1" in withdraw.after


@pytest.mark.parametrize("attempts", ["clone_attempt", "power_attempt"])
def test_a_surplus_vm_that_needed_retries_is_not_rebuilt(attempts: str) -> None:
    surplus = serving(PLATFORM, "web", 3, phase=Phase.BUILDING, running=False, ssh_open=False, **{attempts: 3})
    facts = with_machine(sound_facts(PLATFORM), surplus)
    plan = plan_tiers(PLATFORM, facts, {"web": 2})
    assert actions(plan, surplus.name) == ["destroy", "await-destroy"]
    rest = plan_tiers(PLATFORM, predict.predict_step(PLATFORM, facts, plan, plan.steps[0]), {"web": 2})
    assert [(change.kind, change.machine) for change in rest.changes] == [("remove", surplus.name)]


def test_the_predicted_grace_period_starts_when_a_vm_begins_to_serve() -> None:
    new = serving(PLATFORM, "lb", 3, phase=Phase.BUILDING)
    facts = with_machine(sound_facts(PLATFORM), new)
    stamp = predict.predict_plan(PLATFORM, facts, plan_tiers(PLATFORM, facts, {"lb": 3})).machines[new.name].stamp
    assert stamp is not None
    assert (stamp.phase, stamp.since) == (Phase.SERVING, AT)


def test_removing_a_stale_backend_needs_no_consistent_health() -> None:
    facts = sound_facts(PLATFORM, web=3)
    balancers = facts.get(BalancerFacts)
    servers = {name: entry for name, entry in balancers.reachable["shop-lb-1"].servers.items() if name != "shop-web-1"}
    facts = facts.updated(replace(balancers, serving={**balancers.serving, "shop-lb-1": BackendList(servers, "")}))
    facts = replace(facts, machines={name: vm for name, vm in facts.machines.items() if name != "shop-web-3"})
    plan = plan_tiers(PLATFORM, facts, {"lb": 2})
    assert ([step.key for step in plan.steps], plan.refusals) == (["remove-backend shop-web-3"], ())


def test_a_rebuild_without_a_free_node_is_refused_at_once() -> None:
    platform = make_platform(placement="strict-spread")
    broken = serving(platform, "web", 3, phase=Phase.BUILDING, running=False, locked="destroyed", rebuilding=True)
    plan = plan_tiers(platform, with_machine(sound_facts(platform), broken), {"web": 3})
    assert [refusal.reference for refusal in plan.refusals] == ["node-capacity"]


def test_the_approval_covers_a_vm_that_is_rebuilt_under_a_lower_name() -> None:
    facts = sound_facts(PLATFORM)
    broken = serving(PLATFORM, "web", 5, phase=Phase.BUILDING, running=False, ssh_open=False, locked="destroyed")
    plan = plan_tiers(PLATFORM, with_machine(facts, broken.updated(rebuilding=True)), {"web": 3})
    rest = plan_tiers(PLATFORM, facts, {"web": 3})
    assert not actions(plan, "shop-web-3")
    assert "clone" in actions(rest, "shop-web-3")
    assert covers(approve(plan, "anna", AT, plan.digest), rest)
