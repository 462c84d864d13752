"""An HTTPS server that imitates the Proxmox VE 9.1 API closely enough for common API clients."""

import socket
from collections.abc import Mapping
from pathlib import Path

from thems_jobs.lab.api.cluster import Cluster
from thems_jobs.lab.api.control import Control, ControlSocket
from thems_jobs.lab.api.dispatch import RequestCounts, handle_request
from thems_jobs.lab.api.http import HttpsListener
from thems_jobs.lab.api.settings import Image, Latencies, NodeSpec, Settings, StorageSpec
from thems_jobs.lab.hypervisor import Hypervisor

__all__ = ["ApiServer", "Image", "Latencies", "NodeSpec", "Settings", "StorageSpec", "create_api_server"]


class ApiServer:
    """The server with its cluster and its control socket."""

    def __init__(self, cluster: Cluster, listener: HttpsListener, control: ControlSocket) -> None:
        self._cluster = cluster
        self._listener = listener
        self._control = control

    def start(self) -> None:
        """Serve in the background."""
        self._cluster.stats.start()
        self._control.start()
        self._listener.start()

    def serve_forever(self) -> None:
        """Serve until close() is called."""
        self.start()
        self._listener.wait()

    def close(self) -> None:
        """Stop accepting requests. Guests keep running."""
        self._listener.close()
        self._control.close()
        self._cluster.stats.close()


def create_api_server(
    state_dir: Path,
    hypervisor: Hypervisor,
    sockets: list[socket.socket],
    certificate: Path,
    key: Path,
    latencies: Latencies,
    settings: Settings | None = None,
    control: Path | None = None,
    root_password: Path | None = None,
    of_nodes: Mapping[str, socket.socket] | None = None,
) -> ApiServer:
    """Create an API server on bound sockets. `of_nodes` are per-node sockets, which hang when their node's API does.

    The control socket and root@pam's password file default to siblings of `state_dir`. A missing password is generated.
    """
    root_password = root_password or state_dir.parent / "root-password"
    cluster = Cluster(state_dir, hypervisor, latencies, settings or Settings(), root_password)
    counts = RequestCounts()
    endpoints = [*(("", listening) for listening in sockets), *(of_nodes or {}).items()]
    listener = HttpsListener(
        endpoints, certificate, key,
        lambda request: handle_request(cluster, counts, request), lambda node: cluster.faults.has_lost(node, "api"),
    )  # fmt: skip
    control_socket = ControlSocket(
        control or state_dir.parent / "control", Control(cluster, counts, listener.read_certificate)
    )
    return ApiServer(cluster, listener, control_socket)
