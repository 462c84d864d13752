"""After an OS upgrade, the machines from before it serve again, whatever happens on the way."""

from tests.simulation.schedules import TIMEOUTS, Schedule, Wish, scale_wish
from tests.simulation.session import Faults
from tests.simulation.test_os_upgrade import NEWER, all_new, begin, done, images, promotion_of
from tests.simulation.world import Vm
from tests.support.sampling import sample
from thems_jobs.core.facts import Promotion
from thems_jobs.core.machines.identity import get_address
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.schema.platform import list_addresses
from thems_jobs.jobs import os_rollback, scale

BACK = Wish("os-rollback", lambda platform, clients: os_rollback.job(platform, os_rollback.Parameters(), clients),
            ("web", "lb"))  # fmt: skip
HOUR_S = 3600.0


def upgraded() -> Schedule:
    """Return a shop after an OS upgrade, with the old machines kept."""
    schedule = begin()
    done(schedule)
    assert all_new(schedule)
    assert len(schedule.kept()) == len(schedule.ours()) / 2
    return schedule


def as_upgraded() -> Schedule:
    """Return such a shop without playing the upgrade, for tests that need many."""
    schedule = begin()
    for vm in schedule.ours():
        schedule.restamp(vm, image=NEWER)
    for tier in ("web", "lb"):
        schedule.furnish_idle(tier, len(schedule.in_use(tier)), hours=1)
    return schedule


def keys(schedule: Schedule) -> dict[str, str]:
    """Return what tells each machine from a new one of the same name."""
    return {vm.name: vm.key for vm in schedule.ours()}


def went_back(schedule: Schedule) -> None:
    """Expect that the old machines serve, and nobody clones the new template any more."""
    outcome = schedule.run(BACK)
    assert outcome is not None
    assert outcome.exit is ExitCode.OK, (outcome.message, outcome.refusals)
    assert NEWER not in {image for _, image in images(schedule)}
    assert promotion_of(schedule) == Promotion.UNDONE
    schedule.assert_converged(BACK)


def test_the_old_machines_serve_again_and_the_next_night_brings_no_new_ones() -> None:
    schedule = begin()
    before = keys(schedule)
    done(schedule)
    went_back(schedule)
    assert keys(schedule) == before
    went_back(schedule)
    schedule.clock.pass_by(24 * HOUR_S)
    done(schedule)
    assert keys(schedule) == before


def test_killed_at_any_effect_the_same_command_goes_back() -> None:
    whole = as_upgraded()
    went_back(whole)
    assert whole.last is not None
    for index in sample(whole.last.writes, 6):
        schedule = as_upgraded()
        assert schedule.run(BACK, Faults(kill_at=index, kill_how="after")) is None
        schedule.clock.pass_by(TIMEOUTS.lease_s + 1)
        went_back(schedule)


def test_without_old_machines_it_refuses_and_says_why() -> None:
    schedule = begin()
    outcome = schedule.run(BACK)
    assert outcome is not None
    assert outcome.exit is ExitCode.REFUSED
    assert [refusal.reference for refusal in outcome.refusals] == ["nothing-to-go-back-to"]


def test_old_machines_are_removed_when_their_time_is_over() -> None:
    schedule = upgraded()
    schedule.clock.pass_by(19 * HOUR_S)
    done(schedule)
    assert schedule.kept()
    schedule.clock.pass_by(2 * HOUR_S)
    done(schedule)
    assert not schedule.kept()
    schedule.assert_converged(BACK)


def test_an_event_gets_the_names_of_old_machines_and_the_way_back_is_made_anew() -> None:
    schedule = upgraded()
    tier, names = schedule.platform.tiers["web"], len(list_addresses(schedule.platform.tiers["web"].network))
    others = list(range(2 * tier.baseline + 1, names))  # they have taken all free addresses but one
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
    gone = 5000 + others[0]  # machines are replaced one by one, which takes one free address
    del schedule.world.vms[gone], schedule.monitor.foreign[gone]
    went_back(schedule)
