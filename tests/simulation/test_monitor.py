"""The log server is upgraded in place, and its outage blocks no other job."""

import random
from dataclasses import replace

import pytest

from tests.simulation import schedules
from tests.simulation.schedules import Schedule, Wish, make_platform, provision_wish, scale_wish, upgrade_wish
from tests.simulation.session import Faults
from thems_jobs.core.facts import Phase, Promotion
from thems_jobs.core.machines.identity import find_tier, read_stamp
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.schema.platform import Health, LogsConfig, Network, Template, Tier
from thems_jobs.jobs import scale

MONITOR = Tier("monitor", Template("debian", 900, "shared"), 1, 1, 1, 1, 512, 4, "1500-1509",
               Network("vmbr0", "10.77.6.11-10.77.6.19", 16), Health(8404))  # fmt: skip
LOGS = LogsConfig("monitor", "10.77.0.30", 79, "ca.pem", "ca.key", "/nonexistent")


@pytest.fixture
def schedule(monkeypatch: pytest.MonkeyPatch) -> Schedule:
    """A serving platform with a log server."""
    bare = make_platform(random.Random(2))
    platform = replace(bare, tiers={**bare.tiers, "monitor": MONITOR}, logs=LOGS)
    monkeypatch.setitem(schedules.ROLES, "monitor", "role-of-monitor")
    schedule = Schedule(platform, random.Random(0))
    schedule.furnish(2, 2)
    done(schedule, provision_wish(platform))
    return schedule


def done(schedule: Schedule, wish: Wish) -> None:
    outcome = schedule.run(wish)
    assert outcome is not None
    assert outcome.exit is ExitCode.OK, outcome.message


@pytest.mark.parametrize("promotion", [Promotion.DONE, Promotion.PENDING])
def test_the_log_server_is_upgraded_in_place(schedule: Schedule, promotion: Promotion) -> None:
    (before,) = schedule.in_use("monitor")
    build = schedule.with_newer_template(promotion)
    for vm in schedule.ours():
        vm.offered = build
    done(schedule, upgrade_wish("monitor"))
    (after,) = schedule.in_use("monitor")
    assert after.vmid == before.vmid
    assert build in after.description


def test_the_log_server_can_be_replaced(schedule: Schedule) -> None:
    (before,) = schedule.in_use("monitor")
    done(schedule, provision_wish(schedule.platform, before.name))
    (after,) = schedule.in_use("monitor")
    assert after.vmid != before.vmid


def left(schedule: Schedule) -> list[Phase]:
    """Return the phases of the web servers that are not serving."""
    stamps = [read_stamp(vm.description) for vm in schedule.ours() if find_tier(schedule.platform, vm.name) == "web"]
    return [stamp.phase for stamp in stamps if stamp and stamp.phase is not Phase.SERVING]


def after_a_sale(schedule: Schedule) -> Wish:
    """Add a web server for an hour, let the claim expire, and return the command that scales in."""
    until = schedule.clock.now() + 3600
    done(schedule, scale_wish(schedule.platform, scale.Parameters({"web": 3}, until, "sale", by="anna")))
    schedule.clock.pass_by(7200)
    return scale_wish(schedule.platform, scale.Parameters())


def test_a_vm_is_destroyed_once_its_logs_are_shipped(schedule: Schedule) -> None:
    done(schedule, after_a_sale(schedule))
    assert left(schedule) == []


@pytest.mark.parametrize("comes_back", [True, False])
def test_scaling_works_without_the_log_server_and_unshipped_logs_wait_a_day(
    schedule: Schedule, comes_back: bool
) -> None:
    (monitor,) = schedule.in_use("monitor")
    monitor.running = False
    wish = after_a_sale(schedule)
    for _ in range(2):
        done(schedule, wish)
        assert {*left(schedule)} == {Phase.SENDING}
    monitor.running = comes_back
    schedule.clock.pass_by(600 if comes_back else 86400)
    done(schedule, wish)
    assert left(schedule) == []


@pytest.mark.parametrize("kill_at", range(110, 150, 6))
def test_a_killed_run_loses_no_log_entry(schedule: Schedule, kill_at: int) -> None:
    wish = after_a_sale(schedule)
    schedule.run(wish, Faults(kill_at=kill_at))
    schedule.dead_tokens.add(f"run-{schedule.runs}")
    done(schedule, wish)
    assert left(schedule) == []
