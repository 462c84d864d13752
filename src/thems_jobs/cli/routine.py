"""The command routine: the frequent jobs, from one build or one cron entry."""

import json
import os
import shutil
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import execute, run_log
from thems_jobs.cli.errors import describe_rejected_commit
from thems_jobs.cli.notify import notify_outcome
from thems_jobs.cli.options import add_shared_options
from thems_jobs.cli.signals import handle_signals
from thems_jobs.errors import UsageError
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.core.routine import Task, TaskRun
    from thems_jobs.core.schema.platform import Platform

# What the tasks import. Importing it takes longer than an idle run, so it is done once, before the forks.
PRELOADED = (
    "cli.parameters", "jobs.alert", "jobs.autoscale", "jobs.binlog", "jobs.galera_health", "jobs.jobs_sync",
    "jobs.provision", "jobs.scale", "jobs.store_replicate", "jobs.warm_pool", "jobs.wordpress_update",
    "jobs.zabbix_sync", "ops.connect", "ops.monitoring.logs", "ops.monitoring.maintenance", "output.screen",
    "output.terminal", "run.runner",
)  # fmt: skip
STALE = "Git cannot be reached: the jobs use the agent's last copy, and miss later changes such as new events."


def create_app(main: Callable[[], None]) -> typer.Typer:
    """Return the command. `main` runs the command line in sys.argv, and exits."""
    app = typer.Typer(rich_markup_mode=None)

    @app.command("routine", epilog="Example: thems-jobs routine --once --yes")
    @add_shared_options("platform_file", "yes", "report_dir", "started_by", "parameters")
    def routine(
        invocation: Invocation,
        calendar: Annotated[
            Path | None, typer.Option(metavar="FILE", help="The event calendar. [default: ./events.yaml, if it exists]")
        ] = None,
        once: Annotated[bool, typer.Option("--once", help="Run each job once, in turn.")] = False,
    ) -> None:
        """Run the frequent jobs for ten minutes (for cron).

        Runs scale --calendar, scale --expire, autoscale, warm-pool, zabbix-sync, galera-health, tamper, binlog collect
        and store-replicate, as far as the platform has them. None waits for another. Exits with the worst exit code.
        """
        from thems_jobs.core.routine import list_tasks
        from thems_jobs.tempdir import PrivateTempDir

        platform = execute.load_platform(invocation)
        execute.raise_usage_errors([] if invocation.yes else ["routine applies plans without asking: add --yes."])
        events = str(calendar) if calendar else "events.yaml" if Path("events.yaml").exists() else None
        with PrivateTempDir() as temporary:
            reports = invocation.report_dir or temporary.path / "report"
            execute.make_report_dir(reports)

            def run_one(task: "Task", number: int) -> None:
                folder = reports / f"{task.name}-{number}"
                file = temporary.path / f"{folder.name}.json"
                file.write_text(json.dumps({**task.options, "report-dir": f"{folder}", "started-by": started_by}))
                os.environ["THEMS_PLATFORM"] = str(invocation.platform_file)
                if task.name == "autoscale":  # it must watch for as long as this routine lasts
                    os.environ["THEMS_ASKED_AT_MS"] = began_at_ms
                if task.name != "zabbix-sync":  # which raises the alert; the others would only repeat it
                    os.environ.pop("THEMS_REJECTED", None)
                sys.argv[1:] = [*task.command.split(), "--parameters", str(file)]
                main()

            started_by, began_at_ms = invocation.started_by, f"{1000 * time.time():.0f}"
            tasks = list_tasks(platform, events, once)
            _run_routine(platform, invocation, [[task] for task in tasks] if once else [tasks], run_one, reports)

    return app


def _run_routine(
    platform: "Platform",
    invocation: Invocation,
    batches: "Sequence[Sequence[Task]]",
    run_one: "Callable[[Task, int], None]",
    reports: Path,
) -> None:
    """Run the batches of tasks in turn, write their summary to `reports`, and exit with the worst code."""
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.core.routine import describe_lost_runs, rank_exit
    from thems_jobs.output.report import write_message
    from thems_jobs.run.host import get_state_dir
    from thems_jobs.run.routine import run_tasks

    _preload()
    if rejected := describe_rejected_commit():  # now, not in ten minutes
        _report_own_problems(platform, invocation, rejected, has_run_all=True)
    signals, runs, notable = list[int](), list["TaskRun"](), list[tuple[int, str, Path]]()
    with handle_signals(lambda number, _: signals.append(number)):
        locks = get_state_dir() / f"routine-{platform.name}"
        for run in (run for tasks in batches for run in run_tasks(tasks, run_one, locks, lambda: bool(signals))):
            runs.append(run)
            folder = reports / f"{run.task.name}-{run.number}"
            print(f"{folder.name} ended with exit code {run.code}.", file=sys.stderr, flush=True)
            if message := _keep_if_notable(run, folder):
                notable.append((run.code, f"{run.task.name}: {message}", folder))
    stale = [STALE] if os.environ.get("THEMS_STALE") else []
    own = [] if signals else [*rejected, *describe_lost_runs(runs), *stale]
    lines = [*dict.fromkeys([*(line for _, line, _ in notable), *own])]
    code, _, worst = max(reversed(notable), key=lambda each: rank_exit(each[0]), default=(0, "", reports))
    if worst != reports and worst.is_dir():  # Jenkins shows one report
        shutil.copytree(worst, reports, dirs_exist_ok=True)
    elif not lines:
        (reports / "idle.txt").touch()  # vars/themsJob.groovy then archives nothing
    code = ExitCode.ABORTED if signals else ExitCode.HALTED if own else code
    message = "\n".join(lines) or f"Nothing to do in {len(runs)} runs."
    write_message(f"Aborted on request.\n{message}" if signals else message, reports)
    if not invocation.report_dir:
        print("The reports named above were temporary. --report-dir keeps the notable ones.", file=sys.stderr)
    print(message)
    if not signals:
        _report_own_problems(platform, invocation, own, has_run_all=own == rejected)
    raise typer.Exit(int(code))


def _preload() -> None:
    """Do the work that every task would otherwise repeat."""
    import gc
    import importlib

    from thems_jobs.ops.ansible_vars import preload_roles
    from thems_jobs.output.report import load_report_template

    for name in PRELOADED:
        importlib.import_module(f"thems_jobs.{name}")
    load_report_template()
    with suppress(UsageError):  # each task that needs the file reports it
        preload_roles()
    gc.freeze()  # or each child's garbage collector would copy all these objects


def _keep_if_notable(run: "TaskRun", folder: Path) -> str:
    """Return the message of a run that did something or had a problem. Delete any other run's report, and return ""."""
    try:
        message = (folder / "message.txt").read_text().strip()
        has_acted = json.loads((folder / "report.json").read_text())["steps"] or any(folder.glob("*/report.json"))
        if run.code == 0 and not has_acted:
            shutil.rmtree(folder)
            return ""
    except OSError:
        return "it left no report."
    return message


def _report_own_problems(
    platform: "Platform", invocation: Invocation, problems: Sequence[str], *, has_run_all: bool
) -> None:
    """Log and notify the problems that no task could report, or that there are none: that ends their alerts."""
    from thems_jobs.core.outcome import ExitCode

    code = ExitCode.OK if not problems else ExitCode.DEGRADED if has_run_all else ExitCode.HALTED
    outcome = execute.build_outcome(platform, invocation, code, " ".join(problems) or "All jobs were run.")
    notify_outcome(outcome, *(text.partition(".")[0] for text in describe_rejected_commit()))  # names the commit
    if platform.logs:
        with execute.connect(platform) as (clients, _):
            run_log.log_run(platform, clients, outcome)
