"""Creation and configuration of the buckets declared in the platform file, on any S3 service."""

import json
from collections.abc import Mapping
from typing import Any

from minio.commonconfig import COMPLIANCE, ENABLED, Filter
from minio.error import S3Error
from minio.lifecycleconfig import LifecycleConfig, NoncurrentVersionExpiration, Rule
from minio.objectlockconfig import DAYS, ObjectLockConfig
from minio.versioningconfig import SUSPENDED, VersioningConfig

from thems_jobs.clients.s3.connection import connect, create_pool, translate_s3_errors
from thems_jobs.core.planners.external_buckets import BucketState
from thems_jobs.core.schema.store import BucketConfig, Store

RULE = "thems-old-versions"


class Buckets:
    """Bucket management at one S3 endpoint.

    On MinIO, a new versioned bucket gets Object Lock without a retention period. That locks nothing, but a policy
    alone does not protect old versions there.
    """

    def __init__(self, store: Store, endpoint: str, timeout_s: float | None = None) -> None:
        self._endpoint = endpoint
        self._s3, self._web = connect(store, endpoint, timeout_s=timeout_s), create_pool(store, endpoint)

    def ensure(self, buckets: Mapping[str, BucketConfig]) -> None:
        """Create missing buckets and apply versioning, Object Lock, lifecycle and policy. Ignore undeclared buckets.

        Raise Transient if a request fails.
        """
        with translate_s3_errors(self._endpoint, "the buckets cannot be configured"):
            for name, bucket in buckets.items():
                self._ensure(name, bucket)

    def _ensure(self, name: str, bucket: BucketConfig) -> None:
        if not self._s3.bucket_exists(name):
            is_guarded = bucket.version_retention_days is not None and self.is_minio()
            self._s3.make_bucket(name, object_lock=bucket.object_lock_days is not None or is_guarded)
        if bucket.object_lock_days is not None:
            self._s3.set_object_lock_config(name, ObjectLockConfig(COMPLIANCE, bucket.object_lock_days, DAYS))
        days = bucket.version_retention_days
        if bucket.object_lock_days is None and not self._set_versioning(name, days is not None):
            days = 1  # the shortest that S3 allows
        self._expire(name, days)
        if bucket.public:
            self._s3.set_bucket_policy(name, json.dumps(public_read_policy(name)))
        elif self._fetch_policy(name):
            self._s3.delete_bucket_policy(name)

    def fetch_state(self, name: str) -> BucketState | None:
        """Return a bucket's settings; None if it does not exist. Raise Transient if a request fails."""
        with translate_s3_errors(self._endpoint, f"bucket {name} at {self._endpoint} cannot be read"):
            if not self._s3.bucket_exists(name):
                return None
            lock, lifecycle = self._fetch_lock(name), self._s3.get_bucket_lifecycle(name)
            policy = self._fetch_policy(name)
            return BucketState(
                is_versioned=self._s3.get_bucket_versioning(name).status == ENABLED,
                is_lockable=lock is not None,
                lock_days=lock.duration if lock and (lock.mode, lock.duration_unit) == (COMPLIANCE, DAYS) else None,
                has_lifecycle=lifecycle is not None,
                expiry_days=_get_expiry_days(lifecycle) if lifecycle else None,
                has_policy=bool(policy),
                is_public=bool(policy) and _list_grants(json.loads(policy)) == _list_grants(public_read_policy(name)),
            )

    def _fetch_lock(self, name: str) -> ObjectLockConfig | None:
        try:
            return self._s3.get_object_lock_config(name)
        except S3Error as error:
            if error.code in ("ObjectLockConfigurationNotFoundError", "NotImplemented"):
                return None
            raise

    def lacks_version_guard(self, name: str) -> bool:
        """Return whether this is a bucket on MinIO without Object Lock. Raise Transient if a request fails."""
        with translate_s3_errors(f"bucket {name}", "its Object Lock configuration cannot be read"):
            return self.is_minio() and self._fetch_lock(name) is None

    def is_minio(self) -> bool:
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

    def _fetch_policy(self, name: str) -> str:
        try:
            return self._s3.get_bucket_policy(name)
        except S3Error as error:
            if error.code == "NoSuchBucketPolicy":
                return ""
            raise


def _get_expiry_days(lifecycle: LifecycleConfig) -> int | None:
    """Return the days of `version_expiry_rule`; None if the configuration has other rules."""
    if [(rule.rule_id, rule.status) for rule in lifecycle.rules] != [(RULE, ENABLED)]:
        return None
    expiration = lifecycle.rules[0].noncurrent_version_expiration
    return expiration.noncurrent_days if expiration else None


def _list_grants(policy: Mapping[str, Any]) -> list[dict[str, object]]:
    """Return a policy's statements in one spelling. Services rewrite "*" as {"AWS": ["*"]}, and add an empty Sid."""

    def unwrap(value: Any) -> Any:
        if isinstance(value, list) and len(value) == 1:
            return unwrap(value[0])
        return unwrap(value["AWS"]) if isinstance(value, dict) and value.keys() == {"AWS"} else value

    statements = policy["Statement"] if isinstance(policy["Statement"], list) else [policy["Statement"]]
    return [{key: unwrap(value) for key, value in one.items() if key != "Sid"} for one in statements]


def version_expiry_rule(days: int) -> LifecycleConfig:
    """Return a lifecycle configuration that expires noncurrent versions after `days`."""
    gone = NoncurrentVersionExpiration(noncurrent_days=days)
    rule = Rule(status=ENABLED, rule_id=RULE, rule_filter=Filter(prefix=""), noncurrent_version_expiration=gone)
    return LifecycleConfig([rule])


def public_read_policy(name: str) -> dict[str, object]:
    """Return a bucket policy that allows anonymous reads of objects, but no listing."""
    reading = {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject"], "Resource": [f"arn:aws:s3:::{name}/*"]}
    return {"Version": "2012-10-17", "Statement": [reading]}
