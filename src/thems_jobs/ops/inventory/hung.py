"""Detection of hung VMs. The rules are in `core/machines/hung.py`."""

import logging
from dataclasses import replace

from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.machines import hung
from thems_jobs.core.roles import registry
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients

log = logging.getLogger(__name__)


def mark_hung_vms(platform: Platform, clients: Clients, facts: Facts) -> Facts:
    """Return the facts with `hung` set on each VM. Proxmox is only asked about suspects."""

    def confirm(machine: Machine) -> bool:
        try:
            if clients.proxmox.fetch_uptime_s(machine.node, machine.vmid) <= platform.timeouts.boot_s:
                return False
            agent_responds = bool(clients.read_host_key(machine.node, machine.vmid))
        except ThemsError as error:
            log.warning("Cannot tell whether %s hangs, so it is left running: %s", machine.name, error)
            return False
        return hung.is_hung(facts, usages[machine.tier], machine, agent_responds)

    suspects = hung.list_suspects(facts)
    usages = registry.compute_tier_usages(platform, facts) if suspects else {}
    found = {m.name for m, yes in zip(suspects, clients.clock.map_parallel(confirm, suspects), strict=True) if yes}
    changed = {name: replace(m, hung=name in found) for name, m in facts.machines.items() if m.hung != (name in found)}
    return replace(facts, machines={**facts.machines, **changed})
