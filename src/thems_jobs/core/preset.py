"""The defaults that `preset` gives a platform file.

Running platforms depend on every name, VMID and IP address here, so none may ever change, nor depend on the size.
tests/unit/config/test_preset.py pins them.
"""

from collections.abc import Collection, Mapping
from dataclasses import asdict, dataclass, replace
from ipaddress import IPv4Address
from typing import Any

from thems_jobs.core.schema.platform import ConfigError, Network, Preset, list_addresses

Settings = dict[str, Any]  # a platform file, or one of its sections, as parsed YAML

MIN_ADDRESSES = 32  # the VIPs and the other tiers take 25; the web tier gets the rest
VMID_COUNT = 700  # 100 for each tier: on local storage, its templates take three for each node
SECRETS, CERTIFICATES, BACKUPS = "secrets", "certs", "backups"  # directories beside the platform file


@dataclass(frozen=True)
class Slot:
    """A tier's role, its health check, and its offsets in the blocks of VMIDs and IP addresses."""

    role: str
    health: tuple[int, str]  # port and path
    template_vmid: int
    vmids: range
    addresses: slice


@dataclass(frozen=True)
class VmSize:
    """A tier's size. The fields are keys of `tiers.NAME`."""

    minimum: int
    baseline: int
    maximum: int
    cores: int
    memory_mib: int
    disk_gib: int


@dataclass(frozen=True)
class Size:
    """The tiers by name, and the settings that grow with them."""

    tiers: Mapping[str, VmSize]
    php_workers: int
    max_connections: int
    memory_reserve_mib: int


# The first three addresses are the VIPs: of the load balancers, the database proxies and the log server.
SLOTS = {
    "balancer": Slot("balancer", (8404, "/healthz"), 1, range(200, 300), slice(3, 7)),
    "web": Slot("web", (80, "/healthz"), 2, range(100, 200), slice(25, 125)),
    "db": Slot("database", (9200, "/"), 3, range(400, 500), slice(13, 19)),
    "proxy": Slot("proxy", (8404, "/healthz"), 4, range(300, 400), slice(7, 11)),
    "store": Slot("store", (8333, "/healthz"), 5, range(500, 600), slice(19, 25)),
    "monitor": Slot("monitor", (8404, "/healthz"), 6, range(600, 700), slice(11, 13)),
}
SIZES = {
    "small": Size(
        {
            "balancer": VmSize(1, 2, 3, 1, 1024, 16), "web": VmSize(2, 2, 8, 2, 2048, 24),
            "db": VmSize(3, 3, 5, 2, 4096, 40), "proxy": VmSize(1, 2, 3, 1, 1024, 16),
            "store": VmSize(3, 3, 5, 2, 2048, 64), "monitor": VmSize(1, 1, 1, 2, 3072, 40),
        },
        php_workers=16, max_connections=300, memory_reserve_mib=2048,
    ),
    "large": Size(
        {
            "balancer": VmSize(1, 2, 3, 2, 2048, 16), "web": VmSize(2, 4, 24, 4, 8192, 32),
            "db": VmSize(3, 3, 5, 8, 32768, 200), "proxy": VmSize(1, 2, 3, 2, 2048, 16),
            "store": VmSize(3, 3, 5, 4, 8192, 500), "monitor": VmSize(1, 1, 1, 2, 4096, 100),
        },
        php_workers=24, max_connections=1000, memory_reserve_mib=8192,
    ),
    "lab": Size(
        {
            "balancer": VmSize(1, 2, 3, 1, 256, 4), "web": VmSize(2, 2, 12, 1, 768, 4),
            "db": VmSize(3, 3, 5, 1, 512, 4), "proxy": VmSize(1, 2, 3, 1, 256, 4),
            "store": VmSize(3, 3, 4, 1, 1024, 4), "monitor": VmSize(1, 1, 1, 1, 1024, 4),
        },
        php_workers=4, max_connections=151, memory_reserve_mib=512,
    ),
}  # fmt: skip
# A key that the platform file sets, and the defaults that it replaces.
ALTERNATIVES = {
    "balancing.https.certificate_file": ("balancing.https.acme",),
    "database.cluster.backup.folder": ("database.cluster.backup.bucket", "database.cluster.backup.encryption_key_file"),
    "store.endpoint": ("store.cluster", "tiers.store"),
}


def validate(preset: Preset) -> list[ConfigError]:
    """Return the errors that prevent `apply_preset`."""
    found = list[ConfigError]()
    try:
        is_large_enough = len(list_addresses(preset.network)) >= MIN_ADDRESSES
    except ValueError:
        is_large_enough = False
    if not is_large_enough:
        expected = f"FIRST-LAST with at least {MIN_ADDRESSES} IP addresses"
        found.append(ConfigError("preset.network.addresses", repr(preset.network.addresses), expected))
    if not 100 <= preset.first_vmid <= 999_999_999 - VMID_COUNT:
        expected = f"a VMID from 100 up, the first of {VMID_COUNT}"
        found.append(ConfigError("preset.first_vmid", repr(preset.first_vmid), expected))
    if not preset.backup_folder:  # it would turn backups off
        found.append(ConfigError("preset.backup_folder", "''", "a directory"))
    return found


def apply_preset(preset: Preset, given: Settings) -> Settings:
    """Return a platform file's keys, `given`, with the defaults of its valid preset for all that it omits."""
    nodes = get_key(given, "proxmox.nodes")
    defaults = _build_defaults(preset, str(given.get("name", "")), len(nodes) if isinstance(nodes, list) else 0)
    for replaced in (key for chosen, keys in ALTERNATIVES.items() if get_key(given, chosen) for key in keys):
        section, _, name = replaced.rpartition(".")
        (get_key(defaults, section) or {}).pop(name, None)
    user, users = get_key(given, "shop.uploads.user"), get_key(defaults, "store.cluster.users")
    if users and isinstance(user, str):
        users[user] = users.pop("shop")  # a new name revokes the old one's key
    merged = merge(defaults, given)
    for path, names in (("tiers", SLOTS), ("store.buckets", get_key(defaults, "store.buckets") or ())):
        for name in names:  # null removes one of the preset's, as it does an optional section
            if isinstance(entries := get_key(merged, path), dict) and entries.get(name, "") is None:
                del entries[name]
    return merged


def list_tiers(without: Collection[str]) -> list[str]:
    """Return the names of the tiers of a preset that leaves out these parts."""
    return [tier for tier in SLOTS if {"monitor": "monitoring"}.get(tier, tier) not in without]


def format_network(network: Network) -> Settings:
    """Return a network as a platform file has it, without the keys that are not set."""
    return {key: [*value] if key == "dns" else value for key, value in asdict(network).items() if value}


def get_key(settings: object, path: str) -> Any:
    """Return the value of a dotted key, or None."""
    for name in path.split("."):
        settings = settings.get(name) if isinstance(settings, dict) else None
    return settings


def merge(defaults: Settings, given: Settings) -> Settings:
    """Return `given` with the missing keys of `defaults`, at every depth. Lists are not merged."""
    merged = dict(defaults)
    for key, value in given.items():
        is_section = isinstance(value, dict) and isinstance(defaults.get(key), dict)
        merged[key] = merge(defaults[key], value) if is_section else value
    return merged


def _build_defaults(preset: Preset, name: str, node_count: int) -> Settings:
    size, (shop_vip, database_vip, logs_vip, *_) = SIZES[preset.size], list_addresses(preset.network)
    folder = preset.backup_folder
    defaults: Settings = {
        "name": name, **({} if folder == BACKUPS else {"audit_folder": folder}),
        "proxmox": {
            "token_id": f"thems-{name}@pve!jobs", "token_file": f"{SECRETS}/token", "pool": name,
            "record_vmid": preset.first_vmid, "memory_reserve_mib": size.memory_reserve_mib,
        },
        "ssh": {"user": "thems", "key_file": f"{SECRETS}/ssh_key"},
        "balancing": {**_name_vip(shop_vip), "balancer_tier": "balancer", "web_tier": "web"},
        "database": {"max_connections": size.max_connections, "cluster": {
            "tier": "db", "proxy_tier": "proxy", **_name_vip(database_vip), **_name_ca("database"),
            "password_file": f"{SECRETS}/database-password",
            "application": {"database": "shop", "user": "shop", "password_file": f"{SECRETS}/shop-database-password"},
            "backup": {"folder": folder} if "store" in preset.without else {},
        }},
        "shop": {
            "manifest": "site.yaml", "key_file": f"{SECRETS}/shop-key", "cache_folder": "releases",
            "administrator": {"name": "admin", "password_file": f"{SECRETS}/administrator-password"},
        },
        "tiers": {tier: _build_tier(preset, name, tier, node_count) for tier in list_tiers(preset.without)},
    }  # fmt: skip
    parts: dict[str, Settings] = {
        "https": {"balancing": {"https": {"acme": {"account_key_file": f"{SECRETS}/acme-key"}}}},
        "store": _build_store(folder),
        "monitoring": {
            "logs": {"tier": "monitor", **_name_vip(logs_vip), **_name_ca("logs"), "backup_folder": folder},
            "zabbix": {"key_file": f"{SECRETS}/zabbix-key"},
        },
    }
    for part in (settings for part, settings in parts.items() if part not in preset.without):
        defaults = merge(defaults, part)
    return defaults


def _build_store(backup_folder: str) -> Settings:
    """Return the object storage cluster, and the settings that keep uploads, releases and backups there."""
    return {
        "store": {
            "key_file": f"{SECRETS}/store-key",
            "buckets": {
                "uploads": {"public": True, "path": "/wp-content/uploads/", "version_retention_days": 30},
                "shop-files": {"version_retention_days": 30},
                "releases": {},
                "backups": {"object_lock_days": 14},
            },
            "cluster": {
                "tier": "store", **_name_ca("store"), "users": {"shop": ["uploads", "shop-files"]},
                "metadata_backup_folder": backup_folder,
            },
        },
        "database": {"cluster": {"backup": {"bucket": "backups", "encryption_key_file": f"{SECRETS}/backup-key"}}},
        "shop": {
            "release_bucket": "releases",
            "uploads": {"public_bucket": "uploads", "private_bucket": "shop-files", "user": "shop"},
        },
    }  # fmt: skip


def _build_tier(preset: Preset, platform: str, name: str, node_count: int) -> Settings:
    slot, size, first = SLOTS[name], SIZES[preset.size], preset.first_vmid
    addresses, vms = list_addresses(preset.network)[slot.addresses], size.tiers[name]
    vms = replace(vms, maximum=min(vms.maximum, len(addresses) - 1))
    network = replace(preset.network, addresses=f"{addresses[0]}-{addresses[-1]}")
    return {
        "role": slot.role,
        "template": {
            "name": f"{platform}-{name}", "vmid": first + slot.template_vmid, "storage": preset.storage,
            "image": preset.image,
        },
        **asdict(vms),
        "vmids": f"{first + slot.vmids[0]}-{first + slot.vmids[-1]}",
        "network": format_network(network),
        "health": dict(zip(("port", "path"), slot.health, strict=True)),
        # strict-spread would refuse to scale beyond one VM on each node.
        "placement": "strict-spread" if name != "web" and 1 < vms.maximum <= node_count else "spread",
        **({"php_workers": size.php_workers} if name == "web" else {}),
    }  # fmt: skip


def _name_vip(vip: str) -> Settings:
    """Return a VIP with a VRRP router ID that follows from it, so that platforms in one subnet differ."""
    return {"vip": vip, "router_id": int(IPv4Address(vip)) % 255 + 1}


def _name_ca(name: str) -> Settings:
    return {"ca_file": f"{CERTIFICATES}/{name}-ca.pem", "ca_key_file": f"{SECRETS}/{name}-ca.key"}
