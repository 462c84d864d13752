"""Other people, and Proxmox itself, work on the platform's VMs too."""

import pytest

from tests.simulation.schedules import scale_wish
from tests.simulation.test_os_upgrade import begin, done
from thems_jobs.core.outcome import ExitCode
from thems_jobs.jobs import scale


def test_an_administrator_s_tags_outlast_each_phase() -> None:
    schedule = begin()
    old = schedule.in_use("web")
    for vm in old:
        vm.tags = tuple(sorted((*vm.tags, "cost-centre-4711")))
    done(schedule)
    assert [set(vm.tags) for vm in old] == [{"cost-centre-4711", "phase-kept", "thems", "tier-web"}] * len(old)


@pytest.mark.parametrize(("share", "code"), [(0.5, ExitCode.OK), (2, ExitCode.REFUSED)])
def test_scaling_waits_for_the_backup_of_the_record_vm(share: float, code: ExitCode) -> None:
    schedule = begin()
    platform, world = schedule.platform, schedule.world
    world.back_up(world.vms[platform.proxmox.record_vmid], share * platform.timeouts.proxmox_backup_s)
    count = len(schedule.in_use("web")) + 1
    gala = scale.Parameters({"web": count}, schedule.clock.now() + 86400, "gala", by="anna")
    outcome = schedule.run(scale_wish(platform, gala))
    assert outcome
    assert outcome.exit is code, outcome.message
    assert len(schedule.in_use("web")) == count - (code is not ExitCode.OK)
