"""When a VM counts as hung. A closed SSH port is never enough: the control node's own network may be at fault."""

from thems_jobs.core.facts import Facts, Machine, Phase
from thems_jobs.core.rules import TierUsage


def list_suspects(facts: Facts) -> list[Machine]:
    """Return the serving VMs that run, but that neither the control node nor any health check can reach.

    Proxmox may pause a VM that it has locked, and a degraded node stalls all of its VMs. Those are left alone.
    """
    if not any(machine.reachable for machine in facts.machines.values()):
        return []
    return [
        machine
        for machine in facts.machines.values()
        if machine.phase is Phase.SERVING and machine.running and not machine.ssh_open and machine.health != "ok"
        and not machine.locked and not machine.power
        and machine.node in facts.nodes and not facts.nodes[machine.node].problem
    ]  # fmt: skip


def is_hung(facts: Facts, usage: TierUsage, suspect: Machine, agent_responds: bool) -> bool:
    """Return whether a second witness confirms that a suspect, which has had time to boot, does not work.

    That is its silent guest agent, which does not depend on the VMs' network. Or it is the tier's frontend, if that
    still reaches another VM of the tier.
    """
    if not can_power_cycle(facts, usage, suspect):
        return False
    if not agent_responds:
        return True
    peers = facts.list_machines(suspect.tier)
    return bool(usage.front and suspect.health) and any(peer.reachable and peer.health == "ok" for peer in peers)


def can_power_cycle(facts: Facts, usage: TierUsage, machine: Machine) -> bool:
    """Return False for a cluster member unless most members respond. An operator must then find the newest data."""
    members = [other for other in facts.list_machines(machine.tier) if other.phase is Phase.SERVING]
    return not usage.joins or 2 * sum(member.reachable for member in members) > len(members)


def is_down(machine: Machine) -> bool:
    """Return whether a VM should serve but does not, or this run is healing it."""
    broken = not machine.reachable or machine.health not in ("", "ok")
    return (machine.phase is Phase.SERVING and broken) or machine.hung or machine.run.reset


def needs_repair(facts: Facts, tier: str, baseline: int) -> bool:
    """Return whether a tier has lost a VM: one is down, or fewer than `baseline` remain in service."""
    machines = facts.list_machines(tier)
    return any(map(is_down, machines)) or 0 < sum(machine.phase is Phase.SERVING for machine in machines) < baseline
