"""Nightly OS upgrades never use up IP addresses, VMIDs, memory or storage, whatever happens between them."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from tests.simulation.nights import DAY_S, HOUR_S, STORAGES, WARM_POOL, Shop, build_staging_job, set_up_shop
from tests.simulation.world_templates import (
    MachinePackages,
    connect,
)
from tests.support.sampling import WHOLE
from thems_jobs.cli.night import build_overview, run_night
from thems_jobs.core.facts import Facts
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.machines.packages import Packages
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.plan import Action, Plan
from thems_jobs.core.planners.rolling_upgrade import CanaryComparison
from thems_jobs.core.preset import SIZES
from thems_jobs.core.record import Intent, Lease, Record, read, write
from thems_jobs.errors import StepFailed
from thems_jobs.jobs import os_rollback, os_upgrade, template_build
from thems_jobs.ops.roles.registry import EFFECTS
from thems_jobs.run.runner import Options, preview

OpenShop = Callable[..., Shop]


@pytest.fixture
def open_shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> OpenShop:
    return partial(set_up_shop, tmp_path, monkeypatch)


CLUSTERS = [(size, storage) for size in SIZES for storage in STORAGES] if WHOLE else [("small", "shared-thick")]


@pytest.mark.parametrize(("size", "storage"), CLUSTERS)
def test_the_smallest_cluster_has_room_for_every_night(open_shop: OpenShop, size: str, storage: str) -> None:
    shop = open_shop(size, storage, has_events=False)
    shop.upgrade(shop.tiers)
    shop.stage_release()
    shop.broken_until |= {"web": 3, "store": 3}
    shop.upgrade(["balancer", "web", "store"])
    shop.upgrade(["web", "store"])
    shop.upgrade(shop.tiers if WHOLE else ["web"])
    shop.roll_back()
    shop.replace_database_node()
    assert shop.steps[Action.REJECT] == 4
    assert shop.steps[Action.REVERT_TEMPLATE]


def test_a_build_takes_the_space_of_old_templates_but_not_of_the_last_good_one(open_shop: OpenShop) -> None:
    shop = open_shop("small", "shared-thick", has_events=False)
    world, shop.tiers = shop.world, ["monitor"]
    shop.upgrade(shop.tiers)
    free_gib = world.hardware.list_storages(world.vms.values())[0].free_mib // 1024
    world.hardware = replace(world.hardware, disk_gib=world.hardware.disk_gib - free_gib)
    good = max(world.vms.values(), key=lambda vm: vm.created_at)
    shop.broken_until["monitor"] = last = 40 if WHOLE else 3  # 40 days exceed a template's maximum age
    while shop.night <= last:
        shop.upgrade(shop.tiers)
    assert world.vms[good.vmid] is good


def test_a_rejected_build_is_repeated_before_the_last_good_one_is_too_old(open_shop: OpenShop) -> None:
    shop = open_shop("lab", "shared-thin", has_events=False)
    shop.tiers, shop.broken_until["monitor"] = ["monitor"], 1
    for days, counts in ((18, (1, 0)), (5, (1, 0)), (5, (1, 1))):
        shop.clock.pass_by(days * DAY_S)
        shop.upgrade([])
        assert (shop.steps[Action.REJECT], shop.steps[Action.PROMOTE]) == counts


@pytest.mark.parametrize("retention_hours", [20, 48])
def test_a_rollback_during_canary_analysis_keeps_the_upgrade_before(
    open_shop: OpenShop, monkeypatch: pytest.MonkeyPatch, retention_hours: int
) -> None:
    shop = open_shop("lab", "shared-thin", True)
    shop.platform = replace(shop.platform, rollback_retention_hours=retention_hours)
    shop.upgrade(["web"])
    good, night = shop.list_serving("web"), os_upgrade.Parameters(("web",))
    shop.world.updated_at["web"] = shop.clock.now() + 1
    shop.clock.pass_by(DAY_S)
    monkeypatch.setitem(EFFECTS, "web", replace(EFFECTS["web"], compare=lambda *_: CanaryComparison()))
    impatient = replace(shop.platform, timeouts=replace(shop.platform.timeouts, soak_s=30))
    shop.run(partial(build_overview, impatient, night), "canary-timeout", night)
    for _ in range(2):
        shop.run(partial(os_rollback.job, shop.platform, os_rollback.Parameters(("web",))))
        assert [vm for vm in shop.world.vms.values() if "tier-web" in vm.tags and vm.running] == good


def test_a_new_vm_takes_the_name_of_the_oldest_retained_vm(open_shop: OpenShop) -> None:
    """A load balancer tier has four names. The VMs from before the last upgrade must outlast those of earlier ones."""
    shop = open_shop("lab", "shared-thin", True)
    shop.platform = replace(shop.platform, rollback_retention_hours=72)
    for _ in range(3):
        previous = {vm.key for vm in shop.list_serving("balancer")}
        shop.upgrade(["balancer"])
    shop.roll_back("balancer")
    assert {vm.key for vm in shop.list_serving("balancer")} == previous


def test_a_rollback_on_local_storage_uses_the_previous_templates_copies(open_shop: OpenShop) -> None:
    """With one retained load balancer left, the other must be cloned on another node."""
    shop = open_shop("small", "local-thin", has_events=False)
    shop.tiers = ["balancer"]
    shop.upgrade(shop.tiers)
    del shop.world.vms[next(vm.vmid for vm in shop.world.vms.values() if "phase-kept" in vm.tags)]
    shop.roll_back()
    assert not any(map(shop.world.is_patched, shop.list_serving("balancer")))


def test_staging_and_standby_vms_take_the_ip_addresses_of_retained_vms(open_shop: OpenShop) -> None:
    shop = open_shop("large", "shared-thin", has_events=True, settings=WARM_POOL[:1])
    shop.tiers = ["web"]
    shop.upgrade(shop.tiers)
    assert sum("tier-web" in vm.tags for vm in shop.world.vms.values()) == 7, "all IP addresses are in use"
    shop.stage_release()


# One night


@pytest.fixture
def shop(open_shop: OpenShop) -> Shop:
    """A shop with pending updates for the load balancers and the monitor."""
    shop = open_shop("lab", "shared-thin", has_events=False)
    shop.world.updated_at = dict.fromkeys(("balancer", "monitor"), shop.clock.now() + 1)
    shop.clock.pass_by(DAY_S)
    shop.night = 1
    return shop


def run_scheduled_night(shop: Shop, expect_plan: str = "", only: tuple[str, ...] = ()) -> Outcome:
    """Run the Jenkins job's command. It must show at most one plan."""
    clients, night, shown = connect(shop.world), os_upgrade.Parameters(only=only, scheduled=True), list[Plan]()

    def approve(plan: Plan, _facts: Facts) -> bool:
        shown.append(plan)
        return True

    options = Options(
        "night", "timer", approve, "run", expect_plan=expect_plan, any_plan=not expect_plan, scheduled=True
    )
    outcome = run_night(
        night, clients, build_overview(shop.platform, night, clients), shop.clock, options, lambda _: None
    )
    assert len(shown) <= 1
    return outcome


def test_the_dry_run_shows_the_whole_night_and_its_digest_approves_it(shop: Shop) -> None:
    plan, _ = preview(build_overview(shop.platform, os_upgrade.Parameters(), connect(shop.world)))
    assert run_scheduled_night(shop, "0" * 12).refusals[0].reference == "plan-changed"
    outcome = run_scheduled_night(shop, plan.digest)
    assert outcome.message == "Done: 3 VMs upgraded (balancer 2, monitor 1)."
    assert {step.key for step in outcome.steps if step.target != "record"} <= {step.key for step in plan.steps}
    served = [step.key for step in outcome.steps if step.action in (Action.BAKE, Action.SERVE)]
    assert [step.key for step in plan.steps if step.key in served] == served, "the plan has the order of the night"
    assert [one.machine for one in plan.changes if "canary" in one.why] == ["shop-balancer-3", "shop-monitor-1"]
    assert read(shop.record.description, "shop").approved is None
    assert run_scheduled_night(shop).message.startswith("Nothing to do")


def test_the_dry_run_names_the_end_of_the_maintenance_window(shop: Shop) -> None:
    night = os_upgrade.Parameters(until=shop.clock.now() + 60)
    plan, _ = preview(build_overview(shop.platform, night, connect(shop.world)))
    assert plan.notes[-1].startswith("No VM's upgrade starts after ")


def test_no_template_is_built_for_a_vm_that_does_not_exist(shop: Shop) -> None:
    night = os_upgrade.Parameters(only=("shop-balancer-3",))
    plan, _ = preview(build_overview(shop.platform, night, connect(shop.world)))
    assert (plan.steps, plan.finding) == ((), "Nothing to do. No VM named shop-balancer-3 is in service.")


def test_a_retained_vm_is_not_called_up_to_date(shop: Shop) -> None:
    first, second = (run_scheduled_night(shop, only=("shop-balancer-1",)) for _ in range(2))
    assert first.message == "Done: 1 VM upgraded (balancer 1)."
    assert "No VM named" not in " ".join(first.plan.notes)
    assert second.message == "Nothing to do. No VM named shop-balancer-1 is in service."


def test_a_vm_name_beyond_its_tiers_addresses_is_bad_input(shop: Shop) -> None:
    night = os_upgrade.Parameters(only=("shop-balancer-3", "shop-web-999"))
    (error,) = os_upgrade.validate(shop.platform, night)
    assert "shop-web-999" in str(error)


def test_a_plan_that_only_clears_a_reservation_says_why_it_upgrades_nothing(shop: Shop) -> None:
    for night, said in (
        (os_upgrade.Parameters(only=("shop-balancer-3",)), "No VM named shop-balancer-3"),
        (os_upgrade.Parameters(until=1.0), "Skipped: nothing is replaced after 1970"),
    ):
        overview = build_overview(shop.platform, night, connect(shop.world))
        _, facts = preview(overview)
        record = replace(facts.known_record, intents={"shop-web-9": Intent(9108, 1, facts.at)})
        plan = overview.plan(replace(facts, record=record))
        assert (len(plan.steps), said in " ".join(plan.notes)) == (1, True)


def test_a_refused_tier_does_not_stop_the_others(shop: Shop) -> None:
    tiers = shop.platform.tiers
    shop.platform = replace(shop.platform, tiers={**tiers, "balancer": replace(tiers["balancer"], memory_mib=1 << 20)})
    outcome = run_scheduled_night(shop)
    assert outcome.plan.warnings[0].startswith("Tier balancer is not upgraded: ")
    assert (outcome.exit, outcome.message) == (
        ExitCode.DEGRADED,
        "Done: 1 VM upgraded (monitor 1). Not upgraded: balancer.",
    )
    assert run_scheduled_night(shop).exit is ExitCode.REFUSED


def test_a_failed_canary_cannot_take_the_vip_and_does_not_stop_the_other_tiers(shop: Shop) -> None:
    before, shop.broken_until["balancer"] = shop.list_serving("balancer"), 1
    outcome = run_scheduled_night(shop)
    assert outcome.exit is ExitCode.HALTED
    assert outcome.message.endswith("Not upgraded: balancer. 1 VM upgraded (monitor 1).")
    assert [vm for vm in shop.world.vms.values() if "tier-balancer" in vm.tags] == before
    again = run_scheduled_night(shop)
    assert (again.exit, again.steps) == (ExitCode.OK, ())
    assert "The newest packages of tier balancer were rejected" in again.message


def test_an_interrupted_rollout_continues_with_the_same_template(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    """A VM dates an update by the refresh in which it first sees it. The oldest VM has been replaced by then."""
    seen, refresh = dict[str, float](), MachinePackages.refresh

    def date_updates(self: MachinePackages, name: str, address: str) -> Packages:
        found, since = refresh(self, name, address), seen.setdefault(name, shop.clock.now())
        return replace(found, pending={package: replace(one, since=since) for package, one in found.pending.items()})

    monkeypatch.setattr(MachinePackages, "refresh", date_updates)
    shop.steps.clear()
    for only in (("shop-balancer-1",), ()):
        night = os_upgrade.Parameters(("balancer",), only)
        shop.run(partial(build_overview, shop.platform, night), night=night)
        shop.clock.pass_by(HOUR_S)
    assert (shop.steps["bake"], shop.steps["serve"]) == (1, 2)


def test_a_rollout_is_finished_although_no_new_template_can_be_built(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refresh(_self: object, name: str, _address: str) -> None:
        raise StepFailed(name, "the mirror is down.", reference="packages-failed")

    shop.run(partial(template_build.job, shop.platform, template_build.Parameters(("monitor",), for_upgrade=True)))
    monkeypatch.setattr(type(connect(shop.world).packages), "refresh", refresh)
    outcome = run_scheduled_night(shop)
    assert (outcome.exit, "1 VM upgraded (monitor 1)" in outcome.message) == (ExitCode.DEGRADED, True)
    assert all(map(shop.world.is_patched, shop.list_serving("monitor")))


def test_a_night_skips_a_vm_with_a_further_disk(shop: Shop) -> None:
    vm, other = shop.list_serving("balancer")
    vm.options["scsi1"], vm.version = "shared:data", vm.version + 1
    for _ in range(2):
        outcome = run_scheduled_night(shop)
        assert (outcome.exit, f"{vm.name} is skipped" in str(outcome.warnings)) == (ExitCode.DEGRADED, True)
        assert [one in shop.list_serving("balancer") for one in (vm, other)] == [True, False]


def test_a_night_waits_for_the_hourly_update(shop: Shop) -> None:
    lease = Lease("other", "timer", shop.clock.now() + 300, work="wordpress-update")
    shop.record.description = write(Record(lease=lease), "shop")
    outcome = run_scheduled_night(shop)
    assert outcome.message.startswith("Done: 3 VMs upgraded")
    assert outcome.steps[0].started_at >= lease.until


@pytest.mark.parametrize("has_forgotten_names", [False, True])
def test_a_release_is_tested_while_a_node_is_offline(shop: Shop, has_forgotten_names: bool) -> None:
    shop.world.offline.add("pve3")
    shop.world.has_forgotten_names = has_forgotten_names
    before = {vm.vmid: vm.name for vm in shop.world.vms.values()}
    job = build_staging_job(shop.platform, connect(shop.world))
    clones = {
        step.target
        for step in job.plan(job.observe(None, RefreshScope(full=True))).steps
        if step.action is Action.CLONE
    }
    assert len(clones - {*before.values()}) == 2, "a name, and so an IP address, is in use on the offline node"
    shop.stage_release()
    assert (shop.steps["test-release"], {vm.vmid: vm.name for vm in shop.world.vms.values()}) == (1, before)
