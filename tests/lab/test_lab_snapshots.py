"""Snapshots of a lab, with the commands of docs/getting-started/install.md. stages.py uses them for whole platforms."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.lab.real_lab import BASE_VMID, Lab, Machine, a_lab, connect, run_lab
from tests.lab.stages import restore
from tests.lab.terminal import Terminal
from tests.lab.tutorials import read_commands
from thems_jobs.lab.layout import LabLayout

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

DOCUMENTED = "/var/tmp/thems-snapshot"  # noqa: S108


@pytest.fixture
def other(tmp_path: Path) -> Iterator[LabLayout]:
    """The directory of a second lab."""
    yield (layout := LabLayout(tmp_path / "other"))
    run_lab("down", "--dir", layout.directory)


def find_again(layout: LabLayout, machine: Machine) -> Machine:
    return Machine(Lab(layout, connect(layout)), machine.vmid, machine.name, machine.address)


@pytest.mark.nightly
def test_each_restored_lab_starts_as_the_saved_one_ended(tmp_path: Path, other: LabLayout) -> None:
    snapshot = tmp_path / "snapshot"
    with a_lab(tmp_path / "lab", "--no-templates") as lab:
        running, stopped = lab.clone(BASE_VMID, "running").boot(), lab.clone(BASE_VMID, "stopped")
        running.says("echo before > note")
        (lab.layout.directory / "custom").write_text("the operator's")
        for commands in read_commands("getting-started/install.md", "Save and restore the lab"):
            Terminal(lab.layout).run_script("cd /\n" + commands.replace(DOCUMENTED, str(snapshot)))
        first = find_again(lab.layout, running)
        assert first.wait().says("cat note && echo after > note") == "before"
        assert find_again(lab.layout, stopped).status() == "stopped"

        restored = run_lab("up", "--dir", other.directory, "--snapshot", snapshot)
        assert restored.returncode == 0, restored.stderr
        assert find_again(other, running).wait().says("cat note") == "before"
        assert first.says("cat note") == "after"
        assert (other.directory / "custom").read_text() == "the operator's"
        assert other.shop_on_host != lab.layout.shop_on_host
        assert other.shop == lab.layout.shop


def test_a_wrong_snapshot_changes_nothing(tmp_path: Path, other: LabLayout) -> None:
    def refuse(*arguments: str | Path) -> str:
        done = run_lab(*arguments)
        assert done.returncode == 2, done.stderr
        return done.stderr

    snapshot = tmp_path / "snapshot"
    with a_lab(tmp_path / "lab", "--no-templates") as lab:
        down = ("down", "--dir", lab.layout.directory, "--snapshot")
        assert "expected a new directory" in refuse(*down, tmp_path)
        assert "outside the lab's" in refuse(*down, lab.layout.directory / "inside")
        assert "leave out --purge" in refuse(*down, snapshot, "--purge")
        lab.clone(BASE_VMID, "linked")
        assert run_lab(*down, snapshot).returncode == 0
    up = ("up", "--dir", other.directory, "--snapshot")
    assert "expected a directory that" in refuse(*up, tmp_path)
    assert "leave out --simulated" in refuse(*up, snapshot, "--simulated")
    assert "was moved or deleted" in refuse(*up, snapshot.rename(tmp_path / "moved"))
    assert not other.directory.exists()


@pytest.mark.nightly
def test_a_lab_with_a_broken_galera_member_is_not_saved(tmp_path: Path) -> None:
    with restore("database", tmp_path) as shop:
        shop.ssh(shop.tier("db")[-1], "sudo thems-galera leave")
        done = run_lab("down", "--dir", shop.layout.directory, "--snapshot", tmp_path / "snapshot")
        assert (done.returncode, "shop-db-3 fails its health check" in done.stderr) == (4, True), done.stderr
        assert {vm.status for vm in shop.tier("db") + shop.tier("web")} == {"running"}
