"""A VM that is being removed runs until its logs are shipped, for at most a day, and blocks nothing."""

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
LEFT = ["switch-off", "await-stop", "destroy-idle", "await-destroy"]
SENT = ["flush-logs", "await-logs"]


def seen(health: str, web: int = 3) -> Facts:
    """Return facts with one surplus web server and a log server whose health is `health`."""
    facts, monitor = sound_facts(PLATFORM, web), serving(PLATFORM, "monitor", 1)
    machines = {**facts.machines, monitor.name: monitor}
    return replace(facts, machines=machines).updated(LogServerFacts({monitor.name: health}))


def planned(facts: Facts, web: int = 2) -> Plan:
    plan = plan_tiers(PLATFORM, facts, {"web": web})
    assert not plan.refusals
    return plan


def done_to(plan: Plan, name: str) -> list[str]:
    return [str(step.action) for step in plan.steps if step.target == name]


def held() -> Facts:
    """Return the facts after the surplus VM was removed from service while the log server was down."""
    facts = seen("it does not respond")
    return predict.predict_plan(PLATFORM, facts, planned(facts))


def test_an_unfinished_web_server_in_the_backend_list_flushes_its_logs() -> None:
    facts, new = seen("ok"), serving(PLATFORM, "web", 3, phase=Phase.BUILDING)
    assert {*SENT} <= {*done_to(planned(replace(facts, machines={**facts.machines, new.name: new})), new.name)}


def test_an_unfinished_load_balancer_that_holds_the_vip_flushes_its_logs() -> None:
    facts, new = seen("ok", web=2), serving(PLATFORM, "lb", 1, phase=Phase.BUILDING)
    facts = replace(facts, machines={**facts.machines, new.name: new})
    assert {*SENT} <= {*done_to(plan_tiers(PLATFORM, facts, {"lb": 1}, frozenset({new.name})), new.name)}


def test_logs_are_flushed_before_the_vm_is_stopped() -> None:
    steps = done_to(planned(seen("ok")), "shop-web-3")
    assert steps == ["drain", "await-drain", "remove-backend", *SENT, "stop", "await-stop", "destroy", "await-destroy"]


def test_while_the_log_server_is_down_the_vm_is_held_and_the_plan_ends() -> None:
    before = seen("it does not respond")
    assert done_to(planned(before), "shop-web-3") == ["drain", "await-drain", "remove-backend", "hold-for-logs"]
    facts = held()
    assert facts.machines["shop-web-3"].phase is Phase.SENDING
    assert [machine.name for machine in facts.list_machines("web")] == ["shop-web-1", "shop-web-2"]
    assert planned(facts).steps == ()


def test_an_approval_holds_whether_the_log_server_is_up_or_down() -> None:
    assert planned(seen("ok")).digest == planned(seen("it does not respond")).digest
    back = held().updated(LogServerFacts({"shop-monitor-1": "ok"}))
    assert planned(back).approval_scope == (), "the later cleanup needs no approval"


def test_a_later_run_removes_the_vm_once_its_logs_are_shipped_or_after_a_day() -> None:
    facts = held()
    back = facts.updated(LogServerFacts({"shop-monitor-1": "ok"}))
    assert done_to(planned(back), "shop-web-3") == [*SENT, *LEFT]
    assert done_to(planned(replace(facts, at=AT + DAY_S - 1)), "shop-web-3") == []
    assert done_to(planned(replace(facts, at=AT + DAY_S + 1)), "shop-web-3") == LEFT


def test_stuck_logs_do_not_stop_a_run() -> None:
    facts = seen("ok")
    stuck = facts.machines["shop-web-3"].updated(lines=LOGS_STUCK)
    facts = replace(facts, machines={**facts.machines, stuck.name: stuck})
    assert done_to(planned(facts), "shop-web-3")[-1] == "hold-for-logs"


def test_a_held_vm_is_removed_at_once_if_a_new_vm_needs_its_capacity() -> None:
    facts = held()
    reserve = PLATFORM.proxmox.memory_reserve_mib
    used = {name: sum(PLATFORM.tiers[m.tier].memory_mib for m in facts.machines.values() if m.node == name)
            for name in facts.nodes}  # fmt: skip
    full = replace(facts, nodes={name: Node(name, True, 64, 0, reserve + mib) for name, mib in used.items()})
    plan = planned(full, web=3)
    assert done_to(plan, "shop-web-3")[:4] == LEFT  # then its name is free, too
    (clone,) = [step for step in plan.steps if step.action == "clone"]
    assert "await-destroy shop-web-3" in clone.after


@pytest.mark.parametrize("health", ["ok", "it does not respond"])
def test_the_log_server_does_not_wait_for_its_own_logs(health: str) -> None:
    plan = plan_tiers(PLATFORM, seen(health, web=2), {"monitor": 1}, frozenset({"shop-monitor-1"}))
    assert not {"flush-logs", "await-logs", "hold-for-logs"} & {*done_to(plan, "shop-monitor-1")}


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
        assert [change.machine for change in rest.changes if change.kind == "create"] == ["shop-lb-3"], step.key


@pytest.mark.parametrize(("health", "flushed"), [("ok", True), ("it does not respond", False)])
def test_a_plan_that_holds_no_vm_flushes_logs_only_while_the_log_server_is_up(health: str, flushed: bool) -> None:
    steps = done_to(plan_tiers(PLATFORM, seen(health), {"web": 2}, patient=False), "shop-web-3")
    assert ("flush-logs" in steps, "stop" in steps) == (flushed, True)
