"""Private temporary directories. If their process is killed, the next run removes them."""

import fcntl
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from types import TracebackType
from typing import Self

PREFIX = "thems-jobs-"  # short, because a socket's path may have only 107 bytes


class PrivateTempDir:
    """A new directory with mode 0700. `remove`, or the end of a `with` block, deletes it.

    The process holds a flock(2) on it, so `remove_stale_dirs` can recognize abandoned directories.
    """

    def __init__(self) -> None:
        self.path, self._lock = _create_locked_dir()
        self._removed = False

    def remove(self) -> None:
        """Delete the directory and its contents. Idempotent."""
        shutil.rmtree(self.path, ignore_errors=True)  # the next run removes what is written meanwhile
        if not self._removed:
            os.close(self._lock)
            self._removed = True

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.remove()


def remove_stale_dirs() -> None:
    """Delete the current user's temporary directories whose process has ended."""
    for path in Path(tempfile.gettempdir()).glob(f"{PREFIX}*"):
        with suppress(OSError), _opened(path) as folder:  # missing, not a directory, or locked because it is in use
            if os.fstat(folder).st_uid == os.geteuid():
                fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
                if _is_at(path, folder):
                    shutil.rmtree(path, ignore_errors=True)  # never follows a link


def _create_locked_dir() -> tuple[Path, int]:
    """Return a new directory and its locked descriptor. Retry if another run deletes it before it is locked."""
    while True:
        path = Path(tempfile.mkdtemp(prefix=PREFIX))
        with suppress(FileNotFoundError), _opened(path) as folder:
            fcntl.flock(folder, fcntl.LOCK_EX)
            if _is_at(path, folder):
                return path, os.dup(folder)  # it shares the lock


@contextmanager
def _opened(path: Path) -> Iterator[int]:
    folder = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        yield folder
    finally:
        os.close(folder)


def _is_at(path: Path, folder: int) -> bool:
    """Return whether the open directory is still the one at `path`."""
    return os.path.samestat(path.lstat(), os.fstat(folder))
