"""Private temporary directories: stale ones are removed however their process ended, and those in use are kept."""

import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from thems_jobs.clients.ssh import Ssh
from thems_jobs.tempdir import PREFIX, PrivateTempDir, remove_stale_dirs

pytestmark = pytest.mark.timeout(60)
LIVING = """
import sys
from thems_jobs.tempdir import PrivateTempDir
folder = PrivateTempDir()
(folder.path / "inventory").write_text("of a run")
print(folder.path, flush=True)
sys.stdin.read()
"""
BUSY = """
from thems_jobs.tempdir import PrivateTempDir, remove_stale_dirs
for number in range(300):
    with PrivateTempDir() as folder:
        (folder.path / "mine").write_text("")
        remove_stale_dirs()
        assert (folder.path / "mine").exists(), number
"""


@pytest.fixture(autouse=True)
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    return tmp_path


@contextmanager
def living() -> Iterator["subprocess.Popen[str]"]:
    process = subprocess.Popen(
        [sys.executable, "-c", LIVING], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )  # fmt: skip
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def folder_of(process: "subprocess.Popen[str]") -> Path:
    assert process.stdout
    return Path(process.stdout.readline().strip())


def test_it_is_private_and_gone_afterwards() -> None:
    with PrivateTempDir() as folder:
        assert folder.path.stat().st_mode & 0o777 == 0o700
        (folder.path / "a" / "b").mkdir(parents=True)
    assert not folder.path.exists()
    folder.remove()


def test_a_killed_process_s_directory_is_removed_and_a_live_one_s_is_kept() -> None:
    with living() as killed, living() as lives, PrivateTempDir() as mine:
        left, used = folder_of(killed), folder_of(lives)
        remove_stale_dirs()
        assert left.exists()
        killed.send_signal(signal.SIGKILL)
        killed.wait()
        assert left.exists()
        remove_stale_dirs()
        assert not left.exists()
        assert (used / "inventory").exists()
        assert mine.path.exists()


def test_nothing_else_is_touched(temporary: Path) -> None:
    precious = temporary / "precious"
    precious.mkdir()
    (precious / "data").write_text("kept")
    link, file = temporary / f"{PREFIX}link", temporary / f"{PREFIX}file"
    link.symlink_to(precious)
    file.write_text("kept")
    left = temporary / f"{PREFIX}left"
    left.mkdir()
    (left / "link").symlink_to(precious)
    remove_stale_dirs()
    assert not left.exists()
    assert link.is_symlink()
    assert (precious / "data").read_text() == file.read_text() == "kept"


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can create a directory for another user")
def test_another_user_s_directory_is_not_touched(temporary: Path) -> None:
    foreign = temporary / f"{PREFIX}foreign"
    foreign.mkdir()
    os.chown(foreign, 65534, 65534)
    remove_stale_dirs()
    assert foreign.exists()


def test_concurrent_runs_never_remove_each_other_s_directories(temporary: Path) -> None:
    runs = [subprocess.Popen([sys.executable, "-c", BUSY], stderr=subprocess.PIPE, text=True) for _ in range(3)]
    for run in runs:
        error = run.communicate()[1]
        assert run.returncode == 0, error
    assert list(temporary.glob(f"{PREFIX}*")) == []


def test_closing_ssh_removes_its_directory_even_if_a_connection_starts_meanwhile(temporary: Path) -> None:
    ssh = Ssh("nobody", temporary / "key", temporary)
    folder = next(temporary.glob(f"{PREFIX}*"))
    (folder / "late").mkdir()  # an entry that the loop over sockets missed or cannot remove
    ssh.close()
    assert not folder.exists()


def test_an_ssh_control_path_fits_into_a_unix_socket_address(temporary: Path) -> None:
    """%C is 40 characters, and while it connects ssh appends a dot and 16 more; unix(7) allows 107."""
    ssh = Ssh("nobody", temporary / "key", temporary)
    path = next(word.partition("=")[2] for word in ssh.options if word.startswith("ControlPath="))
    ssh.close()
    within = path.removeprefix(str(temporary)).replace("%C", "c" * 40)
    assert within.startswith(f"/{PREFIX}")
    assert len("/temporary/folder/of/agent") + len(within) + 17 <= 107
