"""Machines of the object store: each object is on two of them, and a machine leaves once others have what it held."""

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
from thems_jobs.core.rules import FULL_WEIGHT, MachineUsage, RoleRules, TierUsage
from thems_jobs.core.schema.platform import ConfigError, Platform, Store, StoreCluster, list_addresses

JOBS_USER = "thems"  # the jobs' own account
BUCKET = re.compile(r"[a-z0-9][a-z0-9-]{1,61}[a-z0-9]")  # as S3 demands it, but without dots
ENDPOINT = re.compile(r"https?://[A-Za-z0-9.-]+(:\d{1,5})?/?")
PATH = re.compile(r"/([A-Za-z0-9._-]+/)+")
MAX_RETENTION_DAYS = 36500
MIN_NODES = 3  # of three machines, any two are a majority, and can hold two copies of everything
SETTLED = (Phase.SERVING, Phase.DRAINING)
FINAL_ACTIONS = (Action.RETIRE, Action.LEAVE, Action.HOLD, Action.STOP)  # of what a machine that leaves does for others


@dataclass(frozen=True)
class StoreNode:
    """What one machine of the store reports about itself."""

    joined: bool = False  # it is on the store's list of machines, and its programs are meant to run
    ready: bool = False  # objects can be read and written there
    members: frozenset[str] = frozenset()  # the addresses on that list
    copies: Mapping[str, int] = field(default_factory=dict)  # by volume it has: how many machines should have it
    leaving: bool = False  # it is giving its objects to the others
    empty: bool = False  # it has none any more, and gets none
    data: bool = False  # it was part of the store before


NodeStatuses = Mapping[str, StoreNode | Unknown]


@dataclass(frozen=True)
class StoreFacts:
    """What was seen of the object store: its machines' answers, and when the names of all objects were last copied."""

    store_nodes: NodeStatuses = field(default_factory=dict)  # those that were not asked are missing
    metadata_backed_up_at: float | None = None  # unix seconds


def get_store_cluster(platform: Platform) -> StoreCluster | None:
    """Given a platform, return how its own machines store objects, or None if it has no such machines."""
    return platform.store.cluster if platform.store else None


def list_endpoints(platform: Platform) -> tuple[str, ...]:
    """Given a platform, return the URLs at which its object store may answer; each that does has all objects."""
    store, cluster = platform.store, get_store_cluster(platform)
    if cluster:
        tier = platform.tiers[cluster.tier]
        return tuple(f"http://{address}:{tier.health.port}" for address in list_addresses(tier.network))
    return (store.endpoint,) if store else ()


def get_replica(store: Store) -> Store | None:
    """Given a store, return the one elsewhere that is a copy of it, or None if there is none."""
    if (copy := store.copy) is None:
        return None
    return Store(copy.key_file, store.buckets, endpoint=copy.endpoint, user=copy.user, ca_file=copy.ca_file)


def get_store_nodes(facts: Facts) -> NodeStatuses:
    """Given the facts, return what the machines of the store answered; those that were not asked are missing."""
    return facts.get(StoreFacts).store_nodes


def get_store_node(facts: Facts, name: str) -> StoreNode | None:
    """Given a machine, return its answer, or None if it gave none."""
    answer = get_store_nodes(facts).get(name)
    return answer if isinstance(answer, StoreNode) else None


def list_ready_nodes(facts: Facts, besides: str = "") -> list[str]:
    """Return the machines where objects can be read and written, except one."""
    working = [name for name, seen in get_store_nodes(facts).items() if isinstance(seen, StoreNode) and seen.ready]
    return [name for name in working if name != besides]


def list_under_replicated(facts: Facts, besides: Collection[str] = ()) -> list[str]:
    """Return the volumes that fewer machines have than should, without counting some of them."""
    wanted, found = dict[str, int](), Counter[str]()
    for name, seen in get_store_nodes(facts).items():
        if isinstance(seen, StoreNode):
            wanted |= seen.copies
            found.update([*seen.copies] if name not in besides else ())
    return sorted(volume for volume, count in wanted.items() if found[volume] < count)


def compute_usage(platform: Platform, facts: Facts, tier: str) -> TierUsage:
    """Given the facts, return how far each machine is part of the store."""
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
    """A machine leaves by itself; one that does not answer is taken off the others' list, where its weight is 0."""
    seen, settled, listed = (
        get_store_node(facts, machine.name),
        machine.phase in SETTLED,
        machine.address in _listed(facts),
    )
    if seen is None:
        return MachineUsage(weights=(0,) if listed else (), member=None if settled else False, quiet=True)
    return MachineUsage(
        member=seen.joined and (seen.ready or machine.phase is Phase.SERVING),
        must_leave_cluster=seen.joined or (listed and seen.empty),
        quiet=True,
        health="ok" if seen.ready else "",
    )


def _listed(facts: Facts) -> set[str]:
    """Return the addresses on the store's list of machines, as those that work know it."""
    return {
        address for name in list_ready_nodes(facts) if (seen := get_store_node(facts, name)) for address in seen.members
    }


def plan_additions(
    platform: Platform, facts: Facts, steps: Sequence[Step], _targets: Mapping[str, int]
) -> PlanFragment:
    """Have machines that leave for good give their objects to the others first, and close the gate if others are away.

    A machine that is dead already may always be removed; that waits until its objects have two copies again.
    """
    cluster = get_store_cluster(platform)
    if cluster is None:
        return PlanFragment()
    mine = group_by_tier(platform, steps).get(cluster.tier, [])
    leaving = {step.target for step in mine if step.action in (Action.WITHDRAW, Action.LEAVE)}
    gone = {step.target for step in mine if step.action in (Action.DESTROY, Action.HOLD)}
    refusals = (
        _check_store_health(platform, facts, gone) if any(get_store_node(facts, name) for name in leaving) else []
    )
    parts = [_plan_evacuation(platform, facts, name, mine) for name in sorted(gone)]
    keys = _plan_key_rotation(platform, facts, steps)
    return replace(merge_fragments([*parts, keys]), refusals=(*refusals, *keys.refusals))


def _plan_key_rotation(platform: Platform, facts: Facts, steps: Sequence[Step]) -> PlanFragment:
    """All machines of the store need the same keys at any time, and get new ones together.

    It knows one secret of each user, and web machines know two: so they must have a new one before it does.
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
    mine = frozenset(step.key for step in given[cluster.tier] if step.target in old[cluster.tier])
    joins = frozenset(step.key for step in steps if step.action is Action.JOIN and step.target not in old[cluster.tier])
    orders = (Dependency(mine, first, "web machines know both keys"), Dependency(joins, mine, "all need the same keys"))
    late = sorted(set[str]().union(*old.values()) - {step.target for tier in given.values() for step in tier})
    refusals = [Refusal(
        "store-keys-differ", name, "it has an old key of the store", "the same on all machines that use it",
        "Bring it to all at once, without naming any tier: thems-jobs provision.",
    ) for name in late[:1]]  # fmt: skip
    return PlanFragment(dependencies=orders, refusals=tuple(refusals))


def _plan_evacuation(platform: Platform, facts: Facts, name: str, steps: Sequence[Step]) -> PlanFragment:
    """Given a machine that leaves for good, return the steps until all that it has is on others."""
    seen = get_store_node(facts, name)
    works = seen is not None and seen.joined
    if (seen and seen.empty) or not (works or list_under_replicated(facts)):
        return PlanFragment()
    ends = [s.key for s in steps if s.target == name and s.action in FINAL_ACTIONS]
    begins = {s.key for s in steps if s.target == name and s.action in (Action.WITHDRAW, Action.AWAIT_DRAIN)}
    wait = Wait("its objects are copied to other machines", 2.0, platform.timeouts.sync_s)
    copied = Step(Action.AWAIT_COPY, name, frozenset(begins), wait)
    added = [copied]
    if works and not (seen and seen.leaving):
        added = [
            Step(Action.COPY, name, frozenset(begins)),
            add_predecessors(copied, frozenset({f"{Action.COPY} {name}"})),
        ]
    return PlanFragment(tuple(added), (Dependency(frozenset(ends), frozenset({copied.key})),))


def _check_store_health(platform: Platform, facts: Facts, gone: Collection[str]) -> list[Refusal]:
    """Return why no machine can be spared now: another one that stays is away, or objects lack a copy."""
    cluster = get_store_cluster(platform)
    tier = cluster.tier if cluster else ""
    staying = [m.name for m in facts.list_machines(tier) if m.phase is Phase.SERVING and m.name not in gone]
    refusals = [_node_down_refusal(facts, name) for name in staying if name not in list_ready_nodes(facts)]
    if short := list_under_replicated(facts):
        refusals.append(Refusal(
            "store-copies-missing", f"tier {tier}", f"{len(short)} volumes lack a copy ({', '.join(short[:5])})",
            "two copies of every object", "The store copies them by itself, beginning within a minute: try again then.",
        ))  # fmt: skip
    return refusals


def _node_down_refusal(facts: Facts, name: str) -> Refusal:
    seen = get_store_nodes(facts).get(name, Unknown("it was not asked"))
    why = f"it does not answer: {seen.reason}" if isinstance(seen, Unknown) else "its part of the store does not work"
    return Refusal(
        "store-machine-away", name, why, "every machine that stays can read and write objects",
        "Repair it first: thems-jobs provision.",
    )  # fmt: skip


def plan_metadata_backup(platform: Platform, facts: Facts, since: float) -> Plan:
    """Given a moment, return the step that copies the names of all objects, unless there is a copy from after it."""
    cluster, newest = get_store_cluster(platform), facts.get(StoreFacts).metadata_backed_up_at
    if cluster is None or (newest is not None and newest >= since) or not list_ready_nodes(facts):
        return Plan()
    if not cluster.names_folder:
        missing = "If the object store lost its names, nobody could find an object: set store.cluster.names_folder."
        return Plan(notes=(missing,))
    source = min(list_ready_nodes(facts), key=parse_machine_number)
    change = Change("backup", source, facts.machines[source].node, "the names of all objects are copied from it")
    return Plan((Step(Action.BACKUP, source),), changes=(change,))


def predict(platform: Platform, facts: Facts, step: Step, before: Machine | None) -> Facts:
    """Given the facts with a step's effect on its machine, add its effect on the store."""
    del platform
    if step.action is Action.BACKUP:
        return facts.updated(replace(facts.get(StoreFacts), metadata_backed_up_at=facts.at))
    name, seen = step.target, dict(get_store_nodes(facts))
    machine, mine = facts.machines.get(name) or before, get_store_node(facts, name) or StoreNode()
    match step.action:
        case Action.BOOTSTRAP | Action.AWAIT_SYNC if machine:
            listed = frozenset({machine.address, *_listed(facts)})
            seen[name] = replace(mine, joined=True, ready=True, data=True, members=listed)
            seen = _predict_replicated(seen) if mine.data else seen  # one that comes back has what the others lack
        case Action.COPY:
            seen[name] = replace(mine, leaving=True)
        case Action.AWAIT_COPY:
            seen = _predict_replicated(
                {**seen, name: replace(mine, copies={}, empty=True)} if get_store_node(facts, name) else seen
            )
        case Action.SERVE if get_store_node(facts, name):
            seen[name] = replace(mine, leaving=False, empty=False)
        case Action.LEAVE | Action.RETIRE if machine:
            if get_store_node(facts, name):
                seen[name] = replace(mine, joined=False, ready=False)
            if mine.empty or not get_store_node(facts, name):
                seen = {key: _without(answer, machine.address) for key, answer in seen.items()}
        case Action.START | Action.AWAIT_STOP | Action.AWAIT_DESTROY:
            seen.pop(name, None)
    return facts.updated(replace(facts.get(StoreFacts), store_nodes=seen))


def _predict_replicated(seen: Mapping[str, StoreNode | Unknown]) -> dict[str, StoreNode | Unknown]:
    """Return the answers once every volume has all its copies again, on machines that work."""
    told = [answer for answer in seen.values() if isinstance(answer, StoreNode)]
    working = {name: answer for name, answer in seen.items() if isinstance(answer, StoreNode) and answer.ready}
    for volume, count in {volume: count for answer in told for volume, count in answer.copies.items()}.items():
        lack = count - sum(volume in answer.copies for answer in working.values())
        able = [name for name, answer in working.items() if volume not in answer.copies and not answer.empty]
        for name in able[: max(0, lack)]:
            working[name] = replace(working[name], copies={**working[name].copies, volume: count})
    return {**seen, **working}


def _without(answer: StoreNode | Unknown, address: str) -> StoreNode | Unknown:
    return replace(answer, members=answer.members - {address}) if isinstance(answer, StoreNode) else answer


def validate(platform: Platform) -> list[ConfigError]:
    """Given a platform, return the mistakes in its `store` section and its tier."""
    store, cluster, found = platform.store, get_store_cluster(platform), list[ConfigError]()
    for name, tier in platform.tiers.items():
        if tier.role != "store":
            continue
        if cluster is None or cluster.tier != name:
            found.append(ConfigError(f"tiers.{name}.role", repr(tier.role), "store.cluster.tier to name this tier"))
        if tier.minimum < MIN_NODES:
            expected = f"at least {MIN_NODES} machines, so that any one may be missing"
            found.append(ConfigError(f"tiers.{name}.minimum", repr(tier.minimum), expected))
    if cluster and (cluster.tier not in platform.tiers or platform.tiers[cluster.tier].role != "store"):
        found.append(ConfigError("store.cluster.tier", repr(cluster.tier), "a tier with role store"))
    return found + (_validate_backend(store) + _validate_buckets(store) + _validate_users(store) if store else [])


def _validate_backend(store: Store) -> list[ConfigError]:
    """A store has machines of ours, or an address that somebody else runs."""
    if store.cluster and (store.endpoint or store.ca_file or store.user != JOBS_USER):
        return [
            ConfigError("store.endpoint", repr(store.endpoint), "no endpoint, user or ca_file beside store.cluster")
        ]
    if not store.cluster and not ENDPOINT.fullmatch(store.endpoint):
        return [
            ConfigError("store.endpoint", repr(store.endpoint), "https://HOST[:PORT], or store.cluster for our own")
        ]
    if store.copy and not ENDPOINT.fullmatch(store.copy.endpoint):
        return [ConfigError("store.copy.endpoint", repr(store.copy.endpoint), "https://HOST[:PORT]")]
    if store.copy and store.copy.endpoint.rstrip("/") == store.endpoint.rstrip("/"):
        return [ConfigError("store.copy.endpoint", repr(store.copy.endpoint), "another place than the store itself")]
    return []


def _validate_buckets(store: Store) -> list[ConfigError]:
    found = list[ConfigError]()
    for name, bucket in store.buckets.items():
        path = f"store.buckets.{name}"
        if not BUCKET.fullmatch(name):
            found.append(ConfigError(path, repr(name), "3 to 63 lower-case letters, digits and dashes"))
        served = store.cluster is not None and bucket.public and PATH.fullmatch(bucket.path)
        if bucket.path and not served:
            expected = "a path as /pictures/, of a public bucket in a store.cluster"
            found.append(ConfigError(f"{path}.path", repr(bucket.path), expected))
        for key in ("old_versions_days", "locked_days"):
            days = getattr(bucket, key)
            if days is not None and not 1 <= days <= MAX_RETENTION_DAYS:
                found.append(ConfigError(f"{path}.{key}", repr(days), f"1 to {MAX_RETENTION_DAYS} days"))
    return found


def _validate_users(store: Store) -> list[ConfigError]:
    found = list[ConfigError]()
    for user, names in store.cluster.users.items() if store.cluster else ():
        path = f"store.cluster.users.{user}"
        if user == JOBS_USER or not BUCKET.fullmatch(user):
            expected = f"3 to 63 lower-case letters, digits and dashes, and not {JOBS_USER}, who are the jobs"
            found.append(ConfigError(path, repr(user), expected))
        found += [ConfigError(path, repr(name), "one of store.buckets") for name in names if name not in store.buckets]
    return found


RULES = RoleRules(
    compute_usage=compute_usage,
    plan_additions=plan_additions,
    predict=predict,
    validate=validate,
    keeps_data=True,
    compute_max_standby_s=None,
)
