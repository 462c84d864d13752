"""Detection of hung VMs. The rules are in `core/machines/hung.py`."""

import logging
from collections.abc import Collection
from dataclasses import replace

from thems_jobs.core.facts import Facts, Machine, Phase, RunMemory
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.machines import hung
from thems_jobs.core.plan import Action
from thems_jobs.core.roles import registry
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients

log = logging.getLogger(__name__)


def list_undecided_vms(facts: Facts, scope: RefreshScope) -> frozenset[str]:
    """Return the serving VMs that this run found silent and only waits for, while they still passed health checks.

    A VM that has just hung looks like that: load balancers need several failed checks.
    """
    waited = [facts.machines.get(step.target) for step in scope.waits if step.action is Action.AWAIT_BOOT]
    return frozenset(
        m.name for m in waited
        if m and m.phase is Phase.SERVING and m.health == "ok" and not m.ssh_open and m.run == RunMemory()
    )  # fmt: skip


def mark_hung_vms(platform: Platform, clients: Clients, facts: Facts, only: Collection[str] = ()) -> Facts:
    """Return the facts with `hung` set on each VM, or `only` on those. Proxmox is only asked about suspects."""

    def confirm(machine: Machine) -> bool:
        try:
            if clients.proxmox.fetch_uptime_s(machine.node, machine.vmid) <= platform.timeouts.boot_s:
                return False
            agent_responds = bool(clients.read_host_key(machine.node, machine.vmid))
        except ThemsError as error:
            log.warning("Cannot tell whether %s hangs, so it is left running: %s", machine.name, error)
            return False
        return hung.is_hung(facts, usages[machine.tier], machine, agent_responds)

    asked = {name: machine for name, machine in facts.machines.items() if not only or name in only}
    suspects = [machine for machine in hung.list_suspects(facts) if machine.name in asked]
    usages = registry.compute_tier_usages(platform, facts) if suspects else {}
    found = {m.name for m, yes in zip(suspects, clients.clock.map_parallel(confirm, suspects), strict=True) if yes}
    changed = {name: replace(m, hung=name in found) for name, m in asked.items() if m.hung != (name in found)}
    return replace(facts, machines={**facts.machines, **changed})
