"""`thems-proxysql` against the admin interface of a fake ProxySQL."""

import sqlite3
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.fake_galera import Galera
from tests.support.fake_proxysql import ProxySqlServer, write_file
from tests.support.mysql_wire import open_wires
from tests.support.ports import free_port
from tests.support.vm_programs import find_program
from tests.support.waiting import eventually

NAMES = {f"10.77.3.{10 + n}:3306": f"shop-db-{n}" for n in (1, 2, 3)}
GRACE_S = 1.5


class Machine:
    """A database proxy VM: a fake ProxySQL with its two files, and thems-proxysql."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.page_port = folder, free_port()
        self.members = {address: Galera(index=n) for n, address in enumerate(NAMES)}
        self.server = ProxySqlServer(self.members, file=write_file(folder / "proxysql.cnf", "secret", repeats=True))
        self.server.fill(NAMES)
        self.admin_port = ""
        self.keep_settings()

    def keep_settings(self) -> None:
        """Write the persistent settings to proxysql.db, as ProxySQL does."""
        with sqlite3.connect(self.folder / "proxysql.db") as kept:
            kept.execute("CREATE TABLE IF NOT EXISTS global_variables (variable_name PRIMARY KEY, variable_value)")
            rows = self.server.answer("SELECT variable_name, variable_value FROM disk.global_variables")[0]
            kept.executemany("INSERT OR REPLACE INTO global_variables VALUES (?, ?)", rows)

    def start(self, *arguments: str) -> "subprocess.Popen[str]":
        return subprocess.Popen(
            [
                sys.executable, find_program("thems-proxysql"), *arguments, "--file", self.folder / "proxysql.cnf",
                "--settings", self.folder / "proxysql.db", "--admin-port", self.admin_port,
                "--page-port", str(self.page_port), "--grace", str(GRACE_S),
            ],
            text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )  # fmt: skip

    def configure(self) -> None:
        process = self.start("configure")
        output, _ = process.communicate()
        assert process.returncode == 0, output

    def page(self, path: str) -> int:
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.page_port}{path}", timeout=5) as answer:
                return int(answer.status)
        except urllib.error.HTTPError as error:
            return error.code
        except OSError:
            return 0


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    with open_wires(tmp_path) as wires:
        machine = Machine(tmp_path)
        served = wires.serve_openly(machine.server.answer, machine.server.accounts)
        machine.admin_port = served.address.partition(":")[2]
        yield machine


@pytest.fixture
def watch(machine: Machine) -> Iterator["subprocess.Popen[str]"]:
    process = machine.start("watch")
    yield process
    process.kill()
    process.communicate()


def test_changed_passwords_and_settings_reach_a_running_proxysql_and_persist(machine: Machine) -> None:
    server = machine.server
    write_file(machine.folder / "proxysql.cnf", "another")
    machine.configure()
    for _ in range(2):
        live = dict(server.answer("SELECT variable_name, variable_value FROM runtime_global_variables")[0])
        assert (live["mysql-query_retries_on_failure"], live["mysql-monitor_password"]) == ("0", "another")
        assert server.answer("SELECT username, password FROM runtime_mysql_users")[0] == [("shop", "another")]
        assert server.accounts == {"thems": "another"}
        server.restart()
    machine.configure()  # as after a kill: proxysql.db is not up to date yet
    machine.keep_settings()
    machine.configure()


def test_pinned_sessions_on_a_former_writer_are_killed_after_a_grace_period(
    machine: Machine, watch: "subprocess.Popen[str]"
) -> None:
    machine.server.held = {7: "10.77.3.11:3306", 8: "10.77.3.12:3306"}
    eventually(lambda: 8 not in machine.server.held, "the session on a standby node was not killed", 10)
    assert set(machine.server.held) == {7}, "the session on the writer must stay"
    machine.members["10.77.3.11:3306"].variables["wsrep_desync"] = "ON"
    machine.server.look()
    moved = time.monotonic()
    assert machine.server.writers() == ["shop-db-2"]
    eventually(lambda: not machine.server.held, "the session was not killed", 10)
    assert time.monotonic() - moved > GRACE_S / 2
    assert watch.poll() is None


def test_the_endpoint_reports_whether_there_is_a_writer(machine: Machine, watch: "subprocess.Popen[str]") -> None:
    """keepalived checks it, so a proxy that lost its backend list releases the VIP."""
    eventually(lambda: machine.page("/writer") == 200, "it has no writer", 10)
    assert (machine.page("/healthz"), machine.page("/elsewhere")) == (200, 404)
    machine.server.answer("DELETE FROM mysql_servers")
    machine.server.answer("LOAD MYSQL SERVERS TO RUNTIME")
    eventually(lambda: machine.page("/writer") == 503, "it still has a writer", 10)
    assert machine.page("/healthz") == 200
    assert watch.poll() is None
