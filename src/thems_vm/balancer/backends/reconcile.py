"""Changing the running HAProxy to match the backend list, without a reload."""

import re
import time
from collections.abc import Set
from contextlib import suppress

from thems_vm.balancer.backends.backend_list import Server, Servers, Settings, assign_ranks, list_backends
from thems_vm.balancer.backends.runtime import (
    ROUNDS,
    LiveServer,
    Runtime,
    find_workers,
    find_writer,
    query_master,
    read_ranks,
    read_worker,
)
from thems_vm.common.errors import CommandFailed, Failure
from thems_vm.common.process import execute

DELETE_TIMEOUT_S = 1  # a check or a short request in flight delays removing a server for a moment


def send_command(settings: Settings, pid: int, command: str, expected: str = "") -> None:
    """Send one command to a worker. Raise CommandFailed unless the response is `expected`."""
    response = query_master(settings, f"@!{pid} {command}")
    if response != expected:
        raise CommandFailed(f"HAProxy responded to {command!r} with {response!r}")


def reconcile(settings: Settings, wanted: Servers) -> None:
    """Reconcile the current worker with the desired list, even if HAProxy is reloaded meanwhile.

    A worker that started after the file was replaced already has the new list. One that was still starting appears as
    the current worker once the master responds again.
    """
    last_error: Exception = CommandFailed(f"HAProxy was reloaded {ROUNDS} times while the list was being applied")
    for _ in range(ROUNDS):
        try:
            current = (find_workers(settings) or [0])[0]
            for backend in list_backends(settings):
                # A worker that runs an earlier configuration has only the main backend.
                if (
                    backend is settings
                    or backend.backend in query_master(settings, f"@!{current} show backend").split()
                ):
                    sync_worker(backend, current, wanted)
            if find_workers(settings)[:1] == [current]:
                return
        except (Failure, OSError) as error:  # the worker may have exited, which gives an arbitrary response or none
            last_error = error
    raise last_error


def sync_worker(settings: Settings, pid: int, wanted: Servers) -> None:
    """Add, reweight and remove a worker's servers to match the desired list, highest weight first.

    Even if this is interrupted, at least as many servers take traffic as in the smaller of the two lists.
    """
    running, _, _ = read_worker(settings, pid)
    moved = {name for name, server in wanted.items() if name in running and running[name].address != server.address}
    if moved:
        running = remove_servers(settings, pid, moved, running)
    # A new load balancer may get the VIP before its first health checks finish. Until then, it assumes that the servers
    # its peers use are up, as HAProxy itself does at startup.
    trusted = settings.mode == "http" and not running
    for name in sorted(wanted, key=lambda name: (-wanted[name].weight, name)):
        sync_one(settings, pid, name, wanted[name], running.get(name), trusted)
    if settings.mode == "tcp":
        sync_ranks(settings, pid, wanted)
        close_strays(settings)
    remove_servers(settings, pid, running.keys() - wanted.keys(), running)


def sync_ranks(settings: Settings, pid: int, wanted: Servers) -> None:
    """Set a worker's failover order. New sessions follow it immediately, with no gap."""
    commands = [f"@!{pid} set var {variable} str({name})" for variable, name in assign_ranks(wanted)]
    response = query_master(settings, "; ".join(["experimental-mode on", *commands]))
    if response:
        raise CommandFailed(f"HAProxy rejected the new failover order: {response!r}")


def close_strays(settings: Settings) -> None:
    """Give sessions on servers other than the writer a grace period to end, then close the rest."""
    if find_strays(settings):
        time.sleep(settings.grace_s)
        shut_sessions(settings, find_strays(settings))


def find_strays(settings: Settings) -> set[tuple[int, str]]:
    """Return (worker PID, server name) for each non-writer that has sessions; empty if there is no writer."""
    current, *old = find_workers(settings) or [0]
    servers = {pid: read_worker(settings, pid)[0] for pid in (current,)}
    for pid in old:
        with suppress(OSError):  # the worker has exited
            servers[pid] = read_worker(settings, pid)[0]
    writer = find_writer(read_ranks(settings, current), servers[current])
    if not writer:
        return set()
    return {
        (pid, name)
        for pid, running in servers.items()
        for name, server in running.items()
        if name != writer and server.connections
    }


def shut_sessions(settings: Settings, strays: set[tuple[int, str]]) -> None:
    """Close all sessions on these servers. Old workers reply "Proxy is disabled", so close theirs one by one."""
    for pid, name in strays:
        with suppress(OSError):  # the worker has exited
            if query_master(settings, f"@!{pid} shutdown sessions server {settings.backend}/{name}"):
                sessions = query_master(settings, f"@!{pid} show sess")
                for session in re.findall(rf"(0x\w+): .* be={settings.backend} srv={re.escape(name)} ", sessions):
                    query_master(settings, f"@!{pid} shutdown session {session}")


def sync_one(settings: Settings, pid: int, name: str, server: Server, live: LiveServer | None, trusted: bool) -> None:
    """Reconcile one server in a worker; `live` is its runtime state, or None if the worker lacks it.

    HAProxy assumes that a new server is up until its first health check. Unless it is `trusted`, it gets no traffic
    until that check has passed.
    """
    path = f"{settings.backend}/{name}"
    if live and live.address != server.address:
        raise CommandFailed(f"{name} still serves {live.connections} requests at {live.address}; apply again later")
    if not live:
        flush_arp(server.address)
        # Weight 0 until its checks are enabled, so that a half-added server gets no traffic.
        command = f"add server {path} {server.address} weight 0 {settings.server_options}".rstrip()
        send_command(settings, pid, command, "New server registered.")
    if not live or not live.ready:
        if "check" in settings.server_options.split():
            send_command(settings, pid, f"enable health {path}")
        send_command(settings, pid, f"set server {path} state ready")
        if not live and not trusted and "check" in settings.server_options.split():
            send_command(settings, pid, f"set server {path} health down")
    if not live or live.weight != server.weight:
        send_command(settings, pid, f"set weight {path} {server.weight}")


def flush_arp(address: str) -> None:
    """Flush the ARP entry of an IP:PORT: a replacement VM keeps the IP address but has a new MAC address.

    Otherwise health checks would go to the old MAC address for up to a minute.
    """
    with suppress(OSError):
        execute("ip", "neighbour", "flush", "to", address.rpartition(":")[0])


def remove_servers(settings: Settings, pid: int, names: Set[str], running: Runtime) -> Runtime:
    """Remove servers from a worker; return those that it still has.

    A server with requests in flight stays for now, in maintenance: it finishes them and gets no new ones.
    """
    for name in sorted(names):
        send_command(settings, pid, f"set server {settings.backend}/{name} state maint")
    deadline = time.monotonic() + DELETE_TIMEOUT_S
    while names:
        names = {
            name
            for name in names
            if query_master(settings, f"@!{pid} del server {settings.backend}/{name}") != "Server deleted."
        }
        running, _, _ = read_worker(settings, pid)
        names &= running.keys()
        if time.monotonic() > deadline:
            break
        time.sleep(0.05)
    return running
