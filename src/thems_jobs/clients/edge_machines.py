"""What edges say of themselves, over SSH. They are no VMs of ours, and may have nothing of ours yet."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from thems_jobs.config.certificate_file import parse_certificate
from thems_jobs.core.edges.edges import Edge
from thems_jobs.errors import StepFailed, parsing_response

if TYPE_CHECKING:
    from thems_jobs.clients.ssh import Ssh

# Home's answer, now and formerly, to those whom it believes visitors' addresses; see haproxy.cfg.
HEALTHY_STATUSES = (["200"], ["204"])
CERTIFICATE = "/etc/thems-edge/shop.pem"
STATUS = "http://127.0.0.1:8404/healthz"  # see the role's edge_status_port
# Its system, where a program listens for visitors, what was made of it, whether it serves and answers for names, and
# how long home takes.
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
[ ! -e {CERTIFICATE} ] || sed -n '/BEGIN CERT/,/END CERT/p' {CERTIFICATE}
"""
# There is no template to compare with. If new packages break an edge, visitors go home.
UPGRADE = """
set -e
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
apt-get -q -y -o DPkg::Lock::Timeout=300 -o DPkg::Use-Pty=0 -o Dpkg::Options::=--force-confold dist-upgrade >&2
"""
UPGRADE_S = 1800.0
# nginx reads it at a reload, which cuts no visitor off.
INSTALL = f"""
set -e
umask 077
cat > {CERTIFICATE}.new
sync {CERTIFICATE}.new
mv {CERTIFICATE}.new {CERTIFICATE}
nginx -t
systemctl reload nginx
"""


def fetch_state(ssh: Ssh, name: str, address: str) -> Edge:
    """Return what a machine is as an edge. Raise Unreachable or EffectFailed if it does not say."""
    answer = ssh.run(address, ["sudo", "-n", "sh", "-c", STATUS_SCRIPT])
    if answer.code:
        raise StepFailed(name, f"does not let {ssh.user} use sudo: {answer.error.strip()}")
    with parsing_response(name, "the status query", StepFailed):
        return read(answer.output)


def read(said: str) -> Edge:
    """Given what LOOK prints, return it."""
    lines, brace, pem = said.partition("-----BEGIN")
    told = [line.split() for line in lines.splitlines()]
    known = {words[0]: words[1:] for words in told}
    role, configured = [*known.get("baked", []), "", ""][:2]
    try:
        certificate = parse_certificate((brace + pem).encode()) if brace else None
    except ValueError:  # the one that it made for itself has no names
        certificate = None
    home = known.get("home", [])
    return Edge(
        role, configured, "serves" in known, float(home[0]) if home else None, home[1:] in HEALTHY_STATUSES, certificate,
        tuple(words[1] for words in told if words[0] == "listens"), " ".join(known.get("system", [])),
    )  # fmt: skip


def can_reach(ssh: Ssh, address: str, place: str, port: int) -> bool:
    """Return whether a machine can connect to a port of another. Raise Unreachable if it does not answer."""
    return ssh.run(address, ["timeout", "5", "bash", "-c", f": < /dev/tcp/{place}/{port}"]).code == 0


def resolve_names(ssh: Ssh, address: str, names: Sequence[str]) -> set[str]:
    """Return the addresses that visitors near a machine are given for these names: it asks as they do."""
    answer = ssh.run(address, ["getent", "ahostsv4", *names])
    return {line.split()[0] for line in answer.output.splitlines() if line.strip()}


def upgrade(ssh: Ssh, name: str, address: str) -> None:
    """Give an edge all packages that its archive had for it when it was last asked."""
    answer = ssh.run(address, ["sudo", "sh", "-c", UPGRADE], timeout_s=UPGRADE_S)
    if answer.code:
        raise StepFailed(name, f"its packages: {answer.error.strip()[-300:]}", "", "packages-failed")


def install_certificate(ssh: Ssh, name: str, address: str, pem: str) -> None:
    """Have an edge show this certificate to visitors, given with its chain and private key."""
    answer = ssh.run(address, ["sudo", "sh", "-c", INSTALL], pem)
    if answer.code:
        raise StepFailed(name, f"its certificate: {answer.error.strip()}")
