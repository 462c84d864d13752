"""Validation of the platform file's `database` section."""

import math
import re

from thems_jobs.core.schema.database import BackupConfig, DatabaseCluster
from thems_jobs.core.schema.platform import ConfigError, Platform, is_address

ACCOUNT = re.compile(r"^[A-Za-z_][A-Za-z0-9_]{0,31}$")  # MySQL's limit is 32; it allows more characters
SCHEMA = re.compile(r"^[A-Za-z_][A-Za-z0-9_]{0,63}$")


def validate(platform: Platform) -> list[ConfigError]:
    """Return all validation errors of the `database` section."""
    database, found = platform.database, list[ConfigError]()
    cluster = database.cluster if database else None
    named = {cluster.tier: "database", cluster.proxy_tier: "proxy"} if cluster else {}
    for name, tier in platform.tiers.items():
        if tier.role in ("database", "proxy") and named.get(name) != tier.role:
            key = {"database": "tier", "proxy": "proxy_tier"}[tier.role]
            found.append(
                ConfigError(f"tiers.{name}.role", repr(tier.role), f"database.cluster.{key} to name this tier")
            )
    if database:
        limit, reserved = database.max_connections, database.reserved_connections
        if limit < 1:
            found.append(ConfigError("database.max_connections", repr(limit), "at least 1"))
        if not 0 <= reserved < max(1, limit):
            path = "database.reserved_connections"
            found.append(ConfigError(path, repr(reserved), "0 or more, and less than max_connections"))
    return found + (_validate_cluster(platform, cluster) if cluster else [])


def _validate_cluster(platform: Platform, cluster: DatabaseCluster) -> list[ConfigError]:
    found: list[ConfigError] = []

    def expect(ok: bool, key: str, value: object, expected: str) -> None:
        if not ok:
            found.append(ConfigError(f"database.cluster.{key}", repr(value), expected))

    for key, role in (("tier", "database"), ("proxy_tier", "proxy")):
        name = getattr(cluster, key)
        tier = platform.tiers.get(name)
        expect(tier is not None, key, name, f"one of the tiers {', '.join(platform.tiers)}")
        expect(tier is None or tier.role == role, key, name, f"a tier with role {role}")
    if (tier := platform.tiers.get(cluster.tier)) is not None:
        path = f"tiers.{cluster.tier}"
        if tier.minimum < 3:  # two members lose quorum when either fails
            found.append(ConfigError(f"{path}.minimum", repr(tier.minimum), "at least 3 VMs in a database tier"))
        if tier.baseline % 2 == 0:
            expected = "an odd number: an even cluster loses quorum if it splits in half"
            found.append(ConfigError(f"{path}.baseline", repr(tier.baseline), expected))
    expect(is_address(cluster.vip), "vip", cluster.vip, "an IPv4 address")
    expect(1 <= cluster.router_id <= 255, "router_id", cluster.router_id, "a VRRP router ID from 1 to 255")
    same = cluster.router_id == platform.balancing.router_id
    expect(not same, "router_id", cluster.router_id, "a different VRRP router ID from balancing.router_id")
    expect(1 <= cluster.port <= 65535, "port", cluster.port, "a port from 1 to 65535")
    for key, account in (("user", cluster.user), ("application.user", cluster.application.user)):
        expect(
            bool(ACCOUNT.match(account)), key, account, "at most 32 letters, digits and _, not starting with a digit"
        )
    expect(
        cluster.application.user != cluster.user, "application.user", cluster.user, "a different account from the jobs'"
    )
    schema = cluster.application.database
    expect(bool(SCHEMA.match(schema)), "application.database", schema, "at most 64 letters, digits and _")
    expect(
        cluster.proxy != "proxysql" or bool(cluster.proxysql_password_file),
        "proxysql_password_file", cluster.proxysql_password_file, "a file with ProxySQL's admin password",
    )  # fmt: skip
    if (gcache_mib := cluster.gcache_mib) is not None and tier is not None:
        most = tier.disk_gib * 1024 // 2
        expect(1 <= gcache_mib <= most, "gcache_mib", gcache_mib, f"1 to {most}, which is half of a node's disk")
    expect(0.1 <= cluster.sample_s <= 60, "sample_s", cluster.sample_s, "0.1 to 60 seconds")
    limit, ratio = cluster.receive_queue_limit, cluster.flow_control_limit_ratio
    expect(0 < limit < math.inf, "receive_queue_limit", limit, "a number above 0")
    expect(0 < ratio <= 1, "flow_control_limit_ratio", ratio, "a fraction of the time, above 0 and at most 1")
    return found + (_validate_backup(platform, cluster.backup) if cluster.backup else [])


def _validate_backup(platform: Platform, backup: BackupConfig) -> list[ConfigError]:
    buckets = platform.store.buckets if platform.store else {}
    if backup.bucket:
        private = [name for name, bucket in buckets.items() if not bucket.public]
        rules = [
            (backup.bucket in private, "bucket", "one of store.buckets that is not public"),
            (bool(backup.encryption_key_file), "encryption_key_file", "a file with an age identity"),
            (not backup.folder, "folder", "either folder or bucket, not both"),
        ]
    else:
        rules = [(bool(backup.folder.strip()), "folder", "a directory, for example /srv/backups/shop, or a bucket")]
    store, has_key = platform.store, bool(backup.binlog_user or backup.binlog_key_file)
    if backup.bucket and store and store.endpoint:
        is_own = backup.binlog_user not in ("", store.user) and backup.binlog_key_file not in ("", store.key_file)
        rules.append((is_own or not has_key, "binlog_user", "an S3 user other than store.user, with binlog_key_file"))
    else:
        rules.append((not has_key, "binlog_user", "neither it nor binlog_key_file: they are for store.endpoint"))
    rules.append((60 <= backup.max_age_s < math.inf, "max_age_s", "at least 60 seconds"))
    rules += [(getattr(backup, key) >= 0, key, "0 or more") for key in ("keep_daily", "keep_weekly", "keep_monthly")]
    return [
        ConfigError(f"database.cluster.backup.{key}", repr(getattr(backup, key)), expected)
        for valid, key, expected in rules
        if not valid
    ]
