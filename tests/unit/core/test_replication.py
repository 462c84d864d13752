"""Offsite replication: what the replica lacks, which deletions need confirmation, and when a full sync is due."""

from dataclasses import replace

import pytest

from tests.support.sample_platforms import make_platform
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.replication import (
    BucketResult,
    Differences,
    ObjectEntry,
    build_sync_marker,
    compare,
    exceeds_delete_limit,
    is_full_sync_due,
    merge_bucket_results,
    read_sync_marker,
    recent_prefixes,
    summarize_replication,
    write_sync_marker,
)
from thems_jobs.core.schema.shop import Administrator, ShopConfig, Uploads

NIGHT = 1_798_164_000.0  # 2026-12-25 02:00 UTC


def test_times_say_nothing_about_whether_two_objects_are_the_same() -> None:
    ours = {
        "same": ObjectEntry(1, "a", 9),
        "longer": ObjectEntry(2, "b"),
        "other": ObjectEntry(1, "c", 5),
        "new": ObjectEntry(1, "d"),
    }
    ours |= {"film": ObjectEntry(9, "e-2"), "sent whole": ObjectEntry(9, "f")}
    copy = {
        "same": ObjectEntry(1, "a", 1),
        "longer": ObjectEntry(1, "b"),
        "other": ObjectEntry(1, "x", 9),
        "gone": ObjectEntry(1, "y"),
    }
    copy |= {
        "film": ObjectEntry(9, "e"),
        "sent whole": ObjectEntry(9, "f-3"),
        "thems-copy/whole.json": ObjectEntry(1, "z"),
    }
    assert compare(ours, copy) == Differences(("new",), ("longer", "other"), ("film", "sent whole"), ("gone",))


@pytest.mark.parametrize(
    ("gone", "there", "much"),
    [(30, 30, True), (1, 1, True), (1, 2, False), (3, 7, False), (4, 20, True), (2, 3, True), (355, 7109, False),
     (356, 7109, True), (0, 0, False)],
)  # fmt: skip
def test_the_delete_limit(gone: int, there: int, much: bool) -> None:
    assert exceeds_delete_limit(gone, there) == much


def test_a_full_sync_is_due_once_a_night() -> None:
    note = build_sync_marker([], NIGHT + 60)
    assert is_full_sync_due(None, NIGHT, "UTC")
    assert not is_full_sync_due(note, NIGHT + 3600, "UTC")
    assert not is_full_sync_due(note, NIGHT + 23 * 3600, "UTC")
    assert is_full_sync_due(note, NIGHT + 24 * 3600, "UTC")
    assert not is_full_sync_due(note, NIGHT + 4 * 3600, "America/New_York")
    assert is_full_sync_due(note, NIGHT + 6 * 3600, "America/New_York")


def test_a_full_sync_that_left_objects_out_is_repeated_every_hour() -> None:
    marker = build_sync_marker([BucketResult("backups", 109, 99)], NIGHT)
    assert [is_full_sync_due(marker, NIGHT + later_s, "UTC") for later_s in (300, 3600)] == [False, True]


def test_a_sync_marker_survives_a_round_trip() -> None:
    note = build_sync_marker([BucketResult("uploads", 7000, 7000), BucketResult("backups", 109, 109)], NIGHT)
    assert (note.there, note.objects, note.whole) == (7109, 7109, True)
    assert read_sync_marker(write_sync_marker(note)) == note
    for text in (b"", b"[]", b"{}", b'{"other": 1}'):
        with pytest.raises(ValueError):  # noqa: PT011 - what is wrong is of no interest
            read_sync_marker(text)


def test_new_uploads_are_those_of_this_month_wherever_it_has_begun() -> None:
    uploads = Uploads("uploads", "shop-files", "shop")
    administrator = Administrator("anna", "anna@example.com", "password")
    shop = ShopConfig("https://shop.example.com", "site.yaml", "key", administrator, "folder", uploads=uploads)
    platform = replace(make_platform(), shop=shop)
    assert recent_prefixes(platform, "uploads", NIGHT) == ["2026/12/", "woocommerce_uploads/2026/12/"]
    new_year = ["2026/12/", "2027/01/"]
    assert recent_prefixes(platform, "shop-files", NIGHT + 7 * 86400) == [
        *new_year, *(f"woocommerce_uploads/{month}" for month in new_year)
    ]  # fmt: skip
    assert recent_prefixes(platform, "backups", NIGHT) == ("",)


def test_the_summary_and_exit_code_of_a_run() -> None:
    good, bad = BucketResult("uploads", 10, 10, copied=2), BucketResult("backups", 3, 2, failures=("no space.",))
    assert (summarize_replication([good], True).exit, summarize_replication([good], True).message) == (
        ExitCode.OK,
        "The replica is in sync: 10 of 10; 2 copied.",
    )
    summary = summarize_replication([good, bad], True)
    assert (summary.exit, summary.message) == (ExitCode.HALTED, "The replica is out of sync: 12 of 13; 2 copied.")
    assert summary.warnings == ("backups: no space.",)
    assert summarize_replication([replace(good, held_back=5)], False).exit == ExitCode.DEGRADED
    assert summarize_replication([replace(good, unguarded="it is open")], True).exit == ExitCode.DEGRADED
    assert merge_bucket_results([good], [replace(good, copied=1)]) == [replace(good, copied=3)]
    full_sync = replace(good, copied=0, held_back=5, unguarded="it is open")
    assert merge_bucket_results([full_sync], [replace(good, copied=0)]) == [full_sync]
