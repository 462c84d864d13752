"""The binlog archivers of the Galera members, over SSH: the `thems-binlog` script that the database role installs."""

import tarfile
import threading
from collections.abc import Callable, Iterable
from typing import IO, TYPE_CHECKING

from thems_jobs.core.roles.database.archive import Segment, parse_segment
from thems_jobs.errors import StepFailed, parsing_response
from thems_jobs.results import parse_result
from thems_vm.database.results import Spool

if TYPE_CHECKING:
    from thems_jobs.clients.ssh import Ssh

PROGRAM = "/usr/local/sbin/thems-binlog"
FLUSH_S, SEND_S = 300.0, 3600.0


class BinlogMachines:
    """Client for `thems-binlog`. Every method raises Unreachable or StepFailed on failure."""

    def __init__(self, ssh: "Ssh") -> None:
        self._ssh = ssh

    def fetch_spool(self, name: str, address: str, since: float, flush: bool = False) -> tuple[list[Segment], str]:
        """Return the segments from `since` (Unix time) on that a member holds, and why it does not archive, or "".

        With `flush`, it first cuts a segment of its latest transactions.
        """
        if self._ssh.run(address, ["test", "-x", PROGRAM]).code:
            return [], "its archiver is not installed"
        command = ["sudo", PROGRAM, "flush" if flush else "show", "--since", f"{max(0.0, since):.0f}"]
        code, result = self._ssh.run_json(name, address, command, timeout_s=FLUSH_S if flush else 10.0)
        if code:
            raise StepFailed(name, f"thems-binlog failed: {result['error']}.")
        with parsing_response(name, "thems-binlog show", StepFailed):
            held = parse_result(Spool, result)
            return [*filter(None, map(parse_segment, held.spool))], held.problem

    def send(
        self, name: str, address: str, segments: Iterable[Segment], receive: Callable[[Segment, IO[bytes]], None]
    ) -> None:
        """Pass each of these segments that the member still holds to `receive`."""
        wanted = {segment.name: segment for segment in segments}
        with self._ssh.spawn(address, ["sudo", PROGRAM, "send"]) as process:
            assert process.stdin  # noqa: S101 - it is a pipe
            deadline = threading.Timer(SEND_S, process.kill)
            deadline.start()
            try:
                with process.stdin as names:
                    names.write("\n".join(wanted).encode())
                with tarfile.open(fileobj=process.stdout, mode="r|") as files:
                    for entry in files:
                        if entry.name in wanted and (content := files.extractfile(entry)):
                            receive(wanted[entry.name], content)
            except (tarfile.TarError, BrokenPipeError) as error:
                raise StepFailed(name, f"its binlogs did not arrive whole: {error}.") from error
            finally:
                deadline.cancel()
                process.kill()
