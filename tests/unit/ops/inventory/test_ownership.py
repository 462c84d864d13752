"""Classifying VMs as managed, unmanaged or orphaned, and their share of a node's capacity."""

from dataclasses import replace
from typing import Any

import pytest
from rich.console import Console

from thems_jobs import resources
from thems_jobs.clients.proxmox import Resources, VmConfig, VmRow
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.facts import SERVED, Facts, ImageStamp, Node, Phase, Stamp, TemplateStage
from thems_jobs.core.machines.gates import check_unmanaged_vms
from thems_jobs.core.machines.identity import (
    build_tags,
    describe_orphaned_vm,
    find_free_names,
    list_unreachable_vms,
    read_stamp,
    write_stamp,
)
from thems_jobs.core.machines.image import write_image_stamp
from thems_jobs.core.plan import Plan
from thems_jobs.core.record import Intent, Record
from thems_jobs.ops.inventory.ownership import (
    classify_vms,
    compute_other_usage,
    drop_unreachable,
    select_candidate_rows,
)
from thems_jobs.output.status import render_status

PLATFORM = read_platform(resources.find_resource("platforms", "lab.yaml"), {})


def row(vmid: int, name: str, **changes: Any) -> VmRow:
    values: dict[str, Any] = {"pool": "shop", "lock": "", "kind": "qemu"} | changes
    return VmRow(vmid, name, "pve1", values["pool"], (), False, "stopped", values["lock"], 512, 1, values["kind"])


def config(vmid: int, name: str, lock: str = "", phase: Phase = Phase.BUILDING) -> VmConfig:
    stamp = Stamp("shop", name, vmid, name.split("-")[1], phase)
    return VmConfig(name, write_stamp(stamp), "digest", build_tags(stamp), lock, False, 0.0, {})


def test_a_vmid_that_a_container_took_is_given_up() -> None:
    record = Record(intents={"shop-web-3": Intent(1102, 1, 0.0)})
    container = row(1102, "cache", kind="lxc")
    rows, _ = select_candidate_rows(PLATFORM, Resources((container,), {}, ()), record)
    assert rows == [container]
    machines, unmanaged, _ = classify_vms(PLATFORM, record, {container: None})
    assert machines["shop-web-3"].clone == "VM 1102 is taken: it is a container"
    assert not machines["shop-web-3"].exists
    assert not unmanaged


@pytest.mark.parametrize("name", ["shop-web-51", "shop-cache-1"])
@pytest.mark.parametrize("lock", ["", "clone"])
def test_a_vm_reserved_for_an_undeclared_name_is_unmanaged(name: str, lock: str) -> None:
    record = Record(intents={name: Intent(1102, 1, 0.0)})
    assert classify_vms(PLATFORM, record, {}) == ({}, [], [])
    machines, unmanaged, orphaned = classify_vms(PLATFORM, record, {row(1102, name): config(1102, name, lock)})
    assert (machines, orphaned) == ({}, [])
    assert [vm.name for vm in unmanaged] == [name]


def test_a_killed_clone_without_name_and_pool_is_orphaned_not_unmanaged() -> None:
    """Any other unnamed VM in the range is unmanaged, and so is one with a different lock."""
    left = replace(config(1102, "shop-web-3", "clone"), name="", description=" qmclone temporary file")
    _, unmanaged, orphaned = classify_vms(PLATFORM, Record(), {row(1102, "", pool="", lock="clone"): left})
    assert ([vm.vmid for vm in orphaned], unmanaged) == ([1102], [])
    for other in (replace(left, lock=""), replace(left, lock="backup"), replace(left, description="mine")):
        _, unmanaged, orphaned = classify_vms(PLATFORM, Record(), {row(1102, "", pool="", lock="clone"): other})
        assert ([vm.vmid for vm in unmanaged], orphaned) == ([1102], [])


def test_a_renamed_standby_vm_blocks_nothing() -> None:
    """It still holds the IP address of its old name. A renamed VM that serves or was started is unmanaged."""
    for phase, status, foreign in (
        (Phase.READY, "stopped", False),
        (Phase.READY, "running", True),
        (Phase.SERVING, "stopped", True),
    ):
        renamed = replace(config(1102, "shop-web-3", phase=phase), name="postgres")
        seen = replace(row(1102, "postgres"), status=status)
        machines, unmanaged, orphaned = classify_vms(PLATFORM, Record(), {seen: renamed})
        assert (machines, bool(unmanaged), bool(orphaned)) == ({}, foreign, not foreign)
    facts = Facts(0.0, Record(), orphaned_vms=tuple(classify_vms(PLATFORM, Record(), {row(1102, "postgres"): replace(
        config(1102, "shop-web-3", phase=Phase.READY), name="postgres")})[2]))  # fmt: skip
    assert find_free_names(PLATFORM, "web", facts, 3) == ["shop-web-1", "shop-web-2", "shop-web-4"]


@pytest.mark.parametrize(
    ("options", "memory_mib", "cores"),
    [
        ({"memory": "2048", "cores": "4"}, 2048, 4),
        ({"memory": "current=2048", "cores": "2", "sockets": "2"}, 2048, 4),
        ({}, 512, 1),
    ],
)
def test_a_vm_s_size_comes_from_its_configuration(options: dict[str, str], memory_mib: int, cores: int) -> None:
    seen = replace(config(1102, "shop-web-3"), options=options)
    machines, _, _ = classify_vms(PLATFORM, Record(), {row(1102, "shop-web-3"): seen})
    assert (machines["shop-web-3"].memory_mib, machines["shop-web-3"].cores) == (memory_mib, cores)
    machines, _, _ = classify_vms(PLATFORM, Record(), {row(1102, "shop-web-3"): replace(seen, tags=())})
    assert (machines["shop-web-3"].memory_mib, machines["shop-web-3"].cores) == (0, 0)  # as the template left it


def test_other_usage_of_a_node_excludes_managed_vms() -> None:
    machines, _, _ = classify_vms(PLATFORM, Record(), {row(1102, "shop-web-3"): config(1102, "shop-web-3")})
    rows = (row(1102, "shop-web-3"), row(5000, "postgres", pool=""))
    seen = Resources(rows, {"pve1": Node("pve1", True, 8, 2, 4096, 1024)}, ())
    assert compute_other_usage(seen, machines.values()) == {"pve1": Node("pve1", True, 8, 1, 4096, 512)}


def test_a_vm_that_is_being_created_is_not_classified_yet() -> None:
    """It has no pool or name yet, so a template that is being built looks like any other VM."""
    nameless = VmConfig("", "", "digest", (), "create", False, 0.0, {})
    assert classify_vms(PLATFORM, Record(), {row(1199, "", pool=""): nameless}) == ({}, [], [])


def test_an_interrupted_template_copy_is_orphaned_not_unmanaged() -> None:
    stamp = ImageStamp("shop", "shop-web", 1198, "web", TemplateStage.SEALED, "roles", 1.0)
    lost = VmConfig("shop-web", write_image_stamp(stamp), "digest", (), "clone", False, 0.0, {})
    machines, unmanaged, orphaned = classify_vms(PLATFORM, Record(), {row(1198, "shop-web", pool=""): lost})
    assert (machines, unmanaged) == ({}, [])
    assert [left.vmid for left in orphaned] == [1198]


def test_a_vm_on_an_offline_node_is_not_created_again() -> None:
    """The run that created it died. Only the record identifies it, as Proxmox lists no names for offline nodes."""
    record = Record(intents={"shop-web-3": Intent(1102, 1, 0), "shop-web-4": Intent(1103, 1, 0)})
    nodes = {"pve1": Node("pve1", False)}
    _, unreachable = select_candidate_rows(PLATFORM, Resources((row(1102, ""),), nodes, ()), record)
    assert [vm.name for vm in unreachable] == ["shop-web-3"]
    left = drop_unreachable(record, unreachable)
    assert isinstance(left, Record)
    assert left.intents.keys() == {"shop-web-4"}


def test_a_retained_vm_whose_name_was_reused_blocks_nothing() -> None:
    """Its node was offline, and Proxmox had forgotten its name."""
    old, new = row(1102, "shop-web-3"), row(1103, "shop-web-3")
    seen = {old: config(1102, "shop-web-3", phase=Phase.KEPT), new: config(1103, "shop-web-3")}
    machines, unmanaged, orphaned = classify_vms(PLATFORM, Record(), seen)
    assert machines["shop-web-3"].vmid == 1103
    assert not unmanaged
    assert [describe_orphaned_vm(vm) for vm in orphaned] == [
        "VM 1102 (shop-web-3) on pve1 was left by an OS upgrade; a new VM now has its name"
    ]


def test_a_retained_vm_on_an_offline_node_only_reserves_its_name() -> None:
    kept = replace(row(1102, "shop-web-3"), tags=("phase-kept", "tier-web", "thems"))
    seen = Resources((kept, row(1103, "shop-web-4")), {"pve1": Node("pve1", False)}, ())
    _, unreachable = select_candidate_rows(PLATFORM, seen, Record())
    facts = Facts(0.0, Record(), unreachable_vms=tuple(unreachable))
    assert [vm.name for vm in list_unreachable_vms(PLATFORM, facts, "web")] == ["shop-web-4"]
    assert find_free_names(PLATFORM, "web", facts, 4) == ["shop-web-1", "shop-web-2", "shop-web-5", "shop-web-6"]


def diagnose(vmid: int, name: str, description: str, *tags: str) -> Facts:
    found = VmConfig(name, description, "digest", tags, "", False, 0.0, {})
    return Facts(0.0, Record(), unmanaged_vms=tuple(classify_vms(PLATFORM, Record(), {row(vmid, name): found})[1]))


@pytest.mark.parametrize(
    ("description", "state"), [(config(1100, "shop-web-1").description[:-1], "damaged"), ("Ticket 4711", "missing")]
)
@pytest.mark.parametrize("phase", Phase)
def test_only_a_vm_that_has_served_is_offered_a_new_stamp(description: str, state: str, phase: Phase) -> None:
    facts = diagnose(1100, "shop-web-1", description, "thems", "tier-web", f"phase-{phase}")
    (refusal,) = check_unmanaged_vms(facts)
    assert (refusal.reference, refusal.measured) == ("stamp-damaged", f"the stamp in its Notes is {state}")
    assert read_stamp(refusal.remedy) == (Stamp("shop", "shop-web-1", 1100, "web", phase) if phase in SERVED else None)
    console = Console(width=300, record=True)
    console.print(render_status(PLATFORM, facts, Plan(), {}))
    assert f"{refusal.measured}. {refusal.remedy}" in console.export_text()


@pytest.mark.parametrize(
    ("vmid", "name", "tags", "tier"),
    [
        (1100, "shop-web-1", ("tier-web", "phase-serving"), "web"),
        (1100, "shop-web-1", (), "web"),
        (1100, "shop-web-1", ("tier-db", "phase-serving"), ""),
        (1100, "mailserver", ("tier-web", "phase-serving"), ""),
        (7000, "shop-web-1", ("tier-web", "phase-serving"), ""),
    ],
)
def test_a_vm_without_a_stamp_has_a_tier_only_if_all_else_agrees(
    vmid: int, name: str, tags: tuple[str, ...], tier: str
) -> None:
    assert [vm.tier for vm in diagnose(vmid, name, "", *tags).unmanaged_vms] == [tier]
