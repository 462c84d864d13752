"""Reading the state of the running HAProxy's workers."""

import csv
import io
import re
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from thems_vm.balancer.backends.backend_list import RANKS, Settings
from thems_vm.balancer.master import ask_master

RELOAD_TIMEOUT_S = 5  # during a reload, its socket refuses connections for a moment
ROUNDS = 4  # reloads tolerated during one apply
RANK = re.compile(r"type=str value=<([^>]*)>")

Row = dict[str, str]  # of HAProxy's statistics


class LiveServer(NamedTuple):
    """A server's runtime state in one HAProxy worker. `ready`: its administrative state is neither maint nor drain."""

    address: str
    weight: int
    ready: bool
    state: str
    connections: int
    row: Row


Runtime = dict[str, LiveServer]
Worker = tuple[Runtime, Row, Row]  # its servers, and the counters of frontend and backend


def query_master(settings: Settings, command: str) -> str:
    """Send a command to HAProxy's master socket and return the response. Raise OSError if there is none.

    Connect again while HAProxy is running, because it may be reloading.
    """
    deadline = time.monotonic() + RELOAD_TIMEOUT_S
    while True:
        try:
            return ask_master(settings.master_socket, command)
        except (ConnectionRefusedError, FileNotFoundError, BlockingIOError):
            if time.monotonic() > deadline or not is_running("haproxy"):
                raise
            time.sleep(0.02)


def find_workers(settings: Settings) -> list[int]:
    """Return the workers' PIDs, starting with the current one, which accepts new connections.

    The master responds only while no configuration is being loaded. The current worker has the lowest reload count (a
    failed reload counts for all workers). Raise OSError if the master does not respond.
    """
    deadline = time.monotonic() + RELOAD_TIMEOUT_S
    lines = list[list[str]]()
    while not any(len(fields) > 2 and fields[1] == "master" for fields in lines):
        if time.monotonic() > deadline:
            raise OSError("HAProxy's master does not list its workers")
        with suppress(ConnectionResetError, BrokenPipeError):  # a reload has started
            lines = [line.split() for line in query_master(settings, "show proc").splitlines()]
    workers = [fields for fields in lines if len(fields) > 2 and fields[1] == "worker"]
    return [int(fields[0]) for fields in sorted(workers, key=lambda fields: int(fields[2]))]


def read_worker(settings: Settings, pid: int) -> Worker:
    """Return a worker's ({name: LiveServer}, frontend row, backend row). Raise OSError if it has exited."""
    response = query_master(settings, f"@!{pid} show stat")
    servers, front, back = {}, {}, {}
    for row in csv.DictReader(io.StringIO(response.removeprefix("# "))):
        if row.get("pxname") == settings.frontend and row["svname"] == "FRONTEND":
            front = row | {"worker": str(pid)}
        elif row.get("pxname") == settings.backend and row["svname"] == "BACKEND":
            back = row
        elif row.get("pxname") == settings.backend:
            servers[row["svname"]] = _parse_server(row)
    if not front or not back:  # the backend's own row comes after its servers
        raise OSError(f"HAProxy worker {pid} has exited")
    return servers, front, back


def read_workers(settings: Settings) -> list[Worker]:
    """Return the statistics of every worker, the current one first. Raise OSError if HAProxy is not running."""
    for _ in range(ROUNDS):
        current, *others = find_workers(settings) or [0]
        with suppress(OSError):
            stats = [read_worker(settings, current)]
            for pid in others:
                with suppress(OSError):
                    stats.append(read_worker(settings, pid))
            return stats
    raise OSError("no HAProxy worker responds")


def _parse_server(row: Row) -> LiveServer:
    status = row["status"].split()[0].lower()
    drained = status == "drain"  # shown for weight 0 as well
    return LiveServer(
        address=row["addr"],
        weight=int(row["uweight"]),
        ready=status != "maint" and not (drained and int(row["uweight"]) > 0),
        state={"up": "up", "drain": "up", "nolb": "up", "maint": "maint", "no": "no-check"}.get(status, "down"),
        connections=int(row["scur"] or 0) + int(row["qcur"] or 0),
        row=row,
    )


def read_ranks(settings: Settings, pid: int) -> list[str]:
    """Return a worker's server names in failover order (mode tcp)."""
    commands = "; ".join(f"@!{pid} get var proc.rank_{number + 1}" for number in range(RANKS))
    return [name for name in RANK.findall(query_master(settings, commands)) if name != "-"]


def read_table(settings: Settings, selection: str, entry: re.Pattern[str]) -> dict[str, int]:
    """Return {key: count} from a stick table, with the two groups of `entry`; {} if there is no such table."""
    try:
        response = query_master(settings, f"@!{find_workers(settings)[0]} show table {selection}")
    except (OSError, IndexError):  # HAProxy is restarting
        return {}
    return {key: int(count) for key, count in entry.findall(response)}


def find_writer(order_now: list[str], running: Runtime) -> str:
    """Return the server that gets new sessions: the first available one in `order_now`; "" if there is none."""
    ready_names = (name for name in order_now if name in running and running[name].ready)
    return next((name for name in ready_names if running[name].state in ("up", "no-check")), "")


def is_running(program: str) -> bool:
    """Return whether a process of that name is running on this VM."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # the process has exited
            if (process / "comm").read_text().strip() == program:
                return True
    return False
