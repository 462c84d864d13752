"""os-rollback puts the previous VMs back into service, despite faults."""

import random
from dataclasses import replace

from tests.simulation.schedules import TIMEOUTS, Schedule, Wish, make_platform, scale_wish
from tests.simulation.session import Faults
from tests.simulation.test_os_upgrade import NEWER, all_new, begin, done, images, promotion_of
from tests.simulation.world import Vm
from tests.support.sampling import sample
from thems_jobs.core.facts import ImageStamp, Promotion, TemplateStage
from thems_jobs.core.machines.identity import get_address
from thems_jobs.core.machines.image import read_image_stamp, write_image_stamp
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.schema.platform import list_addresses
from thems_jobs.jobs import os_rollback, scale

BACK = Wish("os-rollback", lambda platform, clients: os_rollback.job(platform, os_rollback.Parameters(), clients),
            ("web", "balancer"))  # fmt: skip
HOUR_S = 3600.0


def upgraded() -> Schedule:
    """Return a platform after an OS upgrade, with the previous VMs retained."""
    schedule = begin()
    done(schedule)
    assert all_new(schedule)
    assert len(schedule.kept()) == len(schedule.ours()) / 2
    return schedule


def as_upgraded() -> Schedule:
    """Return the same state without running the upgrade, which is faster."""
    schedule = begin()
    for vm in schedule.ours():
        schedule.restamp(vm, image=NEWER)
    for tier in ("web", "balancer"):
        schedule.furnish_idle(tier, len(schedule.in_use(tier)), hours=1)
    return schedule


def keys(schedule: Schedule) -> dict[str, str]:
    """Return host keys by name. They distinguish a VM from a new one with the same name."""
    return {vm.name: vm.key for vm in schedule.ours()}


def went_back(schedule: Schedule) -> None:
    """Roll back, and check that no VM uses the new template and that it is marked as rolled back."""
    outcome = schedule.run(BACK)
    assert outcome is not None
    assert outcome.exit is ExitCode.OK, (outcome.message, outcome.refusals)
    assert NEWER not in {image for _, image in images(schedule)}
    assert promotion_of(schedule) == Promotion.UNDONE
    schedule.assert_converged(BACK)


def test_the_previous_vms_serve_again_and_the_next_upgrade_keeps_them() -> None:
    schedule = begin()
    before = keys(schedule)
    done(schedule)
    went_back(schedule)
    assert keys(schedule) == before
    went_back(schedule)
    schedule.clock.pass_by(24 * HOUR_S)
    done(schedule)
    assert keys(schedule) == before


def test_an_upgrade_and_its_rollback_work_with_local_storage_and_a_load_balancer_on_every_node() -> None:
    platform, nodes = make_platform(random.Random(2)), ("pve1", "pve2")
    tiers = {**platform.tiers, "balancer": replace(platform.tiers["balancer"], placement="strict-spread")}
    schedule = Schedule(
        replace(platform, tiers=tiers, proxmox=replace(platform.proxmox, nodes=nodes)), random.Random(0)
    )
    schedule.furnish(tiers["web"].baseline, 2)
    schedule.with_newer_template()
    world = schedule.world
    world.has_shared_storage = False
    for vmid, template in ((1117, world.vms[900]), (1118, world.vms[1119])):
        old = ImageStamp("shop", "debian", vmid, "web", TemplateStage.SEALED, built_at=template.created_at)
        stamp = replace(read_image_stamp(template.description) or old, vmid=vmid)
        world.vms[vmid] = replace(template, vmid=vmid, node=nodes[1], description=write_image_stamp(stamp))
    before = keys(schedule)
    done(schedule)
    assert all_new(schedule)
    assert sorted(vm.node for vm in schedule.in_use("balancer")) == list(nodes)
    went_back(schedule)
    assert keys(schedule) == before


def test_killed_at_any_effect_the_same_command_rolls_back() -> None:
    whole = as_upgraded()
    went_back(whole)
    assert whole.last is not None
    for index in sample(whole.last.writes, 6):
        schedule = as_upgraded()
        assert schedule.run(BACK, Faults(kill_at=index, kill_how="after")) is None
        schedule.clock.pass_by(TIMEOUTS.lease_s + 1)
        went_back(schedule)


def test_it_refuses_without_retained_vms() -> None:
    schedule = begin()
    outcome = schedule.run(BACK)
    assert outcome is not None
    assert outcome.exit is ExitCode.REFUSED
    assert [refusal.reference for refusal in outcome.refusals] == ["no-rollback-target"]


def test_retained_vms_are_destroyed_after_the_retention_period() -> None:
    schedule = upgraded()
    schedule.clock.pass_by(19 * HOUR_S)
    done(schedule)
    assert schedule.kept()
    schedule.clock.pass_by(2 * HOUR_S)
    done(schedule)
    assert not schedule.kept()
    schedule.assert_converged(BACK)


def test_an_event_takes_the_names_of_retained_vms_and_the_rollback_rebuilds_them() -> None:
    schedule = upgraded()
    tier, names = schedule.platform.tiers["web"], len(list_addresses(schedule.platform.tiers["web"].network))
    others = list(range(2 * tier.baseline + 1, names))  # unmanaged VMs take all free IP addresses but one
    for number in others:
        address = get_address(schedule.platform, f"shop-web-{number}")
        vm = Vm(5000 + number, f"printer-{number}", "pve1", "other", options={"ipconfig0": f"ip={address}/16"})
        vm.running, vm.ready_at = True, 0.0
        schedule.world.vms[vm.vmid] = vm
    schedule.monitor.check()
    wanted = scale.Parameters({"web": tier.baseline + 2}, schedule.clock.now() + HOUR_S, "show")
    show = scale_wish(schedule.platform, wanted)
    done(schedule, show)
    schedule.assert_converged(show)
    gone = 5000 + others[0]  # a rolling replacement needs one free IP address
    del schedule.world.vms[gone], schedule.monitor.foreign[gone]
    went_back(schedule)
