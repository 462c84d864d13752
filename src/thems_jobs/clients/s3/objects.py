"""Reads and writes the objects of one bucket, at whichever of the store's addresses answers."""

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from functools import cached_property
from typing import BinaryIO, Protocol, cast

from minio import Minio
from minio.error import S3Error

from thems_jobs.clients.s3.buckets import Buckets
from thems_jobs.clients.s3.connection import connect, find_reachable_endpoint, translate_s3_errors
from thems_jobs.core.schema.platform import Store

LOCKED = "AccessDenied"  # the answer if an object's time has not come yet
PART_SIZE = 64 << 20  # bytes in memory at a time; S3 takes 10,000 parts, so an object may have 625 GiB


class Readable(Protocol):
    """Anything that bytes can be read from; b"" is the end."""

    def read(self, size: int = -1, /) -> bytes:
        """Return at most so many bytes."""


class Objects:
    """The objects of one bucket. Every method raises Unreachable or Transient if the store does not do it."""

    def __init__(self, store: Store, bucket: str, endpoints: Sequence[str]) -> None:
        """Given the store's URLs, of which any will do, connect to nothing yet."""
        self._store = store
        self._endpoints = endpoints
        self.bucket = bucket

    @cached_property
    def _endpoint(self) -> str:
        return find_reachable_endpoint(self._endpoints)

    @cached_property
    def _s3(self) -> Minio:
        return connect(self._store, self._endpoint)

    @contextmanager
    def _client(self, what: str) -> Iterator[Minio]:
        """Give a client for one question. If it fails, the next one may go to another of the store's addresses."""
        try:
            with translate_s3_errors(f"bucket {self.bucket}", what):
                yield self._s3
        except Exception:
            self.__dict__.pop("_s3", None)
            self.__dict__.pop("_endpoint", None)
            raise

    def exists(self) -> bool:
        """Return whether there is such a bucket."""
        with self._client("it cannot be found") as s3:
            return s3.bucket_exists(self.bucket)

    def list_sizes(self, prefix: str) -> dict[str, int]:
        """Return the size of every object whose name begins so; {} if there is no such bucket yet."""
        with self._client("its objects cannot be listed") as s3:
            if not s3.bucket_exists(self.bucket):
                return {}
            return {str(found.object_name): found.size or 0 for found in s3.list_objects(self.bucket, prefix)}

    def list_modified_times(self) -> dict[str, float]:
        """Return when every object was written, in unix seconds."""
        with self._client("its objects cannot be listed") as s3:
            listed = list(s3.list_objects(self.bucket))
            return {str(found.object_name): found.last_modified.timestamp() for found in listed if found.last_modified}

    def count_versions(self, prefix: str) -> dict[str, int]:
        """Return how many versions there are of every object whose name begins so, also of those that were deleted."""
        with self._client("its objects cannot be listed") as s3:
            listed = s3.list_objects(self.bucket, prefix, recursive=True, include_version=True)
            return Counter(str(found.object_name) for found in listed if not found.is_delete_marker)

    def ensure_bucket(self) -> None:
        """Make the bucket if it is missing, and set its rules as declared."""
        Buckets(self._store, self._endpoint).ensure({self.bucket: self._store.buckets[self.bucket]})

    def write(self, name: str, content: Readable) -> None:
        """Write an object; it is there once all of it has been read. What `content` raises passes through."""
        with self._client(f"{name} cannot be written") as s3:
            s3.put_object(self.bucket, name, cast(BinaryIO, content), -1, part_size=PART_SIZE, num_parallel_uploads=1)

    @contextmanager
    def open_object(self, name: str) -> Iterator[Readable]:
        """Give an object's content as it comes."""
        with self._client(f"{name} cannot be read") as s3, closing(s3.get_object(self.bucket, name)) as answer:
            yield cast(Readable, answer)

    def remove(self, name: str) -> None:
        """Remove an object and its older versions, but what is locked stays until its time has come."""
        with self._client(f"{name} cannot be removed") as s3:
            for found in list(s3.list_objects(self.bucket, name, include_version=True)):
                if found.object_name == name:
                    _remove(s3, self.bucket, name, found.version_id)


def _remove(s3: Minio, bucket: str, name: str, version: str | None) -> None:
    try:
        s3.remove_object(bucket, name, version)
    except S3Error as error:
        if error.code != LOCKED:
            raise
