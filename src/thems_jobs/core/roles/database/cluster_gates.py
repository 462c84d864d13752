"""When the database cluster may be changed: the conditions, and the exceptions for what a plan itself corrects."""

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
from thems_jobs.core.schema.platform import DatabaseCluster, Platform
from thems_jobs.core.times import format_duration

REJOIN_ACTIONS = (Action.JOIN, Action.BOOTSTRAP, Action.AWAIT_SYNC, Action.AWAIT_UP)
OUTAGE_ACTIONS = (Action.UPGRADE, Action.REVERT)  # the member leaves for a few minutes, and comes back with its data
PROXY_GATES = frozenset({"proxy-unreachable", "proxies-disagree", "proxy-settings", "vrrp-holder"})
# Allowed while a member gives its data to a new member or a backup: it may be slower, and the proxies may not use it.
# They notice the beginning and the end of that a little later.
LAGGING_GATES = ("galera-not-synced", "galera-busy", "galera-lagging")
ALLOWED_DURING_BACKUP = (*LAGGING_GATES, galera.OUT_OF_ROTATION)


def check_cluster_gates(
    platform: Platform, facts: Facts, steps: Sequence[Step], found: Sequence[Condition]
) -> list[Refusal]:
    """Given the steps on database machines and proxies, and what `checks` found, return why not to take them."""
    settings, cluster = get_cluster_config(platform), facts.get(DatabaseFacts).cluster
    if settings is None or not steps:
        return []
    if cluster is None:
        return [Refusal("database-unreachable", f"tier {settings.tier}", "not asked", "an answer from every member",
                        "Run the command again; if that does not help, report a bug.")]  # fmt: skip
    alone = not _staying(facts, cluster, steps)
    down = check_any_member(platform, facts, settings) + _no_proxy(platform, facts, settings, steps) if alone else []
    return down + _check_data_loss(facts, steps) + list(galera.collect_refusals(found))


def _check_data_loss(facts: Facts, steps: Sequence[Step]) -> list[Refusal]:
    """No machine may join if it has data that the cluster lacks, because joining would delete it.

    A machine that never served may have started a cluster that failed. Its data does not matter.
    """
    present = {name: member_status(facts, name) for name in facts.machines if has_joined(facts, name)}
    uuids, newest = (
        {member.uuid for member in present.values() if member and member.uuid},
        find_last_seqno(facts, present),
    )
    found = list[Refusal]()
    for name in (step.target for step in steps if step.action is Action.JOIN):
        stands = facts.get(DatabaseFacts).member_states.get(name)
        if not uuids or not isinstance(stands, MemberState) or stands.running or stands.uuid == NIL_UUID:
            continue
        if stands.uuid in uuids:
            found += (
                [refuse_member_ahead(name, stands.seqno, newest)]
                if newest is not None and stands.seqno > newest
                else []
            )
        elif facts.machines[name].phase is not Phase.BUILDING:
            found.append(refuse_uuid_mismatch(f"{name} {stands.uuid}, the members {', '.join(sorted(uuids))}"))
    return found


def find_last_seqno(facts: Facts, names: Collection[str]) -> int | None:
    """Given members, return the last transaction that any of them has, or None if none reports it."""
    members = [member_status(facts, name) for name in names]
    return max((member.seqno for member in members if member and member.seqno is not None), default=None)


def refuse_member_ahead(name: str, seqno: int, newest: int) -> Refusal:
    """Given a machine whose last transaction the cluster lacks, return the refusal to let it join."""
    return Refusal(
        "recovery-newer-data", name, f"its last transaction is {seqno}", f"at most {newest}, the cluster's",
        "The cluster was started from older data: stop it, and decide which data to keep.",
    )  # fmt: skip


def refuse_uuid_mismatch(uuids: str) -> Refusal:
    """Given machines and the different uuids of their clusters, return the refusal to let them join."""
    return Refusal(
        "recovery-uuids-differ", "cluster", uuids, "one uuid on all machines",
        "Somebody started a second cluster: find out which one the shop wrote to, and set the other's data aside.",
    )  # fmt: skip


def _staying(facts: Facts, cluster: Cluster, steps: Sequence[Step]) -> dict[str, Member | Unknown]:
    """Return the members, except those that the steps bring back, and those that are switched off and being removed."""
    coming = {step.target for step in steps if step.action in REJOIN_ACTIONS}
    off = {name for name, machine in facts.machines.items() if machine.exists and not machine.running}
    gone = {step.target for step in steps if step.action is Action.AWAIT_DESTROY and step.target in off}
    return {name: answer for name, answer in cluster.members.items() if name not in coming | gone}


def list_cluster_conditions(
    platform: Platform, facts: Facts, steps: Sequence[Step], targets: Mapping[str, int]
) -> tuple[Condition, ...]:
    """Given the steps on database machines and proxies, and the tiers' targets, return the conditions for taking them.

    Members that the plan brings back or drains, and proxies that it creates or removes, do not count against it.
    """
    settings, cluster = get_cluster_config(platform), facts.get(DatabaseFacts).cluster
    if settings is None or cluster is None or not steps:
        return ()
    touched = {step.target for step in steps if step.action is not Action.RETIRE}
    away = next((step.target for step in steps if step.action in OUTAGE_ACTIONS and step.target in cluster.members), "")
    members = _staying(facts, cluster, [step for step in steps if step.target != away])
    if not members:
        return ()
    proxies = {name: answer for name, answer in cluster.proxies.items() if name not in touched}
    moving = tuple(sorted({*cluster.moving, *(cluster.members.keys() - members.keys())}))
    seen = replace(cluster, members=members, proxies=proxies, expected=len(members), moving=moving)
    target = targets.get(settings.tier) or platform.tiers[settings.tier].baseline
    asked = (
        galera.PlannedOperation("upgrade", away, galera.UPGRADE_S, target)
        if away
        else galera.PlannedOperation(target=target)
    )
    found = galera.evaluate_conditions(settings, seen, asked, _allowed(facts, settings, members, steps))
    made = _proxy_is_made(platform, steps)
    # The plan itself decides where machines go, and hands the writes over before a writer leaves. Changing a proxy's
    # list also corrects the settings that matter for it.
    passed = {"galera-placement", "proxy-settings", "galera-writer"}
    passed |= PROXY_GATES if made and not proxies else set()
    back = [_rejoin_condition(platform, facts, step.target) for step in steps if step.action is Action.JOIN]
    return tuple(check for check in [*found, *filter(None, back)] if check.reference not in passed)


def _rejoin_condition(platform: Platform, facts: Facts, name: str) -> Condition | None:
    """Given a machine that joins, return how it gets its data if it has waited switched off. A full copy is allowed."""
    machine = facts.machines.get(name)
    if machine is None or machine.stamp is None or not machine.stamp.data:
        return None
    left_s = compute_max_standby_s(platform, facts, machine)
    more = f"for {format_duration(left_s)} more" if left_s < math.inf else "while nothing is written"
    measured = f"IST: what it misses is kept {more}" if left_s > 0 else "a full copy (accepted)"
    return Condition("galera-outage-needs-sst", name, measured, "IST, or a full copy", True)


def _proxy_is_made(platform: Platform, steps: Sequence[Step]) -> bool:
    serve = [step.target for step in steps if step.action is Action.SERVE]
    return any(is_proxy(platform, find_tier(platform, name) or "") for name in serve)


def _no_proxy(platform: Platform, facts: Facts, settings: DatabaseCluster, steps: Sequence[Step]) -> list[Refusal]:
    """A cluster serves through proxies. If there is none, and none is created first, building it would never end."""
    proxies = get_proxies(facts).values()
    if _proxy_is_made(platform, steps) or any(isinstance(proxy, Proxy) for proxy in proxies):
        return []
    if not any(step.action is Action.SERVE for step in steps):
        return []
    return [
        Refusal(
            "proxy-unreachable", f"tier {settings.proxy_tier}", "no proxy answers",
            "at least one, or one that this plan creates first",
            f"Create both tiers together: thems-jobs provision {settings.proxy_tier} {settings.tier}.",
        )
    ]  # fmt: skip


def check_any_member(platform: Platform, facts: Facts, settings: DatabaseCluster) -> list[Refusal]:
    """No machine is a member. That is harmless before the cluster is first created, but not if it is down."""
    machines = facts.list_machines(settings.tier)
    if not is_bootstrapped(platform, facts) or any(has_joined(facts, machine.name) for machine in machines):
        return []
    names = ", ".join(machine.name for machine in machines if machine.exists)
    return [
        Refusal(
            "galera-all-down", f"tier {settings.tier}", f"no database is a member of a cluster ({names})",
            "at least one member with all data", "Find out which one has the newest data: thems-jobs galera-recover.",
        )
    ]  # fmt: skip


def _allowed(
    facts: Facts, settings: DatabaseCluster, members: Mapping[str, Member | Unknown], steps: Sequence[Step]
) -> set[tuple[str, str]]:
    """Return the exceptions allowed for members. While one joins, any other may be its donor, or may just have been.

    The proxies do not use the donor, or, for a moment, the member that has just been one; all others must be up. A
    member that is to be drained may already be drained on some proxies, and one that is to be removed may still be in
    their lists. A member that has all data and is about to serve may already be the writer on some, until all lists
    have the same order.
    """
    cluster = facts.get(DatabaseFacts).cluster
    copied = cluster.being_backed_up if cluster else ()
    allow = {(reference, name) for reference in ALLOWED_DURING_BACKUP for name in copied}
    going = {step.target for step in steps if step.action in (Action.WITHDRAW, Action.RETIRE)}
    coming = {s.target for s in steps if s.action is Action.SERVE and _arrived(facts, s.target)}
    allow |= {("proxies-disagree", name) for name in going | coming}
    if _is_any_joining(facts, settings):
        giving = {name for name, seen in members.items() if isinstance(seen, Member) and seen.state == galera.DONOR}
        allow |= {(reference, name) for reference in LAGGING_GATES for name in members}
        allow |= {(galera.OUT_OF_ROTATION, name) for name in giving or members}
    return allow


def _arrived(facts: Facts, name: str) -> bool:
    cluster = facts.get(DatabaseFacts).cluster
    return cluster is not None and name in cluster.arriving and has_joined(facts, name)


def _is_any_joining(facts: Facts, settings: DatabaseCluster) -> bool:
    return any(
        machine.joining and not has_joined(facts, machine.name) for machine in facts.list_machines(settings.tier)
    )
