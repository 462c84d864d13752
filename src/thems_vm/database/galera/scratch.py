"""The scratch directory, and long commands that report their progress from its size."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Any

from thems_vm.common.errors import CommandFailed
from thems_vm.database.galera.settings import SCRATCH

PROGRESS_S = 5  # interval between progress reports; none is sent without progress


@contextmanager
def use_scratch() -> Iterator[Path]:
    """Yield an empty scratch directory and remove it afterwards. Leftovers of a killed run are removed first."""
    remove_scratch()
    SCRATCH.mkdir(mode=0o700)
    try:
        yield SCRATCH
    finally:
        remove_scratch()


def remove_scratch() -> None:
    with suppress(FileNotFoundError):
        shutil.rmtree(SCRATCH)


def run_long(*command: str, source: IO[Any] | int = subprocess.DEVNULL, output: IO[Any] | None = None) -> None:
    """Run a long command and report its progress on stderr. The command is killed if this process dies.

    Raise CommandFailed with the end of its output.
    """
    with tempfile.TemporaryFile("w+", errors="replace") as log:
        guarded = ["setpriv", "--pdeathsig", "KILL", *command]
        process = subprocess.Popen(guarded, stdin=source, stdout=output or log, stderr=log)
        try:
            previous = measure_scratch()
            while process.poll() is None:
                with suppress(subprocess.TimeoutExpired):
                    process.wait(PROGRESS_S)
                if (now := measure_scratch()) != previous:
                    previous = now
                    print(json.dumps({"scratch": now[0]}), file=sys.stderr, flush=True)
        finally:
            process.kill()
            process.wait()
        log.seek(0)
        tail = log.read().strip()[-500:]
    if process.returncode:
        raise CommandFailed(f"{' '.join(command[:2])} exited with {process.returncode}: {tail}")


def measure_scratch() -> tuple[int, float]:
    """Return the size of the scratch directory in bytes, and its latest mtime."""
    total, newest = 0, 0.0
    for folder, _, names in os.walk(SCRATCH):
        for name in names:
            with suppress(OSError):
                status = Path(folder, name).lstat()
                total, newest = total + status.st_blocks * 512, max(newest, status.st_mtime)
    return total, newest
