"""MinIO nodes. They start together, restart together for a new binary, key or CA, and stop one at a time."""

from collections.abc import Mapping
from dataclasses import asdict
from typing import Any

from thems_jobs.clients.s3 import Buckets
from thems_jobs.clients.s3.minio_users import ensure_users
from thems_jobs.core.binaries import MINIO, select_source
from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.roles.store import MINIO_NODES, MINIO_PORT, MINIO_TLS_NAME, get_store_cluster, list_uploaders
from thems_jobs.core.roles.store.minio import check_can_stop
from thems_jobs.core.schema.platform import Platform, list_addresses
from thems_jobs.errors import Transient
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.effects import Effects
from thems_jobs.ops.roles.store import observe_role


def build_variables(platform: Platform, tier: str) -> dict[str, Any]:
    """Return the variables for the Ansible role `minio`."""
    store, cluster = platform.store, get_store_cluster(platform)
    return {
        "thems_role": "minio",
        "minio_version": select_source(platform, MINIO).pin,
        "minio_nodes": list(list_addresses(platform.tiers[tier].network)[:MINIO_NODES]),
        "minio_port": MINIO_PORT,
        "minio_health_port": platform.tiers[tier].health.port,
        "minio_tls_name": MINIO_TLS_NAME,
        # Included so that a change marks the VMs as outdated; `check` then applies it.
        "minio_users": cluster.users if cluster else {},
        "minio_uploaders": list_uploaders(platform),
        "minio_buckets": {name: asdict(bucket) for name, bucket in store.buckets.items()} if store else {},
    }


def join(_platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Start MinIO on a node. It waits for its peers, and a heal follows once all are up."""
    clients.store.run(step.target, facts.machines[step.target].address, "join")
    return {"joining": True}


def restart(_platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Restart MinIO with the binary, secret key and CA that Ansible has staged."""
    clients.store.run(step.target, facts.machines[step.target].address, "restart")
    return {"joining": True}


def leave(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Stop MinIO on a node, after querying the others again."""
    if refusals := check_can_stop(platform, observe_role(platform, clients, facts, None), step.target):
        raise Transient(step.target, f"it cannot be stopped: {refusals[0].subject}: {refusals[0].measured}.")
    clients.store.run(step.target, facts.machines[step.target].address, "leave")
    return {"joining": False}


def check(platform: Platform, _clients: Clients, facts: Facts, machine: Machine) -> None:
    """Ensure that the buckets and users match the platform file. They are shared, so only the first node does it."""
    if platform.store and machine.name == facts.list_machines(machine.tier)[0].name:
        endpoint = f"https://{machine.address}:{MINIO_PORT}"
        Buckets(platform.store, endpoint).ensure(platform.store.buckets)
        ensure_users(platform.store, endpoint, list_uploaders(platform))


EFFECTS = Effects(
    variables=build_variables,
    binaries=lambda platform: {"minio_programs": select_source(platform, MINIO)},
    check=check,
    steps={Action.JOIN: join, Action.RESTART: restart, Action.LEAVE: leave},
)
