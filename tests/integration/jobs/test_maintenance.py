"""Runs and the real API of Zabbix: what is worked on is announced first, and machines are known as they come and go.

The machines are pretended, so a run takes seconds.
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
HURRIES = f"from thems_jobs.jobs import alert; alert.STEADY_S = 1.0; {MAIN}"
RECORD = 9000


class House:
    """A house with a Zabbix, behind HTTPS, and a platform that it watches."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.layout = folder, LabLayout(folder / "lab")
        (folder / "of-zabbix").mkdir()
        self.zabbix = Zabbix(folder / "of-zabbix")
        self.asked: Callable[[str, Any], None] = lambda *_: None  # is told of each request before Zabbix
        self._door = self._open_door()
        self.run("lab", "up", "--pretended")
        sync_templates(Client("Zabbix", partial(HTTPConnection, "127.0.0.1", self.zabbix.port), self._write_settings()))
        self.run("template", "build", "--yes")
        self.run("provision", "--yes")

    def _open_door(self) -> ThreadingHTTPServer:
        house = self

        class Passes(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                asked = json.loads(body)
                house.asked(asked["method"], asked["params"])
                headers = {name: self.headers[name] for name in ("Content-Type", "Authorization")}
                try:
                    said = requests.post(house.zabbix.url, body, headers=headers, timeout=60)
                except requests.ConnectionError:  # it is away
                    self.send_error(503)
                    return
                self.send_response(said.status_code)
                self.end_headers()
                self.wfile.write(said.content)

            def log_message(self, *_: object) -> None:
                """Say nothing."""

        authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        authority.issue_cert("127.0.0.1").configure_cert(context)
        authority.cert_pem.write_to_path(self.folder / "zabbix-ca.pem")
        door = ThreadingHTTPServer(("127.0.0.1", 0), Passes)
        door.socket = context.wrap_socket(door.socket, server_side=True)
        Thread(target=door.serve_forever, daemon=True).start()
        return door

    def _write_settings(self) -> str:
        """Have the platform file name the Zabbix, and return the token for it."""
        (made,) = self.zabbix.ask("token.create", name="jobs", userid="1")["tokenids"]
        secrets = {"key": "a long random text", "token": self.zabbix.ask("token.generate", made)[0]["token"]}
        for name, text in secrets.items():
            (self.folder / name).write_text(text)
            (self.folder / name).chmod(0o600)
        with self.layout.platform.open("a") as file:
            file.write(
                f"\nzabbix:\n  address: https://127.0.0.1:{self._door.server_port}\n  key_file: {self.folder}/key\n"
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
        """Let somebody be at work."""
        client = RootClient(self.layout, self.layout.endpoint.read_text().strip())
        (node,) = [vm["node"] for vm in client.call("GET", "/cluster/resources", type="vm") if vm["vmid"] == RECORD]
        known = read(client.call("GET", f"/nodes/{node}/qemu/{RECORD}/config")["description"], "pretend")
        lease = Lease("token", "anna", time.time() + 600, work=work)
        text = write(replace(known, lease=lease), "pretend")
        client.call("PUT", f"/nodes/{node}/qemu/{RECORD}/config", description=text)

    @property
    def serving(self) -> set[str]:
        """The machines that serve now, as their tags say it."""
        client = RootClient(self.layout, self.layout.endpoint.read_text().strip())
        vms = client.call("GET", "/cluster/resources", type="vm")
        found = [vm for vm in vms if "phase-serving" in vm.get("tags", "")]
        names = [client.call("GET", f"/nodes/{vm['node']}/qemu/{vm['vmid']}/config")["name"] for vm in found]
        return {name.removeprefix("pretend-") for name in names}

    @property
    def hosts(self) -> set[str]:
        """The machines that Zabbix has a host for."""
        ours = self.zabbix.ask("host.get", output=["host"], tags=[{"tag": "thems-jobs", "value": "pretend"}])
        return {host["host"].removeprefix("pretend-") for host in ours} - {"pretend"}

    @property
    def announced(self) -> dict[str, int]:
        """The machines that are worked on, and when that ends at the latest."""
        works = self.zabbix.ask("maintenance.get", output=["active_till"], selectHosts=["host"])
        return {host["host"]: int(work["active_till"]) for work in works for host in work["hosts"]}

    def close(self) -> None:
        self.run("lab", "down")
        self.zabbix.stop()
        self._door.shutdown()


@pytest.fixture(scope="module")
def house(tmp_path_factory: pytest.TempPathFactory) -> Iterator[House]:
    house = House(tmp_path_factory.mktemp("house"))
    yield house
    house.close()


def test_work_is_announced_before_it_begins_and_ends_with_the_run(house: House) -> None:
    assert house.hosts == house.serving == {"balancer-1", "balancer-2", "web-1", "web-2"}
    served = list[bool]()

    def asked(method: str, parameters: Any) -> None:
        if method.startswith("maintenance.") and "hosts" in parameters and parameters["hosts"]:
            served.append("web-1" in house.serving)

    house.asked = asked
    house.run("provision", "--replace", "pretend-web-1", "--yes")
    assert served[0], "it was worked on before anybody knew"
    assert house.announced == {}
    assert house.hosts == house.serving == {"balancer-1", "balancer-2", "web-2", "web-3"}


def test_the_announcement_of_a_run_that_dies_ends_by_itself(house: House) -> None:
    run = house.start("provision", "--replace", "pretend-web-2", "--yes")
    eventually(lambda: house.announced.get("pretend-web-2"), "nothing is announced", 60)
    run.send_signal(signal.SIGKILL)
    run.communicate()
    assert time.time() < house.announced["pretend-web-2"] <= time.time() + 360


def test_events_do_not_wait_for_a_zabbix_that_is_away(house: House) -> None:
    house.zabbix.stop("pages")
    said = house.run("scale", "--tier", "web=4", "--event", "show", "--until", "3 hours", "--yes")
    assert "Zabbix does not know of the changes yet" in said
    house.zabbix.start()
    assert house.hosts != house.serving
    house.run("scale", "--end", "show", "--yes")
    assert house.hosts == house.serving


def test_jenkins_turns_red_when_zabbix_is_dead_but_not_while_that_is_upgraded(house: House) -> None:
    house.zabbix.stop("pages")
    said = house.run("zabbix-sync", exit_code=6, program=HURRIES)
    assert "Nobody hears of problems: https://127.0.0.1" in said
    assert "it answers 503 to template.get. docs/monitoring.md says what to do" in said
    house.take_lease("os-upgrade monitor")
    assert "An OS upgrade is at work. Until it is over: " in house.run("zabbix-sync", program=HURRIES)
