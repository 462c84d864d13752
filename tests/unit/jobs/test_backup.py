"""`backup` backs up everything that has a destination, even without a managed database."""

from dataclasses import replace

import pytest

from tests.support.sample_platforms import AT, make_platform, serving, sound_facts, with_logs
from thems_jobs.core.facts import Facts
from thems_jobs.core.roles.monitor import LogServerFacts
from thems_jobs.core.schema.platform import Platform
from thems_jobs.jobs.backup import Parameters, plan, validate


def only_logs(folder: str = "/srv/logs") -> Platform:
    """Return a platform with a log server and an external database."""
    platform = with_logs(make_platform())
    assert platform.logs
    return replace(platform, logs=replace(platform.logs, backup_folder=folder))


def seen(platform: Platform, keeper: str = "ok", copied_at: float | None = None) -> Facts:
    facts, monitor = sound_facts(platform), serving(platform, "monitor", 1)
    machines = {**facts.machines, monitor.name: monitor}
    return replace(facts, machines=machines).updated(LogServerFacts({monitor.name: keeper}, copied_at))


def test_logs_are_backed_up_without_a_managed_database() -> None:
    platform = only_logs()
    assert validate(platform) == []
    found = plan(platform, Parameters(since=AT), seen(platform))
    assert ([step.key for step in found.steps], found.refusals) == (["backup shop-monitor-1"], ())


def test_a_platform_without_a_backup_destination_is_rejected() -> None:
    assert "has no database.cluster" in validate(only_logs(folder=""))[0]


@pytest.mark.parametrize(
    ("keeper", "copied_at", "said"),
    [("ok", AT, "recent enough"), ("it does not answer", None, "The logs are not backed up")],
)
def test_a_run_without_steps_says_why(keeper: str, copied_at: float | None, said: str) -> None:
    platform = only_logs()
    found = plan(platform, Parameters(since=AT), seen(platform, keeper, copied_at))
    assert not found.steps
    assert said in (*found.warnings, found.finding)[0]
    assert bool(found.warnings) == (copied_at is None), "a backup that is missing must not end green"
