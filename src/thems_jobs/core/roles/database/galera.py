"""The Galera cluster's gates: what must be true of every member and proxy before the cluster is changed.

Every failed condition is a refusal, and a missing value is a failure. The wsrep_* values are described in MariaDB's
"Galera Cluster Status Variables".
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Literal

from thems_jobs.core.facts import Unknown
from thems_jobs.core.plan import Condition, Refusal
from thems_jobs.core.roles.database.facts import Cluster, Member, Proxy
from thems_jobs.core.roles.database.rejoin import predict_rejoin
from thems_jobs.core.schema.database import DatabaseCluster

# In display order: conditions that affect everything come first.
CONDITIONS: Mapping[str, str] = {
    "database-unreachable": "all Galera members are reachable",
    "proxy-unreachable": "all proxies are reachable",
    "galera-not-primary": "primary component",
    "galera-views-differ": "same cluster view",
    "galera-size": "expected size",
    "galera-not-synced": "synced",
    "galera-not-ready": "connected, ready",
    "galera-maintenance": "in service",
    "galera-lagging": "no replication lag or flow control",
    "galera-busy": "no backup or schema change is running",
    "proxies-disagree": "proxies agree",
    "proxy-settings": "proxy settings are correct",
    "galera-writer": "writer is not affected",
    "galera-majority": "odd cluster size ≥ 3",
    "galera-placement": "on separate nodes",
    "galera-outage-needs-sst": "rejoins by IST",
    "vip-holder": "exactly one proxy holds the VIP",
}

SYNCED, JOINED, DONOR = 4, 3, 2
STATES = {0: "Undefined", 1: "Joining", 2: "Donor/Desynced", 3: "Joined", 4: "Synced", 5: "Error"}
UPGRADE_S = 600.0  # longest expected outage of a member for a package upgrade and restart
MIN_MEMBERS = 3  # with two, neither is a majority without the other
NOT_REPORTED = "not reported"
NOT_CHECKED = "–"
OUT_OF_ROTATION = "apart"  # an exception for `allow`: the proxies may report this member down, as for a donor

# Variables that can take a member out of service, with their in-service values.
NOT_DRAINED = {"wsrep_reject_queries": "NONE", "pxc_maint_mode": "DISABLED"}
IN_SERVICE = {"wsrep_reject_queries": "NONE", "wsrep_desync": "OFF", "wsrep_sst_donor_rejects_queries": "OFF"}
PERCONA_IN_SERVICE = {**IN_SERVICE, "pxc_maint_mode": "DISABLED"}

Action = Literal["none", "remove", "restart", "add", "upgrade"]
ACTIONS: Collection[Action] = ("remove", "restart", "add", "upgrade")
LEAVING: Collection[Action] = ("remove", "restart", "upgrade")
Allowed = Collection[tuple[str, str]]


@dataclass(frozen=True)
class PlannedOperation:
    """An operation on the member `name`. The action `none` only checks the cluster's health.

    `target` is the number of members at the end of the whole plan; None means that this action is the whole plan.
    """

    action: Action = "none"
    name: str = ""
    outage_s: float = 0.0  # expected downtime of the member
    target: int | None = None


def place_member(cluster: Cluster, name: str) -> Cluster:
    """Return the cluster with a new member assigned to the emptiest Proxmox node, unless it already has a node."""
    if name in cluster.hosts or not cluster.nodes:
        return cluster
    number = Counter(cluster.hosts[member] for member in cluster.hosts)
    emptiest = min(cluster.nodes, key=lambda node: number[node])
    return replace(cluster, hosts={**cluster.hosts, name: emptiest})


def collect_refusals(checks: Collection[Condition]) -> tuple[Refusal, ...]:
    """Return a refusal for each failed condition."""
    return tuple(
        Refusal(check.reference, check.subject, check.measured, check.required, check.remedy)
        for check in checks
        if check.ok is False
    )


def evaluate_conditions(
    settings: DatabaseCluster, cluster: Cluster, operation: PlannedOperation, allow: Allowed = frozenset()
) -> tuple[Condition, ...]:
    """Return every condition of the operation for each member, each proxy and the cluster.

    `allow` has the (reference, subject) pairs to tolerate. A subject is a member, a proxy or the VIP.
    """
    checks = [
        *_check_reachable(settings, cluster, operation),
        *_views(cluster),
        *_membership(cluster, allow),
        *_check_load(settings, cluster),
        *_proxies(cluster, allow),
        *_settings(cluster),
        *_writer(cluster, operation),
        _majority(settings, cluster, operation),
        *_placement(cluster, operation),
        *_outage(cluster, operation),
        _check_vip_holder(settings, cluster),
    ]
    order = list(CONDITIONS)
    allowed = (_accepted(check) if (check.reference, check.subject) in allow else check for check in checks)
    return tuple(sorted(allowed, key=lambda check: order.index(check.reference)))


def _accepted(check: Condition) -> Condition:
    """Return a failed condition as accepted. `galera-not-synced` is handled separately: only Donor is tolerated."""
    if check.ok is not False or check.reference == "galera-not-synced":
        return check
    return Condition(check.reference, check.subject, f"{check.measured} (accepted)", check.required, True)


def _check_reachable(settings: DatabaseCluster, cluster: Cluster, operation: PlannedOperation) -> Iterator[Condition]:
    """Check that there are members and proxies, and that all of them respond."""
    members: dict[str, Member | Unknown] = dict(cluster.members)
    if not members:
        members[f"tier {settings.tier}"] = Unknown("no member is known")
    if operation.action in LEAVING and operation.name not in members:
        members[operation.name] = Unknown("it is not a member of the cluster")
    for name, member in members.items():
        yield Condition(
            "database-unreachable", name, member.reason if isinstance(member, Unknown) else "reachable",
            "every member responds", not isinstance(member, Unknown),
            "Check that the VM and MariaDB or Percona are running (systemctl status mariadb mysql).",
        )  # fmt: skip
    proxies: Mapping[str, Proxy | Unknown] = cluster.proxies or {
        f"tier {settings.proxy_tier}": Unknown("no proxy is known")
    }
    for name, proxy in proxies.items():
        yield Condition(
            "proxy-unreachable", name, proxy.reason if isinstance(proxy, Unknown) else "reachable",
            "every proxy responds", not isinstance(proxy, Unknown),
            "Check that the VM and its proxy service are running. The other proxy keeps serving.",
        )  # fmt: skip


def select_reachable_members(cluster: Cluster) -> dict[str, Member]:
    """Return the members that responded, by name."""
    return {name: member for name, member in cluster.members.items() if isinstance(member, Member)}


def _check_each_member(
    reference: str,
    required: str,
    remedy: str,
    cluster: Cluster,
    evaluate: Callable[[str, Member], tuple[str, bool]],
) -> Iterator[Condition]:
    """Check one condition for every member. It stays unchecked for unreachable ones."""
    for name, member in cluster.members.items():
        if isinstance(member, Unknown):
            yield Condition(reference, name, NOT_CHECKED, required, None)
        else:
            measured, ok = evaluate(name, member)
            yield Condition(reference, name, measured, required, ok, remedy)


def _views(cluster: Cluster) -> Iterator[Condition]:
    """Check that all members share one view of one cluster. This reveals partitions that each appear healthy."""
    views = {name: (member.uuid, member.view) for name, member in select_reachable_members(cluster).items()}
    counted = Counter(views.values()).most_common()
    alone = len(counted) == 1 or (counted and counted[0][1] > counted[1][1])
    common = counted[0][0] if alone else None  # of two equal partitions, neither is the reference
    indexes = Counter(member.index for member in select_reachable_members(cluster).values())

    def evaluate(_: str, member: Member) -> tuple[str, bool]:
        if member.uuid is None or member.view is None or member.index is None:
            return NOT_REPORTED, False
        measured = f"view {member.view} of {member.uuid[:8]}"
        if indexes[member.index] > 1:
            return f"{measured}, index {member.index} like another member", False
        return measured, (member.uuid, member.view) == common

    required = f"view {common[1]} of {str(common[0])[:8]}, like the others" if common else "all members in one view"
    remedy = "Do not change members that see different clusters. First find out which one has the newest data."
    yield from _check_each_member("galera-views-differ", required, remedy, cluster, evaluate)


def _membership(cluster: Cluster, allow: Allowed) -> Iterator[Condition]:
    """Check each member's component status, cluster size, state and readiness."""
    most = cluster.expected + len(cluster.moving)

    def primary(_: str, member: Member) -> tuple[str, bool]:
        return _format_value(member.status), member.status == "Primary"

    def size(_: str, member: Member) -> tuple[str, bool]:
        return _format_value(member.size), member.size is not None and cluster.expected <= member.size <= most

    def synced(name: str, member: Member) -> tuple[str, bool]:
        if member.state is None:
            return NOT_REPORTED, False
        chosen = member.state == DONOR and ("galera-not-synced", name) in allow
        words = f"{STATES.get(member.state, 'unknown')} ({member.state})"
        return f"{words} (accepted)" if chosen else words, chosen or member.state == SYNCED

    def ready(_: str, member: Member) -> tuple[str, bool]:
        reported = {"wsrep_connected": member.connected, "wsrep_ready": member.ready}
        wrong = [f"{key} {_format_switch(value)}" for key, value in reported.items() if value is not True]
        return ", ".join(wrong) or "connected, ready", not wrong

    remedy = "It has lost quorum: fix the network, or see the runbook. Never bootstrap a member on a guess."
    yield from _check_each_member("galera-not-primary", "Primary", remedy, cluster, primary)
    required = f"{cluster.expected}" if most == cluster.expected else f"{cluster.expected} to {most}"
    remedy = "Find out which member is missing, or which one does not belong (wsrep_incoming_addresses)."
    yield from _check_each_member("galera-size", required, remedy, cluster, size)
    yield from _check_each_member(
        "galera-not-synced", "Synced (4)", "Wait until it is synced, or check its log.", cluster, synced
    )
    yield from _check_each_member(
        "galera-not-ready", "connected, ready", "Check its log (journalctl -u mariadb -u mysql).", cluster, ready
    )


def _check_load(settings: DatabaseCluster, cluster: Cluster) -> Iterator[Condition]:
    """Check each member's maintenance mode, replication lag and running operations."""
    wanted = PERCONA_IN_SERVICE if settings.flavour == "percona" else IN_SERVICE
    longest, most = settings.receive_queue_limit, settings.flow_control_limit_ratio

    def in_service(_: str, member: Member) -> tuple[str, bool]:
        reported = {key: member.switches.get(key, NOT_REPORTED) for key in wanted}
        if member.status != "Primary":  # Percona then sets it by itself; galera-not-primary reports the cause
            reported.pop("pxc_maint_mode", None)
        wrong = [f"{key} {value}" for key, value in reported.items() if value != wanted[key]]
        return ", ".join(wrong) or "in service", not wrong

    def keeps_up(_: str, member: Member) -> tuple[str, bool]:
        queue, stopped = member.receive_queue, member.flow_control_ratio
        if queue is None or stopped is None:
            return f"queue {_format_value(queue)}, flow control {_format_value(stopped)}", False
        measured = f"queue {queue:.1f}, flow control {stopped:.1%} of {member.window_s:.2g} s"
        return measured, queue <= longest and stopped <= most

    def idle(_: str, member: Member) -> tuple[str, bool]:
        return NOT_REPORTED if member.busy is None else ", ".join(member.busy) or "idle", member.busy == ()

    remedy = "It is in maintenance mode: find out why, or put it back into service."
    yield from _check_each_member("galera-maintenance", "in service", remedy, cluster, in_service)
    required = f"queue at most {longest:g}, flow control at most {most:.0%}"
    remedy = "Wait for the load to fall, or find the slowest member (wsrep_local_recv_queue)."
    yield from _check_each_member("galera-lagging", required, remedy, cluster, keeps_up)
    yield from _check_each_member("galera-busy", "idle", "Wait until it has finished.", cluster, idle)


def _format_value(value: object) -> str:
    return NOT_REPORTED if value is None else str(value)


def _format_switch(value: bool | None) -> str:
    return NOT_REPORTED if value is None else "ON" if value else "OFF"


def _proxies(cluster: Cluster, allow: Allowed) -> Iterator[Condition]:
    """Check that all proxies send writes to the same member, and have all other members on standby."""
    reachable = [proxy for proxy in cluster.proxies.values() if isinstance(proxy, Proxy)]
    allowed = {name for reference, name in allow if reference == "proxies-disagree"}
    excused = allowed | {*cluster.moving}
    able = {*cluster.members} | (allowed & {*cluster.moving})  # a synced member that joins or leaves may be up
    out_of_rotation = {name for reference, name in allow if reference == OUT_OF_ROTATION}
    writers = sorted({proxy.writer for proxy in reachable if proxy.writer} - excused)
    wanted = [name for name in cluster.members if name not in excused]
    # The only member may be the donor for the second one; there is then no writer.
    none_able = len(cluster.members) == 1 and cluster.members.keys() <= excused | out_of_rotation
    required = f"one writer and {len(wanted)} members up, the same on every proxy"
    for name, proxy in cluster.proxies.items():
        if isinstance(proxy, Unknown):
            yield Condition("proxies-disagree", name, NOT_CHECKED, required, None)
            continue
        seen = {member: _status(proxy, member) for member in wanted}
        excluded = [member for member in wanted if member in out_of_rotation and seen[member] == "down"]
        wrong = [f"{member} {seen[member]}" for member in wanted if seen[member] != "up" and member not in excluded]
        wrong += [
            f"{member} is not a member" for member in proxy.backends if member not in {*cluster.members, *excused}
        ]
        if proxy.writer not in able and (proxy.writer or not none_able):
            wrong.append(f"writer {proxy.writer} is not a member" if proxy.writer else "no writer")
        elif len(writers) > 1 and proxy.writer in writers:
            wrong.append(f"writer {proxy.writer}, elsewhere {', '.join({*writers} - {proxy.writer})}")
        accepted = "".join(f", {member} down (accepted)" for member in excluded)
        wrong += [f"{member} also gets writes" for member in proxy.besides if member not in excused]
        measured = ", ".join(wrong) or f"writer {proxy.writer or 'none'}, {len(wanted) - len(excluded)} up{accepted}"
        remedy = "Check that member's state on the proxies. A backend list that differs was edited by hand."
        yield Condition("proxies-disagree", name, measured, required, not wrong, remedy)


def _settings(cluster: Cluster) -> Iterator[Condition]:
    """Check that every proxy has the right settings, and will have them after a restart."""
    for name, proxy in cluster.proxies.items():
        wrong = None if isinstance(proxy, Unknown) else proxy.wrong
        measured = NOT_CHECKED if wrong is None else wrong or "as configured"
        remedy = "Reconfigure it: thems-jobs provision."
        ok = None if wrong is None else not wrong
        yield Condition("proxy-settings", name, measured, "as configured", ok, remedy)


def _status(proxy: Proxy, member: str) -> str:
    return proxy.backends[member].status if member in proxy.backends else "not in its backend list"


def _writer(cluster: Cluster, operation: PlannedOperation) -> Iterator[Condition]:
    """Check that a member that is to leave is not any proxy's writer."""
    if operation.action not in LEAVING:
        return
    writes = sorted(
        name for name, proxy in cluster.proxies.items() if isinstance(proxy, Proxy) and proxy.writer == operation.name
    )
    unreachable = not all(isinstance(proxy, Proxy) for proxy in cluster.proxies.values())
    ok = False if writes else None if unreachable else True
    measured = f"the writer of {', '.join(writes)}" if writes else NOT_CHECKED if unreachable else "standing by"
    remedy = "Switch over to another member first: the writer goes last."
    yield Condition("galera-writer", operation.name, measured, "not the writer", ok, remedy)


def compute_majority(members: int) -> int:
    """Return how many of a cluster's members must stay up: a majority, and at least two."""
    return max(2, members // 2 + 1)


def _majority(settings: DatabaseCluster, cluster: Cluster, operation: PlannedOperation) -> Condition:
    """Check that the final size is odd and at least three, and that a majority stays up throughout."""
    now = cluster.expected
    after = now + (operation.action == "add") - (operation.action == "remove")
    end = after if operation.target is None else operation.target
    survivors = now - (operation.action in LEAVING)
    right = end >= MIN_MEMBERS and end % 2 == 1
    ok = right and (survivors == now or survivors >= compute_majority(now))
    first = f"{survivors} without it, " if survivors != now else ""
    return Condition(
        "galera-majority", f"tier {settings.tier}", f"{first}{end} in the end",
        f"an odd number in the end, at least {MIN_MEMBERS}, and {compute_majority(now)} of {now} at all times", ok,
        "Bring back the missing member first: thems-jobs provision." if right
        else "Add or remove two members, one at a time.",
    )  # fmt: skip


def _placement(cluster: Cluster, operation: PlannedOperation) -> Iterator[Condition]:
    """Check that after the operation no Proxmox node has two members while another has none."""
    names = {*cluster.members} | ({operation.name} if operation.action == "add" else set())
    names -= {operation.name} if operation.action == "remove" else set()
    hosts = {name: cluster.hosts.get(name, "") for name in sorted(names)}
    number = Counter(hosts.values())
    free = sorted(node for node in cluster.nodes if not number[node])
    for name, host in hosts.items():
        crowded = number[host] > 1
        measured = f"{host}, with {number[host] - 1} other" if host and crowded else host or NOT_REPORTED
        yield Condition(
            "galera-placement", name, measured,
            f"a node of its own while one is free ({', '.join(free)})" if free else "a Proxmox node",
            bool(host) and not (crowded and free), "Migrate one of them, or choose another VM.",
        )  # fmt: skip


def _outage(cluster: Cluster, operation: PlannedOperation) -> Iterator[Condition]:
    """Check that a donor's gcache will cover the member's outage, so that it rejoins by IST instead of SST."""
    if operation.action not in ("restart", "upgrade"):
        return
    if isinstance(cluster.members.get(operation.name, Unknown("")), Unknown):
        yield Condition("galera-outage-needs-sst", operation.name, NOT_CHECKED, "IST", None)
        return
    rejoin = predict_rejoin(cluster, operation.name, operation.outage_s)
    yield Condition(
        "galera-outage-needs-sst", operation.name, f"{rejoin.by}: {rejoin.why}",
        f"IST after {operation.outage_s:g} s", rejoin.by == "IST",
        "Retry at a lower write rate, raise gcache_mib, or accept the SST.",
    )  # fmt: skip


def _check_vip_holder(settings: DatabaseCluster, cluster: Cluster) -> Condition:
    """Check that exactly one proxy holds the VIP."""
    unreachable = not all(isinstance(proxy, Proxy) for proxy in cluster.proxies.values()) or not cluster.proxies
    ok = len(cluster.vip_holders) == 1
    return Condition(
        "vip-holder", settings.vip, f"held by {' and '.join(cluster.vip_holders) or 'no VM'}", "exactly one holder",
        None if unreachable and not cluster.vip_holders else ok,
        "Check keepalived on the proxies (journalctl -u keepalived) and the network between them.",
    )  # fmt: skip
