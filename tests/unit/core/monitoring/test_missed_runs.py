"""A job that stopped coming says nothing. What came before tells that it is missing."""

from thems_jobs.core.humanize import format_iso
from thems_jobs.core.monitoring.missed_runs import describe_missed_runs

NOW, HOUR = 1_798_000_000.0, 3600.0


def lines(command: str, *hours_ago: float, outcome: str = "ok") -> list[dict[str, str]]:
    return [{"_time": format_iso(NOW - hours * HOUR), "command": command, "outcome": outcome} for hours in hours_ago]


def test_a_timers_job_that_no_longer_comes_is_missed_and_one_that_comes_seldom_is_not() -> None:
    nightly, hourly = "thems-jobs backup --report-dir report", "thems-jobs scale --expire --yes"
    assert not describe_missed_runs(lines(nightly, 80, 56, 32) + lines(hourly, 3, 2, 1), NOW, "UTC")
    told = describe_missed_runs(lines(nightly, 104, 80, 56) + lines(hourly, 5, 4, 3), NOW, "UTC")
    assert [sentence.partition(" has not come since")[0] for sentence in told] == ["backup", "scale --expire"]
    assert not describe_missed_runs(lines(nightly, 300, 200), NOW, "UTC"), "nobody knows how often it should come"


def test_the_last_run_counts() -> None:
    halted = lines("thems-jobs os-upgrade --nightly --yes", 20, outcome="halted")
    assert [sentence.split(":")[0][:17] for sentence in describe_missed_runs(halted, NOW, "UTC")] == [
        "os-upgrade halted"
    ]
    assert not describe_missed_runs(halted + lines("thems-jobs os-upgrade --nightly --yes", 1), NOW, "UTC")
