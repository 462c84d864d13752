"""Starts and stops a lab, wherever an earlier attempt was interrupted."""

import fcntl
import json
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from thems_jobs.lab import apt_repository, cgroups, disks, template_cache
from thems_jobs.lab.client import RootClient
from thems_jobs.lab.errors import LabError
from thems_jobs.lab.layout import (
    API_PORT,
    ARCHIVE_PORT,
    ROUTER_ADDRESS,
    SHOP_HTTPS_PORT,
    SHOP_NAME,
    SHOP_PORT,
    LabLayout,
)
from thems_jobs.lab.limits import raise_limits, restore_limits
from thems_jobs.lab.operator_setup import POOL, prepare_cluster
from thems_jobs.lab.process import ProcessRecord, read_process, record_process
from thems_jobs.lab.secrets import make_certificates, make_platform_secrets, make_ssh_key
from thems_jobs.lab.template import SUITES, template_root

NODES = ("pve1", "pve2")
TOOLS = {
    "mmdebstrap": "mmdebstrap", "systemd-nspawn": "systemd-container", "ip": "iproute2", "openssl": "openssl",
    "ssh-keygen": "openssh-client", "nsenter": "util-linux", "unshare": "util-linux", "mount": "mount",
}  # fmt: skip
SIMULATION_TOOLS = ("openssl", "ssh-keygen")  # where there are no machines, nothing else is needed
SIMULATED_ENDPOINT = "https://127.0.0.1:8006"  # in the platform file of such a lab
SOCKET_PATH_LIMIT = 107  # bytes of a unix socket's address

Report = Callable[[str], None]


@dataclass(frozen=True)
class LabOptions:
    """What the lab should be like."""

    cache: Path
    node_memory_gib: int
    images: tuple[str, ...]  # to offer, see template.SUITES
    platform: Path | None  # platform file to copy into the lab's folder
    pretended: bool = False  # have no machines, only their API
    templates: bool = True  # begin with those that an earlier lab has built


def start_lab(layout: LabLayout, wishes: LabOptions, report: Report) -> bool:
    """Bring the lab up. Return False if it was up already. If that fails, remove everything and raise LabError."""
    _check_host(layout, wishes)
    layout.directory.mkdir(parents=True, exist_ok=True)
    strangers = sorted({path.name for path in layout.directory.iterdir()} - {"cache"})
    if strangers and not layout.lock.exists():
        raise LabError(f"--dir {layout.directory}: this folder holds other things ({strangers[0]}); name an empty one")
    with _locked(layout):
        if find_endpoint(layout) is not None:
            return False
        if any(path.exists() or path.is_symlink() for path in layout.generated_paths):
            report("remains of a lab that was killed: removing them")
            _remove(layout)
        try:
            if not wishes.pretended:
                raise_limits(layout, report)
            root_of = _no_root if wishes.pretended else template_root
            roots = {image: root_of(wishes.cache, SUITES[image], report) for image in wishes.images}
            _build(layout, wishes, roots, report)
        except BaseException:
            _remove(layout)
            raise
    return True


def stop_lab(layout: LabLayout, *, purge: bool) -> bool:
    """Take the lab down; purge also removes the cache in its folder. Return False if there was no lab."""
    if not layout.lock.exists():
        return False
    with _locked(layout):
        existed = any(path.exists() or path.is_symlink() for path in layout.generated_paths)
        existed |= purge and layout.cache.is_dir()
        _remove(layout)
        if purge and layout.cache.is_dir():
            shutil.rmtree(layout.cache)
        layout.lock.unlink(missing_ok=True)
        if not any(layout.directory.iterdir()):
            layout.directory.rmdir()
    return existed


def find_endpoint(layout: LabLayout) -> str | None:
    """Return the API's address on the host when the lab is up, else None."""
    process = read_process(layout.process)
    if process is None or not process.is_alive() or not layout.endpoint.exists():
        return None
    return layout.endpoint.read_text().strip()


def _no_root(_cache: Path, _suite: str, _report: Report) -> Path:
    """Return what a pretended machine is made from."""
    return Path("/nonexistent")


def _check_host(layout: LabLayout, wishes: LabOptions) -> None:
    limit = SOCKET_PATH_LIMIT - len("/control")
    for option, path in (("--dir", layout.directory), ("--cache", wishes.cache)):
        if any(character in str(path) for character in ":,\\\n \t") or len(str(path)) > limit:
            raise LabError(
                f"{option} {path}: expected a path of at most {limit} characters without blanks, colons, commas and "
                "backslashes (it becomes part of mount options and of a socket's address)"
            )
    if layout.directory.is_relative_to("/run"):
        raise LabError(f"--dir {layout.directory}: /run does not keep files; choose another folder")
    needed = SIMULATION_TOOLS if wishes.pretended else TOOLS
    missing = sorted({TOOLS[tool] for tool in needed if shutil.which(tool) is None})
    if missing:
        raise LabError(
            f"missing on this machine: {', '.join(missing)}; install with "
            f"`apt-get install {' '.join(missing)}` (or `make demo`, which does it without starting any service)"
        )
    if not wishes.pretended:
        cgroups.find_trees()


@contextmanager
def _locked(layout: LabLayout) -> Iterator[None]:
    """Let only one `lab up` or `lab down` at a time work on the folder."""
    with layout.lock.open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise LabError(
                f"another `lab up` or `lab down` is at work in {layout.directory}; try again later"
            ) from None
        yield


def _build(layout: LabLayout, wishes: LabOptions, roots: dict[str, Path], report: Report) -> None:
    report("keys and certificates")
    layout.log.mkdir(mode=0o700)
    layout.state.mkdir(mode=0o700)
    if wishes.pretended:
        layout.fake_machines.mkdir()
    make_certificates(layout, NODES)
    make_ssh_key(layout)
    make_platform_secrets(layout)
    for image, root in roots.items():
        disks.make_base_image(layout.images / image, root)
    if not wishes.pretended:
        packages = apt_repository.AptRepository(layout.apt_repository, f"http://{ROUTER_ADDRESS}:{ARCHIVE_PORT}")
        news = apt_repository.publish_update(packages)
        for image, root in roots.items():
            apt_repository.configure_image(packages, news, layout.images / image, root)
    templates = (
        template_cache.restore_templates(layout, roots["debian"]) if wishes.templates and not wishes.pretended else []
    )
    report("network, API")
    sockets = [_loopback_socket(port) for port in (API_PORT, SHOP_PORT, SHOP_HTTPS_PORT)]
    api, http, https = (each.getsockname()[1] for each in sockets)
    endpoint = f"https://127.0.0.1:{api}"
    if wishes.platform is not None:
        text = wishes.platform.read_text().replace(SIMULATED_ENDPOINT, endpoint)
        text = text.replace(f"{SHOP_NAME}:{SHOP_PORT}", f"{SHOP_NAME}:{http}")
        layout.platform.write_text(text.replace(f"port: {SHOP_HTTPS_PORT}\n", f"port: {https}\n"))
    if http != SHOP_PORT and not wishes.pretended:
        report(f"another program has port {SHOP_PORT}: this lab's shop will be at {layout.shop}")
    _start_supervisor(layout, wishes, sockets)
    report("pool, role, token, record VM")
    client = RootClient(layout, endpoint)
    prepare_cluster(client, layout, NODES[0], "pretend" if wishes.pretended else "shop")
    if templates:
        client.call("PUT", "/pools", poolid=POOL, vms=",".join(map(str, templates)))
        report(f"templates of an earlier lab: {len(templates)}")
    layout.endpoint.write_text(endpoint + "\n")  # written last: only now the lab is up


def _start_supervisor(layout: LabLayout, wishes: LabOptions, sockets: Sequence[socket.socket]) -> None:
    """Start the lab's first process; return once its API answers. Raise LabError if it does not.

    The sockets listen on the host's loopback: for the API, and for the shop by HTTP and HTTPS.
    """
    ready, ready_writer = os.pipe()
    # Only SIGKILL ends unshare, and that also ends its child, pid 1 of the lab.
    apart = [
        "unshare", "--mount", "--pid", "--uts", "--ipc", "--net", "--fork", "--kill-child", "--mount-proc",
        "--propagation", "private",
    ]  # fmt: skip
    command = [*([] if wishes.pretended else apart), sys.executable, "-m", "thems_jobs.lab.supervisor"]
    order = {
        "directory": str(layout.directory), "nodes": NODES, "node_memory_gib": wishes.node_memory_gib,
        "api_socket": sockets[0].fileno(), "shop_sockets": [each.fileno() for each in sockets[1:]],
        "ready": ready_writer, "pretended": wishes.pretended,
    }  # fmt: skip
    with layout.supervisor_log.open("ab") as log:
        process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=log, stderr=log, cwd="/", start_new_session=True,
            pass_fds=[*(found.fileno() for found in sockets), ready_writer],
        )  # fmt: skip
    os.close(ready_writer)
    for found in sockets:
        found.close()
    record_process(process.pid, layout.process)
    layout.netns.symlink_to(f"/proc/{process.pid}/ns/net")
    assert process.stdin is not None  # noqa: S101 (for the type checker: PIPE was asked for)
    # The world waits for its order, so it never runs unrecorded.
    with process.stdin:
        process.stdin.write(json.dumps(order).encode() + b"\n")
    with os.fdopen(ready) as listening:
        if listening.readline() != "ready\n":
            tail = layout.supervisor_log.read_text(errors="replace").strip().splitlines()[-8:]
            raise LabError("the lab's API did not start; its last lines were:\n  " + "\n  ".join(tail))


def _loopback_socket(port: int) -> socket.socket:
    """Return a listening socket on the host's loopback: on this port if it is free, else on another one.

    The lab's machines listen at the shop's ports, too. From 32768 on, they use ports for connections of their own.
    """
    for candidate in range(port, 32768, 100):
        with suppress(OSError):
            return socket.create_server(("127.0.0.1", candidate))
    raise LabError(f"no port like {port} is free on this computer")


def _remove(layout: LabLayout) -> None:
    """Kill what runs, and remove what `lab up` created: the lab's groups, files in its folder, a raised limit.

    Its templates are kept in the cache.
    """
    process: ProcessRecord | None = read_process(layout.process)
    if process is not None:
        process.kill()
    pretended = layout.fake_machines.is_dir()
    if not pretended:
        cgroups.kill_lab_groups(layout.group)
        cgroups.remove_lab_groups(layout.group)
        template_cache.cache_templates(layout)
    for path in layout.generated_paths:
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)
    if not pretended:
        restore_limits(layout)
