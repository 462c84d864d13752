"""Durations of Proxmox tasks, and the polling intervals derived from them."""

from collections.abc import Collection, Iterable, Mapping
from statistics import fmean
from typing import Any

from thems_jobs.clients.proxmox import Task
from thems_jobs.core.facts import Facts
from thems_jobs.core.plan import Action
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients

# Polling is fastest at the ages at which earlier tasks ended; otherwise the interval is a fraction of the task's age.
# An average duration would fit neither linked clones nor full clones.
TASKS_POLL_S, TASKS_SOONEST_S, TASKS_LATE = 2.0, 0.4, 0.25
TASKS_NEAR_S = 1.0  # Proxmox reports whole seconds
TASKS_IDLE_POLL_S = 10.0  # while no task can have finished yet
TASKS = {  # the wait for each kind of Proxmox task
    "qmclone": Action.AWAIT_CLONE, "qmshutdown": Action.AWAIT_STOP, "qmdestroy": Action.AWAIT_DESTROY,
}  # fmt: skip


def measure_task_durations(tasks: Iterable[Task]) -> dict[str, Any]:
    """Return the `Facts` fields `history` (mean seconds) and `task_durations` (all values), by waiting action."""
    seconds: dict[str, list[float]] = {}
    for task in tasks:
        if task.kind in TASKS and task.ended_at is not None and not task.error:
            seconds.setdefault(TASKS[task.kind], []).append(task.ended_at - task.started_at)
    return {
        "history": {action: fmean(values) for action, values in seconds.items()},
        "task_durations": {action: frozenset(values) for action, values in seconds.items()},
    }


def is_task_poll_due(facts: Facts, waited: Mapping[str, Action]) -> bool:
    """Return whether an awaited task may have finished, based on the durations of earlier tasks."""
    since = facts.at - facts.polled_at
    for name, action in waited.items():
        machine = facts.machines.get(name)
        if machine is None:
            continue
        if since >= compute_poll_interval(facts.at - machine.run.task_at, facts.task_durations.get(action, ())):
            return True
    return False


def compute_poll_interval(runs_s: float, took_s: Collection[float]) -> float:
    """Return the polling interval in seconds for a task aged `runs_s`, given the durations of earlier ones."""
    if any(abs(runs_s - seconds) <= TASKS_NEAR_S for seconds in took_s):
        return TASKS_SOONEST_S
    if runs_s < 0.9 * min(took_s, default=0.0):
        return TASKS_IDLE_POLL_S
    return min(TASKS_POLL_S, max(TASKS_SOONEST_S, TASKS_LATE * runs_s))


def read_task_history(clients: Clients) -> dict[str, Any]:
    """Return recent task durations. They only tune estimates and polling, so errors are ignored."""
    try:
        return measure_task_durations(clients.proxmox.list_tasks())
    except ThemsError:
        return measure_task_durations(())
