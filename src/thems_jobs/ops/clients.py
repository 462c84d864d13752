"""The clients for all external systems that jobs use."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from thems_jobs.clients.ansible import Ansible
from thems_jobs.clients.backups import Backups
from thems_jobs.clients.binaries import Binaries
from thems_jobs.clients.binlog_machines import BinlogMachines
from thems_jobs.clients.galera_machines import GaleraMachines
from thems_jobs.clients.haproxy import Balancers
from thems_jobs.clients.http_check import WebCheck
from thems_jobs.clients.mysql import Databases, ProxySql
from thems_jobs.clients.packages import MachinePackages
from thems_jobs.clients.proxmox import Proxmox
from thems_jobs.clients.releases import Archives
from thems_jobs.clients.ssh import Ssh, strip_comment
from thems_jobs.clients.store_machines import StoreMachines
from thems_jobs.clients.web_releases import WebReleases
from thems_jobs.clock import Clock
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.job import Job, RefreshScope, StepResult
from thems_jobs.core.machines.gates import refuse_changed_host_keys
from thems_jobs.core.monitoring.shop import MAINTENANCE, build_check_settings
from thems_jobs.core.plan import Plan, Step
from thems_jobs.core.record import Record
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import Refused
from thems_jobs.ops.inventory.storages import list_unreported, query_unreported

HOST_KEY = "/etc/ssh/ssh_host_ed25519_key.pub"
NO_ROOM = ("node-capacity", "storage-full")  # references of the refusals that an unreported storage can cause


@dataclass(frozen=True)
class DatabaseClients:
    """The clients for the database tier.

    `proxysql` is None if the proxies are HAProxy; `backups` is None if the platform file configures no backups.
    """

    members: Databases
    machines: GaleraMachines
    proxysql: ProxySql | None
    backups: Backups | None = None


@dataclass(frozen=True)
class Clients:
    """All clients that a job needs. `databases` is None if the platform has no database cluster."""

    proxmox: Proxmox
    ssh: Ssh
    balancers: Balancers
    ansible: Ansible
    pages: WebCheck
    packages: MachinePackages
    clock: Clock
    configurations: Mapping[str, str]  # by tier: digest of the desired configuration
    databases: DatabaseClients | None = None
    authorities: Mapping[str, float] = field(default_factory=dict)  # see Facts.ca_expiries
    names: Backups | None = None  # object metadata backups; None if not configured
    log_copies: Backups | None = None  # log backups; None if not configured
    archives: Archives | None = None  # release archives; None if the platform has no shop
    report: Path | None = None  # directory for the report's attachments; None if no report is written
    binaries: Binaries | None = None  # None if the VMs are simulated
    shop_check: Callable[[Mapping[str, Any]], str] | None = None  # the synthetic check; None if the VMs are simulated
    shop_key_file: str = ""  # secret constants are found relative to it, if their directory has moved
    progress: dict[str, str] = field(default_factory=dict)  # see Job.progress

    @property
    def releases(self) -> WebReleases:
        """The client for releases on the web servers."""
        return WebReleases(self.ssh)

    @property
    def store(self) -> StoreMachines:
        """The client for the object storage nodes."""
        return StoreMachines(self.ssh)

    @property
    def binlogs(self) -> BinlogMachines:
        """The client for the binlog archivers of the database nodes."""
        return BinlogMachines(self.ssh)

    def read_record(self) -> Record | Unknown:
        """Return the platform's record, or Unknown with the reason if Proxmox refuses to provide it."""
        try:
            return self.proxmox.read_record()[0]
        except Refused as error:
            return Unknown(error.detail)

    def read_host_key(self, node: str, vmid: int) -> str:
        """Return a VM's SSH host key, read through the guest agent; "" if the agent is not responding yet."""
        return strip_comment(self.proxmox.read_guest_file(node, vmid, HOST_KEY) or "")

    def cancel(self) -> None:
        """Cancel running Ansible playbooks, builds and backups."""
        self.ansible.cancel()
        if self.binaries:
            self.binaries.cancel()
        for backups in (self.names, self.log_copies, self.databases.backups if self.databases else None):
            if backups:
                backups.cancel()


def check_shop(
    platform: Platform, clients: Clients, facts: Facts, balancer: str = "", payments: bool = False
) -> str | None:
    """Run the synthetic check through the VIP, or through the load balancer with the IP address `balancer`.

    Return "cannot browse: REASON" or "cannot buy: REASON"; "" if customers can buy; None if no shop is deployed or it
    is in maintenance mode. With `payments`, also "cannot pay: REASON". Raise StepFailed if the check itself fails.
    """
    if clients.shop_check is None or platform.shop is None or not facts.known_record.delivered.release:
        return None
    problem = clients.shop_check(build_check_settings(platform, payments) | ({"vip": balancer} if balancer else {}))
    return None if problem.startswith(MAINTENANCE) else problem


def build_job(
    name: str,
    platform: Platform,
    clients: Clients,
    observe: Callable[[Platform, Clients, Facts | None, RefreshScope], Facts],
    plan: Callable[[Facts], Plan],
    perform: Callable[[Platform, Clients, Sequence[Step], Facts], Mapping[str, StepResult]],
) -> Job:
    """Build a job for the runner, binding the platform and clients to its `observe` and `perform` functions.

    Nodes without statistics are asked for their storages only if the plan would otherwise be refused for lack of room.
    """

    def observe_job(previous: Facts | None, scope: RefreshScope) -> Facts:
        facts = observe(platform, clients, previous, scope)
        if list_unreported(platform, facts.nodes, facts.storages) and any(
            refusal.reference in NO_ROOM for refusal in plan(facts).refusals
        ):
            return replace(facts, storages=query_unreported(platform, clients.proxmox, facts.nodes, facts.storages))
        return facts

    def plan_job(facts: Facts) -> Plan:
        return refuse_changed_host_keys(facts, plan(facts))

    return Job(
        name, platform, observe_job, plan_job, partial(perform, platform, clients), clients.proxmox.change_record,
        clients.cancel, partial(check_shop, platform, clients, payments=True), progress=clients.progress,
    )  # fmt: skip


def require_database_clients(clients: Clients) -> DatabaseClients:
    """Return the database clients. Raise ValueError if the platform has no database cluster."""
    if clients.databases is None:
        raise ValueError("database step on a platform without a database cluster")
    return clients.databases
