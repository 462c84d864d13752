"""One side of S3 replication: lists objects in parallel, and reads and writes them unchanged."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from io import BytesIO
from typing import BinaryIO, cast

from minio.commonconfig import ENABLED
from minio.datatypes import Object
from minio.error import S3Error
from minio.versioningconfig import VersioningConfig

from thems_jobs.clients.s3.buckets import Buckets
from thems_jobs.clients.s3.connection import connect, find_reachable_endpoint, translate_s3_errors
from thems_jobs.core.replication import METADATA_PREFIX, ObjectEntry
from thems_jobs.core.schema.store import Store

CONCURRENCY = 16  # parallel requests; each takes 0.25 s to a distant site
LEVELS = 2  # prefix levels listed in parallel, as in YEAR/MONTH/
PART_SIZE = 64 << 20  # bytes; larger objects use multipart upload
SOURCE_ETAG_HEADER = "x-amz-meta-thems-etag"  # on multipart objects: the ETag of the source object
COPIED_HEADERS = ("cache-control", "content-disposition", "content-encoding", "content-language", "x-amz-meta-")
MISSING = ("NoSuchKey", "NoSuchObject", "NoSuchBucket", "MethodNotAllowed")
DENIED = "AccessDenied"
PROBE_KEY = f"{METADATA_PREFIX}nothing"  # never exists


@dataclass(frozen=True)
class Content:
    """An object being replicated. `kind` is its Content-Type."""

    stream: BinaryIO
    size: int
    etag: str
    kind: str
    headers: Mapping[str, str]


class ReplicationEndpoint:
    """The buckets of one S3 service. Every method raises Unreachable or Transient on failure."""

    def __init__(self, store: Store, endpoints: Sequence[str]) -> None:
        self.endpoint, self.name_bucket = find_reachable_endpoint(endpoints), store.name_bucket
        self._s3, self._buckets = connect(store, self.endpoint, CONCURRENCY), Buckets(store, self.endpoint)

    def list_objects(
        self, bucket: str, prefixes: Iterable[str] = ("",), skip: str = ""
    ) -> dict[str, ObjectEntry] | None:
        """Return all objects under these prefixes, by key; None if the bucket does not exist.

        The top-level folder `skip` is listed only as far as `prefixes` name parts of it.
        """
        found, folders = dict[str, ObjectEntry](), [*prefixes]
        with self._use(bucket, "its objects cannot be listed") as actual, ThreadPoolExecutor(CONCURRENCY) as pool:
            if not self._s3.bucket_exists(actual):
                return None
            for level in range(LEVELS + 1):
                lists = [*pool.map(partial(self._list, actual, level == LEVELS), folders)]
                folders = [folder for _, below in lists for folder in below if folder != skip]
                for entries, _ in lists:
                    found |= entries
        return found

    def _list(self, bucket: str, recursive: bool, folder: str) -> tuple[dict[str, ObjectEntry], list[str]]:
        """Return (objects, sub-prefixes) under a prefix. With `recursive`, return the objects at any depth."""
        entries, below = dict[str, ObjectEntry](), list[str]()
        for found in self._s3.list_objects(bucket, folder, recursive=recursive):
            name = str(found.object_name)
            if not name.endswith("/"):  # skip the directory markers that some tools write
                entries[name] = ObjectEntry(
                    found.size or 0, found.etag or "", found.last_modified.timestamp() if found.last_modified else 0.0
                )
            elif name != folder:
                below.append(name)
        return entries, below

    @contextmanager
    def open_object(self, bucket: str, name: str) -> Iterator[Content]:
        """Yield an object as a stream of its stored bytes, without decoding."""
        with (
            self._use(bucket, f"{name} cannot be read") as actual,
            closing(self._s3.get_object(actual, name, request_headers={"Accept-Encoding": "identity"})) as response,
        ):
            response.decode_content = False
            headers = {key.lower(): value for key, value in response.headers.items()}
            yield Content(
                cast(BinaryIO, response), int(headers["content-length"]), headers.get("etag", "").strip('"'),
                headers.get("content-type", ""),
                {key: value for key, value in headers.items() if key.startswith(COPIED_HEADERS) and value.isascii()},
            )  # fmt: skip

    def write(self, bucket: str, name: str, content: Content) -> bool:
        """Write an object with its source's headers. Return whether the bucket is versioned.

        Raise Transient if the upload fails; the previous object is then unchanged.
        """
        source_etag = {SOURCE_ETAG_HEADER: content.etag} if "-" in content.etag or content.size > PART_SIZE else {}
        with self._use(bucket, f"{name} cannot be written") as actual:
            put = self._s3.put_object(
                actual, name, content.stream, content.size, content.kind, metadata={**content.headers, **source_etag},
                part_size=PART_SIZE, num_parallel_uploads=1,
            )  # fmt: skip
        return put.version_id is not None

    def fetch_header(self, bucket: str, name: str, header: str) -> str:
        """Return a header (lower case) of an object, or "" if it has none."""
        with self._use(bucket, f"{name} cannot be inspected") as actual:
            metadata = self._s3.stat_object(actual, name).metadata or {}
        return next((str(value) for key, value in metadata.items() if key.lower() == header), "")

    def has_bucket(self, bucket: str) -> bool:
        """Return whether a bucket exists."""
        with self._use(bucket, "it cannot be found") as actual:
            return self._s3.bucket_exists(actual)

    def has_object(self, bucket: str, name: str) -> bool:
        """Return whether an object currently exists."""
        with self._use(bucket, f"{name} cannot be inspected") as actual:
            try:
                self._s3.stat_object(actual, name)
            except S3Error as error:
                if error.code in MISSING:
                    return False
                raise
        return True

    def remove(self, bucket: str, name: str) -> None:
        """Delete an object. A versioned bucket retains its versions."""
        with self._use(bucket, f"{name} cannot be deleted") as actual:
            self._s3.remove_object(actual, name)

    def find_protection_gap(self, bucket: str) -> str:
        """Return how an attacker with the access key could destroy a bucket's data, or "" if that is impossible.

        The permission to delete versions is probed with a key that does not exist. Settings are written unchanged.
        """
        with self._use(bucket, "its deletion protection cannot be checked") as actual:
            some = next((found for found in self._s3.list_objects(actual, recursive=True) if found.object_name), None)
            if some and not (self._has_version(actual, some) or self._has_version(actual, self._find_newest(actual))):
                return f"bucket {actual} is not versioned on the replica: enable versioning (the next copy shows it)"
            if ways := " and ".join(self._list_ways_to_destroy(actual, is_versioned=bool(some))):
                return f"the key can {ways} in bucket {actual} on the replica: revoke that permission"
            if self._buckets.is_minio() and not self._has_object_lock(actual):
                return f"bucket {actual} on the replica needs Object Lock enabled, because it is MinIO: recreate it"
        return ""

    def _has_version(self, bucket: str, found: Object) -> bool:
        """The key may not read the bucket's setting. An object from before versioning has no version."""
        return self._s3.stat_object(bucket, str(found.object_name)).version_id not in (None, "null")

    def _find_newest(self, bucket: str) -> Object:
        listed: Iterable[Object] = self._s3.list_objects(bucket, recursive=True)
        return max(listed, key=lambda found: found.last_modified.timestamp() if found.last_modified else 0.0)

    def _list_ways_to_destroy(self, bucket: str, is_versioned: bool) -> list[str]:
        s3, found = self._s3, list[str]()
        with _unless_denied():
            s3.remove_object(bucket, PROBE_KEY, "null")
            found.append("delete object versions")
        with _unless_denied():
            if is_versioned:
                s3.set_bucket_versioning(bucket, VersioningConfig(ENABLED))
                found.append("suspend versioning")
        with _unless_denied():
            if rules := s3.get_bucket_lifecycle(bucket):
                s3.set_bucket_lifecycle(bucket, rules)
                found.append("change the lifecycle rules")
        return found

    def _has_object_lock(self, bucket: str) -> bool:
        """The key may not read that setting. MinIO rejects a lock mode without a date, and its reason shows it."""
        try:
            self._s3.put_object(bucket, PROBE_KEY, BytesIO(), 0, metadata={"x-amz-object-lock-mode": "GOVERNANCE"})
        except S3Error as error:
            return "missing ObjectLockConfiguration" not in (error.message or "")
        return True

    def read_internal(self, bucket: str, name: str) -> bytes | None:
        """Return a small replication metadata object, or None if it does not exist."""
        with self._use(bucket, f"{name} cannot be read") as actual:
            try:
                with closing(self._s3.get_object(actual, name)) as response:
                    return response.read()
            except S3Error as error:
                if error.code in MISSING:
                    return None
                raise

    def write_internal(self, bucket: str, name: str, stream: BinaryIO, size: int) -> None:
        """Write a replication metadata object."""
        self.write(bucket, name, Content(stream, size, "", "application/octet-stream", {}))

    def overwrite_internal(self, bucket: str, name: str, text: bytes) -> None:
        """Write a replication metadata object that changes often. Delete its old versions, if the key may."""
        with self._use(bucket, f"{name} cannot be written") as actual:
            new = self._s3.put_object(actual, name, BytesIO(text), len(text)).version_id
            with suppress(S3Error):  # the bucket's lifecycle rule deletes them later
                for old in self._s3.list_objects(actual, name, include_version=True) if new else ():
                    if old.object_name == name and old.version_id != new and str(old.is_latest).lower() != "true":
                        self._s3.remove_object(actual, name, old.version_id)

    @contextmanager
    def _use(self, bucket: str, message: str) -> Iterator[str]:
        """Yield a bucket's name at this service, and translate errors."""
        actual = self.name_bucket(bucket)
        with translate_s3_errors(f"bucket {actual} at {self.endpoint}", message):
            yield actual


@contextmanager
def _unless_denied() -> Iterator[None]:
    """Skip the rest of the block if the key lacks the permission for a request, or the service the feature."""
    try:
        yield
    except S3Error as error:
        if error.code not in (DENIED, "NotImplemented"):
            raise
