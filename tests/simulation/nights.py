"""A shop for nights of OS upgrades: what `init` writes for the smallest address block, on the smallest cluster."""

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
    TemplateWorld,
    connect,
    open_zabbix,
)
from tests.support.sampling import seed
from thems_jobs.cli.night import build_overview, run_night
from thems_jobs.core.facts import PASSED, Facts, Machine
from thems_jobs.core.job import Job, StepResult
from thems_jobs.core.notes import LIMIT
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.plan import Action, Plan, Step
from thems_jobs.core.planners.rolling_upgrade import CanaryComparison
from thems_jobs.core.planners.temporary_vms import plan_temporary_vms
from thems_jobs.core.record import Record, write
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import UsageError
from thems_jobs.jobs import os_rollback, os_upgrade, provision, scale, template_build, warm_pool
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.init.steps import plan_secrets
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.monitoring import maintenance
from thems_jobs.ops.perform import perform
from thems_jobs.ops.roles.registry import EFFECTS
from thems_jobs.ops.roles.store import seaweedfs
from thems_jobs.run.runner import Options, run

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


def set_up_shop(
    folder: Path, patch: pytest.MonkeyPatch, size: str, storage: str, has_events: bool, settings: Sequence[str] = ()
) -> Shop:
    """Provision a shop. With events, the cluster is sized as if their VMs were the baseline."""
    patch.setattr(seaweedfs, "Buckets", Buckets)
    patch.setattr(maintenance, "open_zabbix", open_zabbix)
    peak = [f"tiers.{tier}.baseline={count}" for tier, count in EVENT.items() if has_events]
    hardware = find_least_hardware(folder, size, STORAGES[storage], peak)
    print(hardware)
    platform = draft_platform(folder, size, hardware, settings)
    for step in plan_secrets(platform):
        step.perform()
    shop = Shop(platform, hardware)
    for role, effects in EFFECTS.items():
        patch.setitem(EFFECTS, role, replace(effects, compare=shop.compare_canary, smoke_test=lambda *_: ""))
    return shop
