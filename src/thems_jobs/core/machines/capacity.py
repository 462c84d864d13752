"""How many machines a tier should have, which are removed first, and where there is room for new ones."""

import heapq
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from thems_jobs.core.facts import SWITCHED_OFF, Facts, Machine, Phase, Storage, parse_machine_number
from thems_jobs.core.machines.identity import list_unreachable_vms
from thems_jobs.core.plan import Refusal
from thems_jobs.core.record import Claim, list_active_claims
from thems_jobs.core.schema.platform import Platform, Tier


def compute_target(tier_name: str, tier: Tier, claims: Sequence[Claim]) -> int:
    """Given the current claims, return how many machines the tier should have: its baseline or the highest claim."""
    return max(tier.baseline, *(claim.tiers.get(tier_name, 0) for claim in claims), 0)


def compute_targets(platform: Platform, facts: Facts) -> dict[str, int]:
    """Given the recorded claims, return every tier's target, or its baseline if the record cannot be read."""
    claims = list_active_claims(facts.known_record, facts.at)
    return {name: compute_target(name, tier, claims) for name, tier in platform.tiers.items()}


def is_serving(machine: Machine) -> bool:
    """True if the machine serves visitors now."""
    runs_on = machine.running and machine.power != "stopping"
    return machine.phase is Phase.SERVING and runs_on and machine.health in ("", "ok")


def count_serving(platform: Platform, facts: Facts, tier: str, besides: str = "") -> int:
    """Return how many of a tier's machines serve now, on all nodes `besides` one.

    One that runs counts although its node does not answer: that says nothing against the machine.
    """
    seen = [machine.node for machine in facts.list_machines(tier) if is_serving(machine)]
    unseen = [vm.node for vm in list_unreachable_vms(platform, facts, tier) if vm.runs]
    return sum(node != besides for node in (*seen, *unseen))


def describe_problem(machine: Machine) -> str:
    """Given a machine, return why it cannot serve now, or "" if nothing is known against it."""
    if not machine.running:
        return "switched off"
    if not machine.reachable:
        return "does not answer"
    return "" if machine.health == "ok" else machine.health


def sort_for_removal(machines: Sequence[Machine], last: Collection[str] = ()) -> list[Machine]:
    """Given a tier's machines, return them in the order in which surplus ones are removed; those in `last` come last.

    First those that are already leaving, then those that never served, then those that are down or unhealthy, then the
    rest, except that one being backed up by Proxmox comes last, because the run would have to wait for it. Among
    serving machines, one on the node with the most of them goes first, so that the others stay spread out. Among
    equals, the highest number goes first. What a plan does to the remaining machines never changes this order.
    """
    placed = [machine for machine in machines if machine.phase is Phase.SERVING or machine.name in last]
    idle = [machine for machine in machines if machine.phase is not Phase.SERVING and machine.name not in last]
    order = sorted(idle, key=lambda m: (m.phase is not Phase.DRAINING, -parse_machine_number(m.name)))
    groups: dict[tuple[bool, bool, bool], dict[str, list[Machine]]] = {}
    for machine in sorted(placed, key=lambda m: parse_machine_number(m.name)):
        group = (machine.name in last, is_serving(machine) and machine.reachable, machine.was_locked)
        groups.setdefault(group, {}).setdefault(machine.node, []).append(machine)
    crowd = Counter(machine.node for machine in placed)  # including those that go last
    for by_node in (groups[group] for group in sorted(groups)):
        while by_node:
            node = max(by_node, key=lambda node: (crowd[node], parse_machine_number(by_node[node][-1].name)))
            order.append(by_node[node].pop())
            crowd[node] -= 1
            if not by_node[node]:
                del by_node[node]
    return order


def exclude_node(platform: Platform, node: str) -> Platform:
    """Given a node, return the platform as if it could not use that node; new machines are then placed on others."""
    nodes = tuple(name for name in platform.proxmox.nodes if name != node)
    return replace(platform, proxmox=replace(platform.proxmox, nodes=nodes))


@dataclass(frozen=True)
class NodeCapacity:
    """The free capacity of one node."""

    node: str
    memory_mib: int
    cores: float
    of_tier: int

    def fits(self, tier: Tier) -> bool:
        strict = tier.placement == "strict-spread" and self.of_tier > 0
        return self.memory_mib >= tier.memory_mib and self.cores >= tier.cores and not strict


def compute_free_capacity(
    platform: Platform,
    facts: Facts,
    tier_name: str,
    promised: Mapping[str, Sequence[Tier]],
    replaced: frozenset[str] = frozenset(),
    within: Collection[str] | None = None,
    freed: Collection[str] = (),
) -> list[NodeCapacity]:
    """Given what this plan already places on each node, return what is left on each of our nodes that can take a clone.

    If it is not for a clone, `within` names the nodes instead. Offline nodes never count. Our machines take up what
    they have, or will have, unless they are to be `freed` first. Machines that are to be replaced do not count towards
    a node's share, because they will be gone.
    """
    proxmox = platform.proxmox
    there = [m for m in facts.list_machines(tier_name) if m.exists or m.clone == "cloning"]
    crowd = Counter(m.node for m in there if m.name not in replaced)
    seen = _clone_nodes(platform, facts, tier_name) if within is None else within
    memory_mib, cores = Counter[str](), Counter[str]()
    for machine in facts.machines.values():
        if machine.name in freed or machine.phase in SWITCHED_OFF:
            continue
        if (machine.exists and not machine.template) or machine.clone == "cloning":
            memory_mib[machine.node] += machine.memory_mib or platform.tiers[machine.tier].memory_mib
            cores[machine.node] += machine.cores or platform.tiers[machine.tier].cores
    for node_name, tiers in promised.items():
        memory_mib[node_name] += sum(tier.memory_mib for tier in tiers)
        cores[node_name] += sum(tier.cores for tier in tiers)
    return [
        NodeCapacity(
            node.name,
            node.memory_mib - node.memory_used_mib - proxmox.memory_reserve_mib - memory_mib[node.name],
            node.cores * proxmox.cpu_overcommit_ratio - node.cores_used - cores[node.name],
            crowd[node.name],
        )
        for node in facts.nodes.values()
        if node.online and node.name in proxmox.nodes and node.name in seen
    ]  # fmt: skip


def get_clone_storage(platform: Platform, facts: Facts, tier_name: str) -> str:
    """Given a tier, return the storage where its new machines' disks will be: that of its template."""
    template = facts.get_template(tier_name)
    return (template.storage if template else "") or platform.tiers[tier_name].template.storage


def _clone_nodes(platform: Platform, facts: Facts, tier_name: str) -> set[str]:
    """Return the nodes with access to the template's storage; if it is not shared, those that have the template."""
    homes = {template.node for template in facts.templates.get(tier_name, ())}
    name = get_clone_storage(platform, facts, tier_name)
    return {s.node for s in facts.storages if s.name == name and s.active and (s.shared or s.node in homes)}


def place(tier: Tier, count: int, free: Sequence[NodeCapacity]) -> list[str]:
    """Given the free capacity, return the nodes for up to `count` new machines.

    The node with the fewest machines of the tier comes first, then the one with the most memory left.
    """
    left = [(room.of_tier, -room.memory_mib, room.node, room) for room in free]
    heapq.heapify(left)
    chosen = list[str]()
    while left and len(chosen) < count:
        room = heapq.heappop(left)[3]
        if not room.fits(tier):
            continue  # it will not fit later either
        chosen.append(room.node)
        room = NodeCapacity(room.node, room.memory_mib - tier.memory_mib, room.cores - tier.cores, room.of_tier + 1)
        heapq.heappush(left, (room.of_tier, -room.memory_mib, room.node, room))
    return chosen


def get_free_storage_mib(storages: Sequence[Storage], name: str) -> int | None:
    """Given all nodes' storages, return the free space of the named one, or None if it is not active anywhere."""
    free = [storage.free_mib for storage in storages if storage.name == name and storage.active]
    return min(free) if free else None


def check_capacity(tier_name: str, tier: Tier, wanted: int, placed: int, facts: Facts) -> list[Refusal]:
    """Given how many machines found a node, return the refusal for the rest."""
    if placed >= wanted:
        return []
    why = "".join(f"; node {name} {node.problem}" for name, node in sorted(facts.nodes.items()) if node.problem)
    if get_free_storage_mib(facts.storages, tier.template.storage) is None:
        why += f"; no node has access to storage {tier.template.storage}"
    return [
        Refusal(
            "node-capacity", f"tier {tier_name}",
            f"room for {placed} more machines of {tier.memory_mib} MiB and {tier.cores} cores{why}",
            f"room for {wanted}", "Ask for fewer machines, free memory or cores on the nodes, or bring a node back.",
        )
    ]  # fmt: skip
