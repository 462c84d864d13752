"""`clustercheck`, the Galera health endpoint: when a member may serve, and that it logs no noise."""

import runpy
import socket
import struct
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import eventually
from thems_jobs import resources

PROGRAM = resources.find_resource("ansible", "roles/database/files/clustercheck")
find_problems = runpy.run_path(str(PROGRAM))["find_problems"]

HEALTHY = {
    "wsrep_cluster_status": "Primary", "wsrep_local_state": "4", "wsrep_connected": "ON", "wsrep_ready": "ON",
    "wsrep_cluster_size": "3", "wsrep_reject_queries": "NONE", "wsrep_desync": "OFF",
}  # fmt: skip


@pytest.mark.parametrize(
    ("seen", "serves"),
    [
        ({}, True),
        ({"wsrep_local_state": "2"}, False),
        ({"wsrep_local_state": "2", "wsrep_desync": "ON"}, False),
        ({"wsrep_local_state": "2", "wsrep_cluster_size": "2"}, True),
        ({"wsrep_local_state": "2", "wsrep_cluster_size": "2", "wsrep_desync": "ON"}, True),
        ({"wsrep_local_state": "2", "wsrep_cluster_size": "2", "wsrep_reject_queries": "ALL"}, False),
        ({"wsrep_local_state": "2", "wsrep_cluster_size": "2", "wsrep_cluster_status": "non-Primary"}, False),
        ({"wsrep_local_state": "1", "wsrep_cluster_size": "2"}, False),
        ({"wsrep_desync": "ON", "wsrep_cluster_size": "2"}, False),
        ({"pxc_maint_mode": "MAINTENANCE"}, False),
    ],
)
def test_a_donor_serves_only_if_no_other_member_can(seen: dict[str, str], serves: bool) -> None:
    assert (find_problems({**HEALTHY, **seen}) == []) is serves


def test_a_proxy_that_hangs_up_early_leaves_no_trace_in_the_journal(tmp_path: Path) -> None:
    """Proxies poll every second and read only the status line. Logging each reset would fill the journal."""
    client, said = tmp_path / "mariadb", tmp_path / "said"
    rows = "".join(f"{name}\\t{value}\\n" for name, value in {**HEALTHY, "port": "3306"}.items())
    client.write_text(f"#!/bin/sh\nwhile read -r _; do sleep 0.1; printf '{rows}'; done\n")
    client.chmod(0o755)
    with socket.create_server(("127.0.0.1", 0)) as listening, said.open("w") as output:
        begin = (
            "import os, sys; os.dup2(int(sys.argv[1]), 3); os.execv(sys.executable, [sys.executable, *sys.argv[2:]])"
        )
        program = subprocess.Popen(
            [sys.executable, "-c", begin, str(listening.fileno()), PROGRAM, client],
            env={"LISTEN_FDS": "1"}, pass_fds=[listening.fileno()], stderr=output,
        )  # fmt: skip

        def ask() -> socket.socket:
            asking = socket.create_connection(listening.getsockname(), timeout=10)
            asking.sendall(b"GET / HTTP/1.1\r\nHost: clustercheck\r\n\r\n")
            return asking

        try:
            for _ in range(5):
                with ask() as hasty:  # closes with a TCP reset
                    hasty.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            with ask() as patient, patient.makefile("rb") as answer:
                assert answer.read().endswith(b"\r\n\r\nwell\n")
            eventually(lambda: len(list(Path(f"/proc/{program.pid}/task").iterdir())) == 1, "it still answers", 10)
        finally:
            program.kill()
            program.wait()
    assert said.read_text() == ""
