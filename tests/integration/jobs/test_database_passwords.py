"""Password rotation on a real MariaDB. A fake ssh runs the commands locally."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pymysql
import pytest
import trustme

from tests.support.mariadb_install import INSTALL_OPTIONS
from tests.support.ports import free_port
from tests.support.waiting import eventually
from thems_jobs.clients.galera_machines import GaleraMachines
from thems_jobs.clients.mysql import Databases
from thems_jobs.clients.ssh import Ssh
from thems_jobs.core.roles.database.facts import Member, PasswordState
from thems_jobs.core.schema.database import Application, DatabaseCluster
from thems_jobs.ops.reopen import warn_of_old_passwords

SSH = """#!/bin/sh
case "$*" in *" -W 127.0.0.1:"*) to="${*#* -W }"; exec socat - "TCP:${to%% *}";; esac
while [ "$1" != -- ]; do shift; done; exec sh -c "$(echo "$2" | sed "s#/etc/mysql/thems#$HERE#g")"
"""
MARIADB = """#!/bin/sh
exec /usr/bin/mariadb --no-defaults --user=root --socket="$HERE/socket" "$@"
"""
# What the role writes on each member, with passwords that are hard to quote.
ACCOUNTS = Path(__file__).parents[1] / "golden" / "mariadb" / "accounts.sql"
OLD = {"thems": "it's a \\secret", "shop": "another"}
NEW = {"thems": "the jobs' n\\ew one", "shop": "the shop's new one"}


class Server:
    """A standalone database with TLS and the accounts of a cluster."""

    def __init__(self, folder: Path) -> None:
        self.folder, authority = folder, trustme.CA()
        certificate = authority.issue_cert("127.0.0.1")
        authority.cert_pem.write_to_path(str(folder / "ca.pem"))
        certificate.private_key_and_cert_chain_pem.write_to_path(str(folder / "server.pem"))
        (folder / "accounts.sql").write_text(ACCOUNTS.read_text())
        (folder / "bin").mkdir()
        for name, text in {"ssh": SSH, "mariadb": MARIADB, "sudo": '#!/bin/sh\nexec "$@"\n'}.items():
            (folder / "bin" / name).write_text(text)
            (folder / "bin" / name).chmod(0o755)
        (folder / "key").write_text("a key")
        self.port = free_port()

    def start(self) -> "subprocess.Popen[bytes]":
        where = ["--no-defaults", f"--datadir={self.folder / 'data'}", f"--tmpdir={self.folder}", "--user=root"]
        make = ["mariadb-install-db", *where, *INSTALL_OPTIONS, "--skip-test-db"]
        subprocess.run(make, check=True, capture_output=True)
        tls = [f"--ssl-{name}={self.folder / 'server.pem'}" for name in ("cert", "key")]
        log = (self.folder / "log").open("wb")
        options = [
            "--bind-address=127.0.0.1",
            f"--port={self.port}",
            f"--ssl-ca={self.folder / 'ca.pem'}",
            "--skip-name-resolve",
        ]
        server = subprocess.Popen(
            ["mariadbd", *where, *tls, *options, f"--socket={self.folder / 'socket'}"], stderr=log
        )
        eventually(lambda: self.ask("SELECT 1") == "1", "the database does not start", 60)
        subprocess.run([self.folder / "bin" / "mariadb"], stdin=ACCOUNTS.open(), check=True, env=self.environment)
        return server

    @property
    def environment(self) -> dict[str, str]:
        return {**os.environ, "HERE": str(self.folder)}

    def ask(self, statement: str) -> str:
        command = [self.folder / "bin" / "mariadb", "--batch", "--skip-column-names", "-e", statement]
        return subprocess.run(command, capture_output=True, text=True, env=self.environment).stdout.strip()

    def lets_in(self, user: str, password: str, ssl: bool = True) -> bool:
        with suppress(pymysql.OperationalError):
            options = {"ssl": {"check_hostname": False}} if ssl else {"ssl_disabled": True}
            pymysql.connect(host="127.0.0.1", port=self.port, user=user, password=password, **options).close()
            return True
        return False


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    made = Server(tmp_path)
    monkeypatch.setenv("HERE", str(tmp_path))
    monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}:{os.environ['PATH']}")
    running = made.start()
    try:
        yield made
    finally:
        running.terminate()
        running.wait(60)


def clients(server: Server, passwords: dict[str, str]) -> tuple[Databases, GaleraMachines]:
    """Return the jobs' clients, with a platform file that names these passwords."""
    for user, password in passwords.items():
        (server.folder / f"{user}-password").write_text(f"{password}\n")
    shop = Application("shop", "shop", "shop-password")
    settings = DatabaseCluster("db", "proxy", "10.77.0.20", 78, "ca.pem", "ca.key", "thems-password", shop)
    ssh = Ssh("thems", server.folder / "key", server.folder)
    ssh.trust_host_keys({"127.0.0.1": "ssh-ed25519 AAAA"})
    machines = GaleraMachines(ssh)
    settings = replace(settings, port=server.port, sample_s=0.1)
    return Databases(settings, server.folder, machines.read_passwords, ssh.open_tunnel), machines


def test_a_password_is_changed_while_both_are_accepted(server: Server) -> None:
    members, machines = clients(server, NEW)
    member = ("shop-db-1", "127.0.0.1")
    assert members.check_passwords(*member) == PasswordState(refused=frozenset(NEW))
    assert isinstance(members.fetch_members(dict([member]))["shop-db-1"], Member), (
        "the client does not fall back to the old password"
    )

    for _ in range(2):  # repeated, as after a killed run
        machines.add_passwords(*member, NEW)
    assert all(server.lets_in(user, each[user]) for user in NEW for each in (OLD, NEW))
    assert not server.lets_in("thems", NEW["thems"], ssl=False)
    assert members.check_passwords(*member) == PasswordState(old=frozenset(NEW))
    assert "an old password of shop and thems" in warn_of_old_passwords(members, *member)[0]

    machines.revoke_old_passwords(*member, members.passwords)
    assert [server.lets_in(user, OLD[user]) for user in OLD] == [False, False]
    assert all(server.lets_in(user, NEW[user]) for user in NEW)
    assert not server.lets_in("thems", NEW["thems"], ssl=False)
    assert members.check_passwords(*member) == PasswordState()
    assert warn_of_old_passwords(members, *member) == []


def test_a_restored_database_accepts_the_current_and_the_new_passwords(server: Server) -> None:
    """The restored accounts have the backup's passwords, and a rotation was in progress at the time of the outage."""
    for user in OLD:
        server.ask(f"ALTER USER '{user}'@'%' IDENTIFIED BY 'of long ago'")
    _, machines = clients(server, NEW)
    machines.add_passwords("shop-db-1", "127.0.0.1", NEW)
    assert all(server.lets_in(user, each[user]) for user in NEW for each in (OLD, NEW))


def test_a_member_with_an_untrusted_certificate_is_queried_through_ssh(server: Server) -> None:
    """This happens after a CA change or when all certificates have expired. Without it, they could not be renewed."""
    trustme.CA().cert_pem.write_to_path(str(server.folder / "ca.pem"))
    members, _ = clients(server, OLD)
    seen = members.fetch_members({"shop-db-1": "127.0.0.1"})["shop-db-1"]
    assert isinstance(seen, Member), seen
    assert members.check_passwords("shop-db-1", "127.0.0.1") == PasswordState()
