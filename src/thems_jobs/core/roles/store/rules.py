"""Rules for object storage VMs: what both flavours share, and the choice between them."""

import re
from collections.abc import Mapping, Sequence
from itertools import combinations

from thems_jobs.core.config_digest import has_old_secrets
from thems_jobs.core.facts import Facts
from thems_jobs.core.machines.identity import group_by_tier
from thems_jobs.core.plan import (
    Action,
    Dependency,
    PlanFragment,
    Refusal,
    Step,
    merge_fragments,
)
from thems_jobs.core.roles.store import (
    BINLOG_USER,
    JOBS_USER,
    StoreNode,
    get_store_cluster,
    get_store_nodes,
    is_minio,
    list_uploaders,
    minio,
    seaweedfs,
)
from thems_jobs.core.rules import RoleRules
from thems_jobs.core.schema.platform import ConfigError, Platform
from thems_jobs.core.schema.store import DEFAULT_REGION, Store

BUCKET = re.compile(r"[a-z0-9][a-z0-9-]{1,61}[a-z0-9]")  # S3's bucket naming rules, without dots
BUCKET_FORM = "3 to 63 lower-case letters, digits and dashes"
ENDPOINT = re.compile(r"(https?)://([A-Za-z0-9.-]+)(?::(\d{1,5}))?/?")
URL_FORM = "https://HOST[:PORT]"
PATH = re.compile(r"/([A-Za-z0-9._-]+/)+")
REGION = re.compile(r"[A-Za-z0-9_-]+")
HTTPS_TO_IP = re.compile(r"https://[0-9.]+(:\d+)?/?")
MAX_RETENTION_DAYS = 36500


def _get_flavour(platform: Platform) -> RoleRules:
    return minio.RULES if is_minio(platform) else seaweedfs.RULES


def plan_additions(platform: Platform, facts: Facts, steps: Sequence[Step], targets: Mapping[str, int]) -> PlanFragment:
    """Return the flavour's steps and refusals, and the order of a key rotation. Refuse to change the flavour."""
    cluster = get_store_cluster(platform)
    for name, seen in get_store_nodes(facts).items():
        if cluster and steps and isinstance(seen, StoreNode) and seen.flavour != cluster.flavour:
            refusal = Refusal(
                "store-flavour-differs", name, f"it runs {seen.flavour}", f"{cluster.flavour}, as in the platform file",
                f"Set store.cluster.flavour back to {seen.flavour}. Neither can read the other's disks.",
            )  # fmt: skip
            return PlanFragment(refusals=(refusal,))
    own = _get_flavour(platform).plan_additions(platform, facts, steps, targets)
    return merge_fragments([own, _plan_key_rotation(platform, facts, steps)])


def _plan_key_rotation(platform: Platform, facts: Facts, steps: Sequence[Step]) -> PlanFragment:
    """Return the dependencies and refusals for rotating S3 keys. All storage VMs must get new keys in the same run.

    A store accepts one secret per user, while web servers and binlog archivers can try two. So they get it first.
    """
    cluster, database = get_store_cluster(platform), platform.database.cluster if platform.database else None
    given = group_by_tier(platform, [step for step in steps if step.action is Action.CONVERGE])
    if cluster is None or cluster.tier not in given:
        return PlanFragment()
    clients = [platform.balancing.web_tier] if platform.shop and platform.shop.uploads else []
    clients += [database.tier] if database and list_uploaders(platform) else []
    old = {
        tier: {m.name for m in facts.list_machines(tier) if m.reachable and has_old_secrets(facts, m)}
        for tier in (cluster.tier, *clients)
    }
    if not old[cluster.tier]:
        return PlanFragment()
    first = frozenset(step.key for tier in clients for step in given.get(tier, []) if step.target in old[tier])
    own = frozenset(step.key for step in given[cluster.tier] if step.target in old[cluster.tier])
    joins = frozenset(step.key for step in steps if step.action is Action.JOIN and step.target not in old[cluster.tier])
    dependencies = (
        Dependency(own, first, "its clients know both keys"),
        Dependency(joins, own, "all need the same keys"),
    )
    late = sorted(set[str]().union(*old.values()) - {step.target for tier in given.values() for step in tier})
    refusals = [Refusal(
        "store-keys-differ", name, "it has an old object storage key", "the same key on all VMs that use it",
        "Update all tiers in one run: thems-jobs provision.",
    ) for name in late[:1]]  # fmt: skip
    return PlanFragment(dependencies=dependencies, refusals=tuple(refusals))


def validate(platform: Platform) -> list[ConfigError]:
    """Return the validation errors in the `store` section and its tier."""
    store, cluster, found = platform.store, get_store_cluster(platform), list[ConfigError]()
    for name, tier in platform.tiers.items():
        if tier.role == "store" and (cluster is None or cluster.tier != name):
            found.append(ConfigError(f"tiers.{name}.role", repr(tier.role), "store.cluster.tier to name this tier"))
    found += _get_flavour(platform).validate(platform)
    if cluster and (cluster.tier not in platform.tiers or platform.tiers[cluster.tier].role != "store"):
        found.append(ConfigError("store.cluster.tier", repr(cluster.tier), "a tier with role store"))
    if store is None:
        return found
    return found + _validate_backend(store) + _validate_buckets(store) + _validate_users(platform, store)


def _validate_backend(store: Store) -> list[ConfigError]:
    """Check that the store is either the platform's own cluster or an external endpoint, and check its replica."""
    if store.cluster and (store.endpoint or store.ca_file or store.user != JOBS_USER):
        return [
            ConfigError("store.endpoint", _quote(store.endpoint), "no endpoint, user or ca_file beside store.cluster")
        ]
    if not REGION.fullmatch(store.region) or (store.cluster and store.region != DEFAULT_REGION):
        return [ConfigError("store.region", repr(store.region), "the region of store.endpoint, such as eu-central-1")]
    if HTTPS_TO_IP.fullmatch(store.endpoint) and any(bucket.path for bucket in store.buckets.values()):
        expected = "a DNS name, because HAProxy cannot verify a certificate for an IP address"
        return [ConfigError("store.endpoint", repr(store.endpoint), expected)]
    if not store.cluster and not _parse_server(store.endpoint):
        return [ConfigError("store.endpoint", _quote(store.endpoint), f"{URL_FORM}, or store.cluster to run your own")]
    if store.replica and not _parse_server(store.replica.endpoint):
        return [ConfigError("store.replica.endpoint", _quote(store.replica.endpoint), URL_FORM)]
    if store.replica and _parse_server(store.replica.endpoint) == _parse_server(store.endpoint):
        expected = "an endpoint other than the primary's"
        return [ConfigError("store.replica.endpoint", repr(store.replica.endpoint), expected)]
    return []


def _parse_server(url: str) -> tuple[str, int] | None:
    """Return an endpoint's (host, port), or None if it is invalid."""
    if not (parts := ENDPOINT.fullmatch(url)):
        return None
    host, port = parts[2].lower().removesuffix("."), int(parts[3] or (443 if parts[1] == "https" else 80))
    return (host, port) if 1 <= port <= 65535 and all(1 <= len(label) <= 63 for label in host.split(".")) else None


def _quote(url: str) -> str:
    return "a URL with credentials" if "@" in url else repr(url)


def _validate_buckets(store: Store) -> list[ConfigError]:
    found = list[ConfigError]()
    for name, bucket in store.buckets.items():
        path = f"store.buckets.{name}"
        if not BUCKET.fullmatch(name):
            found.append(ConfigError(path, repr(name), BUCKET_FORM))
        if bucket.path and not (bucket.public and PATH.fullmatch(bucket.path)):
            expected = "a path such as /pictures/, on a public bucket"
            found.append(ConfigError(f"{path}.path", repr(bucket.path), expected))
        for key in ("version_retention_days", "object_lock_days"):
            days = getattr(bucket, key)
            if days is not None and not 1 <= days <= MAX_RETENTION_DAYS:
                found.append(ConfigError(f"{path}.{key}", repr(days), f"1 to {MAX_RETENTION_DAYS} days"))
    prefix = store.replica.bucket_prefix if store.replica else ""
    if prefix and not all(BUCKET.fullmatch(prefix + name) for name in store.buckets):
        found.append(ConfigError("store.replica.bucket_prefix", repr(prefix), f"the start of names of {BUCKET_FORM}"))
    paths = [(name, bucket.path) for name, bucket in store.buckets.items() if bucket.path]
    for (first, taken), (name, later) in combinations(paths, 2):
        if later.startswith(taken):  # the load balancers take the first match
            expected = f"a path outside {taken}, which the bucket {first} serves"
            found.append(ConfigError(f"store.buckets.{name}.path", repr(later), expected))
    return found


def _validate_users(platform: Platform, store: Store) -> list[ConfigError]:
    """The shop's user is reported where a preset's platform file names it."""
    found, uploads = list[ConfigError](), platform.shop.uploads if platform.shop else None
    for user, names in store.cluster.users.items() if store.cluster else ():
        path = f"store.cluster.users.{user}"
        if user in (JOBS_USER, BINLOG_USER) or not BUCKET.fullmatch(user):
            expected = f"3 to 63 lower-case letters, digits and dashes, and not {JOBS_USER} or {BINLOG_USER}"
            key = "shop.uploads.user" if uploads and uploads.user == user else path
            found.append(ConfigError(key, repr(user), expected))
        found += [ConfigError(path, repr(name), "one of store.buckets") for name in names if name not in store.buckets]
    return found


RULES = RoleRules(
    compute_usage=lambda platform, facts, tier: _get_flavour(platform).compute_usage(platform, facts, tier),
    list_openings=lambda platform, tier: _get_flavour(platform).list_openings(platform, tier),
    predict=lambda platform, facts, step, before: _get_flavour(platform).predict(platform, facts, step, before),
    plan_additions=plan_additions,
    validate=validate,
    keeps_data=True,
    has_fixed_members=is_minio,
    compute_max_standby_s=None,
)
