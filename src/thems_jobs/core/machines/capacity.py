"""Tier sizes, the order in which VMs are removed, and the placement of new VMs on nodes."""

import heapq
import math
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from thems_jobs.core.facts import SWITCHED_OFF, Facts, Machine, Phase, parse_machine_number
from thems_jobs.core.machines.identity import list_unreachable_vms
from thems_jobs.core.machines.storage import Disk, adjust_free_space
from thems_jobs.core.plan import Refusal
from thems_jobs.core.record import Claim, list_active_claims
from thems_jobs.core.schema.platform import Platform, Tier


def compute_target(tier_name: str, tier: Tier, claims: Sequence[Claim]) -> int:
    """Return a tier's target size: its baseline or the largest of the active `claims`."""
    return max(tier.baseline, *(claim.tiers.get(tier_name, 0) for claim in claims), 0)


def compute_targets(platform: Platform, facts: Facts) -> dict[str, int]:
    """Return every tier's target size by name. If the record is unreadable, that is its baseline."""
    claims = list_active_claims(facts.known_record, facts.at)
    return {name: compute_target(name, tier, claims) for name, tier in platform.tiers.items()}


def is_serving(machine: Machine) -> bool:
    """Return whether the VM serves traffic now."""
    runs_on = machine.running and machine.power != "stopping"
    return machine.phase is Phase.SERVING and runs_on and machine.health in ("", "ok")


def count_serving(platform: Platform, facts: Facts, tier: str, besides: str = "") -> int:
    """Return how many of a tier's VMs serve now, not counting those on the node `besides`.

    A running VM on an unreachable node counts, because it may well be healthy.
    """
    known = [machine.node for machine in facts.list_machines(tier) if is_serving(machine)]
    unseen = [vm.node for vm in list_unreachable_vms(platform, facts, tier) if vm.runs]
    return sum(node != besides for node in (*known, *unseen))


def describe_problem(machine: Machine) -> str:
    """Return why a VM cannot serve now, or "" if no problem is known."""
    if not machine.running:
        return "switched off"
    if machine.host_key_changed:
        return "unreachable: its SSH host key has changed"
    if not machine.reachable:
        return "hung" if machine.hung else "unreachable"
    return "" if machine.health == "ok" else machine.health


def sort_for_removal(machines: Sequence[Machine], last: Collection[str] = ()) -> list[Machine]:
    """Return a tier's VMs in the order in which surplus ones are removed. Those in `last` come last.

    First come VMs that are already draining, then those that are only reserved, never served, are down or unhealthy,
    then the rest. One that Proxmox is backing up comes last, because the run would have to wait for it. Among serving
    VMs, one on the node with the most of them goes first, so that the others stay spread out. Ties go to one that an
    administrator has added nothing to, then to the highest number. What a plan does to the remaining VMs never changes
    this order.
    """
    placed = [machine for machine in machines if machine.phase is Phase.SERVING or machine.name in last]
    idle = [machine for machine in machines if machine.phase is not Phase.SERVING and machine.name not in last]
    order = sorted(idle, key=lambda m: (m.phase is not Phase.DRAINING, m.begun, -parse_machine_number(m.name)))
    groups = {m.name: (m.name in last, is_serving(m) and m.reachable, m.was_locked) for m in placed}
    placed.sort(key=lambda m: (groups[m.name], bool(m.additions), -parse_machine_number(m.name)))
    left = Counter(machine.node for machine in placed)  # including those that go last
    on_node = dict[str, int]()  # by VM: how many its node still has when it is that node's next to go
    for machine in placed:
        on_node[machine.name] = left[machine.node]
        left[machine.node] -= 1
    return order + sorted(placed, key=lambda m: (groups[m.name], -on_node[m.name]))


def relax_placement(platform: Platform, tier_name: str) -> Platform:
    """Return the platform without the tier's strict anti-affinity, to place a VM that will never serve."""
    tier = replace(platform.tiers[tier_name], placement="spread")
    return replace(platform, tiers={**platform.tiers, tier_name: tier})


def exclude_node(platform: Platform, node: str) -> Platform:
    """Return the platform without `node`, so that new VMs are placed on the other nodes."""
    nodes = tuple(name for name in platform.proxmox.nodes if name != node)
    return replace(platform, proxmox=replace(platform.proxmox, nodes=nodes))


@dataclass(frozen=True)
class NodeCapacity:
    """The free memory and cores of one node, and how many VMs of the tier it has (`of_tier`).

    `disk_mib` is the free space for the tier's disks; infinite if the storage is shared, as it then favours no node.
    """

    node: str
    memory_mib: int
    cores: float
    of_tier: int
    disk_mib: float = math.inf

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
    """Return the free capacity of each online node of the platform that can take a clone for the tier.

    `promised` are the VMs that this plan already places, by node. If no clone is placed, `within` names the candidate
    nodes instead. Managed VMs count with their current or future size, unless they are `freed` first. VMs that will be
    `replaced` do not count towards spreading the tier.
    """
    proxmox = platform.proxmox
    existing = [m for m in facts.list_machines(tier_name) if m.begun]
    tier_count = Counter(m.node for m in existing if m.name not in replaced)
    known = _clone_nodes(platform, facts, tier_name) if within is None else within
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
    disk_mib = _compute_local_space(platform, facts, tier_name, promised)
    return [
        NodeCapacity(
            node.name,
            node.memory_mib - node.memory_used_mib - proxmox.memory_reserve_mib - memory_mib[node.name],
            node.cores * proxmox.cpu_overcommit_ratio - node.cores_used - cores[node.name],
            tier_count[node.name],
            disk_mib.get(node.name, math.inf),
        )
        for node in facts.nodes.values()
        if node.online and node.name in proxmox.nodes and node.name in known
    ]  # fmt: skip


def _compute_local_space(
    platform: Platform, facts: Facts, tier_name: str, promised: Mapping[str, Sequence[Tier]]
) -> dict[str, int]:
    """Return by node the MiB left on the tier's storage beside unfinished and promised VMs; {} if it is shared."""
    name = get_clone_storage(platform, facts, tier_name)
    local = [storage for storage in facts.storages if storage.name == name and not storage.shared]
    if not local:
        return {}
    coming = [(node, tier) for node, tiers in promised.items() for tier in tiers]
    unfinished = [m for m in facts.machines.values() if m.clone == "cloning" or m.phase is Phase.BUILDING]
    coming += [(machine.node, platform.tiers[machine.tier]) for machine in unfinished]
    disks = [Disk(tier.template.storage, node, tier.disk_gib) for node, tier in coming]
    return {storage.node: storage.free_mib for storage in adjust_free_space(local, taken=disks)}


def get_clone_disk(platform: Platform, facts: Facts, tier_name: str, node: str) -> Disk:
    """Return the disk of a tier's VM on a node."""
    return Disk(get_clone_storage(platform, facts, tier_name), node, platform.tiers[tier_name].disk_gib)


def get_clone_storage(platform: Platform, facts: Facts, tier_name: str) -> str:
    """Return the storage for the disks of a tier's new VMs: that of its template."""
    template = facts.get_template(tier_name)
    return (template.storage if template else "") or platform.tiers[tier_name].template.storage


def _clone_nodes(platform: Platform, facts: Facts, tier_name: str) -> set[str]:
    """Return the nodes with access to the template's storage; if it is not shared, those that have the template."""
    homes = {template.node for template in facts.templates.get(tier_name, ())}
    name = get_clone_storage(platform, facts, tier_name)
    return {s.node for s in facts.storages if s.name == name and s.active and (s.shared or s.node in homes)}


def place(tier: Tier, count: int, free: Sequence[NodeCapacity]) -> list[str]:
    """Return a node for each of up to `count` new VMs.

    The node with the fewest VMs of the tier comes first, then the one with the most free memory. A node without space
    for the disk comes last: removing idle VMs may free some, and otherwise the storage gate refuses.
    """
    disk_mib = tier.disk_gib * 1024

    def rank(room: NodeCapacity) -> tuple[bool, int, int, str, NodeCapacity]:
        return room.disk_mib < disk_mib, room.of_tier, -room.memory_mib, room.node, room

    left, chosen = sorted(map(rank, free)), list[str]()
    while left and len(chosen) < count:
        room = heapq.heappop(left)[-1]
        if not room.fits(tier):
            continue  # it will not fit later either
        chosen.append(room.node)
        memory_mib, cores = room.memory_mib - tier.memory_mib, room.cores - tier.cores
        after = NodeCapacity(room.node, memory_mib, cores, room.of_tier + 1, room.disk_mib - disk_mib)
        heapq.heappush(left, rank(after))
    return chosen


def find_nodes(
    platform: Platform, facts: Facts, tier_name: str, wanted: int, promised: Mapping[str, Sequence[Tier]],
    replaced: frozenset[str], freed: Collection[str] = (),
) -> tuple[list[str], list[Refusal]]:  # fmt: skip
    """Return a node for each of up to `wanted` clones, and a refusal if some do not fit. See `compute_free_capacity`.

    With strict-spread, a replacement shares a node with the VM that it replaces only if no other node can take it.
    """
    if not wanted:
        return [], []
    tier = platform.tiers[tier_name]
    for ignored in (frozenset[str](), replaced) if replaced and tier.placement == "strict-spread" else (replaced,):
        free = compute_free_capacity(platform, facts, tier_name, promised, ignored, freed=freed)
        if len(nodes := place(tier, wanted, free)) == wanted:
            break
    return nodes, check_capacity(platform, facts, tier_name, wanted, nodes, free)


def check_capacity(
    platform: Platform, facts: Facts, tier_name: str, wanted: int, placed: Sequence[str], free: Sequence[NodeCapacity]
) -> list[Refusal]:
    """Return a refusal if fewer than `wanted` new VMs were `placed` on the `free` nodes. It has each node's reason."""
    if len(placed) >= wanted:
        return []
    tier, rooms = platform.tiers[tier_name], {room.node: room for room in free}
    nodes = dict[tuple[str, str], list[str]]()
    for node in platform.proxmox.nodes:
        nodes.setdefault(_explain_node(platform, facts, tier_name, node, rooms.get(node), placed), []).append(node)
    why = "".join(f"; node {node} {reason}" for (reason, _), names in nodes.items() for node in names)
    remedies = dict.fromkeys(remedy for _, remedy in nodes)
    return [
        Refusal(
            "node-capacity", f"tier {tier_name}",
            f"capacity for {len(placed)} more VMs of {tier.memory_mib} MiB and {tier.cores} cores{why}",
            f"capacity for {wanted}", f"Request fewer VMs, or {', or '.join(remedies) or 'add a node'}.",
        )
    ]  # fmt: skip


def _explain_node(
    platform: Platform, facts: Facts, tier_name: str, node: str, room: NodeCapacity | None, placed: Sequence[str]
) -> tuple[str, str]:
    """Return (why the node takes no further VM of the tier, what to do), both as parts of a sentence."""
    tier, seen = platform.tiers[tier_name], facts.nodes.get(node)
    storage = get_clone_storage(platform, facts, tier_name)
    if seen is None:
        return "is not in the cluster", "correct proxmox.nodes"
    if room and tier.placement == "strict-spread" and (room.of_tier or node in placed):
        remedy = f"add a node, or set tiers.{tier_name}.placement to spread"
        return "may have only one VM of this tier (strict-spread)", remedy
    if room:
        memory_mib = max(0, room.memory_mib - placed.count(node) * tier.memory_mib)
        cores = max(0.0, room.cores - placed.count(node) * tier.cores)
        return f"has {memory_mib} MiB and {int(cores)} cores left", "free memory or cores on the nodes"
    if seen.problem:
        return seen.problem, "bring a node back"
    if not any(s.name == storage and s.node == node and s.active for s in facts.storages):
        return f"has no access to storage {storage}", f"activate storage {storage}"
    if (image := tier.template.image or "") in facts.image_nodes:  # only known to a template build
        return f"lacks {image}", "download the image to another node"
    return f"has no template {tier.template.name}", f"run thems-jobs template build {tier_name}"
