"""A real Galera cluster on loopback addresses: the role's options, accounts and clustercheck, and a web server's
HAProxy for reads. The first node is the writer. There are no proxies: the shop connects to it directly."""

import json
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pymysql
import requests
import trustme

from tests.support.balancer_lab import render, role_defaults, unprivileged
from tests.support.local_database import LocalDatabase
from tests.support.mariadb_install import INSTALL_OPTIONS
from tests.support.ports import free_port
from tests.support.vm_programs import find_program
from tests.support.waiting import eventually
from thems_jobs import resources

PLAYBOOK = Path(__file__).parents[1] / "integration" / "playbooks" / "render_members.yml"
AS_ROOT = ["--user=root"] if os.geteuid() == 0 else []
LAG_TRIGGER = """CREATE TRIGGER {0}_lag AFTER INSERT ON {0} FOR EACH ROW
    WHILE @@global.slave_run_triggers_for_rbr = 'ENFORCE' DO DO SLEEP(0.02); END WHILE"""
# Passes the listening socket as systemd does.
ACTIVATE = (
    "import os, sys; os.dup2(int(sys.argv[1]), 3); os.set_inheritable(3, True); os.execv(sys.argv[2], sys.argv[2:])"
)
# Even an IST runs the SST script, to pass the position. All nodes start with the same data, so it does nothing else.
SST_SCRIPT = """#!/bin/bash
for word; do
    case $name in --role) role=$word ;; --address) address=$word ;; --gtid) gtid=$word ;; esac; name=$word
done
file=$(dirname "$0")/position-${address%%[:/]*}
if [ "$role" = joiner ]; then
    rm -f "$file"; echo "ready $address"
    until [ -s "$file" ]; do kill -0 $PPID || exit 1; sleep 0.05; done; cat "$file"
else
    [[ " $* " = *" --bypass "* ]] || exit 1
    echo "$gtid 0" > "$file"; echo "done $gtid"
fi
"""


@dataclass
class Node(LocalDatabase):
    """One mariadbd with its clustercheck."""

    address: str
    port: int
    check_port: int
    process: subprocess.Popen[bytes] = field(init=False)

    def read_status(self, name: str) -> str:
        """Return a global status variable, or "" if the server does not accept connections."""
        with suppress(pymysql.MySQLError):
            return str(self.query(f"SHOW GLOBAL STATUS LIKE '{name}'")[0][1])
        return ""

    def check(self, path: str) -> requests.Response:
        """Return clustercheck's response."""
        return requests.get(f"http://{self.address}:{self.check_port}{path}", timeout=10)

    def start(self, *options: str) -> None:
        """Start the server and wait until it is synced. Restart a killed one with `recover()`."""
        environment = {**os.environ, "PATH": f"{self.home.parent}:{os.environ['PATH']}"}
        self.process = subprocess.Popen([*self._command(), *options], stderr=subprocess.DEVNULL, env=environment)

        def has_settled() -> bool:
            return self.process.poll() is not None or self.read_status("wsrep_local_state_comment") == "Synced"

        eventually(has_settled, f"{self.home.name} does not sync; see {self.home}/error.log", within_s=120)
        assert self.process.poll() is None, (self.home / "error.log").read_text()[-2000:]

    def recover(self) -> None:
        """Start a killed server at its last transaction, as the systemd unit does."""
        subprocess.run([*self._command(), "--wsrep-recover"], check=True, stderr=subprocess.DEVNULL)
        position = re.findall(r"Recovered position: (\S+)", (self.home / "error.log").read_text())[-1]
        self.start(f"--wsrep-start-position={position}")

    def _command(self) -> list[str]:
        return ["setpriv", "--pdeathsig", "KILL", "mariadbd", f"--defaults-file={self.home}/my.cnf", *AS_ROOT]

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        """End the server with this signal."""
        if hasattr(self, "process"):
            self.process.send_signal(how)
            self.process.wait(120)

    @contextmanager
    def crash(self) -> Iterator[None]:
        """Kill the server, and start it again afterwards."""
        self.stop(signal.SIGKILL)
        yield
        self.recover()

    @contextmanager
    def lock_for_backup(self) -> Iterator[None]:
        """Hold the global read lock, which pauses replication on this node."""
        with self.connect() as session:
            session.cursor().execute("FLUSH TABLES WITH READ LOCK")
            yield

    @contextmanager
    def freeze(self) -> Iterator[None]:
        """Stop the whole server. Its ports still accept connections."""
        self.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    @contextmanager
    def lag(self) -> Iterator[None]:
        """Apply nothing from the next insert into a table with LAG_TRIGGER. The node stays Synced, with old data."""
        self.query("SET GLOBAL slave_run_triggers_for_rbr = ENFORCE")
        try:
            yield
        finally:
            self.query("SET GLOBAL slave_run_triggers_for_rbr = NO")


@dataclass
class LoopbackGalera:
    """A running cluster. `readers` is HOST:PORT of the HAProxy for reads, and `haproxy` its process."""

    nodes: list[Node]
    ca_file: Path
    readers: str
    haproxy: subprocess.Popen[bytes] = field(init=False)

    def build_settings(self, splitting: bool = True, tls: bool = True) -> dict[str, str]:
        """Return the key `database` of a web server's settings.json."""
        writer = self.nodes[0]
        found = {"address": f"{writer.address}:{writer.port}", "name": "shop", "user": "shop", "password": "secret"}
        found |= {"readers": self.readers} if splitting else {}
        return found | ({"ca_file": str(self.ca_file)} if tls else {})

    def await_readers(self, *nodes: Node) -> None:
        """Wait until HAProxy sends sequential connections to exactly these nodes."""
        host, port = self.readers.split(":")

        def find_node() -> str:
            with (
                suppress(pymysql.MySQLError),
                pymysql.connect(host=host, port=int(port), user="shop", password="secret", read_timeout=5) as session,
            ):
                (cursor := session.cursor()).execute("SELECT @@wsrep_node_address")
                return str(cursor.fetchall()[0][0])
            return ""

        def has_settled() -> bool:
            return {find_node() for _ in range(2 * len(self.nodes))} == {node.address for node in nodes}

        eventually(has_settled, f"reads do not go to {[node.home.name for node in nodes]}", within_s=90)


@contextmanager
def loopback_galera(home: Path, size: int = 3, running: int | None = None, **vm: int) -> Iterator[LoopbackGalera]:
    """Run a cluster of `size` nodes, of which only the first `running` are started. `vm`: memory_mib, cores, ..."""
    network, port, check_port = f"127.{random.randint(1, 254)}.{random.randint(1, 254)}", free_port(), free_port()
    nodes = [Node(home / f"shop-db-{n}", f"{network}.{n}", port, check_port) for n in range(1, size + 1)]
    cluster = LoopbackGalera(nodes, home / "ca.pem", f"127.0.0.1:{free_port()}")
    accounts = _configure(cluster, vm)
    with ExitStack() as stack:
        for node in nodes:
            stack.callback(node.stop, signal.SIGKILL)
        _create_data(nodes, accounts)
        nodes[0].start("--wsrep-new-cluster")
        for node in nodes[1:running]:
            node.start()
        for node in nodes:
            stack.enter_context(_run_clustercheck(node))
        cluster.haproxy = stack.enter_context(_run_haproxy(cluster))
        yield cluster


def _configure(cluster: LoopbackGalera, vm: dict[str, int]) -> str:
    """Write each node's options and certificate. Return the role's accounts.sql."""
    authority, galera_port, ist_port = trustme.CA(), free_port(), free_port()
    for node in cluster.nodes:
        node.home.mkdir(parents=True)
    authority.cert_pem.write_to_path(str(cluster.ca_file))
    (script := cluster.ca_file.with_name("wsrep_sst_ist_only")).write_text(SST_SCRIPT)
    script.chmod(0o755)
    _render(cluster.nodes, vm)
    for node in cluster.nodes:
        issued = authority.issue_cert(node.address, "127.0.0.1")
        issued.cert_chain_pems[0].write_to_path(str(node.home / "certificate.pem"))
        issued.private_key_pem.write_to_path(str(node.home / "key.pem"))
        shutil.copy(cluster.ca_file, node.home)
        common, member, accounts = json.loads((node.home / "rendered.json").read_text())
        listen = f"gmcast.listen_addr=ssl://{node.address}:{galera_port};ist.recv_addr={node.address}:{ist_port};"
        peers = ",".join(f"{other.address}:{galera_port}" for other in cluster.nodes if other is not node)
        options = re.sub(r'(wsrep_provider_options = ")', rf"\g<1>{listen}", common + member)
        own = {
            "datadir": node.home / "data", "tmpdir": node.home, "socket": node.home / "socket",
            "pid_file": node.home / "pid", "log_error": node.home / "error.log", "bind_address": node.address,
            "wsrep_cluster_address": f"gcomm://{peers}", "wsrep_sst_method": "ist_only",
        }  # fmt: skip
        options += "[mysqld]\n" + "".join(f"{name} = {value}\n" for name, value in own.items())
        (node.home / "my.cnf").write_text(options.replace("/etc/mysql/thems", str(node.home)))
    return str(accounts)


def _render(nodes: list[Node], vm: dict[str, int]) -> None:
    home = nodes[0].home.parent
    local = f"ansible_connection=local ansible_python_interpreter={sys.executable}"
    (home / "inventory").write_text("".join(f"{n.home.name} ansible_host={n.address} {local}\n" for n in nodes))
    settings = {
        "flavour": "mariadb", "cluster_name": home.name[-30:], "port": nodes[0].port, "user": "thems",
        "addresses": [node.address for node in nodes], "application_user": "shop", "application_database": "shop",
        "gcache_mib": 128, "max_connections": 200, "memory_mib": 512, "cores": 1, "disk_gib": 8, **vm,
    }  # fmt: skip
    variables = {
        "target": str(home), "ansible_managed": "a test", "database_settings": settings,
        "database_password": "of-the-jobs", "database_application_password": "secret",
    }  # fmt: skip
    environment = {
        **os.environ, "ANSIBLE_CONFIG": str(resources.find_resource("ansible", "ansible.cfg")),
        "ANSIBLE_HOME": str(home / "ansible"), "ANSIBLE_REMOTE_TMP": str(home / "remote"),
    }  # fmt: skip
    command = [Path(sys.executable).with_name("ansible-playbook"), "--inventory", home / "inventory", PLAYBOOK]
    done = subprocess.run(
        [*command, "--extra-vars", json.dumps(variables)], capture_output=True, text=True, check=False, env=environment
    )
    assert done.returncode == 0, done.stdout + done.stderr


def _create_data(nodes: list[Node], accounts: str) -> None:
    """Create the cluster and its accounts on the first node, and copy its data, so that the others join by IST."""
    first = nodes[0]
    where = [f"--datadir={first.home}/data", f"--tmpdir={first.home}", "--innodb-log-file-size=4M", *AS_ROOT]
    subprocess.run(["mariadb-install-db", "--no-defaults", "--skip-test-db", *INSTALL_OPTIONS, *where], check=True,
                   stdout=subprocess.DEVNULL)  # fmt: skip
    first.start("--wsrep-new-cluster")
    client = ["mariadb", "--no-defaults", "--user=root", f"--socket={first.home}/socket"]
    subprocess.run(client, input=accounts, text=True, check=True)
    first.stop()
    for node in nodes[1:]:
        shutil.copytree(first.home / "data", node.home / "data", ignore=shutil.ignore_patterns("galera.cache"))


@contextmanager
def _run_clustercheck(node: Node) -> Iterator[subprocess.Popen[bytes]]:
    client = node.home / "client"
    client.write_text(f'#!/bin/sh\nexec mariadb --no-defaults --user=root --socket={node.home}/socket "$@"\n')
    client.chmod(0o755)
    with socket.create_server((node.address, node.check_port)) as listener:
        check = [sys.executable, find_program("clustercheck"), client]
        command = [sys.executable, "-c", ACTIVATE, str(listener.fileno()), *check]
        with _run(command, pass_fds=[listener.fileno()], env={**os.environ, "LISTEN_FDS": "1"}) as process:
            yield process


@contextmanager
def _run_haproxy(cluster: LoopbackGalera) -> Iterator[subprocess.Popen[bytes]]:
    first, folder = cluster.nodes[0], cluster.ca_file.parent
    variables = {
        **role_defaults("web"), "web_php_workers": 32, "web_readers_address": cluster.readers,
        "web_readers": {"addresses": [node.address for node in cluster.nodes], "port": first.port},
        "web_readers_check_port": first.check_port,
    }  # fmt: skip
    (folder / "readers.cfg").write_text(unprivileged(render("web", "readers.cfg.j2", variables), ""))
    with (
        (folder / "readers.log").open("w") as log,
        _run(["haproxy", "-f", folder / "readers.cfg"], stderr=log) as process,
    ):
        yield process


@contextmanager
def _run(command: list[Any], **options: Any) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], **options) as process:
        try:
            yield process
        finally:
            process.kill()
