"""Free ports for the servers that tests start."""

import random
import socket

_BELOW_OUTGOING = range(10000, 32768)  # Linux uses higher ports as ephemeral ports


def free_port() -> int:
    """Return a port that is free on all addresses and outside the ephemeral range."""
    while True:
        port = random.SystemRandom().choice(_BELOW_OUTGOING)
        with socket.socket() as probe:
            try:
                probe.bind(("", port))
            except OSError:
                continue
            return port
