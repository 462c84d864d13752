"""The present server, read over SSH by resources/import/agent.php. It uses the operator's own SSH configuration."""

import json
import os
import re
import select
import shlex
import subprocess
import tempfile
from collections.abc import Collection, Iterator
from contextlib import suppress
from itertools import groupby
from typing import Any

from thems_jobs import resources
from thems_jobs.core.importing.old_shop import File, Schema, Table
from thems_jobs.core.importing.sql import quote_name
from thems_jobs.core.importing.wp_config import WpConfig
from thems_jobs.errors import Unreachable, parsing_response

ADDRESS = re.compile(r"(?P<host>(\w[\w.-]*@)?\w[\w.-]*):(?P<root>(?!//).+)")
OPTIONS = ("BatchMode=yes", "ConnectTimeout=10", "ServerAliveInterval=5", "ServerAliveCountMax=3", "Compression=no")
START = "php -r 'eval(\"?>\" . json_decode(fgets(STDIN)));'"
GREETING = b"thems-jobs import"
TIMEOUT_S = 120.0  # without a byte. Large tables are read in slices that take seconds
PATHS_AT_ONCE = 200
IN_SCHEMA = "FROM information_schema.{} WHERE {}_schema = DATABASE()"


class Server:
    """A session with the agent. Every method raises Unreachable if SSH, PHP or the database fails."""

    def __init__(self, address: str, timeout_s: float = TIMEOUT_S) -> None:
        """`address` is [USER@]HOST:DIRECTORY. Connect on first use, and again after a failure."""
        self.address, self._timeout_s = address, timeout_s
        self._process: subprocess.Popen[bytes] | None = None
        self._buffer, self._site, self._is_busy = bytearray(), dict[str, Any](), False
        self._log = tempfile.TemporaryFile()  # noqa: SIM115 - for ssh's stderr, until this process ends

    def fetch_config(self) -> tuple[WpConfig, str, str]:
        """Return wp-config.php, WordPress' absolute directory, and the character set of a new connection."""
        self._connect()
        with parsing_response(self.address, "wp-config.php"):
            config = WpConfig(str(self._site["prefix"]), dict(self._site["constants"]))
            return config, str(self._site["root"]), str(self._site["charset"])

    def query(self, sql: str) -> list[list[Any]]:
        """Return a query's rows. Values are text or None."""
        return list(self._call(do="query", sql=sql))

    def read_rows(self, sql: str) -> Iterator[bytes]:
        """Yield the values of a query's one column, separated by NUL, about 1 MiB at a time."""
        return (data for _, data in self._ask(do="rows", sql=sql) if data)

    def fetch_schema(self) -> Schema:
        """Return the tables, views and stored programs of the shop's database."""
        listed = self.query(f"SELECT table_name, table_type, data_length {IN_SCHEMA.format('tables', 'table')}")
        created = {name: self.query(f"SHOW CREATE TABLE {quote_name(name)}")[0][1].encode() for name, _, _ in listed}
        programs = (
            f"{kind} {name}" for kind in ("trigger", "routine", "event")
            for (name,) in self.query(f"SELECT {kind}_name {IN_SCHEMA.format(f'{kind}s', kind)}")
        )  # fmt: skip
        return Schema(
            {name: Table(created[name], (), int(size or 0)) for name, kind, size in sorted(listed) if kind != "VIEW"},
            {name: created[name] for name, kind, _ in listed if kind == "VIEW"}, tuple(programs),
        )  # fmt: skip

    def list_files(self, folder: str, deep: bool = True) -> Iterator[File]:
        """See `Files`."""
        for _, data in self._ask(do="list", folder=folder, deep=deep):
            for line in data.split(b"\0") if data else ():
                size, stamp, path = line.decode(errors="replace").split(" ", 2)
                is_usable = path.startswith(folder) and "\ufffd" not in path and ".." not in path.split("/")
                yield File(path, int(size) if is_usable else -1, int(stamp))

    def read_files(self, paths: Collection[str]) -> Iterator[tuple[str, Iterator[bytes]]]:
        """See `Files`."""
        ordered = sorted(paths)
        for start in range(0, len(ordered), PATHS_AT_ONCE):
            asked = ordered[start : start + PATHS_AT_ONCE]
            for path, frames in groupby(self._ask(do="read", paths=asked), lambda frame: frame[0]):
                if path in asked:
                    yield path, (data for _, data in frames)

    def set_maintenance(self, on: bool | None) -> tuple[bool, bool]:
        """Turn maintenance mode on or off; None does neither. Return whether it is on, and whether it can be."""
        result = self._call(do="maintenance", on=on)
        with parsing_response(self.address, "maintenance"):
            return bool(result["on"]), bool(result["writable"])

    def close(self) -> None:
        """End the session."""
        if process := self._process:
            self._process = None
            process.kill()
            with suppress(BrokenPipeError), process:
                pass

    def _call(self, **request: Any) -> Any:
        return [*self._ask(**request)][-1][0]

    def _ask(self, **request: Any) -> Iterator[tuple[Any, bytes]]:
        """Yield (file or "", data) for each frame of the response, and finally (result, b"")."""
        if self._is_busy:  # the previous response was not read to its end
            self.close()
        self._connect()
        self._is_busy, file = True, ""
        self._write(json.dumps(request))
        while True:
            with parsing_response(self.address, request["do"]):
                message = dict(json.loads(self._read()))
            if "bytes" not in message and "file" not in message:
                break
            file = message.get("file", file)
            yield file, self._read(int(message.get("bytes", 0)))
        self._is_busy = False
        if "error" in message:
            raise self._fail(str(message["error"]))
        yield message.get("result"), b""

    def _connect(self) -> None:
        if self._process and self._process.poll() is None:
            return
        self.close()
        found = ADDRESS.fullmatch(self.address)
        if found is None:
            raise self._fail("expected [USER@]HOST:DIRECTORY")
        ssh = shlex.split(os.environ.get("THEMS_IMPORT_SSH", "ssh"))
        command = [*ssh, "-T", *(f"-o{option}" for option in OPTIONS), "--", found["host"], START]
        self._log.seek(0)
        self._log.truncate()
        try:
            self._process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._log, start_new_session=True
            )
        except OSError as error:
            raise self._fail(f"{ssh[0]} cannot be started: {error.strerror}") from error
        self._buffer, self._is_busy = bytearray(), False
        self._write(json.dumps(resources.find_resource("import", "agent.php").read_text()))
        while self._read() != GREETING:
            pass
        self._site = self._call(do="configure", root=found["root"].removeprefix("~/"))

    def _write(self, line: str) -> None:
        assert self._process and self._process.stdin  # noqa: S101, PT018 - it is a pipe
        with suppress(BrokenPipeError):  # `_read` finds the reason
            self._process.stdin.write(line.encode() + b"\n")
            self._process.stdin.flush()

    def _read(self, size: int | None = None) -> bytes:
        """Return `size` bytes, or a line without its end."""
        assert self._process and self._process.stdout  # noqa: S101, PT018 - it is a pipe
        buffer, output = self._buffer, self._process.stdout
        while b"\n" not in buffer if size is None else len(buffer) < size:
            if not select.select([output], [], [], self._timeout_s)[0]:
                raise self._fail(f"no response within {self._timeout_s:g} s")
            if not (data := os.read(output.fileno(), 1 << 20)):
                self._log.seek(0)
                said = self._log.read()[-2000:].decode(errors="replace").strip().rpartition("\n")[2]
                raise self._fail(said or "the connection was lost")
            buffer += data
        end = buffer.index(b"\n") if size is None else size
        data = bytes(buffer[:end])
        del buffer[: end + (size is None)]
        return data

    def _fail(self, reason: str) -> Unreachable:
        self.close()
        remedy = "Check that ssh logs in there without a question, and that php runs. Then run the same command again."
        return Unreachable(self.address, f"{reason.rstrip('.')}.", remedy, "import-source")
