"""Galera node control: start, stop, inspect, back up and restore the local member. Prints JSON.

The jobs decide which node joins which, and when to bootstrap. This script executes that, and refuses any action that
would create a second cluster. A database start always joins an existing cluster; only `bootstrap` creates one. If the
script is killed, run the same command again, or `show` the state.

Exit codes: 0 success · 2 invalid input · 9 precondition failed, {"error": ...}; nothing was changed ·
11 a command failed, {"error": ...}. `backup` and `export` write data to stdout and their JSON to stderr.
"""

import argparse
import ipaddress
import json
import os
import re
import signal
import sys
from collections.abc import Callable
from pathlib import Path

from thems_vm.common.errors import CommandFailed, PreconditionFailed
from thems_vm.common.locks import hold_lock
from thems_vm.common.output import print_result
from thems_vm.database.galera.backup import backup
from thems_vm.database.galera.membership import (
    bootstrap,
    expect_peers,
    forbid_bootstrap,
    join,
    leave,
    reload_certificate,
)
from thems_vm.database.galera.replay import back_up_replayed, export, load, replay
from thems_vm.database.galera.restore import restore, wipe
from thems_vm.database.galera.settings import THEMS, UUID
from thems_vm.database.galera.standalone import start_staging, verify_backup
from thems_vm.database.galera.status import show

LOCK = Path("/run/lock/thems-galera")
NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")


def abort(_number: int, _frame: object) -> None:
    raise CommandFailed("terminated by SIGTERM")


def perform(arguments: argparse.Namespace) -> object:
    """Run the subcommand and return its result; None if it has none."""
    settings = json.loads((THEMS / "galera.json").read_text())
    if arguments.command == "show":
        return show(settings)
    if arguments.command == "expect-others":  # runs during a join, which holds the lock
        expect_peers(settings)
        return None
    if arguments.command == "take-certificate":  # needs no lock, which a backup may hold for hours
        reload_certificate(settings)
        return None
    with hold_lock(LOCK, PreconditionFailed("another thems-galera is running on this node")):
        if arguments.command == "forbid-bootstrap":
            forbid_bootstrap(settings)
            return show(settings)
        if arguments.command == "backup" and arguments.replayed:
            return back_up_replayed(settings)
        commands: dict[str, Callable[[], object]] = {
            "join": lambda: join(settings, arguments.donor, arguments.members),
            "bootstrap": lambda: bootstrap(settings, arguments.uuid, arguments.seqno, arguments.absent),
            "leave": lambda: leave(settings),
            "backup": lambda: backup(settings, arguments.stopped, arguments.attended),
            "restore": lambda: restore(settings, arguments.keep_uuid),
            "prove": lambda: verify_backup(settings),
            "lend": lambda: start_staging(settings, arguments.user, arguments.empty),
            "load": lambda: load(settings),
            "replay": lambda: replay(settings, arguments.empty, arguments.query),
            "export": lambda: export(settings, arguments.database, arguments.tables),
            "empty": lambda: wipe(settings, arguments.uuid, arguments.seqno, arguments.copy),
        }
        return commands[arguments.command]()


def parse_names(text: str) -> list[str]:
    found = [name for name in text.split(",") if name]
    if not all(NAME.fullmatch(name) for name in found):
        raise argparse.ArgumentTypeError(f"{text!r}: expected names, separated by commas")
    return found


def parse_addresses(text: str) -> list[str]:
    try:
        return [str(ipaddress.IPv4Address(address)) for address in text.split(",") if address]
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def parse_name(text: str) -> str:
    if not NAME.fullmatch(text):
        raise argparse.ArgumentTypeError(f"{text!r}: expected one name")
    return text


def parse_uuid(text: str) -> str:
    if not UUID.fullmatch(text):
        raise argparse.ArgumentTypeError(f"{text!r}: expected a uuid")
    return text


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="thems-galera", description=__doc__.split("\n\n")[0])
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("show", help="show the state of this member")
    joining = commands.add_parser("join", help="start the server and join a cluster, without waiting for the sync")
    joining.add_argument("--donor", type=parse_names, default=[], metavar="NAMES", help="the only permitted donors")
    joining.add_argument("--members", type=parse_addresses, required=True, metavar="IPS", help="the members to join")
    first = commands.add_parser("bootstrap", help="bootstrap a cluster from this member and create the accounts")
    first.add_argument("--uuid", type=parse_uuid, required=True, help="all zeros for a new cluster")
    first.add_argument("--seqno", type=int, required=True)
    first.add_argument("--absent", type=parse_addresses, required=True, metavar="IPS", help="nodes that must be down")
    commands.add_parser("expect-others", help="refuse if starting would create a new cluster; runs before every start")
    commands.add_parser("forbid-bootstrap", help="make sure that the next start joins a cluster")
    commands.add_parser("leave", help="stop the server cleanly and disable it at boot")
    backing_up = commands.add_parser("backup", help="write a hot backup to stdout (tar.gz)")
    backing_up.add_argument("--stopped", action="store_true", help="take a cold backup of a stopped member")
    backing_up.add_argument("--attended", action="store_true", help="abort when stdin closes")
    backing_up.add_argument("--replayed", action="store_true", help="back up the result of replay")
    restoring = commands.add_parser("restore", help="restore the backup on stdin to this node, which must be empty")
    restoring.add_argument("--keep-uuid", action="store_true", help="to join the backup's cluster, not to bootstrap")
    commands.add_parser("load", help="unpack the backup on stdin for replay")
    replaying = commands.add_parser("replay", help="apply the gzipped binlog on stdin to the loaded backup")
    replaying.add_argument("--empty", action="store_true", help="there is no transaction to apply")
    replaying.add_argument("--query", action="append", default=[], metavar="SQL", help="a query to run afterwards")
    exporting = commands.add_parser("export", help="write tables from the result of replay to stdout (SQL)")
    exporting.add_argument("database")
    exporting.add_argument("tables", nargs="*")
    commands.add_parser("prove", help="verify the backup on stdin in a temporary database")
    staging = commands.add_parser("lend", help="start a staging database from the backup on stdin")
    staging.add_argument("--user", required=True, type=parse_name, help="the account that gets a new password")
    staging.add_argument("--empty", type=parse_name, metavar="NAME", help="start with only this empty database")
    wiping = commands.add_parser("empty", help="wipe the data directory before a restore")
    wiping.add_argument("--uuid", type=parse_uuid, required=True, help="the expected cluster UUID")
    wiping.add_argument("--seqno", type=int, required=True)
    wiping.add_argument("--copy", type=parse_name, required=True, metavar="NAME", help="the backup to be restored")
    commands.add_parser("take-certificate", help="reload the TLS certificate of a running member")
    return parser.parse_args()


def main() -> int:
    os.umask(0o077)
    arguments = parse_arguments()
    stream = sys.stderr if arguments.command in ("backup", "export") else sys.stdout
    if arguments.command in ("backup", "restore", "prove", "lend", "load", "replay", "export"):
        signal.signal(signal.SIGTERM, abort)  # clean up the scratch directory
    return print_result(lambda: perform(arguments), stream)
