"""Concurrent runs on one platform: manual runs queue, scheduled runs skip or yield, and a frozen run does no harm.

The lease holder is frozen, with a lease that outlasts the freeze, so that the other runs always find it held.
"""

import json
import signal
from datetime import UTC, datetime, timedelta

import pytest

from tests.lab.shop import PROVISION, Run, Shop, freeze_at, later
from tests.support.waiting import eventually

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(600)]

UP = ("scale", "--tier", "web=3", "--event", "test", "--until", later(4), "--yes")
DOWN = ("scale", "--end", "test", "--yes")
LEASE_S = 30  # the shortest that is allowed
LASTING_S = 600


def by(who: str, *command: str) -> tuple[str, ...]:
    """Return the command with `--started-by`."""
    return (*command, "--started-by", who)


def elsewhere(shop: Shop, *command: str) -> Run:
    """Start a run as if on another host, where it cannot check whether the lease holder's process is alive."""
    apart = ("nsenter", f"--net={shop.layout.netns}", "unshare", "--pid", "--fork", "--kill-child", "--mount-proc")
    return shop.start(*command, platform=shop.platform_with({"reach.netns": None}, lease_s=LEASE_S), before=apart)


def turn_of(run: Run) -> str:
    """Return when a waiting run acquired the lock."""
    return max(step["ended_at"] for step in run.report["steps"] if step["action"] == "await-turn")


def test_manual_runs_queue_in_order_and_a_scheduled_run_is_skipped(shop: Shop) -> None:
    lasting = shop.platform_with(lease_s=LASTING_S)
    first = shop.start(*by("anna@jenkins", *UP), platform=lasting, on_step=freeze_at("clone")).until_step("clone")
    second = elsewhere(shop, *by("bert@laptop", *PROVISION)).until_said("waiting for anna@jenkins: scale since")
    third = shop.start(*by("carla@laptop", *DOWN)).until_said("waiting for anna@jenkins: scale since")
    clock = elsewhere(shop, *by("cron@jenkins", "scale", "--expire", "--yes")).wait()
    first.send(signal.SIGCONT)
    assert clock.code == 0, clock
    assert "Skipped: the platform is held by anna@jenkins" in clock.output, clock
    for run in (first, second, third):
        assert run.wait().code == 0, run
    assert turn_of(second) < turn_of(third), f"{second}\n{third}"
    shop.expect_settled(web=2)


def test_a_scheduled_run_yields_to_a_manual_run(shop: Shop) -> None:
    """The scheduled run has begun to remove the VM of an ended event, and the next event needs that VM."""
    over_at = datetime.now(UTC) + timedelta(seconds=45)
    until = over_at.isoformat(timespec="seconds")
    shop.run("scale", "--tier", "web=3", "--event", "over", "--until", until, "--yes")
    machines = [vm.vmid for vm in shop.tier("web")]
    eventually(lambda: datetime.now(UTC) > over_at, "the event does not end", within_s=60)
    expiry, lasting = by("cron@jenkins", "scale", "--expire", "--yes"), shop.platform_with(lease_s=LASTING_S)
    clock = shop.start(*expiry, platform=lasting, on_step=freeze_at("drain")).until_step("drain")
    person = shop.start(*by("anna@jenkins", *UP)).until_said("waiting for cron@jenkins: scale since")
    clock.send(signal.SIGCONT)
    assert clock.wait().code == 0, clock
    assert "Yielded to anna@jenkins (scale)" in clock.output, clock
    assert person.wait().code == 0, person
    shop.expect_settled(web=3)
    assert [vm.vmid for vm in shop.tier("web")] == machines, f"{clock}\n{person}"
    shop.run(*DOWN)


@pytest.mark.parametrize(
    ("step", "then", "web"),
    [("clone", "undone", 2), ("await-boot", "finished", 3)],
    ids=["clone-and-undone", "boot-and-finished"],
)
def test_a_run_that_froze_until_another_took_over_does_no_harm(shop: Shop, step: str, then: str, web: int) -> None:
    """The first run freezes while it creates a VM. The second ends the event or finishes the VM."""
    brief = shop.platform_with(lease_s=LEASE_S)
    first = shop.start(*by("anna@jenkins", *UP), platform=brief, on_step=freeze_at(step)).until_step(step)
    command = by("bert@laptop", *(UP if then == "finished" else DOWN))
    second = elsewhere(shop, *command).wait()
    assert second.code == 0, f"it takes over as soon as the lease of the first has ended\n{second}"
    shop.expect_settled(web)
    before = {vm.vmid: vm.digest for vm in shop.vms() if vm.vmid != 9000}
    first.send(signal.SIGCONT)
    first.wait()
    assert first.code == 6, first
    assert "lease-lost" in {refusal["reference"] for refusal in first.report["refusals"]}, json.dumps(first.report)
    shop.expect_settled(web)
    assert {vm.vmid: vm.digest for vm in shop.vms() if vm.vmid != 9000} == before, f"it changed VMs\n{first}"
    if web == 3:
        shop.run(*DOWN)
