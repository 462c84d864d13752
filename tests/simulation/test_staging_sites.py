"""A staging site on the platform of `init` with everything on: it outlasts the routine, and gives way to an event."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path

import pytest

from tests.simulation.nights import DAY_S, EVENT, HOUR_S, Shop, build_staging_job, set_up_shop
from thems_jobs.core.facts import Facts, Phase
from thems_jobs.core.job import Job, StepResult
from thems_jobs.core.machines.identity import read_stamp
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.planners.staging_site import REFERENCE, Request, plan_up
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import StepFailed
from thems_jobs.jobs import provision, scale, staging, warm_pool
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import enter_phase, perform

URL = "shop.staging_urls=[https://staging.example.com]"
LEARNED = {Action.LOAD_STAGING: {"prepared": True}, Action.DEPLOY_STAGING: {"smoke_tested": True}}


def build_up(platform: Platform, request: Request, fails: Action | None, clients: Clients) -> Job:
    """Return `staging up` without its work on the VMs, which `tests/lab` has."""

    def perform_steps(_: Platform, __: Clients, steps: Sequence[Step], facts: Facts) -> Mapping[str, StepResult]:
        if (step := steps[0]).action is fails:
            return {step.key: StepResult(StepFailed(step.target, "it fails."))}
        if step.action not in LEARNED:
            return perform(platform, clients, steps, facts)
        stamped = enter_phase(platform, clients, facts, facts.machines[step.target], Phase.STAGING, **asdict(request))
        return {step.key: StepResult(learned={**LEARNED[step.action], **stamped})}

    return build_job("staging", platform, clients, observe, partial(plan_up, platform, request), perform_steps)


def bring_up(shop: Shop, branch: str = "theme", allowed: str = "", fails: Action | None = None) -> None:
    shop.run(
        partial(build_up, shop.platform, Request(branch, "1234abcd", shop.clock.now() + 3 * DAY_S), fails), allowed
    )


def list_temporary(shop: Shop) -> dict[str, str]:
    """Return the branch of each temporary VM, by its host key."""
    stamps = {vm.key: read_stamp(vm.description) for vm in shop.world.vms.values()}
    return {key: stamp.branch for key, stamp in stamps.items() if stamp and stamp.temporary}


def run_routine(shop: Shop) -> None:
    shop.run(partial(scale.job, shop.platform, scale.Parameters()))


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Shop:
    return set_up_shop(tmp_path, monkeypatch, "small", "shared-thin", has_events=True, settings=[URL])


def test_a_site_outlasts_other_jobs_and_then_expires(shop: Shop) -> None:
    bring_up(shop)
    site = list_temporary(shop)
    assert [*site.values()] == ["theme"] * 2
    shop.run(partial(provision.job, shop.platform, provision.Parameters()))
    shop.stage_release()
    shop.clock.pass_by(2 * DAY_S)
    bring_up(shop)
    shop.clock.pass_by(2 * DAY_S)
    run_routine(shop)
    assert list_temporary(shop) == site, "the second `up` has kept the VMs, and extended their time"
    shop.clock.pass_by(DAY_S)
    run_routine(shop)
    assert list_temporary(shop) == {}


def test_nights_of_upgrades_go_on_beside_a_site(shop: Shop) -> None:
    bring_up(shop)
    for _ in range(2):
        shop.upgrade(["web", "db"])
    run_routine(shop)
    assert len(list_temporary(shop)) in (0, 2)


@pytest.mark.parametrize("standby", [0, 2])
def test_an_event_takes_the_capacity_of_a_site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, standby: int) -> None:
    shop = set_up_shop(tmp_path, monkeypatch, "small", "shared-thin", True, [URL, f"tiers.db.warm_pool={standby}"])
    shop.run(partial(warm_pool.job, shop.platform, ()))
    bring_up(shop)
    others = shop.platform.proxmox.memory_reserve_mib + shop.platform.tiers["db"].memory_mib
    shop.platform = replace(shop.platform, proxmox=replace(shop.platform.proxmox, memory_reserve_mib=others))
    shop.start_event(EVENT, HOUR_S)
    assert {tier: len(shop.list_serving(tier)) for tier in EVENT} == EVENT
    assert shop.steps["wake"] == standby
    run_routine(shop)
    assert list_temporary(shop) == {}
    bring_up(shop, allowed=REFERENCE)
    assert shop.steps["deploy-staging"] == 1


def test_another_branch_does_not_replace_a_site(shop: Shop) -> None:
    bring_up(shop)
    site = list_temporary(shop)
    bring_up(shop, "other", REFERENCE)
    shop.run(partial(staging.build_removal, shop.platform, "other"))
    assert list_temporary(shop) == site
    shop.run(partial(staging.build_removal, shop.platform, "theme"))
    assert list_temporary(shop) == {}
    bring_up(shop, "other")
    assert [*list_temporary(shop).values()] == ["other"] * 2


@pytest.mark.parametrize("fails", [Action.CONVERGE, *LEARNED])
def test_a_halted_run_is_finished_or_cleaned_up(shop: Shop, fails: Action) -> None:
    for then in (run_routine, bring_up):
        with pytest.raises(AssertionError, match="it fails"):
            bring_up(shop, fails=fails)
        left = list_temporary(shop)
        then(shop)
        assert list_temporary(shop) == ({} if then is run_routine else dict.fromkeys(left, "theme"))
    assert len(left) == 2


def test_an_event_does_not_wait_for_the_backup_of_an_unfinished_site(shop: Shop) -> None:
    with pytest.raises(AssertionError, match="it fails"):
        bring_up(shop, fails=Action.DEPLOY_STAGING)
    for vm in (vm for vm in shop.world.vms.values() if vm.key in list_temporary(shop)):
        vm.lock = "backup"
    for hours in (1, 2):
        shop.start_event({"web": 3}, hours * HOUR_S)
    assert (len(shop.list_serving("web")), shop.steps["await-unlock"]) == (3, 0)


def test_a_site_never_gets_a_vm_that_has_held_customers(shop: Shop) -> None:
    def halt_test(clients: Clients) -> Job:
        job = build_staging_job(shop.platform, clients)

        def perform_steps(steps: Sequence[Step], facts: Facts) -> Mapping[str, StepResult]:
            failed = {steps[0].key: StepResult(StepFailed("test", "it fails."))}
            return failed if steps[0].action is Action.TEST_RELEASE else job.perform(steps, facts)

        return replace(job, perform=perform_steps)

    with pytest.raises(AssertionError, match="it fails"):
        shop.run(halt_test)
    assert len(left := list_temporary(shop)) == 2
    bring_up(shop)
    assert list_temporary(shop).keys().isdisjoint(left)
