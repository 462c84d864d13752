"""The `up` command: the jobs that take a platform from nothing to an open shop, behind one plan."""

import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

import typer

from thems_jobs.cli import errors, execute, run_log
from thems_jobs.cli.options import add_shared_options
from thems_jobs.cli.signals import stop_gracefully
from thems_jobs.errors import ThemsError
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.clock import SystemClock
    from thems_jobs.core.facts import Facts
    from thems_jobs.core.job import Job, RefreshScope
    from thems_jobs.core.outcome import Outcome
    from thems_jobs.core.plan import Plan
    from thems_jobs.core.schema.platform import Platform
    from thems_jobs.jobs.wordpress_update import Parameters as Release
    from thems_jobs.ops.clients import Clients
    from thems_jobs.output.screen import Screen

CERTIFICATE = "certificate"  # the only job whose failure does not stop the later ones: DNS may not be ready yet

app = typer.Typer(rich_markup_mode=None)


@app.command(epilog="Example: thems-jobs up --dry-run")
@add_shared_options()
def up(invocation: Invocation) -> None:
    """Build all that is missing, up to an open shop.

    Builds templates, provisions VMs, gets the certificate, installs the shop and sets up monitoring, behind one plan.
    It does not update a shop that is installed.
    """
    from thems_jobs.cli.notes import add_notes
    from thems_jobs.jobs import wordpress_update

    platform = execute.load_platform(invocation)
    if invocation.report_dir:
        execute.make_report_dir(invocation.report_dir)
    delivered, release = execute.fetch_record(platform).delivered, None
    if platform.shop and not delivered.release:  # first, so that a wrong manifest costs no VM
        release = wordpress_update.prepare(platform, delivered, False, partial(typer.echo, err=True))
    with execute.connect(platform, invocation.report_dir) as (clients, clock):
        jobs = _list_jobs(platform, clients, release)
        overview = add_notes(_build_overview(platform, jobs, release))
        if invocation.plan_only:
            raise typer.Exit(int(execute.preview(overview, invocation, clock).exit))
        with stop_gracefully(clock):
            outcome = _run(overview, jobs, invocation, clients, clock)
            execute.report_outcome(run_log.log_run(platform, clients, outcome), invocation)
    raise typer.Exit(int(outcome.exit))


def _list_jobs(platform: "Platform", clients: "Clients", release: "Release | None") -> "list[Job]":
    """Return the stages in order. The first two are `template build` and `provision`."""
    from thems_jobs.core.planners.first_day import plan_activation
    from thems_jobs.jobs import certificate, provision, template_build, wordpress_update

    vms = provision.job(platform, provision.Parameters(), clients)
    jobs = [template_build.job(platform, template_build.Parameters(), clients), vms]
    if platform.balancing.https and platform.balancing.https.acme:
        jobs.append(certificate.job(platform, clients))
    if release:
        jobs.append(wordpress_update.job(platform, release, clients))
    elif platform.shop:
        jobs.append(replace(vms, plan=partial(plan_activation, platform)))
    return jobs


def _build_overview(platform: "Platform", jobs: "list[Job]", release: "Release | None") -> "Job":
    """Return a job that can only be previewed. Its plan is that of all stages."""
    from thems_jobs.core.plan import Plan
    from thems_jobs.core.planners import first_day
    from thems_jobs.run import runner

    templates, vms, *_ = jobs

    def observe(previous: "Facts | None", scope: "RefreshScope") -> "Facts":
        builds, build_facts = runner.preview(templates)
        return first_day.assume_templates(platform, vms.observe(previous, scope), builds, build_facts).updated(builds)

    def plan(facts: "Facts") -> Plan:
        whole = first_day.plan_all(platform, facts, facts.get(Plan), vms.plan, release.lock.release if release else "")
        return (
            replace(whole, notes=(*whole.notes, f"The shop: {', '.join(release.changed)}"))
            if release and release.changed
            else whole
        )

    return replace(vms, name="up", observe=observe, plan=plan)


def _run(
    overview: "Job", jobs: "list[Job]", invocation: Invocation, clients: "Clients", clock: "SystemClock"
) -> "Outcome":
    """Show the whole plan, and run the stages if it is approved. Return one outcome for all."""
    from thems_jobs.clock import Stopped, call_interruptibly
    from thems_jobs.core.outcome import ExitCode, build_machine_rows
    from thems_jobs.core.runs.approval import check_approval
    from thems_jobs.output.screen import Screen
    from thems_jobs.run import runner

    platform, started_at = overview.platform, clock.now()
    end = partial(execute.build_outcome, platform, invocation, started_at=started_at)
    try:
        whole, facts = call_interruptibly(clock, partial(runner.preview, overview))
    except Stopped:
        return end(ExitCode.ABORTED, "Aborted on request, nothing was changed.")
    if refusals := (*whole.refusals, *check_approval(whole, invocation.expect_plan, facts.known_record.approved)):
        refused = end(ExitCode.REFUSED, f"Refused, nothing was changed: {refusals[0]}", refusals=refusals)
        return replace(refused, plan=whole)
    screen = Screen(invocation, clock, errors.create_console(sys.stderr), platform.name)
    try:
        if whole.steps and not screen.approve(whole, facts):
            unapproved = end(ExitCode.REFUSED, "Not approved, nothing was changed.")
            return replace(unapproved, plan=whole, next=invocation.format_approved_command(whole.digest))
        done = _run_stages(jobs, whole, invocation, screen, clients) if whole.steps else {}
    finally:
        screen.close()
    outcome = _conclude(jobs[1], done, clients, end)
    steps = tuple(step for stage in done.values() for step in stage.steps)
    if steps and outcome.exit is ExitCode.REFUSED:
        message = outcome.message.replace("Refused, nothing was changed", "Halted").replace(", nothing was changed", "")
        outcome = replace(outcome, exit=ExitCode.HALTED, message=message)
    before = build_machine_rows(facts)
    after = before if [*done] == [jobs[0].name] else outcome.after  # that stage knows only templates
    outcome = replace(outcome, before=before if after else (), after=after)
    return replace(outcome, started_at=started_at, plan=whole, steps=steps, measured=facts.seconds)


def _run_stages(
    jobs: "list[Job]", whole: "Plan", invocation: Invocation, screen: "Screen", clients: "Clients"
) -> "dict[str, Outcome]":
    """Run the jobs under the approval of `whole`, until one fails. Return their outcomes, in order and by name.

    A stage that exceeds the approval asks for its own, unless --expect-plan forbids that.
    """
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.core.runs import approval
    from thems_jobs.ops.monitoring.maintenance import MaintenanceWindow
    from thems_jobs.run import runner

    def approve(plan: "Plan", facts: "Facts") -> bool:
        return approval.covers(within, plan) or (not invocation.expect_plan and screen.approve(plan, facts))

    options, done = execute.build_run_options(invocation, approve), dict[str, "Outcome"]()
    within = approval.approve(whole, options.approver, clients.clock.now(), invocation.expect_plan or whole.digest)
    options = replace(options, expect_plan="", within=within)
    for job in jobs:
        window = MaintenanceWindow(job.platform, clients)
        done[job.name] = outcome = runner.run(window.wrap(job), clients.clock, options, screen.on_step)
        window.end(errors.STOPPED_REPORT_S if outcome.exit is ExitCode.ABORTED else errors.REPORT_S)
        if _is_fatal(job.name, outcome):
            return done
    if all(outcome.exit is not ExitCode.HALTED for outcome in done.values()):
        with suppress(ThemsError):  # the next run would remove it
            jobs[0].change_record(partial(approval.end_approval, within.digest))
    return done


def _is_fatal(name: str, outcome: "Outcome") -> bool:
    from thems_jobs.core.outcome import ExitCode

    is_tolerated = name == CERTIFICATE and outcome.exit is ExitCode.HALTED
    return outcome.exit not in (ExitCode.OK, ExitCode.DEGRADED) and not is_tolerated


def _conclude(vms: "Job", done: "dict[str, Outcome]", clients: "Clients", end: "Callable[..., Outcome]") -> "Outcome":
    """Set up monitoring and check the shop, unless a stage has failed. Return the final outcome."""
    from thems_jobs.clock import Stopped, call_interruptibly
    from thems_jobs.core.outcome import ExitCode, build_machine_rows
    from thems_jobs.core.readiness import check_readiness
    from thems_jobs.jobs.readiness import fetch_proof
    from thems_jobs.output.first_day import describe_end
    from thems_jobs.run import runner

    if failed := [outcome for name, outcome in done.items() if _is_fatal(name, outcome)]:
        return failed[0]
    try:
        plan, facts = call_interruptibly(clients.clock, partial(runner.preview, vms))
        problems = call_interruptibly(clients.clock, partial(_check_monitoring_and_shop, vms.platform, clients, facts))
        proof = call_interruptibly(clients.clock, partial(fetch_proof, vms.platform, clients))
    except Stopped:
        return end(ExitCode.ABORTED, "Aborted on request. Run the same command again to continue.")
    except ThemsError as error:
        return end(ExitCode.HALTED, f"Halted: {error}")
    refusals = done[CERTIFICATE].refusals if CERTIFICATE in done else ()
    later = [text for name, one in done.items() if name not in (vms.name, CERTIFICATE) for text in one.warnings]
    warnings = tuple(dict.fromkeys((*later, *plan.warnings, *problems)))
    readiness = check_readiness(vms.platform, proof)
    *advice, message = describe_end(vms.platform, facts, readiness, has_certificate=not refusals, is_open=not problems)
    code = ExitCode.DEGRADED if warnings or refusals else ExitCode.OK
    after = build_machine_rows(facts)
    outcome = end(code, message, advice=tuple(advice), warnings=warnings, refusals=refusals, after=after)
    return replace(outcome, next=done[CERTIFICATE].next) if refusals else outcome


def _check_monitoring_and_shop(platform: "Platform", clients: "Clients", facts: "Facts") -> list[str]:
    """Sync Zabbix, and visit the shop. Return a sentence for each problem. Raise ThemsError if Zabbix is away."""
    from thems_jobs.jobs import alert, zabbix_sync
    from thems_jobs.jobs.wordpress_update import find_vulnerabilities
    from thems_jobs.ops.monitoring.shop import observe_shop

    if platform.zabbix:
        typer.echo("Sending the hosts, templates and dashboard to Zabbix …", err=True)
        alert.retry_zabbix(
            clients, partial(zabbix_sync.run, platform, clients, facts, find_vulnerabilities(platform), {})
        )
    health = observe_shop(platform, clients, facts)
    return [health.text] if health and health.runbook else []
