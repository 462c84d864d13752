"""What thems-purge deletes from a directory of nginx's cache files."""

import os
from pathlib import Path

import pytest

from tests.support.ports import free_port
from thems_vm.balancer.purge_log import BLIND_S, RELEASE_POLLS, Cache, Follower

NOW = 1_800_000_000.0


def store(cache: Cache, name: str, tags: str, age_s: float = 5, age_at_peer_s: float = 0) -> None:
    """Add a page as nginx does, and scan. Its body imitates the header."""
    header = f"\r\nX-Cache-Tags: {NOW - age_s - age_at_peer_s:.0f} {tags}" if tags else ""
    (file := cache.folder / f"{name}.01").write_text(
        f"\5\0\nKEY: /{name}/\nHTTP/1.1 200 OK{header}\r\n\r\n\r\nX-Cache-Tags: 1 1 a p1"
    )
    os.utime(file, (NOW - age_s, NOW - age_s))
    file.replace(cache.folder / name)
    cache.scanned_at = 0
    cache.scan(NOW)


def list_kept(cache: Cache, now: float = NOW) -> list[str]:
    cache.delete_outdated(now)
    return sorted(file.name for file in cache.folder.iterdir())


@pytest.fixture
def cache(tmp_path: Path) -> Cache:
    cache = Cache(tmp_path)
    cache.apply([(5, "e", "p9")])
    return cache


def test_a_page_goes_if_one_of_its_tags_changed_after_it_began(cache: Cache) -> None:
    for name, tags in {"hat": "5 a p1", "bag": "5 a p2", "huge": "5 a any", "untagged": "", "fresh": "6 a p1"}.items():
        store(cache, name, tags)
    cache.apply([(5, "e", "p9"), (6, "f", "p1 lists")])
    store(cache, "late", "5 a lists")
    assert list_kept(cache) == ["bag", "fresh", "untagged"]


def test_an_outdated_page_stays_for_those_who_waited_for_it_but_only_once(cache: Cache) -> None:
    store(cache, "hat", "4 a p1", age_s=0)
    assert (list_kept(cache), list_kept(cache, NOW + 1)) == (["hat"], [])
    store(cache, "hat", "4 a p1", age_s=0)
    assert list_kept(cache) == []


def test_after_a_restore_only_pages_of_the_present_position_stay(cache: Cache) -> None:
    for position in (5, 6, 7):
        store(cache, f"at-{position}", f"{position} a p1")
    cache.apply([])
    cache.apply([(6, "x", "p9")])
    assert list_kept(cache) == ["at-6"]
    store(cache, "from-a-peer", "7 a p1")
    cache.apply([(6, "x", "p9")])
    assert list_kept(cache) == ["at-6"]


def test_pages_of_both_releases_stay_until_a_deployment_has_ended(cache: Cache) -> None:
    store(cache, "old", "5 a p1")
    store(cache, "new", "5 b p1")
    for release in "aabb" * RELEASE_POLLS:
        cache.see_release(release)
    assert list_kept(cache) == ["new", "old"]
    for release in "b" * RELEASE_POLLS:
        cache.see_release(release)
    assert list_kept(cache) == ["new"]


def test_without_the_log_pages_stay_in_an_outage_but_not_while_the_shop_works(
    cache: Cache, capsys: pytest.CaptureFixture[str]
) -> None:
    follower = Follower(cache, f"http://127.0.0.1:{free_port()}/")
    store(cache, "old", "5 a p1", age_s=900)
    follower.poll(NOW - 3 * BLIND_S)
    store(cache, "copied", "5 a p3", age_s=1, age_at_peer_s=900)
    follower.poll(NOW)
    assert (list_kept(cache), capsys.readouterr().err) == (["copied", "old"], "")
    store(cache, "new", "5 a p2", age_s=1)
    follower.poll(NOW)
    follower.poll(NOW)
    assert list_kept(cache) == ["copied", "new"]
    assert capsys.readouterr().err.count("cannot read the purge log") == 1
