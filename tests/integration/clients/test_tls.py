"""Every TLS client accepts a CA without keyUsage, and still verifies chain and host name.

Only Python 3.13 and later reject such a CA by default, so `make test` also runs these tests there.
"""

import re
import ssl
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any, cast

import pytest
import trustme
from cryptography import x509

from tests.support.mysql_wire import open_wires
from tests.support.ports import free_port
from tests.support.smtp_relay import Relay, smtp_relay
from thems_jobs import resources
from thems_jobs.clients import notifications, telegram
from thems_jobs.clients.acme import request_certificate
from thems_jobs.clients.advisories import VulnerabilityFeed
from thems_jobs.clients.jenkins import Jenkins
from thems_jobs.clients.mail_relay import check_relay
from thems_jobs.clients.mysql.connection import open_session, read_account
from thems_jobs.clients.proxmox.connection import connect_with_token
from thems_jobs.clients.s3 import contract
from thems_jobs.clients.s3.connection import connect, translate_s3_errors
from thems_jobs.clients.wordpress_org import WordPressOrg
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.schema.platform import AcmeConfig, ProxmoxConfig
from thems_jobs.core.schema.shop import VulnerabilityFeedConfig
from thems_jobs.core.schema.store import Store
from thems_jobs.core.schema.zabbix import ZabbixConfig
from thems_jobs.errors import ThemsError, Unreachable
from thems_jobs.ops.monitoring.zabbix import open_zabbix
from thems_jobs.tls import create_context
from thems_vm.monitoring.watchdog import send_email

pytestmark = pytest.mark.python313

CHECKOUT = resources.find_resource().parent
NEW_CA = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=old"
Client = Callable[[str, str | None, Path], object]  # URL, ca_file, a file with a secret


def run_shell(command: str, directory: Path) -> None:
    subprocess.run(["sh", "-ec", f"lab=. name=store; {command}"], cwd=directory, check=True, capture_output=True)


@pytest.fixture
def ca(tmp_path: Path) -> trustme.CA:
    """A CA without keyUsage, as older Proxmox clusters have. Its certificate is in ca.pem."""
    run_shell(f"{NEW_CA} -keyout ca.key -out ca.pem", tmp_path)
    pem = (tmp_path / "ca.pem").read_bytes()
    with pytest.raises(x509.ExtensionNotFound):
        x509.load_pem_x509_certificate(pem).extensions.get_extension_for_class(x509.KeyUsage)
    return trustme.CA.from_pem(pem, (tmp_path / "ca.key").read_bytes())


@pytest.fixture
def secret(tmp_path: Path) -> Path:
    path = tmp_path / "secret"
    path.write_text("secret")
    path.chmod(0o600)
    return path


@contextmanager
def serve_https(certificate: trustme.LeafCert) -> Iterator[tuple[str, list[str]]]:
    """Answer every request with 403. Yield the URL and the list of requested paths."""
    received = list[str]()

    class Handler(BaseHTTPRequestHandler):
        def refuse(self) -> None:
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            received.append(self.path)
            self.send_response(403)
            self.send_header("Content-Length", "0")
            self.end_headers()

        do_GET = do_HEAD = do_POST = do_PUT = do_DELETE = refuse  # noqa: N815 - http.server's names

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    certificate.configure_cert(context)
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"https://127.0.0.1:{server.server_port}", received
        finally:
            server.shutdown()


def call_proxmox(url: str, ca_file: str | None, secret: Path) -> None:
    settings = ProxmoxConfig((url,), "jobs@pve!jobs", str(secret), "shop", 100, ("pve1",), ca_file)
    connect_with_token(settings, secret.parent, 30).try_read("version", 30)


def call_jenkins(url: str, ca_file: str | None, _secret: Path) -> None:
    Jenkins(url, "jobs", "secret", Path(ca_file) if ca_file else None).fetch_user_id()


def call_s3(url: str, ca_file: str | None, secret: Path) -> None:
    with translate_s3_errors("S3", "listing buckets"):
        connect(Store(str(secret), ca_file=ca_file), url).list_buckets()


def call_zabbix(url: str, ca_file: str | None, secret: Path) -> None:
    platform = read_platform(resources.find_resource("platforms", "lab.yaml"), {})
    platform = replace(platform, zabbix=ZabbixConfig(str(secret), url, str(secret), ca_file))
    open_zabbix(platform, cast("Any", None)).call("host.get", {})  # an external Zabbix needs no other client


def call_acme(url: str, ca_file: str | None, secret: Path) -> None:
    request_certificate(AcmeConfig(str(secret.with_name("ca.key")), url, ca_file), ["shop.example"])


WITH_CA_FILE: dict[str, Client] = {
    "proxmox": call_proxmox, "jenkins": call_jenkins, "s3": call_s3, "zabbix": call_zabbix, "acme": call_acme,
}  # fmt: skip
CLIENTS: dict[str, Client] = WITH_CA_FILE | {
    "advisories": lambda url, _, secret: VulnerabilityFeed(VulnerabilityFeedConfig(url), secret.parent).refresh(),
    "wordpress.org": lambda url, *_: WordPressOrg(url, url, pause_s=0).list_versions("core"),
    "thems-alerts": lambda url, *_: telegram.check(url, 1, "123:secret"),
}


def is_accepted(client: str, certificate: trustme.LeafCert, ca_file: Path | None, secret: Path) -> bool:
    """Return whether the client sends a request to a server that has this certificate."""
    with serve_https(certificate) as (url, received), suppress(ThemsError):
        CLIENTS[client](url, str(ca_file) if ca_file else None, secret)
    return bool(received)


@pytest.mark.parametrize("client", WITH_CA_FILE)
def test_ca_file_needs_no_key_usage(client: str, ca: trustme.CA, secret: Path, tmp_path: Path) -> None:
    assert is_accepted(client, ca.issue_cert("127.0.0.1"), tmp_path / "ca.pem", secret)
    assert not is_accepted(client, ca.issue_cert("other.example"), tmp_path / "ca.pem", secret)


@pytest.mark.usefixtures("ca")
@pytest.mark.parametrize("client", WITH_CA_FILE)
def test_with_ca_file_no_other_ca_is_trusted(
    client: str, secret: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    other = trustme.CA()
    other.cert_pem.write_to_path(tmp_path / "other.pem")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "other.pem"))
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(tmp_path / "other.pem"))
    monkeypatch.setattr("requests.adapters.DEFAULT_CA_BUNDLE_PATH", str(tmp_path / "other.pem"))  # certifi's
    assert not is_accepted(client, other.issue_cert("127.0.0.1"), tmp_path / "ca.pem", secret)


@pytest.mark.parametrize("client", CLIENTS)
def test_without_ca_file_the_system_trust_store_is_used(
    client: str, ca: trustme.CA, secret: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))  # where OpenSSL looks for the system's CAs
    assert is_accepted(client, ca.issue_cert("127.0.0.1"), None, secret)
    assert not is_accepted(client, ca.issue_cert("other.example"), None, secret)
    assert not is_accepted(client, trustme.CA().issue_cert("127.0.0.1"), None, secret)


def test_notifications_use_the_documented_variable(
    secret: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Apprise takes no SSL context, so it is the exception in docs/reference/environment.md."""
    private = trustme.CA()
    private.cert_pem.write_to_path(tmp_path / "private.pem")
    with serve_https(private.issue_cert("127.0.0.1")) as (url, received):
        secret.write_text(url.replace("https", "jsons"))
        for variable, requests in (("SSL_CERT_FILE", 0), ("REQUESTS_CA_BUNDLE", 1)):
            monkeypatch.setenv(variable, str(tmp_path / "private.pem"))
            notifications.send(str(secret), "title", "text")
            assert len(received) == requests, variable


def test_a_wrong_host_name_is_one_sentence(ca: trustme.CA, secret: Path, tmp_path: Path) -> None:
    with serve_https(ca.issue_cert("other.example")) as (url, _):
        settings = ProxmoxConfig((url,), "jobs@pve!jobs", str(secret), "shop", 100, ("pve1",), "ca.pem")
        with pytest.raises(Unreachable, match=r"not valid for '127.0.0.1'\. Renew"):
            connect_with_token(settings, tmp_path, 30).write("POST", "pools", {})


def test_anonymous_s3_checks_use_ca_file(ca: trustme.CA, secret: Path, tmp_path: Path) -> None:
    with serve_https(ca.issue_cert("127.0.0.1")) as (url, _):
        store = Store(str(secret), ca_file=str(tmp_path / "ca.pem"))
        place = contract.TestLocation(connect(store, url), create_context(store.ca_file), url, "media")
        assert place.fetch_anonymous_status("GET", "image.jpg") == 403


def test_mysql_ca_needs_no_key_usage(ca: trustme.CA, secret: Path, tmp_path: Path) -> None:
    account = read_account("jobs", 3306, secret, tmp_path / "ca.pem")
    with open_wires(tmp_path) as wires:
        ours, other = (wires.serve(lambda *_: None, {"jobs": "secret"}, by=by) for by in (ca, trustme.CA()))
        with open_session("db-1", ours.address, account, 30):
            pass
        with pytest.raises(Unreachable, match="certificate"), open_session("db-2", other.address, account, 30):
            pass


def test_smtp_ca_needs_no_key_usage(ca: trustme.CA, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    port = free_port()
    settings = {"platform": "shop", "from": "a@example.com", "to": "b@example.com", "user": "shop"}
    with smtp_relay(port, Relay(), authority=ca) as relay:
        assert "login shop accepted" in check_relay(f"localhost:{port}", "shop", "secret")
        send_email(settings | {"relay": f"localhost:{port}", "password": "secret"}, "subject", "text")
    assert len(relay.mails) == 1


def test_documented_commands_create_a_ca_that_passes_strict_verification(tmp_path: Path) -> None:
    pages = [CHECKOUT / "README.md", *CHECKOUT.glob("docs/**/*.md")]
    commands = [found for page in pages for found in re.findall(r"openssl req -x509(?:.*\\\n)*.*", page.read_text())]
    assert commands
    for number, command in enumerate(commands):
        directory = tmp_path / str(number)
        for name in ("secrets", "certs"):  # as after `init`
            (directory / name).mkdir(parents=True)
        run_shell(command, directory)
        (pem,), (key,) = directory.rglob("*.pem"), directory.rglob("*.key")
        usage = x509.load_pem_x509_certificate(pem.read_bytes()).extensions.get_extension_for_class(x509.KeyUsage)
        assert usage.value.key_cert_sign, command
        leaf = trustme.CA.from_pem(pem.read_bytes(), key.read_bytes()).issue_cert("db-1")
        leaf.cert_chain_pems[0].write_to_path(directory / "leaf")
        run_shell(f"openssl verify -x509_strict -CAfile {pem.relative_to(directory)} leaf", directory)
