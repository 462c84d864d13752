"""A machine that leaves stays on until all its log lines have arrived, for a day at most, and is in nobody's way."""

from dataclasses import replace

import pytest

from tests.support.sample_platforms import AT, make_platform, serving, sound_facts, with_logs
from thems_jobs.core.facts import LOGS_STUCK, Facts, Node, Phase
from thems_jobs.core.plan import Plan, find_ready_steps
from thems_jobs.core.planners import predict
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.roles.monitor import LogServerFacts

PLATFORM = with_logs(make_platform())
DAY_S = 86400.0
LEFT = ["switch-off", "await-stop", "discard", "await-destroy"]
SENT = ["sign-off", "await-lines"]


def seen(keeper: str, web: int = 3) -> Facts:
    """A platform with a web machine too many, and how the machine that keeps all logs is."""
    facts, monitor = sound_facts(PLATFORM, web), serving(PLATFORM, "monitor", 1)
    machines = {**facts.machines, monitor.name: monitor}
    return replace(facts, machines=machines).updated(LogServerFacts({monitor.name: keeper}))


def planned(facts: Facts, web: int = 2) -> Plan:
    plan = plan_tiers(PLATFORM, facts, {"web": web})
    assert not plan.refusals
    return plan


def done_to(plan: Plan, name: str) -> list[str]:
    return [str(step.action) for step in plan.steps if step.target == name]


def held() -> Facts:
    """The surplus machine has left while nobody took its logs."""
    facts = seen("it does not answer")
    return predict.predict_plan(PLATFORM, facts, planned(facts))


def test_its_last_lines_arrive_before_it_is_stopped() -> None:
    steps = done_to(planned(seen("ok")), "shop-web-3")
    assert steps == ["withdraw", "await-drain", "retire", *SENT, "stop", "await-stop", "destroy", "await-destroy"]


def test_while_nobody_takes_them_it_stays_and_nothing_is_left_to_do() -> None:
    before = seen("it does not answer")
    assert done_to(planned(before), "shop-web-3") == ["withdraw", "await-drain", "retire", "hold"]
    facts = held()
    assert facts.machines["shop-web-3"].phase is Phase.SENDING
    assert [machine.name for machine in facts.list_machines("web")] == ["shop-web-1", "shop-web-2"]
    assert planned(facts).steps == ()


def test_an_approval_holds_whether_they_are_taken_or_not() -> None:
    assert planned(seen("ok")).digest == planned(seen("it does not answer")).digest
    back = held().updated(LogServerFacts({"shop-monitor-1": "ok"}))
    assert planned(back).approval_scope == (), "what a later run does needs no approval"


def test_a_later_run_removes_it_once_they_are_taken_and_after_a_day_in_any_case() -> None:
    facts = held()
    back = facts.updated(LogServerFacts({"shop-monitor-1": "ok"}))
    assert done_to(planned(back), "shop-web-3") == [*SENT, *LEFT]
    assert done_to(planned(replace(facts, at=AT + DAY_S - 1)), "shop-web-3") == []
    assert done_to(planned(replace(facts, at=AT + DAY_S + 1)), "shop-web-3") == LEFT


def test_lines_that_do_not_arrive_do_not_stop_a_run() -> None:
    facts = seen("ok")
    stuck = facts.machines["shop-web-3"].updated(lines=LOGS_STUCK)
    facts = replace(facts, machines={**facts.machines, stuck.name: stuck})
    assert done_to(planned(facts), "shop-web-3")[-1] == "hold"


def test_it_goes_at_once_if_a_new_machine_needs_its_room() -> None:
    facts = held()
    reserve = PLATFORM.proxmox.memory_reserve_mib
    used = {name: sum(PLATFORM.tiers[m.tier].memory_mib for m in facts.machines.values() if m.node == name)
            for name in facts.nodes}  # fmt: skip
    full = replace(facts, nodes={name: Node(name, True, 64, 0, reserve + mib) for name, mib in used.items()})
    plan = planned(full, web=3)
    assert done_to(plan, "shop-web-3")[:4] == LEFT  # then its name is free, too
    (clone,) = [step for step in plan.steps if step.action == "clone"]
    assert "await-destroy shop-web-3" in clone.after


@pytest.mark.parametrize("keeper", ["ok", "it does not answer"])
def test_the_machine_that_keeps_them_waits_for_nobody(keeper: str) -> None:
    plan = plan_tiers(PLATFORM, seen(keeper, web=2), {"monitor": 1}, frozenset({"shop-monitor-1"}))
    assert not {"sign-off", "await-lines", "hold"} & {*done_to(plan, "shop-monitor-1")}


@pytest.mark.parametrize("phase", [Phase.SENDING, Phase.KEPT, Phase.READY])
def test_a_vm_that_is_being_destroyed_does_not_change_the_names_of_new_ones(phase: Phase) -> None:
    platform = make_platform(balancers=2)
    dying = serving(platform, "lb", 2, phase=phase, running=False, ssh_open=False, locked="destroyed")
    facts = sound_facts(platform, lb=1)
    facts = replace(facts, machines={**facts.machines, dying.name: dying}, taken_vmids=facts.taken_vmids | {dying.vmid})
    plan = plan_tiers(platform, facts, {"lb": 2})
    assert not plan.refusals
    assert done_to(plan, "shop-lb-2") == ["await-destroy"]
    for step in find_ready_steps(plan, frozenset()):
        rest = plan_tiers(platform, predict.predict_step(platform, facts, plan, step), {"lb": 2})
        assert [change.machine for change in rest.changes if change.kind == "make"] == ["shop-lb-3"], step.key
