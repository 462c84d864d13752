"""Detecting scheduled jobs that stopped running, from the intervals of their earlier runs."""

from thems_jobs.core.humanize import format_iso
from thems_jobs.core.monitoring.missed_runs import describe_missed_runs

NOW, HOUR = 1_798_000_000.0, 3600.0


def lines(command: str, *hours_ago: float, outcome: str = "ok") -> list[dict[str, str]]:
    return [{"_time": format_iso(NOW - hours * HOUR), "command": command, "outcome": outcome} for hours in hours_ago]


def wrong(entries: list[dict[str, str]]) -> dict[str, str]:
    return {job: text for job, text in describe_missed_runs(entries, NOW, "UTC").items() if text}


def test_a_missed_run_is_reported_according_to_the_usual_interval_of_the_job() -> None:
    nightly, hourly = "thems-jobs backup --report-dir report", "thems-jobs scale --expire --yes"
    assert not wrong(lines(nightly, 80, 56, 32) + lines(hourly, 3, 2, 1))
    reported = wrong(lines(nightly, 104, 80, 56) + lines(hourly, 5, 4, 3))
    assert [job for job, text in reported.items() if "has not run since" in text] == ["backup", "scale --expire"]
    assert describe_missed_runs(lines(nightly, 300, 200), NOW, "UTC") == {}, "two old runs say nothing either way"


def test_the_last_run_counts() -> None:
    halted = lines("thems-jobs os-upgrade --scheduled --yes", 20, outcome="halted")
    assert wrong(halted)["os-upgrade"].startswith("the job os-upgrade halted at ")
    later = lines("thems-jobs os-upgrade --scheduled --yes", 1)
    assert describe_missed_runs(halted + later, NOW, "UTC") == {"os-upgrade": ""}


def test_a_renamed_command_continues_the_history_of_its_old_name() -> None:
    old = lines("thems-jobs make-ready --scheduled", 8, 7, 6) + lines("thems-jobs store-copy --lately", 8, 7, 6)
    new = lines("thems-jobs warm-pool --scheduled", 0.5) + lines("thems-jobs store-replicate --incremental", 0.5)
    assert not wrong(old + new)
    assert [*wrong(old)] == ["store-replicate", "warm-pool"]
