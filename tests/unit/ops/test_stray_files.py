"""Files that tools leave in a checkout change no digest, so a terminal and a Jenkins agent agree."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from thems_jobs import resources
from thems_jobs.clients.job_builder import read_definitions
from thems_jobs.clients.releases import read_folder
from thems_jobs.errors import UsageError
from thems_jobs.ops.ansible_vars import compute_role_digest

STRAY = (
    "__pycache__/thems-release.cpython-313.pyc", "old.pyc", "main.yml~", ".main.yml.swp", "#main.yml#", ".#main.yml",
    "._main.yml", "._job.yaml", "main.yml.orig", "converge.retry", ".DS_Store", ".mypy_cache/3.11/cache.json",
)  # fmt: skip


def add_stray_files(directory: Path) -> None:
    for name in STRAY:
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(b"\0\xff")


@pytest.mark.parametrize("where", [".", "tasks", "roles/web/files", "roles/base/tasks"])
def test_stray_files_do_not_change_a_role_digest(tmp_path: Path, where: str) -> None:
    ansible = shutil.copytree(
        resources.find_resource("ansible"), tmp_path / ".uv_cache" / "ansible"
    )  # parents do not count
    add_stray_files(ansible / where)
    assert compute_role_digest("web", {}, ansible) == compute_role_digest("web", {})
    (ansible / "roles/web/files/new.conf").write_text("shipped")
    assert compute_role_digest("web", {}, ansible) != compute_role_digest("web", {})


def create_checkout(directory: Path) -> Path:
    """Create a git checkout that tracks a copy of the Ansible files; return their directory."""
    ansible = shutil.copytree(resources.find_resource("ansible"), directory / "ansible")
    subprocess.run(["sh", "-ec", "git init -q; git add ansible"], cwd=directory, check=True)
    return ansible


def test_in_a_checkout_only_tracked_files_count(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ansible = create_checkout(tmp_path)
    installed = shutil.copytree(ansible, tmp_path / ".venv" / "ansible")
    for name in ("my-debug.yml", "roles/web/notes.txt", "roles/web/files/nohup.out", "roles/web/tasks/main.yml.save"):
        (ansible / name).write_text("invalid: [")
    if os.geteuid() == 0:  # git distrusts a checkout of another user
        os.chown(tmp_path, 65534, 65534)
    monkeypatch.setenv("GIT_INDEX_FILE", str(tmp_path / "other-index"))
    clean = compute_role_digest("web", {}, installed)
    assert compute_role_digest("web", {}, ansible) == clean
    (installed / "roles/web/files/new.conf").write_text("shipped")
    assert compute_role_digest("web", {}, installed) != clean, "git tracks nothing there, so every file counts"
    (ansible / "roles/web/files/sendmail").unlink()
    assert compute_role_digest("web", {}, ansible) != clean


def test_an_invalid_tracked_file_is_an_error_that_names_it(tmp_path: Path) -> None:
    ansible = create_checkout(tmp_path)
    (ansible / "roles/web/tasks/converge.yml").write_text("invalid: [")
    with pytest.raises(UsageError, match=r"roles/web/tasks/converge\.yml: it is not valid YAML: .* line \d"):
        compute_role_digest("web", {}, ansible)


def test_stray_files_are_not_part_of_a_release(tmp_path: Path) -> None:
    shipped = resources.find_resource("wordpress", "release")
    copy = shutil.copytree(shipped, tmp_path / "release")
    add_stray_files(copy)
    (copy / ".#plugin.php").symlink_to("user@host.1234")  # a lock of Emacs
    assert read_folder(copy) == read_folder(shipped)


def test_a_git_component_keeps_every_committed_file(tmp_path: Path) -> None:
    add_stray_files(tmp_path)
    assert "main.yml.orig" in read_folder(tmp_path, keep_stray=True)


def test_stray_files_are_no_job_definitions(tmp_path: Path) -> None:
    for name in ("defaults.yaml", "folder.yaml"):
        shutil.copy(resources.find_jobs_dir() / name, tmp_path)
    add_stray_files(tmp_path)
    assert read_definitions(tmp_path).broken == {}


def test_no_shipped_file_looks_stray() -> None:
    command = ["git", "ls-files", "-z", "resources", "jobs"]
    listed = subprocess.run(
        command, cwd=resources.find_resource().parent, capture_output=True, text=True, check=False
    ).stdout
    if not listed:
        pytest.skip("NOT RUN: this is not a git checkout")
    assert [name for name in listed.split("\0") if resources.is_stray(Path(name))] == []
