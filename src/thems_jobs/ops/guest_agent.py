"""Installation of the QEMU guest agent on a build VM whose cloud image lacks it, as Debian's does.

The host key can only be verified through the agent, so this connection is unverified. It carries only the script below
and the VM's MAC address. An impostor learns nothing else, and cannot make the real VM's agent respond.
"""

import re

from thems_jobs.clients.proxmox import VmConfig
from thems_jobs.core.facts import Machine
from thems_jobs.errors import IdentityMismatch, StepFailed, Transient, Unreachable
from thems_jobs.ops.clients import Clients

MAC = re.compile(r"(?:[0-9a-f]{2}:){5}[0-9a-f]{2}")
WRONG_HOST = 97  # the script's exit code if the host lacks the VM's MAC address
LOG = "/var/log/thems-guest-agent.log"
SHOWN_LINES, SHOWN_CHARACTERS = 2, 400  # of the log's end

# The work logs to a file, so it outlives a killed run; the next run waits for its lock. apt does not wait for the lock
# on its package lists, which Debian's timers may hold. udev starts the agent only at boot.
SCRIPT = f"""\
ip -o link | grep -qF "link/ether $1 " || exit {WRONG_HOST}
sudo -n flock /run/thems-guest-agent.lock sh -ec '
  exec >{LOG} 2>&1 </dev/null
  export DEBIAN_FRONTEND=noninteractive
  apt="apt-get -q -y -o DPkg::Lock::Timeout=300"
  for attempt in $(seq 12); do $apt --error-on=any update && break; sleep 5; done
  $apt check || dpkg --force-confold --configure -a
  $apt --no-install-recommends install qemu-guest-agent
  systemctl start qemu-guest-agent.service
' || {{ sudo -n grep -E "^(W|E): |ailed" {LOG} >&2; exit 1; }}
"""


def install_guest_agent(clients: Clients, machine: Machine, config: VmConfig, timeout_s: float) -> None:
    """Install and start the agent, and check that Proxmox can reach it. It is safe to repeat.

    Raise IdentityMismatch if another host has the VM's IP address, StepFailed if the installation fails, and Transient
    if the connection is lost or the agent stays silent.
    """
    found = MAC.search(config.options.get("net0", "").lower())
    mac, again = found[0] if found else "none", "then run the same command again."
    try:
        result = clients.ssh.run_unverified(machine.address, ["sh", "-c", SCRIPT, "install-agent", mac], timeout_s)
    except Unreachable as error:
        raise Transient(machine.name, error.detail, f"Check its console in Proxmox, {again}") from error
    if result.code == WRONG_HOST:
        detail = f"the host at {machine.address} is not VM {machine.vmid}: it lacks the MAC address {mac}."
        raise IdentityMismatch(machine.name, detail, f"Nothing was installed. Free the IP address, {again}")
    if result.code:
        last_lines = " ".join(result.error.splitlines()[-SHOWN_LINES:])
        printed = "".join(filter(str.isprintable, " ".join(last_lines.split())))[:SHOWN_CHARACTERS].rstrip(".")
        raise StepFailed(
            machine.name, f"qemu-guest-agent could not be installed: {printed or f'exit code {result.code}'}.",
            f"Check that the VM reaches Debian's mirrors (network.gateway, network.dns), {again}",
            "install-agent-failed",
        )  # fmt: skip
    if not clients.read_host_key(machine.node, machine.vmid):
        detail = "qemu-guest-agent is installed, but Proxmox cannot reach it."
        raise Transient(machine.name, detail, f"Check `systemctl status qemu-guest-agent` on the VM, {again}")
