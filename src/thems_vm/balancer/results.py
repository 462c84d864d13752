"""What thems-balancer and thems-answers print."""

from dataclasses import dataclass, field


@dataclass(frozen=True)
class ListedServer:
    """A server in the backend list. `address` is IP:PORT."""

    address: str
    weight: int


@dataclass(frozen=True)
class ServerStatus:
    """A server in the running HAProxy. `state` is "up", "down", "maint" or "no-check"."""

    address: str
    weight: int
    state: str
    connections: int  # of old workers too
    sessions_total: int = 0
    requests_2xx: int = 0
    requests_5xx: int = 0


@dataclass(frozen=True)
class BalancerStatus:
    """The backend list and HAProxy's runtime state. `haproxy` and `keepalived` are "running" or "stopped"."""

    servers: dict[str, ServerStatus]
    list: dict[str, ListedServer]
    frontend: dict[str, int]  # connections, requests, 2xx to 5xx, and cut: responses that a server aborted
    generation: str
    holds: tuple[str, ...]  # VIPs
    haproxy: str
    keepalived: str = ""
    worker: int = 0  # the current one's PID; its counters began at zero
    old_workers_connections: int = 0
    pending: tuple[str, ...] = ()  # where HAProxy differs from the list
    order: tuple[str, ...] = ()  # mode tcp: for failover
    writer: str | None = None  # mode tcp: "" if no server is available
    # Rate-limited requests since yesterday, as {"login/IP": 3, "rush": 200}; "rush" is the waiting room.
    turned_away: dict[str, int] = field(default_factory=dict)
    page_views: dict[str, int] = field(default_factory=dict)


@dataclass(frozen=True)
class CountedWindow:
    """Counts between two Unix times, by "SERVER MILLISECONDS" and "SERVER failed|refused|own"."""

    from_: float
    to: float
    answers: dict[str, int]
