"""The state of this load balancer, for `show`."""

import json
import re
import sys
from dataclasses import replace

from thems_vm.balancer.backends.backend_list import Servers, Settings, read_list
from thems_vm.balancer.backends.runtime import (
    Row,
    Runtime,
    Worker,
    find_workers,
    find_writer,
    is_running,
    read_ranks,
    read_table,
    read_workers,
)
from thems_vm.balancer.results import BalancerStatus, ListedServer, ServerStatus
from thems_vm.common.process import run

RATE_LIMITED = re.compile(r"key=(\S+) .*gpc0=(\d+)")
PAGE_VIEWS = re.compile(r"key=(\S+) .*http_req_rate\(\d+\)=(\d+)")


def show(settings: Settings) -> BalancerStatus:
    """Return this load balancer's state: the backend list, and HAProxy's runtime state including old workers."""
    wanted, _, generation = read_list(settings)
    try:
        workers = read_workers(settings)
    except OSError as error:
        print(f"thems-balancer: HAProxy does not respond: {error}", file=sys.stderr)
        workers = []
    current, front, back = workers[0] if workers else ({}, {}, {})
    if settings.mode == "tcp":
        # After a server's power loss, HAProxy 3.0.11 may keep dead streams, and then refuses to delete it. It gets no
        # traffic, so it counts as removed.
        current = {
            name: server
            for name, server in current.items()
            if name in wanted or server.state != "maint" or server.connections
        }
    order_now = read_order(settings) if workers and settings.mode == "tcp" else []
    # A worker from before a reload keeps its servers until its last session has ended, which may take hours.
    finishing = {name for servers, _, _ in workers[1:] for name, server in servers.items() if server.connections}
    names = {*current, *wanted, *finishing}
    state = BalancerStatus(
        servers={name: _describe_server(name, wanted, current, workers) for name in sorted(names)},
        list={name: ListedServer(*server) for name, server in wanted.items()},
        frontend=_describe_frontend(front, back, workers),
        worker=_get_int(front, "worker"),
        old_workers_connections=sum(_get_int(front, "scur") for _, front, _ in workers[1:]),
        generation=generation,
        pending=tuple(_find_drift(wanted, current) if workers else ()),
        holds=tuple(find_held_vips(settings.addresses)),
        haproxy="running" if workers else "stopped",
        keepalived="running" if is_running("keepalived") else "stopped",
    )
    if settings.mode == "tcp":
        listed = [name for name, server in wanted.items() if server.weight]
        if workers and order_now != listed:
            drift = f"order {', '.join(listed)} in the list, {', '.join(order_now)} in HAProxy"
            state = replace(state, pending=(*state.pending, drift))
        return replace(state, order=tuple(wanted), writer=find_writer(order_now, current))
    if not workers:
        return state
    limited = read_table(settings, "turned-away data.gpc0 gt 0", RATE_LIMITED)
    return replace(state, turned_away=limited, page_views=read_table(settings, "page-views", PAGE_VIEWS))


def read_order(settings: Settings) -> list[str]:
    """Return the current worker's failover order; [] if it has just exited."""
    try:
        return read_ranks(settings, find_workers(settings)[0])
    except (OSError, IndexError):
        return []


def _describe_server(name: str, wanted: Servers, current: Runtime, workers: list[Worker]) -> ServerStatus:
    """Return a server's state in the current worker. A server unknown to it gets no traffic, hence weight 0."""
    live = current.get(name)
    known = [live, wanted.get(name), *(servers.get(name) for servers, _, _ in workers)]
    row = live.row if live else {}
    return ServerStatus(
        address=next(server.address for server in known if server),
        weight=live.weight if live and live.ready else 0,
        state=live.state if live else "maint",
        connections=sum(servers[name].connections for servers, _, _ in workers if name in servers),
        sessions_total=_get_int(row, "stot"),
        requests_2xx=_get_int(row, "hrsp_2xx"),
        requests_5xx=_get_int(row, "hrsp_5xx"),
    )


def _describe_frontend(front: Row, back: Row, workers: list[Worker]) -> dict[str, int]:
    """Return the frontend's counters since this worker started. `cut`: responses that a server aborted."""
    return {
        "requests": _get_int(front, "req_tot"),
        "2xx": _get_int(front, "hrsp_2xx"),
        "3xx": _get_int(front, "hrsp_3xx"),
        "4xx": _get_int(front, "hrsp_4xx"),
        "5xx": _get_int(front, "hrsp_5xx"),
        "cut": _get_int(back, "srv_abrt"),
        "connections": sum(_get_int(row, "scur") for _, row, _ in workers),
    }


def _find_drift(wanted: Servers, current: Runtime) -> list[str]:
    """Return a message for each server whose runtime state differs from the backend list."""
    found = []
    for name in sorted(wanted.keys() | current.keys()):
        live, want = current.get(name), wanted.get(name)
        if not live:
            found.append(f"{name}: in the list, but unknown to the running HAProxy")
        elif not want:
            found.append(f"{name}: not in the list, being removed, {live.connections} requests in flight")
        elif (live.address, live.weight, live.ready) != (want.address, want.weight, True):
            found.append(
                f"{name}: {want.address} weight {want.weight} in the list,"
                f" {live.address} weight {live.weight} {live.state} in the running HAProxy"
            )
    return found


def _get_int(row: Row, column: str) -> int:
    return int(row.get(column) or 0)


def find_held_vips(candidates: tuple[str, ...]) -> list[str]:
    """Return those of the VIPs that this VM currently holds."""
    if not candidates:
        return []
    listing = run("ip", "-j", "address", "show")
    present = {entry.get("local") for link in json.loads(listing) for entry in link.get("addr_info", [])}
    return [address for address in candidates if address in present]
