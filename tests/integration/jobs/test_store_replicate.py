"""The store-replicate command between two real S3 servers."""

import gzip
import io
import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from concurrent.futures import Future
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
import yaml
from minio import Minio
from minio.versioningconfig import VersioningConfig

from tests.integration.clients.test_backups import complete_backup, source
from tests.support.balancer_lab import log_in_to
from tests.support.platform_files import whole_example, without_database
from tests.support.s3_server import KEY, USERS, key_of, login, s3_server, store_in
from tests.support.sample_clusters import SETTINGS
from tests.support.sample_database_tier import PLATFORM
from thems_jobs.clients.backups.journal import RELEASES
from thems_jobs.clients.releases.archives import RETAINED_IN_BUCKET
from thems_jobs.clients.s3 import Buckets
from thems_jobs.clock import Stopped, SystemClock
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.facts import Unknown
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.replication import (
    CLOCK_MARGIN_S,
    MAX_LAG_S,
    METADATA_BACKUP_PREFIX,
    SITE_KEY,
    SYNCED_KEY,
    WRITER_KEY,
    ReplicationResult,
    SyncMarker,
)
from thems_jobs.core.roles.database.archive import format_folder
from thems_jobs.core.schema.database import BackupConfig, Database
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.shop import Administrator, ShopConfig, Uploads
from thems_jobs.core.schema.store import BucketConfig, Store, StoreCluster
from thems_jobs.core.shop.purge import PurgeResult
from thems_jobs.errors import Refused, Unreachable
from thems_jobs.jobs.purge import find_versions, purge_at, read
from thems_jobs.jobs.store_replicate import (
    Parameters,
    fetch_replica_synced_at,
    fetch_sync_marker,
    fetch_synced_at,
    replicate,
    replicate_metadata,
)
from thems_jobs.ops.connect import open_backups
from thems_jobs.ops.replica_writer import ReplicationPair

pytestmark = pytest.mark.timeout(300)
BUCKETS = {
    "uploads": BucketConfig(public=True, version_retention_days=9),
    "backups": BucketConfig(version_retention_days=9),
}
FILM = bytes(range(256)) * (9 << 12)  # 9 MiB


@dataclass
class Places:
    """The primary store and its replica, whose key (user `shop`) cannot delete noncurrent versions."""

    home: Minio
    away: Minio
    platform: Path

    def run(self, *options: str, exit_code: int = 0) -> str:
        """Run the command and return its output."""
        done = subprocess.run(self.command(*options), capture_output=True, text=True, check=False, timeout=200)
        assert done.returncode == exit_code, done.stdout + done.stderr
        return done.stdout or done.stderr

    def change_replica(self, **settings: str) -> "Places":
        """Return the same places with a second platform file, which has these settings in `store.replica`."""
        document = yaml.safe_load(self.platform.read_text())
        document["store"]["replica"] |= settings
        other = self.platform.with_name(f"{uuid4()}.yaml")
        other.write_text(yaml.safe_dump(document))
        return replace(self, platform=other)

    def command(self, *options: str) -> list[str]:
        program = Path(sys.executable).with_name("thems-jobs")
        return [str(program), "store-replicate", "--platform", str(self.platform), *options]


def put(
    s3: Minio, bucket: str, name: str, content: bytes = b"a picture", kind: str = "image/jpeg", **more: str
) -> None:
    s3.put_object(bucket, name, io.BytesIO(content), len(content), kind, metadata=dict(more))


def names(s3: Minio, bucket: str, prefix: str = "") -> set[str]:
    found = {str(one.object_name) for one in s3.list_objects(bucket, prefix, recursive=True)}
    return {name for name in found if not name.startswith("thems-copy/")}


def content(s3: Minio, bucket: str, name: str, version: str | None = None) -> bytes:
    answer = s3.get_object(bucket, name, version_id=version)
    answer.decode_content = False
    try:
        return answer.read()
    finally:
        answer.close()


@pytest.fixture(scope="module")
def places(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Places]:
    USERS["shop"].append("backups")
    here, there = tmp_path_factory.mktemp("home"), tmp_path_factory.mktemp("away")
    with s3_server(here) as home, s3_server(there) as away:
        for folder, endpoint in ((here, home), (there, away)):
            Buckets(store_in(folder), f"http://{endpoint}").ensure(BUCKETS)
        (here / "copy-key").write_text(key_of("shop"))
        yield Places(login(home, "thems"), login(away, "thems"), platform_with(here, home, away))
    USERS["shop"].remove("backups")


def platform_with(folder: Path, home: str, away: str) -> Path:
    """Write a platform file with a primary store and its replica, and the secrets that it names."""
    document = yaml.safe_load(without_database())
    document.pop("reach", None)
    document["proxmox"].pop("ca_file", None)
    document["store"] = {
        "key_file": "store-key", "endpoint": f"http://{home}",
        "buckets": {"uploads": {"public": True, "version_retention_days": 9}, "backups": {"version_retention_days": 9}},
        "replica": {"endpoint": f"http://{away}", "user": "shop", "key_file": "copy-key"},
    }  # fmt: skip
    for name in re.findall(r"_file: (\S+)", yaml.safe_dump(document)):
        if not (folder / name).exists():
            (folder / name).write_text(KEY)
        (folder / name).chmod(0o600)
    (folder / "platform.yaml").write_text(yaml.safe_dump(document))
    return folder / "platform.yaml"


def test_the_replica_follows_the_store_and_is_reported_in_sync(places: Places) -> None:
    month = time.strftime("%Y/%m", time.gmtime())
    old = {f"2019/0{number % 9 + 1}/hat {number} é.jpg" for number in range(40)}
    for name in old:
        put(places.home, "uploads", name, name.encode())
    put(places.home, "uploads", f"{month}/film.mp4", FILM, "video/mp4", **{"Cache-Control": "max-age=9"})
    put(places.home, "uploads", f"{month}/page.css", gzip.compress(b"a {}"), "text/css", **{"Content-Encoding": "gzip"})
    put(places.home, "backups", "shop-db-1-20261201T010000Z", b"sealed", "application/octet-stream", Member="shop-db-1")
    assert "Dry run: 43 to copy and 0 to delete in the replica." in places.run("--dry-run")
    assert not [*places.away.list_objects("uploads"), *places.away.list_objects("backups")], "a dry run wrote"
    assert "The replica is in sync: 43 of 43; 43 copied." in places.run()
    assert "The replica is in sync: 43 of 43.\n" in places.run(), "something was copied again"
    assert names(places.away, "uploads") == names(places.home, "uploads")
    film = places.away.stat_object("uploads", f"{month}/film.mp4")
    assert (film.content_type, (film.metadata or {})["cache-control"]) == ("video/mp4", "max-age=9")
    assert content(places.away, "uploads", f"{month}/film.mp4") == FILM
    assert gzip.decompress(content(places.away, "uploads", f"{month}/page.css")) == b"a {}"
    backup = places.away.stat_object("backups", "shop-db-1-20261201T010000Z").metadata or {}
    assert {key.lower(): value for key, value in backup.items()}["x-amz-meta-member"] == "shop-db-1"

    put(places.home, "uploads", f"{month}/page.css", b"b {}", "text/css")
    replaced = min(old)
    put(places.home, "uploads", replaced, replaced.encode()[::-1])
    places.home.remove_object("uploads", f"{month}/film.mp4")
    assert "2 to copy and 1 to delete" in places.run("--incremental", "--loop-minutes", "60", "--dry-run")
    assert "objects in the replica: 42 of 42; 2 copied; 1 deleted." in places.run("--incremental")
    assert content(places.away, "uploads", replaced) == replaced.encode()[::-1]
    kept = places.away.list_objects("uploads", f"{month}/film", include_version=True)
    (version,) = [one.version_id for one in kept if not one.is_delete_marker]
    assert content(places.away, "uploads", f"{month}/film.mp4", version) == FILM, "the deleted version is lost"


def test_a_lost_store_deletes_nothing_in_its_replica_and_is_restored_from_it(places: Places) -> None:
    places.run(exit_code=seed_objects(places))
    put(places.away, "backups", "thems-copy/own")  # our own objects must not hide that all others would be deleted
    before = {name: content(places.away, "uploads", name) for name in names(places.away, "uploads")}
    for bucket in BUCKETS:
        for name in names(places.home, bucket):
            places.home.remove_object(bucket, name)
    put(places.home, "uploads", "2026/12/new.jpg")  # the shop goes on
    assert "replica-delete-limit" in places.run("--dry-run", exit_code=5)
    assert "and 0 to delete in object storage." in places.run("--from-replica", "--dry-run")
    assert names(places.home, "uploads") == {"2026/12/new.jpg"}, "a dry run restored objects"
    told = places.run(exit_code=5)
    assert f"replication would delete {len(before)} objects" in " ".join(told.split())
    assert names(places.away, "uploads") == {*before, "2026/12/new.jpg"}
    assert names(places.away, "backups")

    put(places.away, "uploads", "2026/12/from-abroad.jpg")
    told = places.run("--from-replica")
    assert "Object storage has" in told
    assert {name: content(places.home, "uploads", name) for name in before} == before
    assert names(places.home, "uploads") == {*before, "2026/12/new.jpg", "2026/12/from-abroad.jpg"}
    assert "copied" not in places.run(), "restored objects were replicated again"


def seed_objects(places: Places) -> int:
    """Upload some objects, whichever tests ran before, and return the expected exit code."""
    for number in range(10):
        put(places.home, "uploads", f"2020/01/{number}.jpg")
    put(places.home, "backups", "shop-db-1-20261202T010000Z")
    put(places.home, "uploads", "2020/02/film.mp4", FILM * 8, "video/mp4")
    return 0


def test_purge_deletes_from_the_replica_too(places: Places, tmp_path: Path) -> None:
    for s3 in (places.home, places.away):
        for name in ("2023/01/hat.jpg", "2023/01/hat-300x200.jpg", "2023/01/hatter.jpg"):
            put(s3, "uploads", name)
    (tmp_path / "platform.yaml").write_text(whole_example())
    store, buckets = read_platform(places.platform, {}).store, {"uploads": BucketConfig(public=True, path="/pictures/")}
    assert store
    platform = replace(read_platform(tmp_path / "platform.yaml", {}), store=replace(store, buckets=BUCKETS | buckets))
    found = find_versions(platform, read(platform, ["/pictures/2023/01/hat.jpg"]))
    assert purge_at(platform, log_in_to([], tmp_path), {}, found) == [PurgeResult("the replica", "", False)]
    for s3 in (places.home, places.away):
        assert names(s3, "uploads", "2023/01/") == {"2023/01/hatter.jpg"}


def test_killed_anywhere_the_next_run_finishes(places: Places) -> None:
    for number in range(150):
        put(places.home, "uploads", f"2021/{number % 12 + 1:02}/{number}.jpg", os.urandom(20_000))
    for after_s in (1.5, 2.5, 4):
        with subprocess.Popen(places.command(), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as run:
            time.sleep(after_s)
            run.send_signal(signal.SIGKILL)
    assert "The replica is in sync" in places.run()
    for name in names(places.home, "uploads", "2021/"):
        assert content(places.away, "uploads", name) == content(places.home, "uploads", name)


def add_segments(s3: Minio, hours_ago: int, count: int = 1) -> set[str]:
    """Upload objects to the binlog archive's folder of that hour, and return their names."""
    added = {f"shop-db-binlog/{format_folder(time.time() - 3600 * hours_ago)}{uuid4()}" for _ in range(count)}
    for name in added:
        put(s3, "archive", name)
    return added


def test_the_binlog_archive_is_replicated_by_the_hour_and_follows_its_retention(places: Places) -> None:
    store = read_platform(places.platform, {}).store
    assert store
    assert store.replica
    replica = replace(store.replica, user="thems", key_file=store.key_file)
    store = replace(store, buckets={"archive": BucketConfig()}, replica=replica)
    cluster = replace(SETTINGS, backup=BackupConfig(bucket="archive", keep_daily=3))
    platform = replace(PLATFORM, database=Database(1000, cluster=cluster), store=store)

    def run(**options: bool) -> tuple[set[str], bool]:
        """Return the replica's objects after a run, and whether it held deletions back."""
        result = replicate(platform, Parameters(**options), SystemClock())
        assert result.exit is not ExitCode.HALTED, result
        return names(places.away, "archive"), bool(result.refusals)

    def remove(gone: Iterable[str]) -> None:
        for name in gone:
            places.home.remove_object("archive", name)

    backups = {f"shop-db-1-2026120{day}T010000Z" for day in range(1, 10)}
    for s3 in (places.home, places.away):
        s3.make_bucket("archive")
    for name in backups:
        put(places.home, "archive", name)
    expired, kept = add_segments(places.home, 24 * 5, 30), add_segments(places.home, 24, 100)
    assert run() == (backups | expired | kept, False)
    new, late = add_segments(places.home, 0), add_segments(places.home, 30)
    assert run(incremental=True)[0] >= new
    assert not late & names(places.away, "archive"), "an incremental pass has listed the whole archive"
    remove(expired)
    everything = backups | kept | new | late
    assert run() == (everything, False)
    remove(sorted(backups)[:4])
    assert run() == (everything, True), "the segments have raised the limit for backups"
    remove(everything)
    assert run() == run(incremental=True) == (everything, True)
    rebuilt = add_segments(places.home, 0)
    assert run() == (everything | rebuilt, True)


def test_a_key_that_could_destroy_the_replica_is_reported(places: Places) -> None:
    told = places.change_replica(user="thems", key_file="store-key").run("--json", exit_code=5)
    assert "can delete object versions and suspend versioning" in json.dumps(json.loads(told)["warnings"])


def test_a_rejected_key_says_what_to_check(places: Places) -> None:
    assert "Check the access key" in " ".join(places.change_replica(user="nobody").run(exit_code=4).split())


def test_an_unreachable_replica_is_a_refusal(places: Places) -> None:
    places.change_replica(endpoint="http://127.0.0.1:9").run(exit_code=4)


@pytest.mark.nightly
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, for a disk of its own")
def test_a_full_replica_is_reported_and_replication_resumes_when_there_is_space(places: Places, tmp_path: Path) -> None:
    for number in range(4):
        put(places.home, "uploads", f"2020/01/{number}.mp4", os.urandom(12 << 20))
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=40m", "copy", tmp_path], check=True)
    try:
        with s3_server(tmp_path) as full:
            Buckets(store_in(tmp_path), f"http://{full}").ensure(BUCKETS)
            copy = replace(places.change_replica(endpoint=f"http://{full}"), away=login(full, "thems"))
            assert "The replica is out of sync" in copy.run(exit_code=6)
            subprocess.run(["mount", "-o", "remount,size=400m", tmp_path], check=True)
            assert "The replica is in sync" in copy.run()
    finally:
        subprocess.run(["umount", "--lazy", tmp_path], check=True)


@dataclass
class Sites:
    """Two sites with the same bucket and the same secrets. Each has its own object storage."""

    old: Platform
    new: Platform
    old_s3: Minio
    new_s3: Minio
    replica: Minio
    bucket: str

    def list_versions(self) -> set[tuple[str | None, str | None]]:
        """Return every version and delete marker in the replica."""
        found = self.replica.list_objects(self.bucket, recursive=True, include_version=True)
        return {(one.object_name, one.version_id) for one in found}

    def expect_refusal(self, site: Platform, words: str, **options: Any) -> None:
        """Assert that a run of this site is refused, and changes nothing in the replica."""
        before = self.list_versions()
        with pytest.raises(Refused, match=words) as caught:
            run_at(site, **options)
        assert (caught.value.reference, self.list_versions()) == ("replica-other-writer", before)


def run_at(site: Platform, **options: Any) -> ReplicationResult:
    return replicate(site, Parameters(**options), SystemClock())


@pytest.fixture(scope="module")
def third_store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with s3_server(tmp_path_factory.mktemp("third")) as endpoint:
        yield endpoint


@pytest.fixture
def sites(places: Places, third_store: str, tmp_path: Path) -> Sites:
    """The old site has replicated a.jpg."""
    store, bucket = read_platform(places.platform, {}).store, f"media-{uuid4().hex[:8]}"
    assert store
    assert store.replica
    buckets = {bucket: BucketConfig(public=True, path="/pictures/", version_retention_days=9)}
    store = replace(store, buckets=buckets, replica=replace(store.replica, user="thems", key_file=store.key_file))
    assert store.replica
    for endpoint in (store.endpoint, store.replica.endpoint, f"http://{third_store}"):
        Buckets(store, endpoint).ensure(buckets)
    (tmp_path / "platform.yaml").write_text(whole_example())
    old = replace(read_platform(tmp_path / "platform.yaml", {}), store=store)
    put(places.home, bucket, "a.jpg")
    run_at(old)
    new = replace(old, store=replace(store, endpoint=f"http://{third_store}"))
    return Sites(old, new, places.home, login(third_store, "thems"), places.away, bucket)


def test_a_returning_site_changes_nothing_in_the_replica_until_it_fails_back(sites: Sites, tmp_path: Path) -> None:
    """Follows docs/how-to/disaster-recovery.md: no upload is lost at either site."""
    put(sites.old_s3, sites.bucket, "last-minute.jpg")  # the primary fails before this is replicated
    sites.expect_refusal(sites.new, "never replicated")
    assert "This site is now the replica's writer" in run_at(sites.new, take_over=True).message
    put(sites.new_s3, sites.bucket, "from-there.jpg")
    run_at(sites.new)
    assert isinstance(fetch_sync_marker(sites.new), SyncMarker)

    for options in ({}, {"incremental": True}, {"max_delete": 1000}, {"dry_run": True}):
        sites.expect_refusal(sites.old, "is its writer since .* --take-over", **options)
    assert "replica-other-writer" in str(fetch_sync_marker(sites.old))
    found = find_versions(sites.old, read(sites.old, ["/pictures/from-there.jpg"]))
    assert "may still have it" in str(purge_at(sites.old, log_in_to([], tmp_path), {}, found))
    assert names(sites.replica, sites.bucket) == {"a.jpg", "from-there.jpg"}

    run_at(sites.old, from_replica=True)
    put(sites.new_s3, sites.bucket, "from-there-too.jpg")
    run_at(sites.new)
    run_at(sites.old, take_over=True)
    sites.expect_refusal(sites.new, "is its writer")
    assert "The replica is in sync: 4 of 4; 1 copied." in run_at(sites.old, incremental=True).message


class HastyClock(SystemClock):
    """A clock that skips the pause between two passes, after calling `between`. `offset_s` is added to the time."""

    def __init__(self, offset_s: float = 0.0, between: Callable[[], object] = lambda: None) -> None:
        super().__init__()
        self.offset_s, self.between = offset_s, between

    def now(self) -> float:
        return super().now() + self.offset_s

    def wait(self, calls: Collection["Future[Any]"], timeout_s: float) -> None:  # noqa: ARG002
        self.between()
        self.offset_s += timeout_s


def with_shop(sites: Sites) -> Platform:
    """Return the old site, with a shop that uploads to the bucket."""
    administrator = Administrator("anna", "anna@example.com", "password")
    uploads = Uploads(sites.bucket, "files", "shop")
    shop = ShopConfig("https://shop.example.com", "site.yaml", "key", administrator, "folder", uploads=uploads)
    return replace(sites.old, shop=shop)


def test_a_pass_copies_new_uploads_wherever_they_are_and_deletes_only_this_month_s(sites: Sites) -> None:
    new = {"2024/03/a.jpg", "invoices/1.pdf", "b.jpg", "woocommerce_uploads/a.pdf", "a/b/c/d/e.css"}
    for name in (*new, "2024/03/gone.jpg"):
        put(sites.old_s3, sites.bucket, name)
    put(sites.old_s3, sites.bucket, "a.jpg", b"retouched")
    assert "; 7 copied." in run_at(with_shop(sites), incremental=True).message
    assert content(sites.replica, sites.bucket, "a.jpg") == b"retouched"
    sites.old_s3.remove_object(sites.bucket, "2024/03/gone.jpg")
    assert run_at(with_shop(sites), incremental=True).message == "Recent objects in the replica: 6 of 6."
    assert names(sites.replica, sites.bucket) == {*new, "a.jpg", "2024/03/gone.jpg"}


def test_the_lag_counts_from_the_last_pass_that_copied_everything(sites: Sites) -> None:
    site, first = with_shop(sites), fetch_synced_at(sites.old)
    assert isinstance(first, float)
    assert isinstance(fetch_synced_at(sites.new), Unknown)
    assert site.store
    assert site.store.replica
    away = replace(site, store=replace(site.store, replica=replace(site.store.replica, endpoint="http://127.0.0.1:9")))
    with pytest.raises(Unreachable):
        replicate(away, Parameters(incremental=True), HastyClock(100))
    for options in ({"dry_run": True}, {"from_replica": True}):
        replicate(site, Parameters(**options), HastyClock(100))
    sites.old_s3.make_bucket(lacking := f"{sites.bucket}-too")
    put(sites.old_s3, lacking, "b.jpg")
    more = replace(site, store=replace(site.store, buckets={**site.store.buckets, lacking: BucketConfig(public=True)}))
    assert replicate(more, Parameters(incremental=True), HastyClock(100)).exit is ExitCode.HALTED
    assert fetch_synced_at(away) == first

    replicate(site, Parameters(incremental=True), HastyClock(100), for_s=200)
    later = fetch_synced_at(site)
    assert isinstance(later, float)
    assert later > first + 200
    assert len([*sites.old_s3.list_objects(sites.bucket, SYNCED_KEY, include_version=True)]) == 1


def with_buckets(sites: Sites, **buckets: BucketConfig) -> Store:
    """Return the old site's object storage with other buckets, whose names get a prefix, and create them."""
    assert sites.old.store
    assert sites.old.store.replica
    store = replace(sites.old.store, buckets={f"{sites.bucket}-{name}": one for name, one in buckets.items()})
    for endpoint in (store.endpoint, sites.old.store.replica.endpoint):
        Buckets(store, endpoint).ensure(store.buckets)
    return store


def test_the_passes_leave_no_versions_in_a_bucket_with_object_lock(sites: Sites) -> None:
    store = with_buckets(sites, backups=BucketConfig(object_lock_days=1), releases=BucketConfig())
    site, (locked, _) = replace(sites.old, store=store), store.buckets
    put(sites.old_s3, locked, SYNCED_KEY, b"1000")  # by an earlier version
    assert fetch_synced_at(site) == 1000
    replicate(site, Parameters(incremental=True), HastyClock(), for_s=200)
    assert fetch_synced_at(site) != 1000
    versions = [len([*sites.old_s3.list_objects(name, SYNCED_KEY, include_version=True)]) for name in store.buckets]
    assert versions == [1, 1]


def list_backup_files(prefix: str, days: Iterable[int]) -> set[str]:
    return {f"{prefix}1-202612{day:02}T010000Z{suffix}" for day in days for suffix in (".tar.gz", ".json")}


def test_what_retention_deletes_needs_no_confirmation(sites: Sites) -> None:
    store = with_buckets(sites, backups=BucketConfig(), releases=BucketConfig())
    backups, releases = store.buckets
    settings = BackupConfig(bucket=backups, keep_daily=7, keep_weekly=0, keep_monthly=0)
    site = replace(PLATFORM, database=Database(1000, cluster=replace(SETTINGS, backup=settings)), store=store)
    archives = [f"{number:064x}.tar.gz" for number in range(RETAINED_IN_BUCKET + 10)]
    for bucket, added in ((backups, list_backup_files("shop-db-", range(1, 11))), (releases, archives)):
        for name in added:
            put(sites.old_s3, bucket, name)

    def remove(days: Iterable[int], old: Iterable[str]) -> list[str]:
        """Delete backups and archives. Return the buckets in which the replica keeps them."""
        for bucket, gone in ((backups, list_backup_files("shop-db-", days)), (releases, old)):
            for name in gone:
                sites.old_s3.remove_object(bucket, name)
        run_at(site, incremental=True)
        return [name for name in store.buckets if names(sites.replica, name) != names(sites.old_s3, name)]

    assert remove([], []) == remove([1, 2, 3], archives[:5]) == []
    assert remove([4, 5], archives[5:11]) == [backups, releases], "fewer are left than retention keeps"


def test_release_archives_that_a_recovery_point_needs_count_towards_the_delete_limit(
    sites: Sites, tmp_path: Path
) -> None:
    store = with_buckets(sites, releases=BucketConfig())
    (bucket,), settings = store.buckets, BackupConfig(folder=str(tmp_path))
    site = replace(PLATFORM, database=Database(1000, cluster=replace(SETTINGS, backup=settings)), store=store)
    backups, releases = open_backups(site, tmp_path), [f"{number:064x}" for number in range(RETAINED_IN_BUCKET + 8)]
    assert backups
    backups.save("shop-db-3", source(complete_backup()))
    for number, release in enumerate(releases):
        put(sites.old_s3, bucket, f"{release}.tar.gz")
        backups.journal.append(RELEASES, time.time() - (9 * 86400 if number < 9 else 99) + number, release, "")
    run_at(site)
    for gone, is_held_back in ((releases[:4], False), (releases[-4:], True)):
        for release in gone:
            sites.old_s3.remove_object(bucket, f"{release}.tar.gz")
        assert bool(run_at(site, incremental=True).refusals) is is_held_back


def test_the_metadata_backups_in_the_replica_follow_their_retention(sites: Sites, tmp_path: Path) -> None:
    assert sites.old.store
    folder, prefix = tmp_path / "names", f"{sites.old.name}-store-"
    folder.mkdir()
    cluster = StoreCluster("store", "ca", "ca-key", metadata_backup_folder=str(folder))
    pair = ReplicationPair(sites.old)
    pair.platform = replace(sites.old, store=replace(sites.old.store, cluster=cluster))

    def mirror(*days: int) -> set[str]:
        """Return the replica's files, once the control node has the backups of these days."""
        for path in folder.iterdir():
            path.unlink()
        for name in list_backup_files(prefix, days):
            (folder / name).write_text("names")
        replicate_metadata(pair, sites.bucket, time.time())
        listed = sites.replica.list_objects(sites.bucket, METADATA_BACKUP_PREFIX)
        return {str(one.object_name).removeprefix(METADATA_BACKUP_PREFIX) for one in listed}

    assert mirror(*range(1, 21)) == mirror() == list_backup_files(prefix, range(1, 21)), "a new control node"
    assert mirror(*range(6, 21)) == list_backup_files(prefix, range(6, 21))


def test_the_delete_limit_counts_the_whole_bucket_in_a_pass_that_lists_only_this_month(sites: Sites) -> None:
    month = time.strftime("%Y/%m", time.gmtime())
    photo = [f"{month}/hat-{size}.jpg" for size in range(8)]
    for name in (*photo, *(f"2019/01/{number}.jpg" for number in range(80))):
        put(sites.old_s3, sites.bucket, name)
    later = HastyClock(2 * CLOCK_MARGIN_S)  # no object counts as new any more
    replicate(with_shop(sites), Parameters(), later)
    for name in photo[:4]:
        sites.old_s3.remove_object(sites.bucket, name)
    assert "4 deleted" in replicate(with_shop(sites), Parameters(incremental=True), later).message
    for name in names(sites.old_s3, sites.bucket):
        sites.old_s3.remove_object(sites.bucket, name)
    assert replicate(with_shop(sites), Parameters(incremental=True), later).refusals, "the bucket was emptied"
    assert names(sites.replica, sites.bucket, month) == {*photo[4:]}


def test_the_passes_go_on_while_deletions_wait_for_confirmation(sites: Sites) -> None:
    for number in range(9):
        put(sites.replica, sites.bucket, f"2019/01/lost-{number}.jpg")  # only the night's full sync lists them
    clock = HastyClock(86400, between=lambda: put(sites.old_s3, sites.bucket, f"{month}/later.jpg"))
    month = time.strftime("%Y/%m", time.gmtime(clock.now()))
    result = replicate(with_shop(sites), Parameters(incremental=True), clock, for_s=100)
    assert (result.exit, len(result.refusals)) == (ExitCode.DEGRADED, 1)
    assert f"{month}/later.jpg" in names(sites.replica, sites.bucket)


def test_the_replica_alone_tells_since_when_uploads_fail_although_the_binlog_arrives(sites: Sites) -> None:
    assert sites.old.store
    archive, lacking = f"{sites.bucket}-archive", f"{sites.bucket}-too"
    for s3, bucket in ((sites.old_s3, archive), (sites.replica, archive), (sites.old_s3, lacking)):
        s3.make_bucket(bucket)
    store = replace(sites.old.store, buckets={**sites.old.store.buckets, archive: BucketConfig()})
    broken = replace(store, buckets={**store.buckets, lacking: BucketConfig(public=True)})
    database = Database(1000, cluster=replace(SETTINGS, backup=BackupConfig(bucket=archive)))
    clock, began = HastyClock(), time.time()

    def run(own: Store) -> float:
        """Make a pass ten minutes after the last. Return up to which of them the replica says that it is complete."""
        clock.offset_s += 600
        put(sites.old_s3, archive, segment := f"shop-db-binlog/{format_folder(clock.now())}{uuid4()}")
        replicate(replace(PLATFORM, database=database, store=own), Parameters(incremental=True), clock)
        return round(
            (fetch_replica_synced_at(replace(own, endpoint="http://127.0.0.1:9"), archive, segment) - began) / 600
        )

    assert fetch_replica_synced_at(store, archive, "") == 0
    assert [run(own) for own in (store, store, store, broken, broken, store, store)] == [1, 1, 2, 3, 3, 3, 6]


def test_slow_scans_are_spaced_out_but_keep_the_lag_below_its_limit(sites: Sites) -> None:
    class SlowClock(HastyClock):
        def is_stopping(self) -> bool:  # each pass asks
            self.offset_s += 35
            return False

    lags, seen = list[float](), set[float]()

    def measure() -> None:
        at = fetch_synced_at(sites.old)
        assert isinstance(at, float)
        lags.append(clock.now() - at)
        seen.add(at)

    replicate(with_shop(sites), Parameters(incremental=True), clock := SlowClock(between=measure), for_s=900)
    assert 1 < len(seen) < len(lags) / 2
    assert max(lags) < MAX_LAG_S


@pytest.mark.parametrize("jump_s", [0, 86400], ids=["by day", "a full sync becomes due"])
def test_a_large_object_does_not_hold_up_the_passes(sites: Sites, monkeypatch: pytest.MonkeyPatch, jump_s: int) -> None:
    """The link is so slow that the film arrives only after the run's time is over."""
    link, put_object, orders = threading.Event(), Minio.put_object, list[str]()

    def put_slowly(s3: Minio, bucket: str, name: str, *more: Any, **options: Any) -> object:
        assert name != "film.mp4" or link.wait(120)
        return put_object(s3, bucket, name, *more, **options)

    def go_on() -> None:
        if not link.is_set():
            clock.offset_s += jump_s
            assert names(sites.replica, sites.bucket) == {"a.jpg", "expired", *orders}
            orders.append(f"order-{len(orders)}")
            put(sites.old_s3, sites.bucket, orders[-1])
        if len(orders) == 4:
            link.set()

    put(sites.old_s3, sites.bucket, "film.mp4", FILM)
    put(sites.replica, sites.bucket, "expired")
    monkeypatch.setattr(Minio, "put_object", put_slowly)
    result = replicate(sites.old, Parameters(incremental=True), clock := HastyClock(between=go_on), for_s=100)
    assert (result.exit, result.message) == (ExitCode.OK, "Recent objects in the replica: 6 of 6; 5 copied; 1 deleted.")
    assert content(sites.replica, sites.bucket, "film.mp4") == FILM


def test_a_drill_and_a_dry_run_leave_the_writer_alone(sites: Sites) -> None:
    before = sites.list_versions()
    assert "1 to copy" in run_at(sites.new, take_over=True, dry_run=True).message
    run_at(sites.new, from_replica=True)
    assert (sites.list_versions(), names(sites.new_s3, sites.bucket)) == (before, {"a.jpg"})
    sites.expect_refusal(sites.new, "is its writer")
    assert "in sync" in run_at(sites.old).message


def test_during_an_interrupted_takeover_no_site_writes(sites: Sites) -> None:
    clock = SystemClock()
    clock.stop()
    with pytest.raises(Stopped):
        replicate(sites.new, Parameters(take_over=True), clock)
    sites.expect_refusal(sites.new, "has not finished", max_delete=1000)
    sites.expect_refusal(sites.old, "is its writer")
    run_at(sites.new, take_over=True)
    assert "in sync: 1 of 1." in run_at(sites.new).message


def test_a_replica_of_an_earlier_version_is_adopted_by_the_site_that_replicates(sites: Sites) -> None:
    sites.replica.remove_object(sites.bucket, WRITER_KEY)
    sites.old_s3.remove_object(sites.bucket, SITE_KEY)
    run_at(sites.new, dry_run=True)
    assert "Object storage has 1" in run_at(sites.new, from_replica=True).message
    assert run_at(sites.old, incremental=True).exit is ExitCode.OK
    sites.expect_refusal(sites.new, "is its writer")


def test_a_new_bucket_changes_neither_the_site_nor_the_writer(sites: Sites) -> None:
    def add_bucket(site: Platform) -> Platform:
        assert site.store
        return replace(site, store=replace(site.store, buckets={"added": BucketConfig(), **site.store.buckets}))

    for s3 in (sites.old_s3, sites.new_s3, sites.replica):
        s3.make_bucket("added")
    sites.expect_refusal(add_bucket(sites.new), "is its writer")
    assert not [*sites.replica.list_objects("added")]
    assert "in sync" in run_at(add_bucket(sites.old)).message


def test_a_refused_site_exits_with_4_and_takes_over_by_the_named_option(places: Places) -> None:
    put(places.away, "uploads", WRITER_KEY, b"[]")
    refused = subprocess.run(places.command("--incremental"), capture_output=True, text=True, check=False)
    assert (refused.returncode, "--take-over" in refused.stderr) == (4, True), refused.stderr
    assert "now the replica's writer" in " ".join(places.run("--take-over").split())


def test_the_replicas_buckets_can_have_a_prefix(places: Places) -> None:
    document = yaml.safe_load(places.platform.read_text())
    document["store"]["buckets"] = {"photos": {}}
    document["store"]["replica"] |= {"user": "thems", "key_file": "store-key", "bucket_prefix": "acme-"}
    prefixed = replace(places, platform=places.platform.with_name("prefixed.yaml"))
    prefixed.platform.write_text(yaml.safe_dump(document))
    places.home.make_bucket("photos")
    for name in ("hat.jpg", "bag.jpg"):
        put(places.home, "photos", name)
    put(places.home, "photos", SITE_KEY, uuid4().hex.encode())
    said = " ".join(prefixed.run(exit_code=ExitCode.HALTED).split())
    assert "there is no bucket acme-photos" in said
    assert "0 of 2" in said, "the site's own ID is not counted"
    for option in ("--from-replica", "--take-over"):
        assert "no bucket acme-photos" in " ".join(prefixed.run(option, exit_code=ExitCode.REFUSED).split())
    places.away.make_bucket("acme-photos")
    assert "bucket acme-photos is not versioned" in " ".join(prefixed.run(exit_code=5).split())
    places.home.remove_object("photos", "bag.jpg")
    assert "1 deleted" in prefixed.run(exit_code=5)
    places.home.remove_object("photos", "hat.jpg")
    prefixed.run("--from-replica")
    assert names(places.home, "photos") == names(places.away, "acme-photos") == {"hat.jpg"}
    places.away.set_bucket_versioning("acme-photos", VersioningConfig("Enabled"))
    put(places.home, "photos", "scarf.jpg")
    assert "not versioned" not in " ".join(prefixed.run(exit_code=5).split()), "only its first objects are not"
