"""Joining and leaving the cluster, and evacuating the volumes first."""

import json
import re
import shutil
import sys
import time
from collections.abc import Callable
from pathlib import Path

from thems_vm.common.errors import CommandFailed, PreconditionFailed
from thems_vm.common.files import write_durably
from thems_vm.common.process import run
from thems_vm.store.results import SeaweedStatus
from thems_vm.store.seaweedfs.cluster import (
    CLUSTER,
    EMPTY,
    ETCD,
    LEAVING,
    MASTER,
    POLL_S,
    EtcdRefused,
    Json,
    Member,
    Settings,
    call_etcd,
    fetch,
    fetch_members,
    list_addresses,
    run_shell,
)
from thems_vm.store.seaweedfs.daemons import start, stop
from thems_vm.store.seaweedfs.status import has_data, show

USER = "thems-store"
MEMBERSHIP_TIMEOUT_S = 60.0  # for one change; etcd refuses it until its members have been connected for 5 s


def admit(settings: Settings, name: str, address: str, gone: list[str]) -> Json:
    """Add a node with an empty etcd as a member; return {"machines": {name: IP address}}, the input of its `join`.

    etcd refuses a new member while it has no connection to another. After a refusal, such members are removed if they
    are in `gone` or have never started.
    """
    del settings
    if not list_addresses():
        raise PreconditionFailed("the local etcd does not respond")

    def add(members: list[Member]) -> None:
        remove_address(members, address)  # it has lost its data, or is a replacement VM
        try:
            call_etcd("add", peerURLs=[f"https://{address}:2380"])
        except EtcdRefused:
            time.sleep(1)  # for a member that is restarting
            remove_disconnected([member for member in members if member["address"] != address], gone)
            raise

    members = change_members(add, lambda now: any(m["address"] == address and not m["name"] for m in now))
    return {"machines": {name if m["address"] == address else m["name"] or m["id"]: m["address"] for m in members}}


def change_members(change: Callable[[list[Member]], None], is_done: Callable[[list[Member]], bool]) -> list[Member]:
    """Repeat a membership change until etcd's member list shows it, and return that list.

    A call that timed out may have been applied. etcd then refuses the same call, with "not enough started members" or
    "unhealthy cluster". So each attempt starts from the current list.
    """
    deadline, problem = time.monotonic() + MEMBERSHIP_TIMEOUT_S, "etcd's member list does not show the change"
    while True:
        try:
            if is_done(members := fetch_members()):
                return members
            change(members)
        except CommandFailed as error:
            problem = str(error)
            time.sleep(0.5)
        if time.monotonic() > deadline:
            raise CommandFailed(problem)


def remove_address(members: list[Member], address: str) -> None:
    """Remove the member with this IP address, if there is one."""
    for member in members:
        if member["address"] == address:
            call_etcd("remove", ID=member["id"])


def remove_disconnected(members: list[Member], gone: list[str]) -> None:
    """Remove the disconnected members that have never started, then those whose IP addresses are in `gone`."""
    for member in sorted(members, key=lambda member: member["name"]):
        if (member["address"] in gone or not member["name"]) and not is_connected(member["id"]):
            call_etcd("remove", ID=member["id"])


def is_connected(member: str) -> bool:
    """Return whether the local etcd has a connection to the member with this decimal ID.

    A node that has just joined may not be ready yet, and etcd refuses changes for five seconds. Its etcd is fine.
    """
    try:
        metrics = fetch("http://127.0.0.1:2379/metrics").decode()
    except OSError as error:
        raise CommandFailed(f"etcd does not respond: {error}") from None
    return bool(re.search(rf'^etcd_network_active_peers{{.*Remote="{int(member):x}"}} 1$', metrics, re.MULTILINE))


def join(settings: Settings, machines: dict[str, str], new: bool) -> SeaweedStatus:
    """Start the daemons and join the cluster of `machines` ({name: IP address}). With `new`, bootstrap a cluster."""
    if not has_data():
        clear(ETCD, MASTER)
        write_durably(CLUSTER, json.dumps({"machines": machines, "new": new}))
    start()
    return show(settings)


def rejoin(settings: Settings) -> SeaweedStatus:
    """Reset this node's membership state but keep its volumes, so that it can be admitted again."""
    stop("etcd", "master", "volume", "filer", "s3")
    CLUSTER.unlink(missing_ok=True)
    clear(ETCD, MASTER)
    return show(settings)


def clear(*folders: Path) -> None:
    for folder in folders:
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(mode=0o700)
        shutil.chown(folder, USER, USER)


def leave(settings: Settings) -> SeaweedStatus:
    """Stop and disable the daemons until the next `join`."""
    stop("s3", "filer", "volume", "master", "etcd")
    return show(settings)


def remove_member(settings: Settings, address: str) -> SeaweedStatus:
    """Remove another node from the masters' Raft cluster and from etcd. It must have left or be permanently down."""
    if address == settings["address"]:
        raise PreconditionFailed("a node cannot remove itself")
    if f"{address}:9333" in run_shell(settings, "cluster.raft.ps"):
        run_shell(settings, f"cluster.raft.remove -id {address}:9333")
    change_members(lambda now: remove_address(now, address), lambda now: all(m["address"] != address for m in now))
    return show(settings)


def start_evacuation(settings: Settings) -> SeaweedStatus:
    """Start evacuating this node's volumes. A systemd unit does it, so it continues if the caller disconnects."""
    if not LEAVING.exists():
        write_durably(LEAVING, "")
    run("systemctl", "enable", "--quiet", "store-empty.service")
    run("systemctl", "start", "--no-block", "store-empty.service")
    return show(settings)


def cancel_evacuation(settings: Settings) -> SeaweedStatus:
    """Cancel the evacuation, so that this node accepts volumes again."""
    if LEAVING.exists():
        run("systemctl", "disable", "--quiet", "store-empty.service")
        run("systemctl", "stop", "store-empty.service")
        accept_volumes(settings, True)
        EMPTY.unlink(missing_ok=True)
        LEAVING.unlink()
    return show(settings)


def evacuate(settings: Settings) -> Json:
    """Move all volumes to other nodes, one at a time. New ones may arrive meanwhile, so repeat until none is left."""
    node = f"{settings['address']}:8080"
    while not EMPTY.exists():
        accept_volumes(settings, True)  # maintenance mode also blocks outgoing moves
        output = run_shell(settings, f"volumeServer.evacuate -node {node} -apply", timeout_s=86400)
        accept_volumes(settings, False)
        if not json.loads(fetch(f"http://{node}/status"))["Volumes"]:
            write_durably(EMPTY, "")
            return {}
        print(output, file=sys.stderr, flush=True)
        time.sleep(POLL_S)
    return {}


def accept_volumes(settings: Settings, accept: bool) -> None:
    state = "-maintenanceOff" if accept else "-maintenanceOn"
    output = run_shell(settings, f"volumeServer.state -nodes {settings['address']}:8080 {state}")
    if f"Maintenance mode: {'no' if accept else 'yes'}" not in output:
        raise CommandFailed(f"the volume server did not change its maintenance mode: {output.strip()[-300:]}")
