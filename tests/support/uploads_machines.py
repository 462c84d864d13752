"""Web servers with uploads in object storage, each with the uploads mount of the role `web`."""

import json
import os
import socket
import socketserver
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import cycle
from pathlib import Path
from typing import Any

from tests.support.release_machine import guard_in
from tests.support.s3_server import KEY, USERS, key_of, s3_server, store_in
from tests.support.vm_programs import find_program
from tests.support.waiting import eventually
from thems_jobs.clients.s3 import Buckets
from thems_jobs.core.schema.store import BucketConfig

PROGRAM = find_program("thems-uploads")
PYTHON = "/usr/bin/python3"  # Debian's, with its package python3-fusepy


BUCKETS = {"pictures": "uploads", "others": "shop-files"}


@contextmanager
def store_of_uploads(home: Path) -> Iterator[str]:
    """Run object storage with the upload buckets, and yield its endpoint."""
    USERS["shop"].append("shop-files")
    home.mkdir(exist_ok=True)
    with s3_server(home) as endpoint:
        declared = {"uploads": BucketConfig(public=True, version_retention_days=9), "shop-files": BucketConfig()}
        Buckets(store_in(home, KEY), f"http://{endpoint}").ensure(declared)
        yield endpoint
    USERS["shop"].remove("shop-files")


def place(endpoint: str) -> dict[str, str]:
    """Return a web server's settings for the uploads mount."""
    return {"endpoint": endpoint, "user": "shop", "secret": key_of("shop"), "owner": "nobody", **BUCKETS}


@dataclass
class Machine:
    """A web server. Each request is a separate PHP process, in which UPLOADS is the mount point."""

    folder: Path
    guard: Path

    def php(self, code: str, *more: str) -> Any:
        """Run PHP code and return its result."""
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
def machine_with_uploads(
    home: Path,
    endpoint: str,
    newer_secret: str = "",
    mount_point: Path | None = None,
    *,
    program: Path | None = None,
    **more: str,
) -> Iterator[Machine]:
    """Run the FUSE mount, with `more` settings. `newer_secret` is a rotated secret that the store does not have yet."""
    folder, settings = mount_point or home / "uploads", home / "uploads.json"
    for directory in (home, folder):
        directory.mkdir(parents=True, exist_ok=True)
    secret = home / "uploads.secret"
    if newer_secret:
        secret.write_text(newer_secret)
    (home / "uploads.secret.before" if newer_secret else secret).write_text(more.pop("secret", key_of("shop")))
    settings.write_text(json.dumps({**place(endpoint), **more, "secret_file": str(secret)}))
    with subprocess.Popen([PYTHON, program or PROGRAM, settings, folder], stdout=sys.stderr) as process:
        try:
            eventually(lambda: os.path.ismount(folder), "the uploads are not mounted", 20)
            yield Machine(folder, guard_in(home))
        finally:
            subprocess.run(["umount", "--lazy", folder], check=False)
            process.terminate()


@contextmanager
def way_to(
    endpoint: str, goes_on: Callable[[int, bytes, socket.socket], bool], delays_s: Sequence[float] = (0,)
) -> Iterator[str]:
    """Run a TCP proxy in front of the store, and yield its endpoint.

    `goes_on` gets the bytes received so far (a count), the latest chunk, and the client socket. If it returns False,
    the connection is closed. The store's responses are delayed by `delays_s`, in turn.
    """
    host, _, port = endpoint.partition(":")
    delays = cycle(delays_s)

    def give_back(store: socket.socket, client: socket.socket) -> None:
        with suppress(OSError):
            while data := store.recv(65536):
                time.sleep(next(delays))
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
