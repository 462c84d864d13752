"""Starting and stopping a lab, including cleanup after an interrupted attempt."""

import fcntl
import json
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from thems_jobs.lab import (
    acme_server,
    apt_repository,
    cgroups,
    cloud_image,
    disks,
    first_day,
    guest_agent,
    snapshots,
    telegram,
    template_cache,
)
from thems_jobs.lab.api.settings import DISK_STORAGES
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
QEMU_TOOLS = {
    "qemu-system-x86_64": "qemu-system-x86", "qemu-img": "qemu-utils", "genisoimage": "genisoimage", "sfdisk": "fdisk",
}  # fmt: skip
SIMULATION_TOOLS = ("openssl", "ssh-keygen")  # all that a simulated lab needs
SIMULATED_ENDPOINT = "https://127.0.0.1:8006"  # placeholder in the platform file of a simulated lab
LOOPBACK = "127.0.0.1"
HARDWARE = ("node_memory_gib", "node_count", "storage", "empty")  # the options that a snapshot keeps
DELETERS = 16  # threads
SNAPSHOT_PATH_LIMIT = 200  # each layer of a disk has it, and mount(2) takes 4,096 bytes of options
SOCKET_PATH_LIMIT = 107  # bytes of a unix socket's address

Report = Callable[[str], None]


@dataclass(frozen=True)
class LabOptions:
    """The options of `lab up`."""

    cache: Path
    node_memory_gib: int
    images: tuple[str, ...]  # images to offer for import; keys of template.SUITES
    platform: Path | None  # platform file to copy into the lab directory
    simulated: bool = False  # run only the API, without VMs
    templates: bool = True  # reuse the templates cached by an earlier lab
    node_count: int = len(NODES)
    storage: str = "shared"  # a key of DISK_STORAGES
    empty: bool = False  # leave the platform, its secrets and all of Proxmox's setup to `thems-jobs init`
    qemu: bool = False  # also offer the cloud image
    snapshot: Path | None = None  # restore this instead; it has its own nodes, storage, images and platform

    @property
    def nodes(self) -> tuple[str, ...]:
        """The names of the Proxmox nodes."""
        return tuple(f"pve{number}" for number in range(1, self.node_count + 1))


def start_lab(layout: LabLayout, options: LabOptions, report: Report) -> bool:
    """Start the lab. Return False if it is already running. On failure, remove everything and raise LabError."""
    _check_host(layout, options)
    layout.directory.mkdir(parents=True, exist_ok=True)
    unexpected = sorted({path.name for path in layout.directory.iterdir()} - {"cache"})
    if unexpected and not layout.lock.exists():
        raise LabError(f"--dir {layout.directory}: the directory is not empty ({unexpected[0]}); choose an empty one")
    with _locked(layout):
        if find_endpoint(layout) is not None:
            return False
        if any(path.exists() or path.is_symlink() for path in layout.generated_paths):
            report("removing the leftovers of a killed lab")
            _remove(layout, report)
        try:
            if not options.simulated:
                raise_limits(layout, report)
            if options.snapshot:
                _restore(layout, options, options.snapshot, report)
            else:
                root_of = _no_root if options.simulated else template_root
                roots = {image: root_of(options.cache, SUITES[image], report) for image in options.images}
                _build(layout, options, roots, report)
        except BaseException:
            _remove(layout, report)
            raise
    return True


def stop_lab(layout: LabLayout, report: Report, *, purge: bool) -> bool:
    """Stop and remove the lab; with `purge`, also the cache in its directory. Return False if there was no lab."""
    if not layout.lock.exists():
        return False
    with _locked(layout):
        existed = any(path.exists() or path.is_symlink() for path in layout.generated_paths)
        existed |= purge and layout.cache.is_dir()
        _remove(layout, report)
        if purge and layout.cache.is_dir():
            report("deleting the cache")
            _delete_tree(layout.cache)
        layout.lock.unlink(missing_ok=True)
        if not any(layout.directory.iterdir()):
            layout.directory.rmdir()
    return existed


def check_saving(layout: LabLayout, folder: Path) -> None:
    """Raise LabError unless `save_lab` can save this running lab in `folder`."""
    snapshots.check_lab(layout)
    _check_path("--snapshot", folder, SNAPSHOT_PATH_LIMIT)
    if folder.exists() or folder.is_relative_to(layout.directory):
        raise LabError(f"--snapshot {folder}: expected a new directory outside the lab's")


def save_lab(layout: LabLayout, client: RootClient, folder: Path, report: Report) -> None:
    """Take a snapshot of a running lab, which `stop_lab` must then remove. Raise LabError on failure."""
    with _locked(layout):
        snapshots.take_snapshot(layout, client, folder, report)


def find_endpoint(layout: LabLayout) -> str | None:
    """Return the API's URL on the host, or None if the lab is not running."""
    process = read_process(layout.process)
    if process is None or not process.is_alive() or not layout.endpoint.exists():
        return None
    return layout.endpoint.read_text().strip()


def _no_root(_cache: Path, _suite: str, _report: Report) -> Path:
    """Return a placeholder root filesystem for simulated VMs."""
    return Path("/nonexistent")


def _check_path(option: str, path: Path, limit: int = SOCKET_PATH_LIMIT - len("/control")) -> None:
    if any(character in str(path) for character in ":,\\\n \t") or len(str(path)) > limit:
        raise LabError(
            f"{option} {path}: expected a path of at most {limit} characters without spaces, colons, commas and "
            "backslashes (it becomes part of mount options and of a socket path)"
        )


def _check_host(layout: LabLayout, options: LabOptions) -> None:
    _check_path("--dir", layout.directory)
    _check_path("--cache", options.cache)
    if layout.directory.is_relative_to("/run"):
        raise LabError(f"--dir {layout.directory}: the lab mounts its own /run; choose another directory")
    tools = TOOLS | QEMU_TOOLS if options.qemu else TOOLS
    needed = SIMULATION_TOOLS if options.simulated else tools
    missing = sorted({tools[tool] for tool in needed if shutil.which(tool) is None})
    if missing:
        raise LabError(
            f"missing on this host: {', '.join(missing)}; install with "
            f"`apt-get install {' '.join(missing)}` (or `make demo`, which does it without starting any service)"
        )
    if not options.simulated:
        cgroups.find_trees()


@contextmanager
def _locked(layout: LabLayout) -> Iterator[None]:
    """Lock the lab directory against a concurrent `lab up` or `lab down`."""
    with layout.lock.open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise LabError(
                f"another `lab up` or `lab down` is running in {layout.directory}; try again later"
            ) from None
        yield


def _build(layout: LabLayout, options: LabOptions, roots: dict[str, Path], report: Report) -> None:
    report("keys and certificates")
    layout.log.mkdir(mode=0o700)
    layout.state.mkdir(mode=0o700)
    if options.simulated:
        layout.fake_machines.mkdir()
    make_certificates(layout, options.nodes)
    if not options.empty:
        make_ssh_key(layout)
        make_platform_secrets(layout)
    for image, root in roots.items():
        disks.make_base_image(layout.images / image, root)
    if not options.simulated:
        packages = apt_repository.AptRepository(layout.apt_repository, f"http://{ROUTER_ADDRESS}:{ARCHIVE_PORT}")
        update = apt_repository.publish_update(packages)
        for image, root in roots.items():
            apt_repository.configure_image(packages, update, layout.images / image, root)
        apt_repository.publish_backports(layout.apt_repository, [guest_agent.PACKAGE.build(layout.state)])
        if options.qemu:
            built = cloud_image.provide_image(options.cache, report)
            (layout.images / cloud_image.NAME).symlink_to(built)
            (layout.apt_repository / cloud_image.MIRROR).symlink_to(built / cloud_image.MIRROR)
    storage = DISK_STORAGES[options.storage].name
    cached = options.templates and not options.simulated and storage == "shared" and options.node_count >= len(NODES)
    templates = template_cache.restore_templates(layout, roots["debian"]) if cached and not options.empty else []
    report("network, API")
    sockets = [_loopback_socket(port) for port in (API_PORT, SHOP_PORT, SHOP_HTTPS_PORT)]
    api, http, https = (each.getsockname()[1] for each in sockets)
    endpoint = f"https://{LOOPBACK}:{api}"
    text = _fill_in_platform(options, endpoint, http, https)
    if options.empty:
        first_day.write_init_options(layout, text, endpoint)
    elif text:
        layout.platform.write_text(text)
    if http != SHOP_PORT and not options.simulated:
        report(f"port {SHOP_PORT} is in use: this lab's shop will be at http://{SHOP_NAME}:{http}")
    _start_supervisor(layout, options, sockets)
    if not options.empty:
        report("pool, role, token, record VM")
        client = RootClient(layout, endpoint)
        prepare_cluster(client, layout, NODES[0], "pretend" if options.simulated else "shop", storage)
        if templates:
            client.call("PUT", "/pools", poolid=POOL, vms=",".join(map(str, templates)))
            report(f"templates restored from the cache: {len(templates)}")
    layout.endpoint.write_text(endpoint + "\n")  # written last: it marks the lab as running


def _restore(layout: LabLayout, options: LabOptions, folder: Path, report: Report) -> None:
    report(f"restoring {folder}")
    running = snapshots.restore_files(layout, folder)
    settings = layout.read_settings()
    api, shop = _loopback_socket(API_PORT), _listen_for_shop(settings["ports"])
    endpoint, address = f"https://{LOOPBACK}:{api.getsockname()[1]}", shop[0].getsockname()[0]
    _start_supervisor(layout, replace(options, **settings["hardware"]), [api, *shop])
    if address != LOOPBACK:
        report(f"the shop's port is in use on {LOOPBACK}: a browser must resolve {SHOP_NAME} to {address}")
    telegram.resume(layout)
    with ThreadPoolExecutor(1) as thread:  # it enters the lab's network
        thread.submit(acme_server.resume, layout).result()
    snapshots.start_vms(RootClient(layout, endpoint), running, report)
    layout.endpoint.write_text(endpoint + "\n")


def _listen_for_shop(ports: Sequence[int]) -> list[socket.socket]:
    """Listen on the first loopback address that has these ports free. A provisioned shop cannot change its ports."""
    for number in range(1, 255):
        with suppress(OSError), ExitStack() as opened:
            sockets = [opened.enter_context(socket.create_server((f"127.0.0.{number}", port))) for port in ports]
            opened.pop_all()
            return sockets
    raise LabError(f"the snapshot's shop needs the ports {', '.join(map(str, ports))}, and this host uses them")


def _fill_in_platform(options: LabOptions, endpoint: str, http: int, https: int) -> str:
    """Return the text of the platform file with this lab's nodes, storage and ports; "" if it has none."""
    text = options.platform.read_text().replace(SIMULATED_ENDPOINT, endpoint) if options.platform else ""
    text = text.replace("storage: shared,", f"storage: {DISK_STORAGES[options.storage].name},")
    text = text.replace(f"[{', '.join(NODES)}]", f"[{', '.join(options.nodes)}]")
    text = text.replace(f"{SHOP_NAME}:{SHOP_PORT}", f"{SHOP_NAME}:{http}")
    return text.replace(f"port: {SHOP_HTTPS_PORT}\n", f"port: {https}\n")


def _start_supervisor(layout: LabLayout, options: LabOptions, sockets: Sequence[socket.socket]) -> None:
    """Start the supervisor and wait until its API listens. Raise LabError if it fails to start.

    `sockets` listen on the host's loopback interface: for the API, the shop's HTTP and the shop's HTTPS.
    """
    shop = [each.getsockname() for each in sockets[1:]]
    settings = {
        "hardware": {name: getattr(options, name) for name in HARDWARE}, "is_restored": bool(options.snapshot),
        "loopback": shop[0][0], "ports": [port for _, port in shop],
    }  # fmt: skip
    layout.settings.write_text(json.dumps(settings) + "\n")
    ready, ready_writer = os.pipe()
    # Only SIGKILL ends unshare, and that also ends its child, pid 1 of the lab.
    unshare = [
        "unshare", "--mount", "--pid", "--uts", "--ipc", "--net", "--fork", "--kill-child", "--mount-proc",
        "--propagation", "private",
    ]  # fmt: skip
    command = [*([] if options.simulated else unshare), sys.executable, "-m", "thems_jobs.lab.supervisor"]
    config = {
        "directory": str(layout.directory), "nodes": options.nodes, "node_memory_gib": options.node_memory_gib,
        "api_socket": sockets[0].fileno(), "shop_sockets": [each.fileno() for each in sockets[1:]],
        "ready": ready_writer, "simulated": options.simulated, "storage": options.storage,
        "empty": options.empty,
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
    assert process.stdin is not None  # noqa: S101 (for the type checker: stdin is a pipe)
    # The supervisor waits for its configuration, so it never runs without a process record.
    with process.stdin:
        process.stdin.write(json.dumps(config).encode() + b"\n")
    with os.fdopen(ready) as listening:
        if listening.readline() != "ready\n":
            tail = layout.supervisor_log.read_text(errors="replace").strip().splitlines()[-8:]
            raise LabError("the lab's API did not start; its log ends with:\n  " + "\n  ".join(tail))


def _loopback_socket(port: int) -> socket.socket:
    """Return a listening socket on the host's loopback, on the first free port of `port`, `port` + 100, and so on.

    The lab's VMs listen on the shop's ports too, so the search stops at 32768, where their ephemeral ports begin.
    """
    for candidate in range(port, 32768, 100):
        with suppress(OSError):
            return socket.create_server((LOOPBACK, candidate))
    raise LabError(f"no free port on this host: tried {port} and every 100th port above it, up to 32768")


def _remove(layout: LabLayout, report: Report) -> None:
    """Kill the lab, remove its cgroups and files, and restore the inotify limit.

    Its templates are saved in the cache.
    """
    process: ProcessRecord | None = read_process(layout.process)
    if process is not None:
        report("powering off the VMs")
        process.kill()
    simulated = layout.fake_machines.is_dir()
    if not simulated:
        cgroups.kill_lab_groups(layout.group)
        cgroups.remove_lab_groups(layout.group)
        template_cache.cache_templates(layout, report)
        _delete_disks(layout, report)
    for path in layout.generated_paths:
        if path.is_dir() and not path.is_symlink():
            if path in (layout.site, layout.releases):
                report(f"deleting {path.name}")
            _delete_tree(path)
        else:
            path.unlink(missing_ok=True)
    if not simulated:
        restore_limits(layout)


def _delete_disks(layout: LabLayout, report: Report) -> None:
    found = sorted(layout.state.glob(snapshots.DISKS))
    for number, disk in enumerate(found, 1):
        report(f"deleting the disk of VM {disk.parent.name} ({number} of {len(found)})")
        _delete_tree(disk)


def _delete_tree(folder: Path) -> None:
    """Delete a directory, many files at a time.

    A release has 10,000 files, and on a file system mounted with `discard` each deletion can wait for the disk.
    """
    files = (Path(parent, name) for parent, _, names in os.walk(folder) for name in names)
    with ThreadPoolExecutor(DELETERS) as pool:
        list(pool.map(Path.unlink, files))
    shutil.rmtree(folder)
