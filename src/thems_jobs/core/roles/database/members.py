"""Galera membership: which VMs are members, which one is the writer, and which can be stopped safely."""

import math
import re
from collections.abc import Collection, Mapping, Sequence

from thems_jobs.core.facts import Facts, Machine, Phase, Unknown
from thems_jobs.core.roles.database import galera, rejoin
from thems_jobs.core.roles.database.facts import Cluster, DatabaseFacts, Member, MemberState, Proxy
from thems_jobs.core.schema.database import DatabaseCluster
from thems_jobs.core.schema.platform import Platform

NIL_UUID = "00000000-0000-0000-0000-000000000000"  # the uuid of a cluster that has never existed
FULL_DATA_STATES = (galera.SYNCED, galera.DONOR)  # the states that only members with all data have
# The variables that put a member into maintenance mode: MariaDB's and Percona's.
MAINTENANCE_SWITCHES = ("wsrep_reject_queries", "pxc_maint_mode")
RESEND_S = 0.1  # as set by the Ansible role; members not restarted since then have Galera's default of 1 s
REJOIN_S = 60.0  # enough for a database to start and request an IST


def get_cluster_config(platform: Platform) -> DatabaseCluster | None:
    """Return the configuration of the platform's database cluster, or None if it does not run one."""
    return platform.database.cluster if platform.database else None


def is_database(platform: Platform, tier: str) -> bool:
    """Return whether this tier's VMs are members of the database cluster."""
    settings = get_cluster_config(platform)
    return settings is not None and tier == settings.tier


def is_proxy(platform: Platform, tier: str) -> bool:
    """Return whether this tier's VMs are database proxies."""
    settings = get_cluster_config(platform)
    return settings is not None and tier == settings.proxy_tier


def uses_proxysql(platform: Platform) -> bool:
    """Return whether the database proxies are ProxySQL rather than HAProxy."""
    settings = get_cluster_config(platform)
    return settings is not None and settings.proxy == "proxysql"


def list_database_machines(platform: Platform, facts: Facts) -> list[Machine]:
    """Return the database nodes, or [] if the platform does not run any."""
    settings = get_cluster_config(platform)
    return facts.list_machines(settings.tier) if settings else []


def member_status(facts: Facts, name: str) -> Member | None:
    """Return the status that a VM's database reports, or None if it does not respond."""
    cluster = facts.get(DatabaseFacts).cluster
    status = {**cluster.members, **cluster.arriving}.get(name) if cluster else None
    return status if isinstance(status, Member) else None


def get_proxies(facts: Facts) -> Mapping[str, Proxy | Unknown]:
    """Return the state of the serving proxies, by VM name."""
    cluster = facts.get(DatabaseFacts).cluster
    return cluster.proxies if cluster else {}


def get_database_version(facts: Facts, name: str) -> str:
    """Return a VM's database version, or "" if the database does not respond."""
    member = member_status(facts, name)
    return member.version if member else ""


def parse_release_series(version: str) -> tuple[int, ...]:
    """Return a version's release series, such as (11, 8). A physical SST needs the same series on both members."""
    return tuple(int(number) for number in re.findall(r"\d+", version)[:2])


def can_donate_ist(member: Member, seqno: int) -> bool:
    """Return whether a member's gcache still has every write set after `seqno`."""
    return member.seqno == seqno or (member.gcache_downto is not None and member.gcache_downto <= seqno + 1)


def has_all_data(status: Member | Unknown | None) -> bool:
    """Return whether this is the status of a member with all data.

    Both a former donor and a new member are Joined while they catch up, but only the donor is ready meanwhile.
    """
    if not isinstance(status, Member):
        return False
    return status.status == "Primary" and status.state in (*FULL_DATA_STATES, galera.JOINED) and status.ready is True


def has_joined(facts: Facts, name: str) -> bool:
    """Return whether the VM is a member with all data, even if it is currently a donor."""
    return has_all_data(member_status(facts, name))


def is_in_cluster(facts: Facts, name: str) -> bool:
    """Return whether the VM's database is part of a cluster. A staging database is standalone."""
    member = member_status(facts, name)
    return member is not None and member.size != 0


def is_unresponsive_member(facts: Facts, name: str) -> bool:
    """Return whether the VM reports its database as a member although it does not respond to SQL."""
    state = facts.get(DatabaseFacts).member_states.get(name)
    return (
        member_status(facts, name) is None and isinstance(state, MemberState) and state.running and state.view != "none"
    )


def compute_max_standby_s(_platform: Platform, facts: Facts, machine: Machine) -> float:
    """Return the seconds left in which a standby node can rejoin by IST; see `rejoin.compute_ist_window_s`."""
    return rejoin.compute_ist_window_s(_with_all_data(facts, machine.tier), machine.stamp.data if machine.stamp else "")


def can_rejoin_concurrently(facts: Facts, machine: Machine) -> bool:
    """Return whether a standby node may rejoin at the same time as another one.

    Each needs a free donor whose gcache covers it, or Galera picks the writer. All members must also agree on the new
    view quickly, because writes stall meanwhile. See findings/galera-ignores-named-donors.sh and
    galera-joiners-stop-writes.sh.
    """
    if machine.stamp is None or not machine.stamp.data:
        return False
    state = facts.get(DatabaseFacts).member_states.get(machine.name)
    if isinstance(state, MemberState) and state.uuid != rejoin.parse_position(machine.stamp.data)[0]:
        return False  # an earlier attempt has wiped its data
    there = _with_all_data(facts, machine.tier)
    return len(there) >= galera.MIN_MEMBERS and all(
        member.state == galera.SYNCED
        and (member.resend_s or math.inf) <= RESEND_S
        and rejoin.compute_ist_window_s([member], machine.stamp.data) > REJOIN_S
        for member in there
    )


def _with_all_data(facts: Facts, tier: str) -> list[Member]:
    return [
        member
        for m in facts.list_machines(tier)
        if has_joined(facts, m.name) and (member := member_status(facts, m.name))
    ]


def is_in_service(status: Member | Unknown) -> bool:
    """Return whether a database responds and is not in maintenance mode."""
    switched = {**galera.PERCONA_IN_SERVICE, **status.switches} if isinstance(status, Member) else {}
    return bool(switched) and all(switched[key] == galera.PERCONA_IN_SERVICE[key] for key in MAINTENANCE_SWITCHES)


def describe_stop_blocker(leaving: Member | Unknown, staying: Mapping[str, Member | Unknown]) -> str:
    """Return why the member `leaving` cannot be stopped safely, or "" if it can.

    The `staying` members must share one view and be a majority of what remains. A clean stop gives up the vote.
    """
    for name, status in sorted(staying.items()):
        if isinstance(status, Unknown):
            return f"{name} is unreachable: {status.reason.rstrip('.')}"
        if status.status != "Primary":
            return f"{name} is {status.status or 'not known to be Primary'}"
    others = [status for status in staying.values() if isinstance(status, Member)]
    if not is_same_view(others):
        return f"{', '.join(sorted(staying))} are not all in one view"
    if not staying:
        last = isinstance(leaving, Member) and leaving.status == "Primary"
        return "there is no other member" if last else ""
    # The status that a member reports during a state transfer may be stale.
    if isinstance(leaving, Member) and leaving.state in FULL_DATA_STATES and not is_same_view([*others, leaving]):
        return f"it is not in one view with {', '.join(sorted(staying))}"
    left = count_remaining_members(leaving, staying)
    if 2 * len(staying) <= left:
        return f"only {len(staying)} of the {left} others respond"
    if isinstance(leaving, Member) and leaving.connections:
        return f"the shop is connected to it ({leaving.connections})"
    return ""


def is_same_view(statuses: Sequence[Member]) -> bool:
    """Return whether all these members are in the same view of one cluster.

    If both halves of a split cluster were made primary by hand, they can have the same UUID and view ID. Only the size
    and the index, which is unique within a view, then show the split.
    """
    sizes = {(status.uuid, status.view, status.size) for status in statuses}
    indexes = {status.index for status in statuses if status.index is not None}
    return len(sizes) <= 1 and len(indexes) == len(statuses) <= max(
        (status.size or 0 for status in statuses), default=0
    )


def select_in_writer_view(facts: Facts, names: Collection[str]) -> set[str]:
    """Return those of the named members that are certainly in the writer's view.

    In a split cluster, that is at most one partition, and none if the partitions cannot be told apart.
    """
    statuses = {name: status for name in names if (status := member_status(facts, name))}
    if is_same_view([*statuses.values()]):
        return {*statuses}
    views = {(a.uuid, a.view, a.size) for name, a in statuses.items() if name in find_writers(facts)}
    own = {name: a for name, a in statuses.items() if (a.uuid, a.view, a.size) in views}
    return {*own} if len(views) == 1 and is_same_view([*own.values()]) else set()


def count_remaining_members(leaving: Member | Unknown, staying: Mapping[str, Member | Unknown]) -> int:
    """Return how many members remain after `leaving` stops. It may not have been a member itself."""
    others = [status for status in staying.values() if isinstance(status, Member)]
    size = max((status.size or 0 for status in others), default=0)
    if isinstance(leaving, Member):
        return size - (bool(others) and is_same_view([*others, leaving]))
    return size - (size > len(staying))  # during an SST it is a member but does not respond


def is_bootstrapped(platform: Platform, facts: Facts) -> bool:
    """Return whether a cluster exists or has existed. No other may then be bootstrapped automatically."""
    active_phases = (Phase.SERVING, Phase.DRAINING)
    return any(
        m.phase in active_phases or m.joining or member_status(facts, m.name) is not None
        for m in list_database_machines(platform, facts)
    )


def has_no_sessions(facts: Facts, name: str) -> bool:
    """Return whether the VM and all proxies report no sessions on it. False if any proxy is unreachable."""
    member = member_status(facts, name)
    return not (member and member.connections) and all(
        isinstance(proxy, Proxy) and (name not in proxy.backends or proxy.backends[name].connections == 0)
        for proxy in get_proxies(facts).values()
    )


def find_writers(facts: Facts) -> frozenset[str]:
    """Return the members that get writes, according to the reachable proxies."""
    return frozenset(proxy.writer for proxy in get_proxies(facts).values() if isinstance(proxy, Proxy) and proxy.writer)


def choose_writer(platform: Platform, facts: Facts) -> str:
    """Return the member that should be the writer if a proxy's backend list was reordered by hand.

    That is the VIP holder's writer. Return "" if the lists agree, or if only the proxies' health checks differ.
    """
    settings, cluster = get_cluster_config(platform), facts.get(DatabaseFacts).cluster
    if settings is None or cluster is None:
        return ""
    seen = {name: proxy for name, proxy in cluster.proxies.items() if isinstance(proxy, Proxy)}
    down = {
        frozenset(name for name, b in proxy.backends.items() if name in cluster.members and b.status == "down")
        for proxy in seen.values()
    }
    named = {name: proxy.writer for name, proxy in seen.items() if proxy.writer}
    if len(down) > 1 or len(set(named.values())) < 2:
        return ""
    able = {name: writer for name, writer in named.items() if writer in cluster.members}
    return next((able[holder] for holder in cluster.vip_holders if holder in able), min(able.values(), default=""))


def build_cluster(
    platform: Platform, facts: Facts, statuses: Mapping[str, Member | Unknown], proxies: Mapping[str, Proxy | Unknown]
) -> Cluster | None:
    """Return the cluster, or None if the platform runs none. Serving VMs are its members; the others are `moving`."""
    settings = get_cluster_config(platform)
    if settings is None:
        return None
    machines = [machine for machine in facts.list_machines(settings.tier) if machine.exists]
    serving = [machine.name for machine in machines if machine.phase is Phase.SERVING]
    unreachable = Unknown("it is not running")
    return Cluster(
        members={name: statuses.get(name, unreachable) for name in serving},
        proxies=proxies,
        vip_holders=tuple(
            name for name, proxy in proxies.items() if isinstance(proxy, Proxy) and settings.vip in proxy.holds
        ),
        hosts={machine.name: machine.node for machine in machines},
        nodes=tuple(name for name in platform.proxmox.nodes if name in facts.nodes and facts.nodes[name].online),
        expected=len(serving),
        moving=tuple(machine.name for machine in machines if machine.name not in serving),
        arriving={machine.name: statuses[machine.name] for machine in machines
                  if machine.name not in serving and machine.name in statuses},
    )  # fmt: skip
