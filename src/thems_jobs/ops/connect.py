"""Construction of a platform's clients."""

from dataclasses import replace
from pathlib import Path

from thems_jobs.clients.ansible import Ansible
from thems_jobs.clients.backups import Backups, Bucket, Folder
from thems_jobs.clients.binaries import Binaries
from thems_jobs.clients.galera_machines import GaleraMachines
from thems_jobs.clients.haproxy import Balancers
from thems_jobs.clients.http_check import WebCheck
from thems_jobs.clients.mysql import Databases, ProxySql
from thems_jobs.clients.packages import MachinePackages
from thems_jobs.clients.proxmox import Proxmox
from thems_jobs.clients.releases import Archives
from thems_jobs.clients.s3 import Objects
from thems_jobs.clients.shop_check import check_shop
from thems_jobs.clients.ssh import Ssh
from thems_jobs.clock import Clock
from thems_jobs.config.platform_file import read_ca_expiries
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.database.retention import RetentionPolicy, retention_policy
from thems_jobs.core.roles.store import get_binlog_prefix, get_store_cluster, list_endpoints
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.ansible_vars import compute_config_digest
from thems_jobs.ops.clients import Clients, DatabaseClients
from thems_jobs.ops.fake_clients import FakeAnsible, FakeMachines, FakePages, FakeSsh

METADATA_EXPORT_S = 3660.0  # `thems-store save-names` sends nothing until it has listed all objects, for up to an hour


def open_clients(
    platform: Platform, base: Path, run_dir: Path, clock: Clock, logs: Path | None = None, shared: Clients | None = None
) -> Clients:
    """Create the platform's clients without connecting.

    `base` is the platform file's directory and `run_dir` a private directory for this run. `logs` is the report
    directory for Ansible logs and screenshots; None discards them. The connections of `shared`, and its samples of the
    database, are reused. Raise UsageError if a secret cannot be read.
    """
    proxmox = shared.proxmox if shared else Proxmox(platform.proxmox, platform.name, base, platform.timeouts.api_s)
    ssh, ansible, pages = _machines(platform, base, run_dir, logs, shared)
    return Clients(
        proxmox=proxmox,
        ssh=ssh,
        balancers=Balancers(ssh),
        ansible=ansible,
        pages=pages,
        packages=MachinePackages(ssh),
        clock=clock,
        configurations={name: compute_config_digest(platform, name) for name in platform.tiers},
        databases=_databases(platform, base, ssh, shared.databases if shared else None),
        authorities=read_ca_expiries(platform),
        names=_metadata_backups(platform, base),
        log_copies=_log_backups(platform, base),
        archives=open_archives(platform),
        report=logs,
        binaries=None if platform.reach.simulated else Binaries(),
        shop_check=None if platform.reach.simulated else check_shop,
        shop_key_file=platform.shop.key_file if platform.shop else "",
    )


def reopen_clients(platform: Platform, clients: Clients) -> Clients:
    """Return clients that use the current content of the secrets' files. They keep the SSH connections."""
    return open_clients(platform, Path(), Path(), clients.clock, clients.report, replace(clients, databases=None))


def _machines(
    platform: Platform, base: Path, run_dir: Path, logs: Path | None, shared: Clients | None
) -> tuple[Ssh, Ansible, WebCheck]:
    """Return the clients that connect to VMs, or fakes for a simulated platform."""
    user, key_file = platform.ssh.user, base / platform.ssh.key_file
    if platform.reach.simulated:
        states = FakeMachines(base / platform.reach.simulated, platform.balancing.vip)
        fake_ssh = FakeSsh(user, key_file, run_dir, states)
        return fake_ssh, FakeAnsible(fake_ssh, states), FakePages(states, platform.balancing.vip)
    old = platform.ssh.old_key_file
    ssh = shared.ssh if shared else Ssh(user, key_file, run_dir, base / old if old else None)
    return ssh, Ansible(ssh, logs, platform.timeouts.converge_s), WebCheck()


def open_archives(platform: Platform) -> Archives | None:
    """Return the storage for release archives, or None if the platform has no shop."""
    shop, store = platform.shop, platform.store
    if shop is None:
        return None
    objects = Objects(store, shop.release_bucket, list_endpoints(platform)) if shop.release_bucket and store else None
    return Archives(Path(shop.cache_folder), objects)


def open_backups(platform: Platform, base: Path) -> Backups | None:
    """Return the database's backups, without connecting; None if it has none."""
    settings = get_cluster_config(platform)
    backup = settings.backup if settings else None
    if settings is None or backup is None:
        return None
    prefix = f"{platform.name}-{settings.tier}-"
    storage: Bucket | Folder = Folder(base / backup.folder)
    if backup.bucket and platform.store:
        objects = Objects(platform.store, backup.bucket, list_endpoints(platform))
        storage = Bucket(objects, prefix, base / backup.encryption_key_file)
    binlog_prefix = "" if platform.reach.simulated else get_binlog_prefix(platform)
    return Backups(storage, prefix, retention_policy(backup), binlog_prefix=binlog_prefix)


def _metadata_backups(platform: Platform, base: Path) -> Backups | None:
    cluster = get_store_cluster(platform)
    if cluster is None or not cluster.metadata_backup_folder:
        return None
    folder = Folder(base / cluster.metadata_backup_folder)
    return Backups(folder, f"{platform.name}-{cluster.tier}-", RetentionPolicy(), stalled_s=METADATA_EXPORT_S)


def _log_backups(platform: Platform, base: Path) -> Backups | None:
    logs = platform.logs
    if logs is None or not logs.backup_folder:
        return None
    # Each backup contains the logs of the last weeks, so the latest two are enough.
    keep = RetentionPolicy(latest=2, daily=0, weekly=0, monthly=0)
    return Backups(Folder(base / logs.backup_folder), f"{platform.name}-{logs.tier}-", keep)


def _databases(platform: Platform, base: Path, ssh: Ssh, shared: DatabaseClients | None) -> DatabaseClients | None:
    settings = get_cluster_config(platform)
    if platform.database is None or settings is None:
        return None
    connections = platform.database.max_connections - platform.database.reserved_connections
    proxysql = ProxySql(settings, base, connections, ssh.open_tunnel) if settings.proxy == "proxysql" else None
    machines = GaleraMachines(ssh)
    members = shared.members if shared else Databases(settings, base, machines.read_passwords, ssh.open_tunnel)
    return DatabaseClients(members, machines, proxysql, open_backups(platform, base))
