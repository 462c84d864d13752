"""VMs and templates that an administrator or HA migrates during a run, or that a backup locks."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from thems_jobs.clients.proxmox import VmRow
from thems_jobs.core.facts import Facts, TemplateImage
from thems_jobs.core.job import StepResult
from thems_jobs.core.plan import Step
from thems_jobs.errors import ThemsError, Transient, VmLocked, VmNotFound
from thems_jobs.ops.clients import Clients


def find_migrated_vm(clients: Clients, vmid: int, node: str) -> VmRow | None:
    """Return a VM's row in the cluster's VM list if it is on another node than this one; otherwise None."""
    return next((row for row in clients.proxmox.fetch_resources().vms if row.vmid == vmid and row.node != node), None)


def follow_migrated_vms(
    clients: Clients, steps: Sequence[Step], facts: Facts, results: Mapping[str, StepResult]
) -> dict[str, StepResult]:
    """Return the results by step key. A step whose VM was not found is retried on the node that has it now."""
    results = dict(results)
    not_found = {key for key, done in results.items() if isinstance(done.error, VmNotFound)}
    missed = {s.key: facts.machines[s.target] for s in steps if s.key in not_found and s.target in facts.machines}
    try:
        rows = {row.vmid: row for row in clients.proxmox.fetch_resources().vms} if missed else {}
    except ThemsError:  # the steps' own errors say more
        return results
    for key, machine in missed.items():
        if machine.exists and (row := rows.get(machine.vmid)) and row.node != machine.node:
            learned = {**results[key].learned, "node": row.node, "locked": row.lock}
            results[key] = StepResult(Transient(machine.name, f"it was migrated to {row.node}."), learned)
    return results


def clone_any_copy(clients: Clients, facts: Facts, tier: str, node: str, clone: Callable[[TemplateImage], str]) -> str:
    """Return `clone(template)` for the nearest copy of a tier's template. Raise VmLocked if all are locked.

    Copies on other nodes count only on shared storage, and on healthy nodes: an unhealthy one's storage may hang.
    """
    unhealthy = {one.name for one in facts.nodes.values() if one.problem}
    shared = {storage.name for storage in facts.storages if storage.shared}
    nearest, *others = sorted(facts.templates[tier], key=lambda one: (one.node != node, one.node in unhealthy))
    *first, last = [nearest, *(one for one in others if one.storage in shared and one.node not in unhealthy)]
    for template in first:
        with suppress(VmLocked):
            return call_on_current_node(clients, template, clone)
    return call_on_current_node(clients, last, clone)


def call_on_current_node(clients: Clients, template: TemplateImage, call: Callable[[TemplateImage], str]) -> str:
    """Return `call(template)`. If the template was migrated, call again with its new node."""
    try:
        return call(template)
    except VmNotFound:
        row = find_migrated_vm(clients, template.vmid, template.node)
        if row and row.template and row.name == template.name:
            return call(replace(template, node=row.node))
        raise
