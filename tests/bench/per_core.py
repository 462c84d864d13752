"""Throughput per CPU second, which hardly depends on other load on this host."""

import os
import re
import subprocess
from pathlib import Path

SECONDS = 5


def cpu_s(*names: str) -> float:
    """Return the CPU seconds that the processes with these names have used so far, without those of lab VMs."""
    ticks, own = 0, Path("/proc/self/ns/pid").readlink()
    for process in Path("/proc").glob("[0-9]*"):
        try:
            before, _, after = (process / "stat").read_text().rpartition(")")
            namespace = (process / "ns" / "pid").readlink()
        except OSError:
            continue
        if before.partition("(")[2] in names and namespace == own:
            ticks += sum(int(field) for field in after.split()[11:13])
    return ticks / os.sysconf("SC_CLK_TCK")


def per_cpu_second(url: str, *servers: str, host: str = "") -> float:
    """Request a page over 16 connections at full speed; return the responses per CPU second."""
    before = cpu_s(*servers)
    command = ["wrk", "--threads", "1", "--connections", "16", "--duration", f"{SECONDS}s", url]
    command += ["--header", f"Host: {host}"] if host else []
    said = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    count = re.search(r"(\d+) requests in", said)
    assert count, said
    assert "Non-2xx" not in said, said
    return int(count[1]) / (cpu_s(*servers) - before)
