"""Starts and stops database members over SSH, with the program `thems-galera` that the database role installs.

The passwords of accounts are changed there, too, as the machine's root: then nobody has to know the old ones.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import IO, TYPE_CHECKING, Any

from thems_jobs.core.roles.database.facts import MemberState
from thems_jobs.core.roles.database.passwords import hash_password
from thems_jobs.errors import StepFailed, Transient, expect, parsing_response

if TYPE_CHECKING:
    import subprocess

    from thems_jobs.clients.ssh import Ssh

PROGRAM = "/usr/local/sbin/thems-galera"
TIMEOUT_S = 90.0  # it waits up to 60 s for the first member of a cluster
STOP_S = 900.0  # the program's own limit for a clean stop
UPGRADE_S = 60  # of the system tables; it usually takes three seconds
RESTORE_S = 6 * 3600.0  # a large database over a slow network
RECOVER_S = 660.0  # for reading the log of a database that was killed
UNEXPECTED = 9  # its exit code when things are not as we expect

ACCOUNTS = "/etc/mysql/thems/accounts.sql"  # with the passwords that the machine was last configured with
ACCOUNT_PATTERN = re.compile(r"'(\w+)'@'%' IDENTIFIED BY '((?:[^'\\]|''|\\.)*)'")
SQL = 'exec "$(command -v mariadb || command -v mysql)" --batch --skip-column-names --raw'
# How MariaDB shows what an account accepts: one password, or several ways.
GRANT_PATTERN = re.compile(r"IDENTIFIED (?:BY PASSWORD (\S+)|VIA (.*?))(?= REQUIRE | WITH | PASSWORD | ACCOUNT |$)")
BY_HASH = "mysql_native_password USING"


class GaleraMachines:
    """The database program of each machine."""

    def __init__(self, ssh: Ssh) -> None:
        self._ssh = ssh

    def fetch_state(self, name: str, address: str) -> MemberState:
        """Return a member's state. Raise Unreachable or EffectFailed if that cannot be found out."""
        return self._run_for_state(name, address, ["show"], RECOVER_S)

    def join(self, name: str, address: str, donors: Sequence[str], members: Sequence[str]) -> None:
        """Start a member so that it joins these addresses, with data from these donors.

        Raise Transient if things are not as expected, for example if it is running already.
        """
        self._run_for_state(name, address, ["join", "--donor", ",".join(donors), "--members", ",".join(members)])

    def bootstrap(self, name: str, address: str, standing: MemberState, absent: Sequence[str]) -> None:
        """Start a cluster from one member, if its state is still `standing` and no address in `absent` answers."""
        position = ["--uuid", standing.uuid, "--seqno", str(standing.seqno)]
        self._run_for_state(name, address, ["bootstrap", *position, "--absent", ",".join(absent)])

    def forbid_bootstrap(self, name: str, address: str) -> None:
        """Make sure that the member's next start joins others."""
        self._run_for_state(name, address, ["forbid-bootstrap"])

    def await_upgrade(self, address: str) -> None:
        """Wait, for a minute at most, while Debian's script upgrades the system tables. Raise Unreachable.

        It does so after every full copy (findings/mariadb-upgrades-after-a-copy.sh). If the server stops meanwhile, all
        of that is done again at its next start, which may be for an event.
        """
        self._ssh.run(address, ["timeout", str(UPGRADE_S), "pidwait", "--exact", "debian-start"], timeout_s=TIMEOUT_S)

    def leave(self, name: str, address: str) -> MemberState:
        """Stop a member cleanly, so that it stays stopped after a boot; return its state."""
        return self._run_for_state(name, address, ["leave"], STOP_S)

    def start_backup(self, address: str, stopped: bool) -> subprocess.Popen[bytes]:
        """Start copying all data of a member to standard output; with `stopped`, of a database that is not running."""
        how = ["--stopped"] if stopped else []
        return self._ssh.spawn(address, ["sudo", PROGRAM, "backup", "--attended", *how])

    def restore(self, name: str, address: str, copy: IO[bytes]) -> MemberState:
        """Restore a copy of all data to a machine that has no cluster's data; return its state."""
        return self._run_for_state(name, address, ["restore"], RESTORE_S, copy)

    def wipe(self, name: str, address: str, standing: MemberState, copy: str) -> None:
        """Remove a stopped member's data, if its state is still `standing`, to make room for that of a copy."""
        position = ["--uuid", standing.uuid, "--seqno", str(standing.seqno)]
        self._run_for_state(name, address, ["empty", *position, "--copy", copy], RECOVER_S)

    def verify_backup(self, name: str, address: str, copy: IO[bytes]) -> int:
        """Have a machine start a database from a copy and check it; return how many tables that has.

        Raise EffectFailed if it does not start, or a table is damaged.
        """
        told = self._run(name, address, ["prove"], RESTORE_S, copy)
        with parsing_response(name, "thems-galera prove", StepFailed):
            damaged, tables = "; ".join(told["bad"][:5]), int(told["tables"])
        if damaged or not tables:
            found = damaged or "it has no tables"
            raise StepFailed(
                name, f"the backup cannot be relied on: {found}.",
                "Make another one at once (thems-jobs backup), and find out what is wrong with the database.",
                "backup-damaged",
            )  # fmt: skip
        return tables

    def start_staging_database(self, name: str, address: str, user: str, copy: IO[bytes]) -> dict[str, str]:
        """Have a spare machine start a database from a copy, for others to try things with.

        Return its `address` and this user's `password` in it, which opens no other database.
        """
        told = self._run(name, address, ["lend", "--user", user], RESTORE_S, copy)
        with parsing_response(name, "thems-galera lend", StepFailed):
            return {key: expect(told[key], str) for key in ("address", "password")}

    def read_passwords(self, address: str) -> dict[str, str]:
        """Return the passwords that a member was last configured with, by account; {} if it never was."""
        answer = self._ssh.run(address, ["sudo", "cat", ACCOUNTS])
        if answer.code:
            return {}
        return {
            user: re.sub(r"\\(.)|''", lambda m: m[1] or "'", text)
            for user, text in ACCOUNT_PATTERN.findall(answer.output)
        }

    def add_passwords(self, name: str, address: str, passwords: Mapping[str, str]) -> None:
        """Have all members accept these passwords, by account, besides those that they accept now.

        Also those that this member was last configured with: after a restore, its data may have even older ones.
        """
        known, mariadb = self.read_passwords(address), self._is_mariadb(name, address)
        for user, new in passwords.items():
            for password in dict.fromkeys([known.get(user, new), new]):
                if mariadb:
                    shown = GRANT_PATTERN.search(self._sql(name, address, f"SHOW CREATE USER '{user}'@'%';").strip())
                    present = (shown[2] or f"{BY_HASH} {shown[1]}") if shown else ""
                    if hash_password(password) in present:
                        continue
                    ways = " OR ".join(filter(None, [f"{BY_HASH} '{hash_password(password)}'", present]))
                    change = f"VIA {ways}"
                else:  # it keeps one old password
                    change = f"BY {quote_sql(password)} RETAIN CURRENT PASSWORD"
                self._sql(name, address, f"ALTER USER '{user}'@'%' IDENTIFIED {change};")

    def revoke_old_passwords(self, name: str, address: str, passwords: Mapping[str, str]) -> None:
        """Have all members accept no other passwords than these, by account.

        The member's own file brings all else about accounts up to date, such as the password for backups.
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
        """Run statements on a member as its root, through its own socket; return what it prints."""
        answer = self._ssh.run(address, ["sudo", "sh", "-c", f"{source} | ({SQL})"], statements)
        if answer.code:
            said = re.sub(r"'[^']*'", "'...'", answer.error.strip())  # never a password
            raise StepFailed(name, f"its accounts could not be changed: {said[-300:]}")
        return answer.output

    def _run_for_state(
        self, name: str, address: str, arguments: list[str], timeout_s: float = TIMEOUT_S, given: IO[bytes] | str = ""
    ) -> MemberState:
        told = self._run(name, address, arguments, timeout_s, given)
        emptied = told.get("emptied") or {"copy": "", "at": 0}
        with parsing_response(name, f"thems-galera {arguments[0]}", StepFailed):
            return MemberState(
                bool(told["running"]), str(told["uuid"]), int(told["seqno"]), str(told["view"]),
                str(told.get("version", "")), str(emptied["copy"]), float(emptied["at"]),
            )  # fmt: skip

    def _run(
        self, name: str, address: str, arguments: list[str], timeout_s: float, given: IO[bytes] | str
    ) -> dict[str, Any]:
        """Run the program on a machine; return what it prints."""
        code, told = self._ssh.run_json(name, address, ["sudo", PROGRAM, *arguments], given, timeout_s)
        if code == UNEXPECTED:
            raise Transient(name, f"{told['error']}.")
        if code:
            raise StepFailed(name, f"{arguments[0]} failed: {told['error']}.")
        return told


def quote_sql(text: str) -> str:
    """Return a text as SQL writes it."""
    return "'" + text.replace("\\", "\\\\").replace("'", "''") + "'"
