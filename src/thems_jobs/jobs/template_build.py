"""template build: build the templates that machines are cloned from, from each tier's image and Ansible role."""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from thems_jobs.clients.proxmox import Resources, VmConfig
from thems_jobs.core.config_digest import get_roles_digest
from thems_jobs.core.facts import (
    Facts,
    ImageStamp,
    Machine,
    Promotion,
    TemplateImage,
    TemplateStage,
    Unknown,
    format_build,
)
from thems_jobs.core.job import Job, RefreshScope, StepResult
from thems_jobs.core.machines.image import (
    COPIES,
    choose_image_vmid,
    compute_fresh_since,
    format_copy_name,
    get_build_address,
    is_image,
    is_shared,
    read_image_stamp,
    select_current_templates,
    write_image_stamp,
)
from thems_jobs.core.machines.template import plan_builds
from thems_jobs.core.plan import Action, Plan, Step
from thems_jobs.core.record import Record
from thems_jobs.core.roles.registry import RULES
from thems_jobs.core.schema.platform import Platform, Tier, build_hardware_options
from thems_jobs.errors import IdentityMismatch, StepFailed, ThemsError, Transient
from thems_jobs.ops.ansible_vars import collect_secrets, collect_variables
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.inventory.ownership import compute_other_usage
from thems_jobs.ops.inventory.partial_templates import (
    find_partial_templates,
    find_running_build,
    observe_partial_template,
)
from thems_jobs.ops.inventory.templates import (
    TAG,
    find_image_nodes,
    find_images,
    find_old_templates,
    select_newest_templates,
)
from thems_jobs.ops.packages import distribute_package_list, fetch_latest_update_time

IN_USE = re.compile(r"base volume '.*' is still in use")  # Proxmox' message when it refuses before removing anything


@dataclass(frozen=True)
class Pending:
    """By tier: since when the latest upgrade has been pending on its machines, if they were asked."""

    since: Mapping[str, float] = field(default_factory=dict)


@dataclass(frozen=True)
class Parameters:
    """An empty `tiers` means all.

    `asked_at`: build new templates unless they are newer than this; None accepts any that is fresh and up to date.
    `for_upgrade`: build one if updates are pending. Only os-upgrade clones from it until its first machine has passed.
    """

    tiers: tuple[str, ...] = ()
    asked_at: float | None = None
    for_upgrade: bool = False


def validate(platform: Platform, parameters: Parameters) -> list[str]:
    """Given parameters, return a sentence for each mistake in them."""
    unknown = [tier for tier in parameters.tiers if tier not in platform.tiers]
    return [f"Unknown tier {tier!r}: the platform has {', '.join(platform.tiers)}." for tier in unknown]


def job(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Given a platform and its clients, return the job for the runner."""
    return build_job(
        "template-build", platform, clients, partial(observe, parameters), partial(plan, platform, parameters), perform
    )


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Given the facts, return the remaining steps until there are such templates."""
    updates_at = facts.get(Pending).since
    since = {
        tier: _since(platform, parameters, tier, facts.at, updates_at.get(tier))
        for tier in _tiers(platform, parameters)
    }
    remaining = plan_builds(platform, since, facts)
    note = str(Promotion.PENDING) if parameters.for_upgrade else ""
    steps = tuple(replace(step, note=note) if step.action is Action.CREATE else step for step in remaining.steps)
    return replace(remaining, steps=steps)


def _tiers(platform: Platform, parameters: Parameters) -> list[str]:
    """Return the tiers whose templates to build. Tiers that share one need it once."""
    by_template = dict[str, str]()
    for tier in parameters.tiers or platform.tiers:
        by_template.setdefault(platform.tiers[tier].template.name, tier)
    return [*by_template.values()]


def _since(platform: Platform, parameters: Parameters, tier: str, now: float, updates_at: float | None) -> float:
    asked_at = parameters.asked_at
    return max(compute_fresh_since(platform.tiers[tier], now), updates_at or 0) if asked_at is None else asked_at


# Looking


def observe(
    parameters: Parameters, platform: Platform, clients: Clients, previous: Facts | None, look: RefreshScope
) -> Facts:
    """Given the previous facts and what to look at again, return the current facts.

    While a step is under way and there is nothing to wait for, read nothing, so that its changes are not seen
    half-done. Raise EffectFailed if a task that this run started has failed.
    """
    if previous is None or look.full:
        return _observe_tiers(platform, parameters, clients, previous, _tiers(platform, parameters))
    facts = replace(previous, at=clients.clock.now())
    names = sorted({*look.touched, *(step.target for step in look.waits)} & set(facts.machines))
    seen_again = clients.clock.map_parallel(
        lambda name: _refresh_machine(platform, clients, facts.machines[name]), names
    )
    machines = dict(zip(names, seen_again, strict=True))
    copied = {m.tier for name, m in machines.items() if facts.machines[name].power == "copying" and not m.run.task}
    ended = {machine.tier for machine in machines.values() if machine.image and not machine.exists}  # or is a template
    facts = replace(facts, machines={**facts.machines, **machines})
    if changed := copied | ended:
        return _observe_tiers(platform, parameters, clients, facts, sorted(changed))
    return facts


def _observe_tiers(
    platform: Platform, parameters: Parameters, clients: Clients, before: Facts | None, tiers: Sequence[str]
) -> Facts:
    """Look at everything that concerns these tiers. What is known of the others stays: they may be half changed."""
    resources, record = clients.proxmox.fetch_resources(), clients.read_record()
    known = _without_tiers(platform, before, tiers) if before else Facts(clients.clock.now(), record)
    look = partial(_observe_tier, platform, parameters, clients, resources, record, before)
    parts = [known, *clients.clock.map_parallel(look, tiers)]
    machines = {name: machine for facts in parts for name, machine in facts.machines.items()}
    return Facts(
        at=clients.clock.now(),
        record=record,
        machines=machines,
        nodes=compute_other_usage(resources, machines.values()),
        storages=resources.storages,
        templates={tier: templates for facts in parts for tier, templates in facts.templates.items()},
        image_nodes={image: nodes for facts in parts for image, nodes in facts.image_nodes.items()},
        taken_vmids=frozenset(row.vmid for row in resources.vms),
        taken_addresses={address: what for facts in parts for address, what in facts.taken_addresses.items()},
        quorate=clients.proxmox.is_quorate(),
        configurations={
            **clients.configurations,
            **{tier: roles for facts in parts for tier, roles in facts.configurations.items()},
        },
        seen={Pending: Pending({tier: at for facts in parts for tier, at in facts.get(Pending).since.items()})},
    )


def _without_tiers(platform: Platform, facts: Facts, tiers: Sequence[str]) -> Facts:
    """Return the facts without those about these tiers."""
    addresses = {get_build_address(platform.tiers[tier]) for tier in tiers}
    return replace(
        facts,
        machines={name: machine for name, machine in facts.machines.items() if machine.tier not in tiers},
        templates={tier: templates for tier, templates in facts.templates.items() if tier not in tiers},
        taken_addresses={at: what for at, what in facts.taken_addresses.items() if at not in addresses},
    )


def _observe_tier(
    platform: Platform, parameters: Parameters, clients: Clients, resources: Resources, record: Record | Unknown,
    before: Facts | None, tier: str,
) -> Facts:  # fmt: skip
    """Return what concerns one tier. VMs that cannot be finished are listed by id, one that can be by the template's
    name."""
    now, address = clients.clock.now(), get_build_address(platform.tiers[tier])
    images = [*find_images(platform, tier, resources, clients.proxmox)]
    updates_at = before.get(Pending).since.get(tier) if before else None
    if parameters.for_upgrade and updates_at is None:
        updates_at = fetch_latest_update_time(platform, tier, clients, resources)
    since = _since(platform, parameters, tier, now, updates_at)
    # Once a template was rejected, do not build the same packages again: wait for the next upgrade, or for --anew.
    newest = select_newest_templates(images, (*Promotion,) if parameters.for_upgrade else (Promotion.DONE,))
    roles = _roles(platform, parameters, tier, clients, newest, since)
    templates = select_current_templates(newest, platform.tiers[tier], roles, since)
    machines = find_partial_templates(platform, tier, parameters.for_upgrade, clients, images, templates, since, roles)
    begun = any(machine.exists for machine in machines.values())
    if not begun:
        machines |= find_running_build(platform, tier, clients, templates, resources, record)
    for key, old in find_old_templates(platform, tier, images, resources, clients.proxmox).items():
        known = before.machines.get(key) if before else None
        if known and known.run.task:
            machines[key] = known  # it is being removed, which `_again` follows
        elif not old.locked:
            machines[key] = old.updated(in_use=known.run.in_use) if known else old
    here = is_shared(platform.tiers[tier], resources.storages)
    needed = not templates or (not here and len(templates) < COPIES)  # a machine will be started from the image
    # On a second look, only our own machine can have just left the address.
    knock = clients.ssh.is_reachable if before else clients.ssh.is_reachable_after_arp
    taken = needed and not begun and knock(address)
    image = platform.tiers[tier].template.image or ""
    return Facts(
        now, record, machines=machines, templates={tier: newest} if newest else {},
        image_nodes={image: find_image_nodes(platform, tier, resources, clients.proxmox)} if needed else {},
        taken_addresses={address: "a machine answers there"} if taken else {},
        configurations={tier: roles}, seen={Pending: Pending({} if updates_at is None else {tier: updates_at})},
    )  # fmt: skip


def _refresh_machine(platform: Platform, clients: Clients, machine: Machine) -> Machine:
    """Given a machine, return its current state. Raise EffectFailed if the task that we were waiting for has failed."""
    if machine.run.task:
        task = clients.proxmox.fetch_task(machine.run.task)
        if task.ended_at is None:
            return machine
        if machine.template and IN_USE.search(task.error):
            return machine.updated(task="", power="", in_use="a VM that is not ours still depends on it")
        if task.error:
            raise StepFailed(
                machine.name, f"{task.kind} of VM {machine.vmid} on {task.node} failed: {task.error}.",
                "Read the task's log in Proxmox, fix the cause and run the same command again.", "task-failed",
            )  # fmt: skip
        if machine.power == "copying":
            return machine.updated(task="", power="")
        machine = machine.updated(task="", power="")
    config = clients.proxmox.fetch_config(machine.node, machine.vmid) if machine.vmid else None
    pool = platform.proxmox.pool  # where it was created; only an administrator can move it elsewhere
    if machine.template and config and config.is_template:
        return replace(machine, locked=config.lock)
    if config is None or config.is_template or not is_image(platform, machine.vmid, pool, config.description):
        return replace(machine, exists=False, running=False, locked="", power="")
    return observe_partial_template(clients, machine, config, read_image_stamp(config.description))


def _roles(
    platform: Platform, parameters: Parameters, tier_name: str, clients: Clients, newest: Sequence[TemplateImage],
    since: float,
) -> str:  # fmt: skip
    """Return from which roles a tier's template is to be made.

    For an OS upgrade, new roles alone are no reason to build one if its machines keep data: `provision` brings them the
    roles where they are, and each would leave its cluster for nothing.
    """
    tier = platform.tiers[tier_name]
    for template in newest if parameters.for_upgrade and RULES[tier.role].keeps_data else ():
        if select_current_templates([template], tier, template.roles, since):
            return template.roles
    return get_roles_digest(clients.configurations[tier_name])


# Doing


def perform(platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts) -> Mapping[str, StepResult]:
    """Given a step, carry it out and return the result."""
    step = steps[0]
    try:
        learned = _EFFECTS[step.action](platform, clients, facts, step)
    except ThemsError as error:
        return {step.key: StepResult(error)}
    return {step.key: StepResult(learned=learned)}


def _verify_identity(clients: Clients, machine: Machine) -> tuple[VmConfig, ImageStamp]:
    """Given a machine, return its current configuration. Raise IdentityMismatch if it is not the VM that we made."""
    config = clients.proxmox.fetch_config(machine.node, machine.vmid)
    if config is None:
        raise Transient(machine.name, f"VM {machine.vmid} does not exist.")
    stamp = read_image_stamp(config.description)
    if stamp is None or stamp != machine.image or config.is_template != machine.template:
        raise IdentityMismatch(machine.name, f"VM {machine.vmid} is not the one we saw before.", "It was left alone.")
    return config, stamp


def _create(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    machine = facts.machines[step.target]
    tier, storage = platform.tiers[machine.tier], platform.tiers[machine.tier].template.storage
    gateway = f",gw={tier.network.gateway}" if tier.network.gateway else ""
    options: dict[str, str | int] = {
        "ostype": "l26",
        **build_hardware_options(tier),
        "agent": "enabled=1",
        "scsihw": "virtio-scsi-single",
        "scsi0": f"{storage}:0,import-from={tier.template.image}",
        "ide2": f"{storage}:cloudinit",
        "boot": "order=scsi0",
        "serial0": "socket",  # cloud images use it as their console, and some do not boot without it
        "ipconfig0": f"ip={machine.address}/{tier.network.prefix}{gateway}",
        "ciuser": platform.ssh.user,
        "sshkeys": clients.ssh.public_key,
        "ciupgrade": 1,
    }

    def begin(vmid: int) -> str:
        source = tier.template.image or ""
        promotion = Promotion(step.note)
        stamp = ImageStamp(
            platform.name, tier.template.name, vmid, machine.tier, TemplateStage.MADE, built_at=clients.clock.now(),
            source=source, promotion=promotion,
        )  # fmt: skip
        return clients.proxmox.create(
            step.node, vmid, name=tier.template.name, pool=platform.proxmox.pool,
            description=write_image_stamp(stamp), options=options,
        )  # fmt: skip

    return _with_free_vmid(clients, tier, step, "creating", begin)


def _copy(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Make a full clone of the template on another node. Its stamp is the same except for the id."""
    machine = facts.machines[step.target]
    tier, template = platform.tiers[machine.tier], facts.templates[machine.tier][0]
    config = clients.proxmox.fetch_config(template.node, template.vmid)
    stamp = read_image_stamp(config.description) if config else None
    if stamp is None or stamp.vmid != template.vmid:
        raise IdentityMismatch(
            step.target, f"VM {template.vmid} is not the template we saw before.", "It was left alone."
        )

    def begin(vmid: int) -> str:
        return clients.proxmox.clone(
            template, vmid=vmid, name=tier.template.name, pool=platform.proxmox.pool,
            description=write_image_stamp(replace(stamp, vmid=vmid)), target_node=step.node, full=True,
        )  # fmt: skip

    return _with_free_vmid(clients, tier, step, "copying", begin)


def _with_free_vmid(
    clients: Clients, tier: Tier, step: Step, power: str, begin: Callable[[int], str]
) -> Mapping[str, Any]:
    """Start creating a VM with a free id. Raise Transient if somebody else takes the id first."""
    vmid = choose_image_vmid(tier, {row.vmid for row in clients.proxmox.fetch_resources().vms})
    if vmid is None:
        raise StepFailed(
            step.target, f"there is no free id in {tier.vmids}.", "Widen the tier's vmids.", "vmids-used-up"
        )
    try:
        task = begin(vmid)
    except StepFailed as error:
        if error.reference == "vmid-taken":
            raise Transient(step.target, error.detail) from error
        raise
    return {"vmid": vmid, "node": step.node, **_begun(clients, power, task)}


def _begun(clients: Clients, power: str, task: str) -> dict[str, Any]:
    return {"power": power, "task": task, "task_at": clients.clock.now()}


def _resize_disk(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Enlarge the disk to the size for machines, which linked clones inherit."""
    machine = facts.machines[step.target]
    _verify_identity(clients, machine)
    size_gib = platform.tiers[machine.tier].disk_gib
    return _begun(clients, "growing", clients.proxmox.resize(machine.node, machine.vmid, "scsi0", size_gib))


def _start(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Tag and start it. We may tag it only once it is in our pool, which it is not when it is created."""
    del platform
    machine = facts.machines[step.target]
    config, _ = _verify_identity(clients, machine)
    if TAG not in config.tags:
        clients.proxmox.configure(machine.node, machine.vmid, config.digest, {"tags": TAG})
    return _begun(clients, "starting", clients.proxmox.start(machine.node, machine.vmid))


def _bake(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Install everything that machines of the tier share."""
    machine, roles = facts.machines[step.target], facts.configurations[facts.machines[step.target].tier]
    variables = {
        **collect_variables(platform, machine.tier), **collect_secrets(platform, machine.tier), "thems_roles_digest": roles
    }  # fmt: skip
    _expect_done(clients, step, clients.ansible.bake({machine.name: (machine.address, machine.host_key)}, variables))
    _stamp(clients, machine, TemplateStage.BAKED, roles=roles)
    return {}


def _seal(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Remove its identity. Record that first, because afterwards nobody can log in to see how far this got."""
    machine, tier = facts.machines[step.target], platform.tiers[facts.machines[step.target].tier]
    copied = facts.templates[machine.tier][0].built_at if machine.name == format_copy_name(tier) else 0
    built_at = copied or clients.clock.now()  # a copy is as old as the original
    if RULES[tier.role].keeps_data and not copied:
        distribute_package_list(platform, clients, machine, format_build(tier.template.name, built_at))
    machine = replace(machine, image=_stamp(clients, machine, TemplateStage.SEALING))
    _expect_done(clients, step, clients.ansible.seal({machine.name: (machine.address, machine.host_key)}))
    _stamp(clients, machine, TemplateStage.SEALED, built_at=built_at)
    return {}


def _expect_done(clients: Clients, step: Step, errors: Mapping[str, str]) -> None:
    for error in errors.values():
        raise StepFailed(step.target, f"{error}.", clients.ansible.log_hint, f"{step.action}-failed")


def _stamp(clients: Clients, machine: Machine, making: TemplateStage, **changes: Any) -> ImageStamp:
    """Write to the VM's description how far along it is, and return its stamp."""
    config, stamp = _verify_identity(clients, machine)
    stamp = replace(stamp, making=making, **changes)
    clients.proxmox.configure(
        machine.node, machine.vmid, config.digest, {"description": write_image_stamp(stamp)},
        delete=["ipconfig0"] if making is TemplateStage.SEALED else (),  # a clone must not start with this address
    )  # fmt: skip
    return stamp


def _stop(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    machine = facts.machines[step.target]
    _verify_identity(clients, machine)
    task = clients.proxmox.shutdown(machine.node, machine.vmid, platform.timeouts.stop_s / 2)
    return _begun(clients, "stopping", task)


def _convert(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    del platform
    machine = facts.machines[step.target]
    _verify_identity(clients, machine)
    return _begun(clients, "converting", clients.proxmox.convert_to_template(machine.node, machine.vmid))


def _destroy(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Remove a leftover of an earlier build, or an old template, but never the one that machines are cloned from."""
    machine = facts.machines[step.target]
    config, _ = _verify_identity(clients, machine)
    if machine.template:
        _expect_old(platform, clients, machine, config)
    return _begun(clients, "destroying", clients.proxmox.destroy(machine.node, machine.vmid))


def _expect_old(platform: Platform, clients: Clients, machine: Machine, config: VmConfig) -> None:
    """Raise IdentityMismatch unless pool, name, tag and age still show that this is an old template of ours."""
    resources, name = clients.proxmox.fetch_resources(), platform.tiers[machine.tier].template.name
    row = next((row for row in resources.vms if row.vmid == machine.vmid), None)
    newest = select_newest_templates(find_images(platform, machine.tier, resources, clients.proxmox))
    ours = row is not None and is_image(platform, machine.vmid, row.pool, config.description)
    tagged = config.name == name and TAG in config.tags and not config.protection
    if not ours or not tagged or machine.vmid in {template.vmid for template in newest} or not newest:
        raise IdentityMismatch(
            machine.name, f"VM {machine.vmid} is no longer an old template of ours.", "It was left alone."
        )


_EFFECTS: Mapping[Action, Callable[[Platform, Clients, Facts, Step], Mapping[str, Any]]] = {
    Action.CREATE: _create,
    Action.COPY: _copy,
    Action.GROW: _resize_disk,
    Action.START: _start,
    Action.BAKE: _bake,
    Action.SEAL: _seal,
    Action.STOP: _stop,
    Action.CONVERT: _convert,
    Action.DESTROY: _destroy,
}
