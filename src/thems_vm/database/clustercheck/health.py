"""Decisions about a member's health. No I/O."""

import csv
from typing import NamedTuple

POLL_S = 0.3  # between two snapshots
FENCE_INTERVAL_S = 3600  # a member that fails again within this time needs an operator
WANTED = {
    "wsrep_cluster_status": "Primary",
    "wsrep_local_state": "4",  # Synced; for donors, see is_sole_donor
    "wsrep_connected": "ON",
    "wsrep_ready": "ON",
}
ALLOWED = {
    "wsrep_reject_queries": "NONE",
    "wsrep_desync": "OFF",
    "pxc_maint_mode": "DISABLED",  # only Percona has this
}
LOAD_STATUS = "Innodb_buffer_pool_load_status"


class Delays(NamedTuple):
    """How slow a member is, or may be, in seconds."""

    silence_s: float = 0  # the age of the last snapshot
    lag_s: float = 0  # the wait of the oldest write set in the receive queue
    disk_s: float = 0  # the wait of the pending write to the disk


PROXY_LIMITS = Delays(silence_s=POLL_S + 0.8, lag_s=5, disk_s=10)  # generous, because a failover ends all sessions
READER_LIMITS = Delays(silence_s=0.9, lag_s=1, disk_s=10)  # lag_s is repl.causal_read_timeout


class Facts(NamedTuple):
    """The last known state of the member. `status` has status and system variables by name; {} if it is down."""

    status: dict[str, str]
    delays: Delays = Delays()
    is_writer: bool = False
    is_drained: bool = False
    has_backup: bool = False
    has_schema_change: bool = False


def is_sole_donor(variables: dict[str, str]) -> bool:
    """Return whether this member is the donor for the only other member, so that no other member can serve.

    With mariabackup or xtrabackup, a donor can still serve, but more slowly.
    """
    return variables.get("wsrep_local_state") == "2" and variables.get("wsrep_cluster_size") in ("1", "2")


def find_state_problems(status: dict[str, str]) -> list[str]:
    """Return why a member with these variables is not a Synced member in service; [] if it is."""
    if not status:
        return ["the database is not running"]
    found = [f"{key} is {status.get(key)}, not {value}" for key, value in WANTED.items() if status.get(key) != value]
    return found + [f"{key} is {status[key]}" for key, value in ALLOWED.items() if status.get(key, value) != value]


def find_delays(delays: Delays, limits: Delays) -> list[str]:
    """Return a sentence for each delay above its limit."""
    texts = ("the database does not respond", "replication lags", "the disk does not respond")
    return [f"{text} ({s:.0f} s)" for text, s, limit in zip(texts, delays, limits, strict=True) if s > limit]


def find_problems(facts: Facts) -> list[str]:
    """Return why the member must not be the writer; [] if it is healthy."""
    status = facts.status
    if is_sole_donor(status):
        status = status | {"wsrep_local_state": WANTED["wsrep_local_state"], "wsrep_desync": ALLOWED["wsrep_desync"]}
    return find_state_problems(status) + find_delays(facts.delays, PROXY_LIMITS)


def find_exemptions(facts: Facts) -> list[str]:
    """Return why the member is out of service on purpose, or in a state that it leaves by itself."""
    reasons = {"it is drained": facts.is_drained, "a backup is running": facts.has_backup}
    return find_state_problems(facts.status) + [reason for reason, holds in reasons.items() if holds]


def find_read_problems(facts: Facts) -> list[str]:
    """Return why the member must not serve reads; [] if it may."""
    # "Loading buffer pool(s) from ...", then "Loaded 5/9 pages". With any other text, nothing is loading.
    cold = ["the buffer pool is still loading"] if facts.status.get(LOAD_STATUS, "").startswith("Load") else []
    return find_exemptions(facts) + find_delays(facts.delays, READER_LIMITS) + cold


def build_response(path: str, facts: Facts) -> tuple[int, str]:
    """Return the HTTP status and the body for a request."""
    if path not in ("/reader", "/writer"):
        problems, body = find_problems(facts), "well"
    else:
        problems, body = find_read_problems(facts), "writer" if facts.is_writer else "reader"
        if not problems and path != f"/{body}":
            problems = [f"it is listed at /{body}"]
    return (503, "; ".join(problems) + "\n") if problems else (200, body + "\n")


def choose_reason_phrase(code: int, facts: Facts) -> str | None:
    """Return the HTTP reason phrase; None for the default. HAProxy logs it, and "Donor" is not shipped as an error."""
    is_donor = facts.status.get("wsrep_local_state") in ("2", "3")  # Donor/Desynced, and Joined while it catches up
    return "Donor" if code == 503 and is_donor else None


def is_failing(facts: Facts) -> bool:
    """Return whether the member hangs or lags, and neither its state nor its work explains that."""
    return bool(find_delays(facts.delays, PROXY_LIMITS)) and not find_exemptions(facts) and not facts.has_schema_change


def find_fencing_obstacles(facts: Facts, healthy_peers: int, since_fenced_s: float) -> list[str]:
    """Return why a failing member must not be killed; [] if that is safe.

    A killed member does not leave gracefully, so the others need a majority of the present cluster. Only healthy
    peers count: if most members are slow, a restart cures nothing.
    """
    size, found = int(facts.status["wsrep_cluster_size"]), []
    if 2 * healthy_peers <= size:
        found.append(f"{healthy_peers} other members are healthy, but a quorum needs {size // 2 + 1}")
    if since_fenced_s < FENCE_INTERVAL_S:
        found.append("it was already fenced within the last hour")
    return found


def track_backlog(backlog: list[tuple[float, int]], status: dict[str, str], now: float) -> list[tuple[float, int]]:
    """Return the snapshots whose receive queue is not yet applied, oldest first, as (time, seqno at the queue's end).

    The length of the queue alone does not tell a busy member from a stuck one.
    """
    committed, queued = (int(status.get(key, 0)) for key in ("wsrep_last_committed", "wsrep_local_recv_queue"))
    if not queued:
        return []
    pending = [(at, seqno) for at, seqno in backlog if seqno > committed]
    return pending if pending and pending[-1][1] >= committed + queued else [*pending, (now, committed + queued)]


def estimate_lag_s(backlog: list[tuple[float, int]], stall: tuple[float, float], now: float) -> float:
    """Return how far the member is behind. `stall` is (start, end) of the last query that took longer than it may lag.

    What queued up during a stall looks new. So assume the worst, until the backlog is old enough to show the lag.
    """
    began, ended = stall
    if now - ended < PROXY_LIMITS.lag_s + 1:
        return now - began
    return now - backlog[0][0] if backlog else 0


def is_drained(statistics: str, name: str) -> bool:
    """Return whether HAProxy's statistics (CSV) lack this member, or give it no weight."""
    return not any(
        row["svname"] == name and row["uweight"] != "0" and not row["status"].startswith("MAINT")
        for row in csv.DictReader(statistics.splitlines())
    )
