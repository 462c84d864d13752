"""The two upload buckets as one tree, with its caches."""

import errno
import json
import os
import re
import tempfile
import threading
import time
import xml.etree.ElementTree as ET
from calendar import timegm
from contextlib import suppress
from dataclasses import dataclass, field
from typing import IO, Any
from urllib.parse import quote, unquote_plus

from fusepy import FuseOSError, fuse_get_context

from thems_vm.web.uploads.names import (
    ASSET,
    BY_PREFIX,
    EXPORT,
    FEED,
    MONTH,
    OWN,
    OWN_FOLDER,
    PRIVATE,
    PUBLIC_LIST,
    RULES,
    SECRET,
    SIZE,
    YEAR,
    get_type,
    is_denied,
)
from thems_vm.web.uploads.s3 import Response, Store, Unavailable

# Metadata cache TTLs: a file is cached per PHP request, a directory for all. Missing names are not cached, except in
# a BY_PREFIX listing.
FILE_S, FOLDER_S = 0.3, 30.0
LIST_S = 1.0  # how long PUBLIC_LIST is cached
LISTING_S = 20.0  # how long a PHP request may pause between two lookups of the image that it is uploading


@dataclass(frozen=True)
class Entry:
    """The metadata of a file or directory in object storage."""

    bucket: str = ""
    size: int = 0
    since: float = 0.0
    etag: str = ""
    folder: bool = False


def open_temporary_file() -> IO[bytes]:
    return tempfile.TemporaryFile(buffering=0)


@dataclass
class Content:
    """The content of an open file in an anonymous temporary file, shared by all local handles."""

    file: IO[bytes] = field(default_factory=open_temporary_file)
    lock: Any = field(default_factory=threading.RLock)
    etag: str = ""
    changed: bool = False
    users: int = 0
    closed_at: float = 0.0

    def size(self) -> int:
        file = self.file  # keeps it open if a download replaces it
        return os.fstat(file.fileno()).st_size


class Buckets:
    """The two buckets as one tree. Year directories and static assets are in the public bucket."""

    def __init__(self, store: Store, public: str, private: str) -> None:
        self.store, self.public, self.private = store, public, private
        # Caches. `entries`: key -> (entry, time, PID). `listings`: (PID, upload's name prefix) -> (time, entries).
        self.entries: dict[str, tuple[Entry, float, int]] = {}
        self.listings: dict[tuple[int, str], tuple[float, dict[str, Entry]]] = {}
        self.rules: dict[str, tuple[float, str]] = {}  # .htaccess files and PUBLIC_LIST, by key
        self.writes = 0  # a lookup that overlaps a write may be stale, and is not cached
        self.uploaders: dict[int, float] = {}  # by PID: until when the process counts as uploading
        self.guard = threading.Lock()

    def read(self, method: str, bucket: str, key: str = "", **options: Any) -> Response:
        """Send a GET or HEAD request. An upload waits for a failover; a page does not."""
        is_uploading = time.monotonic() < self.uploaders.get(get_caller_pid(), 0)
        return self.store.request(method, bucket, key, is_uploading=is_uploading, **options)

    def mark_uploader(self) -> None:
        now = time.monotonic()
        with self.guard:
            self.uploaders = {pid: until for pid, until in self.uploaders.items() if now < until}
            self.uploaders[get_caller_pid()] = now + LISTING_S

    def choose_bucket(self, key: str) -> str:
        """Return the bucket in which a new file belongs."""
        top, _, rest = key.partition("/")
        if top in PRIVATE or (not rest and EXPORT.fullmatch(top)):
            return self.private
        if YEAR.match(key):
            return self.public
        if SECRET.search(key):
            return self.private
        is_wanted = not rest or ASSET.fullmatch(key) or FEED.fullmatch(key) or self.is_listed(key)
        return self.public if is_wanted and not self.is_protected(key) else self.private

    def is_listed(self, key: str) -> bool:
        """Return whether a file is in one of the site manifest's public upload directories."""
        with suppress(ValueError):
            return any(
                key.startswith(f"{one}/") for one in json.loads(self.read_rules(PUBLIC_LIST, LIST_S))["directories"]
            )
        return False

    def is_protected(self, key: str) -> bool:
        """Return whether a plugin's .htaccess denies access to a file. A directory's rules override its parents'."""
        *folders, name = key.split("/")
        above = ("/".join([*folders[:depth], RULES]) for depth in range(1, len(folders) + 1))
        return is_denied("\n".join(map(self.read_rules, above)), name)

    def read_rules(self, key: str, max_age_s: float = FOLDER_S) -> str:
        at, rules = self.rules.get(key, (-max_age_s, ""))
        if time.monotonic() > at + max_age_s:
            status, _, body = self.read("GET", self.private, key)
            if status not in (200, 404):
                raise Unavailable  # unreadable rules must not make a file public
            rules = body.decode(errors="replace") if status == 200 else ""
            self.rules[key] = (time.monotonic(), rules)
        return rules

    def list_buckets(self, key: str) -> list[str]:
        """Return the buckets in which a file or a folder may be."""
        top = key.partition("/")[0]
        if top in PRIVATE:
            return [self.private]
        return [self.public] if YEAR.match(key) else [self.public, self.private]

    def lookup(self, key: str) -> Entry | None:
        """Return the metadata for a key; None if it does not exist."""
        if not key or MONTH.fullmatch(key) or OWN_FOLDER.fullmatch(key):
            return Entry(since=time.time(), folder=True)
        if BY_PREFIX.fullmatch(key):
            return Entry(since=time.time(), folder=True) if len(self.list_buckets(key)) == 1 else None
        if (files := self.find_listing(key)) is not None:
            return files.get(key)
        entry, at, pid = self.entries.get(key, (None, 0.0, 0))
        is_fresh = entry is not None and time.monotonic() < at + (FOLDER_S if entry.folder else FILE_S)
        if entry and is_fresh and (entry.folder or (pid == get_caller_pid() and not self.is_misplaced(key, entry))):
            return entry
        writes = self.writes
        found = next(filter(None, (self.lookup_in(bucket, key) for bucket in self.list_buckets(key))), None)
        if found and self.is_misplaced(key, found):  # for example, its .htaccess rules have changed
            self.rules.clear()  # another web server may have moved it by newer rules
            if self.is_misplaced(key, found):
                found = self.move(found.bucket, key, self.choose_bucket(key), key)
        with self.guard:
            if writes == self.writes or (found and found.folder):
                self.update_cache(key, found)
        return found

    def find_folder_time(self, key: str) -> float:
        """Return a directory's mtime: that of its newest file or placeholder; now, if one listing does not tell.

        Plugins delete temporary directories by their age, so a directory that is in use must not look old.
        """
        times = []
        with suppress(Unavailable):
            for bucket in self.list_buckets(key):
                files, _, more = self.list_page(bucket, f"{key}/", **{"max-keys": "50"})
                times += [time.time()] if more else [entry.since for entry in files.values()]
        since = max(times, default=time.time())
        if cached := self.entries.get(key):
            self.entries[key] = (Entry(since=since, folder=True), *cached[1:])
        return since

    def is_misplaced(self, key: str, entry: Entry) -> bool:
        return not entry.folder and entry.bucket != self.choose_bucket(key)

    def list_prefix(self, stem: str) -> dict[str, Entry]:
        """Return the files whose keys begin with `stem`, and cache them for the calling PHP request."""
        self.mark_uploader()
        files, now = self.list_all(self.list_buckets(stem)[0], stem)[0], time.monotonic()
        self.listings = {name: one for name, one in list(self.listings.items()) if now < one[0] + LISTING_S}
        self.listings[get_caller_pid(), stem] = (now, files)
        return files

    def find_listing(self, key: str) -> dict[str, Entry] | None:
        """Return the calling request's listing that covers this image or size; None if there is none."""
        now, caller = time.monotonic(), get_caller_pid()
        for (pid, stem), (at, files) in list(self.listings.items()):
            if pid == caller and now < at + LISTING_S and key.startswith(stem) and SIZE.fullmatch(key, len(stem)):
                self.listings[pid, stem] = (now, files)
                return files
        return None

    def drop_listings(self) -> None:
        """Forget the listings of the calling request, which is ending. The worker's next request may be a page."""
        with self.guard:
            self.uploaders.pop(get_caller_pid(), None)
        self.listings = {name: one for name, one in list(self.listings.items()) if name[0] != get_caller_pid()}

    def lookup_in(self, bucket: str, key: str) -> Entry | None:
        """Look up a key in one bucket. One prefix listing usually shows if it is a file, a directory or missing."""
        folder, slash, name = key.rpartition("/")
        stem = folder + slash + (name.rpartition(".")[0] or name)
        files, folders, more = self.list_page(bucket, stem, **{"max-keys": "200"})
        if key in files:
            return files[key]
        if key in folders:
            return Entry(folder=True)
        if not more:
            return None
        status, received, _ = self.read("HEAD", bucket, key)
        if status == 200:
            since = time.mktime(time.strptime(received["last-modified"], "%a, %d %b %Y %H:%M:%S %Z")) - time.timezone
            return Entry(bucket, int(received["content-length"]), since, received["etag"])
        files, folders, _ = self.list_page(bucket, f"{key}/", **{"max-keys": "1"})
        return Entry(folder=True) if files or folders else None

    def list_page(self, bucket: str, prefix: str, **more: str) -> tuple[dict[str, Entry], set[str], str]:
        """Return one ListObjectsV2 page: (files by key, directories, continuation token or "" at the end)."""
        query = {"list-type": "2", "delimiter": "/", "encoding-type": "url", "prefix": prefix, **more}
        status, _, body = self.read("GET", bucket, query=query)
        if status != 200:
            raise Unavailable
        found = ET.fromstring(re.sub(rb' xmlns="[^"]*"', b"", body, count=1))  # noqa: S314 - trusted source
        decode = unquote_plus if found.findtext("EncodingType") == "url" else str
        files = {}
        for one in found.iter("Contents"):
            fields = {part.tag: part.text or "" for part in one}
            since = timegm(time.strptime(fields["LastModified"][:19], "%Y-%m-%dT%H:%M:%S"))
            files[decode(fields["Key"])] = Entry(bucket, int(fields["Size"]), since, fields["ETag"])
        folders = {decode(one.findtext("Prefix", "")).rstrip("/") for one in found.iter("CommonPrefixes")}
        return files, folders, found.findtext("NextContinuationToken") or ""

    def list_all(self, bucket: str, prefix: str) -> tuple[dict[str, Entry], set[str]]:
        """Return all pages of a listing: (files by key, directories)."""
        files, folders, token = self.list_page(bucket, prefix)
        while token:
            more_files, more_folders, token = self.list_page(bucket, prefix, **{"continuation-token": token})
            files |= more_files
            folders |= more_folders
        return files, folders

    def list_folder(self, key: str) -> dict[str, Entry]:
        """Return the entries of a directory by name."""
        if virtual := BY_PREFIX.fullmatch(key):
            return {name[len(virtual[1]) :]: one for name, one in self.list_prefix(virtual[1] + virtual[2]).items()}
        found, prefix = dict[str, Entry](), f"{key}/" if key else ""
        for bucket in self.list_buckets(key) if key else (self.public, self.private):
            files, folders = self.list_all(bucket, prefix)
            found |= files | {folder: Entry(folder=True) for folder in folders if folder != OWN}
        now, pid = time.monotonic(), get_caller_pid()
        self.entries |= {name: (entry, now, pid) for name, entry in found.items()}
        return {name[len(prefix) :]: entry for name, entry in found.items()}

    def update_cache(self, key: str, entry: Entry | None) -> None:
        if len(self.entries) > 20_000:
            self.entries.clear()
            self.rules.clear()
        self.rules.pop(key, None)
        if entry:
            self.entries[key] = (entry, time.monotonic(), get_caller_pid())
        else:
            self.entries.pop(key, None)
        for (_, stem), (_, files) in list(self.listings.items()):
            if key.startswith(stem):
                files.pop(key, None)
                files |= {key: entry} if entry else {}

    def put(self, key: str, content: Content | None, only_new: bool = False) -> str:
        """Write an object and return its ETag. Raise FuseOSError: EEXIST if `only_new` and it exists, or EACCES."""
        headers = {"content-type": get_type(key)} | ({"if-none-match": "*"} if only_new else {})
        bucket, size = self.choose_bucket(key), content.size() if content else 0
        body = content.file if content else None
        status, received, _ = self.store.request("PUT", bucket, key, headers=headers, body=body)
        if status == 412:
            raise FuseOSError(errno.EEXIST)
        if status != 200:
            raise FuseOSError(errno.EACCES)
        self.mark_uploader()
        with self.guard:
            self.writes += 1
            self.update_cache(key, Entry(bucket, size, time.time(), received.get("etag", "")))
        return received.get("etag", "")

    def delete(self, bucket: str, key: str) -> None:
        self.store.request("DELETE", bucket, key)
        self.update_cache(key, None)

    def copy(self, bucket: str, key: str, to_bucket: str, to_key: str) -> None:
        source = quote(f"/{bucket}/{key}", safe="/~")
        headers = {"x-amz-copy-source": source, "x-amz-metadata-directive": "REPLACE", "content-type": get_type(to_key)}
        if self.store.request("PUT", to_bucket, to_key, headers=headers)[0] != 200:
            raise Unavailable
        self.rules.pop(to_key, None)

    def move(self, bucket: str, key: str, to_bucket: str, to_key: str) -> Entry | None:
        """Move an object with a server-side copy, and return its new metadata."""
        self.copy(bucket, key, to_bucket, to_key)
        self.delete(bucket, key)
        return self.lookup_in(to_bucket, to_key)


def get_caller_pid() -> int:
    """Return the PID of the calling process. A PHP worker handles one request at a time."""
    return int(fuse_get_context()[2])
