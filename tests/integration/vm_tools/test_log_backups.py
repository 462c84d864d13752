"""Log backups: `thems-logs` saves all entries and merges them into another log server."""

import json
import os
import subprocess
import tarfile
import time
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.balancer_lab import ROLES
from tests.support.go_programs import fetch_pinned
from tests.support.platform_files import whole_example
from tests.support.ports import free_port
from tests.support.victorialogs_server import LogStore, clients_of, log_store
from thems_jobs.clients.backups import Backups, Folder
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.binaries import VICTORIA_LOGS
from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.record import Record
from thems_jobs.core.roles.database.facts import Backup
from thems_jobs.core.roles.database.retention import RetentionPolicy
from thems_jobs.ops.perform import perform

DAYS = ("2026-12-21", "2026-12-22", "2026-12-23")


@pytest.fixture(autouse=True)
def _programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "victoria-logs").symlink_to(fetch_pinned(VICTORIA_LOGS))
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")


def program(folder: Path, store: LogStore) -> str:
    """Return the script, with the paths and ports of this VictoriaLogs instance."""
    text = (ROLES / "monitor" / "files" / "copies.sh").read_text().replace("/var/lib/victoria-logs", f"{folder}/store")
    return text.replace("http://127.0.0.1:9428", store.url).replace(":9427", f":{free_port()}")


def thems_logs(folder: Path, store: LogStore, *asked: str, given: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    command = ["bash", "-c", program(folder, store), "thems-logs", *asked]
    return subprocess.run(command, input=given, capture_output=True, check=False)


def test_a_backup_is_merged_with_existing_entries(tmp_path: Path) -> None:
    """The new log server already has some entries of the last day, which the shippers had queued."""
    lines = [
        json.dumps({"_time": f"{day}T12:00:{n:02d}Z", "app": "php", "_msg": f"{day} {n}"})
        for day in DAYS
        for n in range(60)
    ]
    old, new = tmp_path / "old", tmp_path / "new"
    old.mkdir()
    new.mkdir()
    with log_store(old, monitor_retention_days=3650) as store:
        store.take(lines, "shop-web-1")
        store.await_on_disk(len(lines))
        copy = thems_logs(old, store, "save")
        assert copy.returncode == 0, copy.stderr
        assert json.loads(copy.stderr)["member"] == os.uname().nodename
    with log_store(new, monitor_retention_days=3650) as store:
        store.take(
            [*lines[-20:], json.dumps({"_time": f"{DAYS[-1]}T13:00:00Z", "app": "php", "_msg": "new"})], "shop-web-1"
        )
        done = thems_logs(new, store, "load", given=copy.stdout)
        assert done.returncode == 0, done.stderr
        store.take(())
        found = {(line["machine"], line["_msg"]) for line in store.find("*")}
        assert found == {("shop-web-1", json.loads(line)["_msg"]) for line in lines} | {("shop-web-1", "new")}
        assert thems_logs(new, store, "load", given=copy.stdout[:1000]).returncode, "a truncated backup loaded"
        assert [path.name for path in (new / "store").glob("copy-*")] == []


def test_the_nightly_backup_saves_the_logs_to_its_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "platform.yaml").write_text(whole_example())
    platform = read_platform(tmp_path / "platform.yaml", {})
    with log_store(tmp_path) as store:
        store.take([json.dumps({"_time": f"{time.time():.0f}", "_msg": "a line"})])
        copies = Backups(Folder(tmp_path / "copies"), "shop-monitor-", RetentionPolicy())
        clients = replace(clients_of(store, platform, tmp_path, monkeypatch), log_copies=copies)
        (tmp_path / "bin" / "thems-logs").write_text(program(tmp_path, store))
        (tmp_path / "bin" / "thems-logs").chmod(0o755)
        clients.ssh.trust_host_keys({"192.0.2.31": "ssh-ed25519 AAAA"})
        machine = Machine("shop-monitor-1", "monitor", 1, "192.0.2.31")
        facts = Facts(time.time(), Record(), machines={machine.name: machine})
        assert (
            perform(platform, clients, [Step(Action.BACKUP, machine.name)], facts)[f"backup {machine.name}"].error
            is None
        )
    kept = copies.find_latest()
    assert isinstance(kept, Backup)
    with tarfile.open(kept.path) as copy:
        assert any(name.endswith("parts.json") for name in copy.getnames())
