"""Running tasks at their times, each in a forked process: none waits for another, and Python starts only once."""

import fcntl
import multiprocessing
import os
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from multiprocessing.connection import wait
from multiprocessing.process import BaseProcess
from pathlib import Path

from thems_jobs.core.routine import WINDOW_S, Task, TaskRun

POLL_S = 1.0  # how soon a stop request is noticed, and a task starts after its previous run has ended
KILL_AFTER_S = 15.0  # from SIGTERM to SIGKILL; Jenkins kills the routine itself after 20 s


@dataclass
class _Child:
    task: Task
    number: int
    process: BaseProcess
    deadline: float  # time.monotonic() of the next signal
    is_stopped: bool = False
    timed_out: bool = False


def run_tasks(
    tasks: Sequence[Task],
    run_one: Callable[[Task, int], None],
    locks: Path,
    is_stopping: Callable[[], bool],
    window_s: float = WINDOW_S,
) -> Iterator[TaskRun]:
    """Call `run_one(task, number)` in a child process at each task's times, and yield the runs as they end.

    A task never runs twice at a time, even across routines that share the directory `locks`: it starts when its
    previous run ends, or else is left to the next routine after `window_s`. Call this before starting any thread.
    """
    locks.mkdir(parents=True, exist_ok=True)
    began, children = time.monotonic(), list[_Child]()
    due = {task.name: list(task.starts_s) for task in tasks if not _is_recent(task, locks / task.name)}
    while children or any(due.values()):
        elapsed_s = time.monotonic() - began
        if is_stopping() or elapsed_s >= window_s:
            due.clear()
        for task in tasks:
            times = due.get(task.name, [])
            number = len(task.starts_s) - len(times) + 1
            if times and times[0] <= elapsed_s and (child := _start(task, number, run_one, locks / task.name)):
                children.append(child)
                due[task.name] = [at for at in times if at > elapsed_s]
        wait([child.process.sentinel for child in children], POLL_S)
        for child in list(children):
            if (code := child.process.exitcode) is None:
                _stop_if_due(child, is_stopping())
            else:
                children.remove(child)
                yield TaskRun(child.task, child.number, code, child.timed_out)


def _is_recent(task: Task, lock: Path) -> bool:
    """Return whether the task has started within its minimum gap. Its lock file has the time of its last start."""
    return lock.exists() and 0 <= time.time() - lock.stat().st_mtime < task.min_gap_s


def _start(task: Task, number: int, run_one: Callable[[Task, int], None], lock: Path) -> _Child | None:
    """Start a task, or return None if it is still running. The child inherits the lock and holds it until it ends."""
    with lock.open("a") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return None
        os.utime(lock)
        process = multiprocessing.get_context("fork").Process(target=run_one, args=(task, number))
        process.start()
    return _Child(task, number, process, time.monotonic() + task.timeout_s)


def _stop_if_due(child: _Child, is_stopping: bool) -> None:
    """Send SIGTERM after the timeout or on request, and SIGKILL if the child ignores that."""
    now = time.monotonic()
    if child.is_stopped and now >= child.deadline:
        child.process.kill()
    elif not child.is_stopped and (is_stopping or now >= child.deadline):
        child.process.terminate()
        child.is_stopped, child.timed_out, child.deadline = True, not is_stopping, now + KILL_AFTER_S
