"""Oracle's MySQL 8.4 from conda-forge, in place of Percona XtraDB Cluster 8.4, which is based on it.

It runs with the role's golden files. It has no wsrep, so every `wsrep_` and `pxc_` option is left out.
"""

import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import pymysql
import trustme

from tests.support.conda_programs import install_package
from tests.support.local_database import LocalDatabase
from tests.support.ports import free_port
from tests.support.waiting import eventually

VERSION = "8.4.2"
GOLDEN = Path(__file__).parents[1] / "integration" / "golden" / "percona"
JOBS_PASSWORD, SHOP_PASSWORD = "it's a \\secret", "another"  # as in the golden accounts.sql
# What Percona's Debian package does if it is given no root password.
AS_PACKAGED = (
    "INSTALL PLUGIN auth_socket SONAME 'auth_socket.so'; ALTER USER root@localhost IDENTIFIED WITH auth_socket;"
)


@dataclass
class MysqlServer(LocalDatabase):
    """A server in `home`. `program` and `client` are mysqld and mysql; `home`/journal has the server's stderr."""

    port: int
    program: Path
    client: Path

    @property
    def command(self) -> list[str]:
        """The client's command line, as root."""
        return [str(self.client), "--no-defaults", f"--socket={self.home}/socket"]

    def run_script(self, sql: str) -> None:
        """Run statements with the command-line client."""
        done = subprocess.run(self.command, input=sql, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr

    @contextmanager
    def run(self) -> Iterator[subprocess.Popen[bytes]]:
        """Run the server, yield its process, and shut it down cleanly."""
        command = ["setpriv", "--pdeathsig", "KILL", str(self.program), f"--defaults-file={self.home}/my.cnf"]
        with (self.home / "journal").open("w") as journal, subprocess.Popen(command, stderr=journal) as process:

            def has_settled() -> bool:
                with suppress(pymysql.MySQLError):
                    return process.poll() is not None or bool(self.query("SELECT 1"))
                return False

            try:
                eventually(has_settled, f"MySQL does not start; see {journal.name}", within_s=300)
                assert process.poll() is None, (self.home / "journal").read_text()[-2000:]
                yield process
            finally:
                process.terminate()


def create_server(home: Path) -> MysqlServer:
    """Return a stopped server with the role's accounts and the table shop.orders. Needs root."""
    program, client = (install_package(f"mysql-{part}", VERSION) / "bin" for part in ("server", "client"))
    server = MysqlServer(home, free_port(), program / "mysqld", client / "mysql")
    _configure(server)
    statements = f"{AS_PACKAGED}\n{(GOLDEN / 'accounts.sql').read_text()}"
    statements += "CREATE TABLE shop.orders (id BIGINT AUTO_INCREMENT PRIMARY KEY); INSERT INTO shop.orders VALUES (7);"
    initialize = [str(server.program), f"--defaults-file={home}/my.cnf", "--initialize-insecure"]
    done = subprocess.run(initialize, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-2000:]
    with server.run():
        server.run_script(statements)
    shutil.copytree(home / "data", home / "snapshot")  # of a cleanly stopped server
    return server


def _configure(server: MysqlServer) -> None:
    home, authority = server.home, trustme.CA()
    issued = authority.issue_cert("127.0.0.1")
    authority.cert_pem.write_to_path(str(home / "ca.pem"))
    issued.cert_chain_pems[0].write_to_path(str(home / "certificate.pem"))
    issued.private_key_pem.write_to_path(str(home / "key.pem"))
    package = f"[mysqld]\ndatadir = {home}/data\nsocket = {home}/socket\nlog-error = {home}/error.log\n"
    role = "".join((GOLDEN / f"{name}-percona.cnf").read_text() for name in ("common", "member"))
    role = re.sub(r"(?m)^(wsrep|pxc)_.*\n", "", role).replace("/etc/mysql/thems", str(home))
    (home / "binlogs").mkdir()
    role = role.replace("/var/lib/mysql-binlog", f"{home}/binlogs")
    own = {
        "user": "root", "port": server.port, "bind_address": "127.0.0.1", "tmpdir": home,
        "innodb_buffer_pool_size": "64M", "innodb_redo_log_capacity": "16M", "innodb_flush_log_at_trx_commit": 0,
    }  # fmt: skip
    (home / "my.cnf").write_text(package + role + "".join(f"{name} = {value}\n" for name, value in own.items()))
