"""The checks of `doctor` that need no cluster."""

from dataclasses import replace
from ipaddress import IPv4Address
from typing import Literal

import pytest

from tests.simulation.platforms import draft_for_schedules
from thems_jobs.clients.proxmox import VmConfig, VmRow
from thems_jobs.core.checks import Result
from thems_jobs.core.facts import Phase, Stamp
from thems_jobs.core.machines.identity import build_tags, choose_vmids, get_address, write_stamp
from thems_jobs.core.record import Record
from thems_jobs.core.schema.platform import Reach
from thems_jobs.jobs.doctor.machines import check_database_memory, check_moved_vms
from thems_jobs.ops.inventory.ownership import classify_vms

PLATFORM = draft_for_schedules(3)


def test_a_small_database_node_is_a_warning_except_in_a_lab() -> None:
    def list_results(
        memory_mib: int, size: Literal["small", "lab"] = "small", netns: str | None = None
    ) -> list[Result]:
        assert PLATFORM.preset
        tiers = {**PLATFORM.tiers, "db": replace(PLATFORM.tiers["db"], memory_mib=memory_mib)}
        platform = replace(PLATFORM, tiers=tiers, preset=replace(PLATFORM.preset, size=size), reach=Reach(netns))
        return [check.result for check in check_database_memory(platform)]

    assert list_results(512) == [Result.WARNING]
    assert list_results(1024) == list_results(512, size="lab") == list_results(512, netns="netns") == []


@pytest.mark.parametrize(
    ("shift", "phase", "warns"), [(1, Phase.SERVING, True), (0, Phase.SERVING, False), (1, Phase.BUILDING, False)]
)
def test_a_moved_address_range_is_a_warning(shift: int, phase: Phase, warns: bool) -> None:
    name, vmid = f"{PLATFORM.name}-db-1", choose_vmids(PLATFORM.tiers["db"], (), 1)[0]
    stamp, address = Stamp(PLATFORM.name, name, vmid, "db", phase), IPv4Address(get_address(PLATFORM, name))
    row = VmRow(vmid, name, "pve1", PLATFORM.proxmox.pool, (), False, "running", "", 512, 1, "qemu")
    options = {"ipconfig0": f"ip={address + shift}/24"}
    configs = {row: VmConfig(name, write_stamp(stamp), "digest", build_tags(stamp), "", False, 0.0, options)}
    checks = check_moved_vms(classify_vms(PLATFORM, Record(), configs)[0], configs)
    expected = (Result.WARNING, f"{name} has {address + 1} instead of {address}.")
    assert [(check.result, check.measured) for check in checks] == [expected] * warns
