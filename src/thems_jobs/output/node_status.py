"""What is said about a Proxmox node before and after its reboot, for people and programs."""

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

RECENTLY_S = 3600  # a node that has been up for longer has not been rebooted yet


def build_node_json(platform: Platform, facts: Facts, node: str, found: RebootCheck) -> dict[str, Any]:
    """Given what was found out about a node, return it as plain values."""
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
    """Given what was found out about a node, return it for the terminal, the verdict last."""
    table = make_table("machine", "id", "state", "if the node goes away", right=["id"])
    for machine in _machines_on(facts, node):
        state = _state(machine)
        style = "green" if state in ("ok", "answers") else "red"
        table.add_row(
            make_text(machine.name, "bold"),
            str(machine.vmid),
            make_text(state, style),
            make_text(_describe_cover(platform, facts, machine)),
        )
    parts: list[RenderableType] = [table if table.rows else make_text(f"No machine of {platform.name} is on {node}.")]
    parts += [Text()]
    parts += [make_text(note, "yellow") for note in (*found.notes, *_sst_warnings(facts, node))]
    if refusals := (*found.missing, *found.closed):
        parts += [render_refusals(refusals), Text()]
    if found.first:
        parts += [Text(f"Before you reboot {node}, run:"), *map(render_command, found.first)]
    if found.later:
        parts += [Text(f"Once {node} has been rebooted, spread the machines again:"), *map(render_command, found.later)]
    return Group(*parts, _verdict(node, found))


def render_after_reboot(platform: Platform, facts: Facts, node: str, found: RebootCheck) -> RenderableType:
    """Given what was found out after waiting for a node's reboot, return it for the terminal, the verdict last."""
    parts: list[RenderableType] = [render_refusals(found.missing), Text()] if found.missing else []
    if found.later:
        parts += [Text("To spread the machines again, run:"), *map(render_command, found.later)]
    if text := describe_missing(platform, facts, node):
        return Group(*parts, make_text(f"Given up. {text}.", "bold yellow"))
    return Group(*parts, make_text(f"{node} is back, and the platform is whole.", "bold green"))


def _verdict(node: str, found: RebootCheck) -> Text:
    if found.missing:
        return make_text(f"The platform is not whole. {_in_short(found.missing)}.", "bold yellow")
    if found.closed:
        return make_text(f"The platform is whole, but do not reboot {node} yet.", "bold yellow")
    return make_text(
        f"The platform is whole, and {node} can be rebooted. Then: thems-jobs node {node} --wait", "bold green"
    )


def describe_missing(platform: Platform, facts: Facts, node: str) -> str:
    """Given a node, return in one line what is missing until it has been rebooted and the platform is whole, or ""."""
    up_s = facts.nodes[node].up_s
    not_yet = f"{node} has been up for {format_duration(up_s)}: waiting for its reboot" if up_s > RECENTLY_S else ""
    return _in_short(check_platform_health(platform, facts)) or not_yet


def render_waiting(text: str, at: float) -> Text:
    """Given what is missing, and the time, return a line for the log."""
    return make_text(f"{humanize.format_utc(at)[11:19]} {text}")


def _in_short(refusals: Sequence[Refusal]) -> str:
    return "; ".join(f"{refusal.subject}: {refusal.measured}" for refusal in refusals)


def _machines_on(facts: Facts, node: str) -> list[Machine]:
    there = (m for m in facts.machines.values() if m.exists and m.node == node and not m.idle)
    return sorted(there, key=lambda m: (m.tier, m.vmid))


def _state(machine: Machine) -> str:
    return describe_problem(machine) or machine.health or "answers"


def _describe_cover(platform: Platform, facts: Facts, machine: Machine) -> str:
    """Return who does a machine's work while it is away, and how soon."""
    use, cluster = (
        registry.compute_tier_usages(platform, facts)[machine.tier].get(machine.name),
        get_cluster_config(platform),
    )
    others = sum(is_serving(m) for m in facts.list_machines(machine.tier) if m.node != machine.node)
    if not others:
        return "no other serves"
    if use.holds_vip:
        ours = {platform.balancing.balancer_tier: platform.balancing.address}
        ours |= {cluster.proxy_tier: cluster.address} if cluster else {}
        return f"has {ours[machine.tier]}, which moves within seconds"
    if use.goes_last:
        return "gets all writes; another member takes over within seconds"
    return humanize.format_count(others, "other serves", "others serve")


def _sst_warnings(facts: Facts, node: str) -> list[str]:
    """Return a sentence for each database on the node that would miss too much, and come back by a full copy."""
    cluster = facts.get(DatabaseFacts).cluster
    there = [name for name in cluster.members if cluster.hosts.get(name) == node] if cluster else []
    back = {name: predict_rejoin(cluster, name, UPGRADE_S) for name in there} if cluster else {}
    return [
        f"After {humanize.format_seconds(UPGRADE_S)}, {name} would come back by a full copy of all data: {rejoin.why}."
        for name, rejoin in back.items()
        if rejoin.by == "SST"
    ]
