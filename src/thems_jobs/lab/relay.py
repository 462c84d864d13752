"""Lets a browser on this computer into the lab's shop: connections from the host's loopback go on to the balancers."""

import socket
import threading
from contextlib import suppress

CONNECT_S = 10.0


def relay(listener: socket.socket, balancers: tuple[str, int]) -> None:
    """Pass on all connections, for as long as the lab is up."""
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
    """Copy until one side ends, and tell the other side."""
    with suppress(OSError):
        while data := source.recv(1 << 16):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_WR)
