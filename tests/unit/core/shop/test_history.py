"""The release of a recovery point, and the versions that stay blocked."""

from thems_jobs.core.shop import history
from thems_jobs.core.shop.history import Deployment
from thems_jobs.core.shop.lockfile import Lock, Locked

RELEASES = [(100.4, "a"), (200.0, "b"), (300.0, "c"), (400.0, "d"), (500.0, "e")]
HATS = {version: Locked(version, "https://downloads.example/hats.zip", version) for version in ("10.10", "10.11")}
ROLLED_BACK = Deployment("a", "b", Lock({"plugins/hats": HATS["10.11"]}, "b", before={"plugins/hats": HATS["10.10"]}))


def test_a_moment_has_the_last_release_up_to_its_second() -> None:
    assert [history.find_live(RELEASES, at) for at in (99, 100, 299, 9999)] == [None, 0, 1, 4]


def test_a_release_is_kept_while_a_backup_or_the_binlog_archive_needs_it() -> None:
    assert history.list_needed_releases(RELEASES, [50, 150], binlogs_from=450) == {"a", "d", "e"}


def test_a_rollback_survives_in_the_history() -> None:
    assert history.parse_deployment(history.format_deployment(ROLLED_BACK)) == ROLLED_BACK
    assert history.parse_deployment(history.format_deployment(Deployment("b", before="a"))).before == "a"
    assert [*ROLLED_BACK.blocked] == ["plugins/hats 10.11"]


def test_a_restore_does_not_unblock_what_was_rolled_back_since() -> None:
    then = Deployment("z", lock=Lock({}, "z", {"plugins/belts 1.0": "a fatal error"}))
    assert {*history.keep_blocked(then, ROLLED_BACK).blocked} == {"plugins/belts 1.0", "plugins/hats 10.11"}
