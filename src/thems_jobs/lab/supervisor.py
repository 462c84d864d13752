"""The lab's supervisor: PID 1 of the lab's namespaces, which runs the API and the VMs.

`lab up` starts it under unshare(1). Killing that process removes all of the lab's processes, mounts and network
interfaces. Only empty cgroups and the lab directory remain; `lab down` removes them.
"""

import json
import os
import signal
import socket
import stat
import subprocess
import sys
import threading
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, cast

from thems_jobs.lab import cloud_image, network
from thems_jobs.lab.apt_repository import serve
from thems_jobs.lab.cgroups import LabGroups, find_trees, mount_unified
from thems_jobs.lab.layout import API_PORT, ARCHIVE_PORT, BALANCERS, FUSE, ROUTER_ADDRESS, LabLayout
from thems_jobs.lab.mailbox import receive
from thems_jobs.lab.relay import relay

if TYPE_CHECKING:
    from thems_jobs.lab.api import Latencies
    from thems_jobs.lab.hypervisor import Hypervisor

NODE_CORES = 16
IMAGE_MIB = 2048  # the reported size of a disk image


@dataclass(frozen=True)
class SupervisorConfig:
    """The configuration that `lab up` writes to the supervisor's standard input, as one line of JSON."""

    directory: str
    nodes: tuple[str, ...]
    node_memory_gib: int
    api_socket: int  # file descriptors of listening sockets on the host's loopback: for the API,
    shop_sockets: list[int]  # and for the shop, by HTTP and HTTPS
    ready: int  # file descriptor: a line is written when everything listens
    simulated: bool = False  # run only the API, without VMs or namespaces
    storage: str = "shared"  # a key of DISK_STORAGES
    empty: bool = False  # as after an installation: no image, and no storage that takes one


def main() -> None:
    """Read the configuration, set up the namespaces and run until killed."""
    line = sys.stdin.readline()
    if not line:
        sys.exit("`lab up` exited before it sent the configuration")
    fields = json.loads(line)
    config = SupervisorConfig(**{**fields, "nodes": tuple(fields["nodes"])})
    layout = LabLayout(Path(config.directory))
    if config.simulated:
        _serve_simulated(config, layout)
        return
    trees = find_trees()
    # Shared among the VMs but private to the host, so that unmounting a disk propagates to every VM.
    subprocess.run(["mount", "--make-rshared", "/"], check=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "lab-run", "/run"], check=True)
    Path("/run/lab").mkdir()
    _make_fuse()
    mount_unified(trees)
    groups = LabGroups(layout.group)
    network.make_bridge()
    child = os.fork()
    if child == 0:
        _serve(config, layout, groups)
    else:
        _reap_until_end_of(child)


def _make_fuse() -> None:
    """Create a FUSE device that all users can open, as on a real VM. The host's own may be restricted."""
    with suppress(PermissionError):
        os.mknod(FUSE, stat.S_IFCHR, os.makedev(10, 229))
        FUSE.chmod(0o666)


def _reap_until_end_of(child: int) -> None:
    """Reap orphaned processes, as PID 1 must, and exit when `child` exits."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    while True:
        ended, status = os.wait()
        if ended == child:
            sys.exit(os.waitstatus_to_exitcode(status))


def _serve(config: SupervisorConfig, layout: LabLayout, groups: LabGroups) -> None:
    # Imported here, because pid 1 only reaps and should stay small.
    from thems_jobs.lab.api import Latencies
    from thems_jobs.lab.machines import NspawnHypervisor
    from thems_jobs.lab.qemu import MixedHypervisor, QemuHypervisor

    inner = socket.create_server((ROUTER_ADDRESS, API_PORT))
    by_http, by_https = (socket.socket(fileno=number) for number in config.shop_sockets)
    # The load balancers listen for HTTPS on the same port as the host.
    for listener, port in ((by_http, BALANCERS[1]), (by_https, by_https.getsockname()[1])):
        threading.Thread(target=relay, args=(listener, (BALANCERS[0], port)), daemon=True).start()
    receive(ROUTER_ADDRESS, layout.mail)
    serve(layout.apt_repository, ROUTER_ADDRESS, ARCHIVE_PORT)
    hypervisor: Hypervisor = NspawnHypervisor(layout.log, groups)
    if (layout.images / cloud_image.NAME).exists():
        hypervisor = cast("Hypervisor", MixedHypervisor(hypervisor, QemuHypervisor(layout.log)))
    _serve_api(config, layout, hypervisor, [inner], Latencies())


def _serve_simulated(config: SupervisorConfig, layout: LabLayout) -> None:
    """Serve the API for simulated VMs, with roughly realistic delays."""
    from thems_jobs.lab.api import Latencies
    from thems_jobs.lab.fake_hypervisor import FileHypervisor

    hypervisor = FileHypervisor(boot_delay_s=2.0, shutdown_delay_s=0.5, notes=layout.fake_machines)
    _serve_api(config, layout, hypervisor, [], Latencies(clone_s=1.0))


def _serve_api(
    config: SupervisorConfig,
    layout: LabLayout,
    hypervisor: "Hypervisor",
    inside: list[socket.socket],
    latencies: "Latencies",
) -> None:
    """Serve the API until killed, on the host's loopback and on these sockets inside the lab."""
    from thems_jobs.lab.api import Image, NodeSpec, Settings, create_api_server
    from thems_jobs.lab.api.settings import DISK_STORAGES, LOCAL

    disks = DISK_STORAGES[config.storage]
    # An image exists only where it was downloaded. Shared storage needs it on one node, local storage on all.
    home = config.nodes[0] if disks.shared and not config.empty else None
    images = {f"{disk.name}.qcow2": Image(disk, IMAGE_MIB, home) for disk in layout.images.iterdir()}
    images["debian-genericcloud.qcow2"] = images["debian.qcow2"]  # the same, but without a guest agent
    local = LOCAL if disks.name == "shared" else replace(LOCAL, content="import,iso,snippets")
    if config.empty and not config.simulated:
        local, images = replace(LOCAL, content="backup,iso,vztmpl"), {}
    server = create_api_server(
        layout.state,
        hypervisor,
        [*inside, socket.socket(fileno=config.api_socket)],
        layout.certificate,
        layout.certificate_key,
        latencies,
        settings=Settings(
            nodes=tuple(NodeSpec(name, config.node_memory_gib, NODE_CORES) for name in config.nodes),
            storages=(local, disks),
            images=images,
            downloaded_disk=layout.images / "debian",
            node_certificates={"pve-root-ca.pem": layout.api_ca, "pve-ssl.pem": layout.certificate},
            node_address="127.0.0.{}" if config.simulated else "10.77.0.{}",
        ),
    )
    with os.fdopen(config.ready, "w") as ready:
        ready.write("ready\n")
    server.serve_forever()


if __name__ == "__main__":
    main()
