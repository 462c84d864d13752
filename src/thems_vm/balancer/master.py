"""HAProxy's master socket: "Master CLI" in the HAProxy Management Guide."""

import socket

MASTER_SOCKET = "/run/haproxy-master.sock"


def ask_master(path: str, command: str, timeout_s: float = 10) -> str:
    """Send one line of commands and return the response. Raise OSError if there is none."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(timeout_s)
        connection.connect(path)
        connection.sendall(f"{command}\n".encode())
        connection.shutdown(socket.SHUT_WR)
        with connection.makefile(errors="replace") as response:
            return response.read().strip()
