"""The simulated cluster's nodes, storages, latencies and timeouts."""

from dataclasses import dataclass, field
from pathlib import Path

GIB = 1024**3
MIB = 1024**2
CLUSTER_NAME = "lab"


@dataclass
class Latencies:
    """The latencies of a real cluster, changed at run time through the control socket. 0 slots means no limit."""

    clone_s: float = 0.0
    boot_s: float = 0.0
    clone_slots_per_storage: int = 0
    api_s: float = 0.0
    dead_lock_s: float = 120.0  # how long a storage lock outlives a killed worker
    ha_s: float = 10.0  # from a start or stop request until HA acts on it
    fence_s: float = 120.0  # from a node failure until HA has relocated its resources


@dataclass(frozen=True)
class NodeSpec:
    """A Proxmox node and its size."""

    name: str
    memory_gib: int = 64
    cores: int = 16
    bridges: tuple[str, ...] = ("vmbr0",)


@dataclass(frozen=True)
class StorageSpec:
    """A storage; one that is not shared exists once per node, with the same size."""

    name: str
    kind: str
    shared: bool
    size_gib: int
    content: str

    @property
    def is_lvm(self) -> bool:
        """Whether its volumes are logical volumes, whose names have no directory, no suffix and no base."""
        return self.kind in ("lvm", "lvmthin")


LOCAL = StorageSpec("local", "dir", shared=False, size_gib=200, content="images,import,iso,snippets")
# The storage for VM disks, by `lab up --storage`: NFS; LVM-thin, as after a default installation; thick LVM on a SAN.
DISK_STORAGES = {
    "shared": StorageSpec("shared", "nfs", shared=True, size_gib=1000, content="images"),
    "local": StorageSpec("local-lvm", "lvmthin", shared=False, size_gib=1000, content="images,rootdir"),
    "lvm": StorageSpec("san", "lvm", shared=True, size_gib=1000, content="images,rootdir"),
}


@dataclass(frozen=True)
class Image:
    """A disk image available for import: its directory and its reported size.

    `node` is the node whose `local` storage has the image. None means all nodes.
    """

    source: Path
    size_mib: int = 2048
    node: str | None = None


@dataclass(frozen=True)
class Settings:
    """Sizes and timeouts. The timeouts default to those of Proxmox VE."""

    nodes: tuple[NodeSpec, ...] = (NodeSpec("pve1"), NodeSpec("pve2"))
    storages: tuple[StorageSpec, ...] = (LOCAL, DISK_STORAGES["shared"])
    vnets: dict[str, str] = field(default_factory=dict)  # SDN vnets on all nodes, as name: zone
    new_vnets: dict[str, str] = field(default_factory=dict)  # those that are not applied yet
    images: dict[str, Image] = field(default_factory=dict)  # by name, offered as local:import/NAME
    downloaded_disk: Path = Path("/nonexistent")  # the directory behind every image that a node downloads
    node_certificates: dict[str, Path] = field(default_factory=dict)  # by their file names on a node
    node_address: str = "10.77.0.{}"  # with the node's number; where other nodes reach it
    dns_server: str = "10.77.0.1"
    stats_period_s: float = 10.0  # pvestatd
    forget_s: float = 300.0  # how long a node's statistics stay valid without an update
    auth_delay_s: float = 3.0  # before a 401
    lock_wait_s: float = 10.0  # lock of a config file, lock of a storage
    new_id_wait_s: float = 1.0  # timeout of the locks taken by a clone
    agent_wait_s: float = 3.0  # guest-ping
    proxy_wait_s: float = 30.0  # pveproxy waiting for pvedaemon or another node
    unreachable_s: float = 3.0  # until "No route to host"
    cleanup_delay_s: float = 1.0  # from a guest's exit to `qm cleanup`
    cleanup_hold_s: float = 30.0  # `qm cleanup` holding the lock of a guest that was started again
    daemon_workers: int = 3  # pvedaemon, per node

    def find_node(self, name: str) -> NodeSpec | None:
        """Return the node of that name, or None."""
        return next((node for node in self.nodes if node.name == name), None)

    def find_storage(self, name: str) -> StorageSpec | None:
        """Return the storage of that name, or None."""
        return next((storage for storage in self.storages if storage.name == name), None)
