"""The check of a database backup's content, on the control node. Nothing is written to disk."""

import gzip
import json
import tarfile
import zlib
from typing import IO

from thems_jobs.clients.backups.stream import CHUNK
from thems_jobs.core.roles.database.facts import NO_DATABASE, Backup

METADATA_FILE, SYSTEM_TABLESPACE = "thems-backup.json", "ibdata1"  # what `unpack` in thems-galera requires


def find_damage(content: IO[bytes], backup: Backup) -> str:
    """Read a decrypted backup to its end. Return why it cannot be restored, or "" if it is intact."""
    has_database, position = False, ""
    try:
        with gzip.GzipFile(fileobj=content, mode="rb") as unpacked:
            with tarfile.open(fileobj=unpacked, mode="r|", bufsize=CHUNK) as archive:
                for entry in archive:
                    has_database |= entry.name.removeprefix("./") == SYSTEM_TABLESPACE
                    if entry.name == METADATA_FILE and (file := archive.extractfile(entry)):
                        metadata = json.loads(file.read(CHUNK))
                        position = f"{metadata['uuid']}:{metadata['seqno']}"
            while unpacked.read(CHUNK):  # gzip's checksum follows the end of the archive
                pass
    except (OSError, EOFError, zlib.error, tarfile.TarError, ValueError, KeyError, TypeError) as error:
        while content.read(CHUNK):  # closing the pipe early would look like a failed decryption
            pass
        return f"it is damaged or truncated: {error}"
    if position != (expected := f"{backup.uuid}:{backup.seqno}"):
        return f"it has {position or 'no position'}, not the data at {expected} that its metadata names"
    return "" if has_database else NO_DATABASE
