"""The lab's own world: the first process of its private namespaces, with the API and the machines in it.

`lab up` starts it below unshare(1). Killing that process, with any signal, ends everything in here: processes,
mounts, network. Only empty control groups and the lab's folder remain; `lab down` removes them.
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
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from thems_jobs.lab import network
from thems_jobs.lab.apt_repository import serve
from thems_jobs.lab.cgroups import LabGroups, find_trees, mount_unified
from thems_jobs.lab.layout import API_PORT, ARCHIVE_PORT, BALANCERS, FUSE, ROUTER_ADDRESS, LabLayout
from thems_jobs.lab.mailbox import receive
from thems_jobs.lab.relay import relay

if TYPE_CHECKING:
    from thems_jobs.lab.api import Latencies
    from thems_jobs.lab.hypervisor import Hypervisor

NODE_CORES = 16
IMAGE_MIB = 2048  # what an image claims to need


@dataclass(frozen=True)
class SupervisorConfig:
    """What `lab up` tells the world on its standard input."""

    directory: str
    nodes: tuple[str, ...]
    node_memory_gib: int
    api_socket: int  # file descriptors of listening sockets on the host's loopback: for the API,
    shop_sockets: list[int]  # and for the shop, by HTTP and HTTPS
    ready: int  # file descriptor: a line is written when everything listens
    pretended: bool = False  # there are no machines, and no namespaces to have them in


def main() -> None:
    """Read the order, set the namespaces up and run until killed."""
    line = sys.stdin.readline()
    if not line:
        sys.exit("`lab up` ended before it gave its order")
    fields = json.loads(line)
    order = SupervisorConfig(**{**fields, "nodes": tuple(fields["nodes"])})
    layout = LabLayout(Path(order.directory))
    if order.pretended:
        _serve_simulated(order, layout)
        return
    trees = find_trees()
    # Shared among machines, private to the host: an unmounted disk disappears for every machine, too.
    subprocess.run(["mount", "--make-rshared", "/"], check=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "lab-run", "/run"], check=True)
    Path("/run/lab").mkdir()
    _make_fuse()
    mount_unified(trees)
    groups = LabGroups(layout.group)
    network.make_bridge()
    child = os.fork()
    if child == 0:
        _serve(order, layout, groups)
    else:
        _reap_until_end_of(child)


def _make_fuse() -> None:
    """Make the device for file systems in programs, open to all accounts as on a VM; the host's own may not be."""
    with suppress(PermissionError):
        os.mknod(FUSE, stat.S_IFCHR, os.makedev(10, 229))
        FUSE.chmod(0o666)


def _reap_until_end_of(child: int) -> None:
    """As pid 1: collect every process whose parent has died; end when the server ends."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    while True:
        ended, status = os.wait()
        if ended == child:
            sys.exit(os.waitstatus_to_exitcode(status))


def _serve(order: SupervisorConfig, layout: LabLayout, groups: LabGroups) -> None:
    # Imported here, because pid 1 only reaps and should stay small.
    from thems_jobs.lab.api import Latencies
    from thems_jobs.lab.machines import NspawnHypervisor

    inner = socket.create_server((ROUTER_ADDRESS, API_PORT))
    by_http, by_https = (socket.socket(fileno=number) for number in order.shop_sockets)
    # By HTTPS, people see the balancers' own port.
    for listener, port in ((by_http, BALANCERS[1]), (by_https, by_https.getsockname()[1])):
        threading.Thread(target=relay, args=(listener, (BALANCERS[0], port)), daemon=True).start()
    receive(ROUTER_ADDRESS, layout.mail)
    serve(layout.apt_repository, ROUTER_ADDRESS, ARCHIVE_PORT)
    _serve_api(order, layout, NspawnHypervisor(layout.log, groups), [inner], Latencies())


def _serve_simulated(order: SupervisorConfig, layout: LabLayout) -> None:
    """Answer for machines that are only pretended, about as slowly as real ones would."""
    from thems_jobs.lab.api import Latencies
    from thems_jobs.lab.fake_hypervisor import FileHypervisor

    hypervisor = FileHypervisor(boot_delay_s=2.0, shutdown_delay_s=0.5, notes=layout.fake_machines)
    _serve_api(order, layout, hypervisor, [], Latencies(clone_s=1.0))


def _serve_api(
    order: SupervisorConfig,
    layout: LabLayout,
    hypervisor: "Hypervisor",
    inside: list[socket.socket],
    latencies: "Latencies",
) -> None:
    """Serve the API until killed, on the host's loopback and on these sockets inside the lab."""
    from thems_jobs.lab.api import Image, NodeSpec, Settings, create_api_server

    server = create_api_server(
        layout.state,
        hypervisor,
        [*inside, socket.socket(fileno=order.api_socket)],
        layout.certificate,
        layout.certificate_key,
        latencies,
        settings=Settings(
            nodes=tuple(NodeSpec(name, order.node_memory_gib, NODE_CORES) for name in order.nodes),
            # On one node, as after a download to it.
            images={f"{disk.name}.qcow2": Image(disk, IMAGE_MIB, order.nodes[0]) for disk in layout.images.iterdir()},
        ),
    )
    with os.fdopen(order.ready, "w") as ready:
        ready.write("ready\n")
    server.serve_forever()


if __name__ == "__main__":
    main()
