"""The `thems-jobs lab` commands: a complete platform on one Debian host, for evaluation and tests."""

import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Literal

import typer
from rich.console import Console
from rich.table import Table

from thems_jobs.lab import acme_server, faults, first_day, load_generator, mailbox, network, shoppers, snapshots
from thems_jobs.lab.apt_repository import AptRepository, publish_update
from thems_jobs.lab.cli import suggestions
from thems_jobs.lab.cli.common import (  # fmt: skip
    DEGRADED,
    HALTED,
    REFUSED,
    USAGE,
    CacheOption,
    DirOption,
    exit_on_error,
    find_machine,
    find_running_lab,
    format_vm_path,
    get_layout,
    list_machines,
    require_running_lab,
    run_control_command,
)
from thems_jobs.lab.cli.fault import fault
from thems_jobs.lab.cli.monitoring import monitoring
from thems_jobs.lab.cli.qm import qm
from thems_jobs.lab.client import RootClient
from thems_jobs.lab.errors import LabError
from thems_jobs.lab.hypervisor import HOST_KEY_PATH
from thems_jobs.lab.layout import DEFAULT_DIRECTORY, LabLayout, find_resource
from thems_jobs.lab.lifecycle import LabOptions, Report, check_saving, find_endpoint, save_lab, start_lab, stop_lab
from thems_jobs.lab.site import write_site
from thems_jobs.lab.store import Flavour, add_store

SHOPPERS_PAUSE_S = 2.0  # between two orders of one shopper

app = typer.Typer(name="lab", rich_markup_mode=None)
app.add_typer(fault)
app.add_typer(monitoring)
app.add_typer(qm)


@app.callback(invoke_without_command=True)
def lab(context: typer.Context) -> None:
    """Run a local test platform.

    The VMs are systemd-nspawn containers behind an API that imitates Proxmox VE. Without a command, this prints
    suggested commands for the running lab.
    """
    if context.invoked_subcommand is None:
        with exit_on_error(REFUSED):
            layout, _ = find_running_lab(Path(os.environ.get("THEMS_LAB_DIR", DEFAULT_DIRECTORY)))
        print("\n".join(suggestions.format_suggestions(layout)))


@app.command()
def up(
    directory: DirOption = DEFAULT_DIRECTORY,
    cache: CacheOption = None,
    node_memory: Annotated[int, typer.Option(min=1, help="Memory that each node reports, in GiB.")] = 16,
    nodes: Annotated[int, typer.Option(min=1, max=9, help="Number of Proxmox nodes.")] = 2,
    storage: Annotated[
        Literal["shared", "local", "lvm"],
        typer.Option(help="Storage for VM disks: NFS, LVM-thin on each node, or shared thick LVM."),
    ] = "shared",
    previous: Annotated[
        bool,
        typer.Option(
            "--previous-debian", help="Also offer the previous Debian release, as local:import/debian-previous.qcow2."
        ),
    ] = False,
    simulated: Annotated[
        bool, typer.Option("--simulated", help="Run only the API, with simulated VMs. Does not need root.")
    ] = False,
    empty: Annotated[
        bool, typer.Option("--empty", help="Start as a freshly installed cluster, for `thems-jobs init`.")
    ] = False,
    templates: Annotated[bool, typer.Option(help="Reuse the templates cached by an earlier lab.")] = True,
    qemu: Annotated[
        bool, typer.Option("--qemu", help="Also offer local:import/debian-qemu.qcow2, which boots its own kernel.")
    ] = False,
    snapshot: Annotated[
        Path | None, typer.Option(help="Restore this snapshot, with its nodes, storage, platform and VMs.")
    ] = None,
) -> None:
    """Start the lab.

    The first start builds the root filesystem and takes about 70 s. Later starts take 2 s.

    Example: thems-jobs lab up && export THEMS_PLATFORM=/var/lib/thems-lab/platform.yaml
    """
    layout = get_layout(directory, simulated)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # clean up a partial start
    began = time.monotonic()
    images = ("debian", "debian-previous") if previous else ("debian",)
    platform = find_resource("platforms", "simulated.yaml" if simulated else "lab.yaml")
    cache = (cache or layout.cache).absolute()
    if saved := snapshot and snapshot.absolute():
        with exit_on_error(USAGE):
            if simulated:
                raise LabError("--snapshot restores real VMs: leave out --simulated")
            snapshots.check_snapshot(saved)
    options = LabOptions(cache, node_memory, images, platform, simulated, templates, nodes, storage, empty, qemu, saved)
    with exit_on_error(REFUSED):
        fresh = start_lab(layout, options, partial(_print_progress, began))
    state = f"is up after {time.monotonic() - began:.1f} s" if fresh else "is already running; nothing was changed"
    print(f"The lab in {layout.directory} {state}. API for this host: {find_endpoint(layout)} (CA: {layout.api_ca})")
    _print_next(layout, is_new=not snapshot)


def _print_next(layout: LabLayout, is_new: bool = True) -> None:
    if layout.has_preset and not layout.platform.exists():
        print("Next:", *first_day.format_commands(layout), sep="\n  ")
    else:
        print(f"Next: export THEMS_PLATFORM={layout.platform}")
        print(f"Then: thems-jobs {'template build && thems-jobs provision' if is_new else 'status'}")


def _print_progress(began: float, line: str) -> None:
    print(f"{time.monotonic() - began:6.1f} s  {line}\n", end="", file=sys.stderr, flush=True)  # one write, for threads


@app.command()
def down(
    directory: DirOption = DEFAULT_DIRECTORY,
    purge: Annotated[bool, typer.Option("--purge", help="Also remove the cache in the lab directory.")] = False,
    snapshot: Annotated[
        Path | None, typer.Option(help="First save the lab in this new directory, for `lab up --snapshot`.")
    ] = None,
) -> None:
    """Stop and remove the lab. Only its cache remains.

    Example: thems-jobs lab down --purge
    """
    layout, report = get_layout(directory), partial(_print_progress, time.monotonic())
    if snapshot:
        _save(directory, snapshot.absolute(), purge, report)
    with exit_on_error(HALTED):
        existed = stop_lab(layout, report, purge=purge)
    if not existed:
        print(f"There is no lab in {layout.directory}; nothing was changed.")
        return
    kept = f" Its cache is kept in {layout.cache}." if layout.cache.is_dir() else ""
    print(f"The lab in {layout.directory} is down.{kept}")


def _save(directory: Path, folder: Path, purge: bool, report: Report) -> None:
    with exit_on_error(REFUSED):
        layout, endpoint = find_running_lab(directory)
    with exit_on_error(USAGE):
        if purge:
            raise LabError("a snapshot needs the root filesystem in the cache: leave out --purge")
        check_saving(layout, folder)
    with exit_on_error(REFUSED):
        snapshots.await_members(layout, client := RootClient(layout, endpoint))
    with exit_on_error(HALTED):
        save_lab(layout, client, folder, report)
    print(f"The snapshot is saved. To restore it: thems-jobs lab up --snapshot {folder}")


@app.command()
def site(
    parts: Annotated[
        Path | None, typer.Option(help="Directory with local wordpress, woocommerce and storefront.")
    ] = None,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Write a demo site manifest. It uses WooCommerce if wordpress.org is reachable.

    Example: thems-jobs lab site && thems-jobs wordpress-update
    """
    with exit_on_error(REFUSED):
        layout, _ = find_running_lab(directory)
        message = write_site(layout.site, parts.absolute() if parts else None)
    print(f"{layout.site}/site.yaml {message}.")


@app.command()
def store(
    flavour: Annotated[Flavour, typer.Option(help="The S3 server.")] = Flavour.SEAWEEDFS,
    directory: DirOption = DEFAULT_DIRECTORY,
    cache: CacheOption = None,
) -> None:
    """Add object storage for uploads. The next provision creates its nodes.

    SeaweedFS (three nodes) is built with Go, in about 10 CPU minutes. MinIO (four) needs micromamba.

    Example: thems-jobs lab store && thems-jobs template build store && thems-jobs provision
    """
    layout = require_running_lab(directory)
    if flavour is Flavour.MINIO:
        print("Getting MinIO from conda-forge, unless it is cached.", flush=True)
    with exit_on_error(REFUSED):
        changed = add_store(layout, flavour, (cache or layout.cache).absolute())
    print(f"{layout.platform} {'now has' if changed else 'already has'} object storage.")
    print("Next: thems-jobs template build store --yes && thems-jobs provision")


@app.command()
def https(directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Start a test ACME CA and enable HTTPS at the next provision.

    Example: thems-jobs lab https && thems-jobs provision; thems-jobs certificate
    """
    layout = require_running_lab(directory)
    with exit_on_error(REFUSED):
        acme_server.start(layout)
    _enable_feature("https", layout)
    root = acme_server.get_root_certificate_path(layout)
    print(f"The shop will then be at {layout.shop}. To trust it, import this CA certificate into your browser: {root}")


def _enable_feature(feature: str, layout: LabLayout) -> None:
    with exit_on_error(REFUSED):
        if layout.has_preset:
            changed = suggestions.enable_in_preset(layout, feature)
        else:
            changed = suggestions.enable_feature(layout.platform, feature)
    print(f"{layout.platform} {'now enables it' if changed else 'already enables it'}. Next: thems-jobs provision")


@app.command()
def updates(directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Publish a dummy security update for all VMs.

    Example: thems-jobs lab updates && thems-jobs os-upgrade balancer
    """
    with exit_on_error(REFUSED):
        layout, _ = find_running_lab(directory)
        if not layout.apt_repository.is_dir():
            raise LabError("a simulated lab has no APT repository: start a lab without --simulated")
        package = publish_update(AptRepository(layout.apt_repository))
    print(f"{package.stem} is published. Next: thems-jobs os-upgrade balancer")


@app.command()
def mail(directory: DirOption = DEFAULT_DIRECTORY) -> None:
    """Show the email that the shop has sent. None leaves the lab."""
    with exit_on_error(REFUSED):
        layout, _ = find_running_lab(directory)
    found = [mailbox.format_email(each) for each in mailbox.read_emails(layout.mail)]
    print("\n---\n\n".join(found) if found else "The shop has sent no email yet.")


@app.command()
def status(
    directory: DirOption = DEFAULT_DIRECTORY,
    as_json: Annotated[bool, typer.Option("--json", help="Print JSON.")] = False,
) -> None:
    """List the lab's VMs with state, IP address and memory.

    Example: thems-jobs lab status --json
    """
    with exit_on_error(REFUSED):
        layout, endpoint = find_running_lab(directory)
        client = RootClient(layout, endpoint)
        machines = [_machine_row(client, vm, config) for vm, config in list_machines(client)]
        active_faults = faults.send_control_command(layout.control, {"do": "show"})
    if as_json:
        print(json.dumps({"endpoint": endpoint, "machines": machines, **active_faults}, indent=2))
        return
    table = Table("vmid", "name", "node", "state", "address", "memory", "tags")
    for row in machines:
        table.add_row(*(str(value) for value in row.values()))
    Console().print(table)
    print(f"API: {endpoint} (CA: {layout.api_ca})")
    _print_next(layout, is_new=not suggestions.has_serving_vms(row["tags"] for row in machines))


def _machine_row(client: RootClient, vm: dict[str, Any], config: dict[str, Any]) -> dict[str, Any]:
    now = client.call("GET", f"{format_vm_path(vm)}/status/current")
    state = "template" if config.get("template") else now["status"]
    if lock := now.get("lock"):
        state += f" (lock: {lock})"
    used = f"{now['mem'] // 2**20} of {now['maxmem'] // 2**20} MiB" if now["status"] == "running" else ""
    return {
        "vmid": vm["vmid"],
        "name": config.get("name", ""),
        "node": vm["node"],
        "state": state,
        "address": _address(config),
        "memory": used,
        "tags": config.get("tags", ""),
    }


def _address(config: dict[str, Any]) -> str:
    text: str = config.get("ipconfig0", "")
    parts = dict(part.split("=", 1) for part in text.split(",") if "=" in part)
    return parts.get("ip", "").partition("/")[0]


@app.command(context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False})
def ssh(
    name: Annotated[str, typer.Argument(help="The VM's name or VMID.")],
    command: Annotated[list[str] | None, typer.Argument(help="The command to run. [default: a shell]")] = None,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Log in to a VM by SSH. Its host key is verified through the guest agent.

    Example: thems-jobs lab ssh shop-web-1 sudo journalctl -n 20
    """
    with exit_on_error(REFUSED):
        layout, endpoint = find_running_lab(directory)
        client = RootClient(layout, endpoint)
        vm, config = find_machine(client, name)
        key = client.call("GET", f"{format_vm_path(vm)}/agent/file-read", file=HOST_KEY_PATH)["content"]
    address = _address(config)
    with tempfile.NamedTemporaryFile("w", dir=layout.state) as known_hosts:
        known_hosts.write(f"{address} {' '.join(key.split()[:2])}\n")
        known_hosts.flush()
        login = [
            "ssh", "-F", "none", "-i", str(layout.ssh_key), "-o", "IdentitiesOnly=yes",
            "-o", "StrictHostKeyChecking=yes", "-o", f"UserKnownHostsFile={known_hosts.name}",
            "-o", "ConnectTimeout=10", f"{config.get('ciuser', 'thems')}@{address}", *(command or []),
        ]  # fmt: skip
        raise typer.Exit(subprocess.run(_inside(layout, login), check=False).returncode)


@app.command(context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False})
def enter(
    command: Annotated[list[str] | None, typer.Argument(help="The command to run. [default: a shell]")] = None,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Run a command in the lab's network namespace.

    Example: thems-jobs lab enter curl -s http://10.77.0.10/
    """
    with exit_on_error(REFUSED):
        layout, _ = find_running_lab(directory)
    argv = command or [os.environ.get("SHELL", "/bin/sh")]
    raise typer.Exit(subprocess.run(_inside(layout, argv), check=False).returncode)


def _inside(layout: LabLayout, command: list[str]) -> list[str]:
    return ["nsenter", f"--net={layout.netns}", "--", *command]


@app.command()
def latencies(
    clone: Annotated[float | None, typer.Option(min=0, help="Seconds a clone takes.")] = None,
    boot: Annotated[float | None, typer.Option(min=0, help="Seconds before a started guest begins to boot.")] = None,
    clone_slots: Annotated[int | None, typer.Option(min=0, help="Parallel clones per storage; 0: no limit.")] = None,
    api: Annotated[float | None, typer.Option(min=0, help="Seconds before each API response.")] = None,
    fence: Annotated[float | None, typer.Option(min=0, help="Seconds until HA moves a dead node's VMs.")] = None,
    dead_lock: Annotated[float | None, typer.Option(min=0, help="Seconds a lost clone's storage stays locked.")] = None,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Set and show delays that imitate a real cluster. 0 disables a delay.

    Example: thems-jobs lab latencies --clone 20 --boot 15 --clone-slots 4
    """
    wanted = {
        "clone_s": clone, "boot_s": boot, "clone_slots_per_storage": clone_slots, "api_s": api, "fence_s": fence,
        "dead_lock_s": dead_lock,
    }  # fmt: skip
    run_control_command(
        directory, {"do": "latencies", **{name: value for name, value in wanted.items() if value is not None}}
    )


@app.command("traffic")
def generate_traffic(
    url: Annotated[str | None, typer.Argument(help="The URL to request. [default: the shop's home page]")] = None,
    count: Annotated[int, typer.Option("--count", min=1, help="Concurrent clients.")] = 20,
    pause: Annotated[float, typer.Option(min=0, help="Seconds between a response and the next request.")] = 0.5,
    slow_url: Annotated[str | None, typer.Option(help="A slow URL. [default: a ten-second page]")] = None,
    slow_count: Annotated[int, typer.Option(min=0, help="Clients that request the slow URL.")] = 2,
    buyers: Annotated[int, typer.Option("--shoppers", min=0, help="Additional clients that place orders.")] = 0,
    seconds: Annotated[float | None, typer.Option(min=0, help="Duration. [default: until Ctrl-C]")] = None,
    stop_file: Annotated[Path | None, typer.Option(help="Stop as soon as this file exists.")] = None,
    report: Annotated[Path | None, typer.Option(help="JSON report, rewritten every second.")] = None,
    directory: DirOption = DEFAULT_DIRECTORY,
) -> None:
    """Generate load and count failed requests. Exits with 5 if any fail.

    Example: thems-jobs lab traffic --count 30 --seconds 60 --report traffic.json
    """
    with exit_on_error(REFUSED):
        layout, _ = find_running_lab(directory)
        network.enter_namespace(layout.netns)
    stop = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stop.set())
    threading.Thread(target=_stop_when_done, args=(stop, seconds, stop_file), daemon=True).start()
    ca_file = acme_server.get_root_certificate_path(layout)
    # The page cache would hide what happens to the web servers.
    profiles = [load_generator.LoadProfile(count, url or f"{layout.shop}/?uncached", pause, 15.0, ca_file)]
    if slow_count > 0:
        slow = slow_url or f"{layout.shop}/slow.php?seconds=10"
        profiles.append(load_generator.LoadProfile(slow_count, slow, pause, 60.0, ca_file))
    orders = shoppers.Orders()
    threads = [
        threading.Thread(target=shoppers.run_shopper, args=(layout, stop, orders, SHOPPERS_PAUSE_S))
        for _ in range(buyers)
    ]
    for thread in threads:
        thread.start()
    summary = load_generator.generate_load(profiles, stop, report.absolute() if report else None)
    for thread in threads:
        thread.join()
    print("\n".join(load_generator.format_load_summary(summary)))
    lost = orders.find_lost(layout) if buyers else set()
    if buyers:
        print("\n".join(orders.format_summary(lost)))
    if summary["failed"] or lost != set() or orders.failures:
        raise typer.Exit(DEGRADED)


def _stop_when_done(stop: threading.Event, seconds: float | None, stop_file: Path | None) -> None:
    """Set the event once the seconds have passed or the file exists."""
    began = time.monotonic()
    while not stop.wait(0.2):
        if (seconds is not None and time.monotonic() - began >= seconds) or (stop_file and stop_file.exists()):
            stop.set()
