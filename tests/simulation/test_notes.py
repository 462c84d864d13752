"""Jobs work on VMs with notes, and keep them."""

import random
import re
from dataclasses import replace

from tests.simulation.schedules import Schedule, Wish, make_platform, provision_wish, upgrade_wish
from thems_jobs.core.facts import Phase, Promotion
from thems_jobs.core.machines.identity import read_stamp
from thems_jobs.core.outcome import ExitCode
from thems_jobs.jobs import os_rollback

ABOVE, BELOW = 'Owner: {"team": "shop"}\r\n', "\r\nTicket 4711 {urgent}"


def make_schedule() -> Schedule:
    platform = make_platform(random.Random(2))
    schedule = Schedule(replace(platform, rollback_retention_hours=24), random.Random(0))
    schedule.furnish(platform.tiers["web"].baseline, 2)
    return schedule


def test_notes_on_every_kind_of_vm_survive_an_upgrade_and_its_rollback() -> None:
    schedule = make_schedule()
    schedule.with_newer_template(Promotion.PENDING)
    schedule.furnish_idle("web", 1, 0, Phase.READY)
    noted = [vm for vm in schedule.world.vms.values() if vm.description]
    for vm in noted:
        vm.description = ABOVE + vm.description + BELOW
    rollback = Wish(
        "os-rollback", lambda p, clients: os_rollback.job(p, os_rollback.Parameters(("balancer",)), clients), ()
    )
    for wish in (upgrade_wish("balancer"), rollback):
        before = {vm.vmid: vm.description for vm in noted}
        outcome = schedule.run(wish)
        assert outcome is not None
        assert outcome.exit is ExitCode.OK, outcome.refusals
        assert {vm.vmid for vm in noted if vm.description != before[vm.vmid]} >= {1119, 1200, 1201}
        assert all(vm.description.startswith(ABOVE) and vm.description.endswith(BELOW) for vm in noted)
        assert not any("Ticket" in vm.description for vm in schedule.world.vms.values() if vm not in noted)


def test_the_remedy_for_a_damaged_stamp_works() -> None:
    schedule = make_schedule()
    wish, vm = provision_wish(schedule.platform), schedule.in_use("web")[0]
    vm.description = vm.description[:-9] + BELOW
    refused = schedule.run(provision_wish(schedule.platform, "shop-balancer-1"))
    assert refused is not None
    (refusal,) = refused.refusals
    assert (refused.exit, refusal.reference) == (ExitCode.REFUSED, "stamp-damaged")
    vm.description = re.findall("{.*}", refusal.remedy)[0].replace(", ", ",\n") + BELOW  # as a terminal may wrap it
    outcome = schedule.run(wish)
    assert outcome is not None
    assert outcome.exit is ExitCode.OK
    schedule.assert_converged(wish)
    stamp = read_stamp(vm.description)
    assert stamp is not None
    assert (stamp.host_key, vm.description.endswith(BELOW)) == (vm.key, True)
