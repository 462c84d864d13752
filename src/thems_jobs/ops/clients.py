"""All outside systems that jobs use."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from thems_jobs.clients.ansible import Ansible
from thems_jobs.clients.backups import Backups
from thems_jobs.clients.galera_machines import GaleraMachines
from thems_jobs.clients.haproxy import Balancers
from thems_jobs.clients.http_check import WebCheck
from thems_jobs.clients.mysql import Databases, ProxySql
from thems_jobs.clients.packages import MachinePackages
from thems_jobs.clients.proxmox import Proxmox
from thems_jobs.clients.releases import Archives
from thems_jobs.clients.ssh import Ssh
from thems_jobs.clients.store_machines import StoreMachines
from thems_jobs.clients.web_releases import WebReleases
from thems_jobs.clock import Clock
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.job import Job, RefreshScope, StepResult
from thems_jobs.core.plan import Plan, Step
from thems_jobs.core.record import Record
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import Refused

HOST_KEY = "/etc/ssh/ssh_host_ed25519_key.pub"


@dataclass(frozen=True)
class DatabaseClients:
    """The clients for the database tier.

    `proxysql` is None if the proxies are HAProxy; `backups` is None if the platform file names no backup folder.
    """

    members: Databases
    machines: GaleraMachines
    proxysql: ProxySql | None
    backups: Backups | None = None


@dataclass(frozen=True)
class Clients:
    """All clients that a job on machines needs. `databases` is None if we run no database cluster."""

    proxmox: Proxmox
    ssh: Ssh
    balancers: Balancers
    ansible: Ansible
    pages: WebCheck
    packages: MachinePackages
    clock: Clock
    configurations: Mapping[str, str]  # by tier: digest of the one that its machines should have
    databases: DatabaseClients | None = None
    authorities: Mapping[str, float] = field(default_factory=dict)  # see Facts
    names: Backups | None = None  # of all objects in the store; None: they are kept nowhere else
    log_copies: Backups | None = None  # of the logs of all machines; None: there are none
    archives: Archives | None = None  # of the shop's releases; None: the platform has no shop
    report: Path | None = None  # the report's folder, for what people may want to see; None: there is no report

    @property
    def releases(self) -> WebReleases:
        """The releases on web machines."""
        return WebReleases(self.ssh)

    @property
    def store(self) -> StoreMachines:
        """The machines of the object store."""
        return StoreMachines(self.ssh)

    def read_record(self) -> Record | Unknown:
        """Return the platform's record, or why it cannot be read."""
        try:
            return self.proxmox.read_record()[0]
        except Refused as error:
            return Unknown(error.detail)

    def read_host_key(self, node: str, vmid: int) -> str:
        """Return a machine's SSH host key, read through its guest agent, or "" while the agent does not answer."""
        key = self.proxmox.read_guest_file(node, vmid, HOST_KEY)
        return " ".join(key.split()[:2]) if key else ""

    def cancel(self) -> None:
        """Soon end whatever takes long."""
        self.ansible.cancel()
        for copies in (self.names, self.log_copies, self.databases.backups if self.databases else None):
            if copies:
                copies.cancel()


def build_job(
    name: str,
    platform: Platform,
    clients: Clients,
    look: Callable[[Platform, Clients, Facts | None, RefreshScope], Facts],
    plan: Callable[[Facts], Plan],
    do: Callable[[Platform, Clients, Sequence[Step], Facts], Mapping[str, StepResult]],
) -> Job:
    """Given what a job looks at, plans and does, return it for the runner, with its platform and clients bound."""
    see, carry_out = partial(look, platform, clients), partial(do, platform, clients)
    return Job(name, platform, see, plan, carry_out, clients.proxmox.change_record, clients.cancel)


def require_database_clients(clients: Clients) -> DatabaseClients:
    """Given the clients, return those for the database tier, in a step that needs them."""
    if clients.databases is None:
        raise ValueError("a step on the database of a platform that has none")
    return clients.databases
