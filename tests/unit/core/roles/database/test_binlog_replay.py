"""Recovery windows and replays. Transaction N is committed at AT + 10 N, unless a test says otherwise."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.sample_binlogs import AT, START, build_deletion, build_transaction
from tests.support.sample_clusters import UUID
from tests.support.sample_database_tier import PLATFORM
from tests.support.sampling import count_examples
from thems_jobs.core.facts import Unknown
from thems_jobs.core.roles.database import archive, replay
from thems_jobs.core.roles.database.archive import ArchiveStatus, Segment, Window
from thems_jobs.core.roles.database.binlog import Transaction, split_transactions
from thems_jobs.core.roles.database.facts import Backup, Position
from thems_jobs.core.roles.database.replay import Content, Target
from thems_jobs.errors import Refused, UsageError

RESTORED = "aaaaaaaa-2222-3333-4444-555555555555"
Archive = Mapping[Segment, Content]


def make_backup(gtid: int, *restored: Position) -> Backup:
    return Backup(
        AT + 10 * gtid + 1,
        "shop-db-1",
        UUID,
        gtid,
        f"backup-{gtid}",
        positions=(Position(UUID, gtid, AT + 10 * gtid + 1), *restored),
    )


def make_segment(member: int, after: int, last: int, until: float, uuid: str = UUID) -> Segment:
    return Segment(until, uuid, after, last, f"shop-db-{member}", f"{after}_{last}_shop-db-{member}")


def cut(
    member: int, *bounds: int, without: Iterable[int] = (), uuid: str = UUID, at: int = AT
) -> dict[Segment, Content]:
    """Return a member's segments between these GTIDs. Each is cut five seconds after its last transaction."""
    return {
        make_segment(member, after, last, at + 10 * last + 5, uuid): [
            build_transaction(gtid, at + 10 * gtid) for gtid in range(after + 1, last + 1) if gtid not in without
        ]
        for after, last in pairwise(bounds)
    }


def recover(segments: Archive, target: Target, backups: Sequence[Backup] = (make_backup(0),)) -> list[Transaction]:
    """Return the transactions to replay, or raise as `restore` does."""
    start = replay.find_start(backups, target)
    if not (route := start and replay.find_route(*start, [*segments], target)):
        raise replay.explain_no_route(backups, [*segments], target, "UTC")
    return [*replay.select_transactions(route, target, ((one, segments[one]) for one in route.segments), "UTC")]


def list_gtids(segments: Archive, target: Target, backups: Sequence[Backup] = (make_backup(0),)) -> list[int]:
    return [one.gtid for one in recover(segments, target, backups)]


def read_last_moment(refusal: Refused) -> float:
    return datetime.fromisoformat(refusal.remedy.split()[-1]).timestamp()


def test_a_name_says_what_a_segment_has() -> None:
    name = f"20270115T080000Z_{UUID}_7_12_my_shop-db-1.binlog.gz.age"
    assert archive.parse_segment(name) == Segment(AT, UUID, 7, 12, "my_shop-db-1", name)
    assert archive.format_folder(AT) == "20270115/08/"
    for other in (f"{name}.partial", name.replace("0115", "1315"), name.replace("_7_", "_-1_"), ""):
        assert archive.parse_segment(other) is None


@pytest.mark.parametrize(
    ("gtids", "is_right"), [([3, 5], True), ([3, 4], False), ([2, 5], False), ([4, 3, 5], False), ([], False)]
)
def test_the_content_must_be_what_the_name_says(gtids: list[int], is_right: bool) -> None:
    transactions = [build_transaction(gtid, AT) for gtid in gtids]
    assert (replay.check_content(make_segment(1, 2, 5, AT), transactions) == transactions) is is_right


@pytest.mark.parametrize("data", [b"", b"text", START + build_transaction(1, AT).events[:-1]])
def test_a_file_that_is_no_whole_binlog_is_rejected(data: bytes) -> None:
    with pytest.raises(ValueError, match=r"not a binlog|incomplete"):
        split_transactions(data)


@pytest.mark.parametrize(
    ("backups", "segments", "windows"),
    [
        ([0], {}, [(1, 1, False)]),
        ([0, 4], {}, [(41, 41, False)]),
        ([0, 4], cut(1, 0, 3, 9), [(1, 95, False)]),
        ([0], cut(1, 0, 3) | cut(2, 2, 9), [(1, 95, False)]),
        ([0], cut(1, 0, 3) | cut(2, 4, 9), [(1, 35, True)]),
        ([0, 6], cut(1, 0, 3) | cut(2, 4, 9), [(1, 35, True), (61, 95, False)]),
        ([0, 6], cut(1, 4, 9), [(61, 95, False)]),
        ([0], cut(1, 0, 3) | {make_segment(1, 3, 3, AT + 500): []}, [(1, 500, False)]),
        ([0], cut(1, 0, 3) | cut(1, 3, 9, uuid=RESTORED), [(1, 35, False)]),
    ],
)
def test_windows_reach_from_a_backup_to_the_first_gap(
    backups: list[int], segments: Archive, windows: list[tuple[int, int, bool]]
) -> None:
    found = archive.list_windows(map(make_backup, backups), segments)
    assert found == [Window(AT + start, AT + end, has_gap) for start, end, has_gap in windows]


def test_a_replay_starts_at_the_latest_backup_and_stops_just_before_the_target() -> None:
    segments, backups = cut(1, 0, 3, 6, 9) | cut(2, 0, 9), [make_backup(0), make_backup(4)]
    assert list_gtids(segments, Target(AT + 30), backups) == [1, 2]
    assert list_gtids(segments, Target(AT + 71), backups) == [5, 6, 7]
    assert list_gtids(segments, Target(AT + 95), backups) == [5, 6, 7, 8, 9]
    assert list_gtids(segments, Target(cluster=UUID[:8], gtid=4), backups) == [1, 2, 3]
    assert list_gtids(segments, Target(cluster=UUID[:8], gtid=5), backups) == []


@pytest.mark.parametrize(
    "target", [Target(AT), Target(AT + 96), Target(cluster=UUID[:8], gtid=10), Target(cluster="aaaaaaaa", gtid=3)]
)
def test_a_target_outside_the_window_is_a_usage_error_that_names_the_window(target: Target) -> None:
    with pytest.raises(UsageError, match=r"recoverable from 2027-01-15T08:00:01\S* to 2027-01-15T08:01:35"):
        recover(cut(1, 0, 9), target)


def test_after_a_restore_each_moment_belongs_to_the_history_that_was_live_then() -> None:
    backups = [make_backup(0), make_backup(2, Position(RESTORED, 2, AT + 1000))]
    segments = cut(1, 0, 9) | cut(1, 2, 5, uuid=RESTORED, at=AT + 1000)
    assert archive.list_windows(backups, segments) == [Window(AT + 1, AT + 95), Window(AT + 1000, AT + 1055)]
    for target, seconds in (
        (Target(AT + 45), [30, 40]), (Target(AT + 1045), [1030, 1040]),
        (Target(cluster=UUID[:8], gtid=4), [30]), (Target(cluster=RESTORED[:8], gtid=4), [1030]),
    ):  # fmt: skip
        assert [one.at - AT for one in recover(segments, target, backups)] == seconds
    with pytest.raises(UsageError, match="outside the recovery window"):
        recover(segments, Target(AT + 500), backups)


def test_what_the_writer_did_not_log_comes_from_another_member() -> None:
    assert list_gtids(cut(1, 0, 3, 5, without=[2, 4]) | cut(2, 0, 5, without=[4]), Target(AT + 55)) == [1, 2, 3, 5]


def test_the_time_of_a_transaction_is_that_of_its_commit_on_the_writer() -> None:
    applied = {make_segment(2, 0, 2, AT + 60): [build_transaction(1, AT + 10), build_transaction(2, AT + 12)]}
    assert list_gtids(applied | cut(1, 0, 2), Target(AT + 15)) == [1]


@pytest.mark.parametrize("lost", [(2, 3), (2, 3, 4, 5), (2, 4, 5)])
def test_transactions_that_only_a_lost_writer_had_give_way_to_those_with_their_numbers(lost: tuple[int, ...]) -> None:
    later = {make_segment(2, 2, 3, AT + 600): [build_transaction(3, AT + 500, xid=7)]}
    segments = cut(1, 0, *lost) | cut(2, 0, 2) | later
    assert [one.at - AT for one in recover(segments, Target(AT + 600))] == [10, 20, 500]


def test_members_that_disagree_are_refused() -> None:
    segments = cut(1, 0, 3) | {make_segment(2, 1, 2, AT + 25): [build_transaction(2, AT + 20, xid=7)]}
    with pytest.raises(
        Refused, match="shop-db-1 and shop-db-2 have different transactions with the number 2"
    ) as caught:
        recover(segments, Target(AT + 35))
    assert list_gtids(segments, Target(read_last_moment(caught.value))) in ([], [1])


def before(gtid: int) -> Target:
    return Target(cluster=UUID[:8], gtid=gtid)


@pytest.mark.parametrize("rest", [{}, dict.fromkeys(cut(1, 3, 4), "damaged")], ids=["missing", "damaged"])
def test_a_replay_reaches_the_last_transaction_before_a_gap_and_never_stops_short(rest: Archive) -> None:
    segments = {**cut(1, 0, 3), **rest, **cut(1, 4, 9)}
    assert list_gtids(segments, before(4)) == [1, 2, 3]
    assert list_gtids(segments, Target(AT + 35)) == [1, 2, 3]
    reason = "3_4_shop-db-1 is unusable: damaged" if rest else f"no segment has transaction {UUID[:8]}:4"
    for target in (before(5), before(9), Target(AT + 41), Target(AT + 95)):
        with pytest.raises(Refused, match=reason) as caught:
            recover(segments, target)
        assert read_last_moment(caught.value) == AT + 35


def test_another_members_segment_replaces_a_damaged_one() -> None:
    segments = {**dict.fromkeys(cut(1, 0, 3), "damaged"), **cut(2, 0, 5)}
    assert list_gtids(segments, Target(AT + 55)) == [1, 2, 3, 4, 5]


def test_a_gap_right_after_a_backup_leaves_only_that_backup() -> None:
    with pytest.raises(Refused) as caught:
        recover(cut(1, 1, 9), Target(AT + 50))
    assert caught.value.remedy.endswith("thems-jobs restore backup-0")


def test_the_moment_of_a_backup_needs_no_replay() -> None:
    assert list_gtids(cut(1, 0, 9), Target(AT + 1)) == []


@pytest.mark.parametrize(
    ("target", "subject", "problem"),
    [(before(10), "--before", f"no transaction {UUID[:8]}:10 to recover"), (Target(AT + 96), "--to", "is outside")],
)
def test_a_target_after_the_archive_is_no_gap(target: Target, subject: str, problem: str) -> None:
    with pytest.raises(UsageError, match=problem) as caught:
        recover(cut(1, 0, 3) | cut(1, 4, 9), target)
    assert caught.value.subject == subject


def test_a_backup_whose_binlogs_have_expired_has_no_gap() -> None:
    with pytest.raises(UsageError, match="outside the recovery window"):
        recover(cut(1, 4, 9, at=AT + 86400), Target(AT + 50))


def test_a_replay_stops_before_a_table_name_with_a_line_break() -> None:
    unsafe = build_transaction(3, AT + 30, build_deletion("two\nlines", 1))
    segments = cut(1, 0, 2) | {make_segment(1, 2, 3, AT + 35): [unsafe]}
    with pytest.raises(Refused, match="without a line break") as caught:
        recover(segments, Target(AT + 35))
    assert caught.value.remedy.endswith(f"thems-jobs restore --before {UUID[:8]}:3")
    assert list_gtids(segments, before(3)) == [1, 2]


BOUNDS = st.sets(st.integers(1, 11)).map(lambda inner: [0, *sorted(inner), 12])
TARGETS = st.integers(AT + 1, AT + 125).map(Target) | st.builds(
    Target, cluster=st.just(UUID[:8]), gtid=st.integers(1, 12)
)


@settings(max_examples=count_examples(100))
@given(st.lists(BOUNDS, min_size=1, max_size=3), TARGETS, st.data())
def test_whatever_is_missing_or_damaged_the_result_is_exact_or_refused(
    bounds: list[list[int]], target: Target, data: st.DataObject
) -> None:
    whole = {segment: content for member, own in enumerate(bounds) for segment, content in cut(member, *own).items()}
    missing, damaged = (data.draw(st.sets(st.sampled_from([*whole]))) for _ in range(2))
    segments = {one: "damaged" if one in damaged else content for one, content in whole.items() if one not in missing}
    usable = {one.gtid for content in segments.values() if not isinstance(content, str) for one in content}

    def expect(wanted: Target) -> list[int]:
        return [gtid for gtid in range(1, 13) if not wanted.excludes(build_transaction(gtid, AT + 10 * gtid))]

    def follow(refusal: Refused) -> None:
        if refusal.remedy.endswith("restore backup-0"):
            return
        moment = Target(read_last_moment(refusal))
        try:
            assert list_gtids(segments, moment) == expect(moment)
        except Refused as second:  # a gap is found by the names, before any segment is read
            if not ("no segment has transaction" in refusal.detail and "is unusable" in second.detail):
                raise
            follow(second)

    try:
        assert list_gtids(segments, target) == expect(target)
    except UsageError:
        assert max(segments, key=lambda one: one.last, default=None) not in {one for one in whole if one.last == 12}
    except Refused as refusal:
        follow(refusal)
    else:
        return
    assert not {*range(1, min(12, len(expect(target)) + 1) + 1)} <= usable, "it has all that is needed"


def test_the_status_tells_the_archive_from_the_spools_and_trusts_the_last_check() -> None:
    backups = [replace(make_backup(4), recoverable_from=AT + 1), make_backup(0)]
    status = archive.build_status(backups, [*cut(1, 3, 6)], [*cut(1, 6, 9)], {})
    assert status == ArchiveStatus((Window(AT + 1, AT + 95),), AT + 65)
    assert archive.describe_windows(status.windows, "UTC", AT + 109).endswith(" to 14 s ago")


@pytest.mark.parametrize(
    ("status", "subject", "action"),
    [
        (ArchiveStatus(), "start", "thems-jobs backup"),
        (ArchiveStatus((Window(0, AT - 200, has_gap=True),), AT - 200), "gap", "thems-jobs backup"),
        (ArchiveStatus((Window(0, AT - 200),), AT - 200), "lag", "thems-jobs backup"),
        (ArchiveStatus((Window(0, AT),), AT - 1300), "lag", "thems-jobs binlog collect"),
        (
            ArchiveStatus((Window(0, AT),), AT, {"db": "its binlog is off until the database restarts"}),
            "db",
            "--replace db",
        ),
        (ArchiveStatus((Window(0, AT),), AT, {"db": "its archiver is not installed"}), "db", "thems-jobs provision"),
        (ArchiveStatus((Window(0, AT),), AT, {"db": "its binlog cannot be read"}), "db", "logs --machine db"),
    ],
)
def test_each_problem_of_the_archive_has_an_action(status: ArchiveStatus, subject: str, action: str) -> None:
    found = archive.find_problems(PLATFORM, status, AT)
    assert [*found] == [subject]
    assert action in found[subject][1]


def test_a_failed_upload_is_a_problem_only_once_a_segment_is_overdue() -> None:
    failed, spool = "its binlog cannot be uploaded (InternalError)", [*cut(1, 0, 1, 9)]  # the oldest is of AT + 15
    assert archive.is_retrying(failed, spool, AT + 15 + 180)
    assert not archive.is_retrying(failed, spool, AT + 15 + 181)
    assert not archive.is_retrying(failed, [], AT)
    assert not archive.is_retrying("its binlog cannot be read (disk full)", spool, AT + 15)


def test_an_unreachable_member_is_not_said_to_have_stopped_archiving() -> None:
    status = ArchiveStatus((Window(0, AT),), AT, {"db": Unknown("ssh: connection lost")})
    fact, _ = archive.find_problems(PLATFORM, status, AT)["db"]
    assert fact == "the binlog archiver on db could not be checked: ssh: connection lost"


def test_an_old_gap_and_the_wait_for_the_next_collection_are_no_problems() -> None:
    status = ArchiveStatus((Window(0, 9, has_gap=True), Window(99, AT - 100, has_gap=True)), AT - 600)
    assert archive.find_problems(PLATFORM, status, AT) == {}
