"""Runs against the real Zabbix API: maintenance windows open before work starts, and hosts follow the VMs.

The VMs are simulated, so a run takes seconds.
"""

import json
import os
import signal
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any

import pytest
import requests
import trustme

from tests.support.waiting import eventually
from tests.support.zabbix_server import Zabbix
from thems_jobs.clients.zabbix import Zabbix as Client
from thems_jobs.core.record import Lease, read, write
from thems_jobs.lab.client import RootClient
from thems_jobs.lab.layout import LabLayout
from thems_jobs.ops.monitoring.zabbix import sync_templates

MAIN = "from thems_jobs.cli import main; main()"
IMPATIENT = f"from thems_jobs.jobs import alert; alert.RESTART_GRACE_S = 1.0; {MAIN}"
# A run waits only five seconds for its maintenance window. On a busy computer, Zabbix can take longer.
PATIENT = f"from thems_jobs.ops.monitoring import maintenance; maintenance.START_TIMEOUT_S = 60.0; {MAIN}"
RECORD = 9000


class Site:
    """An existing Zabbix server behind HTTPS, and a platform that it monitors."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.layout = folder, LabLayout(folder / "lab")
        (folder / "of-zabbix").mkdir()
        self.zabbix = Zabbix(folder / "of-zabbix")
        self.asked: Callable[[str, Any], None] = lambda *_: None  # called before each request is forwarded
        self._door = self._open_door()
        self.run("lab", "up", "--simulated")
        sync_templates(Client("Zabbix", partial(HTTPConnection, "127.0.0.1", self.zabbix.port), self._write_settings()))
        self.run("template", "build", "--yes")
        self.run("provision", "--yes")

    def _open_door(self) -> ThreadingHTTPServer:
        site = self

        class Passes(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                asked = json.loads(body)
                site.asked(asked["method"], asked["params"])
                headers = {name: self.headers[name] for name in ("Content-Type", "Authorization")}
                try:
                    said = requests.post(site.zabbix.url, body, headers=headers, timeout=60)
                except requests.ConnectionError:  # Zabbix is down
                    self.send_error(503)
                    return
                self.send_response(said.status_code)
                self.end_headers()
                self.wfile.write(said.content)

            def log_message(self, *_: object) -> None:
                """Suppress the request log."""

        authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        authority.issue_cert("127.0.0.1").configure_cert(context)
        authority.cert_pem.write_to_path(self.folder / "zabbix-ca.pem")
        door = ThreadingHTTPServer(("127.0.0.1", 0), Passes)
        door.socket = context.wrap_socket(door.socket, server_side=True)
        Thread(target=door.serve_forever, daemon=True).start()
        return door

    def _write_settings(self) -> str:
        """Add Zabbix to the platform file, and return its API token."""
        (made,) = self.zabbix.ask("token.create", name="jobs", userid="1")["tokenids"]
        secrets = {"key": "a long random text", "token": self.zabbix.ask("token.generate", made)[0]["token"]}
        for name, text in secrets.items():
            (self.folder / name).write_text(text)
            (self.folder / name).chmod(0o600)
        with self.layout.platform.open("a") as file:
            file.write(
                f"\nzabbix:\n  url: https://127.0.0.1:{self._door.server_port}\n  key_file: {self.folder}/key\n"
                f"  token_file: {self.folder}/token\n  ca_file: {self.folder}/zabbix-ca.pem\n"
            )
        return secrets["token"]

    def start(self, *arguments: str, program: str = MAIN) -> "subprocess.Popen[str]":
        """Start thems-jobs on this platform."""
        files = {"THEMS_LAB_DIR": str(self.layout.directory), "THEMS_PLATFORM": str(self.layout.platform)}
        return subprocess.Popen(
            [sys.executable, "-c", program, *arguments],
            env={**os.environ, **files},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def run(self, *arguments: str, exit_code: int = 0, program: str = MAIN) -> str:
        """Run thems-jobs on this platform; return what it printed, in one line."""
        process = self.start(*arguments, program=program)
        said, _ = process.communicate(timeout=120)
        assert process.returncode == exit_code, said
        return " ".join(said.split())

    def take_lease(self, work: str) -> None:
        """Write a lease for this command into the record, as another run would."""
        client = RootClient(self.layout, self.layout.endpoint.read_text().strip())
        (node,) = [vm["node"] for vm in client.call("GET", "/cluster/resources", type="vm") if vm["vmid"] == RECORD]
        known = read(client.call("GET", f"/nodes/{node}/qemu/{RECORD}/config")["description"], "pretend")
        lease = Lease("token", "anna", time.time() + 600, work=work)
        text = write(replace(known, lease=lease), "pretend")
        client.call("PUT", f"/nodes/{node}/qemu/{RECORD}/config", description=text)

    @property
    def serving(self) -> set[str]:
        """The VMs that are tagged as serving."""
        client = RootClient(self.layout, self.layout.endpoint.read_text().strip())
        vms = client.call("GET", "/cluster/resources", type="vm")
        found = [vm for vm in vms if "phase-serving" in vm.get("tags", "")]
        names = [client.call("GET", f"/nodes/{vm['node']}/qemu/{vm['vmid']}/config")["name"] for vm in found]
        return {name.removeprefix("pretend-") for name in names}

    @property
    def hosts(self) -> set[str]:
        """The VMs that have a host in Zabbix."""
        ours = self.zabbix.ask("host.get", output=["host"], tags=[{"tag": "thems-jobs", "value": "pretend"}])
        return {host["host"].removeprefix("pretend-") for host in ours} - {"pretend"}

    @property
    def announced(self) -> dict[str, int]:
        """The hosts in a maintenance window, each with the window's end."""
        works = self.zabbix.ask("maintenance.get", output=["active_till"], selectHosts=["host"])
        return {host["host"]: int(work["active_till"]) for work in works for host in work["hosts"]}

    def close(self) -> None:
        self.run("lab", "down")
        self.zabbix.stop()
        self._door.shutdown()


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    site = Site(tmp_path_factory.mktemp("site"))
    yield site
    site.close()


def test_a_maintenance_window_opens_before_the_work_and_closes_with_the_run(site: Site) -> None:
    assert site.hosts == site.serving == {"balancer-1", "balancer-2", "web-1", "web-2"}
    served = list[bool]()

    def asked(method: str, parameters: Any) -> None:
        if method.startswith("maintenance.") and "hosts" in parameters and parameters["hosts"]:
            served.append("web-1" in site.serving)

    site.asked = asked
    site.run("provision", "--replace", "pretend-web-1", "--yes", program=PATIENT)
    assert served[0], "the work began before the maintenance window"
    assert site.announced == {}
    assert site.hosts == site.serving == {"balancer-1", "balancer-2", "web-2", "web-3"}


def test_the_maintenance_window_of_a_killed_run_expires(site: Site) -> None:
    (host,) = site.zabbix.ask("host.get", output=["hostid"], filter={"host": "pretend-web-2"})

    def kill_before_the_work(method: str, parameters: Any) -> None:
        if method.startswith("maintenance.") and "hosts" in parameters and host in parameters["hosts"]:
            run.kill()

    site.asked = kill_before_the_work
    run = site.start("provision", "--replace", "pretend-web-2", "--yes")
    output, _ = run.communicate(timeout=120)
    assert run.returncode == -signal.SIGKILL, output
    eventually(lambda: site.announced.get("pretend-web-2"), "no maintenance window opens", 60)
    assert time.time() < site.announced["pretend-web-2"] <= time.time() + 360


def test_scaling_does_not_wait_for_a_zabbix_that_is_down(site: Site) -> None:
    site.zabbix.stop("pages")
    said = site.run("scale", "--tier", "web=4", "--event", "show", "--until", "3 hours", "--yes")
    assert "Zabbix is not updated yet" in said
    site.zabbix.start()
    assert site.hosts != site.serving
    site.run("scale", "--end", "show", "--yes")
    assert site.hosts == site.serving


def test_zabbix_sync_fails_when_zabbix_is_down_even_while_other_vms_are_upgraded(site: Site) -> None:
    site.zabbix.stop("pages")
    said = site.run("zabbix-sync", exit_code=6, program=IMPATIENT)
    assert "Alerts are not being delivered: https://127.0.0.1" in said
    assert "it returned 503 for template.get. To troubleshoot alerting, see docs/how-to/monitoring.md" in said
    site.take_lease("os-upgrade")
    assert "Alerts are not being delivered" in site.run("zabbix-sync", exit_code=6, program=IMPATIENT)
