"""The commands that create, replace and remove machines: provision, scale, make-ready, template build."""

import dataclasses
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import execute
from thems_jobs.cli.errors import REPORT_REQUEST
from thems_jobs.cli.options import AskedAt, add_shared_options
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.core.outcome import Outcome
    from thems_jobs.core.schema.platform import Platform
    from thems_jobs.ops.clients import Clients

EVENT_S = 120.0  # for the report about an event, when it is over

app = typer.Typer(rich_markup_mode=None)
template = typer.Typer(
    help="Build the templates that machines are cloned from.", no_args_is_help=True, rich_markup_mode=None
)


@app.command(epilog="Example: thems-jobs provision web --replace shop-web-2 --plan")
@add_shared_options()
def provision(
    invocation: Invocation,
    tiers: Annotated[list[str] | None, typer.Argument(help="The tiers to provision; all if none is named.")] = None,
    replace: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="Replace this machine without losing capacity.")
    ] = None,
    avoid: Annotated[str, typer.Option(metavar="NODE", help="Create no machine on this Proxmox node.")] = "",
) -> None:
    """Bring the platform or some tiers to the declared state."""
    from thems_jobs.cli.parameters import format_form_errors
    from thems_jobs.jobs import provision as job

    platform = execute.platform_of(invocation)
    wanted = job.Parameters(tuple(tiers or ()), tuple(replace or ()), avoid)
    execute.raise_usage_errors(format_form_errors(REPORT_REQUEST.form, job.validate(platform, wanted)))
    execute.execute_job(platform, lambda clients: job.job(platform, wanted, clients), invocation)


SCALE_EXAMPLES = """
\b
Examples:
  thems-jobs scale --tier web=6 --event gala \\
      --until 23:00 --reason 'Autumn gala'        more machines until the gala is over
  thems-jobs scale --extend gala \\
      --until 'tomorrow 1:00'                     the gala lasts longer
  thems-jobs scale --end gala                     the gala is over
  thems-jobs scale --expire --yes                 for cron: scale back once claims have ended
  thems-jobs scale --calendar events.yaml --yes   for cron: claim capacity for what is on the calendar

TIME can be 23:00, 11pm, tomorrow 2:00, 6 hours, friday 18:00, 25 Dec 23:00 or 2026-12-01 23:00, all in the platform's
time zone, or name its own zone: 2026-12-01T23:00+01:00. The plan shows how it was understood.

Where claims overlap, the larger number counts, so nobody can take away what somebody else has claimed.
"""


@app.command(epilog=SCALE_EXAMPLES)
@add_shared_options()
def scale(
    invocation: Invocation,
    tier: Annotated[
        list[str] | None,
        typer.Option(metavar="TIER=NUMBER", help="Machines that a tier needs; repeat for each tier."),
    ] = None,
    until: Annotated[str, typer.Option(metavar="TIME", help="When the claim ends, for example 23:00.")] = "",
    event: Annotated[
        str, typer.Option(metavar="NAME", help="The claim's name. [default: made from who asks, and until when]")
    ] = "",
    reason: Annotated[str, typer.Option(metavar="TEXT", help="What the claim is for.")] = "",
    extend: Annotated[str, typer.Option(metavar="NAME", help="Change the end of this claim to --until.")] = "",
    end: Annotated[str, typer.Option(metavar="NAME", help="End this claim now.")] = "",
    expire: Annotated[bool, typer.Option("--expire", help="Scale back once claims have ended (for cron).")] = False,
    calendar: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Claim capacity for the events in this calendar (for cron).")
    ] = None,
    asked_at_ms: AskedAt = None,
) -> None:
    """Claim capacity for an event, or change or end a claim."""
    import time

    from thems_jobs.cli.parameters import ScaleOptions, read_scale
    from thems_jobs.core.times import format_local_iso
    from thems_jobs.jobs import scale as job

    platform = execute.platform_of(invocation)
    asked_at = (asked_at_ms or 0) / 1000
    asked = ScaleOptions(
        tuple(tier or ()), until, event, reason, extend, end, expire, calendar, asked_at, REPORT_REQUEST.form
    )
    wanted = read_scale(platform, asked, invocation.started_by, time.time())
    invocation = dataclasses.replace(invocation, reason=reason)
    if wanted.until:
        invocation = invocation.pin_option("--until", format_local_iso(wanted.until, platform.time_zone))
    execute.execute_job(
        platform, lambda clients: job.job(platform, wanted, clients), invocation, scheduled=expire or bool(calendar),
        then=partial(_with_events, platform, invocation.report_dir),
    )  # fmt: skip


def _with_events(platform: "Platform", folder: Path | None, clients: "Clients", outcome: "Outcome") -> "Outcome":
    """Given how a run ended, return it with what each event was like that is over now, and write a page about it."""
    import logging

    from thems_jobs.clock import run_detached
    from thems_jobs.core.daily_report import build_event_entries
    from thems_jobs.errors import ThemsError
    from thems_jobs.jobs.daily_report import collect_event_report, send_report
    from thems_jobs.output import daily_report as page

    over = [line["event"] for line in build_event_entries(outcome) if line["phase"] == "over"] if platform.logs else []
    for event in over:
        try:
            seen = run_detached(partial(collect_event_report, platform, clients, event, outcome.ended_at)).result(
                EVENT_S
            )
            if seen is None:
                continue
            said, shown = (
                page.format_summary(seen.day, platform.time_zone),
                page.build_context(seen.day, seen.earlier, platform),
            )
            if folder:
                page.write_day(shown, folder, f"event-{event}")
                outcome = dataclasses.replace(outcome, pages=(*outcome.pages, f"event-{event}.html"))
            outcome = dataclasses.replace(outcome, message=f"{outcome.message} {said} {shown['used']}")
            why = run_detached(partial(send_report, platform, clients, said, page.render_email(shown, ""))).result(
                EVENT_S
            )
        except (ThemsError, OSError) as error:  # TimeoutError is one, too
            why = str(error) or "no answer in time."
        if why:
            logging.getLogger(__name__).warning("The report about %s: %s", event, why)
    return outcome


@app.command("make-ready", epilog="Example: thems-jobs make-ready --calendar events.yaml --plan")
@add_shared_options()
def make_ready(
    invocation: Invocation,
    calendar: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Also make what the events in this calendar need, the night before."),
    ] = None,
    scheduled: Annotated[
        bool, typer.Option("--scheduled", help="Stop when somebody else needs the platform (for cron).")
    ] = False,
) -> None:
    """Make the machines that wait, switched off, until an event or a failure needs them."""
    import time

    from thems_jobs.cli.parameters import ScaleOptions, read_scale
    from thems_jobs.jobs import warm_pool as job

    platform = execute.platform_of(invocation)
    asked = ScaleOptions(calendar=calendar) if calendar else None
    events = read_scale(platform, asked, invocation.started_by, time.time()).calendar if asked else None
    execute.execute_job(platform, partial(job.job, platform, events or ()), invocation, scheduled=scheduled)


@template.command("build", epilog="Example: thems-jobs template build web db --plan")
@add_shared_options()
def template_build(
    invocation: Invocation,
    tiers: Annotated[
        list[str] | None, typer.Argument(help="The tiers whose templates to build; all if none is named.")
    ] = None,
    anew: Annotated[bool, typer.Option("--anew", help="Build them even if the current ones are still fresh.")] = False,
) -> None:
    """Build the templates of tiers from their images, all at once. Existing machines stay as they are."""
    import time

    from thems_jobs.jobs import template_build as job

    platform = execute.platform_of(invocation)
    wanted = job.Parameters(tuple(tiers or ()), time.time() if anew else None)
    execute.raise_usage_errors(job.validate(platform, wanted))
    execute.execute_job(platform, lambda clients: job.job(platform, wanted, clients), invocation)


@app.command("os-upgrade", epilog="Example: thems-jobs os-upgrade web --plan")
@add_shared_options()
def os_upgrade(
    invocation: Invocation,
    tiers: Annotated[
        list[str] | None,
        typer.Argument(help="The tiers to upgrade; all if none is named."),
    ] = None,
    only: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="Upgrade this machine and leave the others as they are.")
    ] = None,
    nightly: Annotated[
        bool, typer.Option("--nightly", help="Stop when somebody else needs the platform, or for an event (for cron).")
    ] = False,
    until: Annotated[str, typer.Option(metavar="TIME", help="Begin no other machine after this time.")] = "",
    calendar: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Begin no machine around the events in this calendar.")
    ] = None,
    asked_at_ms: AskedAt = None,
) -> None:
    """Install pending OS upgrades, on one machine first, which is compared with the others."""
    import time

    from thems_jobs.cli.parameters import ScaleOptions, read_os_upgrade
    from thems_jobs.jobs import os_upgrade as job
    from thems_jobs.jobs import template_build

    platform = execute.platform_of(invocation)
    asked = ScaleOptions((), until, calendar=calendar, at=(asked_at_ms or 0) / 1000, form=REPORT_REQUEST.form)
    wanted = read_os_upgrade(platform, tiers or (), only or (), nightly, asked, time.time())
    builds = template_build.Parameters(tuple(job.order_tiers(platform, wanted)), for_upgrade=True)
    first = [partial(template_build.job, platform, builds)] if builds.tiers else []
    execute.execute_job(platform, partial(job.job, platform, wanted), invocation, scheduled=nightly, first=first)


@app.command("os-rollback", epilog="Example: thems-jobs os-rollback web --plan")
@add_shared_options()
def os_rollback(
    invocation: Invocation,
    tiers: Annotated[
        list[str] | None,
        typer.Argument(help="The tiers to take back; if none is named, all but those that keep data."),
    ] = None,
) -> None:
    """Go back to the machines from before the last OS upgrade."""
    from thems_jobs.cli.parameters import format_form_errors
    from thems_jobs.jobs import os_rollback as job

    platform = execute.platform_of(invocation)
    wanted = job.Parameters(tuple(tiers or ()))
    execute.raise_usage_errors(format_form_errors(REPORT_REQUEST.form, job.validate(platform, wanted)))
    execute.execute_job(platform, partial(job.job, platform, wanted), invocation)
