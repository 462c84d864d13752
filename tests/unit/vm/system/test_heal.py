"""The decisions of thems-heal, and the probes that the roles give it."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.balancer_lab import ROLES
from thems_jobs.core.monitoring.triggers import BACKGROUND_UNITS
from thems_vm.system import heal
from thems_vm.system.heal import GREETINGS, Patient, Sample, Settings, load_services

WELL, SILENT, BUSY = Sample(True), Sample(False), Sample(False, is_busy=True)
FROZEN = Sample(False, is_stopped=True)
PHP = Settings("fastcgi:/shop.sock", hung_s=15, restart_s=240)


def watch(patient: Any, samples: list[Any]) -> dict[int, str]:
    """Return the actions by second."""
    actions = {}
    for second, sample in enumerate(samples, 1):
        if action := patient.step(sample):
            actions[second] = action
        if action in ("restart", "kill"):
            patient.count_restart()
    return actions


def test_a_silent_service_is_killed_after_it_has_left_the_rotation() -> None:
    patient = Patient(Settings("cpu:", hung_s=10))
    assert not watch(patient, [SILENT] * 10)
    assert patient.is_hung()
    assert watch(patient, [SILENT] * 5) == {5: "kill"}


def test_a_frozen_service_finishes_its_requests_out_of_rotation_before_the_restart() -> None:
    patient = Patient(PHP)
    assert watch(patient, [FROZEN] * 7) == {7: "resume"}
    assert not watch(patient, [WELL] * 4)
    assert patient.is_hung()
    assert patient.describe() == "was frozen"
    assert watch(patient, [WELL]) == {1: "restart"}
    assert not watch(patient, [SILENT] * 20 + [None, WELL])  # it finishes slow requests, and starts
    assert patient.is_hung()
    assert not watch(patient, [WELL] * 5)
    assert not patient.is_hung()


def test_a_service_that_stays_frozen_is_killed() -> None:
    assert watch(Patient(PHP), [FROZEN] * 12) == {7: "resume", 12: "kill"}


def test_a_service_that_starves_gets_four_times_as_long() -> None:
    assert watch(Patient(Settings("cpu:", hung_s=10)), [BUSY] * 60) == {25: "report", 60: "kill"}


@pytest.mark.parametrize(("request_s", "actions"), [(14, set()), (110, {"report"}), (220, {"report"})])
def test_php_is_not_restarted_while_requests_end(request_s: int, actions: set[str]) -> None:
    assert {*watch(Patient(PHP), ([SILENT] * request_s + [WELL]) * 20).values()} == actions


def test_a_service_that_is_stopped_is_left_alone() -> None:
    patient = Patient(Settings("cpu:"))
    assert not watch(patient, [SILENT] * 34 + [None] * 1000 + [SILENT] * 29)
    assert not patient.is_hung()


def test_a_service_of_which_only_crashes_are_reported_never_counts_as_hung() -> None:
    patient = Patient(Settings(crashes_only=True))
    assert watch(patient, [FROZEN] * 60) == {}
    assert not patient.is_hung()


def test_a_setting_of_a_newer_version_is_ignored(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "a.service").write_text('{"hung_s": 7, "newer": true}')
    monkeypatch.setattr(heal, "PROBES", tmp_path)
    services: dict[str, Any] = {}
    load_services(services)
    assert services["a.service"].patient.settings == Settings(hung_s=7)


def test_restarts_are_limited_to_three_an_hour() -> None:
    actions = watch(Patient(Settings("cpu:", hung_s=10)), [SILENT] * 3620)
    assert {second: action for second, action in actions.items() if action != "report"} == {
        15: "kill", 30: "kill", 45: "kill", 60: "give up", 3616: "kill",
    }  # fmt: skip


def list_crashes(runs_s: list[int], was_killed: bool = False, settings: Settings = PHP) -> list[bool]:
    """Start a service, and let systemd restart it after each run. Return which of the exits are reported."""
    patient = Patient(settings)
    assert not patient.count_start(0, 0, lambda: was_killed)
    return [patient.count_start(number, run_s, lambda: was_killed) for number, run_s in enumerate(runs_s, 1)]


def test_a_service_that_crashes_more_often_than_once_a_minute_is_reported() -> None:
    assert list_crashes([25] * 5) == [False, False, True, True, True]
    assert list_crashes([3600, 25, 0]) == [True, True, True], "or the alert would end while it still crashes"


def test_a_service_that_lacks_its_configuration_is_not_reported() -> None:
    assert not any(list_crashes([2] * 500))


def test_a_service_that_is_killed_right_after_its_start_is_reported() -> None:
    assert list_crashes([2], was_killed=True) == [True]
    assert list_crashes([2, 3600], was_killed=True, settings=Settings(exits=True)) == [False, False]


def test_a_start_on_purpose_and_a_crash_before_the_start_of_thems_heal_are_not_reported() -> None:
    patient = Patient(PHP)
    assert not patient.count_start(3, 0, lambda: True)
    assert patient.count_start(4, 3600, lambda: False)
    assert not patient.count_start(0, 3600, lambda: True)
    assert not patient.count_start(1, 25, lambda: False), "it has a new minute to settle"


def list_services(tree: Any) -> Iterator[dict[str, Any]]:
    if isinstance(tree, dict):
        yield from tree.get("base_services", [])
    for branch in tree.values() if isinstance(tree, dict) else tree if isinstance(tree, list) else ():
        yield from list_services(branch)


def read_role_services() -> list[dict[str, Any]]:
    return [one for file in ROLES.glob("*/tasks/*.yml") for one in list_services(yaml.safe_load(file.read_text()))]


def test_a_service_that_our_own_tools_kill_is_not_reported_as_crashed() -> None:
    services = read_role_services()
    scripts = "".join(file.read_text() for file in ROLES.glob("*/files/*.sh"))
    killed = set(re.findall(r"--signal=KILL (\S+)", scripts))
    assert killed
    assert killed <= {one["unit"] for one in services if one.get("exits")}


def test_every_service_has_a_probe_of_a_known_kind() -> None:
    services = read_role_services()
    assert {one["unit"] for one in services if one["unit"].endswith(".service") and "probe" not in one} == {
        "ssh.service", "rsyslog.service",  # idle for hours, and a probe would fill the log: only a freeze is noticed
        "thems-heal.service",  # systemd's watchdog
        "thems-zabbix-accounts.service",  # runs once
        "thems-binlog.service",  # it may sleep for a minute; the other members archive the same transactions
        "{{ database_parts.unit }}.service",  # clustercheck fences it
    }  # fmt: skip
    kinds = {one["probe"].partition(":")[0] for one in services if "probe" in one}
    assert kinds == {*GREETINGS, "http", "https", "run", "stat", "cpu"}


def test_only_these_of_our_own_services_ring_when_they_are_restarted() -> None:
    services = read_role_services()
    own = {one["unit"] for one in services if re.fullmatch(r"thems-.+\.service", one["unit"])}
    assert {unit.removesuffix(".service") for unit in own if not re.match(BACKGROUND_UNITS, unit)} == {
        "thems-balancer-watch", "thems-binlog", "thems-home", "thems-proxysql-watch", "thems-uploads",
    }  # fmt: skip
