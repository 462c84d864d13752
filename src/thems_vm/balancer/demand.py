"""Measure demand for the autoscaler. thems-jobs sends this program over SSH; it is not installed.

`balancer`: for each line on stdin, print what HAProxy has seen since the previous one, as a line of JSON with the
fields of `Sample` in core/demand.py. It exits at the end of stdin, or after a minute without a line.
`web`: watch the shop's PHP workers for four seconds, and print {"busy": median, "running": median}.
"""

import csv
import json
import os
import re
import select
import sys
import time
from contextlib import suppress
from pathlib import Path
from statistics import fmean, median

from thems_vm.balancer.master import MASTER_SOCKET, ask_master

MASTER = os.environ.get("THEMS_MASTER", MASTER_SOCKET)
POLL_S, SILENCE_S = 0.2, 60
WORKERS_S = 4.0
RATE_LIMITS_EVERY = 10  # samples; that table may have 50,000 entries
COUNT = re.compile(r"(?:http_req_cnt|gpc0)=(\d+)")


def ask(command: str) -> str:
    """Return the current worker's response. Raise OSError if HAProxy does not respond."""
    return ask_master(MASTER, f"@1 {command}", timeout_s=2)


def read_backend() -> tuple[int, int, int]:
    """Return the number of usable web servers, of requests on them, and of queued requests."""
    rows = list(csv.DictReader(ask("show stat web 6 -1").removeprefix("# ").splitlines()))
    servers = [row for row in rows if row.get("svname") not in (None, "BACKEND")]
    if len(servers) == len(rows):
        raise OSError("it has no backend `web`")
    usable = sum(row["status"].startswith(("UP", "no check")) and int(row["weight"]) > 0 for row in servers)
    return usable, sum(int(row["scur"]) for row in servers), int(rows[-1]["qcur"])


def read_table(query: str) -> dict[str, int]:
    """Return a stick table's counters by key."""
    entries = ((line.partition("key=")[2].split(" ")[0], COUNT.search(line)) for line in ask(query).splitlines())
    return {key: int(count[1]) for key, count in entries if count}


class Counter:
    """The increase of a stick table's counters. Keys expire, and a reload resets all of them."""

    def __init__(self, query: str) -> None:
        self.query = f"show table {query}"
        self.last = read_table(self.query)

    def read(self, besides: str = "") -> int:
        before, self.last = self.last, read_table(self.query)
        increases = ((now, now - before.get(key, 0)) for key, now in self.last.items() if key != besides)
        return sum(now if increase < 0 else increase for now, increase in increases)


def watch_balancer() -> None:
    pages, waiting = Counter("answers"), Counter("turned-away key rush")
    limited, number, last = Counter("turned-away data.gpc0 gt 0"), 0, read_backend()
    ended = time.monotonic()
    while True:
        began, polls = ended, []
        while not select.select([0], [], [], POLL_S)[0]:
            with suppress(OSError):  # a reload
                polls.append(read_backend())
            if time.monotonic() - began > SILENCE_S:
                return
        if not os.read(0, 4096):
            return
        now, number, ended = read_backend(), number + 1, time.monotonic()
        sample = {
            "servers": now[0], "busy": fmean(one[1] for one in (*polls, now)),
            "queued": fmean(one[2] for one in (*polls, now)), "backlog": sum(now[1:]) - sum(last[1:]),
            "pages": pages.read(), "waiting": waiting.read(),
            "rate_limited": 0 if number % RATE_LIMITS_EVERY else limited.read(besides="rush"),
        }  # fmt: skip
        print(json.dumps(sample | {"seconds": ended - began}), flush=True)
        last = now


def count_workers() -> tuple[int, int]:
    """Return the number of requests in the shop's PHP-FPM pools, and of workers that use or await the CPU."""
    busy = len(re.findall(r" 03 +[1-9]\d* /run/php/shop-\d\.sock$", Path("/proc/net/unix").read_text(), re.MULTILINE))
    running = 0
    for entry in Path("/proc").iterdir():
        with suppress(OSError):  # the process has ended
            if entry.name.isdigit() and (entry / "stat").read_text().rpartition(") ")[2].startswith("R"):
                running += (entry / "cmdline").read_bytes().startswith(b"php-fpm: pool shop")
    return busy, running


def summarize_workers(polls: list[tuple[int, int]]) -> dict[str, float]:
    """Return the medians of some results of `count_workers`, in which each counts once for each busy worker.

    Requests that wait for a slow service wake up together, and queue for the CPU: a mean would look like overload.
    The weights keep the pauses between waves of shoppers from looking like such a wait.
    """
    weighted = [poll for poll in polls for _ in range(poll[0])] or polls
    return {"busy": median(one[0] for one in weighted), "running": median(one[1] for one in weighted)}


def watch_workers() -> None:
    polls, ends_at = [count_workers()], time.monotonic() + WORKERS_S
    while time.monotonic() < ends_at:
        time.sleep(POLL_S)
        polls.append(count_workers())
    print(json.dumps(summarize_workers(polls)))


def main() -> None:
    try:
        {"balancer": watch_balancer, "web": watch_workers}[sys.argv[1]]()
    except OSError as error:
        sys.exit(f"HAProxy does not respond: {error}")
