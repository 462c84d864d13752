"""Every run first looks whether the addresses that it may give to new machines are free."""

import os
import subprocess
import sys

import pytest

ASK = """
import time
from pathlib import Path
from thems_jobs.clients.ssh import Ssh

ssh = Ssh("thems", Path("key"), Path("."))
began = time.monotonic()
assert not ssh.is_reachable_after_arp("10.99.0.77")
found = time.monotonic()
assert not ssh.is_reachable("10.99.0.77")
print(found - began, time.monotonic() - found)
"""
NETWORK = """
ip link add near type veth peer name far
ip address add 10.99.0.1/24 dev near
ip link set near up
ip link set far up
exec "$@"
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="a network namespace needs root")
def test_an_address_that_nobody_in_the_network_claims_is_given_up_before_the_time_is_over() -> None:
    command = ["unshare", "--net", "sh", "-ec", NETWORK, "sh", sys.executable, "-c", ASK]
    asked = subprocess.run(command, capture_output=True, text=True, check=False)
    assert asked.returncode == 0, asked.stderr
    found_s, answered_s = map(float, asked.stdout.split())
    assert found_s < answered_s
