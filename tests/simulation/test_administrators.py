"""Other people, and Proxmox itself, work on the platform's VMs too."""

import pytest

from tests.simulation.schedules import ROLES, provision_wish, scale_wish
from tests.simulation.session import Faults
from tests.simulation.simulate import play
from tests.simulation.test_os_upgrade import begin, done
from tests.support.sampling import WHOLE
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


@pytest.mark.timeout(0)
def test_each_run_finishes_and_erases_nothing_while_an_administrator_works() -> None:
    assert play(0, 400 if WHOLE else 10, administrator=True)[1] == []


@pytest.mark.xfail(strict=True, reason="a step that changes a template's stamp does not wait for its backup")
def test_a_rollback_waits_for_the_backup_of_a_template() -> None:
    assert play(482, 1, administrator=True)[1] == []


def test_a_replacement_names_what_it_lacks_and_waits_for_ha() -> None:
    schedule = begin()
    vm = schedule.in_use("web")[0]
    vm.ha, vm.backup_job, vm.tags, vm.description = "started", "nightly", (*vm.tags, "dmz"), f"{vm.description}\nMine"
    vm.options |= {"net0": f"{vm.options['net0']},firewall=1", "scsi1": "shared:data", "ide2": "none,media=cdrom"}
    outcome = schedule.run(provision_wish(schedule.platform, vm.name))
    assert outcome
    assert (outcome.exit, [step.action for step in outcome.steps].count("stop")) == (ExitCode.OK, 1)
    why = {change.machine: change.why for change in outcome.plan.changes}[vm.name]
    assert why.endswith("place in the backup job nightly, HA resource, NIC firewall, disk scsi1, tag dmz, Notes")


def test_provision_turns_options_on_and_keeps_the_rest() -> None:
    schedule = begin()
    vm = schedule.in_use("web")[0]
    vm.protection, vm.tags = False, ("dmz",)
    vm.options |= {"onboot": "0", "agent": "0,fstrim_cloned_disks=1"}
    outcome = schedule.run(provision_wish(schedule.platform))
    assert outcome
    assert [step.key for step in outcome.steps] == [f"set-options {vm.name}"]
    assert (vm.protection, vm.options["onboot"], vm.options["agent"]) == (True, "1", "enabled=1,fstrim_cloned_disks=1")
    assert vm.tags == ("dmz", "phase-serving", "thems", "tier-web")


def test_a_failed_change_is_undone_after_the_platform_file_is_reverted(monkeypatch: pytest.MonkeyPatch) -> None:
    schedule = begin()
    with monkeypatch.context() as edited:
        edited.setitem(ROLES, "web", "changed")
        failed = schedule.run(provision_wish(schedule.platform), Faults(playbook_fails=1))
    again = schedule.run(provision_wish(schedule.platform))
    assert failed
    assert again
    assert (failed.exit, again.exit) == (ExitCode.HALTED, ExitCode.OK)
    assert {step.target for step in again.steps if step.action == "converge"} == {
        v.name for v in schedule.in_use("web")
    }
