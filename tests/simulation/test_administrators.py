"""Other people, and Proxmox itself, work on the platform's VMs too."""

import random
import re
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from tests.simulation.administrator import play_night, read_status
from tests.simulation.nights import STORAGES, set_up_shop
from tests.simulation.schedules import ROLES, Schedule, make_platform, provision_wish, scale_wish
from tests.simulation.session import Faults, Session
from tests.simulation.simulate import play
from tests.simulation.test_os_rollback import BACK
from tests.simulation.test_os_upgrade import begin, done
from tests.simulation.world import Vm
from tests.simulation.world_templates import NODES, Ansible
from tests.support.sampling import WHOLE, seed
from thems_jobs.cli.notes import add_notes
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.jobs import scale
from thems_jobs.output.approval_prompt import format_approval_prompt
from thems_jobs.run.runner import preview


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
    outcome = scale_for_gala(schedule)
    assert outcome.exit is code, outcome.message
    assert len(schedule.in_use("web")) == count - (code is not ExitCode.OK)


@pytest.mark.timeout(0)
def test_each_run_finishes_and_erases_nothing_while_an_administrator_works() -> None:
    assert play(seed(), 500 if WHOLE else 10, administrator=True)[1] == []


@pytest.mark.parametrize("number", range(100 if WHOLE else 1))
def test_a_night_builds_its_templates_while_an_administrator_works(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    chance = random.Random(seed() + number)
    play_night(set_up_shop(tmp_path, monkeypatch, "lab", chance.choice([*STORAGES]), has_events=True), chance)


@pytest.mark.parametrize("playbook", ["bake", "seal"])
@pytest.mark.parametrize("lock", ["backup", "migrate"])
def test_a_build_outlasts_a_lock_that_begins_during_a_playbook(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, playbook: str, lock: str
) -> None:
    shop, original = set_up_shop(tmp_path, monkeypatch, "lab", "shared-thin", False), getattr(Ansible, playbook)
    locked = list[Vm]()

    def run_and_lock(ansible: Ansible, hosts: Mapping[str, tuple[str, str]], *variables: object) -> object:
        vm = shop.world.get_vm(next(iter(hosts.values()))[0])
        if not locked:
            locked.append(vm)
            shop.world.lock(vm, lock, 600, next(node for node in NODES if node != vm.node) if lock == "migrate" else "")
        return original(ansible, hosts, *variables)

    monkeypatch.setattr(Ansible, playbook, run_and_lock)
    shop.tiers = ["monitor"]
    shop.upgrade(shop.tiers)
    assert locked[0].template


def scale_for_gala(schedule: Schedule) -> Outcome:
    gala = scale.Parameters({"web": len(schedule.in_use("web")) + 1}, schedule.clock.now() + 86400, "gala", by="anna")
    outcome = schedule.run(scale_wish(schedule.platform, gala))
    assert outcome
    return outcome


@pytest.mark.parametrize(("share", "code"), [(0.5, ExitCode.OK), (2, ExitCode.HALTED)])
def test_scaling_waits_for_the_backup_of_a_template(share: float, code: ExitCode) -> None:
    schedule = begin()
    for vm in schedule.world.vms.values():
        if vm.template:
            schedule.world.back_up(vm, share * schedule.platform.timeouts.proxmox_backup_s)
    outcome = scale_for_gala(schedule)
    assert outcome.exit is code, outcome.message
    assert [step.outcome for step in outcome.steps if step.action == "clone"] == ["ok" if share < 1 else "failed"]


@pytest.mark.parametrize("locked", [0, 1])
def test_the_other_copy_of_a_template_is_cloned_during_a_backup(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, locked: int
) -> None:
    shop = set_up_shop(tmp_path, monkeypatch, "lab", "shared-thin", has_events=False)
    copies = [vm for vm in shop.world.vms.values() if vm.name == shop.platform.tiers["web"].template.name]
    shop.world.back_up(copies[locked], 2 * shop.platform.timeouts.proxmox_backup_s)
    wish = scale_wish(shop.platform, scale.Parameters({"web": 4}, shop.clock.now() + 86400, "gala", by="anna"))
    shop.run(partial(wish.job, shop.platform))
    assert (len(shop.list_serving("web")), copies[locked].lock) == (4, "backup")


def test_the_plan_names_a_locked_template_and_copies_one_with_a_further_disk() -> None:
    schedule = begin()
    for vm in (vm for vm in schedule.world.vms.values() if vm.template):
        schedule.world.back_up(vm, 600)
        vm.options |= {"scsi0": f"shared:base-{vm.vmid}-disk-0", "scsi1": f"shared:vm-{vm.vmid}-disk-1"}
    wish = provision_wish(schedule.platform, schedule.in_use("web")[0].name)
    clients = schedule.connect(Session(schedule.world, schedule.chance), schedule.clock)
    plan, facts = preview(add_notes(wish.job(schedule.platform, clients)))
    assert "Proxmox has locked template debian (backup): the run waits until it is unlocked." in plan.notes
    assert not facts.templates["web"][0].can_link


def test_scaling_follows_a_template_that_is_migrated() -> None:
    schedule = Schedule(make_platform(random.Random(5)), random.Random(0))  # with several nodes
    schedule.furnish(schedule.platform.tiers["web"].baseline, 2)
    for vm in schedule.world.vms.values():
        if vm.template:
            schedule.world.lock(vm, "migrate", 60, next(n for n in schedule.platform.proxmox.nodes if n != vm.node))
    assert scale_for_gala(schedule).exit is ExitCode.OK


@pytest.mark.parametrize(("running", "code"), [(False, ExitCode.OK), (True, ExitCode.REFUSED)])
def test_a_clone_in_the_pool_blocks_scaling_only_while_it_runs(running: bool, code: ExitCode) -> None:
    schedule = begin()
    vm = schedule.in_use("web")[0]
    clone = Vm(5000, f"Copy-of-VM-{vm.name}", vm.node, vm.pool, vm.description, vm.tags, running=running)
    schedule.world.vms[clone.vmid], schedule.monitor.foreign[clone.vmid] = clone, clone.state()
    assert scale_for_gala(schedule).exit is code


@pytest.mark.parametrize("in_pool", [True, False])
def test_status_notices_a_slow_template_and_a_clone_that_starts_at_boot(in_pool: bool) -> None:
    schedule = begin()
    vm = schedule.in_use("web")[0]
    assert "as declared" in read_status(schedule)
    template = schedule.world.vms[max(vmid for vmid, one in schedule.world.vms.items() if one.template)]
    template.options["cpulimit"] = "0.1"
    assert "as declared" not in read_status(schedule)
    del template.options["cpulimit"]
    clone = Vm(5000, "copy", vm.node, vm.pool if in_pool else "", vm.description, vm.tags, options={"onboot": "1"})
    schedule.world.vms[clone.vmid], schedule.monitor.foreign[clone.vmid] = clone, clone.state()
    assert "as declared" not in read_status(schedule)
    assert scale_for_gala(schedule).exit is ExitCode.OK


def test_a_clone_that_cannot_be_read_is_not_as_declared_and_blocks_nothing() -> None:
    schedule = begin()
    vm = schedule.in_use("web")[0]
    clone = Vm(5000, "copy", vm.node, "", vm.description, vm.tags)
    schedule.world.vms[clone.vmid], schedule.monitor.foreign[clone.vmid] = clone, clone.state()
    assert "as declared" in read_status(schedule)
    schedule.world.unreadable.add(clone.vmid)
    assert "as declared" not in read_status(schedule)
    assert scale_for_gala(schedule).exit is ExitCode.OK


def test_a_rollback_waits_for_the_backup_of_a_template() -> None:
    schedule = begin()
    done(schedule)
    for vm in schedule.world.vms.values():
        if vm.template:
            schedule.world.back_up(vm, 600)
    outcome = schedule.run(BACK)
    assert outcome
    assert (outcome.exit, outcome.steps[0].action) == (ExitCode.OK, "revert-template")


def test_a_rollback_waits_for_the_backup_of_the_retained_vms() -> None:
    schedule = begin()
    old = schedule.in_use("web")
    done(schedule)
    for vm in schedule.kept():
        schedule.world.back_up(vm, 600)
    outcome = schedule.run(BACK)
    assert outcome
    assert outcome.exit is ExitCode.OK, outcome.message
    assert [vm.vmid for vm in schedule.in_use("web")] == [vm.vmid for vm in old]


def test_a_replacement_names_what_it_lacks_and_waits_for_ha() -> None:
    schedule = begin()
    vm = schedule.in_use("web")[0]
    vm.ha, vm.backup_job, vm.tags, vm.description = "started", "nightly", (*vm.tags, "dmz"), f"{vm.description}\nMine"
    vm.options |= {"net0": f"{vm.options['net0']},firewall=1", "scsi1": "shared:data", "ide2": "none,media=cdrom"}
    vm.options |= {"sockets": "2", "cores": "8"}
    outcome = schedule.run(provision_wish(schedule.platform, vm.name))
    assert outcome
    assert (outcome.exit, [step.action for step in outcome.steps].count("stop")) == (ExitCode.OK, 1)
    why = {change.machine: change.why for change in outcome.plan.changes}[vm.name]
    assert re.search(r"backup job nightly, HA resource, NIC firewall, cores above \d, disk scsi1, tag dmz, Notes$", why)
    assert f"{vm.name} loses its place" in format_approval_prompt(replace(outcome, exit=ExitCode.CHANGES))


@pytest.mark.parametrize("after_s", [0, 5])
def test_a_disk_that_is_added_after_the_approval_is_not_destroyed(after_s: float) -> None:
    schedule = begin()
    vm = schedule.in_use("web")[0]

    def add_disk() -> None:
        vm.options["scsi1"], vm.version = "shared:data", vm.version + 1

    schedule.clock.later(after_s, add_disk)
    outcome = schedule.run(provision_wish(schedule.platform, vm.name))
    assert outcome
    assert f"disk scsi1 of {vm.name} is lost" in str(outcome.refusals)
    assert schedule.world.vms[vm.vmid] is vm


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
