"""Disk space forecasts for the VMs, the control node, Proxmox storages and the backup storage."""

import shutil
from collections.abc import Iterable
from pathlib import Path

from thems_jobs.core import humanize
from thems_jobs.core.facts import Facts, Machine, Storage
from thems_jobs.core.machines.disk_usage import (
    NEARLY_FULL,
    DiskSample,
    describe_filling_disks,
    find_early_warnings,
    parse_disk_samples,
)
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients

PROGRAM = "/usr/local/sbin/thems-room"
TIMEOUT_S = 5.0


def list_disk_warnings(platform: Platform, clients: Clients, facts: Facts) -> list[str]:
    """Return a warning for each disk or storage that will be full within two weeks."""
    return [warning for warning in find_disk_warnings(platform, clients, facts).values() if warning]


def find_disk_warnings(platform: Platform, clients: Clients, facts: Facts) -> dict[str, str | None]:
    """Return those warnings by subject, and None for each place that did not respond. VMs are queried in parallel."""
    places = _query_machines(clients, facts.machines.values())
    histories = _storages(platform, clients, facts)
    places["Proxmox"] = describe_filling_disks(sample for history in histories for sample in history)
    places["control node"] = describe_filling_disks(_control_node_disks(platform, facts))
    found: dict[str, str | None] = {place: None for place, warnings in places.items() if warnings is None}
    for place, warnings in places.items():
        found |= {f"{place} {subject}": f"{place}: {text}" for subject, text in (warnings or {}).items()}
    if not histories or not all(histories) or facts.unreachable_vms:
        found["Proxmox"] = None
    return {**found, "backups": _backups(clients)}


def list_full_disks(clients: Clients, machines: Iterable[Machine]) -> list[str]:
    """Return a warning for each disk of these VMs that is nearly full. VMs that do not respond are left out."""
    found = _query_machines(clients, machines).items()
    return [f"{name}: {text}" for name, texts in found for text in (texts or {}).values() if NEARLY_FULL in text]


def _query_machines(clients: Clients, machines: Iterable[Machine]) -> dict[str, dict[str, str] | None]:
    """Return {subject: warning} by VM name; None if the VM did not respond."""

    def query(machine: Machine) -> dict[str, str] | None:
        try:
            text = clients.ssh.run(machine.address, [PROGRAM], "", TIMEOUT_S).output
        except ThemsError:  # `status` reports unreachable VMs
            return None
        return find_early_warnings(text, clients.clock.now()) if parse_disk_samples(text) else None

    asked = [machine for machine in machines if machine.ssh_open and machine.host_key]
    return dict(zip((machine.name for machine in asked), clients.clock.map_parallel(query, asked), strict=True))


def _storages(platform: Platform, clients: Clients, facts: Facts) -> list[tuple[DiskSample, ...]]:
    """Return the usage history of each Proxmox storage of the platform; () if unknown. A shared one is queried once."""
    names, storages = {tier.template.storage for tier in platform.tiers.values()}, dict[tuple[str, str], Storage]()
    for storage in sorted(facts.storages, key=lambda storage: not storage.active):
        if storage.name in names:
            storages.setdefault((storage.name, "" if storage.shared else storage.node), storage)

    def query(storage: Storage) -> tuple[DiskSample, ...]:
        try:
            return clients.proxmox.fetch_storage_history(storage) if storage.active else ()
        except ThemsError:
            return ()

    return [*clients.clock.map_parallel(query, [*storages.values()])]


def _control_node_disks(platform: Platform, facts: Facts) -> list[DiskSample]:
    """Return the current usage of the control node's file systems for the home directory and the release cache."""
    folders = [Path.home(), *([Path(platform.shop.cache_folder)] if platform.shop else [])]
    found = dict[int, DiskSample]()
    for folder in filter(Path.is_dir, folders):
        usage = shutil.disk_usage(folder)
        found.setdefault(folder.stat().st_dev, DiskSample(facts.at, str(folder), usage.used >> 20, usage.free >> 20))
    return [*found.values()]


def _backups(clients: Clients) -> str | None:
    backups = clients.databases.backups if clients.databases else None
    try:
        shortfall = backups.estimate_shortfall() if backups else 0
    except ThemsError:
        return None
    return f"backups: will be {humanize.format_mib(shortfall / 2**20)} short within two weeks" if shortfall else ""
