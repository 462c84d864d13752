"""Commands that run several jobs behind one plan: `up`, `failover` and `incident`."""

import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING

import typer

from thems_jobs.cli import errors, execute
from thems_jobs.errors import ThemsError

if TYPE_CHECKING:
    from thems_jobs.clock import SystemClock
    from thems_jobs.core.facts import Facts
    from thems_jobs.core.job import Job, RefreshScope
    from thems_jobs.core.outcome import Outcome
    from thems_jobs.core.plan import Plan, Step
    from thems_jobs.core.record import Approval
    from thems_jobs.core.schema.platform import Platform
    from thems_jobs.ops.clients import Clients
    from thems_jobs.output.screen import Screen
    from thems_jobs.run.invocation import Invocation

CERTIFICATE = "certificate"  # DNS may not be ready yet, so its failure does not stop the later jobs
OPTIONAL = ("backup", "restore-test")  # nor does theirs: the shop is open, and the readiness list shows the gap


@dataclass
class Stages:
    """Runs jobs under the approval of one plan. `done` has their outcomes, in order and by name."""

    within: "Approval"
    invocation: "Invocation"
    screen: "Screen"
    clients: "Clients"
    done: "dict[str, Outcome]" = field(default_factory=dict)

    def run(self, job: "Job", name: str = "", is_implied: bool = False) -> bool:
        """Run a job, and return whether the next may follow.

        One that exceeds the approval asks for its own, unless --expect-plan forbids that. That of a job that
        `is_implied` is not needed: the plan has announced it, but could not know its VMs.
        """
        from thems_jobs.core.outcome import ExitCode
        from thems_jobs.core.runs import approval
        from thems_jobs.ops.monitoring.maintenance import MaintenanceWindow
        from thems_jobs.run import runner

        def approve(plan: "Plan", facts: "Facts") -> bool:
            may_ask = not self.invocation.expect_plan
            return is_implied or approval.covers(self.within, plan) or (may_ask and self.screen.approve(plan, facts))

        options = replace(execute.build_run_options(self.invocation, approve), expect_plan="", within=self.within)
        window, name = MaintenanceWindow(job.platform, self.clients), name or job.name
        self.done[name] = outcome = runner.run(window.wrap(job), self.clients.clock, options, self.screen.on_step)
        window.end(errors.STOPPED_REPORT_S if outcome.exit is ExitCode.ABORTED else errors.REPORT_S)
        return not _is_fatal(name, outcome)

    def perform(self, platform: "Platform", step: "Step", work: "Callable[[], object]") -> None:
        """Do a step that belongs to no job, and show it like the others. Raise ThemsError, or Stopped on request."""
        from thems_jobs.clock import call_interruptibly
        from thems_jobs.core.outcome import ExitCode, StepRun

        clock = self.clients.clock
        run = StepRun(step.key, step.action, step.target, "", step.action.about.assumed_s or 0, True, clock.now())
        self.screen.on_step(run)
        try:
            run = replace(run, outcome="failed")
            call_interruptibly(clock, work)
            run = replace(run, outcome="ok")
        finally:
            self.screen.on_step(run := replace(run, ended_at=clock.now()))
            self.done[step.key] = execute.build_outcome(platform, self.invocation, ExitCode.OK, "", steps=(run,))


def _is_fatal(name: str, outcome: "Outcome") -> bool:
    from thems_jobs.core.outcome import ExitCode

    is_tolerated = name == CERTIFICATE and outcome.exit is ExitCode.HALTED
    is_tolerated |= name in OPTIONAL and outcome.exit in (ExitCode.HALTED, ExitCode.REFUSED)
    return outcome.exit not in (ExitCode.OK, ExitCode.DEGRADED) and not is_tolerated


def list_vm_jobs(platform: "Platform", clients: "Clients") -> "tuple[Job, Job]":
    """Return the first two stages: `template build` and `provision`."""
    from thems_jobs.jobs import provision, template_build

    templates = template_build.job(platform, template_build.Parameters(), clients)
    return templates, provision.job(platform, provision.Parameters(), clients)


def build_overview(
    name: str,
    templates: "Job",
    vms: "Job",
    release: str,
    extend: "Callable[[Plan, Facts], Plan]",
    is_drill: bool = False,
) -> "Job":
    """Return a job that can only be previewed. Its plan is that of all stages, as `extend` completes it."""
    from thems_jobs.cli.notes import add_notes
    from thems_jobs.core.plan import Plan
    from thems_jobs.core.planners import first_day
    from thems_jobs.run import runner

    def observe(previous: "Facts | None", scope: "RefreshScope") -> "Facts":
        builds, build_facts = runner.preview(templates)
        facts = first_day.assume_templates(vms.platform, vms.observe(previous, scope), builds, build_facts)
        return facts.updated(builds)

    def plan(facts: "Facts") -> Plan:
        return extend(first_day.plan_all(vms.platform, facts, facts.get(Plan), vms.plan, release, is_drill), facts)

    return add_notes(replace(vms, name=name, observe=observe, plan=plan))


def run_stages(
    overview: "Job",
    invocation: "Invocation",
    clients: "Clients",
    clock: "SystemClock",
    perform: "Callable[[Stages], object]",
    conclude: "Callable[[dict[str, Outcome], Callable[..., Outcome]], Outcome]",
) -> "Outcome":
    """Show the whole plan, and call `perform` if it is approved. Return one outcome for all stages.

    Unless a stage has failed, `conclude` gets their outcomes, and a function that builds the last one.
    """
    from thems_jobs.clock import Stopped, call_interruptibly
    from thems_jobs.core.outcome import ExitCode, build_machine_rows
    from thems_jobs.core.runs import approval
    from thems_jobs.output.screen import Screen
    from thems_jobs.run import runner

    platform, started_at = overview.platform, clock.now()
    end = partial(execute.build_outcome, platform, invocation, started_at=started_at)
    try:
        whole, facts = call_interruptibly(clock, partial(runner.preview, overview))
    except Stopped:
        return end(ExitCode.ABORTED, "Aborted on request, nothing was changed.")
    unapproved = approval.check_approval(whole, invocation.expect_plan, facts.known_record.approved)
    if refusals := (*whole.refusals, *unapproved):
        refused = end(ExitCode.REFUSED, f"Refused, nothing was changed: {refusals[0]}", refusals=refusals)
        return replace(refused, plan=whole)
    screen = Screen(invocation, clock, errors.create_console(sys.stderr), platform.name)
    approver = execute.build_run_options(invocation, screen.approve).approver
    within = approval.approve(whole, approver, clock.now(), invocation.expect_plan or whole.digest)
    stages = Stages(within, invocation, screen, clients)
    try:
        if whole.steps and not screen.approve(whole, facts):
            refused = end(ExitCode.REFUSED, "Not approved, nothing was changed.")
            return replace(refused, plan=whole, next=invocation.format_approved_command(whole.digest))
        outcome = _perform(overview, stages, perform, end) if whole.steps else None
    finally:
        screen.close()
    done, outcome = stages.done, outcome or _catch(partial(conclude, stages.done, end), end)
    steps = tuple(step for stage in done.values() for step in stage.steps)
    if steps and outcome.exit is ExitCode.REFUSED:
        message = outcome.message.replace("Refused, nothing was changed", "Halted").replace(", nothing was changed", "")
        outcome = replace(outcome, exit=ExitCode.HALTED, message=message)
    before = build_machine_rows(facts)
    after = before if len(done) == 1 else outcome.after  # the first stage knows only templates
    outcome = replace(outcome, before=before if after else (), after=after)
    return replace(outcome, started_at=started_at, plan=whole, steps=steps, measured=facts.seconds)


def _catch(work: "Callable[[], Outcome]", end: "Callable[..., Outcome]") -> "Outcome":
    from thems_jobs.clock import Stopped
    from thems_jobs.core.outcome import ExitCode

    try:
        return work()
    except Stopped:
        return end(ExitCode.ABORTED, "Aborted on request. Run the same command again to continue.")
    except ThemsError as error:
        return end(ExitCode.HALTED, f"Halted: {error}")


def _perform(
    overview: "Job", stages: Stages, perform: "Callable[[Stages], object]", end: "Callable[..., Outcome]"
) -> "Outcome | None":
    """Run the stages, and end their approval. Return the outcome of a failure, or None."""
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.core.runs import approval

    def work() -> "Outcome":
        perform(stages)
        return next((one for name, one in stages.done.items() if _is_fatal(name, one)), end(ExitCode.OK, ""))

    if (outcome := _catch(work, end)).exit is not ExitCode.OK:
        return outcome
    if all(outcome.exit is not ExitCode.HALTED for outcome in stages.done.values()):
        with suppress(ThemsError):  # the next run would remove it
            overview.change_record(partial(approval.end_approval, stages.within.digest))
    return None


def inspect_result(vms: "Job", clients: "Clients") -> "tuple[Plan, Facts, list[str]]":
    """Sync Zabbix, and visit the shop. Return the plan of `provision`, its facts, and a sentence for each problem.

    Raise ThemsError if Zabbix is away, and Stopped on a stop request.
    """
    from thems_jobs.clock import call_interruptibly
    from thems_jobs.run import runner

    plan, facts = call_interruptibly(clients.clock, partial(runner.preview, vms))
    check = partial(_check_monitoring_and_shop, vms.platform, clients, facts)
    return plan, facts, call_interruptibly(clients.clock, check)


def _check_monitoring_and_shop(platform: "Platform", clients: "Clients", facts: "Facts") -> list[str]:
    from thems_jobs.jobs import alert, zabbix_sync
    from thems_jobs.jobs.wordpress_update import find_vulnerabilities
    from thems_jobs.ops.monitoring.shop import observe_shop
    from thems_jobs.run.host import get_tamper_file

    if platform.zabbix:
        typer.echo("Sending the hosts, templates and dashboard to Zabbix …", err=True)
        host = zabbix_sync.HostStatus(get_tamper_file(platform.name), find_vulnerabilities(platform))
        alert.retry_zabbix(clients, partial(zabbix_sync.run, platform, clients, facts, host))
    health = observe_shop(platform, clients, facts)
    return [health.text] if health and health.runbook else []


def list_warnings(done: "dict[str, Outcome]", vms: "Job") -> list[str]:
    """Return the warnings of the stages that no later plan repeats, and the failures of the optional ones."""
    from thems_jobs.core.outcome import ExitCode

    found = [text for name, one in done.items() if name not in (vms.name, CERTIFICATE) for text in one.warnings]
    failed = {name: done[name] for name in OPTIONAL if name in done and done[name].exit >= ExitCode.REFUSED}
    return found + [
        f"{name} failed: {one.refusals[0] if one.refusals else one.message}"
        for name, one in failed.items() if one.exit is not ExitCode.DEGRADED
    ]  # fmt: skip
