"""The health of this node and of the cluster."""

import json
import time
from contextlib import suppress
from dataclasses import replace
from typing import Any

from thems_vm.common.errors import CommandFailed, PreconditionFailed
from thems_vm.common.systemd import is_unit_active
from thems_vm.store.results import SeaweedStatus
from thems_vm.store.seaweedfs.cluster import (
    CLUSTER,
    EMPTY,
    ETCD,
    LEAVING,
    Settings,
    call_etcd,
    fetch,
    list_addresses,
    select_masters,
)

READY_S = 3.0  # a restarted daemon responds within this time


def show(settings: Settings) -> SeaweedStatus:
    """Return this node's state."""
    address = settings["address"]
    members, ready, copies = list_addresses() if is_active() else [], False, dict[str, int]()
    deadline = time.monotonic() + READY_S
    state = SeaweedStatus(
        address in members, ready, members, copies, LEAVING.exists(), EMPTY.exists(), has_data(), settings["version"]
    )
    while state.joined and not (ready or time.monotonic() > deadline):
        with suppress(OSError, ValueError):
            volumes = json.loads(fetch(f"http://{address}:8080/status"))["Volumes"] or []
            copies = {str(volume["Id"]): count_replicas(volume) for volume in volumes}
            fetch(f"http://{address}:8080/healthz")
            fetch(f"http://{address}:8333/healthz")
            candidates = [address] if address in select_masters(members) else select_masters(members)
            ready = any(fetch_master_status(master).get("Leader") for master in candidates)
        if not ready:
            time.sleep(0.3)
    leader = ready and bool(fetch_master_status(address).get("IsLeader"))
    return replace(state, ready=ready, copies=copies, leader=leader)


def fetch_master_status(address: str) -> dict[str, Any]:
    """Return a master's /cluster/status, which omits "Leader" and "IsLeader" if empty; {} if it does not respond."""
    with suppress(OSError, ValueError):
        return dict(json.loads(fetch(f"http://{address}:9333/cluster/status")))
    return {}


def has_data() -> bool:
    """Return whether this node has been a cluster member before."""
    return CLUSTER.exists() and (ETCD / "member").exists()


def count_replicas(volume: dict[str, Any]) -> int:
    """Return the required number of replicas for an entry of a volume server's /status."""
    return 1 + int(sum(volume["ReplicaPlacement"].values()))


def is_active() -> bool:
    """Return whether store.target is active, so that the daemons should be running."""
    return is_unit_active("store.target")


def expect_healthy(settings: Settings) -> None:
    """Raise PreconditionFailed unless all other nodes respond and every volume is fully replicated."""
    found, wanted = list[int](), dict[int, int]()
    for address in list_addresses():
        try:
            volumes = json.loads(fetch(f"http://{address}:8080/status"))["Volumes"] or []
            fetch(f"http://{address}:8333/healthz")
        except OSError as error:
            if address == settings["address"]:
                continue
            raise PreconditionFailed(f"{address} does not respond: {error}") from None
        found += [volume["Id"] for volume in volumes]
        wanted |= {volume["Id"]: count_replicas(volume) for volume in volumes}
    if short := [volume for volume, count in wanted.items() if found.count(volume) < count]:
        raise PreconditionFailed(f"{len(short)} volumes are under-replicated")


def expect_quorum(settings: Settings) -> None:
    """Raise PreconditionFailed unless the local etcd has quorum and the cluster is healthy."""
    try:
        call_etcd("list", linearizable=True)
    except CommandFailed as error:
        raise PreconditionFailed(str(error)) from None
    expect_healthy(settings)
