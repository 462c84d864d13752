"""The supervisor's process record. It includes the start time, so that a reused PID is never killed."""

import json
import os
import signal
import time
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Literal

from thems_jobs.lab.errors import LabError
from thems_jobs.lab.layout import LabLayout

KILL_TIMEOUT_S = 10.0


@dataclass(frozen=True)
class ProcessRecord:
    """The identity of a process on this host, stored as JSON in the lab directory."""

    pid: int
    started_ticks: int  # clock ticks after boot, from /proc/PID/stat
    boot_id: str

    def is_alive(self) -> bool:
        """Return whether this exact process still runs. A zombie does not count."""
        with suppress(OSError):
            return _boot_id() == self.boot_id and _state_and_start(self.pid) == ("alive", self.started_ticks)
        return False

    def kill(self) -> None:
        """Kill the process if it still runs, and wait until it is gone. Raise LabError on timeout."""
        deadline = time.monotonic() + KILL_TIMEOUT_S
        while self.is_alive():
            with suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGKILL)
            if time.monotonic() > deadline:
                raise LabError(f"lab process {self.pid} survived SIGKILL; check /proc/{self.pid}/stack")
            time.sleep(0.02)


def record_process(pid: int, file: Path) -> ProcessRecord:
    """Write the record of a process to `file` and return it."""
    record = ProcessRecord(pid, _state_and_start(pid)[1], _boot_id())
    file.write_text(json.dumps(asdict(record)) + "\n")
    return record


def read_process(file: Path) -> ProcessRecord | None:
    """Return the recorded process, or None if there is no complete record."""
    try:
        return ProcessRecord(**json.loads(file.read_text()))
    except (FileNotFoundError, ValueError, TypeError):
        return None


def require_process(layout: LabLayout) -> ProcessRecord:
    """Return the record of a lab's supervisor. Raise LabError if it is not running."""
    process = read_process(layout.process)
    if process is None or not process.is_alive():
        raise LabError(f"no lab is up in {layout.directory}; start one with `thems-jobs lab up`")
    return process


def format_nsenter(layout: LabLayout, namespace: Literal["net", "mount"]) -> list[str]:
    """Return the prefix that runs a command in the lab's PID namespace and one more. The command ends with the lab."""
    pid = require_process(layout).pid
    return ["nsenter", f"--target={pid}", f"--{namespace}", f"--pid=/proc/{pid}/ns/pid_for_children"]


def _state_and_start(pid: int) -> tuple[str, int]:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return "dead" if fields[0] in "ZX" else "alive", int(fields[19])


def _boot_id() -> str:
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
