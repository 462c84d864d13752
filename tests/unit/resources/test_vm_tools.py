"""The tools that run on the VMs have no .py suffix, but are still linted and type-checked."""

import subprocess
import sys
import tomllib
from pathlib import Path

CHECKOUT = Path(__file__).parents[3]


def programs() -> set[Path]:
    """Return every Python script among the resources, identified by its shebang."""
    files = [path for path in (CHECKOUT / "resources").rglob("*") if path.is_file() and path.suffix != ".py"]
    found = {path for path in files if path.read_bytes().startswith((b"#!/usr/bin/python3", b"#!/usr/bin/env python"))}
    assert len(found) >= 9, "this test finds too few scripts"
    return found


def test_ruff_reads_each_of_them() -> None:
    ruff = Path(sys.executable).with_name("ruff")
    shown = subprocess.run([ruff, "check", "--show-files"], cwd=CHECKOUT, capture_output=True, text=True, check=True)
    assert programs() <= {Path(line) for line in shown.stdout.splitlines()}, "see extend-include in pyproject.toml"


def test_mypy_reads_each_of_them() -> None:
    settings = tomllib.loads((CHECKOUT / "pyproject.toml").read_text())["tool"]["mypy"]
    named = {path for pattern in settings["files"] for path in CHECKOUT.glob(pattern)}
    assert programs() <= named, "see files in pyproject.toml"
