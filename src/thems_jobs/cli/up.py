"""The `up` command: the jobs that take a platform from nothing to an open shop, behind one plan."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

import typer

from thems_jobs.cli import execute, run_log, stages
from thems_jobs.cli.options import add_shared_options
from thems_jobs.cli.signals import stop_gracefully
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.core.facts import Facts
    from thems_jobs.core.job import Job
    from thems_jobs.core.outcome import Outcome
    from thems_jobs.core.plan import Plan
    from thems_jobs.core.schema.platform import Platform
    from thems_jobs.jobs.wordpress_update import Parameters as Release
    from thems_jobs.ops.clients import Clients

app = typer.Typer(rich_markup_mode=None)


@app.command(epilog="Example: thems-jobs up --dry-run")
@add_shared_options()
def up(invocation: Invocation) -> None:
    """Build all that is missing, up to an open shop.

    Builds templates, provisions VMs, gets the certificate, installs the shop, takes and verifies the first backup, and
    sets up monitoring, behind one plan. It does not update a shop that is installed.
    """
    from thems_jobs.jobs import wordpress_update

    platform = execute.load_platform(invocation)
    if invocation.report_dir:
        execute.make_report_dir(invocation.report_dir)
    delivered, release = execute.fetch_record(platform).delivered, None
    if platform.shop and not delivered.release:  # first, so that a wrong manifest costs no VM
        release = wordpress_update.prepare(platform, delivered, False, partial(typer.echo, err=True))
    with execute.connect(platform, invocation.report_dir) as (clients, clock):
        templates, vms = stages.list_vm_jobs(platform, clients)
        extend = partial(_extend_plan, platform, clients, release)
        overview = stages.build_overview("up", templates, vms, release.lock.release if release else "", extend)
        if invocation.plan_only:
            raise typer.Exit(int(execute.preview(overview, invocation, clock).exit))
        perform = partial(_perform, [templates, vms, *_list_shop_jobs(vms, clients, release)])
        with stop_gracefully(clock):
            outcome = stages.run_stages(overview, invocation, clients, clock, perform, partial(_conclude, vms, clients))
            execute.report_outcome(run_log.log_run(platform, clients, outcome), invocation)
    raise typer.Exit(int(outcome.exit))


def _list_shop_jobs(vms: "Job", clients: "Clients", release: "Release | None") -> "list[Job]":
    """Return the stages that follow `provision`, up to the open shop."""
    from thems_jobs.core.planners.first_day import plan_activation
    from thems_jobs.jobs import certificate, wordpress_update

    platform, https = vms.platform, vms.platform.balancing.https
    jobs = [certificate.job(platform, clients)] if https and https.acme else []
    if release:
        jobs.append(wordpress_update.job(platform, release, clients))
    elif platform.shop:
        jobs.append(replace(vms, plan=partial(plan_activation, platform)))
    return jobs


def _needs_first_backup(clients: "Clients") -> bool:
    """Return whether the platform has a place for backups, but no verified one. That place may not exist yet."""
    from thems_jobs.core.roles.database.facts import Backup
    from thems_jobs.ops.binlog_archive import get_backups

    backups = get_backups(clients)
    if backups is None or not isinstance(backups.find_latest(), Backup):
        return backups is not None
    return not any(backup.proved_at for backup in backups.list_backups())


def _extend_plan(
    platform: "Platform", clients: "Clients", release: "Release | None", whole: "Plan", _facts: "Facts"
) -> "Plan":
    from thems_jobs.core.planners import first_day

    if release and release.changed:
        whole = replace(whole, notes=(*whole.notes, f"The shop: {', '.join(release.changed)}"))
    return first_day.add_first_backup(platform, whole) if _needs_first_backup(clients) else whole


def _perform(jobs: "list[Job]", running: stages.Stages) -> None:
    from thems_jobs.jobs import backup, restore_test

    platform, clients = jobs[0].platform, running.clients
    if all(map(running.run, jobs)) and _needs_first_backup(clients):
        first = (backup.job(platform, backup.Parameters(0.0), clients), restore_test.job(platform, clients))
        all(running.run(job, is_implied=True) for job in first)


def _conclude(vms: "Job", clients: "Clients", done: "dict[str, Outcome]", end: "Callable[..., Outcome]") -> "Outcome":
    """Set up monitoring and check the shop. Return the final outcome."""
    from thems_jobs.clock import call_interruptibly
    from thems_jobs.core.outcome import ExitCode, build_machine_rows
    from thems_jobs.core.readiness import check_readiness
    from thems_jobs.jobs.readiness import fetch_proof
    from thems_jobs.output.first_day import describe_end

    plan, facts, problems = stages.inspect_result(vms, clients)
    proof = call_interruptibly(clients.clock, partial(fetch_proof, vms.platform, clients))
    refusals = done[stages.CERTIFICATE].refusals if stages.CERTIFICATE in done else ()
    warnings = tuple(dict.fromkeys((*stages.list_warnings(done, vms), *plan.warnings, *problems)))
    readiness = check_readiness(vms.platform, proof)
    *advice, message = describe_end(vms.platform, facts, readiness, has_certificate=not refusals, is_open=not problems)
    code = ExitCode.DEGRADED if warnings or refusals else ExitCode.OK
    after = build_machine_rows(facts)
    outcome = end(code, message, advice=tuple(advice), warnings=warnings, refusals=refusals, after=after)
    return replace(outcome, next=done[stages.CERTIFICATE].next) if refusals else outcome
