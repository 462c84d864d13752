"""The scheduled jobs of a lab, which has no Jenkins: each runs at once, and then as often as in jobs/*.yaml."""

import os
import re
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from thems_jobs.lab.layout import LabLayout

STARTED_BY = "Started by timer"  # Jenkins' build cause, by which zabbix-sync finds scheduled runs that failed


class ScheduledJob(NamedTuple):
    """A job. It runs only if a line of the platform file matches the regular expression `needs`."""

    definition: str  # its name in jobs/
    arguments: str
    every_min: float
    needs: str = ""


# The jobs that keep a platform healthy and run at least hourly. Run the daily ones by hand.
JOBS = (
    ScheduledJob("zabbix-sync", "zabbix-sync", 2.5, r"^zabbix:(?! null)"),
    ScheduledJob("galera-health", "galera-health", 5, r"^  cluster:|^preset:(?![\s\S]*^database: null)"),
    ScheduledJob("return-to-baseline", "scale --expire --yes", 10),
    ScheduledJob("warm-pool", "warm-pool --yes", 30, r"^ +warm_pool:"),
)

Report = Callable[[ScheduledJob, int, str], object]  # a finished run: job, exit code, output


def list_jobs(layout: LabLayout) -> list[ScheduledJob]:
    """Return the jobs that have something to do on the lab's platform."""
    text = layout.platform.read_text()
    return [job for job in JOBS if re.search(job.needs, text, re.MULTILINE)]


def run_job(layout: LabLayout, job: ScheduledJob) -> tuple[int, str]:
    """Run a job as Jenkins' timer would. Return its exit code and output."""
    command = [str(Path(sys.executable).parent / "thems-jobs"), *job.arguments.split(), "--started-by", STARTED_BY]
    environment = {**os.environ, "THEMS_PLATFORM": str(layout.platform)}
    done = subprocess.run(
        command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        text=True, check=False,
    )  # fmt: skip
    return done.returncode, done.stdout


def repeat_job(layout: LabLayout, job: ScheduledJob, every_s: float, stop: threading.Event, report: Report) -> None:
    """Run a job every `every_s` seconds until `stop` is set or the lab is down. Its runs never overlap."""
    while not stop.is_set() and layout.endpoint.exists():
        due = time.monotonic() + every_s
        report(job, *run_job(layout, job))
        stop.wait(max(due - time.monotonic(), 0))
