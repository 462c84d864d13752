"""The warm pool: standby VMs are created in advance and serve after one boot, despite faults."""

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
from thems_jobs.core.job import Job, RefreshScope
from thems_jobs.core.machines.identity import read_stamp
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.record import read, write
from thems_jobs.core.runs.events import Event
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop.deploy import mark_published
from thems_jobs.jobs import scale, warm_pool
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.inventory.observe import observe

READY = 3
HOUR_S = 3600.0


def making(*events: Event) -> Wish:
    return Wish("warm-pool", lambda platform, clients: warm_pool.job(platform, events, clients), ("web", "balancer"))


MAKE = making()


def begin(ready: int = READY) -> Schedule:
    platform = make_platform(random.Random(2))
    tiers = platform.tiers | {"web": replace(platform.tiers["web"], warm_pool=ready)}
    proxmox = replace(platform.proxmox, nodes=("pve1", "pve2", "pve3"))
    schedule = Schedule(replace(platform, tiers=tiers, proxmox=proxmox), random.Random(0))
    schedule.furnish(tiers["web"].baseline, 2)
    return schedule


def show(schedule: Schedule, more: int = READY, name: str = "show") -> Wish:
    until, count = schedule.clock.now() + HOUR_S, schedule.platform.tiers["web"].baseline + more
    return scale_wish(schedule.platform, scale.Parameters({"web": count}, until, name, by="anna"))


def done(schedule: Schedule, wish: Wish) -> Outcome:
    """Run a command and check that it completes and the platform converges."""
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


def test_an_event_uses_the_warm_pool_and_clones_only_the_rest() -> None:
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
    """Yield `count` schedules from `begun`, each after killing the command at a different write."""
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


@pytest.mark.parametrize("is_lost", [False, True])
def test_an_earlier_observation_does_not_open_a_gate_that_has_closed_since(is_lost: bool) -> None:
    """The autoscaler observes before it decides. A load balancer is lost in between."""
    schedule = with_all_ready()
    request = scale.Parameters({"web": schedule.platform.tiers["web"].baseline + 1}, schedule.clock.now() + HOUR_S)

    def build_job(platform: Platform, clients: Clients) -> Job:
        observed = observe(platform, clients, None, RefreshScope())
        if is_lost:
            schedule.world.power(schedule.in_use("balancer")[-1], False)
        return scale.job(platform, request, clients, observed)

    outcome = schedule.run(Wish("scale", build_job, ("web",)))
    assert outcome
    assert (outcome.exit, len(schedule.ready())) == ((ExitCode.REFUSED, READY) if is_lost else (ExitCode.OK, READY - 1))


def test_killed_at_any_effect_the_same_command_fills_the_pool() -> None:
    for schedule in killed(begin, lambda _: MAKE, 8):
        done(schedule, MAKE)
        assert len(schedule.ready()) == READY


def test_scaling_after_a_kill_uses_the_vms_that_exist() -> None:
    for schedule in killed(begin, lambda _: MAKE, 8):
        done(schedule, show(schedule))
    for schedule in killed(with_all_ready, show, 4):  # scale itself was killed while waking standby VMs
        done(schedule, show(schedule))


def test_a_lost_vm_is_replaced_from_the_warm_pool() -> None:
    """Both by provision and by the scheduled scale run that returns to the baseline."""
    for wish in (provision_wish, lambda platform: scale_wish(platform, scale.Parameters())):
        schedule = with_all_ready()
        lost = schedule.in_use("web")[0]
        schedule.monitor.expect_less()
        del schedule.world.vms[lost.vmid]
        assert made(done(schedule, wish(schedule.platform))) == []


def test_standby_vms_of_an_old_template_never_serve() -> None:
    schedule = with_all_ready()
    newer = schedule.with_newer_template()
    del schedule.world.vms[900]  # and the old one is gone
    outcome = done(schedule, show(schedule))
    assert len(made(outcome)) == READY
    stamps = [read_stamp(vm.description) for vm in schedule.in_use("web")]
    assert sum(stamp is not None and stamp.image == newer for stamp in stamps) == READY


def test_the_pool_is_refilled_after_the_event() -> None:
    schedule = with_all_ready()
    done(schedule, show(schedule))
    assert schedule.ready() == []
    assert made(done(schedule, MAKE)) == [], "nothing is cloned during an event"
    over(schedule)
    done(schedule, MAKE)
    assert len(schedule.ready()) == READY


def test_the_scheduled_run_reconfigures_standby_vms() -> None:
    """The database password has changed. A killed run leaves standby VMs partly started."""

    def outdated() -> Schedule:
        schedule = with_all_ready()
        schedule.world.password = "second"
        return schedule

    for schedule in killed(outdated, lambda _: MAKE, 4):
        assert made(done(schedule, MAKE)) == []
        assert {vm.password for vm in schedule.ready()} == {"second"}


# Faults of standby VMs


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
    """Take the VM's node offline, after moving all other VMs off it."""
    for other in schedule.ours():
        if other.node == vm.node and other is not vm:
            other.node = next(node for node in schedule.platform.proxmox.nodes if node != vm.node)
    schedule.world.offline.add(vm.node)


def with_a_taken_address(schedule: Schedule, vm: Vm) -> None:
    """Give the VM's IP address to an unmanaged VM that even answers HTTP requests."""
    printer = Vm(5001, "printer", vm.node, "other", options={"ipconfig0": f"ip={vm.address}/16"}, running=True)
    printer.ready_at, printer.converged = schedule.clock.now(), "web"
    schedule.world.vms[printer.vmid] = printer


@pytest.mark.parametrize(
    "wrong",
    [changed, renamed, started, removed, without_disk, on_a_node_that_is_away, with_a_taken_address],
)
def test_an_event_is_served_whatever_happened_to_a_standby_vm(wrong: Callable[[Schedule, Vm], None]) -> None:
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


def test_standby_vms_are_spread_over_the_nodes() -> None:
    """This holds even if different runs created them."""
    for schedule in killed(begin, lambda _: MAKE, 8):
        done(schedule, MAKE)
        nodes = Counter(vm.node for vm in (*schedule.in_use("web"), *schedule.ready()))
        assert max(nodes.values()) - min(nodes[node] for node in schedule.platform.proxmox.nodes) <= 1, nodes


def test_two_events_in_one_night_both_use_the_pool() -> None:
    schedule = with_all_ready()
    done(schedule, show(schedule, 1))
    assert made(done(schedule, show(schedule, READY, "gala"))) == []
    over(schedule)
    done(schedule, MAKE)
    assert made(done(schedule, show(schedule, READY, "brunch"))) == []


def test_an_os_upgrade_leaves_standby_vms_and_the_next_refill_rebuilds_them() -> None:
    schedule = with_all_ready()
    newer = schedule.with_newer_template()
    done(schedule, upgrade_wish("web"))
    assert len(schedule.ready()) <= READY
    done(schedule, MAKE)
    stamps = [read_stamp(vm.description) for vm in schedule.ready()]
    assert [stamp.image for stamp in stamps if stamp] == [newer] * READY


def deliver(schedule: Schedule, release: str) -> None:
    """Deploy or roll back a release on the serving web servers, but not on the standby VMs."""
    record = read(schedule.world.vms[1000].description, "shop")
    for vm in schedule.in_use("web"):
        vm.releases = (*(one for one in vm.releases if one != release), release)
    record = replace(record, delivered=mark_published(record.delivered, release, schedule.clock.now()))
    schedule.world.vms[1000].description = write(record, "shop")


def test_a_standby_vm_never_serves_a_rolled_back_release() -> None:
    """The monitor checks the release of every VM that gets its first traffic."""
    schedule = begin()
    deliver(schedule, "a" * 64)
    deliver(schedule, "b" * 64)
    done(schedule, MAKE)
    assert {vm.releases[-1] for vm in schedule.ready()} == {"b" * 64}
    unpacked = {step.action for step in done(schedule, show(schedule)).steps}
    assert "unpack-release" not in unpacked, "they have it already"
    over(schedule)
    done(schedule, MAKE)
    deliver(schedule, "a" * 64)
    done(schedule, show(schedule))
    assert {vm.releases[-1] for vm in schedule.in_use("web")} == {"a" * 64}


# The calendar


def test_the_vms_of_an_announced_event_are_created_the_night_before() -> None:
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
    tiers = platform.tiers | {"db": replace(platform.tiers["db"], baseline=3, warm_pool=ready)}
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


def test_standby_database_nodes_keep_their_data_and_rejoin() -> None:
    schedule = members_ready()
    assert len(asleep(schedule)) == 2
    assert all(vm.database.uuid == schedule.world.galera.uuid and not vm.running for vm in asleep(schedule))
    assert len(schedule.world.galera.members) == 3
    outcome = done(schedule, sale(schedule))
    assert made(outcome) == []
    assert len(schedule.world.galera.whole()) == 5


@pytest.mark.nightly
def test_killed_at_any_effect_standby_database_nodes_are_still_created_or_used() -> None:
    for schedule in killed(cluster, lambda _: MAKE, 8):
        done(schedule, MAKE)
        assert len(asleep(schedule)) == 2
        assert len(schedule.world.galera.members) == 3
    for schedule in killed(cluster, lambda _: MAKE, 6):
        done(schedule, sale(schedule))
    for schedule in killed(members_ready, sale, 4):
        done(schedule, sale(schedule))


def test_a_standby_database_node_is_refreshed_while_ist_is_still_possible() -> None:
    schedule = members_ready()
    slept = {vm.vmid: read_stamp(vm.description) for vm in asleep(schedule)}
    assert done(schedule, MAKE).steps == ()
    schedule.clock.pass_by(2 * HOUR_S)  # the gcache holds three hours of writes
    outcome = done(schedule, MAKE)
    assert made(outcome) == []
    assert len([step for step in outcome.steps if step.action == "join"]) == 2
    for vm in asleep(schedule):
        before, after = slept[vm.vmid], read_stamp(vm.description)
        assert before is not None
        assert after is not None
        assert after.since > before.since


def test_the_scheduled_run_replaces_a_lost_database_node_from_the_pool() -> None:
    schedule = members_ready()
    lost = next(vm for vm in machines(schedule.world, "db") if vm.running)
    schedule.monitor.expect_less()
    schedule.world.power(lost, False)
    del schedule.world.vms[lost.vmid]
    outcome = done(schedule, scale_wish(schedule.platform, scale.Parameters()))
    assert [step.action for step in outcome.steps if step.action in ("clone", "wake", "join")] == ["wake", "join"]
    assert len(schedule.world.galera.whole()) == 3


def test_outdated_standby_database_nodes_get_their_ssts_one_at_a_time() -> None:
    schedule = members_ready()
    schedule.clock.pass_by(4 * HOUR_S)
    steps = [step.action for step in done(schedule, sale(schedule)).steps]
    assert [action for action in steps if action in ("clone", "join", "serve")] == ["join", "serve"] * 2


def test_killed_at_any_effect_a_database_event_can_be_ended() -> None:
    for schedule in killed(members_ready, sale, 6):
        done(schedule, scale_wish(schedule.platform, scale.Parameters(end="sale")))
        assert len(schedule.world.galera.members) == 3


def lose_a_node(schedule: Schedule) -> None:
    """Take a node with a web server and a database node offline."""
    web, db = schedule.in_use("web")[-1], schedule.in_use("db")[-1]
    for vm in schedule.ours():
        vm.node = "pve3" if vm in (web, db) else vm.node.replace("pve3", "pve1")
    schedule.monitor.expect_less()
    for vm in (web, db):
        schedule.world.power(vm, False)
    schedule.world.offline.add("pve3")


def count_web_servers(schedule: Schedule) -> int:
    return sum(vm.running for vm in schedule.in_use("web"))


def test_a_lost_web_server_is_replaced_although_the_database_tier_is_refused() -> None:
    lose_a_node(schedule := cluster(ready=1))
    schedule.run(scale_wish(schedule.platform, scale.Parameters()), scheduled=True)
    assert count_web_servers(schedule) == schedule.platform.tiers["web"].baseline


@pytest.mark.parametrize("by_calendar", [True, False])
def test_an_event_gets_its_web_servers_although_the_database_tier_is_refused(by_calendar: bool) -> None:
    schedule = cluster(ready=1)
    until = schedule.clock.now() + HOUR_S
    done(schedule, scale_wish(schedule.platform, scale.Parameters({"db": 3}, until, "other", by="bert")))
    lose_a_node(schedule)
    now, count = schedule.clock.now(), schedule.platform.tiers["web"].baseline + 2
    calendar = scale.Parameters(calendar=(Event("sale", now + 60, now + HOUR_S, {"web": count}, 600),), at=now)
    wish = scale_wish(schedule.platform, calendar) if by_calendar else show(schedule, 2)
    outcome = schedule.run(wish, scheduled=by_calendar)
    assert outcome is not None
    assert (outcome.exit, count_web_servers(schedule)) == (ExitCode.DEGRADED, count), outcome.message
