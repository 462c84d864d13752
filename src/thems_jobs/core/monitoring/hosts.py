"""Comparison of the hosts that Zabbix should have with those it has."""

import hashlib
import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from itertools import chain

from thems_jobs.core.facts import SWITCHED_OFF, Phase
from thems_jobs.core.machines.identity import find_tier, get_address, is_declared
from thems_jobs.core.monitoring import shop, templates
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.zabbix import derive_secret

OWNER_TAG = "thems-jobs"  # host tag that marks managed hosts; its value is the platform's name
DIGEST_TAG = "made-from"  # host tag with `DesiredHost.digest`, to detect changes
MAINTENANCE_GROUP = "{platform}/planned work"  # an empty host group that each maintenance includes


@dataclass(frozen=True)
class Vm:
    """A VM as Proxmox lists it. `name` is "" if its node is down and the cluster no longer reports the name."""

    vmid: int
    name: str
    phase: Phase | None
    runs: bool


@dataclass(frozen=True)
class DesiredHost:
    """A host as it should be in Zabbix. Without a pre-shared key (`psk`) it has no agent, only trapper items."""

    name: str
    address: str = "127.0.0.1"
    tier: str = ""  # "": the platform itself
    template: str = templates.PLATFORM
    macros: Mapping[str, str] = field(default_factory=dict)
    vmid: int = 0
    psk: str = field(default="", repr=False)

    @property
    def digest(self) -> str:
        """A digest of all fields."""
        return hashlib.sha256(json.dumps(asdict(self), sort_keys=True).encode()).hexdigest()[:16]


@dataclass(frozen=True)
class Host:
    """A host that exists in Zabbix. `platform` is "" if thems-jobs did not create it."""

    id: str
    name: str
    platform: str = ""
    digest: str = ""
    vmid: int = 0
    address: str = ""
    templates: tuple[str, ...] = ()

    def matches(self, desired: DesiredHost) -> bool:
        """Return whether it needs no update."""
        return (self.digest, self.address) == (desired.digest, desired.address) and desired.template in self.templates


@dataclass(frozen=True)
class Changes:
    """The required changes to Zabbix hosts. `change` is keyed by the ID of the existing host."""

    create: tuple[DesiredHost, ...] = ()
    change: Mapping[str, DesiredHost] = field(default_factory=dict)
    remove: tuple[Host, ...] = ()
    foreign: tuple[str, ...] = ()  # VM names already taken by unmanaged hosts

    def __bool__(self) -> bool:
        return bool(self.create or self.change or self.remove)

    def __str__(self) -> str:
        parts = (
            ("new", [host.name for host in self.create]), ("changed", [host.name for host in self.change.values()]),
            ("removed", [host.name for host in self.remove]),
        )  # fmt: skip
        return "; ".join(f"{word}: {', '.join(sorted(names))}" for word, names in parts if names) or "up to date"


def list_groups(platform: str, tiers: Iterable[str]) -> list[str]:
    """Return the names of a platform's host group and of its subgroups for these tiers. "" is no tier."""
    return [platform, *(f"{platform}/{tier}" for tier in tiers if tier)]


def list_desired_hosts(platform: Platform, vms: Iterable[Vm], key: str) -> list[DesiredHost]:
    """Return the hosts that Zabbix should have: one per serving VM, and one for the platform itself.

    A stopped VM in phase `serving` is included, so that it raises an alert. Each agent's PSK is derived from `key`.
    """
    found = [DesiredHost(platform.name, macros={shop.IS_CHECKED: "1"} if shop.is_checked(platform) else {})]
    for vm in vms:
        tier = find_tier(platform, vm.name)
        if tier and vm.phase is Phase.SERVING and is_declared(platform, vm.name):
            template, port = templates.get_template_name(platform, tier), platform.tiers[tier].health.port
            macros = {templates.HAPROXY_PORT: str(port)} if template == templates.BALANCER else {}
            psk = derive_secret(key, f"agent {vm.name}")
            found.append(DesiredHost(vm.name, get_address(platform, vm.name), tier, template, macros, vm.vmid, psk))
    return found


def compare(
    platform: Platform, vms: Sequence[Vm], hosts: Iterable[Host], key: str, unchanged: Collection[str] = ()
) -> Changes:
    """Return the changes that bring the Zabbix hosts in line with the cluster's VMs.

    A host is removed only when its VM no longer exists, or is stopped and out of service. `hosts` must contain this
    platform's hosts and all other hosts that have the name of one of its VMs. The VMs named in `unchanged` may still
    have the PSK of an earlier `key`, so their hosts stay as they are.

    Of hosts with one name, only the newest gets the agent's values, so the others are removed. Simultaneous runs
    create them: findings/zabbix-creates-a-host-twice.sh.
    """
    hosts = sorted(hosts, key=lambda host: int(host.id))
    should = {host.name: host for host in list_desired_hosts(platform, vms, key)}
    foreign = {host.name for host in hosts if host.platform != platform.name}
    own = {host.name: host for host in hosts if host.platform == platform.name}
    # A replacement VM may be running before it serves. A VM without a name is matched by its VMID.
    # Proxmox lists a VM as running for up to ten seconds after it has stopped.
    running = (vm for vm in vms if (vm.runs and vm.phase not in SWITCHED_OFF) or not vm.name)
    there = set(chain.from_iterable((vm.name, vm.vmid) for vm in running))
    gone = [host for name, host in own.items() if name not in should and not {name, host.vmid} & there]
    duplicates = [host for host in hosts if host.platform == platform.name and host is not own[host.name]]
    return Changes(
        tuple(host for name, host in should.items() if name not in own and name not in foreign),
        {
            own[name].id: host
            for name, host in should.items()
            if name in own and not (name in unchanged and own[name].vmid == host.vmid)
            if not own[name].matches(host)
        },
        (*gone, *duplicates),
        tuple(sorted(foreign & should.keys())),
    )
