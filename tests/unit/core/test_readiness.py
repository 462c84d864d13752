"""The readiness list: nothing is in order without recent proof, and only the platform file can waive a gap."""

from dataclasses import replace
from typing import Any, get_args

import pytest
from rich.console import Console

from tests.support.sample_database_tier import BARE, PLATFORM, five, saved
from tests.support.sandbox import CHECKOUT
from thems_jobs.core.checks import Check, Result, has_passed
from thems_jobs.core.facts import Unknown
from thems_jobs.core.monitoring.missed_runs import DAY, SCHEDULES
from thems_jobs.core.plan import Plan
from thems_jobs.core.readiness import SETTINGS, Proof, check_readiness
from thems_jobs.core.roles.database.facts import Backup, Recovery
from thems_jobs.core.schema.platform import Platform, Waiver
from thems_jobs.output.first_day import describe_end
from thems_jobs.output.status import build_status_json, render_status
from thems_jobs.output.terminal import render_checks

NOW, DOWN = five().at, Unknown("no response.")
WAIVING = replace(PLATFORM, waive=("alerts", "schedules", "control-networks"))


def backup(age_s: float, verified_s_ago: float | None = None) -> Backup:
    return replace(saved(age_s), proved_at=None if verified_s_ago is None else NOW - verified_s_ago)


GOOD = Proof(NOW, (backup(3600), backup(5 * DAY, 4 * DAY)), NOW - 50, {"backup": ""})


def list_results(platform: Platform, proof: Proof | None) -> set[tuple[str, Result]]:
    return {(check.name, check.result) for check in check_readiness(platform, proof) if not check.ok}


def print_text(view: Any) -> str:
    console = Console(width=200, record=True)
    console.print(view)
    return console.export_text()


def test_what_is_not_configured_is_named_with_its_key() -> None:
    checks = check_readiness(BARE, None)
    assert {(check.name, check.remedy) for check in checks if check.result is Result.NOT_CONFIGURED} == {
        ("backup", "Set database.cluster.backup."), ("alerts", "Set zabbix.telegram."), ("schedules", "Set logs."),
        ("control-networks", "Set firewall.control_networks."),
    }  # fmt: skip
    assert has_passed(checks), "a gap is a warning"


@pytest.mark.parametrize(
    ("change", "name", "result"),
    [
        ({"backups": ()}, "backup", Result.WARNING),
        ({"backups": (backup(2 * DAY, DAY),)}, "backup", Result.WARNING),
        ({"backups": DOWN}, "backup", Result.UNKNOWN),
        ({"backups": (backup(60),)}, "restore-test", Result.WARNING),
        ({"backups": (backup(60), backup(20 * DAY, 9 * DAY))}, "restore-test", Result.WARNING),
        ({"synced_at": NOW - 19 * 60}, "replica", Result.WARNING),
        ({"synced_at": DOWN}, "replica", Result.UNKNOWN),
        ({"jobs": {}}, "schedules", Result.WARNING),
        ({"jobs": {"backup": "", "os-upgrade": "the job os-upgrade halted"}}, "schedules", Result.WARNING),
        ({"jobs": DOWN}, "schedules", Result.UNKNOWN),
    ],
)
def test_nothing_is_in_order_without_recent_proof(change: dict[str, Any], name: str, result: Result) -> None:
    assert list_results(PLATFORM, replace(GOOD, **change)) - list_results(PLATFORM, GOOD) == {(name, result)}
    assert all(check.remedy for check in check_readiness(PLATFORM, replace(GOOD, **change)))


def test_the_result_of_a_replay_is_no_recent_backup() -> None:
    replayed = replace(backup(60), recovery=Recovery("target", int(NOW - 3 * DAY)))
    assert ("backup", Result.WARNING) in list_results(PLATFORM, replace(GOOD, backups=(replayed, backup(3 * DAY, DAY))))


def test_an_old_waiver_does_not_hide_that_a_later_backup_or_replica_has_stopped() -> None:
    platform = replace(PLATFORM, waive=("backup", "replica", "restore-test"))
    stopped = replace(GOOD, backups=(backup(9 * DAY),), synced_at=NOW - DAY)
    assert list_results(platform, stopped) - list_results(platform, GOOD) == {
        ("backup", Result.WARNING), ("replica", Result.WARNING), ("restore-test", Result.WAIVED)
    }  # fmt: skip


def test_doctor_status_and_up_show_the_same_gaps_until_they_are_waived() -> None:
    def show(platform: Platform, proof: Proof) -> list[str]:
        checks, facts = check_readiness(platform, proof), five()
        assert len(build_status_json(platform, facts, Plan(), {}, readiness=checks)["readiness"]) == len(checks)
        return [
            print_text(render_checks([Check("token", True, "It works.", "a token"), *checks])),
            print_text(render_status(platform, facts, Plan(), {}, readiness=checks)),
            "\n".join(describe_end(platform, facts, checks, has_certificate=True, is_open=True)),
        ]

    doctor, status, up = show(PLATFORM, replace(GOOD, backups=()))
    for text in (doctor, status, up):
        for words in ("no backup in /srv/backups yet.", "Run: thems-jobs backup", "Nobody gets alerts.", "Set zabbix"):
            assert words in text
    assert doctor.endswith("All required checks passed, with 4 warnings.\n")
    assert status.endswith("everything is as declared, with 4 readiness gaps.\n")
    doctor, status, up = show(WAIVING, GOOD)
    assert doctor.endswith("5 of 8 checks passed, and the rest is waived.\n")
    assert "gap" not in status + up


def test_every_gap_can_be_waived_and_every_waiver_is_documented() -> None:
    waivers, page = set(get_args(Waiver)), (CHECKOUT / "docs/how-to/readiness.md").read_text()
    assert set(SETTINGS) <= waivers <= {*SETTINGS, *SCHEDULES}
    assert [name for name in (*waivers, *(key for key, _ in SETTINGS.values())) if f"`{name}`" not in page] == []
