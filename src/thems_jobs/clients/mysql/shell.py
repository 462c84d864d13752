"""The command-line client on a database VM, as root and over SSH, for scripts whose input or output is a stream."""

from __future__ import annotations

import re
import threading
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import IO, TYPE_CHECKING

from thems_jobs.errors import StepFailed

if TYPE_CHECKING:
    from thems_jobs.clients.ssh import Ssh

CLIENT = 'exec "$(command -v mariadb || command -v mysql)" "$@"'
# --binary-mode turns the client's own commands off. --quick holds one row at a time.
OPTIONS = (
    "--batch", "--skip-column-names", "--binary-mode", "--quick", "--max-allowed-packet=1G",
    "--default-character-set=utf8mb4",
)  # fmt: skip
STAGING = ("--no-defaults", "--socket=/var/lib/mysql-thems-backup/socket")  # the server of `thems-galera lend`


@dataclass(frozen=True)
class SqlShell:
    """A database on the VM `name`. `server` are the client's first options; () selects the cluster's member."""

    ssh: Ssh
    name: str
    address: str
    database: str
    server: tuple[str, ...] = ()

    def stream(self, script: Iterable[bytes]) -> Iterator[bytes]:
        """Run a script, and yield the lines of its output. Raise StepFailed, or what `script` raises."""
        command = ["sudo", "sh", "-c", CLIENT, "sh", *self.server, *OPTIONS, f"--database={self.database}"]
        failures = list[Exception]()
        with self.ssh.spawn(self.address, command) as process:
            assert process.stdout and process.stderr  # noqa: S101, PT018 - they are pipes
            writer = threading.Thread(target=_write, args=(script, process.stdin, failures), daemon=True)
            writer.start()
            try:
                yield from process.stdout
                error = process.stderr.read().decode(errors="replace")
                process.wait()
            finally:
                process.kill()
                writer.join()
        if failures:
            raise failures[0]
        if process.returncode:
            reason = re.sub(
                r"(entry|near|value:?) '.*", r"\1 …", error.strip().rpartition("\n")[2]
            )  # it may quote data
            raise StepFailed(self.name, f"an SQL script failed: {reason[:300].rstrip('.')}.")

    def run(self, script: str) -> list[bytes]:
        """Run a script, and return the lines of its output. Raise StepFailed."""
        return [*self.stream([script.encode()])]


def _write(script: Iterable[bytes], pipe: IO[bytes], failures: list[Exception]) -> None:
    """Write the script and close the pipe. If the client has ended, its own error counts."""
    try:
        with suppress(BrokenPipeError), pipe:
            pipe.writelines(script)
    except Exception as error:  # the reading thread raises it
        failures.append(error)
