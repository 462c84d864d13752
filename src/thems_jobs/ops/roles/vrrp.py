"""What all tiers with a VIP share: the variables of the Ansible role `vrrp`, keepalived's state, the switchover."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from thems_jobs.clients import keepalived
from thems_jobs.clients.haproxy.vip import Switchover
from thems_jobs.core.facts import BackendList, Facts, Machine, Phase, Unknown
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.machines.failover import FailoverFacts
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.roles.database.facts import Proxy
from thems_jobs.core.schema.platform import Platform, Tier, list_addresses, list_vips
from thems_jobs.errors import StepFailed, Unreachable
from thems_jobs.ops.clients import Clients


def build_variables(tier: Tier, address: str, router_id: int) -> dict[str, Any]:
    """Return the keepalived variables for a tier whose VMs share the VIP `address`."""
    return {
        "vrrp_address": address,
        "vrrp_prefix": tier.network.prefix,
        "vrrp_router_id": router_id,
        "vrrp_machines": list(list_addresses(tier.network)),
    }


def observe_failover(platform: Platform, clients: Clients, facts: Facts, scope: RefreshScope | None) -> Facts:
    """Add which serving VMs cannot take their tier's VIP. With a `scope`, only the tiers that it touched are asked."""
    vips = list_vips(platform)
    tiers = vips.keys() & {find_tier(platform, name) for name in scope.touched} if scope else vips.keys()
    if not tiers:
        return facts
    there = [machine for tier in sorted(tiers) for machine in facts.list_machines(tier)]
    asked = [machine for machine in there if machine.phase is Phase.SERVING and machine.reachable]
    found = clients.clock.map_parallel(lambda machine: _fetch_problem(clients, machine, vips[machine.tier]), asked)
    known = facts.get(FailoverFacts).problems
    problems = {name: problem for name, problem in known.items() if find_tier(platform, name) not in tiers}
    problems |= {machine.name: problem for machine, problem in zip(asked, found, strict=True) if problem}
    return facts.updated(FailoverFacts(problems))


def _fetch_problem(clients: Clients, machine: Machine, vip: str) -> str:
    """Return why a VM cannot take the VIP, or ""."""
    try:
        return keepalived.fetch_problem(clients.ssh, machine.address, vip)
    except Unreachable as error:
        return f"keepalived's state is unknown: {error.detail.rstrip('.')}"


def check_failover(platform: Platform, clients: Clients, machine: Machine) -> None:
    """Raise StepFailed if the VM's tier has a VIP that the VM cannot take. Raise Unreachable."""
    vip = list_vips(platform).get(machine.tier)
    if vip and (problem := keepalived.await_ready(clients.ssh, machine.address, vip)):
        remedy = f"Read its journalctl -u keepalived, or replace it: thems-jobs provision --replace {machine.name}"
        raise StepFailed(machine.name, f"it {problem}.", remedy, "standby-not-ready")


def _require_successor(clients: Clients, holder: Machine, peers: Sequence[Machine], vip: str) -> None:
    """Raise StepFailed unless one of the `peers` can take the VIP now. The facts may be minutes old."""
    problems = clients.clock.map_parallel(lambda peer: _fetch_problem(clients, peer, vip), peers)
    if all(problems):
        reasons = "; ".join(f"{peer.name}: {problem}" for peer, problem in zip(peers, problems, strict=True))
        raise StepFailed(
            holder.name, f"it keeps the VIP, because no other VM can take over ({reasons or 'none responds'}).",
            "Repair its standby: thems-jobs provision. Then run the same command again.", "standby-not-ready",
        )  # fmt: skip


def fail_back(_platform: Platform, clients: Clients, facts: Facts, machine: Machine) -> None:
    """Move the VIP to this VM, by stopping keepalived on all its peers for a moment."""

    def step_aside(peer: Machine) -> None:
        with suppress(Unreachable):  # the caller checks the result
            clients.ssh.run(peer.address, keepalived.STEP_ASIDE)

    peers = [peer for peer in facts.list_machines(machine.tier) if peer.reachable and peer.name != machine.name]
    clients.clock.map_parallel(step_aside, peers)
    clients.clock.wait([], keepalived.STEP_ASIDE_S + 1)  # until then, they would count as unhealthy


def switch_over(
    platform: Platform, clients: Clients, facts: Facts, machine: Machine, vip: str, views: Mapping[str, object],
    sessions_s: int = 0,
) -> None:  # fmt: skip
    """Move the VIP from a VM to a peer. `views` has the state of the tier's VMs by name, or Unknown.

    A VM whose state is unknown is assumed neither to hold the VIP nor to take it. Raise StepFailed, with the VIP
    unmoved, if no peer can take it.
    """
    if isinstance(own := views.get(machine.name), Unknown):
        return
    known = {name for name, view in views.items() if not isinstance(view, Unknown)} & facts.machines.keys()
    peers = {name: facts.machines[name].address for name in sorted(known - {machine.name})}
    if isinstance(own, BackendList | Proxy) and vip in own.holds:
        _require_successor(clients, machine, [facts.machines[name] for name in peers], vip)
    keep_s = round(platform.timeouts.drain_s + platform.timeouts.stop_s) + sessions_s
    clients.balancers.switch_over(Switchover(vip, machine.name, machine.address, peers, keep_s, sessions_s))
