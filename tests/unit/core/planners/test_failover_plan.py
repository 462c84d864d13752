"""Disaster recovery never replaces a shop that takes orders, and says only what it has seen."""

from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.platform_files import whole_example
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core import record
from thems_jobs.core.plan import Action, Plan, Refusal
from thems_jobs.core.planners import failover
from thems_jobs.core.planners.failover import RecoveryPoint
from thems_jobs.core.record import FailoverState, Record, ReleaseState
from thems_jobs.core.roles.database.facts import Backup, Position
from thems_jobs.core.roles.database.replay import Target, find_start
from thems_jobs.core.schema.platform import Platform

POINT, SHOP = RecoveryPoint(1000.0, "lost", "a" * 64), Record(delivered=ReleaseState("a" * 64))
DONE = FailoverState(False, 1100.0, "lost", 1000.0, 1040.0, 1700.0)
RESTORE = [Action.REPLAY, Action.RESTORE_DB, Action.REOPEN]
ALL = [Action.COPY_REPLICA, *RESTORE]


@pytest.fixture
def platform(tmp_path: Path) -> Platform:
    (tmp_path / "platform.yaml").write_text(whole_example())
    return read_platform(tmp_path / "platform.yaml", {})


@pytest.mark.parametrize(
    ("site", "real", "drill"),
    [
        (Record(), ALL, ALL),
        (SHOP, None, None),
        (replace(SHOP, failover=DONE), [], None),
        (replace(SHOP, failover=replace(DONE, ended_at=0)), RESTORE, None),
        (replace(SHOP, failover=replace(DONE, is_drill=True)), ALL, ALL),
        (replace(SHOP, failover=replace(DONE, is_drill=True, ended_at=0)), ALL, RESTORE),
    ],
    ids=["empty", "production", "failed over", "interrupted", "drill", "interrupted drill"],
)
def test_what_remains_depends_on_the_site(
    platform: Platform, site: Record, real: list[Action] | None, drill: list[Action] | None
) -> None:
    assert record.read(record.write(site, "shop"), "shop") == site
    for is_drill, expected in ((False, real), (True, drill)):
        plan = failover.extend_plan(platform, Plan(), site, POINT, is_drill)
        backup = [Action.BACKUP] if expected and not is_drill else []
        assert (None if plan.refusals else [step.action for step in plan.steps]) == (expected and expected + backup)


@pytest.mark.parametrize("was_drill", [False, True])
def test_a_stopped_database_does_not_refuse_the_rest_of_its_restore(platform: Platform, was_drill: bool) -> None:
    stopped = Plan(refusals=(Refusal("galera-all-down", "tier db", "no member", "one", "Recover it."),))
    site = Record(failover=replace(DONE, ended_at=0, is_drill=was_drill))
    assert not failover.extend_plan(platform, stopped, site, POINT, is_drill=False).refusals
    assert failover.extend_plan(platform, stopped, Record(), POINT, is_drill=False).refusals
    assert (failover.RESUMED in failover.extend_plan(platform, stopped, site, POINT, is_drill=False).notes) != was_drill


def test_the_data_of_a_drill_is_never_the_start_of_a_failover() -> None:
    backup = Backup(500.0, "shop-db-1", "lost", 9, positions=(Position("lost", 9, 500), Position("drill", 9, 900)))
    assert find_start([backup], Target(1000, history="lost")) == (backup.positions[0], backup)


def test_a_drill_has_no_edges_and_alerts_nobody(platform: Platform) -> None:
    assert platform.zabbix
    external = replace(platform, zabbix=replace(platform.zabbix, url="https://zabbix.example"))
    own = failover.isolate(replace(platform, zabbix=replace(platform.zabbix, url="", watchdog_email="a@example.com")))
    assert own.zabbix
    assert (own.edges, own.zabbix.telegram, own.zabbix.watchdog_email) == (None, None, "")
    assert failover.isolate(external).zabbix is None


@pytest.mark.parametrize("is_drill", [False, True])
def test_the_plan_and_the_end_say_which_uploads_can_be_missing(platform: Platform, is_drill: bool) -> None:
    for at, expected in ((0.0, "Uploads of any age can be missing"), (955.0, ":15:55")):
        plan = failover.extend_plan(platform, Plan(), Record(), replace(POINT, uploads_at=at), is_drill)
        site = Record(failover=(state := replace(DONE, is_drill=is_drill, uploads_at=at)))
        assert record.read(record.write(site, "shop"), "shop") == site
        assert expected in " ".join(plan.notes)
        assert expected in failover.describe_end(platform, state, True, True)[1]


def test_the_end_names_rto_rpo_and_what_remains(platform: Platform) -> None:
    good, bad = (failover.describe_end(platform, DONE, works, works) for works in (True, False))
    assert good[0].startswith("RTO: 10 min")
    assert platform.balancing.vip in good[3]
    assert ("is open" in good[-1], "is open" in bad[-1]) == (True, False)
    assert "thems-jobs certificate" in " ".join({*bad} - {*good})
    assert "40 s behind" in failover.describe_end(platform, replace(DONE, is_drill=True), True, True)[1]
