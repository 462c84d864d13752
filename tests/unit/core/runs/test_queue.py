"""The run queue in the record: which run waits for which."""

from dataclasses import replace

import pytest

from tests.support.sample_platforms import AT
from thems_jobs.core.record import Lease, Record
from thems_jobs.core.runs import queue

ANNA, BERT, CARLA = (
    Lease(f"run-{name}", name, AT + queue.QUEUE_ENTRY_TTL_S, since=AT - 60 + number, work="scale")
    for number, name in enumerate(("anna", "bert", "carla"))
)
WORKS = Lease("run-cron", "cron", AT + 120, since=AT - 600, work="scale", gives_way=True)


def is_alive(lease: Lease) -> bool:
    return lease.until > AT


@pytest.mark.parametrize(
    ("record", "token", "first"),
    [
        (Record(), "run-anna", None),
        (Record(lease=WORKS, asks=(ANNA,)), "run-anna", WORKS),
        (Record(lease=WORKS, asks=(ANNA,)), "run-cron", ANNA),
        (Record(asks=(ANNA, BERT)), "run-anna", None),
        (Record(asks=(ANNA, BERT)), "run-bert", ANNA),
        (Record(asks=(ANNA, BERT)), "run-new", ANNA),
        (Record(lease=replace(WORKS, until=AT), asks=(replace(ANNA, until=AT), BERT)), "run-bert", None),
    ],
    ids=["free", "held", "holder", "first", "second", "scheduled", "dead"],
)
def test_manual_runs_go_in_arrival_order_and_before_scheduled_runs(
    record: Record, token: str, first: Lease | None
) -> None:
    assert queue.find_run_ahead(record, token, is_alive) == first


def test_a_renewed_entry_keeps_its_place_and_expired_entries_are_dropped() -> None:
    record = Record(asks=(ANNA, replace(BERT, until=AT), CARLA))
    again = replace(ANNA, until=AT + 2 * queue.QUEUE_ENTRY_TTL_S)
    assert queue.enqueue(record, again, is_alive).asks == (again, CARLA)
    assert queue.enqueue(record, replace(ANNA, until=ANNA.until + 1), is_alive) is record, "it was renewed just now"


def test_a_place_in_the_queue_survives_a_run_that_does_not_know_the_queue() -> None:
    """An earlier version drops unknown keys when it writes the record."""
    record = queue.enqueue(Record(asks=(CARLA,)), BERT, is_alive)
    assert queue.enqueue(record, ANNA, is_alive).asks == (ANNA, BERT, CARLA)


def test_a_run_that_ends_removes_only_its_own_lease_and_queue_entry() -> None:
    record = Record(lease=WORKS, asks=(ANNA, BERT))
    assert queue.remove_run(record, "run-cron") == Record(asks=(ANNA, BERT))
    assert queue.remove_run(record, "run-anna") == Record(lease=WORKS, asks=(BERT,))
    assert queue.remove_run(record, "run-other") == record


def test_a_lease_is_described_by_its_work_and_start_time() -> None:
    assert queue.describe_lease(WORKS, "UTC") == "scale since 2027-01-15 07:50 UTC, yields to manual runs"
    assert queue.describe_lease(Lease("t", "an earlier version", AT), "UTC") == "a run"
