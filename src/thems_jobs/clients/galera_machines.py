"""Control of Galera members over SSH, through the `thems-galera` script that the database role installs.

Database passwords are also rotated this way, as root, so the old passwords are not needed.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import IO, TYPE_CHECKING, Any

from thems_jobs.core.roles.database.facts import MemberState
from thems_jobs.core.roles.database.passwords import hash_password
from thems_jobs.errors import StepFailed, Transient, parsing_response
from thems_jobs.results import parse_result
from thems_vm.common.errors import PRECONDITION
from thems_vm.database.results import CheckedTables, MemberStatus, StagingDatabase

if TYPE_CHECKING:
    import subprocess

    from thems_jobs.clients.ssh import Ssh

PROGRAM = "/usr/local/sbin/thems-galera"
TIMEOUT_S = 90.0  # thems-galera waits up to 60 s for a bootstrap
STOP_S = 900.0  # thems-galera's own timeout for a clean shutdown
UPGRADE_S = 60  # for upgrading the system tables; usually three seconds
RESTORE_S = 6 * 3600.0  # a large database over a slow network
RECOVER_S = 660.0  # for crash recovery

BLOCK_TABLE = "thems_restore"  # of nftables
ACCOUNTS = "/etc/mysql/thems/accounts.sql"  # contains the passwords of the VM's last Ansible run
ACCOUNT_PATTERN = re.compile(r"'(\w+)'@'%' IDENTIFIED BY '((?:[^'\\]|''|\\.)*)'")
SQL = 'exec "$(command -v mariadb || command -v mysql)" --batch --skip-column-names --raw'
# MariaDB's SHOW CREATE USER lists either one password or several authentication methods.
GRANT_PATTERN = re.compile(r"IDENTIFIED (?:BY PASSWORD (\S+)|VIA (.*?))(?= REQUIRE | WITH | PASSWORD | ACCOUNT |$)")
BY_HASH = "mysql_native_password USING"


class GaleraMachines:
    """Client for `thems-galera` on the database nodes."""

    def __init__(self, ssh: Ssh) -> None:
        self._ssh = ssh

    def fetch_state(self, name: str, address: str) -> MemberState:
        """Return a member's state. Raise Unreachable or StepFailed if the query fails."""
        return self._run_for_state(name, address, ["show"], RECOVER_S)

    def join(self, name: str, address: str, donors: Sequence[str], members: Sequence[str]) -> None:
        """Start a member so that it joins the addresses in `members`, with state transfer from `donors`.

        Raise Transient if it is in an unexpected state, for example already running.
        """
        self._run_for_state(name, address, ["join", "--donor", ",".join(donors), "--members", ",".join(members)])

    def bootstrap(self, name: str, address: str, state: MemberState, absent: Sequence[str]) -> None:
        """Bootstrap a cluster from a member, if its position is unchanged and no address in `absent` responds."""
        position = ["--uuid", state.uuid, "--seqno", str(state.seqno)]
        self._run_for_state(name, address, ["bootstrap", *position, "--absent", ",".join(absent)])

    def block_clients(self, name: str, address: str, port: int, sources: Sequence[str]) -> None:
        """Reject connections from these IP addresses to a port, until the next call or reboot. Raise StepFailed.

        Dropping them would make PHP wait, because the node passes its health check.
        """
        rules = f"table inet {BLOCK_TABLE}\ndelete table inet {BLOCK_TABLE}\n"
        if sources:
            clients = f"{'ip6' if ':' in sources[0] else 'ip'} saddr {{ {', '.join(sources)} }}"
            rule = f"{clients} tcp dport {port} reject with tcp reset"
            rules += (
                f"table inet {BLOCK_TABLE} {{\nchain input {{\ntype filter hook input priority -1\n{rule}\n}}\n}}\n"
            )
        process = self._ssh.run(address, ["sudo", "nft", "-f", "-"], rules)
        if process.code:
            raise StepFailed(name, f"its firewall could not be changed: {process.error.strip()[-300:]}")

    def forbid_bootstrap(self, name: str, address: str) -> None:
        """Ensure that the member joins a cluster on its next start instead of bootstrapping one."""
        self._run_for_state(name, address, ["forbid-bootstrap"])

    def await_upgrade(self, address: str) -> None:
        """Wait up to a minute for debian-start to upgrade the system tables. Raise Unreachable if SSH fails.

        It runs after every SST (findings/mariadb-upgrades-after-a-copy.sh). If the server stops before it finishes,
        the upgrade repeats on the next start, which may delay scaling out for an event.
        """
        self._ssh.run(address, ["timeout", str(UPGRADE_S), "pidwait", "--exact", "debian-start"], timeout_s=TIMEOUT_S)

    def leave(self, name: str, address: str) -> MemberState:
        """Stop a member cleanly and keep it stopped across reboots. Return its state."""
        return self._run_for_state(name, address, ["leave"], STOP_S)

    def start_backup(self, address: str, stopped: bool) -> subprocess.Popen[bytes]:
        """Start streaming a member's backup to standard output. Set `stopped` if the database is not running."""
        how = ["--stopped"] if stopped else []
        return self._ssh.spawn(address, ["sudo", PROGRAM, "backup", "--attended", *how])

    def restore(self, name: str, address: str, backup: IO[bytes], keep_uuid: bool = False) -> MemberState:
        """Restore a backup to a node that has no cluster data. Return its state.

        The data gets a new cluster UUID, unless the node is to join the backup's cluster (`keep_uuid`).
        """
        return self._run_for_state(name, address, ["restore", *["--keep-uuid"] * keep_uuid], RESTORE_S, backup)

    def load_backup(self, name: str, address: str, backup: IO[bytes]) -> None:
        """Unpack a backup on a temporary VM, for `replay`."""
        self._run(name, address, ["load"], RESTORE_S, backup)

    def replay(
        self, name: str, address: str, binlog: IO[bytes] | None, queries: Sequence[str]
    ) -> tuple[int, list[str]]:
        """Apply a gzipped binlog, if any, to the loaded backup, and check its tables. Raise like `verify_backup`.

        Return the number of tables, and the output of each query: tab-separated, or "" if it failed.
        """
        arguments = ["replay", *(f"--query={query}" for query in queries), *([] if binlog else ["--empty"])]
        result = self._run(name, address, arguments, RESTORE_S, binlog or "")
        with parsing_response(name, "thems-galera replay", StepFailed):
            checked = parse_result(CheckedTables, result)
        return _count_intact_tables(name, checked), list(checked.rows)

    def start_replayed_backup(self, address: str) -> subprocess.Popen[bytes]:
        """Start streaming the result of `replay` as a backup."""
        return self._ssh.spawn(address, ["sudo", PROGRAM, "backup", "--replayed"])

    def start_export(self, address: str, database: str, tables: Sequence[str]) -> subprocess.Popen[bytes]:
        """Start streaming an SQL dump of these tables, or of all, from the result of `replay`."""
        return self._ssh.spawn(address, ["sudo", PROGRAM, "export", database, *tables])

    def wipe(self, name: str, address: str, state: MemberState, backup: str) -> None:
        """Wipe a stopped member's data directory before restoring a backup, if its position is unchanged."""
        position = ["--uuid", state.uuid, "--seqno", str(state.seqno)]
        self._run_for_state(name, address, ["empty", *position, "--copy", backup], RECOVER_S)

    def verify_backup(self, name: str, address: str, backup: IO[bytes]) -> int:
        """Start a database from a backup on a VM and check its tables. Return the number of tables.

        Raise StepFailed if it does not start, has no tables or has a corrupt table.
        """
        result = self._run(name, address, ["prove"], RESTORE_S, backup)
        with parsing_response(name, "thems-galera prove", StepFailed):
            return _count_intact_tables(name, parse_result(CheckedTables, result))

    def start_staging_database(self, name: str, address: str, user: str, backup: IO[bytes]) -> dict[str, str]:
        """Start a staging database from a backup on a temporary VM.

        Return {"address": …, "password": …}. The password is for `user` and is valid only in this database.
        """
        result = self._run(name, address, ["lend", "--user", user], RESTORE_S, backup)
        with parsing_response(name, "thems-galera lend", StepFailed):
            return asdict(parse_result(StagingDatabase, result))

    def start_empty_database(self, name: str, address: str, user: str, database: str) -> None:
        """Start a staging database without data or accounts on a temporary VM."""
        self._run(name, address, ["lend", "--user", user, "--empty", database], RECOVER_S, "")

    def read_passwords(self, address: str) -> dict[str, str]:
        """Return the passwords of a member's last Ansible run, by account; {} if it was never configured."""
        process = self._ssh.run(address, ["sudo", "cat", ACCOUNTS])
        if process.code:
            return {}
        return {
            user: re.sub(r"\\(.)|''", lambda m: m[1] or "'", text)
            for user, text in ACCOUNT_PATTERN.findall(process.output)
        }

    def add_passwords(self, name: str, address: str, passwords: Mapping[str, str]) -> None:
        """Add these passwords (by account) across the cluster, keeping the current ones valid.

        Also add those of this member's last Ansible run: restored data may contain even older passwords.
        """
        known, mariadb = self.read_passwords(address), self._is_mariadb(name, address)
        for user, new in passwords.items():
            for password in dict.fromkeys([known.get(user, new), new]):
                if mariadb:
                    shown = GRANT_PATTERN.search(self._sql(name, address, f"SHOW CREATE USER '{user}'@'%';").strip())
                    present = (shown[2] or f"{BY_HASH} {shown[1]}") if shown else ""
                    if hash_password(password) in present:
                        continue
                    methods = " OR ".join(filter(None, [f"{BY_HASH} '{hash_password(password)}'", present]))
                    change = f"VIA {methods}"
                else:  # Percona retains one previous password
                    change = f"BY {quote_sql(password)} RETAIN CURRENT PASSWORD"
                self._sql(name, address, f"ALTER USER '{user}'@'%' IDENTIFIED {change};")

    def revoke_old_passwords(self, name: str, address: str, passwords: Mapping[str, str]) -> None:
        """Revoke all passwords except these (by account) across the cluster.

        Also apply the member's accounts.sql, which updates the remaining accounts, such as the backup user.
        """
        mariadb = self._is_mariadb(name, address)
        statements = [
            f"ALTER USER '{user}'@'%' IDENTIFIED VIA {BY_HASH} '{hash_password(password)}';" if mariadb
            else f"ALTER USER '{user}'@'%' DISCARD OLD PASSWORD;"
            for user, password in passwords.items()
        ]  # fmt: skip
        self._sql(name, address, "\n".join(statements), f"cat {ACCOUNTS} -")

    def _is_mariadb(self, name: str, address: str) -> bool:
        return "MariaDB" in self._sql(name, address, "SELECT VERSION();")

    def _sql(self, name: str, address: str, statements: str, source: str = "cat") -> str:
        """Run SQL on a member as root through the Unix socket. Return the output."""
        process = self._ssh.run(address, ["sudo", "sh", "-c", f"{source} | ({SQL})"], statements)
        if process.code:
            message = re.sub(r"'[^']*'", "'...'", process.error.strip())  # redact passwords
            raise StepFailed(name, f"its accounts could not be changed: {message[-300:]}")
        return process.output

    def _run_for_state(
        self, name: str, address: str, arguments: list[str], timeout_s: float = TIMEOUT_S, stdin: IO[bytes] | str = ""
    ) -> MemberState:
        result = self._run(name, address, arguments, timeout_s, stdin)
        with parsing_response(name, f"thems-galera {arguments[0]}", StepFailed):
            seen = parse_result(MemberStatus, result)
        wipe = seen.emptied
        return MemberState(seen.running, seen.uuid, seen.seqno, seen.view, seen.version, wipe.copy, wipe.at, wipe.gtid)

    def _run(
        self, name: str, address: str, arguments: list[str], timeout_s: float, stdin: IO[bytes] | str
    ) -> dict[str, Any]:
        """Run thems-galera on a VM and return its JSON output."""
        code, result = self._ssh.run_json(name, address, ["sudo", PROGRAM, *arguments], stdin, timeout_s)
        if code == PRECONDITION:
            raise Transient(name, f"{result['error']}.")
        if code:
            raise StepFailed(name, f"{arguments[0]} failed: {result['error']}.")
        return result


def _count_intact_tables(name: str, checked: CheckedTables) -> int:
    """Return the number of tables that thems-galera has checked. Raise StepFailed for a corrupt one, or none at all."""
    damaged, tables = "; ".join(checked.bad[:5]), checked.tables
    if damaged or not tables:
        raise StepFailed(
            name, f"the backup failed verification: {damaged or 'it has no tables'}.",
            "Take a new backup now (thems-jobs backup), and check the database for corruption.", "backup-damaged",
        )  # fmt: skip
    return tables


def quote_sql(text: str) -> str:
    """Return `text` as an SQL string literal."""
    return "'" + text.replace("\\", "\\\\").replace("'", "''") + "'"
