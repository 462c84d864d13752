"""The lab's ACME server, in the network namespace of a lab without VMs."""

import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from thems_jobs.clients.acme import compute_thumbprint, request_certificate
from thems_jobs.config.certificate_file import read_certificate
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.schema.platform import AcmeConfig
from thems_jobs.lab import acme_server
from thems_jobs.lab.cli import suggestions
from thems_jobs.lab.layout import BALANCERS, ROUTER_ADDRESS, LabLayout, find_resource
from thems_jobs.lab.process import record_process

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="a network namespace needs root")

# A fake load balancer: it responds to HTTP-01 challenges with the token and the account's thumbprint.
BALANCER = f"""
import subprocess, sys
from http.server import BaseHTTPRequestHandler, HTTPServer
for command in ("link set lo up", "address add {ROUTER_ADDRESS}/32 dev lo", "address add {BALANCERS[0]}/32 dev lo"):
    subprocess.run(["ip", *command.split()], check=True)
class Answer(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{{self.path.rpartition('/')[2]}}.{{open(sys.argv[1]).read()}}".encode())
server = HTTPServer({BALANCERS!r}, Answer)
print("ready", flush=True)
server.serve_forever()
"""


@pytest.fixture
def layout(tmp_path: Path) -> Iterator[LabLayout]:
    layout = LabLayout(tmp_path)
    apart = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--"]
    command = [*apart, sys.executable, "-c", BALANCER, str(tmp_path / "thumbprint")]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as process:
        assert process.stdout
        assert process.stdout.readline() == "ready\n"
        record_process(process.pid, layout.process)
        layout.netns.symlink_to(f"/proc/{process.pid}/ns/net")
        yield layout
        process.kill()


def test_it_issues_the_certificate_that_the_platform_file_asks_for(layout: LabLayout) -> None:
    layout.platform.write_bytes(find_resource("platforms", "lab.yaml").read_bytes())
    suggestions.enable_feature(layout.platform, "https")

    def get() -> str:
        """Run the steps of `lab https` and `certificate`, in a thread that stays in the lab's network."""
        acme_server.start(layout)
        https = read_platform(layout.platform, {}).balancing.https
        assert https
        assert isinstance(https.acme, AcmeConfig)
        (layout.directory / "thumbprint").write_text(compute_thumbprint(https.acme))
        return request_certificate(https.acme, ["shop.localhost"])

    with ThreadPoolExecutor(1) as pool:
        (layout.directory / "shop.pem").write_text(pool.submit(get).result())
    assert read_certificate(layout.directory / "shop.pem").names == ("shop.localhost",)
    assert "BEGIN CERTIFICATE" in acme_server.get_root_certificate_path(layout).read_text()


def test_it_outlives_the_terminal_that_started_it(layout: LabLayout) -> None:
    """A terminal that closes sends SIGHUP to its session."""
    with ThreadPoolExecutor(1) as pool:
        pool.submit(acme_server.start, layout).result()
    search = ["pgrep", "--ns", str(layout.netns.readlink().parts[2]), "--nslist", "net", "--exact", "pebble"]
    assert os.getsid(int(subprocess.check_output(search))) != os.getsid(0)
