"""Expiry of the VMs' mTLS certificates, and which of them are due for renewal."""

from collections.abc import Mapping
from dataclasses import replace

from thems_jobs.clients.certificates import fetch_earliest_expiry
from thems_jobs.core.certificate import is_renewal_due
from thems_jobs.core.facts import Facts, Machine, Phase
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError
from thems_jobs.ops.ansible_vars import collect_secrets
from thems_jobs.ops.clients import Clients


def list_mtls_tiers(platform: Platform) -> list[str]:
    """Return the tiers whose VMs get certificates from one of the platform's CAs."""
    return [
        tier
        for tier in platform.tiers
        if any("ca_key_file" in mine for mine in collect_secrets(platform, tier).values())
    ]


def fetch_certificate_expiries(platform: Platform, clients: Clients, facts: Facts) -> dict[str, float]:
    """Return the earliest certificate expiry (Unix time) by name, for serving VMs where it is not known yet."""

    def query(machine: Machine) -> float | None:
        try:
            return fetch_earliest_expiry(clients.ssh, machine.address)
        except ThemsError:  # reported by the steps that need this VM
            return None

    tiers = list_mtls_tiers(platform)
    serving = [m for m in facts.machines.values() if m.tier in tiers and m.reachable and m.phase is Phase.SERVING]
    pending = [machine for machine in serving if not (machine.certified_until or machine.run.renewed)]
    results = zip(pending, clients.clock.map_parallel(query, pending), strict=True)
    return {machine.name: ends_at for machine, ends_at in results if ends_at is not None}


def add_certificate_expiries(facts: Facts, ends: Mapping[str, float]) -> Facts:
    """Return the facts with these certificate expiries.

    A VM whose certificate is due for renewal is marked as unconfigured, so that the next plan issues a new one.
    """
    machines = dict(facts.machines)
    for name, ends_at in ends.items():
        converged = "" if is_renewal_due(ends_at, facts.at) else machines[name].converged
        machines[name] = replace(machines[name], certified_until=ends_at, converged=converged)
    return replace(facts, machines=machines)
