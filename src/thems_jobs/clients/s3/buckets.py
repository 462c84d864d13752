"""Creation and configuration of the buckets declared in the platform file, on any S3 service."""

import json
from collections.abc import Mapping

from minio.commonconfig import COMPLIANCE, ENABLED, Filter
from minio.error import S3Error
from minio.lifecycleconfig import LifecycleConfig, NoncurrentVersionExpiration, Rule
from minio.objectlockconfig import DAYS, ObjectLockConfig
from minio.versioningconfig import SUSPENDED, VersioningConfig

from thems_jobs.clients.s3.connection import connect, translate_s3_errors
from thems_jobs.core.schema.store import BucketConfig, Store

RULE = "thems-old-versions"


class Buckets:
    """Bucket management at one S3 endpoint."""

    def __init__(self, store: Store, endpoint: str) -> None:
        self._endpoint = endpoint
        self._s3 = connect(store, endpoint)

    def ensure(self, buckets: Mapping[str, BucketConfig]) -> None:
        """Create missing buckets and apply versioning, Object Lock, lifecycle and policy. Ignore undeclared buckets.

        Raise Transient if a request fails.
        """
        with translate_s3_errors(self._endpoint, "the buckets cannot be configured"):
            for name, bucket in buckets.items():
                self._ensure(name, bucket)

    def _ensure(self, name: str, bucket: BucketConfig) -> None:
        if not self._s3.bucket_exists(name):
            self._s3.make_bucket(name, object_lock=bucket.object_lock_days is not None)
        if bucket.object_lock_days is not None:
            self._s3.set_object_lock_config(name, ObjectLockConfig(COMPLIANCE, bucket.object_lock_days, DAYS))
        kept = bucket.version_retention_days is not None
        if bucket.object_lock_days is None and self._s3.get_bucket_versioning(name).status != (
            ENABLED if kept else "Off"
        ):
            self._s3.set_bucket_versioning(name, VersioningConfig(ENABLED if kept else SUSPENDED))
        self._expire(name, bucket.version_retention_days)
        if bucket.public:
            self._s3.set_bucket_policy(name, json.dumps(public_read_policy(name)))
        elif self._has_policy(name):
            self._s3.delete_bucket_policy(name)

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
