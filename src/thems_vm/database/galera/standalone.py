"""Temporary servers outside the cluster: to verify a backup, and for staging."""

import os
import re
import secrets
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from thems_vm.common.errors import CommandFailed
from thems_vm.common.process import ANY_CODE, run
from thems_vm.common.systemd import get_unit_state
from thems_vm.database.galera.restore import unpack
from thems_vm.database.galera.scratch import remove_scratch, use_scratch
from thems_vm.database.galera.settings import OWNER, RECOVER_S, REPLAY_ACCOUNT, SCRATCH, UNPRIVILEGED, Settings
from thems_vm.database.galera.status import expect_stopped
from thems_vm.database.results import CheckedTables, StagingDatabase

STAGING_UNIT = "thems-lent.service"  # the staging database


def verify_backup(settings: Settings) -> CheckedTables:
    """Verify the backup on stdin: start a temporary server from it, check all tables, and remove it."""
    with use_scratch() as folder:
        unpack(folder)
        with run_standalone(settings, "--skip-grant-tables") as client:
            bad, count = check_tables(client)
    return CheckedTables(count, bad)


@contextmanager
def run_standalone(settings: Settings, *more: str) -> Iterator[list[str]]:
    """Run a server without a network on the scratch directory, and yield its client's command. Shut it down cleanly.

    Both run as OWNER, for whom the database's root cannot log in: `more` must skip the grant tables, or create
    REPLAY_ACCOUNT. Raise CommandFailed with the end of its log if it does not start or stop.
    """
    socket_path, defaults = SCRATCH / "socket", prepare_standalone(settings, SCRATCH)
    options = [f"--datadir={SCRATCH}", f"--socket={socket_path}", f"--tmpdir={SCRATCH}", f"--user={OWNER}", *more]
    options += ["--skip-networking", "--wsrep-provider=none", "--event-scheduler=OFF"]
    options += [f"--secure-file-priv={'NULL' if settings['flavour'] == 'percona' else os.devnull}"]
    run("chown", "--recursive", f"{OWNER}:{OWNER}", str(SCRATCH))
    command = [*UNPRIVILEGED, settings["program"], *defaults, *options]
    client = [*UNPRIVILEGED, settings["client"], *list_login_options()]
    with (
        tempfile.TemporaryFile("w+", errors="replace") as log,
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log) as server,
    ):
        try:
            await_server(client, lambda: server.poll() is None)
        except CommandFailed as error:
            server.kill()
            log.seek(0)
            raise CommandFailed(f"{error}: {log.read().strip()[-500:]}") from None
        try:
            yield client
            server.terminate()
            if server.wait():
                raise CommandFailed(f"the temporary database exited with {server.returncode}")
        finally:
            server.kill()


def list_login_options() -> list[str]:
    """Return the options with which a client reaches the temporary server."""
    return ["--no-defaults", f"--socket={SCRATCH}/socket", f"--user={REPLAY_ACCOUNT}"]


def start_staging(settings: Settings, user: str, empty: str = "") -> StagingDatabase:
    """Start a standalone staging database from the backup on stdin. Runs on a temporary VM.

    `user` gets a new password there. With `empty`, the server has only an empty database of that name, and no `user`.
    """
    expect_stopped(settings)
    run("systemctl", "stop", STAGING_UNIT, ok=ANY_CODE)
    remove_scratch()
    SCRATCH.mkdir(mode=0o700)
    password, first = secrets.token_hex(24), SCRATCH / "first.sql"
    if empty:
        initialize_server(settings)
        first.write_text(f"CREATE DATABASE {quote_name(empty)} CHARACTER SET utf8mb4;\n")
    else:
        unpack(SCRATCH)
        first.write_text(f"ALTER USER '{user}'@'%' IDENTIFIED BY '{password}';\n")
    defaults = prepare_standalone(settings, SCRATCH)
    run("chown", "--recursive", "mysql:mysql", str(SCRATCH))
    options = [f"--datadir={SCRATCH}", f"--socket={SCRATCH}/socket", f"--tmpdir={SCRATCH}", "--user=mysql",
               f"--port={settings['port']}", "--wsrep-provider=none", f"--init-file={first}"]  # fmt: skip
    # A load test needs a member's memory, and connections for all PHP workers.
    options += [f"--innodb-buffer-pool-size={settings['buffer_pool_mib']}M", "--max-connections=1000"]
    options += ["--max-allowed-packet=1G", *(["--innodb-flush-log-at-trx-commit=0"] if empty else [])]
    command = [settings["program"], *defaults, *options]
    run("systemd-run", f"--unit={STAGING_UNIT}", "--collect", *command)
    client = [settings["client"], "--no-defaults", f"--socket={SCRATCH}/socket"]
    await_server(client, lambda: get_unit_state(STAGING_UNIT) == "active")
    return StagingDatabase(f"{settings['address']}:{settings['port']}", password)


def initialize_server(settings: Settings) -> None:
    """Create a server's system tables in the scratch directory. Only the system's root can log in, by its socket."""
    shutil.chown(SCRATCH, OWNER, OWNER)
    if settings["flavour"] == "mariadb":
        command = ["mariadb-install-db", "--no-defaults", "--skip-test-db", "--skip-name-resolve"]
    else:
        command = [settings["program"], "--no-defaults", "--initialize-insecure"]
    run(*command, f"--datadir={SCRATCH}", f"--user={OWNER}", timeout_s=RECOVER_S)


def prepare_standalone(settings: Settings, folder: Path) -> list[str]:
    """Make the option file of the backup in `folder` usable, and return the first options of a server for it."""
    own = folder / "backup-my.cnf"  # a cold backup may have none
    defaults = f"--defaults-file={own}" if own.exists() else "--no-defaults"
    if settings["flavour"] == "mariadb":
        return [defaults]
    if own.exists():  # XtraBackup adds these two for its own use. The server rejects them
        own.write_text(re.sub(r"(?m)^(server_uuid|master_key_id)\s*=.*\n?", "", own.read_text()))
    return [defaults, "--mysqlx=OFF", "--skip-log-bin"]


def await_server(client: list[str], is_alive: Callable[[], bool]) -> None:
    """Wait until the command `client` can query the server. Raise CommandFailed if the server exits or times out."""
    deadline = time.monotonic() + RECOVER_S
    while subprocess.run([*client, "-e", "SELECT 1"], capture_output=True).returncode:
        if not is_alive() or time.monotonic() > deadline:
            raise CommandFailed("the database does not start from this backup")
        time.sleep(0.5)


def check_tables(client: list[str]) -> tuple[list[str], int]:
    """Run CHECK TABLE on every table; return (errors, number of tables)."""
    tables = list_tables(client, "table_type = 'BASE TABLE'")
    script = "".join(f"CHECK TABLE {quote_name(schema)}.{quote_name(table)};\n" for schema, table in tables)
    rows = [line.split("\t") for line in run_sql(client, script).split("\n") if line]
    bad = [f"{row[0]}: {row[3]}" for row in rows if row[2].lower() == "error" or row[2:4] == ["status", "Corrupt"]]
    return bad, len(tables)


def list_tables(client: list[str], condition: str = "TRUE") -> list[tuple[str, str]]:
    """Return (database, name) of each table and view that meets an SQL condition. A name may hold any character."""
    query = "SELECT HEX(table_schema), HEX(table_name) FROM information_schema.tables"
    output = run_sql(
        client, f"{query} WHERE table_schema NOT IN ('information_schema', 'performance_schema') AND {condition}"
    )
    names = [bytes.fromhex(word).decode(errors="surrogateescape") for word in output.split()]
    return list(zip(names[::2], names[1::2], strict=True))


def quote_name(name: str) -> str:
    """Return a name as an SQL identifier."""
    return "`" + name.replace("`", "``") + "`"


def run_sql(client: list[str], script: str, check: bool = True, timeout_s: float | None = None) -> str:
    """Send statements to the client's stdin, and return their rows, tab-separated. Raise CommandFailed like `run`."""
    # --binary-mode turns the client's own commands off.
    options = ["--batch", "--skip-column-names", "--binary-mode", "--default-character-set=utf8mb4"]
    return run(*client, *options, ok=(0,) if check else ANY_CODE, timeout_s=timeout_s, given=script, keep_cr=True)
