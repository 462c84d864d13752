"""Disks of lab VMs: directories of overlayfs layers on top of a Debian root filesystem.

A disk directory contains `lower` (one layer per line, top first; a name without a slash is a subdirectory of the
disk), `upper` (this disk's changes) and `work` (used by the kernel). A linked clone refers to its source's layers. A
full clone copies them, except for the immutable base image. A base image is a directory that contains only `lower`.
"""

import os
import shutil
import stat
import subprocess
from collections.abc import Iterable
from pathlib import Path

from thems_jobs.lab.hypervisor import GuestError


def make_base_image(disk: Path, root: Path) -> None:
    """Create a disk that consists only of the root filesystem at `root`, which must never change."""
    disk.mkdir(parents=True)
    (disk / "lower").write_text(f"{root}\n")


def create_disk(disk: Path, source: Path | None, *, linked: bool) -> None:
    """Create an empty disk (`source` None), a linked clone or a full clone. Raise GuestError if `source` is missing."""
    if source is not None and not (source / "lower").is_file():
        raise GuestError(f"volume '{source}' does not exist")
    disk.mkdir(parents=True)
    layers = _layers(source) if source is not None else []
    if not linked:
        layers = [_copy_layer(layer, disk, number) for number, layer in enumerate(layers)]
    (disk / "upper").mkdir()
    (disk / "work").mkdir()
    # Written last, so that an interrupted copy is not a valid disk.
    (disk / "lower").write_text("".join(f"{layer}\n" for layer in layers))


def hide_files(disk: Path, paths: Iterable[str]) -> None:
    """Remove files of the lower layers from an unused disk, with overlayfs' whiteouts. `paths` are relative."""
    for path in map(Path, paths):
        for parent in reversed(path.parents):
            (disk / "upper" / parent).mkdir(exist_ok=True)
            (disk / "upper" / parent).chmod(0o755)
        os.mknod(disk / "upper" / path, stat.S_IFCHR, os.makedev(0, 0))


def delete_disk(disk: Path) -> None:
    """Delete the disk if it exists."""
    if disk.is_dir():
        shutil.rmtree(disk)


def mount_disk(disk: Path, root: Path) -> None:
    """Mount the disk's merged layers at `root`. Raise GuestError if the disk is empty or the mount fails."""
    lower = _lower(disk)
    if not lower or not (disk / "upper").is_dir():
        raise GuestError(f"no bootable device: disk '{disk.name}' is empty")
    root.mkdir(parents=True, exist_ok=True)
    # `volatile` skips fsync: the host's page cache outlives a VM's power cut, and no lab outlives the host. The kernel
    # leaves a marker that would refuse the next mount. See its Documentation/filesystems/overlayfs.rst.
    shutil.rmtree(disk / "work" / "work" / "incompat", ignore_errors=True)
    layers = f"lowerdir={':'.join(lower)},upperdir={disk}/upper,workdir={disk}/work"
    options = f"{layers},redirect_dir=on,index=off,volatile"
    command = ["mount", "-t", "overlay", "-o", options, "lab-disk", str(root)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise GuestError(f"disk '{disk.name}' cannot be mounted: {done.stderr.strip()}")


def unmount_disk(root: Path) -> None:
    """Unmount `root`, lazily if it is busy."""
    if root.is_mount() and subprocess.run(["umount", str(root)], capture_output=True, check=False).returncode != 0:
        subprocess.run(["umount", "--lazy", str(root)], check=True)


def _layers(disk: Path) -> list[str]:
    """Return a disk's layers as absolute paths, top first, including its own changes."""
    own = [str(disk / "upper")] if any(disk.glob("upper/*")) else []
    return own + _lower(disk)


def _lower(disk: Path) -> list[str]:
    lines = (disk / "lower").read_text().split("\n")[:-1]
    return [line if "/" in line else str(disk / line) for line in lines]


def _copy_layer(layer: str, disk: Path, number: int) -> str:
    """Copy a layer into the disk and return its new name. Return the root of a base image unchanged."""
    if not (Path(layer).parent / "lower").is_file():  # not part of a disk: the root of a base image
        return layer
    name = f"layer-{number}"
    # cp keeps what overlayfs needs: whiteouts (character devices) and trusted.overlay.* attributes
    command = ["cp", "-a", "--reflink=auto", layer, str(disk / name)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise GuestError(f"copy failed: {done.stderr.strip()}")
    return name
