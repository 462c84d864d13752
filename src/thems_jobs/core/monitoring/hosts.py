"""Which hosts Zabbix should have, against those that it has: one comparison, whatever has happened to either."""

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from itertools import chain

from thems_jobs.core.facts import Phase
from thems_jobs.core.machines.identity import find_tier, get_address, is_declared
from thems_jobs.core.monitoring import templates
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.zabbix import derive_secret

OWNER_TAG = "thems-jobs"  # the tag of hosts that we made, with the platform as its value
DIGEST_TAG = "made-from"  # the tag that shows whether anything of a host has changed


@dataclass(frozen=True)
class Vm:
    """A VM as the cluster lists it. Without a name, its node is down, and the cluster has forgotten it."""

    vmid: int
    name: str
    phase: Phase | None
    runs: bool


@dataclass(frozen=True)
class DesiredHost:
    """A host as it should be in Zabbix. Without a secret (`psk`) for its agent, it only gets values."""

    name: str
    address: str = "127.0.0.1"
    tier: str = ""  # "": the platform itself
    template: str = templates.PLATFORM
    macros: Mapping[str, str] = field(default_factory=dict)
    vmid: int = 0
    psk: str = field(default="", repr=False)

    @property
    def digest(self) -> str:
        """A digest of all that it consists of."""
        return hashlib.sha256(json.dumps(asdict(self), sort_keys=True).encode()).hexdigest()[:16]


@dataclass(frozen=True)
class Host:
    """A host that Zabbix has. `platform` is "" if we did not make it."""

    id: str
    name: str
    platform: str = ""
    digest: str = ""
    vmid: int = 0
    address: str = ""


@dataclass(frozen=True)
class Changes:
    """What is to be done with Zabbix' hosts. `change` has the id of each that is there already."""

    create: tuple[DesiredHost, ...] = ()
    change: Mapping[str, DesiredHost] = field(default_factory=dict)
    remove: tuple[Host, ...] = ()
    foreign: tuple[str, ...] = ()  # machines whose names somebody has given to hosts of his own

    def __bool__(self) -> bool:
        return bool(self.create or self.change or self.remove)

    def __str__(self) -> str:
        parts = (
            ("new", [host.name for host in self.create]), ("changed", [host.name for host in self.change.values()]),
            ("forgotten", [host.name for host in self.remove]),
        )  # fmt: skip
        return "; ".join(f"{word}: {', '.join(sorted(names))}" for word, names in parts if names) or "as it should be"


def list_desired_hosts(platform: Platform, vms: Iterable[Vm], key: str) -> list[DesiredHost]:
    """Return the hosts that Zabbix should have: the machines that serve, and the platform itself.

    One that serves and is off stays: that is what people want to hear of.
    """
    found = [DesiredHost(platform.name)]
    for vm in vms:
        tier = find_tier(platform, vm.name)
        if tier and vm.phase is Phase.SERVING and is_declared(platform, vm.name):
            template, port = templates.get_template_name(platform, tier), platform.tiers[tier].health.port
            macros = {templates.HAPROXY_PORT: str(port)} if template == templates.BALANCER else {}
            psk = derive_secret(key, f"agent {vm.name}")
            found.append(DesiredHost(vm.name, get_address(platform, vm.name), tier, template, macros, vm.vmid, psk))
    return found


def compare(platform: Platform, vms: Sequence[Vm], hosts: Iterable[Host], key: str) -> Changes:
    """Given the cluster's VMs and Zabbix' hosts, return what is to be done with the hosts.

    A host is removed only when its machine is gone, or is off and no longer serves. `hosts` are ours, and those that
    have the name of a machine.
    """
    hosts = list(hosts)
    should = {host.name: host for host in list_desired_hosts(platform, vms, key)}
    foreign = {host.name for host in hosts if host.platform != platform.name}
    mine = {host.name: host for host in hosts if host.platform == platform.name}
    # A machine in place of an earlier one may be running before it serves; VMs without names may be any.
    there = set(chain.from_iterable((vm.name, vm.vmid) for vm in vms if vm.runs or not vm.name))
    return Changes(
        tuple(host for name, host in should.items() if name not in mine and name not in foreign),
        {
            mine[name].id: host
            for name, host in should.items()
            if name in mine and (mine[name].digest, mine[name].address) != (host.digest, host.address)
        },
        tuple(host for name, host in mine.items() if name not in should and not {name, host.vmid} & there),
        tuple(sorted(foreign & should.keys())),
    )
