"""The commands that size the platform by its load: autoscale and load-test."""

import sys
import time
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import execute
from thems_jobs.cli.errors import CURRENT
from thems_jobs.cli.event_reports import add_event_reports
from thems_jobs.cli.notify import notify_decision
from thems_jobs.cli.options import AskedAt, add_shared_options
from thems_jobs.cli.signals import stop_gracefully
from thems_jobs.core.humanize import format_utc
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.core.demand import Demand
    from thems_jobs.core.facts import Facts
    from thems_jobs.core.load_test import Stage
    from thems_jobs.core.outcome import Outcome
    from thems_jobs.core.planners.autoscaling import Decision
    from thems_jobs.core.schema.platform import Platform
    from thems_jobs.jobs.scale import Parameters
    from thems_jobs.ops.clients import Clients

LEAST_S = 12.0  # the shortest watch that can lead to a decision
PAUSE_S = 60.0  # after a run that has failed, or a decision in a dry run
SHOW_S, SHOW_IN_LOG_S = 5.0, 60.0  # how often the demand is printed

app = typer.Typer(rich_markup_mode=None)


@app.command(epilog="Example: thems-jobs autoscale --loop-minutes 1 --dry-run")
@add_shared_options("platform_file", "plan", "yes", "report_dir", "started_by", "parameters")
def autoscale(
    invocation: Invocation,
    loop_minutes: Annotated[float, typer.Option(min=0, max=1440, metavar="NUMBER", help="How long to watch.")] = 10,
    asked_at_ms: AskedAt = None,
) -> None:
    """Scale the web tier with demand.

    Watches the load balancers, and runs `scale` when needed. `routine` runs it if the platform file has `autoscaling`.
    """
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.jobs import autoscale as job

    platform = execute.load_platform(invocation)
    unasked = [] if invocation.yes or invocation.plan_only else ["autoscale does not ask: add --yes, or --dry-run."]
    execute.raise_usage_errors(job.validate(platform) or unasked)
    if invocation.report_dir:
        execute.make_report_dir(invocation.report_dir)
    ends_at = max((asked_at_ms / 1000 if asked_at_ms else time.time()) + 60 * loop_minutes, time.time() + LEAST_S)
    session = _Session(platform, invocation)
    with execute.connect(platform) as (clients, clock), stop_gracefully(clock):
        autoscaler = job.Autoscaler(platform, clients, ends_at, invocation.plan_only, session.show_demand)
        for decision in autoscaler.watch():
            if session.act(decision, clients, autoscaler.take_observation()) is ExitCode.ABORTED:
                clock.stop()
        problems = (*session.failures.values(), *filter(None, [autoscaler.problem]))
        code = ExitCode.ABORTED if clock.is_stopping() else ExitCode.DEGRADED if problems else ExitCode.OK
        message = session.summarize() or autoscaler.problem or "Nothing to do: the web servers meet the demand."
        message += " Then it was aborted on request." if code is ExitCode.ABORTED else ""
        execute.exit_with_outcome(
            platform, invocation, code, message, None if invocation.plan_only else clients, warnings=problems,
            started_at=session.started_at, advice=tuple(session.decisions), pages=tuple(session.pages),
        )  # fmt: skip


@dataclass
class _Session:
    """Carries out the autoscaler's decisions, and tells of them."""

    platform: "Platform"
    invocation: Invocation
    started_at: float = field(default_factory=time.time)
    decisions: list[str] = field(default_factory=list)  # with their times and reasons
    titles: list[str] = field(default_factory=list)  # of the decisions
    pages: list[str] = field(default_factory=list)  # event reports, relative to the report directory
    failures: dict[str, str] = field(default_factory=dict)  # by kind of decision, if its last run failed
    told_at: dict[str, float] = field(default_factory=dict)  # by cause or kind
    runs: int = 0

    def _is_due(self, key: str, pause_s: float) -> bool:
        if time.time() < self.told_at.get(key, 0) + pause_s:
            return False
        self.told_at[key] = time.time()
        return True

    def show_demand(self, demand: "Demand") -> None:
        from thems_jobs.core.demand import describe_demand

        if self._is_due("demand", SHOW_S if self.invocation.plan_only or sys.stderr.isatty() else SHOW_IN_LOG_S):
            tier = self.platform.tiers[self.platform.balancing.web_tier]
            print(f"{format_utc(time.time())[11:19]} {describe_demand(tier, demand)}", file=sys.stderr, flush=True)

    def act(self, decision: "Decision", clients: "Clients", observed: "Facts | None") -> "int | None":
        """Carry out a decision. Return the exit code of its run, or None if there was none."""
        from thems_jobs.core.outcome import ExitCode, describe_failed_vms

        kind, reason = decision.kind, decision.reason
        if decision.claim is None:
            if self._is_due(decision.cause, 10 * PAUSE_S):
                title = "has reached its maximum" if decision.cause == "maximum" else "has added no web server"
                self._tell(title, f"No web server is added. {reason}", decision.cause)
        elif self.invocation.plan_only:
            if self._is_due(kind, PAUSE_S):
                self._tell(f"would scale {kind}", f"It would scale {kind}: {reason}.")
        elif self._is_due(kind, PAUSE_S if kind in self.failures or kind == "in" else 0):
            outcome = self._scale(decision, clients, observed)
            if outcome.exit in (ExitCode.OK, ExitCode.DEGRADED):
                self.failures.pop(kind, None)
                if outcome.yielded_to:
                    self._tell("has paused scaling in", f"Scaling in has paused. {outcome.message}")
                elif outcome.steps:
                    text = f"Scaled {kind}: {reason}. {outcome.message} {describe_failed_vms(outcome)}"
                    self._tell(f"has scaled {kind}", text.rstrip())
            elif outcome.exit is not ExitCode.ABORTED:
                self.failures[kind] = " ".join([outcome.message, *map(str, outcome.refusals[:1])])
                self._tell(f"could not scale {kind}", f"Could not scale {kind}: {reason}. {self.failures[kind]}", kind)
            return outcome.exit
        return None

    def summarize(self) -> str:
        """Return what was decided, in order, as one sentence; "" if nothing was."""
        counts = [(title.removeprefix("has "), len([*same])) for title, same in groupby(self.titles)]
        done = ", then ".join(title + (f" {count} times" if count > 1 else "") for title, count in counts)
        return done and f"The autoscaler {done}."

    def _tell(self, title: str, text: str, problem: str = "") -> None:
        print(text, file=sys.stderr, flush=True)
        self.decisions.append(f"{format_utc(time.time())}: {text}")
        self.titles.append(title)
        if not self.invocation.plan_only:
            notify_decision(f"autoscale {title}", text, problem)

    def _scale(self, decision: "Decision", clients: "Clients", observed: "Facts | None") -> "Outcome":
        """Run `scale`. If the platform has no room for all servers, run it again for as many as fit."""
        from thems_jobs.errors import ThemsError
        from thems_jobs.jobs import scale

        assert decision.claim  # noqa: S101 - see Decision
        parameters = scale.request_claim(self.platform, decision.claim, time.time())
        outcome = self._run_scale(parameters, decision, clients, observed)
        if any(refusal.reference in scale.CAPACITY for refusal in outcome.refusals) and not outcome.steps:
            with suppress(ThemsError):
                if smaller := scale.shrink_request(self.platform, parameters, clients):
                    fitted = self._run_scale(smaller, decision, clients, None)
                    return replace(fitted, message=f"{fitted.message} No more fit: {outcome.refusals[0]}")
        return outcome

    def _run_scale(
        self, parameters: "Parameters", decision: "Decision", clients: "Clients", observed: "Facts | None"
    ) -> "Outcome":
        from thems_jobs.jobs import scale

        self.runs += 1
        folder = self.invocation.report_dir and self.invocation.report_dir / f"scale-{self.runs}"
        invocation = replace(
            self.invocation, arguments=scale.format_arguments(parameters), report_dir=folder, started_by=parameters.by,
            reason=decision.reason, notifies=False,
        )  # fmt: skip
        outcome = execute.run_job(
            self.platform, partial(scale.job, self.platform, parameters, observed=observed), invocation,
            scheduled=decision.kind == "in", then=partial(add_event_reports, self.platform, folder), shared=clients,
        )  # fmt: skip
        self.pages += [f"scale-{self.runs}/{page}" for page in outcome.pages]
        return outcome


@app.command("load-test", epilog="Example: thems-jobs load-test --max-p95 1.5 --report-dir report")
@add_shared_options()
def load_test(
    invocation: Invocation,
    scenario: Annotated[
        str,  # not a Path: Typer would tell whether any file is readable
        typer.Option(metavar="FILE", help="A locustfile that git tracks. [default: browse, search, cart and checkout]"),
    ] = "",
    max_p95: Annotated[
        float, typer.Option(min=0.05, max=20, metavar="SECONDS", help="Limit for the 95th percentile response time.")
    ] = 2,
    max_errors: Annotated[float, typer.Option(min=0, max=50, metavar="PERCENT", help="Limit for failed requests.")] = 1,
    stage_seconds: Annotated[
        int, typer.Option(min=10, max=1800, metavar="SECONDS", help="How long each number of shoppers is tried.")
    ] = 90,
) -> None:
    """Measure how many shoppers a server handles.

    Ramps up shoppers on a staging copy of the shop, on two temporary VMs. `scale --shoppers` uses the result.
    """
    from thems_jobs.core.load_test import Limits
    from thems_jobs.jobs import load_test as job

    platform, stages = execute.load_platform(invocation), list["Stage"]()
    assert invocation.platform_file  # noqa: S101 - load_platform has read it
    found, problems = job.parse_scenario(Path(scenario) if scenario else None, invocation.platform_file)
    parameters = job.Parameters(found, Limits(max_p95, max_errors / 100), stage_seconds, time.time())
    problems += job.validate(platform)
    execute.raise_usage_errors(
        [one.replace("--scenario", CURRENT.form.get("--scenario", "--scenario")) for one in problems]
    )
    execute.execute_job(
        platform, partial(job.job, platform, parameters, stages), invocation, scheduled=True,
        then=partial(job.add_result, platform, parameters, stages),
    )  # fmt: skip
