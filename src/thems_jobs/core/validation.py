"""Validation of a platform file's values, after its types have been checked."""

import math
import re
from collections.abc import Iterator
from dataclasses import fields, is_dataclass

from thems_jobs.core import binaries, firewall
from thems_jobs.core.edges import edges
from thems_jobs.core.planners import autoscaling
from thems_jobs.core.roles.registry import RULES
from thems_jobs.core.schema.platform import ConfigError, Platform, Tier, get_vmid_range, is_address, list_addresses
from thems_jobs.core.times import is_zone

# A DNS label that leaves room for "-<tier>-<number>" in 63 characters (RFC 1035).
NAME = re.compile(r"^[a-z]([a-z0-9-]{0,28}[a-z0-9])?$")
# The names that Proxmox accepts for nodes, hosts, pools, storages, volumes and bridges (Linux allows 15 characters).
LABEL = re.compile(r"[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?")
HOST = re.compile(rf"{LABEL.pattern}(\.{LABEL.pattern})*")
ENDPOINT = re.compile(rf"https://({HOST.pattern}|\[(?P<v6>[0-9A-Fa-f:.]+)\])(:(?P<port>[0-9]{{1,5}}))?/?")
POOL = re.compile(r"[A-Za-z0-9._-]+(/[A-Za-z0-9._-]+){0,2}")
STORAGE = re.compile(r"[A-Za-z][A-Za-z0-9._-]*[A-Za-z0-9]")
VOLUME = re.compile(rf"{STORAGE.pattern}:\S+")
BRIDGE = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,14}")
ZONE = re.compile(r"[a-z][a-z0-9]{0,7}")
CPU = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")
TOKEN = re.compile(r"[^@!\s]+@[^@!\s]+![^@!\s]+")
LOGIN = re.compile(r"[a-z_][a-z0-9_-]{0,31}")  # as useradd accepts it
PAGE = re.compile(r"/[A-Za-z0-9._~%&=+,:;@/?-]*")  # goes into HAProxy's configuration, where # starts a comment
TIMEOUT_LIMIT_S = 604800.0  # a week; anything longer must be a typo


def _is_endpoint(url: str) -> bool:
    """Return whether a URL is https://HOST[:PORT], with a host name or an IP address."""
    match = ENDPOINT.fullmatch(url)
    if match is None or not 1 <= int(match["port"] or 1) <= 65535:
        return False
    return match["v6"] is None or is_address(match["v6"], 6)


def _walk_strings(value: object, path: str = "") -> Iterator[tuple[str, str]]:
    """Yield (dotted key, value) for every string in a platform or a section."""
    if isinstance(value, str):
        yield path, value
    elif isinstance(value, tuple):
        for index, item in enumerate(value):
            yield from _walk_strings(item, f"{path}[{index}]")
    else:
        names = [f.name for f in fields(value)] if is_dataclass(value) else value if isinstance(value, dict) else []
        for name in names:
            item = value[name] if isinstance(value, dict) else getattr(value, name)
            yield from _walk_strings(item, f"{path}.{name}".removeprefix("."))


def _validate_names(platform: Platform) -> list[ConfigError]:
    """Return errors for names and paths that Proxmox, Linux or HAProxy would reject."""
    proxmox, shaped = platform.proxmox, [("ssh.user", platform.ssh.user, LOGIN, "the name of a Linux account")]
    shaped.append(("proxmox.pool", proxmox.pool, POOL, "the name of a pool"))
    shaped += [(f"proxmox.nodes[{n}]", node, LABEL, "the name of a node") for n, node in enumerate(proxmox.nodes)]
    for name, tier in platform.tiers.items():
        path, template = f"tiers.{name}", tier.template
        shaped.append((f"{path}.template.name", template.name, HOST, "letters, digits and dashes"))
        shaped.append((f"{path}.template.storage", template.storage, STORAGE, "the name of a storage"))
        if template.image is not None:
            words = "a volume, for example local:import/debian.qcow2"
            shaped.append((f"{path}.template.image", template.image, VOLUME, words))
        shaped.append((f"{path}.network.bridge", tier.network.bridge, BRIDGE, "the name of a bridge"))
        if tier.network.zone is not None:
            shaped.append((f"{path}.network.zone", tier.network.zone, ZONE, "the name of an SDN zone"))
        shaped.append(
            (f"{path}.cpu", tier.cpu, CPU, "a CPU type that Proxmox knows, for example x86-64-v2-AES or host")
        )
        shaped.append((f"{path}.health.path", tier.health.path, PAGE, "a path that starts with /, as in a URL"))
    found = [ConfigError(path, repr(text), words) for path, text, shape, words in shaped if not shape.fullmatch(text)]
    return found + [
        ConfigError(path, repr(text), "text without control characters")
        for path, text in _walk_strings(platform)
        if any(ord(char) < 32 or ord(char) == 127 for char in text) and path not in {error.path for error in found}
    ]


def validate(platform: Platform) -> list[ConfigError]:
    """Return all validation errors of a platform; [] if it is valid."""
    found = _validate_names(platform) + firewall.validate(platform)

    def expect(ok: bool, path: str, value: object, expected: str) -> None:
        if not ok:
            found.append(ConfigError(path, repr(value), expected))

    name = platform.name
    expect(bool(NAME.fullmatch(name)), "name", name, "lower-case letters, digits and dashes, at most 30")
    zone = platform.time_zone
    expect(is_zone(zone), "time_zone", zone, "the name of a time zone, for example Europe/Warsaw")
    for index, approver in enumerate(platform.jenkins.approvers):  # for Jenkins, a blank list means everyone
        is_name = bool(approver.strip()) and approver.isprintable() and "," not in approver
        expect(is_name, f"jenkins.approvers[{index}]", approver, "the name of one user or group")
    proxmox = platform.proxmox
    expect(bool(proxmox.endpoints), "proxmox.endpoints", proxmox.endpoints, "at least one https:// URL")
    for index, endpoint in enumerate(proxmox.endpoints):
        words = "an https:// URL, for example https://pve1.example.com:8006"
        expect(_is_endpoint(endpoint), f"proxmox.endpoints[{index}]", endpoint, words)
    token_id = proxmox.token_id  # goes into a header, which is ASCII
    expect(token_id.isascii() and bool(TOKEN.fullmatch(token_id)), "proxmox.token_id", token_id, "user@realm!token")
    expect(bool(proxmox.nodes), "proxmox.nodes", proxmox.nodes, "at least one node name")
    vmid, clones, ratio = proxmox.record_vmid, proxmox.clones_per_storage, proxmox.cpu_overcommit_ratio
    expect(100 <= vmid <= 999_999_999, "proxmox.record_vmid", vmid, "a VMID from 100 to 999999999")
    expect(clones >= 1, "proxmox.clones_per_storage", clones, "at least 1")
    expect(proxmox.memory_reserve_mib >= 0, "proxmox.memory_reserve_mib", proxmox.memory_reserve_mib, "0 or more")
    expect(0 < ratio < math.inf, "proxmox.cpu_overcommit_ratio", ratio, "a number above 0")
    hours = platform.rollback_retention_hours
    expect(0 <= hours <= 168, "rollback_retention_hours", hours, "a number of hours from 0 (keep none) to 168 (a week)")
    for name, tier in platform.tiers.items():
        found += _validate_tier(f"tiers.{name}", name, tier)
    found += [error for rules in RULES.values() for error in rules.validate(platform)]
    found += binaries.validate(platform) + autoscaling.validate(platform)
    found += edges.validate(platform) + _validate_no_overlaps(platform) + _validate_shared_templates(platform)
    for name, value in vars(platform.timeouts).items():
        words = f"a number of seconds above 0, at most {TIMEOUT_LIMIT_S:g} (a week)"
        expect(0 < value <= TIMEOUT_LIMIT_S, f"timeouts.{name}", value, words)
    expect(platform.timeouts.lease_s >= 30, "timeouts.lease_s", platform.timeouts.lease_s, "at least 30 seconds")
    return found


def _validate_tier(path: str, name: str, tier: Tier) -> list[ConfigError]:
    found: list[ConfigError] = []

    def expect(ok: bool, key: str, value: object, expected: str) -> None:
        if not ok:
            found.append(ConfigError(f"{path}{key}", repr(value), expected))

    expect(bool(NAME.fullmatch(name)), "", name, "a tier name of lower-case letters, digits and dashes")
    expect(tier.minimum >= 1, ".minimum", tier.minimum, "at least 1")
    expect(tier.baseline >= tier.minimum, ".baseline", tier.baseline, f"at least the minimum, {tier.minimum}")
    expect(tier.maximum >= tier.baseline, ".maximum", tier.maximum, f"at least the baseline, {tier.baseline}")
    for key, least in (("cores", 1), ("memory_mib", 64), ("disk_gib", 1)):
        expect(getattr(tier, key) >= least, f".{key}", getattr(tier, key), f"at least {least}")
    has_standby = RULES[tier.role].compute_max_standby_s is not None
    most = tier.maximum - tier.baseline if has_standby else 0
    allowed = f"0 to {most}, maximum minus baseline" if has_standby else "0: this role does not support a warm pool"
    expect(0 <= tier.warm_pool <= max(0, most), ".warm_pool", tier.warm_pool, allowed)
    expect(1 <= tier.health.port <= 65535, ".health.port", tier.health.port, "a port from 1 to 65535")
    status = tier.health.status
    expect(100 <= status <= 599, ".health.status", status, "an HTTP status from 100 to 599")
    vmid = tier.template.vmid
    expect(100 <= vmid <= 999_999_999, ".template.vmid", vmid, "a VMID from 100 to 999999999")
    expect(tier.template.max_age_days >= 1, ".template.max_age_days", tier.template.max_age_days, "at least 1 day")
    expect(tier.template.keep_templates >= 1, ".template.keep_templates", tier.template.keep_templates, "at least 1")
    needed = tier.maximum + 1  # a replacement coexists with the VM that it replaces
    try:
        vmids = get_vmid_range(tier)
        expected = f"FIRST-LAST from 100 up with at least {needed} VMIDs"
        expect(len(vmids) >= needed and vmids.start >= 100, ".vmids", tier.vmids, expected)
    except ValueError:
        expect(False, ".vmids", tier.vmids, "FIRST-LAST, for example 1100-1199")
    try:
        expected = f"at least {needed} IP addresses (one above the maximum, for replacements)"
        expect(len(list_addresses(tier.network)) >= needed, ".network.addresses", tier.network.addresses, expected)
    except ValueError:
        expect(False, ".network.addresses", tier.network.addresses, "FIRST-LAST, for example 10.0.1.11-10.0.1.60")
    expect(8 <= tier.network.prefix <= 30, ".network.prefix", tier.network.prefix, "a prefix length from 8 to 30")
    vlan = tier.network.vlan
    expect(vlan is None or 1 <= vlan <= 4094, ".network.vlan", vlan, "a VLAN tag from 1 to 4094")
    gateway = tier.network.gateway
    expect(gateway is None or is_address(gateway), ".network.gateway", gateway, "an IPv4 address")
    dns = tier.network.dns
    expect(len(dns) <= 3 and all(map(is_address, dns)), ".network.dns", list(dns), "at most three IPv4 addresses")
    return found


def _validate_shared_templates(platform: Platform) -> list[ConfigError]:
    """Reject a template that tiers of different roles share: each would find the other's build outdated."""
    found, first = list[ConfigError](), dict[str, str]()
    for name, tier in platform.tiers.items():
        other = first.setdefault(tier.template.name, name)
        if platform.tiers[other].role != tier.role:
            expected = f"another name than that of tiers.{other}, which has role {platform.tiers[other].role}"
            found.append(ConfigError(f"tiers.{name}.template.name", repr(tier.template.name), expected))
    return found


def _validate_no_overlaps(platform: Platform) -> list[ConfigError]:
    """Reject shared VMIDs and IP addresses: each tier would count the other's VMs as unmanaged."""
    found: list[ConfigError] = []
    vmids: dict[int, str] = {platform.proxmox.record_vmid: "proxmox.record_vmid"}
    addresses: dict[str, str] = {platform.balancing.vip: "balancing.vip"}
    if platform.database and (cluster := platform.database.cluster):
        if cluster.vip in addresses:
            path = "database.cluster.vip"
            found.append(ConfigError(path, repr(cluster.vip), "a different address from balancing.vip"))
        addresses[cluster.vip] = "database.cluster.vip"
    if platform.logs:
        if platform.logs.vip in addresses:
            expected = f"a different address from {addresses[platform.logs.vip]}"
            found.append(ConfigError("logs.vip", repr(platform.logs.vip), expected))
        addresses[platform.logs.vip] = "logs.vip"
    for name, tier in platform.tiers.items():
        path, vmid = f"tiers.{name}.template.vmid", tier.template.vmid
        if vmid == platform.proxmox.record_vmid:
            found.append(ConfigError(path, repr(vmid), "a different VMID from proxmox.record_vmid"))
        vmids.setdefault(vmid, path)  # two tiers may share a template
    for name, tier in platform.tiers.items():
        try:
            mine = (
                (f"tiers.{name}.vmids", tier.vmids, vmids, tuple(get_vmid_range(tier))),
                (
                    f"tiers.{name}.network.addresses",
                    tier.network.addresses,
                    addresses,
                    list_addresses(tier.network),
                ),
            )
        except ValueError:
            continue  # already reported as malformed
        for path, text, taken, values in mine:
            shared = next((taken[value] for value in values if value in taken), None)  # type: ignore[index]
            if shared:
                found.append(ConfigError(path, repr(text), f"no overlap with {shared}"))
            taken.update(dict.fromkeys(values, path))  # type: ignore[arg-type]
    return found
