"""Web machines that have uploads in a store: each has the folder that the role `web` gives it."""

import json
import os
import socket
import socketserver
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.support.release_machine import guard_in
from tests.support.s3_server import KEY, USERS, key_of, s3_server, store_in
from tests.support.waiting import eventually
from thems_jobs import resources
from thems_jobs.clients.s3 import Buckets
from thems_jobs.core.schema.platform import BucketConfig

PROGRAM = resources.find_resource("ansible", "roles", "web", "files", "thems-uploads")
PYTHON = "/usr/bin/python3"  # Debian's, with its package python3-fusepy


BUCKETS = {"pictures": "uploads", "others": "shop-files"}


@contextmanager
def store_of_uploads(home: Path) -> Iterator[str]:
    """Run a store with the buckets that uploads need; return its address."""
    USERS["shop"].append("shop-files")
    home.mkdir(exist_ok=True)
    with s3_server(home) as endpoint:
        declared = {"uploads": BucketConfig(public=True, old_versions_days=9), "shop-files": BucketConfig()}
        Buckets(store_in(home, KEY), f"http://{endpoint}").ensure(declared)
        yield endpoint
    USERS["shop"].remove("shop-files")


def place(endpoint: str) -> dict[str, str]:
    """Return what a web machine is told about it."""
    return {"endpoint": endpoint, "user": "shop", "secret": key_of("shop"), "owner": "nobody", **BUCKETS}


@dataclass
class Machine:
    """A web machine: each of its pages is a PHP process of its own, which finds the folder as UPLOADS."""

    folder: Path
    guard: Path

    def php(self, code: str, *more: str) -> Any:
        """Run code; return what it returns."""
        begin = f"error_reporting(E_ALL); ini_set('display_errors', 'stderr'); const UPLOADS = '{self.folder}';"
        code = f"{begin} echo json_encode((function () {{ {code} }})());"
        done = subprocess.run(
            ["php", f"-dextension={self.guard}", *more, "-r", code],
            capture_output=True, text=True, check=False,
        )  # fmt: skip
        assert done.returncode == 0, done.stderr
        assert not done.stderr, done.stderr
        return json.loads(done.stdout)


@contextmanager
def machine_with_uploads(home: Path, endpoint: str, newer_secret: str = "") -> Iterator[Machine]:
    """Run the program that shows the store as a folder. The machine may have a newer secret than the store already."""
    folder, settings = home / "uploads", home / "uploads.json"
    folder.mkdir(parents=True)
    secret = home / "uploads.secret"
    if newer_secret:
        secret.write_text(newer_secret)
    (home / "uploads.secret.before" if newer_secret else secret).write_text(key_of("shop"))
    settings.write_text(json.dumps({**place(endpoint), "secret_file": str(secret)}))
    with subprocess.Popen([PYTHON, PROGRAM, settings, folder], stdout=sys.stderr) as process:
        try:
            eventually(lambda: os.path.ismount(folder), "there is no folder of uploads", 20)
            yield Machine(folder, guard_in(home))
        finally:
            subprocess.run(["umount", "--lazy", folder], check=False)
            process.terminate()


@contextmanager
def way_to(endpoint: str, goes_on: Callable[[int, bytes, socket.socket], bool]) -> Iterator[str]:
    """Pass on what clients send to the store; yield where they send it.

    `goes_on` is told how many bytes a connection has brought, the last of them, and the client. If it says no, that is
    the end.
    """
    host, _, port = endpoint.partition(":")

    def give_back(store: socket.socket, client: socket.socket) -> None:
        with suppress(OSError):
            while data := store.recv(65536):
                client.sendall(data)

    class Passing(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            passed = 0
            with socket.create_connection((host, int(port))) as store:
                threading.Thread(target=give_back, args=(store, self.request), daemon=True).start()
                while data := self.request.recv(65536):
                    passed += len(data)
                    if not goes_on(passed, data, self.request):
                        return
                    store.sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Passing) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"127.0.0.1:{server.server_address[1]}"
        server.shutdown()
