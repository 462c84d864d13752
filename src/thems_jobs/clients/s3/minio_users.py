"""The S3 users of the platform's own MinIO cluster, through its admin API."""

import hashlib
import json
from collections.abc import Mapping
from pathlib import Path
from types import MappingProxyType
from urllib.parse import urlsplit

from minio import MinioAdmin
from minio.credentials.providers import StaticProvider

from thems_jobs.clients.s3.connection import create_pool, translate_s3_errors
from thems_jobs.core.s3_policies import build_upload_policy, build_user_policy
from thems_jobs.core.schema.store import Store

POLICY_PREFIX = "thems-"  # of the policy that marks a user as managed


def ensure_users(store: Store, endpoint: str, uploaders: Mapping[str, tuple[str, str]] = MappingProxyType({})) -> None:
    """Create or update `store.cluster.users` and the `uploaders`, {user: (bucket, prefix)}. Remove other managed users.

    Users that an administrator created are left alone. Raise Transient if a request fails.
    """
    key, users = Path(store.key_file).read_text().strip(), store.cluster.users if store.cluster else {}
    policies = {user: build_user_policy(buckets) for user, buckets in users.items() if buckets}  # one needs a resource
    policies |= {user: build_upload_policy(*place) for user, place in uploaders.items()}
    admin = MinioAdmin(
        endpoint=urlsplit(endpoint).netloc, credentials=StaticProvider(store.user, key),
        http_client=create_pool(store, endpoint),
    )  # fmt: skip
    with translate_s3_errors(endpoint, "the users cannot be configured"):
        for user, policy in policies.items():
            admin.user_add(user, hashlib.sha256(f"s3 {user} {key}".encode()).hexdigest())
            admin.policy_add(POLICY_PREFIX + user, policy=policy)
            admin.policy_set(POLICY_PREFIX + user, user=user)
        for user, found in json.loads(admin.user_list()).items():
            if user not in policies and found.get("policyName") == POLICY_PREFIX + user:
                admin.user_remove(user)
