"""The database cluster's gates: what must be true of every member and proxy before the cluster is changed.

There is one table of checks, and every failed check is a refusal. A missing fact is a failure.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Literal

from thems_jobs.core.facts import Unknown
from thems_jobs.core.plan import Condition, Refusal
from thems_jobs.core.roles.database.facts import Cluster, Member, Proxy
from thems_jobs.core.roles.database.rejoin import predict_rejoin
from thems_jobs.core.schema.platform import DatabaseCluster

# In the order shown to people: what affects everything comes first.
CONDITIONS: Mapping[str, str] = {
    "database-unreachable": "every member answers",
    "proxy-unreachable": "every proxy answers",
    "galera-not-primary": "primary component",
    "galera-views-differ": "all in one view",
    "galera-size": "expected size",
    "galera-not-synced": "synced",
    "galera-not-ready": "connected, ready",
    "galera-maintenance": "in service",
    "galera-lagging": "keeps up",
    "galera-busy": "nothing else runs",
    "proxies-disagree": "proxies agree",
    "proxy-settings": "proxies set up",
    "galera-writer": "writer left alone",
    "galera-majority": "odd, at least three",
    "galera-placement": "on separate nodes",
    "galera-outage-needs-sst": "rejoins by IST",
    "vrrp-holder": "one holds the address",
}

SYNCED, JOINED, DONOR = 4, 3, 2
STATES = {0: "Undefined", 1: "Joining", 2: "Donor/Desynced", 3: "Joined", 4: "Synced", 5: "Error"}
UPGRADE_S = 600.0  # how long a member is away for new packages and a restart, at most
MIN_MEMBERS = 3  # members; with two, neither is a majority without the other
NOT_REPORTED = "not reported"
NOT_CHECKED = "–"
OUT_OF_ROTATION = "apart"  # an exception: the proxies may send this member no sessions, as while it is a donor

# Switches that can take a member out of service, with the value at which it is in service.
NOT_DRAINED = {"wsrep_reject_queries": "NONE", "pxc_maint_mode": "DISABLED"}
IN_SERVICE = {"wsrep_reject_queries": "NONE", "wsrep_desync": "OFF", "wsrep_sst_donor_rejects_queries": "OFF"}
PERCONA_IN_SERVICE = {**IN_SERVICE, "pxc_maint_mode": "DISABLED"}

Action = Literal["none", "remove", "restart", "add", "upgrade"]
ACTIONS: Collection[Action] = ("remove", "restart", "add", "upgrade")
LEAVING: Collection[Action] = ("remove", "restart", "upgrade")
Allowed = Collection[tuple[str, str]]


@dataclass(frozen=True)
class PlannedOperation:
    """What is to be done to which member. `none` checks whether the cluster is healthy as it is.

    `target` is the number of members at the end of the whole plan; None means that this action is the whole plan.
    """

    action: Action = "none"
    name: str = ""
    outage_s: float = 0.0  # how long the member is expected to be away
    target: int | None = None


def allow_in_transition(*names: str) -> frozenset[tuple[str, str]]:
    """Given members that a plan is working on, return the exceptions for them.

    They may be out of service, donors, behind, busy, or missing from the proxies. A member that is stopped or has not
    joined yet belongs to the cluster's `moving`, not to its members.
    """
    working = ("galera-not-synced", "galera-maintenance", "galera-lagging", "galera-busy", "proxies-disagree")
    return frozenset((reference, name) for name in names for reference in working)


def place_member(cluster: Cluster, name: str) -> Cluster:
    """Given a member that is to be added, return the cluster with it on the emptiest node, unless it has a node."""
    if name in cluster.hosts or not cluster.nodes:
        return cluster
    number = Counter(cluster.hosts[member] for member in cluster.hosts)
    emptiest = min(cluster.nodes, key=lambda node: number[node])
    return replace(cluster, hosts={**cluster.hosts, name: emptiest})


def check_operation(
    settings: DatabaseCluster, cluster: Cluster, asked: PlannedOperation, allow: Allowed = frozenset()
) -> tuple[Refusal, ...]:
    """Given the cluster and what is to be done to it, return every reason not to; () means that it is safe.

    `allow` has pairs of reference and member (or proxy, or address) that are accepted by explicit choice.
    """
    return collect_refusals(evaluate_conditions(settings, cluster, asked, allow))


def collect_refusals(checks: Collection[Condition]) -> tuple[Refusal, ...]:
    """Given checks, return a refusal for each that failed."""
    return tuple(
        Refusal(check.reference, check.subject, check.measured, check.required, check.remedy)
        for check in checks
        if check.ok is False
    )


def evaluate_conditions(
    settings: DatabaseCluster, cluster: Cluster, asked: PlannedOperation, allow: Allowed = frozenset()
) -> tuple[Condition, ...]:
    """Given the cluster and what is to be done to it, return every condition for every member, proxy and the whole."""
    checks = [
        *_check_reachable(settings, cluster, asked),
        *_views(cluster),
        *_membership(cluster, allow),
        *_check_load(settings, cluster),
        *_proxies(cluster, allow),
        *_settings(cluster),
        *_writer(cluster, asked),
        _majority(settings, cluster, asked),
        *_placement(cluster, asked),
        *_outage(cluster, asked),
        _check_vip_holder(settings, cluster),
    ]
    order = list(CONDITIONS)
    allowed = (_accepted(check) if (check.reference, check.subject) in allow else check for check in checks)
    return tuple(sorted(allowed, key=lambda check: order.index(check.reference)))


def _accepted(check: Condition) -> Condition:
    """Given a check, return it as accepted. Of the states that are not Synced, only Donor can be accepted."""
    if check.ok is not False or check.reference == "galera-not-synced":
        return check
    return Condition(check.reference, check.subject, f"{check.measured} (accepted)", check.required, True)


def _check_reachable(settings: DatabaseCluster, cluster: Cluster, asked: PlannedOperation) -> Iterator[Condition]:
    """Every member and every proxy must answer, and there must be some of each."""
    members: dict[str, Member | Unknown] = dict(cluster.members)
    if not members:
        members[f"tier {settings.tier}"] = Unknown("no member is known")
    if asked.action in LEAVING and asked.name not in members:
        members[asked.name] = Unknown("it is not a member of the cluster")
    for name, member in members.items():
        yield Condition(
            "database-unreachable", name, member.reason if isinstance(member, Unknown) else "answers",
            "an answer from every member", not isinstance(member, Unknown),
            "Check that the machine is running, and MariaDB or Percona on it (systemctl status mariadb mysql).",
        )  # fmt: skip
    proxies: Mapping[str, Proxy | Unknown] = cluster.proxies or {
        f"tier {settings.proxy_tier}": Unknown("no proxy is known")
    }
    for name, proxy in proxies.items():
        yield Condition(
            "proxy-unreachable", name, proxy.reason if isinstance(proxy, Unknown) else "answers",
            "an answer from every proxy", not isinstance(proxy, Unknown),
            "Check that the machine is running, and the proxy on it; the other proxy keeps serving.",
        )  # fmt: skip


def select_reachable_members(cluster: Cluster) -> dict[str, Member]:
    """Given the cluster, return the members that answer."""
    return {name: member for name, member in cluster.members.items() if isinstance(member, Member)}


def _check_each_member(
    reference: str,
    required: str,
    remedy: str,
    cluster: Cluster,
    look: Callable[[str, Member], tuple[str, bool]],
) -> Iterator[Condition]:
    """Check one condition for every member; for silent ones it stays unchecked."""
    for name, member in cluster.members.items():
        if isinstance(member, Unknown):
            yield Condition(reference, name, NOT_CHECKED, required, None)
        else:
            measured, ok = look(name, member)
            yield Condition(reference, name, measured, required, ok, remedy)


def _views(cluster: Cluster) -> Iterator[Condition]:
    """All members must share one view of one cluster. This reveals partitions that each look healthy."""
    views = {name: (member.uuid, member.view) for name, member in select_reachable_members(cluster).items()}
    counted = Counter(views.values()).most_common()
    alone = len(counted) == 1 or (counted and counted[0][1] > counted[1][1])
    common = counted[0][0] if alone else None  # with two halves of the same size, nobody knows which is right
    indexes = Counter(member.index for member in select_reachable_members(cluster).values())

    def look(_: str, member: Member) -> tuple[str, bool]:
        if member.uuid is None or member.view is None or member.index is None:
            return NOT_REPORTED, False
        measured = f"view {member.view} of {member.uuid[:8]}"
        if indexes[member.index] > 1:
            return f"{measured}, index {member.index} like another member", False
        return measured, (member.uuid, member.view) == common

    required = f"view {common[1]} of {str(common[0])[:8]}, like the others" if common else "all members in one view"
    remedy = "Members that see different clusters must not be touched: find out which one has the newest data."
    yield from _check_each_member("galera-views-differ", required, remedy, cluster, look)


def _membership(cluster: Cluster, allow: Allowed) -> Iterator[Condition]:
    """Each member's place in the cluster."""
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
        told = {"wsrep_connected": member.connected, "wsrep_ready": member.ready}
        wrong = [f"{key} {_format_switch(value)}" for key, value in told.items() if value is not True]
        return ", ".join(wrong) or "connected, ready", not wrong

    remedy = "It has lost the majority: fix the network, or see the runbook. Never bootstrap a member on a guess."
    yield from _check_each_member("galera-not-primary", "Primary", remedy, cluster, primary)
    required = f"{cluster.expected}" if most == cluster.expected else f"{cluster.expected} to {most}"
    remedy = "Find out which member is missing, or which one is not ours (wsrep_incoming_addresses)."
    yield from _check_each_member("galera-size", required, remedy, cluster, size)
    yield from _check_each_member(
        "galera-not-synced", "Synced (4)", "Wait until it is, or check its log.", cluster, synced
    )
    yield from _check_each_member(
        "galera-not-ready", "connected, ready", "Check its log (journalctl -u mariadb).", cluster, ready
    )


def _check_load(settings: DatabaseCluster, cluster: Cluster) -> Iterator[Condition]:
    """Each member's load and what it is doing."""
    wanted = PERCONA_IN_SERVICE if settings.flavour == "percona" else IN_SERVICE
    longest, most = settings.receive_queue_limit, settings.flow_control_limit_ratio

    def in_service(_: str, member: Member) -> tuple[str, bool]:
        told = {key: member.switches.get(key, NOT_REPORTED) for key in wanted}
        wrong = [f"{key} {value}" for key, value in told.items() if value != wanted[key]]
        return ", ".join(wrong) or "in service", not wrong

    def keeps_up(_: str, member: Member) -> tuple[str, bool]:
        queue, stopped = member.receive_queue, member.flow_control_ratio
        if queue is None or stopped is None:
            return f"queue {_format_value(queue)}, writers stopped {_format_value(stopped)}", False
        measured = f"queue {queue:.1f}, writers stopped {stopped:.1%} of {member.window_s:.2g} s"
        return measured, queue <= longest and stopped <= most

    def idle(_: str, member: Member) -> tuple[str, bool]:
        return NOT_REPORTED if member.busy is None else ", ".join(member.busy) or "nothing runs", member.busy == ()

    remedy = "Somebody is working on it: find out who, or put it back into service."
    yield from _check_each_member("galera-maintenance", "in service", remedy, cluster, in_service)
    required = f"queue at most {longest:g}, writers stopped at most {most:.0%}"
    remedy = "Wait for the load to fall, or find the slowest member (wsrep_flow_control_sent)."
    yield from _check_each_member("galera-lagging", required, remedy, cluster, keeps_up)
    yield from _check_each_member("galera-busy", "nothing runs", "Wait until it has finished.", cluster, idle)


def _format_value(value: object) -> str:
    return NOT_REPORTED if value is None else str(value)


def _format_switch(value: bool | None) -> str:
    return NOT_REPORTED if value is None else "ON" if value else "OFF"


def _proxies(cluster: Cluster, allow: Allowed) -> Iterator[Condition]:
    """All proxies must send writes to the same member, and have all other members standing by."""
    answering = [proxy for proxy in cluster.proxies.values() if isinstance(proxy, Proxy)]
    allowed = {name for reference, name in allow if reference == "proxies-disagree"}
    excused = allowed | {*cluster.moving}
    able = {*cluster.members} | (allowed & {*cluster.moving})  # who joins or leaves with all data may be up
    apart = {name for reference, name in allow if reference == OUT_OF_ROTATION}
    writers = sorted({proxy.writer for proxy in answering if proxy.writer} - excused)
    wanted = [name for name in cluster.members if name not in excused]
    # The only member may be giving its data to the second one, and then there is none to write to.
    none_able = len(cluster.members) == 1 and cluster.members.keys() <= excused | apart
    required = f"one writer and {len(wanted)} members up, the same on every proxy"
    for name, proxy in cluster.proxies.items():
        if isinstance(proxy, Unknown):
            yield Condition("proxies-disagree", name, NOT_CHECKED, required, None)
            continue
        seen = {member: _status(proxy, member) for member in wanted}
        aside = [member for member in wanted if member in apart and seen[member] == "down"]
        wrong = [f"{member} {seen[member]}" for member in wanted if seen[member] != "up" and member not in aside]
        wrong += [
            f"{member} is not a member" for member in proxy.backends if member not in {*cluster.members, *excused}
        ]
        if proxy.writer not in able and (proxy.writer or not none_able):
            wrong.append(f"writer {proxy.writer} is not a member" if proxy.writer else "no writer")
        elif len(writers) > 1 and proxy.writer in writers:
            wrong.append(f"writer {proxy.writer}, elsewhere {', '.join({*writers} - {proxy.writer})}")
        accepted = "".join(f", {member} down (accepted)" for member in aside)
        wrong += [f"{member} also gets writes" for member in proxy.besides if member not in excused]
        measured = ", ".join(wrong) or f"writer {proxy.writer or 'none'}, {len(wanted) - len(aside)} up{accepted}"
        remedy = "Check how the proxies see that member. If a proxy has a different list, somebody changed it by hand."
        yield Condition("proxies-disagree", name, measured, required, not wrong, remedy)


def _settings(cluster: Cluster) -> Iterator[Condition]:
    """Every proxy must have the right settings, also after a restart."""
    for name, proxy in cluster.proxies.items():
        wrong = None if isinstance(proxy, Unknown) else proxy.wrong
        measured = NOT_CHECKED if wrong is None else wrong or "as set up"
        remedy = "Set it up again: thems-jobs provision."
        yield Condition("proxy-settings", name, measured, "as set up", None if wrong is None else not wrong, remedy)


def _status(proxy: Proxy, member: str) -> str:
    return proxy.backends[member].status if member in proxy.backends else "not in its list"


def _writer(cluster: Cluster, asked: PlannedOperation) -> Iterator[Condition]:
    """A member that is to leave must not be any proxy's writer."""
    if asked.action not in LEAVING:
        return
    writes = sorted(
        name for name, proxy in cluster.proxies.items() if isinstance(proxy, Proxy) and proxy.writer == asked.name
    )
    silent = not all(isinstance(proxy, Proxy) for proxy in cluster.proxies.values())
    ok = False if writes else None if silent else True
    measured = f"the writer of {', '.join(writes)}" if writes else NOT_CHECKED if silent else "standing by"
    remedy = "Hand the writes over to another member first: the writer goes last."
    yield Condition("galera-writer", asked.name, measured, "not the writer", ok, remedy)


def compute_majority(members: int) -> int:
    """Given how many members a cluster has, return how many must stay while others are away. One alone is too few."""
    return max(2, members // 2 + 1)


def _majority(settings: DatabaseCluster, cluster: Cluster, asked: PlannedOperation) -> Condition:
    """The final number of members must be odd and at least three; on the way, those that stay must be a majority."""
    now = cluster.expected
    after = now + (asked.action == "add") - (asked.action == "remove")
    end = after if asked.target is None else asked.target
    survivors = now - (asked.action in LEAVING)
    right = end >= MIN_MEMBERS and end % 2 == 1
    ok = right and (survivors == now or survivors >= compute_majority(now))
    first = f"{survivors} without it, " if survivors != now else ""
    return Condition(
        "galera-majority", f"tier {settings.tier}", f"{first}{end} in the end",
        f"an odd number in the end, at least {MIN_MEMBERS}, and a majority of {now} at all times", ok,
        "Bring back the missing member first: thems-jobs provision." if right
        else "Add or remove two members, one at a time.",
    )  # fmt: skip


def _placement(cluster: Cluster, asked: PlannedOperation) -> Iterator[Condition]:
    """After the action, no Proxmox node may have two members while another has none."""
    names = {*cluster.members} | ({asked.name} if asked.action == "add" else set())
    names -= {asked.name} if asked.action == "remove" else set()
    hosts = {name: cluster.hosts.get(name, "") for name in sorted(names)}
    number = Counter(hosts.values())
    free = sorted(node for node in cluster.nodes if not number[node])
    for name, host in hosts.items():
        crowded = number[host] > 1
        measured = f"{host}, with {number[host] - 1} other" if host and crowded else host or NOT_REPORTED
        yield Condition(
            "galera-placement", name, measured,
            f"a node of its own while one is free ({', '.join(free)})" if free else "a Proxmox node",
            bool(host) and not (crowded and free), "Migrate one of them, or choose another machine.",
        )  # fmt: skip


def _outage(cluster: Cluster, asked: PlannedOperation) -> Iterator[Condition]:
    """A member that comes back must find what it missed in a donor's gcache; otherwise everything has to be copied."""
    if asked.action not in ("restart", "upgrade"):
        return
    if isinstance(cluster.members.get(asked.name, Unknown("")), Unknown):
        yield Condition("galera-outage-needs-sst", asked.name, NOT_CHECKED, "IST", None)
        return
    rejoin = predict_rejoin(cluster, asked.name, asked.outage_s)
    yield Condition(
        "galera-outage-needs-sst", asked.name, f"{rejoin.by}: {rejoin.why}",
        f"IST after {asked.outage_s:g} s", rejoin.by == "IST",
        "Do it when less is being written, raise gcache_mib, or accept the full copy.",
    )  # fmt: skip


def _check_vip_holder(settings: DatabaseCluster, cluster: Cluster) -> Condition:
    """Exactly one proxy must have the VRRP address."""
    silent = not all(isinstance(proxy, Proxy) for proxy in cluster.proxies.values()) or not cluster.proxies
    ok = len(cluster.vip_holders) == 1
    return Condition(
        "vrrp-holder", settings.address, f"held by {' and '.join(cluster.vip_holders) or 'nobody'}", "exactly one holder",
        None if silent and not cluster.vip_holders else ok,
        "Check keepalived on the proxies (journalctl -u keepalived) and the network between them.",
    )  # fmt: skip
