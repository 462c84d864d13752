"""Scheduled jobs, each judged by its last success against its schedule. The runs come from the log server."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import NamedTuple

from thems_jobs.core.logs import BY_TIMER, SKIPPED, Line
from thems_jobs.core.renamed import COMMANDS
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_duration, format_time

MINUTE, HOUR, DAY = 60.0, 3600.0, 86400.0
DAYS = 15  # covers two runs of a weekly job
# zabbix-sync runs this query and is excluded from it: a Zabbix trigger detects when it stops.
QUERY = (
    f'_time:{DAYS}d {{app="thems-jobs"}} "{BY_TIMER}" !command:"zabbix-sync" '
    f"| fields _time, command, outcome, {SKIPPED}"
)
FAILED = ("halted", "crashed")
SUCCEEDED = ("ok", "degraded", "changes")
MAX_SKIPPED_S = 12 * HOUR  # for so long, a job may yield to other runs, such as a night of upgrades


class Schedule(NamedTuple):
    """How often a job starts, and how long it may then take to succeed."""

    every_s: float
    slack_s: float


# As in jobs/*.yaml and `routine.list_tasks`. A run is logged when it ends.
SCHEDULES = {
    "galera-health": Schedule(5 * MINUTE, 25 * MINUTE),
    "store-replicate": Schedule(5 * MINUTE, 3 * HOUR),  # the replica's lag has its own alert
    "binlog collect": Schedule(5 * MINUTE, 25 * MINUTE),
    "routine": Schedule(10 * MINUTE, 3 * HOUR),
    "autoscale": Schedule(10 * MINUTE, 3 * HOUR),
    "scale --calendar": Schedule(10 * MINUTE, 3 * HOUR),
    "scale --expire": Schedule(10 * MINUTE, 3 * HOUR),
    "warm-pool": Schedule(30 * MINUTE, 3 * HOUR),
    "wordpress-update": Schedule(HOUR, 3 * HOUR),
    "backup": Schedule(DAY, 12 * HOUR),
    "os-upgrade": Schedule(DAY, 12 * HOUR),
    "certificate": Schedule(DAY, 12 * HOUR),
    "daily-report": Schedule(DAY, 12 * HOUR),
    "jobs-sync plan": Schedule(DAY, 12 * HOUR),
    "restore-test": Schedule(7 * DAY, DAY),
}


class Run(NamedTuple):
    """A scheduled run that ended at `at` (Unix time). `outcome` is one of `EXIT_WORDS`, or SKIPPED."""

    at: float
    outcome: str


def describe_missed_runs(platform: Platform, lines: Iterable[Line], now: float) -> dict[str, str]:
    """Return {job: a sentence if it is overdue or its last run failed, else ""}. `lines` is the result of `QUERY`.

    A job is omitted while it has neither succeeded nor is overdue. Its time counts from the first scheduled run of all.
    """
    runs = {name: list[Run]() for name in _list_expected_jobs(platform)} | _group_runs(lines)
    first = min((seen[0].at for seen in runs.values() if seen), default=now)
    found = {name: _judge(name, seen, first, now, platform.time_zone) for name, seen in sorted(runs.items())}
    waived = {*platform.waive, *(_name_task(name) for name in platform.jenkins.skip)}
    return {name: "" if name in waived else text for name, text in found.items() if text is not None}


def _group_runs(lines: Iterable[Line]) -> dict[str, list[Run]]:
    """Return each job's runs, oldest first."""
    runs = defaultdict[str, list[Run]](list)
    for line in lines:
        name, outcome = _name_job(line["command"]), SKIPPED if line.get(SKIPPED) else line.get("outcome", "")
        if (name, outcome) == ("galera-health", "refused"):  # it has done its work: the cluster has its own alert
            outcome = "ok"
        runs[name].append(Run(datetime.fromisoformat(line["_time"]).timestamp(), outcome))
    return {name: sorted(seen) for name, seen in runs.items()}


def _judge(name: str, runs: Sequence[Run], first: float, now: float, zone: str) -> str | None:
    """Return what is wrong with a job, "" if it has succeeded in time, or None if it is too early to tell."""
    tried = [run for run in runs if run.outcome != SKIPPED]
    if tried and tried[-1].outcome in FAILED:
        return f"the job {name} {tried[-1].outcome} at {format_time(tried[-1].at, zone)}"
    success = max((run.at for run in runs if run.outcome in SUCCEEDED), default=None)
    since = success or (runs[0].at if runs else first)
    skipped = max((run.at for run in runs if run.outcome == SKIPPED), default=since)
    schedule = SCHEDULES.get(name)
    if schedule is None or now - max(since, min(skipped, since + MAX_SKIPPED_S)) <= sum(schedule):
        return "" if success else None
    when = f"since {format_time(since, zone)}; it is due every {format_duration(schedule.every_s)}"
    if runs and runs[-1].at != success:
        return f"the job {name} has not succeeded {when}, and its last run ended as {runs[-1].outcome}"
    return f"the job {name} has not run {when}"


def _list_expected_jobs(platform: Platform) -> list[str]:
    """Return the jobs that are missed even if they have never run. The others are in the routine, or optional."""
    cluster, https = get_cluster_config(platform), platform.balancing.https
    expected = {
        "backup": cluster and cluster.backup, "restore-test": cluster and cluster.backup, "os-upgrade": True,
        "wordpress-update": platform.shop, "certificate": https and https.acme,
        "store-replicate": platform.store and platform.store.replica,
    }  # fmt: skip
    return [name for name, is_expected in expected.items() if is_expected]


def _name_task(name: str) -> str:
    """Return the job's name for a name in `jenkins.skip`."""
    names = {"event-calendar": "scale --calendar", "return-to-baseline": "scale --expire"}
    return {**names, "binlog-collect": "binlog collect"}.get(name, name)


def _name_job(command: str) -> str:
    """Return the part of a command line that identifies a scheduled job: `backup`, `scale --expire`."""
    words = command.split()[1:]
    words[:1] = [COMMANDS.get(word, word) for word in words[:1]]
    known = (name for name in SCHEDULES if name.split()[:1] == words[:1] and {*name.split()} <= {*words})
    return next(known, " ".join(words).partition(" --")[0])
