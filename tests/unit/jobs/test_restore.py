"""The options of `restore` and `binlog list`, and the alerts on the binlog archive."""

from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.fact_builders import seeing
from tests.support.sample_database_tier import PLATFORM, facts_with_databases, saved
from thems_jobs.core.facts import Unknown
from thems_jobs.core.monitoring.findings import ExtraStatus, list_findings
from thems_jobs.core.monitoring.problems import Problem, Unchecked
from thems_jobs.core.roles.database.archive import ArchiveFacts, ArchiveStatus, Window
from thems_jobs.core.roles.database.replay import Target
from thems_jobs.jobs import restore

WARSAW = replace(PLATFORM, time_zone="Europe/Warsaw")
NOON = 1796122800  # 2026-12-01 12:00 in Warsaw


@pytest.mark.parametrize(
    ("given", "source"),
    [
        (("", "2026-12-01 12:00:05", ""), Target(NOON + 5)),
        (("", "2026-12-01T11:00:05.9Z", ""), Target(NOON + 5)),
        (("", "", "3F2A9C1E:48213"), Target(cluster="3f2a9c1e", gtid=48213)),
        (("shop-db-1-20261201T010000Z", "", ""), "shop-db-1-20261201T010000Z"),
        (("", "", ""), ""),
    ],
)
def test_a_source_is_a_time_a_transaction_or_a_backup(given: tuple[str, str, str], source: Target | str) -> None:
    assert restore.parse_source(WARSAW, *given) == (source, [])


@pytest.mark.parametrize(
    ("given", "said"),
    [
        (("", "23:00", ""), "--to: found '23:00', expected a day and a time"),
        (("", "2026-10-25 02:30", ""), "comes twice in Europe/Warsaw"),
        (("", "", "0-1-48213"), "expected an ID from thems-jobs binlog list"),
        (("shop-db-1-20261201T010000Z", "2026-12-01 12:00", ""), "exclude each other"),
    ],
)
def test_an_unclear_source_is_an_error(given: tuple[str, str, str], said: str) -> None:
    _, (problem,) = restore.parse_source(WARSAW, *given)
    assert said in problem


def test_an_export_needs_a_source_and_a_new_file_and_tables_need_an_export(tmp_path: Path) -> None:
    assert restore.validate_export(tmp_path / "new.sql", ["wp_posts"], has_source=True) == []
    assert len(restore.validate_export(tmp_path, ["a,b"], has_source=False)) == 3
    assert "always replaces all tables" in restore.validate_export(None, ["wp_posts"], has_source=True)[0]


def test_a_period_is_given_by_times_or_durations() -> None:
    assert restore.parse_period(WARSAW, "2h", "", NOON) == ((NOON - 7200, NOON), [])
    assert restore.parse_period(WARSAW, "2026-12-01 11:00", "30m", NOON) == ((NOON - 3600, NOON - 1800), [])
    assert "expected a time before --until" in restore.parse_period(WARSAW, "1h", "2h", NOON)[1][0]


@pytest.mark.parametrize(
    ("behind_s", "has_gap", "archived_s", "subjects"),
    [(4, False, 300, []), (4, True, 4, []), (900, True, 900, ["gap"]), (900, False, 900, ["lag"]),
     (4, False, 7200, ["lag"])],
)  # fmt: skip
def test_zabbix_gets_a_problem_for_lag_and_for_a_gap(
    behind_s: float, has_gap: bool, archived_s: float, subjects: list[str]
) -> None:
    facts = seeing(facts_with_databases(PLATFORM), backup=saved(900))
    status = ArchiveStatus((Window(facts.at - 86400, facts.at - behind_s, has_gap),), facts.at - archived_s)
    findings = list_findings(PLATFORM, facts.updated(ArchiveFacts(status)), ExtraStatus())
    assert [one.subject for one in findings if isinstance(one, Problem) and one.kind == "binlog"] == subjects
    assert Unchecked("binlog") in list_findings(PLATFORM, facts.updated(ArchiveFacts(Unknown("down"))), ExtraStatus())
