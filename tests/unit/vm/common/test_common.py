"""Process calls, locks, durable writes and output, which all programs share."""

import json
import os
from pathlib import Path

import pytest

from thems_vm.common.errors import CommandFailed, PreconditionFailed
from thems_vm.common.files import read_json, write_durably
from thems_vm.common.locks import hold_lock
from thems_vm.common.output import print_result
from thems_vm.common.process import run


def test_a_write_syncs_the_file_before_its_rename_and_the_directory_after(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path, synced = tmp_path / "state", list[tuple[str, bool]]()
    monkeypatch.setattr(os, "fsync", lambda fd: synced.append((os.path.realpath(f"/dev/fd/{fd}"), path.exists())))
    write_durably(path, "{}")
    assert synced == [(f"{path}.tmp", False), (str(tmp_path), True)]


def test_a_replaced_file_keeps_its_mode(tmp_path: Path) -> None:
    path = tmp_path / "secret"
    write_durably(path, "old", 0o640)
    write_durably(path, "new")
    assert (path.read_text(), path.stat().st_mode & 0o777) == ("new", 0o640)


def test_a_state_file_that_a_power_failure_has_emptied_counts_as_missing(tmp_path: Path) -> None:
    (tmp_path / "pending.json").touch()
    assert read_json(tmp_path / "pending.json") == read_json(tmp_path / "missing.json") == {}


@pytest.mark.parametrize("name", ["file", "."])
def test_a_lock_excludes_all_but_other_shared_holders(tmp_path: Path, name: str) -> None:
    path, busy = tmp_path / name, PreconditionFailed("busy")
    with hold_lock(path, shared=True), hold_lock(path, busy, shared=True):  # noqa: SIM117
        with pytest.raises(PreconditionFailed), hold_lock(path, busy, 0.05):
            pass
    with hold_lock(path, busy):
        pass


def test_a_failed_command_is_named_with_its_output_but_not_its_arguments(capsys: pytest.CaptureFixture[str]) -> None:
    assert print_result(lambda: run("sh", "-c", "cat >&2; exit 3", "secret", given="no disk")) == 11
    assert json.loads(capsys.readouterr().out) == {"error": "sh exited with 3: no disk"}
    with pytest.raises(CommandFailed, match="sleep timed out after"):
        run("sleep", 60, timeout_s=0.01)
