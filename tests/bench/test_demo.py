"""`make demo` against c752bf22. Each starts from a fresh clone, so it downloads its packages and builds its image."""

import os
import subprocess
import time
from pathlib import Path

import pytest

from tests.bench.bench_lab import NOISE, Tell
from tests.lab.test_takeover import EARLIER
from tests.support.earlier_commits import check_out

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

TARGET = 0.75


def time_demo(commit: str, folder: Path) -> float:
    """Run a commit's demo with the small shop, and return its seconds."""
    clone = check_out(commit, folder / "clone")
    environment = os.environ | {"THEMS_LAB_DIR": str(folder / "lab"), "WOOCOMMERCE": "", "MAKEFLAGS": ""}
    began = time.monotonic()
    try:
        subprocess.run(["make", "demo"], cwd=clone, env=environment, check=True)
        return time.monotonic() - began
    finally:
        subprocess.run([clone / ".venv" / "bin" / "thems-jobs", "lab", "down"], env=environment, check=False)


def test_the_demo_is_faster_than_before(tmp_path_factory: pytest.TempPathFactory, tell: Tell) -> None:
    before, now = (time_demo(commit, tmp_path_factory.mktemp("demo")) for commit in (EARLIER, "HEAD"))
    tell(f"demo: {now / before:.2f} × ({now:.0f} s and {before:.0f} s), target ≤ {TARGET}")
    assert now / before <= TARGET * NOISE
