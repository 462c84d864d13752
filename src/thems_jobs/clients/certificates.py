"""TLS certificates on the VMs, managed over SSH.

The public certificate is on the load balancers. Its private key is copied between them and never written to the
control node's disk. The mTLS certificates are issued by the Ansible role `base`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from cryptography import x509

from thems_jobs.config.certificate_file import parse_certificate
from thems_jobs.core.certificate import Certificate
from thems_jobs.errors import StepFailed, parsing_response

if TYPE_CHECKING:
    from thems_jobs.clients.ssh import Ssh

FOLDER = "/etc/haproxy/certificates"
FILE = f"{FOLDER}/shop.pem"
TLS_ENABLED_FILE = "/etc/haproxy/thems/speaks"  # enables the redirect from HTTP to HTTPS
NOT_LOADED = "/run/thems-certificate-not-loaded"  # exists until the reload has succeeded; a reboot loads it too
# HAProxy loads every file in the directory except dotfiles. A reload drops no connections.
INSTALL_SCRIPT = f"""
set -e
umask 077
cat > {FOLDER}/.new
sync {FOLDER}/.new
touch {NOT_LOADED}
mv {FOLDER}/.new {FILE}
umask 022
echo https > {TLS_ENABLED_FILE}
systemctl reload haproxy
rm -f {NOT_LOADED}
"""
INSPECT_SCRIPT = f"""
[ -e {FILE} ] || exit 0
[ ! -e {NOT_LOADED} ] || echo not-loaded
sed -n '/BEGIN CERT/,/END CERT/p' {FILE}
"""
DRILL_SUBJECT = "CN=thems-jobs DR drill"
# The role `base` links every certificate issued by one of the platform's CAs into this directory.
EXPIRY_SCRIPT = """
for one in /var/lib/thems/certificates/*; do
    [ ! -e "$one" ] || sed -n '/BEGIN CERT/,/END CERT/p; /END CERT/q' "$one"
done
"""
# The roles `database` and `proxy` write this file once the server presents a certificate that is valid for the VIP.
SHOP_CA_FILE = "/var/lib/thems/shop-ca.pem"
NO_SHOP_CA = "none"
SHOP_CA_SCRIPT = f"if [ -e {SHOP_CA_FILE} ]; then cat {SHOP_CA_FILE}; else echo {NO_SHOP_CA}; fi"


def fetch_earliest_expiry(ssh: Ssh, address: str) -> float:
    """Return the earliest expiry of a VM's mTLS certificates (Unix time), or 0 if it has none.

    Raise Unreachable if the VM does not respond.
    """
    pem = ssh.run(address, ["sudo", "sh", "-c", EXPIRY_SCRIPT]).output
    with parsing_response(address, "the query for its certificates"):
        found = x509.load_pem_x509_certificates(pem.encode()) if pem else []
    return min((one.not_valid_after_utc.timestamp() for one in found), default=0.0)


def fetch_shop_ca(ssh: Ssh, address: str) -> str | None:
    """Return the CA (PEM) with which the shop can verify a database node or ProxySQL.

    Return "" if there is none, and None if the file cannot be read. Raise Unreachable if the VM does not respond.
    """
    text = ssh.run(address, ["sudo", "sh", "-c", SHOP_CA_SCRIPT]).output.strip()
    return "" if text == NO_SHOP_CA else text if "END CERTIFICATE" in text else None


def inspect_certificate(ssh: Ssh, name: str, address: str) -> Certificate | None:
    """Return a load balancer's public TLS certificate. Raise StepFailed if it is invalid.

    Return None if it has none, or only that of a drill: browsers reject that, so a failover must replace it.
    """
    output = _run_command(ssh, name, address, ["sudo", "sh", "-c", INSPECT_SCRIPT])
    pem = output.removeprefix("not-loaded\n")
    try:
        if not pem or x509.load_pem_x509_certificate(pem.encode()).subject.rfc4514_string() == DRILL_SUBJECT:
            return None
        return replace(parse_certificate(pem.encode()), is_loaded=pem == output)
    except ValueError as error:
        raise StepFailed(name, f"{FILE} is not a valid certificate: {error}") from error


def fetch_pem(ssh: Ssh, name: str, address: str) -> str:
    """Return a load balancer's certificate, chain and private key as PEM."""
    return _run_command(ssh, name, address, ["sudo", "cat", FILE])


def install(ssh: Ssh, name: str, address: str, pem: str) -> None:
    """Install a certificate (PEM, with chain and private key) on a load balancer and reload HAProxy."""
    _run_command(ssh, name, address, ["sudo", "sh", "-c", INSTALL_SCRIPT], pem)


def install_self_signed(ssh: Ssh, name: str, address: str, domains: Sequence[str]) -> None:
    """Install a self-signed certificate for a drill, in which the domains still lead an ACME CA to production."""
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout", "-"]
    names = ["-subj", f"/{DRILL_SUBJECT}", "-addext", f"subjectAltName={','.join(f'DNS:{one}' for one in domains)}"]
    install(ssh, name, address, _run_command(ssh, name, address, ["openssl", "req", "-x509", *key, *names]))


def _run_command(ssh: Ssh, name: str, address: str, command: list[str], stdin: str = "") -> str:
    result = ssh.run(address, command, stdin)
    if result.code:
        raise StepFailed(name, f"cannot read or install its certificate: {result.error.strip()}")
    return result.output
