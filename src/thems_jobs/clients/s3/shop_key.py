"""Tests of what the shop's S3 key can do, on an object that is deleted afterwards."""

import io
import secrets
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass

from minio import Minio
from minio.commonconfig import ENABLED
from minio.error import S3Error
from minio.versioningconfig import VersioningConfig

from thems_jobs.clients.s3.connection import connect, create_pool, translate_s3_errors
from thems_jobs.core.schema.store import Store

OLD, NEW = b"old", b"new"


@dataclass(frozen=True)
class ShopKey:
    """One endpoint as the jobs and as the shop use it. Every method raises Transient if a request fails."""

    jobs: Store
    shop: Store
    endpoint: str

    def find_missing_access(self, bucket: str) -> str:
        """Return what the shop cannot do with its uploads, or who else can read them; "" if all is as declared."""
        shop, name = connect(self.shop, self.endpoint), _make_name()
        with translate_s3_errors(f"bucket {bucket}", "the shop's key cannot be tested"):
            try:
                shop.put_object(bucket, name, io.BytesIO(OLD), len(OLD))
                _read(shop, bucket, name)
                list(shop.list_objects(bucket, name))
                url = f"{self.endpoint.rstrip('/')}/{bucket}/{name}"
                is_public = create_pool(self.jobs, self.endpoint).request("GET", url).status == 200
                shop.remove_object(bucket, name)
            except S3Error as error:
                return f"it cannot write, read, list and delete objects in {bucket} ({error.code})"
            finally:
                self._clean(bucket, name)
        if is_public != self.jobs.buckets[bucket].public:
            return f"{'anyone can' if is_public else 'visitors cannot'} read the objects in {bucket}"
        return ""

    def can_list(self, bucket: str) -> bool:
        """Return whether the shop's key can list a bucket."""
        with translate_s3_errors(f"bucket {bucket}", "the shop's key cannot be tested"):
            return _is_allowed(lambda: next(connect(self.shop, self.endpoint).list_objects(bucket), None))

    def list_ways_to_destroy(self, bucket: str) -> list[str]:
        """Return how the shop's key could destroy noncurrent versions in a versioned bucket, as verb phrases."""
        jobs, shop = connect(self.jobs, self.endpoint), connect(self.shop, self.endpoint)
        with translate_s3_errors(f"bucket {bucket}", "the shop's key cannot be tested"):
            if jobs.get_bucket_versioning(bucket).status != ENABLED:
                return ["overwrite objects, because versioning is off"]
            found = ["delete versions"] if self._can_delete_version(bucket) else []
            # Both write the current setting again, so nothing changes.
            if _is_allowed(lambda: shop.set_bucket_versioning(bucket, VersioningConfig(ENABLED))):
                found.append("suspend versioning")
            rules = jobs.get_bucket_lifecycle(bucket)
            if rules and _is_allowed(lambda: shop.set_bucket_lifecycle(bucket, rules)):
                found.append("change the lifecycle rules")
        return found

    def _can_delete_version(self, bucket: str) -> bool:
        jobs, shop, name = connect(self.jobs, self.endpoint), connect(self.shop, self.endpoint), _make_name()
        try:
            version, _ = (jobs.put_object(bucket, name, io.BytesIO(text), len(text)).version_id for text in (OLD, NEW))
            with suppress(S3Error):
                shop.remove_object(bucket, name, version)
            return version not in [found.version_id for found in jobs.list_objects(bucket, name, include_version=True)]
        finally:
            self._clean(bucket, name)

    def _clean(self, bucket: str, name: str) -> None:
        jobs = connect(self.jobs, self.endpoint)
        for found in list(jobs.list_objects(bucket, name, include_version=True)):
            jobs.remove_object(bucket, name, found.version_id)


def _make_name() -> str:
    return f"thems-doctor/{secrets.token_hex(8)}"


def _read(s3: Minio, bucket: str, name: str) -> bytes:
    with closing(s3.get_object(bucket, name)) as response:
        return response.read()


def _is_allowed(request: Callable[[], object]) -> bool:
    try:
        request()
    except S3Error:
        return False
    return True
