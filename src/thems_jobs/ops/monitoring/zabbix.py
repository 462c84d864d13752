"""Access to Zabbix during runs. A run continues if Zabbix is down; the next sync catches up."""

import logging
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from socket import socket
from typing import Any
from urllib.parse import urlsplit

from thems_jobs.clients.proxmox import VmRow
from thems_jobs.clients.ssh import Ssh
from thems_jobs.clients.zabbix import UI_PORT, Zabbix
from thems_jobs.config.platform_file import SECRET_LIMIT
from thems_jobs.config.yaml_loader import read_text
from thems_jobs.core.facts import Phase
from thems_jobs.core.monitoring import dashboard, templates
from thems_jobs.core.monitoring.hosts import Changes, Vm, compare
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.zabbix import ZabbixConfig, derive_secret
from thems_jobs.errors import StepFailed, Unreachable
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.monitoring.logs import find_reachable
from thems_jobs.tls import create_context

log = logging.getLogger(__name__)

TIMEOUT_S = 60.0  # importing all templates is slow
PASSWORD_LENGTH = 20
ATTEMPTS = 3  # of a change that Zabbix refuses, as it may when another run makes it at the same time


def open_zabbix(platform: Platform, clients: Clients) -> Zabbix:
    """Return a client for the platform's Zabbix. Raise Unreachable if it is built in and its VM is not running."""
    settings = platform.zabbix
    assert settings  # noqa: S101 - callers check that Zabbix is configured
    if settings.url:
        return open_existing_zabbix(settings)
    name, address = _machine_of(platform, clients)
    return Zabbix(
        name, partial(_connect_via_ssh, clients.ssh, address), derive_secret(read_master_key(platform), "jobs")
    )


def open_existing_zabbix(settings: ZabbixConfig) -> Zabbix:
    """Return a client for the server at `zabbix.url`. Raise UsageError if the token cannot be read."""
    url, token = urlsplit(settings.url), read_text(Path(settings.token_file or ""), "token", SECRET_LIMIT)
    trusted = create_context(settings.ca_file)
    connect = partial(HTTPSConnection, url.hostname or "", url.port, timeout=TIMEOUT_S, context=trusted)
    return Zabbix(settings.url, connect, token.strip(), url.path)


def open_ui_tunnel(platform: Platform, clients: Clients) -> tuple[str, Callable[[socket], None]]:
    """Return the built-in Zabbix's `operator` password, and a function that forwards a socket to its web UI.

    Raise Unreachable if the monitoring VM is not running.
    """
    _, address = _machine_of(platform, clients)

    def forward(connection: socket) -> None:
        with connection:
            clients.ssh.forward(address, UI_PORT, connection)

    return derive_secret(read_master_key(platform), "operator")[:PASSWORD_LENGTH], forward


def _machine_of(platform: Platform, clients: Clients) -> tuple[str, str]:
    """Return the name and IP address of the VM that runs the built-in Zabbix."""
    tier = platform.logs.tier if platform.logs else ""
    for name, address in find_reachable(platform, clients, tier).items():
        return name, address
    raise Unreachable(f"tier {tier}", "the Zabbix VM is not running or was renamed, or its node does not respond.")


def read_master_key(platform: Platform) -> str:
    """Return the key from which the Zabbix secrets are derived; "" without Zabbix."""
    return read_text(Path(platform.zabbix.key_file), "key", SECRET_LIMIT).strip() if platform.zabbix else ""


def _connect_via_ssh(ssh: Ssh, address: str) -> HTTPConnection:
    """Connect to the built-in Zabbix frontend through SSH, because it only listens on localhost."""
    connection = HTTPConnection("127.0.0.1")
    connection.sock = ssh.open_tunnel(address, UI_PORT)
    connection.sock.settimeout(TIMEOUT_S)
    return connection


def sync_hosts(platform: Platform, clients: Clients, zabbix: Zabbix, unchanged: Collection[str]) -> Changes:
    """Sync the Zabbix hosts with the existing VMs and return the changes. Raise ThemsError on failure.

    `unchanged` names the VMs that have old secrets: with a new PSK, Zabbix would reject their agents.
    """
    sync_templates(zabbix, platform.zabbix.runbook_url if platform.zabbix else "")
    changes = reconcile_hosts(platform, zabbix, _vms(platform, clients), read_master_key(platform), unchanged)
    zabbix.delete_expired_maintenances(platform.name, clients.clock.now())
    try:
        sync_dashboard(platform, zabbix)
    except StepFailed as error:  # alerts must not depend on it: an existing server's token may lack the permission
        log.warning("The shop's dashboard was not updated: %s", error)
    return changes


def reconcile_hosts(
    platform: Platform, zabbix: Zabbix, vms: Sequence[Vm], key: str, unchanged: Collection[str] = ()
) -> Changes:
    """Apply the result of `compare` until it is empty, and return its first one. Raise ThemsError on failure.

    A job and zabbix-sync may make the same change at once. Then Zabbix refuses one, or creates a host twice.
    """

    def find_changes() -> Changes:
        hosts = zabbix.list_hosts(platform.name, [vm.name for vm in vms if vm.name])
        return compare(platform, vms, hosts, key, unchanged)

    first = changes = find_changes()
    for _ in range(ATTEMPTS - 1):
        if changes:
            with suppress(StepFailed):
                zabbix.apply_changes(platform.name, changes)
            changes = find_changes()
    if changes:
        zabbix.apply_changes(platform.name, changes)
    return first


def sync_dashboard(platform: Platform, zabbix: Zabbix) -> str:
    """Create or update the shop's dashboard, and return its relative URL. Raise ThemsError on failure.

    On the built-in Zabbix, it is also the start page of `operator`.
    """
    dashboard_id = zabbix.ensure_dashboard(dashboard.build_dashboard(platform))
    path = f"zabbix.php?action=dashboard.view&dashboardid={dashboard_id}"
    if platform.zabbix and not platform.zabbix.url:
        zabbix.set_start_page("operator", path)
    return path


def sync_templates(zabbix: Zabbix, runbook_url: str = "") -> bool:
    """Import the platform's templates if they have changed, and return whether they had. Raise ThemsError."""
    there = zabbix.fetch_template_versions([*templates.STOCK_TEMPLATES, *templates.OWN_TEMPLATES])
    document = templates.build_export(there, runbook_url)
    if {there.get(name) for name in templates.OWN_TEMPLATES} == {templates.compute_version(document)}:
        return False
    for _ in range(ATTEMPTS - 1):
        with suppress(StepFailed):
            _update_templates(zabbix, document)
            return True
    _update_templates(zabbix, document)
    return True


def _update_templates(zabbix: Zabbix, document: Mapping[str, Any]) -> None:
    """Import the templates twice, and store their version last, so that the next run finishes an interrupted update.

    If a job and zabbix-sync import at once, each creates the new items and triggers. A later import deletes duplicates.
    """
    zabbix.import_templates(templates.mark_unfinished(document))
    for template in templates.KINDS:
        zabbix.disable_triggers(template, templates.MUTED_TRIGGERS)
    zabbix.import_templates(document)


def _vms(platform: Platform, clients: Clients) -> list[Vm]:
    """Return the VMs that may be managed. A new VM's name takes seconds to appear in the cluster's VM list."""
    seen, found = clients.proxmox.fetch_resources(), list[Vm]()
    for row in seen.vms:
        if not row.template and (row.pool == platform.proxmox.pool or not row.name):
            vm = convert_vm_row(row)
            if not vm.name and vm.phase and seen.nodes[row.node].online:
                config = clients.proxmox.fetch_config(row.node, row.vmid)
                vm = replace(vm, name=config.name if config else "")
            found.append(vm)
    return found


def convert_vm_row(row: VmRow) -> Vm:
    """Convert a row of the cluster's VM list. A VM on an offline node is assumed to be running."""
    phases = [phase for phase in Phase if f"phase-{phase}" in row.tags]
    return Vm(row.vmid, row.name, phases[0] if phases else None, row.status != "stopped")
