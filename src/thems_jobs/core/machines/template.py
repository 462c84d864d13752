"""Planning of template builds: the remaining steps until tiers have a current template and a copy of it.

A template can be cloned only while its node is online, so each gets a copy on a second node: a full clone if the nodes
share the storage, otherwise a second build. Old templates are removed once nothing depends on them.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from thems_jobs.core.facts import Facts, Machine, Storage, TemplateStage
from thems_jobs.core.machines import gates
from thems_jobs.core.machines.capacity import check_capacity, compute_free_capacity, get_free_storage_mib, place
from thems_jobs.core.machines.image import (
    COPIES,
    choose_image_vmid,
    format_copy_name,
    get_build_address,
    is_shared,
    select_current_templates,
    select_newest_builds,
)
from thems_jobs.core.machines.lifecycle import describe_boot_wait
from thems_jobs.core.plan import Action, Change, Plan, Refusal, Step, Wait, add_predecessors, chain
from thems_jobs.core.schema.platform import Platform, Tier


def plan_builds(platform: Platform, since: Mapping[str, float], facts: Facts) -> Plan:
    """Plan the template builds of several tiers. `since` maps each tier to the earliest acceptable build time.

    The builds run in parallel. Those that do not fit on the nodes beside the others run after them.
    """
    parts, left = list[Plan](), facts
    for tier, at in since.items():
        part = plan_build(platform, tier, at, left)
        if any(refusal.reference == "node-capacity" for refusal in part.refusals):
            own = {name: machine for name, machine in facts.machines.items() if machine.tier == tier}
            part = plan_build(platform, tier, at, replace(left, machines=own))
            others = _last_step_keys(*parts)
            part = replace(
                part, steps=tuple(step if step.after else add_predecessors(step, others) for step in part.steps)
            )
        parts.append(part)
        left = _subtract_capacity(platform, left, part)
    return _merge_plans(parts)


def _subtract_capacity(platform: Platform, facts: Facts, part: Plan) -> Facts:
    """Return the facts with the CPU, memory and storage for one tier's build subtracted."""
    nodes = {step.target: step.node for step in part.steps if step.action is Action.CREATE}
    coming = [facts.machines[step.target] for step in part.steps if step.action is Action.AWAIT_CREATE]
    machines = {m.name: replace(m, exists=True, node=nodes.get(m.name, m.node)) for m in coming}
    used_mib = Counter[str]()
    for step in part.steps:
        if step.action in (Action.CREATE, Action.COPY):
            tier = platform.tiers[facts.machines[step.target].tier]
            used_mib[tier.template.storage] += tier.disk_gib * 1024
    storages = tuple(replace(storage, free_mib=storage.free_mib - used_mib[storage.name]) for storage in facts.storages)
    return replace(facts, machines={**facts.machines, **machines}, storages=storages)


def _merge_plans(parts: Iterable[Plan]) -> Plan:
    """Merge plans into one, dropping duplicate refusals."""
    parts = [*parts]
    return Plan(
        tuple(step for part in parts for step in part.steps),
        tuple(dict.fromkeys(refusal for part in parts for refusal in part.refusals)),
        tuple(change for part in parts for change in part.changes),
        warnings=tuple(warning for part in parts for warning in part.warnings),
    )


def plan_build(platform: Platform, tier_name: str, since: float, facts: Facts) -> Plan:
    """Plan a template with the current configuration, built at or after `since`, and its copy on a second node."""
    tier = platform.tiers[tier_name]
    templates = select_current_templates(
        facts.templates.get(tier_name, ()), tier, facts.configurations.get(tier_name, ""), since
    )
    homes = {template.node for template in templates}
    mine = [machine for machine in facts.machines.values() if machine.tier == tier_name]
    parts = [_plan_leftover_removal(platform, tier, mine)]
    if not templates:
        parts.append(_plan_original(platform, tier_name, facts, _last_step_keys(parts[-1])))
        homes = {parts[-1].changes[0].node}
    parts.append(_plan_copy(platform, tier_name, facts, homes, _last_step_keys(parts[-1])))
    parts.append(_plan_pruning(platform, mine, 1 if templates else 0, _last_step_keys(*parts)))
    plan = _merge_plans(parts)
    refusals = gates.check_quorum(facts) + gates.check_record(platform, facts) if plan.steps else []
    return replace(plan, refusals=(*refusals, *plan.refusals))


def _last_step_keys(*parts: Plan) -> frozenset[str]:
    """Return the keys of the steps in these plans that no other step waits for."""
    steps = [step for part in parts for step in part.steps]
    return frozenset(step.key for step in steps) - {key for step in steps for key in step.after}


def _plan_leftover_removal(platform: Platform, tier: Tier, machines: Iterable[Machine]) -> Plan:
    """Plan the removal of abandoned, unfinished templates. They may occupy the IP address for the next build."""
    names = (tier.template.name, format_copy_name(tier))
    left = [m for m in machines if m.exists and not m.template and m.name not in names]
    changes = tuple(Change("remove", m.name, m.node, "left over from an earlier build") for m in left)
    return Plan(tuple(step for machine in left for step in _plan_destroy(platform, machine)), changes=changes)


def _plan_original(platform: Platform, tier_name: str, facts: Facts, after: frozenset[str]) -> Plan:
    """Plan to build a new template, or to finish one, after the steps named in `after`."""
    tier = platform.tiers[tier_name]
    machine = facts.machines[tier.template.name]
    if _has_begun(machine):
        node, refusals = machine.node, list[Refusal]()
    else:
        nodes = place(tier, 1, compute_free_capacity(platform, facts, tier_name, {}, within=_build_nodes(tier, facts)))
        node, refusals = nodes[0] if nodes else "", _check_prerequisites(tier_name, tier, facts, len(nodes))
    kind, why = ("finish", "an earlier run left it unfinished") if machine.exists else ("create", "a new template")
    steps = _plan_build_steps(platform, machine, tier, node, facts.configurations.get(tier_name, ""), after)
    return Plan(steps, tuple(refusals), (Change(kind, machine.name, node, why),))


def _plan_copy(platform: Platform, tier_name: str, facts: Facts, homes: Collection[str], after: frozenset[str]) -> Plan:
    """Plan a template's copy on a second node, or return a warning why that is not possible."""
    tier = platform.tiers[tier_name]
    machine, home = facts.machines[format_copy_name(tier)], min(homes)
    if len(homes) >= COPIES or len(platform.proxmox.nodes) < COPIES or not home:
        return Plan()
    node = machine.node if _has_begun(machine) else _copy_node(platform, tier_name, facts, home)
    if not node:
        lacks = f"free space on {tier.template.storage}"
        lacks += "" if is_shared(tier, facts.storages) else f" and {tier.template.image}"
        alone = f"Template {tier.template.name} is only on {home}, and cannot be cloned while that node is down"
        return Plan(warnings=(f"{alone}: no other online node has {lacks}. The next build adds the copy.",))
    if machine.exists or not is_shared(tier, facts.storages):
        steps = _plan_build_steps(platform, machine, tier, node, facts.configurations.get(tier_name, ""), after)
    else:
        begin = [] if machine.power == "copying" else [Step(Action.COPY, machine.name, node=node)]
        wait = _wait(Action.AWAIT_COPY, machine.name, "Proxmox is copying it", platform.timeouts.clone_s)
        steps = chain([*begin, wait, *_plan_conversion(platform, machine)], after)
    return Plan(steps, changes=(Change("create", machine.name, node, f"to be cloned while {home} is down"),))


def _copy_node(platform: Platform, tier_name: str, facts: Facts, home: str) -> str:
    """Return the node for the copy of a template on `home`, or "" if there is none."""
    tier = platform.tiers[tier_name]
    if not is_shared(tier, facts.storages):
        free = compute_free_capacity(platform, facts, tier_name, {}, within=_build_nodes(tier, facts) - {home})
        return next(iter(place(tier, 1, free)), "")
    first = facts.machines[tier.template.name]
    disks = (
        1 if _has_begun(first) or home in {template.node for template in facts.templates.get(tier_name, ())} else COPIES
    )
    if (get_free_storage_mib(facts.storages, tier.template.storage) or 0) < disks * tier.disk_gib * 1024:
        return ""
    with_storage = {s.node for s in facts.storages if s.name == tier.template.storage and s.active} - {home}
    free = compute_free_capacity(
        platform, facts, tier_name, {}, within=with_storage
    )  # it never runs, so any node will do
    return max(free, key=lambda capacity: capacity.memory_mib).node if free else ""


def _build_nodes(tier: Tier, facts: Facts) -> frozenset[str]:
    """Return the nodes that have both the image and the storage for a template."""
    return facts.image_nodes.get(tier.template.image or "", frozenset()) & {
        s.node for s in facts.storages if s.name == tier.template.storage and s.active
    }


def _plan_pruning(platform: Platform, machines: Iterable[Machine], staying: int, after: frozenset[str]) -> Plan:
    """Plan to keep the newest `staying` builds and remove older ones without linked clones. Warn if that failed."""
    templates = [(m, m.image.built_at) for m in machines if m.exists and m.template and m.image]
    stay = select_newest_builds((built_at for _, built_at in templates), staying)
    templates.sort(key=lambda pair: -pair[1])
    old = [machine for machine, built_at in templates if built_at not in stay and not machine.linked_clones]
    gone = [machine for machine in old if not machine.run.in_use]
    return Plan(
        tuple(step for machine in gone for step in _plan_destroy(platform, machine, after)),
        changes=tuple(Change("remove", m.name, m.node, "an old template that no VM depends on") for m in gone),
        warnings=tuple(f"Template VM {m.vmid} is kept: {m.run.in_use}." for m in old if m.run.in_use),
    )


def _check_prerequisites(name: str, tier: Tier, facts: Facts, placed: int) -> list[Refusal]:
    """Check that a build has a cloud image, node capacity, storage, a free VMID and a free IP address."""
    address, refusals = get_build_address(tier), _check_image(name, tier, facts)
    if not refusals:
        refusals = check_capacity(name, tier, 1, placed, facts)
    free_mib = get_free_storage_mib(facts.storages, tier.template.storage) or 0
    if free_mib < tier.disk_gib * 1024:
        refusals.append(
            Refusal(
                "storage-full", f"storage {tier.template.storage}", f"{free_mib // 1024} GiB free",
                f"{tier.disk_gib} GiB for the template", "Free some space or enlarge the storage.",
            )
        )  # fmt: skip
    if choose_image_vmid(tier, facts.taken_vmids) is None:
        refusals.append(
            Refusal(
                "vmid-range-exhausted", f"tier {name}", f"no free VMID in {tier.vmids}", "one for the template",
                "Remove templates that no VM depends on, or widen the tier's vmids.",
            )
        )  # fmt: skip
    if address in facts.taken_addresses:
        refusals.append(
            Refusal(
                "ip-range-exhausted", f"tier {name}", f"{address}: {facts.taken_addresses[address]}",
                "the tier's last address free while a template is built", "Free it, or widen the tier's range.",
            )
        )  # fmt: skip
    return refusals


def _check_image(name: str, tier: Tier, facts: Facts) -> list[Refusal]:
    """Check that an online node has the cloud image. Local storage is separate on each node."""
    image = tier.template.image
    if image is None:
        remedy = f"Set tiers.{name}.template.image in the platform file."
        return [Refusal("image-missing", f"tier {name}", "no image declared", "a volume to build from", remedy)]
    if _build_nodes(tier, facts):
        return []
    return [
        Refusal(
            "image-missing", f"tier {name}", f"no online node has {image}",
            f"it on a node with access to storage {tier.template.storage}",
            describe_image_remedy(image, facts.storages),
        )
    ]  # fmt: skip


def describe_image_remedy(image: str, storages: Iterable[Storage]) -> str:
    """Return the fix for a cloud image that no node has. On a fresh Proxmox VE, no storage allows `import` content."""
    name = image.partition(":")[0]
    kinds = {kind for storage in storages if storage.name == name for kind in storage.content}
    upload = f"Download a cloud image with a guest agent to storage {name}, as {image}."
    if not kinds or "import" in kinds:
        return upload
    return f"Allow images on {name}: pvesm set {name} --content {','.join(sorted({*kinds, 'import'}))}. {upload}"


def _has_begun(machine: Machine) -> bool:
    """Return whether the build of this template has started."""
    return machine.exists or machine.power in ("creating", "copying")


def _wait(action: Action, name: str, reason: str, deadline_s: float) -> Step:
    return Step(action, name, wait=Wait(reason, 1.0, deadline_s))


def _plan_destroy(platform: Platform, machine: Machine, after: frozenset[str] = frozenset()) -> tuple[Step, ...]:
    """Return the steps that stop and destroy a VM, after those named in `after`."""
    name, limits, steps = machine.name, platform.timeouts, list[Step]()
    if machine.running:
        steps += [] if machine.power == "stopping" else [Step(Action.STOP, name)]
        steps.append(_wait(Action.AWAIT_STOP, name, "it is shutting down", limits.stop_s))
    steps += [] if machine.power == "destroying" else [Step(Action.DESTROY, name)]
    return chain([*steps, _wait(Action.AWAIT_DESTROY, name, "Proxmox is removing it", limits.destroy_s)], after)


def _plan_build_steps(
    platform: Platform, machine: Machine, tier: Tier, node: str, roles: str, after: frozenset[str]
) -> tuple[Step, ...]:
    """Return the remaining steps of a template's build, after those named in `after`."""
    name, limits, steps = machine.name, platform.timeouts, list[Step]()
    sealed = machine.image is not None and machine.image.making is TemplateStage.SEALED
    if not machine.exists and machine.power != "creating":
        steps.append(Step(Action.CREATE, name, node=node))
    if not machine.exists or machine.locked == "create" or machine.power == "creating":
        steps.append(_wait(Action.AWAIT_CREATE, name, "Proxmox is importing the image", limits.clone_s))
    if machine.disk_gib < tier.disk_gib and not sealed:
        steps += [] if machine.power == "growing" else [Step(Action.RESIZE_DISK, name)]
        steps.append(_wait(Action.AWAIT_RESIZE, name, "Proxmox is resizing its disk", limits.destroy_s))
    if not sealed:
        steps += _steps_to_seal(platform, machine, roles)
    if not sealed or machine.running:
        steps += [] if machine.power == "stopping" else [Step(Action.STOP, name)]
        steps.append(_wait(Action.AWAIT_STOP, name, "it is shutting down", limits.stop_s))
    return chain([*steps, *_plan_conversion(platform, machine)], after)


def _steps_to_seal(platform: Platform, machine: Machine, roles: str) -> list[Step]:
    """Return the remaining steps until a template's role is installed and its machine identity removed."""
    name, limits, steps = machine.name, platform.timeouts, list[Step]()
    baked = machine.image is not None and machine.image.making in (TemplateStage.BAKED, TemplateStage.SEALING)
    if machine.image and machine.image.making is TemplateStage.BAKED and machine.image.roles != roles:
        baked = False  # the roles have changed since
    if not machine.running and machine.power != "starting":
        steps.append(Step(Action.START, name))
    if not machine.reachable:
        steps.append(_wait(Action.AWAIT_BOOT, name, describe_boot_wait(machine), limits.boot_s))
    if not baked:
        if not machine.reachable or machine.first_boot:
            why = machine.first_boot or "cloud-init is upgrading its packages"
            steps.append(_wait(Action.AWAIT_UPGRADE, name, why, limits.converge_s))
        steps.append(Step(Action.BAKE, name))
    return [*steps, Step(Action.SEAL, name)]


def _plan_conversion(platform: Platform, machine: Machine) -> list[Step]:
    begin = [] if machine.power == "converting" else [Step(Action.CONVERT, machine.name)]
    wait = _wait(
        Action.AWAIT_CONVERT, machine.name, "Proxmox is converting it to a template", platform.timeouts.clone_s
    )
    return [*begin, wait]
