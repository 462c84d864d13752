"""Backup retention: daily backups for two weeks, weekly ones for two months, monthly ones for a year."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as some

from thems_jobs.core.roles.database.facts import Backup
from thems_jobs.core.roles.database.retention import (
    RetentionPolicy,
    estimate_growth_bytes,
    expired_backups,
    list_superseded,
    retention_policy,
)
from thems_jobs.core.schema.database import BackupConfig

DAY = 86400.0
BEGIN = datetime(2026, 1, 1, 1, tzinfo=UTC).timestamp()
END = BEGIN + 420 * DAY
KEEP = RetentionPolicy()


def copy(at: float, proved: bool = False) -> Backup:
    return Backup(at, "shop-db-3", "uuid", int(at), f"/srv/{at}", at + 7200 if proved else None)


def after(times: Sequence[float], keep: RetentionPolicy = KEEP, proved: Sequence[float] = ()) -> list[Backup]:
    """Make a backup at each of these times, delete expired ones each time, and return those that remain."""
    there = list[Backup]()
    for at in sorted(times):
        there = [copy(at), *there]
        gone = expired_backups(there, keep, at)
        there = [replace(one, proved_at=at + 1) if one.at in proved else one for one in there if one not in gone]
    return there


def ages(copies: Sequence[Backup], now: float) -> list[int]:
    return [round((now - one.at) / DAY) for one in copies]


def test_after_two_years_of_nights_there_are_days_then_weeks_then_months() -> None:
    nights = [BEGIN + night * DAY for night in range(730)]
    left = ages(after(nights), nights[-1])
    assert left[:14] == [*range(14)]
    assert len(left) <= 14 + 9 + 12
    gaps = [(older, older - newer) for newer, older in pairwise(left)]
    assert all(gap <= 7 for age, gap in gaps if age <= 56), left
    assert all(gap <= 31 for _, gap in gaps), left
    assert 330 <= left[-1] <= 366, left


def test_seven_backups_on_one_day_expire_no_older_day() -> None:
    nights = [BEGIN + night * DAY for night in range(60)]
    busy = [nights[-1] + hour * 3600 for hour in range(1, 8)]
    quiet, hurried = after(nights), after([*nights, *busy])
    assert {one.at for one in quiet} <= {one.at for one in hurried} | {nights[-1]}


def test_the_policy_comes_from_the_platform_file() -> None:
    assert retention_policy(BackupConfig("/srv")) == KEEP
    assert retention_policy(BackupConfig("/srv", keep_daily=3)).daily == 3


def test_the_last_verified_backup_outlives_all_unverified_ones() -> None:
    good = BEGIN + 3 * DAY
    nights = [BEGIN + night * DAY for night in range(800)]
    assert good in [one.at for one in after(nights, proved=[good])]


def test_backups_dated_in_the_future_count_as_the_oldest() -> None:
    nights = [copy(BEGIN + night * DAY) for night in range(20)]
    wrong = copy(BEGIN + 70000 * DAY)
    assert wrong in expired_backups([*nights, wrong], KEEP, nights[-1].at)
    assert expired_backups([wrong], KEEP, nights[-1].at) == []


def test_the_disk_space_for_the_next_two_weeks_is_estimated() -> None:
    nights = after([BEGIN + night * DAY for night in range(800)])
    first, all_of_a_year = [replace(nights[0], size=100)], [replace(one, size=100) for one in nights]
    assert estimate_growth_bytes(first, KEEP, nights[0].at) == 1400
    assert 100 <= estimate_growth_bytes(all_of_a_year, KEEP, nights[0].at) <= 300, (
        "one backup expires each night, but only after the new one is made"
    )
    assert estimate_growth_bytes([], KEEP, BEGIN) == 0


@given(
    some.lists(some.floats(0, 900 * DAY), min_size=1, max_size=40, unique=True),
    some.sets(some.integers(0, 39)),
    some.builds(RetentionPolicy, *[some.integers(0, 5)] * 4),
)
def test_the_newest_and_the_last_verified_backup_always_stay_and_the_total_is_bounded(
    times: list[float], proved: set[int], keep: RetentionPolicy
) -> None:
    copies = [copy(BEGIN + at, n in proved) for n, at in enumerate(times)]
    now = max(one.at for one in copies)
    gone = expired_backups(copies, keep, now)
    left = [one for one in copies if one not in gone]
    assert max(left, key=lambda one: one.at).at == now
    if good := [one for one in copies if one.proved_at]:
        assert max(good, key=lambda one: one.at) in left
    assert len(left) <= max(1, keep.latest) + keep.daily + keep.weekly + keep.monthly + 2
    assert expired_backups(left, keep, now) == [], "applying the policy again deletes more"
    days = sorted({datetime.fromtimestamp(one.at, UTC).date() for one in copies}, reverse=True)[: keep.daily]
    assert {*days} <= {datetime.fromtimestamp(one.at, UTC).date() for one in left}


def test_backups_of_an_emptied_source_do_not_replace_the_last_full_one_for_a_month() -> None:
    """A replaced log server has few logs, and only the latest two log backups are retained."""
    keep, there, sizes = RetentionPolicy(2, 0, 0, 0), list[Backup](), list[list[int]]()
    for night, size in enumerate([900, 1000, 990, *[10] * 40]):
        there = [replace(copy(BEGIN + night * DAY), size=size), *there]
        gone = expired_backups(there, keep, there[0].at)
        there = [one for one in there if one not in gone]
        sizes.append([one.size for one in there])
    assert (sizes[2], sizes[4], sizes[31], sizes[-1]) == ([990, 1000], [10, 10, 990], [10, 10, 990], [10, 10])


def list_files(backups: Iterable[Backup]) -> set[str]:
    names = [f"shop-db-3-{datetime.fromtimestamp(one.at, UTC):%Y%m%dT%H%M%SZ}" for one in backups]
    return {name + suffix for name in names for suffix in (".tar.gz.age", ".json")}


@pytest.mark.parametrize("keep", [KEEP, RetentionPolicy(2, 3, 0, 0)])
def test_for_over_a_year_file_names_explain_what_retention_deletes(keep: RetentionPolicy) -> None:
    there = list[Backup]()
    for night in range(420):
        there.append(copy(BEGIN + night * DAY, proved=night % 7 == 3))
        gone = expired_backups(there, keep, there[-1].at)
        there = [one for one in there if one not in gone]
        assert list_superseded(list_files(gone), list_files(there), "shop-db-", keep, END) == list_files(gone), night


def test_file_names_do_not_explain_the_loss_of_a_retained_backup() -> None:
    there = after([BEGIN + night * DAY for night in range(420)])
    for lost in ([one] for one in (*there[:15], *there[-10:])):  # between them, a monthly one may stand for its week
        left = list_files(there) - list_files(lost)
        assert not list_superseded(list_files(lost), left, "shop-db-", KEEP, END), lost
    assert not list_superseded(list_files(there[14:]), list_files(there[:14]), "shop-db-", KEEP, END)
    misdated = list_files(copy(END + years * 366 * DAY) for years in range(1, 15))
    assert not list_superseded(list_files(there), {*misdated, "shop-db-1-20261301T000000Z.json"}, "shop-db-", KEEP, END)
    only_metadata = {name for name in list_files(there) if name.endswith(".json")}
    assert not list_superseded(list_files(there) - only_metadata, only_metadata, "shop-db-", KEEP, END)
