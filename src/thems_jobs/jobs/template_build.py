"""The `template build` command: build each tier's VM template from its cloud image and Ansible role."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from thems_jobs.clients.ansible import translate_error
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
from thems_jobs.core.machines.identity import TEMPLATE_TAG
from thems_jobs.core.machines.image import (
    choose_image_vmid,
    compute_fresh_since,
    compute_retry_since,
    count_missing_templates,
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
from thems_jobs.core.schema.platform import (
    Platform,
    Tier,
    build_address_options,
    build_hardware_options,
    list_addresses,
)
from thems_jobs.errors import IdentityMismatch, StepFailed, ThemsError, Transient, VmNotFound
from thems_jobs.ops.ansible_vars import collect_secrets, collect_variables
from thems_jobs.ops.binaries import provide_binaries
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.guest_agent import install_guest_agent
from thems_jobs.ops.inventory.addresses import find_build_address, find_build_conflict
from thems_jobs.ops.inventory.observe import query_nodes_directly
from thems_jobs.ops.inventory.ownership import compute_other_usage, is_switched_off
from thems_jobs.ops.inventory.partial_templates import (
    find_partial_templates,
    find_running_build,
    refresh_template_vm,
)
from thems_jobs.ops.inventory.storages import fetch_with_storages
from thems_jobs.ops.inventory.templates import (
    find_image_nodes,
    find_images,
    find_old_templates,
    select_newest_templates,
)
from thems_jobs.ops.migrations import call_on_current_node
from thems_jobs.ops.packages import compare_packages, distribute_package_list, fetch_latest_update_time
from thems_jobs.ops.perform import check_unlocked


@dataclass(frozen=True)
class Pending:
    """The Unix time since which the latest package update has been pending, for each tier that was queried."""

    since: Mapping[str, float] = field(default_factory=dict)


@dataclass(frozen=True)
class Parameters:
    """Options of `template build`. An empty `tiers` selects all.

    `asked_at`: rebuild templates older than this Unix time; None accepts any template that is fresh and up to date.
    `for_upgrade`: build if updates are pending. Only os-upgrade clones the new template until its canary has passed.
    """

    tiers: tuple[str, ...] = ()
    asked_at: float | None = None
    for_upgrade: bool = False


def validate(platform: Platform, parameters: Parameters) -> list[str]:
    """Return a message for each unknown tier."""
    unknown = [tier for tier in parameters.tiers if tier not in platform.tiers]
    return [f"TIERS: found {tier!r}, expected one of {', '.join(platform.tiers)}." for tier in unknown]


def job(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Build the job for the runner."""
    return build_job(
        "template-build", platform, clients, partial(observe, parameters), partial(plan, platform, parameters), perform
    )


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Plan the remaining steps until the selected tiers have current templates."""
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
    """Return the tiers to build templates for, with only one tier per shared template."""
    by_template = dict[str, str]()
    for tier in parameters.tiers or platform.tiers:
        by_template.setdefault(platform.tiers[tier].template.name, tier)
    return [*by_template.values()]


def _since(platform: Platform, parameters: Parameters, tier: str, now: float, updates_at: float | None) -> float:
    asked_at = parameters.asked_at
    return max(compute_fresh_since(platform.tiers[tier], now), updates_at or 0) if asked_at is None else asked_at


# Observation


def observe(
    parameters: Parameters, platform: Platform, clients: Clients, previous: Facts | None, scope: RefreshScope
) -> Facts:
    """Return the current facts, refreshing only the requested scope.

    VMs with a step in progress are not read, so partial changes are never observed. Raise StepFailed if a Proxmox task
    started by this run has failed.
    """
    if previous is None or scope.full:
        return _observe_tiers(platform, parameters, clients, previous, _tiers(platform, parameters))
    facts = replace(previous, at=clients.clock.now())
    names = sorted({*scope.touched, *(step.target for step in scope.waits)} & set(facts.machines))
    refreshed = clients.clock.map_parallel(
        lambda name: refresh_template_vm(platform, clients, facts.machines[name]), names
    )
    machines = dict(zip(names, refreshed, strict=True))
    copied = {m.tier for name, m in machines.items() if facts.machines[name].power == "copying" and not m.run.task}
    ended = {machine.tier for machine in machines.values() if machine.image and not machine.exists}  # or is a template
    facts = replace(facts, machines={**facts.machines, **machines})
    if changed := copied | ended:
        return _observe_tiers(platform, parameters, clients, facts, sorted(changed))
    if scope.touched >= facts.machines.keys() and not scope.last:  # a gate is closed: Proxmox reports freed space late
        return replace(facts, storages=fetch_with_storages(platform, clients.proxmox).storages)
    return facts


def _observe_tiers(
    platform: Platform, parameters: Parameters, clients: Clients, before: Facts | None, tiers: Sequence[str]
) -> Facts:
    """Observe these tiers. Keep the previous facts of the others, which may be in the middle of a step."""
    resources = fetch_with_storages(platform, clients.proxmox)
    if before is None:
        resources = query_nodes_directly(platform, clients, resources)
    record = clients.read_record()
    known = _without_tiers(platform, before, tiers) if before else Facts(clients.clock.now(), record)
    scope = partial(_observe_tier, platform, parameters, clients, resources, record, before)
    parts = [known, *clients.clock.map_parallel(scope, tiers)]
    machines = {name: machine for facts in parts for name, machine in facts.machines.items()}
    off = [Machine(vm.name, "", vm.vmid, "", exists=True) for vm in resources.vms if is_switched_off(platform, vm)]
    return Facts(
        at=clients.clock.now(),
        record=record,
        machines=machines,
        nodes=compute_other_usage(resources, [*machines.values(), *off]),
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
    """Return the facts with these tiers removed."""
    addresses = {address for tier in tiers for address in list_addresses(platform.tiers[tier].network)}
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
    """Observe one tier. A resumable build VM is keyed by the template's name, any other by its VMID."""
    now = clients.clock.now()
    images = [*find_images(platform, tier, resources, clients.proxmox)]
    updates_at = before.get(Pending).since.get(tier) if before else None
    if parameters.for_upgrade and updates_at is None:
        retry_at = compute_retry_since(platform.tiers[tier], select_newest_templates(images), now)
        updates_at = max(retry_at, fetch_latest_update_time(platform, tier, clients, resources))
    since = _since(platform, parameters, tier, now, updates_at)
    # After a template is rejected, do not rebuild with the same packages: wait for an update, a retry or --force.
    newest = select_newest_templates(images, (*Promotion,) if parameters.for_upgrade else (Promotion.DONE,))
    roles = _roles(platform, parameters, tier, clients, newest, since)
    templates = select_current_templates(newest, platform.tiers[tier], roles, since)
    missing = count_missing_templates(platform, platform.tiers[tier], resources.storages, {t.node for t in templates})
    address = find_build_address(platform, tier, resources)
    machines = find_partial_templates(
        platform, tier, parameters.for_upgrade, clients, images, templates, missing, since, roles, address
    )
    begun = any(machine.exists for machine in machines.values())
    if not begun:
        machines |= find_running_build(platform, tier, clients, templates, resources, record)
    for key, old in find_old_templates(platform, tier, images, resources, clients.proxmox).items():
        known = before.machines.get(key) if before else None
        if known and known.run.task:
            machines[key] = known  # being destroyed; `refresh_template_vm` tracks the task
        elif not old.locked:
            machines[key] = old.updated(in_use=known.run.in_use) if known else old
    here = is_shared(platform.tiers[tier], resources.storages)
    needed = not templates or (not here and missing > 0)  # a VM will be started from the image
    taken = find_build_conflict(platform, clients, resources, tier, before is None) if needed and not begun else {}
    image = platform.tiers[tier].template.image or ""
    return Facts(
        now, record, machines=machines, templates={tier: newest} if newest else {},
        image_nodes={image: find_image_nodes(platform, tier, resources, clients.proxmox)} if needed else {},
        taken_addresses=taken,
        configurations={tier: roles}, seen={Pending: Pending({} if updates_at is None else {tier: updates_at})},
    )  # fmt: skip


def _roles(
    platform: Platform, parameters: Parameters, tier_name: str, clients: Clients, newest: Sequence[TemplateImage],
    since: float,
) -> str:  # fmt: skip
    """Return the digest of the Ansible roles that the tier's template must have.

    In an OS upgrade, changed roles alone do not trigger a build for a stateful tier. `provision` applies them in place,
    and an upgrade would take each member out of its cluster needlessly.
    """
    tier = platform.tiers[tier_name]
    for template in newest if parameters.for_upgrade and RULES[tier.role].keeps_data else ():
        if select_current_templates([template], tier, template.roles, since):
            return template.roles
    return get_roles_digest(clients.configurations[tier_name])


# Steps


def perform(platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts) -> Mapping[str, StepResult]:
    """Perform the first step and return its result by step key. These steps are never batched."""
    step = steps[0]
    try:
        if step.action in _PLAYBOOKS:
            return {step.key: _PLAYBOOKS[step.action](platform, clients, facts, step)}
        learned = _EFFECTS[step.action](platform, clients, facts, step)
    except ThemsError as error:
        return {step.key: StepResult(error)}
    return {step.key: StepResult(learned=learned)}


def _verify_identity(clients: Clients, machine: Machine) -> tuple[VmConfig, ImageStamp]:
    """Return the VM's configuration and stamp. Raise IdentityMismatch, VmNotFound, or VmLocked during a backup."""
    config = clients.proxmox.fetch_config(machine.node, machine.vmid)
    if config is None:
        raise VmNotFound(machine.name, f"VM {machine.vmid} is not on {machine.node}.")
    stamp = read_image_stamp(config.description)
    if stamp is None or stamp != machine.image or config.is_template != machine.template:
        raise IdentityMismatch(machine.name, f"VM {machine.vmid} is not the expected VM.", "It was not modified.")
    check_unlocked(machine, config)
    return config, stamp


def _create(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    machine = facts.machines[step.target]
    tier, storage = platform.tiers[machine.tier], platform.tiers[machine.tier].template.storage
    options: dict[str, str | int] = {
        "ostype": "l26",
        **build_hardware_options(tier),
        "agent": "enabled=1",
        "scsihw": "virtio-scsi-single",
        "scsi0": f"{storage}:0,import-from={tier.template.image},discard=on",
        "ide2": f"{storage}:cloudinit",
        "boot": "order=scsi0",
        "serial0": "socket",  # cloud images use it as their console, and some do not boot without it
        **build_address_options(tier.network, machine.address),
        "ciuser": platform.ssh.user,
        "sshkeys": clients.ssh.public_key,
        "ciupgrade": 0,  # bake.yml upgrades: cloud-init reports "done" even without a mirror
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
    """Create a full clone of the template on another node, with the same stamp except for the VMID."""
    machine = facts.machines[step.target]
    tier, template = platform.tiers[machine.tier], facts.templates[machine.tier][0]

    def clone(vmid: int, source: TemplateImage) -> str:
        config = clients.proxmox.fetch_config(source.node, source.vmid)
        if config is None:
            raise VmNotFound(step.target, f"VM {source.vmid} is not on {source.node}.")
        stamp = read_image_stamp(config.description)
        if stamp is None or stamp.vmid != source.vmid:
            raise IdentityMismatch(step.target, f"VM {source.vmid} is not the template.", "It was not modified.")
        return clients.proxmox.clone(
            source, vmid=vmid, name=tier.template.name, pool=platform.proxmox.pool,
            description=write_image_stamp(replace(stamp, vmid=vmid)), target_node=step.node, full=True,
        )  # fmt: skip

    def begin(vmid: int) -> str:
        return call_on_current_node(clients, template, partial(clone, vmid))

    return _with_free_vmid(clients, tier, step, "copying", begin)


def _with_free_vmid(
    clients: Clients, tier: Tier, step: Step, power: str, begin: Callable[[int], str]
) -> Mapping[str, Any]:
    """Start creating a VM with a free VMID. Raise Transient if another client takes the VMID first."""
    vmid = choose_image_vmid(tier, {row.vmid for row in clients.proxmox.fetch_resources().vms})
    if vmid is None:
        raise StepFailed(
            step.target, f"there is no free VMID in {tier.vmids}.", "Widen the tier's vmids.", "vmid-range-exhausted"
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
    """Resize the disk to the tier's size, which linked clones inherit."""
    machine = facts.machines[step.target]
    _verify_identity(clients, machine)
    size_gib = platform.tiers[machine.tier].disk_gib
    return _begun(clients, "growing", clients.proxmox.resize(machine.node, machine.vmid, "scsi0", size_gib))


def _start(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Tag and start the VM. Tagging needs the pool's privileges, which do not apply yet during creation."""
    del platform
    machine = facts.machines[step.target]
    config, _ = _verify_identity(clients, machine)
    if TEMPLATE_TAG not in config.tags:
        tags = ";".join((*config.tags, TEMPLATE_TAG))
        clients.proxmox.configure(machine.node, machine.vmid, config.digest, {"tags": tags})
    return _begun(clients, "starting", clients.proxmox.start(machine.node, machine.vmid))


def _install_agent(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    machine = facts.machines[step.target]
    config, _ = _verify_identity(clients, machine)
    install_guest_agent(clients, machine, config, platform.timeouts.converge_s)
    return {}


def _bake(platform: Platform, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """Install all upgrades, and everything that the tier's VMs have in common."""
    machine, roles = facts.machines[step.target], facts.configurations[facts.machines[step.target].tier]
    _verify_identity(clients, machine)
    variables = {
        **collect_variables(platform, machine.tier), **collect_secrets(platform, machine.tier),
        **provide_binaries(platform, machine.tier, clients.binaries, baking=True), "thems_roles_digest": roles,
    }  # fmt: skip
    _expect_done(clients, step, clients.ansible.bake({machine.name: (machine.address, machine.host_key)}, variables))
    is_upgrade = machine.image and machine.image.promotion is Promotion.PENDING
    message = compare_packages(platform, clients, machine) if is_upgrade else ""
    _stamp(clients, machine, TemplateStage.BAKED, roles=roles)
    return StepResult(message=message)


def _seal(platform: Platform, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """Remove the VM's identity. SSH login is impossible afterwards: stamp it first, and retry only the last stamp."""
    machine, tier = facts.machines[step.target], platform.tiers[facts.machines[step.target].tier]
    copied = facts.templates[machine.tier][0].built_at if machine.name != tier.template.name else 0
    built_at = machine.run.sealed_as_of or copied or clients.clock.now()  # a copy is as old as the original
    if not machine.run.sealed_as_of:
        _verify_identity(clients, machine)
        if RULES[tier.role].keeps_data and not copied:
            distribute_package_list(platform, clients, machine, format_build(tier.template.name, built_at))
        machine = replace(machine, image=_stamp(clients, machine, TemplateStage.SEALING))
        _expect_done(clients, step, clients.ansible.seal({machine.name: (machine.address, machine.host_key)}))
    try:
        _stamp(clients, machine, TemplateStage.SEALED, built_at=built_at)
    except ThemsError as error:
        return StepResult(error, {"sealed_as_of": built_at})
    return StepResult()


def _expect_done(clients: Clients, step: Step, errors: Mapping[str, str]) -> None:
    for error in errors.values():
        raise translate_error(step.target, error, clients.ansible.log_hint, f"{step.action}-failed")


def _stamp(clients: Clients, machine: Machine, stage: TemplateStage, **changes: Any) -> ImageStamp:
    """Store the build stage in the VM's description and return the new stamp."""
    config, stamp = _verify_identity(clients, machine)
    stamp = replace(stamp, making=stage, **changes)
    inherited = sorted({"ipconfig0", "nameserver", "sshkeys"} & config.options.keys())  # not for clones
    clients.proxmox.configure(
        machine.node, machine.vmid, config.digest, {"description": write_image_stamp(stamp, config.description)},
        delete=inherited if stage is TemplateStage.SEALED else (),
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
    """Destroy an abandoned build VM or an old template, but never the current template."""
    machine = facts.machines[step.target]
    config, _ = _verify_identity(clients, machine)
    if machine.template:
        _expect_old(platform, clients, machine, config)
    return _begun(clients, "destroying", clients.proxmox.destroy(machine.node, machine.vmid))


def _expect_old(platform: Platform, clients: Clients, machine: Machine, config: VmConfig) -> None:
    """Raise IdentityMismatch unless pool, name, tag and age confirm that this is an old managed template."""
    resources, name = clients.proxmox.fetch_resources(), platform.tiers[machine.tier].template.name
    row = next((row for row in resources.vms if row.vmid == machine.vmid), None)
    newest = select_newest_templates(find_images(platform, machine.tier, resources, clients.proxmox))
    managed = row is not None and is_image(platform, machine.vmid, row.pool, config.description)
    tagged = config.name == name and TEMPLATE_TAG in config.tags and not config.protection
    if not managed or not tagged or machine.vmid in {template.vmid for template in newest} or not newest:
        raise IdentityMismatch(
            machine.name, f"VM {machine.vmid} is no longer an old managed template.", "It was not modified."
        )


_PLAYBOOKS = {Action.BAKE: _bake, Action.SEAL: _seal}
_EFFECTS: Mapping[Action, Callable[[Platform, Clients, Facts, Step], Mapping[str, Any]]] = {
    Action.CREATE: _create,
    Action.COPY: _copy,
    Action.RESIZE_DISK: _resize_disk,
    Action.START: _start,
    Action.INSTALL_AGENT: _install_agent,
    Action.STOP: _stop,
    Action.CONVERT: _convert,
    Action.DESTROY: _destroy,
}
