"""The lab's command line without a lab."""

import os
from dataclasses import replace
from pathlib import Path

import pytest
from typer.testing import CliRunner

from thems_jobs import resources
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.logs import BY_TIMER
from thems_jobs.core.routine import WINDOW_S, list_tasks
from thems_jobs.core.schema.zabbix import ZabbixConfig
from thems_jobs.lab import schedule, shoppers
from thems_jobs.lab.cli import app, suggestions
from thems_jobs.lab.layout import LabLayout

COMMANDS = (
    ["up"],
    ["down"],
    ["status"],
    ["ssh", "web"],
    ["enter"],
    ["latencies"],
    ["traffic"],
    ["updates"],
    ["store"],
    ["https"],
    ["telegram"],
    ["schedule"],
    ["fault", "list"],
    ["fault", "hang-service", "web", "apache2"],
    ["fault", "kill-service", "web", "apache2"],
    ["fault", "full-disk", "web"],
)


@pytest.mark.parametrize("command", COMMANDS, ids=" ".join)
def test_without_root_one_sentence_and_exit_code_2(
    command: list[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 65534)
    monkeypatch.setenv("THEMS_LAB_DIR", str(tmp_path))
    result = CliRunner().invoke(app, command)
    assert result.exit_code == 2
    assert result.stderr == (
        "thems-jobs lab: the lab needs root (mounts, network namespaces, control groups): run it with sudo, or try "
        "`thems-jobs lab up --simulated`\n"
    )
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("command", COMMANDS[2:], ids=" ".join)
def test_without_a_lab_one_sentence_and_exit_code_4(
    command: list[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setenv("THEMS_LAB_DIR", str(tmp_path))
    result = CliRunner().invoke(app, command)
    assert result.exit_code == 4
    assert result.stderr == f"thems-jobs lab: no lab is up in {tmp_path}; start one with `thems-jobs lab up`\n"


@pytest.mark.parametrize(
    "command", [*(c[:1] for c in COMMANDS), ["fault", "partition"], ["fault", "degraded-node"]], ids=" ".join
)
def test_every_command_explains_itself_with_an_example(command: list[str]) -> None:
    result = CliRunner().invoke(app, [*command, "--help"], env={"COLUMNS": "200"})
    assert result.exit_code == 0
    assert "thems-jobs lab" in result.stdout or command == ["fault"]


@pytest.mark.parametrize("simulated", [True, False])
def test_suggested_commands_come_with_the_settings_that_they_need(tmp_path: Path, simulated: bool) -> None:
    layout = LabLayout(tmp_path)
    if simulated:
        layout.fake_machines.mkdir()
    settings, *lines = suggestions.format_suggestions(layout)
    assert f"THEMS_PLATFORM={layout.platform} THEMS_LAB_DIR={tmp_path}" in settings
    assert all(" # " in line for line in lines)
    assert any("galera" in line for line in lines) is not simulated


@pytest.mark.parametrize(
    ("http", "https"), [(8077, 8078), (41001, 41002)]
)  # the second pair is for a second lab on the same host
def test_an_enabled_feature_is_saved_in_the_platform_file(tmp_path: Path, http: int, https: int) -> None:
    path = tmp_path / "platform.yaml"
    path.write_text(
        resources.find_resource("platforms", "lab.yaml")
        .read_text()
        .replace("8077", str(http))
        .replace("8078", str(https))
    )
    assert LabLayout(tmp_path).shop == f"http://shop.localhost:{http}"
    plain = read_platform(path, {})
    assert (plain.balancing.page_cache_ttl_s, plain.balancing.https, plain.store) == (14400, None, None)
    (tmp_path / "authority").mkdir()
    for name in ("authority/account.key", "authority/ca.pem", "store-key", "store-ca.pem", "store-ca.key"):
        (tmp_path / name).write_text("secret")
    for what in ("https", "store", "seaweedfs"):
        assert suggestions.enable_feature(path, what)
        assert not suggestions.enable_feature(path, what)
    platform = read_platform(path, {})
    assert platform.shop
    assert platform.shop.url == LabLayout(tmp_path).shop == f"https://shop.localhost:{https}"
    assert platform.shop.uploads
    assert platform.tiers["store"].baseline == 3


def test_the_demo_uses_the_platform_file_that_lab_up_names() -> None:
    """Otherwise `status` would report the demo's database nodes as unmanaged."""
    demo = resources.find_resource("demo.sh").read_text()
    assert f'THEMS_PLATFORM="{LabLayout(Path("$LAB")).platform}"' in demo
    assert "run thems-jobs up --yes" in demo, "which builds all tiers"


@pytest.mark.parametrize("job", schedule.JOBS, ids=lambda job: job.definition)
def test_scheduled_jobs_run_as_in_jenkins(job: schedule.ScheduledJob) -> None:
    platform = read_platform(resources.find_resource("platforms", "lab.yaml"), {})
    tasks = list_tasks(replace(platform, zabbix=ZabbixConfig("key")), "events.yaml")
    (task,) = [task for task in tasks if task.name == job.definition]
    assert job.every_min * 60 == (task.min_gap_s // WINDOW_S + 1) * WINDOW_S / len(task.starts_s)
    assert schedule.STARTED_BY == BY_TIMER


def test_orders_are_reported_as_not_checked_if_the_database_cannot_be_queried(tmp_path: Path) -> None:
    orders, layout = shoppers.Orders(["1", "2"]), LabLayout(tmp_path)
    lost = orders.find_lost(layout)
    assert lost is None
    failure, total = orders.format_summary(lost)
    assert "did not list the orders" in failure
    assert total == "2 orders acknowledged, not checked against the database."


def test_a_lab_counts_as_provisioned_once_a_vm_serves() -> None:
    assert not suggestions.has_serving_vms(["", "thems-template;tier-web", "phase-building;thems;tier-web"])
    assert suggestions.has_serving_vms(["", "phase-serving;thems;tier-web"])
