"""The `routine` command's timetable, and the summary of its runs."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.roles.database.archive import is_uploaded_by_members
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform

WINDOW_S = 600.0  # one routine covers this time; then the next one starts
# From best to worst. Any other exit code, such as that of a crash or a kill, is worse still.
SEVERITY = (ExitCode.OK, ExitCode.CHANGES, ExitCode.DEGRADED, ExitCode.REFUSED, ExitCode.USAGE, ExitCode.HALTED)


@dataclass(frozen=True)
class Task:
    """A command that runs at fixed times. `name` is that of its Jenkins job, `options` those of its step in vars/."""

    name: str
    command: str
    options: Mapping[str, object]
    starts_s: tuple[float, ...]  # from the start of the routine
    timeout_s: float = 3 * 3600.0
    min_gap_s: float = 0.0  # from its last start in an earlier routine


@dataclass(frozen=True)
class TaskRun:
    """A finished run. `code` is its exit code, or minus the signal that killed it."""

    task: Task
    number: int  # of this task's runs, from 1
    code: int
    timed_out: bool = False


def list_tasks(platform: Platform, calendar: str | None, once: bool = False) -> list[Task]:
    """Return the tasks that the platform has and does not skip. With `once`, each has one start, at 0."""
    replicate = {"incremental": True} | ({} if once else {"loop-minutes": 5})
    events = {} if calendar is None else {"calendar": calendar}
    tasks = [
        *([Task("event-calendar", "scale", {**events, "yes": True}, (0,))] if events else []),
        Task("return-to-baseline", "scale", {"expire": True, "yes": True}, (300,)),
        Task(
            "warm-pool", "warm-pool", {"scheduled": True, **events, "yes": True}, (60,),
            min_gap_s=2.5 * WINDOW_S,
        ),
    ]  # fmt: skip
    if platform.autoscaling and not platform.reach.simulated:  # it watches until the next routine takes over
        tasks.append(Task("autoscale", "autoscale", {"loop-minutes": 0 if once else 10.5, "yes": True}, (0,)))
    if platform.zabbix:
        tasks.append(Task("zabbix-sync", "zabbix-sync", {}, (5, 155, 305, 455), timeout_s=300))
    if cluster := get_cluster_config(platform):
        tasks.append(Task("galera-health", "galera-health", {}, (20, 320), timeout_s=300))
    if platform.shop and cluster and cluster.backup and not platform.zabbix and not platform.reach.simulated:
        tasks.append(Task("tamper", "tamper", {}, (35, 185, 335, 485), timeout_s=300))  # or zabbix-sync does it
    if cluster and cluster.backup and not is_uploaded_by_members(platform) and not platform.reach.simulated:
        tasks.append(Task("binlog-collect", "binlog collect", {}, (40, 340)))
    if platform.store and platform.store.replica:
        tasks.append(Task("store-replicate", "store-replicate", replicate, (10, 310)))
    tasks = [task for task in tasks if task.name not in platform.jenkins.skip]
    return [Task(task.name, task.command, task.options, (0,), task.timeout_s) for task in tasks] if once else tasks


def rank_exit(code: int) -> int:
    """Return how bad an exit code is; 0 for success."""
    return SEVERITY.index(ExitCode(code)) if code in SEVERITY else len(SEVERITY)


def describe_lost_runs(runs: Sequence[TaskRun]) -> list[str]:
    """Return a sentence for each run that timed out, crashed or was killed, and so could not report its problem."""
    return [
        f"{run.task.name} was stopped after {run.task.timeout_s / 60:g} minutes."
        if run.timed_out
        else f"{run.task.name} ended unexpectedly ({run.code}); see the log."
        for run in runs
        if run.timed_out or run.code not in SEVERITY
    ]
