"""Pinned package upgrade and rollback: show this VM's packages, or match those of a template. Prints JSON.

A template's package list has the version, URL and checksum of every package. An upgrade downloads exactly those files,
even if the repository has newer ones, and apt sees no others. If the script is killed at any point, the same command
resumes the work.

Exit codes: 0 success · 9 precondition failed, {"error": ...}; no package was changed · 10 another instance is running ·
11 a command failed, {"error": ...}: run the same command to continue, or `revert` to roll back.
"""

import argparse
import signal
from collections.abc import Callable

from thems_vm.common.errors import BUSY, Failure
from thems_vm.common.locks import hold_lock
from thems_vm.common.output import print_result
from thems_vm.system.packages.apt import ROOT
from thems_vm.system.packages.lists import compare, offer, read_list, read_offered, read_template, record, refresh, show
from thems_vm.system.packages.upgrade import prepare, revert, upgrade

LOCK = ROOT / "run/lock/thems-packages"

BUSY_S = 60  # how long to wait for another thems-packages
CHANGING_S = 1500  # the same, before an upgrade or a rollback


COMMANDS: dict[str, tuple[Callable[[], object], str]] = {
    "show": (show, "show installed packages and pending upgrades"),
    "refresh": (refresh, "check the repositories for upgrades"),
    "template": (read_template, "print the package list of the template that this VM matches"),
    "record": (record, "write the package list on a VM that is about to become a template"),
    "offer": (offer, "store a newer template's package list from stdin"),
    "offered": (read_offered, "print the package list that `offer` stored"),
    "compare": (compare, "list the packages that are older than in another VM's `show`, from stdin"),
    "prepare": (lambda: {"changes": len(prepare(read_list()))}, "download the packages for the list on stdin"),
    "upgrade": (upgrade, "install the versions of the package list on stdin"),
    "revert": (revert, "roll back the last upgrade"),
}


def perform(command: Callable[[], object]) -> object:
    """Return a command's result. All but the queries hold the lock that serializes changes."""
    if command in (show, read_template, read_offered):
        return command()
    LOCK.parent.mkdir(parents=True, exist_ok=True)
    busy = Failure(BUSY, "another thems-packages is running: try again later")
    with hold_lock(LOCK, busy, CHANGING_S if command in (upgrade, revert) else BUSY_S):
        return command()


def main() -> int:
    parser = argparse.ArgumentParser(prog="thems-packages", description=__doc__.split("\n\n")[0])
    commands = parser.add_subparsers(dest="command", required=True)
    for name, (_, text) in COMMANDS.items():
        commands.add_parser(name, help=text)
    command, _ = COMMANDS[parser.parse_args().command]
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # if the connection is lost, finish the upgrade
    return print_result(lambda: perform(command))
