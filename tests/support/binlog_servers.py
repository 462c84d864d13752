"""A server with the role's binlog options: a one-member MariaDB Galera cluster, or MySQL in place of Percona."""

import re
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import trustme

from tests.support.binlog_archiver import Archiver, write_script
from tests.support.local_database import LocalDatabase
from tests.support.loopback_galera import AS_ROOT, Node
from tests.support.mariadb_install import INSTALL_OPTIONS
from tests.support.mysql_server import GOLDEN, create_server
from tests.support.ports import free_port


class BinlogServer(LocalDatabase):
    """A server with the database `shop`. `programs` are its keys of galera.json."""

    port: int
    uuid: str
    programs: dict[str, str]

    def start(self) -> None:
        raise NotImplementedError

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        raise NotImplementedError

    def fetch_gtid(self) -> int:
        """Return the sequence number of the last logged transaction."""
        raise NotImplementedError

    def run(self, *statements: str) -> list[int]:
        """Run statements in one session. Return the number of rows that each has changed."""
        with self.connect() as session, session.cursor() as cursor:
            cursor.execute("USE shop")
            return [cursor.execute(statement) for statement in statements]

    def create_archiver(self, folder: Path) -> Archiver:
        """Return an archiver that has cut all transactions so far, with an empty spool."""
        folder.mkdir()
        client = write_script(
            folder / "client", f'exec {self.programs["client"]} --no-defaults -uroot -S {self.home}/socket "$@"'
        )
        archiver = Archiver(folder, client=client, binlogs=self.home / "binlogs")
        archiver.set_uuid(self.uuid)
        archiver.flush()
        shutil.rmtree(archiver.spool)
        return archiver


class GaleraServer(BinlogServer):
    def __init__(self, home: Path) -> None:
        self.home, self.port = home, free_port()
        self.programs = {"flavour": "mariadb", "program": "mariadbd", "client": "mariadb"}
        self.programs |= {"binlog": "mariadb-binlog", "dump": "mariadb-dump"}
        self._node, self._has_crashed = Node(home, "127.0.0.1", self.port, 0), False
        self._configure()
        where = [f"--datadir={home}/data", f"--tmpdir={home}", "--innodb-log-file-size=4M", *AS_ROOT]
        install = ["mariadb-install-db", "--no-defaults", "--skip-test-db", *INSTALL_OPTIONS, *where]
        subprocess.run(install, check=True, stdout=subprocess.DEVNULL)
        self.start()
        accounts = (GOLDEN.with_name("mariadb") / "accounts.sql").read_text()
        subprocess.run(
            ["mariadb", "--no-defaults", "-uroot", "-S", home / "socket"], input=accounts, text=True, check=True
        )
        self.uuid = self._node.read_status("wsrep_cluster_state_uuid")

    def _configure(self) -> None:
        home, authority = self.home, trustme.CA()
        issued = authority.issue_cert("127.0.0.1")
        authority.cert_pem.write_to_path(home / "ca.pem")
        issued.cert_chain_pems[0].write_to_path(home / "certificate.pem")
        issued.private_key_pem.write_to_path(home / "key.pem")
        (home / "binlogs").mkdir()
        role = (GOLDEN.with_name("mariadb") / "common-mariadb.cnf").read_text().replace("/etc/mysql/thems", str(home))
        own: dict[str, Any] = {
            "datadir": home / "data", "tmpdir": home, "socket": home / "socket", "pid_file": home / "pid",
            "log_error": home / "error.log", "bind_address": "127.0.0.1", "port": self.port,
            "innodb_log_file_size": "4M", "wsrep_cluster_address": "gcomm://", "wsrep_node_address": "127.0.0.1",
            "wsrep_provider_options": f'"gcache.size=8M;pc.recovery=false;gmcast.listen_addr=tcp://127.0.0.1:{free_port()}"',
        }  # fmt: skip
        options = "[mysqld]\n" + "".join(f"{name} = {value}\n" for name, value in own.items())
        (home / "my.cnf").write_text(role.replace("/var/lib/mysql-binlog", f"{home}/binlogs") + options)

    def start(self) -> None:
        self._node.recover() if self._has_crashed else self._node.start()

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        self._node.stop(how)
        self._has_crashed = how is signal.SIGKILL

    def fetch_gtid(self) -> int:
        return int(re.findall(r"\b0-\d+-(\d+)", self.query("SELECT @@gtid_binlog_pos")[0][0])[0])


class MysqlStandIn(BinlogServer):
    """It has no wsrep, so its own UUID stands for the cluster's."""

    def __init__(self, home: Path) -> None:
        self._server, self._running = create_server(home), ExitStack()
        self.home, self.port, client = home, self._server.port, self._server.client
        script = 'for word; do shift; [ "$word" = --wsrep-provider=none ] || set -- "$@" "$word"; done'
        program = write_script(home / "mysqld", f'{script}; exec {self._server.program} "$@"')
        self.programs = {"flavour": "percona", "program": str(program), "client": str(client)}
        self.programs |= {"binlog": f"{client}binlog", "dump": f"{client}dump"}
        self.start()
        self.uuid = self.query("SELECT @@server_uuid")[0][0]

    def start(self) -> None:
        self._process = self._running.enter_context(self._server.run())

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        self._process.send_signal(how)
        self._running.close()

    def fetch_gtid(self) -> int:
        return int(re.findall(rf"{self.uuid}:[\d:-]*?(\d+)(?:,|$)", self.query("SELECT @@gtid_executed")[0][0])[0])


@contextmanager
def run_server(flavour: str, home: Path) -> Iterator[BinlogServer]:
    """Run a new server; `flavour` is mariadb or percona."""
    server = GaleraServer(home) if flavour == "mariadb" else MysqlStandIn(home)
    try:
        yield server
    finally:
        server.stop(signal.SIGKILL)
