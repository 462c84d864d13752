"""Nightly OS upgrades never use up IP addresses, VMIDs, memory or storage, whatever happens between them.

The platform is what `init` writes for the smallest address block, on the smallest cluster that it accepts. `make test`
simulates a few nights, THEMS_SWEEP=whole a year for each size.
"""

import random
import re
import subprocess
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from tests.simulation import platforms
from tests.simulation.platforms import DOMAIN
from tests.simulation.world import Vm
from tests.simulation.world_templates import (
    NODES,
    Buckets,
    Hardware,
    MachinePackages,
    TemplateWorld,
    connect,
    open_zabbix,
)
from tests.support.sampling import WHOLE, seed
from thems_jobs.cli.night import build_overview, run_night
from thems_jobs.core.facts import PASSED, Facts, Machine
from thems_jobs.core.job import Job, StepResult
from thems_jobs.core.machines.packages import Packages
from thems_jobs.core.notes import LIMIT
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.plan import Action, Plan, Step
from thems_jobs.core.planners.rolling_upgrade import CanaryComparison
from thems_jobs.core.planners.temporary_vms import plan_temporary_vms
from thems_jobs.core.preset import SIZES
from thems_jobs.core.record import Intent, Lease, Record, read, write
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import StepFailed, UsageError
from thems_jobs.jobs import os_rollback, os_upgrade, provision, scale, template_build, warm_pool
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.init.steps import plan_secrets
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.monitoring import maintenance
from thems_jobs.ops.perform import perform
from thems_jobs.ops.roles.registry import EFFECTS
from thems_jobs.ops.roles.store import seaweedfs
from thems_jobs.run.runner import Options, preview, run

HOUR_S, DAY_S = 3600.0, 86400.0
EVENT = {"web": 6, "db": 5}  # the most that the smallest address block allows
WARM_POOL = ("tiers.web.warm_pool=2", "tiers.db.warm_pool=1")
STORAGES = {
    "shared-thin": Hardware("rbd", True), "local-thin": Hardware("lvmthin", False),
    "shared-thick": Hardware("lvm", True), "local-thick": Hardware("lvm", False),
}  # fmt: skip


def draft_platform(folder: Path, size: str, hardware: Hardware, settings: Sequence[str]) -> Platform:
    """Return the platform that `init` writes. Raise UsageError if the cluster is too small."""
    return platforms.draft_platform(folder, hardware.build_resources(), size, "192.0.2.64/27", settings)


def find_least_hardware(folder: Path, size: str, hardware: Hardware, settings: Sequence[str]) -> Hardware:
    """Return the hardware with the least memory, and then the least storage, that `init` accepts."""

    def is_accepted(memory_mib: int, disk_gib: int) -> bool:
        try:
            draft_platform(folder, size, replace(hardware, memory_mib=memory_mib, disk_gib=disk_gib), settings)
        except UsageError:
            return False
        return True

    memory_mib = 256 * bisect_left(range(0, hardware.memory_mib, 256), True, key=partial(is_accepted, disk_gib=1 << 15))
    disk_gib = bisect_left(range(hardware.disk_gib), True, key=partial(is_accepted, memory_mib))
    return replace(hardware, memory_mib=memory_mib, disk_gib=disk_gib)


def create_certificate() -> str:
    """Return a certificate for the shop that needs no renewal."""
    command = "openssl req -x509 -newkey ed25519 -nodes -keyout /dev/null -days 9999"
    names = ["-subj", f"/CN={DOMAIN}", "-addext", f"subjectAltName=DNS:{DOMAIN}"]
    return subprocess.run([*command.split(), *names], check=True, capture_output=True, text=True).stdout


def build_staging_job(platform: Platform, clients: Clients) -> Job:
    """Return a job that needs a temporary database node and web server, as the staging test of a release does."""
    work = [Step(Action.TEST_RELEASE, "")]

    def plan(facts: Facts) -> Plan:
        return plan_temporary_vms(platform, facts, ("db", "web"), next(iter(work), None), "")

    def perform_steps(_: Platform, __: Clients, steps: Sequence[Step], facts: Facts) -> Mapping[str, StepResult]:
        if steps[0].action is not Action.TEST_RELEASE:
            return perform(platform, clients, steps, facts)
        work.clear()
        return {}

    return build_job("staging", platform, clients, observe, plan, perform_steps)


class Shop:
    """A platform, and the jobs that are run on it. Each must succeed."""

    def __init__(self, platform: Platform, hardware: Hardware) -> None:
        self.platform, self.chance = platform, random.Random(seed())
        self.world = TemplateWorld(platform, random.Random(0), hardware, create_certificate())
        self.record = Vm(platform.proxmox.record_vmid, "shop-record", NODES[0], "shop", write(Record(), "shop"))
        self.world.vms[self.record.vmid] = self.record
        self.tiers = os_upgrade.order_tiers(platform, os_upgrade.Parameters())
        self.clock, self.night, self.event_until = self.world.clock, 0, 0.0
        self.updated, self.steps = list(self.tiers), Counter[str]()  # the tiers with updates last night; all actions
        self.broken_until = dict.fromkeys(self.tiers, 0)  # the last night on which the tier's canary fails
        self.run(partial(template_build.job, platform, template_build.Parameters()))
        self.run(partial(provision.job, platform, provision.Parameters()))

    def run(
        self, build: Callable[[Clients], Job], allowed: str = "", night: os_upgrade.Parameters | None = None
    ) -> None:
        """Run a job, or all stages of a `night`. Only the gate `allowed` may refuse it."""
        clients, token = connect(self.world), f"run-{self.clock.now()}"
        job, apply = build(clients), partial(run_night, night, clients) if night else run
        options = Options(job.name, token, lambda _plan, _facts: True, token, any_plan=True)
        outcome = apply(job, self.clock, options, lambda _step: None)
        refused = {one.reference for one in outcome.refusals}
        warnings = str({*outcome.warnings, *outcome.plan.warnings})
        if refused == {"template-too-old"} and not night:  # by design, if all builds of five weeks have failed
            self.steps.update(refused)
            return
        where = f"night {self.night}, {job.name}: {outcome.message} {outcome.refusals} {warnings}"
        assert refused == {allowed} if refused else outcome.exit in (ExitCode.OK, ExitCode.DEGRADED), where
        assert not re.search("is only on|is not upgraded", warnings), where
        self.steps.update(str(step.action) for step in outcome.steps)
        self.world.tasks.clear()

    def compare_canary(self, _platform: Platform, _clients: Clients, _facts: Facts, vm: Machine) -> CanaryComparison:
        return CanaryComparison("it fails" if self.is_broken(vm.tier) else PASSED)

    def is_broken(self, tier: str) -> bool:
        return self.night <= self.broken_until[tier]

    def list_serving(self, tier: str) -> list[Vm]:
        return [vm for vm in self.world.vms.values() if {f"tier-{tier}", "phase-serving"} <= {*vm.tags}]

    def upgrade(self, updated: Sequence[str], window_s: float = DAY_S) -> None:
        """Release updates for these tiers, and run the next night. No VM's upgrade starts after `window_s`."""
        self.world.updated_at |= {self.platform.tiers[tier].role: self.clock.now() + 1 for tier in updated}
        self.clock.pass_by(DAY_S - self.clock.now() % DAY_S + 2 * HOUR_S)
        self.night, until = self.night + 1, self.clock.now() + window_s
        is_postponed = self.clock.now() < self.event_until + HOUR_S
        night = os_upgrade.Parameters(tuple(self.tiers), scheduled=True, until=until)
        allowed = "canary-failed" if any(map(self.is_broken, self.tiers)) else ""
        self.run(partial(build_overview, self.platform, night), allowed, night)
        for tier in updated:
            if not (self.is_broken(tier) or is_postponed or self.clock.now() > until):
                assert all(map(self.world.is_patched, self.list_serving(tier))), f"night {self.night}: {tier}"
        if self.platform.tiers["web"].warm_pool:
            self.run(partial(warm_pool.job, self.platform, ()))
        self.check_bounds()

    def check_bounds(self) -> None:
        """Check that VMs, templates and the record do not pile up, and that each tier has its baseline."""
        vms, where = self.world.vms.values(), f"night {self.night}"
        bases = " ".join(vm.options.get("scsi0", "") for vm in vms)
        for name, tier in self.platform.tiers.items():
            unused = [vm for vm in vms if vm.name == tier.template.name and f"base-{vm.vmid}-disk-0/" not in bases]
            assert len(unused) <= 3 * (2 if self.world.has_shared_storage else len(NODES)), f"{where}: {name}"
            assert sum(f"tier-{name}" in vm.tags for vm in vms) <= tier.maximum + 1, f"{where}: {name}"
            assert len(self.list_serving(name)) >= tier.baseline, f"{where}: {name}"
        assert len(self.record.description) < LIMIT / 2, where

    def roll_back(self, *tiers: str) -> None:
        self.run(partial(os_rollback.job, self.platform, os_rollback.Parameters(tiers)), "no-rollback-target")

    def start_event(self, tiers: Mapping[str, int], duration_s: float) -> None:
        until = self.clock.now() + duration_s
        self.event_until = max(self.event_until, until)
        self.run(partial(scale.job, self.platform, scale.Parameters(tiers, until, f"sale {self.night}", by="anna")))

    def end_events(self) -> None:
        self.clock.pass_by(10 * HOUR_S)
        self.run(partial(scale.job, self.platform, scale.Parameters()))

    def stage_release(self) -> None:
        self.run(partial(build_staging_job, self.platform))

    def replace_database_node(self) -> None:
        name = self.chance.choice(self.list_serving("db")).name
        self.run(partial(provision.job, self.platform, provision.Parameters(replace=(name,))))

    def pass_random_day(self) -> None:
        """Run a night, and the day after it. Updates come in series, and most happens while VMs are retained."""
        chance = self.chance
        self.updated = [tier for tier in self.tiers if chance.random() < (0.6 if tier in self.updated else 0.04)]
        for tier in self.updated:
            if chance.random() < 0.12:
                self.broken_until[tier] = self.night + chance.randint(1, 6)
        self.upgrade(self.updated, chance.uniform(0, HOUR_S / 2) if chance.random() < 0.15 else DAY_S)
        odds = 0.25 if any("phase-kept" in vm.tags for vm in self.world.vms.values()) else 0.02
        if chance.random() < odds:
            self.roll_back()
        if chance.random() < odds / 2:
            self.start_event(chance.choice((EVENT, {"web": 5})), chance.choice((4, 4, 48)) * HOUR_S)
        if chance.random() < odds:
            self.stage_release()
        if chance.random() < odds / 4:
            self.replace_database_node()
        self.end_events()


OpenShop = Callable[..., Shop]


@pytest.fixture
def open_shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> OpenShop:
    """Return a function that sets up a shop. With events, the cluster is sized as if their VMs were the baseline."""
    monkeypatch.setattr(seaweedfs, "Buckets", Buckets)
    monkeypatch.setattr(maintenance, "open_zabbix", open_zabbix)

    def set_up(size: str, storage: str, has_events: bool, settings: Sequence[str] = ()) -> Shop:
        peak = [f"tiers.{tier}.baseline={count}" for tier, count in EVENT.items() if has_events]
        hardware = find_least_hardware(tmp_path, size, STORAGES[storage], peak)
        print(hardware)
        platform = draft_platform(tmp_path, size, hardware, settings)
        for step in plan_secrets(platform):
            step.perform()
        shop = Shop(platform, hardware)
        for role, effects in EFFECTS.items():
            monkeypatch.setitem(EFFECTS, role, replace(effects, compare=shop.compare_canary, smoke_test=lambda *_: ""))
        return shop

    return set_up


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


@pytest.mark.timeout(3600)
@pytest.mark.parametrize(
    ("size", "storage", "settings", "nights"),
    [
        ("lab", "shared-thin", (), 365), ("small", "local-thin", (), 365), ("large", "shared-thick", (), 365),
        ("small", "shared-thin", WARM_POOL, 60),
    ] if WHOLE else [("lab", "local-thin", WARM_POOL, 1)],
)  # fmt: skip
def test_no_sequence_of_nights_and_events_uses_anything_up(
    open_shop: OpenShop, size: str, storage: str, settings: Sequence[str], nights: int
) -> None:
    shop = open_shop(size, storage, has_events=True, settings=settings)
    shop.upgrade(["web"])
    shop.start_event(EVENT, DAY_S + HOUR_S)
    for _ in range(nights):
        shop.pass_random_day()
    print(shop.steps)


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
    assert run_scheduled_night(shop).exit is ExitCode.DEGRADED
    assert all(map(shop.world.is_patched, shop.list_serving("monitor")))


def test_a_night_waits_for_the_hourly_update(shop: Shop) -> None:
    lease = Lease("other", "timer", shop.clock.now() + 300, work="wordpress-update")
    shop.record.description = write(Record(lease=lease), "shop")
    outcome = run_scheduled_night(shop)
    assert outcome.message.startswith("Done: 3 VMs upgraded")
    assert outcome.steps[0].started_at >= lease.until
