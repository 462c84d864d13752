"""Whether a VM's keepalived can take its tier's VIP, and making it give the VIP up."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from thems_jobs.clients.ssh import Ssh

# Sent, not installed, so that it works on VMs with an older configuration. It prints one word.
# On SIGUSR1, keepalived writes its state to /tmp/keepalived.data: keepalived(8). The lock is for concurrent runs.
STATE_SCRIPT = r"""
vip=$1 until=$(($(date +%s) + $2)) dump=/tmp/keepalived.data
read_state() {
    if ! systemctl is-active --quiet keepalived; then
        case $(systemctl is-enabled keepalived 2> /dev/null) in masked*) echo masked ;; *) echo stopped ;; esac
        return
    fi
    flock --wait 5 9
    rm -f "$dump"
    systemctl kill --kill-whom=main --signal=USR1 keepalived
    for _ in $(seq 100); do
        grep -qs 'Interfaces >' "$dump" && break
        sleep 0.02
    done
    [ -s "$dump" ] || { echo silent; return; }
    awk -v vip="$vip" '
        /VRRP Instance =/ { state = "" }
        $1 == "State" && state == "" { state = $3 }
        ($1 == vip || index($1, vip "/") == 1) && $2 == "dev" { found = state }
        END { print found == "" ? "unconfigured" : found }' "$dump"
}
while :; do
    state=$(read_state 9> /run/thems-keepalived.lock)
    case $state in MASTER | BACKUP | masked) break ;; esac
    [ "$(date +%s)" -lt "$until" ] || break
    sleep 0.5
done
echo "$state"
"""
RESTART = ("sudo", "systemctl", "restart", "keepalived.service")
# A stopping master advertises priority 0, so a backup takes over within a second (RFC 5798, 6.4.2). It stays away until
# the new master's own checks have risen. A transient unit starts it again even if the run is killed.
STEP_ASIDE_S = 5
STEP_ASIDE = (
    "sudo", "systemd-run", "--quiet", "--collect", "sh", "-c",
    f"systemctl stop keepalived; sleep {STEP_ASIDE_S}; systemctl start keepalived",
)  # fmt: skip
SETTLE_S = 4  # keepalived is back this soon after a restart: RestartSec, and two checks a second apart
START_S = 20  # the same on a VM that was just configured, and may be busy
TIMEOUT_S = 60.0
READY = ("MASTER", "BACKUP")
PROBLEMS = {
    "FAULT": "keepalived is in the FAULT state",
    "masked": "keepalived is masked",
    "stopped": "keepalived is not running",
    "silent": "keepalived does not respond",
    "unconfigured": "keepalived is not configured for it",
}


def fetch_problem(ssh: Ssh, address: str, vip: str) -> str:
    """Return why the VM at `address` cannot take `vip`, or "" if it can or holds it. Raise Unreachable."""
    return _describe(_fetch_state(ssh, address, vip, SETTLE_S))


def await_ready(ssh: Ssh, address: str, vip: str) -> str:
    """Like `fetch_problem`, for a VM that was just configured. A keepalived that is stuck is restarted once."""
    state = _fetch_state(ssh, address, vip, SETTLE_S)
    if state in ("FAULT", "unconfigured"):  # so it does not hold the VIP
        ssh.run(address, RESTART)
    return _describe(state if state in READY else _fetch_state(ssh, address, vip, START_S))


def _fetch_state(ssh: Ssh, address: str, vip: str, patience_s: int) -> str:
    """Return the script's word, once keepalived is ready or after `patience_s`."""
    reply = ssh.run(address, ["sudo", "sh", "-c", STATE_SCRIPT, "vrrp-state", vip, str(patience_s)], "", TIMEOUT_S)
    return reply.output.strip()[:40] or f"unknown (exit {reply.code}: {reply.error.strip()[:200]})"


def _describe(state: str) -> str:
    problem = PROBLEMS.get(state, f"keepalived's state is {state}")
    return "" if state in READY else f"cannot take the VIP: {problem}"
