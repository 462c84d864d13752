"""Each failing gate gives exactly its own refusal; a healthy platform gives none."""

from dataclasses import replace
from typing import Any

import pytest

from tests.support.fact_builders import seeing, with_machine
from tests.support.sample_platforms import AT, make_platform, serving, sound_facts
from thems_jobs.core.facts import (
    BackendList,
    BackendServer,
    Facts,
    Node,
    Phase,
    Storage,
    TemplateImage,
    Unknown,
    UnmanagedVm,
)
from thems_jobs.core.machines import gates
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.record import Lease
from thems_jobs.core.roles.balancer import BalancerFacts
from thems_jobs.core.roles.registry import compute_tier_usages
from thems_jobs.core.roles.web import plan_additions
from thems_jobs.core.schema.database import Database
from thems_jobs.core.schema.platform import Platform

PLATFORM = make_platform()
DATABASE = make_platform(database=Database(max_connections=80))  # enough for six web servers of ten workers
NARROW = make_platform(maximum=3, web_addresses="10.77.1.11-10.77.1.13")
FULL = {name: Node(name, True, 64, 0, 4096, 2048) for name in ("pve1", "pve2")}
SEEN = sound_facts(PLATFORM).get(BalancerFacts).serving["shop-lb-1"]
assert isinstance(SEEN, BackendList)
HALF_DOWN = replace(SEEN, servers={**SEEN.servers, "shop-web-1": replace(SEEN.servers["shop-web-1"], up=False)})
BY_HAND = BackendList({**SEEN.servers, "test-server": BackendServer("10.0.0.1:80", 1, True, 0)}, "")


def references(platform: Platform, facts: Facts, **wanted: int) -> list[str]:
    return sorted({refusal.reference for refusal in plan_tiers(platform, facts, wanted or {"web": 6}).refusals})


def test_a_healthy_platform_passes_all_gates() -> None:
    assert references(PLATFORM, sound_facts(PLATFORM)) == []


@pytest.mark.parametrize(
    ("reference", "changes"),
    [
        ("no-quorum", {"quorate": False}),
        ("record-unreadable", {"record": Unknown("its description contains no record")}),
        ("unmanaged-vm", {"unmanaged_vms": (UnmanagedVm(1150, "postgres", "lab", "it is in pool 'lab'"),)}),
        ("template-missing", {"templates": {"lb": (TemplateImage("debian", 900, "pve1", AT),)}}),
        ("template-too-old", {"templates": {"web": (TemplateImage("debian", 900, "pve1", AT - 36 * 86400),)}}),
        ("storage-full", {"storages": tuple(Storage("shared", n, True, True, 31 * 1024) for n in ("pve1", "pve2"))}),
        ("node-capacity", {"nodes": FULL}),
        ("node-capacity", {"nodes": {}}),
        ("balancer-unreachable", {"serving": {"shop-lb-1": SEEN, "shop-lb-2": Unknown("no route to host")}}),
        ("no-balancer", {"serving": {}, "vip_holders": ()}),
        ("unknown-backend", {"serving": {"shop-lb-1": BY_HAND, "shop-lb-2": SEEN}}),
        ("vip-holder", {"vip_holders": ()}),
        ("vip-holder", {"vip_holders": ("shop-lb-1", "shop-lb-2")}),
        ("balancers-disagree", {"serving": {"shop-lb-1": HALF_DOWN, "shop-lb-2": SEEN}}),
        ("vmid-range-exhausted", {"taken_vmids": frozenset(range(1100, 1200))}),
    ],
)
def test_one_thing_wrong_is_one_refusal(reference: str, changes: dict[str, Any]) -> None:
    assert references(PLATFORM, sound_facts(PLATFORM, **changes)) == [reference]


def test_a_storage_that_no_node_has_is_refused() -> None:
    plan = plan_tiers(PLATFORM, sound_facts(PLATFORM, storages=()), {"web": 6})
    assert [refusal.reference for refusal in plan.refusals] == ["node-capacity"]
    assert "node pve1 has no access to storage shared" in plan.refusals[0].measured


def test_all_failing_gates_are_reported() -> None:
    facts = sound_facts(
        PLATFORM, quorate=False, vip_holders=(), unmanaged_vms=(UnmanagedVm(1150, "x", "", "it is in no pool"),)
    )
    assert references(PLATFORM, facts) == ["no-quorum", "unmanaged-vm", "vip-holder"]


def test_php_workers_must_fit_the_database() -> None:
    assert references(DATABASE, sound_facts(DATABASE), web=6) == []
    assert references(DATABASE, sound_facts(DATABASE), web=7) == ["database-connections"]


def test_php_workers_must_fit_the_memory_of_the_vm() -> None:
    small, large = (
        replace(
            PLATFORM, tiers={**PLATFORM.tiers, "web": replace(PLATFORM.tiers["web"], memory_mib=mib, php_workers=4)}
        )
        for mib in (512, 768)
    )
    warnings = plan_tiers(small, sound_facts(small), {"web": 3}).warnings
    assert any("512 MiB is too little for 4 PHP workers" in line and "memory_mib to 662," in line for line in warnings)
    assert not plan_tiers(large, sound_facts(large), {"web": 3}).warnings


def test_old_and_new_web_servers_both_count_towards_database_connections() -> None:
    facts = sound_facts(DATABASE, web=6)
    plan = plan_tiers(DATABASE, facts, {"web": 6}, frozenset({"shop-web-1"}))
    assert [refusal.reference for refusal in plan.refusals] == ["database-connections"]


def test_ip_addresses_can_run_out() -> None:
    facts = sound_facts(NARROW, taken_addresses={"10.77.1.13": "a host responds there"})
    assert references(NARROW, facts, web=3) == ["ip-range-exhausted"]


def test_a_target_above_the_maximum_is_refused() -> None:
    assert references(PLATFORM, sound_facts(PLATFORM), web=9) == ["above-maximum"]


def test_a_target_below_the_minimum_is_refused() -> None:
    assert references(PLATFORM, sound_facts(PLATFORM, web=3), web=1) == ["below-minimum"]


def test_a_vm_on_an_offline_node_cannot_be_changed() -> None:
    nodes = {"pve1": Node("pve1", True, 64, 0, 1 << 18, 0), "pve2": Node("pve2", False)}
    facts = sound_facts(PLATFORM, web=3, nodes=nodes)
    facts = replace(facts, machines=facts.machines | {"shop-web-2": serving(PLATFORM, "web", 2, "pve2", running=False)})
    assert references(PLATFORM, facts, web=2) == ["node-offline"]
    assert references(PLATFORM, facts, web=3) == ["node-offline"]


def test_undraining_ignores_failing_gates() -> None:
    views = {name: replace(SEEN, servers={n: replace(s, weight=0) for n, s in SEEN.servers.items()})
             for name in ("shop-lb-1", "shop-lb-2")}  # fmt: skip
    closed = {"quorate": False, "vip_holders": (), "unmanaged_vms": (UnmanagedVm(1150, "x", "", "it is in no pool"),)}
    plan = plan_tiers(PLATFORM, sound_facts(PLATFORM, serving=views, **closed), {"web": 2})
    assert {step.action for step in plan.steps} == {Action.UNDRAIN}
    assert plan.refusals == ()


def test_a_platform_without_load_balancers_creates_them_first() -> None:
    facts = sound_facts(PLATFORM, web=0, lb=0, vip_holders=())
    plan = plan_tiers(PLATFORM, facts, {"web": 2, "lb": 2})
    assert plan.refusals == ()
    serve = {"serve shop-lb-1", "serve shop-lb-2"}
    assert all(serve <= step.after for step in plan.steps if step.action is Action.ADD_BACKEND)


def test_a_load_balancer_that_the_plan_replaces_need_not_be_reachable() -> None:
    facts = sound_facts(PLATFORM)
    facts = seeing(facts, serving={"shop-lb-1": SEEN, "shop-lb-2": Unknown("no route to host")})
    plan = plan_tiers(PLATFORM, facts, {"web": 3, "lb": 2}, frozenset({"shop-lb-2"}))
    assert plan.refusals == ()
    first = {"serve shop-lb-3", "await-destroy shop-lb-2"}
    assert all(first <= step.after for step in plan.steps if step.action is Action.ADD_BACKEND)


def test_load_balancers_that_are_all_down_are_started_although_none_holds_the_vip() -> None:
    facts = sound_facts(
        PLATFORM, vip_holders=(), serving=dict.fromkeys(("shop-lb-1", "shop-lb-2"), Unknown("no route"))
    )
    down = {name: replace(m, running=False, ssh_open=False) for name, m in facts.machines.items() if m.tier == "lb"}
    facts = replace(facts, machines={**facts.machines, **down})
    assert references(PLATFORM, facts, web=3, lb=2) == []
    assert references(PLATFORM, facts, web=3) == ["balancer-unreachable", "no-balancer"]


def test_two_tiers_are_not_allocated_the_same_capacity() -> None:
    there = 2 * 1024 + 512
    room = {"pve1": Node("pve1", True, 64, 0, 2048 + there + 1024 + 512, 0)}
    storages = (Storage("shared", "pve1", True, True, 1 << 20),)
    facts = sound_facts(PLATFORM, web=2, lb=1, nodes=room | {"pve2": Node("pve2", False)}, storages=storages)
    facts = replace(facts, machines={name: replace(m, node="pve1") for name, m in facts.machines.items()})
    assert references(PLATFORM, facts, web=3, lb=2) == []
    assert references(PLATFORM, facts, web=4, lb=2) == ["node-capacity"]


def test_a_held_lease_names_the_holder_and_how_long() -> None:
    refusal = gates.refuse_held_lease(Lease("token", "anna@agent-7", AT + 61.4, AT - 60, "provision"), AT, "UTC")
    assert refusal.reference == "lease-held"
    assert refusal.measured == "held by anna@agent-7 (provision since 2027-01-15 07:59 UTC)"
    assert refusal.remedy.endswith(" in 61 s.")


def test_only_a_vm_that_does_not_run_may_be_removed_by_hand() -> None:
    assert "remove the VM" in gates.refuse_offline("shop-web-1", "its node is offline").remedy
    assert gates.refuse_offline("shop-web-1", "its node hangs", runs=True).remedy.startswith("Leave it alone")


def with_balancer(facts: Facts, number: int, **changes: Any) -> Facts:
    """Return the facts with one more load balancer, which is only queried if it is serving."""
    other = serving(PLATFORM, "lb", number, **changes)
    return replace(facts, machines={**facts.machines, other.name: other})


@pytest.mark.parametrize("phase", [Phase.DRAINING, Phase.BUILDING])
def test_the_vip_holder_must_be_a_serving_load_balancer(phase: Phase) -> None:
    """Otherwise, web servers that still receive its traffic would be stopped."""
    facts = with_balancer(sound_facts(PLATFORM, web=4, vip_holders=("shop-lb-3",)), 3, phase=phase)
    (refusal,) = plan_tiers(PLATFORM, facts, {"web": 2}).refusals
    assert refusal.reference == "vip-holder"
    assert refusal.measured == "held by shop-lb-3, which is not serving"


@pytest.mark.parametrize("phase", [Phase.DRAINING, Phase.BUILDING])
def test_a_holder_that_is_not_serving_releases_the_vip_before_backends_change(phase: Phase) -> None:
    facts = with_balancer(sound_facts(PLATFORM, web=4, vip_holders=("shop-lb-3",)), 3, phase=phase)
    gone = serving(PLATFORM, "web", 4, phase=Phase.DRAINING)  # in no backend list, so it only has to be stopped
    views = {name: replace(SEEN, servers=sound_facts(PLATFORM, web=3).get(BalancerFacts).serving["shop-lb-1"].servers)  # type: ignore[union-attr]
             for name in facts.get(BalancerFacts).serving}  # fmt: skip
    facts = seeing(facts, machines={**facts.machines, gone.name: gone}, serving=views)
    plan = plan_tiers(PLATFORM, facts, {"web": 2, "lb": 2})
    assert plan.refusals == ()
    later = [step for step in plan.steps if step.key in ("drain shop-web-3", "stop shop-web-4")]
    assert len(later) == 2
    assert all("drain shop-lb-3" in step.after for step in later)


def test_a_holder_that_is_being_built_serves_before_backends_change() -> None:
    facts = with_balancer(sound_facts(PLATFORM, web=4, lb=1, vip_holders=("shop-lb-2",)), 2, phase=Phase.BUILDING)
    plan = plan_tiers(PLATFORM, facts, {"web": 2, "lb": 2})
    assert plan.refusals == ()
    assert all("serve shop-lb-2" in step.after for step in plan.steps if step.action is Action.DRAIN)


def disagreeing(**changes: Any) -> Facts:
    """Return facts in which a web server is down for shop-lb-1 and up for shop-lb-2."""
    return sound_facts(PLATFORM, web=2, serving={"shop-lb-1": HALF_DOWN, "shop-lb-2": SEEN}, **changes)


def test_load_balancers_that_disagree_are_named_with_the_state_each_reports() -> None:
    facts = sound_facts(PLATFORM, web=4)
    seen = facts.get(BalancerFacts).serving["shop-lb-2"]
    assert isinstance(seen, BackendList)
    down = {name: replace(server, up=name in ("shop-web-3", "shop-web-4")) for name, server in seen.servers.items()}
    facts = seeing(facts, serving={"shop-lb-1": replace(seen, servers=down), "shop-lb-2": seen})
    refusals = plan_tiers(PLATFORM, facts, {"web": 2}).refusals
    assert [(refusal.subject, refusal.measured) for refusal in refusals] == [
        (name, "down for shop-lb-1, up for shop-lb-2") for name in ("shop-web-1", "shop-web-2")
    ]


def test_a_disagreement_about_a_vm_that_is_being_replaced_is_accepted() -> None:
    """Replacing the VM is how the disagreement is resolved."""
    for name in ("shop-web-1", "shop-lb-1", "shop-lb-2"):
        plan = plan_tiers(PLATFORM, disagreeing(), {"web": 2, "lb": 2}, frozenset({name}))
        assert plan.refusals == (), name


@pytest.mark.parametrize("name", ["shop-web-1", "shop-lb-1"])
def test_a_vm_that_has_just_started_serving_need_not_have_passed_health_checks_yet(name: str) -> None:
    """A run that was killed at that moment can be resumed."""
    facts = disagreeing()
    machine = facts.machines[name]
    assert machine.stamp is not None
    machine = replace(machine, stamp=replace(machine.stamp, since=AT - 2))
    assert references(PLATFORM, replace(facts, machines={**facts.machines, name: machine})) == []


def test_a_wrong_address_in_one_backend_list_is_corrected_at_once() -> None:
    """It is neither ignored nor refused."""
    astray = replace(SEEN, servers={**SEEN.servers, "shop-web-1": BackendServer("10.9.9.9:80", 100, False, 0)})
    plan = plan_tiers(PLATFORM, sound_facts(PLATFORM, serving={"shop-lb-1": astray, "shop-lb-2": SEEN}), {"web": 2})
    assert [step.key for step in plan.steps] == ["undrain shop-web-1"]
    assert plan.refusals == ()
    other_port = {name: replace(server, address=f"{server.address}:8080") for name, server in SEEN.servers.items()}
    facts = sound_facts(PLATFORM, serving={"shop-lb-1": replace(SEEN, servers=other_port), "shop-lb-2": SEEN})
    assert plan_tiers(PLATFORM, facts, {"web": 2}).steps == ()


@pytest.mark.parametrize(
    "view",
    [
        {},
        {"shop-web-1": SEEN.servers["shop-web-1"]},
        {name: replace(server, weight=0) for name, server in SEEN.servers.items()},
        {name: replace(server, weight=10) for name, server in SEEN.servers.items()},
        {**SEEN.servers, "shop-web-9": BackendServer("10.77.1.19:80", 0, False, 0)},
    ],
)
def test_backend_lists_that_differ_after_a_killed_run_are_reconciled(
    view: dict[str, BackendServer],
) -> None:
    facts = sound_facts(PLATFORM, serving={"shop-lb-1": replace(SEEN, servers=view), "shop-lb-2": SEEN})
    plan = plan_tiers(PLATFORM, facts, {"web": 2})
    assert plan.steps
    assert plan.refusals == ()


OFFLINE_BALANCER = UnmanagedVm(1202, "shop-lb-3", "shop", "node pve3 is offline", runs=True)


@pytest.mark.parametrize(
    ("changes", "blocked", "allowed"),
    [
        ({"templates": {}}, Action.CLONE, Action.DRAIN),
        ({"nodes": {}}, Action.STOP, Action.REMOVE_BACKEND),
        ({"unreachable_vms": (UnmanagedVm(1150, "", "shop", "node pve3 is offline"),)}, Action.CLONE, Action.DRAIN),
        ({"unreachable_vms": (OFFLINE_BALANCER,)}, Action.DRAIN, Action.CONVERGE),
    ],
)
def test_a_gate_blocks_only_the_steps_that_it_concerns(
    changes: dict[str, Any], blocked: Action, allowed: Action
) -> None:
    facts = sound_facts(PLATFORM, **changes)
    usages = compute_tier_usages(PLATFORM, facts)
    assert gates.check_gates(PLATFORM, facts, usages, [Step(blocked, "shop-web-1", node="pve1")], ())
    assert not gates.check_gates(PLATFORM, facts, usages, [Step(allowed, "shop-web-1")], ())


def test_a_vm_that_is_only_reserved_is_on_no_offline_node() -> None:
    facts = with_machine(sound_facts(PLATFORM), "shop-web-2", exists=False, node="")
    assert not gates.check_nodes(facts, [Step(Action.CLONE, "shop-web-2")])


def test_a_load_balancer_on_an_offline_node_may_be_the_vip_holder() -> None:
    taken = {PLATFORM.balancing.vip: "a host responds there"}
    facts = sound_facts(PLATFORM, vip_holders=(), taken_addresses=taken, unreachable_vms=(OFFLINE_BALANCER,))
    assert references(PLATFORM, facts) == ["node-offline"]
    assert not gates.check_free_vip(PLATFORM, facts, "lb")


def test_load_balancers_may_disagree_about_a_vm_that_does_not_serve() -> None:
    facts = with_machine(disagreeing(), "shop-web-1", phase=Phase.DRAINING)
    assert not plan_additions(PLATFORM, facts, [Step(Action.CLONE, "shop-web-3")], {}).refusals
