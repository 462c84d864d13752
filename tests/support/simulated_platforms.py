"""Simulated platforms, each a process in its own network namespace, and thems-jobs runs against them."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from thems_jobs.lab import faults
from thems_jobs.lab.layout import LabLayout

W = TypeVar("W", bound="World")


@dataclass
class World:
    """A running simulated platform."""

    layout: LabLayout
    process: "subprocess.Popen[str]"
    command = "from thems_jobs.cli import main; main()"

    def tell(self, **order: Any) -> str:
        """Send a command to the platform and return its reply line."""
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        self.process.stdin.write(json.dumps(order) + "\n")
        self.process.stdin.flush()
        return self.process.stdout.readline()

    def control(self, do: str, **keys: Any) -> dict[str, Any]:
        """Inject a fault or latency into its Proxmox API, as `thems-jobs lab` does."""
        return faults.send_control_command(self.layout.control, {"do": do, **keys})

    def start(self, *arguments: str) -> "subprocess.Popen[str]":
        """Start thems-jobs."""
        environment = {
            **os.environ, "THEMS_PLATFORM": str(self.layout.platform), "COLUMNS": "150",
            "ANSIBLE_STRATEGY": "linear",  # mitogen needs a real Python on the other side
            "ANSIBLE_SSH_TRANSFER_METHOD": "piped", "PATH": f"{self.layout.directory / 'bin'}:{os.environ['PATH']}",
        }  # fmt: skip
        return subprocess.Popen(
            [sys.executable, "-c", self.command, *arguments],
            env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
        )  # fmt: skip


@contextmanager
def running(kind: type[W], program: Path, folder: Path, *arguments: str) -> Iterator[W]:
    """Run a simulation script with an empty folder, and yield its platform."""
    with (folder / "log").open("w+") as log:
        process = subprocess.Popen(
            ["unshare", "--net", "--", sys.executable, str(program), str(folder), *arguments],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True,
        )  # fmt: skip
        assert process.stdout is not None
        try:
            said = process.stdout.readline()
            assert said == "ready\n", (folder / "log").read_text()[-3000:]
            layout = LabLayout(folder)
            layout.netns.symlink_to(f"/proc/{process.pid}/ns/net")
            yield kind(layout, process)
        finally:
            process.kill()
            process.wait()
