"""The switchover of a VIP that keeps open connections.

TCP state cannot move to another VM. So the old holder keeps answering on the VIP without announcing it, and the new
holder forwards the packets of connections that it does not know. New connections go to the new holder at once, so this
needs no idle moment. Both sides undo their part after a time, even if the run is killed.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from thems_jobs.errors import StepFailed, Unreachable

if TYPE_CHECKING:
    from thems_jobs.clients.ssh import Ssh

# The scripts are sent, not installed: a VM that is about to be replaced may have an older configuration.
_PREAMBLE = """
set -eu
vip=$1 seconds=$2
holds() { [ -n "$(ip -o address show to "$vip")" ]; }
list_clients() { ss -Htn state connected exclude time-wait src "$vip" | awk '{ print $NF }'; }
"""
# The ARP settings are those of direct server return: never answer for the VIP, and never ask in its name.
KEEP_SCRIPT = """
holds || exit 0
link=$(ip -o address show to "$vip" | awk '{ print $2 }')
echo 1 > "/proc/sys/net/ipv4/conf/$link/arp_ignore"
echo 2 > "/proc/sys/net/ipv4/conf/$link/arp_announce"
systemctl stop thems-old-vip 2> /dev/null || true
systemd-run --quiet --collect --unit thems-old-vip --property "ExecStopPost=ip route del local $vip dev lo metric 1" \\
    sleep "$seconds"
ip route replace local "$vip" dev lo metric 1
echo kept
"""
# keepalived returns in the BACKUP state. A peer takes over within a second, and then repeats its gratuitous ARP.
_RELEASE = """
! holds || systemctl restart keepalived
systemctl is-active --quiet thems-old-vip || exit 0
sleep 3
"""
# A reload closes each keep-alive connection after its next response (option idle-close-on-response).
RELEASE_HTTP_SCRIPT = f"""{_RELEASE}
systemctl reload haproxy
echo released $(list_clients)
"""
# A session cannot be asked to end. None may outlast the drain, because the proxy then misses changes of the writer.
RELEASE_SESSIONS_SCRIPT = f"""{_RELEASE}
until=$(($(date +%s) + seconds))
while ! holds && [ -n "$(list_clients)" ] && [ "$(date +%s)" -lt "$until" ]; do sleep 0.5; done
holds || ss --kill -tn state connected src "$vip" > /dev/null 2>&1 || true
systemctl stop thems-old-vip
echo released
"""
# `socket wildcard 1`: only the listener matches the packet, so it would be answered with a reset.
_TABLE = """\
table ip {table} {{
    set vip {{ type ipv4_addr; flags timeout; elements = {{ {vip} timeout {keep_s}s }}; }}
    chain input {{
        type filter hook input priority {priority};
        ip daddr @vip {clients} tcp flags & (syn | ack) != syn ip ttl > 1 socket wildcard 1 dup to {old} drop
    }}
}}
"""


@dataclass(frozen=True)
class Switchover:
    """The move of `vip` away from the VM `name` at `address`. `peers` maps all possible new holders to IP addresses.

    The old holder answers its connections for at most `keep_s`. With `sessions_s`, they are database sessions: the
    switchover waits this long for them, and closes the rest. With 0, they are HTTP and finish afterwards.
    """

    vip: str
    name: str
    address: str
    peers: Mapping[str, str]
    keep_s: int
    sessions_s: int = 0


def move_vip(ssh: Ssh, move: Switchover) -> None:
    """Move the VIP to a peer if the VM holds it, or finish an interrupted move. With no live peer, it takes it back.

    Raise Unreachable or StepFailed. The VIP is released only after every reachable peer is prepared.
    """
    if _run_script(ssh, move, KEEP_SCRIPT, move.keep_s):
        _set_forwarding(ssh, move, None)
    script = RELEASE_SESSIONS_SCRIPT if move.sessions_s else RELEASE_HTTP_SCRIPT
    if words := _run_script(ssh, move, script, move.sessions_s):
        _set_forwarding(ssh, move, words[1:])


def render_forwarding(move: Switchover, clients: list[str] | None) -> str:
    """Return the input for `nft -f` that makes a peer forward these clients (IP:PORT); None: all unknown ones.

    The exact list lets other stale connections get their reset, and takes precedence over a later switchover's None.
    """
    table = f"thems_vip_from_{move.address.replace('.', '_')}"
    removal = f"table ip {table}\ndelete table ip {table}\n"
    if clients == []:
        return removal
    # `ss` prints the clients of a dual-stack listener as [::ffff:IP]:PORT.
    pairs = {client.removeprefix("[::ffff:").replace("]", "").replace(":", " . ") for client in clients or ()}
    match = f"ip saddr . tcp sport {{ {', '.join(sorted(pairs))} }}" if pairs else ""
    return removal + _TABLE.format(
        table=table, vip=move.vip, keep_s=move.keep_s, old=move.address, clients=match, priority=-20 if pairs else -10
    )


def _set_forwarding(ssh: Ssh, move: Switchover, clients: list[str] | None) -> None:
    for name, address in move.peers.items():
        with suppress(Unreachable):  # it takes no VIP
            reply = ssh.run(address, ["sudo", "nft", "-f", "-"], render_forwarding(move, clients))
            if reply.code:
                raise StepFailed(
                    name, f"it cannot forward the connections of {move.name}: {reply.error.strip()[:300]}",
                    "It needs nftables and the kernel modules nft_socket and nft_dup_ipv4. Run thems-jobs provision.",
                )  # fmt: skip


def _run_script(ssh: Ssh, move: Switchover, script: str, seconds: int) -> list[str]:
    """Run a script on the old holder. Return the words of its output."""
    command = ["sudo", "sh", "-c", _PREAMBLE + script, "switchover", move.vip, str(seconds)]
    reply = ssh.run(move.address, command, timeout_s=60 + move.sessions_s)
    if reply.code:
        raise StepFailed(move.name, f"the switchover of {move.vip} failed: {reply.error.strip()[:300]}")
    return reply.output.split()
