"""The gates common to all roles. Each check returns its refusals; a missing fact closes the gate."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from datetime import UTC, datetime

from thems_jobs.core.facts import Facts, Machine, Node, NodeDegradation, Unknown, UnmanagedVm
from thems_jobs.core.machines.capacity import get_clone_disk, get_clone_storage, is_serving
from thems_jobs.core.machines.identity import (
    choose_vmids,
    find_tier,
    format_vm_name,
    group_by_tier,
    list_unreachable_vms,
    unnamed_offline_vms,
)
from thems_jobs.core.machines.storage import Disk, check_free_space
from thems_jobs.core.plan import Action, Plan, Refusal, Step
from thems_jobs.core.record import Lease
from thems_jobs.core.rules import TRAFFIC_ACTIONS, TierUsages, list_all_backends
from thems_jobs.core.runs import queue
from thems_jobs.core.schema.platform import Platform, Tier, list_vips

DAY_S = 86400


def check_gates(
    platform: Platform, facts: Facts, uses: TierUsages, steps: Sequence[Step], replaced: Collection[str]
) -> list[Refusal]:
    """Return the refusals of all common gates for a plan's steps.

    Steps that restore capacity pass all gates. An unreachable VM in `replaced` may yield no steps, but still gets a
    refusal, because it cannot be removed.
    """
    hidden = [vm for vm in facts.unreachable_vms if vm.name in replaced]
    if all(step.action is Action.UNDRAIN for step in steps):
        return refuse_unreachable_vms(hidden)
    made = [step.target for step in steps if step.action is Action.CLONE]
    refusals = check_quorum(facts) + check_record(platform, facts)
    refusals += check_unmanaged_vms(facts) + check_nodes(facts, steps)
    refusals += refuse_unreachable_vms(
        list(dict.fromkeys([*hidden, *_find_blocking_vms(platform, facts, uses, steps)]))
    )
    for name in sorted({find_tier(platform, machine) or "" for machine in made}):
        refusals += check_template(name, platform.tiers[name], facts) + check_free_vip(platform, facts, name)
    return refusals + check_free_space(facts.storages, list_new_disks(platform, facts, steps), "new VM")


def check_quorum(facts: Facts) -> list[Refusal]:
    """Check that the Proxmox cluster has quorum. Without it, /etc/pve is read-only."""
    if facts.quorate:
        return []
    return [
        Refusal(
            "no-quorum", "Proxmox cluster", "no quorum", "a quorate cluster",
            "Bring the missing nodes back (pvecm status). Until then, nothing can be changed.",
        )
    ]  # fmt: skip


def check_record(platform: Platform, facts: Facts) -> list[Refusal]:
    """Check that the record exists and belongs to this platform."""
    if not isinstance(facts.record, Unknown):
        return []
    return [
        Refusal(
            "record-unreadable", f"record VM {platform.proxmox.record_vmid}", facts.record.reason,
            f"a diskless VM {platform.name}-record in pool {platform.proxmox.pool} with a readable description",
            "Run thems-jobs doctor: it says how to create or repair the record.",
        )
    ]  # fmt: skip


def check_unmanaged_vms(facts: Facts, tiers: Collection[str] | None = None) -> list[Refusal]:
    """Check that no unmanaged VM uses the platform's VMID ranges, its VM names, or its pool and tag.

    A job that involves only some `tiers` passes if a VM of another tier merely lacks its stamp.
    """
    return [
        Refusal("stamp-damaged", f"VM {vm.vmid} ({vm.name})", vm.why, "a valid stamp", vm.remedy) if vm.remedy
        else Refusal(
            "unmanaged-vm", f"VM {vm.vmid} ({vm.name})", vm.why,
            "only VMs of this platform in its VMID ranges, names and pool",
            "It was left alone. If it is the platform's own VM, give it its name and pool back. Otherwise take it out "
            "of the pool, with another name and VMID, or change the platform file.",
        )
        for vm in facts.unmanaged_vms
        if vm.blocks
        if tiers is None or not vm.tier or vm.tier in tiers
    ]  # fmt: skip


def refuse_changed_host_keys(facts: Facts, plan: Plan) -> Plan:
    """Return the plan with a refusal for each VM whose host key has changed, if the plan needs to log in to it.

    That is a VM whose boot it awaits, or one that a gate refuses. The changed key replaces that refusal as its cause.
    """
    needed = {step.target for step in plan.steps if step.action is Action.AWAIT_BOOT}
    needed |= {refusal.subject for refusal in plan.refusals}
    needed -= {step.target for step in plan.steps if step.action is Action.ACCEPT_HOST_KEY}
    names = [name for name, machine in sorted(facts.machines.items()) if machine.host_key_changed and name in needed]
    if not names:
        return plan
    refusals = [
        Refusal(
            "host-key-changed", name, "its SSH host key has changed", "the key that it had on its first day",
            "Find out why. To accept the key that its guest agent reports: thems-jobs accept-host-keys",
        )
        for name in names
    ]  # fmt: skip
    refusals += [refusal for refusal in plan.refusals if refusal.subject not in names]
    futile = {step.key for step in plan.steps if step.target in names}
    return replace(plan, refusals=tuple(refusals), repairs=plan.repairs - futile)


def check_template(name: str, tier: Tier, facts: Facts) -> list[Refusal]:
    """Check that a tier's template exists and is within its maximum age."""
    found = facts.templates.get(name)
    build = f"thems-jobs template build {name}"
    if not found:
        return [
            Refusal(
                "template-missing", f"tier {name}", f"no template {tier.template.name} ({tier.template.vmid})",
                "a template to clone from", f"Build it: {build}",
            )
        ]  # fmt: skip
    built_at = found[0].built_at
    age_days = (facts.at - built_at) / DAY_S
    if age_days <= tier.template.max_age_days:
        return []
    return [
        Refusal(
            "template-too-old", f"template {found[0].name}", f"built {_day(built_at)}, {age_days:.0f} days ago",
            f"at most {tier.template.max_age_days} days", f"Build a new one: {build}",
        )
    ]  # fmt: skip


def _day(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%d")


def check_nodes(facts: Facts, steps: Sequence[Step]) -> list[Refusal]:
    """Check that the nodes of all VMs that the steps change are online. Other offline nodes block nothing."""
    touched = {step.target for step in steps if step.action is not Action.REMOVE_BACKEND}
    existing = [machine for machine in facts.machines.values() if machine.exists and machine.name in touched]
    placed = [(machine, facts.nodes.get(machine.node) or Node(machine.node, False)) for machine in existing]
    return [
        refuse_offline(machine.name, f"node {node.name} {node.problem}", runs=machine.running)
        for machine, node in placed
        if not node.online
    ]


def _find_blocking_vms(platform: Platform, facts: Facts, uses: TierUsages, steps: Sequence[Step]) -> list[UnmanagedVm]:
    """Return the VMs on offline nodes that block these steps.

    In a tier with `needs_all`, every such VM does: it may be a cluster member, or hold the only copy of some data.
    In other tiers, a VM with an unknown name blocks creating VMs, because it would come back with a name and an IP
    address. A running frontend blocks traffic changes, because its backend list could not be updated with the others.
    """
    steps_of = group_by_tier(platform, steps)
    made = {tier for tier, mine in steps_of.items() if any(step.action is Action.CLONE for step in mine)}
    linked = [{name, use.front} - {""} for name, use in uses.items() if use.needs_all]
    strict = {name for tiers in linked if tiers & steps_of.keys() for name in tiers}
    blocking = [vm for tier in sorted(strict) for vm in list_unreachable_vms(platform, facts, tier)]
    fronts = {
        uses[tier].front for tier, mine in steps_of.items() if any(step.action in TRAFFIC_ACTIONS for step in mine)
    } - {""}
    blocking += [
        vm for tier in sorted(fronts - strict) for vm in list_unreachable_vms(platform, facts, tier) if vm.runs
    ]
    listed = list_all_backends(uses)
    return blocking + [
        vm for tier in sorted(made - strict) for vm in unnamed_offline_vms(platform, facts, tier, listed)
    ]


def refuse_unreachable_vms(vms: Sequence[UnmanagedVm]) -> list[Refusal]:
    """Return a refusal for each VM on an unreachable node."""
    return [
        refuse_offline(format_vm_name(vm), f"{vm.why}, but the VM is running" if vm.runs else vm.why, runs=vm.runs)
        for vm in vms
    ]


def refuse_offline(subject: str, why: str, *, runs: bool = False) -> Refusal:
    """Return the refusal for a subject on an unreachable node. `runs` is True if the VM is still running."""
    remedy = "Bring the node back (or remove the VM manually if it will not come back), then run this again."
    if runs:
        remedy = "Leave it alone, as it may be serving. Find out what is wrong with its node, then run this again."
    return Refusal("node-offline", subject, why, "its node online", remedy)


def describe_missing_statistics(platform: Platform, facts: Facts) -> list[str]:
    """Return one warning that names the platform's nodes without statistics, or [] if there are none."""
    grey = [name for name, node in sorted(facts.nodes.items()) if node.degradation is NodeDegradation.GREY]
    names = ", ".join(name for name in grey if name in platform.proxmox.nodes)
    advice = "A storage may hang: see thems-jobs explain node-offline."
    return [f"Proxmox has no statistics from {names}, so thems-jobs asks there directly. {advice}"] if names else []


def refuse_unhealthy_node(node: Node) -> Refusal:
    """Return the refusal for an offline or degraded node."""
    if node.degradation is None:
        return refuse_offline(f"node {node.name}", "it is offline")
    remedy = f"Its VMs may be serving: leave them alone. On {node.name}: pvesm status, pvecm status."
    return Refusal("node-offline", f"node {node.name}", f"it {node.degradation}", "a healthy node", remedy)


def describe_storage_mismatches(platform: Platform, facts: Facts, steps: Sequence[Step]) -> list[str]:
    """Return a warning for each tier whose new VMs will not be on the storage that the platform file declares."""
    made = {find_tier(platform, step.target) or "" for step in steps if step.action is Action.CLONE}
    return [
        f"New {name} VMs go to storage {used}, where their template is. The platform file names {wanted}: "
        f"thems-jobs template build {name}"
        for name in sorted(made)
        if (used := get_clone_storage(platform, facts, name)) != (wanted := platform.tiers[name].template.storage)
    ]


def list_new_disks(platform: Platform, facts: Facts, steps: Sequence[Step]) -> list[Disk]:
    """Return the disks of the VMs that these steps clone."""
    clones = [step for step in steps if step.action is Action.CLONE]
    return [get_clone_disk(platform, facts, find_tier(platform, step.target) or "", step.node) for step in clones]


def check_free_vmids(platform: Platform, facts: Facts, names: Sequence[str]) -> list[Refusal]:
    """Check that each tier's range has a free VMID for every new VM."""
    refusals = []
    for name in sorted({find_tier(platform, machine) or "" for machine in names}):
        count = sum(find_tier(platform, machine) == name for machine in names)
        free = len(choose_vmids(platform.tiers[name], facts.taken_vmids, count))
        if free < count:
            refusals.append(
                Refusal(
                    "vmid-range-exhausted", f"tier {name}", f"{free} free VMIDs in {platform.tiers[name].vmids}",
                    f"{count}", "Widen the tier's vmids in the platform file.",
                )
            )  # fmt: skip
    return refusals


def check_free_addresses(platform: Platform, name: str, wanted: int, free: int) -> list[Refusal]:
    """Check that the tier's range has a free IP address for every new VM."""
    if free >= wanted:
        return []
    return [
        Refusal(
            "ip-range-exhausted", f"tier {name}", f"{free} free addresses in {platform.tiers[name].network.addresses}",
            f"{wanted}", "Find out what uses them, or widen the tier's addresses in the platform file.",
        )
    ]  # fmt: skip


def check_free_vip(platform: Platform, facts: Facts, name: str) -> list[Refusal]:
    """Check that no other host uses a tier's VIP. That is only observed while the tier has no VM."""
    vip = list_vips(platform).get(name, "")
    may_hold_it = list_unreachable_vms(platform, facts, name) or any(vm.tier == name for vm in facts.unmanaged_vms)
    if vip not in facts.taken_addresses or may_hold_it:
        return []
    return [
        Refusal(
            "ip-range-exhausted", f"tier {name}", f"{vip}: {facts.taken_addresses[vip]}", "a free VIP",
            "Move that host, or choose another VIP in the platform file.",
        )
    ]  # fmt: skip


def check_tier_size(name: str, tier: Tier, target: int) -> list[Refusal]:
    """Check a tier's target against its maximum, which may have been lowered since a claim was made."""
    if target <= tier.maximum:
        return []
    return [
        Refusal(
            "above-maximum", f"tier {name}", f"claims request {target} VMs", f"at most {tier.maximum}",
            "End or lower the claim (thems-jobs status names them), or raise the tier's maximum.",
        )
    ]  # fmt: skip


def check_tier_minimum(name: str, tier: Tier, staying: Sequence[Machine], target: int) -> list[Refusal]:
    """Check that a tier keeps its minimum size after the removals, once the remaining VMs serve."""
    if max(len(staying), target) >= tier.minimum:
        return []
    return [
        Refusal(
            "below-minimum", f"tier {name}", f"{sum(is_serving(m) for m in staying)} would still serve",
            f"at least {tier.minimum}", "Request more VMs.",
        )
    ]  # fmt: skip


def refuse_held_lease(held: Lease, now: float, zone: str) -> Refusal:
    """Return the refusal for a lease that another run holds."""
    return Refusal(
        "lease-held", "platform", f"held by {held.holder} ({queue.describe_lease(held, zone)})", "no other run",
        f"Wait for it to end, then run this again. If it died, others can start in {max(0.0, held.until - now):.0f} s.",
    )  # fmt: skip
