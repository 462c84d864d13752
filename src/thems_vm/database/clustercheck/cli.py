"""Galera health endpoint and fencing. Returns HTTP 200, or 503 with the reasons.

    GET /        for the proxies: this member may be the writer
    GET /reader  for the web servers: it may serve reads, and is not the writer
    GET /writer  for the web servers: it may serve reads, and is the writer

systemd passes the listening socket. Responses come from a snapshot, so their number does not load the database. One
database client stays connected, so a member that has reached max_connections does not appear unhealthy.

With --fence, a server that hangs or lags for a minute is killed if that is safe (see find_fencing_obstacles). systemd
restarts it, and it rejoins by IST. Fencing starts no process and reads no file on disk, because the disk may hang.
"""

import argparse
import os
import socket
import sys
import threading
import time
import traceback
from collections.abc import Callable
from functools import partial
from pathlib import Path

from thems_vm.common.health_server import HealthServer, Reply
from thems_vm.database.clustercheck.fence import Fence
from thems_vm.database.clustercheck.health import POLL_S, build_response, choose_reason_phrase
from thems_vm.database.clustercheck.member import Member


def respond(member: Member, path: str) -> Reply:
    facts = member.get_facts()
    code, body = build_response(path, facts)
    return Reply(code, body, choose_reason_phrase(code, facts))


def repeat(action: Callable[[], None], pause_s: float) -> None:
    """Run `action` forever in a thread. An exception ends the process, which the next request starts again."""

    def loop() -> None:
        try:
            while True:
                action()
                time.sleep(pause_s)
        except Exception:
            traceback.print_exc()
            os._exit(1)

    threading.Thread(target=loop, daemon=True).start()


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="clustercheck", description=__doc__.split("\n\n")[0])
    parser.add_argument("client", help="the database's command-line client")
    parser.add_argument("--probe", type=Path, metavar="FILE", help="a file to write, on the database's disk")
    parser.add_argument("--proxy", metavar="IP:PORT", help="HAProxy's statistics, which show a drain")
    parser.add_argument("--fence", metavar="UNIT", help="the systemd unit of the server to fence")
    parser.add_argument("--peers", nargs="*", default=[], metavar="IP:PORT", help="all health endpoints of the tier")
    return parser.parse_args()


def main() -> None:
    arguments = parse_arguments()
    if os.environ.get("LISTEN_FDS") != "1":
        sys.exit("clustercheck must be started by systemd, which passes it the socket")
    member = Member(arguments.client)
    repeat(member.poll_database, POLL_S)
    if arguments.probe:
        repeat(lambda: member.poll_disk(arguments.probe), 2)
    if arguments.proxy:
        repeat(lambda: member.poll_proxy(arguments.proxy), 1)
    if arguments.fence:
        repeat(Fence(member, arguments.fence, arguments.peers).check, 1)
    member.is_observed.wait(1)  # a restart of this service must not look like a failure of the member
    server = HealthServer(partial(respond, member))
    server.socket = socket.socket(fileno=3)
    server.serve_forever()
