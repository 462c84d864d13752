"""The commands that manage VMs: provision, scale, warm-pool, template build, os-upgrade and os-rollback."""

import dataclasses
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from thems_jobs.cli import execute
from thems_jobs.cli.errors import CURRENT
from thems_jobs.cli.event_reports import add_event_reports
from thems_jobs.cli.options import AskedAt, Scheduled, add_shared_options
from thems_jobs.run.invocation import Invocation

app = typer.Typer(rich_markup_mode=None)
template = typer.Typer(help="Build VM templates.", no_args_is_help=True, rich_markup_mode=None)


@app.command(epilog="Example: thems-jobs provision web --replace shop-web-2 --dry-run")
@add_shared_options()
def provision(
    invocation: Invocation,
    tiers: Annotated[list[str] | None, typer.Argument(help="The tiers. [default: all, or those of --replace]")] = None,
    replace: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="Replace this VM without losing capacity.")
    ] = None,
    exclude_node: Annotated[str, typer.Option(metavar="NODE", help="Create no VM on this Proxmox node.")] = "",
) -> None:
    """Create, repair or replace VMs."""
    from thems_jobs.cli.parameters import format_form_errors
    from thems_jobs.jobs import provision as job

    platform = execute.load_platform(invocation)
    parameters = job.Parameters(tuple(tiers or ()), tuple(replace or ()), exclude_node)
    execute.raise_usage_errors(format_form_errors(CURRENT.form, job.validate(platform, parameters)))
    execute.execute_job(platform, partial(job.job, platform, parameters), invocation)


SCALE_EXAMPLES = """
\b
Examples:
  thems-jobs scale --tier web=6 --event gala --until 23:00
  thems-jobs scale --shoppers 5000 --event gala --until 23:00
  thems-jobs scale --extend gala --until 'tomorrow 1:00'
  thems-jobs scale --end gala
  thems-jobs scale --expire --yes
  thems-jobs scale --calendar events.yaml --yes

TIME can be 23:00, 11pm, tomorrow 2:00, 6 hours, friday 18:00, 25 Dec 23:00 or 2026-12-01 23:00, in the platform's time
zone, or have an offset: 2026-12-01T23:00+01:00. The plan shows how it was parsed.

A claim reserves capacity until a given time. Where claims overlap, the largest applies.
"""


@app.command(epilog=SCALE_EXAMPLES)
@add_shared_options()
def scale(
    invocation: Invocation,
    tier: Annotated[
        list[str] | None,
        typer.Option(metavar="TIER=NUMBER", help="Total number of VMs in a tier. Repeat for each tier."),
    ] = None,
    shoppers: Annotated[
        str, typer.Option(metavar="NUMBER", help="Shoppers at the same time; the last load test gives the VMs.")
    ] = "",
    until: Annotated[str, typer.Option(metavar="TIME", help="When the claim ends, for example 23:00.")] = "",
    event: Annotated[
        str, typer.Option(metavar="NAME", help="The claim's name. [default: derived from the user and end time]")
    ] = "",
    reason: Annotated[str, typer.Option(metavar="TEXT", help="What the claim is for.")] = "",
    extend: Annotated[str, typer.Option(metavar="NAME", help="Change the end of this claim to --until.")] = "",
    end: Annotated[str, typer.Option(metavar="NAME", help="End this claim now.")] = "",
    expire: Annotated[bool, typer.Option("--expire", help="Scale in after claims have expired (for cron).")] = False,
    calendar: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Claim capacity for the events in this calendar (for cron).")
    ] = None,
    asked_at_ms: AskedAt = None,
) -> None:
    """Scale out for an event, or back in."""
    import time

    from thems_jobs.cli.parameters import ScaleOptions, read_scale
    from thems_jobs.core.times import format_local_iso
    from thems_jobs.jobs import scale as job

    platform = execute.load_platform(invocation)
    requested_at = (asked_at_ms or 0) / 1000
    options = ScaleOptions(
        tuple(tier or ()), until, event, reason, extend, end, expire, calendar, requested_at, CURRENT.form, shoppers
    )
    parameters = read_scale(platform, options, invocation.started_by, time.time())
    invocation = dataclasses.replace(invocation, reason=reason)
    if parameters.until:
        invocation = invocation.pin_option("--until", format_local_iso(parameters.until, platform.time_zone))
    execute.execute_job(
        platform, partial(job.job, platform, parameters), invocation, scheduled=expire or bool(calendar),
        then=partial(add_event_reports, platform, invocation.report_dir),
    )  # fmt: skip


@app.command("warm-pool", epilog="Example: thems-jobs warm-pool --calendar events.yaml --dry-run")
@add_shared_options()
def warm_pool(
    invocation: Invocation,
    calendar: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Also create the VMs for this calendar's events, the night before."),
    ] = None,
    scheduled: Scheduled = False,
) -> None:
    """Refill the pool of standby VMs."""
    import time

    from thems_jobs.cli.parameters import ScaleOptions, read_scale
    from thems_jobs.jobs import warm_pool as job

    platform = execute.load_platform(invocation)
    options = ScaleOptions(calendar=calendar) if calendar else None
    events = read_scale(platform, options, invocation.started_by, time.time()).calendar if options else None
    execute.execute_job(platform, partial(job.job, platform, events or ()), invocation, scheduled=scheduled)


@app.command("accept-host-keys", epilog="Example: thems-jobs accept-host-keys shop-db-1 --dry-run")
@add_shared_options()
def accept_host_keys(
    invocation: Invocation,
    names: Annotated[list[str] | None, typer.Argument(help="The VMs. [default: all whose key has changed]")] = None,
) -> None:
    """Trust changed SSH host keys.

    The keys are read through the guest agent, and the plan shows their fingerprints.
    """
    from thems_jobs.jobs import accept_host_keys as job

    platform = execute.load_platform(invocation)
    execute.raise_usage_errors(job.validate(platform, names or ()))
    execute.execute_job(platform, partial(job.job, platform, names or ()), invocation)


@template.command("build", epilog="Example: thems-jobs template build web db --dry-run")
@add_shared_options()
def template_build(
    invocation: Invocation,
    tiers: Annotated[list[str] | None, typer.Argument(help="The tiers to build templates for. [default: all]")] = None,
    force: Annotated[bool, typer.Option("--force", help="Rebuild templates that are still up to date.")] = False,
) -> None:
    """Build VM templates. Running VMs are not changed."""
    import time

    from thems_jobs.jobs import template_build as job

    platform = execute.load_platform(invocation)
    parameters = job.Parameters(tuple(tiers or ()), time.time() if force else None)
    execute.raise_usage_errors(job.validate(platform, parameters))
    execute.execute_job(platform, lambda clients: job.job(platform, parameters, clients), invocation)


@app.command("os-upgrade", epilog="Example: thems-jobs os-upgrade web --dry-run")
@add_shared_options()
def os_upgrade(
    invocation: Invocation,
    tiers: Annotated[list[str] | None, typer.Argument(help="The tiers to upgrade. [default: all]")] = None,
    only: Annotated[list[str] | None, typer.Option(metavar="NAME", help="Upgrade only this VM.")] = None,
    scheduled: Annotated[
        bool, typer.Option("--scheduled", help="Yield to other runs and to events (for cron).")
    ] = False,
    until: Annotated[str, typer.Option(metavar="TIME", help="Start upgrading no further VM after this time.")] = "",
    calendar: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Upgrade no VM around the events in this calendar.")
    ] = None,
    asked_at_ms: AskedAt = None,
) -> None:
    """Run a rolling OS upgrade with a canary."""
    import time

    from thems_jobs.cli.night import execute_night
    from thems_jobs.cli.parameters import ScaleOptions, read_os_upgrade

    platform = execute.load_platform(invocation)
    options = ScaleOptions((), until, calendar=calendar, at=(asked_at_ms or 0) / 1000, form=CURRENT.form)
    parameters = read_os_upgrade(platform, tiers or (), only or (), scheduled, options, time.time())
    raise typer.Exit(int(execute_night(platform, parameters, invocation).exit))


@app.command("os-rollback", epilog="Example: thems-jobs os-rollback web --dry-run")
@add_shared_options()
def os_rollback(
    invocation: Invocation,
    tiers: Annotated[
        list[str] | None,
        typer.Argument(help="The tiers to roll back. [default: all stateless tiers]"),
    ] = None,
) -> None:
    """Roll back the last OS upgrade."""
    from thems_jobs.cli.parameters import format_form_errors
    from thems_jobs.jobs import os_rollback as job

    platform = execute.load_platform(invocation)
    parameters = job.Parameters(tuple(tiers or ()))
    execute.raise_usage_errors(format_form_errors(CURRENT.form, job.validate(platform, parameters)))
    execute.execute_job(platform, partial(job.job, platform, parameters), invocation)
