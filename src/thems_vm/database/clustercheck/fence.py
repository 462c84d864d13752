"""Fencing. It starts no process and reads no file on disk, because the disk may hang."""

import encodings.idna  # noqa: F401 - sockets would import it at first use, when the disk may hang
import math
import os
import signal
import threading
import time
from contextlib import suppress
from pathlib import Path

from thems_vm.common.systemd import log_error
from thems_vm.database.clustercheck.health import find_fencing_obstacles, find_problems, is_failing
from thems_vm.database.clustercheck.member import Member, fetch

FENCE_AFTER = 60  # consecutive failed checks, one a second. Counted, not timed: the whole VM may have been paused


class Fence:
    """Kills the server of a systemd unit. That needs no privilege, because both run as the same user."""

    def __init__(self, member: Member, unit: str, peers: list[str]) -> None:
        self._member, self._unit, self._peers = member, unit, peers
        self._failures = 0
        self._fenced_at = -math.inf

    def check(self) -> None:
        """Count a failed check. After each minute of them, fence the member or log why not."""
        self._failures = self._failures + 1 if is_failing(self._member.get_facts()) else 0
        if not self._failures or self._failures % FENCE_AFTER:
            return
        healthy_peers = count_healthy(self._peers)
        facts, server = self._member.get_facts(), find_server(self._unit)
        if not is_failing(facts):
            return
        why = "; ".join(find_problems(facts))
        obstacles = find_fencing_obstacles(facts, healthy_peers, time.monotonic() - self._fenced_at)
        if obstacles or server is None:
            log_error(
                f"not fencing this member, although {why}: {'; '.join(obstacles) or f'{self._unit} does not run it'}"
            )
            return
        with suppress(ProcessLookupError):
            os.kill(server, signal.SIGKILL)  # a clean shutdown would wait for the appliers and the disk
        self._fenced_at, self._failures = time.monotonic(), 0
        log_error(f"fenced this member, because {why}: killed process {server}; systemd restarts {self._unit}")


def count_healthy(peers: list[str]) -> int:
    """Return how many of these health endpoints (IP:PORT) report a healthy member. Most addresses are unused."""
    bodies: list[str] = []
    threads = [threading.Thread(target=lambda peer=peer: bodies.append(fetch(peer, "/"))) for peer in peers]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return bodies.count("well\n")


def find_server(unit: str) -> int | None:
    """Return the PID of the database server in a systemd unit; None if the unit has none."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # the process has exited
            is_server = (process / "comm").read_bytes() in (b"mariadbd\n", b"mysqld\n")
            if is_server and f"/{unit}\n".encode() in (process / "cgroup").read_bytes():
                return int(process.name)
    return None
