"""Rebooting a Proxmox node: what must be moved first, what is missing afterwards, and rebalancing."""

import random
from collections import Counter
from dataclasses import replace
from functools import partial

import pytest

from tests.support.fact_builders import seeing
from tests.support.sample_database_tier import BARE, facts_with_databases, follow, with_writer, without
from tests.support.sample_platforms import AT, make_platform, serving, sound_facts
from thems_jobs.core.facts import Facts, UnmanagedVm
from thems_jobs.core.machines.capacity import exclude_node
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.planners.health import check_platform_health
from thems_jobs.core.planners.node_reboot import RebootCheck, check_reboot
from thems_jobs.core.record import Claim, Lease, Record
from thems_jobs.core.roles.balancer import BalancerFacts
from thems_jobs.core.runs.events import Event
from thems_jobs.core.schema.platform import Platform

ROOMY = make_platform(minimum=1)
TIGHT = make_platform(minimum=2)


def references(found: RebootCheck) -> tuple[list[str], list[str]]:
    return [refusal.reference for refusal in found.missing], [refusal.reference for refusal in found.closed]


def moved(platform: Platform, facts: Facts, names: frozenset[str], node: str, seed: int = 1) -> Facts:
    """Return the facts after these VMs were replaced on other nodes."""
    tiers = {facts.machines[name].tier for name in names}
    targets = {tier: len(facts.list_machines(tier)) for tier in tiers}
    plan = partial(plan_tiers, exclude_node(platform, node), targets=targets, replaced=names)
    return follow(platform, facts, lambda now: plan(facts=now), random.Random(seed))[0]


def test_a_node_that_can_be_spared_may_be_rebooted_at_once() -> None:
    found = check_reboot(ROOMY, sound_facts(ROOMY), "pve2")
    assert references(found) == ([], [])
    assert (found.first, found.later, found.notes) == ((), (), ())


def test_vms_that_a_tier_cannot_spare_are_replaced_elsewhere_first() -> None:
    facts = sound_facts(TIGHT, web=4)
    assert references(check_reboot(TIGHT, facts, "pve2")) == ([], [])
    found = check_reboot(TIGHT, sound_facts(TIGHT), "pve2")
    assert references(found) == ([], ["below-minimum"])
    assert found.first == ("thems-jobs provision --replace shop-web-2 --exclude-node pve2",)
    after = moved(TIGHT, sound_facts(TIGHT), frozenset({"shop-web-2"}), "pve2")
    assert {machine.node for machine in after.list_machines("web")} == {"pve1"}
    again = check_reboot(TIGHT, after, "pve2")
    assert references(again) == ([], [])
    assert again.first == ()
    assert again.later == ("thems-jobs provision --replace shop-web-3",), "the other node has them all"


def test_capacity_claimed_for_an_event_is_maintained() -> None:
    facts = sound_facts(ROOMY, web=4, record=Record(claims=(Claim("gala", {"web": 4}, AT + 60, "anna"),)))
    found = check_reboot(ROOMY, facts, "pve2")
    assert found.closed[0].required == "at least 4"
    assert found.first == ("thems-jobs provision --replace shop-web-2 --replace shop-web-4 --exclude-node pve2",)


@pytest.mark.parametrize(
    ("in_s", "closed"), [(7200 + 60, []), (7200 - 60, ["event-imminent"]), (-60, ["event-imminent"]), (-3601, [])]
)
def test_no_node_is_rebooted_around_an_event_of_the_calendar(in_s: float, closed: list[str]) -> None:
    """Its VMs are claimed an hour ahead, and it lasts an hour."""
    event = Event("gala", AT + in_s, AT + in_s + 3600, {"web": 4}, 3600)
    assert references(check_reboot(ROOMY, sound_facts(ROOMY), "pve2", [event])) == ([], closed)


def test_an_active_run_must_end_first() -> None:
    record = Record(Lease("token", "anna@agent", AT + 60))
    assert references(check_reboot(ROOMY, sound_facts(ROOMY, record=record), "pve2")) == ([], ["lease-held"])


def test_missing_capacity_on_the_other_nodes_is_reported() -> None:
    facts = sound_facts(TIGHT)
    nodes = {**facts.nodes, "pve1": replace(facts.nodes["pve1"], memory_mib=4096)}
    found = check_reboot(TIGHT, replace(facts, nodes=nodes), "pve2")
    assert references(found) == ([], ["below-minimum", "node-capacity"])


def test_the_record_and_templates_that_only_this_node_has_are_named() -> None:
    facts = sound_facts(ROOMY, record_node="pve1")
    found = check_reboot(ROOMY, facts, "pve1")
    assert found.first == ("qm migrate 1000 pve2  # as root on pve1",)
    assert "no thems-jobs command works" in found.notes[0]
    assert "no VMs can be created for web, lb" in found.notes[1]
    assert check_reboot(ROOMY, facts, "pve2").notes == ()


# The database


def test_one_member_of_three_can_be_down_and_two_cannot() -> None:
    platform = replace(BARE, tiers={**BARE.tiers, "web": replace(BARE.tiers["web"], minimum=1)})
    facts = facts_with_databases(platform)
    assert references(check_reboot(platform, facts, "pve3")) == ([], [])
    crowded = replace(facts, machines={**facts.machines, "shop-db-2": serving(platform, "db", 2, "pve3")})
    found = check_reboot(platform, with_writer(crowded, "shop-db-2"), "pve3")
    assert references(found) == ([], ["below-minimum"])
    assert found.closed[0].required == "at least 2"
    assert found.first == ("thems-jobs provision --replace shop-db-2 --exclude-node pve3",), "the writer moves first"
    after = moved(platform, crowded, frozenset({"shop-db-2"}), "pve3")
    assert references(check_reboot(platform, after, "pve3")) == ([], [])


def test_when_all_members_were_moved_one_returns_to_the_node() -> None:
    facts = facts_with_databases(BARE)
    there = {name: replace(machine, node="pve1") for name, machine in facts.machines.items() if machine.tier == "db"}
    found = check_reboot(BARE, replace(facts, machines={**facts.machines, **there}), "pve3")
    assert found.later == ("thems-jobs provision --replace shop-db-3",)
    assert Counter(machine.node for machine in there.values()) == {"pve1": 3}


# Health after the reboot


def test_a_vm_that_is_still_down_is_reported_once() -> None:
    facts = facts_with_databases(BARE)
    assert check_platform_health(BARE, facts) == []
    off = without(BARE, facts, "shop-db-2", lambda machine: replace(machine, running=False, ssh_open=False))
    assert [(r.reference, r.measured) for r in check_platform_health(BARE, off)] == [
        ("platform-degraded", "2 of 3 serving (shop-db-2: switched off)")
    ]


def test_an_offline_node_is_reported_with_its_vms() -> None:
    facts = sound_facts(ROOMY)
    rest = {name: machine for name, machine in facts.machines.items() if machine.node != "pve2"}
    gone = tuple(UnmanagedVm(m.vmid, m.name, "shop", "node pve2 is offline") for m in facts.machines.values()
                 if m.node == "pve2")  # fmt: skip
    nodes = {**facts.nodes, "pve2": replace(facts.nodes["pve2"], online=False)}
    balancers = {name: view for name, view in facts.get(BalancerFacts).serving.items() if name in rest}
    facts = seeing(facts, machines=rest, unreachable_vms=gone, nodes=nodes, serving=balancers)
    found = check_reboot(ROOMY, facts, "pve1")
    assert [refusal.subject for refusal in found.missing] == ["node pve2", "tier web", "tier lb"]
    assert "VM 1101 (shop-web-2): node pve2 is offline" in found.missing[1].measured
    assert found.later == ()
    assert [refusal.reference for refusal in found.closed][:2] == ["below-minimum", "below-minimum"]


def test_a_load_balancer_that_missed_a_change_is_corrected_by_provision() -> None:
    """It was down while a web server was created, so its backend list lacks that server."""
    facts = sound_facts(ROOMY)
    view = facts.get(BalancerFacts).reachable["shop-lb-2"]
    old = replace(view, servers={"shop-web-1": view.servers["shop-web-1"]})
    found = check_platform_health(ROOMY, seeing(facts, serving={**facts.get(BalancerFacts).serving, "shop-lb-2": old}))
    assert [(refusal.subject, refusal.remedy) for refusal in found] == [
        ("shop-web-2", "Correct it: thems-jobs provision.")
    ]


def test_load_balancers_that_disagree_make_the_platform_unhealthy() -> None:
    facts = sound_facts(ROOMY)
    assert [r.reference for r in check_platform_health(ROOMY, seeing(facts, vip_holders=()))] == ["vip-holder"]
    view = facts.get(BalancerFacts).reachable["shop-lb-2"]
    down = replace(view, servers={**view.servers, "shop-web-1": replace(view.servers["shop-web-1"], up=False)})
    facts = seeing(facts, serving={**facts.get(BalancerFacts).serving, "shop-lb-2": down})
    assert [r.reference for r in check_platform_health(ROOMY, facts)] == ["balancers-disagree"]
