"""Small shell scripts on VMs: frequent checks, wrappers around vendor scripts, and cleanup."""

import os
import re
import subprocess
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
import yaml

from thems_jobs import resources

ANSWERS = resources.find_resource("ansible", "roles", "vrrp", "files", "http-200.sh")
BUSY = resources.find_resource("ansible", "roles", "log_shipper", "files", "busy.sh")
DONOR = resources.find_resource("ansible", "roles", "database", "files", "donor.sh")
ORIGINAL = Path("/usr/bin/wsrep_sst_mariabackup")

# Replaces `sleep` on a VM with two CPUs. One is busy in every minute, and both for part of the seventh.
# Each minute has six seconds of I/O wait. The script is killed after the tenth minute.
A_MINUTE = """
echo >> minutes
number=$(wc -l < minutes)
[ "$number" -le 10 ] || kill $PPID
[ "$number" -eq 7 ] && used=78000000 || used=60000000
echo "usage_usec $(($(cut -d ' ' -f 2 cpu.stat) + used))" > cpu.stat
echo "full avg10=0.00 avg60=0.00 avg300=0.00 total=$((number * 6000000))" > io.pressure
"""


class Status(BaseHTTPRequestHandler):
    """A handler that responds with the status code in the path."""

    def do_GET(self) -> None:
        self.send_response(int(self.path[1:]))
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Suppress the access log."""


@pytest.fixture
def port() -> Iterator[int]:
    with HTTPServer(("127.0.0.1", 0), Status) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()


def test_a_load_balancer_may_hold_the_vip_only_while_its_service_returns_200(port: int) -> None:
    def holds(at: int, path: str) -> bool:
        return subprocess.run(["bash", ANSWERS, str(at), path], capture_output=True, check=False).returncode == 0

    assert holds(port, "/200")
    assert not holds(port, "/503")
    assert not holds(1, "/200")


def test_a_donor_runs_mariadb_s_own_script_without_its_wait(tmp_path: Path) -> None:
    shown = tmp_path / "bash"  # prints its arguments instead of running them
    shown.write_text("#!/bin/sh\nprintf '%s\\n' \"$@\"\n")
    shown.chmod(0o755)
    found = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}"}
    done = subprocess.run(["sh", DONOR, "--role", "donor"], env=found, capture_output=True, text=True, check=True)
    own, ran = ORIGINAL.read_text().splitlines(), done.stdout.splitlines()
    assert ran[0] == "-c"
    assert ran[-3:] == [str(ORIGINAL), "--role", "donor"]
    changed = [(before.strip(), after.strip()) for before, after in zip(own, ran[1:-3], strict=True) if before != after]
    assert changed == [("sleep 10", 'wsrep_log_info "Retrying until the joiner listens"')]


@pytest.mark.parametrize(("health", "percent"), [("/200", 75), ("/503", 0)])
def test_a_vm_logs_the_load_of_its_busiest_minute_once_it_is_healthy(
    tmp_path: Path, port: int, health: str, percent: int
) -> None:
    """A staging test's database never is, and must not make the report advise larger servers."""
    (tmp_path / "hostname").write_text("#!/bin/sh\necho 127.0.0.1 192.0.2.1\n")
    (tmp_path / "nproc").write_text("#!/bin/sh\necho 2\n")
    (tmp_path / "sleep").write_text(f"#!/bin/sh\ncd {tmp_path}\n{A_MINUTE}")
    for name in ("hostname", "nproc", "sleep"):
        (tmp_path / name).chmod(0o755)
    (tmp_path / "cpu.stat").write_text("usage_usec 9000000000000\n")
    program = BUSY.read_text().replace("/sys/fs/cgroup", str(tmp_path))
    found = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}"}
    command = ["sh", "-c", program, "thems-busy", str(port), health, "200"]
    done = subprocess.run(command, env=found, capture_output=True, text=True, check=False)
    assert done.stdout == f"{percent} % busy in the busiest minute of ten\n", done.stderr


def test_sealing_a_template_removes_the_log_shipper_s_state(tmp_path: Path) -> None:
    """Clones inherit no queued entries, journal cursor or certificate."""
    left = ("var/lib/thems-logs/journal", "var/lib/thems-ship/persistent-queue/1", "var/log/thems-left.log",
            "etc/thems-logs/certificate.pem", "etc/thems-logs/key.pem")  # fmt: skip
    kept = "etc/thems-logs/lines.conf"
    for name in (*left, kept):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    tasks = yaml.safe_load(resources.find_resource("ansible", "roles", "log_shipper", "tasks", "main.yml").read_text())
    (forget,) = [task["vars"]["base_seal_commands"] for task in tasks if "base_seal_commands" in task.get("vars", {})]
    subprocess.run(["sh", "-ec", re.sub(r"(?<= )/", f"{tmp_path}/", forget)], check=True)
    assert [str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.is_file()] == [kept]
