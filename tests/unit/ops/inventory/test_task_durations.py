"""Step durations estimated from Proxmox's task history, until a run has measured them."""

from dataclasses import replace

from tests.support.sample_platforms import make_platform, sound_facts
from thems_jobs.clients.proxmox import Task
from thems_jobs.core.record import Record
from thems_jobs.ops.inventory.task_durations import compute_poll_interval, measure_task_durations


def task(kind: str, seconds: float | None, error: str = "") -> Task:
    return Task("UPID", "pve1", kind, 101, "thems@pve!jobs", 100.0, None if seconds is None else 100.0 + seconds, error)


def test_estimates_come_from_successful_tasks_and_own_measurements_win() -> None:
    tasks = [task("qmclone", 10), task("qmclone", 20), task("qmclone", 500, "got signal 9"), task("qmclone", None),
             task("qmdestroy", 4), task("vzdump", 900)]  # fmt: skip
    found = measure_task_durations(tasks)
    assert {action: min(seconds) for action, seconds in found["task_durations"].items()} == {
        "await-clone": 10.0,
        "await-destroy": 4.0,
    }
    assert found["history"] == {"await-clone": 15.0, "await-destroy": 4.0}
    facts = replace(sound_facts(make_platform()), **found, record=Record(seconds={"await-clone": 7.0}))
    assert facts.seconds == {"await-clone": 7.0, "await-destroy": 4.0}


def test_a_task_is_polled_fastest_near_the_durations_of_earlier_tasks() -> None:
    ages_s = (1, 5, 12, 19.5, 20.5, 60, 90)
    assert [compute_poll_interval(age_s, {5, 20, 90}) for age_s in ages_s] == [10, 0.4, 2, 0.4, 0.4, 2, 0.4]
