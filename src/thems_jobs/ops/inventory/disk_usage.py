"""Disk space forecasts for the VMs, the control node, Proxmox storages and the backup storage."""

import shutil
from pathlib import Path

from thems_jobs.core import humanize
from thems_jobs.core.facts import Facts, Machine, Storage
from thems_jobs.core.machines.disk_usage import DiskSample, describe_filling_disks, list_early_warnings
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients

PROGRAM = "/usr/local/sbin/thems-room"
TIMEOUT_S = 5.0


def list_disk_warnings(platform: Platform, clients: Clients, facts: Facts) -> list[str]:
    """Return a warning for each disk or storage that will be full within two weeks. VMs are queried in parallel."""

    def query(machine: Machine) -> list[str]:
        try:
            text = clients.ssh.run(machine.address, [PROGRAM], "", TIMEOUT_S).output
        except ThemsError:  # `status` reports unreachable VMs
            return []
        return list_early_warnings(text, clients.clock.now())

    machines = [machine for machine in facts.machines.values() if machine.ssh_open and machine.host_key]
    seen = zip(machines, clients.clock.map_parallel(query, machines), strict=True)
    warnings = [f"{machine.name}: {message}" for machine, lines in seen for message in lines]
    warnings += [f"Proxmox: {message}" for message in describe_filling_disks(_storages(platform, clients, facts))]
    local = [f"control node: {message}" for message in describe_filling_disks(_control_node_disks(platform, facts))]
    return warnings + local + _backups(clients)


def _storages(platform: Platform, clients: Clients, facts: Facts) -> list[DiskSample]:
    """Return the usage history of the platform's Proxmox storages. A shared storage is queried once."""
    names, storages = {tier.template.storage for tier in platform.tiers.values()}, dict[tuple[str, str], Storage]()
    for storage in facts.storages:
        if storage.name in names and storage.active:
            storages.setdefault((storage.name, "" if storage.shared else storage.node), storage)

    def query(storage: Storage) -> tuple[DiskSample, ...]:
        try:
            return clients.proxmox.fetch_storage_history(storage)
        except ThemsError:
            return ()

    return [sample for history in clients.clock.map_parallel(query, [*storages.values()]) for sample in history]


def _control_node_disks(platform: Platform, facts: Facts) -> list[DiskSample]:
    """Return the current usage of the control node's file systems for the home directory and the release cache."""
    folders = [Path.home(), *([Path(platform.shop.cache_folder)] if platform.shop else [])]
    found = dict[int, DiskSample]()
    for folder in filter(Path.is_dir, folders):
        usage = shutil.disk_usage(folder)
        found.setdefault(folder.stat().st_dev, DiskSample(facts.at, str(folder), usage.used >> 20, usage.free >> 20))
    return [*found.values()]


def _backups(clients: Clients) -> list[str]:
    backups = clients.databases.backups if clients.databases else None
    try:
        shortfall = backups.estimate_shortfall() if backups else 0
    except ThemsError:
        return []
    return [f"backups: will be {humanize.format_mib(shortfall / 2**20)} short within two weeks"] if shortfall else []
