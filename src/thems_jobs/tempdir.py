"""Temporary folders of one process. If it is killed, the next run removes them."""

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
    """A new folder that only our user may enter; it is gone after `remove`, or at the end of a `with`.

    Its process keeps it locked, so `remove_left` can tell which folders nobody needs any more.
    """

    def __init__(self) -> None:
        self.path, self._lock = _new_folder()
        self._removed = False

    def remove(self) -> None:
        """Remove the folder and everything in it. Calling this again does no harm."""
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
    """Remove our user's folders whose process is gone. Leave other users' folders, and anything else, alone."""
    for path in Path(tempfile.gettempdir()).glob(f"{PREFIX}*"):
        with suppress(OSError), _opened(path) as folder:  # gone, not a folder, or locked because it is in use
            if os.fstat(folder).st_uid == os.geteuid():
                fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
                if _is_at(path, folder):
                    shutil.rmtree(path, ignore_errors=True)  # never follows a link


def _new_folder() -> tuple[Path, int]:
    """Create a folder and lock it. If another run's `remove_left` removes it in between, create another."""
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
    """Return whether the open folder is still the one at the path."""
    return os.path.samestat(path.lstat(), os.fstat(folder))
