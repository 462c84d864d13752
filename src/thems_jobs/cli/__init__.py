"""The command line: the only package that prints and exits. Commands import lazily, to keep --help fast.

`main` is the entry point. `options` declares the shared options, `execute` runs jobs, and `errors` reports failures.
"""

import gc
import os
import re
import signal
import sys
import threading
import time
from contextlib import suppress
from typing import Annotated, Any, NoReturn

import typer

from thems_jobs.cli import (
    binaries,
    capacity,
    chores,
    database,
    diagnose,
    failover,
    import_shop,
    incident,
    init,
    jenkins,
    logs,
    machines,
    offline,
    reports,
    restore,
    routine,
    shop,
    staging,
    status,
    store,
    tamper,
    up,
)
from thems_jobs.cli.errors import ABORTED, OK, print_error, report_crash, show_warnings
from thems_jobs.cli.notify import notify_error
from thems_jobs.errors import DISK_FULL_ERRNOS, StepFailed, ThemsError

THREADS_END_S = 3.0  # time to wait for abandoned threads; Jenkins kills the process 20 s after SIGTERM

# The sections of --help. The first word of each entry is a command; the first line of its help is the summary.
SECTIONS = {
    "Set up": (
        "init", "up", "jobs-sync plan|apply", "import …", "validate", "doctor", "fetch-binaries", "template build",
    ),
    "Capacity": ("provision", "scale", "autoscale", "warm-pool", "load-test"),
    "Updates": (
        "wordpress-update", "wordpress-rollback", "staging up|down", "os-upgrade", "os-rollback", "certificate",
    ),
    "Daily tasks": ("wp COMMAND", "ssh NAME", "db shell|dump", "maintenance on|off", "purge"),
    "Backup and recovery": (
        "backup", "restore", "binlog list|collect", "restore-test", "store-replicate", "failover", "galera-health",
        "galera-recover", "accept-host-keys",
    ),
    "Security": ("tamper", "incident"),
    "Observe": (
        "status", "dashboard", "logs", "daily-report", "node-check", "zabbix-sync", "alert", "explain REFERENCE",
    ),
    "Other": ("routine", "diagnose COMMAND", "lab …", "version"),
}  # fmt: skip
EXAMPLES = """
\b
Examples:
  thems-jobs init
  thems-jobs up
  thems-jobs scale --tier web=4 --event gala --until '3 hours'
  thems-jobs status

Exit codes: 0 success; 1 internal error; 2 usage error; 3 changes pending; 4 refused, nothing was changed;
5 done with warnings; 6 halted, run it again; 143 aborted, run it again.
"""


class Commands(typer.core.TyperGroup):
    """The top-level commands, listed by section. The lab's commands are imported only when used."""

    def format_commands(self, ctx: Any, formatter: Any) -> None:  # noqa: ARG002 - typer's signature
        for title, entries in SECTIONS.items():
            with formatter.section(title):
                for entry in entries:
                    summary = (self.commands[entry.split()[0]].help or "").partition("\n")[0].removesuffix(".")
                    formatter.write(f"  {entry:<20} {summary}\n")

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        if args and args[0] == "lab":
            from thems_jobs.lab.cli import app as lab

            self.commands["lab"] = typer.main.get_command(lab)
        _unwrap_examples(self)
        return super().resolve_command(ctx, args)


def _unwrap_examples(group: Any) -> None:
    """Keep each `Example:` in the help of all subcommands on one line, so that it can be copied."""
    for command in getattr(group, "commands", {}).values():
        command.help, command.epilog = (
            text and re.sub(r"\s*Example: ", "\n\n\b\nExample: ", text)  # click does not wrap a paragraph after \b
            for text in (command.help, command.epilog)
        )
        _unwrap_examples(command)


app = typer.Typer(
    cls=Commands,
    name="thems-jobs",
    help="Run a highly available WooCommerce shop on Proxmox VE. Jobs show their plan first and are safe to rerun.",
    epilog=EXAMPLES,
    no_args_is_help=True,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)


@app.command()
def version() -> None:
    """Print the version."""
    from thems_jobs import __version__

    print(f"thems-jobs {__version__}")


@app.callback(invoke_without_command=True)
def handle_version_flag(
    ctx: typer.Context, show: Annotated[bool, typer.Option("--version", help="Print the version and exit.")] = False
) -> None:
    if show:
        version()
        raise typer.Exit
    if ctx.invoked_subcommand is None:
        ctx.fail("Missing command.")


@app.command("lab", add_help_option=False)
def lab_placeholder() -> None:
    """Run a local test platform."""


for module in (init, up, machines, shop, chores, store, database, restore, status, logs, reports, offline, binaries):
    app.add_typer(module.app)
app.add_typer(capacity.app)
app.add_typer(diagnose.app)
app.add_typer(failover.app)
app.add_typer(incident.app)
app.add_typer(tamper.app)
app.add_typer(machines.template, name="template")
app.add_typer(chores.database, name="db")
app.add_typer(import_shop.app, name="import")
app.add_typer(restore.binlog, name="binlog")
app.add_typer(staging.app, name="staging")
app.add_typer(jenkins.app, name="jobs-sync")


def main() -> None:
    """Run the command line, and exit even if a thread hangs."""
    for stream in (sys.stdout, sys.stderr):
        with suppress(AttributeError):
            stream.reconfigure(errors="replace")  # type: ignore[union-attr]  # ASCII terminals show ? for ✓
    signal.signal(signal.SIGINT, lambda *_: sys.exit(ABORTED))
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(ABORTED))
    try:
        code: Any = run()
    except SystemExit as request:  # from the command, or from a signal, which may arrive while an error is printed
        code = request.code
    exit_process(code)


app.add_typer(routine.create_app(main))


def run() -> int:
    """Run the command in sys.argv. Return its exit code, unless it raises SystemExit."""
    try:
        show_warnings()
        app(prog_name="thems-jobs")
    except ThemsError as error:
        code = print_error(error)
        notify_error(error)
        return code
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # the reader closed the pipe, like `head`
    except Exception as error:
        if isinstance(error, OSError) and error.errno in DISK_FULL_ERRNOS:
            remedy = "Find it with df -h, free some space, and run this again."
            return print_error(StepFailed(str(error.filename or "this host"), "a disk is full.", remedy))
        return report_crash(error)
    return OK


def exit_process(code: Any) -> NoReturn:
    """Exit with `code`, even if a thread hangs in an uninterruptible system call."""
    deadline = time.monotonic() + THREADS_END_S
    others = [t for t in threading.enumerate() if t is not threading.current_thread() and not t.daemon]
    with suppress(SystemExit):  # a signal ends the wait
        for thread in others:
            thread.join(max(0.0, deadline - time.monotonic()))
    if not any(thread.is_alive() for thread in others) or not isinstance(code, int):
        gc.freeze()  # collecting all modules at exit would take a seventh of a short command's CPU time
        sys.exit(code)
    with suppress(OSError):  # closed pipe
        sys.stdout.flush()
        sys.stderr.flush()
    os._exit(code)
