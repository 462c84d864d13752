"""The `incident` command: the response to a hacked shop, behind one plan."""

import os
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import execute, run_log, stages
from thems_jobs.cli.options import add_shared_options
from thems_jobs.cli.signals import stop_gracefully
from thems_jobs.errors import ThemsError
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.core.facts import Facts, Machine
    from thems_jobs.core.job import Job
    from thems_jobs.core.outcome import Outcome
    from thems_jobs.core.schema.platform import Platform
    from thems_jobs.core.tamper.baseline import Baseline, Change
    from thems_jobs.ops.clients import Clients

NO_SHOP = "The platform file has no `shop` on real VMs, so there is nothing to contain."

app = typer.Typer(rich_markup_mode=None)


@dataclass
class Response:
    """One run. `vms` replaces the web servers `web`. `clients` has the current secrets."""

    platform: "Platform"
    clients: "Clients"
    web: "list[Machine]"
    vms: "Job"
    folder: Path
    rotates: bool
    baseline: "Baseline | None" = None  # of the last tamper check
    changes: "dict[str, Change]" = field(default_factory=dict)  # of all checks, by ID
    warnings: list[str] = field(default_factory=list)


@app.command(epilog="Example: thems-jobs incident --dry-run")
@add_shared_options()
def incident(
    invocation: Invocation,
    evidence: Annotated[
        Path | None, typer.Option(metavar="DIR", help="Where the evidence goes. [default: audit_folder, or backups]")
    ] = None,
) -> None:
    """Contain a break-in, while customers keep buying.

    Saves evidence, ends all sessions, revokes application passwords, replaces the web servers and rotates the secrets
    that they knew. Then it lists what is left to you, and the recovery point before the first change.
    """
    from thems_jobs.cli.notes import add_notes
    from thems_jobs.core.planners.incident import extend_plan
    from thems_jobs.jobs import provision
    from thems_jobs.jobs.incident import get_evidence_folder, lock_response
    from thems_jobs.ops.chores.sessions import observe_machines

    platform = execute.load_platform(invocation)
    execute.raise_usage_errors([] if platform.shop and not platform.reach.simulated else [NO_SHOP])
    file = invocation.platform_file or Path()
    parent = evidence or get_evidence_folder(platform, file)
    folder = parent.absolute() / f"incident-{platform.name}-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}"
    rotates, tier = not os.environ.get("THEMS_SECRETS"), platform.balancing.web_tier  # Jenkins sets that variable
    if invocation.report_dir:
        execute.make_report_dir(invocation.report_dir)
    lock = nullcontext() if invocation.plan_only else lock_response(file)
    with lock, execute.connect(platform, invocation.report_dir) as (clients, clock):
        seen = observe_machines(platform, clients)
        web = [vm for vm in seen.list_machines(tier) if vm.exists and not vm.temporary]
        # A rotation needs all tiers, and must not begin while an earlier one is unfinished.
        parameters = provision.Parameters((*platform.tiers,) if rotates else (tier,), tuple(vm.name for vm in web))
        vms = provision.job(platform, parameters, clients)
        extend = partial(extend_plan, platform, f"{parent}", rotates, salts=_check_salts(platform, clients, seen))
        overview = add_notes(replace(vms, name="incident", plan=lambda facts: extend(vms.plan(facts))))
        if invocation.plan_only:
            raise typer.Exit(int(execute.preview(overview, invocation, clock).exit))
        response = Response(platform, clients, web, vms, folder, rotates)
        perform, conclude = partial(_perform, response), partial(_conclude, response)
        with stop_gracefully(clock):
            outcome = stages.run_stages(overview, invocation, clients, clock, perform, conclude)
            execute.report_outcome(run_log.log_run(platform, response.clients, outcome), invocation)
    raise typer.Exit(int(outcome.exit))


def _perform(response: Response, running: stages.Stages) -> None:
    """Secrets change only after the replacement, or the hacked web servers would get the new ones."""
    from thems_jobs.core.planners import incident as planner
    from thems_jobs.jobs import incident as job
    from thems_jobs.jobs import provision
    from thems_jobs.ops.connect import reopen_clients

    platform, clients = response.platform, response.clients
    running.perform(platform, planner.EVIDENCE, partial(_save_evidence, response))
    prefix = response.baseline.prefix if response.baseline else ""
    end_sessions = partial(job.end_sessions, platform, clients, prefix)
    running.perform(platform, planner.END_SESSIONS, end_sessions)
    if not running.run(response.vms):
        return
    if response.rotates:
        running.perform(platform, planner.ROTATE, partial(job.generate_secrets, platform))
        response.warnings += _sync_jenkins(platform, running.invocation)
        running.clients = response.clients = reopen_clients(platform, clients)
        if not running.run(provision.job(platform, provision.Parameters(), running.clients), "rotation", True):
            return
    _check_for_tampering(response)  # the hacked web servers have served for minutes since the first check
    running.perform(platform, planner.END_AGAIN, end_sessions)


def _save_evidence(response: Response) -> None:
    from thems_jobs.core.tamper.baseline import format_baseline
    from thems_jobs.jobs.incident import save_evidence
    from thems_jobs.ops.init.secrets import write_file

    _check_for_tampering(response)
    response.warnings += save_evidence(response.platform, response.clients, response.web, response.folder)
    if response.baseline:
        write_file(response.folder / "tamper.json", format_baseline(response.baseline))


def _check_for_tampering(response: Response) -> None:
    from thems_jobs.jobs.tamper import check_now, read_baseline
    from thems_jobs.run.host import get_tamper_file

    platform, clients = response.platform, response.clients
    try:
        result = check_now(platform, clients, get_tamper_file(platform.name))
        response.baseline = result.baseline if result else None
    except ThemsError as error:
        response.warnings.append(f"The tamper check has failed, so newer changes are not listed: {error}")
        with suppress(ThemsError):
            response.baseline = read_baseline(clients)[1]
    for change in response.baseline.changes if response.baseline else ():
        response.changes.setdefault(change.id, change)  # the earliest one decides the recovery point


def _check_salts(platform: "Platform", clients: "Clients", facts: "Facts") -> list[str]:
    from thems_jobs.jobs.incident import read_live_lock, warn_of_own_salts

    live = read_live_lock(platform, clients, facts.known_record)
    return warn_of_own_salts(platform.shop, live) if platform.shop else []


def _sync_jenkins(platform: "Platform", invocation: Invocation) -> list[str]:
    """Give Jenkins the new secrets, or its jobs would bring the old ones back. Return a warning if that fails."""
    command = [sys.executable, sys.argv[0], "jobs-sync", "apply", "--yes", "--platform", f"{invocation.platform_file}"]
    if not platform.jenkins.url or not subprocess.run(command, stdout=sys.stderr, check=False).returncode:
        return []
    return ["Jenkins may still have the old secrets. Run at once: thems-jobs jobs-sync apply"]


def _conclude(response: Response, done: "dict[str, Outcome]", end: "Callable[..., Outcome]") -> "Outcome":
    """Check the shop, and return the final outcome."""
    from thems_jobs.core.outcome import ExitCode, build_machine_rows
    from thems_jobs.core.planners.incident import list_remaining_work
    from thems_jobs.jobs import provision

    platform, clients = response.platform, response.clients
    vms = provision.job(platform, provision.Parameters(), clients)
    _, facts, problems = stages.inspect_result(vms, clients)
    salts = _check_salts(platform, clients, facts)
    warnings = tuple(dict.fromkeys((*response.warnings, *salts, *stages.list_warnings(done, vms), *problems)))
    changes = [*response.changes.values()] if response.changes or response.baseline else None
    advice = list_remaining_work(platform, changes, response.rotates, salts)
    rotated = "their secrets are rotated" if response.rotates else "their secrets are NOT rotated yet"
    rotated += ", but NOT WordPress' salts" if salts and response.rotates else ""
    message = f"All sessions are ended, the web servers are new, and {rotated}. Evidence: {response.folder}"
    code = ExitCode.DEGRADED if warnings or not response.rotates else ExitCode.OK
    return end(code, message, advice=tuple(advice), warnings=warnings, after=build_machine_rows(facts))
