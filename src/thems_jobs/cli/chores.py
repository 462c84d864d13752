"""The commands for daily tasks: wp, ssh, db and maintenance."""

import sys
import time
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import execute
from thems_jobs.cli.audit import audited
from thems_jobs.cli.options import add_shared_options
from thems_jobs.errors import UsageError
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.core.schema.database import DatabaseCluster
    from thems_jobs.core.schema.platform import Platform

PASS_ON = {"allow_interspersed_args": False, "ignore_unknown_options": True}  # the rest is another program's
NO_SHOP = "The platform file has no `shop`: see docs/how-to/deploy-wordpress.md."

app = typer.Typer(rich_markup_mode=None)
database = typer.Typer(rich_markup_mode=None, no_args_is_help=True, help="Open an SQL shell, or dump the database.")


class State(StrEnum):
    """The argument of `maintenance`."""

    ON = "on"
    OFF = "off"
    STATUS = "status"


@app.command(context_settings=PASS_ON, epilog="Example: thems-jobs wp user list --role=administrator")
@add_shared_options("platform_file", "started_by")
def wp(
    invocation: Invocation,
    arguments: Annotated[list[str], typer.Argument(metavar="COMMAND...", help="The arguments of WP-CLI.")],
) -> None:
    """Run WP-CLI on a web server.

    Input, output and exit code are those of WP-CLI. Commands that would change the release are refused.
    """
    from thems_jobs.clients.binaries import Binaries
    from thems_jobs.core.binaries import WP_CLI, select_source
    from thems_jobs.core.chores import check_wp_command, list_wp_words, redact_wp_command
    from thems_jobs.ops.chores.sessions import WP_FOLDER, list_web_servers, run_wp

    platform = execute.load_platform(invocation)
    binary, problems = select_source(platform, WP_CLI), check_wp_command(arguments) if platform.shop else [NO_SHOP]
    phar = Path() if problems else Binaries().fetch(binary)
    with audited(platform, invocation, ["wp", *redact_wp_command(arguments)]) as task:
        execute.raise_usage_errors(problems)
        machine = list_web_servers(platform, task.clients)[0]
        code, words = run_wp(task.clients.ssh, machine, phar, binary.pin, arguments), list_wp_words(arguments)
        if not code and "export" in words[:2] and "-" not in words and "--stdout" not in arguments:
            print(f"The file is on {machine.name}; relative paths begin at {WP_FOLDER}/home.", file=sys.stderr)
        task.exit_like(machine.name, code)


@app.command(context_settings=PASS_ON, epilog="Example: thems-jobs ssh shop-web-1 sudo journalctl -n 20")
@add_shared_options("platform_file", "started_by")
def ssh(
    invocation: Invocation,
    name: Annotated[str, typer.Argument(metavar="NAME", help="A VM or an edge.")],
    command: Annotated[
        list[str] | None, typer.Argument(help="A program and its arguments, or one quoted shell command.")
    ] = None,
) -> None:
    """Log in to a VM, or run a command there."""
    from thems_jobs.core.chores import redact_shell_command
    from thems_jobs.ops.chores.sessions import find_address

    platform, words = execute.load_platform(invocation), command or []
    words = words[1:] if words[:1] == ["--"] else words
    with audited(platform, invocation, ["ssh", name, *redact_shell_command(words)]) as task:
        address = find_address(platform, task.clients, name)
        task.exit_like(name, task.clients.ssh.attach(address, ["sh", "-c", *words] if len(words) == 1 else words))


@database.command(context_settings=PASS_ON, epilog="Example: thems-jobs db shell -e 'SHOW TABLES'")
@add_shared_options("platform_file", "started_by")
def shell(
    invocation: Invocation,
    arguments: Annotated[list[str] | None, typer.Argument(help="Options of the mariadb or mysql client.")] = None,
) -> None:
    """Open an SQL shell on the writer.

    It runs as root in the shop's database, and reads statements from the terminal or from standard input.
    """
    from thems_jobs.core.chores import HIDDEN
    from thems_jobs.ops.chores.sessions import choose_member, run_database_client

    platform = execute.load_platform(invocation)
    name = _require_cluster(platform).application.database
    with audited(platform, invocation, ["db", "shell", *([HIDDEN] if arguments else [])]) as task:
        writer = choose_member(platform, task.clients, writes=True)
        task.exit_like(writer.name, run_database_client(task.clients.ssh, writer, name, arguments or []))


@database.command(epilog="Example: thems-jobs db dump shop.sql.gz")
@add_shared_options("platform_file", "started_by")
def dump(
    invocation: Invocation,
    file: Annotated[
        Path | None,
        typer.Argument(help="A new file; .gz compresses it; - is standard output. [default: DATABASE-TIME.sql]"),
    ] = None,
    anonymize: Annotated[
        bool, typer.Option("--anonymize", help="Mask customers, and leave out secrets and what has no rule.")
    ] = False,
) -> None:
    """Write an SQL dump of the shop's database.

    The dump is one consistent snapshot, taken without locks, on another member than the writer if possible.
    """
    from thems_jobs.clients.mysql.shell import SqlShell
    from thems_jobs.ops.chores.dump import build_dump_command, save_dump, stream_dump, write_pieces
    from thems_jobs.ops.chores.sessions import choose_member
    from thems_jobs.ops.shop.anonymize import ADD_RULES, Anonymizer
    from thems_jobs.ops.shop.repository import SiteFiles

    platform = execute.load_platform(invocation)
    cluster = _require_cluster(platform)
    name = cluster.application.database
    file = file or Path(f"{name}-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}.sql")
    if str(file) != "-" and file.exists():
        execute.raise_usage_errors([f"{file}: it exists, expected the name of a new file."])
    execute.raise_usage_errors([NO_SHOP] if anonymize and not platform.shop else [])
    site = SiteFiles(platform.shop).load_manifest() if anonymize and platform.shop else None
    with audited(platform, invocation) as task:
        member = choose_member(platform, task.clients, writes=False)
        start = partial(task.clients.ssh.spawn, member.address, ["sudo", *build_dump_command(cluster.flavour, name)])
        masker = Anonymizer(SqlShell(task.clients.ssh, member.name, member.address, name), site) if site else None
        stream = partial(write_pieces, masker.stream_dump()) if masker else partial(stream_dump, member.name, start)
        print(f"Dumping the database from {member.name} …", file=sys.stderr)
        if str(file) == "-":
            size, where = stream(sys.stdout.buffer.write), "standard output"
        else:
            size, where = save_dump(stream, file), str(file)
        if gaps := masker and masker.report.describe():
            print(*gaps, ADD_RULES, sep="\n", file=sys.stderr)
        kind = "anonymized SQL" if masker else "SQL"
        task.message = f"Dumped {size / 2**20:.1f} MiB of {kind} from {member.name} to {where}."
        print(task.message, file=sys.stderr)


@app.command(epilog="Example: thems-jobs maintenance on")
@add_shared_options("platform_file", "as_json", "report_dir", "started_by", "parameters")
def maintenance(
    invocation: Invocation, state: Annotated[State, typer.Argument(help="What to do.")] = State.STATUS
) -> None:
    """Close or open the shop for customers.

    In maintenance mode, customers get a 503 page. Staff and payment notifications pass.
    """
    from thems_jobs.core.monitoring.shop import describe_maintenance
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.jobs.purge import clear_caches
    from thems_jobs.ops.chores.maintenance_mode import set_maintenance_mode

    platform = execute.load_platform(invocation)
    execute.raise_usage_errors([] if platform.shop else [NO_SHOP])
    with audited(platform, invocation, reports=True) as task:
        since = set_maintenance_mode(platform, task.clients, None if state is State.STATUS else state is State.ON)
        task.message = f"{describe_maintenance(since, platform.time_zone)}." if since else "Maintenance mode is off."
        if state is State.ON and (problems := clear_caches(platform, task.clients, media=False)):
            task.code = ExitCode.DEGRADED
            task.message += f" Some cached pages are served until they expire: {' '.join(problems)}"


def _require_cluster(platform: "Platform") -> "DatabaseCluster":
    from thems_jobs.core.roles.database.members import get_cluster_config

    if cluster := get_cluster_config(platform):
        return cluster
    raise UsageError("usage", "", ["The platform file has no database.cluster: see docs/tutorials/database.md."])
