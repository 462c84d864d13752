"""Drift that `provision` does not repair: what administrators can change in Proxmox at the cost of availability."""

import math
from collections import Counter
from collections.abc import Iterator, Mapping

from thems_jobs.core.facts import Facts, Machine, Phase
from thems_jobs.core.rules import TierUsages
from thems_jobs.core.schema.platform import Platform

# By option of qm.conf(5), which is off unless set: the difference and its consequence.
SWITCHES = {
    "onboot": "does not start at boot, so it stays down after a reboot of its node",
    "protection": "is not protected, so it can be removed by mistake",
    "agent": "has its guest agent disabled, so its host key cannot be verified",
}


def list_switched_off(options: Mapping[str, str]) -> tuple[str, ...]:
    """Return the keys of SWITCHES that are off in a VM's configuration. `agent` is `[enabled=]1[,…]`."""
    return tuple(key for key in SWITCHES if not {"1", "enabled=1"} & {*options.get(key, "").split(",")})


def find_drift(platform: Platform, facts: Facts, usages: TierUsages) -> dict[str, str]:
    """Return the differences of the serving VMs by subject. Each names its consequence, and last its remedy."""
    found = dict[str, str]()
    for tier in platform.tiers:
        serving = [machine for machine in facts.list_machines(tier) if machine.phase is Phase.SERVING]
        found |= _check_placement(platform, tier, serving, usages[tier].majority or 1)
        for machine in serving:
            found |= _check_settings(platform, machine)
    return found


def _check_placement(platform: Platform, tier: str, serving: list[Machine], needed: int) -> Iterator[tuple[str, str]]:
    """Report a node that has more of a tier than necessary, if fewer than the `needed` VMs are on the others."""
    for node, count in Counter(machine.node for machine in serving).most_common(1):
        if count > math.ceil(len(serving) / len(platform.proxmox.nodes)) and len(serving) - count < needed:
            names = [machine.name for machine in serving if machine.node == node]
            fact = f"{' and '.join(names)} are on the same node: if {node} fails, the tier {tier} is down"
            yield f"tier {tier} placement", f"{fact}. Migrate {names[-1]} to another node in Proxmox"


def _check_settings(platform: Platform, machine: Machine) -> Iterator[tuple[str, str]]:
    name, tier = machine.name, platform.tiers[machine.tier]
    for key in machine.switched_off:
        yield f"{name} {key}", f"{name} {SWITCHES[key]}. On {machine.node}, run qm set {machine.vmid} --{key} 1"
    if machine.memory_mib and (machine.memory_mib < tier.memory_mib or machine.cores < tier.cores):
        found = f"{machine.memory_mib} of {tier.memory_mib} MiB and {machine.cores} of {tier.cores} cores"
        yield f"{name} size", f"{name} has only {found}. Run thems-jobs provision --replace {name}"
