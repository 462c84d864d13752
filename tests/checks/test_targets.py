"""The parts of `make test` that are not pytest's, so that `make test-all` counts them too."""

import os
import subprocess

import pytest

from tests.support.sandbox import CHECKOUT

pytestmark = pytest.mark.nightly
TARGETS = ("check", "check-php", "docs", "test-groovy", "test-phpunit", "test-python313")
INSTALLS = ("venv-dev", "packages-dev")  # `make test-all` has made them, outside the sandbox


@pytest.mark.parametrize("target", TARGETS)
def test_a_make_target_passes(target: str) -> None:
    others = [f"--old-file={other}" for other in (*INSTALLS, *TARGETS) if other != target]
    done = subprocess.run(
        ["make", *others, target], cwd=CHECKOUT, env=os.environ | {"MAKEFLAGS": ""}, text=True, check=False,
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout[-5000:]
    if missing := [line for line in done.stdout.splitlines() if line.startswith("NOT RUN")]:
        pytest.skip(". ".join(missing))
