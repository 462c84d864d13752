"""Small backups in the format of `thems-galera backup`."""

import io
import json
import random
import subprocess
import tarfile
import tempfile
from collections.abc import Callable


def pack_backup(uuid: str, seqno: int, files: tuple[str, ...] = ("./ibdata1", "./shop/orders.ibd")) -> bytes:
    """Return a tar.gz with the position, and 100 kB of incompressible data in each file."""
    contents = {"thems-backup.json": json.dumps({"uuid": uuid, "seqno": seqno, "stopped": False}).encode()}
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        for name, data in (contents | {name: random.Random(name).randbytes(100_000) for name in files}).items():
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            archive.addfile(entry, io.BytesIO(data))
    return packed.getvalue()


def send_backup(content: bytes, **metadata: object) -> Callable[[], "subprocess.Popen[bytes]"]:
    """Return a function that starts a process which sends a backup as a member does."""

    def start() -> "subprocess.Popen[bytes]":
        with tempfile.TemporaryFile() as file:
            file.write(content)
            file.seek(0)
            command = ["sh", "-c", 'cat; echo "$0" >&2', json.dumps(metadata)]
            return subprocess.Popen(command, stdin=file, stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    return start


def flip_bit(content: bytes, at: int) -> bytes:
    """Return the content with one bit changed."""
    changed = bytearray(content)
    changed[at] ^= 1
    return bytes(changed)
