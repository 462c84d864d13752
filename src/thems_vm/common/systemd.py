"""Units, the journal and the service watchdog of systemd."""

import socket
import sys

from thems_vm.common.process import execute

ERROR, NOTICE = "<3>", "<5>"  # the journal's prefixes for priorities: sd-daemon(3)


def get_unit_state(unit: str) -> str:
    """Return a unit's ActiveState, such as "active", "activating" or "failed"; "" if systemctl fails."""
    return execute("systemctl", "show", "--value", "--property=ActiveState", unit).stdout.strip()


def is_unit_active(unit: str) -> bool:
    return execute("systemctl", "is-active", "--quiet", unit).returncode == 0


def log_error(text: str) -> None:
    print(f"{ERROR}{text}", file=sys.stderr, flush=True)


def notify_systemd(address: str, message: str = "WATCHDOG=1") -> None:
    """Send a message to NOTIFY_SOCKET's `address`, unless that is "": sd_notify(3). Raise OSError."""
    if address:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as link:
            link.sendto(message.encode(), address.replace("@", "\0", 1))
