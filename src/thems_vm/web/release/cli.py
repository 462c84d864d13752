"""Release deployment and WP-Cron runner for this web server. Prints JSON.

A release is an immutable directory, named by the checksum of its archive. /srv/shop/current is the live release;
/srv/shop/next is smoke-tested on a loopback port. Each has its own PHP-FPM instance and OPcache, and a switch swaps
the two (blue-green). On a temporary VM, /srv/shop/trial is served with the staging database, by an account with no
other network access. If the script is killed, run the same command again.

Exit codes: 0 success · 2 invalid input · 9 precondition failed, {"error": ...}; nothing was changed ·
11 the release or a command failed, {"error": ...}; the previous release is still live.
"""

import argparse
from argparse import Namespace
from collections.abc import Callable

from thems_vm.common.output import print_result
from thems_vm.web.release.deploy import migrate, reschedule, switch
from thems_vm.web.release.install import export, install, store_secrets
from thems_vm.web.release.layout import NAME
from thems_vm.web.release.opcache import reload_php
from thems_vm.web.release.staging import inspect, stage
from thems_vm.web.release.status import find_changes, show
from thems_vm.web.release.wordpress import run_cron, show_email_queue, show_stuck_payments


def parse_name(text: str) -> str:
    if not NAME.fullmatch(text):
        raise argparse.ArgumentTypeError("a release's name has 64 hexadecimal digits")
    return text


def parse_arguments() -> Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = parser.add_subparsers(required=True)
    subcommands: dict[str, tuple[Callable[[Namespace], object], str]] = {
        "show": (show, "show the installed releases"),
        "events": (run_cron, "run the due WP-Cron events"),
        "mails": (show_email_queue, "show the email queue"),
        "payments": (show_stuck_payments, "count stuck payments"),
        "changes": (find_changes, "list modified files of the live release"),
        "renew": (reload_php, "reload PHP's settings without downtime"),
        "install": (install, "unpack the archive on stdin"),
        "secrets": (store_secrets, "store a release's secret constants from stdin"),
        "give": (export, "write a release's archive to stdout"),
        "attempt": (stage, "serve a release with the staging database"),
        "inspect": (inspect, "list refused writes and response headers on staging"),
        "migrate": (migrate, "run a release's database migrations"),
        "switch": (switch, "make a release live"),
        "go-back": (reschedule, "run the plugins' hooks and restore WP-Cron events for a rollback"),
    }
    for command, (action, summary) in subcommands.items():
        one = commands.add_parser(command, help=summary)
        one.set_defaults(perform=action)
        if action in (install, store_secrets, export, stage, migrate, switch, reschedule):
            one.add_argument("name", type=parse_name)
        if action is reschedule:
            one.add_argument("--from", dest="undone", type=parse_name, required=True, help="the rolled-back release")
        if action in (install, switch):
            one.add_argument("--known", action="store_true", help="skip the checks: the release has worked before")
    return parser.parse_args()


def main() -> int:
    arguments = parse_arguments()
    return print_result(lambda: arguments.perform(arguments))
