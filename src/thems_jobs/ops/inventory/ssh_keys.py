"""The SSH keys of a VM: its host key, and the key that it authorizes."""

from dataclasses import replace
from urllib.parse import unquote

from thems_jobs.clients.proxmox import VmConfig
from thems_jobs.clients.ssh import strip_comment
from thems_jobs.core.facts import SWITCHED_OFF, Machine
from thems_jobs.ops.clients import Clients


def add_host_key(clients: Clients, machine: Machine) -> Machine:
    """Return a reachable VM with its host key, read through the guest agent if necessary."""
    if machine.host_key or machine.host_key_changed:
        return machine
    return replace(machine, host_key=clients.read_host_key(machine.node, machine.vmid))


def verify_host_key(clients: Clients, machine: Machine) -> Machine:
    """Return the VM, marked and without a host key if its SSH server does not have the key of its stamp."""
    if not (machine.ssh_open and machine.stamp and (known := machine.stamp.host_key)):
        return machine
    clients.ssh.trust_host_keys({machine.address: known})
    changed = clients.ssh.has_other_host_key(machine.address)
    return replace(machine, host_key="" if changed else known, host_key_changed=changed)


def get_authorized_key(config: VmConfig) -> str:
    """Return the public key ("TYPE BASE64") that a VM was last given; "" if it has none."""
    return strip_comment(unquote(config.options.get("sshkeys", "")))


def is_revoked(clients: Clients, key: str) -> bool:
    """Return whether a VM's authorized key is one that the jobs no longer have."""
    return bool(key) and key not in clients.ssh.public_keys


def mark_revoked_key(clients: Clients, machine: Machine) -> Machine:
    """Return the VM, marked if it is switched off on purpose and authorizes a key that the jobs no longer have."""
    if machine.phase not in SWITCHED_OFF:
        return machine
    return replace(machine, has_revoked_key=is_revoked(clients, machine.authorized_key))
