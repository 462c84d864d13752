"""A template's stamp, its VMID, its IP address during the build, and whether it is still current.

A template cannot be replaced in place, because its linked clones depend on its disk. So every build creates a new
VM, and clones are made from the newest template with the tier's template name. The first one has the VMID in the
platform file; later ones have the highest free VMIDs of the tier's range.
"""

import json
from collections.abc import Collection, Iterable, Mapping, Set
from dataclasses import asdict
from typing import Any

from thems_jobs.core import notes
from thems_jobs.core.facts import ImageStamp, Promotion, Storage, TemplateImage, TemplateStage
from thems_jobs.core.schema.platform import Platform, Tier, get_vmid_range, list_addresses

COPIES = 2  # of each template on shared storage, including the first
REBUILD_AGE_RATIO = 0.5  # share of a template's allowed age after which `template build` builds a new one
RETRY_AGE_RATIO, RETRY_INTERVAL_RATIO = 0.8, 0.1  # shares of that age, too; see `compute_retry_since`
DAY_S = 86400.0
HEADING = "Template made by thems-jobs."


def write_image_stamp(stamp: ImageStamp, description: str = "") -> str:
    """Return a template's `description` with this stamp. Notes are kept."""
    data = asdict(stamp)
    data["trial"] = data.pop("promotion")  # the stored key
    return notes.write_block(description, HEADING, _is_image_stamp, json.dumps({"image": data}, sort_keys=True))


def _is_image_stamp(data: Mapping[str, Any], _is_alone: bool) -> bool:
    return isinstance(data.get("image"), dict) and "making" in data["image"]


def read_image_stamp(description: str) -> ImageStamp | None:
    """Return the template stamp in a VM's description, or None if there is no valid one."""
    try:
        data = (notes.read_block(description, HEADING, _is_image_stamp) or {})["image"]
        return ImageStamp(
            platform=str(data["platform"]), template=str(data["template"]), vmid=int(data["vmid"]),
            tier=str(data["tier"]), making=TemplateStage(data["making"]), roles=str(data["roles"]),
            built_at=float(data["built_at"]), source=str(data.get("source", "")),
            promotion=Promotion(data.get("trial", "")),
        )  # fmt: skip
    except (ValueError, TypeError, KeyError, OverflowError):
        return None


def is_image(platform: Platform, vmid: int, pool: str, description: str) -> bool:
    """Return whether this platform created the VM as a template. A clone of one has its stamp, but another VMID."""
    stamp = read_image_stamp(description)
    if stamp is None or pool != platform.proxmox.pool or stamp.tier not in platform.tiers:
        return False
    name = platform.tiers[stamp.tier].template.name
    return (stamp.platform, stamp.template, stamp.vmid) == (platform.name, name, vmid)


def list_image_vmids(tier: Tier) -> list[int]:
    """Return the VMIDs that a tier's templates may have, in order of preference."""
    return [tier.template.vmid, *reversed(get_vmid_range(tier))]


def choose_image_vmid(tier: Tier, taken: Collection[int]) -> int | None:
    """Return the VMID for the next template, or None if all are `taken`."""
    return next((vmid for vmid in list_image_vmids(tier) if vmid not in taken), None)


def choose_build_address(tier: Tier, in_use: Collection[str] = (), switched_off: Collection[str] = ()) -> str:
    """Return the IP address for building a tier's next template: the last free one, because VMs get the first.

    If none is free, the build borrows that of a VM that is `switched_off` on purpose, but never one that is `in_use`
    unless all are.
    """
    return min(reversed(list_addresses(tier.network)), key=lambda at: (at in in_use, at in switched_off))


def format_copy_name(tier: Tier, number: int = 1) -> str:
    """Return the temporary name of a template's first, second, … copy while it is being created."""
    return f"{tier.template.name}-copy{number if number > 1 else ''}"


def list_build_names(platform: Platform, tier: Tier, homes: Collection[str]) -> list[str]:
    """Return the names of the builds that may follow, in order. `homes` are the nodes with a current template."""
    numbers = range(len(homes), len(homes) + len(platform.proxmox.nodes) + 1)
    return [format_copy_name(tier, number) if number else tier.template.name for number in numbers]


def compute_fresh_since(tier: Tier, now: float) -> float:
    """Return the earliest build time (Unix time) of a template that needs no rebuild yet."""
    return now - tier.template.max_age_days * DAY_S * REBUILD_AGE_RATIO


def compute_retry_since(tier: Tier, promoted: Iterable[TemplateImage], now: float) -> float:
    """Return the Unix time before which a failed build is repeated even without new updates; 0 for never.

    That happens every few days once the newest `promoted` template is about to become too old for new VMs.
    """
    max_age_s = tier.template.max_age_days * DAY_S
    is_due = any(now - template.built_at > max_age_s * RETRY_AGE_RATIO for template in promoted)
    return now - max_age_s * RETRY_INTERVAL_RATIO if is_due else 0.0


def is_of_image(made: ImageStamp | TemplateImage, tier: Tier) -> bool:
    """Return whether a template was built from the tier's current cloud image. True if its source is unknown."""
    return made.source in ("", tier.template.image)


def select_current_templates(
    templates: Collection[TemplateImage], tier: Tier, roles: str, since: float
) -> list[TemplateImage]:
    """Return the templates built at or after `since` with the current image, `roles` digest and storage."""
    on_storage = [t for t in templates if t.storage in ("", tier.template.storage)]
    return [t for t in on_storage if t.roles == roles and t.built_at >= since and is_of_image(t, tier)]


def select_newest_builds(built_at: Iterable[float], count: int) -> list[float]:
    """Return the `count` latest distinct build times. A template and its copies share one."""
    return sorted({*built_at}, reverse=True)[:count]


def is_shared(tier: Tier, storages: Iterable[Storage]) -> bool:
    """Return whether the tier's storage is shared between the nodes."""
    return any(storage.shared for storage in storages if storage.name == tier.template.storage)


def count_template_nodes(platform: Platform, tier: Tier, storages: Iterable[Storage]) -> int:
    """Return how many nodes should have the tier's template: two if its storage is shared, otherwise all."""
    nodes = len(platform.proxmox.nodes)
    return min(COPIES, nodes) if is_shared(tier, storages) else nodes


def count_missing_templates(platform: Platform, tier: Tier, storages: Collection[Storage], homes: Set[str]) -> int:
    """Return how many more nodes need the tier's template, if those in `homes` have it."""
    counted = homes if is_shared(tier, storages) else homes & {*platform.proxmox.nodes}
    return max(0, count_template_nodes(platform, tier, storages) - len(counted))


def needs_rebuild(stamp: ImageStamp, tier: Tier, roles: str, since: float) -> bool:
    """Return whether an unfinished template that no run is working on must be rebuilt rather than finished.

    After an interrupted seal its state is unknown, and a sealed template can no longer be changed. One that was
    started for an OS upgrade has that day's packages, which may be why the build failed.
    """
    outdated = stamp.roles != roles or stamp.built_at < since
    unfinishable = stamp.making is TemplateStage.SEALING or (stamp.making is TemplateStage.SEALED and outdated)
    older_packages = stamp.promotion is Promotion.PENDING and stamp.built_at < since
    return unfinishable or older_packages or not is_of_image(stamp, tier)


def templates_to_keep(tier: Tier) -> int:
    """Return how many existing builds to keep, leaving one place for a new build."""
    return tier.template.keep_templates - 1
