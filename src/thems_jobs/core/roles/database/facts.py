"""The observed state of the database: its members, its proxies, and its backups."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from thems_jobs.core.facts import Unknown

JOURNAL = "journal/"  # follows the prefix of the backups' names
NO_DATABASE = "it contains no database"  # the damage of a backup that is otherwise whole


@dataclass(frozen=True)
class Member:
    """The status that one database node reports. None means that it did not report the value.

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
    window_s: float  # at least as long as configured; it may have started with an earlier poll
    busy: tuple[str, ...] | None  # running operations: "backup of …", "schema change …"
    seqno: int | None  # wsrep_last_committed
    gcache_downto: int | None  # wsrep_local_cached_downto, the oldest write set that it still has; None: none yet
    gcache_bytes: int | None  # gcache.size
    # Cluster-wide write rate as seen by this member: the higher of the window's and its lifetime's.
    write_bytes_s: float | None
    data_bytes: int | None  # the size of an SST
    connections: int | None  # the shop's sessions, except those idle for long
    version: str = ""
    resend_s: float | None = None  # the longer of evs.keepalive_period and evs.join_retrans_period
    selects_s: float | None = None  # Com_select per second, without those of this sample


@dataclass(frozen=True)
class MemberState:
    """The state of one member, even if it is stopped. `seqno` is its last transaction, or -1 if unknown."""

    running: bool
    uuid: str
    seqno: int
    view: str  # member, bootstrapped or none
    version: str = ""  # of the database server
    emptied_for: str = ""  # the backup for whose restore it was last wiped
    emptied_at: float = 0.0  # Unix time of that wipe
    restored_gtid: int | None = None  # the GTID sequence number from which the restored data counts on


@dataclass(frozen=True)
class Position:
    """A state of the database: that of the cluster `uuid` after its transaction `gtid`, complete by `at` (Unix time).

    Every restore creates a new cluster UUID, so a UUID identifies one history.
    """

    uuid: str
    gtid: int
    at: float


@dataclass(frozen=True)
class Recovery:
    """What a point-in-time recovery has produced."""

    target: str  # as requested; see `replay.Target.key`
    at: float  # Unix time that the data is from
    orders: int | None = None  # how many it has; None: it has no shop
    last_order: int = 0  # the highest order ID


@dataclass(frozen=True)
class Backup:
    """A complete database backup in the platform's backup storage."""

    at: float  # Unix time of completion
    member: str
    uuid: str
    seqno: int  # the last transaction in it
    path: str = ""
    proved_at: float | None = None  # Unix time of its last successful restore test
    size: int = field(default=0, compare=False)  # bytes
    # Where a replay can start from it: in its own cluster, and in each cluster that was restored from it.
    positions: tuple[Position, ...] = ()
    seconds: float = field(default=0.0, compare=False)  # how long it took
    recoverable_from: float | None = None  # Unix time since which the archive was without a gap, when last checked
    recovery: Recovery | None = None  # set if it is the result of a replay
    version: str = field(default="", compare=False)  # of the database server that wrote it
    is_restoring: bool = False  # a restore of it has not reopened the shop yet

    @property
    def point_at(self) -> float:
        """The Unix time of its recovery point."""
        return self.recovery.at if self.recovery else self.at

    @property
    def data_at(self) -> float:
        """The Unix time after which it may lack writes."""
        return self.recovery.at if self.recovery else int(self.at - self.seconds)

    @property
    def name(self) -> str:
        """The file name without directory and extensions: member and time."""
        return self.path.rpartition("/")[2].partition(".")[0]


@dataclass(frozen=True)
class Backend:
    """A database node as seen by one proxy."""

    address: str
    status: str  # up, down or drained
    connections: int


@dataclass(frozen=True)
class Proxy:
    """One database proxy's state. `writer` is the member that gets all writes, or "" if none does."""

    writer: str
    backends: Mapping[str, Backend]
    holds: tuple[str, ...] = ()  # the VIPs that it holds
    generation: str = ""
    besides: tuple[str, ...] = ()  # other members that still get writes, from lingering sessions
    wrong: str = ""  # description of an incorrect setting; "": none
    proxysql_version: str | None = None  # of the running process; None: HAProxy; "": not reported


@dataclass(frozen=True)
class Cluster:
    """The Galera cluster: the state of each VM that should be a member now, and of each proxy, by VM name."""

    members: Mapping[str, Member | Unknown]
    proxies: Mapping[str, Proxy | Unknown]
    vip_holders: tuple[str, ...]  # proxies that hold the VIP
    hosts: Mapping[str, str]  # Proxmox node by VM name, including one that is to be added
    nodes: tuple[str, ...]  # Proxmox nodes that could take a member
    expected: int  # how many members the cluster should have now
    moving: tuple[str, ...] = ()  # joining or leaving: the cluster may already, or still, count them
    arriving: Mapping[str, Member | Unknown] = field(default_factory=dict)  # status of the running `moving` VMs
    being_backed_up: frozenset[str] = frozenset()  # members that this run is backing up right now
    proxies_not_serving: Mapping[str, Proxy | Unknown] = field(default_factory=dict)  # proxies that do not serve (yet)


@dataclass(frozen=True)
class PasswordState:
    """The database accounts whose password rotation is incomplete, by account name."""

    refused: frozenset[str] = frozenset()  # the current password is not accepted yet
    old: frozenset[str] = frozenset()  # a previous password is still accepted


@dataclass(frozen=True)
class DatabaseFacts:
    """The observed state of the database and its backups.

    `read_problems`, `all_member_states`, `backups`, `damage` and `loss` are filled only if the job requests them.
    """

    cluster: Cluster | None = None  # None: not queried, or the platform runs no cluster
    seen_at: float = 0.0  # Unix time of the query
    member_states: Mapping[str, MemberState | Unknown] = field(default_factory=dict)  # nodes unreachable by SQL
    passwords: PasswordState = PasswordState()
    read_problems: Mapping[str, str] = field(default_factory=dict)  # by serving node: why it takes no reads
    backup: Backup | Unknown | None = None  # the latest; Unknown: the backup storage is unusable
    all_member_states: Mapping[str, MemberState | Unknown] = field(default_factory=dict)
    backups: tuple[Backup, ...] = ()  # newest first
    damage: Mapping[str, str] = field(default_factory=dict)  # by name of each backup that was read; "": it is intact
    loss: tuple[str, ...] = ()  # sentences on the orders that a restore would lose
