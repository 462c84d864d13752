"""The gates for changing the Galera cluster, with exceptions for the problems that a plan itself corrects."""

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.facts import Facts, Phase, Unknown
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.plan import Action, Condition, Refusal, Step
from thems_jobs.core.roles.database import galera
from thems_jobs.core.roles.database.facts import Cluster, DatabaseFacts, Member, MemberState, Proxy
from thems_jobs.core.roles.database.members import (
    NIL_UUID,
    compute_max_standby_s,
    get_cluster_config,
    get_proxies,
    has_joined,
    is_bootstrapped,
    is_proxy,
    member_status,
)
from thems_jobs.core.schema.database import DatabaseCluster
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_duration

REJOIN_ACTIONS = (Action.JOIN, Action.BOOTSTRAP, Action.AWAIT_SYNC, Action.AWAIT_HEALTHY)
OUTAGE_ACTIONS = (Action.UPGRADE, Action.REVERT_PACKAGES)  # the member leaves for a few minutes and keeps its data
PROXY_GATES = frozenset({"proxy-unreachable", "proxies-disagree", "proxy-settings", "vip-holder"})
# Tolerated while a member is a donor or is being backed up: it may lag, and the proxies may take it out of rotation.
# They notice the start and the end of that with a short delay.
LAGGING_GATES = ("galera-not-synced", "galera-busy", "galera-lagging")
ALLOWED_DURING_BACKUP = (*LAGGING_GATES, galera.OUT_OF_ROTATION)


def check_cluster_gates(
    platform: Platform, facts: Facts, steps: Sequence[Step], found: Sequence[Condition]
) -> list[Refusal]:
    """Return the refusals for steps on database nodes and proxies. `found` is from `list_cluster_conditions`."""
    settings, cluster = get_cluster_config(platform), facts.get(DatabaseFacts).cluster
    if settings is None or not steps:
        return []
    if cluster is None:
        return [Refusal("database-unreachable", f"tier {settings.tier}", "not queried", "every member responds",
                        "Run the command again; if that does not help, report a bug.")]  # fmt: skip
    alone = not _staying(facts, cluster, steps)
    down = check_any_member(platform, facts, settings) + _no_proxy(platform, facts, settings, steps) if alone else []
    return down + _check_data_loss(facts, steps) + list(galera.collect_refusals(found))


def _check_data_loss(facts: Facts, steps: Sequence[Step]) -> list[Refusal]:
    """Refuse to join a node that has data which the cluster lacks, because joining would delete it.

    A node that never served may have bootstrapped a cluster that failed. Its data does not matter.
    """
    present = {name: member_status(facts, name) for name in facts.machines if has_joined(facts, name)}
    uuids = {member.uuid for member in present.values() if member and member.uuid}
    newest = find_last_seqno(facts, present)
    found = list[Refusal]()
    for name in (step.target for step in steps if step.action is Action.JOIN):
        state = facts.get(DatabaseFacts).member_states.get(name)
        if not uuids or not isinstance(state, MemberState) or state.running or state.uuid == NIL_UUID:
            continue
        if state.uuid in uuids:
            if newest is not None and state.seqno > newest:
                found.append(refuse_member_ahead(name, state.seqno, newest))
        elif facts.machines[name].phase is not Phase.BUILDING:
            found.append(refuse_uuid_mismatch(f"{name} {state.uuid}, the members {', '.join(sorted(uuids))}"))
    return found


def find_last_seqno(facts: Facts, names: Collection[str]) -> int | None:
    """Return the highest committed seqno of these members, or None if none reports it."""
    members = [member_status(facts, name) for name in names]
    return max((member.seqno for member in members if member and member.seqno is not None), default=None)


def refuse_member_ahead(name: str, seqno: int, newest: int) -> Refusal:
    """Return the refusal to join a node whose `seqno` is ahead of the cluster's `newest`."""
    return Refusal(
        "recovery-newer-data", name, f"its last transaction is {seqno}", f"at most {newest}, the cluster's",
        "The cluster was bootstrapped from older data: stop it, and decide which data to keep.",
    )  # fmt: skip


def refuse_uuid_mismatch(uuids: str) -> Refusal:
    """Return the refusal for nodes with data of different clusters. `uuids` lists the nodes and their UUIDs."""
    return Refusal(
        "recovery-uuids-differ", "cluster", uuids, "one cluster UUID on all database nodes",
        "A second cluster was bootstrapped: find out which one the shop wrote to, and move the other's data aside.",
    )  # fmt: skip


def _staying(facts: Facts, cluster: Cluster, steps: Sequence[Step]) -> dict[str, Member | Unknown]:
    """Return the members, except those that the steps rejoin, and those that are stopped and being removed."""
    coming = {step.target for step in steps if step.action in REJOIN_ACTIONS}
    off = {name for name, machine in facts.machines.items() if machine.exists and not machine.running}
    gone = {step.target for step in steps if step.action is Action.AWAIT_DESTROY and step.target in off}
    return {name: status for name, status in cluster.members.items() if name not in coming | gone}


def list_cluster_conditions(
    platform: Platform, facts: Facts, steps: Sequence[Step], targets: Mapping[str, int]
) -> tuple[Condition, ...]:
    """Return the evaluated conditions for steps on database nodes and proxies. `targets` is {tier: VM count}.

    Members that the plan rejoins or drains, and proxies that it creates or removes, do not count against it.
    """
    settings, cluster = get_cluster_config(platform), facts.get(DatabaseFacts).cluster
    if settings is None or cluster is None or not steps:
        return ()
    touched = {step.target for step in steps if step.action is not Action.REMOVE_BACKEND}
    upgrading = next(
        (step.target for step in steps if step.action in OUTAGE_ACTIONS and step.target in cluster.members), ""
    )
    members = _staying(facts, cluster, [step for step in steps if step.target != upgrading])
    if not members:
        return ()
    proxies = {name: status for name, status in cluster.proxies.items() if name not in touched}
    moving = tuple(sorted({*cluster.moving, *(cluster.members.keys() - members.keys())}))
    seen = replace(cluster, members=members, proxies=proxies, expected=len(members), moving=moving)
    target = targets.get(settings.tier) or platform.tiers[settings.tier].baseline
    operation = (
        galera.PlannedOperation("upgrade", upgrading, galera.UPGRADE_S, target)
        if upgrading
        else galera.PlannedOperation(target=target)
    )
    found = galera.evaluate_conditions(settings, seen, operation, _allowed(facts, settings, members, steps))
    made = _proxy_is_made(platform, steps)
    # The plan itself handles placement, and switches over before a writer leaves. Changing a proxy's backend list also
    # corrects the relevant settings.
    passed = {"galera-placement", "proxy-settings", "galera-writer"}
    passed |= PROXY_GATES if made and not proxies else set()
    back = [_rejoin_condition(platform, facts, step.target) for step in steps if step.action is Action.JOIN]
    return tuple(check for check in [*found, *filter(None, back)] if check.reference not in passed)


def _rejoin_condition(platform: Platform, facts: Facts, name: str) -> Condition | None:
    """Return how a joining standby node gets its data, by IST or SST, or None for other nodes. Both are accepted."""
    machine = facts.machines.get(name)
    if machine is None or machine.stamp is None or not machine.stamp.data:
        return None
    left_s = compute_max_standby_s(platform, facts, machine)
    more = f"for {format_duration(left_s)} more" if left_s < math.inf else "while nothing is written"
    measured = f"IST: the gcache covers it {more}" if left_s > 0 else "SST (accepted)"
    return Condition("galera-outage-needs-sst", name, measured, "IST or SST", True)


def _proxy_is_made(platform: Platform, steps: Sequence[Step]) -> bool:
    serve = [step.target for step in steps if step.action is Action.SERVE]
    return any(is_proxy(platform, find_tier(platform, name) or "") for name in serve)


def _no_proxy(platform: Platform, facts: Facts, settings: DatabaseCluster, steps: Sequence[Step]) -> list[Refusal]:
    """Refuse if no proxy is reachable and none is created first: the new members could never start serving."""
    proxies = get_proxies(facts).values()
    if _proxy_is_made(platform, steps) or any(isinstance(proxy, Proxy) for proxy in proxies):
        return []
    if not any(step.action is Action.SERVE for step in steps):
        return []
    return [
        Refusal(
            "proxy-unreachable", f"tier {settings.proxy_tier}", "no proxy is reachable",
            "at least one, or one that this plan creates first",
            f"Create both tiers together: thems-jobs provision {settings.proxy_tier} {settings.tier}.",
        )
    ]  # fmt: skip


def check_any_member(platform: Platform, facts: Facts, settings: DatabaseCluster) -> list[Refusal]:
    """Refuse if the cluster has been bootstrapped before but now has no member."""
    machines = facts.list_machines(settings.tier)
    if not is_bootstrapped(platform, facts) or any(has_joined(facts, machine.name) for machine in machines):
        return []
    names = ", ".join(machine.name for machine in machines if machine.exists)
    return [
        Refusal(
            "galera-all-down", f"tier {settings.tier}", f"no database node is a member of a cluster ({names})",
            "at least one member with all data", "Find out which one has the newest data: thems-jobs galera-recover.",
        )
    ]  # fmt: skip


def _allowed(
    facts: Facts, settings: DatabaseCluster, members: Mapping[str, Member | Unknown], steps: Sequence[Step]
) -> set[tuple[str, str]]:
    """Return the (reference, member) pairs to tolerate. While a member joins, any other may be or have been its donor.

    The proxies take the donor out of rotation, and return it with a short delay; all others must be up. A member that
    is to be drained may already be drained on some proxies, and one that is to be removed may still be listed. A synced
    member that is about to serve may already be the writer on some proxies, until all lists have the same order.
    """
    cluster = facts.get(DatabaseFacts).cluster
    copied = cluster.being_backed_up if cluster else ()
    allow = {(reference, name) for reference in ALLOWED_DURING_BACKUP for name in copied}
    going = {step.target for step in steps if step.action in (Action.DRAIN, Action.REMOVE_BACKEND)}
    coming = {s.target for s in steps if s.action is Action.SERVE and _arrived(facts, s.target)}
    allow |= {("proxies-disagree", name) for name in going | coming}
    if _is_any_joining(facts, settings):
        donors = {name for name, seen in members.items() if isinstance(seen, Member) and seen.state == galera.DONOR}
        allow |= {(reference, name) for reference in LAGGING_GATES for name in members}
        allow |= {(galera.OUT_OF_ROTATION, name) for name in donors or members}
    return allow


def _arrived(facts: Facts, name: str) -> bool:
    cluster = facts.get(DatabaseFacts).cluster
    return cluster is not None and name in cluster.arriving and has_joined(facts, name)


def _is_any_joining(facts: Facts, settings: DatabaseCluster) -> bool:
    return any(
        machine.joining and not has_joined(facts, machine.name) for machine in facts.list_machines(settings.tier)
    )
