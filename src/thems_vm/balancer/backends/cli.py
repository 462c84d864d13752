"""HAProxy backend manager: `show` the backend list, `apply` a new one, or `watch` to enforce a single writer.

The backend list is an HAProxy configuration file, so it survives a reload or a reboot. `apply` checks that the list is
unchanged (compare-and-swap on `generation`), replaces it atomically, and updates the running HAProxy through its master
socket: no reload, no dropped connection. If `apply` is killed, the same command resumes it. Until then, `show` reports
HAProxy's actual runtime state.

Weight 0 drains a server: it gets no new requests and finishes those in flight. A server that is missing from the new
list is drained too, and deleted after its last request.

In mode "tcp" (database proxies), the list is ordered. The first server that is up and has a weight is the writer and
gets every session; the others are standbys. Sessions on any other server are closed after a short grace period: by
`apply` after a switchover, or by the `watch` daemon after a failover.

Exit codes: 0 success · 2 invalid input, nothing changed · 9 generation mismatch, nothing changed ·
10 HAProxy rejects the list, nothing changed · 11 the list is written but not applied at runtime (restart HAProxy or
repeat the apply) · 12 timed out waiting for another apply's lock.
"""

import json
import sys
import time
from pathlib import Path
from typing import NoReturn

from thems_vm.balancer.backends.backend_list import (
    Settings,
    lock_list,
    parse_desired,
    read_list,
    render_list,
    write_list,
)
from thems_vm.balancer.backends.reconcile import find_strays, reconcile, shut_sessions
from thems_vm.balancer.backends.status import show
from thems_vm.balancer.results import BalancerStatus
from thems_vm.common.errors import INVALID, CommandFailed, Failure, PreconditionFailed
from thems_vm.common.files import move_durably
from thems_vm.common.output import format_json

SETTINGS = Path("/etc/haproxy/thems/settings.json")


def apply(settings: Settings, expected: str, text: str) -> BalancerStatus:
    """Apply the JSON list in `text` if the current list has the expected generation; return the new state."""
    with lock_list(settings, shared=False):
        present, serial, generation = read_list(settings)
        desired = parse_desired(settings, text, present)
        if generation != expected:
            raise PreconditionFailed(
                f"the list has generation {generation}, not {expected}: run `show` again before you retry"
            )
        if list(desired.items()) != list(present.items()):
            write_list(settings, render_list(settings, desired, serial + 1))
        try:
            reconcile(settings, desired)
        except OSError as error:
            raise CommandFailed(f"the list is written, but HAProxy does not respond: {error}") from None
        return show(settings)


def create(settings: Settings) -> None:
    """Write an empty list for HAProxy's first start, or add the static backend to an earlier version's list."""
    path = Path(settings.servers)
    with lock_list(settings, shared=False):
        if not path.exists() or f"backend {settings.static_backend}" not in path.read_text():
            servers, serial, _ = read_list(settings)
            (candidate := path.with_name(path.name + ".new")).write_text(render_list(settings, servers, serial))
            move_durably(candidate, path)
            print(f"wrote {path}")


def watch(settings: Settings) -> NoReturn:
    """Run forever: close sessions that are on a non-writer in two consecutive polls."""
    before = set[tuple[int, str]]()
    while True:
        time.sleep(settings.grace_s)
        try:
            with lock_list(settings, shared=True):  # wait for a running apply
                strays = find_strays(settings)
                shut_sessions(settings, strays & before)
        except (OSError, Failure):  # HAProxy is restarting, or a long apply is running: retry
            strays = set()
        for _, name in strays & before:
            print(f"closed sessions on {name}: it is not the writer", flush=True)
        before = strays


def main() -> int:
    # The jobs call `show` about every second, and argparse would account for a quarter of its run time.
    command, path, expected = ("show", SETTINGS, "") if sys.argv[1:] == ["show"] else parse_arguments()
    try:
        settings = read_settings(path)
        if command == "create":
            create(settings)
            return 0
        if command == "watch":
            watch(settings)
        elif command == "apply":
            state = apply(settings, expected, sys.stdin.read())
        else:
            with lock_list(settings, shared=True):  # wait for a running apply
                state = show(settings)
    except Failure as failure:
        print(f"thems-balancer: {failure}", file=sys.stderr)
        return failure.code
    print(format_json(state))
    return 0


def parse_arguments() -> tuple[str, Path, str]:
    """Return the command, the settings file, and the generation that `apply` expects."""
    import argparse

    parser = argparse.ArgumentParser(prog="thems-balancer", description=__doc__.split("\n\n")[0])
    parser.add_argument("--settings", type=Path, default=SETTINGS)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("show", help="print this load balancer's state as JSON")
    commands.add_parser("create", help="write an empty backend list, or upgrade the format of the present one")
    commands.add_parser("watch", help="mode tcp daemon: close sessions on servers that are not the writer")
    applying = commands.add_parser("apply", help="apply the JSON backend list on stdin")
    applying.add_argument("--expect", required=True, metavar="GENERATION", help="the generation that `show` printed")
    arguments = parser.parse_args()
    return arguments.command, arguments.settings, getattr(arguments, "expect", "")


def read_settings(path: Path) -> Settings:
    """Load the settings file. Raise Failure 2 if it is invalid."""
    try:
        values = json.loads(path.read_text())
        return Settings(**{**values, "addresses": tuple(values.get("addresses", ()))})
    except (OSError, ValueError, TypeError) as error:
        raise Failure(INVALID, f"settings {path}: {error}") from None
