"""The `failover` command: the jobs that bring the shop up at the DR site, behind one plan."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import execute, run_log, stages
from thems_jobs.cli.options import add_shared_options
from thems_jobs.cli.signals import stop_gracefully
from thems_jobs.errors import StepFailed
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.core.facts import Facts
    from thems_jobs.core.job import Job
    from thems_jobs.core.outcome import Outcome
    from thems_jobs.core.plan import Plan
    from thems_jobs.core.record import FailoverState
    from thems_jobs.core.schema.platform import Platform
    from thems_jobs.ops.clients import Clients

app = typer.Typer(rich_markup_mode=None)


@app.command(epilog="Example: thems-jobs failover --drill")
@add_shared_options()
def failover(
    invocation: Invocation,
    drill: Annotated[
        bool, typer.Option("--drill", help="Only read the replica, keep the shop closed, and report RTO and RPO.")
    ] = False,
) -> None:
    """Recover the shop at the DR site, from the replica.

    Builds the VMs, takes the replica over, and restores the shop to the last second that it has, behind one plan.
    """
    from thems_jobs.core.planners import failover as planner
    from thems_jobs.jobs import failover as job

    platform = execute.load_platform(invocation)
    execute.raise_usage_errors(job.validate(platform))
    platform = planner.isolate(platform) if drill else platform
    if invocation.report_dir:
        execute.make_report_dir(invocation.report_dir)
    with execute.connect(platform, invocation.report_dir) as (clients, clock):
        point = job.find_recovery_point(platform)  # first, so that a wrong key costs no VM
        if drill:
            job.expect_own_store(platform)

        def extend(whole: "Plan", facts: "Facts") -> "Plan":
            return planner.extend_plan(platform, whole, facts.known_record, point, drill)

        templates, usual = stages.list_vm_jobs(platform, clients)
        vms = replace(usual, plan=lambda facts: planner.drop_certificate_warning(usual.plan(facts))) if drill else usual
        overview = stages.build_overview("failover", templates, vms, "", extend, drill)
        if invocation.plan_only:
            raise typer.Exit(int(execute.preview(overview, invocation, clock).exit))
        perform = partial(_perform, templates, vms, drill)
        with stop_gracefully(clock):
            outcome = stages.run_stages(overview, invocation, clients, clock, perform, partial(_conclude, vms, clients))
            execute.report_outcome(run_log.log_run(platform, clients, outcome), invocation)
    raise typer.Exit(int(outcome.exit))


def _perform(templates: "Job", vms: "Job", is_drill: bool, running: stages.Stages) -> None:
    from thems_jobs.core.planners.failover import find_unfinished, is_restoring
    from thems_jobs.jobs import backup, certificate
    from thems_jobs.jobs import failover as job

    platform, clients, https = vms.platform, running.clients, vms.platform.balancing.https
    record = clients.proxmox.read_record()[0]
    state = find_unfinished(record, is_drill) or job.begin(clients, is_drill)
    if not (is_restoring(record) or (running.run(templates) and running.run(vms))):
        return
    if not state.ended_at:
        state = state if state.cluster else job.save_state(clients, _copy_replica(platform, clients, state))
        if not _restore(platform, running, state):
            return
    if https and https.acme:
        if is_drill:
            job.install_drill_certificates(platform, clients)
        elif not running.run(certificate.job(platform, clients)):
            return
    if not state.ended_at:
        opened_at = clients.clock.now()
        # Otherwise the latest backup would be that of this site's empty database.
        if is_drill or running.run(backup.job(platform, backup.Parameters(opened_at), clients), is_implied=True):
            job.save_state(clients, replace(state, ended_at=opened_at))


def _copy_replica(platform: "Platform", clients: "Clients", state: "FailoverState") -> "FailoverState":
    """Fill this site's object storage. Return the state with the recovery point."""
    from thems_jobs.clock import call_interruptibly
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.jobs import store_replicate
    from thems_jobs.jobs.failover import find_recovery_point

    # In a drill, production goes on writing, so only what was there before the copy is complete.
    read_at, before = clients.clock.now(), find_recovery_point(platform)
    typer.echo("Copying uploads, releases and backups from the replica …", err=True)
    options = store_replicate.Parameters(from_replica=state.is_drill, take_over=not state.is_drill)
    result = call_interruptibly(clients.clock, partial(store_replicate.replicate, platform, options, clients.clock))
    if result.exit is not ExitCode.OK:
        raise StepFailed("the replica", result.message, "Run the same command again.")
    typer.echo(result.message, err=True)
    point = before if state.is_drill else find_recovery_point(platform)
    uploads_at = max(before.uploads_at, point.uploads_at)  # a takeover removes the sync marker
    return replace(state, cluster=point.cluster, point=point.at, read_at=read_at, uploads_at=uploads_at)


def _restore(platform: "Platform", running: stages.Stages, state: "FailoverState") -> bool:
    """Do what `restore --to` does. Return whether it has succeeded."""
    from thems_jobs.core.roles.database.replay import Target
    from thems_jobs.jobs import replay, restore

    target, clients = Target(state.point, history=state.cluster), running.clients
    typer.echo("Verifying the backup and the binlog archive …", err=True)
    replaying = replay.job(platform, replay.Parameters(target), lambda *_: None, clients)
    parameters = restore.Parameters(target, int(state.started_at), is_failover=True, is_drill=state.is_drill)
    return running.run(replaying, "replay", is_implied=True) and running.run(
        restore.job(platform, parameters, clients), is_implied=True
    )


def _conclude(vms: "Job", clients: "Clients", done: "dict[str, Outcome]", end: "Callable[..., Outcome]") -> "Outcome":
    """Set up monitoring and check the shop. Return the final outcome."""
    from thems_jobs.core.outcome import ExitCode, build_machine_rows
    from thems_jobs.core.planners.failover import NO_HISTORY, describe_end
    from thems_jobs.run import runner

    record = clients.proxmox.read_record()[0]
    assert record.failover  # noqa: S101 - it has ended
    if not record.delivered.release:
        return end(ExitCode.HALTED, f"Halted: only the data is restored. {NO_HISTORY}")
    is_drill = record.failover.is_drill
    plan, facts, problems = (*runner.preview(vms), []) if is_drill else stages.inspect_result(vms, clients)
    has_certificate = not (stages.CERTIFICATE in done and done[stages.CERTIFICATE].refusals)
    warnings = tuple(dict.fromkeys((*stages.list_warnings(done, vms), *plan.warnings, *problems)))
    *advice, message = describe_end(vms.platform, record.failover, has_certificate, is_open=not problems)
    code = ExitCode.DEGRADED if warnings or not has_certificate else ExitCode.OK
    return end(code, message, advice=tuple(advice), warnings=warnings, after=build_machine_rows(facts))
