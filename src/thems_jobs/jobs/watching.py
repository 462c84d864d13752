"""What runs have to do with Zabbix. They go on without it: what they could not tell it, the next comparison does."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from socket import socket
from urllib.parse import urlsplit

from thems_jobs.clients.proxmox import VmRow
from thems_jobs.clients.ssh import Ssh
from thems_jobs.clients.zabbix import PAGE_PORT, Zabbix
from thems_jobs.core.facts import Phase
from thems_jobs.core.platform import Platform
from thems_jobs.core.watching import templates
from thems_jobs.core.watching.hosts import Changes, Vm, compare
from thems_jobs.core.watching.settings import secret
from thems_jobs.errors import Unreachable, UsageError
from thems_jobs.files.documents import read_text
from thems_jobs.files.platform_file import SECRET_LIMIT
from thems_jobs.jobs.clients import Clients
from thems_jobs.jobs.logs import reachable
from thems_jobs.tls import create_context

ANSWER_S = 60.0  # to import all templates is a lot of work
PASSWORD_LENGTH = 20


def zabbix_of(platform: Platform, clients: Clients) -> Zabbix:
    """Return the Zabbix that watches a platform. Raise Unreachable if it is ours, and its machine does not run."""
    settings = platform.zabbix
    assert settings  # noqa: S101 - who asks knows that there is one
    if settings.address:
        url, token = urlsplit(settings.address), read_text(Path(settings.token_file or ""), "token", SECRET_LIMIT)
        trusted = create_context(settings.ca_file)
        connect = partial(HTTPSConnection, url.hostname or "", url.port, timeout=ANSWER_S, context=trusted)
        return Zabbix(settings.address, connect, token.strip(), url.path)
    name, address = _machine_of(platform, clients)
    return Zabbix(name, partial(_through, clients.ssh, address), secret(key_of(platform), "jobs"))


def door_to(platform: Platform, clients: Clients) -> tuple[str, Callable[[socket], None]]:
    """Return the password of the account `operator` of our Zabbix, and what lets a browser's connection speak with it.

    Raise UsageError if it is not ours, and Unreachable if its machine does not run.
    """
    if platform.zabbix and platform.zabbix.address:
        raise UsageError("usage", "--page", [f"your Zabbix has its pages at {platform.zabbix.address}."])
    _, address = _machine_of(platform, clients)

    def pass_on(connection: socket) -> None:
        with connection:
            clients.ssh.connect(address, PAGE_PORT, connection)

    return secret(key_of(platform), "operator")[:PASSWORD_LENGTH], pass_on


def _machine_of(platform: Platform, clients: Clients) -> tuple[str, str]:
    """Return name and address of the machine that has our Zabbix."""
    tier = platform.logs.tier if platform.logs else ""
    for name, address in reachable(platform, clients, tier).items():
        return name, address
    raise Unreachable(f"tier {tier}", "the machine that has Zabbix does not run.")


def key_of(platform: Platform) -> str:
    """Return the text from which the secrets of all agents are made."""
    return read_text(Path(platform.zabbix.key_file), "key", SECRET_LIMIT).strip() if platform.zabbix else ""


def _through(ssh: Ssh, address: str) -> HTTPConnection:
    """Return a connection to the pages of our Zabbix, which only their own machine can reach."""
    connection = HTTPConnection("127.0.0.1")
    connection.sock = ssh.way_to(address, PAGE_PORT)
    connection.sock.settimeout(ANSWER_S)
    return connection


def bring_hosts(platform: Platform, clients: Clients, zabbix: Zabbix) -> Changes:
    """Have Zabbix know exactly the machines that there are; return what was changed. Raise ThemsError if that fails."""
    bring_templates(zabbix)
    vms = _vms(platform, clients)
    changes = compare(platform, vms, zabbix.hosts(platform.name, [vm.name for vm in vms if vm.name]), key_of(platform))
    if changes:
        zabbix.bring(platform.name, changes)
    zabbix.forget_maintenances(platform.name, clients.clock.now())
    return changes


def bring_templates(zabbix: Zabbix) -> None:
    """Have Zabbix know our templates as they are now. Raise ThemsError if that fails."""
    there = zabbix.versions_of([*templates.SHIPPED, templates.MACHINE])
    document = templates.document(there)
    if there.get(templates.MACHINE) != templates.version_of(document):
        zabbix.import_templates(document)
        for template in templates.KINDS:
            zabbix.quieten(template, templates.QUIET)


def _vms(platform: Platform, clients: Clients) -> list[Vm]:
    """Return the cluster's VMs that may be ours. Its list has the names of new ones only after seconds."""
    seen, found = clients.proxmox.resources(), list[Vm]()
    for row in seen.vms:
        if not row.template and (row.pool == platform.proxmox.pool or not row.name):
            vm = vm_of(row)
            if not vm.name and vm.phase and seen.nodes[row.node].online:
                config = clients.proxmox.config(row.node, row.vmid)
                vm = replace(vm, name=config.name if config else "")
            found.append(vm)
    return found


def vm_of(row: VmRow) -> Vm:
    """Given a VM as the cluster lists it, return what counts here. On a node that is down, it may run."""
    phases = [phase for phase in Phase if f"phase-{phase}" in row.tags]
    return Vm(row.vmid, row.name, phases[0] if phases else None, row.status != "stopped")
