"""os-upgrade replaces all VMs despite faults, and a bad template never gets past the canary."""

import random
from collections.abc import Callable
from dataclasses import replace
from typing import TypeVar

import pytest

from tests.simulation.concurrent_runs import Stage, Together
from tests.simulation.schedules import TIMEOUTS, Schedule, Wish, make_platform, scale_wish, upgrade_wish
from tests.simulation.schedules_databases import with_databases
from tests.simulation.session import Faults
from tests.simulation.world import Vm
from tests.support.sampling import sample
from thems_jobs.core.facts import PASSED, Promotion
from thems_jobs.core.machines.identity import read_stamp
from thems_jobs.core.machines.image import read_image_stamp
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.planners.rolling_upgrade import CanaryComparison
from thems_jobs.core.record import Claim
from thems_jobs.core.schema.platform import Platform
from thems_jobs.jobs import os_upgrade, scale
from thems_jobs.ops.roles.registry import EFFECTS

NEWER = "debian@1799999940"
UPGRADE = upgrade_wish("web", "balancer")


NIGHTLY = Wish("os-upgrade --scheduled", lambda platform, clients: os_upgrade.job(
    platform, os_upgrade.Parameters(scheduled=True), clients), ("web", "balancer"))  # fmt: skip


DATABASES = upgrade_wish("db")


def begin(promotion: Promotion = Promotion.DONE, claims: tuple[Claim, ...] = ()) -> Schedule:
    """Return a serving platform whose template is newer than its VMs."""
    schedule = Schedule(make_platform(random.Random(2)), random.Random(0))
    schedule.furnish(schedule.platform.tiers["web"].baseline, 2, claims)
    assert schedule.with_newer_template(promotion) == NEWER
    return schedule


S = TypeVar("S", bound=Schedule)


def begin_with_databases(
    promotion: Promotion = Promotion.DONE, kind: Callable[[Platform, random.Random], S] = Schedule
) -> S:  # type: ignore[assignment]
    """Return a platform with a database cluster. Its VMs have the package list of a newer template."""
    platform = with_databases(make_platform(random.Random(2)), random.Random(2))
    schedule = kind(platform, random.Random(0))
    tiers = platform.tiers
    schedule.furnish(tiers["web"].baseline, 2, databases=tiers["db"].baseline)
    schedule.with_newer_template(promotion)
    for vm in schedule.ours():
        vm.offered = NEWER
    schedule.monitor.databases.away = 1
    return schedule


def images(schedule: Schedule) -> set[tuple[str, str]]:
    """Return the (tier, build) pairs of the VMs in use."""
    ours = [vm for tier in schedule.platform.tiers for vm in schedule.in_use(tier)]
    stamps = [stamp for vm in ours if (stamp := read_stamp(vm.description))]
    return {(stamp.tier, stamp.image) for stamp in stamps}


def promotion_of(schedule: Schedule) -> str:
    stamp = read_image_stamp(schedule.world.vms[1119].description)
    assert stamp is not None
    return stamp.promotion


def all_new(schedule: Schedule) -> bool:
    return len(images(schedule)) == 2 and all(image.startswith("debian@") for _, image in images(schedule))


def done(schedule: Schedule, wish: Wish = UPGRADE) -> None:
    outcome = schedule.run(wish)
    assert outcome is not None
    assert outcome.exit is ExitCode.OK, outcome.message


@pytest.fixture
def compared(monkeypatch: pytest.MonkeyPatch) -> Callable[[str], None]:
    """Return a function that sets the result of the canary comparison."""

    def say(found: str) -> None:
        for role, effects in EFFECTS.items():
            monkeypatch.setitem(EFFECTS, role, replace(effects, compare=lambda *_: CanaryComparison(found)))

    return say


def test_all_vms_follow_a_canary_that_passed(compared: Callable[[str], None]) -> None:
    compared(PASSED)
    schedule = begin(Promotion.PENDING)
    done(schedule)
    assert all_new(schedule)
    assert promotion_of(schedule) == Promotion.DONE
    schedule.assert_converged(UPGRADE)
    done(schedule)


def test_six_vms_are_replaced_in_one_run() -> None:
    """VMIDs are reserved for each VM in turn, so a step that succeeds repeatedly is not always a loop."""
    platform = make_platform(random.Random(2))
    web = replace(platform.tiers["web"], minimum=4, baseline=4, maximum=6)
    schedule = Schedule(replace(platform, tiers={**platform.tiers, "web": web}), random.Random(0))
    schedule.furnish(4, 2)
    schedule.with_newer_template()
    done(schedule)
    assert all_new(schedule)


def test_retained_vms_are_destroyed_in_the_same_run_when_vmids_are_scarce() -> None:
    """The plan must count the VMIDs that it has reserved. Otherwise it changes midway and the run halts."""
    platform = make_platform(random.Random(2))
    web = replace(platform.tiers["web"], minimum=4, baseline=4, maximum=6, vmids="1100-1106")
    schedule = Schedule(replace(platform, tiers={**platform.tiers, "web": web}), random.Random(0))
    schedule.furnish(4, 2)
    schedule.with_newer_template()
    done(schedule, upgrade_wish("web"))
    assert {image for tier, image in images(schedule) if tier == "web"} == {NEWER}


def test_no_vm_follows_a_canary_that_failed(compared: Callable[[str], None]) -> None:
    compared("5.1 % of its responses failed")
    schedule = begin(Promotion.PENDING)
    before = images(schedule)
    outcome = schedule.run(UPGRADE)
    assert outcome is not None
    assert outcome.exit is ExitCode.HALTED
    assert "5.1 % of its responses failed" in outcome.message
    assert promotion_of(schedule) == Promotion.REJECTED
    assert schedule.monitor.serving() == schedule.platform.tiers["web"].baseline
    canary = images(schedule) - before
    assert len(canary) == 1, "the canary is kept for inspection"
    done(schedule)
    assert not canary & images(schedule), "the next run removes it"


def test_a_canary_without_traffic_passes_by_staying_healthy() -> None:
    for tier in ("balancer", "proxy"):
        schedule = begin_with_databases(Promotion.PENDING)
        done(schedule, upgrade_wish(tier))
        assert {image for name, image in images(schedule) if name == tier} == {NEWER}


def test_nothing_is_replaced_at_night_while_an_event_lasts() -> None:
    schedule = begin(claims=(Claim("gala", {"web": 1}, 1_800_003_600, "anna"),))
    before = images(schedule)
    outcome = schedule.run(NIGHTLY)
    assert outcome is not None
    assert outcome.exit is ExitCode.OK
    assert "during gala" in outcome.message
    assert images(schedule) == before
    schedule.clock.pass_by(7200)
    assert schedule.run(NIGHTLY)
    assert all_new(schedule)


def test_after_the_deadline_the_current_vm_is_finished_and_no_other_begun() -> None:
    schedule = begin()
    old, until = images(schedule), schedule.clock.now() + 20
    in_time = Wish("os-upgrade --until", lambda platform, clients: os_upgrade.job(
        platform, os_upgrade.Parameters(until=until), clients), ("web", "balancer"))  # fmt: skip
    outcome = schedule.run(in_time)
    assert outcome is not None
    assert outcome.message == (
        "Done: balancer 1 of 2 replaced. The next run continues: nothing is replaced after 2027-01-15 08:00 UTC."
    )
    assert images(schedule) - old == {("balancer", "debian@1799999940")}
    assert len(schedule.in_use("balancer")) == 2
    done(schedule)
    assert all_new(schedule)


def test_killed_at_any_effect_the_same_command_finishes() -> None:
    whole = begin()
    done(whole)
    assert whole.last is not None
    for index in sample(whole.last.writes, 6):
        schedule = begin()
        assert schedule.run(UPGRADE, Faults(kill_at=index, kill_how="after")) is None
        schedule.clock.pass_by(TIMEOUTS.lease_s + 1)
        done(schedule)
        assert all_new(schedule), f"killed at call {index}"
        schedule.assert_converged(UPGRADE)


def test_database_nodes_are_upgraded_one_by_one_and_keep_their_data() -> None:
    schedule = begin_with_databases()
    before = {vm.vmid: vm.key for vm in schedule.in_use("db")}
    done(schedule, DATABASES)
    after = {vm.vmid: vm for vm in schedule.in_use("db")}
    assert {vmid: vm.key for vmid, vm in after.items()} == before, "the same VMs"
    assert {vm.packages for vm in after.values()} == {(NEWER,)}
    assert {build for tier, build in images(schedule) if tier == "db"} == {NEWER}
    schedule.assert_converged(DATABASES)


def test_a_database_node_that_fails_the_canary_gets_its_old_packages_back(compared: Callable[[str], None]) -> None:
    schedule = begin_with_databases(Promotion.PENDING)
    compared("it does not keep up")
    outcome = schedule.run(DATABASES)
    assert outcome is not None
    assert outcome.exit is ExitCode.HALTED
    assert "it does not keep up" in outcome.message
    assert promotion_of(schedule) == Promotion.REJECTED
    assert not any(vm.packages for vm in schedule.ours())
    assert NEWER not in {build for _, build in images(schedule)}
    assert len(schedule.world.galera.whole()) == 3
    done(schedule, DATABASES)


def test_a_failed_canary_keeps_no_new_packages_if_its_rollback_is_killed(compared: Callable[[str], None]) -> None:
    compared("it does not keep up")
    whole = begin_with_databases(Promotion.PENDING)
    assert whole.run(DATABASES)
    assert whole.last is not None
    for index in sample(whole.last.writes[len(whole.last.writes) // 2 :], 6):
        schedule = begin_with_databases(Promotion.PENDING)
        assert schedule.run(DATABASES, Faults(kill_at=index, kill_how="after")) is None
        schedule.clock.pass_by(TIMEOUTS.lease_s + 1)
        assert schedule.run(DATABASES)
        assert not any(vm.packages for vm in schedule.ours()), f"killed at call {index}"
        assert promotion_of(schedule) == Promotion.REJECTED, f"killed at call {index}"


def test_killed_during_a_database_upgrade_the_same_command_finishes() -> None:
    whole = begin_with_databases()
    done(whole, DATABASES)
    assert whole.last is not None
    for index in sample(whole.last.writes, 4):  # a run with databases takes half a second
        schedule = begin_with_databases()
        assert schedule.run(DATABASES, Faults(kill_at=index, kill_how="after")) is None
        schedule.clock.pass_by(TIMEOUTS.lease_s + 1)
        done(schedule, DATABASES)
        assert {build for tier, build in images(schedule) if tier == "db"} == {NEWER}, f"killed at call {index}"
        schedule.assert_converged(DATABASES)


@pytest.mark.parametrize("after_s", [2, 5, 8, 15, 40])
def test_an_upgrade_yields_to_scaling_within_a_minute_with_all_members_synced(after_s: float) -> None:
    schedule = begin_with_databases(kind=Together)
    stage, until = Stage(schedule.clock, schedule.chance), schedule.clock.now() + 10**6
    event = scale_wish(schedule.platform, scale.Parameters({"web": 2}, until, "gala", by="anna"))
    stage.enter(0, lambda clock: schedule.play(DATABASES, Faults(), clock, any_plan=True, scheduled=True))
    stage.enter(after_s, lambda clock: schedule.play(event, Faults(), clock, any_plan=True))
    stage.play()
    upgrade, gala = (outcome for _, outcome in sorted(schedule.outcomes.items()))
    assert upgrade is not None
    assert gala is not None
    assert (upgrade.exit, gala.exit) == (ExitCode.OK, ExitCode.OK), f"{upgrade.message} {gala.message}"
    assert "Yielded" in upgrade.message
    waited = [step for step in gala.steps if step.action == "await-turn"]
    assert all(step.ended_at and step.ended_at - step.started_at < 60 for step in waited)
    assert len(schedule.world.galera.whole()) == 3


def test_a_database_that_does_not_stay_up_with_new_packages_gets_the_old_ones_back() -> None:
    schedule = begin_with_databases(Promotion.PENDING)
    galera, start = schedule.world.galera, schedule.world.galera.start

    def dies_if_new(vm: Vm) -> None:
        start(vm)
        if vm.packages:
            galera.stop(vm)

    galera.start = dies_if_new  # type: ignore[method-assign]
    outcome = schedule.run(DATABASES)
    assert outcome is not None
    assert outcome.exit is ExitCode.HALTED
    assert "does not stay up with the new packages" in outcome.message
    assert sum("had dropped out of its cluster" in step.message for step in outcome.steps) == 1
    assert not any(vm.packages for vm in schedule.ours())
    assert len(galera.whole()) == 3
    done(schedule, DATABASES)


def test_a_vm_with_another_debian_release_is_left_unchanged() -> None:
    schedule = begin_with_databases()
    schedule.world.release = "trixie"  # of the template
    outcome = schedule.run(DATABASES)
    assert outcome is not None
    assert outcome.exit is ExitCode.DEGRADED
    assert "it runs Debian bookworm, its template trixie" in outcome.message
    assert len(schedule.world.galera.whole()) == 3
    assert not any(vm.packages for vm in schedule.ours())


def test_it_says_nothing_of_the_vms_that_it_did_not_look_at() -> None:
    schedule = begin()
    done(schedule, upgrade_wish("web"))
    outcome = schedule.run(upgrade_wish("web"))
    assert outcome
    assert outcome.message == "Nothing to do: the selected VMs are from the newest template."
