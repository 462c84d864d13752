"""`clustercheck`, the Galera health endpoint: when a member may write, serve reads, or be fenced."""

import os
import socket
import struct
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.support.vm_programs import find_program
from tests.support.waiting import eventually
from thems_vm.database.clustercheck.health import (
    Delays,
    Facts,
    build_response,
    estimate_lag_s,
    find_fencing_obstacles,
    is_drained,
    is_failing,
    track_backlog,
)
from thems_vm.database.clustercheck.member import SCHEMA_CHANGE

HEALTHY = {
    "wsrep_cluster_status": "Primary", "wsrep_local_state": "4", "wsrep_connected": "ON", "wsrep_ready": "ON",
    "wsrep_cluster_size": "3", "wsrep_desync": "OFF", "wsrep_reject_queries": "NONE",
}  # fmt: skip
LOAD = "Innodb_buffer_pool_load_status"


def make_facts(seen: dict[str, Any]) -> Any:
    """Return the facts of a healthy member, changed by `seen`: variables, delays and other fields, each by name."""
    delays = {key: value for key, value in seen.items() if key in Delays._fields}
    fields = {key: value for key, value in seen.items() if key in Facts._fields}
    return Facts(**{"status": HEALTHY | seen, "delays": Delays(**delays), **fields})


def list_open_paths(seen: dict[str, Any]) -> str:
    paths = ("/", "/reader", "/writer")
    return " ".join(path for path in paths if build_response(path, make_facts(seen))[0] == 200)


@pytest.mark.parametrize(
    ("seen", "paths"),
    [
        ({}, "/ /reader"),
        ({"is_writer": True}, "/ /writer"),
        ({"status": {}}, ""),
        ({"wsrep_local_state": "2"}, ""),
        ({"wsrep_local_state": "2", "wsrep_desync": "ON"}, ""),
        ({"wsrep_local_state": "2", "wsrep_cluster_size": "2"}, "/"),  # no other member can be the writer
        ({"wsrep_local_state": "2", "wsrep_cluster_size": "2", "wsrep_desync": "ON"}, "/"),
        ({"wsrep_local_state": "2", "wsrep_cluster_size": "2", "wsrep_reject_queries": "ALL"}, ""),
        ({"wsrep_local_state": "2", "wsrep_cluster_size": "2", "wsrep_cluster_status": "non-Primary"}, ""),
        ({"wsrep_local_state": "1", "wsrep_cluster_size": "2"}, ""),
        ({"wsrep_desync": "ON", "wsrep_cluster_size": "2"}, ""),
        ({"pxc_maint_mode": "MAINTENANCE"}, ""),
        ({"is_drained": True}, "/"),
        ({"is_drained": True, "is_writer": True}, "/"),
        ({"has_backup": True}, "/"),
        ({LOAD: "Loading buffer pool(s) from /var/lib/mysql/ib_buffer_pool"}, "/"),
        ({LOAD: "Loaded 5121/6441 pages"}, "/"),
        ({LOAD: "Buffer pool(s) load completed at 261226  4:24:24"}, "/ /reader"),
        ({LOAD: "Cannot open '/var/lib/mysql/ib_buffer_pool' for reading: No such file or directory"}, "/ /reader"),
        ({"lag_s": 0.5, "silence_s": 0.5, "disk_s": 2}, "/ /reader"),
        ({"lag_s": 2}, "/"),
        ({"lag_s": 6}, ""),
        ({"silence_s": 1}, "/"),
        ({"silence_s": 2}, ""),
        ({"disk_s": 11, "is_writer": True}, ""),
    ],
)
def test_which_checks_a_member_passes(seen: dict[str, Any], paths: str) -> None:
    assert list_open_paths(seen) == paths


def test_the_bodies_are_those_that_the_web_servers_expect() -> None:
    assert build_response("/reader", make_facts({})) == (200, "reader\n")
    assert build_response("/writer", make_facts({"is_writer": True})) == (200, "writer\n")
    both = make_facts({"has_backup": True, "lag_s": 3})
    assert build_response("/reader", both) == (503, "a backup is running; replication lags (3 s)\n")


@pytest.mark.parametrize("symptom", ["silence_s", "lag_s", "disk_s"])
@pytest.mark.parametrize(
    ("seen", "fails"),
    [
        ({}, True),
        ({"is_writer": True}, True),
        ({"status": {}}, False),  # stopped, or receiving an SST
        ({"wsrep_local_state": "1"}, False),
        ({"wsrep_local_state": "2"}, False),
        ({"wsrep_local_state": "2", "wsrep_cluster_size": "2"}, False),
        ({"wsrep_local_state": "3"}, False),
        ({"wsrep_cluster_status": "non-Primary"}, False),
        ({"wsrep_desync": "ON"}, False),
        ({"wsrep_reject_queries": "ALL"}, False),
        ({"pxc_maint_mode": "MAINTENANCE"}, False),
        ({"is_drained": True}, False),
        ({"has_backup": True}, False),
        ({"has_schema_change": True}, False),
    ],
)
def test_only_unexplained_slowness_counts_towards_fencing(symptom: str, seen: dict[str, Any], fails: bool) -> None:
    assert is_failing(make_facts({symptom: 60, **seen})) is fails
    assert not is_failing(make_facts(seen))


@pytest.mark.parametrize(
    ("size", "healthy_peers", "since_fenced_s", "is_safe"),
    [(3, 2, 3601, True), (3, 2, 600, False), (3, 1, 3601, False), (2, 1, 3601, False), (1, 0, 3601, False),
     (4, 2, 3601, False), (4, 3, 3601, True), (5, 2, 3601, False), (5, 3, 3601, True)],
)  # fmt: skip
def test_fencing_needs_a_healthy_majority_and_is_not_repeated(
    size: int, healthy_peers: int, since_fenced_s: float, is_safe: bool
) -> None:
    facts = make_facts({"wsrep_cluster_size": str(size), "lag_s": 60})
    assert (find_fencing_obstacles(facts, healthy_peers, since_fenced_s) == []) is is_safe


@pytest.mark.parametrize(
    ("statement", "matches"),
    [
        ("ALTER TABLE wp_posts ADD KEY (guid)", True),
        (r"\n\t/* plugin */ optimize table wp_posts", True),
        ("/* a comment that SHOW PROCESSLIST has cut", True),
        ("/* plugin */ UPDATE wp_posts SET post_title = 'Create an account'", False),
        ("NULL", False),
    ],
)
def test_schema_changes_are_recognized(statement: str, matches: bool) -> None:
    assert bool(SCHEMA_CHANGE.match(statement)) is matches


@pytest.mark.parametrize(
    ("snapshots", "lag_s"),
    [
        ([(10, 0), (10, 0), (10, 0)], 0),  # idle, or paused by another member's flow control
        ([(10, 500), (600, 500), (1200, 500)], 0),  # busy: the queue is long, but each write set waits briefly
        ([(10, 1), (10, 1), (10, 1)], 2),  # stuck
        ([(10, 100), (60, 200), (110, 300), (160, 400)], 2),  # slower than the writer
        ([(10, 100), (10, 200), (150, 0)], 0),  # the queue also held messages without a seqno
    ],
)
def test_lag_is_the_wait_of_the_oldest_queued_write_set(snapshots: list[tuple[int, int]], lag_s: int) -> None:
    """A snapshot is (wsrep_last_committed, wsrep_local_recv_queue), one a second."""
    backlog: list[tuple[float, int]] = []
    for now, (committed, queued) in enumerate(snapshots):
        status = {"wsrep_last_committed": str(committed), "wsrep_local_recv_queue": str(queued)}
        backlog = track_backlog(backlog, status, now)
    assert estimate_lag_s(backlog, (-100, -90), now) == lag_s


@pytest.mark.parametrize("queued_until", [0, 200])
def test_a_member_that_hung_is_not_healthy_before_it_has_caught_up(queued_until: int) -> None:
    """It did not respond from 0 s to 40 s. A former writer would otherwise take over again with old data."""
    healthy_at = []
    for now in range(40, 60):
        lag_s = estimate_lag_s([(40, 9000)] if now < queued_until else [], (0, 40), now)
        healthy_at += [now] * (list_open_paths({"lag_s": lag_s}) != "")
    assert healthy_at == ([] if queued_until else [*range(46, 60)])


@pytest.mark.parametrize(
    ("name", "drained"), [("up", False), ("down", False), ("zero", True), ("maint", True), ("x", True)]
)
def test_a_member_without_weight_in_the_backend_list_is_drained(name: str, drained: bool) -> None:
    rows = ["# pxname,svname,status,uweight", "members,up,UP,100", "members,down,DOWN,100", "members,zero,DRAIN,0"]
    assert is_drained("\n".join([*rows, "members,maint,MAINT,100"]), name) is drained


@contextmanager
def run_clustercheck(folder: Path, *options: str | Path) -> Iterator[tuple[tuple[str, int], int]]:
    """Run it with a client that prints a healthy member. Yield its address and PID. It must log nothing."""
    client, said = folder / "mariadb", folder / "said"
    rows = "".join(f"{name}\\t{value}\\n" for name, value in HEALTHY.items())
    client.write_text(f"#!/bin/sh\nwhile read -r _; do printf '{rows}'; done\n")
    client.chmod(0o755)
    begin = "import os, sys; os.dup2(int(sys.argv[1]), 3); os.execv(sys.executable, [sys.executable, *sys.argv[2:]])"
    with socket.create_server(("127.0.0.1", 0)) as listening, said.open("w") as output:
        command = [sys.executable, "-c", begin, str(listening.fileno()), find_program("clustercheck"), client, *options]
        with subprocess.Popen(
            command, env={"LISTEN_FDS": "1"}, pass_fds=[listening.fileno()], stderr=output
        ) as program:
            try:
                yield listening.getsockname(), program.pid
            finally:
                program.kill()
    assert said.read_text() == ""


def send_request(address: tuple[str, int]) -> socket.socket:
    connection = socket.create_connection(address, timeout=30)
    connection.sendall(b"GET / HTTP/1.1\r\nHost: clustercheck\r\n\r\n")
    return connection


def fetch_body(address: tuple[str, int]) -> str:
    with send_request(address) as connection, connection.makefile("rb") as response:
        return response.read().decode().partition("\r\n\r\n")[2]


def test_a_proxy_that_hangs_up_early_leaves_no_trace_in_the_journal(tmp_path: Path) -> None:
    """Proxies poll every second and read only the status line. Logging each reset would fill the journal."""
    with run_clustercheck(tmp_path) as (address, pid):
        for _ in range(5):
            with send_request(address) as hasty:  # closes with a TCP reset
                hasty.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        eventually(lambda: fetch_body(address) == "well\n", "it is not healthy", 30)
        eventually(lambda: len(list(Path(f"/proc/{pid}/task").iterdir())) == 2, "it still answers", 10)


@pytest.mark.nightly
def test_a_member_fails_the_check_while_a_write_to_its_disk_hangs(tmp_path: Path) -> None:
    os.mkfifo(probe := tmp_path / "probe")  # opening it blocks until there is a reader
    with run_clustercheck(tmp_path, "--probe", probe) as (address, _):
        eventually(lambda: "the disk does not respond" in fetch_body(address), "it does not notice", 60)
        with probe.open("rb"):
            eventually(lambda: fetch_body(address) == "well\n", "it does not recover", 30)
