"""Point-in-time recovery on a temporary VM."""

import json
import shlex
import sys
import tempfile
from pathlib import Path

from thems_vm.common.errors import PreconditionFailed
from thems_vm.common.output import format_json
from thems_vm.database.galera.backup import write_archive
from thems_vm.database.galera.restore import unpack
from thems_vm.database.galera.scratch import remove_scratch, run_long
from thems_vm.database.galera.settings import (
    METADATA_FILE,
    REPLAY_ACCOUNT,
    REPLAYED,
    SCRATCH,
    UNPRIVILEGED,
    Settings,
    State,
)
from thems_vm.database.galera.standalone import check_tables, list_login_options, list_tables, run_sql, run_standalone
from thems_vm.database.galera.status import expect_stopped, read_version
from thems_vm.database.results import BackupMetadata, CheckedTables


def load(settings: Settings) -> State:
    """Unpack the backup on stdin into the scratch directory, for `replay`."""
    expect_stopped(settings)
    remove_scratch()
    SCRATCH.mkdir(mode=0o700)
    uuid, seqno, _ = unpack(SCRATCH)
    (SCRATCH / METADATA_FILE).write_text(json.dumps({"uuid": uuid, "seqno": seqno}))
    return {"uuid": uuid, "seqno": seqno}


def replay(settings: Settings, empty: bool, queries: list[str]) -> CheckedTables:
    """Apply the gzipped binlog on stdin, unless `empty`, to the loaded backup. Check all tables; run `queries`."""
    try:
        position = json.loads((SCRATCH / METADATA_FILE).read_text())
    except FileNotFoundError:
        raise PreconditionFailed("no backup is loaded, or its replay has begun before") from None
    (SCRATCH / METADATA_FILE).unlink()
    options = [f"--innodb-buffer-pool-size={settings['buffer_pool_mib']}M", "--innodb-flush-log-at-trx-commit=0"]
    options += ["--max-allowed-packet=1G", "--innodb-fast-shutdown=0", "--skip-log-bin"]
    account, first = f"{REPLAY_ACCOUNT}@localhost", SCRATCH / "first.sql"
    first.write_text(f"CREATE USER {account};\nGRANT ALL ON *.* TO {account} WITH GRANT OPTION;\n")
    with run_standalone(settings, *options, f"--init-file={first}") as client:
        first.unlink()
        gtids = ["--skip-gtids"] if settings["flavour"] == "percona" else []
        # MySQL's client would send the comments between events, and a CREATE TABLE … SELECT would then fail.
        steps = (["gzip", "--decompress"], [*UNPRIVILEGED, settings["binlog"], "--no-defaults", *gtids, "-"],
                 [*client, "--binary-mode", "--skip-comments", "--max-allowed-packet=1G"])  # fmt: skip
        if not empty:
            run_long("bash", "-o", "pipefail", "-c", " | ".join(map(shlex.join, steps)), source=sys.stdin)
        bad, count = check_tables(client)
        # Read-only, because a table may be a view that calls the shop's functions with this account's rights.
        rows = [run_sql(client, f"SET SESSION TRANSACTION READ ONLY; {query}", False, 60) for query in queries]
        run_sql(client, f"DROP USER {account}")
    (SCRATCH / REPLAYED).write_text(json.dumps(position))
    return CheckedTables(count, bad, tuple(rows))


def expect_replayed() -> State:
    """Return the position of the replayed backup, or raise PreconditionFailed if there is none."""
    try:
        return dict(json.loads((SCRATCH / REPLAYED).read_text()))
    except FileNotFoundError:
        raise PreconditionFailed("no backup has been replayed on this node") from None


def back_up_replayed(settings: Settings) -> BackupMetadata:
    """Write the replayed data to stdout as a cold backup, and return its metadata."""
    metadata = BackupMetadata(settings["name"], **expect_replayed(), version=read_version(settings), stopped=True)
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, METADATA_FILE).write_text(format_json(metadata) + "\n")
        write_archive(Path(folder), SCRATCH)
    return metadata


def export(settings: Settings, database: str, tables: list[str]) -> State:
    """Write SQL to stdout that adds the replayed data's missing tables and rows to a database, and changes no row."""
    expect_replayed()
    options = ["--insert-ignore", "--complete-insert", "--skip-add-drop-table", "--skip-triggers", "--skip-lock-tables"]
    options += ["--skip-add-locks", "--skip-disable-keys", "--skip-no-autocommit", "--no-tablespaces", "--hex-blob"]
    options += ["--max-allowed-packet=1G", "--default-character-set=utf8mb4"]
    options += ["--set-gtid-purged=OFF"] if settings["flavour"] == "percona" else []
    with run_standalone(settings, "--skip-grant-tables") as client:
        present = [table for schema, table in list_tables(client) if schema == database]
        if missing := [table for table in tables if table not in present]:
            raise PreconditionFailed(f"there is no table {', '.join(missing)}; there are {', '.join(present)}")
        dump = shlex.join([*UNPRIVILEGED, settings["dump"], *list_login_options(), *options, "--", database, *tables])
        script = f"{dump} | LC_ALL=C sed 's/^CREATE TABLE /&IF NOT EXISTS /'"
        run_long("bash", "-o", "pipefail", "-c", script, output=sys.stdout)
    return {}
