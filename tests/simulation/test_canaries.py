"""Packages that pass the health checks but break a tier's work, and the shop check around every run."""

import random
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.simulation.schedules import TIMEOUTS, Schedule, Wish, make_platform, provision_wish, upgrade_wish
from tests.simulation.schedules_databases import with_databases
from tests.simulation.session import DatabasesOfRun, Faults
from tests.simulation.test_os_upgrade import NEWER, done, images, promotion_of
from tests.simulation.world import Vm
from thems_jobs.core.facts import Phase, Promotion
from thems_jobs.core.machines.identity import read_stamp
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.record import Record, ReleaseState, write
from thems_jobs.core.schema.shop import Administrator, ShopConfig
from thems_jobs.errors import StepFailed, Unreachable
from thems_jobs.jobs import os_upgrade
from thems_jobs.run.resume import run_and_resume

RELEASE, BROKEN = "a" * 64, "cannot browse: the TLS handshake fails"
SHOP = ShopConfig("http://shop.example", "site.yaml", "key", Administrator("admin", "a@example.com", "file"), "cache")


@pytest.fixture(autouse=True)
def _in_platform_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "ca.pem").write_text("the database's CA")
    monkeypatch.chdir(tmp_path)


def open_shop(web_servers: int = 1) -> Schedule:
    """Return a platform with a deployed shop, and a newer template that needs a canary."""
    platform = replace(with_databases(make_platform(random.Random(2)), random.Random(2)), shop=SHOP)
    web = replace(platform.tiers["web"], minimum=web_servers, baseline=web_servers)
    schedule = Schedule(replace(platform, tiers={**platform.tiers, "web": web}), random.Random(0))
    schedule.furnish(web_servers, 2, databases=3)
    schedule.with_newer_template(Promotion.PENDING)
    schedule.world.vms[1000].description = write(Record(delivered=ReleaseState(RELEASE)), "shop")
    for vm in schedule.ours():
        vm.offered, vm.releases = NEWER, (RELEASE,)
    schedule.monitor.databases.away = 1

    def check_shop(settings: Mapping[str, Any]) -> str:
        balancer, *behind = list_active(schedule)
        return (
            BROKEN
            if any(map(schedule.world.is_faulty, (schedule.world.at(settings["vip"]) or balancer, *behind)))
            else ""
        )

    schedule.shop_check = check_shop
    return schedule


def list_active(schedule: Schedule) -> list[Vm]:
    """Return the VIP holders and the writer."""
    world = schedule.world
    writers = [vm for vm in schedule.ours() if vm.name == world.proxies.writer()]
    return [vm for vm in (world.current_holder(), world.proxies.holder(), *writers) if vm]


def is_new(vm: Vm) -> bool:
    stamp = read_stamp(vm.description)
    return bool(vm.packages) or (stamp is not None and stamp.image == NEWER)


def has_drained_for(schedule: Schedule, vm: Vm, seconds: float) -> bool:
    stamp = read_stamp(vm.description)
    return stamp is not None and stamp.phase is Phase.DRAINING and schedule.clock.now() >= stamp.since + seconds


def halted(schedule: Schedule, wish: Wish, reference: str, **how: bool) -> Outcome:
    outcome = schedule.run(wish, None, None, None, **how)
    assert outcome is not None
    assert outcome.exit is ExitCode.HALTED, outcome.message
    assert reference in [refusal.reference for refusal in outcome.refusals], outcome.message
    return outcome


@pytest.mark.parametrize("tier", ["balancer", "proxy", "web", "db"])
def test_a_canary_that_cannot_do_its_tiers_work_gets_no_traffic(tier: str) -> None:
    schedule = open_shop()
    before, active, schedule.world.is_faulty = images(schedule), list_active(schedule), is_new
    outcome = halted(schedule, upgrade_wish(tier), "canary-failed")
    assert "its smoke test failed" in outcome.message
    assert (promotion_of(schedule), list_active(schedule)) == (Promotion.REJECTED, active)
    actions = [step.action for step in outcome.steps]
    assert "add-backend" not in actions[: actions.index("reject")]
    if tier in ("balancer", "proxy"):
        assert "switch-off" in actions, "while it runs, it can take the VIP"
    done(schedule, upgrade_wish(tier))
    assert images(schedule) == before


@pytest.mark.parametrize(
    ("tier", "reason"), [("balancer", "so does that of shop-balancer-1"), ("db", "fails before the upgrade")]
)
def test_a_template_is_not_rejected_for_a_fault_that_the_old_vms_share(tier: str, reason: str) -> None:
    schedule = open_shop()
    schedule.world.is_faulty = lambda vm: f"-{tier}-" in vm.name
    assert reason in halted(schedule, upgrade_wish(tier), "step-failed").message
    assert promotion_of(schedule) == Promotion.PENDING


def test_a_member_that_cannot_be_configured_with_new_packages_gets_the_old_ones_back() -> None:
    schedule = open_shop()
    for vm in schedule.in_use("db"):
        schedule.restamp(vm, converged="an earlier configuration")

    def fail_if_new(what: str, vm: Vm) -> None:
        if what == "converge" and is_new(vm):
            raise StepFailed(vm.name, "a service does not start.")

    schedule.world.before = fail_if_new
    assert "a service does not start" in halted(schedule, upgrade_wish("db"), "canary-failed").message
    assert not any(map(is_new, schedule.ours()))
    schedule.assert_sound()


def test_a_canary_that_fails_after_the_deadline_still_fails_the_run() -> None:
    schedule = open_shop()
    schedule.world.is_faulty, night = is_new, os_upgrade.Parameters(("db",), until=schedule.clock.now() + 60)
    wish = replace(upgrade_wish("db"), job=lambda platform, clients: os_upgrade.job(platform, night, clients))
    outcome = halted(schedule, wish, "canary-failed")
    assert outcome.ended_at > outcome.started_at + 60
    assert "It has its previous packages again" in outcome.message


def test_an_incomplete_rollback_is_not_reported_as_complete() -> None:
    schedule = open_shop()
    schedule.world.is_faulty, schedule.world.lost_versions = is_new, ["galera-4 26.4.23 (404  Not Found)"]
    message = halted(schedule, upgrade_wish("db"), "canary-failed").message
    assert "The rollback is incomplete: it could not restore galera-4 26.4.23" in message
    assert "previous packages again" not in message


def test_errors_for_a_second_after_the_failover_reject_nothing() -> None:
    schedule, began = open_shop(), dict[str, float]()
    old, now = list_active(schedule)[0], schedule.clock.now
    schedule.world.is_faulty = lambda _vm: old not in list_active(schedule) and now() < began.setdefault("", now()) + 1
    done(schedule, upgrade_wish("balancer"))
    assert began


@pytest.mark.parametrize(
    ("tier", "after_s"), [("balancer", 0), ("balancer", 40), ("proxy", 0), ("proxy", 40), ("db", 0)]
)
def test_the_traffic_moves_back_if_the_shop_fails_after_the_failover(tier: str, after_s: float) -> None:
    schedule = open_shop()
    before, active = images(schedule), list_active(schedule)
    (old,) = [vm for vm in active if f"-{tier}-" in vm.name]
    schedule.world.is_faulty = lambda vm: (
        is_new(vm) and vm in list_active(schedule) and (not after_s or has_drained_for(schedule, old, after_s))
    )
    outcome = halted(schedule, upgrade_wish(tier), "failover-failed")
    assert (promotion_of(schedule), list_active(schedule)) == (Promotion.REJECTED, active)
    assert outcome.shop == "Customers can buy."
    assert [refusal.subject for refusal in outcome.refusals] == [f"tier {tier}"], "the old VM is not at fault"
    assert schedule.run(upgrade_wish(tier))
    schedule.assert_converged(upgrade_wish(tier))
    assert list_active(schedule) == active
    assert tier == "db" or images(schedule) == before


def test_a_run_that_was_killed_after_the_failover_checks_the_shop_before_the_old_vm_stops() -> None:
    schedule, faults = open_shop(), Faults()
    old = list_active(schedule)[0]

    def kill_on_standby(line: str) -> None:
        if "running await-failover" in line and schedule.last:
            faults.kill_at = schedule.last.calls + 1

    schedule.trace = kill_on_standby
    assert schedule.run(upgrade_wish("balancer"), faults) is None
    schedule.world.is_faulty = is_new
    schedule.clock.pass_by(TIMEOUTS.lease_s + 600)
    halted(schedule, upgrade_wish("balancer"), "failover-failed")
    assert list_active(schedule)[0] is old


def test_provision_also_moves_the_vip_back() -> None:
    schedule = open_shop()
    old = list_active(schedule)[0]
    schedule.world.is_faulty = lambda vm: vm.converged == "balancer" and vm is not old
    halted(schedule, provision_wish(schedule.platform, old.name), "failover-failed")
    assert list_active(schedule)[0] is old


def replace_standby(check: Callable[[bool], str]) -> Outcome:
    """Replace the standby load balancer. `check` is the shop check, given whether the new VM exists."""
    schedule = open_shop()
    schedule.shop_check = lambda _settings: check(any(vm.name == "shop-balancer-3" for vm in schedule.ours()))
    outcome = schedule.run(provision_wish(schedule.platform, "shop-balancer-2"))
    assert outcome is not None
    return outcome


def test_no_job_says_done_if_customers_can_no_longer_buy() -> None:
    outcome = replace_standby(lambda is_changed: BROKEN if is_changed else "")
    assert (outcome.exit, outcome.refusals[0].reference) == (ExitCode.HALTED, "shop-down")
    assert outcome.message == f"Halted: customers {BROKEN}. They could buy before this run."


@pytest.mark.parametrize(
    ("before", "after", "ending"),
    [
        ("", "", "replaced. Customers can buy."),
        (BROKEN, "", "replaced. Customers can buy."),
        ("", "cannot pay: PayU does not respond", "Customers can browse, but cannot pay: PayU does not respond."),
        (BROKEN, BROKEN, f"replaced. As before the run, customers {BROKEN}."),
        ("", "maintenance since 1800000000", "replaced."),
    ],
)
def test_a_job_says_whether_customers_can_buy(before: str, after: str, ending: str) -> None:
    outcome = replace_standby(lambda is_changed: after if is_changed else before)
    assert outcome.exit is ExitCode.OK
    assert outcome.message.endswith(ending)


@pytest.mark.parametrize(
    ("slow_calls", "scheduled", "code"), [(4, False, 0), (7, False, 6), (7, True, 0), (99, True, 6)]
)
def test_a_slow_writer_is_asked_again_and_a_scheduled_run_resumes(
    monkeypatch: pytest.MonkeyPatch, slow_calls: int, scheduled: bool, code: int
) -> None:
    schedule, calls = open_shop(), iter(range(1000))

    def compare_data(_self: object, source: tuple[str, str], _copy: tuple[str, str]) -> tuple[str, ...]:
        if next(calls) < slow_calls:
            raise Unreachable(source[0], "it did not finish within 10 s.")
        return ()

    monkeypatch.setattr(DatabasesOfRun, "compare_data", compare_data)
    wish = replace(upgrade_wish("db"), apply=lambda _clients, *arguments: run_and_resume(*arguments))
    outcome = schedule.run(wish, scheduled=scheduled)
    assert outcome is not None
    assert outcome.exit == code, outcome.message
    assert promotion_of(schedule) == (Promotion.PENDING if code else Promotion.DONE), "the packages are not at fault"
    if not code:
        schedule.assert_converged(wish)


def test_the_shop_is_not_said_to_work_if_the_failback_does_not_help() -> None:
    schedule, failed_over = open_shop(), list[bool]()
    old = list_active(schedule)[0]

    def is_faulty(_vm: Vm) -> bool:
        failed_over.append(list_active(schedule)[0] is not old)
        return any(failed_over)

    schedule.world.is_faulty = is_faulty
    outcome = schedule.run(provision_wish(schedule.platform, old.name))
    assert outcome
    said = " ".join([outcome.message, outcome.shop, *map(str, outcome.refusals)])
    assert "even after the failback" in said
    assert "the shop works" not in said
    assert "Customers can buy" not in said
