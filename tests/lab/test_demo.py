"""`make demo` is short, opens a shop, and keeps the rest in its log."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.lab.real_lab import CACHE, run_lab
from tests.support.sandbox import CHECKOUT

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(2700)]


def test_the_demo_prints_at_most_80_lines_and_five_next_steps(tmp_path: Path) -> None:
    settings = {"THEMS_LAB_DIR": str(tmp_path / "lab"), "THEMS_LAB_CACHE": str(CACHE), "WOOCOMMERCE": ""}
    command = [CHECKOUT / "resources" / "demo.sh", tmp_path / "reports"]
    try:
        done = subprocess.run(command, env=os.environ | settings, capture_output=True, text=True, check=False)
    finally:
        run_lab("down", "--dir", tmp_path / "lab")
    print(said := done.stdout + done.stderr)
    assert done.returncode == 0
    assert len(said.splitlines()) <= 80 < len((tmp_path / "reports" / "demo.log").read_text().splitlines())
    assert "web 2 → 6" in said
    assert said.count("  # ") == 5
    assert (tmp_path / "reports" / "event" / "report.html").exists()
