"""A response with a wrong type, a null, a missing key or invalid JSON is an error that names the call.

Proxmox has test_proxmox_contract.py. Here, services are one HTTP server with a given body, and VMs are a fake `ssh`.
"""

import json
import os
import threading
from collections.abc import Callable, Iterator
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from pydantic import TypeAdapter

from tests.support.shapes import check_types, damage
from thems_jobs.clients import certificates, edge_machines, telegram
from thems_jobs.clients.advisories import VulnerabilityFeed
from thems_jobs.clients.galera_machines import GaleraMachines
from thems_jobs.clients.haproxy import Balancers
from thems_jobs.clients.jenkins import Jenkins
from thems_jobs.clients.packages import MachinePackages
from thems_jobs.clients.s3 import Objects
from thems_jobs.clients.ssh import Ssh
from thems_jobs.clients.store_machines import StoreMachines
from thems_jobs.clients.victorialogs import Logs
from thems_jobs.clients.web_releases import WebReleases
from thems_jobs.clients.wordpress_org import WordPressOrg
from thems_jobs.clients.zabbix import Zabbix
from thems_jobs.core.facts import Unknown
from thems_jobs.core.machines.disk_usage import find_early_warnings
from thems_jobs.core.machines.packages import Packages
from thems_jobs.core.roles.store import StoreNode
from thems_jobs.core.schema.shop import VulnerabilityFeedConfig
from thems_jobs.core.schema.store import Store
from thems_jobs.core.shop.manifest import CORE
from thems_jobs.errors import ThemsError, Transient, Unreachable

VM = ("shop-web-1", "192.0.2.1")


class Service(ThreadingHTTPServer):
    """Responds to each request with 200 and `body`."""

    body = b""

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.server_port}"


class Handler(BaseHTTPRequestHandler):
    server: Service

    def respond(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(200)
        self.send_header("X-Jenkins", "2.568.1")
        self.send_header("Content-Length", str(len(self.server.body)))
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else self.server.body)

    do_GET = do_HEAD = do_POST = respond  # noqa: N815

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002
        """Keep the test's output clean."""


@pytest.fixture
def service() -> Iterator[Service]:
    with Service(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def ssh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Ssh]:
    """A client for which each command prints the file `output` in tmp_path."""
    (tmp_path / "ssh").write_text(f"#!/bin/sh\nexec cat '{tmp_path}/output'\n")
    (tmp_path / "ssh").chmod(0o755)
    (tmp_path / "key").touch()
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    client = Ssh("thems", tmp_path / "key", tmp_path)
    client.trust_host_keys({VM[1]: "ssh-ed25519 AAAA"})
    yield client
    client.close()


def collect_errors(valid: object, send: Callable[[bytes], object], use: Callable[[], object]) -> list[ThemsError]:
    """Use a client with a valid response, then with each damaged one; return its errors. Other exceptions pass."""
    send(json.dumps(valid).encode())
    use()
    errors = []
    for body in [b"<html>Sign in</html>", *(json.dumps(damaged).encode() for _, damaged in damage(valid))]:
        send(body)
        try:
            use()
        except ThemsError as error:
            errors.append(error)
    return errors


def check_named(errors: list[ThemsError], call: str) -> None:
    details = [error.detail for error in errors if error.reference == "unexpected-response"]
    assert details
    assert [detail for detail in details if call not in detail] == []


def connect_zabbix(service: Service) -> Zabbix:
    return Zabbix("Zabbix", lambda: HTTPConnection("127.0.0.1", service.server_port), "token")


HOST = {"hostid": "1", "host": "a", "tags": [{"tag": "vmid", "value": "7"}], "interfaces": [{"ip": "192.0.2.1"}]}
HOST["parentTemplates"] = [{"host": "b"}]
PLUGIN = {"version": "2.0", "download_link": "https://example.org/2.zip", "versions": {"1.0": "https://example.org/1"}}
SERVICES: list[tuple[str, object, Callable[[Service], object]]] = [
    ("host.get", {"result": [HOST]}, lambda s: connect_zabbix(s).list_hosts("shop", ["a"])),
    ("host.get", {"result": []}, lambda s: connect_zabbix(s).start_maintenance("shop", ["a"], 0)),
    (
        "template.get",
        {"result": [{"host": "a", "vendor_version": "1"}]},
        lambda s: connect_zabbix(s).fetch_template_versions(["a"]),
    ),
    ("history.push", {"result": {"data": [{"itemid": "1"}]}}, lambda s: connect_zabbix(s).push("a", [("key", "1")])),
    (
        "maintenance.get",
        {"result": [{"maintenanceid": "1", "active_till": "9"}]},
        lambda s: connect_zabbix(s).delete_expired_maintenances("shop", 0),
    ),
    ("/me/api/json", {"id": "thems"}, lambda s: connect_jenkins(s).fetch_user_id()),
    ("/job/shop/api/json", {"jobs": [{"name": "backup"}]}, lambda s: connect_jenkins(s).list_jobs("shop")),
    ("plugin_information for hats", PLUGIN, lambda s: WordPressOrg(s.url, s.url, 0).list_versions("plugins/hats")),
    ("stable-check", {"6.8": "latest"}, lambda s: WordPressOrg(s.url, s.url, 0).list_versions(CORE)),
]


def connect_jenkins(service: Service) -> Jenkins:
    jenkins = Jenkins(service.url, "thems", "token")
    jenkins._api.crumb = False  # this server has no crumb issuer
    return jenkins


@pytest.mark.parametrize(("call", "valid", "use"), SERVICES, ids=[case[0] for case in SERVICES])
def test_a_service(call: str, valid: object, use: Callable[[Service], object], service: Service) -> None:
    check_named(collect_errors(valid, lambda body: setattr(service, "body", body), lambda: use(service)), call)


@pytest.mark.parametrize("body", [b"null", b"[]", b'{"1": {"title": "XSS", "software": null}}'])
def test_an_unexpected_vulnerability_feed_does_not_count_as_empty(
    body: bytes, service: Service, tmp_path: Path
) -> None:
    known, service.body = VulnerabilityFeed(VulnerabilityFeedConfig(service.url), tmp_path), body
    with pytest.raises(Unreachable, match="unexpected response to GET of the vulnerability feed"):
        known.refresh()
    assert known.get_age_s() == float("inf")


@pytest.mark.parametrize("body", [b"null", b'{"ok": true}', b'{"ok": true, "result": []}'])
def test_telegram(body: bytes, service: Service) -> None:
    service.body = body
    with pytest.raises(Unreachable, match=r"unexpected response to .*getMe"):
        telegram.check(service.url, 1, "123456:secret")


def test_s3(service: Service, tmp_path: Path) -> None:
    (tmp_path / "key").write_text("secret")
    service.body = b"Sign in first"
    with pytest.raises(Transient, match="bucket uploads: its objects cannot be listed"):
        Objects(Store(str(tmp_path / "key")), "uploads", [service.url]).list_sizes("")


@pytest.mark.parametrize("day", ["0000-13-45", "0001-01-01"])
def test_an_impossible_expiry_date_of_a_jenkins_token_is_ignored(service: Service, day: str) -> None:
    service.body = f'<b class="token-name">jobs</b><i class="token-creation">{day}</i>'.encode()
    assert connect_jenkins(service).fetch_token_expiries() == {}


UPDATE = {"installed": "1", "version": "2", "security": True, "since": 1.0}
PACKAGES = {"release": "13", "installed": {"php": "1"}, "broken": [], "pending": {"php": UPDATE}, "refreshed_at": 1.0}
HOLDER = {"members": ["a"], "copies": {"1": 2}, **dict.fromkeys(("joined", "ready", "leaving", "empty", "data"), True)}
STANDING = {"running": True, "uuid": "u", "seqno": 1, "view": "", "emptied": {"copy": "a", "at": 1}}
UPGRADED = {"changed": {"php": ["1", "2"]}, "lost": [], "set_aside": [], "restart": False}
NO_FILE: Any = ""
SCRIPTS: list[tuple[str, object, Callable[[Ssh], object]]] = [
    ("thems-packages show", PACKAGES, lambda s: check_types(MachinePackages(s).show(*VM), TypeAdapter(Packages))),
    (
        "thems-packages template",
        {"release": "13", "packages": {"php": {"version": "1"}}},
        lambda s: MachinePackages(s).template(*VM),
    ),
    ("thems-packages revert", UPGRADED, lambda s: MachinePackages(s).revert(*VM)),
    ("thems-store show", HOLDER, lambda s: check_types(StoreMachines(s).fetch_state(*VM), TypeAdapter(StoreNode))),
    ("thems-release show", {"current": "a", "kept": ["a"]}, lambda s: WebReleases(s).fetch_state(*VM)),
    ("thems-release changes", {"changes": []}, lambda s: WebReleases(s).list_modified_files(*VM)),
    ("thems-release mails", {"waiting": 1, "since": 1, "why": ""}, lambda s: WebReleases(s).fetch_mail_queue(*VM)),
    ("thems-release payments", {"orders": 1, "since": 1}, lambda s: WebReleases(s).fetch_stuck_payments(*VM)),
    ("thems-release attempt", {"locked_s": 1}, lambda s: WebReleases(s).serve_staging(*VM, "a", {})["locked_s"] + 1),
    (
        "thems-release inspect",
        {"writes": [["plugins/a", "a", "file"]], "pages": {"/": [200, [["Vary", "*"]]]}},
        lambda s: WebReleases(s).inspect_staging(*VM),
    ),
    ("thems-release migrate", {"php": "8.4"}, lambda s: WebReleases(s).migrate(*VM, "a", {})["php"]),
    ("thems-galera show", STANDING, lambda s: GaleraMachines(s).fetch_state(*VM)),
    ("thems-galera prove", {"bad": [], "tables": 3}, lambda s: GaleraMachines(s).verify_backup(*VM, NO_FILE)),
    (
        "thems-galera lend",
        {"address": "a", "password": "b"},
        lambda s: GaleraMachines(s).start_staging_database(*VM, "shop", NO_FILE),
    ),
    ("/select/logsql/query", {"_msg": "text"}, lambda s: Logs(s, *VM).find("*")),
]


@pytest.mark.parametrize(("call", "valid", "use"), SCRIPTS, ids=[case[0] for case in SCRIPTS])
def test_a_script_on_a_vm(call: str, valid: object, use: Callable[[Ssh], object], ssh: Ssh, tmp_path: Path) -> None:
    check_named(collect_errors(valid, (tmp_path / "output").write_bytes, lambda: use(ssh)), call)


def test_a_load_balancer_with_an_unexpected_response_is_unknown(ssh: Ssh, tmp_path: Path) -> None:
    (tmp_path / "output").write_text('{"frontend": {}, "servers": null}')
    hosts = dict([VM])
    for call, seen in (
        ("show", Balancers(ssh).fetch_states(hosts)),
        ("forget", Balancers(ssh).purge(hosts, "a", [], [])),
    ):
        assert isinstance(seen[VM[0]], Unknown)
        assert f" {call}: " in repr(seen[VM[0]])


def test_text_from_a_vm(ssh: Ssh, tmp_path: Path) -> None:
    text = "no certificate\nhome slow\nrelease \n"
    (tmp_path / "output").write_text(text)
    with pytest.raises(ThemsError, match="unexpected response to the query for its certificates"):
        certificates.fetch_earliest_expiry(ssh, VM[1])
    with pytest.raises(ThemsError, match="unexpected response to the status query"):
        edge_machines.fetch_state(ssh, *VM)
    assert find_early_warnings(text, 0) == {}
