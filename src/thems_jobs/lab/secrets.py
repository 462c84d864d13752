"""The secrets that a lab generates at startup: CAs, the API's certificate, an SSH key and passwords."""

import os
import secrets
import subprocess
import tempfile
from collections.abc import Iterable
from pathlib import Path

from thems_jobs.lab.errors import LabError
from thems_jobs.lab.layout import ROUTER_ADDRESS, LabLayout

LIFE_DAYS = 825

OPENSSL_CONFIG = """\
[req]
distinguished_name = name
[name]
[authority]
basicConstraints = critical, CA:TRUE
keyUsage = critical, keyCertSign, cRLSign
subjectKeyIdentifier = hash
[server]
basicConstraints = critical, CA:FALSE
keyUsage = critical, digitalSignature
extendedKeyUsage = serverAuth
subjectKeyIdentifier = hash
authorityKeyIdentifier = keyid
subjectAltName = {names}
"""


def make_certificates(layout: LabLayout, nodes: Iterable[str]) -> None:
    """Write the API's CA certificate, server certificate and key. The CA key is discarded."""
    names = [f"IP:{ROUTER_ADDRESS}", "IP:127.0.0.1", "DNS:localhost", *(f"DNS:{node}" for node in nodes)]
    with tempfile.TemporaryDirectory(dir=layout.state) as scratch:
        config, ca_key = Path(scratch) / "openssl.cnf", Path(scratch) / "ca.key"
        config.write_text(OPENSSL_CONFIG.format(names=", ".join(names)))
        common = ["openssl", "req", "-x509", "-config", str(config), "-days", str(LIFE_DAYS), "-nodes",
                  "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"]  # fmt: skip
        _run(*common, "-extensions", "authority", "-subj", "/CN=thems-jobs lab CA",
             "-keyout", str(ca_key), "-out", str(layout.api_ca))  # fmt: skip
        _run(*common, "-extensions", "server", "-subj", "/CN=thems-jobs lab API",
             "-CA", str(layout.api_ca), "-CAkey", str(ca_key),
             "-keyout", str(layout.certificate_key), "-out", str(layout.certificate))  # fmt: skip


def make_platform_secrets(layout: LabLayout) -> None:
    """Write the database and object storage CAs with their keys, and the platform's passwords and secrets."""
    make_certificate("database CA", layout.database_ca_key, layout.database_ca)
    make_certificate("store CA", layout.store_ca_key, layout.store_ca)
    for path in (*layout.database_passwords, layout.shop_key, layout.store_key):
        make_password(path)


def make_password(path: Path) -> None:
    """Write a random secret, unless the file exists."""
    if not path.exists():
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
            file.write(secrets.token_urlsafe(24) + "\n")


def make_ca(name: str, key: Path, certificate: Path) -> None:
    """Write a CA's key and certificate, unless the key exists."""
    if not key.exists():
        make_certificate(f"{name} CA", key, certificate)


def make_certificate(name: str, key: Path, certificate: Path, server: str = "") -> None:
    """Write a key and a self-signed certificate: for a CA, or for `server` (a subjectAltName such as IP:10.77.0.1)."""
    with tempfile.NamedTemporaryFile("w", dir=key.parent) as config:
        config.write(OPENSSL_CONFIG.format(names=server or "DNS:localhost"))
        config.flush()
        _run("openssl", "req", "-x509", "-config", config.name, "-days", str(LIFE_DAYS), "-nodes",
             "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1",
             "-extensions", "server" if server else "authority",
             "-subj", f"/CN=thems-jobs lab {name}", "-keyout", str(key), "-out", str(certificate))  # fmt: skip


def make_ssh_key(layout: LabLayout) -> None:
    """Write the operators' ed25519 key pair."""
    _run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "thems-jobs lab", "-f", str(layout.ssh_key))


def _run(*command: str) -> None:
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise LabError(f"`{' '.join(command[:2])}` failed: {done.stderr.strip()}")
