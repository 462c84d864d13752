"""The platform file's buckets on a real S3 server, and the permissions of each S3 user."""

import io
import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import requests
from minio import Minio
from minio.commonconfig import ENABLED
from minio.error import S3Error
from minio.versioningconfig import SUSPENDED, VersioningConfig

from tests.support.s3_server import login, s3_server, store_in
from tests.support.waiting import eventually
from thems_jobs.clients.releases import Archives
from thems_jobs.clients.releases.archives import RETAINED, RETAINED_IN_BUCKET
from thems_jobs.clients.s3 import Buckets, Objects
from thems_jobs.clients.s3.objects import is_locked_error
from thems_jobs.core.schema.store import BucketConfig
from thems_jobs.errors import Transient

pytestmark = pytest.mark.python313

DECLARED = {
    "uploads": BucketConfig(public=True, version_retention_days=30), "releases": BucketConfig(),
    "backups": BucketConfig(object_lock_days=14),
}  # fmt: skip


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with s3_server(tmp_path_factory.mktemp("s3")) as endpoint:
        Buckets(store_in(tmp_path_factory.mktemp("key")), f"http://{endpoint}").ensure(DECLARED)
        yield endpoint


def put(client: Minio, bucket: str, name: str, text: bytes = b"picture") -> str | None:
    return client.put_object(bucket, name, io.BytesIO(text), len(text)).version_id


def refused(effect: Callable[[], object]) -> bool:
    with pytest.raises(S3Error) as refusal:
        effect()
    return refusal.value.code == "AccessDenied"


def test_ensure_is_idempotent_and_follows_the_platform_file(endpoint: str, tmp_path: Path) -> None:
    jobs, own = Buckets(store_in(tmp_path), f"http://{endpoint}"), login(endpoint, "thems")
    for _ in range(2):
        jobs.ensure(DECLARED)
    assert {bucket.name for bucket in own.list_buckets()} >= DECLARED.keys()
    assert own.get_bucket_versioning("uploads").status == ENABLED
    jobs.ensure({"drafts": BucketConfig(public=True, version_retention_days=3)})
    rules = own.get_bucket_lifecycle("drafts")
    assert rules is not None
    assert [rule.noncurrent_version_expiration.noncurrent_days for rule in rules.rules] == [3]  # type: ignore[union-attr]
    for bucket in (BucketConfig(), BucketConfig(public=True, version_retention_days=3), BucketConfig()):
        jobs.ensure({"notes": bucket})
    assert own.get_bucket_lifecycle("notes") is None
    assert own.get_bucket_versioning("notes").status == SUSPENDED
    put(own, "notes", "secret")
    assert requests.get(f"http://{endpoint}/notes/secret", timeout=5).status_code == 403


def test_anonymous_users_read_uploads_by_name_and_nothing_else(endpoint: str) -> None:
    put(login(endpoint, "thems"), "releases", "1.zip")
    put(login(endpoint, "shop"), "uploads", "2026/a.jpg")
    url = f"http://{endpoint}/uploads"
    assert requests.get(f"{url}/2026/a.jpg", timeout=5).content == b"picture"
    assert requests.get(f"http://{endpoint}/releases/1.zip", timeout=5).status_code == 403
    for method, path in (("GET", "/"), ("GET", "?versions"), ("PUT", "/b.jpg"), ("DELETE", "/2026/a.jpg")):
        assert requests.request(method, url + path, timeout=5).status_code == 403, (method, path)


def test_a_stolen_key_of_the_shop_reaches_no_other_bucket_and_destroys_no_old_version(endpoint: str) -> None:
    thief = login(endpoint, "shop")
    first = put(thief, "uploads", "logo.png", b"the shop's")
    put(thief, "uploads", "logo.png", b"the thief's")
    thief.remove_object("uploads", "logo.png")
    for forbidden in (
        lambda: thief.remove_object("uploads", "logo.png", first),
        lambda: thief.set_bucket_versioning("uploads", VersioningConfig(SUSPENDED)),
        lambda: thief.delete_bucket_policy("uploads"),
        lambda: thief.delete_bucket_lifecycle("uploads"),
        lambda: list(thief.list_objects("backups")),
        lambda: thief.get_object("releases", "1.zip"),
        lambda: put(thief, "releases", "2.zip"),
        lambda: thief.make_bucket("mine"),
    ):
        assert refused(forbidden)
    assert login(endpoint, "thems").get_object("uploads", "logo.png", version_id=first).data == b"the shop's"


def test_even_the_jobs_cannot_delete_a_backup_under_object_lock(endpoint: str) -> None:
    jobs = login(endpoint, "thems")
    version = put(jobs, "backups", "night.tar")
    with pytest.raises(S3Error) as refusal:
        jobs.remove_object("backups", "night.tar", version)
    assert is_locked_error(refusal.value)
    assert jobs.get_object("backups", "night.tar", version_id=version).data == b"picture"


def test_a_store_that_rejects_the_key_is_named(endpoint: str, tmp_path: Path) -> None:
    with pytest.raises(Transient, match=endpoint):
        Buckets(store_in(tmp_path, "wrong"), f"http://{endpoint}").ensure(DECLARED)


def test_a_hundred_releases_leave_the_newest_and_those_that_the_platform_needs(endpoint: str, tmp_path: Path) -> None:
    store, own = store_in(tmp_path, shop=BucketConfig()), login(endpoint, "thems")
    archives = Archives(tmp_path / "releases", Objects(store, "shop", [f"http://{endpoint}"]))
    made = list[str]()
    for number in range(RETAINED_IN_BUCKET + 10):
        made.append(archives.build([("index.php", str(number).encode())]))
        archives.upload(made[-1], needed=made[:2])
        if number == 0:
            put(own, "shop", "notes.txt")
            put(own, "shop", "by-hand.tar.gz")
    left = {str(found.object_name) for found in own.list_objects("shop")} - {"notes.txt", "by-hand.tar.gz"}
    assert len(left) <= RETAINED_IN_BUCKET + 2
    assert {f"{name}.tar.gz" for name in [*made[:2], *made[-5:]]} <= left
    assert len(list((tmp_path / "releases").glob("*.tar.gz"))) == RETAINED + 2
    assert all(map(archives.is_cached, made[:2])), "without a bucket, the cache is all that the control node has"
    with archives.open(made[0]) or io.BytesIO() as first:  # as in a rollback
        assert first.read()
    assert {"notes.txt", "by-hand.tar.gz"} <= {str(found.object_name) for found in own.list_objects("shop")}


@pytest.mark.parametrize("kept", [0, 100, -1])
def test_a_truncated_download_of_a_release_is_not_cached(endpoint: str, tmp_path: Path, kept: int) -> None:
    objects = Objects(store_in(tmp_path, cut=BucketConfig()), "cut", [f"http://{endpoint}"])
    builder, agent = Archives(tmp_path / "builder", objects), Archives(tmp_path / "agent", objects)
    release = builder.build([("index.php", os.urandom(1000))])
    whole = (builder.folder / f"{release}.tar.gz").read_bytes()
    agent.cache_archive(release, io.BytesIO(whole[:kept]))
    assert not [*agent.folder.iterdir()]
    builder.upload(release)
    with agent.open(release) or io.BytesIO() as archive:
        assert archive.read() == whole


def test_objects_deleted_after_a_recovery_point_come_back(endpoint: str, tmp_path: Path) -> None:
    Buckets(store_in(tmp_path), f"http://{endpoint}").ensure({"revived": BucketConfig(version_retention_days=3)})
    s3, objects = login(endpoint, "thems"), Objects(store_in(tmp_path), "revived", [f"http://{endpoint}"])
    for name in ("kept", "2026/ż d.jpg", "reused", "overwritten", "deleted before"):
        put(s3, "revived", name, b"old")
    s3.remove_object("revived", "deleted before")
    point = int(time.time())
    eventually(lambda: time.time() > point + 1, "the second does not end", 5)
    for name in ("2026/ż d.jpg", "reused"):
        s3.remove_object("revived", name)
    for name in ("reused", "overwritten", "added", "added and deleted"):
        put(s3, "revived", name, b"new")
    s3.remove_object("revived", "added and deleted")
    assert [objects.revive(point), objects.revive(point)] == [2, 0]
    found = {name: s3.get_object("revived", name).read() for name in objects.list_keys("", "")}
    assert found == {"kept": b"old", "2026/ż d.jpg": b"old", "reused": b"old", "overwritten": b"new", "added": b"new"}
