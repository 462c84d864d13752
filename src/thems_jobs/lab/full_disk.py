"""Filling a VM's disk without filling the host's.

A lab VM writes to the host's file system. So its changes first move to a sparse ext4 image, which needs one reboot.
fallocate(2) then takes all free blocks of that image without writing to them.
"""

import errno
import json
import os
import subprocess
from pathlib import Path

from thems_jobs.lab.errors import LabError
from thems_jobs.lab.layout import LabLayout
from thems_jobs.lab.process import format_nsenter, require_process

SPARE_MIB = 4096  # free space on the new file system
FILLER = "filler"
# $1: a disk that is not in use (see disks.py); $2: the mount point; $3: SPARE_MIB. It can be repeated if interrupted.
MOVE = """
cd "$1"
if [ -d upper ]; then
  ! mountpoint -q "$2" || umount "$2"
  rm -rf own.img shared
  truncate --size "$(($(du -sm upper | cut -f1) + $3))M" own.img
  mkfs.ext4 -q -m 0 -O ^has_journal own.img
  mkdir -p "$2"
  mount -o loop own.img "$2"
  cp -a upper "$2/upper"
  mkdir "$2/work"
  mv upper shared
fi
rm -rf work
ln -s "$2/work" work
ln -s "$2/upper" upper
rm -rf shared
"""


def find_disk(layout: LabLayout, vmid: int) -> Path:
    """Return the directory of a VM's boot disk. Raise LabError if it has none."""
    for volume in json.loads((layout.state / "volumes.json").read_text()):
        if volume["vmid"] == vmid and volume["directory"]:
            disk: Path = layout.state / "disks" / volume["directory"]
            if (disk / "lower").is_file() and (disk / "lower").read_text():
                return disk
    raise LabError(f"VM {vmid} has no boot disk")


def has_own_file_system(disk: Path) -> bool:
    """Return whether the disk can be filled."""
    return (disk / "upper").is_symlink()


def move_to_own_file_system(layout: LabLayout, disk: Path) -> None:
    """Move the changes of a stopped VM to an image in its disk's directory. Raise LabError on failure."""
    script = ["sh", "-ec", MOVE, "sh", str(disk), f"/run/lab/disk-{disk.name}-{os.getpid()}", str(SPARE_MIB)]
    done = subprocess.run([*format_nsenter(layout, "mount"), *script], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise LabError(f"cannot move {disk} to a loop device (this needs e2fsprogs): {done.stderr.strip()[-300:]}")


def set_full(layout: LabLayout, disk: Path, full: bool) -> None:
    """Take all free space of a disk that has its own file system, or give it back."""
    inside = Path(f"/proc/{require_process(layout).pid}/root")
    mount = inside / (disk / "upper").readlink().parent.relative_to("/")
    if full:
        _fill(mount / FILLER)
    else:
        (mount / FILLER).unlink(missing_ok=True)


def _fill(filler: Path) -> None:
    with filler.open("ab") as file:
        size = 2**30
        while size >= 2**10:
            try:
                os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, size)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                size //= 32
