"""The model of the platform file. config/platform_file.py loads it; core/validation.py validates it.

In all modules of this package, the docstring below a field is the only description of its key. The JSON Schema and
docs/reference/configuration.md are generated from it, so write Markdown and give the unit.
"""

import ipaddress
import re
from dataclasses import dataclass, field
from functools import cache
from typing import Annotated, Literal

from thems_jobs.core.schema.autoscaling import AutoscalingConfig
from thems_jobs.core.schema.binaries import BinariesConfig
from thems_jobs.core.schema.database import Database
from thems_jobs.core.schema.edges import Edges
from thems_jobs.core.schema.firewall import FirewallConfig
from thems_jobs.core.schema.jenkins import JenkinsConfig
from thems_jobs.core.schema.local_file import STRICT, LocalFile
from thems_jobs.core.schema.notifications import NotificationConfig
from thems_jobs.core.schema.shop import ShopConfig
from thems_jobs.core.schema.store import Store
from thems_jobs.core.schema.zabbix import ZabbixConfig

Waiver = Literal[
    "backup", "restore-test", "replica", "offsite-backup", "alerts", "watchdog", "schedules", "email",
    "vulnerability-feed", "site-repository", "control-networks", "os-upgrade", "wordpress-update", "daily-report",
]  # fmt: skip

RANGE_LIMIT = 65536  # VMIDs or IP addresses per tier; a longer range must be a typo
ADDRESS_RANGE = re.compile(r"^\s*(\S+?)\s*-\s*(\S+)\s*$")


@dataclass(frozen=True)
class ProxmoxConfig:
    """Access to the Proxmox cluster, and the resources that the platform may use."""

    endpoints: tuple[str, ...]
    """API URLs, such as `https://pve1.example.com:8006`. The first reachable one is used; list several for failover."""
    token_id: str
    """ID of the API token: `user@realm!token`. `doctor` checks its privileges."""
    token_file: Annotated[str, LocalFile("API token", "THEMS_PROXMOX_TOKEN_FILE")]
    """File with only the token's secret. It must not be world-readable."""
    pool: str
    """Resource pool of the platform's VMs. Nothing outside it is changed."""
    record_vmid: int
    """VMID of the record: a diskless VM that never starts, whose description holds the lease and the claims."""
    nodes: tuple[str, ...]
    """Proxmox nodes on which VMs may be placed."""
    ca_file: Annotated[str | None, LocalFile("CA certificate")] = None
    """Certificate of the cluster's CA. If omitted, the system trust store is used. TLS is always verified."""
    clones_per_storage: int = 4
    """Concurrent clones per storage. More would only queue on Proxmox's 10-second storage lock."""
    memory_reserve_mib: int = 2048
    """Memory kept free on each node for Proxmox itself and for VMs migrated there, in MiB."""
    cpu_overcommit_ratio: float = 4.0
    """Highest number of virtual cores per physical core, counting all VMs of a node."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Reach:
    """The lab's alternatives to a direct connection."""

    netns: Annotated[str | None, LocalFile()] = None
    """Path of the network namespace on the control node through which the VMs are reached."""
    simulated: Annotated[str | None, LocalFile()] = None
    """State directory of a simulated lab, which has no real VMs."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class SshConfig:
    """The SSH account on every VM."""

    user: str
    """Account that cloud-init creates on every VM, with sudo."""
    key_file: Annotated[str, LocalFile("SSH key", "THEMS_SSH_KEY_FILE")]
    """Private key without a passphrase."""
    old_key_file: Annotated[str, LocalFile("old SSH key", "THEMS_OLD_SSH_KEY_FILE")] = ""
    """Previous private key, only during a key rotation: `provision` uses it to install the new one."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Template:
    """The VM template of a tier."""

    name: str
    """Name of the template. Only tiers with the same role may share one."""
    vmid: int
    """VMID of the template."""
    storage: str
    """Proxmox storage for its disk. If the nodes do not share it, each node gets its own template."""
    image: str | None = None
    """Volume of the Debian cloud image that `template build` starts from, such as `local:import/debian.qcow2`."""
    max_age_days: int = 35
    """Age in days after which no VM is cloned from the template until it is rebuilt."""
    keep_templates: int = 2
    """Number of builds to retain. A build removes older ones that no VM depends on."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Network:
    """The network of a tier."""

    bridge: str
    """Bridge on the nodes, or a VNet of Proxmox SDN."""
    addresses: str
    """Dedicated IPv4 range `FIRST-LAST` with at least `maximum` + 1 addresses. VM number n gets the n-th address."""
    prefix: int
    """Prefix length of the subnet, 8 to 30."""
    gateway: str | None = None
    """IPv4 address of the default gateway."""
    dns: tuple[str, ...] = ()
    """IPv4 addresses of the DNS servers, at most three. If omitted, a VM uses those of its Proxmox node. A change
    applies to new VMs."""
    vlan: int | None = None
    """VLAN tag, 1 to 4094. If omitted, traffic is untagged."""
    zone: str | None = None
    """SDN zone, if `bridge` is a VNet."""
    firewall: bool = False
    """Whether the NICs of new VMs get Proxmox's `firewall` flag."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Preset:
    """The few values from which core/preset.py derives the defaults of a whole platform."""

    size: Literal["small", "large", "lab"]
    """Number and size of the VMs: see [sizing](../getting-started/requirements.md#hardware-sizing)."""
    storage: str
    """Proxmox storage for all templates and VMs."""
    image: str
    """Volume of the Debian cloud image that all templates start from."""
    first_vmid: int
    """First of 700 VMIDs that are dedicated to the platform. Never change it."""
    network: Network
    """The network of all tiers. Its `addresses`, at least 32, start with the three VIPs: never change the first. The
    web tier gets the end of the range, so extending it allows more web servers."""
    without: tuple[Literal["https", "store", "monitoring"], ...] = ()
    """Parts to leave out: Let's Encrypt, object storage, or the log server with Zabbix."""
    backup_folder: Annotated[str, LocalFile()] = "backups"
    """Directory for all backups that are not in a bucket, and for the audit log. Name a share that every control node
    mounts: a relative path is lost with the Jenkins agent."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Health:
    """The HTTP health check of a tier."""

    port: int
    """TCP port."""
    path: str = "/healthz"
    """URL path."""
    status: int = 200
    """HTTP status of a healthy VM."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Tier:
    """A group of identical VMs."""

    role: Literal["web", "balancer", "database", "proxy", "store", "monitor"]
    """Ansible role that configures the VMs."""
    template: Template
    """The template that the VMs are cloned from."""
    minimum: int
    """Number of VMs that must be in service at all times."""
    baseline: int
    """Number of VMs outside events."""
    maximum: int
    """Number of VMs that no claim may exceed."""
    cores: int
    """Virtual CPU cores per VM."""
    memory_mib: int
    """Memory per VM, in MiB."""
    disk_gib: int
    """Disk size per VM, in GiB."""
    vmids: str
    """Dedicated range `FIRST-LAST` with at least `maximum` + 1 VMIDs. An unmanaged VM in it blocks every run."""
    network: Network
    """The VMs' network interface and IP addresses."""
    health: Health
    """The HTTP health check of each VM."""
    placement: Literal["spread", "strict-spread"] = "spread"
    """Anti-affinity: `spread` prefers nodes with fewer VMs of the tier; `strict-spread` gives each its own node.
    If all nodes have one, a replacement briefly shares the node of the VM that it replaces."""
    php_workers: int = 0
    """PHP-FPM workers per web server; at least 1 for the role `web`. Each may hold one database connection and needs
    48 MiB with WooCommerce, on top of 470 MiB for the VM itself."""
    php_extensions: tuple[str, ...] = ()
    """Additional PHP extensions by their Debian names: `ldap` for the package `php-ldap`."""
    demo_pages: bool = False
    """Whether web servers get the lab's demo pages. Not for production."""
    warm_pool: int = 0
    """Number of standby VMs, configured and powered off until an event or a failure needs them. At most `maximum`
    minus `baseline`. Not for the roles `store` and `monitor`."""
    cpu: str = "x86-64-v2-AES"  # Proxmox's own default, kvm64, lacks AES and SSE4
    """Proxmox CPU type. The default has AES and allows migration between different nodes; `host` passes the node's
    CPU through."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class AcmeConfig:
    """The ACME CA and the account there."""

    account_key_file: Annotated[str, LocalFile("ACME account key", "THEMS_AUTHORITY_KEY_FILE")]
    """Private key of the ACME account."""
    directory_url: str = "https://acme-v02.api.letsencrypt.org/directory"
    """URL of the ACME directory. The default is Let's Encrypt."""
    ca_file: Annotated[str | None, LocalFile("CA certificate of the ACME server")] = None
    """Certificate of the CA that issued the ACME server's own certificate. Only for a private CA."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Https:
    """TLS termination on the load balancers."""

    certificate_file: Annotated[str, LocalFile("TLS certificate", "THEMS_CERTIFICATE_FILE")] = ""
    """PEM file with the certificate, its chain and its private key. Set either this or `acme`."""
    acme: AcmeConfig | None = None
    """Automatic issuance and renewal of the certificate with ACME."""
    extra_domains: tuple[str, ...] = ()
    """Domains for the certificate besides those of `shop.url` and `shop.uploads.url`."""
    port: int = 443
    """TCP port for HTTPS."""
    hsts_max_age_s: int = 300
    """HSTS `max-age` in seconds; 0 disables HSTS."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Balancing:
    """The load balancers and the tier behind them."""

    vip: str
    """Public virtual IP (IPv4). keepalived moves it to another load balancer on failover."""
    router_id: int
    """VRRP router ID of the load balancers, 1 to 255; unique in the platform."""
    balancer_tier: str
    """Tier of the load balancers (role `balancer`)."""
    web_tier: str
    """Tier of the web servers (role `web`)."""
    initial_weight: int = 10
    """HAProxy weight of a new web server until it has proved healthy, 1 to 100. Full weight is 100."""
    port: int = 80
    """TCP port for HTTP."""
    https: Https | None = None
    """TLS termination, with a redirect from HTTP. Omit it if a proxy or CDN in front terminates TLS."""
    page_cache_ttl_s: int = 14400
    """Seconds for which the full-page cache keeps a page that does not change, up to 21600; 0 disables the cache.
    Stale pages are served while the web servers or the database are down."""
    rate_limits: dict[str, int] = field(default_factory=dict)
    """Requests per client IP in ten minutes, by kind; 0 blocks that kind. Omitted kinds keep their defaults. A client
    that also requests other pages and images, as browsers do, gets ten times the limit."""
    rate_limit_allowlist: tuple[str, ...] = ()
    """CIDR ranges that are exempt from rate limits."""
    trusted_proxies: tuple[str, ...] = ()
    """CIDR ranges of proxies or CDNs whose `X-Forwarded-For` and country headers are trusted. Rate limiting needs it
    to see client IPs."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class LogsConfig:
    """The log server."""

    tier: str
    """Tier of the log server (role `monitor`)."""
    vip: str
    """Virtual IP (IPv4) that all VMs ship logs to. It stays the same when the log server is replaced."""
    router_id: int
    """VRRP router ID of the log server, 1 to 255; unique in the platform."""
    ca_file: Annotated[str, LocalFile("log CA certificate")]
    """Certificate of a dedicated CA for mTLS. Each log entry carries the name from its sender's certificate."""
    ca_key_file: Annotated[str, LocalFile("log CA key", "THEMS_LOGS_CA_KEY_FILE")]
    """Private key of that CA."""
    binaries_folder: Annotated[str, LocalFile()] = ""
    """Directory on the control node with the binaries `victoria-logs` and `vlagent`, which every job then needs. If
    omitted, they come from `binaries`."""
    retention_days: int = 30
    """Days for which log entries are retained."""
    report_to: tuple[str, ...] = ()
    """Email addresses for the daily report and the report after each event. Requires `shop.smtp_relay`."""
    backup_folder: Annotated[str, LocalFile()] = ""
    """Directory on the control node for nightly log backups. If omitted, there are none."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Timeouts:
    """Timeouts of a run."""

    api_s: float = 30.0
    """Seconds for one response of the Proxmox API."""
    clone_s: float = 1200.0
    """Seconds for one clone, including the wait for the storage lock. A full clone gets 40 more for each GiB."""
    boot_s: float = 300.0
    """Seconds from starting a VM until SSH login works."""
    converge_s: float = 900.0
    """Seconds for one Ansible run, for all VMs that it configures together."""
    state_transfer_s: float = 7200.0
    """Seconds for a Galera state transfer (SST), or for evacuating or healing a storage VM."""
    health_check_s: float = 60.0
    """Seconds until a new VM passes the load balancers' health checks."""
    soak_s: float = 7200.0
    """Seconds until a canary has had enough traffic to be evaluated."""
    drain_s: float = 600.0
    """Seconds for connection draining. Must exceed the slowest request."""
    stop_s: float = 180.0
    """Seconds for a clean shutdown."""
    proxmox_backup_s: float = 3600.0
    """Seconds until a Proxmox backup (vzdump) releases a VM that must be changed or removed."""
    destroy_s: float = 300.0
    """Seconds for destroying a VM and its disk."""
    lease_s: float = 120.0
    """Seconds until the lease (the run lock) of a crashed run expires; at least 30."""
    gate_s: float = 90.0
    """Seconds for which a gate may stay closed in the middle of a run."""
    lock_wait_s: float = 3600.0
    """Seconds for which a manual or nightly run waits for the run lock."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Platform:
    """A platform file: one shop and its infrastructure."""

    name: str
    """Prefix of all VM names (`NAME-TIER-NUMBER`). It identifies the VMs, so never change it."""
    proxmox: ProxmoxConfig
    """Access to the Proxmox VE cluster, and the resources that the platform may use."""
    ssh: SshConfig
    """SSH access to the VMs."""
    balancing: Balancing
    """Load balancing: virtual IP, TLS, full-page cache and rate limits."""
    tiers: dict[str, Tier]
    """Groups of identical VMs, by name."""
    preset: Preset | None = None
    """Defaults for a whole platform. With it, only `name`, `proxmox.endpoints`, `proxmox.nodes`, `shop.url` and
    `shop.administrator.email` are required. Any other key overrides its default. `validate --print` shows them all."""
    reach: Reach = field(default_factory=Reach)
    """Only for the lab. If omitted, the control node connects to the VMs directly."""
    database: Database | None = None
    """The database. If omitted, scaling does not check the connection limit."""
    store: Store | None = None
    """Object storage (S3) for uploads, releases and backups."""
    logs: LogsConfig | None = None
    """Central log server (VictoriaLogs). If omitted, logs stay on each VM."""
    zabbix: ZabbixConfig | None = None
    """Monitoring and alerting with Zabbix. If omitted, there is none."""
    shop: ShopConfig | None = None
    """The WordPress site; requires `database.cluster`. Web servers show a placeholder until the first deployment."""
    edges: Edges | None = None
    """Edge caches (CDN) for media and cacheable pages; requires `balancing.https`."""
    autoscaling: AutoscalingConfig | None = None
    """Autoscaling of the web tier; `{}` turns it on with the defaults. If omitted, it is off."""
    notifications: NotificationConfig | None = None
    """Notifications about the outcome of runs, by Telegram, email, Slack or any other service that Apprise supports."""
    binaries: BinariesConfig = field(default_factory=BinariesConfig)
    """Upstream releases of the servers that Debian does not package. One that the platform needs and that is not named
    here is built from its pinned Go module."""
    firewall: FirewallConfig = field(default_factory=FirewallConfig)
    """Who may reach SSH, and extra open ports. Every VM rejects all but the [listed ports](ports.md)."""
    jenkins: JenkinsConfig = field(default_factory=JenkinsConfig)
    """The Jenkins controller, for `jobs-sync`."""
    waive: tuple[Waiver, ...] = ()
    """[Readiness gaps](../how-to/readiness.md) that you accept, and scheduled jobs that you have turned off."""
    audit_folder: Annotated[str, LocalFile()] = ""
    """Directory to which every control node also writes its audit log. Without `logs`, name a mounted share."""
    custom_folder: Annotated[str, LocalFile()] = "custom"
    """Directory with your [configuration snippets, Ansible roles and hooks](../how-to/customize.md), if any."""
    timeouts: Timeouts = field(default_factory=Timeouts)
    """Timeouts, each at most a week. When one expires, the run halts and names the VM. It is safe to run it again."""
    time_zone: str = "UTC"
    """IANA time zone in which times are entered and shown, such as `Europe/Warsaw`."""
    rollback_retention_hours: float = 20.0
    """Hours for which an OS upgrade retains replaced VMs, powered off, for `os-rollback`; 0 to 168. They are removed
    earlier if new VMs need their names, VMIDs or disk space. Below 24, they are gone by the next nightly upgrade."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class ConfigError:
    """One validation error: the dotted key, the value found and what is expected."""

    path: str
    found: str
    expected: str

    def __str__(self) -> str:
        return f"{self.path}: found {self.found}, expected {self.expected}."


def is_address(text: str, version: int = 4) -> bool:
    """Return whether `text` is an IP address of this version."""
    try:
        return ipaddress.ip_address(text).version == version
    except ValueError:
        return False


def is_network(text: str) -> bool:
    """Return whether `text` is an IP address or a CIDR range."""
    try:
        return bool(ipaddress.ip_network(text))
    except ValueError:
        return False


@cache
def list_addresses(network: Network) -> tuple[str, ...]:
    """Return the IP addresses in order; index 0 is VM number 1. Raise ValueError if the range is invalid."""
    match = ADDRESS_RANGE.match(network.addresses)
    if not match:
        raise ValueError(f"{network.addresses!r} is not a range FIRST-LAST")
    first, last = (int(ipaddress.IPv4Address(part)) for part in match.groups())
    if last - first >= RANGE_LIMIT:
        raise ValueError(f"{network.addresses!r} has more than {RANGE_LIMIT} addresses")
    return tuple(str(ipaddress.IPv4Address(number)) for number in range(first, last + 1))


def list_vips(platform: Platform) -> dict[str, str]:
    """Return the VIPs by the name of the tier that holds them."""
    cluster = platform.database.cluster if platform.database else None
    vips = {platform.balancing.balancer_tier: platform.balancing.vip}
    vips |= {cluster.proxy_tier: cluster.vip} if cluster else {}
    return vips | ({platform.logs.tier: platform.logs.vip} if platform.logs else {})


def summarize_networks(network: Network) -> list[str]:
    """Return the address range as the fewest CIDR ranges, for configuration files that limit the words per line."""
    addresses = list_addresses(network)
    ends = ipaddress.IPv4Address(addresses[0]), ipaddress.IPv4Address(addresses[-1])
    return [str(cidr) for cidr in ipaddress.summarize_address_range(*ends)]


def get_vmid_range(tier: Tier) -> range:
    """Return the tier's VMIDs. Raise ValueError if the range is invalid."""
    first, _, last = tier.vmids.partition("-")
    vmids = range(int(first), int(last) + 1)
    if vmids.stop > 1_000_000_000 or vmids.stop - vmids.start > RANGE_LIMIT:
        raise ValueError(f"{tier.vmids!r} has more than {RANGE_LIMIT} VMIDs, or VMIDs above 999999999")
    return vmids


def build_address_options(network: Network, address: str) -> dict[str, str | int]:
    """Return a VM's IP address, gateway and DNS servers as Proxmox's cloud-init options; see qm.conf(5)."""
    gateway = f",gw={network.gateway}" if network.gateway else ""
    dns = {"nameserver": " ".join(network.dns)} if network.dns else {}
    return {"ipconfig0": f"ip={address}/{network.prefix}{gateway}", **dns}


def build_hardware_options(tier: Tier) -> dict[str, str | int]:
    """Return the hardware of the tier's VMs and templates as Proxmox options; see qm.conf(5)."""
    network = tier.network
    nic = f"virtio,bridge={network.bridge}" + (f",tag={network.vlan}" if network.vlan else "")
    nic += ",firewall=1" if network.firewall else ""
    return {"cores": tier.cores, "cpu": tier.cpu, "memory": tier.memory_mib, "net0": nic}
