"""A draining load balancer holds the VIP: its connections count too before a backend is stopped."""

import random
from dataclasses import replace

from tests.simulation.schedules import Schedule, make_platform, provision_wish, scale_wish
from tests.simulation.world import Machines, Vm
from thems_jobs.core.facts import Phase
from thems_jobs.core.machines.identity import build_tags, read_stamp, write_stamp
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.record import Claim
from thems_jobs.jobs import scale


def schedule_with_holder(balancers: int) -> Schedule:
    """Return a schedule with an expired claim, in which a draining load balancer holds the VIP."""
    schedule = Schedule(make_platform(random.Random(2)), random.Random(0))
    schedule.furnish(4, balancers, (Claim("show", {"web": 4}, schedule.clock.now() - 1, "anna"),))
    holder = next(vm for vm in schedule.ours() if vm.name == "shop-balancer-1")
    stamp = read_stamp(holder.description)
    assert stamp is not None
    stamp = replace(stamp, phase=Phase.DRAINING)
    holder.description, holder.tags, holder.protection = write_stamp(stamp), build_tags(stamp), False
    schedule.world.holder = holder.vmid

    def before(what: str, vm: Vm) -> None:
        held, table = schedule.world.current_holder(), Machines(schedule.world)
        if what == "shutdown" and held is not None and vm.name in held.table:
            assert table.show(held.name, held.address).servers[vm.name].connections == 0, f"{vm.name} is in use"

    schedule.world.before = before
    return schedule


def ended(outcome: Outcome | None) -> Outcome:
    assert outcome is not None
    return outcome


def test_connections_through_a_departing_load_balancer_are_drained() -> None:
    """There is one load balancer too many, so the same run moves the VIP away from it."""
    schedule = schedule_with_holder(3)
    wish = scale_wish(schedule.platform, scale.Parameters())
    assert ended(schedule.run(wish)).exit is ExitCode.OK
    schedule.assert_converged(wish)


def test_scale_refuses_until_provision_has_finished_the_killed_run_s_work() -> None:
    schedule = schedule_with_holder(2)
    wish = scale_wish(schedule.platform, scale.Parameters())
    outcome = ended(schedule.run(wish))
    assert outcome.exit is ExitCode.REFUSED
    assert [refusal.reference for refusal in outcome.refusals] == ["vip-holder"]
    assert ended(schedule.run(provision_wish(schedule.platform))).exit is ExitCode.OK
    assert ended(schedule.run(wish)).exit is ExitCode.OK
    schedule.assert_converged(wish)
