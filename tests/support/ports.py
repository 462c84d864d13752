"""Free ports for the servers that tests start.

A server binds its port some time after the test has chosen it, or never. So each port is reserved by binding an
abstract Unix socket named after it, which all test processes see and which leaves no file.
"""

import os
import random
import socket
from collections import deque

_BELOW_OUTGOING = range(10000, 32768)  # Linux uses higher ports as ephemeral ports
_MAX_RESERVATIONS = 200  # each is a file descriptor, so the oldest ones are released
_reservations = deque[int]()


def free_port() -> int:
    """Reserve and return a port that is free on all addresses and outside the ephemeral range."""
    while True:
        port = random.SystemRandom().choice(_BELOW_OUTGOING)
        if reserve_port(port):
            return port


def reserve_port(port: int) -> bool:
    """Reserve a port. Return False if it is in use, or if this or another test process has reserved it."""
    reservation = socket.socket(socket.AF_UNIX)
    try:
        reservation.bind(f"\0thems-test-port-{port}")
        with socket.socket() as probe:
            probe.bind(("", port))
    except OSError:
        reservation.close()
        return False
    descriptor = reservation.detach()
    if "PYTEST_CURRENT_TEST" in os.environ:  # a port chosen on import is kept: its test may run much later
        _reservations.append(descriptor)
    if len(_reservations) > _MAX_RESERVATIONS:
        os.close(_reservations.popleft())
    return True
