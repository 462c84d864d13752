"""The `database` section of the platform file."""

from dataclasses import dataclass
from typing import Annotated, Literal

from thems_jobs.core.schema.local_file import STRICT, LocalFile


@dataclass(frozen=True)
class Application:
    """The shop's database and account."""

    database: str
    """Name of the database."""
    user: str
    """Name of the account. Must differ from `database.cluster.user`."""
    password_file: Annotated[str, LocalFile("shop's database password", "THEMS_SHOP_DATABASE_PASSWORD_FILE")]
    """File with the account's password."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class BackupConfig:
    """Location and retention policy of database backups; core/roles/database/retention.py applies the policy."""

    folder: Annotated[str, LocalFile()] = ""
    """Backup directory on the control node, preferably a mounted share. Set either this or `bucket`."""
    bucket: str = ""
    """Bucket from `store.buckets` for encrypted backups."""
    encryption_key_file: Annotated[
        str, LocalFile("backup encryption key", "THEMS_BACKUP_KEY_FILE", lambda backup: bool(backup.bucket))
    ] = ""
    """File with an age identity. Required with `bucket`. Keep a copy offsite: no backup can be restored without it."""
    binlog_user: str = ""
    """With `bucket` at `store.endpoint`: an access key ID with which the database nodes upload their binlogs. Allow it
    only `s3:PutObject` on the binlog prefix. If omitted, the control node collects them every five minutes."""
    binlog_key_file: Annotated[str, LocalFile("binlog archive's S3 secret key", "THEMS_BINLOG_KEY_FILE")] = ""
    """File with the secret key of `binlog_user`."""
    max_age_s: float = 3600.0
    """Age in seconds up to which an existing backup counts as the backup before a change; at least 60."""
    keep_daily: int = 14
    """Retention: number of days for which one backup each is kept, and the binlogs since then. The latest seven
    backups are always kept."""
    keep_weekly: int = 9
    """Retention: number of weeks for which one backup each is kept."""
    keep_monthly: int = 12
    """Retention: number of months for which one backup each is kept."""
    __pydantic_config__ = STRICT

    def __str__(self) -> str:
        return f"s3://{self.bucket}" if self.bucket else self.folder


@dataclass(frozen=True)
class DatabaseCluster:
    """The managed Galera cluster and its proxies."""

    tier: str
    """Tier of the database nodes (role `database`). Needs a minimum of 3 or more and an odd baseline."""
    proxy_tier: str
    """Tier of the database proxies (role `proxy`)."""
    vip: str
    """Virtual IP (IPv4) of the proxies. The web servers connect to it."""
    router_id: int
    """VRRP router ID of the proxies, 1 to 255; unique in the platform."""
    ca_file: Annotated[str, LocalFile("database CA certificate")]
    """Certificate of the CA that signs the database nodes' certificates. The jobs verify every connection with it."""
    ca_key_file: Annotated[str, LocalFile("database CA key", "THEMS_DATABASE_CA_KEY_FILE")]
    """Private key of that CA."""
    password_file: Annotated[str, LocalFile("database password", "THEMS_DATABASE_PASSWORD_FILE")]
    """File with the password of `user`."""
    application: Application
    """The shop's database and account. Both are created with the cluster."""
    flavour: Literal["mariadb", "percona"] = "mariadb"
    """Debian's MariaDB with Galera, or Percona XtraDB Cluster, for which the image needs Percona's APT repository."""
    proxy: Literal["haproxy", "proxysql"] = "haproxy"
    """Database proxy software."""
    read_write_splitting: bool = True
    """Whether the shop reads from all healthy database nodes. Writes always go to the writer, through `vip`. With
    `false`, the writer serves all queries, and more nodes add no capacity. `provision` applies a change."""
    port: int = 3306
    """TCP port for SQL connections."""
    user: str = "thems"
    """The jobs' account on every database node. It may read, close sessions and switch maintenance mode."""
    proxysql_user: str = "thems"
    """Account for ProxySQL's admin interface (port 6032)."""
    proxysql_password_file: Annotated[
        str | None,
        LocalFile("ProxySQL password", "THEMS_PROXYSQL_PASSWORD_FILE", lambda cluster: cluster.proxy == "proxysql"),
    ] = None
    """File with the password of `proxysql_user`. Required with `proxy: proxysql`."""
    gcache_mib: int | None = None
    """Size of Galera's write-set cache in MiB, at most half of the disk. If omitted: an eighth of a node's RAM, at most
    a twentieth of its disk, and at least 128. It must hold all writes made while a member is upgraded, or the member
    needs an SST. `galera-health` reports the size needed at the current write rate."""
    sample_s: float = 2.0
    """Seconds over which the receive queue and flow control are measured, 0.1 to 60."""
    receive_queue_limit: float = 10.0
    """Highest mean receive queue of a member, in write sets, at which changes are allowed."""
    flow_control_limit_ratio: float = 0.05
    """Highest fraction of time in flow control, above 0 and up to 1, at which changes are allowed."""
    backup: BackupConfig | None = None
    """Database backups: nightly, before members are removed and before a recovery. They include the binlog archive for
    point-in-time recovery. If omitted, there are none."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Database:
    """The connection limit, and the cluster if it is managed."""

    max_connections: int
    """The database's connection limit. Scaling is refused if web servers times `php_workers` would exceed it, less
    `reserved_connections`. With read/write splitting, allow half as many again: the writer may serve reads too."""
    reserved_connections: int = 20
    """Connections reserved for administrators and monitoring."""
    cluster: DatabaseCluster | None = None
    """A Galera cluster that thems-jobs manages. If omitted, the database is external."""
    __pydantic_config__ = STRICT
