"""The `thems-jobs lab qm` commands: those of Proxmox's qm(1) that the runbooks use, for all nodes at once."""

import json
from pathlib import Path
from typing import Annotated

import typer

from thems_jobs.lab.cli.common import (
    REFUSED,
    DirOption,
    exit_on_error,
    find_machine,
    find_running_lab,
    format_vm_path,
    list_machines,
)
from thems_jobs.lab.client import RootClient
from thems_jobs.lab.layout import DEFAULT_DIRECTORY

qm = typer.Typer(name="qm", help="Act as root on a Proxmox node.", no_args_is_help=True, rich_markup_mode=None)
guest = typer.Typer(name="guest", help="Use the guest agent.", no_args_is_help=True, rich_markup_mode=None)
qm.add_typer(guest)


def _connect(directory: Path) -> RootClient:
    return RootClient(*find_running_lab(directory))


@qm.command("list")
def list_vms(directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """List the VMs with VMID, name and status. Example: thems-jobs lab qm list"""
    with exit_on_error(REFUSED):
        client = _connect(directory)
        print(f"{'VMID':>10} {'NAME':<20} STATUS")
        for vm, config in list_machines(client):
            status = client.call("GET", f"{format_vm_path(vm)}/status/current")["status"]
            print(f"{vm['vmid']:>10} {config.get('name', ''):<20} {status}")


@guest.command("exec")
def execute(
    vmid: Annotated[str, typer.Argument(help="VMID or name.")],
    command: Annotated[list[str], typer.Argument(help="The command, after --.")],
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Run a command as root in a VM, without SSH. Example: thems-jobs lab qm guest exec 1100 -- hostname"""
    with exit_on_error(REFUSED):
        client = _connect(directory)
        print(json.dumps(client.execute_in_guest(format_vm_path(find_machine(client, vmid)[0]), command), indent=3))
