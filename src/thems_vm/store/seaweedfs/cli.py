"""SeaweedFS node control: run, join, evacuate and remove this object storage node. Prints JSON.

A node runs five daemons: etcd (object metadata), and SeaweedFS's master, volume, filer and s3. The etcd member list
defines the cluster's nodes; an odd number of them run a master. The jobs decide which nodes join and leave. If the
script is killed, run the same command again.

Exit codes: 0 success · 2 invalid input · 9 precondition failed, {"error": ...}; nothing was changed ·
11 a command failed, {"error": ...}.
"""

import argparse
import json
import sys
from collections.abc import Callable

from thems_vm.common.output import print_result
from thems_vm.store.seaweedfs.cluster import THEMS, Settings
from thems_vm.store.seaweedfs.daemons import reload_cas, reload_keys, restart, run_program
from thems_vm.store.seaweedfs.maintenance import enable_fsync, expire, load_metadata, save_metadata
from thems_vm.store.seaweedfs.membership import (
    admit,
    cancel_evacuation,
    evacuate,
    join,
    leave,
    rejoin,
    remove_member,
    start_evacuation,
)
from thems_vm.store.seaweedfs.status import show


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("show", help="show the state of this node")
    admitting = commands.add_parser("admit", help="add another node as a member")
    admitting.add_argument("--name", required=True)
    admitting.add_argument("--address", required=True)
    admitting.add_argument("--gone", default="", help="IP addresses of members that are down, separated by commas")
    joining = commands.add_parser("join", help="start and join the cluster; stdin is the output of `admit`")
    joining.add_argument("--new", action="store_true", help="bootstrap a new cluster")
    commands.add_parser("rejoin", help="reset a removed node so that it can be admitted again")
    commands.add_parser("empty", help="start evacuating this node in the background")
    commands.add_parser("keep", help="cancel the evacuation")
    commands.add_parser("evacuate", help="evacuate this node in the foreground (started by `empty`)")
    commands.add_parser("restart", help="restart the daemons if the cluster tolerates it")
    commands.add_parser("load", help="reload the keys of the running daemons")
    commands.add_parser("trust", help="load the CAs in ca.pem; may restart etcd")
    commands.add_parser("leave", help="stop and disable the daemons until the next `join`")
    removing = commands.add_parser("forget", help="remove a member that has left or is permanently down")
    removing.add_argument("--address", required=True)
    commands.add_parser("write-through", help="make sure that objects are on disk once they are acknowledged")
    expiring = commands.add_parser("expire", help="delete expired noncurrent versions (run nightly by a timer)")
    expiring.add_argument("--log-days", type=int, default=365, help="retention of the metadata change log")
    commands.add_parser("save-names", help="back up the object metadata to stdout (tar.gz)")
    loading = commands.add_parser("load-names", help="restore the object metadata from stdin")
    loading.add_argument("--force", action="store_true", help="even if the cluster has not lost its metadata")
    running = commands.add_parser("run", help="run one of the daemons (used by systemd)")
    running.add_argument("program", choices=["etcd", "master", "volume", "filer", "s3"])
    return parser.parse_args()


def perform(arguments: argparse.Namespace) -> object:
    settings = json.loads((THEMS / "settings.json").read_text())
    match arguments.command:
        case "run":
            run_program(settings, arguments.program)
            return {}
        case "admit":
            return admit(settings, arguments.name, arguments.address, arguments.gone.split(","))
        case "join":
            machines = {settings["name"]: settings["address"]} if arguments.new else json.load(sys.stdin)["machines"]
            return join(settings, machines, arguments.new)
        case "forget":
            return remove_member(settings, arguments.address)
        case "expire":
            return expire(settings, arguments.log_days)
        case "load-names":
            return load_metadata(settings, arguments.force)
        case other:
            simple: dict[str, Callable[[Settings], object]] = {
                "show": show, "rejoin": rejoin, "empty": start_evacuation, "keep": cancel_evacuation, "leave": leave,
                "evacuate": evacuate, "restart": restart, "write-through": enable_fsync, "save-names": save_metadata,
                "load": reload_keys, "trust": reload_cas,
            }  # fmt: skip
            return simple[other](settings)


def main() -> int:
    arguments = parse_arguments()
    stream = sys.stderr if arguments.command == "save-names" else sys.stdout
    return print_result(lambda: perform(arguments), stream)
