"""Client for ProxySQL's admin interface: reads a proxy's routing state and changes its backend list.

ProxySQL's Galera monitor moves servers between hostgroups and overwrites OFFLINE_SOFT, so a member is drained with its
own maintenance variable, never here. With pxc_maint_mode, open sessions can finish: the member stays in its groups as
SHUNNED and also appears in the offline group (sysown/proxysql#3182). With any other variable, or after a failure,
it appears only in the offline group, as ONLINE, and its sessions are dropped.
"""

import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from thems_jobs.clients.mysql.connection import (
    Session,
    TunnelFactory,
    open_session,
    query_all,
    read_account,
    read_password,
)
from thems_jobs.clients.mysql.proxysql_servers import (
    OFFLINE_HARD,
    OFFLINE_SOFT,
    ONLINE,
    Hostgroups,
    ServerRow,
    build_server_rows,
    build_statements,
    compute_generation,
    find_preferred_writer,
    read_hostgroups,
    read_server_rows,
)
from thems_jobs.core.facts import Unknown
from thems_jobs.core.roles.database.facts import Backend, Proxy
from thems_jobs.core.roles.database.passwords import hash_password
from thems_jobs.core.schema.database import DatabaseCluster
from thems_jobs.errors import StepFailed, Transient, Unreachable

PORT = 6032
LIMIT_S = 10.0
FOLLOW_S = 10.0  # for the Galera monitor, which polls every second, to pick up a change
POLL_S = 0.2
CHANGED = "its backend list was changed concurrently."

POOL = "SELECT srv_host, srv_port, SUM(ConnUsed) AS used FROM stats_mysql_connection_pool GROUP BY srv_host, srv_port"
SESSIONS = (
    "SELECT DISTINCT srv_host, srv_port FROM stats_mysql_processlist WHERE srv_host IS NOT NULL AND hostgroup = {group}"
)
QUERY_RETRIES, MONITOR = "mysql-query_retries_on_failure", "mysql-monitor_password"
VARIABLES = "SELECT variable_name, variable_value FROM runtime_global_variables"
VERSION = "SELECT variable_value FROM global_variables WHERE variable_name = 'admin-version'"
USERS = "SELECT username, password FROM runtime_mysql_users WHERE frontend = 1"


class ProxySql:
    """All ProxySQL instances of a platform, queried and changed in parallel."""

    def __init__(
        self, settings: DatabaseCluster, base: Path, connections: int, tunnel: TunnelFactory | None = None
    ) -> None:
        """Paths are relative to `base`. `connections` is the shop's connection limit per member.

        Raise UsageError if a password or the CA file cannot be used.
        """
        self._port, self._connections = settings.port, connections
        password_file = base / (settings.proxysql_password_file or "")
        account = read_account(settings.proxysql_user, PORT, password_file, base / settings.ca_file)
        self._account = replace(account, tunnel=tunnel)
        self._monitor_password = read_password(base / settings.password_file)
        self._shop = settings.application.user, read_password(base / settings.application.password_file)
        self._change_lock = threading.Lock()
        self._written: dict[str, str] = {}  # the generation last written by this run, by proxy

    def fetch_states(self, hosts: Mapping[str, str], members: Mapping[str, str]) -> dict[str, Proxy | Unknown]:
        """Return each proxy's state, or Unknown with the reason. Both arguments map name to IP address."""

        def fetch(name: str, address: str) -> Proxy | Unknown:
            try:
                with open_session(name, address, self._account, LIMIT_S) as session:
                    return self._view(session, members)
            except (Unreachable, StepFailed) as error:
                return Unknown(error.detail)

        return query_all(hosts, fetch)

    def check(self, name: str, address: str) -> None:
        """Make a proxy reload its TLS certificate. Raise Transient if it is unreachable or misconfigured."""
        try:
            with open_session(name, address, self._account, LIMIT_S) as session:
                session.execute("PROXYSQL RELOAD TLS")  # since 2.3.0; applies to new connections
                read_hostgroups(session)
                errors = self._wrong_settings(session)
        except (Unreachable, StepFailed) as error:
            raise Transient(name, f"ProxySQL's admin interface: {error.detail}") from error
        if errors:
            raise Transient(name, f"{errors}.")

    def set_backends(
        self,
        hosts: Mapping[str, str],
        members: Mapping[str, str],
        generations: Mapping[str, str] | None = None,
    ) -> None:
        """Set every proxy's backend list to `members` (address by name). The first becomes the writer.

        Return once all proxies use the list and have saved it to disk. Change nothing if a proxy is unreachable, or if
        its generation is neither the one in `generations` nor the one last written (Transient). After Unreachable or
        StepFailed the change may be partial; repeat it.
        """
        expected, seen = generations or {}, dict[str, str]()
        with self._change_lock:
            for name, view in self.fetch_states(hosts, members).items():
                if isinstance(view, Unknown):
                    raise Unreachable(name, view.reason)
                seen[name] = view.generation
                if view.generation not in (expected.get(name, view.generation), self._written.get(name)):
                    raise Transient(name, CHANGED)
            query_all(hosts, lambda name, address: self._apply(name, address, members, seen[name]))

    def switch_over(self, hosts: Mapping[str, str], members: Mapping[str, str], writer: str) -> None:
        """Make a member the writer on every proxy, and wait for the switchover."""
        first = {writer: members[writer]}
        self.set_backends(hosts, first | {name: address for name, address in members.items() if name != writer})

    def _apply(self, name: str, address: str, members: Mapping[str, str], expected: str) -> None:
        with open_session(name, address, self._account, LIMIT_S + FOLLOW_S) as session:
            groups, present = read_hostgroups(session), read_server_rows(session, "")
            if compute_generation(present) != expected:
                raise Transient(name, CHANGED)
            _disable_query_retries(session)
            with_ports = {member: self._with_port(at) for member, at in members.items()}
            wanted = build_server_rows(
                groups, with_ports, self._connections, [*present, *read_server_rows(session, "runtime_")]
            )
            for statement in build_statements([line for line in present if line.group in groups.all], wanted):
                session.execute(statement)
            self._written[name] = compute_generation(read_server_rows(session, ""))
            session.execute("LOAD MYSQL SERVERS TO RUNTIME")
            session.execute("SAVE MYSQL SERVERS TO DISK")
            self._await(session, groups, wanted, members)

    def _await(self, session: Session, groups: Hostgroups, wanted: list[ServerRow], members: Mapping[str, str]) -> None:
        """Wait until the proxy uses the new list and has saved it. Raise StepFailed on timeout."""
        end = time.monotonic() + FOLLOW_S
        saved = {(line.address, line.weight) for line in read_server_rows(session, "disk.") if line.group in groups.all}
        if saved != {(line.address, line.weight) for line in wanted}:
            raise StepFailed(session.name, "it did not save the new list to disk.")
        while True:
            view = self._view(session, members)
            first = next(iter(members), "")
            if view.writer == first and set(view.backends) == set(members):
                return
            if time.monotonic() > end:
                seen = f"writer {view.writer or 'none'}, members {', '.join(sorted(view.backends)) or 'none'}"
                raise StepFailed(
                    session.name, f"{seen}; expected writer {first}, members {', '.join(sorted(members))}."
                )
            time.sleep(POLL_S)

    def _view(self, session: Session, members: Mapping[str, str]) -> Proxy:
        """Return one proxy's state. A backend that is not in `members` is named by its comment or address."""
        groups = read_hostgroups(session)
        names = {self._with_port(address): name for name, address in members.items()}
        used = {f"{row['srv_host']}:{row['srv_port']}": int(row["used"]) for row in session.query(POOL)}
        written = {
            f"{row['srv_host']}:{row['srv_port']}" for row in session.query(SESSIONS.format(group=groups.writer))
        }
        lines = [
            line
            for line in read_server_rows(session, "runtime_")
            if line.group in groups.all and line.status != OFFLINE_HARD
        ]
        backends = {}
        for address in dict.fromkeys(line.address for line in lines):
            own_rows = [line for line in lines if line.address == address]
            name = names.get(address) or own_rows[0].comment or address
            backends[name] = Backend(address, _status(groups, own_rows), used.get(address, 0))
        writers = {line.address for line in lines if line.group == groups.writer and line.status == ONLINE}
        return Proxy(
            " and ".join(sorted(name for name, backend in backends.items() if backend.address in writers)),
            backends,
            generation=compute_generation(read_server_rows(session, "")),
            besides=tuple(sorted(names.get(address, address) for address in written - writers)) if writers else (),
            wrong=self._wrong_settings(session) or _wrong_on_disk(session, groups, lines),
            proxysql_version="".join(str(row["variable_value"]) for row in session.query(VERSION)),
        )

    def _wrong_settings(self, session: Session) -> str:
        """Describe a wrong password or enabled query retries; return "" if the settings are correct."""
        values = {str(row["variable_name"]): str(row["variable_value"]) for row in session.query(VARIABLES)}
        users = {str(row["username"]): str(row["password"]) for row in session.query(USERS)}
        name, password = self._shop
        if values.get(QUERY_RETRIES) != "0":
            return "it retries queries after a member fails"
        if values.get(MONITOR) != self._monitor_password:
            return "it does not have the jobs' database password"
        if users.get(name) not in (password, hash_password(password)):  # before 2.6, only the hash is shown
            return "it does not have the shop's database password"
        return ""

    def _with_port(self, address: str) -> str:
        return address if ":" in address else f"{address}:{self._port}"


def _wrong_on_disk(session: Session, groups: Hostgroups, working: Sequence[ServerRow]) -> str:
    """Return a message if the rows on disk differ from the runtime rows in members or writer, else ""."""
    kept = [line for line in read_server_rows(session, "disk.") if line.group in groups.all]
    return (
        "a restart would change its backend list"
        if working and find_preferred_writer(kept) != find_preferred_writer(working)
        else ""
    )


def _disable_query_retries(session: Session) -> None:
    """Turn query retries off if they are on, so that the shop gets an error instead of a duplicate write."""
    if {row["variable_name"]: row["variable_value"] for row in session.query(VARIABLES)}[QUERY_RETRIES] != "0":
        session.execute(f"UPDATE global_variables SET variable_value = '0' WHERE variable_name = '{QUERY_RETRIES}'")  # noqa: S608
        session.execute("LOAD MYSQL VARIABLES TO RUNTIME")
        session.execute("SAVE MYSQL VARIABLES TO DISK")


def _status(groups: Hostgroups, lines: list[ServerRow]) -> str:
    """Return "up" (ONLINE outside the offline group), "drained" or "down" for one server's rows."""
    if any(line.status == ONLINE and line.group != groups.offline for line in lines):
        return "up"
    return "drained" if any(line.status == OFFLINE_SOFT for line in lines) else "down"
