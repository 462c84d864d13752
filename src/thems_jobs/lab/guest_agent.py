"""An imitation of the QEMU guest agent: commands enter the VM's namespaces from outside."""

import subprocess
from contextlib import suppress
from pathlib import Path

from thems_jobs.lab.apt_repository import Package
from thems_jobs.lab.hypervisor import GuestError
from thems_jobs.lab.template import AGENT_UNIT

NOT_RUNNING = "QEMU guest agent is not running"
GUEST_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
UNIT = "qemu-guest-agent.service"
PREINSTALLED = (f"etc/systemd/system/{UNIT}", f"etc/systemd/system/multi-user.target.wants/{UNIT}")
# For images without the agent. As with Debian's package, the unit cannot be enabled and starts only at the next boot;
# the drop-in stands for the udev rule.
PACKAGE = Package(
    "qemu-guest-agent",
    "1",
    {
        f"/usr/lib/systemd/system/{UNIT}": AGENT_UNIT.partition("[Install]")[0],
        "/usr/lib/systemd/system/multi-user.target.d/qemu-guest-agent.conf": f"[Unit]\nWants={UNIT}\n",
    },
    postinst="systemctl daemon-reload",
)


def is_active(leader: int) -> bool:
    """Return whether the agent unit is active in the guest whose init process is `leader`."""
    with suppress(ProcessLookupError):  # the guest has just stopped
        return Path(f"/proc/{leader}/root/run/lab-agent").is_dir()
    return False


def execute(leader: int, groups: list[Path], argv: list[str], input_data: bytes) -> tuple[int, bytes, bytes]:
    """Run argv in the namespaces of the guest's init process `leader`, in the cgroups `groups`.

    Return (exit code, stdout, stderr). Raise GuestError if the executable is missing or the guest has stopped.
    """
    joins = "".join(f'echo $$ > "{folder}/cgroup.procs"; ' for folder in groups)
    enter = ["nsenter", "-t", str(leader), "-m", "-u", "-i", "-n", "-p", "-C", "--", *argv]
    done = subprocess.run(
        ["sh", "-c", joins + 'exec "$@"', "agent", *enter],
        input=input_data, capture_output=True, check=False, env={"PATH": GUEST_PATH, "LANG": "C.UTF-8"},
    )  # fmt: skip
    if done.stderr.startswith(b"nsenter: failed to execute"):
        reason = done.stderr.decode(errors="replace").rsplit(": ", 1)[-1].strip()
        raise GuestError(f"Failed to execute child process “{argv[0]}” ({reason})")
    if done.stderr.startswith(b"nsenter: "):
        raise GuestError(NOT_RUNNING)
    return done.returncode, done.stdout, done.stderr


def read_file(leader: int, groups: list[Path], path: str) -> bytes:
    """Return the content of a guest file. Raise GuestError if it cannot be read."""
    code, content, errors = execute(leader, groups, ["cat", "--", path], b"")
    if code != 0:
        raise GuestError(f"failed to open file '{path}' (mode: 'r'): {_reason(errors)}")
    return content


def write_file(leader: int, groups: list[Path], path: str, content: bytes) -> None:
    """Write a guest file. Raise GuestError on failure."""
    code, _, errors = execute(leader, groups, ["dd", "status=none", f"of={path}"], content)
    if code != 0:
        raise GuestError(f"failed to open file '{path}' (mode: 'w'): {_reason(errors)}")


def _reason(errors: bytes) -> str:
    return errors.decode(errors="replace").strip().rsplit(": ", 1)[-1]
