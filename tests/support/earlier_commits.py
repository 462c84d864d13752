"""Earlier commits of this project, for upgrade tests and as the baselines of benchmarks."""

import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.sandbox import CHECKOUT


def check_out(commit: str, folder: Path) -> Path:
    """Check a commit out into an empty or new directory, and return that. Skip the test if this clone lacks it."""
    if subprocess.run(["git", "cat-file", "-e", commit], cwd=CHECKOUT, check=False).returncode:
        pytest.skip(f"NOT RUN: this clone lacks the commit {commit}; run: git fetch --unshallow")
    subprocess.run(["git", "clone", "--quiet", "--shared", "--no-checkout", CHECKOUT, folder], check=True)
    subprocess.run(["git", "checkout", "--quiet", commit], cwd=folder, check=True)
    return folder


def install(commit: str, folder: Path) -> Path:
    """Check a commit out, and return its `thems-jobs`. That runs with this environment's packages."""
    program = check_out(commit, folder) / "thems-jobs"
    command = ["env", f"PYTHONPATH={folder}/src", str(Path(sys.executable).with_name("thems-jobs"))]
    program.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
    program.chmod(0o755)
    return program
