"""The real Zabbix API on its own database, from Debian's packages. Problems are written as its server writes them."""

import fcntl
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import requests

from tests.support.local_database import LocalDatabase
from tests.support.mariadb_install import INSTALL_OPTIONS
from tests.support.ports import free_port
from tests.support.waiting import eventually
from thems_jobs.lab.template import list_debian_sources
from thems_jobs.netns import use_host_network

CACHE = Path(__file__).parents[2] / ".cache" / "zabbix"
PACKAGES = ("zabbix-frontend-php", "zabbix-server-mysql")  # the latter for the database's schema
RELEASE = "trixie"
SUITE = f"{RELEASE}-backports"
CONFIG = "/etc/zabbix/zabbix.conf.php"
FAST = {  # durability is not needed
    "innodb-flush-log-at-trx-commit": 0, "innodb-flush-method": "nosync", "debug-no-sync": 1, "innodb-doublewrite": 0,
    "innodb-file-per-table": 0, "innodb-log-file-size": "16M", "innodb-buffer-pool-size": "128M",
    "log-bin-trust-function-creators": 1, "skip-log-bin": 1, "skip-networking": 1, "performance-schema": 0,
}  # fmt: skip
USER = ["--user=root"] if os.getuid() == 0 else []  # pytest's folders are closed to all other accounts
WARNING, AVERAGE, HIGH, DISASTER = 2, 3, 4, 5
ADMIN_ROLE, READ, READ_WRITE = 2, 2, 3


class Trouble(NamedTuple):
    """A problem that a test raises."""

    host: str
    name: str
    severity: int = HIGH
    url: str = ""


class Zabbix:
    """The Zabbix API and database, without zabbix-server: zabbix_daemons.py adds it."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.port = folder, free_port()
        self.url = f"http://127.0.0.1:{self.port}/api_jsonrpc.php"
        self._running = dict[str, subprocess.Popen[bytes]]()
        self._hosts, self._triggers = dict[str, list[str]](), dict[tuple[str, str], str]()
        self._made, self._last = 0, 1000
        subprocess.run(["cp", "-a", "--reflink=auto", _prepared(), folder / "zabbix"], check=True)
        self.start()
        self._session = ""
        self._session = self.ask("user.login", username="Admin", password="zabbix")
        self.live()
        self.group = self.ask("hostgroup.create", name="shop")["groupids"][0]

    def start(self) -> None:
        """Start the processes that are not running."""
        home = self.folder / "zabbix"
        if "database" not in self._running:
            self._run("database", _database(home))
        if "pages" not in self._running:
            settings = [f"mysqli.default_socket={home}/socket", "memory_limit=512M", "opcache.enable_cli=1"]
            options = [part for setting in settings for part in ("-d", setting)]
            self._run("pages", ["php", *options, "-S", f"127.0.0.1:{self.port}", "-t", str(home / "pages")])
        eventually(lambda: self.ask("apiinfo.version"), "Zabbix does not respond", 60)

    def stop(self, *names: str) -> None:
        """Kill the frontend ("pages"), the database, or both."""
        for name in names or tuple(self._running):
            process = self._running.pop(name)
            os.killpg(process.pid, signal.SIGKILL)
            process.wait(30)

    def _run(self, name: str, command: list[str]) -> None:
        workers = {**os.environ, "PHP_CLI_SERVER_WORKERS": "4"}
        with (self.folder / f"{name}.log").open("ab") as log:
            self._running[name] = subprocess.Popen(
                command, stdout=log, stderr=log, env=workers, start_new_session=True, cwd=self.folder
            )

    def ask(self, method: str, *rows: Any, **parameters: Any) -> Any:
        """Call the API as its administrator."""
        open_to_all = method in ("apiinfo.version", "user.login")
        headers = {} if open_to_all else {"Authorization": f"Bearer {self._session}"}
        body = {"jsonrpc": "2.0", "method": method, "params": [*rows] or parameters, "id": 1}
        said = requests.post(self.url, json=body, headers=headers, timeout=60).json()
        assert "error" not in said, said["error"]
        return said["result"]

    def sql(self, statement: str, rows: Sequence[tuple[object, ...]] = ((),)) -> None:
        """Execute a statement once for each row."""
        with LocalDatabase(Path(self.folder, "zabbix")).connect() as link, link.cursor() as cursor:
            link.select_db("zabbix")
            cursor.executemany(statement, rows)

    def token(self) -> str:
        """Return an API token with only the permissions that the Telegram notifier needs."""
        rules = {"api.access": 1, "api.mode": 1, "api": ["event.acknowledge", "event.get", "hanode.get"]}
        (role,) = self.ask("role.create", name="sender", type=3, rules=rules)["roleids"]
        return self._create_account("sender", roleid=role)

    def create_admin(
        self, name: str, hosts: Sequence[str] = (), templates: Sequence[str] = (), readable: Sequence[str] = ()
    ) -> str:
        """Return the token of an Admin with these host and template groups, which are created if necessary."""

        def grant(kind: str, group: str, permission: int) -> dict[str, object]:
            known = [one["groupid"] for one in self.ask(f"{kind}group.get", filter={"name": group})]
            return {
                "id": (known or self.ask(f"{kind}group.create", name=group)["groupids"])[0],
                "permission": permission,
            }

        of_hosts = [grant("host", group, READ_WRITE) for group in hosts]
        of_templates = [grant("template", group, READ_WRITE) for group in templates]
        of_templates += [grant("template", group, READ) for group in readable]
        created = self.ask("usergroup.create", name=name, hostgroup_rights=of_hosts, templategroup_rights=of_templates)
        return self._create_account(name, roleid=ADMIN_ROLE, usrgrps=[{"usrgrpid": created["usrgrpids"][0]}])

    def create_shop_admin(self, tiers: Iterable[str]) -> str:
        """Return the token of the account that docs/how-to/monitoring.md describes."""
        hosts = ["shop", "shop/planned work", *(f"shop/{tier}" for tier in tiers)]
        stock = [f"Templates/{name}" for name in ("Applications", "Databases", "Operating systems")]
        return self.create_admin("shop", hosts, ["Templates/thems-jobs"], stock)

    def _create_account(self, name: str, **settings: object) -> str:
        (user,) = self.ask("user.create", username=name, passwd="a-Long-1-word", **settings)["userids"]
        (made,) = self.ask("token.create", name=name, userid=user)["tokenids"]
        token: str = self.ask("token.generate", made)[0]["token"]
        return token

    # Problems

    def begin(self, *troubles: Trouble, ago_s: float = 0) -> list[int]:
        """Raise problems and return their event ids."""
        self._know(troubles)
        at, made = int(time.time() - ago_s), range(self._last + 1, self._last + 1 + len(troubles))
        self._last = made[-1]
        rows = [
            (event, self._triggers[trouble.host, trouble.url], at, trouble.name, trouble.severity)
            for event, trouble in zip(made, troubles, strict=True)
        ]
        self.sql("INSERT INTO events (eventid, objectid, clock, name, severity, value) VALUES (%s,%s,%s,%s,%s,1)", rows)
        self.sql("INSERT INTO problem (eventid, objectid, clock, name, severity) VALUES (%s,%s,%s,%s,%s)", rows)
        return list(made)

    def end(self, events: Sequence[int]) -> None:
        """Resolve problems."""
        ends = range(self._last + 1, self._last + 1 + len(events))
        self._last, at = ends[-1], int(time.time())
        both = [*zip(events, ends, strict=True)]
        self.sql(
            "INSERT INTO events (eventid, objectid, clock) SELECT %s, objectid, %s FROM events WHERE eventid = %s",
            [(end, at, event) for event, end in both],
        )
        self.sql("INSERT INTO event_recovery (eventid, r_eventid) VALUES (%s, %s)", both)
        self.sql("UPDATE problem SET r_eventid = %s, r_clock = %s WHERE eventid = %s", [(e, at, b) for b, e in both])

    def live(self, ago_s: float = -86400) -> None:
        """Set the last heartbeat of the Zabbix server. The default is in the future, so it always looks alive."""
        self.sql("DELETE FROM ha_node")
        self.sql(
            "INSERT INTO ha_node (ha_nodeid, name, ha_sessionid, status, lastaccess) VALUES ('a', '', '', 3, %s)",
            [(int(time.time() - ago_s),)],
        )

    def suppress(self, *events: int) -> None:
        """Suppress exactly these problems, as a maintenance window does."""
        self.sql("DELETE FROM event_suppress")
        self.sql(
            "INSERT INTO event_suppress (event_suppressid, eventid) VALUES (%s, %s)",
            [(event, event) for event in events],
        )

    def _know(self, troubles: Sequence[Trouble]) -> None:
        """Create the hosts and triggers that problems need."""
        names = list(dict.fromkeys(trouble.host for trouble in troubles if trouble.host not in self._hosts))
        if names:
            self._made += len(names)
            technical = [f"host-{number}" for number in range(self._made - len(names), self._made)]
            hosts = zip(technical, names, strict=True)
            rows = [{"host": each, "name": name, "groups": [{"groupid": self.group}]} for each, name in hosts]
            made = self.ask("host.create", *rows)["hostids"]
            self.ask(
                "item.create",
                *({"hostid": host, "name": "any", "key_": "any", "type": 2, "value_type": 3} for host in made),
            )
            self._hosts |= {name: both for name, *both in zip(names, made, technical, strict=True)}
        new = [key for key in dict.fromkeys((each.host, each.url) for each in troubles) if key not in self._triggers]
        triggers = [
            {
                "description": f"trouble {number}", "url": url,
                "expression": f"last(/{self._hosts[host][1]}/any)={number}",
            }
            for number, (host, url) in enumerate(new, len(self._triggers))
        ]  # fmt: skip
        if new:
            self._triggers |= zip(new, self.ask("trigger.create", *triggers)["triggerids"], strict=True)

    def forget(self, host: str) -> None:
        """Delete a host and its history."""
        self.ask("host.delete", self._hosts.pop(host)[0])
        self._triggers = {key: trigger for key, trigger in self._triggers.items() if key[0] != host}

    def comments(self, event: int) -> list[str]:
        """Return a problem's comments, oldest first."""
        (found,) = self.ask("event.get", eventids=[event], selectAcknowledges=["message", "action"])
        return [comment["message"] for comment in reversed(found["acknowledges"])]


def _database(home: Path) -> list[str]:
    options = [f"--{name}={value}" for name, value in FAST.items()]
    return [
        "mariadbd", "--no-defaults", f"--datadir={home}/data", f"--socket={home}/socket", f"--pid-file={home}/pid",
        f"--tmpdir={home}", *USER, *options,
    ]  # fmt: skip


def _prepared() -> Path:
    """Return the folder with the Zabbix frontend and an initialized database. Create it on first use."""
    ready = CACHE / "ready"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock, use_host_network():  # a lab's network has no internet
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not ready.exists():
            if missing := [name for name in ("php", "mariadbd", "apt-get", "dpkg-deb") if not shutil.which(name)]:
                pytest.skip(f"Zabbix needs {', '.join(missing)}")
            new = CACHE / "new"
            shutil.rmtree(new, ignore_errors=True)
            new.mkdir()
            try:
                _unpack(new)
                _fill(new)
            except subprocess.CalledProcessError as error:
                pytest.fail(f"Zabbix cannot be installed: {(error.stderr or b'')[-300:].decode()}")
            new.rename(ready)
    return ready


def _unpack(home: Path) -> None:
    """Download and unpack Debian's packages, using separate apt lists so that the host's stay unchanged."""
    for folder in ("lists", "cache"):
        (home / "apt" / folder / "partial").mkdir(parents=True)
    sources = [
        line.replace(f" {RELEASE} ", f" {SUITE} ") for line in list_debian_sources(RELEASE) if f" {RELEASE} " in line
    ]
    (home / "apt" / "sources.list").write_text("\n".join([*sources, ""]))
    where = {"Dir::Etc::SourceList": "sources.list", "Dir::State::Lists": "lists", "Dir::Cache": "cache"}
    options = [part for name, place in where.items() for part in ("-o", f"{name}={home / 'apt' / place}")]
    options += ["-o", "Dir::Etc::SourceParts=/dev/null", "-o", "APT::Sandbox::User="]
    for command in (["update"], ["download", *(f"{name}/{SUITE}" for name in PACKAGES)]):
        subprocess.run(["apt-get", "-q", *options, *command], cwd=home / "apt", check=True, capture_output=True)
    for package in (home / "apt").glob("*.deb"):
        subprocess.run(["dpkg-deb", "-x", package, home / "unpacked"], check=True, capture_output=True)
    pages = home / "unpacked/usr/share/zabbix"
    config = pages / "include/classes/core/CConfigFile.php"
    text = config.read_text()
    assert CONFIG in text
    config.write_text(text.replace(f"'{CONFIG}'", "__DIR__.'/../../../../zabbix.conf.php'"))
    unused = ("PASSWORD", "SCHEMA", "KEY_FILE", "CERT_FILE", "CA_FILE", "CIPHER_LIST", "VAULT", "VAULT_URL")
    unused += ("VAULT_PREFIX", "VAULT_DB_PATH", "VAULT_TOKEN", "VAULT_CERT_FILE", "VAULT_KEY_FILE")
    settings = {"TYPE": "MYSQL", "SERVER": "localhost", "PORT": "0", "DATABASE": "zabbix", "USER": "root"}
    lines = [f"$DB['{name}'] = '{value}';" for name, value in (settings | dict.fromkeys(unused, "")).items()]
    lines += ["$DB['ENCRYPTION'] = $DB['VERIFY_HOST'] = false;", "$ZBX_SERVER_NAME = '';"]
    lines += ["$IMAGE_FORMAT_DEFAULT = IMAGE_FORMAT_PNG;"]
    (home / "zabbix.conf.php").write_text("\n".join(["<?php", *lines]))
    pages.rename(home / "pages")


def _fill(home: Path) -> None:
    """Create a database with the Zabbix schema, which takes ten seconds of CPU."""
    data = home / "data"
    data.mkdir()
    options = [f"--{name}={value}" for name, value in FAST.items() if name.startswith("innodb")]
    make = [
        "mariadb-install-db",
        "--no-defaults",
        *INSTALL_OPTIONS,
        f"--datadir={data}",
        f"--tmpdir={data}",
        *USER,
        *options,
        "--skip-test-db",
    ]
    subprocess.run(make, check=True, capture_output=True)
    client = ["mariadb", "--no-defaults", f"--socket={home}/socket", "-u", "root"]
    with subprocess.Popen(_database(home), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            eventually((home / "socket").exists, "the database does not start", 60)
            parts = [
                home / f"unpacked/usr/share/zabbix-server-mysql/{part}.sql.gz" for part in ("schema", "images", "data")
            ]
            script = "set autocommit=0, unique_checks=0, foreign_key_checks=0;"
            unpacked = subprocess.run(["zcat", *parts], check=True, capture_output=True).stdout
            create = b"create database zabbix character set utf8mb4 collate utf8mb4_bin; use zabbix;"
            subprocess.run(
                client, input=create + script.encode() + unpacked + b"commit;", check=True, capture_output=True
            )
        finally:
            server.terminate()
            server.wait(60)
    shutil.rmtree(home / "unpacked")
    shutil.rmtree(home / "apt")
