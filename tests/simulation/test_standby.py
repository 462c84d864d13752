"""A standby whose keepalived cannot take the VIP is reported and repaired, and the holder is left alone meanwhile."""

import random
from dataclasses import replace

import pytest

from tests.simulation.schedules import Schedule, Wish, make_platform, provision_wish, scale_wish, upgrade_wish
from tests.simulation.schedules_databases import with_databases
from tests.simulation.world import Vm
from thems_jobs.core.facts import Facts
from thems_jobs.core.job import Job, RefreshScope
from thems_jobs.core.monitoring.findings import ExtraStatus, list_findings
from thems_jobs.core.monitoring.problems import Finding, Problem
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.plan import Plan
from thems_jobs.core.planners.node_reboot import check_reboot
from thems_jobs.core.schema.platform import Platform
from thems_jobs.jobs import galera_health, provision, scale
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.monitoring.recheck import confirm_new_problems
from thems_jobs.output.status import build_status_json

TIERS = ("balancer", "proxy")


def make_pair(tier: str, state: str, balancers: int = 2) -> tuple[Schedule, Vm, Vm]:
    """Return (schedule, holder, standby). Disturbing the holder fails the test unless another VM can take over."""
    chance = random.Random(4)
    platform = make_platform(chance)
    schedule = Schedule(with_databases(platform, chance) if tier == "proxy" else platform, random.Random(0))
    databases = schedule.platform.tiers["db"].baseline if tier == "proxy" else 0
    schedule.furnish(platform.tiers["web"].baseline, balancers, databases=databases)
    schedule.world.changed()
    standby, holder = schedule.in_use(tier)[:2]  # scale-in would remove the higher number
    schedule.world.holder = schedule.world.proxies.held_by = holder.vmid
    standby.keepalived, check = state, schedule.world.before

    def before(what: str, vm: Vm) -> None:
        check(what, vm)
        if vm is holder:
            others = [other for other in schedule.in_use(tier) if other is not vm and schedule.world.up(other)]
            assert any(other.converged and other.can_hold_vip for other in others), f"{what} of the holder"

    schedule.world.before = before
    return schedule, holder, standby


def run(schedule: Schedule, wish: Wish, expected: ExitCode = ExitCode.OK) -> Outcome:
    outcome = schedule.run(wish)
    assert outcome is not None
    assert outcome.exit is expected, (outcome.message, outcome.refusals)
    return outcome


def observe(schedule: Schedule) -> Facts:
    seen = list[Facts]()

    def build(platform: Platform, clients: Clients) -> Job:
        job = provision.job(platform, provision.Parameters(), clients)
        seen.append(job.observe(None, RefreshScope()))
        return replace(job, plan=lambda _facts: Plan())

    run(schedule, Wish("status", build, ()))
    return seen[0]


def list_problems(schedule: Schedule) -> dict[str, Problem]:
    findings = list_findings(schedule.platform, observe(schedule), ExtraStatus())
    return {one.subject: one for one in findings if isinstance(one, Problem) and one.kind in ("machines", "addresses")}


@pytest.mark.parametrize("tier", TIERS)
@pytest.mark.parametrize("state", ["masked", "FAULT", "silent", ""])
def test_status_monitoring_and_node_check_report_it(tier: str, state: str) -> None:
    schedule, holder, standby = make_pair(tier, state)
    facts = observe(schedule)
    health = {vm["name"]: vm["health"] for vm in build_status_json(schedule.platform, facts, Plan(), {})["machines"]}
    assert health[standby.name].startswith("cannot take the VIP: keepalived")
    assert health[holder.name] == "ok"
    (problem,) = list_problems(schedule).values()
    assert (problem.subject, problem.action) == (standby.name, f"Run thems-jobs provision {tier}")
    assert problem.effect == "Customers notice nothing yet"
    closed = check_reboot(schedule.platform, facts, holder.node).missing
    assert any(health[standby.name] in one.measured for one in closed)


@pytest.mark.parametrize("tier", TIERS)
def test_a_vip_that_no_keepalived_holds_is_an_outage_that_provision_ends(tier: str) -> None:
    schedule, holder, _ = make_pair(tier, "masked")
    holder.keepalived, schedule.world.before = "masked", schedule.monitor.before
    schedule.monitor.expect_less()
    assert list_problems(schedule)[f"{tier} missing"].kind == "addresses"
    run(schedule, provision_wish(schedule.platform))
    assert not list_problems(schedule)


@pytest.mark.parametrize("tier", TIERS)
@pytest.mark.parametrize("state", ["masked", "unconfigured"])
def test_provision_repairs_it_before_it_reconfigures_the_holder(tier: str, state: str) -> None:
    schedule, holder, standby = make_pair(tier, state)
    schedule.restamp(holder, converged="an earlier version")
    outcome = run(schedule, provision_wish(schedule.platform))
    assert [step.key for step in outcome.steps if step.action == "converge"] == [
        f"converge {standby.name}", f"converge {holder.name}",
    ]  # fmt: skip
    assert not list_problems(schedule)


@pytest.mark.parametrize("tier", TIERS)
def test_a_failed_repair_leaves_the_holder_alone_and_its_remedy_works(tier: str) -> None:
    schedule, holder, standby = make_pair(tier, "FAULT")
    schedule.restamp(holder, converged="an earlier version")
    (refusal,) = run(schedule, provision_wish(schedule.platform), ExitCode.HALTED).refusals
    assert refusal.reference == "standby-not-ready"
    assert f"provision --replace {standby.name}" in refusal.remedy
    run(schedule, provision_wish(schedule.platform, standby.name))
    assert not list_problems(schedule)


@pytest.mark.parametrize("tier", TIERS)
def test_the_holder_is_replaced_only_after_the_repair(tier: str) -> None:
    schedule, holder, standby = make_pair(tier, "masked")
    run(schedule, provision_wish(schedule.platform, holder.name))
    assert standby.can_hold_vip


def test_os_upgrade_replaces_the_standby_first() -> None:
    schedule, _, _ = make_pair("balancer", "FAULT")
    schedule.with_newer_template()
    run(schedule, upgrade_wish("balancer"))
    assert not list_problems(schedule)


def test_scale_in_removes_the_broken_standby() -> None:
    schedule, holder, standby = make_pair("balancer", "FAULT", balancers=3)
    run(schedule, provision_wish(schedule.platform))
    assert holder in schedule.in_use("balancer")
    assert standby not in schedule.in_use("balancer")


def test_a_standby_that_cannot_be_repaired_does_not_block_scaling_out() -> None:
    schedule, _, _ = make_pair("balancer", "FAULT")
    count = schedule.platform.tiers["web"].baseline + 1
    parameters = scale.Parameters({"web": count}, schedule.clock.now() + 3600, "show")
    run(schedule, scale_wish(schedule.platform, parameters))
    assert len(schedule.in_use("web")) == count


@pytest.mark.parametrize("tier", TIERS)
def test_the_holder_keeps_the_vip_if_its_peers_fail_after_they_were_observed(tier: str) -> None:
    schedule, holder, _ = make_pair(tier, "BACKUP")

    def build(platform: Platform, clients: Clients) -> Job:
        job = provision.job(platform, provision.Parameters(replace=(holder.name,)), clients)

        def perform(steps, facts):  # type: ignore[no-untyped-def]
            for vm in schedule.in_use(tier) if steps[0].action == "drain" else ():
                vm.keepalived = "BACKUP" if vm is holder else "FAULT"
            return job.perform(steps, facts)

        return replace(job, perform=perform)

    outcome = run(schedule, Wish("provision", build, ()), ExitCode.HALTED)
    (drain,) = (step for step in outcome.steps if step.action == "drain")
    assert "it keeps the VIP" in drain.detail
    assert holder.running


@pytest.mark.parametrize("lasts", [True, False])
def test_even_without_a_run_only_a_fault_that_is_seen_twice_is_reported(lasts: bool) -> None:
    schedule, holder, standby = make_pair("balancer", "FAULT")
    facts, reported = observe(schedule), list[Finding]()
    first = list_findings(schedule.platform, facts, ExtraStatus())
    if not lasts:
        standby.keepalived = holder.keepalived
    second = list_findings(schedule.platform, observe(schedule), ExtraStatus())

    def build(platform: Platform, clients: Clients) -> Job:
        reported.extend(confirm_new_problems(clients, facts, first, [], lambda: second))
        return replace(provision.job(platform, provision.Parameters(), clients), plan=lambda _facts: Plan())

    run(schedule, Wish("zabbix-sync", build, ()))
    assert any(isinstance(one, Problem) and one.subject == standby.name for one in reported) == lasts


@pytest.mark.parametrize(("seconds", "code"), [(4, ExitCode.OK), (60, ExitCode.REFUSED)])
def test_galera_health_reports_only_a_fault_that_is_seen_twice(seconds: int, code: ExitCode) -> None:
    schedule, _, standby = make_pair("proxy", "BACKUP")
    standby.ready_at = schedule.world.now() + seconds  # unreachable until then

    def build(platform: Platform, clients: Clients) -> Job:
        return galera_health.job(platform, galera_health.Parameters(), clients)

    run(schedule, Wish("galera-health", build, ()), code)
