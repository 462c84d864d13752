"""IP address conflicts: a stale ARP entry must not make an address in use look free."""

import json
import os
import subprocess
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from tests.lab.real_lab import NewMachine
from thems_jobs.clients.ssh import Ssh
from thems_jobs.netns import use_network

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]


def test_an_address_is_found_in_use_despite_a_stale_arp_entry(new_machine: NewMachine, tmp_path: Path) -> None:
    gone, taker = new_machine("gone").boot(), new_machine("taker").boot()
    layout = taker.lab.layout
    ssh = Ssh("thems", layout.ssh_key, tmp_path)
    with use_network(layout.netns):
        assert ssh.is_reachable_after_arp(gone.address)
        known = _neighbour(gone.address)
    gone.do("stop")
    taker.says(f"sudo ip address add {gone.address}/16 dev eth0")
    with use_network(layout.netns):
        _remember(gone.address, known)
        assert not ssh.is_reachable(gone.address), "the stale ARP entry is not used, so nothing is tested"
        assert _as_nobody(lambda: ssh.is_reachable_after_arp(gone.address)), (
            "an unprivileged process did not wait for the ARP entry to expire"
        )
        _remember(gone.address, known)
        assert ssh.is_reachable_after_arp(gone.address)
        assert not ssh.is_reachable_after_arp("10.77.9.249")


def _as_nobody(question: Callable[[], bool]) -> bool:
    """Return the result of `question` in an unprivileged child process."""
    child = os.fork()
    if child == 0:
        code = 1
        with suppress(BaseException):
            os.setgroups([])
            os.setgid(65534)
            os.setuid(65534)
            code = 0 if question() else 1
        os._exit(code)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0


def _neighbour(address: str) -> dict[str, str]:
    """Return this host's neighbour table entry for an address."""
    shown = subprocess.run(["ip", "-json", "neighbour", "show", "to", address], capture_output=True, check=True)
    known: dict[str, str] = json.loads(shown.stdout)[0]
    return known


def _remember(address: str, known: dict[str, str]) -> None:
    """Restore a stale neighbour entry, as on a host whose own bridge did not lose a port."""
    change = ["lladdr", known["lladdr"], "dev", known["dev"], "nud", "stale"]
    subprocess.run(["ip", "neighbour", "replace", address, *change], check=True)
