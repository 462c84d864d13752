"""The `thems-jobs lab fault` commands: fault injection."""

from fnmatch import fnmatch
from pathlib import Path
from typing import Annotated, Any

import typer

from thems_jobs.lab import faults, full_disk
from thems_jobs.lab.cli.common import (
    REFUSED,
    USAGE,
    DirOption,
    exit_on_error,
    find_machine,
    find_running_lab,
    format_vm_path,
    require_running_lab,
    run_control_command,
)
from thems_jobs.lab.client import RootClient
from thems_jobs.lab.errors import LabError
from thems_jobs.lab.layout import DEFAULT_DIRECTORY

fault = typer.Typer(name="fault", help="Inject faults.", no_args_is_help=True, rich_markup_mode=None)
TimesOption = Annotated[int, typer.Option(min=1, help="How many times the fault occurs.")]
OffOption = Annotated[bool, typer.Option("--off", help="Clear this fault.")]
MachineArgument = Annotated[str, typer.Argument(help="Name or VMID.")]
UnitArgument = Annotated[str, typer.Argument(help="A systemd service, or a pattern such as 'shop-php@*'.")]


@fault.command("slow-clones")
def slow_clones(
    seconds: Annotated[float, typer.Argument(help="Additional seconds per clone.")],
    times: TimesOption = 1,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Make the next clones take longer. Example: thems-jobs lab fault slow-clones 60 --times 4"""
    run_control_command(directory, {"do": "clone", "kind": "slow", "seconds": seconds, "times": times})


@fault.command("fail-clone")
def fail_clone(
    text: Annotated[str, typer.Option(help="The task's error message.")] = faults.CloneFault.text,
    times: TimesOption = 1,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Make the next clones fail. Example: thems-jobs lab fault fail-clone --times 2"""
    run_control_command(directory, {"do": "clone", "kind": "fail", "text": text, "times": times})


@fault.command("hang-clone")
def hang_clone(times: TimesOption = 1, directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Make the next clones hang. Example: thems-jobs lab fault hang-clone"""
    run_control_command(directory, {"do": "clone", "kind": "hang", "times": times})


@fault.command("lost-task")
def lost_task(times: TimesOption = 1, directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Kill the workers of the next clones. Example: thems-jobs lab fault lost-task"""
    run_control_command(directory, {"do": "clone", "kind": "lost", "times": times})


@fault.command("lost-answer")
def lost_answer(
    path: Annotated[str, typer.Argument(help="Regular expression for the path below /api2/json.")],
    method: Annotated[str, typer.Option(help="Regular expression for the method.")] = ".*",
    code: Annotated[int, typer.Option(help="595: the request has no effect; 596: it takes effect.")] = 596,
    times: TimesOption = 1,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Drop API responses. Example: thems-jobs lab fault lost-answer /clone --method POST"""
    run_control_command(
        directory,
        {"do": "answer", "path": path, "method": method, "status": code, "executed": code == 596, "times": times},
    )


@fault.command("api-down")
def api_down(
    requests: Annotated[int, typer.Option(min=1, help="Number of requests to reject with status 595.")] = 1000,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Make the API unreachable until `fault clear`. Example: thems-jobs lab fault api-down"""
    text = "No route to host"
    run_control_command(
        directory, {"do": "answer", "path": ".*", "status": 595, "text": text, "executed": False, "times": requests}
    )


@fault.command("never-boots")
def never_boots(
    name: Annotated[str | None, typer.Argument(help="Name or VMID. [default: the next VM to start]")] = None,
    off: OffOption = False,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Make a VM hang at boot. Example: thems-jobs lab fault never-boots shop-web-3"""
    target: dict[str, Any] = {"times": 1} if name is None else {"vm": name, "never": not off}
    run_control_command(directory, {"do": "boot", **target})


@fault.command("dead-machine")
def dead_machine(name: MachineArgument, off: OffOption = False, directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Power a VM off hard. With --off, start it again. Example: thems-jobs lab fault dead-machine shop-web-2"""
    if not off:
        run_control_command(directory, {"do": "kill", "vm": name})
        return
    with exit_on_error(REFUSED):
        layout, endpoint = find_running_lab(directory)
        client = RootClient(layout, endpoint)
        vm, _ = find_machine(client, name)
        client.await_task(client.call("POST", f"{format_vm_path(vm)}/status/start"))


@fault.command("frozen-machine")
def frozen_machine(name: MachineArgument, off: OffOption = False, directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Freeze a VM. Example: thems-jobs lab fault frozen-machine shop-web-2"""
    run_control_command(directory, {"do": "freeze", "vm": name, "frozen": not off})


@fault.command("hang-service")
def hang_service(
    name: MachineArgument, unit: UnitArgument, off: OffOption = False, directory: DirOption = DEFAULT_DIRECTORY
) -> None:
    """Freeze a service with SIGSTOP. Example: thems-jobs lab fault hang-service shop-web-1 'shop-php@*'"""
    _signal_service(directory, name, unit, "SIGCONT" if off else "SIGSTOP")


@fault.command("kill-service")
def kill_service(name: MachineArgument, unit: UnitArgument, directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Crash a service with SIGKILL. Example: thems-jobs lab fault kill-service shop-db-1 mariadb"""
    _signal_service(directory, name, unit, "SIGKILL")


def _signal_service(directory: Path, name: str, unit: str, signal: str) -> None:
    """Send a signal to all processes of the running services that match `unit`. Exit with 2 if there is none."""
    require_running_lab(directory)
    with exit_on_error(REFUSED):
        client = RootClient(*find_running_lab(directory))
        path = format_vm_path(find_machine(client, name)[0])
        listing = [
            "systemctl",
            "list-units",
            "--type=service",
            "--state=running,deactivating",
            "--plain",
            "--no-legend",
        ]
        running = [line.split()[0].removesuffix(".service") for line in client.run_in_guest(path, listing).splitlines()]
        found = [each for each in running if fnmatch(each, unit.removesuffix(".service"))]
        if found:
            client.run_in_guest(path, ["systemctl", "kill", f"--signal={signal}", "--", *found])
    with exit_on_error(USAGE):
        if not found:
            raise LabError(f"no service {unit!r} is running on {name}; expected one of: {', '.join(running)}")
    print(f"Sent {signal} to {', '.join(found)} on {name}.")


@fault.command("full-disk")
def fill_disk(
    name: MachineArgument,
    off: OffOption = False,
    prepare: Annotated[bool, typer.Option("--prepare", help="Only do the reboot, so that it is over.")] = False,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Fill a VM's disk, but not the host's. The first time, this reboots the VM onto a file system of its own.

    Example: thems-jobs lab fault full-disk shop-web-1
    """
    layout = require_running_lab(directory)
    with exit_on_error(REFUSED):
        client = RootClient(*find_running_lab(directory))
        vm, config = find_machine(client, name)
        if config.get("template"):
            raise LabError(f"{name} is a template; name a VM that `thems-jobs lab status` lists as running")
        disk = full_disk.find_disk(layout, int(vm["vmid"]))
        if not off and not full_disk.has_own_file_system(disk):
            print(f"Rebooting {name} onto a file system of its own.", flush=True)
            client.reboot(format_vm_path(vm), lambda: full_disk.move_to_own_file_system(layout, disk))
        if not prepare and full_disk.has_own_file_system(disk):
            full_disk.set_full(layout, disk, not off)
    print(f"The disk of {name} {'has free space' if off or prepare else 'is full'}.")


@fault.command("backup")
def backup(name: MachineArgument, off: OffOption = False, directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Lock a VM as a Proxmox backup does. Example: thems-jobs lab fault backup shop-web-2"""
    run_control_command(directory, {"do": "lock", "vm": name, "lock": None if off else "backup"})


@fault.command("partition")
def partition(name: MachineArgument, off: OffOption = False, directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Disconnect a VM from the network. Example: thems-jobs lab fault partition shop-balancer-1"""
    run_control_command(directory, {"do": "cut", "vm": name, "cut": not off})


@fault.command("agent-silent")
def agent_silent(name: MachineArgument, off: OffOption = False, directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Make a VM's guest agent unresponsive. Example: thems-jobs lab fault agent-silent shop-web-1"""
    run_control_command(directory, {"do": "agent", "vm": name, "silent": not off})


@fault.command("full-storage")
def full_storage(
    storage: Annotated[str, typer.Argument(help="Name of a storage.")] = "shared",
    off: OffOption = False,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Fill a storage. Example: thems-jobs lab fault full-storage shared"""
    run_control_command(directory, {"do": "storage", "storage": storage, "full": not off})


@fault.command("node-down")
def node_down(
    node: Annotated[str, typer.Argument(help="Name of a node.")] = "pve2",
    off: OffOption = False,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Power off a node and all its VMs. Example: thems-jobs lab fault node-down pve2"""
    run_control_command(directory, {"do": "node", "node": node, "offline": not off})


@fault.command("degraded-node")
def degraded_node(
    node: Annotated[str, typer.Argument(help="Name of a node.")] = "pve2",
    lost: Annotated[
        str,
        typer.Option(
            help="statistics: pvestatd is stopped. storage: storage access hangs, including pvestatd. "
            "api: the node's API hangs. cluster: the node is partitioned from the cluster network."
        ),
    ] = "storage",
    off: OffOption = False,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Degrade a node while its VMs keep running.

    Its statistics expire immediately; a real cluster keeps them for five minutes.

    Example: thems-jobs lab fault degraded-node --lost api
    """
    run_control_command(directory, {"do": "half-node", "node": node, "lost": lost, "back": off})


@fault.command("search-domain")
def change_search_domain(
    domain: Annotated[str, typer.Argument(help="The new domain.")], directory: DirOption = DEFAULT_DIRECTORY
) -> None:
    """Change the nodes' DNS search domain, and with it every VM's instance ID at its next start.

    Example: thems-jobs lab fault search-domain new.example
    """
    run_control_command(directory, {"do": "search-domain", "domain": domain})


@fault.command("list")
def list_faults(directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Show the active faults and the latencies. Example: thems-jobs lab fault list"""
    run_control_command(directory, {"do": "show"})


@fault.command("clear")
def clear(directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Clear faults and backup locks. A dead, frozen or partitioned VM, a hung service and a full disk need --off.

    Example: thems-jobs lab fault clear
    """
    run_control_command(directory, {"do": "clear"})
