"""Machines are made ready before anybody needs them, and then serve after the time of one boot, whatever happens."""

import random
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

import pytest

from tests.simulation.schedules import TIMEOUTS, Schedule, Wish, make_platform, provision_wish, scale_wish, upgrade_wish
from tests.simulation.schedules_databases import machines, with_databases
from tests.simulation.session import Faults
from tests.simulation.world import Vm
from tests.support.sampling import sample
from thems_jobs.core.machines.identity import read_stamp
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.record import read, write
from thems_jobs.core.runs.events import Event
from thems_jobs.core.shop.deploy import mark_published
from thems_jobs.jobs import scale, warm_pool

READY = 3
HOUR_S = 3600.0


def making(*events: Event) -> Wish:
    return Wish("make-ready", lambda platform, clients: warm_pool.job(platform, events, clients), ("web", "lb"))


MAKE = making()


def begin(ready: int = READY) -> Schedule:
    platform = make_platform(random.Random(2))
    tiers = platform.tiers | {"web": replace(platform.tiers["web"], ready=ready)}
    proxmox = replace(platform.proxmox, nodes=("pve1", "pve2", "pve3"))
    schedule = Schedule(replace(platform, tiers=tiers, proxmox=proxmox), random.Random(0))
    schedule.furnish(tiers["web"].baseline, 2)
    return schedule


def show(schedule: Schedule, more: int = READY, name: str = "show") -> Wish:
    until, count = schedule.clock.now() + HOUR_S, schedule.platform.tiers["web"].baseline + more
    return scale_wish(schedule.platform, scale.Parameters({"web": count}, until, name, by="anna"))


def done(schedule: Schedule, wish: Wish) -> Outcome:
    """Expect that a command reaches its end, and that all is as it should be then."""
    outcome = schedule.run(wish)
    assert outcome is not None
    assert outcome.exit in (ExitCode.OK, ExitCode.DEGRADED), (outcome.message, outcome.refusals)
    schedule.assert_converged(wish)
    return outcome


def over(schedule: Schedule) -> None:
    """Let the event end."""
    schedule.clock.pass_by(HOUR_S)
    done(schedule, scale_wish(schedule.platform, scale.Parameters()))


def made(outcome: Outcome) -> list[str]:
    return [step.target for step in outcome.steps if step.action == "clone"]


def test_an_event_gets_the_machines_that_are_ready_and_clones_only_what_is_missing() -> None:
    seconds = {}
    for ready in (0, READY):
        schedule = begin(ready)
        done(schedule, MAKE)
        assert len(schedule.ready()) == ready
        began = schedule.clock.now()
        assert len(made(done(schedule, show(schedule)))) == READY - ready
        seconds[ready] = schedule.clock.now() - began
    assert seconds[READY] < seconds[0]


def killed(begun: Callable[[], Schedule], wish: Callable[[Schedule], Wish], count: int) -> Iterator[Schedule]:
    """Play a command on schedules that begin so, killed at another effect each time; return what that leaves."""
    whole = begun()
    done(whole, wish(whole))
    assert whole.last is not None
    for index in sample(whole.last.writes, count):
        schedule = begun()
        assert schedule.run(wish(schedule), Faults(kill_at=index, kill_how="after")) is None
        schedule.clock.pass_by(TIMEOUTS.lease_s + 1)
        yield schedule


def with_all_ready() -> Schedule:
    schedule = begin()
    done(schedule, MAKE)
    return schedule


def test_killed_at_any_effect_the_same_command_makes_the_rest() -> None:
    for schedule in killed(begin, lambda _: MAKE, 8):
        done(schedule, MAKE)
        assert len(schedule.ready()) == READY


def test_whoever_needs_machines_after_a_kill_uses_what_there_is() -> None:
    for schedule in killed(begin, lambda _: MAKE, 8):
        done(schedule, show(schedule))
    for schedule in killed(with_all_ready, show, 4):  # an event that was killed itself, with machines half awake
        done(schedule, show(schedule))


def test_a_machine_that_has_died_is_replaced_by_one_that_is_ready() -> None:
    """By whoever provisions, and by the timer that returns to the baseline."""
    for wish in (provision_wish, lambda platform: scale_wish(platform, scale.Parameters())):
        schedule = with_all_ready()
        lost = schedule.in_use("web")[0]
        schedule.monitor.expect_less()
        del schedule.world.vms[lost.vmid]
        assert made(done(schedule, wish(schedule.platform))) == []


def test_a_new_template_makes_them_anew_and_none_serves_that_is_behind() -> None:
    schedule = with_all_ready()
    newer = schedule.with_newer_template()
    del schedule.world.vms[900]  # and the old one is gone
    outcome = done(schedule, show(schedule))
    assert len(made(outcome)) == READY
    stamps = [read_stamp(vm.description) for vm in schedule.in_use("web")]
    assert sum(stamp is not None and stamp.image == newer for stamp in stamps) == READY


def test_after_the_event_they_are_made_anew() -> None:
    schedule = with_all_ready()
    done(schedule, show(schedule))
    assert schedule.ready() == []
    assert made(done(schedule, MAKE)) == [], "while people are there, nothing is cloned"
    over(schedule)
    done(schedule, MAKE)
    assert len(schedule.ready()) == READY


def test_the_timer_brings_a_new_configuration_to_those_that_sleep() -> None:
    """The shop's password has changed; whoever is killed on the way leaves machines that are half awake."""

    def outdated() -> Schedule:
        schedule = with_all_ready()
        schedule.world.password = "second"
        return schedule

    for schedule in killed(outdated, lambda _: MAKE, 4):
        assert made(done(schedule, MAKE)) == []
        assert {vm.password for vm in schedule.ready()} == {"second"}


# What may happen to them in their sleep


def changed(_schedule: Schedule, vm: Vm) -> None:
    vm.options["memory"], vm.version = "64", vm.version + 1


def renamed(_schedule: Schedule, vm: Vm) -> None:
    vm.name, vm.version = "postgres", vm.version + 1


def started(schedule: Schedule, vm: Vm) -> None:
    schedule.world.power(vm, True)


def removed(schedule: Schedule, vm: Vm) -> None:
    del schedule.world.vms[vm.vmid]


def without_disk(_schedule: Schedule, vm: Vm) -> None:
    vm.diskless = True


def on_a_node_that_is_away(schedule: Schedule, vm: Vm) -> None:
    """No other machine is there."""
    for other in schedule.ours():
        if other.node == vm.node and other is not vm:
            other.node = next(node for node in schedule.platform.proxmox.nodes if node != vm.node)
    schedule.world.offline.add(vm.node)


def with_an_address_that_somebody_took(schedule: Schedule, vm: Vm) -> None:
    """It even shows pages."""
    printer = Vm(5001, "printer", vm.node, "other", options={"ipconfig0": f"ip={vm.address}/16"}, running=True)
    printer.ready_at, printer.converged = schedule.clock.now(), "web"
    schedule.world.vms[printer.vmid] = printer


@pytest.mark.parametrize(
    "wrong",
    [changed, renamed, started, removed, without_disk, on_a_node_that_is_away, with_an_address_that_somebody_took],
)
def test_whatever_happened_to_one_in_its_sleep_the_event_is_served(wrong: Callable[[Schedule, Vm], None]) -> None:
    schedule = with_all_ready()
    vm = schedule.ready()[1]
    wrong(schedule, vm)
    outcome = schedule.run(show(schedule))
    assert outcome is not None
    if wrong is started:
        schedule.world.power(vm, False)
    schedule.assert_converged(show(schedule))
    assert len(made(outcome)) == 1, outcome.message
    assert 5001 not in schedule.world.vms or schedule.world.vms[5001].running


def test_an_event_is_served_from_them_when_any_one_node_is_away() -> None:
    """They are spread, even if each was made by another run."""
    for schedule in killed(begin, lambda _: MAKE, 8):
        done(schedule, MAKE)
        nodes = Counter(vm.node for vm in (*schedule.in_use("web"), *schedule.ready()))
        assert max(nodes.values()) - min(nodes[node] for node in schedule.platform.proxmox.nodes) <= 1, nodes


def test_two_events_in_one_night_each_get_what_there_is() -> None:
    schedule = with_all_ready()
    done(schedule, show(schedule, 1))
    assert made(done(schedule, show(schedule, READY, "gala"))) == []
    over(schedule)
    done(schedule, MAKE)
    assert made(done(schedule, show(schedule, READY, "brunch"))) == []


def test_an_os_upgrade_leaves_them_asleep_and_then_they_are_made_anew() -> None:
    schedule = with_all_ready()
    newer = schedule.with_newer_template()
    done(schedule, upgrade_wish("web"))
    assert len(schedule.ready()) <= READY
    done(schedule, MAKE)
    stamps = [read_stamp(vm.description) for vm in schedule.ready()]
    assert [stamp.image for stamp in stamps if stamp] == [newer] * READY


def deliver(schedule: Schedule, release: str) -> None:
    """Give the shop a release, or take one back, while the others sleep."""
    record = read(schedule.world.vms[1000].description, "shop")
    for vm in schedule.in_use("web"):
        vm.releases = (*(one for one in vm.releases if one != release), release)
    record = replace(record, delivered=mark_published(record.delivered, release, schedule.clock.now()))
    schedule.world.vms[1000].description = write(record, "shop")


def test_no_visitor_gets_a_release_that_was_taken_back() -> None:
    """The monitor looks at the release of each machine that gets its first visitors."""
    schedule = begin()
    deliver(schedule, "a" * 64)
    deliver(schedule, "b" * 64)
    done(schedule, MAKE)
    assert {vm.releases[-1] for vm in schedule.ready()} == {"b" * 64}
    unpacked = {step.action for step in done(schedule, show(schedule)).steps}
    assert "install" not in unpacked, "they have it already"
    over(schedule)
    done(schedule, MAKE)
    deliver(schedule, "a" * 64)
    done(schedule, show(schedule))
    assert {vm.releases[-1] for vm in schedule.in_use("web")} == {"a" * 64}


# The calendar


def test_the_machines_of_an_announced_event_are_made_the_night_before() -> None:
    schedule = begin(ready=0)
    now, count = schedule.clock.now(), schedule.platform.tiers["web"].baseline + READY
    gala = Event("gala", now + 60 * HOUR_S, now + 64 * HOUR_S, {"web": count}, HOUR_S)  # in the evening
    done(schedule, making(gala))
    assert schedule.ready() == []
    schedule.clock.pass_by(41 * HOUR_S)
    done(schedule, making(gala))
    assert len(schedule.ready()) == READY
    schedule.clock.pass_by(gala.begins_at - schedule.clock.now())
    asked = scale.Parameters(calendar=(gala,), at=schedule.clock.now())
    assert made(done(schedule, scale_wish(schedule.platform, asked))) == []
    schedule.clock.pass_by(gala.ends_at - schedule.clock.now())
    done(schedule, scale_wish(schedule.platform, scale.Parameters(calendar=(gala,), at=schedule.clock.now())))
    done(schedule, making(gala))
    assert schedule.ready() == []


# Databases


def cluster(ready: int = 2) -> Schedule:
    chance = random.Random(4)
    platform = with_databases(make_platform(chance), chance)
    tiers = platform.tiers | {"db": replace(platform.tiers["db"], baseline=3, ready=ready)}
    proxmox = replace(platform.proxmox, nodes=("pve1", "pve2", "pve3"))
    schedule = Schedule(replace(platform, tiers=tiers, proxmox=proxmox), random.Random(0))
    schedule.furnish(2, 2, databases=3)
    return schedule


def sale(schedule: Schedule) -> Wish:
    until = schedule.clock.now() + HOUR_S
    return scale_wish(schedule.platform, scale.Parameters({"db": 5}, until, "sale", by="anna"))


def asleep(schedule: Schedule) -> Sequence[Vm]:
    return [vm for vm in schedule.ready() if vm in machines(schedule.world, "db")]


def members_ready() -> Schedule:
    schedule = cluster()
    done(schedule, MAKE)
    return schedule


def test_databases_sleep_with_their_data_and_come_back_with_what_they_missed() -> None:
    schedule = members_ready()
    assert len(asleep(schedule)) == 2
    assert all(vm.database.uuid == schedule.world.galera.uuid and not vm.running for vm in asleep(schedule))
    assert len(schedule.world.galera.members) == 3
    outcome = done(schedule, sale(schedule))
    assert made(outcome) == []
    assert len(schedule.world.galera.whole()) == 5


def test_killed_at_any_effect_databases_are_made_ready_or_used_all_the_same() -> None:
    for schedule in killed(cluster, lambda _: MAKE, 8):
        done(schedule, MAKE)
        assert len(asleep(schedule)) == 2
        assert len(schedule.world.galera.members) == 3
    for schedule in killed(cluster, lambda _: MAKE, 6):
        done(schedule, sale(schedule))
    for schedule in killed(members_ready, sale, 4):
        done(schedule, sale(schedule))


def test_a_database_that_sleeps_is_woken_before_the_others_have_lost_what_it_misses() -> None:
    schedule = members_ready()
    slept = {vm.vmid: read_stamp(vm.description) for vm in asleep(schedule)}
    assert done(schedule, MAKE).steps == ()
    schedule.clock.pass_by(2 * HOUR_S)  # they keep three hours of writes
    outcome = done(schedule, MAKE)
    assert made(outcome) == []
    assert len([step for step in outcome.steps if step.action == "join"]) == 2
    for vm in asleep(schedule):
        before, after = slept[vm.vmid], read_stamp(vm.description)
        assert before is not None
        assert after is not None
        assert after.since > before.since


def test_the_timer_replaces_a_dead_database_by_one_that_is_ready() -> None:
    schedule = members_ready()
    lost = next(vm for vm in machines(schedule.world, "db") if vm.running)
    schedule.monitor.expect_less()
    schedule.world.power(lost, False)
    del schedule.world.vms[lost.vmid]
    outcome = done(schedule, scale_wish(schedule.platform, scale.Parameters()))
    assert [step.action for step in outcome.steps if step.action in ("clone", "recall", "join")] == ["recall", "join"]
    assert len(schedule.world.galera.whole()) == 3


def test_databases_that_slept_too_long_get_their_full_copies_one_at_a_time() -> None:
    schedule = members_ready()
    schedule.clock.pass_by(4 * HOUR_S)
    steps = [step.action for step in done(schedule, sale(schedule)).steps]
    assert [action for action in steps if action in ("clone", "join", "serve")] == ["join", "serve"] * 2


def test_killed_at_any_effect_an_event_of_databases_can_be_given_up() -> None:
    for schedule in killed(members_ready, sale, 6):
        done(schedule, scale_wish(schedule.platform, scale.Parameters(end="sale")))
        assert len(schedule.world.galera.members) == 3
