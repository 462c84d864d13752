"""The routine: its timetable, its processes, and the command on a platform whose files are missing."""

import json
import os
import re
import subprocess
import sys
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import get_args

from tests.support.platform_files import whole_example
from thems_jobs import resources
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.routine import WINDOW_S, Task, TaskRun, describe_lost_runs, list_tasks, rank_exit
from thems_jobs.core.schema.jenkins import JenkinsConfig, RoutineJob

EARLIER_PERIODS_S = {
    "zabbix-sync": 180, "galera-health": 300, "store-replicate": 300, "event-calendar": 600, "return-to-baseline": 600,
}  # fmt: skip
# The routine forks, which needs a process without threads. `slow` ends once `quick` has run twice.
PROGRAM = """
import json, sys, time
from pathlib import Path
from thems_jobs.core.routine import Task
from thems_jobs.run import routine

here, routine.POLL_S = Path(sys.argv[1]), 0.02
def run_one(task, number):
    (here / f"{task.name}-{number}").touch()
    while task.name == "hung" or (task.name == "slow" and not (here / "quick-2").exists()):
        time.sleep(0.01)
    sys.exit(6 if task.name == "quick" else 0)
tasks = [Task(name, "", {}, tuple(starts), *more) for name, starts, *more in json.loads(sys.argv[2])]
for run in routine.run_tasks(tasks, run_one, here / "locks", (here / "stop").exists, float(sys.argv[3])):
    print(run.task.name, run.code, run.timed_out, flush=True)
"""


def start(here: Path, tasks: list[list[object]], window_s: float = 600) -> "subprocess.Popen[str]":
    line = [sys.executable, "-c", PROGRAM, str(here), json.dumps(tasks), str(window_s)]
    return subprocess.Popen(line, stdout=subprocess.PIPE, text=True)


def end(run: "subprocess.Popen[str]") -> list[str]:
    return sorted(run.communicate(timeout=60)[0].splitlines())


def test_no_job_runs_less_often_than_it_did_and_each_as_its_step_does(tmp_path: Path) -> None:
    (tmp_path / "platform.yaml").write_text(whole_example().replace("# replica:", "replica:"))
    platform = read_platform(tmp_path / "platform.yaml", {})
    tasks = {task.name: task for task in list_tasks(platform, "events.yaml")}
    assert tasks.keys() == {*get_args(RoutineJob)} - {"tamper"}
    (tamper,) = (task for task in list_tasks(replace(platform, zabbix=None), None) if task.name == "tamper")
    assert len(tamper.starts_s) == len(tasks["zabbix-sync"].starts_s)
    for name, period_s in EARLIER_PERIODS_S.items():
        starts = [*tasks[name].starts_s, tasks[name].starts_s[0] + WINDOW_S]
        assert max(after - before for before, after in pairwise(starts)) <= period_s, name
    assert tasks["warm-pool"].min_gap_s < 1800
    del tasks["binlog-collect"], tasks["autoscale"]  # they have no step
    for name, task in tasks.items():  # the command line identifies a job in alerts and notifications
        step = resources.find_steps_dir() / f"{re.sub('-(.)', lambda found: found[1].upper(), name)}.groovy"
        options = re.findall(r"'?([a-z][\w-]*)'?: ", step.read_text().partition("parameters:")[2].replace("?:", ""))
        assert (f"command: '{task.command}'" in step.read_text(), options) == (True, [*task.options]), name
    small = replace(
        platform, zabbix=None, store=None, database=None, autoscaling=None, jenkins=JenkinsConfig(skip=("warm-pool",))
    )
    assert [task.name for task in list_tasks(small, "")] == ["event-calendar", "return-to-baseline"]
    assert not [
        task for task in list_tasks(replace(small, jenkins=JenkinsConfig()), None) if "calendar" in task.options
    ]


def test_a_slow_or_failing_task_delays_no_other_and_a_hung_one_is_stopped(tmp_path: Path) -> None:
    run = start(tmp_path, [["slow", [0]], ["hung", [0], 0.1], ["quick", [0, 0.5]]])
    assert end(run) == ["hung -15 True", "quick 6 False", "quick 6 False", "slow 0 False"]


def test_a_task_never_runs_twice_at_a_time_nor_within_its_gap(tmp_path: Path) -> None:
    first = start(tmp_path, [["hung", [0]], ["rare", [0], 60, 1500]])
    assert first.stdout is not None
    assert first.stdout.readline() == "rare 0 False\n"
    assert end(start(tmp_path, [["hung", [0]], ["rare", [0], 60, 1500], ["other", [0]]], 0.5)) == ["other 0 False"]
    (tmp_path / "stop").touch()
    assert end(first) == ["hung -15 False"]


def test_a_crash_is_worse_than_any_result_and_is_named() -> None:
    assert sorted([-9, 6, 0, 2, 5, 4], key=rank_exit) == [0, 5, 4, 2, 6, -9]
    task = Task("zabbix-sync", "", {}, (0,), 300)
    assert describe_lost_runs([TaskRun(task, 1, 6), TaskRun(task, 2, 143, True), TaskRun(task, 3, -9)]) == [
        "zabbix-sync was stopped after 5 minutes.",
        "zabbix-sync ended unexpectedly (-9); see the log.",
    ]


def test_the_command_names_every_problem(tmp_path: Path) -> None:
    (tmp_path / "platform.yaml").write_text(resources.find_resource("platforms", "lab.yaml").read_text())
    line = [
        str(Path(sys.executable).with_name("thems-jobs")),
        "routine",
        "--calendar",
        "events.yaml",
        "--once",
        "--yes",
        "--report-dir",
        "report",
    ]
    environment = os.environ | {
        "THEMS_PLATFORM": "platform.yaml",
        "THEMS_STALE": "yes",
        "THEMS_REJECTED": "Commit 0a1b2c3d is invalid.",
        "XDG_STATE_HOME": str(tmp_path),
    }
    ended = subprocess.run(line, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=120)
    message = (tmp_path / "report" / "message.txt").read_text()
    assert ended.returncode == 6, ended.stderr
    names = ("event-calendar", "return-to-baseline", "warm-pool", "galera-health")
    places = [message.index(f"{name}: ") for name in names]
    assert places == sorted(places), "with --once, they run in turn"
    assert "Git cannot be reached" in message
    assert message.count("Commit 0a1b2c3d is invalid.") == 1
    assert not (tmp_path / "report" / "idle.txt").exists()
