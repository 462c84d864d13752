"""What thems-galera and thems-binlog print."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Wipe:
    """The last wipe of the data directory: for which backup, and at which Unix time.

    After a restore, `gtid` is the sequence number from which the new cluster counts its transactions.
    """

    copy: str = ""
    at: float = 0
    gtid: int | None = None


@dataclass(frozen=True)
class MemberStatus:
    """A member's state. `view` is "bootstrapped" or "member" in a primary component, otherwise "none"."""

    running: bool
    uuid: str
    seqno: int
    view: str
    name: str = ""
    safe_to_bootstrap: bool = False
    recovered: bool = False  # the position is from InnoDB's redo log
    data: int = 0  # bytes that an SST transfers
    version: str = ""
    emptied: Wipe = Wipe()


@dataclass(frozen=True)
class BackupMetadata:
    """A backup's source and last transaction. `stopped`: it is a cold backup. `gtid` is None without a binlog."""

    member: str
    uuid: str
    seqno: int
    version: str
    stopped: bool
    gtid: int | None = None


@dataclass(frozen=True)
class CheckedTables:
    """The number of tables, and the errors of CHECK TABLE. `rows` has the output of each query of a replay, or ""."""

    tables: int
    bad: list[str]
    rows: tuple[str, ...] = ()


@dataclass(frozen=True)
class StagingDatabase:
    """A standalone database at IP:PORT, and a password that is valid only there."""

    address: str
    password: str


@dataclass(frozen=True)
class Spool:
    """Why a node does not archive its binlog, or ""; and the names of the segments that it holds."""

    problem: str
    spool: list[str]
