"""thems-jobs lab fault: make something go wrong, on purpose."""

from typing import Annotated, Any

import typer

from thems_jobs.lab import faults
from thems_jobs.lab.cli.common import (
    REFUSED,
    DirOption,
    exit_on_error,
    find_machine,
    find_running_lab,
    format_vm_path,
    run_control_command,
)
from thems_jobs.lab.client import RootClient
from thems_jobs.lab.layout import DEFAULT_DIRECTORY

fault = typer.Typer(
    name="fault", help="Make something go wrong, on purpose.", no_args_is_help=True, rich_markup_mode=None
)
TimesOption = Annotated[int, typer.Option(min=1, help="How many times.")]
OffOption = Annotated[bool, typer.Option("--off", help="End this fault.")]
MachineArgument = Annotated[str, typer.Argument(help="Name or VMID.")]


@fault.command("slow-clones")
def slow_clones(
    seconds: Annotated[float, typer.Argument(help="How many seconds longer each takes.")],
    times: TimesOption = 1,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Make the next clones take longer. Example: thems-jobs lab fault slow-clones 60 --times 4"""
    run_control_command(directory, {"do": "clone", "kind": "slow", "seconds": seconds, "times": times})


@fault.command("fail-clone")
def fail_clone(
    text: Annotated[str, typer.Option(help="The error that the task ends with.")] = faults.CloneFault.text,
    times: TimesOption = 1,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Make the next clones fail. Example: thems-jobs lab fault fail-clone --times 2"""
    run_control_command(directory, {"do": "clone", "kind": "fail", "text": text, "times": times})


@fault.command("hang-clone")
def hang_clone(times: TimesOption = 1, directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Make the next clones hang for ever. Example: thems-jobs lab fault hang-clone"""
    run_control_command(directory, {"do": "clone", "kind": "hang", "times": times})


@fault.command("lost-task")
def lost_task(times: TimesOption = 1, directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Kill the workers of the next clones (`unexpected status`). Example: thems-jobs lab fault lost-task"""
    run_control_command(directory, {"do": "clone", "kind": "lost", "times": times})


@fault.command("lost-answer")
def lost_answer(
    path: Annotated[str, typer.Argument(help="Regular expression for the path below /api2/json.")],
    method: Annotated[str, typer.Option(help="Regular expression for the method.")] = ".*",
    code: Annotated[int, typer.Option(help="595: before the effect; 596: the effect happens.")] = 596,
    times: TimesOption = 1,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Lose some of the API's answers. Example: thems-jobs lab fault lost-answer /clone --method POST"""
    run_control_command(
        directory,
        {"do": "answer", "path": path, "method": method, "status": code, "executed": code == 596, "times": times},
    )


@fault.command("api-down")
def api_down(
    requests: Annotated[int, typer.Option(min=1, help="Requests that are answered 595 without effect.")] = 1000,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Make the API unreachable until `fault clear`. Example: thems-jobs lab fault api-down"""
    text = "No route to host"
    run_control_command(
        directory, {"do": "answer", "path": ".*", "status": 595, "text": text, "executed": False, "times": requests}
    )


@fault.command("never-boots")
def never_boots(
    name: Annotated[str | None, typer.Argument(help="Name or VMID. [default: the next machine to start]")] = None,
    off: OffOption = False,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Let a machine start, but never boot. Example: thems-jobs lab fault never-boots shop-web-3"""
    target: dict[str, Any] = {"times": 1} if name is None else {"vm": name, "never": not off}
    run_control_command(directory, {"do": "boot", **target})


@fault.command("dead-machine")
def dead_machine(name: MachineArgument, off: OffOption = False, directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Cut a machine's power; with --off, switch it on again. Example: thems-jobs lab fault dead-machine shop-web-2"""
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
    """Freeze a machine. Example: thems-jobs lab fault frozen-machine shop-web-2"""
    run_control_command(directory, {"do": "freeze", "vm": name, "frozen": not off})


@fault.command("backup")
def backup(name: MachineArgument, off: OffOption = False, directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Lock a machine, as a backup by Proxmox does. Example: thems-jobs lab fault backup shop-web-2"""
    run_control_command(directory, {"do": "lock", "vm": name, "lock": None if off else "backup"})


@fault.command("cut")
def cut(name: MachineArgument, off: OffOption = False, directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Pull a machine's network cable. Example: thems-jobs lab fault cut shop-balancer-1"""
    run_control_command(directory, {"do": "cut", "vm": name, "cut": not off})


@fault.command("agent-silent")
def agent_silent(name: MachineArgument, off: OffOption = False, directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Silence a machine's guest agent. Example: thems-jobs lab fault agent-silent shop-web-1"""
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
    """Cut the power of a node and all its machines. Example: thems-jobs lab fault node-down pve2"""
    run_control_command(directory, {"do": "node", "node": node, "offline": not off})


@fault.command("half-node")
def half_node(
    node: Annotated[str, typer.Argument(help="Name of a node.")] = "pve2",
    lost: Annotated[
        str,
        typer.Option(
            help="statistics: their daemon was stopped. storage: all that asks for storages hangs, statistics too. "
            "api: the node's API hangs. cluster: the others do not see the node any more, nor it them."
        ),
    ] = "storage",
    off: OffOption = False,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Let a node lose something, while all its machines run on.

    What a cluster forgets of such a node after five minutes, the lab's forgets at once.

    Example: thems-jobs lab fault half-node --lost api
    """
    run_control_command(directory, {"do": "half-node", "node": node, "lost": lost, "back": off})


@fault.command("list")
def list_faults(directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Show the active faults and the latencies. Example: thems-jobs lab fault list"""
    run_control_command(directory, {"do": "show"})


@fault.command("clear")
def clear(directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """End all faults, except cut, dead and frozen machines. Example: thems-jobs lab fault clear"""
    run_control_command(directory, {"do": "clear"})
