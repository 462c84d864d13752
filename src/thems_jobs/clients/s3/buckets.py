"""Creation and configuration of the buckets declared in the platform file, on any S3 service."""

import json
from collections.abc import Mapping

from minio.commonconfig import COMPLIANCE, ENABLED, Filter
from minio.error import S3Error
from minio.lifecycleconfig import LifecycleConfig, NoncurrentVersionExpiration, Rule
from minio.objectlockconfig import DAYS, ObjectLockConfig
from minio.versioningconfig import SUSPENDED, VersioningConfig

from thems_jobs.clients.s3.connection import connect, create_pool, translate_s3_errors
from thems_jobs.core.schema.store import BucketConfig, Store

RULE = "thems-old-versions"


class Buckets:
    """Bucket management at one S3 endpoint.

    On MinIO, a new versioned bucket gets Object Lock without a retention period. That locks nothing, but a policy
    alone does not protect old versions there.
    """

    def __init__(self, store: Store, endpoint: str) -> None:
        self._endpoint = endpoint
        self._s3, self._web = connect(store, endpoint), create_pool(store, endpoint)

    def ensure(self, buckets: Mapping[str, BucketConfig]) -> None:
        """Create missing buckets and apply versioning, Object Lock, lifecycle and policy. Ignore undeclared buckets.

        Raise Transient if a request fails.
        """
        with translate_s3_errors(self._endpoint, "the buckets cannot be configured"):
            for name, bucket in buckets.items():
                self._ensure(name, bucket)

    def _ensure(self, name: str, bucket: BucketConfig) -> None:
        if not self._s3.bucket_exists(name):
            is_guarded = bucket.version_retention_days is not None and self._is_minio()
            self._s3.make_bucket(name, object_lock=bucket.object_lock_days is not None or is_guarded)
        if bucket.object_lock_days is not None:
            self._s3.set_object_lock_config(name, ObjectLockConfig(COMPLIANCE, bucket.object_lock_days, DAYS))
        days = bucket.version_retention_days
        if bucket.object_lock_days is None and not self._set_versioning(name, days is not None):
            days = 1  # the shortest that S3 allows
        self._expire(name, days)
        if bucket.public:
            self._s3.set_bucket_policy(name, json.dumps(public_read_policy(name)))
        elif self._has_policy(name):
            self._s3.delete_bucket_policy(name)

    def lacks_version_guard(self, name: str) -> bool:
        """Return whether this is a bucket on MinIO without Object Lock. Raise Transient if a request fails."""
        with translate_s3_errors(f"bucket {name}", "its Object Lock configuration cannot be read"):
            try:
                return self._is_minio() and not self._s3.get_object_lock_config(name)
            except S3Error as error:
                if error.code != "ObjectLockConfigurationNotFoundError":
                    raise
                return True

    def _is_minio(self) -> bool:
        """Return whether the endpoint has MinIO's health API. Its forks have it too, and proxies do not hide it."""
        return self._web.request("GET", f"{self._endpoint.rstrip('/')}/minio/health/live").status == 200

    def _set_versioning(self, name: str, is_wanted: bool) -> bool:
        """Enable or suspend versioning. Return False if Object Lock keeps it enabled."""
        try:
            if self._s3.get_bucket_versioning(name).status != (ENABLED if is_wanted else "Off"):
                self._s3.set_bucket_versioning(name, VersioningConfig(ENABLED if is_wanted else SUSPENDED))
        except S3Error as error:
            if is_wanted or error.code != "InvalidBucketState":
                raise
            return False
        return True

    def _expire(self, name: str, days: int | None) -> None:
        """Expire noncurrent versions after `days`; None removes the lifecycle configuration."""
        if days is None:
            self._s3.delete_bucket_lifecycle(name)
            return
        self._s3.set_bucket_lifecycle(name, version_expiry_rule(days))

    def _has_policy(self, name: str) -> bool:
        try:
            return bool(self._s3.get_bucket_policy(name))
        except S3Error as error:
            if error.code == "NoSuchBucketPolicy":
                return False
            raise


def version_expiry_rule(days: int) -> LifecycleConfig:
    """Return a lifecycle configuration that expires noncurrent versions after `days`."""
    gone = NoncurrentVersionExpiration(noncurrent_days=days)
    rule = Rule(status=ENABLED, rule_id=RULE, rule_filter=Filter(prefix=""), noncurrent_version_expiration=gone)
    return LifecycleConfig([rule])


def public_read_policy(name: str) -> dict[str, object]:
    """Return a bucket policy that allows anonymous reads of objects, but no listing."""
    reading = {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject"], "Resource": [f"arn:aws:s3:::{name}/*"]}
    return {"Version": "2012-10-17", "Statement": [reading]}
