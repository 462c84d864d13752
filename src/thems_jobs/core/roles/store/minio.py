"""Rules for distributed MinIO: four VMs with one drive each and erasure coding (two data and two parity shards).

A write needs three VMs and a read two. Its behaviour is as seen with RELEASE.2025-01-20.
"""

import hashlib
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.config_digest import get_applied_digest, set_trusted_cas
from thems_jobs.core.facts import Facts, Machine, Phase, parse_machine_number
from thems_jobs.core.machines.identity import format_machine_name, group_by_tier
from thems_jobs.core.plan import Action, Change, Dependency, PlanFragment, Refusal, Step, merge_fragments
from thems_jobs.core.roles.store import (
    MINIO_NODES,
    MINIO_PORT,
    StoreFacts,
    StoreNode,
    get_store_cluster,
    get_store_node,
    get_store_nodes,
    is_minio,
    list_ready_nodes,
    list_s3_clients,
    refuse_node_down,
)
from thems_jobs.core.rules import FULL_WEIGHT, MachineUsage, Opening, RoleRules, Source, TierUsage
from thems_jobs.core.schema.platform import ConfigError, Platform, Tier

WRITE_QUORUM = 3
STOPPING = (Action.DRAIN, Action.LEAVE, Action.DESTROY)
AFTER_RESTART = (Action.JOIN, Action.AWAIT_SYNC, Action.CHECK, Action.SERVE)
RESTART_NOTE = (
    "All MinIO nodes restart together, because they must share the binary, the secret key and the CA. "
    "Uploads and uncached media wait for some seconds."
)


def _list_nodes(facts: Facts) -> dict[str, StoreNode]:
    seen = get_store_nodes(facts).items()
    return {name: node for name, node in seen if isinstance(node, StoreNode) and node.flavour == "minio"}


def is_healed(facts: Facts) -> bool:
    """Return whether a heal has completed since the last outage of any node."""
    return any(node.healed for node in _list_nodes(facts).values())


def describe_unhealed(facts: Facts) -> str:
    """Return why the cluster is not healed; "" if it is, or if no MinIO node responds."""
    nodes = _list_nodes(facts).values()
    if is_healed(facts) or not nodes:
        return ""
    return next((node.problem for node in nodes if node.problem), "its first node reports no complete heal")


def compute_usage(_platform: Platform, facts: Facts, tier: str) -> TierUsage:
    """Return each VM's membership. A VM that is new or was drained counts as synced only after a heal."""

    def compute(machine: Machine) -> MachineUsage:
        seen = get_store_node(facts, machine.name)
        if seen is None:
            return MachineUsage(member=None if machine.phase is Phase.SERVING else False, quiet=True)
        return MachineUsage(
            member=seen.ready and (machine.phase is Phase.SERVING or is_healed(facts)),
            must_leave_cluster=seen.joined,
            quiet=True,
            health="ok" if seen.ready else "its MinIO is down, or lacks its drive or write quorum",
        )

    machines = {machine.name: compute(machine) for machine in facts.list_machines(tier)}
    unhealed = describe_unhealed(facts)
    return TierUsage(
        machines, first_weight=FULL_WEIGHT, joins=True, majority=WRITE_QUORUM, needs_all=True,
        can_hold_for_logs=False, missing_redundancy=unhealed and f"MinIO is not healed: {unhealed}",
    )  # fmt: skip


def plan_additions(
    platform: Platform, facts: Facts, steps: Sequence[Step], _targets: Mapping[str, int]
) -> PlanFragment:
    """Return the heal gate's refusals, a restart of all nodes if one is due, and what a Proxmox node's loss costs."""
    cluster, by_tier = get_store_cluster(platform), group_by_tier(platform, steps)
    own = [step for step in by_tier.get(cluster.tier, []) if step.action is not Action.ADD_BACKEND] if cluster else []
    if cluster is None or not own:
        return PlanFragment()
    stopping = sorted({step.target for step in own if step.action in STOPPING})
    gate = [refusal for name in stopping for refusal in check_can_stop(platform, facts, name)]
    gate += [
        Refusal(
            "ip-range-exhausted", f"tier {cluster.tier}", f"{step.target} would be created: a lower address is taken",
            f"the tier's first {MINIO_NODES} IP addresses, by which MinIO knows its nodes", "Find out what uses it.",
        )
        for step in own if step.action is Action.CLONE and parse_machine_number(step.target) > MINIO_NODES
    ]  # fmt: skip
    restart = _plan_restart(platform, facts, own, by_tier.get(platform.balancing.balancer_tier, []))
    notes = _describe_shared_nodes(facts.list_machines(cluster.tier), own)
    return merge_fragments([restart, PlanFragment(refusals=tuple(gate), notes=notes)])


def check_can_stop(platform: Platform, facts: Facts, name: str) -> list[Refusal]:
    """Return the refusals for stopping or destroying a VM.

    Every object has at least three shards, so it stays readable as long as the other three VMs serve. A VM that
    serves itself must also wait for a heal: without it, some objects would be left with no redundancy.
    """
    machine = facts.machines[name]
    others = [key for n in range(MINIO_NODES) if (key := format_machine_name(platform, machine.tier, n + 1)) != name]
    serving = {vm.name for vm in facts.list_machines(machine.tier) if vm.phase is Phase.SERVING}
    if down := [other for other in others if other not in list_ready_nodes(facts)]:
        return [refuse_node_down(facts, other) for other in down]
    if unfinished := [other for other in others if other not in serving]:
        found, remedy = f"{unfinished[0]} is not in service yet", "Finish it first: thems-jobs provision."
    elif name in serving and name in list_ready_nodes(facts) and not is_healed(facts):
        found, remedy = describe_unhealed(facts), "A heal starts by itself after an outage: try again after it."
    else:
        return []
    return [Refusal("store-not-healed", f"tier {machine.tier}", found, "a complete heal since the last outage", remedy)]


def _plan_restart(platform: Platform, facts: Facts, own: Sequence[Step], front: Sequence[Step]) -> PlanFragment:
    """Return the restart of all outdated nodes at once. `own` are the tier's steps, `front` the load balancers'."""
    outdated = [facts.machines[name] for name, node in _list_nodes(facts).items() if node.outdated]
    if not outdated:
        return PlanFragment()
    clients = facts.list_machines(platform.balancing.balancer_tier) if list_old_cas(facts) else []
    staging = {step.target: step.key for step in (*own, *(front if clients else ())) if step.action is Action.CONVERGE}
    for machine in (*outdated, *(vm for vm in clients if vm.reachable)):
        if machine.name not in staging and get_applied_digest(machine) != facts.configurations.get(machine.tier):
            refusal = Refusal(
                "store-restart-needed", machine.name, "it does not have MinIO's new binary, secret key or CA",
                "the same on all VMs that use them", "Update all tiers in one run first: thems-jobs provision.",
            )  # fmt: skip
            return PlanFragment(refusals=(refusal,))
    restarts = tuple(Step(Action.RESTART, machine.name, frozenset(staging.values())) for machine in outdated)
    later = frozenset(step.key for step in own if step.action in AFTER_RESTART)
    return PlanFragment(
        restarts,
        (Dependency(later, frozenset(step.key for step in restarts)),),
        tuple(Change("repair", machine.name, machine.node, "MinIO restarts") for machine in outdated),
        notes=(RESTART_NOTE,),
    )


def _describe_shared_nodes(machines: Sequence[Machine], steps: Sequence[Step]) -> tuple[str, ...]:
    """Return a note for each Proxmox node that will have more MinIO VMs than the write quorum can spare."""
    placed = {machine.name: machine.node for machine in machines if machine.node}
    placed |= {step.target: step.node for step in steps if step.action is Action.CLONE}
    return tuple(
        f"{node} has {count} of the {MINIO_NODES} MinIO VMs. While it is down, "
        + ("media can be read, but" if count == 2 else "only cached media is served, and")
        + " uploads, releases and backups to object storage fail. Four Proxmox nodes avoid that."
        for node, count in sorted(Counter(placed.values()).items())
        if count > MINIO_NODES - WRITE_QUORUM
    )


def list_old_cas(facts: Facts) -> list[str]:
    """Return the replaced CAs (PEM) whose certificates some nodes present until their restart."""
    return sorted({node.old_ca for node in _list_nodes(facts).values() if node.old_ca})


def trust_old_cas(platform: Platform, facts: Facts) -> Facts:
    """Return the facts with the old CAs in the load balancers' digest, so that they drop them after the restart."""
    tier = platform.balancing.balancer_tier
    if not is_minio(platform) or tier not in facts.configurations:
        return facts
    digests = (hashlib.sha256(ca.encode()).hexdigest()[:12] for ca in list_old_cas(facts))
    wanted = set_trusted_cas(facts.configurations[tier], digests)
    return replace(facts, configurations={**facts.configurations, tier: wanted})


def predict(_platform: Platform, facts: Facts, step: Step, _before: Machine | None) -> Facts:
    """Return the facts with the cluster as it will be after the step succeeds."""
    seen = dict(get_store_nodes(facts))
    own = get_store_node(facts, step.target) or StoreNode("minio")
    if step.action in (Action.LEAVE, Action.START, Action.AWAIT_STOP, Action.AWAIT_DESTROY):
        seen |= {name: replace(node, healed=False) for name, node in _list_nodes(facts).items()}
    match step.action:
        case Action.AWAIT_SYNC:
            seen[step.target] = replace(own, joined=True, ready=True, healed=True)
        case Action.RESTART:
            seen[step.target] = replace(own, outdated=False, old_ca="")
        case Action.LEAVE:
            seen[step.target] = replace(own, joined=False, ready=False, healed=False)
        case Action.START | Action.AWAIT_STOP | Action.AWAIT_DESTROY:
            seen.pop(step.target, None)
    return facts.updated(replace(facts.get(StoreFacts), store_nodes=seen))


def validate(platform: Platform) -> list[ConfigError]:
    """Return an error for each setting that MinIO does not support."""
    cluster, found = get_store_cluster(platform), list[ConfigError]()
    if cluster is None or cluster.tier not in platform.tiers:
        return found
    tier, path = platform.tiers[cluster.tier], f"tiers.{cluster.tier}"
    fixed = f"{MINIO_NODES}, because MinIO cannot grow or shrink by one node"
    sizes = {"minimum": tier.minimum, "baseline": tier.baseline, "maximum": tier.maximum}
    found += [ConfigError(f"{path}.{key}", repr(size), fixed) for key, size in sizes.items() if size != MINIO_NODES]
    if tier.health.port == MINIO_PORT:
        found.append(ConfigError(f"{path}.health.port", repr(MINIO_PORT), "another port than S3's, such as 8404"))
    if platform.binaries.minio is None:
        found.append(ConfigError("binaries.minio", "nothing", "a release of MinIO or Silo: url or file, and sha256"))
    if cluster.metadata_backup_folder:
        expected = "nothing, because MinIO keeps the metadata with each object"
        found.append(
            ConfigError("store.cluster.metadata_backup_folder", repr(cluster.metadata_backup_folder), expected)
        )
    return found


def list_openings(platform: Platform, tier: Tier) -> list[Opening]:
    """Return the ports of a MinIO VM."""
    return [
        Opening((MINIO_PORT,), (*list_s3_clients(platform), Source.CONTROL), "MinIO: S3 and its own traffic, with TLS"),
        Opening((tier.health.port,), (Source.CONTROL,), "MinIO: health check"),
    ]


RULES = RoleRules(
    compute_usage=compute_usage,
    list_openings=list_openings,
    plan_additions=plan_additions,
    predict=predict,
    validate=validate,
)
