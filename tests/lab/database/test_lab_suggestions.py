"""Every command that `thems-jobs lab` suggests works when pasted."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.support.lab_suggestions import copy_all

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(2400)]


def test_every_line_works_when_it_is_copied(installed: DatabaseShop) -> None:
    environment = {**os.environ, "THEMS_LAB_DIR": str(installed.layout.directory)}
    command = str(Path(sys.executable).parent / "thems-jobs")
    told = subprocess.run([command, "lab"], env=environment, capture_output=True, text=True, check=True).stdout
    copy_all(told)
