"""What was seen of the database: its members, its proxies, and the newest copy of its data."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from thems_jobs.core.facts import Unknown


@dataclass(frozen=True)
class Member:
    """What one database machine reports about itself; None is a fact that it did not report.

    Rates apply to the window between two samples. wsrep values keep the vendor's names and numbers.
    """

    status: str | None  # wsrep_cluster_status: Primary, non-Primary or Disconnected
    uuid: str | None  # wsrep_cluster_state_uuid
    view: int | None  # wsrep_cluster_conf_id
    size: int | None  # wsrep_cluster_size
    index: int | None  # wsrep_local_index, unique within a view
    state: int | None  # wsrep_local_state: 1 joining, 2 donor or desynced, 3 joined, 4 synced
    connected: bool | None  # wsrep_connected
    ready: bool | None  # wsrep_ready
    switches: Mapping[str, str]  # the variables that can take it out of service
    receive_queue: float | None  # mean of the window, in write sets
    flow_control_ratio: float | None  # of the window
    window_s: float  # at least as long as configured; it may have started with an earlier look
    busy: tuple[str, ...] | None  # "backup of …", "schema change …"
    seqno: int | None  # wsrep_last_committed
    gcache_downto: int | None  # wsrep_local_cached_downto, the oldest write set that it still has; None: none yet
    gcache_bytes: int | None  # gcache.size
    # Of the whole cluster, as seen by this member; the higher of the window's and its lifetime's rate.
    write_bytes_s: float | None
    data_bytes: int | None  # the size of a full copy
    connections: int | None  # the shop's sessions, except those idle for long
    version: str = ""
    resend_s: float | None = None  # the longer of evs.keepalive_period and evs.join_retrans_period


@dataclass(frozen=True)
class MemberState:
    """The state of one member, even if it is stopped. `seqno` is its last transaction, or -1 if unknown."""

    running: bool
    uuid: str
    seqno: int
    view: str  # member, bootstrapped or none
    version: str = ""  # of its program
    emptied_for: str = ""  # the copy for which its data was removed last: what it has now came after that
    emptied_at: float = 0.0


@dataclass(frozen=True)
class Backup:
    """A complete copy of the database's data in the platform's backup folder."""

    at: float  # unix time at which it was complete
    member: str
    uuid: str
    seqno: int  # the last transaction in it
    path: str = ""
    proved_at: float | None = None  # when a database was last started from it, to see whether it is any good
    size: int = field(default=0, compare=False)  # bytes

    @property
    def name(self) -> str:
        """Member and time, as it is called wherever it is kept."""
        return self.path.rpartition("/")[2].partition(".")[0]


@dataclass(frozen=True)
class Backend:
    """A database machine, as seen by one proxy."""

    address: str
    status: str  # up, down or drained
    connections: int


@dataclass(frozen=True)
class Proxy:
    """One database proxy's answer. `writer` is the machine that gets all writes, or "" if none does."""

    writer: str
    backends: Mapping[str, Backend]
    holds: tuple[str, ...] = ()  # VRRP addresses
    generation: str = ""
    besides: tuple[str, ...] = ()  # other members that still get writes, from sessions that stayed there
    wrong: str = ""  # which of its settings is wrong


@dataclass(frozen=True)
class Cluster:
    """The database cluster: the machines that should be members now, and its proxies, each with its own answer."""

    members: Mapping[str, Member | Unknown]
    proxies: Mapping[str, Proxy | Unknown]
    vip_holders: tuple[str, ...]  # proxies that have the VRRP address
    hosts: Mapping[str, str]  # Proxmox node by machine, including one that is to be added
    nodes: tuple[str, ...]  # Proxmox nodes that could take a member
    expected: int  # how many members the cluster should have now
    moving: tuple[str, ...] = ()  # joining or leaving: the cluster may already, or still, count them
    arriving: Mapping[str, Member | Unknown] = field(default_factory=dict)  # the answers of those that are running
    being_backed_up: frozenset[str] = frozenset()  # members that this run is backing up right now
    proxies_not_serving: Mapping[str, Proxy | Unknown] = field(default_factory=dict)  # proxies that do not serve (yet)


@dataclass(frozen=True)
class PasswordState:
    """How far the members' accounts are behind the platform's passwords, by the accounts' names."""

    refused: frozenset[str] = frozenset()  # they do not accept their present password yet
    old: frozenset[str] = frozenset()  # they accept an earlier one, too


@dataclass(frozen=True)
class DatabaseFacts:
    """What was seen of the databases, and of the copies of their data.

    `all_standings` and `copies` are there if the job asks for them: whoever goes back to a copy needs them all.
    """

    cluster: Cluster | None = None  # None: not asked, or none that is ours
    seen_at: float = 0.0  # when the cluster was asked
    member_states: Mapping[str, MemberState | Unknown] = field(default_factory=dict)  # of those that do not answer SQL
    passwords: PasswordState = PasswordState()
    backup: Backup | Unknown | None = None  # the newest complete copy; Unknown: its place cannot be used
    all_member_states: Mapping[str, MemberState | Unknown] = field(default_factory=dict)
    backups: tuple[Backup, ...] = ()  # newest first
