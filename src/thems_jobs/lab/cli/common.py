"""What all commands of `thems-jobs lab` share: finding the lab that is up, asking it, and ending in one sentence."""

import json
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, Any

import typer

from thems_jobs.lab import faults
from thems_jobs.lab.client import RootClient
from thems_jobs.lab.errors import LabError
from thems_jobs.lab.hypervisor import GuestError
from thems_jobs.lab.layout import LabLayout
from thems_jobs.lab.lifecycle import find_endpoint

USAGE = 2  # exit codes as in all of thems-jobs
REFUSED = 4
DEGRADED = 5
HALTED = 6
ABORTED = 143

DirOption = Annotated[Path, typer.Option("--dir", envvar="THEMS_LAB_DIR", help="The lab's folder.")]


@contextmanager
def exit_on_error(code: int) -> Iterator[None]:
    """Turn an error into its sentence on stderr and the exit code."""
    try:
        yield
    except (LabError, GuestError, OSError) as error:
        print(f"thems-jobs lab: {error}", file=sys.stderr)
        raise typer.Exit(code) from None
    except KeyboardInterrupt:
        print("thems-jobs lab: interrupted; it is safe to run the command again", file=sys.stderr)
        raise typer.Exit(ABORTED) from None


def get_layout(directory: Path, pretended: bool = False) -> LabLayout:
    """Return the lab's layout. Exit 2 unless this is root, or the lab has no machines."""
    layout = LabLayout(directory.absolute())
    if os.geteuid() != 0 and not pretended and not layout.fake_machines.is_dir():
        print(
            "thems-jobs lab: the lab needs root (mounts, network namespaces, control groups): run it with sudo, or try "
            "`thems-jobs lab up --pretended`",
            file=sys.stderr,
        )
        raise typer.Exit(USAGE)
    return layout


def find_running_lab(directory: Path) -> tuple[LabLayout, str]:
    """Return layout and API address of a lab that is up. Raise LabError when it is not."""
    layout = get_layout(directory)
    endpoint = find_endpoint(layout)
    if endpoint is None:
        raise LabError(f"no lab is up in {layout.directory}; start one with `thems-jobs lab up`")
    return layout, endpoint


def require_running_lab(directory: Path) -> LabLayout:
    """Return the layout of a lab that is up, with machines. Exit 4 when it is not."""
    with exit_on_error(REFUSED):
        layout, _ = find_running_lab(directory)
        if layout.fake_machines.is_dir():
            raise LabError("the machines of this lab are pretended, so nobody could see any of it")
    return layout


def list_machines(client: RootClient) -> Iterator[tuple[dict[str, Any], dict[str, Any]]]:
    """Yield each VM's entry and config. Names come from the config: the list of the cluster lags behind."""
    for vm in sorted(client.call("GET", "/cluster/resources", type="vm"), key=lambda vm: int(vm["vmid"])):
        yield vm, client.call("GET", f"{format_vm_path(vm)}/config")


def find_machine(client: RootClient, name: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """Given a machine's name or VMID, return it with its configuration."""
    found = [(vm, config) for vm, config in list_machines(client) if name in (config.get("name"), str(vm["vmid"]))]
    if len(found) != 1:
        raise LabError(f"{len(found)} machines are called {name!r}; `thems-jobs lab status` lists all, with VMIDs")
    return found[0]


def format_vm_path(vm: dict[str, Any]) -> str:
    return f"/nodes/{vm['node']}/qemu/{vm['vmid']}"


def run_control_command(directory: Path, command: dict[str, Any]) -> None:
    """Send a command to the lab's control socket and print the answer, if there is one."""
    with exit_on_error(REFUSED):
        layout, _ = find_running_lab(directory)
        try:
            answer = faults.send_control_command(layout.control, command)
        except (OSError, ValueError) as error:
            raise LabError(f"{command['do']}: {error}") from error
    print(json.dumps(answer, indent=2) if answer else "done")
