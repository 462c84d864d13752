"""What `backup` copies on a platform: whatever it has a place for, also without a database of ours."""

from dataclasses import replace

import pytest

from tests.support.sample_platforms import AT, make_platform, serving, sound_facts, with_logs
from thems_jobs.core.facts import Facts
from thems_jobs.core.roles.monitor import LogServerFacts
from thems_jobs.core.schema.platform import Platform
from thems_jobs.jobs.backup import Parameters, plan, validate


def only_logs(folder: str = "/srv/logs") -> Platform:
    """A house whose database is run by others."""
    platform = with_logs(make_platform())
    assert platform.logs
    return replace(platform, logs=replace(platform.logs, backup_folder=folder))


def seen(platform: Platform, keeper: str = "ok", copied_at: float | None = None) -> Facts:
    facts, monitor = sound_facts(platform), serving(platform, "monitor", 1)
    machines = {**facts.machines, monitor.name: monitor}
    return replace(facts, machines=machines).updated(LogServerFacts({monitor.name: keeper}, copied_at))


def test_logs_are_copied_without_a_database_of_ours() -> None:
    platform = only_logs()
    assert validate(platform) == []
    found = plan(platform, Parameters(since=AT), seen(platform))
    assert ([step.key for step in found.steps], found.refusals) == (["backup shop-monitor-1"], ())


def test_a_platform_without_any_place_for_copies_is_told_so() -> None:
    assert "names no database.cluster" in validate(only_logs(folder=""))[0]


@pytest.mark.parametrize(
    ("keeper", "copied_at", "said"), [("ok", AT, "new enough"), ("it does not answer", None, "The logs are not copied")]
)
def test_a_run_without_steps_says_why(keeper: str, copied_at: float | None, said: str) -> None:
    platform = only_logs()
    found = plan(platform, Parameters(since=AT), seen(platform, keeper, copied_at))
    assert not found.steps
    assert said in " ".join([found.finding, *found.notes])
