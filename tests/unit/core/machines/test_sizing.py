"""Whether a platform's baseline and templates fit on a cluster."""

from dataclasses import replace
from typing import Any

from tests.support.sample_platforms import make_platform
from thems_jobs.core.facts import Node, Storage
from thems_jobs.core.machines.sizing import Totals, check_totals, compute_totals
from thems_jobs.core.schema.platform import Platform

NODES = ("pve1", "pve2", "pve3")


def make_sized(placement: Any = "spread") -> Platform:
    """Return three web servers of 8 GiB and 100 GiB of disk, and two load balancers of 1 GiB and 10 GiB."""
    platform = make_platform(NODES, baseline=3, placement=placement)
    web, lb = platform.tiers["web"], platform.tiers["lb"]
    lb = replace(lb, cores=1, memory_mib=1024, disk_gib=10, template=replace(lb.template, name="lb"))
    return replace(platform, tiers={"web": replace(web, cores=4, memory_mib=8192, disk_gib=100), "lb": lb})


def make_nodes(*free_gib: int, cores: int = 8) -> dict[str, Node]:
    """Return nodes with this much memory beside the reserve and other people's VMs."""
    sizes = zip(NODES, free_gib, strict=False)
    return {name: Node(name, True, cores, 0, (gib + 2 + 4) * 1024, 4 * 1024) for name, gib in sizes}


def make_storages(*free_gib: int, shared: bool = False, kind: str = "lvm") -> list[Storage]:
    return [Storage("shared", n, shared, True, gib * 1024, kind=kind) for n, gib in zip(NODES, free_gib, strict=True)]


ROOMY = make_storages(999, 999, 999)


def list_sentences(*arguments: Any) -> list[str]:
    return [shortfall.sentence for shortfall in check_totals(*arguments)]


def test_the_totals_count_a_template_on_each_node_unless_the_storage_is_shared() -> None:
    assert compute_totals(make_sized()) == Totals(5, 14, 26 * 1024, 320, 330)
    assert compute_totals(make_sized(), make_storages(1, 1, 1, shared=True)).template_disk_gib == 220


def test_too_little_memory_or_too_few_cores_are_one_sentence_each() -> None:
    assert list_sentences(make_sized(), make_nodes(9, 9, 8), ROOMY) == []
    assert list_sentences(make_sized(), make_nodes(9, 8, 8, cores=1), ROOMY) == [
        "5 new VMs need 26.0 GiB of memory, but only 25.0 GiB is free on pve1, pve2, pve3.",
        "5 new VMs need 14 cores, but only 12 can still be allocated on pve1, pve2, pve3.",
    ]


def test_strict_spread_needs_room_on_distinct_nodes() -> None:
    assert list_sentences(make_sized(), make_nodes(64, 64, 4), ROOMY) == []
    (crowded,) = list_sentences(make_sized("strict-spread"), make_nodes(64, 64, 4), ROOMY)
    assert "each on another node, but there is room for 2" in crowded
    assert "pve3 has 4.0 GiB" in crowded
    assert list_sentences(make_sized("strict-spread"), make_nodes(64, 64), ROOMY) == [
        "Tier web needs 3 nodes, one for each VM, but has only pve1, pve2."
    ]


def test_shared_storage_counts_once_and_local_storage_on_each_node() -> None:
    platform, nodes = make_sized(), make_nodes(64, 64, 64)
    assert list_sentences(platform, nodes, make_storages(540, 540, 540, shared=True)) == []
    assert list_sentences(platform, nodes, make_storages(539, 539, 539, shared=True)) == [
        "On storage shared, the new VMs and templates need 540 GiB, where 539 GiB is free."
    ]
    assert list_sentences(make_sized("strict-spread"), nodes, make_storages(220, 220, 209)) == [
        "On storage shared, the new VMs and templates need 210 GiB on pve3, where 209 GiB is free."
    ]


def test_a_vm_goes_to_the_local_storage_that_has_room() -> None:
    assert list_sentences(make_sized(), make_nodes(64, 64, 64), make_storages(999, 999, 110)) == []


def test_thin_storage_is_only_a_warning() -> None:
    for kind, is_warning in (("lvm", False), ("lvmthin", True), ("rbd", True)):
        (found,) = check_totals(make_sized(), make_nodes(64, 64, 64), make_storages(54, 54, 54, kind=kind))
        assert (found.resource, found.is_warning) == ("disk", is_warning)


def test_what_exists_needs_no_more_room() -> None:
    platform, full = make_sized("strict-spread"), make_storages(0, 0, 0)
    templates, vms = {"web": NODES, "lb": NODES}, {"web": NODES, "lb": NODES[:2]}
    assert list_sentences(platform, make_nodes(0, 0, 0), full, vms, templates) == []
    (crowded,) = list_sentences(platform, make_nodes(64, 64, 0), ROOMY, {**vms, "web": NODES[:2]}, templates)
    assert "needs 1 new VM " in crowded


def test_a_storage_that_no_node_has_is_one_sentence() -> None:
    assert len(check_totals(make_sized(), make_nodes(1, 1, 1), [])) == 1
