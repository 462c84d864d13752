"""A template's stamp, its id, the address for building it, and whether it is still good enough.

A template cannot be replaced in place, because the disks of its clones depend on it. So every build creates a new VM,
and machines are cloned from the newest template with the tier's template name. The first one has the id in the platform
file; later ones have the highest free ids of the tier's own range.
"""

import json
from collections.abc import Collection, Iterable
from dataclasses import asdict

from thems_jobs.core.facts import ImageStamp, Promotion, Storage, TemplateImage, TemplateStage
from thems_jobs.core.schema.platform import Platform, Tier, get_vmid_range, list_addresses

COPIES = 2  # of each template, including the first
REBUILD_AGE_RATIO = 0.5  # share of a template's allowed age after which `template build` builds a new one
DAY_S = 86400.0


def write_image_stamp(stamp: ImageStamp) -> str:
    """Given a stamp, return the description that carries it."""
    told = asdict(stamp)
    told["trial"] = told.pop("promotion")  # as it is called on all platforms so far
    return f"Template made by thems-jobs.\n{json.dumps({'image': told}, sort_keys=True)}"


def read_image_stamp(description: str) -> ImageStamp | None:
    """Given a VM's description, return its stamp, or None if it has none that can be read."""
    _, brace, rest = description.partition("{")
    try:
        data = json.loads(brace + rest)["image"]
        return ImageStamp(
            platform=str(data["platform"]), template=str(data["template"]), vmid=int(data["vmid"]),
            tier=str(data["tier"]), making=TemplateStage(data["making"]), roles=str(data["roles"]),
            built_at=float(data["built_at"]), source=str(data.get("source", "")),
            promotion=Promotion(data.get("trial", "")),
        )  # fmt: skip
    except (ValueError, TypeError, KeyError, RecursionError):
        return None


def is_image(platform: Platform, vmid: int, pool: str, description: str) -> bool:
    """True if we made this VM as a template. Somebody's copy of one has its stamp, but a different id."""
    stamp = read_image_stamp(description)
    if stamp is None or pool != platform.proxmox.pool or stamp.tier not in platform.tiers:
        return False
    name = platform.tiers[stamp.tier].template.name
    return (stamp.platform, stamp.template, stamp.vmid) == (platform.name, name, vmid)


def list_image_vmids(tier: Tier) -> list[int]:
    """Given a tier, return the ids that its templates may have, in order of preference."""
    return [tier.template.vmid, *reversed(get_vmid_range(tier))]


def choose_image_vmid(tier: Tier, taken: Collection[int]) -> int | None:
    """Given the ids in use, return the one for the next template, or None if there is none left."""
    return next((vmid for vmid in list_image_vmids(tier) if vmid not in taken), None)


def get_build_address(tier: Tier) -> str:
    """Given a tier, return the address for building its templates: the last one, which machines get last."""
    return list_addresses(tier.network)[-1]


def format_copy_name(tier: Tier) -> str:
    """Given a tier, return the name of its template's copy while that is being made."""
    return f"{tier.template.name}-copy"


def compute_fresh_since(tier: Tier, now: float) -> float:
    """Given the time, return the earliest build time at which a template is still fresh enough."""
    return now - tier.template.max_age_days * DAY_S * REBUILD_AGE_RATIO


def is_of_image(made: ImageStamp | TemplateImage, tier: Tier) -> bool:
    """True if a template was made from the image that its tier names now, as far as we know."""
    return made.source in ("", tier.template.image)


def select_current_templates(
    templates: Collection[TemplateImage], tier: Tier, roles: str, since: float
) -> list[TemplateImage]:
    """Given a template and its copies, return those with the current image, configuration and storage, built after
    `since`."""
    there = [t for t in templates if t.storage in ("", tier.template.storage)]
    return [t for t in there if t.roles == roles and t.built_at >= since and is_of_image(t, tier)]


def select_newest_builds(built_at: Iterable[float], count: int) -> list[float]:
    """Given build times, return the `count` latest distinct ones. A template and its copies share one."""
    return sorted({*built_at}, reverse=True)[:count]


def is_shared(tier: Tier, storages: Iterable[Storage]) -> bool:
    """True if the nodes share the tier's storage."""
    return any(storage.shared for storage in storages if storage.name == tier.template.storage)


def needs_rebuild(stamp: ImageStamp, tier: Tier, roles: str, since: float) -> bool:
    """Given the stamp of an unfinished template that no run is working on, return True if it must be rebuilt.

    If sealing was interrupted, nobody can tell how far it got; and a sealed template can no longer be changed. One that
    was begun for an OS upgrade has the upgrades of that day, which may be why it is unfinished.
    """
    outdated = stamp.roles != roles or stamp.built_at < since
    unfinishable = stamp.making is TemplateStage.SEALING or (stamp.making is TemplateStage.SEALED and outdated)
    older_packages = stamp.promotion is Promotion.PENDING and stamp.built_at < since
    return unfinishable or older_packages or not is_of_image(stamp, tier)


def templates_to_keep(tier: Tier) -> int:
    """Given a tier, return how many existing builds to keep, leaving one place for a new build."""
    return tier.template.keep_templates - 1
