"""Makes the buckets of an object store as the platform file declares them, whoever runs the store."""

import json
from collections.abc import Mapping

from minio.commonconfig import COMPLIANCE, ENABLED, Filter
from minio.error import S3Error
from minio.lifecycleconfig import LifecycleConfig, NoncurrentVersionExpiration, Rule
from minio.objectlockconfig import DAYS, ObjectLockConfig
from minio.versioningconfig import SUSPENDED, VersioningConfig

from thems_jobs.clients.s3.connection import connect, translate_s3_errors
from thems_jobs.core.schema.platform import BucketConfig, Store

RULE = "thems-old-versions"


class Buckets:
    """The buckets at one of the store's URLs."""

    def __init__(self, store: Store, endpoint: str) -> None:
        self._endpoint = endpoint
        self._s3 = connect(store, endpoint)

    def ensure(self, buckets: Mapping[str, BucketConfig]) -> None:
        """Make the buckets that are missing, and set the rules of all. Others are left alone, and none is removed.

        Raise Transient if the store does not do it.
        """
        with translate_s3_errors(self._endpoint, "the store does not arrange its buckets"):
            for name, bucket in buckets.items():
                self._ensure(name, bucket)

    def _ensure(self, name: str, bucket: BucketConfig) -> None:
        if not self._s3.bucket_exists(name):
            self._s3.make_bucket(name, object_lock=bucket.locked_days is not None)
        if bucket.locked_days is not None:
            self._s3.set_object_lock_config(name, ObjectLockConfig(COMPLIANCE, bucket.locked_days, DAYS))
        kept = bucket.old_versions_days is not None
        if bucket.locked_days is None and self._s3.get_bucket_versioning(name).status != (ENABLED if kept else "Off"):
            self._s3.set_bucket_versioning(name, VersioningConfig(ENABLED if kept else SUSPENDED))
        self._expire(name, bucket.old_versions_days)
        if bucket.public:
            self._s3.set_bucket_policy(name, json.dumps(public_read_policy(name)))
        elif self._has_policy(name):
            self._s3.delete_bucket_policy(name)

    def _expire(self, name: str, days: int | None) -> None:
        """Have old versions removed after some days, or never."""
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
    """Return the rule by which versions go that were replaced or deleted so many days ago."""
    gone = NoncurrentVersionExpiration(noncurrent_days=days)
    rule = Rule(status=ENABLED, rule_id=RULE, rule_filter=Filter(prefix=""), noncurrent_version_expiration=gone)
    return LifecycleConfig([rule])


def public_read_policy(name: str) -> dict[str, object]:
    """Given a bucket, return the policy by which everybody may read its objects, but not list them."""
    reading = {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject"], "Resource": [f"arn:aws:s3:::{name}/*"]}
    return {"Version": "2012-10-17", "Statement": [reading]}
