"""The mTLS certificate that a VM of any role gets from the platform's CA."""

import json
import os
import shutil
import ssl
import subprocess
import sys
import time
from pathlib import Path

import pytest
import yaml

from tests.support.local_ssh import connect_locally
from thems_jobs import resources
from thems_jobs.clients.certificates import fetch_earliest_expiry

DAY_S = 86400
PLAYBOOK = Path(__file__).parents[1] / "playbooks" / "certify.yml"
ADDRESS = "192.0.2.161"
NEW_KEY = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="gives the key to root's group")


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """The VM's certificate directory, which also contains the CA."""
    own = ["openssl", "req", "-x509", *NEW_KEY, "-days", "2", "-subj", "/CN=ours"]
    subprocess.run([*own, "-keyout", "authority.key", "-out", "authority.pem"], cwd=tmp_path, check=True)
    return tmp_path


def certify(folder: Path, **variables: object) -> None:
    host = f"ansible_connection=local ansible_host={ADDRESS} ansible_python_interpreter={sys.executable}"
    (folder / "inventory").write_text(f"shop-proxy-1 {host}\n")
    done = subprocess.run(
        [
            Path(sys.executable).with_name("ansible-playbook"), "--inventory", folder / "inventory", PLAYBOOK,
            "--extra-vars", json.dumps({"target": str(folder), **variables}),
        ],
        capture_output=True, text=True, check=False,
        env={
            **os.environ, "ANSIBLE_CONFIG": str(resources.find_resource("ansible", "ansible.cfg")),
            "ANSIBLE_ROLES_PATH": str(resources.find_resource("ansible", "roles")),
            "ANSIBLE_HOME": str(folder / "ansible"), "ANSIBLE_REMOTE_TMP": str(folder / "remote"),
        },
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr


def serves(folder: Path, certificate: str, key: str) -> bool:
    """Return whether a TLS server can load the files and the CA signed them for the VM's IP address."""
    verify = ["openssl", "verify", "-CAfile", "authority.pem", "-verify_ip", ADDRESS, certificate]
    ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(folder / certificate, folder / key)
    return subprocess.run(verify, cwd=folder, capture_output=True, check=False).returncode == 0


def test_a_certificate_is_issued_once_and_renewed_near_its_expiry(folder: Path) -> None:
    certify(folder)
    assert serves(folder, "certificate.pem", "key.pem")
    assert (folder / "ca.pem").read_text() == (folder / "authority.pem").read_text()
    assert (folder / "key.pem").stat().st_mode & 0o777 == 0o640
    first = (folder / "certificate.pem").read_text()
    certify(folder)
    assert (folder / "certificate.pem").read_text() == first
    certify(folder, base_certificate_left_days=900)
    assert (folder / "certificate.pem").read_text() != first
    assert serves(folder, "certificate.pem", "key.pem")


def test_no_vm_gets_a_certificate_for_the_name_of_another(folder: Path) -> None:
    """The log server takes the VM name of each log entry from the certificate."""
    command = ["openssl", "req", "-new", *NEW_KEY, "-subj", "/CN=shop-db-1", "-keyout", "key.pem.new"]
    request = subprocess.run(command, cwd=folder, check=True, capture_output=True, text=True).stdout
    shutil.copy(folder / "authority.pem", folder / "ca.pem")
    files = {"authority": "ca.pem", "certificate": "certificate.pem", "key": "key.pem"}
    certify(folder, part="sign", base_request={"stdout": request}, base_certificate_files=files)
    subject = ["openssl", "x509", "-in", "certificate.pem", "-noout", "-subject", "-nameopt", "RFC2253"]
    assert subprocess.check_output(subject, cwd=folder, text=True) == "subject=CN=shop-proxy-1\n"


def test_both_cas_are_trusted_until_the_run_after_a_rotation(folder: Path) -> None:
    certify(folder)
    old = (folder / "authority.pem").read_text()
    own = ["openssl", "req", "-x509", *NEW_KEY, "-days", "2", "-subj", "/CN=ours"]
    subprocess.run([*own, "-keyout", "authority.key", "-out", "authority.pem"], cwd=folder, check=True)
    new = (folder / "authority.pem").read_text()
    (folder / "loaded").mkdir()
    first = (folder / "certificate.pem").read_text()
    certify(folder, base_certificate_load=f"cp {folder}/ca.pem {folder}/certificate.pem {folder}/loaded/")
    assert serves(folder, "certificate.pem", "key.pem")
    assert (folder / "ca.pem").read_text() == new + old
    assert (folder / "loaded" / "ca.pem").read_text() == new + old
    assert (folder / "loaded" / "certificate.pem").read_text() == first, "the new certificate was loaded too early"
    certify(folder)
    assert (folder / "ca.pem").read_text() == new


def test_the_old_ca_is_dropped_at_the_end_of_a_rotation(folder: Path) -> None:
    """This also holds if no service needs a reload."""
    certify(folder)
    own = ["openssl", "req", "-x509", *NEW_KEY, "-days", "2", "-subj", "/CN=ours"]
    subprocess.run([*own, "-keyout", "authority.key", "-out", "authority.pem"], cwd=folder, check=True)
    certify(folder)
    assert (folder / "ca.pem").read_text() != (folder / "authority.pem").read_text()
    files = {"authority": "ca.pem", "certificate": "certificate.pem", "key": "key.pem"}
    certify(folder, part="drop-old-ca", base_certificate_files=files, base_request={"stdout_lines": ["both"]})
    assert (folder / "ca.pem").read_text() == (folder / "authority.pem").read_text()


def test_the_self_signed_certificate_of_proxysql_is_replaced(folder: Path) -> None:
    tasks = yaml.safe_load(
        resources.find_resource("ansible", "roles", "proxy", "tasks", "proxysql-converge.yml").read_text()
    )
    (files,) = [task["vars"]["base_certificate_files"] for task in tasks if "certificate" in task["name"]]
    own = ["openssl", "req", "-x509", *NEW_KEY, "-subj", "/CN=ProxySQL"]
    subprocess.run([*own, "-keyout", "proxysql-key.pem", "-out", "proxysql-cert.pem"], cwd=folder, check=True)
    certify(folder, base_certificate_files=files)
    assert serves(folder, "proxysql-cert.pem", "proxysql-key.pem")


def test_the_earliest_certificate_expiry_of_a_vm_is_reported(
    folder: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Every certificate from a platform CA counts, for any role."""
    ssh = connect_locally(tmp_path, monkeypatch, ADDRESS, {"/var/lib/thems/certificates": folder / "links"})
    assert fetch_earliest_expiry(ssh, ADDRESS) == 0, "the VM has no certificate yet"
    certify(folder)
    years = fetch_earliest_expiry(ssh, ADDRESS) - time.time()
    assert 824 * DAY_S < years < 826 * DAY_S
    (folder / "links" / "logs").symlink_to(folder / "authority.pem")
    assert 0 < fetch_earliest_expiry(ssh, ADDRESS) - time.time() < 3 * DAY_S


@pytest.mark.parametrize("part", ["certificate", "drop-old-ca"])
def test_the_next_play_loads_the_reduced_ca_bundle_of_an_interrupted_one(folder: Path, part: str) -> None:
    certify(folder)
    own = ["openssl", "req", "-x509", *NEW_KEY, "-days", "2", "-subj", "/CN=ours"]
    subprocess.run([*own, "-keyout", "authority.key", "-out", "authority.pem"], cwd=folder, check=True)
    certify(folder)
    (pending := folder / "pending").mkdir()
    earlier = {"base_request": {"stdout_lines": ["both"]}} if part == "drop-old-ca" else {}
    with pytest.raises(AssertionError, match="non-zero return code"):
        certify(folder, part=part, thems_pending=str(pending), base_certificate_load="false", **earlier)
    certify(folder, thems_pending=str(pending), base_certificate_load=f"cp {folder}/ca.pem {folder}/loaded.pem")
    assert (folder / "loaded.pem").read_text() == (folder / "authority.pem").read_text()
