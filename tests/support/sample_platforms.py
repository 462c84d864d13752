"""A healthy platform and its facts for table-driven tests, so that each test states only what it breaks."""

from dataclasses import replace
from typing import Any

from tests.support.fact_builders import seeing
from thems_jobs.core.facts import BackendList, BackendServer, Facts, Machine, Node, Phase, Stamp, Storage, TemplateImage
from thems_jobs.core.machines.identity import format_machine_name, get_address
from thems_jobs.core.record import Record
from thems_jobs.core.schema.database import Database
from thems_jobs.core.schema.platform import (
    Balancing,
    Health,
    LogsConfig,
    Network,
    Platform,
    ProxmoxConfig,
    SshConfig,
    Template,
    Tier,
    get_vmid_range,
)

AT = 1_800_000_000.0
MONITOR = Tier(
    "monitor", Template("debian", 900, "shared"), 1, 1, 1, 1, 512, 4, "1500-1509",
    Network("vmbr0", "10.77.6.11-10.77.6.19", 16), Health(8404),
)  # fmt: skip
ROLE = "as it should be"


def make_platform(
    nodes: tuple[str, ...] = ("pve1", "pve2"),
    minimum: int = 2,
    baseline: int = 2,
    maximum: int = 8,
    balancers: int = 2,
    placement: Any = "spread",
    clones_per_storage: int = 4,
    web_addresses: str = "10.77.1.11-10.77.1.60",
    database: Database | None = None,
) -> Platform:
    """Return a shop with a web tier and a load balancer tier (`lb`)."""
    template = Template("debian", 900, "shared")
    web = Tier(
        "web", template, minimum, baseline, maximum, 2, 1024, 8, "1100-1199",
        Network("vmbr0", web_addresses, 16), Health(80), placement, php_workers=10,
    )  # fmt: skip
    lb = Tier(
        "balancer", template, 1, balancers, balancers, 1, 512, 4, "1200-1219",
        Network("vmbr0", "10.77.2.11-10.77.2.19", 16), Health(8080),
    )  # fmt: skip
    proxmox = ProxmoxConfig(
        ("https://10.77.0.1:8006",), "thems@pve!jobs", "token", "shop", 1000, nodes, None, clones_per_storage
    )
    balancing = Balancing("10.77.0.10", 51, "lb", "web")
    return Platform("shop", proxmox, SshConfig("thems", "key"), balancing, {"web": web, "lb": lb}, database=database)


def with_logs(platform: Platform) -> Platform:
    """Return the platform with a log server added."""
    logs = LogsConfig("monitor", "10.77.0.30", 79, "ca.pem", "ca.key", "/nonexistent")
    return replace(platform, tiers={**platform.tiers, "monitor": MONITOR}, logs=logs)


def serving(platform: Platform, tier: str, number: int, node: str = "pve1", **changes: Any) -> Machine:
    """Return a healthy, serving VM, with the changes applied."""
    name, vmid = format_machine_name(platform, tier, number), get_vmid_range(platform.tiers[tier]).start + number - 1
    stamp = Stamp(platform.name, name, vmid, tier, changes.pop("phase", Phase.SERVING), converged=ROLE)
    values: dict[str, Any] = {
        "exists": True, "node": node, "stamp": stamp, "configured": True, "running": True, "host_key": "known",
        "ssh_open": True, "converged": ROLE, "health": "ok",
    }  # fmt: skip
    return Machine(name, tier, vmid, get_address(platform, name)).updated(**values | changes)


def sound_facts(platform: Platform, web: int = 2, lb: int = 2, **changes: Any) -> Facts:
    """Return facts with this many healthy VMs and free capacity for more."""
    names = platform.proxmox.nodes
    fleet = [serving(platform, "web", n + 1, names[n % len(names)]) for n in range(web)]
    fleet += [serving(platform, "lb", n + 1, names[n % len(names)]) for n in range(lb)]
    servers = {m.name: BackendServer(m.address, 100, True, 0) for m in fleet if m.tier == "web"}
    values: dict[str, Any] = {
        "record": Record(),
        "machines": {machine.name: machine for machine in fleet},
        "nodes": {name: Node(name, True, 64, 0, 1 << 18, 0) for name in names},
        "storages": tuple(Storage("shared", name, True, True, 1 << 26) for name in names),
        "templates": {tier: (TemplateImage("debian", 900, "pve1", AT - 86400),) for tier in platform.tiers},
        "serving": {m.name: BackendList(servers, "generation") for m in fleet if m.tier == "lb"},
        "vip_holders": ("shop-lb-1",),
        "taken_vmids": frozenset(machine.vmid for machine in fleet),
        "configurations": dict.fromkeys(platform.tiers, ROLE),
    }  # fmt: skip
    return seeing(Facts(AT, Record()), **values | changes)
