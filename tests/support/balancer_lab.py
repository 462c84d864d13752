"""A real HAProxy on loopback with the roles' configuration, and fake backends."""

import http.server
import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import parse_qs, urlsplit

import jinja2
import requests
import yaml

from tests.support.ports import free_port
from tests.support.vm_programs import find_program
from tests.support.waiting import eventually
from thems_jobs.clients.haproxy import Balancers
from thems_jobs.clients.ssh import Ssh

ROLES = Path(__file__).parents[2] / "resources" / "ansible" / "roles"
ANNAS_KEY, ANNAS_COOKIE = "Basic YW5uYTpzZWNyZXQ=", "wordpress_logged_in_1f=anna%7C1799999999%7Csecret"
PROGRAM = find_program("thems-balancer")


class WebMachine:
    """A fake web server that responds with its name and counts requests other than health checks.

    /slow?seconds=S takes S seconds, /broken returns 500, /missing 404, /picture an image, /long 200 kB, and /headers
    the request headers. POST bodies are echoed; /guess counts as a failed login. Only anna's cookie and key are valid.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self.asked = 0
        self.slow = 0  # slow requests in progress
        self._held = threading.Lock()
        machine = self

        class Answer(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                url = urlsplit(self.path)
                if url.path != "/healthz":
                    machine.asked += 1
                if url.path == "/slow":
                    machine.slow += 1
                    time.sleep(float(parse_qs(url.query)["seconds"][0]))
                    with machine._held:
                        machine.slow -= 1
                body = {"/headers": str(self.headers), "/long": "x" * 200_000}.get(url.path, machine.name).encode()
                self.send_response({"/broken": 500, "/missing": 404}.get(url.path, self.status()))
                self.send_header("Content-Type", "image/png" if url.path == "/picture" else "text/html")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def do_POST(self) -> None:
                machine.asked += 1
                body = self.rfile.read(int(self.headers["Content-Length"]))
                self.send_response(self.status())
                if urlsplit(self.path).path == "/guess":
                    self.send_header("X-Costly", "login")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def status(self) -> int:
                return 401 if self.headers.get("Authorization", ANNAS_KEY) != ANNAS_KEY else 200

            def end_headers(self) -> None:
                if self.headers.get("Authorization") == ANNAS_KEY or ANNAS_COOKIE in self.headers.get("Cookie", ""):
                    self.send_header("X-Known", "1")
                super().end_headers()

            def log_message(self, *args: object) -> None:
                pass

        class Server(http.server.ThreadingHTTPServer):
            daemon_threads = True
            request_queue_size = 128

            def handle_error(self, *connection: Any) -> None:
                if not isinstance(sys.exception(), ConnectionResetError):  # HAProxy ends health checks with a reset
                    super().handle_error(*connection)

        self._server = Server(("127.0.0.1", 0), Answer)
        self.address = f"127.0.0.1:{self._server.server_port}"
        threading.Thread(target=self._server.serve_forever, daemon=True).start()

    def hold_slow_requests(self) -> AbstractContextManager[bool]:
        """Return a context in which no slow request ends, however long a busy host takes for the test's steps."""
        return self._held

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()


class BalancerLab:
    """HAProxy in master-worker mode and `thems-balancer`, configured as by the role `balancer` or `proxy`."""

    def __init__(
        self, folder: Path, server_options: str | None = None, role: str = "balancer", address: str = "127.0.0.1",
        **more: object,
    ) -> None:  # fmt: skip
        self.folder, self.address = folder, address
        self.port, self.health_port = free_port(), free_port()
        variables = {
            **role_defaults("haproxy"), **role_defaults(role),
            f"{role}_port": self.port, f"{role}_health_port": self.health_port,
            "balancer_texts": ROLES / "balancer" / "files", "balancer_purge_port": free_port(),
            "balancer_web_port": free_port(),
            "balancer_https_flag_file": folder / "speaks", **more,
        }  # fmt: skip
        certified = Path(variables.get("balancer_certificates", folder), "shop.pem").exists()
        (folder / "speaks").write_text("https\n" if certified else "")
        variables["haproxy_server_options"] = variables[f"{role}_check"] if server_options is None else server_options
        if role == "proxy":
            variables |= {"haproxy_mode": "tcp", "haproxy_frontend": "database", "haproxy_backend": "members"}
        self.config = folder / "haproxy.cfg"
        self.config.write_text(unprivileged(render(role, "haproxy.cfg.j2", variables), address))
        self.servers = folder / "servers.cfg"
        self.master_socket = folder / "master"
        settings = json.loads(render("haproxy", "settings.json.j2", variables))
        settings |= {
            "config": str(self.config), "servers": str(self.servers),
            "master_socket": str(self.master_socket), "lock": str(folder / "lock"),
        }  # fmt: skip
        self.settings = folder / "settings.json"
        self.settings.write_text(json.dumps(settings))
        if role == "balancer":
            memory = json.loads(render(role, "cache-purge.json.j2", variables)) | {"address": address}
            (folder / "memory.json").write_text(json.dumps(memory))
        assert self.run("create").returncode == 0
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        self.process = subprocess.Popen(
            ["haproxy", "-W", "-f", self.config, "-f", self.servers, "-S", self.master_socket],
            stdout=(self.folder / "haproxy.log").open("ab"), stderr=subprocess.STDOUT,
        )  # fmt: skip
        eventually(lambda: self.show()["haproxy"] == "running", "haproxy did not start", within_s=10)

    def stop(self) -> None:
        if self.process:
            self.process.terminate()
            self.process.wait(10)
            self.process = None

    def reload(self) -> None:
        assert self.process
        self.process.send_signal(signal.SIGUSR2)

    def start_program(self, *arguments: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [sys.executable, PROGRAM, "--settings", self.settings, *arguments],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
        )  # fmt: skip

    def run(self, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        process = self.start_program(*arguments)
        output, error = process.communicate(stdin, timeout=60)
        return subprocess.CompletedProcess(arguments, process.returncode, output, error)

    def show(self) -> dict[str, Any]:
        done = self.run("show")
        assert done.returncode == 0, done.stderr
        shown: dict[str, Any] = json.loads(done.stdout)
        return shown

    def apply(self, servers: Mapping[str, tuple[str, int]], expect: str | None = None) -> dict[str, Any]:
        done = self.run("apply", "--expect", expect or self.show()["generation"], stdin=as_list(servers))
        assert done.returncode == 0, done.stderr
        shown: dict[str, Any] = json.loads(done.stdout)
        return shown

    def put_up(self, servers: Mapping[str, tuple[str, int]]) -> dict[str, Any]:
        """Apply a backend list, and wait until all its servers pass their health checks."""
        self.apply(servers)
        return eventually(self._all_up, "servers are not up", within_s=15)

    def _all_up(self) -> dict[str, Any] | None:
        shown = self.show()
        return shown if all(server["state"] == "up" for server in shown["servers"].values()) else None


class Remembers(Protocol):
    """A host with a page cache. Its purge settings are in memory.json in `folder`."""

    folder: Path
    address: str


def log_in_to(balancers: Sequence[Remembers], bin_folder: Path) -> Balancers:
    """Return a client for load balancers and edges. A fake ssh selects each one's cache by its IP address."""
    script = bin_folder / "ssh"
    folders = "".join(f" *@{balancer.address}) folder={balancer.folder};;" for balancer in balancers)
    program = f'{sys.executable} {find_program("thems-memory")} --settings "$folder/memory.json" "${{word##* }}"'
    script.write_text(f'#!/bin/sh\nfor word; do case "$word" in{folders} esac; done\nexec {program}\n')
    script.chmod(0o755)
    (bin_folder / "key").touch()
    ssh = Ssh("thems", bin_folder / "key", bin_folder)
    ssh.trust_host_keys({balancer.address: "ssh-ed25519 AAAA" for balancer in balancers})
    return Balancers(ssh)


def as_list(servers: Mapping[str, tuple[str, int]]) -> str:
    return json.dumps({"servers": {name: {"address": a, "weight": w} for name, (a, w) in servers.items()}})


def role_defaults(role: str) -> dict[str, Any]:
    defaults: dict[str, Any] = yaml.safe_load((ROLES / role / "defaults" / "main.yml").read_text())
    return defaults


def render(role: str, template: str, variables: Mapping[str, Any]) -> str:
    environment = jinja2.Environment(  # noqa: S701 - no HTML
        undefined=jinja2.StrictUndefined, trim_blocks=True, keep_trailing_newline=True,
        loader=jinja2.FileSystemLoader(ROLES / role / "templates"),
    )  # fmt: skip
    environment.filters["to_json"] = json.dumps
    return environment.get_template(template).render({**variables, "ansible_managed": "a test"})


def unprivileged(config: str, address: str) -> str:
    """Return the role's haproxy.cfg without directives that need root, bound to one loopback address."""
    config = re.sub(r"^    (log /dev/log|chroot|user|group|stats socket) .*\n", "", config, flags=re.MULTILINE)
    config = re.sub(r"^    log global\n", "", config, flags=re.MULTILINE)
    return config.replace("bind :", f"bind {address}:")


def write_nginx_config(path: Path, text: str) -> None:
    """Write a role's nginx.conf for a test: nginx keeps the test's user and creates nothing in /var/lib/nginx."""
    folders = "".join(f"    {module}_temp_path {path.parent / module};\n" for module in ("fastcgi", "scgi", "uwsgi"))
    text = text.replace("user www-data;", "user root;" if os.geteuid() == 0 else "")
    path.write_text(text.replace("\nhttp {\n", "\nhttp {\n" + folders))


@contextmanager
def run_purger(folder: Path | str, port: int) -> Iterator[subprocess.Popen[bytes]]:
    """Run thems-purge for a page cache. It reads the purge log at a local port."""
    url = f"http://127.0.0.1:{port}/thems-purges"
    with subprocess.Popen([sys.executable, find_program("thems-purge"), folder, url]) as purger:
        try:
            yield purger
        finally:
            purger.kill()


def start_page_cache(folder: Path, variables: Mapping[str, Any]) -> subprocess.Popen[bytes]:
    """Start a load balancer's nginx, and wait until it responds.

    Start HAProxy afterwards: if its first health check fails, requests bypass the cache for two seconds.
    """
    config = folder / "nginx.conf"
    write_nginx_config(config, render("balancer", "nginx.conf.j2", {**role_defaults("balancer"), **variables}))
    nginx = subprocess.Popen(["nginx", "-c", config, "-e", "stderr", "-g", "daemon off;"])
    health_check = f"http://127.0.0.1:{variables['balancer_cache_port']}/alive"
    eventually(lambda: requests.get(health_check, timeout=5).ok, "nginx did not start", within_s=30)
    return nginx
