"""Keeps a stopped load balancer or proxy from delaying each observation."""

from collections.abc import Iterable

from thems_jobs.clients.ssh import PROBE_TIMEOUT_S
from thems_jobs.core.facts import Machine, Unknown
from thems_jobs.ops.clients import Clients


def split_stopped(clients: Clients, machines: Iterable[Machine]) -> tuple[dict[str, str], dict[str, Unknown]]:
    """Return by name the IP addresses of the VMs to query, and why the others are skipped.

    SSH to a stopped VM takes up to ten seconds to fail. A short probe finds one that has been started since.
    """
    hosts, stopped = dict[str, str](), dict[str, Unknown]()
    for machine in machines:
        if machine.running or clients.ssh.is_reachable(machine.address, PROBE_TIMEOUT_S):
            hosts[machine.name] = machine.address
        else:
            stopped[machine.name] = Unknown("it is not running")
    return hosts, stopped
