"""ProxySQL through its admin interface: reads how a proxy uses the database machines, and changes its list of them.

ProxySQL's Galera monitor moves servers between hostgroups by itself and overwrites OFFLINE_SOFT, so a member is drained
with its own maintenance switch, never here. With pxc_maint_mode, present sessions may end: the member stays in its
groups as SHUNNED, and is also in the offline group (sysown/proxysql#3182). With any other switch, or after a failure,
it is only in the offline group, as ONLINE, and its sessions are cut.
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
from thems_jobs.core.schema.platform import DatabaseCluster
from thems_jobs.errors import StepFailed, Transient, Unreachable

PORT = 6032
LIMIT_S = 10.0
FOLLOW_S = 10.0  # its monitor checks every second, and must notice a change
POLL_S = 0.2
CHANGED = "somebody else has just changed its list of servers."

POOL = "SELECT srv_host, srv_port, SUM(ConnUsed) AS used FROM stats_mysql_connection_pool GROUP BY srv_host, srv_port"
SESSIONS = (
    "SELECT DISTINCT srv_host, srv_port FROM stats_mysql_processlist WHERE srv_host IS NOT NULL AND hostgroup = {group}"
)
REPEATS, MONITOR = "mysql-query_retries_on_failure", "mysql-monitor_password"
VARIABLES = "SELECT variable_name, variable_value FROM runtime_global_variables"
USERS = "SELECT username, password FROM runtime_mysql_users WHERE frontend = 1"


class ProxySql:
    """All ProxySQLs of a platform, queried and changed in parallel."""

    def __init__(
        self, settings: DatabaseCluster, base: Path, connections: int, around: TunnelFactory | None = None
    ) -> None:
        """`base` is the folder that relative paths start from, `connections` what one member has for the shop.

        Raise UsageError if a password or the CA file cannot be used.
        """
        self._port, self._connections = settings.port, connections
        password_file = base / (settings.proxysql_password_file or "")
        account = read_account(settings.proxysql_user, PORT, password_file, base / settings.ca_file)
        self._account = replace(account, around=around)
        self._monitor_password = read_password(base / settings.password_file)
        self._shop = settings.application.user, read_password(base / settings.application.password_file)
        self._one_change = threading.Lock()
        self._written: dict[str, str] = {}  # generation of the last list that we wrote, by proxy

    def fetch_states(self, hosts: Mapping[str, str], members: Mapping[str, str]) -> dict[str, Proxy | Unknown]:
        """Given addresses of proxies and members by name, return the state of each proxy, or why it is unknown."""

        def ask(name: str, address: str) -> Proxy | Unknown:
            try:
                with open_session(name, address, self._account, LIMIT_S) as session:
                    return self._view(session, members)
            except (Unreachable, StepFailed) as error:
                return Unknown(error.detail)

        return query_all(hosts, ask)

    def check(self, name: str, address: str) -> None:
        """Have a proxy load its latest certificate. Raise Transient if it is not ready for use."""
        try:
            with open_session(name, address, self._account, LIMIT_S) as session:
                session.execute("PROXYSQL RELOAD TLS")  # since 2.3.0; applies to new connections
                read_hostgroups(session)
                wrong = self._wrong_settings(session)
        except (Unreachable, StepFailed) as error:
            raise Transient(name, f"ProxySQL's admin interface: {error.detail}") from error
        if wrong:
            raise Transient(name, f"{wrong}.")

    def set_backends(
        self,
        hosts: Mapping[str, str],
        members: Mapping[str, str],
        generations: Mapping[str, str] | None = None,
    ) -> None:
        """Give every proxy exactly these members (addresses by name); the first is to be the writer.

        Nothing is changed anywhere if a proxy does not answer, or if its list has neither the generation given for it
        nor that of the last list we wrote (Transient). Return once all proxies use the list, have saved it to disk, and
        have the first member as their writer. Raise Unreachable or EffectFailed if some proxies may have changed and
        others not: repeating the change finishes it.
        """
        expected, seen = generations or {}, dict[str, str]()
        with self._one_change:
            for name, view in self.fetch_states(hosts, members).items():
                if isinstance(view, Unknown):
                    raise Unreachable(name, view.reason)
                seen[name] = view.generation
                if view.generation not in (expected.get(name, view.generation), self._written.get(name)):
                    raise Transient(name, CHANGED)
            query_all(hosts, lambda name, address: self._apply(name, address, members, seen[name]))

    def switch_over(self, hosts: Mapping[str, str], members: Mapping[str, str], writer: str) -> None:
        """Make one of the members the writer on every proxy, and return once it is."""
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
        """Return once the proxy uses the wanted list and has saved it. Raise EffectFailed if it does not in time."""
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
                raise StepFailed(session.name, f"{seen}: not writer {first}, members {', '.join(sorted(members))}.")
            time.sleep(POLL_S)

    def _view(self, session: Session, members: Mapping[str, str]) -> Proxy:
        """Return the state of one proxy. An address that is not a member's keeps the name it has in the list."""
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
            mine = [line for line in lines if line.address == address]
            name = names.get(address) or mine[0].comment or address
            backends[name] = Backend(address, _status(groups, mine), used.get(address, 0))
        writers = {line.address for line in lines if line.group == groups.writer and line.status == ONLINE}
        return Proxy(
            " and ".join(sorted(name for name, backend in backends.items() if backend.address in writers)),
            backends,
            generation=compute_generation(read_server_rows(session, "")),
            besides=tuple(sorted(names.get(address, address) for address in written - writers)) if writers else (),
            wrong=self._wrong_settings(session) or _wrong_on_disk(session, groups, lines),
        )

    def _wrong_settings(self, session: Session) -> str:
        """Return which setting differs from the platform's files, or could repeat a statement; "" if none does."""
        values = {str(row["variable_name"]): str(row["variable_value"]) for row in session.query(VARIABLES)}
        users = {str(row["username"]): str(row["password"]) for row in session.query(USERS)}
        name, password = self._shop
        if values.get(REPEATS) != "0":
            return "it repeats statements whose member went away"
        if values.get(MONITOR) != self._monitor_password:
            return "it does not have the jobs' database password"
        if users.get(name) not in (password, hash_password(password)):  # before 2.6, only the hash is shown
            return "it does not have the shop's database password"
        return ""

    def _with_port(self, address: str) -> str:
        return address if ":" in address else f"{address}:{self._port}"


def _wrong_on_disk(session: Session, groups: Hostgroups, working: Sequence[ServerRow]) -> str:
    """Given the lines that a proxy uses, say so if a restart would change them; "" if not."""
    kept = [line for line in read_server_rows(session, "disk.") if line.group in groups.all]
    return (
        "a restart would give it another list of members"
        if working and find_preferred_writer(kept) != find_preferred_writer(working)
        else ""
    )


def _disable_query_retries(session: Session) -> None:
    """Stop a proxy made by an older version from repeating statements: the shop gets an error instead."""
    if {row["variable_name"]: row["variable_value"] for row in session.query(VARIABLES)}[REPEATS] != "0":
        session.execute(f"UPDATE global_variables SET variable_value = '0' WHERE variable_name = '{REPEATS}'")  # noqa: S608
        session.execute("LOAD MYSQL VARIABLES TO RUNTIME")
        session.execute("SAVE MYSQL VARIABLES TO DISK")


def _status(groups: Hostgroups, lines: list[ServerRow]) -> str:
    """Given all lines of one server, return up (ONLINE in any group but the offline one), drained or down."""
    if any(line.status == ONLINE and line.group != groups.offline for line in lines):
        return "up"
    return "drained" if any(line.status == OFFLINE_SOFT for line in lines) else "down"
