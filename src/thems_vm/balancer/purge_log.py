"""Follow WordPress' purge log, and delete the pages that it names from nginx's cache: `thems-purge FOLDER URL`.

Each change in WordPress appends its tags to the log, at the next position. Each page has the header
`X-Cache-Tags: TIME POSITION RELEASE TAG…`, with the Unix time and the position at which its rendering began. A page is
outdated if one of its tags is in the log after that position, or if no web server runs its release. That holds whenever
the page arrives and however long this VM was away, so no purge is lost. Pages stay while the shop and its log are down.

URL responds with {"release": name, "entries": [[position, ID, "TAG TAG"], …]}: the entries from `?since=POSITION` on,
or else the last one. See purge-log.php in the role `web`.
"""

import http.client
import json
import os
import re
import sys
import time
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple, NoReturn
from urllib.parse import urlsplit

from thems_vm.common.systemd import log_error

SCAN_S, POLL_S, RETRY_S, TIMEOUT_S = 0.2, 0.4, 1.0, 3.0
LOCK_POLL_S = 0.6  # requests that wait for nginx's cache lock look every 0.5 s; a new page stays until all have it
RELEASE_POLLS = 5  # during a deployment, the web servers that respond name different releases
UNTAGGED_S = 600  # an edge serves an expired page once, however old it is
BLIND_S = 10  # the TTL while the shop renders pages, but its log cannot be read
MAX_ENTRIES = 200  # in one response
HEADER_BYTES = 32768  # nginx's proxy_buffer_size
TAGS = re.compile(rb"\r\nx-cache-tags: (\d+) (\d+) (\S+) ([^\r]*)", re.IGNORECASE)
ALL, ANY = "all", "any"  # every page has the first tag, and every entry the second

Entry = tuple[int, str, str]


class Page(NamedTuple):
    """A file in nginx's cache. Times are Unix time. `release` is "" if WordPress has not tagged it."""

    inode: int
    stored_at: float
    rendered_at: int = 0
    position: int = 0
    release: str = ""
    tags: tuple[str, ...] = ()


@dataclass
class Cache:
    """What is in nginx's directory, by file name, and what the log has said about it."""

    folder: Path
    pages: dict[str, Page] = field(default_factory=dict)
    outdated: set[str] = field(default_factory=set)
    deleted: dict[str, int] = field(default_factory=dict)  # the position of each page that was deleted lately
    changed_at: dict[str, int] = field(default_factory=dict)  # the last position of each tag
    cursor: Entry | None = None  # the last entry that was applied
    missed_polls: dict[str, int] = field(default_factory=dict)  # by release: polls since it was last seen
    scanned_at: float = 0

    def scan(self, now: float) -> None:
        """Read the pages that nginx has stored since the last scan, and forget those that are gone."""
        try:
            if self.folder.stat().st_mtime < self.scanned_at - 1 < now:
                return
            with os.scandir(self.folder) as files:  # nginx is still writing those with a suffix
                inodes = {file.name: file.inode() for file in files if "." not in file.name}
        except FileNotFoundError:  # nginx has not started yet
            inodes = {}
        self.scanned_at = now
        self.pages = {name: page for name, page in self.pages.items() if inodes.get(name) == page.inode}
        self.outdated &= self.pages.keys()
        for name in inodes.keys() - self.pages.keys():
            with suppress(FileNotFoundError):
                page = self.pages[name] = read_page(self.folder / name, inodes[name])
                self.missed_polls[page.release] = 0
                if self.is_outdated(page):
                    self.outdated.add(name)

    def is_outdated(self, page: Page) -> bool:
        return any(self.changed_at.get(tag, 0) > page.position for tag in page.tags)

    def apply(self, entries: list[Entry]) -> None:
        """Note the entries that follow the cursor. Without the cursor among them, the log was restored or pruned."""
        if self.cursor and entries[:1] != [self.cursor]:
            self.cursor = None
            return
        last = entries[-1][0] if entries else 0
        changed = (
            {tag: at for at, _, tags in entries[1:] for tag in (ANY, *tags.split())} if self.cursor else {ALL: last}
        )
        if self.cursor is None:
            self.changed_at.clear()
        self.changed_at |= changed
        for name, page in self.pages.items():
            is_from_lost_future = page.position > last and len(entries) < MAX_ENTRIES
            if is_from_lost_future or (changed and not changed.keys().isdisjoint(page.tags) and self.is_outdated(page)):
                self.outdated.add(name)
        self.cursor = entries[-1] if entries else None

    def see_release(self, release: str) -> None:
        """Count a poll that this release answered. Pages of a release that has stopped answering are outdated."""
        self.missed_polls = {one: count + 1 for one, count in self.missed_polls.items() if one} | {release: 0}
        for gone in [one for one, count in self.missed_polls.items() if count >= RELEASE_POLLS]:
            self.outdated |= {name for name, page in self.pages.items() if page.release == gone}
            del self.missed_polls[gone]

    def expire(self, before: float, tagged: bool) -> None:
        """Mark the tagged or the untagged pages as outdated that were stored before a Unix time."""
        self.outdated |= {
            name for name, one in self.pages.items() if bool(one.tags) == tagged and one.stored_at < before
        }

    def delete_outdated(self, now: float) -> None:
        """Delete the outdated pages. One that has come back unchanged, from another cache, gets no time to stay."""
        for name in [*self.outdated]:
            page = self.pages[name]
            if not 0 <= now - page.stored_at < LOCK_POLL_S or self.deleted.get(name) == page.position:
                (self.folder / name).unlink(missing_ok=True)
                self.deleted[name] = page.position
                self.outdated.remove(name)
                del self.pages[name]


def read_page(path: Path, inode: int) -> Page:
    """Parse a cache file: a binary header and the key, followed by the response as it arrived."""
    with path.open("rb") as file:
        stored_at, start = os.fstat(file.fileno()).st_mtime, file.read(HEADER_BYTES)
    if found := TAGS.search(start.partition(b"\nKEY: ")[2].partition(b"\r\n\r\n")[0]):
        release, *tags = map(sys.intern, b" ".join(found.group(3, 4)).decode(errors="replace").split())
        return Page(inode, stored_at, int(found[1]), int(found[2]), release, (ALL, *tags))
    return Page(inode, stored_at)


def fetch_log(url: str, cursor: Entry | None) -> tuple[str, list[Entry]]:
    """Return a web server's release and the log's entries. Raise OSError."""
    parts = urlsplit(url)
    try:
        with closing(http.client.HTTPConnection(parts.netloc, timeout=TIMEOUT_S)) as connection:
            query = f"?since={cursor[0]}" if cursor else ""
            connection.request("GET", parts.path + query, headers={"User-Agent": "thems-purge"})
            if (response := connection.getresponse()).status != 200:
                raise OSError(f"{url} returns {response.status}")
            log = json.load(response)
            return str(log["release"]), [(int(at), str(name), str(tags)) for at, name, tags in log["entries"]]
    except (http.client.HTTPException, ValueError, KeyError, TypeError) as error:
        raise OSError(f"{url} returns no purge log: {error!r}") from None


@dataclass
class Follower:
    """Polls the log for one cache. Times are Unix time; `failing_since` is 0 while the log can be read."""

    cache: Cache
    url: str
    failing_since: float = 0
    is_reported: bool = False
    tidied_at: float = 0

    def poll(self, now: float) -> float:
        """Apply the log's new entries, and return the seconds until the next poll."""
        try:
            release, entries = fetch_log(self.url, self.cache.cursor)
        except OSError as error:
            self.failing_since = self.failing_since or now
            self.limit_staleness(now, error)
            return RETRY_S
        self.failing_since, self.is_reported = 0, False
        self.cache.apply(entries)
        self.cache.see_release(release)
        if abs(now - self.tidied_at) > UNTAGGED_S / 10:
            self.cache.expire(now - UNTAGGED_S, tagged=False)
            self.cache.deleted, self.tidied_at = {}, now
        return POLL_S

    def limit_staleness(self, now: float, error: OSError) -> None:
        """Fall back to a short TTL if the shop still renders pages. A copy from another cache does not show that."""
        since = max(self.failing_since + BLIND_S, now - BLIND_S)
        if any(page.rendered_at > since for page in self.cache.pages.values()):
            self.cache.expire(now - BLIND_S, tagged=True)
            if not self.is_reported:
                log_error(f"cannot read the purge log, so pages are cached for only {BLIND_S} s: {error}")
            self.is_reported = True


def main() -> NoReturn:
    folder, url = sys.argv[1:]
    cache, due_at = Cache(Path(folder)), 0.0
    follower = Follower(cache, url)
    while True:
        cache.scan(time.time())
        if cache.pages and (began := time.monotonic()) >= due_at:
            due_at = began + follower.poll(time.time()) - SCAN_S / 2
        cache.delete_outdated(time.time())
        time.sleep(SCAN_S)
