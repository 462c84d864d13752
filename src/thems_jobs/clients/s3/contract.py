"""What we rely on at an S3 endpoint, as promises that are tried there. Servers that call themselves S3 differ."""

import io
import json
import secrets
import ssl
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import urllib3
from minio import Minio
from minio.commonconfig import COMPLIANCE, ENABLED
from minio.error import S3Error
from minio.retention import Retention
from minio.versioningconfig import VersioningConfig

from thems_jobs.clients.s3.buckets import public_read_policy, version_expiry_rule
from thems_jobs.clients.s3.connection import FAILURES, connect
from thems_jobs.core.schema.platform import Store
from thems_jobs.tls import create_context

NAME = "Größe 1+1 & 50%.jpg"  # names come from people
TEXT = b"a picture"
PARTS, PART = 11 << 20, 5 << 20  # bytes; S3 takes no smaller parts
LOCKED_S = 4


@dataclass(frozen=True)
class TestLocation:
    """Where promises are tried: a bucket, and what the names of our objects there begin with."""

    s3: Minio
    tls: ssl.SSLContext
    url: str
    bucket: str
    prefix: str = ""

    def put(self, name: str, text: bytes = TEXT) -> str | None:
        """Write an object; return its version."""
        return self.s3.put_object(self.bucket, self.prefix + name, io.BytesIO(text), len(text)).version_id

    def get(self, name: str, version: str | None = None) -> bytes:
        """Read an object."""
        answer = self.s3.get_object(self.bucket, self.prefix + name, version_id=version)
        try:
            return answer.read()
        finally:
            answer.close()

    def fetch_anonymous_status(self, method: str, path: str, **headers: str) -> int:
        """Return how the endpoint answers without our key."""
        web = urllib3.PoolManager(timeout=10, retries=False, ssl_context=self.tls)
        url = path if "://" in path else f"{self.url}/{self.bucket}/{path}"
        return web.request(method, url, headers=headers, body=TEXT if method == "PUT" else None).status


@dataclass(frozen=True)
class ConformanceCheck:
    """One thing that we rely on. `kept` returns what was seen instead, or ""; any error of the client counts, too."""

    name: str
    needed_for: str
    kept: Callable[[TestLocation], str]


def _reads(place: TestLocation) -> str:
    place.put(NAME)
    return "" if place.get(NAME) == TEXT else "other bytes came back"


def _lists(place: TestLocation) -> str:
    for name in ("list/a", "list/b/c"):
        place.put(name)
    seen = [found.object_name for found in place.s3.list_objects(place.bucket, f"{place.prefix}list/", recursive=True)]
    return "" if seen == [f"{place.prefix}list/a", f"{place.prefix}list/b/c"] else f"it lists {seen}"


def _one_writer_wins(place: TestLocation) -> str:
    url = place.s3.presigned_put_object(place.bucket, f"{place.prefix}once", timedelta(minutes=1))
    first, second = (place.fetch_anonymous_status("PUT", url, **{"If-None-Match": "*"}) for _ in range(2))
    return "" if (first, second) == (200, 412) else f"two writers of one name were answered {first} and {second}"


def _denies_anonymous(place: TestLocation) -> str:
    place.put("private")
    paths = {"GET": f"{place.prefix}private", "PUT": f"{place.prefix}mine", "DELETE": f"{place.prefix}private"}
    open_to = [method for method, path in paths.items() if place.fetch_anonymous_status(method, path) not in (401, 403)]
    return f"without a key, {' and '.join(open_to)} are allowed" if open_to else ""


def _accepts_multipart(place: TestLocation) -> str:
    place.s3.put_object(place.bucket, f"{place.prefix}parts", io.BytesIO(bytes(PARTS)), -1, part_size=PART)
    size = place.s3.stat_object(place.bucket, f"{place.prefix}parts").size
    return "" if size == PARTS else f"{PARTS} bytes were written, {size} are there"


def _keeps_versions(place: TestLocation) -> str:
    place.s3.set_bucket_versioning(place.bucket, VersioningConfig(ENABLED))
    first = place.put("logo", b"the shop's")
    place.put("logo", b"a thief's")
    place.s3.remove_object(place.bucket, f"{place.prefix}logo")
    listed = place.s3.list_objects(place.bucket, f"{place.prefix}logo", include_version=True)
    there = first in [version.version_id for version in listed]
    return "" if there and place.get("logo", first) == b"the shop's" else "what was replaced and deleted is gone"


def _locks(place: TestLocation) -> str:
    until = datetime.now(UTC) + timedelta(seconds=LOCKED_S)
    name = f"{place.prefix}locked"
    put = place.s3.put_object(
        place.bucket, name, io.BytesIO(TEXT), len(TEXT), retention=Retention(COMPLIANCE, until)
    )  # fmt: skip
    with suppress(S3Error):
        place.s3.remove_object(place.bucket, name, put.version_id)
        return "a locked object was deleted before its time"
    time.sleep(max(0.0, (until - datetime.now(UTC)).total_seconds()) + 1)
    place.s3.remove_object(place.bucket, name, put.version_id)
    return ""


def _public(place: TestLocation) -> str:
    place.put("open.jpg")
    place.s3.set_bucket_policy(place.bucket, json.dumps(public_read_policy(place.bucket)))
    seen = [
        place.fetch_anonymous_status(method, path)
        for method, path in (("GET", "open.jpg"), ("GET", ""), ("DELETE", "open.jpg"))
    ]
    return "" if seen[0] == 200 and {*seen[1:]} <= {401, 403} else f"reading, listing and deleting are answered {seen}"


def _expires(place: TestLocation) -> str:
    url = place.s3.presigned_get_object(place.bucket, f"{place.prefix}{NAME}", timedelta(seconds=1))
    time.sleep(2.5)
    return (
        ""
        if place.fetch_anonymous_status("GET", url) in (400, 401, 403)
        else "an address is good for longer than it says"
    )


def _keeps_lifecycle_rule(place: TestLocation) -> str:
    place.s3.set_bucket_lifecycle(place.bucket, version_expiry_rule(7))
    return "" if place.s3.get_bucket_lifecycle(place.bucket) else "it forgets the rule"


QUICK_CHECKS = (
    ConformanceCheck("objects come back as they were", "everything", _reads),
    ConformanceCheck("objects are listed by the beginning of their names", "finding backups", _lists),
    ConformanceCheck(
        "of two writers of one name, the second is refused", "uploads on two web machines at once", _one_writer_wins
    ),
    ConformanceCheck("nobody reads or writes without a key", "everything but pictures", _denies_anonymous),
)
ALL_CHECKS = (
    *QUICK_CHECKS,
    ConformanceCheck("objects are written in parts, of any length", "backups", _accepts_multipart),
    ConformanceCheck("addresses that are signed for a while end", "files that a customer has bought", _expires),
    ConformanceCheck("a bucket can be read by everybody, and only read", "pictures (public)", _public),
    ConformanceCheck(
        "what is replaced or deleted can be brought back", "buckets with old_versions_days", _keeps_versions
    ),
    ConformanceCheck("old versions are removed by a rule", "buckets with old_versions_days", _keeps_lifecycle_rule),
    ConformanceCheck("locked objects cannot be deleted", "buckets with locked_days", _locks),
)


def run_checks(store: Store, endpoint: str, bucket: str = "") -> dict[ConformanceCheck, str]:
    """Try what we rely on; return by promise what was seen instead, or "" if it is kept.

    With a bucket, try only what takes no time, and leave nothing there. Without one, try all in buckets of our own.
    """
    s3, tls = connect(store, endpoint), create_context(store.ca_file)
    if bucket:
        place = TestLocation(s3, tls, endpoint, bucket, f"thems-doctor/{secrets.token_hex(4)}/")
        try:
            return {promise: _run_check(promise, place) for promise in QUICK_CHECKS}
        finally:
            _empty(place)
    found = dict[ConformanceCheck, str]()
    with (
        _temporary_bucket(s3, tls, endpoint, locking=False) as plain,
        _temporary_bucket(s3, tls, endpoint, locking=True) as locking,
    ):
        for promise in ALL_CHECKS:
            found[promise] = _run_check(promise, locking if promise.kept is _locks else plain)
    return found


def _run_check(promise: ConformanceCheck, place: TestLocation) -> str:
    try:
        return promise.kept(place)
    except FAILURES as error:
        return " ".join(str(error).split())[:200]


@contextmanager
def _temporary_bucket(s3: Minio, tls: ssl.SSLContext, endpoint: str, locking: bool) -> Iterator[TestLocation]:
    place = TestLocation(s3, tls, endpoint, f"thems-contract-{secrets.token_hex(4)}")
    with suppress(*FAILURES):  # then each promise says what is wrong
        s3.make_bucket(place.bucket, object_lock=locking)
    try:
        yield place
    finally:
        _empty(place)
        with suppress(*FAILURES):
            s3.remove_bucket(place.bucket)


def _empty(place: TestLocation) -> None:
    """Remove all our objects, with all their versions."""
    with suppress(*FAILURES):
        for found in list(place.s3.list_objects(place.bucket, place.prefix, recursive=True, include_version=True)):
            place.s3.remove_object(place.bucket, str(found.object_name), found.version_id)
