"""The script that writes a VM's own files. What it prints notifies the handlers."""

import os
import subprocess
from base64 import b64encode
from pathlib import Path

import jinja2
import pytest

from thems_jobs import resources

TEMPLATE = resources.find_resource("ansible", "roles", "base", "templates", "files.sh.j2")

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="gives the files to root")


def write(pending: Path, **texts: str) -> list[str]:
    """Write these files beside the directory `pending`, and return the names of those that count as changed."""
    environment = jinja2.Environment(trim_blocks=True)  # noqa: S701 - a shell script
    environment.filters["b64encode"] = lambda text: b64encode(text.encode()).decode()
    files = [{"path": pending.with_name(name), "text": text} for name, text in texts.items()]
    script = environment.from_string(TEMPLATE.read_text()).render(base_files=files, base_pending=pending)
    return [Path(line).name for line in subprocess.check_output(["sh"], input=script, text=True).splitlines()]


def test_a_file_counts_as_changed_until_a_play_has_run_its_handlers(tmp_path: Path) -> None:
    (finished := tmp_path / "finished").mkdir()
    (interrupted := tmp_path / "interrupted").mkdir()
    assert write(finished, key="old", other="same") == ["key", "other"]
    assert write(interrupted, key="old", other="same") == []
    assert write(interrupted, key="new", other="same") == ["key"]
    assert write(interrupted, key="new", other="same") == ["key"]
