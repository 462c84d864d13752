"""An edge cache: a real nginx with the role's configuration, and a load balancer as its origin."""

import http.client
import os
import shutil
import signal
import socket
import ssl
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import trustme

from tests.support.balancer_lab import ROLES, render, role_defaults, write_nginx_config
from tests.support.page_cache_lab import NEW_S, SHOP
from tests.support.ports import free_port
from tests.support.waiting import eventually
from thems_jobs.clients.edge_machines import NOT_LOADED
from thems_jobs.ops.edges import load_cache_lists

VISITOR = "127.0.0.9"
GIVEN_UP_S = 2  # a request that waits for an unresponsive origin takes longer than this


@contextmanager
def unplugged(*programs: "subprocess.Popen[bytes]") -> Iterator[None]:
    """Suspend the processes, so that connections hang instead of being refused, as after a power loss."""
    processes = with_workers(*programs)
    try:
        signal_all(processes, signal.SIGSTOP)
        yield
    finally:
        signal_all(processes, signal.SIGCONT)


def signal_all(processes: list[int], number: signal.Signals) -> None:
    """Send a signal to each PID, except to those that have exited since they were listed."""
    for process in processes:
        with suppress(ProcessLookupError):
            os.kill(process, number)


def with_workers(*programs: "subprocess.Popen[bytes]") -> list[int]:
    """Return the PIDs of the processes and of their children."""
    parents = [program.pid for program in programs]
    said = subprocess.run(["pgrep", "-P", ",".join(map(str, parents))], capture_output=True, text=True, check=False)
    return [*parents, *map(int, said.stdout.split())]


def connect_tls(port: int, authority: trustme.CA, visitor: str = VISITOR) -> http.client.HTTPConnection:
    """Return an HTTP/1.1 connection from this client IP to the shop at a local port."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # without the system's CAs, which are slow to load
    authority.configure_trust(context)
    line = socket.create_connection(("127.0.0.1", port), 20, source_address=(visitor, 0))
    browser = http.client.HTTPConnection(SHOP, timeout=20)
    browser.sock = context.wrap_socket(line, server_hostname=SHOP)
    return browser


class Edge:
    """An edge cache. `home` is the origin's HOST:PORT; the origin has a certificate from the CA `authority`."""

    def __init__(
        self, folder: Path, home: str, authority: trustme.CA, address: str = "127.0.0.21",
        within: tuple[str, ...] = (), **more: object,
    ) -> None:  # fmt: skip
        """`address` is its SSH address; `within` is a command prefix for starting its processes."""
        folder.mkdir()
        self.folder, self.address = folder, address
        self.authority, self.port, self.status_port = authority, free_port(), free_port()
        self.run_folder = Path(tempfile.mkdtemp(prefix="edge"))  # a socket's path may have only 107 bytes
        authority.issue_cert(SHOP).private_key_and_cert_chain_pem.write_to_path(folder / "shop.pem")
        authority.cert_pem.write_to_path(folder / "home-ca.pem")
        variables = {
            **role_defaults("edge"), **load_cache_lists(), "edge_names": [SHOP], "edge_origin": home,
            "edge_origin_http": home,
            "edge_ca_bundle": str(folder / "home-ca.pem"), "edge_port": free_port(), "edge_https_port": self.port,
            "edge_status_port": self.status_port, "edge_certificate": str(folder / "shop.pem"),
            "edge_texts": str(ROLES / "edge" / "files"), "edge_run": str(self.run_folder),
            "edge_cache": str(folder / "cache"), "edge_pages_hosts": [SHOP], "edge_pages_s": NEW_S,
            "edge_files_s": NEW_S, **more,
        }  # fmt: skip
        (folder / "cache").mkdir()
        text = render("edge", "nginx.conf.j2", variables)
        config = folder / "nginx.conf"
        write_nginx_config(config, text)
        (folder / "memory.json").write_text(render("edge", "cache-purge.json.j2", variables))
        programs = (
            ("nginx", "-c", config, "-e", "stderr", "-g", "daemon off;"),
            ("sh", ROLES / "edge" / "files" / "home.sh", str(self.status_port), self.run_folder),
        )
        self.processes = [subprocess.Popen([*within, *program]) for program in programs]
        eventually((self.run_folder / "home").exists, "the edge does not reach its origin", 20)

    def connect(self, visitor: str = VISITOR) -> http.client.HTTPConnection:
        """Return an HTTP/1.1 connection from this client IP."""
        return connect_tls(self.port, self.authority, visitor)

    def certificate(self) -> bytes:
        """Return the TLS certificate that the edge presents."""
        browser = self.connect()
        shown = browser.sock.getpeercert(binary_form=True)
        browser.close()
        return bytes(shown)

    def ask(
        self, path: str, method: str = "GET", body: str | None = None, visitor: str = VISITOR, **headers: str
    ) -> tuple[http.client.HTTPResponse, str]:
        """Send a request on a new connection from this client IP. Return the response and its body."""
        browser = self.connect(visitor)
        browser.request(method, path, body, headers={"Host": SHOP, **headers})
        answer = browser.getresponse()
        text = answer.read().decode(errors="replace")
        browser.close()
        return answer, text

    def let_in(self, programs: Path) -> str:
        """Return a `case` branch for a fake ssh that runs the command $last with this edge's paths."""
        places = {
            "/etc/thems-edge": self.folder, "/etc/thems-baked": self.folder / "baked", "/run/nginx": self.run_folder,
            "127.0.0.1:8404": f"127.0.0.1:{self.status_port}", NOT_LOADED: self.folder / "not-loaded",
        }  # fmt: skip
        (self.folder / "baked").write_text("edge as-it-should-be\n")
        own = programs / self.address
        own.mkdir()
        for name, text in {
            "nginx": f'exec /usr/sbin/nginx "$@" -c {self.folder / "nginx.conf"} -e stderr',
            "systemctl": f"exec kill -HUP {self.processes[0].pid}",
            "sudo": '[ "$1" != -n ] || shift; exec "$@"',
        }.items():
            (own / name).write_text(f"#!/bin/sh\n{text}\n")
            (own / name).chmod(0o755)
        edits = " ".join(f"-e 's,{old},{new},g'" for old, new in places.items())
        return f'*@{self.address}) PATH={own}:$PATH exec sh -c "$(printf %s "$last" | sed {edits})";;'

    def die(self) -> None:
        """Kill all its processes, as in a power loss."""
        signal_all(with_workers(*self.processes), signal.SIGKILL)

    def stop(self) -> None:
        for process in self.processes:
            process.terminate()
            process.wait(10)
        shutil.rmtree(self.run_folder, ignore_errors=True)  # a child of the origin probe may still write there
