"""One of two stores that are to have the same objects: lists them quickly, and gives and takes them as they are."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from typing import BinaryIO, cast

from minio.error import S3Error

from thems_jobs.clients.s3.connection import connect, find_reachable_endpoint, translate_s3_errors
from thems_jobs.core.replication import METADATA_PREFIX, ObjectEntry
from thems_jobs.core.schema.platform import Store

CONCURRENCY = 16  # requests; far away, each takes a quarter of a second
LEVELS = 2  # of folders that are listed at the same time, as YEAR/MONTH/
PART_SIZE = 64 << 20  # bytes; larger objects are sent in parts
SOURCE_ETAG_HEADER = "x-amz-meta-thems-etag"  # of an object in parts: the ETag that it had where it was copied from
COPIED_HEADERS = ("cache-control", "content-disposition", "content-encoding", "content-language", "x-amz-meta-")
MISSING = ("NoSuchKey", "NoSuchObject", "NoSuchBucket", "MethodNotAllowed")
DENIED = "AccessDenied"
PROBE_KEY = f"{METADATA_PREFIX}nothing"  # there is never such an object


@dataclass(frozen=True)
class Content:
    """An object on its way to another store."""

    stream: BinaryIO
    size: int
    etag: str
    kind: str
    headers: Mapping[str, str]


class ReplicationEndpoint:
    """All buckets of one store. Every method raises Unreachable or Transient if the store does not do it."""

    def __init__(self, store: Store, endpoints: Sequence[str]) -> None:
        self.endpoint = find_reachable_endpoint(endpoints)
        self._s3 = connect(store, self.endpoint, CONCURRENCY)

    def list_objects(self, bucket: str, prefixes: Iterable[str] = ("",)) -> dict[str, ObjectEntry] | None:
        """Return all objects whose names begin with one of these; None if there is no such bucket."""
        found, folders = dict[str, ObjectEntry](), [*prefixes]
        with self._translate_errors(bucket, "its objects cannot be listed"), ThreadPoolExecutor(CONCURRENCY) as pool:
            if not self._s3.bucket_exists(bucket):
                return None
            for level in range(LEVELS + 1):
                lists = [*pool.map(partial(self._list, bucket, level == LEVELS), folders)]
                folders = [folder for _, below in lists for folder in below]
                for entries, _ in lists:
                    found |= entries
        return found

    def _list(self, bucket: str, whole: bool, folder: str) -> tuple[dict[str, ObjectEntry], list[str]]:
        """Return the objects in a folder, and the folders in it; or, of the `whole`, all objects at any depth."""
        entries, below = dict[str, ObjectEntry](), list[str]()
        for found in self._s3.list_objects(bucket, folder, recursive=whole):
            name = str(found.object_name)
            if not name.endswith("/"):  # what some tools write for a folder
                entries[name] = ObjectEntry(
                    found.size or 0, found.etag or "", found.last_modified.timestamp() if found.last_modified else 0.0
                )
            elif name != folder:
                below.append(name)
        return entries, below

    @contextmanager
    def open_object(self, bucket: str, name: str) -> Iterator[Content]:
        """Give an object as it comes, byte by byte as it is kept."""
        with (
            self._translate_errors(bucket, f"{name} cannot be read"),
            closing(self._s3.get_object(bucket, name, request_headers={"Accept-Encoding": "identity"})) as answer,
        ):
            answer.decode_content = False
            headers = {key.lower(): value for key, value in answer.headers.items()}
            yield Content(
                cast(BinaryIO, answer), int(headers["content-length"]), headers.get("etag", "").strip('"'),
                headers.get("content-type", ""),
                {key: value for key, value in headers.items() if key.startswith(COPIED_HEADERS) and value.isascii()},
            )  # fmt: skip

    def write(self, bucket: str, name: str, content: Content) -> bool:
        """Write an object as it was elsewhere; return whether the one before it is kept as an old version.

        Raise Transient, and keep what there was, if it does not arrive as it was sent.
        """
        noted = {SOURCE_ETAG_HEADER: content.etag} if "-" in content.etag or content.size > PART_SIZE else {}
        with self._translate_errors(bucket, f"{name} cannot be written"):
            put = self._s3.put_object(
                bucket, name, content.stream, content.size, content.kind, metadata={**content.headers, **noted},
                part_size=PART_SIZE, num_parallel_uploads=1,
            )  # fmt: skip
        return put.version_id is not None

    def fetch_source_etag(self, bucket: str, name: str) -> str:
        """Return the ETag that an object had where it was copied from, or "" if that was not noted."""
        with self._translate_errors(bucket, f"{name} cannot be looked at"):
            metadata = self._s3.stat_object(bucket, name).metadata or {}
        return next((str(value) for key, value in metadata.items() if key.lower() == SOURCE_ETAG_HEADER), "")

    def has_object(self, bucket: str, name: str) -> bool:
        """Return whether there is such an object now."""
        with self._translate_errors(bucket, f"{name} cannot be looked at"):
            try:
                self._s3.stat_object(bucket, name)
            except S3Error as error:
                if error.code in MISSING:
                    return False
                raise
        return True

    def remove(self, bucket: str, name: str) -> None:
        """Delete an object; its versions stay where the bucket keeps them."""
        with self._translate_errors(bucket, f"{name} cannot be deleted"):
            self._s3.remove_object(bucket, name)

    def find_protection_gap(self, bucket: str) -> str:
        """Return how somebody who has our key could destroy what is in a bucket, or "" if he could not.

        Removing old versions is tried with one that does not exist.
        """
        with self._translate_errors(bucket, "it does not say how well it is guarded"):
            some = next((found for found in self._s3.list_objects(bucket, recursive=True) if found.object_name), None)
            known = some and self._s3.stat_object(bucket, str(some.object_name)).version_id
            if some and known in (None, "null"):
                return f"bucket {bucket} keeps no old versions there: switch versioning on"
            try:
                self._s3.remove_object(bucket, PROBE_KEY, "null")
            except S3Error as error:
                if error.code == DENIED:
                    return ""
                raise
        return f"the key may remove old versions in bucket {bucket} there: take that right away from it"

    def read_internal(self, bucket: str, name: str) -> bytes | None:
        """Return one of our own small objects, or None if there is none."""
        with self._translate_errors(bucket, f"{name} cannot be read"):
            try:
                with closing(self._s3.get_object(bucket, name)) as answer:
                    return answer.read()
            except S3Error as error:
                if error.code in MISSING:
                    return None
                raise

    def write_internal(self, bucket: str, name: str, stream: BinaryIO, size: int) -> None:
        """Write an object of our own."""
        self.write(bucket, name, Content(stream, size, "", "application/octet-stream", {}))

    def _translate_errors(self, bucket: str, what: str) -> AbstractContextManager[None]:
        return translate_s3_errors(f"bucket {bucket} at {self.endpoint}", what)
