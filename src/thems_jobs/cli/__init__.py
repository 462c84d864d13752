"""The command line: the only package that prints and exits. Commands import what they need when they run.

`main` is where it begins and ends. The commands are in `machines`, `shop`, `database`, `looking` and `jenkins`, their
common options in `options`; `running` carries them out, `endings` says why one could not be carried out.
"""

import os
import signal
import sys
import threading
import time
from contextlib import suppress
from typing import Any, NoReturn

import typer

from thems_jobs.cli import database, jenkins, logs, machines, reports, shop, status, store
from thems_jobs.cli.errors import ABORTED, OK, print_error, report_crash, show_warnings
from thems_jobs.cli.notify import notify_error
from thems_jobs.errors import ThemsError

THREADS_END_S = 3.0  # for threads that a run has given up on; Jenkins kills 20 s after SIGTERM

EXAMPLES = """
\b
Examples:
  thems-jobs lab up                                   start a platform to try things on
  thems-jobs doctor                                   is everything ready for a first run?
  thems-jobs template build web                       build what web machines are cloned from
  thems-jobs provision --plan                         what would be done, and how long it would take
  thems-jobs provision                                do it
  thems-jobs scale --tier web=6 --event gala \\
      --until 23:00                                   more machines until the gala is over
  thems-jobs wordpress-update                         bring the shop to what its list in git says
  thems-jobs galera-health --for restart shop-db-2    could the database cluster take that?
  thems-jobs galera-recover                           after a full crash: who has the newest data?
  thems-jobs status                                   the platform as it is
  thems-jobs logs --since 2h --errors                 what went wrong on any machine
  thems-jobs node pve2                                what to move before that Proxmox node is rebooted
\b
Exit codes: 0 done, or nothing to do; 2 usage error; 3 the plan has changes to make;
4 refused, nothing was changed; 5 done, with warnings; 6 halted, run it again;
143 aborted, run it again; 1 a bug.
"""


class Commands(typer.core.TyperGroup):
    """The commands. Those of the lab are imported only when one of them is used."""

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        if args and args[0] == "lab":
            from thems_jobs.lab.cli import app as lab

            return "lab", typer.main.get_command(lab), args[1:]
        return super().resolve_command(ctx, args)


app = typer.Typer(
    cls=Commands,
    name="thems-jobs",
    help="Run WooCommerce shops on a Proxmox cluster. Every job first shows its plan; if it is killed, run it again.",
    epilog=EXAMPLES,
    no_args_is_help=True,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)
about = typer.Typer(rich_markup_mode=None)


@about.command()
def version() -> None:
    """Print the version."""
    from thems_jobs import __version__

    print(f"thems-jobs {__version__}")


@about.command("lab", add_help_option=False)
def lab_placeholder() -> None:
    """Run a whole platform on this machine, to try things on."""


for commands in (machines.app, shop.app, store.app, database.app, status.app, logs.app, reports.app, about):
    app.add_typer(commands)
app.add_typer(machines.template, name="template")
app.add_typer(jenkins.app, name="jobs-sync")


def main() -> None:
    """Run the command line, and exit even if a thread hangs."""
    for stream in (sys.stdout, sys.stderr):
        with suppress(AttributeError):
            stream.reconfigure(errors="replace")  # type: ignore[union-attr]  # an old terminal shows ? for a tick
    signal.signal(signal.SIGINT, lambda *_: sys.exit(ABORTED))
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(ABORTED))
    try:
        code: Any = run()
    except SystemExit as ending:  # by the command, or by a signal, which may come while an error is printed
        code = ending.code
    leave(code)


def run() -> int:
    """Run the command. Return its exit code, unless it exits by itself."""
    try:
        show_warnings()
        app(prog_name="thems-jobs")
    except ThemsError as error:
        code = print_error(error)
        notify_error(error)
        return code
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # the reader has gone, as `| head` does
    except Exception as error:
        return report_crash(error)
    return OK


def leave(code: Any) -> NoReturn:
    """Given an exit code, exit with it, even if a thread hangs in a system call that cannot be interrupted."""
    deadline = time.monotonic() + THREADS_END_S
    others = [t for t in threading.enumerate() if t is not threading.current_thread() and not t.daemon]
    with suppress(SystemExit):  # a signal: do not wait any longer
        for thread in others:
            thread.join(max(0.0, deadline - time.monotonic()))
    if not any(thread.is_alive() for thread in others) or not isinstance(code, int):
        sys.exit(code)
    with suppress(OSError):  # the reader has gone
        sys.stdout.flush()
        sys.stderr.flush()
    os._exit(code)
