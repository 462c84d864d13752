"""The contents of a platform file, as plain values.

Here is only its shape. platform_file.py reads it; platform_rules.py has its rules.
"""

import ipaddress
import re
from dataclasses import dataclass, field
from functools import cache
from typing import Annotated, Literal

from thems_jobs.core.schema.edges import Edges
from thems_jobs.core.schema.local_file import STRICT as _STRICT
from thems_jobs.core.schema.local_file import LocalFile
from thems_jobs.core.schema.notifications import NotificationConfig
from thems_jobs.core.schema.zabbix import ZabbixConfig

RANGE_LIMIT = 65536  # ids or addresses of one tier: a longer range must be a typing mistake
ADDRESS_RANGE = re.compile(r"^\s*(\S+?)\s*-\s*(\S+)\s*$")


@dataclass(frozen=True)
class ProxmoxConfig:
    """Where the cluster is, and what we may use of it."""

    endpoints: tuple[str, ...]
    token_id: str
    token_file: Annotated[str, LocalFile("API token", "THEMS_PROXMOX_TOKEN_FILE")]
    pool: str
    record_vmid: int
    nodes: tuple[str, ...]
    ca_file: Annotated[str | None, LocalFile("CA certificate")] = None
    clones_per_storage: int = 4  # more at once only queue on Proxmox's 10 s storage lock
    memory_reserve_mib: int = 2048  # per node, left for Proxmox itself
    cpu_overcommit_ratio: float = 4.0  # virtual cores per physical core
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class Reach:
    """How to reach the machines: directly, or through a network namespace of this host, as in the lab.

    `pretended`: not at all, as there are none. This folder of the lab's says which would answer.
    """

    netns: Annotated[str | None, LocalFile()] = None
    pretended: Annotated[str | None, LocalFile()] = None
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class SshConfig:
    """The operators' account on every machine."""

    user: str
    key_file: Annotated[str, LocalFile("SSH key", "THEMS_SSH_KEY_FILE")]
    # The key before that one: machines that know only this get the new one with it. "": there is none any more.
    old_key_file: Annotated[str, LocalFile("old SSH key", "THEMS_OLD_SSH_KEY_FILE")] = ""
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class Template:
    """What a tier's machines are cloned from. `image` is the volume that it is built from.

    The newest `keep_templates` are kept; older ones are removed once no machine depends on them.
    """

    name: str
    vmid: int
    storage: str
    image: str | None = None
    max_age_days: int = 35
    keep_templates: int = 2
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class Network:
    """The addresses of a tier: machine number n has the n-th address of the range.

    `bridge` is a bridge of the nodes, or a vnet of Proxmox's SDN, whose zone is `zone`.
    """

    bridge: str
    addresses: str
    prefix: int
    gateway: str | None = None
    vlan: int | None = None
    zone: str | None = None
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class Health:
    """The health check of a tier's machines."""

    port: int
    path: str = "/healthz"
    status: int = 200
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class Tier:
    """Machines of one kind: how many there may be, how large, and where."""

    role: Literal["web", "balancer", "database", "proxy", "store", "monitor"]
    template: Template
    minimum: int
    baseline: int
    maximum: int
    cores: int
    memory_mib: int
    disk_gib: int
    vmids: str
    network: Network
    health: Health
    placement: Literal["spread", "strict-spread"] = "spread"  # strict: never two on one node
    php_workers: int = 0
    php_extensions: tuple[str, ...] = ()  # besides the usual ones, as Debian names them: `ldap` for php-ldap
    demo_pages: bool = False
    ready: int = 0  # besides: so many wait switched off, configured, until an event or a failure needs them
    cpu: str = "x86-64-v2-AES"  # Proxmox's own default, kvm64, lacks AES and SSE4
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class AcmeConfig:
    """Who issues visitors' certificates to a program, by ACME. Whoever has the key has our account there."""

    key_file: Annotated[str, LocalFile("key of our account at the authority", "THEMS_AUTHORITY_KEY_FILE")]
    url: str = "https://acme-v02.api.letsencrypt.org/directory"
    # Of its own HTTPS, if that is not a public one.
    ca_file: Annotated[str | None, LocalFile("CA certificate of visitors' authority")] = None
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class Https:
    """How the balancers speak with visitors: with a certificate from a file, or from an authority.

    The file has a certificate, its chain and its private key, as PEM.
    """

    certificate_file: Annotated[str, LocalFile("visitors' certificate", "THEMS_CERTIFICATE_FILE")] = ""
    authority: AcmeConfig | None = None
    names: tuple[str, ...] = ()  # besides the shop's own
    port: int = 443
    only_s: int = (
        300  # how long a browser that was here comes by HTTPS alone (Strict-Transport-Security); 0: it may choose
    )
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class Balancing:
    """The one public address, and the tiers behind it."""

    address: str
    router_id: int
    balancer_tier: str
    web_tier: str
    admit_weight: int = 10  # of 100: a machine's first share of the visitors
    port: int = 80
    https: Https | None = None  # None: somebody in front of the balancers speaks it, or nobody
    page_memory_s: int = 0  # how long people without a cart or login get the same page from memory; 0: never
    limits: dict[str, int] = field(default_factory=dict)  # by kind: how often one address may do it in ten minutes
    unlimited: tuple[str, ...] = ()  # networks that may do it as often as they like
    in_front: tuple[str, ...] = ()  # networks that name each visitor's address in X-Forwarded-For, such as a CDN's
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class Application:
    """The shop's own database account, created once together with its database."""

    database: str
    user: str
    password_file: Annotated[str, LocalFile("shop's database password", "THEMS_SHOP_DATABASE_PASSWORD_FILE")]
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class BackupConfig:
    """Where copies of all data are kept: in a folder of the machine that runs the jobs, or sealed in a bucket."""

    folder: Annotated[str, LocalFile()] = ""  # a share that outlives that machine
    bucket: str = ""  # one of store.buckets
    # An age identity; copies in a bucket can be read only with it.
    key_file: Annotated[
        str, LocalFile("key of the backups", "THEMS_BACKUP_KEY_FILE", lambda backup: bool(backup.bucket))
    ] = ""
    fresh_s: float = 3600.0  # a copy of that age still counts as one made before a change
    # Of how many days, weeks and months one copy stays; keeping.py has the rule.
    keep_daily: int = 14
    keep_weekly: int = 9
    keep_monthly: int = 12
    keep: int | None = None  # in the files of earlier versions: how many copies
    __pydantic_config__ = _STRICT

    def __str__(self) -> str:
        return f"s3://{self.bucket}" if self.bucket else self.folder


@dataclass(frozen=True)
class DatabaseCluster:
    """The Galera cluster and its proxies, where we run them."""

    tier: str
    proxy_tier: str
    address: str  # of the proxies, by VRRP
    router_id: int
    # It signs the database machines' certificates; every connection of ours verifies it.
    ca_file: Annotated[str, LocalFile("database CA certificate")]
    ca_key_file: Annotated[str, LocalFile("database CA key", "THEMS_DATABASE_CA_KEY_FILE")]
    password_file: Annotated[str, LocalFile("database password", "THEMS_DATABASE_PASSWORD_FILE")]
    application: Application
    flavour: Literal["mariadb", "percona"] = "mariadb"
    proxy: Literal["haproxy", "proxysql"] = "haproxy"
    port: int = 3306
    user: str = "thems"  # the jobs' account on every database machine
    proxysql_user: str = "thems"  # of ProxySQL's admin interface
    proxysql_password_file: Annotated[
        str | None,
        LocalFile("ProxySQL password", "THEMS_PROXYSQL_PASSWORD_FILE", lambda cluster: cluster.proxy == "proxysql"),
    ] = None
    gcache_mib: int = 128  # Galera's own default
    sample_s: float = 2.0  # between the two samples of receive queue and flow control
    receive_queue_limit: float = 10.0  # write sets waiting on one member; Galera stops the writers at 100 by default
    flow_control_limit_ratio: float = 0.05  # share of the time between samples
    backup: BackupConfig | None = None  # None: no backup before members are removed
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class Database:
    """How many connections the web machines may use, and the cluster itself if it is ours to run."""

    max_connections: int
    reserved_connections: int = 20
    cluster: DatabaseCluster | None = None
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class BucketConfig:
    """One bucket of the object store, and how long it keeps what was replaced or deleted."""

    public: bool = False  # everybody may read objects whose names they know
    path: str = ""  # of a public bucket: where in the shop the balancers serve its objects, as /wp-content/uploads/
    old_versions_days: int | None = None  # None: what is replaced or deleted is gone
    locked_days: int | None = None  # how long nobody can delete an object after it was written, not even the jobs
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class StoreCluster:
    """The machines of the object store, where we run them."""

    tier: str
    # It signs their certificates; whoever has one administers the store, so it is for nothing else.
    ca_file: Annotated[str, LocalFile("store's CA certificate")]
    ca_key_file: Annotated[str, LocalFile("store's CA key", "THEMS_STORE_CA_KEY_FILE")]
    users: dict[str, tuple[str, ...]] = field(default_factory=dict)  # the buckets that each may use, and nothing else
    # Where the jobs keep the names of all objects every night; "": nowhere.
    names_folder: Annotated[str, LocalFile()] = ""
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class ReplicaConfig:
    """An S3 store elsewhere that has all that ours has, should ours be lost. It has buckets of the same names."""

    endpoint: str  # https://HOST[:PORT]
    key_file: Annotated[str, LocalFile("secret of the copy's S3 key", "THEMS_STORE_COPY_KEY_FILE")]
    user: str = "thems"  # an access key that cannot remove old versions
    ca_file: Annotated[str | None, LocalFile("CA certificate of the copy's endpoint")] = None
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class Store:
    """The object store: machines of ours (`cluster`), or somebody else's S3 (`endpoint`)."""

    # In a cluster of ours, the users' secrets are derived from it.
    key_file: Annotated[str, LocalFile("secret of the jobs' S3 key", "THEMS_STORE_KEY_FILE")]
    buckets: dict[str, BucketConfig] = field(default_factory=dict)
    cluster: StoreCluster | None = None
    endpoint: str = ""  # https://HOST[:PORT]
    user: str = "thems"  # the jobs' access key there
    # The authority of the endpoint's certificate, if it is not a public one.
    ca_file: Annotated[str | None, LocalFile("CA certificate of the store's endpoint")] = None
    copy: ReplicaConfig | None = None  # None: what is lost here is lost
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class LogsConfig:
    """The machine that keeps the logs of all."""

    tier: str
    address: str  # where all machines send to, by VRRP, so that the machine can be replaced
    router_id: int
    # It signs all machines' certificates for this, and nothing else: each line bears the name in its machine's.
    ca_file: Annotated[str, LocalFile("CA certificate of the logs")]
    ca_key_file: Annotated[str, LocalFile("CA key of the logs", "THEMS_LOGS_CA_KEY_FILE")]
    # A folder with `victoria-logs` and `vlagent`, which are in no package.
    programs: Annotated[str, LocalFile()]
    kept_days: int = 30
    report_to: tuple[str, ...] = ()  # who gets the daily report by mail
    # A folder for copies of all lines, on the machine that runs the jobs. "": there are none.
    backup_folder: Annotated[str, LocalFile()] = ""
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class Administrator:
    """The first account of a new shop. Its password is made if there is no such file yet."""

    name: str
    email: str
    password_file: Annotated[str, LocalFile(variable="THEMS_SHOP_ADMINISTRATOR_FILE")]
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class Uploads:
    """Where the shop's uploads lie: two of store.buckets, and the one of store.cluster.users who writes them."""

    pictures: str  # for everybody, served at /wp-content/uploads/
    others: str  # what plugins keep beside them, such as files that only their buyers may get
    user: str
    address: str = ""  # https://static.example.com, if pages are to name pictures there; it leads to the balancers, too
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class SiteRepository:
    """The git repository that has the site's list, and gets its lock. The key is for SSH, and may push."""

    url: str
    key_file: Annotated[str, LocalFile("SSH key for the site's repository", "THEMS_SITE_KEY_FILE")] = ""
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class VulnerabilityFeedConfig:
    """Who lists known holes in plugins and themes, in the form of Wordfence Intelligence."""

    url: str
    # With the key of our account there.
    key_file: Annotated[str, LocalFile("key for the list of known holes", "THEMS_ADVISORIES_KEY_FILE")] = ""
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class SmtpLogin:
    """The shop's account at its mail relay."""

    user: str
    password_file: Annotated[str, LocalFile("password for the mail relay", "THEMS_MAIL_PASSWORD_FILE")]
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class ShopConfig:
    """The WordPress that visitors get."""

    address: str  # where visitors find it, as https://shop.example.com
    # The list of what it consists of; its lock lies beside it. In the repository, if there is one.
    site: Annotated[str, LocalFile(used=lambda shop: shop.repository is None)]
    # A long random text, from which WordPress' keys are made.
    key_file: Annotated[str, LocalFile("key of the shop", "THEMS_SHOP_KEY_FILE")]
    administrator: Administrator
    folder: Annotated[str, LocalFile()]  # for downloads and releases; it may be lost
    repository: SiteRepository | None = None  # None: the list is on the machine that runs the jobs
    bucket: str = ""  # one of store.buckets, where releases are kept for all
    uploads: Uploads | None = None  # None: on the machine that took them
    advisories: VulnerabilityFeedConfig | None = None  # None: nobody watches for holes
    mail_relay: str = ""  # HOST:PORT, to which WordPress gives its mails; "": it sends none
    mail_login: SmtpLogin | None = None  # None: the relay knows the web machines
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class Timeouts:
    """How many seconds to wait before giving up. The run then halts and names the machine."""

    api_s: float = 30.0
    clone_s: float = 1200.0
    boot_s: float = 300.0
    converge_s: float = 900.0
    sync_s: float = 7200.0  # a member's first copy of all data
    up_s: float = 60.0
    soak_s: float = 7200.0  # until a canary has had visitors enough to be judged
    drain_s: float = 600.0
    stop_s: float = 180.0
    backup_s: float = 3600.0  # until Proxmox has backed up a machine that must be changed
    destroy_s: float = 300.0
    lease_s: float = 120.0
    patience_s: float = 90.0  # how long a gate may stay closed during a run before it halts
    turn_s: float = 3600.0  # how long a run that somebody started waits for its turn
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class Platform:
    """One shop platform."""

    name: str
    proxmox: ProxmoxConfig
    ssh: SshConfig
    balancing: Balancing
    tiers: dict[str, Tier]
    reach: Reach = field(default_factory=Reach)
    database: Database | None = None
    store: Store | None = None
    logs: LogsConfig | None = None  # None: each machine keeps its own
    zabbix: ZabbixConfig | None = None  # None: nobody watches
    shop: ShopConfig | None = None
    edges: Edges | None = None  # None: all visitors come to the balancers
    messages: NotificationConfig | None = None  # None: nobody is told
    timeouts: Timeouts = field(default_factory=Timeouts)
    time_zone: str = "UTC"  # in which people write and read times
    keep_old_hours: float = 20.0  # how long an OS upgrade keeps the machines that it replaced, switched off
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class ConfigError:
    """One wrong value: its path in the file, what was found and what is expected."""

    path: str
    found: str
    expected: str

    def __str__(self) -> str:
        return f"{self.path}: found {self.found}, expected {self.expected}."


def is_address(text: str, version: int = 4) -> bool:
    """True if a text is an IP address of this version."""
    try:
        return ipaddress.ip_address(text).version == version
    except ValueError:
        return False


def is_network(text: str) -> bool:
    """True if a text is an IP address or a network."""
    try:
        return bool(ipaddress.ip_network(text))
    except ValueError:
        return False


@cache
def list_addresses(network: Network) -> tuple[str, ...]:
    """Given a network, return its addresses in order; index 0 belongs to machine number 1."""
    match = ADDRESS_RANGE.match(network.addresses)
    if not match:
        raise ValueError(f"{network.addresses!r} is not a range FIRST-LAST")
    first, last = (int(ipaddress.IPv4Address(part)) for part in match.groups())
    if last - first >= RANGE_LIMIT:
        raise ValueError(f"{network.addresses!r} has more than {RANGE_LIMIT} addresses")
    return tuple(str(ipaddress.IPv4Address(number)) for number in range(first, last + 1))


def summarize_networks(network: Network) -> list[str]:
    """Given a network, return its addresses as few networks, for programs that take only so many words."""
    addresses = list_addresses(network)
    ends = ipaddress.IPv4Address(addresses[0]), ipaddress.IPv4Address(addresses[-1])
    return [str(one) for one in ipaddress.summarize_address_range(*ends)]


def get_vmid_range(tier: Tier) -> range:
    """Given a tier, return the VMIDs its machines may have."""
    first, _, last = tier.vmids.partition("-")
    vmids = range(int(first), int(last) + 1)
    if vmids.stop > 1_000_000_000 or vmids.stop - vmids.start > RANGE_LIMIT:
        raise ValueError(f"{tier.vmids!r} has more than {RANGE_LIMIT} ids, or ids above 999999999")
    return vmids


def build_hardware_options(tier: Tier) -> dict[str, str | int]:
    """Given a tier, return the hardware of its machines and templates, as options for Proxmox."""
    network = tier.network
    tag = f",tag={network.vlan}" if network.vlan else ""
    return {
        "cores": tier.cores, "cpu": tier.cpu, "memory": tier.memory_mib, "net0": f"virtio,bridge={network.bridge}{tag}"
    }  # fmt: skip
