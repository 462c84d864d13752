"""Discovery of templates: current ones, old ones, and builds in progress."""

import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Any

from thems_jobs.clients.proxmox import Proxmox, Resources, VmConfig, VmRow
from thems_jobs.core.facts import ImageStamp, Machine, Phase, Promotion, TemplateImage, format_build
from thems_jobs.core.machines.identity import TEMPLATE_TAG, read_stamp
from thems_jobs.core.machines.image import is_image, read_image_stamp, select_newest_builds, templates_to_keep
from thems_jobs.core.schema.platform import Platform

# Captures a template's VMID in its volume's name, and in those of most linked clones. Proxmox renames a template's
# volume to this only if the storage has linked clones.
BASE = re.compile(r"\bbase-(\d+)-disk-")


@dataclass(frozen=True)
class TemplateCandidate:
    """A VM with a template's name. `stamp` is None if thems-jobs did not build it."""

    row: VmRow
    config: VmConfig
    stamp: ImageStamp | None


def find_images(platform: Platform, tier: str, resources: Resources, proxmox: Proxmox) -> Iterator[TemplateCandidate]:
    """Yield a tier's templates and build VMs: the VM with the declared VMID, and all that thems-jobs built.

    VMs with another name, in another pool or on an offline node are skipped. If the newest template is on an offline
    node, an older one is therefore cloned.
    """
    wanted, pool = platform.tiers[tier].template, platform.proxmox.pool
    offline = {node.name for node in resources.nodes.values() if not node.online}
    for row in resources.vms:
        if row.node in offline:
            continue  # its configuration cannot be read
        # A new VM has no name in the cluster's VM list yet.
        if row.vmid != wanted.vmid and (row.pool != pool or row.name not in ("", wanted.name)):
            continue
        config = proxmox.fetch_config(row.node, row.vmid) if row.kind == "qemu" else None
        if config is None or config.name != wanted.name:
            continue
        if is_image(platform, row.vmid, row.pool, config.description):
            yield TemplateCandidate(row, config, read_image_stamp(config.description))
        elif row.vmid == wanted.vmid:
            yield TemplateCandidate(row, config, None)


def list_template_stamp_warnings(platform: Platform, resources: Resources, proxmox: Proxmox) -> list[str]:
    """Return a warning for each template that thems-jobs built, but whose stamp is damaged or missing."""
    tiers, warnings = {tier.template.name: name for name, tier in platform.tiers.items()}, list[str]()
    online = {node.name for node in resources.nodes.values() if node.online}
    for row in resources.vms:
        if row.pool == platform.proxmox.pool and row.name in tiers and TEMPLATE_TAG in row.tags and row.node in online:
            config = proxmox.fetch_config(row.node, row.vmid)
            if config and config.is_template and read_image_stamp(config.description) is None:
                warnings.append(
                    f"Template {row.vmid} ({row.name}): the stamp in its Notes is damaged or missing. Run thems-jobs "
                    f"template build --force {tiers[row.name]}, and remove it once no VM depends on it."
                )
    return warnings


def collect_template_facts(
    platform: Platform, resources: Resources, proxmox: Proxmox, among: Collection[Promotion]
) -> dict[str, Any]:
    """Return the template fields of `Facts`: each tier's newest template in a state `among`, and all other builds."""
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
    """Return the newest template whose promotion state is in `among`, and its copies on other nodes."""
    templates = [template for template in _templates(images) if template.promotion in among]
    newest = max((template.built_at for template in templates), default=0.0)
    return tuple(sorted((t for t in templates if t.built_at == newest), key=lambda template: template.vmid))


def _templates(images: Iterable[TemplateCandidate]) -> list[TemplateImage]:
    """Return the finished templates. A promotion state applies to all copies, because a node may have missed it."""
    templates = [
        TemplateImage(
            found.config.name, found.row.vmid, found.row.node,
            found.stamp.built_at if found.stamp else found.config.created_at, found.stamp.roles if found.stamp else "",
            found.stamp.source if found.stamp else "", found.stamp.promotion if found.stamp else Promotion.DONE,
            found.config.storage, can_link=all(map(BASE.search, found.config.volumes)), lock=found.config.lock,
            options=found.config.options,
        )
        for found in images
        if found.config.is_template
    ]  # fmt: skip
    result = dict[float, Promotion]()
    for promotion in (Promotion.DONE, Promotion.REJECTED, Promotion.UNDONE):
        result |= {template.built_at: promotion for template in templates if template.promotion is promotion}
    return [replace(template, promotion=result.get(template.built_at, Promotion.PENDING)) for template in templates]


def find_image_nodes(platform: Platform, tier: str, resources: Resources, proxmox: Proxmox) -> frozenset[str]:
    """Return the platform's online nodes that have the tier's cloud image."""
    image = platform.tiers[tier].template.image or ""
    storage = image.partition(":")[0]
    seeing = {s.node for s in resources.storages if s.name == storage and s.active} & {*platform.proxmox.nodes}
    return frozenset(node for node in seeing if resources.nodes[node].online and proxmox.has_volume(node, image))


def find_old_templates(
    platform: Platform, tier: str, images: list[TemplateCandidate], resources: Resources, proxmox: Proxmox
) -> dict[str, Machine]:
    """Return the templates that are unpromoted or beyond the retention count by NAME-VMID, with their linked clones.

    Only managed templates in the platform's pool are considered. While any of the pool's VMs is on an offline node, its
    template cannot be determined, so all are retained.
    """
    online = {node.name for node in resources.nodes.values() if node.online}
    if any(row.pool == platform.proxmox.pool and row.node not in online for row in resources.vms):
        return {}
    managed = [
        (found.stamp, found) for found in images
        if found.stamp and found.config.is_template and found.stamp.tier == tier
        and TEMPLATE_TAG in found.config.tags and not found.config.protection
    ]  # fmt: skip
    promoted = {template.built_at for template in _templates(images) if template.promotion is Promotion.DONE}
    counted = promoted & {stamp.built_at for stamp, _ in managed}
    staying = select_newest_builds(counted, templates_to_keep(platform.tiers[tier])) + select_newest_builds(promoted, 1)
    old = [(stamp, found) for stamp, found in managed if stamp.built_at not in staying]
    dependents = _find_dependents(platform, resources, proxmox, [found for _, found in old]) if old else {}
    return {
        (name := f"{found.config.name}-{found.row.vmid}"): Machine(
            name, tier, found.row.vmid, "", exists=True, node=found.row.node, digest=found.config.digest,
            locked=found.config.lock, image=stamp, template=True,
            linked_clones=tuple(dependents.get(found.row.vmid, ())),
        )
        for stamp, found in old
    }  # fmt: skip


def _find_dependents(
    platform: Platform, resources: Resources, proxmox: Proxmox, templates: Collection[TemplateCandidate]
) -> dict[int, list[str]]:
    """Return by VMID the names of the pool's VMs that need a template.

    A linked clone needs its disk. A VM that is retained for rollback needs its whole build, for the clones that follow.
    So does a VM from an unpromoted build: only the template's stamp says that the VM must go.
    """
    builds = {one.row.vmid: format_build(one.config.name, one.stamp.built_at) for one in templates if one.stamp}
    unpromoted = {template.build for template in _templates(templates) if template.promotion is not Promotion.DONE}
    dependents: dict[int, list[str]] = {}
    for row in (row for row in resources.vms if row.pool == platform.proxmox.pool and row.kind == "qemu"):
        config = proxmox.fetch_config(row.node, row.vmid)
        if config is None:
            continue
        needed = {int(vmid) for vmid in BASE.findall(" ".join(config.options.values()))} - {row.vmid}
        if (stamp := read_stamp(config.description)) and (stamp.phase is Phase.KEPT or stamp.image in unpromoted):
            needed |= {vmid for vmid, build in builds.items() if build == stamp.image}
        for vmid in needed:
            dependents.setdefault(vmid, []).append(row.name or f"VM {row.vmid}")
    return dependents
