"""Who waits for whom, as the record tells it."""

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
    ids=["free", "held", "holder", "first", "second", "clock", "dead"],
)
def test_people_come_in_the_order_of_asking_and_before_the_clock(
    record: Record, token: str, first: Lease | None
) -> None:
    assert queue.find_run_ahead(record, token, is_alive) == first


def test_who_says_again_that_it_waits_keeps_its_place_and_the_dead_lose_theirs() -> None:
    record = Record(asks=(ANNA, replace(BERT, until=AT), CARLA))
    again = replace(ANNA, until=AT + 2 * queue.QUEUE_ENTRY_TTL_S)
    assert queue.enqueue(record, again, is_alive).asks == (again, CARLA)
    assert queue.enqueue(record, replace(ANNA, until=ANNA.until + 1), is_alive) is record, "it was said just now"


def test_a_place_in_the_line_outlives_a_run_that_knows_no_line() -> None:
    """An earlier version writes the record without what it does not know."""
    record = queue.enqueue(Record(asks=(CARLA,)), BERT, is_alive)
    assert queue.enqueue(record, ANNA, is_alive).asks == (ANNA, BERT, CARLA)


def test_whoever_ends_takes_its_own_lease_and_place_with_it() -> None:
    record = Record(lease=WORKS, asks=(ANNA, BERT))
    assert queue.remove_run(record, "run-cron") == Record(asks=(ANNA, BERT))
    assert queue.remove_run(record, "run-anna") == Record(lease=WORKS, asks=(BERT,))
    assert queue.remove_run(record, "run-other") == record


def test_people_read_for_whom_they_wait_what_for_and_since_when() -> None:
    assert queue.describe_lease(WORKS, "UTC") == "scale since 2027-01-15 07:50 UTC, gives way at its next step"
    assert queue.describe_lease(Lease("t", "an earlier version", AT), "UTC") == "a run"
