"""Certificates on machines, over SSH.

Visitors' certificate is on the balancers; its private key goes from one to another, never to our own disk. Those that
machines show one another are made by the Ansible role `base`.
"""

from __future__ import annotations

import ssl
from typing import TYPE_CHECKING

from thems_jobs.config.certificate_file import parse_certificate
from thems_jobs.core.certificate import Certificate
from thems_jobs.errors import StepFailed, parsing_response

if TYPE_CHECKING:
    from thems_jobs.clients.ssh import Ssh

FOLDER = "/etc/haproxy/certificates"
FILE = f"{FOLDER}/shop.pem"
TLS_ENABLED_FILE = "/etc/haproxy/thems/speaks"  # from now on, visitors who come by HTTP are sent to HTTPS
# haproxy reads all files in the folder, but none that begin with a dot. A reload cuts no visitor off.
INSTALL_SCRIPT = f"""
set -e
umask 077
cat > {FOLDER}/.new
sync {FOLDER}/.new
mv {FOLDER}/.new {FILE}
umask 022
echo https > {TLS_ENABLED_FILE}
systemctl reload haproxy
"""
# The role has put a link there to each certificate from an authority of the platform.
EXPIRY_SCRIPT = """
for one in /var/lib/thems/certificates/*; do
    [ ! -e "$one" ] || openssl x509 -noout -enddate -in "$one"
done
"""
NOT_AFTER = "notAfter="


def fetch_earliest_expiry(ssh: Ssh, address: str) -> float:
    """Return when the first of the certificates ends that a machine shows others (unix time), 0 if it has none.

    Raise Unreachable if it does not answer.
    """
    lines = ssh.run(address, ["sudo", "sh", "-c", EXPIRY_SCRIPT]).output.splitlines()
    dates = [line.removeprefix(NOT_AFTER) for line in lines if line.startswith(NOT_AFTER)]
    with parsing_response(address, "openssl x509 -enddate"):
        return float(min(map(ssl.cert_time_to_seconds, dates), default=0))


def inspect_certificate(ssh: Ssh, name: str, address: str) -> Certificate | None:
    """Return the certificate that a balancer shows to visitors, or None if it has none."""
    command = ["sudo", "sh", "-c", f"test ! -e {FILE} || sed -n '/BEGIN CERT/,/END CERT/p' {FILE}"]
    pem = _run_command(ssh, name, address, command)
    try:
        return parse_certificate(pem.encode()) if pem else None
    except ValueError as error:
        raise StepFailed(name, f"{FILE} is no certificate: {error}") from error


def fetch_pem(ssh: Ssh, name: str, address: str) -> str:
    """Return a balancer's certificate with its chain and private key, as PEM."""
    return _run_command(ssh, name, address, ["sudo", "cat", FILE])


def install(ssh: Ssh, name: str, address: str, pem: str) -> None:
    """Have a balancer show another certificate to visitors."""
    _run_command(ssh, name, address, ["sudo", "sh", "-c", INSTALL_SCRIPT], pem)


def _run_command(ssh: Ssh, name: str, address: str, command: list[str], given: str = "") -> str:
    answer = ssh.run(address, command, given)
    if answer.code:
        raise StepFailed(name, f"its certificate: {answer.error.strip()}")
    return answer.output
