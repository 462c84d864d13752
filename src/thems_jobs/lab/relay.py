"""A TCP proxy from the host's loopback interface to the lab's load balancers, for a browser on the host."""

import socket
import threading
from contextlib import suppress

CONNECT_S = 10.0


def relay(listener: socket.socket, balancers: tuple[str, int]) -> None:
    """Forward every connection on `listener` to `balancers` (IP address, port). Never returns."""
    while True:
        browser, _ = listener.accept()
        threading.Thread(target=_forward, args=(browser, balancers), daemon=True).start()


def _forward(browser: socket.socket, balancers: tuple[str, int]) -> None:
    with browser, suppress(OSError), socket.create_connection(balancers, timeout=CONNECT_S) as shop:
        shop.settimeout(None)
        back = threading.Thread(target=_copy, args=(shop, browser), daemon=True)
        back.start()
        _copy(browser, shop)
        back.join()


def _copy(source: socket.socket, target: socket.socket) -> None:
    """Copy data until EOF or an error, then half-close the target."""
    with suppress(OSError):
        while data := source.recv(1 << 16):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_WR)
