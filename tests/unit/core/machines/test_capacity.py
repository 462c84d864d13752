"""Tier targets, removal order, and placement of new VMs."""

from collections import Counter
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.sample_platforms import AT, make_platform, serving, sound_facts
from thems_jobs.core.facts import Machine, Node, Phase, Storage, Unknown
from thems_jobs.core.machines.capacity import (
    NodeCapacity,
    compute_free_capacity,
    compute_target,
    compute_targets,
    place,
    sort_for_removal,
)
from thems_jobs.core.machines.storage import get_free_storage_mib
from thems_jobs.core.record import Claim, Record

PLATFORM = make_platform()
WEB = PLATFORM.tiers["web"]


def claim(name: str, count: int, ends_in_s: float = 60, tier: str = "web") -> Claim:
    return Claim(name, {tier: count}, AT + ends_in_s, "anna")


@pytest.mark.parametrize(
    ("claims", "expected"),
    [
        ((), 2),
        ((claim("show", 6),), 6),
        ((claim("show", 4), claim("sale", 6)), 6),
        ((claim("show", 6), claim("sale", 4)), 6),
        ((claim("show", 1),), 2),
        ((claim("show", 6, tier="db"),), 2),
    ],
)
def test_a_target_is_the_baseline_or_the_highest_claim(claims: tuple[Claim, ...], expected: int) -> None:
    assert compute_target("web", WEB, claims) == expected


def test_an_expired_claim_is_ignored() -> None:
    record = Record(claims=(claim("over", 8, -1), claim("now ending", 7, 0), claim("live", 5, 1)))
    assert compute_targets(PLATFORM, sound_facts(PLATFORM, record=record)) == {"web": 5, "lb": 2}


def test_an_unreadable_record_gives_the_baseline() -> None:
    assert compute_targets(PLATFORM, sound_facts(PLATFORM, record=Unknown("gone"))) == {"web": 2, "lb": 2}


def order(*machines: Machine, last: tuple[str, ...] = ()) -> list[int]:
    return [int(machine.name.rpartition("-")[2]) for machine in sort_for_removal(machines, last)]


def web(number: int, node: str = "pve1", **changes: object) -> Machine:
    return serving(PLATFORM, "web", number, node, **changes)


def test_the_removal_order_is_draining_building_unhealthy_healthy() -> None:
    machines = [
        web(1),
        web(2, health="the load balancers report it down"),
        web(3, phase=Phase.BUILDING),
        web(4, phase=Phase.DRAINING),
        web(5, running=False),
        web(6, ssh_open=False),
    ]
    assert order(*machines) == [4, 3, 6, 5, 2, 1]


def test_a_vm_in_a_proxmox_backup_is_the_last_healthy_one_to_be_removed() -> None:
    assert order(web(1), web(2), web(3, was_locked=True), web(4, running=False, was_locked=True)) == [4, 2, 1, 3]


def test_of_serving_vms_one_from_the_fullest_node_is_removed_first() -> None:
    assert order(web(1, "pve1"), web(2, "pve1"), web(3, "pve1"), web(4, "pve2")) == [3, 2, 4, 1]


def test_a_vm_with_an_administrators_additions_stays_unless_its_node_is_the_fullest() -> None:
    added = ("place in the backup job night",)
    assert order(web(1, "pve3"), web(2, "pve1"), web(3, "pve2", additions=added)) == [2, 1, 3]
    assert order(web(1, additions=added), web(2, additions=added), web(3, "pve2")) == [2, 3, 1]


def test_a_vm_that_is_removed_last_still_counts_towards_its_node() -> None:
    five = [web(1, "pve2"), web(2, "pve3"), web(3, "pve1"), web(4, "pve2"), web(5, "pve3")]
    assert order(*five) == [5, 4, 3, 2, 1]
    assert order(*five, last=("shop-web-5",)) == [4, 2, 3, 1, 5]
    draining = [*five[:4], web(5, "pve3", phase=Phase.DRAINING)]
    assert order(*draining, last=("shop-web-5",))[-1] == 5


@given(st.lists(st.integers(0, 4), min_size=1, max_size=9), st.data())
def test_no_node_is_left_with_two_while_another_loses_its_last(nodes: list[int], data: st.DataObject) -> None:
    machines = [web(number, f"pve{node}") for number, node in enumerate(nodes, 1)]
    last = data.draw(st.sampled_from([(), *((machine.name,) for machine in machines)]))
    leaving = sort_for_removal(machines, last)
    staying = leaving[data.draw(st.integers(0, len(machines) - 1)) :]
    assert not last or staying[-1].name == last[0]
    crowd = Counter(machine.node for machine in staying)
    assert max(crowd.values()) == 1 or crowd.keys() == {machine.node for machine in machines}


def test_a_reservation_goes_before_a_clone_whether_or_not_that_has_finished() -> None:
    reserved, cloned = (
        Machine("shop-web-1", "web", 1100, "10.77.1.11"),
        Machine("shop-web-4", "web", 1103, "10.77.1.14"),
    )
    for later in (replace(cloned, clone="cloning"), replace(cloned, exists=True)):
        assert order(reserved, later) == [1, 4]


def test_ten_is_higher_than_nine() -> None:
    assert order(web(9), web(10)) == [10, 9]


@given(st.permutations([web(n, f"pve{n % 3}") for n in range(1, 8)]))
def test_the_removal_order_does_not_depend_on_the_input_order(machines: list[Machine]) -> None:
    assert order(*machines) == order(*[web(n, f"pve{n % 3}") for n in range(1, 8)])


@given(st.lists(st.tuples(st.integers(0, 3), st.integers(0, 9000), st.integers(0, 12)), max_size=5), st.integers(0, 20))
def test_no_node_is_allocated_more_than_it_has(sizes: list[tuple[int, int, int]], count: int) -> None:
    free = [NodeCapacity(f"pve{n}", memory, cores, crowd) for n, (crowd, memory, cores) in enumerate(sizes)]
    chosen = place(WEB, count, free)
    assert len(chosen) <= count
    for room in free:
        mine = chosen.count(room.node)
        assert mine * WEB.memory_mib <= max(0, room.memory_mib)
        assert mine * WEB.cores <= max(0, room.cores)
    if len(chosen) < count:
        left = [NodeCapacity(r.node, r.memory_mib - chosen.count(r.node) * WEB.memory_mib,
                     r.cores - chosen.count(r.node) * WEB.cores, 0) for r in free]  # fmt: skip
        assert not any(room.fits(WEB) for room in left), "capacity was left unused"


@given(st.lists(st.integers(0, 3), min_size=1, max_size=5), st.integers(0, 12))
def test_vms_are_spread_evenly_over_nodes_with_free_capacity(crowds: list[int], count: int) -> None:
    free = [NodeCapacity(f"pve{n}", 1 << 20, 1000, crowd) for n, crowd in enumerate(crowds)]
    chosen = place(WEB, count, free)
    after = [room.of_tier + chosen.count(room.node) for room in free]
    grown = [crowd for crowd, room in zip(after, free, strict=True) if chosen.count(room.node)]
    assert len(chosen) == count
    assert not grown or max(grown) - min(after) <= 1


def test_strict_spread_puts_no_two_on_a_node() -> None:
    tier = make_platform(placement="strict-spread").tiers["web"]
    free = [
        NodeCapacity("pve1", 1 << 20, 100, 0),
        NodeCapacity("pve2", 1 << 20, 100, 1),
        NodeCapacity("pve3", 1 << 20, 100, 0),
    ]
    assert sorted(place(tier, 3, free)) == ["pve1", "pve3"]


def test_free_capacity_excludes_allocated_resources_and_the_proxmox_reserve() -> None:
    facts = sound_facts(PLATFORM, nodes={"pve1": Node("pve1", True, 8, 4, 10_000, 3_000)})
    (room,) = compute_free_capacity(PLATFORM, facts, "web", {"pve1": [WEB]})
    there = 1_024 + 512  # a web server and a load balancer
    assert room == NodeCapacity("pve1", 10_000 - 3_000 - 2_048 - there - 1_024, 8 * 4.0 - 4 - (2 + 1) - 2, 1)


@pytest.mark.parametrize(
    ("changes", "memory_mib", "cores"),
    [
        ({"memory_mib": 4_096, "cores": 6}, 4_096, 6),  # created when its tier was larger
        ({"stamp": None, "configured": False, "locked": "clone"}, 1_024, 2),
        ({"exists": False, "clone": "cloning"}, 1_024, 2),
        ({"exists": False, "clone": "no space left on device"}, 0, 0),
        ({"template": True}, 0, 0),
    ],
)
def test_a_vm_counts_with_its_current_or_planned_size(changes: dict[str, object], memory_mib: int, cores: int) -> None:
    facts = sound_facts(PLATFORM, web=0, lb=0, nodes={"pve1": Node("pve1", True, 8, 0, 10_000, 0)})
    (empty,) = compute_free_capacity(PLATFORM, facts, "web", {})
    (room,) = compute_free_capacity(PLATFORM, replace(facts, machines={"shop-web-1": web(1, **changes)}), "web", {})
    assert (empty.memory_mib - room.memory_mib, empty.cores - room.cores) == (memory_mib, cores)


def test_nodes_that_are_offline_undeclared_or_without_the_storage_have_no_capacity() -> None:
    nodes = {name: Node(name, name != "pve2", 64, 0, 1 << 18, 0) for name in ("pve1", "pve2", "pve3", "pve4")}
    platform = make_platform(nodes=("pve1", "pve2", "pve3"))
    active = (Storage("shared", "pve1", True, True, 1), Storage("shared", "pve2", True, True, 1),
              Storage("shared", "pve3", True, False, 1), Storage("shared", "pve4", True, True, 1))  # fmt: skip
    seen = compute_free_capacity(platform, sound_facts(platform, nodes=nodes, storages=active), "web", {})
    assert [room.node for room in seen] == ["pve1"]


def test_from_a_storage_that_is_not_shared_clones_stay_on_the_template_s_node() -> None:
    local = tuple(Storage("shared", name, False, True, 1) for name in ("pve1", "pve2"))
    seen = compute_free_capacity(PLATFORM, sound_facts(PLATFORM, storages=local), "web", {})
    assert [room.node for room in seen] == ["pve1"]


def test_free_storage_is_the_minimum_over_the_active_nodes() -> None:
    seen = [Storage("shared", "pve1", True, True, 50), Storage("shared", "pve2", True, True, 40),
            Storage("shared", "pve3", True, False, 0), Storage("local", "pve1", False, True, 1)]  # fmt: skip
    assert get_free_storage_mib(seen, "shared") == 40
    assert get_free_storage_mib(seen, "gone") is None
