"""The storages of nodes that send no statistics, which only those nodes can describe."""

from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from thems_jobs.clients.proxmox import Proxmox
from thems_jobs.clients.proxmox.responses import Resources
from thems_jobs.core.facts import Node, NodeDegradation, Storage
from thems_jobs.core.schema.platform import Platform


def list_unreported(platform: Platform, nodes: Mapping[str, Node], storages: Sequence[Storage]) -> list[Storage]:
    """Return the platform's storages whose state is unknown because their node sends no statistics."""
    templates = [tier.template for tier in platform.tiers.values()]
    names = {one.storage for one in templates} | {one.image.partition(":")[0] for one in templates if one.image}
    grey = {name for name, node in nodes.items() if node.degradation is NodeDegradation.GREY}
    return [s for s in storages if not s.active and s.name in names and s.node in grey & {*platform.proxmox.nodes}]


def query_unreported(
    platform: Platform, proxmox: Proxmox, nodes: Mapping[str, Node], storages: Sequence[Storage]
) -> tuple[Storage, ...]:
    """Return the storages, with the unreported ones as their nodes describe them. One that hangs stays inactive.

    Each query of a hung storage blocks one of the node's three API workers, so call this only if the result is needed.
    """
    unreported = list_unreported(platform, nodes, storages)
    with ThreadPoolExecutor() as pool:
        found = dict(zip(unreported, pool.map(proxmox.fetch_storage, unreported), strict=True))
    return tuple(found.get(storage) or storage for storage in storages)


def fetch_with_storages(platform: Platform, proxmox: Proxmox) -> Resources:
    """Return the cluster's resources, with the storages of `query_unreported`."""
    resources = proxmox.fetch_resources()
    return replace(resources, storages=query_unreported(platform, proxmox, resources.nodes, resources.storages))
