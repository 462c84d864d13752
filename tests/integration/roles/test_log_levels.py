"""Which entries count as errors: the log shipper's rules in a real rsyslog. The texts are from lab VMs."""

import json
import shutil
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from syslog import LOG_ALERT, LOG_EMERG, LOG_ERR, LOG_INFO

import pytest

from tests.support.log_machines import LogMachines
from tests.support.waiting import eventually
from thems_jobs.clients import ssh
from thems_jobs.core.logs import Line, is_error

pytestmark = pytest.mark.skipif(not shutil.which("rsyslogd"), reason="rsyslog is not installed")

APACHE = "[Wed Dec 23 22:00:00.123456 2026] [{}:error] [pid 12:tid 34] [client 10.0.0.0:0] {}"
PHP = "AH01071: Got error 'PHP message: PHP Deprecated:  old in /a.php on line 3{}'"
DOWN = "Server {} is DOWN, reason: Layer4 timeout, check duration: 2001ms. 0 active and 0 backup servers left."
REFUSED = 'Server members/shop-db-2 is DOWN, reason: Layer7 wrong status, code: 503, info: "{}", check duration: 1ms.'
SOCAT = "2026/12/23 22:00:00 socat[1681]"
# (program, its severity, text, whether that is an error)
JOURNAL = (
    ("thems-heal", LOG_ERR, "shop-php@placeholder.service was frozen, and was restarted.", True),
    ("rsyslogd", LOG_ERR, "imklog: cannot open kernel log (/proc/kmsg): Operation not permitted.", False),
    ("rsyslogd", LOG_ERR, "file '/var/log/syslog': write error: No space left on device", True),
    ("-innobackupex-backup", LOG_ERR, "[01] 2026-12-23 22:00:00         ...done", False),
    ("-innobackupex-move", LOG_ERR, "[01] 2026-12-23 22:00:00 Moving shop/error.ibd to ./shop/wp_failed.ibd", False),
    ("-innobackupex-backup", LOG_ERR, "[00] 2026-12-23 22:00:00 Error: cannot open ./ibdata1", True),
    ("-innobackupex-apply", LOG_ERR, "2026-12-23 22:00:00 0 [ERROR] InnoDB: Missing FILE_CHECKPOINT", True),
    ("-wsrep-sst-joiner", LOG_ERR, "xtrabackup_checkpoints missing, failed mariadb-backup/SST on donor", True),
    ("-wsrep-sst-donor", LOG_ERR, f"{SOCAT} W OpenSSL: Warning: this implementation does not check CRLs", False),
    ("-wsrep-sst-donor", LOG_ERR, f"{SOCAT} E SSL_connect(): certificate verify failed", True),
    ("sshd-session", LOG_ERR, "error: kex_exchange_identification: read: Connection reset by peer", False),
    ("sshd-session", LOG_ERR, "error: connect_to 127.0.0.1 port 8480: failed.", False),
    ("sshd-session", LOG_ERR, "error: mm_reap: preauth child terminated by signal 15", False),
    ("sshd-session", LOG_ERR, "error: mm_reap: preauth child terminated by signal 11", True),
    ("mariadbd", LOG_INFO, "2026-12-23 22:00:00 0 [Note] WSREP: the last [ERROR] is over", False),
    ("mariadbd", LOG_INFO, "2026-12-23  2:00:00 0 [ERROR] InnoDB: preallocating 4096 bytes failed with error 28", True),
    ("mysqld", LOG_INFO, "2026-12-23T22:00:00.000000Z 0 [ERROR] [MY-010119] [Server] Aborting", True),
    ("php", LOG_INFO, "[23-Dec-2026 22:00:00] ERROR: FPM initialization failed", True),
    ("sshd-session", LOG_ERR, "fatal: No space left on device", True),
    ("apache", LOG_ERR, APACHE.format("authz_core", "AH01630: client denied by server configuration: /.env"), False),
    ("apache", LOG_ERR, APACHE.format("authz_core", "AH01629: authorization failure (no authenticated user)"), True),
    ("apache", LOG_ERR, APACHE.format("proxy_fcgi", PHP.format("")), False),
    ("apache", LOG_ERR, APACHE.format("proxy_fcgi", PHP.format("; PHP message: PHP Fatal error:  Uncaught")), True),
)  # fmt: skip
HAPROXY = (  # in this order
    (LOG_ALERT, "Server web/shop-web-3 is going DOWN for maintenance. 0 active and 0 backup servers left.", False),
    (LOG_ALERT, "Server web/shop-web-1 is DOWN, changed from CLI. 0 active and 0 backup servers left.", False),
    (LOG_EMERG, "backend web has no server available!", False),
    (LOG_ALERT, DOWN.format("peers/peer-2"), False),
    (LOG_ALERT, REFUSED.format("Service Unavailable"), True),
    (LOG_ALERT, REFUSED.format("Donor"), False),
    (LOG_EMERG, "backend members has no server available!", True),
    (LOG_ALERT, DOWN.format("pictures/store-1"), True),
    (LOG_EMERG, "backend pictures has no server available!", True),
    (LOG_INFO, "[NOTICE]   (185) : New worker (188) forked", False),
    (LOG_ALERT, DOWN.format("pictures/store-5"), False),
    (LOG_EMERG, "backend pictures has no server available!", False),
)


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LogMachines]:
    machines = LogMachines(tmp_path_factory.mktemp("logs"))
    yield machines
    machines.end_all()


def read_spool(file: Path, count: int) -> list[Line]:
    def read() -> list[Line]:
        lines = [json.loads(line) for line in file.read_text().split("\n")[:-1]]
        return [line for line in lines if "origin software" not in line["_msg"]]

    eventually(lambda: len(read()) >= count, f"{count} entries were not written", 30)
    return read()


def test_only_failures_are_errors(machines: LogMachines) -> None:
    for program, severity, text, _ in JOURNAL:
        machines.journal(program, text, severity)
    lines = read_spool(machines.folder / "thems" / "lines.json", len(JOURNAL))
    assert [(line["app"], is_error(line)) for line in lines] == [(app, error) for app, *_, error in JOURNAL]
    assert [line["_msg"].split()[0] for line in lines[-4:-2]] == 2 * ["[authz_core:error]"]
    assert lines[0]["_msg"] == JOURNAL[0][2], "a unit's name is no email address"


def test_a_peer_keeps_its_ip_and_a_customer_does_not(tmp_path: Path) -> None:
    entries = (
        ("thems-store", "E1229 14:06:39.737662 filer.go:181 dial tcp {}:8888: connection refused", True),
        ("thems-store", '{{"level":"warn","ts":"2026-12-29","msg":"dial tcp {}:2380"}}', True),
        ("zabbix_agent2", "cannot connect to [{}:10051]", True),
        ("-wsrep-sst-donor", "Streaming the backup to joiner at {}:4444", True),
        ("sshd-session", "Accepted publickey for thems from {} port 50340", True),
        ("thems-store", "RemoteHost: {}", False),
        ("php", "PHP Warning: too many logins from {}", False),
    )
    machines = LogMachines(tmp_path)
    try:
        for program, text, _ in entries:
            machines.journal(program, text.format("192.0.2.7"), LOG_ERR)
        lines = read_spool(tmp_path / "thems" / "lines.json", len(entries))
    finally:
        machines.end_all()
    assert ["192.0.2.7" in line["_msg"] for line in lines] == [is_kept for *_, is_kept in entries]


def test_only_unplanned_failures_of_backends_are_errors(machines: LogMachines) -> None:
    for severity, text, _ in HAPROXY:
        machines.journal("haproxy", text, severity, to="log")
    lines = read_spool(machines.folder / "thems" / "haproxy.json", len(HAPROXY))
    assert [(line["_msg"].strip(), is_error(line)) for line in lines] == [entry[1:] for entry in HAPROXY]


@pytest.mark.parametrize(
    ("event", "is_failure"), [("Starting haproxy", False), ("Reloading haproxy", False), ("Starting nginx", True)]
)
def test_the_first_check_may_precede_the_workers_announcement(tmp_path: Path, event: str, is_failure: bool) -> None:
    machines = LogMachines(tmp_path)
    try:
        machines.journal("systemd", f"{event}.service - Load Balancer...", LOG_INFO, to="log")
        machines.journal("haproxy", DOWN.format("store/victoria-logs"), LOG_ALERT, to="log")
        assert [*map(is_error, read_spool(tmp_path / "thems" / "haproxy.json", 1))] == [is_failure]
    finally:
        machines.end_all()


def test_the_ssh_probe_does_not_reset_its_connection(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """sshd logs a reset as an error."""
    with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor() as pool:
        monkeypatch.setattr(ssh, "PORT", server.getsockname()[1])
        monkeypatch.setattr(ssh, "BANNER_TIMEOUT_S", 60)
        probe = pool.submit(ssh.Ssh("thems", tmp_path / "key", tmp_path).is_reachable, "127.0.0.1")
        with server.accept()[0] as connection:
            connection.sendall(b"SSH-2.0-OpenSSH_10.0p2 Debian-7\r\n")
            assert probe.result()
            assert connection.recv(1) == b""
