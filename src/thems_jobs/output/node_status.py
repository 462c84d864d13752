"""Output of `node-check` for a Proxmox node before and after its reboot, as text and JSON."""

from collections.abc import Sequence
from dataclasses import asdict
from typing import Any

from rich.console import Group, RenderableType
from rich.text import Text

from thems_jobs.core import humanize
from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.machines.capacity import describe_problem, is_serving
from thems_jobs.core.plan import Refusal
from thems_jobs.core.planners.health import check_platform_health
from thems_jobs.core.planners.node_reboot import RebootCheck
from thems_jobs.core.roles import registry
from thems_jobs.core.roles.database.facts import DatabaseFacts
from thems_jobs.core.roles.database.galera import UPGRADE_S
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.database.rejoin import predict_rejoin
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_duration
from thems_jobs.output.terminal import make_table, make_text, render_command, render_refusals

RECENTLY_S = 3600  # a node with a longer uptime has not been rebooted yet


def build_node_json(platform: Platform, facts: Facts, node: str, found: RebootCheck) -> dict[str, Any]:
    """Return the result of a node's reboot check as JSON-serializable values."""
    return {
        "platform": platform.name,
        "at": humanize.format_iso(facts.at),
        "node": node,
        "whole": not found.missing,
        "safe_to_reboot": not found.missing and not found.closed,
        "machines": [
            {
                "name": machine.name,
                "vmid": machine.vmid,
                "state": _state(machine),
                "work": _describe_cover(platform, facts, machine),
            }
            for machine in _machines_on(facts, node)
        ],
        "missing": [asdict(refusal) for refusal in found.missing],
        "refusals": [asdict(refusal) for refusal in found.closed],
        "notes": [*found.notes, *_sst_warnings(facts, node)],
        "first": list(found.first),
        "later": list(found.later),
    }


def render_node(platform: Platform, facts: Facts, node: str, found: RebootCheck) -> RenderableType:
    """Render a node's reboot check for the terminal, with the verdict last."""
    table = make_table("VM", "VMID", "state", "if the node goes down", right=["VMID"])
    for machine in _machines_on(facts, node):
        state = _state(machine)
        style = "green" if state in ("ok", "reachable") else "red"
        table.add_row(
            make_text(machine.name, "bold"),
            str(machine.vmid),
            make_text(state, style),
            make_text(_describe_cover(platform, facts, machine)),
        )
    parts: list[RenderableType] = [table if table.rows else make_text(f"No VM of {platform.name} is on {node}.")]
    parts += [Text()]
    parts += [make_text(note, "yellow") for note in (*found.notes, *_sst_warnings(facts, node))]
    if refusals := (*found.missing, *found.closed):
        parts += [render_refusals(refusals), Text()]
    if found.first:
        parts += [Text(f"Before you reboot {node}, run:"), *map(render_command, found.first)]
    if found.later:
        parts += [Text(f"Once {node} has been rebooted, rebalance the VMs:"), *map(render_command, found.later)]
    return Group(*parts, _verdict(node, found))


def render_after_reboot(platform: Platform, facts: Facts, node: str, found: RebootCheck) -> RenderableType:
    """Render the result of waiting for a node's reboot, with the verdict last."""
    parts: list[RenderableType] = [render_refusals(found.missing), Text()] if found.missing else []
    if found.later:
        parts += [Text("To rebalance the VMs, run:"), *map(render_command, found.later)]
    if text := describe_missing(platform, facts, node):
        return Group(*parts, make_text(f"Timed out. {text}.", "bold yellow"))
    return Group(*parts, make_text(f"{node} is back, and all VMs are healthy.", "bold green"))


def _verdict(node: str, found: RebootCheck) -> Text:
    if found.missing:
        return make_text(f"The platform is degraded. {_in_short(found.missing)}.", "bold yellow")
    if found.closed:
        return make_text(f"All VMs are healthy, but do not reboot {node} yet.", "bold yellow")
    return make_text(
        f"All VMs are healthy, and {node} can be rebooted. Then: thems-jobs node-check {node} --wait", "bold green"
    )


def describe_missing(platform: Platform, facts: Facts, node: str) -> str:
    """Return one line on what is pending until the node has rebooted and the platform is healthy, or ""."""
    up_s = facts.nodes[node].up_s
    not_yet = f"{node} has been up for {format_duration(up_s)}: waiting for its reboot" if up_s > RECENTLY_S else ""
    return _in_short(check_platform_health(platform, facts)) or not_yet


def render_waiting(text: str, at: float) -> Text:
    """Return a progress line prefixed with the UTC time of `at` (Unix seconds)."""
    return make_text(f"{humanize.format_utc(at)[11:19]} {text}")


def _in_short(refusals: Sequence[Refusal]) -> str:
    return "; ".join(f"{refusal.subject}: {refusal.measured}" for refusal in refusals)


def _machines_on(facts: Facts, node: str) -> list[Machine]:
    present = (m for m in facts.machines.values() if m.exists and m.node == node and not m.idle)
    return sorted(present, key=lambda m: (m.tier, m.vmid))


def _state(machine: Machine) -> str:
    return describe_problem(machine) or machine.health or "reachable"


def _describe_cover(platform: Platform, facts: Facts, machine: Machine) -> str:
    """Describe what takes over while a VM is down, and how quickly."""
    use = registry.compute_tier_usages(platform, facts)[machine.tier].get(machine.name)
    cluster = get_cluster_config(platform)
    others = sum(is_serving(m) for m in facts.list_machines(machine.tier) if m.node != machine.node)
    if not others:
        return "no other VM serves"
    if use.holds_vip:
        vips = {platform.balancing.balancer_tier: platform.balancing.vip}
        vips |= {cluster.proxy_tier: cluster.vip} if cluster else {}
        return f"holds the VIP {vips[machine.tier]}, which fails over within seconds"
    if use.goes_last:
        return "gets all writes; another member takes over within seconds"
    return humanize.format_count(others, "other VM remains", "other VMs remain")


def _sst_warnings(facts: Facts, node: str) -> list[str]:
    """Return a warning for each Galera member on the node that would need an SST to rejoin."""
    cluster = facts.get(DatabaseFacts).cluster
    present = [name for name in cluster.members if cluster.hosts.get(name) == node] if cluster else []
    back = {name: predict_rejoin(cluster, name, UPGRADE_S) for name in present} if cluster else {}
    return [
        f"After {humanize.format_seconds(UPGRADE_S)}, {name} would need an SST to rejoin: {rejoin.why}."
        for name, rejoin in back.items()
        if rejoin.by == "SST"
    ]
