"""Each scheduled job is judged by its last success against its schedule."""

from dataclasses import replace
from itertools import pairwise

import pytest
import yaml

from tests.support.sample_database_tier import PLATFORM
from tests.support.sample_platforms import make_platform
from tests.support.sandbox import CHECKOUT
from thems_jobs.core.humanize import format_iso
from thems_jobs.core.monitoring.missed_runs import DAY, DAYS, HOUR, SCHEDULES, describe_missed_runs
from thems_jobs.core.routine import WINDOW_S, list_tasks
from thems_jobs.core.schema.jenkins import JenkinsConfig
from thems_jobs.core.schema.platform import Platform

NOW = 1_798_000_000.0
UNEXPECTING = replace(make_platform(), waive=("os-upgrade",))  # it misses no job that has never run
Lines = list[dict[str, str]]


def lines(command: str, *hours_ago: float, outcome: str = "ok", **more: str) -> Lines:
    about = {"command": f"thems-jobs {command}", "outcome": outcome, **more}
    return [{"_time": format_iso(NOW - hours * HOUR), **about} for hours in hours_ago]


def wrong(entries: Lines, platform: Platform = UNEXPECTING) -> dict[str, str]:
    return {job: text for job, text in describe_missed_runs(platform, entries, NOW).items() if text}


def test_one_missed_night_is_reported_even_after_a_single_run() -> None:
    nightly, frequent = "backup --report-dir report", "scale --yes --expire"
    assert not wrong(lines(nightly, 80, 56, 32) + lines(frequent, 3, 2, 1))
    reported = wrong(lines(nightly, 38) + lines(frequent, 4))
    assert [job for job, text in reported.items() if "has not run since" in text] == ["backup", "scale --expire"]


def test_an_earlier_pause_does_not_excuse_a_later_one() -> None:
    assert [*wrong(lines("wordpress-update", 300, 101, 100, 5))] == ["wordpress-update"]


@pytest.mark.parametrize("outcome", ["refused", "aborted", "usage"])
def test_a_job_that_runs_every_night_and_never_succeeds_is_reported(outcome: str) -> None:
    command = "os-upgrade web --scheduled --yes"
    assert not wrong(lines(command, 26) + lines(command, 2, outcome=outcome), make_platform())
    for earlier in (lines(command, 50), []):
        text = wrong(earlier + lines(command, 49, 26, 2, outcome=outcome), make_platform())["os-upgrade"]
        assert text.endswith(f"it is due every 1 day, and its last run ended as {outcome}")


def test_a_job_may_yield_for_a_night_but_not_for_ever() -> None:
    def yield_for(hours: int) -> Lines:
        return lines("wordpress-update", hours + 1) + lines("wordpress-update", *range(hours), skipped="yes")

    assert not wrong(yield_for(10))
    assert wrong(yield_for(20))["wordpress-update"].endswith("ended as skipped")


def test_a_failure_is_reported_at_once_and_only_a_later_attempt_ends_it() -> None:
    halted = lines("backup --yes", 26) + lines("backup --yes", 20, outcome="halted")
    assert wrong(halted + lines("backup --yes", 1, skipped="yes"))["backup"].startswith("the job backup halted at ")
    assert describe_missed_runs(UNEXPECTING, halted + lines("backup --yes", 1), NOW) == {"backup": ""}


def test_a_job_that_has_never_run_is_missed_once_it_was_due() -> None:
    assert describe_missed_runs(PLATFORM, [], NOW) == {}
    assert describe_missed_runs(PLATFORM, lines("routine --yes", 30, 0), NOW) == {"routine": ""}
    assert [*wrong(lines("routine --yes", 40, 0), PLATFORM)] == ["backup", "os-upgrade"]
    assert [*wrong(lines("routine --yes", 200, 0), PLATFORM)] == ["backup", "os-upgrade", "restore-test"]


def test_a_job_that_was_turned_off_in_the_platform_file_is_not_missed() -> None:
    stopped = lines("daily-report", 90) + lines("scale --calendar events.yaml", 90)
    assert [*wrong(stopped)] == ["daily-report", "scale --calendar"]
    off = replace(UNEXPECTING, waive=("os-upgrade", "daily-report"), jenkins=JenkinsConfig(skip=("event-calendar",)))
    assert describe_missed_runs(off, stopped, NOW) == {"daily-report": "", "os-upgrade": "", "scale --calendar": ""}


def test_an_unhealthy_cluster_is_no_failure_of_the_job_that_checks_it() -> None:
    assert not wrong(lines("galera-health", 5, 2, 0, outcome="refused"))


def test_a_job_of_the_operator_s_own_is_judged_by_its_last_run() -> None:
    assert not wrong(lines("purge --pages", 300))
    assert [*wrong(lines("purge --pages", 3, outcome="crashed"))] == ["purge"]


def test_a_renamed_command_continues_the_history_of_its_old_name() -> None:
    old = lines("make-ready --scheduled", 8, 7, 6) + lines("store-copy --lately", 8, 7, 6)
    new = lines("warm-pool --scheduled", 0.5) + lines("store-replicate --incremental", 0.5)
    assert not wrong(old + new)
    assert [*wrong(old)] == ["store-replicate", "warm-pool"]


def test_the_schedules_are_those_of_the_job_definitions_and_the_routine() -> None:
    def parse_period(cron: str) -> float:
        minute, hour, _, _, weekday = cron.split()
        return 60.0 * int(minute[2:]) if "/" in minute else HOUR if hour == "*" else DAY if weekday == "*" else 7 * DAY

    names = {"hourly-update": "wordpress-update", "jobs-sync": "jobs-sync plan"}
    for file in (CHECKOUT / "jobs").glob("*.yaml"):
        for trigger in yaml.safe_load(file.read_text())[0].get("job", {}).get("triggers", []):
            assert SCHEDULES[names.get(file.stem, file.stem)].every_s == parse_period(trigger["timed"]), file.name
    for task in list_tasks(PLATFORM, "events.yaml"):
        options = " ".join(f"--{name}" for name in task.options)
        (name,) = describe_missed_runs(UNEXPECTING, lines(f"{task.command} {options}", 0), NOW)
        gaps = [after - before for before, after in pairwise((*task.starts_s, task.starts_s[0] + WINDOW_S))]
        assert SCHEDULES[name].every_s >= max(*gaps, task.min_gap_s), name
    assert max(map(sum, SCHEDULES.values())) < DAYS * DAY, "an overdue job's last success must be in the query"
