"""Rules for object storage VMs (SeaweedFS): each object has two replicas, and a VM is evacuated before removal."""

import re
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from thems_jobs.core.config_digest import has_old_secrets
from thems_jobs.core.facts import Facts, Machine, Phase, Unknown, parse_machine_number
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
from thems_jobs.core.rules import FULL_WEIGHT, MachineUsage, Opening, RoleRules, Source, TierUsage
from thems_jobs.core.schema.platform import ConfigError, Platform, Tier, list_addresses
from thems_jobs.core.schema.store import DEFAULT_REGION, Store, StoreCluster

JOBS_USER = "thems"  # the S3 account of thems-jobs itself
BUCKET = re.compile(r"[a-z0-9][a-z0-9-]{1,61}[a-z0-9]")  # S3's bucket naming rules, without dots
ENDPOINT = re.compile(r"https?://[A-Za-z0-9.-]+(:\d{1,5})?/?")
PATH = re.compile(r"/([A-Za-z0-9._-]+/)+")
REGION = re.compile(r"[A-Za-z0-9_-]+")
HTTPS_TO_IP = re.compile(r"https://[0-9.]+(:\d+)?/?")
S3_PROXY_PORT = 8333  # for an external endpoint; the same as SeaweedFS' S3 port
MAX_RETENTION_DAYS = 36500
MIN_NODES = 3  # any two of three VMs are a majority and can hold both replicas
SETTLED = (Phase.SERVING, Phase.DRAINING)
# Steps of a removal that must wait until the VM is evacuated.
FINAL_ACTIONS = (Action.REMOVE_BACKEND, Action.LEAVE, Action.HOLD_FOR_LOGS, Action.STOP)


@dataclass(frozen=True)
class StoreNode:
    """The state that one object storage VM reports."""

    joined: bool = False  # it is a cluster member, and its services should be running
    ready: bool = False  # it can read and write objects
    members: frozenset[str] = frozenset()  # IP addresses of all cluster members
    copies: Mapping[str, int] = field(default_factory=dict)  # {volume on this VM: required number of replicas}
    leaving: bool = False  # it is being evacuated
    empty: bool = False  # it is evacuated and gets no new objects
    data: bool = False  # it has been a member before


NodeStatuses = Mapping[str, StoreNode | Unknown]


@dataclass(frozen=True)
class StoreFacts:
    """The state of the object storage VMs, and the time of the last backup of the object metadata."""

    store_nodes: NodeStatuses = field(default_factory=dict)  # by VM name; only those queried
    metadata_backed_up_at: float | None = None  # Unix time


def get_store_cluster(platform: Platform) -> StoreCluster | None:
    """Return the configuration of the platform's own object storage cluster, or None if it has none."""
    return platform.store.cluster if platform.store else None


def list_endpoints(platform: Platform) -> tuple[str, ...]:
    """Return the S3 endpoint URLs to try. Any one that responds serves all objects."""
    store, cluster = platform.store, get_store_cluster(platform)
    if cluster:
        tier = platform.tiers[cluster.tier]
        return tuple(f"http://{address}:{tier.health.port}" for address in list_addresses(tier.network))
    return (store.endpoint,) if store else ()


def get_replica(store: Store) -> Store | None:
    """Return the offsite replica as a `Store`, or None if none is configured."""
    if (replica := store.replica) is None:
        return None
    return Store(
        replica.key_file, store.buckets, endpoint=replica.endpoint, user=replica.user, ca_file=replica.ca_file,
        region=replica.region,
    )  # fmt: skip


def get_s3_proxy_port(platform: Platform) -> int:
    """Return the port on which the load balancers pass the web servers' requests on to object storage."""
    cluster = get_store_cluster(platform)
    return platform.tiers[cluster.tier].health.port if cluster else S3_PROXY_PORT


def get_s3_host(endpoint: str) -> str:
    """Return the Host header for an endpoint's URL. S3 servers expect it without a default port."""
    scheme, _, host = endpoint.rstrip("/").partition("://")
    return host.removesuffix(":443" if scheme == "https" else ":80")


def get_store_nodes(facts: Facts) -> NodeStatuses:
    """Return the state of each object storage VM by name. VMs that were not queried are absent."""
    return facts.get(StoreFacts).store_nodes


def get_store_node(facts: Facts, name: str) -> StoreNode | None:
    """Return a VM's state, or None if it was not queried or did not respond."""
    status = get_store_nodes(facts).get(name)
    return status if isinstance(status, StoreNode) else None


def list_ready_nodes(facts: Facts, besides: str = "") -> list[str]:
    """Return the VMs that can read and write objects, except `besides`."""
    working = [name for name, seen in get_store_nodes(facts).items() if isinstance(seen, StoreNode) and seen.ready]
    return [name for name in working if name != besides]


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
    return TierUsage(
        machines={machine.name: _machine_usage(facts, machine) for machine in machines},
        first_weight=FULL_WEIGHT,
        joins=True,
        bootstrapped=known or any(machine.phase in SETTLED for machine in machines),
        needs_all=True,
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
        quiet=True,
        health="ok" if seen.ready else "",
    )


def _listed(facts: Facts) -> set[str]:
    """Return the IP addresses of the cluster's members, as the ready VMs report them."""
    return {
        address for name in list_ready_nodes(facts) if (seen := get_store_node(facts, name)) for address in seen.members
    }


def plan_additions(
    platform: Platform, facts: Facts, steps: Sequence[Step], _targets: Mapping[str, int]
) -> PlanFragment:
    """Return the evacuation of VMs that are removed, the order of a key rotation, and the health gate's refusals.

    An unreachable VM may always be removed; the removal waits until its objects have two replicas again.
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
    parts = [_plan_evacuation(platform, facts, name, own) for name in sorted(gone)]
    keys = _plan_key_rotation(platform, facts, steps)
    return replace(merge_fragments([*parts, keys]), refusals=(*refusals, *keys.refusals))


def _plan_key_rotation(platform: Platform, facts: Facts, steps: Sequence[Step]) -> PlanFragment:
    """Return the dependencies and refusals for rotating S3 keys. All storage VMs must get new keys in the same run.

    SeaweedFS accepts one secret per user, while web servers can try two. So the web servers get a new one first.
    """
    cluster, web = get_store_cluster(platform), platform.balancing.web_tier
    given = group_by_tier(platform, [step for step in steps if step.action is Action.CONVERGE])
    if cluster is None or cluster.tier not in given:
        return PlanFragment()
    uses_it = platform.shop is not None and platform.shop.uploads is not None
    old = {
        tier: {m.name for m in facts.list_machines(tier) if m.reachable and has_old_secrets(facts, m)}
        for tier in (cluster.tier, *([web] if uses_it else []))
    }
    if not old[cluster.tier]:
        return PlanFragment()
    first = frozenset(step.key for step in given.get(web, []) if step.target in old.get(web, ()))
    own = frozenset(step.key for step in given[cluster.tier] if step.target in old[cluster.tier])
    joins = frozenset(step.key for step in steps if step.action is Action.JOIN and step.target not in old[cluster.tier])
    dependencies = (
        Dependency(own, first, "web servers know both keys"),
        Dependency(joins, own, "all need the same keys"),
    )
    late = sorted(set[str]().union(*old.values()) - {step.target for tier in given.values() for step in tier})
    refusals = [Refusal(
        "store-keys-differ", name, "it has an old object storage key", "the same key on all VMs that use it",
        "Update all tiers in one run: thems-jobs provision.",
    ) for name in late[:1]]  # fmt: skip
    return PlanFragment(dependencies=dependencies, refusals=tuple(refusals))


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
    refusals = [_node_down_refusal(facts, name) for name in staying if name not in list_ready_nodes(facts)]
    if short := list_under_replicated(facts):
        refusals.append(Refusal(
            "store-under-replicated", f"tier {tier}", f"{len(short)} volumes lack a replica ({', '.join(short[:5])})",
            "two replicas of every object", "Re-replication starts automatically within a minute: try again then.",
        ))  # fmt: skip
    return refusals


def _node_down_refusal(facts: Facts, name: str) -> Refusal:
    seen = get_store_nodes(facts).get(name, Unknown("it was not queried"))
    reason = f"it is unreachable: {seen.reason}" if isinstance(seen, Unknown) else "its storage services are not ready"
    return Refusal(
        "store-node-down", name, reason, "every remaining VM can read and write objects",
        "Repair it first: thems-jobs provision.",
    )  # fmt: skip


def plan_metadata_backup(platform: Platform, facts: Facts, since: float) -> Plan:
    """Return the plan that backs up the object metadata, unless there is a backup from `since` (Unix time) or later."""
    cluster, newest = get_store_cluster(platform), facts.get(StoreFacts).metadata_backed_up_at
    if cluster is None or (newest is not None and newest >= since) or not list_ready_nodes(facts):
        return Plan()
    if not cluster.metadata_backup_folder:
        missing = "The object metadata is not backed up, and objects need it: set store.cluster.metadata_backup_folder."
        return Plan(notes=(missing,))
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
    """Return the validation errors in the `store` section and its tier."""
    store, cluster, found = platform.store, get_store_cluster(platform), list[ConfigError]()
    for name, tier in platform.tiers.items():
        if tier.role != "store":
            continue
        if cluster is None or cluster.tier != name:
            found.append(ConfigError(f"tiers.{name}.role", repr(tier.role), "store.cluster.tier to name this tier"))
        if tier.minimum < MIN_NODES:
            expected = f"at least {MIN_NODES} VMs, to tolerate the loss of any one"
            found.append(ConfigError(f"tiers.{name}.minimum", repr(tier.minimum), expected))
    if cluster and (cluster.tier not in platform.tiers or platform.tiers[cluster.tier].role != "store"):
        found.append(ConfigError("store.cluster.tier", repr(cluster.tier), "a tier with role store"))
    return found + (_validate_backend(store) + _validate_buckets(store) + _validate_users(store) if store else [])


def _validate_backend(store: Store) -> list[ConfigError]:
    """Check that the store is either the platform's own cluster or an external endpoint, and check its replica."""
    if store.cluster and (store.endpoint or store.ca_file or store.user != JOBS_USER):
        return [
            ConfigError("store.endpoint", repr(store.endpoint), "no endpoint, user or ca_file beside store.cluster")
        ]
    if not REGION.fullmatch(store.region) or (store.cluster and store.region != DEFAULT_REGION):
        return [ConfigError("store.region", repr(store.region), "the region of store.endpoint, such as eu-central-1")]
    if HTTPS_TO_IP.fullmatch(store.endpoint) and any(bucket.path for bucket in store.buckets.values()):
        expected = "a DNS name, because HAProxy cannot verify a certificate for an IP address"
        return [ConfigError("store.endpoint", repr(store.endpoint), expected)]
    if not store.cluster and not ENDPOINT.fullmatch(store.endpoint):
        return [
            ConfigError("store.endpoint", repr(store.endpoint), "https://HOST[:PORT], or store.cluster to run your own")
        ]
    if store.replica and not ENDPOINT.fullmatch(store.replica.endpoint):
        return [ConfigError("store.replica.endpoint", repr(store.replica.endpoint), "https://HOST[:PORT]")]
    if store.replica and store.replica.endpoint.rstrip("/") == store.endpoint.rstrip("/"):
        return [
            ConfigError("store.replica.endpoint", repr(store.replica.endpoint), "an endpoint other than the primary's")
        ]
    return []


def _validate_buckets(store: Store) -> list[ConfigError]:
    found = list[ConfigError]()
    for name, bucket in store.buckets.items():
        path = f"store.buckets.{name}"
        if not BUCKET.fullmatch(name):
            found.append(ConfigError(path, repr(name), "3 to 63 lower-case letters, digits and dashes"))
        if bucket.path and not (bucket.public and PATH.fullmatch(bucket.path)):
            expected = "a path such as /pictures/, on a public bucket"
            found.append(ConfigError(f"{path}.path", repr(bucket.path), expected))
        for key in ("version_retention_days", "object_lock_days"):
            days = getattr(bucket, key)
            if days is not None and not 1 <= days <= MAX_RETENTION_DAYS:
                found.append(ConfigError(f"{path}.{key}", repr(days), f"1 to {MAX_RETENTION_DAYS} days"))
    return found


def _validate_users(store: Store) -> list[ConfigError]:
    found = list[ConfigError]()
    for user, names in store.cluster.users.items() if store.cluster else ():
        path = f"store.cluster.users.{user}"
        if user == JOBS_USER or not BUCKET.fullmatch(user):
            expected = f"3 to 63 lower-case letters, digits and dashes, and not {JOBS_USER}, which is reserved"
            found.append(ConfigError(path, repr(user), expected))
        found += [ConfigError(path, repr(name), "one of store.buckets") for name in names if name not in store.buckets]
    return found


def list_openings(_platform: Platform, tier: Tier) -> list[Opening]:
    """Return the ports of a storage VM."""
    internal = (2379, 2380, 6060, 8080, 8888, 9324, 9325, 9326, 9327, 9333, 18080, 18333, 18888, 19333)
    return [
        Opening((tier.health.port,), ("balancer", "store", Source.CONTROL), "S3, without TLS"),
        Opening(internal, ("store",), "etcd, SeaweedFS"),
    ]


RULES = RoleRules(
    compute_usage=compute_usage,
    list_openings=list_openings,
    plan_additions=plan_additions,
    predict=predict,
    validate=validate,
    keeps_data=True,
    compute_max_standby_s=None,
)
