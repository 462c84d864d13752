"""Helpers shared by the `thems-jobs lab` commands: finding the running lab, querying it, and reporting errors."""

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

DirOption = Annotated[Path, typer.Option("--dir", envvar="THEMS_LAB_DIR", help="The lab directory.")]
CacheOption = Annotated[
    Path | None,
    typer.Option(envvar="THEMS_LAB_CACHE", help="Cache of root filesystems and downloads [default: DIR/cache]."),
]


@contextmanager
def exit_on_error(code: int) -> Iterator[None]:
    """Print a lab error to stderr and exit with `code`; exit with 143 on Ctrl-C."""
    try:
        yield
    except (LabError, GuestError, OSError) as error:
        print(f"thems-jobs lab: {error}", file=sys.stderr)
        raise typer.Exit(code) from None
    except KeyboardInterrupt:
        print("thems-jobs lab: interrupted; it is safe to run the command again", file=sys.stderr)
        raise typer.Exit(ABORTED) from None


def get_layout(directory: Path, simulated: bool = False) -> LabLayout:
    """Return the lab's layout. Exit with 2 unless the user is root or the lab is simulated."""
    layout = LabLayout(directory.absolute())
    if os.geteuid() != 0 and not simulated and not layout.fake_machines.is_dir():
        print(
            "thems-jobs lab: the lab needs root (mounts, network namespaces, control groups): run it with sudo, or try "
            "`thems-jobs lab up --simulated`",
            file=sys.stderr,
        )
        raise typer.Exit(USAGE)
    return layout


def find_running_lab(directory: Path) -> tuple[LabLayout, str]:
    """Return the layout and API URL of the running lab. Raise LabError if it is not running."""
    layout = get_layout(directory)
    endpoint = find_endpoint(layout)
    if endpoint is None:
        raise LabError(f"no lab is up in {layout.directory}; start one with `thems-jobs lab up`")
    return layout, endpoint


def require_running_lab(directory: Path) -> LabLayout:
    """Return the layout of the running lab. Exit with 4 if it is not running or is simulated."""
    with exit_on_error(REFUSED):
        layout, _ = find_running_lab(directory)
        if layout.fake_machines.is_dir():
            raise LabError("this feature needs real VMs: start a lab without --simulated")
    return layout


def list_machines(client: RootClient) -> Iterator[tuple[dict[str, Any], dict[str, Any]]]:
    """Yield each VM's cluster/resources entry and config. Take names from the config, because the entry lags."""
    for vm in sorted(client.call("GET", "/cluster/resources", type="vm"), key=lambda vm: int(vm["vmid"])):
        yield vm, client.call("GET", f"{format_vm_path(vm)}/config")


def find_machine(client: RootClient, name: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the entry and config of the VM with this name or VMID. Raise LabError unless exactly one matches."""
    found = [(vm, config) for vm, config in list_machines(client) if name in (config.get("name"), str(vm["vmid"]))]
    if len(found) != 1:
        raise LabError(f"{len(found)} VMs are named {name!r}; `thems-jobs lab status` lists all, with VMIDs")
    return found[0]


def format_vm_path(vm: dict[str, Any]) -> str:
    return f"/nodes/{vm['node']}/qemu/{vm['vmid']}"


def run_control_command(directory: Path, command: dict[str, Any]) -> None:
    """Send a command to the lab's control socket and print the response, or `done` if it is empty."""
    with exit_on_error(REFUSED):
        layout, _ = find_running_lab(directory)
        try:
            response = faults.send_control_command(layout.control, command)
        except (OSError, ValueError) as error:
            raise LabError(f"{command['do']}: {error}") from error
    print(json.dumps(response, indent=2) if response else "done")
