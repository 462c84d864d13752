"""An imitation of cloud-init: sets the identity, user and SSH keys on a clone's disk before its first boot."""

import secrets
import shlex
import subprocess
from pathlib import Path

from thems_jobs.lab.hypervisor import GuestError, GuestSpec

INSTANCE_FILE = "/var/lib/cloud/data/instance-id"

# Runs in a chroot, so that a symlink in the guest cannot redirect a write to the host.
SCRIPT = """
set -e
[ "$(cat {instance_file} 2>/dev/null)" != {instance} ] || exit 0
mkdir -p /var/lib/cloud/data
echo {name} > /etc/hostname
printf '127.0.0.1 localhost\\n127.0.1.1 %s\\n' {name} > /etc/hosts
echo {machine_id} > /etc/machine-id
rm -f /etc/ssh/ssh_host_*
ssh-keygen -q -t ed25519 -N '' -C root@{name} -f /etc/ssh/ssh_host_ed25519_key
if [ -n {user} ]; then
  id {user} >/dev/null 2>&1 || useradd --create-home --shell /bin/bash {user}
  echo {user}' ALL=(ALL) NOPASSWD:ALL' > /etc/sudoers.d/90-cloud-init-users
  chmod 440 /etc/sudoers.d/90-cloud-init-users
  home=$(getent passwd {user} | cut -d: -f6)
  install -d -m 700 -o {user} -g "$(id -g {user})" "$home/.ssh"
  printf %s {keys} > "$home/.ssh/authorized_keys"
  chown {user} "$home/.ssh/authorized_keys"
  chmod 600 "$home/.ssh/authorized_keys"
fi
echo {instance} > {instance_file}
"""

# Cloud-init upgrades packages last, long after SSH is up. This fake holds apt's locks for `upgrade_s` seconds, then
# upgrades if it can reach the repositories in the guest's apt sources.
UPGRADE_FILE = "/var/lib/cloud/data/upgrade-s"
UPGRADE_UNIT = f"""\
[Unit]
Description=Cloud-init: final stage (simulated by the lab)
ConditionPathExists={UPGRADE_FILE}
[Service]
ExecStart=/usr/bin/cloud-init modules --mode final
[Install]
WantedBy=multi-user.target
"""
CLOUD_INIT = f"""\
#!/usr/bin/python3
import fcntl, os, subprocess, sys, time
if sys.argv[1] == "status":
    while "--wait" in sys.argv and os.path.exists("{UPGRADE_FILE}"):
        time.sleep(0.2)
    print("status:", "running" if os.path.exists("{UPGRADE_FILE}") else "done")
elif sys.argv[1] == "modules":
    names = ("/var/lib/dpkg/lock-frontend", "/var/lib/dpkg/lock", "/var/cache/apt/archives/lock")
    files = [open(name, "w") for name in names]
    for file in files:
        fcntl.lockf(file, fcntl.LOCK_EX)
    time.sleep(float(open("{UPGRADE_FILE}").read()))
    for file in files:
        file.close()
    apt = ["apt-get", "--quiet", "--assume-yes", "--option=Dpkg::Options::=--force-confold"]
    quiet = {{**os.environ, "DEBIAN_FRONTEND": "noninteractive"}}
    if subprocess.run([*apt, "--error-on=any", "update"], env=quiet).returncode == 0:
        subprocess.run([*apt, "dist-upgrade"], env=quiet)
    os.remove("{UPGRADE_FILE}")
"""
UPGRADE_SCRIPT = f"""
cat > /usr/bin/cloud-init <<'END'
{CLOUD_INIT}END
chmod 755 /usr/bin/cloud-init
cat > /etc/systemd/system/cloud-final.service <<'END'
{UPGRADE_UNIT}END
systemctl -q enable cloud-final.service
echo %s > {UPGRADE_FILE}
"""


def prepare(root: Path, spec: GuestSpec) -> None:
    """Initialize the disk mounted at `root`, once per instance id. Raise GuestError on failure."""
    keys = "".join(f"{key}\n" for key in spec.ssh_keys)
    script = SCRIPT.format(
        instance_file=INSTANCE_FILE,
        instance=shlex.quote(spec.instance_id),
        name=shlex.quote(spec.name),
        machine_id=secrets.token_hex(16),
        user=shlex.quote(spec.user),
        keys=shlex.quote(keys),
    )
    if spec.upgrade_s is not None:
        script += UPGRADE_SCRIPT % spec.upgrade_s
    done = subprocess.run(
        ["chroot", str(root), "/bin/sh", "-s"], input=script, capture_output=True, text=True, check=False
    )
    if done.returncode != 0:
        raise GuestError(f"cloud-init of VM {spec.vmid} failed: {done.stderr.strip() or done.returncode}")
