"""Everything of `flavour: percona` that is not wsrep, against a real MySQL 8.4. Percona itself: make test-percona.

Where a script needs wsrep to go on, a wrapper around the real program supplies just that.
"""

import io
import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import jinja2
import pymysql
import pytest
import requests
import trustme
import yaml

from tests.integration.vm_tools.test_thems_galera_backups import SSH, UUID, Machine
from tests.support.balancer_lab import ROLES
from tests.support.loopback_buyers import ADA, OPEN
from tests.support.loopback_galera import ACTIVATE
from tests.support.loopback_shop import LoopbackShop, loopback_shop
from tests.support.mysql_server import GOLDEN, JOBS_PASSWORD, SHOP_PASSWORD, MysqlServer, create_server
from tests.support.ports import free_port
from tests.support.sample_clusters import PERCONA
from tests.support.vm_programs import find_program
from tests.support.waiting import eventually
from thems_jobs.clients import galera_machines
from thems_jobs.clients.mysql import Databases
from thems_jobs.clients.ssh import Ssh
from thems_jobs.core.roles.database.facts import Member, PasswordState

pytestmark = [pytest.mark.timeout(900), pytest.mark.skipif(os.geteuid() != 0, reason="thems-galera runs as root")]

NODE = ("shop-db-1", "127.0.0.1")
# The keys that XtraBackup 8 writes. The last two are not options of the server.
BACKUP_OPTIONS = f"""[mysqld]
innodb_checksum_algorithm=crc32
innodb_log_checksums=1
innodb_data_file_path=ibdata1:12M:autoextend
innodb_page_size=16384
innodb_undo_directory=./
innodb_undo_tablespaces=2
server_id=1
innodb_redo_log_encrypt=OFF
innodb_undo_log_encrypt=OFF
server_uuid={UUID}
master_key_id=0
"""
# MySQL warns about an unknown option that starts with loose-, so the position passes through its real error log.
# The account mysql cannot enter pytest's directories.
SERVER = """for word; do shift; case $word in
--wsrep-provider=none) ;;
--user=mysql) set -- "$@" --user=root ;;
--wsrep-recover) defaults=--defaults-file=$HERE/my.cnf; set -- "$@" "--loose-wsrep=Recovered position: {uuid}:41" ;;
*) set -- "$@" "$word" ;;
esac; done
exec {program} $defaults "$@\""""
WSREP_ROWS = (
    "SELECT * FROM (VALUES ROW('wsrep_cluster_status', 'Primary'), ROW('wsrep_local_state', '4'), "
    "ROW('wsrep_connected', 'ON'), ROW('wsrep_ready', 'ON'), ROW('wsrep_reject_queries', 'NONE')) AS wsrep;"
)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MysqlServer]:
    server = create_server(tmp_path_factory.mktemp("mysql"))
    with server.run():
        yield server


def write_script(path: Path, text: str) -> Path:
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return path


def connect_jobs(server: MysqlServer, folder: Path, jobs: str = JOBS_PASSWORD, shop: str = SHOP_PASSWORD) -> Databases:
    """Return the jobs' client with these passwords."""
    (folder / "password").write_text(jobs)
    (folder / "shop-password").write_text(shop)
    return Databases(replace(PERCONA, port=server.port, ca_file=str(server.home / "ca.pem")), folder)


def observe(client: Databases) -> Member:
    member = client.fetch_members(dict([NODE]), 0.05)[NODE[0]]
    assert isinstance(member, Member), member
    return member


def test_the_options_log_to_the_journal_and_turn_unused_features_off(server: MysqlServer) -> None:
    journal = (server.home / "journal").read_text()
    assert "ready for connections" in journal
    assert not re.findall(r".*(?:\[ERROR\]|deprecated).*", journal)
    assert not (server.home / "error.log").exists()
    assert server.query("SELECT @@log_bin, @@binlog_format, @@gtid_mode") == [(1, "ROW", "ON")]
    status = "SELECT PLUGIN_STATUS FROM information_schema.PLUGINS WHERE PLUGIN_NAME = 'mysqlx'"
    assert server.query(status) == [("DISABLED",)]


def test_the_accounts_can_be_created_again(server: MysqlServer, tmp_path: Path) -> None:
    server.run_script((GOLDEN / "accounts.sql").read_text())
    assert connect_jobs(server, tmp_path).check_passwords(*NODE) == PasswordState()
    backup = [str(server.client), f"--defaults-file={GOLDEN}/backup.cnf", f"--socket={server.home}/socket"]
    subprocess.run([*backup, "-e", "LOCK INSTANCE FOR BACKUP; TABLE performance_schema.log_status"], check=True)


@pytest.mark.parametrize("lock", ["LOCK INSTANCE FOR BACKUP", "FLUSH TABLES WITH READ LOCK"])
def test_the_jobs_see_a_backup_by_its_lock(server: MysqlServer, tmp_path: Path, lock: str) -> None:
    client = connect_jobs(server, tmp_path)
    with server.connect() as session:
        session.cursor().execute(lock)
        assert [reason.partition(" ")[0] for reason in observe(client).busy or ()] == ["backup"]
    eventually(lambda: observe(client).busy == (), "the lock is still reported", within_s=60)
    assert observe(client).data_bytes


def test_passwords_are_rotated_without_a_refused_login(
    server: MysqlServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_script(tmp_path / "ssh", f'case "$*" in *" -O "*) exit 0;; esac\n{SSH}')
    write_script(tmp_path / "sudo", 'exec "$@"')
    write_script(tmp_path / "mariadb", f'exec {shlex.join(server.command)} "$@"')  # the first name that is tried
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(galera_machines, "ACCOUNTS", str(GOLDEN / "accounts.sql"))
    (tmp_path / "key").touch()
    ssh, both = Ssh("thems", tmp_path / "key", tmp_path), frozenset({"thems", "shop"})
    ssh.trust_host_keys({NODE[1]: "ssh-ed25519 AAAA"})
    machines = galera_machines.GaleraMachines(ssh)
    old, new = connect_jobs(server, tmp_path), connect_jobs(server, tmp_path, "it's \\new", "newer")
    for before, after in ((old, new), (new, old)):
        assert after.check_passwords(*NODE).refused == both
        machines.add_passwords(*NODE, after.passwords)
        assert after.check_passwords(*NODE) == PasswordState(old=both)
        assert not before.check_passwords(*NODE).refused
        machines.revoke_old_passwords(*NODE, after.passwords)
        assert after.check_passwords(*NODE) == PasswordState()
    ssh.close()


def test_clustercheck_sees_a_warm_member_and_a_backup(server: MysqlServer, tmp_path: Path) -> None:
    server.query("ALTER USER mysql@localhost IDENTIFIED WITH auth_socket AS 'root'")  # the system user of this test
    script = f'sed -u "s/$/ {WSREP_ROWS}/" | {shlex.join(server.command)} --user=mysql "$@"'
    check = [sys.executable, find_program("clustercheck"), write_script(tmp_path / "client", script)]
    password = (GOLDEN / "backup.cnf").read_text().split()[-1]
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/reader"
        process = subprocess.Popen(
            [sys.executable, "-c", ACTIVATE, str(listener.fileno()), *map(str, check)],
            pass_fds=[listener.fileno()], env={**os.environ, "LISTEN_FDS": "1"}, start_new_session=True,
        )  # fmt: skip
    try:
        eventually(lambda: requests.get(url, timeout=60).text == "reader\n", "it is no reader", within_s=120)
        assert observe(connect_jobs(server, tmp_path)).busy == (), "the health check counts as a backup"
        with pymysql.connect(unix_socket=str(server.home / "socket"), user="thems_backup", password=password):
            eventually(lambda: "a backup is running" in requests.get(url, timeout=60).text, "no backup", within_s=60)
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def test_the_timer_saves_the_buffer_pool(server: MysqlServer) -> None:
    unit = (ROLES / "database" / "templates" / "thems-buffer-pool-dump.service.j2").read_text()
    (dump := server.home / "data" / "ib_buffer_pool").unlink()
    subprocess.run([*server.command, *shlex.split(re.findall(r"ExecStart=.*}}(.*)", unit)[0])], check=True)
    eventually(dump.exists, "InnoDB wrote no dump", within_s=60)


def test_the_handler_applies_the_dynamic_settings(server: MysqlServer, tmp_path: Path) -> None:
    """User variables stand in for wsrep_provider_options."""
    client = write_script(tmp_path / "client", f"""for sql; do :; done
case $sql in *wsrep_ready*) exec echo ON;; *wsrep_provider_options*) echo "$sql" >> {tmp_path}/provider;; esac
exec {shlex.join(server.command)} -N -e "$(echo "$sql" | sed 's/GLOBAL wsrep_/@/')\"""")  # fmt: skip
    handlers, defaults = (
        yaml.safe_load((ROLES / "database" / part / "main.yml").read_text()) for part in ("handlers", "defaults")
    )
    values = defaults | {"database_parts": {"client": client}, "database_io_capacity": 750}
    (handler,) = (one for one in handlers if one["name"] == "Apply the dynamic database settings")
    subprocess.run(["sh", "-c", jinja2.Template(handler["ansible.builtin.shell"]).render(values)], check=True)
    assert server.query("SELECT @@innodb_io_capacity") == [(750,)]
    assert "gcs.fc_limit=100000" in (tmp_path / "provider").read_text()


# thems-galera


@pytest.fixture
def node(server: MysqlServer, tmp_path: Path) -> Machine:
    """A stopped node whose server and client are MySQL's."""
    node = Machine(tmp_path)
    program = write_script(tmp_path / "bin" / "mysqld", SERVER.format(uuid=UUID, program=server.program))
    file = tmp_path / "etc" / "galera.json"
    own = {"flavour": "percona", "program": str(program), "client": str(server.client), "port": free_port()}
    file.write_text(json.dumps(json.loads(file.read_text()) | own))
    return node


@pytest.fixture(scope="module")
def backup(server: MysqlServer) -> bytes:
    """A hot backup. The files of a cleanly stopped server stand in for XtraBackup's prepared ones."""
    metadata = json.dumps({"uuid": UUID, "seqno": 41, "stopped": False})
    for name, text in {"backup-my.cnf": BACKUP_OPTIONS, "thems-backup.json": metadata}.items():
        (server.home / "snapshot" / name).write_text(text)
    with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w:gz", compresslevel=1) as archive:
        archive.add(server.home / "snapshot", ".")
    return packed.getvalue()


def test_the_position_of_a_crashed_member_is_read_from_the_log(server: MysqlServer, node: Machine) -> None:
    shutil.copytree(server.home / "snapshot", node.data, dirs_exist_ok=True)
    (node.data / "grastate.dat").write_text(f"uuid: {UUID}\nseqno: -1\n")
    (node.folder / "stop.sql").write_text("SHUTDOWN;\n")
    # With an error log in a file, as the package has it.
    options = {"datadir": node.data, "socket": node.folder / "socket", "tmpdir": node.folder, "mysqlx": "OFF"}
    options |= {"log_error": node.folder / "error.log", "init_file": node.folder / "stop.sql", "skip_networking": "ON"}
    (node.folder / "my.cnf").write_text("[mysqld]\n" + "".join(f"{key} = {value}\n" for key, value in options.items()))
    state = node.run("show")[1]
    assert (state["uuid"], state["seqno"], state["recovered"]) == (UUID, 41, True)


def test_a_hot_backup_is_verified(node: Machine, backup: bytes) -> None:
    result = node.run("prove", given=backup)[1]
    assert result["bad"] == []
    assert result["tables"]


@pytest.mark.nightly
def test_a_staging_database_starts_from_a_hot_backup(node: Machine, backup: bytes) -> None:
    write_script(node.folder / "bin" / "systemd-run", 'shift 2; "$@" > "$HERE/log" 2>&1 & echo $! > "$HERE/running"')
    try:
        result = node.run("lend", "--user", "shop", given=backup)[1]
        port = int(str(result["address"]).partition(":")[2])
        # As a staging web server does: without TLS, so caching_sha2_password needs the server's RSA key.
        code = f"echo (new mysqli('127.0.0.1', 'shop', '{result['password']}', 'shop', {port}))"
        code += "->query('SELECT id FROM orders')->fetch_column();"
        assert subprocess.run(["php", "-r", code], capture_output=True, text=True, check=False).stdout == "7"
        assert "X Plugin" not in (node.folder / "log").read_text()
    finally:
        os.kill(int((node.folder / "running").read_text()), signal.SIGKILL)


@pytest.mark.nightly
def test_a_staging_site_gets_a_server_without_data(node: Machine) -> None:
    write_script(node.folder / "bin" / "systemd-run", 'shift 2; "$@" > "$HERE/log" 2>&1 & echo $! > "$HERE/running"')
    try:
        assert "password" in node.run("lend", "--user", "shop", "--empty", "copy")[1]
    finally:
        os.kill(int((node.folder / "running").read_text()), signal.SIGKILL)


# The shop


@pytest.fixture(scope="module")
def shop(server: MysqlServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LoopbackShop]:
    """A shop that connects with TLS. Its first login finds caching_sha2_password's cache empty."""
    server.query("FLUSH PRIVILEGES")
    address = f"127.0.0.1:{server.port}"
    database = {"address": address, "readers": address, "name": "shop", "user": "shop", "password": SHOP_PASSWORD}
    with loopback_shop(tmp_path_factory.mktemp("shop"), database | {"ca_file": str(server.home / "ca.pem")}) as shop:
        yield shop


@pytest.mark.nightly
def test_wordpress_runs_over_verified_tls(server: MysqlServer, shop: LoopbackShop, tmp_path: Path) -> None:
    assert server.query("SELECT plugin FROM mysql.user WHERE User = 'shop'") == [("caching_sha2_password",)]
    assert shop.php("echo $wpdb->get_var(\"SHOW STATUS LIKE 'Ssl_version'\", 1);").startswith("TLSv1.")
    post = shop.php("echo wp_insert_post(['post_title' => 'Żółć 🧥', 'post_status' => 'publish']);")
    assert "Żółć 🧥" in shop.php(f"echo get_post({post})->post_title;")
    trustme.CA().cert_pem.write_to_path(str(tmp_path / "other.pem"))
    trusted = shop.more["database"]
    shop.configure(database=trusted | {"ca_file": str(tmp_path / "other.pem")})
    try:
        assert shop.ask("/wp-login.php").status_code >= 500
    finally:
        shop.configure(database=trusted)
    assert shop.ask("/wp-login.php").status_code == 200


@pytest.mark.nightly
def test_the_barrier_needs_no_set_statement(server: MysqlServer, shop: LoopbackShop) -> None:
    """A user variable stands in for wsrep_sync_wait. The barrier must run with 1, and leave 0."""
    seen = shop.php(f"""
        $node = new class('127.0.0.1', 'shop', '{SHOP_PASSWORD}', 'shop', {server.port}) extends mysqli {{
            public function query(string $query, int $mode = MYSQLI_STORE_RESULT): mysqli_result|bool {{
                $query = strtr($query, ['SESSION wsrep_sync_wait' => '@wait', 'SELECT 1' => 'SELECT @at := @wait']);
                return parent::query($query, $mode);
            }}
        }};
        $passed = Thems\\Database\\pass_barrier($node, 60);
        echo json_encode([$passed, $node->query('SELECT @at, @wait')->fetch_row()]);""")
    assert json.loads(seen) == [True, ["1", "0"]]


@pytest.mark.nightly
@pytest.mark.woocommerce
def test_woocommerce_takes_an_order(server: MysqlServer, shop: LoopbackShop) -> None:
    product = int(shop.php(f"{OPEN} wc_update_product_stock($product, 5);"))
    api = "/?rest_route=/wc/store/v1"
    cart = {"Cart-Token": shop.ask(f"{api}/cart").headers["Cart-Token"]}
    added = shop.ask(f"{api}/cart/add-item", "POST", headers=cart, json={"id": product, "quantity": 2})
    assert added.ok, added.text
    order = shop.ask(f"{api}/checkout", "POST", headers=cart, json={"billing_address": ADA, "payment_method": "cod"})
    assert order.json().get("status") == "processing", order.text
    assert shop.php(f"echo wc_get_product({product})->get_stock_quantity();") == "3"
    # pxc_strict_mode refuses writes to other engines, and to tables without a primary key.
    assert not server.query("""SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'shop'
        AND (ENGINE != 'InnoDB' OR TABLE_NAME NOT IN (SELECT TABLE_NAME FROM information_schema.STATISTICS
        WHERE TABLE_SCHEMA = 'shop' AND INDEX_NAME = 'PRIMARY'))""")
