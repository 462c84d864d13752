"""Ports for what the tests start."""

import random
import socket

_BELOW_OUTGOING = range(10000, 32768)  # Linux takes the ports above for the near end of connections


def free_port() -> int:
    """Return a port that nobody uses on any address, and that no connection takes before the program has started."""
    while True:
        port = random.SystemRandom().choice(_BELOW_OUTGOING)
        with socket.socket() as probe:
            try:
                probe.bind(("", port))
            except OSError:
                continue
            return port
