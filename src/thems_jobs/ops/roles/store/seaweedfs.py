"""SeaweedFS nodes. They join and leave one at a time."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import Any

from thems_jobs.clients.s3 import Buckets
from thems_jobs.core.binaries import WEED, Binary, select_source
from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.roles.store import (
    get_store_cluster,
    get_store_node,
    list_ready_nodes,
    list_uploaders,
)
from thems_jobs.core.roles.store.seaweedfs import list_under_replicated
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import StepFailed, Transient
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.effects import Effects
from thems_jobs.ops.roles.store import observe_role

FIRST_START_S = 60.0  # time for the first node of a new cluster to become ready
CONSENSUS_TIMEOUT_S = 90.0  # time for the remaining nodes to elect a leader
POLL_S = 1.0


def build_variables(platform: Platform, _tier: str) -> dict[str, Any]:
    """Return the variables for the Ansible role `store`."""
    store, cluster = platform.store, get_store_cluster(platform)
    return {
        "store_version": select_source(platform, WEED).pin,
        "store_users": cluster.users if cluster else {},
        "store_uploaders": list_uploaders(platform),
        # Included so that a bucket change marks the VMs as outdated; `check` then applies it.
        "store_buckets": {name: asdict(bucket) for name, bucket in store.buckets.items()} if store else {},
    }


def list_binaries(platform: Platform) -> dict[str, Binary]:
    """Return the SeaweedFS binary."""
    return {"store_programs": select_source(platform, WEED)}


def bootstrap(_platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Bootstrap a new storage cluster on its first node, or resume an interrupted attempt."""
    machine, deadline = facts.machines[step.target], clients.clock.now() + FIRST_START_S
    clients.store.run(machine.name, machine.address, "join", "--new")
    while not clients.store.fetch_state(machine.name, machine.address).ready:
        if clients.clock.now() > deadline:
            raise StepFailed(
                machine.name, f"its storage services are not ready {FIRST_START_S:g} s after starting.",
                "Read its log: sudo journalctl --unit 'store@*'",
            )  # fmt: skip
        clients.clock.wait([], POLL_S)
    return {}


def join(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Start a node's storage services. If it is not a cluster member, have a peer add it first."""
    facts = _await_healthy_peer(platform, clients, facts, step.target)
    machine = facts.machines[step.target]
    seen = get_store_node(facts, step.target)
    others = list_ready_nodes(facts, step.target)
    name, address = machine.name, machine.address
    peer = facts.machines[others[0]] if others else None
    known = get_store_node(facts, peer.name) if peer else None
    if seen is None:
        raise Transient(name, "cannot determine whether it was a cluster member before.")
    if seen.data and (known is None or address in known.members):
        clients.store.run(name, address, "join", given=json.dumps({"machines": {}}))
        return {"joining": True}
    if peer is None or known is None:
        raise Transient(name, "no healthy storage node is available to add it.")
    unreachable = known.members - {facts.machines[other].address for other in others}
    clients.store.run(name, address, "rejoin")
    admission = clients.store.run(
        peer.name, peer.address, "admit", "--name", name, "--address", address, "--gone", ",".join(sorted(unreachable))
    )
    clients.store.run(name, address, "join", given=json.dumps(admission))
    return {"joining": True}


def _await_healthy_peer(platform: Platform, clients: Clients, facts: Facts, name: str) -> Facts:
    """Wait until another node is ready and return the facts. After a failure, leader election takes a moment."""
    deadline = clients.clock.now() + CONSENSUS_TIMEOUT_S
    while not list_ready_nodes(facts, name) and clients.clock.now() < deadline:
        clients.clock.wait([], POLL_S)
        facts = observe_role(platform, clients, facts, None)
    return facts


def check(platform: Platform, clients: Clients, _facts: Facts, machine: Machine) -> None:
    """Ensure that acknowledged writes are on two disks and that the buckets match the platform file."""
    clients.store.run(machine.name, machine.address, "write-through")
    if platform.store:
        port = platform.tiers[machine.tier].health.port
        Buckets(platform.store, f"http://{machine.address}:{port}").ensure(platform.store.buckets)


def evacuate(_platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Start moving a node's objects to its peers. The evacuation continues even if this run ends."""
    clients.store.run(step.target, facts.machines[step.target].address, "empty")
    return {}


def leave(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Stop a node's storage services. If it is evacuated, also remove it from the cluster.

    First query all nodes again to verify that no volume is under-replicated.
    """
    machine, facts = facts.machines[step.target], observe_role(platform, clients, facts, None)
    seen = get_store_node(facts, machine.name)
    if seen and seen.joined:
        if missing := list_under_replicated(facts, {machine.name} if seen.empty else ()):
            raise Transient(machine.name, f"it cannot be stopped: {len(missing)} volumes are under-replicated.")
        clients.store.run(machine.name, machine.address, "leave")
    if seen and seen.empty:
        _remove_member(clients, facts, machine)
    return {"joining": False}


def update_membership(
    platform: Platform, clients: Clients, facts: Facts, steps: Sequence[Step], weight: int | None
) -> str:
    """Remove unreachable nodes from the cluster (weight None), or cancel their evacuation (a positive weight)."""
    for step in steps:
        machine, seen = facts.machines.get(step.target), get_store_node(facts, step.target)
        if machine and weight is None and seen is None:
            now = observe_role(platform, clients, facts, None)
            if list_under_replicated(now):
                raise Transient(machine.name, "not all of its objects have two replicas on other nodes.")
            _remove_member(clients, now, machine)
        elif machine and weight and seen and seen.leaving:
            clients.store.run(machine.name, machine.address, "keep")
    return ""


def _remove_member(clients: Clients, facts: Facts, machine: Machine) -> None:
    """Have a peer remove this node from the cluster."""
    others = list_ready_nodes(facts, machine.name)
    if not others:
        raise Transient(machine.name, "no other storage node is healthy.")
    peer = facts.machines[others[0]]
    clients.store.run(peer.name, peer.address, "forget", "--address", machine.address)


def back_up_metadata(_platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Back up the object metadata to `store.cluster.metadata_backup_folder`."""
    machine, names = facts.machines[step.target], clients.names
    if names is None:
        raise ValueError("metadata backup on a platform without a metadata_backup_folder")
    names.save(machine.name, lambda: clients.store.start_metadata_backup(machine.address))
    return {}


EFFECTS = Effects(
    variables=build_variables, check=check, set_weight=update_membership, binaries=list_binaries,
    steps={
        Action.BOOTSTRAP: bootstrap, Action.JOIN: join, Action.COPY: evacuate, Action.LEAVE: leave,
        Action.BACKUP: back_up_metadata,
    },
)  # fmt: skip
