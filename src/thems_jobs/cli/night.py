"""The stages of `os-upgrade`: for each tier, `template build` and then the rollout, behind one plan."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial

from thems_jobs.cli import errors, execute, run_log
from thems_jobs.cli.notes import add_notes
from thems_jobs.clock import Clock, Stopped, call_interruptibly
from thems_jobs.core.facts import Facts
from thems_jobs.core.job import Job, RefreshScope
from thems_jobs.core.machines.gates import refuse_changed_host_keys
from thems_jobs.core.outcome import ExitCode, Outcome, StepRun
from thems_jobs.core.plan import Action, Plan
from thems_jobs.core.planners.night import Builds, plan_night
from thems_jobs.core.planners.rolling_upgrade import has_canary_analysis
from thems_jobs.core.schema.edges import EDGE
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_time
from thems_jobs.errors import ThemsError
from thems_jobs.jobs import os_upgrade, template_build
from thems_jobs.jobs.os_upgrade import Parameters
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.monitoring.maintenance import MaintenanceWindow
from thems_jobs.run import runner
from thems_jobs.run.finish import describe_as_refusal
from thems_jobs.run.invocation import Invocation
from thems_jobs.run.night import Night


def execute_night(platform: Platform, parameters: Parameters, invocation: Invocation) -> Outcome:
    """Preview or run the upgrade, as the invocation says. Print, report and return the outcome."""
    if invocation.report_dir:
        execute.make_report_dir(invocation.report_dir)
    with execute.connect(platform, invocation.report_dir) as (clients, clock):
        overview = add_notes(build_overview(platform, parameters, clients))
        record = partial(run_log.log_run, platform, clients)
        if invocation.plan_only:
            return execute.preview(overview, invocation, clock, record)
        apply = partial(run_night, parameters, clients)
        return execute.run(overview, invocation, clock, parameters.scheduled, record, apply)


def build_overview(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Return a job that can only be previewed. Its plan is that of all stages."""
    rollout = os_upgrade.job(platform, parameters, clients)

    def preview_build(facts: Facts, tier: str) -> tuple[Plan, Facts]:
        try:
            return runner.preview(_build_template_job(platform, clients, tier))
        except ThemsError as error:
            return Plan(refusals=(describe_as_refusal(error),)), facts

    def observe(previous: Facts | None, scope: RefreshScope) -> Facts:
        facts, tiers = rollout.observe(previous, scope), os_upgrade.order_tiers(platform, parameters)
        if os_upgrade.describe_postponement(platform, parameters, facts):
            return facts
        if parameters.only:
            tiers = [tier for tier in tiers if any(vm.name in parameters.only for vm in facts.list_machines(tier))]
        builds = zip(tiers, clients.clock.map_parallel(partial(preview_build, facts), tiers), strict=True)
        return facts.updated(Builds({tier: one for tier, one in builds if one[0].steps or one[0].refusals}))

    def plan(facts: Facts) -> Plan:
        begun, tiers = _list_tiers(platform, parameters, facts)
        whole = plan_night(
            platform, facts, [*dict.fromkeys([*begun, *tiers])],
            lambda then, besides: refuse_changed_host_keys(then, os_upgrade.plan(platform, parameters, then, besides)),
        )  # fmt: skip
        if whole.steps and parameters.until is not None and facts.at < parameters.until:
            note = f"No VM's upgrade starts after {format_time(parameters.until, platform.time_zone)}."
            return replace(whole, notes=(*whole.notes, f"{note} The next run does the rest."))
        return whole

    return replace(rollout, observe=observe, plan=plan)


def run_night(
    parameters: Parameters, clients: Clients, overview: Job, clock: Clock, options: runner.Options,
    on_step: Callable[[StepRun], None],
) -> Outcome:  # fmt: skip
    """Run all stages if their plan is approved, starting with the VMs that an earlier run has left unfinished."""
    platform, night = overview.platform, Night(overview, clock, options, on_step)
    shown = night.approve()
    if night.facts is None:
        return shown
    begun, tiers = _list_tiers(platform, parameters, night.facts)
    builds = night.facts.get(Builds).by_tier
    for tier in begun:
        if not (night.is_over or has_canary_analysis(platform, tier)):
            _roll_out(night, clients, tier, replace(parameters, until=clock.now()))
    planned = {step.target for step in shown.plan.steps}
    for tier in tiers:
        # The gate that left a build out of the plan may have opened by now.
        may_build = tier in builds and (
            options.any_plan or any(step.target in planned for step in builds[tier][0].steps)
        )
        if may_build and not (night.is_over or _fetch_postponement(platform, parameters, clients)):
            night.run(tier, _build_template_job(platform, clients, tier))
        if not night.is_over:
            _roll_out(night, clients, tier, parameters)
    return night.conclude(shown, _fetch_postponement(platform, parameters, clients))


def _list_tiers(platform: Platform, parameters: Parameters, facts: Facts) -> tuple[list[str], list[str]]:
    """Return (the selected tiers that have an unfinished VM, all selected tiers in order)."""
    tiers = os_upgrade.order_tiers(platform, parameters)
    edges = [EDGE] if os_upgrade.has_edges(parameters) and (platform.edges or not tiers) else []
    return os_upgrade.list_under_way(platform, facts, tiers), [*tiers, *edges]


def _build_template_job(platform: Platform, clients: Clients, tier: str) -> Job:
    return template_build.job(platform, template_build.Parameters((tier,), for_upgrade=True), clients)


def _roll_out(night: Night, clients: Clients, tier: str, parameters: Parameters) -> None:
    """Upgrade one tier's VMs. If its template is rejected, leave no VM of it that could take the VIP."""
    platform = night.overview.platform
    window = MaintenanceWindow(platform, clients)
    outcome = night.run(tier, window.wrap(os_upgrade.job(platform, replace(parameters, tiers=(tier,)), clients)))
    is_rejected = any(step.action is Action.REJECT and step.outcome == "ok" for step in outcome.steps)
    if is_rejected and not has_canary_analysis(platform, tier):
        rollback = os_upgrade.job(platform, Parameters((tier,), only_rejected=True), clients)
        outcome = night.run(tier, window.wrap(rollback), is_rollback=True)
    window.end(errors.STOPPED_REPORT_S if outcome.exit is ExitCode.ABORTED else errors.REPORT_S)


def _fetch_postponement(platform: Platform, parameters: Parameters, clients: Clients) -> str:
    """Return why no further VM may be replaced now, or ""."""
    with suppress(ThemsError, Stopped):  # the next stage reports it
        record = call_interruptibly(clients.clock, clients.read_record)
        return os_upgrade.describe_postponement(platform, parameters, Facts(clients.clock.now(), record))
    return ""
