"""Every run but the nightly one tests the same cases, on every computer."""

import os
import subprocess
import sys
from pathlib import Path

PROPERTY = """
import tests.unit.conftest
from tests.support import sampling
from hypothesis import given, strategies as st

@given(st.text(), st.integers())
def show(text, number):
    print(ascii(text), number)

show()
print(sampling.sample(range(1000), 5))
"""


def draw_cases(directory: Path, prelude: str = "", **environment: str) -> str:
    """Return the cases that a new process draws with the settings of the unit tests."""
    inherited = {name: value for name, value in os.environ.items() if name != "CI" and not name.startswith("THEMS_")}
    command = [sys.executable, "-c", prelude + PROPERTY]
    return subprocess.check_output(command, cwd=directory, env=inherited | environment, text=True)


def test_cases_depend_neither_on_the_run_nor_on_imported_modules(tmp_path: Path) -> None:
    assert draw_cases(tmp_path) == draw_cases(tmp_path, "import thems_jobs.core.schema.platform", CI="true")


def test_the_nightly_run_draws_new_cases(tmp_path: Path) -> None:
    first, second = (draw_cases(tmp_path, THEMS_SWEEP="whole", THEMS_EXAMPLES="20") for _ in range(2))
    assert first != second
    assert len(first.splitlines()) == 20 + 1
