"""The FUSE file system."""

import errno
import os
import stat
import threading
import time
from typing import Any

from fusepy import FuseOSError, Operations, fuse_get_context

from thems_vm.web.uploads.buckets import Buckets, Content, Entry, open_temporary_file
from thems_vm.web.uploads.names import BY_PREFIX, EMPTY, RULES, SIZE, YEAR

CONTENT_S = 10.0  # how long a closed file's content is cached: WordPress reads an image many times
WRITES = ("create", "mkdir", "rename", "rmdir", "truncate", "unlink", "utimens")  # FUSE operations


class Uploads(Operations):  # type: ignore[misc]
    """The FUSE operations. `fi` is the fuse_file_info of an open file."""

    def __init__(self, buckets: Buckets, owner: int, can_root_delete: bool) -> None:
        self.buckets, self.owner, self.can_root_delete = buckets, owner, can_root_delete
        self.contents: dict[str, Content] = {}
        self.guard = threading.RLock()

    def __call__(self, operation: str, *arguments: Any) -> Any:
        """Run an operation. Only root and PHP's account may write: staging and Apache may not."""
        is_write = operation in WRITES or (operation == "open" and arguments[1].flags & (os.O_ACCMODE | os.O_TRUNC))
        is_write = is_write or (operation == "access" and arguments[1] & os.W_OK)
        # `rm -r` of a release would descend into its bind mounts.
        users = (0, self.owner) if self.can_root_delete or operation not in ("unlink", "rmdir") else (self.owner,)
        if is_write and fuse_get_context()[0] not in users:
            raise FuseOSError(errno.EACCES)
        return super().__call__(operation, *arguments)

    def getattr(self, path: str, _fi: Any = None) -> dict[str, float]:
        key, content = path[1:], self.contents.get(path[1:])
        if content and content.changed:
            return self.make_stat(stat.S_IFREG | 0o666, content.size(), time.time())
        if not (entry := self.buckets.lookup(key)):
            raise FuseOSError(errno.ENOENT)
        if entry.folder:
            return self.make_stat(stat.S_IFDIR | 0o777, 0, entry.since or self.buckets.find_folder_time(key))
        return self.make_stat(stat.S_IFREG | 0o666, entry.size, entry.since)

    def make_stat(self, mode: int, size: int, since: float) -> dict[str, float]:
        times = dict.fromkeys(("st_mtime", "st_ctime", "st_atime"), since)
        return {"st_mode": mode, "st_size": size, "st_nlink": 1, "st_uid": self.owner, "st_gid": self.owner, **times}

    def readdir(self, path: str, _fi: Any) -> list[str]:
        return [".", "..", *(name for name in self.buckets.list_folder(path[1:]) if name != EMPTY)]

    def statfs(self, _path: str) -> dict[str, int]:
        return {"f_bsize": 4096, "f_frsize": 4096, "f_blocks": 1 << 28, "f_bfree": 1 << 28, "f_bavail": 1 << 28}

    def chmod(self, *_: Any) -> int:
        return 0

    chown = access = chmod

    def utimens(self, path: str, times: tuple[float, float] | None = None) -> int:
        """Rewrite a file when it is touched: an object's mtime is its write time and cannot be set."""
        key, now = path[1:], time.time()
        entry, content = self.buckets.lookup(key), self.contents.get(key)
        is_new = entry is None or entry.folder or entry.since > now - 2 or (content and content.changed)
        if not is_new and (times is None or abs(times[1] - now) < 60):
            self.open_content(key).changed = True
            try:
                self.flush(path, None)
            finally:
                self.release(path, None)
        return 0

    # Files

    def create(self, path: str, _mode: int, fi: Any) -> int:
        key = path[1:]
        with self.guard:
            if fi.flags & os.O_EXCL:
                self.buckets.put(key, None, only_new=True)
            old = self.contents.get(key)  # still open, if another web server has deleted it
            self.contents[key] = Content(changed=True, users=1 + (old.users if old else 0))
        return 0

    def open(self, path: str, fi: Any) -> int:
        self.open_content(path[1:], empty=bool(fi.flags & os.O_TRUNC))
        return 0

    def open_content(self, key: str, empty: bool = False) -> Content:
        """Return a file's content and increment its reference count. Local handles share it, so that flock() works."""
        self.buckets.entries.pop(key, None)  # another web server may have just changed it
        entry = self.buckets.lookup(key)
        with self.guard:
            self.drop_old()
            content = self.contents.get(key) or self.contents.setdefault(key, Content())
            content.users += 1
        try:
            with content.lock:
                if empty:
                    content.file.truncate(0)
                    content.changed = True
                elif not (content.changed or (entry and content.etag and content.etag == entry.etag)):
                    self.download(entry.bucket if entry else self.buckets.choose_bucket(key), key, content)
        except OSError:
            self.release(f"/{key}", None)
            raise
        return content

    def download(self, bucket: str, key: str, content: Content) -> None:
        """Replace a content with the stored object. Open handles read the old one until the new one is complete."""
        file = open_temporary_file()
        status, received, _ = self.buckets.read("GET", bucket, key, into=file)
        if status != 200:
            raise FuseOSError(errno.ENOENT)
        content.file, content.etag = file, received.get("etag", "")

    def drop_old(self) -> None:
        limit = time.monotonic() - CONTENT_S
        for key, content in list(self.contents.items()):
            if not content.users and content.closed_at < limit:
                del self.contents[key]

    def read(self, path: str, size: int, offset: int, _fi: Any) -> bytes:
        file = self.contents[path[1:]].file  # keeps it open if a download replaces it
        return os.pread(file.fileno(), size, offset)

    def write(self, path: str, data: bytes, offset: int, fi: Any) -> int:
        content = self.contents[path[1:]]
        with content.lock:
            content.changed = True
            # The kernel's cached file size may be a second old.
            return os.pwrite(content.file.fileno(), data, content.size() if fi.flags & os.O_APPEND else offset)

    def truncate(self, path: str, length: int, fi: Any = None) -> int:
        content = self.contents[path[1:]] if fi else self.open_content(path[1:], empty=length == 0)
        with content.lock:
            os.ftruncate(content.file.fileno(), length)
            content.changed = True
        if not fi:
            try:
                self.flush(path, fi)
            finally:
                self.release(path, fi)
        return 0

    def flush(self, path: str, _fi: Any) -> int:
        """Upload the file if it has changed. close() waits for this."""
        key, content = path[1:], self.contents.get(path[1:])
        if content:
            with content.lock:
                # ImageMagick first creates an empty file, only to test write access.
                if content.changed and (content.size() or not self.is_new_size(key)):
                    content.etag = self.buckets.put(key, content)
                    content.changed = False
        return 0

    def is_new_size(self, key: str) -> bool:
        is_size = any(size[1] or size[3] for size in SIZE.finditer(key))
        return is_size and self.buckets.find_listing(key) is not None

    def fsync(self, path: str, _data_only: int, fi: Any) -> int:
        return self.flush(path, fi)

    def release(self, path: str, _fi: Any) -> int:
        with self.guard:
            if content := self.contents.get(path[1:]):
                content.users -= 1
                content.closed_at = time.monotonic()
                if content.changed and not content.users:
                    del self.contents[path[1:]]  # the upload failed, and PHP got the error
        return 0

    def unlink(self, path: str) -> int:
        entry = self.buckets.lookup(path[1:])
        self.buckets.delete(entry.bucket if entry else self.buckets.choose_bucket(path[1:]), path[1:])
        self.contents.pop(path[1:], None)
        return 0

    def rename(self, old: str, new: str) -> int:
        old, new = old[1:], new[1:]
        self.flush(f"/{old}", None)
        if not (entry := self.buckets.lookup(old)):
            raise FuseOSError(errno.ENOENT)
        if entry.folder:
            names = self.buckets.list_folder(old)
            if RULES in names and not YEAR.match(new):  # protect the files in both directories while they move
                self.buckets.copy(names[RULES].bucket, f"{old}/{RULES}", self.buckets.private, f"{new}/{RULES}")
            for name in sorted(names, key=lambda name: name == RULES):
                self.rename(f"/{old}/{name}", f"/{new}/{name}")
            self.buckets.update_cache(old, None)
            self.buckets.update_cache(new, entry)
        else:
            moved = self.buckets.move(entry.bucket, old, self.buckets.choose_bucket(new), new)
            self.buckets.update_cache(new, moved)
            with self.guard:
                self.contents.pop(new, None)
                if (content := self.contents.pop(old, None)) and content.users:  # it is still open
                    content.etag = moved.etag if moved else ""
                    self.contents[new] = content
        return 0

    # Folders

    def mkdir(self, path: str, _mode: int) -> int:
        self.buckets.put(f"{path[1:]}/{EMPTY}", None)
        self.buckets.update_cache(path[1:], Entry(since=time.time(), folder=True))
        return 0

    def rmdir(self, path: str) -> int:
        if BY_PREFIX.fullmatch(path[1:]):
            self.buckets.drop_listings()
            return 0
        names = self.buckets.list_folder(path[1:])
        if names.keys() - {EMPTY}:
            raise FuseOSError(errno.ENOTEMPTY)
        for entry in names.values():
            self.buckets.delete(entry.bucket, f"{path[1:]}/{EMPTY}")
        self.buckets.update_cache(path[1:], None)
        return 0
