"""The `os-rollback` command: return to the previous VMs, which are retained for some hours after an OS upgrade."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from thems_jobs.core.facts import Facts, Promotion
from thems_jobs.core.job import Job, StepResult
from thems_jobs.core.machines.image import write_image_stamp
from thems_jobs.core.plan import Action, Plan, Step
from thems_jobs.core.planners.os_rollback import plan_os_rollback
from thems_jobs.core.planners.rolling_upgrade import is_stateful
from thems_jobs.core.schema.platform import ConfigError, Platform
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.inventory.templates import find_images
from thems_jobs.ops.perform import perform


@dataclass(frozen=True)
class Parameters:
    """Options of `os-rollback`. An empty `tiers` selects every tier whose VMs an OS upgrade replaces."""

    tiers: tuple[str, ...] = ()


def validate(platform: Platform, parameters: Parameters) -> list[ConfigError]:
    """Return an error for each tier that cannot be rolled back."""
    able = ", ".join(_list_eligible_tiers(platform))
    return [
        ConfigError("TIERS", repr(name), f"a tier whose VMs an OS upgrade replaces: {able}")
        for name in parameters.tiers
        if name not in _list_eligible_tiers(platform)
    ]


def _list_eligible_tiers(platform: Platform) -> list[str]:
    return [name for name in platform.tiers if not is_stateful(platform, name)]


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Plan the remaining steps until the previous VMs serve traffic again."""
    return plan_os_rollback(platform, facts, parameters.tiers or _list_eligible_tiers(platform))


def perform_steps(
    platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts
) -> Mapping[str, StepResult]:
    """Perform a batch of steps with the same action. Return the results by step key."""
    if steps[0].action is not Action.REVERT_TEMPLATE:
        return perform(platform, clients, steps, facts)
    try:
        for step in steps:
            _revert_template(platform, clients, step.target, int(step.note))
    except ThemsError as error:
        return {step.key: StepResult(error) for step in steps}
    return {step.key: StepResult() for step in steps}


def _revert_template(platform: Platform, clients: Clients, name: str, since: int) -> None:
    """Mark all builds of a template from `since` (Unix time) on as rolled back, so that they are no longer cloned."""
    resources = clients.proxmox.fetch_resources()
    tiers = [tier for tier, declared in platform.tiers.items() if declared.template.name == name]
    images = [image for tier in tiers for image in find_images(platform, tier, resources, clients.proxmox)]
    for found in {image.row.vmid: image for image in images}.values():
        stamp = found.stamp
        if stamp and found.config.is_template and stamp.built_at >= since and stamp.promotion is not Promotion.UNDONE:
            text = write_image_stamp(replace(stamp, promotion=Promotion.UNDONE), found.config.description)
            clients.proxmox.configure(found.row.node, found.row.vmid, found.config.digest, {"description": text})


def job(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Build the job for the runner."""
    return build_job("os-rollback", platform, clients, observe, partial(plan, platform, parameters), perform_steps)
