"""Asks what will be full within two weeks: disks of machines and of this one, Proxmox' storages, and the place of
backups."""

import shutil
from pathlib import Path

from thems_jobs.core import humanize
from thems_jobs.core.facts import Facts, Machine, Storage
from thems_jobs.core.machines.disk_usage import DiskSample, describe_filling_disks, list_early_warnings
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients

PROGRAM = "/usr/local/sbin/thems-room"  # machines of an earlier version have none
TIMEOUT_S = 5.0


def list_disk_warnings(platform: Platform, clients: Clients, facts: Facts) -> list[str]:
    """Return a sentence for everything that will be full within two weeks; all machines are asked at the same time."""

    def ask(machine: Machine) -> list[str]:
        try:
            text = clients.ssh.run(machine.address, [PROGRAM], "", TIMEOUT_S).output
        except ThemsError:  # status says so anyway
            return []
        return list_early_warnings(text, clients.clock.now())

    machines = [machine for machine in facts.machines.values() if machine.ssh_open and machine.host_key]
    seen = zip(machines, clients.clock.map_parallel(ask, machines), strict=True)
    said = [f"{machine.name}: {sentence}" for machine, sentences in seen for sentence in sentences]
    said += [f"Proxmox: {sentence}" for sentence in describe_filling_disks(_storages(platform, clients, facts))]
    return (
        said
        + [f"this machine: {sentence}" for sentence in describe_filling_disks(_control_node_disks(platform, facts))]
        + _backups(clients)
    )


def _storages(platform: Platform, clients: Clients, facts: Facts) -> list[DiskSample]:
    """Return how full the storages with our machines' disks were in the last weeks. A shared one is asked for once."""
    ours, asked = {tier.template.storage for tier in platform.tiers.values()}, dict[tuple[str, str], Storage]()
    for storage in facts.storages:
        if storage.name in ours and storage.active:
            asked.setdefault((storage.name, "" if storage.shared else storage.node), storage)

    def ask(storage: Storage) -> tuple[DiskSample, ...]:
        try:
            return clients.proxmox.fetch_storage_history(storage)
        except ThemsError:
            return ()

    return [room for rooms in clients.clock.map_parallel(ask, [*asked.values()]) for room in rooms]


def _control_node_disks(platform: Platform, facts: Facts) -> list[DiskSample]:
    """Return how full the disks are where this machine keeps releases, and what the jobs need."""
    folders, found = [Path.home(), *([Path(platform.shop.folder)] if platform.shop else [])], dict[int, DiskSample]()
    for folder in filter(Path.is_dir, folders):
        usage = shutil.disk_usage(folder)
        found.setdefault(folder.stat().st_dev, DiskSample(facts.at, str(folder), usage.used >> 20, usage.free >> 20))
    return [*found.values()]


def _backups(clients: Clients) -> list[str]:
    backups = clients.databases.backups if clients.databases else None
    try:
        lacking = backups.estimate_shortfall() if backups else 0
    except ThemsError:
        return []
    return [f"backups: {humanize.format_mib(lacking / 2**20)} will be missing within two weeks"] if lacking else []
