"""TLS from PHP to a real MariaDB with the role's certificate: what the web server's own scripts accept and reject."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.roles.test_vm_certificate import NEW_KEY, certify
from tests.support.bundled_files import write_bundled_files
from tests.support.mariadb_install import INSTALL_OPTIONS
from tests.support.ports import free_port
from tests.support.waiting import eventually
from thems_jobs import resources

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="gives the key to root's group")

WEB = resources.find_resource("ansible", "roles", "web", "files")
VIP, UNNAMED, PORT = "127.0.0.20", "127.0.0.21", free_port()
# The account requires TLS here, so a login proves that the connection is encrypted.
READY = (
    "CREATE DATABASE shop;\nCREATE TABLE shop.wp_options (option_name TEXT, option_value TEXT);\n"
    "CREATE USER shop IDENTIFIED BY 'secret' REQUIRE SSL;\nGRANT ALL ON shop.* TO shop;\n"
)


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """A running database. Its certificate was first issued without the VIP, as earlier versions did."""
    folder = tmp_path_factory.mktemp("tls")
    for name in ("authority", "other"):
        ca = ["openssl", "req", "-x509", *NEW_KEY, "-days", "2", "-subj", "/CN=database"]
        subprocess.run([*ca, "-keyout", f"{name}.key", "-out", f"{name}.pem"], cwd=folder, check=True)
    (folder / "both.pem").write_text((folder / "other.pem").read_text() + (folder / "authority.pem").read_text())
    certify(folder)
    certify(folder, base_certificate_ips=[VIP, "127.0.0.1"])
    (folder / "ready.sql").write_text(READY)
    where = ["--no-defaults", f"--datadir={folder}/data", f"--tmpdir={folder}", "--user=root"]
    subprocess.run(["mariadb-install-db", *where, *INSTALL_OPTIONS, "--skip-test-db"], check=True, capture_output=True)
    options = [
        f"--ssl-cert={folder}/certificate.pem", f"--ssl-key={folder}/key.pem", f"--ssl-ca={folder}/ca.pem",
        f"--port={PORT}", f"--bind-address=127.0.0.1,{VIP},{UNNAMED}", f"--socket={folder}/socket",
        f"--init-file={folder}/ready.sql", "--skip-name-resolve", f"--log-error={folder}/error.log",
    ]  # fmt: skip
    with subprocess.Popen(["mariadbd", *where, *options]) as server:
        try:
            ping = ["mariadb", "--no-defaults", "--user=root", f"--socket={folder}/socket", "--execute=DO 1"]
            eventually(lambda: server.poll() or subprocess.run(ping, check=False).returncode == 0, "no database", 60)
            assert server.returncode is None, (folder / "error.log").read_text()
            yield folder
        finally:
            server.terminate()


def run_php(settings: Path, *arguments: str | Path) -> str:
    environment = {**os.environ, "THEMS_SITE": str(settings), "TMPDIR": str(settings.parent)}
    return subprocess.run(["php", *arguments], capture_output=True, text=True, env=environment, check=False).stdout


def write_settings(path: Path, host: str, ca_file: Path, password: str = "secret") -> Path:  # noqa: S107
    database = {"address": f"{host}:{PORT}", "name": "shop", "user": "shop", "password": password}
    site = {"address": "http://shop", "key": "long", "database": database | {"ca_file": str(ca_file)}}
    path.write_text(json.dumps(site))
    return path


@pytest.mark.parametrize(
    ("host", "ca", "connects"),
    [
        (VIP, "authority.pem", True),
        ("127.0.0.1", "authority.pem", True),
        (VIP, "both.pem", True),  # during a rotation; both CAs have the same subject
        (UNNAMED, "authority.pem", False),
        (VIP, "other.pem", False),
        (VIP, "missing.pem", False),
    ],
)
def test_every_script_verifies_issuer_and_name(
    folder: Path, tmp_path: Path, host: str, ca: str, connects: bool
) -> None:
    settings = write_settings(tmp_path / "settings.json", host, folder / ca)
    health = run_php(
        settings, "-r", f"ob_start(); require '{WEB}/healthz.php'; ob_clean(); echo database('{settings}');"
    )
    assert (health == "answers") is connects, health
    payments = json.loads(run_php(settings, WEB / "wordpress.php", tmp_path, "payments").splitlines()[-1])
    assert ("error" not in payments) is connects, payments


def test_the_password_probe_uses_tls(folder: Path, tmp_path: Path) -> None:
    """Without TLS, this account would reject the new password too."""
    settings = write_settings(tmp_path / "settings.json", VIP, folder / "authority.pem")
    write_settings(tmp_path / "settings.json.before", VIP, folder / "authority.pem", "previous")
    (tmp_path / "wp-settings.php").write_text("<?php echo DB_PASSWORD;")
    config = write_bundled_files(tmp_path)
    assert run_php(settings, "-r", f"define('ABSPATH', '{tmp_path}/'); require '{config}';") == "secret"
