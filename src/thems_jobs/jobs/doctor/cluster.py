"""The checks of the Proxmox cluster: quorum, pool, nodes, storages, networks, tags and the record VM."""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from thems_jobs.clients.proxmox import Proxmox, Resources, VmRow
from thems_jobs.core.checks import Check, describe_error, report_unknown, run_guarded
from thems_jobs.core.facts import NodeDegradation
from thems_jobs.core.machines import privileges
from thems_jobs.core.machines.identity import TEMPLATE_TAG, find_tier, is_declared, list_all_tags
from thems_jobs.core.machines.sizing import is_thick
from thems_jobs.core.record import DAMAGED
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import Refused
from thems_jobs.ops.init.steps import describe_moved_record
from thems_jobs.ops.inventory.ownership import IDLE_TAGS
from thems_jobs.ops.inventory.storages import list_unreported, query_unreported

EXPLAIN_NODE = "thems-jobs explain node-offline"


@dataclass(frozen=True)
class View:
    """The platform, and the cluster as it was when the checks began."""

    platform: Platform
    proxmox: Proxmox
    resources: Resources

    @property
    def online_nodes(self) -> list[str]:
        """The platform's nodes whose VMs can be changed."""
        nodes = self.resources.nodes
        return [name for name in self.platform.proxmox.nodes if name in nodes and nodes[name].online]

    @property
    def relevant_nodes(self) -> list[str]:
        """The platform's nodes, and any other that has one of its VMs."""
        homes = sorted(vm.node for vm in self.resources.vms if vm.pool == self.platform.proxmox.pool)
        return list(dict.fromkeys((*self.platform.proxmox.nodes, *homes)))

    @property
    def absent_nodes(self) -> list[str]:
        """The relevant nodes that are unknown, offline or unreachable. Nothing can be said about what they hold."""
        nodes = self.resources.nodes
        return [name for name in self.relevant_nodes if name not in nodes or not nodes[name].online]

    def list_vms(self, tier: str = "", *, idle: bool = False) -> list[VmRow]:
        """Return the managed VMs of one tier or of all: those that should run, or the `idle` ones."""
        return [
            vm
            for vm in self.resources.vms
            if vm.pool == self.platform.proxmox.pool and is_declared(self.platform, vm.name)
            and tier in ("", find_tier(self.platform, vm.name)) and IDLE_TAGS.isdisjoint(vm.tags) is not idle
        ]  # fmt: skip


def fetch_view(platform: Platform, proxmox: Proxmox) -> View:
    """Read the cluster's resources, and ask the nodes themselves for what that list cannot know."""
    view = View(platform, proxmox, proxmox.fetch_resources())
    listed = [name for name in view.relevant_nodes if name not in view.absent_nodes]
    resources = view.resources.mark_unreachable([name for name in listed if not proxmox.is_node_reachable(name)])
    storages = query_unreported(platform, proxmox, resources.nodes, resources.storages)
    return replace(view, resources=replace(resources, storages=storages))


def check_foundation(view: View) -> Iterator[Check]:
    """Check the quorum, without which nothing can be changed, and then the pool, which holds everything."""
    if not view.proxmox.is_quorate():
        down = "".join(f" Node {node.name} is offline." for node in view.resources.nodes.values() if not node.online)
        remedy = "Bring the missing nodes back: pvecm status."
        yield Check("quorum", False, f"The cluster has no quorum.{down}", "a quorate cluster", remedy)
        return
    yield Check("quorum", True, "The cluster has quorum.", "a quorate cluster")
    pool = view.platform.proxmox.pool
    found = pool in view.proxmox.list_pools()
    measured = "It exists." if found else "It does not exist."
    yield Check(f"pool {pool}", found, measured, "a resource pool", f"pveum pool add {pool}")


def check_nodes(view: View) -> Iterator[Check]:
    """Check that the nodes are online. One without statistics is a warning, because jobs ask it directly."""
    for name in view.relevant_nodes:
        title, node = f"node {name}", view.resources.nodes.get(name)
        if node is None:
            measured = f"The cluster has no such node, only {', '.join(sorted(view.resources.nodes))}."
            yield Check(title, False, measured, "an online node", "Correct proxmox.nodes in the platform file.")
        elif node.degradation is NodeDegradation.GREY:
            measured = f"It responds, but {node.degradation}"
            yield Check(title, False, measured, "a running pvestatd", EXPLAIN_NODE, needed=False)
        elif node.degradation:
            remedy = f"Its VMs may still be serving traffic: do not touch them. See: {EXPLAIN_NODE}"
            yield Check(title, False, f"It {node.problem}.", "an online node", remedy)
        else:
            remedy = "Bring it back online, or remove it from proxmox.nodes."
            yield Check(title, node.online, f"It {node.problem or 'is online'}.", "an online node", remedy)


def check_storages(view: View) -> Iterator[Check]:
    """Check that the storages of the templates are active on the online nodes, and take disk images."""
    for name in sorted({tier.template.storage for tier in view.platform.tiers.values()}):
        yield _check_storage(view, name)


def _check_storage(view: View, name: str) -> Check:
    title, required, resources = f"storage {name}", "an active storage for disk images on each node", view.resources
    seen = [s for s in resources.storages if s.name == name and s.node in view.online_nodes]
    silent = [s.node for s in list_unreported(view.platform, resources.nodes, seen)]
    lacking = [node for node in view.online_nodes if node not in {*silent, *(s.node for s in seen if s.active)}]
    if lacking:
        remedy = "Activate it there, or correct template.storage or proxmox.nodes in the platform file."
        return Check(title, False, f"It is not active on {', '.join(lacking)}.", required, remedy)
    if silent:
        return report_unknown(title, f"It does not respond on {', '.join(silent)}.", required, EXPLAIN_NODE)
    if any("images" not in storage.content for storage in seen):
        remedy = f"pvesm set {name} --content {','.join(sorted({'images', *seen[0].content} - {''}))}"
        return Check(title, False, "It does not allow disk images.", required, remedy)
    kind = "shared" if all(storage.shared for storage in seen) else "local, so each node needs its own templates"
    clones = "full clones, which take longer" if is_thick(seen, name) else "linked clones"
    return Check(title, True, f"It is active and {kind}. New VMs are {clones}.", required)


def check_networks(view: View) -> Iterator[Check]:
    """Check that each tier's bridge or vnet exists on all of the platform's online nodes."""
    networks = {(tier.network.zone or "", tier.network.bridge) for tier in view.platform.tiers.values()}
    for zone, bridge in sorted(networks):
        lacking = [
            node for node in view.online_nodes if bridge not in view.proxmox.list_bridges(node, vnets=bool(zone))
        ]
        yield Check(
            f"network {bridge}", not lacking, f"It is not on {', '.join(lacking)}." if lacking else "It exists.",
            f"{f'a vnet of zone {zone}' if zone else 'a bridge'} on each node",
            "Create it on those nodes. For a Proxmox SDN vnet, also set network.zone in the platform file.",
        )  # fmt: skip


def check_tags(view: View) -> Iterator[Check]:
    """Check that the required tags are not restricted to administrators."""
    wanted = (*list_all_tags(view.platform), TEMPLATE_TAG)
    refused = ", ".join(sorted(view.proxmox.find_restricted_tags(wanted)))
    yield Check(
        "tags", not refused, f"Only administrators may set {refused}." if refused else "The token may set them.",
        "any user who can configure a VM can set these tags",
        f"pvesh set /cluster/options --user-tag-access 'user-allow=list,user-allow-list={';'.join(wanted)}' "
        "(keep the tags that are already listed), and remove them from registered-tags.",
    )  # fmt: skip


def check_record(view: View) -> Iterator[Check]:
    """Check that the record VM is readable and, if it is, that it can move to another node."""
    platform, vmid = view.platform, view.platform.proxmox.record_vmid
    name, required = f"record {vmid}", f"a VM {platform.name}-record without a disk in pool {platform.proxmox.pool}"
    home = next((vm.node for vm in view.resources.vms if vm.vmid == vmid), "")
    if home in view.absent_nodes:
        measured, remedy = f"It is on {home}, which cannot be asked.", "thems-jobs explain record-unreadable"
        yield report_unknown(name, measured, required, remedy)
        return
    try:
        view.proxmox.read_record()
    except Refused as error:
        remedy = describe_moved_record(platform, view.resources) or (
            "If it belongs to another platform, correct name, proxmox.record_vmid or proxmox.pool in the platform "
            f"file. If it does not exist yet: {privileges.format_record_command(platform)}"
        )
        if DAMAGED in error.detail:
            remedy = (
                "Undo the edit in its Notes, or replace the record with a line {}. That drops all claims and the "
                "deployed release: see thems-jobs explain record-unreadable."
            )
        yield Check(name, False, describe_error(error), required, remedy)
        return
    yield Check(name, True, "It is readable.", required)
    if len(view.resources.nodes) > 1:
        yield from run_guarded(f"{name} under HA", lambda: _check_record_under_ha(view), needed=False)


def _check_record_under_ha(view: View) -> Iterator[Check]:
    """Check that the record VM is an HA resource. Every command needs it, so it must survive a node failure."""
    vmid, command = view.platform.proxmox.record_vmid, privileges.format_ha_command(view.platform)
    state = view.proxmox.fetch_ha_state(vmid)
    measured = f"Its HA state is {state}." if state else "HA does not manage it."
    yield Check(
        f"record {vmid} under HA", state == "stopped", measured,
        "an HA resource in state stopped, so that it is relocated if its node fails",
        f"{command.replace(' add ', ' set ') if state else command} "
        "(if its node fails without HA, see: thems-jobs explain record-unreadable)",
        needed=False,
    )  # fmt: skip
