"""Demand at the load balancers and on the web servers, measured over SSH by `thems-demand`."""

from __future__ import annotations

import json
import select
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

from thems_jobs.core.demand import Sample, Workers, sum_samples
from thems_jobs.errors import StepFailed, Unreachable, parsing_response
from thems_jobs.programs import build_script

if TYPE_CHECKING:
    import subprocess

    from thems_jobs.clients.ssh import Ssh

TIMEOUT_S, FIRST_TIMEOUT_S = 3.0, 20.0  # for a sample; the first includes the login


def _build_command(kind: str) -> list[str]:
    """The program comes on stdin, so that sudo does not log it. The watcher's requests follow it there."""
    return ["sudo", "python3", "-c", "exec(eval(open(0, 'rb', 0, closefd=False).readline()))", kind]


def _read_program() -> str:
    return ascii(build_script("thems-demand")) + "\n"


class DemandWatcher:
    """One long-lived SSH session per load balancer. `problems` says why the others were dropped, by name."""

    def __init__(self, ssh: Ssh, balancers: Mapping[str, str]) -> None:
        """Connect to `balancers`, which maps name to IP address."""
        self.problems: dict[str, str] = {}
        self._timeout_s, self._sessions = FIRST_TIMEOUT_S, dict[str, "subprocess.Popen[bytes]"]()
        for name, address in balancers.items():
            try:
                self._sessions[name] = ssh.spawn(address, _build_command("balancer"))
            except Unreachable as error:
                self.problems[name] = error.detail
        self._send(_read_program())

    def fetch_sample(self) -> Sample:
        """Return the demand since the previous call. Raise Unreachable if no load balancer responds."""
        self._send("\n")
        deadline, self._timeout_s = time.monotonic() + self._timeout_s, TIMEOUT_S
        samples = [sample for name in [*self._sessions] if (sample := self._receive(name, deadline))]
        if not samples:
            reasons = "; ".join(f"{name}: {reason}" for name, reason in self.problems.items()) or "none is serving"
            raise Unreachable("load balancers", f"demand cannot be measured ({reasons}).", "See: thems-jobs status")
        return sum_samples(samples)

    def _send(self, text: str) -> None:
        for session in self._sessions.values():
            assert session.stdin  # noqa: S101 - it is a pipe
            with suppress(BrokenPipeError):  # `_receive` finds the reason
                session.stdin.write(text.encode())
                session.stdin.flush()

    def _receive(self, name: str, deadline: float) -> Sample | None:
        session = self._sessions[name]
        assert session.stdout  # noqa: S101 - it is a pipe
        if select.select([session.stdout], [], [], max(0.0, deadline - time.monotonic()))[0]:
            with suppress(ValueError, TypeError):
                return Sample(at=time.time(), **json.loads(session.stdout.readline()))
        self.problems[name] = self._end(name) or "no response"
        return None

    def _end(self, name: str) -> str:
        """End a session. Return the last line of its stderr."""
        session = self._sessions.pop(name)
        session.kill()
        assert session.stderr  # noqa: S101 - it is a pipe
        said = session.stderr.read1() if select.select([session.stderr], [], [], 0)[0] else b""  # type: ignore[attr-defined]
        with suppress(BrokenPipeError), session:
            return said.decode(errors="replace").strip().rpartition("\n")[2]
        return ""

    def close(self) -> None:
        """End all sessions."""
        for name in [*self._sessions]:
            self._end(name)


def fetch_workers(ssh: Ssh, name: str, address: str) -> Workers:
    """Watch a web server's PHP workers for four seconds. Raise Unreachable or StepFailed on failure."""
    done = ssh.run(address, _build_command("web"), _read_program(), timeout_s=15)
    with parsing_response(name, "thems-demand web", StepFailed):
        return Workers(**json.loads(done.output))
