"""SIGTERM while the Proxmox API or the report directory hangs."""

import json
import os
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.waiting import eventually
from thems_jobs import resources

JENKINS_S = 20.0  # then Jenkins kills
PROGRAM = (str(Path(sys.executable).parent / "thems-jobs"),)
# Simulates an unresponsive network share: fsync blocks forever on a pipe that has no writer.
HANGING_SHARE = """
import os, sys
from thems_jobs.cli import main
pipe = sys.argv.pop(1)
os.fsync = lambda _: open(pipe).read()
main()
"""


class SilentServer:
    """A server that accepts TLS connections and requests, and never responds."""

    def __init__(self, certificates: Path) -> None:
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._context.load_cert_chain(certificates / "api.pem", certificates / "api.key")
        self._socket = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._socket.getsockname()[1]
        self.requests = 0
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with suppress(OSError):  # closed
            while True:
                threading.Thread(target=self._listen, args=(self._socket.accept()[0],), daemon=True).start()

    def _listen(self, plain: socket.socket) -> None:
        with suppress(OSError), self._context.wrap_socket(plain, server_side=True) as connection:
            while connection.recv(4096):
                self.requests += 1

    def close(self) -> None:
        self._socket.close()


@pytest.fixture
def silent(certificates: Path) -> Iterator[SilentServer]:
    server = SilentServer(certificates)
    yield server
    server.close()


@pytest.fixture
def platform_file(silent: SilentServer, certificates: Path, tmp_path: Path) -> Path:
    text = resources.find_resource("platforms", "lab.yaml").read_text().replace("reach:\n  netns: netns\n", "")
    text = text.replace('["https://10.77.0.1:8006"]', f'["https://127.0.0.1:{silent.port}"]')
    path = tmp_path / "platform.yaml"
    for name in ("ca.pem", "database-ca.pem"):
        text = text.replace(f"ca_file: {name}", f"ca_file: {certificates}/ca.pem")
    path.write_text(text.replace("api_s: 15", "api_s: 60"))
    for name in ("token", "database-ca.key", "database-password", "shop-database-password", "shop-key"):
        (tmp_path / name).write_text("c0ffee00-0000-4000-8000-000000000000\n")
        (tmp_path / name).chmod(0o600)
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(tmp_path / "ssh_key")], check=True)
    return path


def stop(silent: SilentServer, *command: str) -> str:
    """Send SIGTERM to a command while it waits for the API. Assert a prompt exit with 143, and return its output."""
    run = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    try:
        eventually(lambda: silent.requests, "the API gets no request", 60)
        run.terminate()
        asked_at = time.monotonic()
        printed, _ = run.communicate(timeout=60)
        seconds = time.monotonic() - asked_at
    finally:
        run.kill()
    assert run.returncode == 143, printed
    assert seconds < JENKINS_S
    return printed


@pytest.mark.parametrize("how", ["--yes", "--dry-run"])
def test_sigterm_stops_promptly_and_leaves_a_report_when_the_api_hangs(
    silent: SilentServer, platform_file: Path, tmp_path: Path, how: str
) -> None:
    folder = tmp_path / "stopped"
    printed = stop(silent, *PROGRAM, "provision", how, "--platform", str(platform_file), "--report-dir", str(folder))
    assert "Aborted on request, nothing was changed." in printed
    report = json.loads((folder / "report.json").read_text())
    assert (report["exit"], report["steps"]) == (143, [])
    assert report["next"].startswith("thems-jobs provision")


def test_a_stopped_autoscaler_says_why_it_has_ended(silent: SilentServer, platform_file: Path, tmp_path: Path) -> None:
    """Proxmox refuses connections, so that the autoscaler only waits."""
    platform_file.write_text(platform_file.read_text().replace(f":{silent.port}", ":1") + "autoscaling: {}\n")
    command = [*PROGRAM, "autoscale", "--dry-run", "--platform", str(platform_file), "--report-dir", str(tmp_path)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as run:
        assert run.stderr
        warning = run.stderr.readline()
        run.terminate()
        assert run.wait(60) == 143, warning
    assert (tmp_path / "message.txt").read_text().endswith(" Then it was aborted on request.\n")


def test_a_watch_stops_promptly_before_its_first_observation(silent: SilentServer, platform_file: Path) -> None:
    stop(silent, *PROGRAM, "galera-health", "--watch", "--platform", str(platform_file))


@pytest.fixture
def on_hanging_share(tmp_path: Path) -> tuple[str, ...]:
    os.mkfifo(tmp_path / "pipe")
    return (sys.executable, "-c", HANGING_SHARE, str(tmp_path / "pipe"))


def test_sigterm_stops_promptly_if_the_report_directory_hangs_too(
    silent: SilentServer, platform_file: Path, on_hanging_share: tuple[str, ...], tmp_path: Path
) -> None:
    line = ("provision", "--yes", "--platform", str(platform_file), "--report-dir", str(tmp_path / "stopped"))
    printed = stop(silent, *on_hanging_share, *line)
    assert "The report could not be written: the directory does not respond" in printed
    assert "Aborted on request, nothing was changed." in printed


def test_an_error_is_printed_if_the_report_directory_hangs(
    platform_file: Path, on_hanging_share: tuple[str, ...], tmp_path: Path
) -> None:
    line = ("provision", "wbe", "--platform", str(platform_file), "--report-dir", str(tmp_path / "refused"))
    done = subprocess.run([*on_hanging_share, *line], capture_output=True, text=True, timeout=90, check=False)
    assert done.returncode == 2
    assert "found 'wbe'" in done.stderr
