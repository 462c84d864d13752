"""A simulated WAN link between this host and a separate network namespace, for clients with high latency."""

import fcntl
import os
import select
import struct
import subprocess
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

HERE, THERE = "198.18.77.1", "198.18.77.2"  # from the range reserved for benchmarks (RFC 2544)
TUNSETIFF, TUN_WITHOUT_HEADER = 0x400454CA, 0x1001
PACKET = 65536


@contextmanager
def far_line(one_way_s: float) -> Iterator[str]:
    """Yield the path of the far namespace, from which this host is HERE. Uses TUN, as some kernels lack netem."""
    name = f"far-{os.getpid()}"

    def ip(*arguments: str) -> None:
        subprocess.run(["ip", *arguments], check=True)

    with ExitStack() as after:
        # Not `ip netns add`, which writes to /run. The namespace lasts until this process reads end of file.
        command = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
        holder = after.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert holder.stdout
        assert holder.stdout.readline(), "unshare could not create a network namespace"
        far = f"/proc/{holder.pid}/ns/net"
        ours, theirs = _open(f"{name}-a"), _open(f"{name}-b")
        after.callback(os.close, ours)
        after.callback(os.close, theirs)
        ip("link", "set", f"{name}-b", "netns", str(holder.pid))
        ip("address", "add", HERE, "peer", THERE, "dev", f"{name}-a")
        ip("link", "set", f"{name}-a", "up")
        for change in (f"address add {THERE} peer {HERE} dev {name}-b", f"link set {name}-b up", "link set lo up"):
            subprocess.run(["nsenter", f"--net={far}", "ip", *change.split()], check=True)
        over = threading.Event()
        carriers = [
            threading.Thread(target=_carry, args=(source, target, one_way_s, over))
            for source, target in ((ours, theirs), (theirs, ours))
        ]
        for carrier in carriers:
            carrier.start()
            after.callback(carrier.join)
        after.callback(over.set)
        yield far


def _open(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), TUN_WITHOUT_HEADER))
    return device


def _carry(source: int, target: int, one_way_s: float, over: threading.Event) -> None:
    """Forward each packet after a delay of `one_way_s`."""
    under_way = deque[tuple[float, bytes]]()
    while not over.is_set():
        wait_s = max(0.0, under_way[0][0] - time.monotonic()) if under_way else 0.2
        if select.select([source], [], [], wait_s)[0]:
            under_way.append((time.monotonic() + one_way_s, os.read(source, PACKET)))
        while under_way and under_way[0][0] <= time.monotonic():
            os.write(target, under_way.popleft()[1])
