"""Finds templates: those that can be cloned, old ones, and VMs that are becoming one."""

import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Any

from thems_jobs.clients.proxmox import Proxmox, Resources, VmConfig, VmRow
from thems_jobs.core.facts import ImageStamp, Machine, Promotion, TemplateImage
from thems_jobs.core.machines.image import is_image, read_image_stamp, select_newest_builds, templates_to_keep
from thems_jobs.core.schema.platform import Platform

TAG = "thems-template"  # the tag of all templates that we build
BASE = re.compile(r"\bbase-(\d+)-disk-")  # in the volume name of a linked clone, with its template's id


@dataclass(frozen=True)
class TemplateCandidate:
    """A VM with a template's name. `stamp` is None if we did not build it."""

    row: VmRow
    config: VmConfig
    stamp: ImageStamp | None


def find_images(platform: Platform, tier: str, resources: Resources, proxmox: Proxmox) -> Iterator[TemplateCandidate]:
    """Given a tier, return its templates and VMs becoming one: the VM with the declared id, and all that we made.

    VMs with another name or in another pool are left out, and so are those on offline nodes: if the newest template is
    on one, an older template is cloned.
    """
    wanted, pool = platform.tiers[tier].template, platform.proxmox.pool
    offline = {node.name for node in resources.nodes.values() if not node.online}
    for row in resources.vms:
        if row.node in offline:
            continue  # we cannot find out what it is
        # A new VM has no name in the list of all VMs yet.
        if row.vmid != wanted.vmid and (row.pool != pool or row.name not in ("", wanted.name)):
            continue
        config = proxmox.fetch_config(row.node, row.vmid) if row.kind == "qemu" else None
        if config is None or config.name != wanted.name:
            continue
        if is_image(platform, row.vmid, row.pool, config.description):
            yield TemplateCandidate(row, config, read_image_stamp(config.description))
        elif row.vmid == wanted.vmid:
            yield TemplateCandidate(row, config, None)


def collect_template_facts(
    platform: Platform, resources: Resources, proxmox: Proxmox, among: Collection[Promotion]
) -> dict[str, Any]:
    """Return what `Facts` say about templates: by tier its newest one of these, with its copies; and other builds."""
    images = {tier: [*find_images(platform, tier, resources, proxmox)] for tier in platform.tiers}
    found = {tier: select_newest_templates(mine, among) for tier, mine in images.items()}
    others = [t for mine in images.values() for t in _templates(mine) if t.promotion not in among]
    return {
        "templates": {tier: templates for tier, templates in found.items() if templates},
        "unpromoted_builds": frozenset(template.build for template in others),
        "rolled_back_builds": frozenset(
            template.build for template in others if template.promotion is Promotion.UNDONE
        ),
    }


def select_newest_templates(
    images: Iterable[TemplateCandidate], among: Collection[Promotion] = (Promotion.DONE,)
) -> tuple[TemplateImage, ...]:
    """Given a tier's templates, return the one that its machines are cloned from now, and its copies on other nodes.

    Templates that are not promoted count only if asked for.
    """
    templates = [template for template in _templates(images) if template.promotion in among]
    newest = max((template.built_at for template in templates), default=0.0)
    return tuple(sorted((t for t in templates if t.built_at == newest), key=lambda template: template.vmid))


def _templates(images: Iterable[TemplateCandidate]) -> list[TemplateImage]:
    """Return the templates among these VMs. A promotion or its refusal counts for all copies: one's node may have been
    offline at the time."""
    templates = [
        TemplateImage(
            found.config.name, found.row.vmid, found.row.node,
            found.stamp.built_at if found.stamp else found.config.created_at, found.stamp.roles if found.stamp else "",
            found.stamp.source if found.stamp else "", found.stamp.promotion if found.stamp else Promotion.DONE,
            found.config.storage,
        )
        for found in images
        if found.config.is_template
    ]  # fmt: skip
    result = dict[float, Promotion]()
    for promotion in (Promotion.DONE, Promotion.REJECTED, Promotion.UNDONE):
        result |= {template.built_at: promotion for template in templates if template.promotion is promotion}
    return [replace(template, promotion=result.get(template.built_at, Promotion.PENDING)) for template in templates]


def find_image_nodes(platform: Platform, tier: str, resources: Resources, proxmox: Proxmox) -> frozenset[str]:
    """Given a tier, return our online nodes that have the image for its template."""
    image = platform.tiers[tier].template.image or ""
    storage = image.partition(":")[0]
    seeing = {s.node for s in resources.storages if s.name == storage and s.active} & {*platform.proxmox.nodes}
    return frozenset(node for node in seeing if resources.nodes[node].online and proxmox.has_volume(node, image))


def find_old_templates(
    platform: Platform, tier: str, images: list[TemplateCandidate], resources: Resources, proxmox: Proxmox
) -> dict[str, Machine]:
    """Given a tier's templates, return by name those beyond the ones to keep, each with the machines that depend on it.

    Only templates that we made, in our pool, count; others are not ours to remove. While any of our machines is on an
    offline node, nobody can tell which template it depends on, so all are kept.
    """
    online = {node.name for node in resources.nodes.values() if node.online}
    if any(row.pool == platform.proxmox.pool and row.node not in online for row in resources.vms):
        return {}
    ours = [
        (found.stamp, found) for found in images
        if found.stamp and found.config.is_template and found.stamp.tier == tier
        and TAG in found.config.tags and not found.config.protection
    ]  # fmt: skip
    staying = select_newest_builds((stamp.built_at for stamp, _ in ours), templates_to_keep(platform.tiers[tier]))
    staying += [template.built_at for template in select_newest_templates(images)]  # newer ones may have failed
    old = [(stamp, found) for stamp, found in ours if stamp.built_at not in staying]
    rests = _find_linked_clones(platform, resources, proxmox) if old else {}
    return {
        (name := f"{found.config.name}-{found.row.vmid}"): Machine(
            name, tier, found.row.vmid, "", exists=True, node=found.row.node, digest=found.config.digest,
            locked=found.config.lock, image=stamp, template=True, linked_clones=tuple(rests.get(found.row.vmid, ())),
        )
        for stamp, found in old
    }  # fmt: skip


def _find_linked_clones(platform: Platform, resources: Resources, proxmox: Proxmox) -> dict[int, list[str]]:
    """Return, by template id, the names of the VMs in our pool whose disks depend on it."""
    rests: dict[int, list[str]] = {}
    for row in resources.vms:
        if row.pool != platform.proxmox.pool or row.kind != "qemu":
            continue
        config = proxmox.fetch_config(row.node, row.vmid)
        text = " ".join(config.options.values()) if config else ""
        for vmid in {int(vmid) for vmid in BASE.findall(text)} - {row.vmid}:
            rests.setdefault(vmid, []).append(row.name or f"VM {row.vmid}")
    return rests
