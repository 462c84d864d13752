"""Object operations on one bucket, with failover between S3 endpoints."""

from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import cached_property
from typing import BinaryIO, cast

from minio import Minio
from minio.commonconfig import CopySource
from minio.datatypes import Object
from minio.error import S3Error

from thems_jobs.clients import Readable
from thems_jobs.clients.s3.buckets import Buckets
from thems_jobs.clients.s3.connection import connect, find_reachable_endpoint, translate_s3_errors
from thems_jobs.core.schema.store import Store

PART_SIZE = 64 << 20  # bytes in memory at a time; with S3's limit of 10,000 parts, objects can reach 625 GiB
AT_ONCE = 8  # connections, for many small objects


class Objects:
    """The objects of one bucket. Every method raises Unreachable or Transient on failure."""

    def __init__(self, store: Store, bucket: str, endpoints: Sequence[str]) -> None:
        """`endpoints` are equivalent URLs of one S3 service. Connect on first use."""
        self._store = store
        self._endpoints = endpoints
        self.bucket = store.name_bucket(bucket)

    @cached_property
    def _endpoint(self) -> str:
        return find_reachable_endpoint(self._endpoints)

    @cached_property
    def _s3(self) -> Minio:
        return connect(self._store, self._endpoint, AT_ONCE)

    @contextmanager
    def _client(self, message: str) -> Iterator[Minio]:
        """Yield a client for one operation. After a failure, the next operation selects an endpoint again."""
        try:
            with translate_s3_errors(f"bucket {self.bucket}", message):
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
        """Return the size in bytes of each object under a prefix, by key; {} if the bucket does not exist."""
        with self._client("its objects cannot be listed") as s3:
            if not s3.bucket_exists(self.bucket):
                return {}
            return {str(found.object_name): found.size or 0 for found in s3.list_objects(self.bucket, prefix)}

    def list_keys(self, prefix: str, start: str) -> list[str]:
        """Return the keys at any depth under a prefix that sort after `start`; [] if the bucket does not exist."""
        with self._client("its objects cannot be listed") as s3:
            if not s3.bucket_exists(self.bucket):
                return []
            return [str(one.object_name) for one in s3.list_objects(self.bucket, prefix, True, start_after=start)]

    def list_modified_times(self) -> dict[str, float]:
        """Return each object's modification time (Unix seconds), by key."""
        with self._client("its objects cannot be listed") as s3:
            listed = list(s3.list_objects(self.bucket))
            return {str(found.object_name): found.last_modified.timestamp() for found in listed if found.last_modified}

    def count_versions(self, prefix: str) -> dict[str, int]:
        """Return the number of versions of each object under a prefix, including deleted objects."""
        with self._client("its objects cannot be listed") as s3:
            listed = s3.list_objects(self.bucket, prefix, recursive=True, include_version=True)
            return Counter(str(found.object_name) for found in listed if not found.is_delete_marker)

    def list_old_versions(self, name: str) -> list[str]:
        """Return the IDs of an object's noncurrent versions, oldest first."""
        with self._client("its objects cannot be listed") as s3:
            listed = s3.list_objects(self.bucket, name, include_version=True)
            own = [one for one in listed if one.object_name == name and not one.is_delete_marker]
            return [str(one.version_id) for one in reversed(own[1:])]

    def ensure_bucket(self) -> None:
        """Create the bucket if it is missing, and apply its declared settings."""
        Buckets(self._store, self._endpoint).ensure({self.bucket: self._store.buckets[self.bucket]})

    def write(self, name: str, content: Readable) -> None:
        """Upload an object. It appears once `content` has been fully read. Errors from `content` propagate."""
        with self._client(f"{name} cannot be written") as s3:
            s3.put_object(self.bucket, name, cast(BinaryIO, content), -1, part_size=PART_SIZE, num_parallel_uploads=1)

    @contextmanager
    def open_object(self, name: str, version: str | None = None) -> Iterator[Readable]:
        """Yield an object's content as a stream; by default, that of its current version."""
        with (
            self._client(f"{name} cannot be read") as s3,
            closing(s3.get_object(self.bucket, name, version_id=version)) as response,
        ):
            yield cast(Readable, response)

    def revive(self, at: float) -> int:
        """Make the version of the second `at` (Unix time) current again, for each object that was deleted since.

        Return their number. Nothing is deleted. An object that was only overwritten stays: a failback does that.
        """
        with self._client("its deleted objects cannot be restored") as s3:
            # Delete markers follow all versions of their page, so the listing is not in order.
            deleted, current, then = set[str](), dict[str, str | None](), dict[str, Object]()
            for one in s3.list_objects(self.bucket, recursive=True, include_version=True):
                name, is_latest = str(one.object_name), str(one.is_latest).lower() == "true"
                if _get_time(one) < at + 1 and not is_latest:
                    then[name] = max(then.get(name, one), one, key=_get_time)
                elif _get_time(one) >= at + 1 and one.is_delete_marker:
                    deleted.add(name)
                elif _get_time(one) >= at + 1 and is_latest:
                    current[name] = one.etag
            lost = [
                old for name, old in then.items()
                if name in deleted and not old.is_delete_marker and current.get(name) != old.etag
            ]  # fmt: skip

            def copy(old: Object) -> None:
                name = str(old.object_name)
                s3.copy_object(self.bucket, name, CopySource(self.bucket, name, version_id=old.version_id))

            with ThreadPoolExecutor(AT_ONCE) as pool:
                return len([*pool.map(copy, lost)])

    def remove(self, name: str) -> None:
        """Delete all versions of an object, except those still under Object Lock."""
        with self._client(f"{name} cannot be removed") as s3:
            for found in list(s3.list_objects(self.bucket, name, include_version=True)):
                if found.object_name == name:
                    _remove(s3, self.bucket, name, found.version_id)

    def remove_range(self, prefix: str, end: str) -> None:
        """Delete all versions of the objects under a prefix that sort before `end`, except those under Object Lock."""
        with self._client(f"old objects in {prefix} cannot be removed") as s3, ThreadPoolExecutor(AT_ONCE) as pool:
            folders = [str(found.object_name) for found in s3.list_objects(self.bucket, prefix, include_version=True)]
            for folder in (folder for folder in folders if folder < end):
                versions = list(s3.list_objects(self.bucket, folder, recursive=True, include_version=True))
                list(pool.map(lambda one: _remove(s3, self.bucket, str(one.object_name), one.version_id), versions))


def _get_time(version: Object) -> float:
    return version.last_modified.timestamp() if version.last_modified else 0.0


def _remove(s3: Minio, bucket: str, name: str, version: str | None) -> None:
    try:
        s3.remove_object(bucket, name, version)
    except S3Error as error:
        if not is_locked_error(error):
            raise


def is_locked_error(error: S3Error) -> bool:
    """Return whether a deletion was refused as it is under Object Lock: MinIO has its own code for that."""
    return error.code == "AccessDenied" or (error.code == "InvalidRequest" and "WORM protected" in str(error.message))
