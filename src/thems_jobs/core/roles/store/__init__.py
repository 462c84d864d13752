"""Object storage: its endpoints, and the facts about its VMs. `rules` combines the two flavours."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.plan import (
    Refusal,
)
from thems_jobs.core.schema.platform import Platform, list_addresses
from thems_jobs.core.schema.store import Replica, Store, StoreCluster

JOBS_USER = "thems"  # the S3 account of thems-jobs itself
BINLOG_USER = "thems-binlog"  # that of the database nodes
S3_PROXY_PORT = 8333  # the same as SeaweedFS' S3 port
MINIO_PORT = 9000
MINIO_NODES = 4  # at the tier's first IP addresses; template builds use its last
MINIO_TLS_NAME = "thems-store"  # in the certificate of every MinIO node


@dataclass(frozen=True)
class StoreNode:
    """The state that one object storage VM reports."""

    flavour: str = "seaweedfs"
    joined: bool = False  # it is a cluster member, and its services should be running
    ready: bool = False  # it can read and write objects
    # SeaweedFS
    members: frozenset[str] = frozenset()  # IP addresses of all cluster members
    copies: Mapping[str, int] = field(default_factory=dict)  # {volume on this VM: required number of replicas}
    leaving: bool = False  # it is being evacuated
    empty: bool = False  # it is evacuated and gets no new objects
    data: bool = False  # it has been a member before
    leader: bool = False  # its master is the Raft leader; a new leader refuses writes for 15 s
    # MinIO
    healed: bool = False  # every object has all its shards; only the first node knows
    problem: str = ""  # why the cluster is not healed
    outdated: bool = False  # it runs with another binary, secret key or CA than the platform file names
    old_ca: str = ""  # the CA of its certificate (PEM), if the platform file names another


NodeStatuses = Mapping[str, StoreNode | Unknown]


@dataclass(frozen=True)
class StoreFacts:
    """The state of the object storage VMs, and the time of the last backup of the object metadata."""

    store_nodes: NodeStatuses = field(default_factory=dict)  # by VM name; only those queried
    queried_at: float = 0.0  # Unix time
    metadata_backed_up_at: float | None = None  # Unix time


def get_store_cluster(platform: Platform) -> StoreCluster | None:
    """Return the configuration of the platform's own object storage cluster, or None if it has none."""
    return platform.store.cluster if platform.store else None


def is_minio(platform: Platform) -> bool:
    """Return whether the platform's own object storage cluster is MinIO."""
    cluster = get_store_cluster(platform)
    return cluster is not None and cluster.flavour == "minio"


def list_endpoints(platform: Platform) -> tuple[str, ...]:
    """Return the S3 endpoint URLs to try. Any one that responds serves all objects."""
    store, cluster = platform.store, get_store_cluster(platform)
    if cluster:
        tier = platform.tiers[cluster.tier]
        if is_minio(platform):
            return tuple(f"https://{address}:{MINIO_PORT}" for address in list_addresses(tier.network)[:MINIO_NODES])
        return tuple(f"http://{address}:{tier.health.port}" for address in list_addresses(tier.network))
    return (store.endpoint,) if store else ()


def get_binlog_prefix(platform: Platform) -> str:
    """Return the prefix of the binlog archive, in the backups' bucket or directory."""
    cluster = platform.database.cluster if platform.database else None
    return f"{platform.name}-{cluster.tier if cluster else ''}-binlog/"


def list_uploaders(platform: Platform) -> dict[str, tuple[str, str]]:
    """Return {user: (bucket, prefix)} for the users of the platform's own cluster that can only add objects."""
    cluster = platform.database.cluster if platform.database else None
    bucket = cluster.backup.bucket if cluster and cluster.backup else ""
    return {BINLOG_USER: (bucket, get_binlog_prefix(platform))} if bucket and get_store_cluster(platform) else {}


def list_s3_clients(platform: Platform) -> tuple[str, ...]:
    """Return the roles whose VMs connect to the S3 port of the platform's own cluster."""
    return ("balancer", "store", *(["database"] if list_uploaders(platform) else []))


def get_replica(store: Store) -> Store | None:
    """Return the offsite replica as a `Store`, or None if none is configured."""
    if (replica := store.replica) is None:
        return None
    return Replica(
        replica.key_file, store.buckets, endpoint=replica.endpoint, user=replica.user, ca_file=replica.ca_file,
        region=replica.region, bucket_prefix=replica.bucket_prefix,
    )  # fmt: skip


def get_s3_proxy_port(platform: Platform) -> int:
    """Return the port on which the load balancers pass the web servers' requests on to object storage."""
    cluster = get_store_cluster(platform)
    return platform.tiers[cluster.tier].health.port if cluster and not is_minio(platform) else S3_PROXY_PORT


def get_s3_host(endpoint: str) -> str:
    """Return the Host header for an endpoint's URL. S3 servers expect it without a default port."""
    scheme, _, host = endpoint.rstrip("/").partition("://")
    return host.removesuffix(":443" if scheme == "https" else ":80")


def get_store_nodes(facts: Facts) -> NodeStatuses:
    """Return the state of each object storage VM by name. VMs that were not queried are absent."""
    return facts.get(StoreFacts).store_nodes


def get_store_node(facts: Facts, name: str) -> StoreNode | None:
    """Return a VM's state, or None if it was not queried or did not respond."""
    status = get_store_nodes(facts).get(name)
    return status if isinstance(status, StoreNode) else None


def list_ready_nodes(facts: Facts, besides: str = "") -> list[str]:
    """Return the VMs that can read and write objects, except `besides`."""
    working = [name for name, seen in get_store_nodes(facts).items() if isinstance(seen, StoreNode) and seen.ready]
    return [name for name in working if name != besides]


def is_removed_member(facts: Facts, name: str) -> bool:
    """Return whether a SeaweedFS VM was removed from etcd: it has been a member, but no ready VM lists it."""
    seen, machine = get_store_node(facts, name), facts.machines.get(name)
    peers = [peer for other in list_ready_nodes(facts, name) if (peer := get_store_node(facts, other))]
    if not (seen and machine and peers) or seen.joined or not seen.data:
        return False
    return all(machine.address not in peer.members for peer in peers)


def refuse_node_down(facts: Facts, name: str) -> Refusal:
    """Return the refusal for a VM that must stay, but cannot read and write objects."""
    seen = get_store_nodes(facts).get(name, Unknown("it was not queried"))
    reason = f"it is unreachable: {seen.reason}" if isinstance(seen, Unknown) else "its storage services are not ready"
    if is_removed_member(facts, name):
        reason = "its etcd member was removed, so its etcd cannot start"
    if name not in facts.machines and all(vm.name != name for vm in facts.unreachable_vms):
        reason = "it does not exist"
    return Refusal(
        "store-node-down", name, reason, "every remaining VM can read and write objects",
        "Repair it first: thems-jobs provision.",
    )  # fmt: skip
