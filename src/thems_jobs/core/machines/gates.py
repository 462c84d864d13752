"""Gates: given facts, return refusals. All closed gates are reported, and a missing fact closes its gate."""

from collections.abc import Collection, Sequence
from datetime import UTC, datetime

from thems_jobs.core.facts import Facts, Machine, Node, Unknown, UnmanagedVm
from thems_jobs.core.machines.capacity import get_clone_storage, get_free_storage_mib, is_serving
from thems_jobs.core.machines.identity import (
    choose_vmids,
    find_tier,
    format_vm_name,
    group_by_tier,
    list_unreachable_vms,
    unnamed_offline_vms,
)
from thems_jobs.core.plan import Action, Refusal, Step
from thems_jobs.core.record import Lease
from thems_jobs.core.rules import TRAFFIC_ACTIONS, TierUsages, list_all_backends
from thems_jobs.core.runs import queue
from thems_jobs.core.schema.platform import Platform, Tier

DAY_S = 86400


def check_gates(
    platform: Platform, facts: Facts, uses: TierUsages, steps: Sequence[Step], replaced: Collection[str]
) -> list[Refusal]:
    """Given a plan's steps, return the refusals of all gates that apply to every kind of machine.

    Steps that restore capacity pass all gates. A machine to be replaced that is out of reach may leave no steps; still
    say that it cannot be removed.
    """
    hidden = [vm for vm in facts.unreachable_vms if vm.name in replaced]
    if all(step.action is Action.RESTORE for step in steps):
        return refuse_unreachable_vms(hidden)
    made = [step.target for step in steps if step.action is Action.CLONE]
    refusals = (
        check_quorum(facts) + check_record(platform, facts) + check_unmanaged_vms(facts) + check_nodes(facts, steps)
    )
    refusals += refuse_unreachable_vms(
        list(dict.fromkeys([*hidden, *_find_blocking_vms(platform, facts, uses, steps)]))
    )
    for name in sorted({find_tier(platform, machine) or "" for machine in made}):
        refusals += check_template(name, platform.tiers[name], facts)
    return refusals + check_storages(platform, facts, made)


def check_quorum(facts: Facts) -> list[Refusal]:
    """The Proxmox cluster must have quorum; without it, /etc/pve is read-only."""
    if facts.quorate:
        return []
    return [
        Refusal(
            "no-quorum", "Proxmox cluster", "no quorum", "a quorate cluster",
            "Bring the missing nodes back (pvecm status). Until then, nothing can be changed.",
        )
    ]  # fmt: skip


def check_record(platform: Platform, facts: Facts) -> list[Refusal]:
    """The platform's record must exist and be ours."""
    if not isinstance(facts.record, Unknown):
        return []
    return [
        Refusal(
            "record-unreadable", f"record VM {platform.proxmox.record_vmid}", facts.record.reason,
            f"a diskless VM {platform.name}-record in pool {platform.proxmox.pool} with a readable description",
            "Run thems-jobs doctor: it says how to create or repair the record.",
        )
    ]  # fmt: skip


def check_unmanaged_vms(facts: Facts) -> list[Refusal]:
    """No other VM may have an id in our ranges, a name like ours, or our pool and tag."""
    return [
        Refusal(
            "foreign-machine", f"VM {stranger.vmid} ({stranger.name})", stranger.why,
            "only machines of this platform in its VMID ranges, names and pool",
            "It was left alone. Move it, rename it, or change the ranges in the platform file.",
        )
        for stranger in facts.unmanaged_vms
    ]  # fmt: skip


def check_template(name: str, tier: Tier, facts: Facts) -> list[Refusal]:
    """A tier's template must exist and not be older than allowed."""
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
    """A machine can be changed only while its node is online. Other machines on an offline node stop nothing."""
    touched = {step.target for step in steps if step.action is not Action.RETIRE}
    there = [machine for machine in facts.machines.values() if machine.exists and machine.name in touched]
    away = [(machine, facts.nodes.get(machine.node) or Node(machine.node, False)) for machine in there]
    return [
        refuse_offline(machine.name, f"node {node.name} {node.problem}", runs=machine.running)
        for machine, node in away
        if not node.online
    ]


def _find_blocking_vms(platform: Platform, facts: Facts, uses: TierUsages, steps: Sequence[Step]) -> list[UnmanagedVm]:
    """Given a plan's steps, return the VMs on offline nodes that rule these steps out.

    In a tier that must be complete, that is every such VM: it may be a member, or have data that no other has. In other
    tiers, it is one whose name is unknown, if machines are to be created: it would come back with a name and an
    address. And it is one that runs and distributes traffic: its list could not be changed with the others'.
    """
    steps_of = group_by_tier(platform, steps)
    made = {tier for tier, mine in steps_of.items() if any(step.action is Action.CLONE for step in mine)}
    linked = [{name, use.front} - {""} for name, use in uses.items() if use.needs_all]
    whole = {name for tiers in linked if tiers & steps_of.keys() for name in tiers}
    missed = [vm for tier in sorted(whole) for vm in list_unreachable_vms(platform, facts, tier)]
    fronts = {
        uses[tier].front for tier, mine in steps_of.items() if any(step.action in TRAFFIC_ACTIONS for step in mine)
    } - {""}
    missed += [vm for tier in sorted(fronts - whole) for vm in list_unreachable_vms(platform, facts, tier) if vm.runs]
    listed = list_all_backends(uses)
    return missed + [vm for tier in sorted(made - whole) for vm in unnamed_offline_vms(platform, facts, tier, listed)]


def refuse_unreachable_vms(vms: Sequence[UnmanagedVm]) -> list[Refusal]:
    """Given VMs on nodes that do not answer, return a refusal for each."""
    return [
        refuse_offline(format_vm_name(vm), f"{vm.why}, but the machine runs" if vm.runs else vm.why, runs=vm.runs)
        for vm in vms
    ]


def refuse_offline(subject: str, why: str, *, runs: bool = False) -> Refusal:
    """Given what cannot be reached because of its node, and whether it runs all the same, return the refusal."""
    remedy = "Bring the node back (or remove the machine by hand if it will not come back), then run this again."
    if runs:
        remedy = "Leave it alone, as it may be serving. Find out what is wrong with its node, then run this again."
    return Refusal("node-offline", subject, why, "its node online", remedy)


def refuse_unhealthy_node(node: Node) -> Refusal:
    """Given a node that is not there, or only half, return the refusal."""
    if node.degradation is None:
        return refuse_offline(f"node {node.name}", "it is offline")
    remedy = f"Its machines may be serving: leave them alone. On {node.name}: pvesm status, pvecm status."
    return Refusal("node-offline", f"node {node.name}", f"it {node.degradation}", "a node that is well", remedy)


def describe_storage_mismatches(platform: Platform, facts: Facts, steps: Sequence[Step]) -> list[str]:
    """Given a plan's steps, return a sentence for each tier whose new machines go to another storage than declared."""
    made = {find_tier(platform, step.target) or "" for step in steps if step.action is Action.CLONE}
    return [
        f"New {name} machines go to storage {used}, where their template is. The platform file names {wanted}: "
        f"thems-jobs template build {name}"
        for name in sorted(made)
        if (used := get_clone_storage(platform, facts, name)) != (wanted := platform.tiers[name].template.storage)
    ]


def check_storages(platform: Platform, facts: Facts, made: Sequence[str]) -> list[Refusal]:
    """Each template's storage must have room for all new disks at their full size."""
    wanted: dict[str, list[Tier]] = {}
    for machine in made:
        name = find_tier(platform, machine) or ""
        wanted.setdefault(get_clone_storage(platform, facts, name), []).append(platform.tiers[name])
    refusals = []
    for name, tiers in wanted.items():
        needed_mib = sum(tier.disk_gib for tier in tiers) * 1024
        free_mib = get_free_storage_mib(facts.storages, name) or 0  # 0: no node has access to it
        if free_mib < needed_mib:
            refusals.append(
                Refusal(
                    "storage-full", f"storage {name}", f"{free_mib // 1024} GiB free",
                    f"{needed_mib // 1024} GiB for {len(tiers)} new machines",
                    "Free some space or enlarge the storage.",
                )
            )  # fmt: skip
    return refusals


def check_free_vmids(platform: Platform, facts: Facts, names: Sequence[str]) -> list[Refusal]:
    """The tier's id range must have a free id for every new machine."""
    refusals = []
    for name in sorted({find_tier(platform, machine) or "" for machine in names}):
        count = sum(find_tier(platform, machine) == name for machine in names)
        free = len(choose_vmids(platform.tiers[name], facts.taken_vmids, count))
        if free < count:
            refusals.append(
                Refusal(
                    "vmids-used-up", f"tier {name}", f"{free} free ids in {platform.tiers[name].vmids}",
                    f"{count}", "Widen the tier's vmids in the platform file.",
                )
            )  # fmt: skip
    return refusals


def check_free_addresses(platform: Platform, name: str, wanted: int, free: int) -> list[Refusal]:
    """The tier's address range must have a free address for every new machine."""
    if free >= wanted:
        return []
    return [
        Refusal(
            "addresses-used-up", f"tier {name}", f"{free} free addresses in {platform.tiers[name].network.addresses}",
            f"{wanted}", "Find out what answers there, or widen the tier's addresses in the platform file.",
        )
    ]  # fmt: skip


def check_tier_size(name: str, tier: Tier, target: int) -> list[Refusal]:
    """A tier's target must be within its limits; old claims may exceed those of a platform file changed since."""
    if target <= tier.maximum:
        return []
    return [
        Refusal(
            "above-maximum", f"tier {name}", f"claims ask for {target} machines", f"at most {tier.maximum}",
            "End or lower the claim (thems-jobs status names them), or raise the tier's maximum.",
        )
    ]  # fmt: skip


def check_tier_minimum(name: str, tier: Tier, staying: Sequence[Machine], target: int) -> list[Refusal]:
    """Machines may leave only if at least the minimum remains once those that stay are serving."""
    if max(len(staying), target) >= tier.minimum:
        return []
    return [
        Refusal(
            "below-minimum", f"tier {name}", f"{sum(is_serving(m) for m in staying)} would still serve",
            f"at least {tier.minimum}", "Ask for more machines.",
        )
    ]  # fmt: skip


def refuse_held_lease(held: Lease, now: float, zone: str) -> Refusal:
    """Given a lease that another run holds, return the refusal that names it."""
    return Refusal(
        "lease-held", "platform", f"held by {held.holder} ({queue.describe_lease(held, zone)})", "no other run",
        f"Wait for it to end, then run this again. If it died, others can start in {max(0.0, held.until - now):.0f} s.",
    )  # fmt: skip
