"""Planning of template builds: the remaining steps until tiers have a current template and its copies.

A template can be cloned only while its node is online. On shared storage, it therefore gets a full clone on a second
node. Local storage needs a template on every node, and Proxmox cannot copy it there, so the build is repeated on each.
Old templates are removed once nothing depends on them.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence, Set
from dataclasses import replace

from thems_jobs.core.facts import Facts, Machine, Storage, TemplateStage
from thems_jobs.core.machines import gates
from thems_jobs.core.machines.capacity import NodeCapacity, check_capacity, compute_free_capacity, place
from thems_jobs.core.machines.image import (
    count_missing_templates,
    format_copy_name,
    is_shared,
    list_build_names,
    list_image_vmids,
    select_current_templates,
    select_newest_builds,
)
from thems_jobs.core.machines.lifecycle import build_copy_wait, describe_boot_wait
from thems_jobs.core.machines.sizing import THICK_STORAGES
from thems_jobs.core.machines.storage import Disk, adjust_free_space, check_free_space, get_free_storage_mib
from thems_jobs.core.plan import Action, Change, Plan, Refusal, Step, Wait, add_predecessors, chain
from thems_jobs.core.schema.platform import Platform, Tier

UNLIMITED_MIB = 1 << 60


def plan_builds(platform: Platform, since: Mapping[str, float], facts: Facts) -> Plan:
    """Plan the template builds of several tiers. `since` maps each tier to the earliest acceptable build time.

    The builds run in parallel. Those that do not fit on the nodes beside the others run after them. A storage that is
    too small gets one refusal, with the total of all templates and their copies.
    """
    plan = _plan_side_by_side(platform, since, facts)
    others = [refusal for refusal in plan.refusals if refusal.reference != "storage-full"]
    if len(others) == len(plan.refusals):
        return plan
    roomy = replace(facts, storages=tuple(replace(storage, free_mib=UNLIMITED_MIB) for storage in facts.storages))
    disks = _list_disks(platform, facts, _plan_side_by_side(platform, since, roomy).steps)
    total = check_free_space(facts.storages, disks, "template")
    return replace(plan, refusals=(*others, *total), warnings=()) if total else plan


def _plan_side_by_side(platform: Platform, since: Mapping[str, float], facts: Facts) -> Plan:
    """Plan each tier's builds with what those of the earlier tiers leave."""
    parts, left = list[Plan](), facts
    for tier, at in since.items():
        part = plan_build(platform, tier, at, left)
        if part.refusals or part.warnings:
            own = {name: machine for name, machine in facts.machines.items() if machine.tier == tier}
            alone = plan_build(platform, tier, at, replace(left, machines=own))
            if len(alone.refusals) < len(part.refusals) or len(alone.steps) > len(part.steps):
                others = _last_step_keys(*parts)
                part = replace(alone, steps=tuple(s if s.after else add_predecessors(s, others) for s in alone.steps))
        parts.append(part)
        left = _subtract_capacity(platform, left, part)
    return _merge_plans(parts)


def _subtract_capacity(platform: Platform, facts: Facts, part: Plan) -> Facts:
    """Return the facts with the CPU, memory and storage for one tier's builds subtracted."""
    nodes = {step.target: step.node for step in part.steps if step.action is Action.CREATE}
    coming = [facts.machines[step.target] for step in part.steps if step.action is Action.AWAIT_CREATE]
    machines = {m.name: replace(m, exists=True, node=nodes.get(m.name, m.node)) for m in coming}
    storages = adjust_free_space(facts.storages, taken=_list_disks(platform, facts, part.steps))
    return replace(facts, machines={**facts.machines, **machines}, storages=storages)


def _list_disks(platform: Platform, facts: Facts, steps: Iterable[Step]) -> list[Disk]:
    """Return the disks of the templates that these steps create on a known node."""
    new = [step for step in steps if step.action in (Action.CREATE, Action.COPY) and step.node]
    tiers = [(platform.tiers[facts.machines[step.target].tier], step.node) for step in new]
    return [Disk(tier.template.storage, node, tier.disk_gib) for tier, node in tiers]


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
    """Plan a template with the current configuration, built at or after `since`, and its copies on other nodes.

    Old templates are removed last, unless the build needs their disk space or VMIDs.
    """
    plan, tier = _plan_build_then_pruning(platform, tier_name, since, facts), platform.tiers[tier_name]
    old = [m for change in plan.changes if change.kind == "remove" and (m := facts.machines[change.machine]).template]
    if not old or not (plan.refusals or plan.warnings):
        return plan
    rest = _plan_build_then_pruning(platform, tier_name, since, _exclude_templates(tier, facts, old))
    if (len(rest.refusals), len(rest.warnings)) >= (len(plan.refusals), len(plan.warnings)):
        return plan
    pruning = _plan_pruning(platform, old, 0, frozenset())
    steps = tuple(step if step.wait else add_predecessors(step, _last_step_keys(pruning)) for step in rest.steps)
    return _merge_plans([pruning, replace(rest, steps=steps)])


def _exclude_templates(tier: Tier, facts: Facts, old: Collection[Machine]) -> Facts:
    """Return the facts with these templates removed. A disk counts with its full size, as a new one does."""
    freed = [Disk(tier.template.storage, machine.node, tier.disk_gib) for machine in old]
    return replace(
        facts,
        machines={name: machine for name, machine in facts.machines.items() if machine not in old},
        taken_vmids=facts.taken_vmids - {machine.vmid for machine in old},
        storages=adjust_free_space(facts.storages, freed=freed),
    )


def _plan_build_then_pruning(platform: Platform, tier_name: str, since: float, facts: Facts) -> Plan:
    tier = platform.tiers[tier_name]
    templates = select_current_templates(
        facts.templates.get(tier_name, ()), tier, facts.configurations.get(tier_name, ""), since
    )
    homes = {template.node for template in templates}
    mine = [machine for machine in facts.machines.values() if machine.tier == tier_name]
    parts = [_plan_leftover_removal(platform, tier, mine, homes)]
    if not templates:
        parts.append(_plan_original(platform, tier_name, facts, _last_step_keys(*parts)))
        homes = {parts[-1].changes[0].node} - {""}
    original = _list_disks(platform, facts, parts[-1].steps)
    left = replace(facts, storages=adjust_free_space(facts.storages, taken=original))
    for _ in range(count_missing_templates(platform, tier, facts.storages, homes) if homes else 0):
        parts.append(_plan_copy(platform, tier_name, left, homes, _last_step_keys(*parts)))
        if not parts[-1].changes:
            break
        homes.add(parts[-1].changes[0].node)
    parts.append(_plan_pruning(platform, mine, 1 if templates else 0, _last_step_keys(*parts)))
    plan = _merge_plans(parts)
    refusals = gates.check_quorum(facts) + gates.check_record(platform, facts) if plan.steps else []
    return replace(plan, refusals=(*refusals, *plan.refusals, *_check_ranges(tier_name, tier, facts, plan.steps)))


def _last_step_keys(*parts: Plan) -> frozenset[str]:
    """Return the keys of the steps in these plans that no other step waits for."""
    steps = [step for part in parts for step in part.steps]
    return frozenset(step.key for step in steps) - {key for step in steps for key in step.after}


def _plan_leftover_removal(platform: Platform, tier: Tier, machines: Iterable[Machine], homes: Set[str]) -> Plan:
    """Plan the removal of abandoned, unfinished templates. They may occupy the IP address for the next build."""
    names = list_build_names(platform, tier, homes)
    left = [m for m in machines if m.exists and not m.template and m.name not in names]
    changes = tuple(Change("remove", m.name, m.node, "left over from an earlier build") for m in left)
    return Plan(tuple(step for machine in left for step in _plan_destroy(platform, machine)), changes=changes)


def _plan_original(platform: Platform, tier_name: str, facts: Facts, after: frozenset[str]) -> Plan:
    """Plan to build a new template, or to finish one, after the steps named in `after`."""
    tier = platform.tiers[tier_name]
    machine = facts.machines[tier.template.name]
    node, refusals = (machine.node, []) if _has_begun(machine) else _place_original(platform, tier_name, facts)
    kind, why = ("finish", "another run began it") if machine.exists else ("create", "a new template")
    steps = _plan_build_steps(platform, machine, tier, node, facts.configurations.get(tier_name, ""), after)
    return Plan(steps, tuple(refusals), (Change(kind, machine.name, node, why),))


def _place_original(platform: Platform, tier_name: str, facts: Facts) -> tuple[str, list[Refusal]]:
    """Return the node for a new template ("" if there is none), and refusals if it lacks image, capacity or space."""
    tier = platform.tiers[tier_name]
    free = _list_rooms(platform, tier_name, facts, _build_nodes(tier, facts))
    nodes = place(tier, 1, free)
    refusals = _check_image(tier_name, tier, facts) or check_capacity(platform, facts, tier_name, 1, nodes, free)
    disks = [Disk(tier.template.storage, node, tier.disk_gib) for node in nodes]
    return next(iter(nodes), ""), refusals + check_free_space(facts.storages, disks, "template")


def _list_rooms(platform: Platform, tier_name: str, facts: Facts, nodes: Collection[str]) -> list[NodeCapacity]:
    """Return the nodes' capacity for a build. Anti-affinity does not apply, and the declared storage counts."""
    free = compute_free_capacity(platform, replace(facts, templates={}), tier_name, {}, within=nodes)
    return [replace(room, of_tier=0) for room in free]


def _plan_copy(platform: Platform, tier_name: str, facts: Facts, homes: Set[str], after: frozenset[str]) -> Plan:
    """Plan a template's next copy on a node outside `homes`, or return a warning why that is not possible."""
    tier = platform.tiers[tier_name]
    machine, shared = facts.machines[format_copy_name(tier, len(homes))], is_shared(tier, facts.storages)
    others = [node for node in platform.proxmox.nodes if node not in homes]
    rooms = {room.node: room for room in _list_rooms(platform, tier_name, facts, others)}
    obstacles = {node: _find_obstacle(tier, facts, node, rooms.get(node)) for node in others}
    able = [rooms[node] for node in others if not obstacles[node]]
    if not able and not _has_begun(machine):
        effect = "cannot be cloned while that node is down" if shared else "its VMs cannot be created elsewhere"
        alone = f"Template {tier.template.name} is only on {', '.join(sorted(homes))}, and {effect}"
        why = "; ".join(f"{node} {obstacle}" for node, obstacle in obstacles.items())
        return Plan(warnings=(f"{alone}: {why}. The next build adds the copy.",))
    node = machine.node if _has_begun(machine) else max(able, key=lambda room: room.memory_mib).node
    if machine.exists or not shared:
        steps = _plan_build_steps(platform, machine, tier, node, facts.configurations.get(tier_name, ""), after)
    else:
        begin = [] if machine.power == "copying" else [Step(Action.COPY, machine.name, node=node)]
        wait = build_copy_wait(platform, tier_name)
        if not any(s.name == tier.template.storage and s.kind in THICK_STORAGES for s in facts.storages):
            wait = replace(wait, assumed_s=None)  # only the used part of the disk is copied
        steps = chain(
            [*begin, Step(Action.AWAIT_COPY, machine.name, wait=wait), *_plan_conversion(platform, machine)], after
        )
    why = f"a spare, in case {min(homes)} fails" if shared else f"storage {tier.template.storage} is not shared"
    return Plan(steps, changes=(Change("create", machine.name, node, why),))


def _find_obstacle(tier: Tier, facts: Facts, node: str, room: NodeCapacity | None) -> str:
    """Return why a node cannot get a copy of the template, as the end of a sentence; "" if it can."""
    storage = tier.template.storage
    if room is None:
        return facts.nodes[node].problem if node in facts.nodes else "is not in the cluster"
    if not any(s.name == storage and s.node == node and s.active for s in facts.storages):
        return f"has no access to storage {storage}"
    if (get_free_storage_mib(facts.storages, storage, node) or 0) < tier.disk_gib * 1024:
        return f"has less than {tier.disk_gib} GiB free on {storage}"
    if is_shared(tier, facts.storages):
        return ""  # the copy never runs
    if node not in _build_nodes(tier, facts):
        return f"lacks {tier.template.image or 'a cloud image'}"
    return "" if room.fits(tier) else "has too little memory or too few cores for the build"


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


def _check_ranges(name: str, tier: Tier, facts: Facts, steps: Sequence[Step]) -> list[Refusal]:
    """Check that each new template has a free VMID, and that the IP address for builds is free."""
    refusals = list[Refusal]()
    wanted = sum(step.action in (Action.CREATE, Action.COPY) for step in steps)
    if wanted and (free := len({*list_image_vmids(tier)} - facts.taken_vmids)) < wanted:
        refusals.append(
            Refusal(
                "vmid-range-exhausted", f"tier {name}", f"{free} free VMIDs in {tier.vmids}",
                f"{wanted}, for the template on each of its nodes",
                "Remove templates that no VM depends on, or widen the tier's vmids.",
            )
        )  # fmt: skip
    addresses = {facts.machines[step.target].address for step in steps if step.action is Action.CREATE}
    for address in sorted(addresses & facts.taken_addresses.keys()):
        refusals.append(
            Refusal(
                "ip-range-exhausted", f"tier {name}", f"{address}: {facts.taken_addresses[address]}",
                "a free IP address while a template is built", "Free it, or widen the tier's range.",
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
    upload = f"Download Debian's cloud image to storage {name}, as {image}."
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
    if machine.run.sealed_as_of:
        return [Step(Action.SEAL, name)]
    baked = machine.image is not None and machine.image.making in (TemplateStage.BAKED, TemplateStage.SEALING)
    if machine.image and machine.image.making is TemplateStage.BAKED and machine.image.roles != roles:
        baked = False  # the roles have changed since
    if not machine.running and machine.power != "starting":
        steps.append(Step(Action.START, name))
    booted = machine.reachable or machine.lacks_agent
    if not booted:
        steps.append(_wait(Action.AWAIT_BOOT, name, describe_boot_wait(machine), limits.boot_s))
    if not baked:
        if not booted or machine.first_boot:
            why = machine.first_boot or "cloud-init is still running"
            steps.append(_wait(Action.AWAIT_UPGRADE, name, why, limits.converge_s))
        steps += [Step(Action.INSTALL_AGENT, name)] if machine.lacks_agent else []
        steps.append(Step(Action.BAKE, name))
    return [*steps, Step(Action.SEAL, name)]


def _plan_conversion(platform: Platform, machine: Machine) -> list[Step]:
    begin = [] if machine.power == "converting" else [Step(Action.CONVERT, machine.name)]
    wait = _wait(
        Action.AWAIT_CONVERT, machine.name, "Proxmox is converting it to a template", platform.timeouts.clone_s
    )
    return [*begin, wait]
