"""Rules for SeaweedFS: each object has two replicas, and a VM is evacuated before removal."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.facts import Facts, Machine, Phase, Unknown, parse_machine_number
from thems_jobs.core.humanize import format_count
from thems_jobs.core.machines.identity import group_by_tier
from thems_jobs.core.plan import (
    Action,
    Change,
    Dependency,
    Plan,
    PlanFragment,
    Refusal,
    Step,
    Wait,
    add_predecessors,
    merge_fragments,
)
from thems_jobs.core.roles.store import (
    StoreFacts,
    StoreNode,
    get_store_cluster,
    get_store_node,
    get_store_nodes,
    is_minio,
    is_removed_member,
    list_ready_nodes,
    list_s3_clients,
    refuse_node_down,
)
from thems_jobs.core.rules import FULL_WEIGHT, MachineUsage, Opening, RoleRules, Source, TierUsage
from thems_jobs.core.schema.platform import ConfigError, Platform, Tier

MIN_NODES = 3  # any two of three VMs are a majority and can hold both replicas
SETTLED = (Phase.SERVING, Phase.DRAINING)
# Steps of a removal that must wait until the VM is evacuated.
FINAL_ACTIONS = (Action.REMOVE_BACKEND, Action.LEAVE, Action.HOLD_FOR_LOGS, Action.STOP)


def list_under_replicated(facts: Facts, besides: Collection[str] = ()) -> list[str]:
    """Return the volumes with too few replicas, not counting replicas on the VMs in `besides`."""
    wanted, found = dict[str, int](), Counter[str]()
    for name, seen in get_store_nodes(facts).items():
        if isinstance(seen, StoreNode):
            wanted |= seen.copies
            found.update([*seen.copies] if name not in besides else ())
    return sorted(volume for volume, count in wanted.items() if found[volume] < count)


def compute_usage(platform: Platform, facts: Facts, tier: str) -> TierUsage:
    """Return each VM's membership in the object storage cluster."""
    del platform
    machines = facts.list_machines(tier)
    known = any(seen.joined or seen.data for seen in get_store_nodes(facts).values() if isinstance(seen, StoreNode))
    short = len(list_under_replicated(facts))
    return TierUsage(
        machines={machine.name: _machine_usage(facts, machine) for machine in machines},
        first_weight=FULL_WEIGHT,
        joins=True,
        bootstrapped=known or any(machine.phase in SETTLED for machine in machines),
        needs_all=True,
        missing_redundancy=f"{format_count(short, 'volume has', 'volumes have')} too few replicas" if short else "",
    )


def _machine_usage(facts: Facts, machine: Machine) -> MachineUsage:
    """Return a VM's usage. A reachable VM leaves by itself; an unreachable one is removed like a drained backend."""
    seen = get_store_node(facts, machine.name)
    settled = machine.phase in SETTLED
    listed = machine.address in _listed(facts)
    if seen is None:
        return MachineUsage(weights=(0,) if listed else (), member=None if settled else False, quiet=True)
    return MachineUsage(
        member=seen.joined and (seen.ready or machine.phase is Phase.SERVING),
        must_leave_cluster=seen.joined or (listed and seen.empty),
        is_leader=seen.leader,
        quiet=True,
        health="ok" if seen.ready else "",
    )


def end_joins(facts: Facts) -> Facts:
    """Clear `joining` on the VMs that are ready, and on those that were removed from etcd and must join again."""
    ready = list_ready_nodes(facts)
    ended = [name for name in get_store_nodes(facts) if name in ready or is_removed_member(facts, name)]
    machines = {name: replace(facts.machines[name], joining=False) for name in ended}
    return replace(facts, machines={**facts.machines, **machines})


def _listed(facts: Facts) -> set[str]:
    """Return the IP addresses of the cluster's members, as the ready VMs report them."""
    return {
        address for name in list_ready_nodes(facts) if (seen := get_store_node(facts, name)) for address in seen.members
    }


def plan_additions(
    platform: Platform, facts: Facts, steps: Sequence[Step], _targets: Mapping[str, int]
) -> PlanFragment:
    """Return the evacuation of VMs that are removed and the health gate's refusals.

    A single unreachable VM may always be removed; the removal waits until its objects have two replicas again.
    """
    cluster = get_store_cluster(platform)
    if cluster is None:
        return PlanFragment()
    own = group_by_tier(platform, steps).get(cluster.tier, [])
    leaving = {step.target for step in own if step.action in (Action.DRAIN, Action.LEAVE)}
    gone = {step.target for step in own if step.action in (Action.DESTROY, Action.HOLD_FOR_LOGS)}
    refusals = (
        _check_store_health(platform, facts, gone) if any(get_store_node(facts, name) for name in leaving) else []
    )
    refusals += _check_one_unreachable(facts, cluster.tier, gone)
    parts = [_plan_evacuation(platform, facts, name, own) for name in sorted(gone)]
    return replace(merge_fragments(parts), refusals=tuple(refusals))


def _check_one_unreachable(facts: Facts, tier: str, gone: Collection[str]) -> list[Refusal]:
    """Refuse to remove one of several unreachable VMs: no other VM reports a volume that only they have."""
    serving = (m.name for m in facts.list_machines(tier) if m.exists and m.phase is Phase.SERVING)
    down = sorted(name for name in serving if get_store_node(facts, name) is None)
    if len(down) < 2 or not any(name in gone for name in down):
        return []
    return [
        Refusal(
            "store-node-down", ", ".join(down), "they are unreachable, and may have both replicas of a volume",
            "at most one unreachable VM", "Bring one of them back, and run the same command again.",
        )
    ]  # fmt: skip


def _plan_evacuation(platform: Platform, facts: Facts, name: str, steps: Sequence[Step]) -> PlanFragment:
    """Return the steps that replicate a VM's objects to the other VMs before it is removed."""
    seen = get_store_node(facts, name)
    works = seen is not None and seen.joined
    if (seen and seen.empty) or not (works or list_under_replicated(facts)):
        return PlanFragment()
    ends = [s.key for s in steps if s.target == name and s.action in FINAL_ACTIONS]
    begins = {s.key for s in steps if s.target == name and s.action in (Action.DRAIN, Action.AWAIT_DRAIN)}
    wait = Wait("its objects are replicated to other VMs", 2.0, platform.timeouts.state_transfer_s)
    copied = Step(Action.AWAIT_COPY, name, frozenset(begins), wait)
    added = [copied]
    if works and not (seen and seen.leaving):
        added = [
            Step(Action.COPY, name, frozenset(begins)),
            add_predecessors(copied, frozenset({f"{Action.COPY} {name}"})),
        ]
    return PlanFragment(tuple(added), (Dependency(frozenset(ends), frozenset({copied.key})),))


def _check_store_health(platform: Platform, facts: Facts, gone: Collection[str]) -> list[Refusal]:
    """Return refusals if a remaining VM is down or any volume is under-replicated."""
    cluster = get_store_cluster(platform)
    tier = cluster.tier if cluster else ""
    staying = [m.name for m in facts.list_machines(tier) if m.phase is Phase.SERVING and m.name not in gone]
    refusals = [refuse_node_down(facts, name) for name in staying if name not in list_ready_nodes(facts)]
    if short := list_under_replicated(facts):
        refusals.append(Refusal(
            "store-under-replicated", f"tier {tier}", f"{len(short)} volumes lack a replica ({', '.join(short[:5])})",
            "two replicas of every object", "Re-replication starts automatically within a minute: try again then.",
        ))  # fmt: skip
    return refusals


def plan_metadata_backup(platform: Platform, facts: Facts, since: float) -> Plan:
    """Return the plan that backs up the object metadata, unless there is a backup from `since` (Unix time) or later."""
    cluster, newest = get_store_cluster(platform), facts.get(StoreFacts).metadata_backed_up_at
    if cluster is None or is_minio(platform):  # MinIO stores metadata with each object
        return Plan()
    if (newest is not None and newest >= since) or not get_store_nodes(facts):
        return Plan()
    if not cluster.metadata_backup_folder:
        missing = "The object metadata is not backed up, and objects need it: set store.cluster.metadata_backup_folder."
        return Plan(notes=(missing,))
    if not list_ready_nodes(facts):
        return Plan(warnings=("Object metadata is not backed up: no storage node is ready. See: thems-jobs status",))
    source = min(list_ready_nodes(facts), key=parse_machine_number)
    change = Change("backup", source, facts.machines[source].node, "the object metadata is backed up from it")
    return Plan((Step(Action.BACKUP, source),), changes=(change,))


def predict(platform: Platform, facts: Facts, step: Step, before: Machine | None) -> Facts:
    """Return the facts with the object storage cluster as it will be after the step succeeds."""
    del platform
    if step.action is Action.BACKUP:
        return facts.updated(replace(facts.get(StoreFacts), metadata_backed_up_at=facts.at))
    name, seen = step.target, dict(get_store_nodes(facts))
    machine, own = facts.machines.get(name) or before, get_store_node(facts, name) or StoreNode()
    match step.action:
        case Action.BOOTSTRAP | Action.AWAIT_SYNC if machine:
            listed = frozenset({machine.address, *_listed(facts)})
            seen[name] = replace(own, joined=True, ready=True, data=True, members=listed)
            seen = _predict_replicated(seen) if own.data else seen  # a returning VM has the missing replicas
        case Action.COPY:
            seen[name] = replace(own, leaving=True)
        case Action.AWAIT_COPY:
            seen = _predict_replicated(
                {**seen, name: replace(own, copies={}, empty=True)} if get_store_node(facts, name) else seen
            )
        case Action.SERVE if get_store_node(facts, name):
            seen[name] = replace(own, leaving=False, empty=False)
        case Action.LEAVE | Action.REMOVE_BACKEND if machine:
            if get_store_node(facts, name):
                seen[name] = replace(own, joined=False, ready=False)
            if own.empty or not get_store_node(facts, name):
                seen = {key: _without(status, machine.address) for key, status in seen.items()}
        case Action.START | Action.AWAIT_STOP | Action.AWAIT_DESTROY:
            seen.pop(name, None)
    return facts.updated(replace(facts.get(StoreFacts), store_nodes=seen))


def _predict_replicated(seen: Mapping[str, StoreNode | Unknown]) -> dict[str, StoreNode | Unknown]:
    """Return the VMs' states once every volume is fully replicated on ready VMs."""
    reported = [status for status in seen.values() if isinstance(status, StoreNode)]
    working = {name: status for name, status in seen.items() if isinstance(status, StoreNode) and status.ready}
    for volume, count in {volume: count for status in reported for volume, count in status.copies.items()}.items():
        lack = count - sum(volume in status.copies for status in working.values())
        able = [name for name, status in working.items() if volume not in status.copies and not status.empty]
        for name in able[: max(0, lack)]:
            working[name] = replace(working[name], copies={**working[name].copies, volume: count})
    return {**seen, **working}


def _without(status: StoreNode | Unknown, address: str) -> StoreNode | Unknown:
    return replace(status, members=status.members - {address}) if isinstance(status, StoreNode) else status


def validate(platform: Platform) -> list[ConfigError]:
    """Return an error if the tier is too small."""
    expected = f"at least {MIN_NODES} VMs, to tolerate the loss of any one"
    return [
        ConfigError(f"tiers.{name}.minimum", repr(tier.minimum), expected)
        for name, tier in platform.tiers.items()
        if tier.role == "store" and tier.minimum < MIN_NODES
    ]


def list_openings(platform: Platform, tier: Tier) -> list[Opening]:
    """Return the ports of a storage VM."""
    internal = (2379, 2380, 6060, 8080, 8888, 9324, 9325, 9326, 9327, 9333, 18080, 18333, 18888, 19333)
    return [
        Opening((tier.health.port,), (*list_s3_clients(platform), Source.CONTROL), "SeaweedFS: S3, without TLS"),
        Opening(internal, ("store",), "etcd, SeaweedFS"),
    ]


RULES = RoleRules(
    compute_usage=compute_usage,
    list_openings=list_openings,
    plan_additions=plan_additions,
    predict=predict,
    validate=validate,
)
