"""Which machines are members of the database cluster, which one takes the writes, and which can be spared."""

import math
import re
from collections.abc import Collection, Mapping, Sequence

from thems_jobs.core.facts import Facts, Machine, Phase, Unknown
from thems_jobs.core.roles.database import galera, rejoin
from thems_jobs.core.roles.database.facts import Cluster, DatabaseFacts, Member, MemberState, Proxy
from thems_jobs.core.schema.platform import DatabaseCluster, Platform

NIL_UUID = "00000000-0000-0000-0000-000000000000"  # the uuid of a cluster that has never existed
FULL_DATA_STATES = (galera.SYNCED, galera.DONOR)  # the states that only members with all data have
# The switches that take a member out of service, one per flavour.
MAINTENANCE_SWITCHES = ("wsrep_reject_queries", "pxc_maint_mode")
RESEND_S = 0.1  # as the role sets it; members that have run since before that have Galera's 1 s
REJOIN_S = 60.0  # enough for a database to start and ask for what it missed


def get_cluster_config(platform: Platform) -> DatabaseCluster | None:
    """Given a platform, return its database cluster, or None if it does not run one."""
    return platform.database.cluster if platform.database else None


def is_database(platform: Platform, tier: str) -> bool:
    """True if machines of this tier are members of the database cluster."""
    settings = get_cluster_config(platform)
    return settings is not None and tier == settings.tier


def is_proxy(platform: Platform, tier: str) -> bool:
    """True if machines of this tier are database proxies."""
    settings = get_cluster_config(platform)
    return settings is not None and tier == settings.proxy_tier


def uses_proxysql(platform: Platform) -> bool:
    """True if the database proxies are ProxySQL rather than HAProxy."""
    settings = get_cluster_config(platform)
    return settings is not None and settings.proxy == "proxysql"


def list_database_machines(platform: Platform, facts: Facts) -> list[Machine]:
    """Return the database machines, or [] if the platform does not run any."""
    settings = get_cluster_config(platform)
    return facts.list_machines(settings.tier) if settings else []


def member_status(facts: Facts, name: str) -> Member | None:
    """Given a machine, return its database's answer, or None if it does not answer."""
    cluster = facts.get(DatabaseFacts).cluster
    answer = {**cluster.members, **cluster.arriving}.get(name) if cluster else None
    return answer if isinstance(answer, Member) else None


def get_proxies(facts: Facts) -> Mapping[str, Proxy | Unknown]:
    """Return the answers of the proxies that serve, by machine name."""
    cluster = facts.get(DatabaseFacts).cluster
    return cluster.proxies if cluster else {}


def get_database_version(facts: Facts, name: str) -> str:
    """Given a machine, return its database's version, or "" if it does not answer."""
    member = member_status(facts, name)
    return member.version if member else ""


def parse_release_series(version: str) -> tuple[int, ...]:
    """Given a database version, return its release, such as (11, 8). Members of one release can copy files."""
    return tuple(int(number) for number in re.findall(r"\d+", version)[:2])


def can_donate_ist(member: Member, seqno: int) -> bool:
    """True if a member still has everything that was written after this transaction."""
    return member.seqno == seqno or (member.gcache_downto is not None and member.gcache_downto <= seqno + 1)


def has_all_data(answer: Member | Unknown | None) -> bool:
    """True if this is the answer of a member with all data.

    A donor is Joined while it catches up afterwards, and so is a new member; but only the donor is ready meanwhile.
    """
    if not isinstance(answer, Member):
        return False
    return answer.status == "Primary" and answer.state in (*FULL_DATA_STATES, galera.JOINED) and answer.ready is True


def has_joined(facts: Facts, name: str) -> bool:
    """True if the machine is a member with all data, even if it is a donor at the moment."""
    return has_all_data(member_status(facts, name))


def is_in_cluster(facts: Facts, name: str) -> bool:
    """True if the machine's database has a part in a cluster. One that a release was tried with stands alone."""
    member = member_status(facts, name)
    return member is not None and member.size != 0


def is_unresponsive_member(facts: Facts, name: str) -> bool:
    """True if the machine says that its database is a member, although that does not answer; a gate waits for it."""
    standing = facts.get(DatabaseFacts).member_states.get(name)
    return (
        member_status(facts, name) is None
        and isinstance(standing, MemberState)
        and standing.running
        and standing.view != "none"
    )


def compute_max_standby_s(_platform: Platform, facts: Facts, machine: Machine) -> float:
    """Given a machine whose database left the cluster, return for how many seconds more it can come back without a
    full copy of all data; see `rejoin.lasts_s`."""
    return rejoin.compute_ist_window_s(_with_all_data(facts, machine.tier), machine.stamp.data if machine.stamp else "")


def can_rejoin_concurrently(facts: Facts, machine: Machine) -> bool:
    """True if a machine that slept may join beside another one.

    Each needs a free donor that keeps what it missed, or Galera takes the writer. And all must agree quickly on who is
    there: nobody writes meanwhile. See findings/galera-ignores-named-donors.sh and galera-joiners-stop-writes.sh.
    """
    if machine.stamp is None or not machine.stamp.data:
        return False
    standing = facts.get(DatabaseFacts).member_states.get(machine.name)
    if isinstance(standing, MemberState) and standing.uuid != rejoin.parse_position(machine.stamp.data)[0]:
        return False  # an earlier attempt has cost it its data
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


def is_in_service(answer: Member | Unknown) -> bool:
    """True if a database answers and accepts queries."""
    switched = {**galera.PERCONA_IN_SERVICE, **answer.switches} if isinstance(answer, Member) else {}
    return bool(switched) and all(switched[key] == galera.PERCONA_IN_SERVICE[key] for key in MAINTENANCE_SWITCHES)


def describe_stop_blocker(leaving: Member | Unknown, staying: Mapping[str, Member | Unknown]) -> str:
    """Given the answers of a leaving member and of the others, return why it cannot be stopped, or "" if it can.

    The others must be a majority of what is left, and all in one view. A member that stops cleanly gives up its vote.
    """
    for name, answer in sorted(staying.items()):
        if isinstance(answer, Unknown):
            return f"{name} does not answer: {answer.reason.rstrip('.')}"
        if answer.status != "Primary":
            return f"{name} is {answer.status or 'not known to be Primary'}"
    others = [answer for answer in staying.values() if isinstance(answer, Member)]
    if not is_same_view(others):
        return f"{', '.join(sorted(staying))} are not all in one view"
    if not staying:
        last = isinstance(leaving, Member) and leaving.status == "Primary"
        return "there is no other member" if last else ""
    # What a member shows while it copies data may be old.
    if isinstance(leaving, Member) and leaving.state in FULL_DATA_STATES and not is_same_view([*others, leaving]):
        return f"it is not in one view with {', '.join(sorted(staying))}"
    left = count_remaining_members(leaving, staying)
    if 2 * len(staying) <= left:
        return f"only {len(staying)} of the {left} others answer"
    if isinstance(leaving, Member) and leaving.connections:
        return f"the shop is connected to it ({leaving.connections})"
    return ""


def is_same_view(answers: Sequence[Member]) -> bool:
    """True if all these are in the same view of one cluster.

    If somebody made both halves of a split cluster primary by hand, uuid and view can be the same in both. Only size
    and index, which each member of a view has for itself, show that there are two.
    """
    sizes = {(answer.uuid, answer.view, answer.size) for answer in answers}
    indexes = {answer.index for answer in answers if answer.index is not None}
    return len(sizes) <= 1 and len(indexes) == len(answers) <= max((answer.size or 0 for answer in answers), default=0)


def select_in_writer_view(facts: Facts, names: Collection[str]) -> set[str]:
    """Given members, return those that are certainly in the writer's view.

    Of a split cluster, that is one half at most; none if nobody can tell the halves apart.
    """
    answers = {name: answer for name in names if (answer := member_status(facts, name))}
    if is_same_view([*answers.values()]):
        return {*answers}
    views = {(a.uuid, a.view, a.size) for name, a in answers.items() if name in find_writers(facts)}
    mine = {name: a for name, a in answers.items() if (a.uuid, a.view, a.size) in views}
    return {*mine} if len(views) == 1 and is_same_view([*mine.values()]) else set()


def count_remaining_members(leaving: Member | Unknown, staying: Mapping[str, Member | Unknown]) -> int:
    """Given the answers before a machine leaves, return how many members remain; it may not have been one itself."""
    others = [answer for answer in staying.values() if isinstance(answer, Member)]
    size = max((answer.size or 0 for answer in others), default=0)
    if isinstance(leaving, Member):
        return size - (bool(others) and is_same_view([*others, leaving]))
    return size - (size > len(staying))  # it may be copying data, when it is a member but does not answer


def is_bootstrapped(platform: Platform, facts: Facts) -> bool:
    """True if there is a cluster, or once was; then no other may be started on a guess."""
    relied_on = (Phase.SERVING, Phase.DRAINING)
    return any(
        m.phase in relied_on or m.joining or member_status(facts, m.name) is not None
        for m in list_database_machines(platform, facts)
    )


def has_no_sessions(facts: Facts, name: str) -> bool:
    """True if the machine and all proxies report no sessions on it. A proxy that does not answer counts as a no."""
    member = member_status(facts, name)
    return not (member and member.connections) and all(
        isinstance(proxy, Proxy) and (name not in proxy.backends or proxy.backends[name].connections == 0)
        for proxy in get_proxies(facts).values()
    )


def find_writers(facts: Facts) -> frozenset[str]:
    """Return the members that get writes, according to the proxies that answer."""
    return frozenset(proxy.writer for proxy in get_proxies(facts).values() if isinstance(proxy, Proxy) and proxy.writer)


def choose_writer(platform: Platform, facts: Facts) -> str:
    """If somebody changed the order of a proxy's list by hand, return the member that should be the writer.

    That is the one that the shop uses now. Return "" if the lists agree, or if only the proxies' checks differ.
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
    platform: Platform, facts: Facts, answers: Mapping[str, Member | Unknown], proxies: Mapping[str, Proxy | Unknown]
) -> Cluster | None:
    """Given all answers, return the cluster: serving machines should be members, the others are joining or leaving."""
    settings = get_cluster_config(platform)
    if settings is None:
        return None
    machines = [machine for machine in facts.list_machines(settings.tier) if machine.exists]
    serving = [machine.name for machine in machines if machine.phase is Phase.SERVING]
    silent = Unknown("it is not running")
    return Cluster(
        members={name: answers.get(name, silent) for name in serving},
        proxies=proxies,
        vip_holders=tuple(
            name for name, proxy in proxies.items() if isinstance(proxy, Proxy) and settings.address in proxy.holds
        ),
        hosts={machine.name: machine.node for machine in machines},
        nodes=tuple(name for name in platform.proxmox.nodes if name in facts.nodes and facts.nodes[name].online),
        expected=len(serving),
        moving=tuple(machine.name for machine in machines if machine.name not in serving),
        arriving={machine.name: answers[machine.name] for machine in machines
                  if machine.name not in serving and machine.name in answers},
    )  # fmt: skip
