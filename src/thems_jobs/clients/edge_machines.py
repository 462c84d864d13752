"""Edge cache hosts, managed over SSH. They are not Proxmox VMs and may not be configured yet."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from thems_jobs.config.certificate_file import parse_certificate
from thems_jobs.core.edges.edges import Edge
from thems_jobs.errors import StepFailed, parsing_response

if TYPE_CHECKING:
    from thems_jobs.clients.ssh import Ssh

# The origin's response to a trusted edge (204 from older configurations); see haproxy.cfg.
HEALTHY_STATUSES = (["200"], ["204"])
CERTIFICATE = "/etc/thems-edge/shop.pem"
STATUS = "http://127.0.0.1:8404/healthz"  # see the role's edge_status_port
NOT_LOADED = "/run/thems-edge-certificate-not-loaded"  # exists until the reload has succeeded
REBOOT_REQUIRED = "/run/reboot-required"  # Debian's marker; a reboot removes it
# Prints the OS, the HTTP(S) listeners, the applied role and digest, whether HTTP and DNS are healthy, the origin's
# latency, whether a reboot is due, and the certificate if nginx has loaded it.
STATUS_SCRIPT = f"""
. /etc/os-release
echo "system $ID $VERSION_ID"
ss -Hltn '( sport = :80 or sport = :443 )' | awk '{{print "listens", $4}}'
[ ! -e /etc/thems-baked ] || echo "baked $(cat /etc/thems-baked)"
for name in $(sed -n 's/^zone "\\(.*\\)" .*/\\1/p' /etc/powerdns/named.conf 2>/dev/null); do
	host -t A -W 2 "$name" 127.0.0.1 | grep -q 'has address' || silent=yes
done
[ -n "${{silent:-}}" ] || ! curl --silent --fail --max-time 5 --output /dev/null {STATUS} || echo serves
[ ! -e /run/nginx/home ] || echo "home $(cat /run/nginx/home)"
[ ! -e {REBOOT_REQUIRED} ] || echo reboot
[ ! -e {CERTIFICATE} ] || [ -e {NOT_LOADED} ] || sed -n '/BEGIN CERT/,/END CERT/p' {CERTIFICATE}
"""
# Edges have no template, so they are upgraded in place. If an upgrade breaks one, traffic goes to the origin.
UPGRADE = f"""
set -e
touch {REBOOT_REQUIRED}
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
apt-get -q -y -o DPkg::Lock::Timeout=300 -o DPkg::Use-Pty=0 -o Dpkg::Options::=--force-confold dist-upgrade >&2
"""
UPGRADE_S = 1800.0
# nginx loads the certificate on reload, which drops no connections.
INSTALL = f"""
set -e
umask 077
cat > {CERTIFICATE}.new
sync {CERTIFICATE}.new
touch {NOT_LOADED}
mv {CERTIFICATE}.new {CERTIFICATE}
nginx -t
systemctl reload nginx
rm -f {NOT_LOADED}
"""


def fetch_state(ssh: Ssh, name: str, address: str) -> Edge:
    """Return the state of an edge host. Raise Unreachable or StepFailed if the query fails."""
    result = ssh.run(address, ["sudo", "-n", "sh", "-c", STATUS_SCRIPT])
    if result.code:
        raise StepFailed(name, f"does not let {ssh.user} use sudo: {result.error.strip()}")
    with parsing_response(name, "the status query", StepFailed):
        return read(result.output)


def read(output: str) -> Edge:
    """Parse the output of STATUS_SCRIPT."""
    lines, brace, pem = output.partition("-----BEGIN")
    rows = [line.split() for line in lines.splitlines()]
    known = {words[0]: words[1:] for words in rows}
    role, configured = [*known.get("baked", []), "", ""][:2]
    try:
        certificate = parse_certificate((brace + pem).encode()) if brace else None
    except ValueError:  # the initial self-signed certificate has no domain names
        certificate = None
    origin = known.get("home", [])
    return Edge(
        role, configured, "serves" in known, float(origin[0]) if origin else None, origin[1:] in HEALTHY_STATUSES,
        certificate, tuple(words[1] for words in rows if words[0] == "listens"), " ".join(known.get("system", [])),
        needs_reboot="reboot" in known,
    )  # fmt: skip


def can_reach(ssh: Ssh, address: str, target: str, port: int) -> bool:
    """Return whether the host at `address` can open a TCP connection. Raise Unreachable if SSH fails."""
    return ssh.run(address, ["timeout", "5", "bash", "-c", f": < /dev/tcp/{target}/{port}"]).code == 0


def resolve_names(ssh: Ssh, address: str, names: Sequence[str]) -> set[str]:
    """Return the IPv4 addresses that these domains resolve to on a host, as they would for nearby clients."""
    result = ssh.run(address, ["getent", "ahostsv4", *names])
    return {line.split()[0] for line in result.output.splitlines() if line.strip()}


def upgrade(ssh: Ssh, name: str, address: str) -> None:
    """Upgrade an edge's packages from its current APT index, without updating it. Raise StepFailed on failure."""
    result = ssh.run(address, ["sudo", "sh", "-c", UPGRADE], timeout_s=UPGRADE_S)
    if result.code:
        raise StepFailed(name, f"the package upgrade failed: {result.error.strip()[-300:]}", "", "packages-failed")


def install_certificate(ssh: Ssh, name: str, address: str, pem: str) -> None:
    """Install a certificate (PEM, with chain and private key) on an edge and reload nginx."""
    result = ssh.run(address, ["sudo", "sh", "-c", INSTALL], pem)
    if result.code:
        raise StepFailed(name, f"cannot install its certificate: {result.error.strip()}")
