"""Third-party Go servers that the tests run against."""

import fcntl
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from thems_jobs.clients.binaries import BUILD_TIMEOUT_S, Binaries, BinaryUnavailable
from thems_jobs.core.binaries import Binary

FOLDER = Path(__file__).parents[2] / ".cache" / "go"


@contextmanager
def pause_timeout() -> Iterator[None]:
    """Stop pytest-timeout's timer. A build falls on whichever test comes first, and has its own limit."""
    left_s, _ = signal.setitimer(signal.ITIMER_REAL, 0)
    try:
        yield
    finally:
        if left_s:
            signal.setitimer(signal.ITIMER_REAL, left_s)


@pause_timeout()
def built(source: str) -> Path:
    """Return the binary for MODULE/PATH@VERSION. Compile it on first use."""
    program, go = FOLDER / source.partition("@")[0].rpartition("/")[2], shutil.which("go")
    FOLDER.mkdir(parents=True, exist_ok=True)
    with program.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # the binary exists, but cannot run, while another worker writes it
        if not program.exists():
            if not go:
                pytest.skip(f"there is no Go compiler to build {program.name} with")
            places = {"GOBIN": str(FOLDER), "GOPATH": str(FOLDER / "path"), "GOMODCACHE": str(FOLDER / "modules")}
            command = [go, "install", "-modcacherw", source]
            done = subprocess.run(command, env=os.environ | places, capture_output=True, timeout=BUILD_TIMEOUT_S)
            assert done.returncode == 0, f"{source} cannot be built: {done.stderr.decode()[-300:]}"
    return program


@pause_timeout()
def fetch_pinned(binary: Binary) -> Path:
    """Return a binary that the VMs run, from the product's cache. Build it on first use."""
    try:
        return Binaries().fetch(binary)
    except BinaryUnavailable as error:
        if shutil.which("go"):
            raise
        pytest.skip(f"not run: {error}")
