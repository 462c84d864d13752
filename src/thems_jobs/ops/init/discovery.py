"""What `init` learns from a cluster before it asks anything."""

import errno
import re
import socket
import ssl
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from urllib.parse import urlsplit

from thems_jobs.clients.proxmox import Resources, VmRow
from thems_jobs.clients.proxmox.admin import PORT, ProxmoxAdmin, fetch_fingerprint
from thems_jobs.core.facts import NodeDegradation
from thems_jobs.core.init_choices import Bridge, Member
from thems_jobs.core.schema.platform import Network, list_addresses
from thems_jobs.errors import Refused, Unreachable, UsageError
from thems_jobs.tls import create_context

MIN_VERSION = 9
MAX_ENDPOINTS = 5
MIN_PREFIX = 8  # a shorter route without a gateway is a VPN's default route
PROBE_PORTS, PROBE_S = (22, 80, 443), 1.5
# What `init` needs on the path /. An administrator has them all.
PRIVILEGES = (
    "Datastore.Allocate", "Datastore.AllocateTemplate", "Permissions.Modify", "Pool.Allocate", "Realm.AllocateUser",
    "Sys.Audit", "Sys.Console", "Sys.Modify", "User.Modify", "VM.Allocate", "VM.Audit",
)  # fmt: skip


@dataclass(frozen=True)
class Cluster:
    """The nodes that a new platform may use, and what they have in common.

    `ca` is the PEM certificate that verifies all `endpoints`, or "" if the system's trust store does.
    `addresses` says who has each IP address that Proxmox knows of.
    """

    nodes: tuple[str, ...]
    offline: tuple[str, ...]
    resources: Resources
    pools: frozenset[str]
    users: frozenset[str]
    bridges: tuple[Bridge, ...]
    dns: tuple[str, ...]
    endpoints: tuple[str, ...]
    ca: str
    addresses: Mapping[str, str]


def check_access(admin: ProxmoxAdmin, user: str) -> None:
    """Raise UsageError for an old Proxmox VE or a login that is no administrator's, and Refused without quorum."""
    major = admin.version.partition(".")[0]
    problems = [] if major.isdigit() and int(major) >= MIN_VERSION else [
        f"Proxmox VE is version {admin.version}, expected {MIN_VERSION}.0 or newer."
    ]  # fmt: skip
    if missing := sorted({*PRIVILEGES} - admin.cluster.fetch_permissions("/")):
        problems.append(f"{user} lacks {', '.join(missing)} on /, expected an administrator such as root@pam.")
    if problems:
        raise UsageError("init-input", "", problems, "Nothing was changed.")
    if not admin.cluster.is_quorate():
        raise Refused("no-quorum", "Proxmox", "the cluster has no quorum.", "Bring its nodes back: pvecm status.")


def discover(admin: ProxmoxAdmin, url: str, wanted: Sequence[str], own_ca: str) -> Cluster:
    """Return the cluster with the `wanted` nodes, or with all that are online. Raise UsageError if one is not.

    `own_ca` is the PEM certificate of a CA that the user named, or "".
    """
    members, resources = admin.list_members(), fetch_resources(admin)
    online = [member for member in members if member.is_online]
    if unknown := sorted({*wanted} - {member.name for member in online}):
        expected = f"expected a node that is online: {', '.join(member.name for member in online)}"
        problems = [f"found {name!r}, {expected}." for name in unknown]
        raise UsageError("init-input", "--node", problems, "Nothing was changed.")
    nodes = tuple(member.name for member in online if not wanted or member.name in wanted)
    with ThreadPoolExecutor(8) as pool:
        first, *others = pool.map(admin.list_bridges, nodes)
        reachable = [vm for vm in resources.vms if vm.kind == "qemu" and vm.node in {one.name for one in online}]
        configured = [*pool.map(partial(_fetch_addresses, admin), reachable)]
    addresses = {address: who for found in configured for address, who in found.items()}
    for node, bridges in zip(nodes, (first, *others), strict=True):
        addresses |= {bridge.cidr.partition("/")[0]: f"node {node}" for bridge in bridges if bridge.cidr}
    addresses |= {member.address: f"node {member.name}" for member in members}
    common = tuple(bridge for bridge in first if all(bridge.name in {one.name for one in own} for own in others))
    endpoints, ca = _find_endpoints(admin, url, online, own_ca)
    return Cluster(
        nodes, tuple(member.name for member in members if not member.is_online), resources, admin.cluster.list_pools(),
        frozenset(admin.list_users()), common, admin.fetch_dns_servers(nodes[0]), endpoints, ca, addresses,
    )  # fmt: skip


def fetch_resources(admin: ProxmoxAdmin) -> Resources:
    """Return the cluster's resources. A node that sends no statistics is asked for its storages, one at a time."""
    resources = admin.cluster.fetch_resources()
    grey = {name for name, node in resources.nodes.items() if node.degradation is NodeDegradation.GREY}
    storages = [
        (
            one.node in grey
            and not one.active
            and one.content & {"images", "import", "iso"}
            and admin.cluster.fetch_storage(one)
        )
        or one
        for one in resources.storages
    ]
    return replace(resources, storages=tuple(storages))


def _fetch_addresses(admin: ProxmoxAdmin, vm: VmRow) -> dict[str, str]:
    """Return a VM's cloud-init addresses, even if it is stopped, each with a description of the VM."""
    config = admin.cluster.fetch_config(vm.node, vm.vmid)
    settings = [value for key, value in (config.options if config else {}).items() if key.startswith("ipconfig")]
    return dict.fromkeys(re.findall(r"\bip=([\d.]+)/", " ".join(settings)), f"VM {vm.vmid} {vm.name}".strip())


def _find_endpoints(
    admin: ProxmoxAdmin, url: str, members: Sequence[Member], own_ca: str
) -> tuple[tuple[str, ...], str]:
    """Return one URL for each node that this host can reach and verify, and the CA for them as in `Cluster`.

    A node's own certificate is valid for its IP address, and a custom one only for its names.
    """
    port = urlsplit(url).port or PORT
    certificates = [admin.fetch_certificates(member.name) for member in members]
    candidates = [
        [*([url] if member.is_local else []), *(f"https://{host}:{port}" for host in (*names, _format_host(member)))]
        for member, (_, names) in zip(members, certificates, strict=True)
    ]
    found = dict[str, list[str]]()
    with ThreadPoolExecutor(16) as pool:
        for ca in dict.fromkeys((own_ca, certificates[0][0], "") if own_ca else (certificates[0][0], "")):
            context = create_context(pem=ca)
            found[ca] = [*filter(None, pool.map(partial(_find_trusted, context), candidates))]
            if len(found[ca]) == len(members) or (found[ca] and not any(names for _, names in certificates)):
                break
    ca = max(found, key=lambda one: len(found[one]))
    if not found[ca]:
        sentence = "neither the cluster's CA nor this host's trust store verifies its certificate under this name."
        remedy = "Use a name or IP address that is in the certificate, or name its CA with --ca-file."
        raise UsageError("init-input", url, [sentence], remedy)
    return tuple(dict.fromkeys(found[ca]))[:MAX_ENDPOINTS], ca


def _format_host(member: Member) -> str:
    return f"[{member.address}]" if ":" in member.address else member.address


def _find_trusted(context: ssl.SSLContext, urls: Sequence[str]) -> str:
    """Return the first URL that responds with a certificate that `context` trusts, or ""."""
    for url in (url for url in urls if "*" not in url):
        with suppress(Unreachable):
            if fetch_fingerprint(url, context):
                return url
    return ""


def probe_addresses(addresses: Sequence[str]) -> dict[str, str]:
    """Return the IP addresses at which a host accepts or refuses a connection, each with a description.

    If all of them refuse, a firewall on the way is responding, and only accepted connections count.
    """
    targets = [(address, port) for address in addresses for port in PROBE_PORTS]
    with ThreadPoolExecutor(128) as pool:
        results = dict(zip(targets, pool.map(_connect, targets), strict=True))
    refusing = {address for (address, _), code in results.items() if code == errno.ECONNREFUSED}
    taken = dict.fromkeys(refusing if len(refusing) < len(addresses) else (), "a host responds")
    return taken | {address: f"port {port} is open" for (address, port), code in results.items() if code == 0}


def find_own_subnets(network: Network) -> tuple[str, ...]:
    """Return the subnet from which this host connects to the VMs' network, as a CIDR range; () without a route.

    Only its own IP address if it is in no subnet, as behind a VPN.
    """
    try:
        with socket.socket(type=socket.SOCK_DGRAM) as probe:
            probe.connect((list_addresses(network)[0], PROBE_PORTS[0]))  # sends nothing
            own = IPv4Address(probe.getsockname()[0])
        routes = [line.split() for line in Path("/proc/thread-self/net/route").read_text().splitlines()[1:]]
    except OSError:
        return ()
    # proc_net(5): destination, gateway and mask are hexadecimal, in the host's byte order.
    direct = [(socket.ntohl(int(row[1], 16)), int(row[7], 16).bit_count()) for row in routes if not int(row[2], 16)]
    subnets = [subnet for subnet in map(IPv4Network, direct) if own in subnet and subnet.prefixlen >= MIN_PREFIX]
    return (str(min(subnets, key=lambda subnet: subnet.prefixlen, default=own)),)


def _connect(target: tuple[str, int]) -> int:
    with socket.socket() as connection:
        connection.settimeout(PROBE_S)
        return connection.connect_ex(target)
