"""Object storage nodes of either flavour: their secrets, and their observation. `effects` combines the flavours."""

import hashlib
import json
from dataclasses import replace
from pathlib import Path
from typing import Any

from thems_jobs.config.platform_file import SECRET_LIMIT, list_required_files
from thems_jobs.config.yaml_loader import read_text
from thems_jobs.core.binaries import MINIO, select_source
from thems_jobs.core.facts import Facts, Machine, Unknown
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.roles.store import (
    StoreFacts,
    StoreNode,
    get_store_cluster,
    is_minio,
)
from thems_jobs.core.roles.store.minio import trust_old_cas
from thems_jobs.core.roles.store.seaweedfs import end_joins
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients

POLL_S = 3.0  # between queries during a wait; a heal or an evacuation can take hours


def list_secrets(platform: Platform, _tier: str) -> dict[str, Any]:
    """Return the control node's paths of the object storage secrets."""
    store, cluster = platform.store, get_store_cluster(platform)
    if store is None or cluster is None:
        return {}
    generation = {"minio_generation": read_generation(platform)[0]} if is_minio(platform) else {}
    return {"store_secrets": {**list_required_files(cluster), "key_file": store.key_file}, **generation}


def read_generation(platform: Platform) -> tuple[str, str]:
    """Return (a digest of what all MinIO nodes must share, the CA as PEM); ("", "") without MinIO."""
    store = platform.store
    if store is None or store.cluster is None or not is_minio(platform):
        return "", ""
    secret, ca = (read_text(Path(path), "secret", SECRET_LIMIT) for path in (store.key_file, store.cluster.ca_file))
    shared = [select_source(platform, MINIO).pin, secret.strip(), ca.strip()]
    return hashlib.sha256(json.dumps(shared).encode()).hexdigest()[:12], ca


def observe_role(platform: Platform, clients: Clients, facts: Facts, scope: RefreshScope | None) -> Facts:
    """Query the storage nodes, unless no step has changed one or is waiting for one."""
    store = get_store_cluster(platform)
    if store is None:
        return facts
    if scope is not None:
        is_due = facts.at - facts.get(StoreFacts).queried_at >= POLL_S
        names = [*scope.touched, *(step.target for step in scope.waits if step.action.about.polls_peers and is_due)]
        if not any(find_tier(platform, name) == store.tier for name in names):
            return facts
    machines = [
        machine for machine in facts.list_machines(store.tier)
        if machine.complete and machine.running and machine.power != "stopping"
        and machine.converged and machine.host_key
    ]  # fmt: skip
    wanted = read_generation(platform)
    responses = clients.clock.map_parallel(lambda machine: _fetch_state(clients, machine, *wanted), machines)
    states = {machine.name: response for machine, response in zip(machines, responses, strict=True)}
    facts = facts.updated(replace(facts.get(StoreFacts), store_nodes=states, queried_at=clients.clock.now()))
    return trust_old_cas(platform, facts) if is_minio(platform) else end_joins(facts)


def _fetch_state(clients: Clients, machine: Machine, generation: str, ca: str) -> StoreNode | Unknown:
    try:
        return clients.store.fetch_state(machine.name, machine.address, generation, ca)
    except ThemsError as error:
        return Unknown(error.detail)
