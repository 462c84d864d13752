"""The platforms of the simulation. All start from what `init` writes."""

from collections.abc import Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path

from thems_jobs.clients.proxmox import Resources
from thems_jobs.core.facts import Node, Storage
from thems_jobs.core.init_choices import Bridge
from thems_jobs.core.schema.platform import Platform, Reach, Template
from thems_jobs.jobs import init
from thems_jobs.ops.init.discovery import Cluster

DOMAIN, IMAGE = "shop.example.com", "local:import/debian.qcow2"


def draft_platform(
    folder: Path, resources: Resources, size: str, addresses: str, settings: Sequence[str], without: Sequence[str] = ()
) -> Platform:
    """Return the platform that `init` writes, with `settings` as for --set. Raise UsageError if it does not fit."""
    answers = init.Answers(
        DOMAIN,
        "anna@example.com",
        addresses,
        size,
        backups="backups",
        image=IMAGE,
        without=(*without,),
        set=(*settings, "reach.simulated=none"),  # or `init` would probe the addresses on the real network
    )
    cluster = Cluster(
        tuple(resources.nodes), (), resources, frozenset(), frozenset(),
        (Bridge("vmbr0", "192.0.2.2/24", "192.0.2.1", ""),), ("192.0.2.1",), ("https://192.0.2.2:8006",), "", {},
    )  # fmt: skip
    return replace(init.draft_platform(answers, cluster, folder / "platform.yaml", "").platform, reach=Reach())


@cache
def draft_for_schedules(node_count: int) -> Platform:
    """Return the platform of `init` without the parts that `World` lacks. `TemplateWorld` has them all.

    `World` builds no templates, so all tiers share one that exists.
    """
    nodes = {f"pve{number}": Node(f"pve{number}", True, 32, 0, 1 << 20, 0) for number in range(1, node_count + 1)}
    storages = [Storage("shared", node, True, True, 1 << 25, frozenset({"images", "import"}), "nfs") for node in nodes]
    platform = draft_platform(
        Path("/nonexistent"), Resources((), nodes, tuple(storages)), "lab", "192.0.2.64/26",
        ["preset.first_vmid=1000"], ("store", "monitoring", "https"),
    )  # fmt: skip
    template = Template("debian", 900, "shared")
    tiers = {name: replace(tier, template=template) for name, tier in platform.tiers.items()}
    return replace(platform, tiers=tiers, custom_folder="custom")  # in a test's working directory
