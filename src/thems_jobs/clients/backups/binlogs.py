"""The binlog archive, next to the backups: PREFIX/DAY/HOUR/SEGMENT. In a bucket, segments are encrypted with age."""

from __future__ import annotations

import gzip
import zlib
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from typing import IO, TYPE_CHECKING

from thems_jobs.core.roles.database.archive import Segment, format_folder, parse_segment
from thems_jobs.core.roles.database.binlog import split_transactions
from thems_jobs.core.roles.database.replay import Content, check_content

if TYPE_CHECKING:
    from thems_jobs.clients.backups import BackupStorage

READ_AHEAD = 8  # segments in flight
GZIP_NAME_AT = 10  # RFC 1952


class BinlogArchive:
    """The segments of one platform. Every method raises ThemsError if the storage cannot be used."""

    def __init__(self, storage: BackupStorage, prefix: str) -> None:
        self._storage, self._prefix = storage, prefix

    def list_segments(self, since: float = 0.0) -> list[Segment]:
        """Return the segments from the hour of `since` (Unix time) on."""
        paths = self._storage.list_files(self._prefix, self._prefix + format_folder(max(0.0, since)))
        found = ((path, parse_segment(path.rpartition("/")[2])) for path in paths)
        return [segment for path, segment in found if segment and path == self.format_path(segment)]

    def add(self, segment: Segment, content: IO[bytes]) -> None:
        """Store a segment as a member has sent it."""
        self._storage.write_file(self.format_path(segment), content)

    def read_all(
        self, segments: Sequence[Segment], progress: Callable[[str], None]
    ) -> Iterator[tuple[Segment, Content]]:
        """Yield each segment with its verified transactions, or with the reason why it is unusable.

        `progress` gets a message before each segment.
        """
        with ThreadPoolExecutor(READ_AHEAD) as pool:
            reading = deque[tuple[Segment, Future[Content]]]()
            for done, segment in enumerate(segments):
                progress(f"Reading the binlog archive: {done:,} of at most {len(segments):,} segments")
                reading.append((segment, pool.submit(self._read, segment)))
                if len(reading) >= READ_AHEAD:
                    first, content = reading.popleft()
                    yield first, content.result()
            yield from ((segment, content.result()) for segment, content in reading)

    def remove_before(self, at: float) -> None:
        """Delete the segments of all days (UTC) before that of `at` (Unix time), unless Object Lock protects them."""
        self._storage.remove_files(self._prefix, self._prefix + format_folder(at).partition("/")[0])

    def _read(self, segment: Segment) -> Content:
        """A member's key can overwrite a segment, so an older version may replace an unusable one."""
        if isinstance(content := self._read_version(segment, None), str):
            older = (
                self._read_version(segment, one) for one in self._storage.list_old_versions(self.format_path(segment))
            )
            return next((one for one in older if not isinstance(one, str)), content)
        return content

    def _read_version(self, segment: Segment, version: str | None) -> Content:
        try:
            packed = self._storage.read_file(self.format_path(segment), version)
            data = gzip.decompress(packed)
            own_name = packed[GZIP_NAME_AT:].partition(b"\0")[0].decode(errors="replace")
            if not segment.name.startswith(f"{own_name}.gz"):
                return "it has the content of another segment"
            return check_content(segment, split_transactions(data))
        except (EOFError, ValueError, gzip.BadGzipFile, zlib.error) as error:
            return str(error).rstrip(".")

    def format_path(self, segment: Segment) -> str:
        return f"{self._prefix}{format_folder(segment.until)}{segment.name}"
