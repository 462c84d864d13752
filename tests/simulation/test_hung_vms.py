"""Hung VMs are replaced or reset, only when they really hang, and whatever the state of the other tiers."""

import random
from dataclasses import replace

import pytest

from tests.simulation.schedules import TIMEOUTS, Schedule, Wish, make_platform, provision_wish, scale_wish
from tests.simulation.schedules_databases import machines, with_databases
from tests.simulation.test_warm_pool import MAKE, done, killed
from tests.simulation.world import Vm
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.jobs import scale

FOREVER = float("inf")


def begin(standby: int = 0, databases: int = 0) -> Schedule:
    platform = make_platform(random.Random(2))
    web = replace(platform.tiers["web"], minimum=1, baseline=2, maximum=5, warm_pool=standby)
    proxmox = replace(platform.proxmox, nodes=("pve1", "pve2", "pve3"))
    platform = replace(platform, tiers=platform.tiers | {"web": web}, proxmox=proxmox)
    if databases:
        platform = with_databases(platform, random.Random(0))
        platform = replace(platform, tiers=platform.tiers | {"db": replace(platform.tiers["db"], baseline=databases)})
    schedule = Schedule(replace(platform, timeouts=replace(TIMEOUTS, boot_s=20, gate_s=10)), random.Random(0))
    schedule.furnish(2, 2, databases=databases)
    if standby:
        done(schedule, MAKE)
    return schedule


def expire(schedule: Schedule) -> Wish:
    return scale_wish(schedule.platform, scale.Parameters())


def provision(schedule: Schedule) -> Wish:
    return provision_wish(schedule.platform)


def hang(schedule: Schedule, tier: str, index: int = 0) -> Vm:
    vm = machines(schedule.world, tier)[index]
    schedule.monitor.expect_less()
    schedule.world.hang(vm)
    return vm


def run(schedule: Schedule, wish: Wish) -> Outcome:
    outcome = schedule.run(wish)
    assert outcome is not None
    return outcome


def targets(outcome: Outcome, *actions: str) -> list[str]:
    return [step.target for step in outcome.steps if step.action in actions]


@pytest.mark.parametrize("job", ["expire", "provision"])
def test_the_standby_vm_starts_at_once_and_the_hung_one_is_removed(job: str) -> None:
    schedule = begin(standby=1)
    standby, hung = schedule.ready()[0], hang(schedule, "web")
    outcome = done(schedule, {"expire": expire, "provision": provision}[job](schedule))
    order = [step.key for step in outcome.steps]
    assert order[0] == f"wake {standby.name}"
    assert order.index(f"serve {standby.name}") < order.index(f"stop {hung.name}")
    assert hung.vmid not in schedule.world.vms
    assert not targets(outcome, "clone", "await-drain")
    assert outcome.ended_at - outcome.started_at < TIMEOUTS.stop_s


@pytest.mark.parametrize("tier", ["web", "balancer", "proxy"])
def test_without_a_standby_vm_the_scheduled_run_clones_one(tier: str) -> None:
    schedule = begin(databases=3)
    hung = hang(schedule, tier)
    outcome = done(schedule, replace(expire(schedule), tiers=(tier, "db"), gone=(hung.key,)))
    assert len(targets(outcome, "clone")) == 1


def test_a_hung_vm_is_reset_if_no_other_fits() -> None:
    schedule = begin()
    schedule.world.memory_mib = dict.fromkeys(schedule.world.memory_mib, 0)
    hung = hang(schedule, "web")
    assert targets(done(schedule, expire(schedule)), "reset", "clone", "destroy") == [hung.name]


def test_a_hung_database_node_is_reset_and_keeps_its_data() -> None:
    schedule = begin(databases=3)
    hung = hang(schedule, "db")
    outcome = done(schedule, replace(expire(schedule), tiers=("db",)))
    assert targets(outcome, "reset", "clone", "destroy") == [hung.name]


def test_database_nodes_are_not_reset_if_most_of_them_hang() -> None:
    schedule = begin(databases=3)
    hang(schedule, "db", 0), hang(schedule, "db", 1)
    assert not targets(run(schedule, provision(schedule)), "reset", "stop")


@pytest.mark.parametrize("tiers", [("web",), ("balancer",), ("db",), ("web", "balancer", "db", "proxy")], ids="+".join)
def test_vms_that_only_the_control_node_cannot_reach_are_left_alone(tiers: tuple[str, ...]) -> None:
    schedule = begin(standby=1, databases=3)
    schedule.world.hidden = {vm.address for tier in tiers for vm in schedule.in_use(tier)}
    assert not targets(run(schedule, provision(schedule)), "reset", "wake", "clone", "drain", "stop")


def test_a_vm_is_replaced_if_the_load_balancers_notice_its_hang_only_during_the_run() -> None:
    schedule = begin(standby=1)
    standby, hung = schedule.ready()[0], machines(schedule.world, "web")[0]
    schedule.world.hidden = {hung.address}
    schedule.monitor.expect_less()
    schedule.clock.later(8, lambda: schedule.world.hang(hung))
    outcome = done(schedule, expire(schedule))
    assert (targets(outcome, "wake"), targets(outcome, "destroy")) == ([standby.name], [hung.name])


def test_a_booting_vm_gets_its_time() -> None:
    schedule = begin(standby=1)
    vm = hang(schedule, "web")
    vm.changed_at, vm.ready_at = schedule.clock.now(), schedule.clock.now() + 15
    assert not targets(done(schedule, expire(schedule)), "reset", "wake", "stop")


def test_a_vm_that_proxmox_backs_up_is_left_alone() -> None:
    schedule = begin(standby=1)
    schedule.world.back_up(hang(schedule, "web"), 10**5)
    assert not targets(run(schedule, expire(schedule)), "reset", "wake", "stop")


def test_killed_at_any_effect_the_next_run_finishes_the_replacement() -> None:
    def begun() -> Schedule:
        schedule = begin(standby=1)
        hang(schedule, "web")
        return schedule

    for schedule in killed(begun, expire, 6):
        done(schedule, expire(schedule))


def test_a_dead_database_and_a_silent_proxy_do_not_block_a_web_server() -> None:
    schedule = begin(standby=1, databases=3)
    hung, dead = hang(schedule, "web"), machines(schedule.world, "db")[2]
    schedule.world.power(dead, False)
    dead.diskless = True
    schedule.world.proxies.silent[machines(schedule.world, "proxy")[1].vmid] = FOREVER
    assert run(schedule, provision(schedule)).exit is ExitCode.HALTED
    assert schedule.monitor.serving() == 2
    assert hung.vmid not in schedule.world.vms


def test_a_closed_gate_of_the_database_does_not_block_a_load_balancer() -> None:
    schedule = begin(databases=3)
    hung = hang(schedule, "balancer")
    for vm in machines(schedule.world, "db"):
        schedule.world.power(vm, False)
    outcome = run(schedule, provision(schedule))
    assert (outcome.exit, outcome.refusals[0].reference) == (ExitCode.HALTED, "galera-all-down")
    assert hung.vmid not in schedule.world.vms
    assert sum(map(schedule.world.balances, schedule.ours())) == 2
    assert not any(vm.running for vm in machines(schedule.world, "db"))


def test_a_silent_proxy_does_not_block_the_reset_of_a_database_node() -> None:
    schedule = begin(databases=3)
    hung = hang(schedule, "db", 2)
    schedule.world.proxies.silent[machines(schedule.world, "proxy")[1].vmid] = FOREVER
    outcome = run(schedule, expire(schedule))
    assert [refusal.reference for refusal in outcome.plan.refusals] == ["proxy-unreachable"]
    assert targets(outcome, "reset") == [hung.name]
    assert hung in schedule.world.galera.members


def test_hung_vms_in_all_tiers_are_healed_by_one_run() -> None:
    schedule = begin(standby=1, databases=3)
    for tier in schedule.platform.tiers:
        hang(schedule, tier)
    done(schedule, replace(expire(schedule), tiers=tuple(schedule.platform.tiers)))
