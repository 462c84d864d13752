"""Print per-backend response statistics of this load balancer, for canary analysis.

HAProxy counts page response times (stick table `answers` in haproxy.cfg) and failures (`show stat`). Each call records
the increase since the previous call, and prints all records as JSON, newest last.
`refused` counts 4xx responses, and `own` the pages that thems-jobs requested. The records contain no client data and
do not survive a reboot.
"""

import argparse
import csv
import re
import sys
import time
from collections import Counter
from pathlib import Path

from thems_vm.balancer.master import MASTER_SOCKET, ask_master
from thems_vm.balancer.results import CountedWindow
from thems_vm.common.files import read_json, write_durably
from thems_vm.common.locks import hold_lock
from thems_vm.common.output import format_json

MAX_RECORDS = 500  # records; a canary soak polls every 30 s, for up to four hours
# 5xx responses; missing or truncated responses (HAProxy 3.0 counts some twice); connection errors, retries and
# redispatches. See "CSV format" in the HAProxy Management Guide.
FAILED = ("hrsp_5xx", "eresp", "econ", "wretr", "wredis")
PAGES = re.compile(r"key=([^/\s]+)/(\d+)/(\d+)/(all|own) .*http_req_cnt=(\d+)")


def main() -> int:
    parser = argparse.ArgumentParser(prog="thems-answers", description=__doc__.split("\n\n")[0])
    parser.add_argument("--master", default=MASTER_SOCKET, help="HAProxy's master socket")
    parser.add_argument("--notes", type=Path, default=Path("/run/thems-answers.json"), help="the state file")
    arguments = parser.parse_args()
    with hold_lock(arguments.notes.with_suffix(".lock")):
        try:
            worker, counted = read_counters(arguments.master)
        except (OSError, ValueError) as error:  # HAProxy is reloading or stopped
            print(f"thems-answers: HAProxy does not respond: {error}", file=sys.stderr)
            return 1
        print(format_json(record_sample(arguments.notes, worker, counted)))
    return 0


def read_counters(master: str) -> tuple[str, Counter[str]]:
    """Return the current worker's PID and its counters since it started.

    Raise OSError if HAProxy does not respond, ValueError if the response is malformed.
    """
    info, statistics, table = ask_master(master, "@1 show info; @1 show stat; @1 show table answers").split("\n\n")
    counted = Counter[str]()
    for server, digits, length, origin, pages in PAGES.findall(table):
        counted[f"{server} {int(digits) * 10 ** (int(length) - len(digits))}"] += int(pages)
        if origin == "own":
            counted[f"{server} own"] += int(pages)
    for row in csv.DictReader(statistics.removeprefix("# ").splitlines()):
        if row["pxname"] == "web" and row["svname"] != "BACKEND":
            counted[f"{row['svname']} failed"] = sum(int(row[column] or 0) for column in FAILED)
            counted[f"{row['svname']} refused"] = int(row["hrsp_4xx"] or 0)
    worker = re.search(r"^Pid: (\d+)", info, re.MULTILINE)
    if not worker:
        raise ValueError("`show info` reports no worker PID")
    return worker[1], counted


def record_sample(path: Path, worker: str, counted: Counter[str]) -> list[CountedWindow]:
    """Record the increase since the previous call and return all records. The first call only sets the baseline."""
    now = time.time()
    before = read_json(path)
    records = [CountedWindow(one["from"], one["to"], one["answers"]) for one in before.get("notes", ())]
    if "at" in before:
        known = before["counted"] if before["worker"] == worker else {}
        new = {key: compute_increase(known.get(key, 0), number) for key, number in counted.items()}
        answers = {key: number for key, number in new.items() if number}
        records.append(CountedWindow(before["at"], now, answers))
    write_durably(path, format_json({"at": now, "worker": worker, "counted": counted, "notes": records[-MAX_RECORDS:]}))
    return records[-MAX_RECORDS:]


def compute_increase(before: int, now: int) -> int:
    """Return a counter's increase. A lower value means a reset: a new VM has the server's name."""
    return now - before if now >= before else now
