"""Conformance checks for the S3 features that the platform relies on. S3-compatible servers differ in them."""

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
from thems_jobs.clients.s3.connection import FAILURES, connect, describe_failure, get_ca_file
from thems_jobs.core.schema.store import Store
from thems_jobs.tls import create_context

NAME = "Größe 1+1 & 50%.jpg"  # users choose file names
TEXT = b"a picture"
PARTS, PART = 11 << 20, 5 << 20  # bytes; 5 MiB is S3's minimum part size
LOCKED_S = 4


@dataclass(frozen=True)
class TestLocation:
    """The bucket and key prefix in which checks create their objects."""

    s3: Minio
    tls: ssl.SSLContext
    url: str
    bucket: str
    prefix: str = ""
    is_public: bool = False  # anonymous reads are intended

    def put(self, name: str, text: bytes = TEXT) -> str | None:
        """Write an object and return its version ID."""
        return self.s3.put_object(self.bucket, self.prefix + name, io.BytesIO(text), len(text)).version_id

    def get(self, name: str, version: str | None = None) -> bytes:
        """Read an object."""
        response = self.s3.get_object(self.bucket, self.prefix + name, version_id=version)
        try:
            return response.read()
        finally:
            response.close()

    def fetch_anonymous_status(self, method: str, path: str, **headers: str) -> int:
        """Return the HTTP status of a request without credentials."""
        web = urllib3.PoolManager(timeout=10, retries=False, ssl_context=self.tls)
        url = path if "://" in path else f"{self.url}/{self.bucket}/{path}"
        return web.request(method, url, headers=headers, body=TEXT if method == "PUT" else None).status


@dataclass(frozen=True)
class ConformanceCheck:
    """A required S3 behaviour. `run` returns "" on success, else the observed behaviour; client errors fail too."""

    name: str
    needed_for: str
    run: Callable[[TestLocation], str]


def _reads(location: TestLocation) -> str:
    location.put(NAME)
    return "" if location.get(NAME) == TEXT else "different bytes were returned"


def _lists(location: TestLocation) -> str:
    for name in ("list/a", "list/b/c"):
        location.put(name)
    seen = [
        found.object_name
        for found in location.s3.list_objects(location.bucket, f"{location.prefix}list/", recursive=True)
    ]
    return "" if seen == [f"{location.prefix}list/a", f"{location.prefix}list/b/c"] else f"it lists {seen}"


def _one_writer_wins(location: TestLocation) -> str:
    url = location.s3.presigned_put_object(location.bucket, f"{location.prefix}once", timedelta(minutes=1))
    first, second = (location.fetch_anonymous_status("PUT", url, **{"If-None-Match": "*"}) for _ in range(2))
    return "" if (first, second) == (200, 412) else f"two conditional writes of one key returned {first} and {second}"


def _denies_anonymous(location: TestLocation) -> str:
    location.put("private")
    paths = {"GET": f"{location.prefix}private", "PUT": f"{location.prefix}mine", "DELETE": f"{location.prefix}private"}
    if location.is_public:
        del paths["GET"]
    open_to = [
        method for method, path in paths.items() if location.fetch_anonymous_status(method, path) not in (401, 403)
    ]
    return f"without a key, {' and '.join(open_to)} are allowed" if open_to else ""


def _accepts_multipart(location: TestLocation) -> str:
    location.s3.put_object(location.bucket, f"{location.prefix}parts", io.BytesIO(bytes(PARTS)), -1, part_size=PART)
    size = location.s3.stat_object(location.bucket, f"{location.prefix}parts").size
    return "" if size == PARTS else f"{PARTS} bytes were written, {size} are there"


def _keeps_versions(location: TestLocation) -> str:
    location.s3.set_bucket_versioning(location.bucket, VersioningConfig(ENABLED))
    first = location.put("logo", b"the shop's")
    location.put("logo", b"a thief's")
    location.s3.remove_object(location.bucket, f"{location.prefix}logo")
    listed = location.s3.list_objects(location.bucket, f"{location.prefix}logo", include_version=True)
    present = first in [version.version_id for version in listed]
    return (
        ""
        if present and location.get("logo", first) == b"the shop's"
        else "the overwritten and deleted version is lost"
    )


def _locks(location: TestLocation) -> str:
    until = datetime.now(UTC) + timedelta(seconds=LOCKED_S)
    name = f"{location.prefix}locked"
    put = location.s3.put_object(
        location.bucket, name, io.BytesIO(TEXT), len(TEXT), retention=Retention(COMPLIANCE, until)
    )  # fmt: skip
    with suppress(S3Error):
        location.s3.remove_object(location.bucket, name, put.version_id)
        return "a locked object was deleted during its retention period"
    time.sleep(max(0.0, (until - datetime.now(UTC)).total_seconds()) + 1)
    location.s3.remove_object(location.bucket, name, put.version_id)
    return ""


def _public(location: TestLocation) -> str:
    location.put("open.jpg")
    location.s3.set_bucket_policy(location.bucket, json.dumps(public_read_policy(location.bucket)))
    seen = [
        location.fetch_anonymous_status(method, path)
        for method, path in (("GET", "open.jpg"), ("GET", ""), ("DELETE", "open.jpg"))
    ]
    return "" if seen[0] == 200 and {*seen[1:]} <= {401, 403} else f"reading, listing and deleting returned {seen}"


def _expires(location: TestLocation) -> str:
    url = location.s3.presigned_get_object(location.bucket, f"{location.prefix}{NAME}", timedelta(seconds=1))
    time.sleep(2.5)
    return (
        "" if location.fetch_anonymous_status("GET", url) in (400, 401, 403) else "an expired presigned URL still works"
    )


def _keeps_lifecycle_rule(location: TestLocation) -> str:
    location.s3.set_bucket_lifecycle(location.bucket, version_expiry_rule(7))
    return "" if location.s3.get_bucket_lifecycle(location.bucket) else "the lifecycle rule was not stored"


QUICK_CHECKS = (
    ConformanceCheck("objects are returned unchanged", "everything", _reads),
    ConformanceCheck("objects are listed by prefix", "finding backups", _lists),
    ConformanceCheck("conditional writes (If-None-Match) work", "concurrent uploads", _one_writer_wins),
    ConformanceCheck("anonymous access is denied", "everything but public images", _denies_anonymous),
)
ALL_CHECKS = (
    *QUICK_CHECKS,
    ConformanceCheck("multipart uploads of unknown length work", "backups", _accepts_multipart),
    ConformanceCheck("presigned URLs expire", "purchased downloads", _expires),
    ConformanceCheck("a bucket can be public and read-only", "public images", _public),
    ConformanceCheck("versioning retains replaced objects", "buckets with version_retention_days", _keeps_versions),
    ConformanceCheck("lifecycle rules are stored", "buckets with version_retention_days", _keeps_lifecycle_rule),
    ConformanceCheck("locked objects cannot be deleted", "buckets with object_lock_days", _locks),
)


def run_checks(store: Store, endpoint: str, bucket: str = "") -> dict[ConformanceCheck, str]:
    """Run the conformance checks. Return the observed deviation for each, "" if it passed.

    With `bucket`, run only the quick checks there and clean up. Otherwise run all checks in temporary buckets.
    """
    s3, tls = connect(store, endpoint), create_context(get_ca_file(store))
    if bucket:
        is_public = bucket in store.buckets and store.buckets[bucket].public
        location = TestLocation(s3, tls, endpoint, bucket, f"thems-doctor/{secrets.token_hex(4)}/", is_public)
        try:
            return {check: _run_check(check, location) for check in QUICK_CHECKS}
        finally:
            _empty(location)
    found = dict[ConformanceCheck, str]()
    with (
        _temporary_bucket(s3, tls, endpoint, locking=False) as plain,
        _temporary_bucket(s3, tls, endpoint, locking=True) as locking,
    ):
        for check in ALL_CHECKS:
            found[check] = _run_check(check, locking if check.run is _locks else plain)
    return found


def _run_check(check: ConformanceCheck, location: TestLocation) -> str:
    try:
        return check.run(location)
    except FAILURES as error:
        return describe_failure(error)


@contextmanager
def _temporary_bucket(s3: Minio, tls: ssl.SSLContext, endpoint: str, locking: bool) -> Iterator[TestLocation]:
    location = TestLocation(s3, tls, endpoint, f"thems-contract-{secrets.token_hex(4)}")
    with suppress(*FAILURES):  # the checks then report the failure
        s3.make_bucket(location.bucket, object_lock=locking)
    try:
        yield location
    finally:
        _empty(location)
        with suppress(*FAILURES):
            s3.remove_bucket(location.bucket)


def _empty(location: TestLocation) -> None:
    """Delete all test objects, with all their versions."""
    with suppress(*FAILURES):
        for found in list(
            location.s3.list_objects(location.bucket, location.prefix, recursive=True, include_version=True)
        ):
            location.s3.remove_object(location.bucket, str(found.object_name), found.version_id)
