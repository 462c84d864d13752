"""Keep tests, and every program they start, from writing outside the checkout and the temporary directories.

tests/conftest.py puts pytest in the sandbox. Other tools run in it as `python3 sandbox.py COMMAND...`.

The kernel enforces it. Root gets a private mount namespace in which the rest is read-only. Other users get
Landlock, which cannot serve both, because it forbids the mounts that the lab needs. The sandbox stops mistakes, not
attacks. Python has no bindings for these system calls; see mount_setattr(2) and landlock(7).
"""

import ctypes
import os
import re
import struct
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

CHECKOUT = next(folder for folder in Path(__file__).resolve().parents if (folder / "pyproject.toml").exists())
TEMPORARY = ("/tmp", "/var/tmp")  # noqa: S108
KERNEL = ("/dev", "/proc", "/sys")  # devices, shared memory, and the lab's control groups
MIRROR_SETTINGS = ("pip/pip.conf", "uv/uv.toml", "go/env")  # tests that install packages need the user's mirrors
UNENFORCED = "NOT ENFORCED: tests can write anywhere, because this system offers neither mount namespaces nor Landlock."

_LIBC = ctypes.CDLL(None, use_errno=True)
_CLONE_NEWNS, _MS_BIND, _MS_REC, _MS_PRIVATE = 0x20000, 0x1000, 0x4000, 0x40000
_AT_FDCWD, _MOUNT_ATTR_RDONLY, _PR_SET_NO_NEW_PRIVS = -100, 1, 38
_MOUNT_SETATTR, _LANDLOCK_CREATE_RULESET, _LANDLOCK_ADD_RULE, _LANDLOCK_RESTRICT_SELF = 442, 444, 445, 446
_LANDLOCK_WRITES = 0x3FF2  # WRITE_FILE, REMOVE_*, MAKE_* and REFER: version 2 of the interface, Linux 5.19
_LANDLOCK_TRUNCATE = 0x4000  # version 3
_LANDLOCK_OF_A_FILE = 0x2 | _LANDLOCK_TRUNCATE  # WRITE_FILE; the other rights apply only to folders


def restrict_writes(also: Iterable[str | Path] = ()) -> bool:
    """Let this thread and its descendants write only to the checkout, temporary directories and the paths in `also`.

    `also` names existing files and folders. Return False if the kernel offers no way to do it. This cannot be undone.
    """
    named = [CHECKOUT, tempfile.gettempdir(), *TEMPORARY, *also]
    writable = sorted({Path(path).resolve() for path in named if Path(path).exists()})
    for restrict in (_mount_read_only, _apply_landlock):
        try:
            restrict(writable)
        except OSError:
            continue
        return True
    return False


@contextmanager
def use_temporary_home() -> Iterator[None]:
    """Point HOME to an empty folder that is removed afterwards, and caches to .cache in the checkout."""
    settings = Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config")
    with tempfile.TemporaryDirectory(prefix="thems-test-home-", ignore_cleanup_errors=True) as home:
        for name in MIRROR_SETTINGS:
            if os.access(settings / name, os.R_OK):
                link = Path(home, ".config", name)
                link.parent.mkdir(parents=True)
                link.symlink_to(settings / name)
        for name in list(os.environ):
            if name.startswith("XDG_") or name in ("ANSIBLE_HOME", "GOCACHE", "PIP_CACHE_DIR", "UV_CACHE_DIR"):
                del os.environ[name]
        os.environ.update(HOME=home, XDG_CACHE_HOME=str(CHECKOUT / ".cache"))
        yield


def _mount_read_only(writable: list[Path]) -> None:
    _call(_LIBC.unshare, _CLONE_NEWNS)
    _call(_LIBC.mount, None, b"/", None, _MS_REC | _MS_PRIVATE, None)  # nothing below reaches the host
    mounts = [folder for folder in writable if not any(parent in writable for parent in folder.parents)]
    for folder in mounts:
        _call(_LIBC.mount, bytes(folder), bytes(folder), None, _MS_BIND | _MS_REC, None)
    _set_read_only("/")
    for line in Path("/proc/thread-self/mounts").read_bytes().splitlines():
        mount = os.fsdecode(re.sub(rb"\\([0-7]{3})", lambda octal: bytes([int(octal[1], 8)]), line.split()[1]))
        if not any(Path(mount).is_relative_to(folder) for folder in (*mounts, *KERNEL)):
            with suppress(OSError):  # it is hidden by another mount, or closed even to root
                _set_read_only(mount)
    os.chdir(Path.cwd())  # the old working directory is on a read-only mount


def _set_read_only(mount: str) -> None:
    change = struct.pack("4Q", _MOUNT_ATTR_RDONLY, 0, 0, 0)
    _call(_LIBC.syscall, _MOUNT_SETATTR, _AT_FDCWD, os.fsencode(mount), 0, change, len(change))


def _apply_landlock(writable: list[Path]) -> None:
    version = _call(_LIBC.syscall, _LANDLOCK_CREATE_RULESET, None, 0, 1)
    rights = _LANDLOCK_WRITES | (_LANDLOCK_TRUNCATE if version >= 3 else 0)
    ruleset = _call(_LIBC.syscall, _LANDLOCK_CREATE_RULESET, struct.pack("Q", rights), 8, 0)
    for path in (*writable, *map(Path, KERNEL)):
        opened, allowed = os.open(path, os.O_PATH), rights if path.is_dir() else rights & _LANDLOCK_OF_A_FILE
        _call(_LIBC.syscall, _LANDLOCK_ADD_RULE, ruleset, 1, struct.pack("=Qi", allowed, opened), 0)
        os.close(opened)
    _call(_LIBC.prctl, _PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    _call(_LIBC.syscall, _LANDLOCK_RESTRICT_SELF, ruleset, 0)
    os.close(ruleset)


def _call(function: "ctypes._NamedFuncPointer", *arguments: int | bytes | None) -> int:
    result: int = function(*(ctypes.c_long(each) if isinstance(each, int) else each for each in arguments))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


if __name__ == "__main__":
    if not restrict_writes():
        print(UNENFORCED, file=sys.stderr)
    with use_temporary_home():
        sys.exit(subprocess.call(sys.argv[1:]))
