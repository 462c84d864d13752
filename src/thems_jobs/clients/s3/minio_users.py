"""The S3 users of the platform's own MinIO cluster, through its admin API."""

import hashlib
import json
from pathlib import Path
from urllib.parse import urlsplit

from minio import MinioAdmin
from minio.credentials.providers import StaticProvider

from thems_jobs.clients.s3.connection import create_pool, translate_s3_errors
from thems_jobs.core.s3_policies import build_user_policy
from thems_jobs.core.schema.store import Store

POLICY_PREFIX = "thems-"  # of the policy that marks a user as managed


def ensure_users(store: Store, endpoint: str) -> None:
    """Create or update `store.cluster.users`, and remove managed users that it no longer names.

    Users that an administrator created are left alone. Raise Transient if a request fails.
    """
    key, users = Path(store.key_file).read_text().strip(), store.cluster.users if store.cluster else {}
    admin = MinioAdmin(
        endpoint=urlsplit(endpoint).netloc, credentials=StaticProvider(store.user, key),
        http_client=create_pool(store, endpoint),
    )  # fmt: skip
    with translate_s3_errors(endpoint, "the users cannot be configured"):
        for user, buckets in users.items():
            if buckets:  # a policy needs a resource
                admin.user_add(user, hashlib.sha256(f"s3 {user} {key}".encode()).hexdigest())
                admin.policy_add(POLICY_PREFIX + user, policy=build_user_policy(buckets))
                admin.policy_set(POLICY_PREFIX + user, user=user)
        for user, found in json.loads(admin.user_list()).items():
            if not users.get(user) and found.get("policyName") == POLICY_PREFIX + user:
                admin.user_remove(user)
