"""The check that the IP addresses for new VMs are free, which every run does first."""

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
def test_an_address_without_an_arp_reply_is_found_free_before_the_timeout() -> None:
    command = ["unshare", "--net", "sh", "-ec", NETWORK, "sh", sys.executable, "-c", ASK]
    asked = subprocess.run(command, capture_output=True, text=True, check=False)
    assert asked.returncode == 0, asked.stderr
    found_s, answered_s = map(float, asked.stdout.split())
    assert found_s < answered_s


FOREIGN = """
import subprocess, sys
from pathlib import Path
from thems_jobs.clients.ssh import Ssh

subprocess.run(sys.argv[1], shell=True, check=True)
print(Ssh("thems", Path("key"), Path(".")).is_reachable_after_arp("10.99.0.77"))
"""
NEIGHBOUR = """
mount -t tmpfs none /run
ip netns add other
ip link add near type veth peer name far netns other
ip address add 10.99.0.1/24 dev near
ip link set near up
ip -n other address add 10.99.0.77/24 dev far
ip -n other link set far up
exec "$@"
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="a network namespace needs root")
@pytest.mark.parametrize(
    "setup",
    ["true", pytest.param("ip -n other rule add ipproto tcp blackhole", marks=pytest.mark.nightly)],
    ids=["refuses connections", "replies only to ARP"],
)
def test_a_host_without_ssh_is_found(setup: str) -> None:
    command = ["unshare", "--net", "--mount", "sh", "-ec", NEIGHBOUR, "sh", sys.executable, "-c", FOREIGN, setup]
    asked = subprocess.run(command, capture_output=True, text=True, check=False)
    assert asked.stdout == "True\n", asked.stderr
