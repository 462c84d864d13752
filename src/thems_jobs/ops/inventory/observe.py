"""Observation of a platform: one full refresh, then only what was changed or is in progress.

To limit the load on the Proxmox API, tasks are polled for all VMs at once, and only when one may have finished.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from thems_jobs.clients.proxmox import Resources, Task, VmConfig, VmRow
from thems_jobs.clients.ssh import PROBE_TIMEOUT_S
from thems_jobs.core.facts import (
    EXPIRY_UNKNOWN,
    Facts,
    Machine,
    NodeDegradation,
    Phase,
    Promotion,
    RunMemory,
    Unknown,
    UnmanagedVm,
)
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.machines.identity import build_tags, is_declared, mark_running
from thems_jobs.core.machines.idle import exclude_idle_vms
from thems_jobs.core.machines.lifecycle import LOCK_ATTEMPTS, LOCK_PAUSE_S
from thems_jobs.core.plan import Action
from thems_jobs.core.record import Record
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.inventory.addresses import find_taken_addresses, list_responding, may_run
from thems_jobs.ops.inventory.certificates import add_certificate_expiries, fetch_certificate_expiries
from thems_jobs.ops.inventory.hung import list_undecided_vms, mark_hung_vms
from thems_jobs.ops.inventory.ownership import (
    CLONE_LOST,
    FAILED_CLONE,
    OLD_DUPLICATE,
    add_backup_jobs,
    build_reserved_machine,
    classify_vms,
    compute_other_usage,
    drop_unreachable,
    find_outside_clones,
    select_candidate_rows,
    split_duplicates,
)
from thems_jobs.ops.inventory.roles import observe_roles
from thems_jobs.ops.inventory.ssh_keys import add_host_key, mark_revoked_key, verify_host_key
from thems_jobs.ops.inventory.task_durations import TASKS_IDLE_POLL_S, is_task_poll_due, read_task_history
from thems_jobs.ops.inventory.templates import collect_template_facts

CLONE_VISIBLE_S = 10.0  # a requested clone appears in the task list within this time, or never


def observe(
    platform: Platform,
    clients: Clients,
    previous: Facts | None,
    scope: RefreshScope,
    promoted: Collection[Promotion] = (Promotion.DONE,),
    roles: Collection[str] | None = None,
) -> Facts:
    """Return the current facts, refreshing the requested scope, or everything if `previous` is None.

    `promoted` are the promotion states of templates that may be cloned. `roles` limits the role-specific queries,
    which speeds up jobs that create no VMs: all VMs are still listed, but the health of other roles and the free IP
    addresses are not checked.

    Raise Unreachable if the Proxmox cluster does not respond.
    """
    if previous is None or scope.full:
        return _observe_all(platform, clients, previous, promoted, roles)
    facts = replace(previous, at=clients.clock.now())
    if scope.record or any(name not in facts.machines for name in scope.touched):
        facts = _follow_record(platform, facts, scope.record or clients.read_record())
    facts = _follow_tasks(platform, clients, facts, scope)
    facts = _follow_boots(clients, facts, scope)
    facts = _follow_starts(platform, clients, facts, scope)
    facts = _follow_locks(clients, facts, scope)
    if {template.name for known in facts.templates.values() for template in known} & scope.touched:  # new verdict
        resources = clients.proxmox.fetch_resources()
        facts = replace(facts, **collect_template_facts(platform, resources, clients.proxmox, promoted))
    undecided = list_undecided_vms(facts, scope) if roles is None else frozenset()
    facts = observe_roles(platform, clients, facts, replace(scope, touched=scope.touched | undecided), roles)
    return mark_hung_vms(platform, clients, facts, undecided) if undecided else facts


# Full refresh


def _observe_all(
    platform: Platform,
    clients: Clients,
    before: Facts | None,
    promoted: Collection[Promotion],
    roles: Collection[str] | None,
    partitioned: Collection[str] = (),
) -> Facts:
    """Read everything, in parallel where possible. `partitioned` are nodes that are reported offline but respond.

    `before`, if given, is only moments old. Then only VMs that the cluster's VM list shows as changed are read again,
    and free IP addresses are not probed. The lease has been written since, which proves quorum.
    """
    proxmox, in_parallel = clients.proxmox, clients.clock.map_parallel
    partitioned = partitioned or [
        node.name for node in (before.nodes.values() if before else ()) if node.degradation is NodeDegradation.CUT
    ]
    resources = proxmox.fetch_resources(partitioned)  # also finds the record
    if before is None:
        resources = query_nodes_directly(platform, clients, resources)
    token_ends_at = before.token_expires_at if before else _read_token_expiry(clients)
    if before is None or not before.quorate:
        quorate, known = in_parallel(lambda call: call(), (proxmox.is_quorate, clients.read_record))
    else:
        quorate, known = True, before.record
    rows, unreachable = select_candidate_rows(platform, resources, known)
    same = _unchanged(platform, before, rows) if before else {}
    machines, unmanaged, orphaned = _read_vms(platform, clients, drop_unreachable(known, unreachable), rows, same)
    record_row = next((row for row in resources.vms if row.vmid == platform.proxmox.record_vmid), None)
    facts = Facts(
        at=clients.clock.now(),
        record=known,
        machines=add_backup_jobs(machines, _read_backup_jobs(clients) if before is None and roles is None else {}),
        unmanaged_vms=(*unmanaged, *find_outside_clones(platform, proxmox, resources, clients.clock)),
        unreachable_vms=mark_running(platform, unreachable, list_responding(before.taken_addresses) if before else ()),
        orphaned_vms=tuple(orphaned),
        nodes=compute_other_usage(resources, machines.values()),
        storages=resources.storages,
        **_templates(platform, clients, resources, before, promoted),
        taken_vmids=_taken_vmids(resources, known),
        taken_addresses=before.taken_addresses if before else {},
        quorate=quorate,
        token_expires_at=token_ends_at,
        record_node=record_row.node if record_row else "",
        record_lock=record_row.lock if record_row else "",
        configurations=clients.configurations,
        ca_expiries=clients.authorities,
        **_read_history(clients, before),
    )
    if before or (roles is not None and not unreachable):
        return _observe_guests(platform, clients, facts, roles)
    guests = partial(_observe_guests, platform, clients, facts, roles)
    addresses = partial(find_taken_addresses, platform, clients, resources, machines.values())
    now: Facts
    now, taken = in_parallel(lambda call: call(), (guests, addresses))
    unreachable_now = mark_running(platform, unreachable, list_responding(taken))
    now = replace(now, taken_addresses=taken, unreachable_vms=unreachable_now)
    if not partitioned and (found := _find_partitioned_nodes(clients, now)):
        return _observe_all(platform, clients, None, promoted, roles, found)
    return now


def _read_vms(
    platform: Platform, clients: Clients, record: Record | Unknown, rows: Iterable[VmRow], same: Mapping[int, Machine]
) -> tuple[dict[str, Machine], list[UnmanagedVm], list[UnmanagedVm]]:
    """Return the managed VMs by name, the unmanaged VMs, and the orphaned VMs. Those in `same` are not read again."""
    changed = [row for row in rows if row.vmid not in same]
    configs = dict(zip(changed, clients.clock.map_parallel(lambda row: _config(clients, row), changed), strict=True))
    machines, unmanaged, orphaned = classify_vms(platform, record, configs)
    if orphaned:  # may be clones that are in progress or have just finished
        cloning = clients.proxmox.is_cloning()
        orphaned = [orphan for orphan in orphaned if orphan.kept or (not cloning and _stays_locked(clients, orphan))]
    read = [machine for machine in machines.values() if machine.vmid not in same]  # may replace a mere reservation
    machines, duplicates, old = split_duplicates(platform, [*same.values(), *read])
    return machines, unmanaged + duplicates, orphaned + old


def _read_history(clients: Clients, before: Facts | None) -> Mapping[str, Any]:
    if before:
        return {"history": before.history, "task_durations": before.task_durations}
    return read_task_history(clients)


def _read_backup_jobs(clients: Clients) -> Mapping[int, str]:
    """Return {VMID: backup job}. Only the plan's text needs it, so a failure stops no run."""
    try:
        return clients.proxmox.fetch_backup_jobs()
    except ThemsError:  # doctor reports it
        return {}


def _read_token_expiry(clients: Clients) -> float:
    """Return when the API token expires (Unix time); 0 if never, EXPIRY_UNKNOWN if Proxmox does not say."""
    try:
        token = clients.proxmox.fetch_token()
    except ThemsError:  # doctor reports it
        return EXPIRY_UNKNOWN
    return (token.ends_at or 0.0) if token else 0.0


def query_nodes_directly(platform: Platform, clients: Clients, resources: Resources) -> Resources:
    """Return the resources with the platform's nodes marked if they are reported online but do not respond."""
    managed = sorted({vm.node for vm in resources.vms if vm.pool == platform.proxmox.pool})
    online = [name for name in managed if name in resources.nodes and resources.nodes[name].online]
    responses = zip(online, clients.clock.map_parallel(clients.proxmox.is_node_reachable, online), strict=True)
    return resources.mark_unreachable(name for name, healthy in responses if not healthy)


def _find_partitioned_nodes(clients: Clients, facts: Facts) -> list[str]:
    """Return the nodes that are reported offline but respond. Only nodes with a running VM are probed."""
    offline = [node.name for node in facts.nodes.values() if not node.online and node.degradation is None]
    suspects = [name for name in offline if any(vm.runs and vm.node == name for vm in facts.unreachable_vms)]
    return [name for name in suspects if clients.proxmox.is_node_reachable(name)]


def _observe_guests(platform: Platform, clients: Clients, facts: Facts, roles: Collection[str] | None) -> Facts:
    """Add the state reported by the running VMs to the facts from Proxmox."""
    known = [mark_revoked_key(clients, machine) for machine in facts.machines.values()]
    probes = clients.clock.map_parallel(
        lambda machine: may_run(machine) and clients.ssh.is_reachable(machine.address), known
    )
    machines = {m.name: _apply_ssh_probe(clients, m, ssh_open) for m, ssh_open in zip(known, probes, strict=True)}
    clients.ssh.trust_host_keys(
        {machine.address: machine.host_key for machine in machines.values() if machine.host_key}
    )
    serving = [machine.address for machine in machines.values() if machine.reachable and machine.phase is Phase.SERVING]
    clients.ssh.log_in(serving)
    facts = replace(facts, machines=machines)
    seen, ends = clients.clock.map_parallel(
        lambda call: call(),
        (
            lambda: observe_roles(platform, clients, facts, None, roles),
            lambda: fetch_certificate_expiries(platform, clients, facts) if roles is None else {},
        ),
    )
    asked = [m for m in seen.machines.values() if roles is None or platform.tiers[m.tier].role in roles]
    verified = clients.clock.map_parallel(lambda machine: verify_host_key(clients, machine), asked)
    seen = replace(seen, machines={**seen.machines, **{machine.name: machine for machine in verified}})
    return add_certificate_expiries(mark_hung_vms(platform, clients, seen) if roles is None else seen, ends)


def _config(clients: Clients, row: VmRow) -> VmConfig | None:
    """Return a VM's configuration, or None if it is a container or no longer exists."""
    return clients.proxmox.fetch_config(row.node, row.vmid) if row.kind == "qemu" else None


def _stays_locked(clients: Clients, orphan: UnmanagedVm) -> bool:
    """Return whether a VM that appears to be orphaned is still in that state."""
    config = clients.proxmox.fetch_config(orphan.node, orphan.vmid)
    return config is not None and (config.lock == "clone" or orphan.why == OLD_DUPLICATE)


def _unchanged(platform: Platform, before: Facts, rows: Iterable[VmRow]) -> dict[int, Machine]:
    """Return by VMID the VMs that the cluster's VM list shows as unchanged since `before`."""
    known = {machine.vmid: machine for machine in before.machines.values() if machine.configured}
    return {
        row.vmid: machine
        for row in rows
        if (machine := known.get(row.vmid))
        and machine.stamp
        and (row.name, row.node, row.pool, row.lock) == (machine.name, machine.node, platform.proxmox.pool, "")
        and not machine.locked
        and set(build_tags(machine.stamp)) <= set(row.tags)
    }


def _templates(
    platform: Platform, clients: Clients, resources: Resources, before: Facts | None, promoted: Collection[Promotion]
) -> dict[str, Any]:
    """Return the template facts, reusing those of `before` if still valid. See `collect_template_facts`."""
    online = {node.name for node in resources.nodes.values() if node.online}
    listed = {(row.vmid, row.node, row.name) for row in resources.vms if row.template and row.node in online}
    known = [template for templates in before.templates.values() for template in templates] if before else []
    if before and all((template.vmid, template.node, template.name) in listed for template in known):
        return {
            "templates": before.templates,
            "unpromoted_builds": before.unpromoted_builds,
            "rolled_back_builds": before.rolled_back_builds,
        }
    return collect_template_facts(platform, resources, clients.proxmox, promoted)


def _apply_ssh_probe(clients: Clients, machine: Machine, ssh_open: bool) -> Machine:
    """Return the VM with its power state. Proxmox is only queried if the SSH port is closed.

    The cluster's VM list lags by up to ten seconds; an open port does not.
    """
    if not machine.complete:
        return machine
    running = ssh_open or clients.proxmox.is_running(machine.node, machine.vmid)
    machine = replace(machine, running=running, ssh_open=ssh_open, was_locked=machine.is_locked_by_proxmox)
    return add_host_key(clients, machine) if ssh_open else machine


# Operations in progress


def _follow_record(platform: Platform, facts: Facts, record: Record | Unknown) -> Facts:
    """Return the facts with the current record, and with the VMs for which it reserves a new VMID."""
    there = drop_unreachable(record, facts.unreachable_vms)
    intents = {} if isinstance(there, Unknown) else there.intents
    machines = dict(facts.machines)
    for name, intent in intents.items():
        known = machines.get(name)
        if is_declared(platform, name) and (known is None or (not known.exists and known.vmid != intent.vmid)):
            attempt = known.run.clone_attempt + 1 if known else 1
            after = known.run.clone_after if known else 0.0
            fresh = build_reserved_machine(platform, name, intent.vmid)
            machines[name] = fresh.updated(clone_attempt=attempt, clone_after=after)
    machines = {name: m for name, m in machines.items() if m.exists or m.run.task or name in intents}
    reserved = frozenset(intent.vmid for intent in intents.values())
    return replace(facts, record=record, machines=machines, taken_vmids=facts.taken_vmids | reserved)


def _taken_vmids(resources: Resources, record: Record | Unknown) -> frozenset[int]:
    """Return all VMIDs that are in use on the cluster or reserved in the record."""
    intents = {} if isinstance(record, Unknown) else record.intents
    return frozenset((*(row.vmid for row in resources.vms), *(intent.vmid for intent in intents.values())))


def _follow_tasks(platform: Platform, clients: Clients, facts: Facts, scope: RefreshScope) -> Facts:
    """Refresh the VMs that are being cloned, stopped or destroyed."""
    waited = {
        step.target: step.action
        for step in scope.waits
        if step.action in (Action.AWAIT_CLONE, Action.AWAIT_STOP, Action.AWAIT_DESTROY)
    }
    names = [name for name in waited if name in facts.machines]
    unclear = [
        name
        for name in scope.touched
        if (machine := facts.machines.get(name)) and not machine.exists and not machine.run.task
    ]
    if not unclear and not is_task_poll_due(facts, waited):
        return facts
    facts = replace(facts, polled_at=facts.at)
    tasks = {task.upid: task for task in clients.proxmox.list_tasks()} if names else {}
    resources: Resources | None = None
    machines, orphaned = dict(facts.machines), list(facts.orphaned_vms)
    for name in sorted({*names, *unclear}):
        machine = machines[name]
        task = _task_of(clients, tasks, machine)
        if task and task.ended_at is None:
            continue
        if task and task.is_ha_request and clients.proxmox.is_running(machine.node, machine.vmid):
            continue
        resources = resources or clients.proxmox.fetch_resources()
        error = task.error if task else _explain_lost_clone(platform, facts, machine, tasks.values())
        after = _after_task(platform, clients, facts, machine, error, resources)
        if after and not after.exists and task and task.has_storage_lock_error:
            after = _defer_clone(facts, after)
        if after and after.locked == "clone" and not after.exists:
            orphaned.append(UnmanagedVm(after.vmid, name, "", FAILED_CLONE.format(error), after.node))
            after = replace(after, locked="")
        if after:
            machines[name] = after
        else:
            del machines[name]
    facts = exclude_idle_vms(platform, facts, facts.machines.keys() - machines.keys())
    taken = _taken_vmids(resources, facts.record) if resources else facts.taken_vmids
    return replace(facts, machines=machines, orphaned_vms=tuple(orphaned), taken_vmids=taken)


def _defer_clone(facts: Facts, machine: Machine) -> Machine:
    """Schedule a retry for a clone that failed on a storage lock, up to LOCK_ATTEMPTS attempts."""
    if machine.run.clone_attempt >= LOCK_ATTEMPTS:
        return machine
    return machine.updated(clone="", clone_attempt=machine.run.clone_attempt + 1, clone_after=facts.at + LOCK_PAUSE_S)


def _explain_lost_clone(platform: Platform, facts: Facts, machine: Machine, tasks: Iterable[Task]) -> str:
    """Return why another run's clone will never finish, or "" if it may still be in progress."""
    intent = facts.known_record.intents.get(machine.name)
    if machine.locked != "clone" or intent is None or facts.at - intent.at < CLONE_VISIBLE_S:
        return ""
    managed = [task for task in tasks if task.kind == "qmclone" and task.user == platform.proxmox.token_id]
    return "" if any(task.ended_at is None for task in managed) else CLONE_LOST


def _task_of(clients: Clients, tasks: Mapping[str, Task], machine: Machine) -> Task | None:
    if not machine.run.task:
        return None
    return tasks.get(machine.run.task) or clients.proxmox.fetch_task(machine.run.task)


def _after_task(
    platform: Platform, clients: Clients, facts: Facts, machine: Machine, error: str, resources: Resources
) -> Machine | None:
    """Return the state of a VM whose task has ended or belongs to an earlier run; None if the VM is gone.

    If a clone task died, the VM stays locked and only root can remove it, so a replacement is created.
    """
    row = next((row for row in resources.vms if row.vmid == machine.vmid), None)
    config = clients.proxmox.fetch_config(row.node, row.vmid) if row else None
    if row is None or config is None:
        if machine.name in facts.known_record.intents and machine.power != "destroying":
            return machine.updated(exists=False, clone=error, task="", locked="", running=False)
        return None
    if config.lock == "clone":
        cloning = replace(machine, exists=True, locked="clone", clone="", node=row.node)
        return cloning.updated(exists=False, task="", clone=error) if error else cloning
    record = Record(intents={machine.name: facts.known_record.intents[machine.name]}) if not machine.stamp else Record()
    seen = classify_vms(platform, record, {row: config})[0].get(machine.name)
    if seen is None:
        return None
    if not seen.exists:
        return seen.updated(clone_attempt=machine.run.clone_attempt)
    if error and seen.locked == "clone":  # the task died before the VM joined the pool
        return seen.updated(exists=False, clone=error, clone_attempt=machine.run.clone_attempt)
    running = clients.proxmox.is_running(row.node, row.vmid) if machine.power else seen.running
    remembered = RunMemory(
        clone_attempt=machine.run.clone_attempt, power_attempt=machine.run.power_attempt + (1 if error else 0),
        renewed=machine.run.renewed, warm=machine.run.warm, packages=machine.run.packages, data=machine.run.data,
        reset=machine.run.reset, reverted=machine.run.reverted,
        soak=machine.run.soak if machine.is_failed_canary else "",
    )  # fmt: skip
    return replace(
        seen, running=running, power=error if machine.power else "", clone="", run=remembered,
        host_key=seen.host_key or machine.host_key, was_locked=machine.was_locked, hung=machine.hung,
        ssh_open=running and machine.ssh_open, converged=machine.converged, health=machine.health,
    )  # fmt: skip


def _follow_boots(clients: Clients, facts: Facts, scope: RefreshScope) -> Facts:
    """Probe the SSH port of booting VMs, and read the host keys of those that respond."""
    booting = [
        facts.machines[step.target]
        for step in scope.waits
        if step.action is Action.AWAIT_BOOT and step.target in facts.machines
    ]
    if not booting:
        return facts
    seen = clients.clock.map_parallel(lambda machine: _probe_ssh(clients, machine), booting)
    clients.ssh.trust_host_keys({machine.address: machine.host_key for machine in seen if machine.host_key})
    return replace(facts, machines={**facts.machines, **{machine.name: machine for machine in seen}})


def _follow_starts(platform: Platform, clients: Clients, facts: Facts, scope: RefreshScope) -> Facts:
    """Detect VMs that should be booting but failed to start or have crashed."""
    waited = [step.target for step in scope.waits if step.action is Action.AWAIT_BOOT]
    booting = [machine for name in waited if (machine := facts.machines.get(name)) and not machine.ssh_open]
    due = [m for m in booting if facts.at - max(m.run.task_at, facts.listed_at) >= TASKS_IDLE_POLL_S]
    if not due:
        return facts
    resources = clients.proxmox.fetch_resources()
    listed = {row.vmid for row in resources.vms if row.status == "running"}
    machines = dict(facts.machines)
    for machine in due:
        if machine.vmid in listed:
            continue
        task = _task_of(clients, {}, machine)
        if task and task.error:
            if after := _after_task(platform, clients, facts, machine, task.error, resources):
                machines[machine.name] = after
            else:
                del machines[machine.name]
        elif not task or (task.ended_at is not None and not task.is_ha_request):  # the VM list lags: verify "stopped"
            running = clients.proxmox.is_running(machine.node, machine.vmid)
            machines[machine.name] = machine.updated(power="", task="", running=running)
    return replace(facts, machines=machines, listed_at=facts.at)


def _follow_locks(clients: Clients, facts: Facts, scope: RefreshScope) -> Facts:
    """Check whether Proxmox has released the awaited locks. The cluster's VM list shows locks without delay."""
    waited = [step.target for step in scope.waits if step.action is Action.AWAIT_UNLOCK]
    occupied = [machine for name in waited if (machine := facts.machines.get(name)) and machine.is_locked_by_proxmox]
    if not occupied or facts.at - facts.locks_at < TASKS_IDLE_POLL_S:
        return facts
    rows = {row.vmid: row for row in clients.proxmox.fetch_resources().vms}
    now = {vm.name: replace(vm, locked="") for vm in occupied}
    now |= {vm.name: replace(vm, locked=row.lock, node=row.node) for vm in occupied if (row := rows.get(vm.vmid))}
    # For its backup, vzdump has started a stopped VM, and stopped it again.
    now |= {name: replace(vm, running=False) for name, vm in now.items() if vm.phase is Phase.KEPT and not vm.locked}
    return replace(facts, machines={**facts.machines, **now}, locks_at=facts.at)


def _probe_ssh(clients: Clients, machine: Machine) -> Machine:
    if not clients.ssh.is_reachable(machine.address, PROBE_TIMEOUT_S):
        return replace(machine, ssh_open=False)
    try:
        booted = machine.updated(ssh_open=True, running=True, power="", task="")
        return verify_host_key(clients, add_host_key(clients, booted))
    except ThemsError:
        return machine  # the agent is not up yet or the VM is gone; the wait has a timeout
