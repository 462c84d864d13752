"""Every command that `thems-jobs lab` suggests works when pasted."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.lab.real_lab import a_lab, run_lab
from tests.lab.shop import Shop
from tests.support.lab_suggestions import copy_all

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(4800)]


@pytest.fixture
def installed(tmp_path: Path) -> Iterator[Shop]:
    """A shop as after `make demo`, in a separate lab: the commands name its VMs and change it for good."""
    with a_lab(tmp_path / "lab") as lab:
        shop = Shop(lab.layout, lab.client, tmp_path)
        written = run_lab("site", "--dir", lab.layout.directory)
        assert written.returncode == 0, written.stderr
        for command in (("template", "build"), ("provision",), ("wordpress-update",)):
            shop.run(*command, "--yes")
        yield shop


def test_every_line_works_when_it_is_copied(installed: Shop) -> None:
    environment = {**os.environ, "THEMS_LAB_DIR": str(installed.layout.directory)}
    command = str(Path(sys.executable).parent / "thems-jobs")
    told = subprocess.run([command, "lab"], env=environment, capture_output=True, text=True, check=True).stdout
    copy_all(told)
