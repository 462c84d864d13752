"""Proxmox backups (vzdump) during runs: a locked VM keeps serving and is removed only after its backup."""

import random

import pytest

from tests.simulation.schedules import Schedule, make_platform, provision_wish, scale_wish
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.record import Claim
from thems_jobs.jobs import scale

BACKUP_S = 1500.0


def made(web: int, claimed: bool = False) -> Schedule:
    """Return a platform with `web` web servers and, if `claimed`, an expired claim for them."""
    schedule = Schedule(make_platform(random.Random(2)), random.Random(0))
    ended = Claim("show", {"web": web}, schedule.clock.now() - 1, "anna")
    schedule.furnish(web, 2, (ended,) if claimed else ())
    return schedule


def test_scaling_in_prefers_a_vm_that_is_not_being_backed_up() -> None:
    baseline = make_platform(random.Random(2)).tiers["web"].baseline
    schedule = made(baseline + 1, claimed=True)
    newest = schedule.world.vms[1100 + baseline]
    schedule.world.back_up(newest, BACKUP_S)
    began = schedule.clock.now()
    outcome = schedule.run(scale_wish(schedule.platform, scale.Parameters()))
    assert outcome is not None
    assert outcome.exit is ExitCode.OK, outcome.message
    assert schedule.clock.now() - began < BACKUP_S / 2, "it waited for the backup"
    assert newest.vmid in schedule.world.vms


@pytest.mark.parametrize("begins_s", [0.0, 1.0, 5.0, 12.0, 14.5, 18.0, 24.0, 27.0])
def test_a_vm_to_be_replaced_serves_until_its_backup_ends(begins_s: float) -> None:
    """The backup starts before or during the run. If the removal has already begun, it resumes afterwards."""
    schedule = made(2)
    old, waited = schedule.world.vms[1100], list[float]()
    schedule.clock.later(begins_s, lambda: schedule.world.back_up(old, BACKUP_S))
    schedule.clock.later(begins_s, lambda: waited.append(schedule.clock.now()))
    lost = list[str]()

    def watch() -> None:
        balancers = [vm for vm in schedule.world.vms.values() if schedule.world.balances(vm)]
        if old.lock and not begins_s and any(vm.table.get(old.name, ("", 0))[1] < 100 for vm in balancers):
            lost.append(f"{schedule.clock.now():.0f}")
        schedule.monitor.check()

    schedule.world.check = watch
    outcome = schedule.run(provision_wish(schedule.platform, old.name))
    assert outcome is not None
    assert outcome.exit is ExitCode.OK, [outcome.message, *map(str, outcome.refusals)]
    assert old.vmid not in schedule.world.vms
    assert not lost, "its weight was lowered while it was backed up"
    if not begins_s:
        assert [step.detail for step in outcome.steps if step.action == "await-unlock"] == ["Proxmox is backing it up"]
