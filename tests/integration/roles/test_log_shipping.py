"""Log shipping end to end, from the program that writes an entry to the search, with the real daemons."""

import http.client
import json
import os
import shutil
import signal
import ssl
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.support.balancer_lab import WebMachine
from tests.support.log_machines import KEEPER, LogMachines
from tests.support.platform_files import whole_example
from tests.support.waiting import eventually
from thems_jobs.clock import SystemClock
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.facts import LOGS_SHIPPED, Facts, Machine, Phase, Stamp
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.logs import Line, LogQuery, build_filter, deduplicate, format_entry
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.record import Record
from thems_jobs.core.roles.monitor import LogServerFacts
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.monitoring.logs import fetch_log_queue
from thems_jobs.ops.roles.monitor import check_log_loss, flush_logs, observe_role

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.skipif(not shutil.which("rsyslogd"), reason="rsyslog is not installed"),
    pytest.mark.timeout(600),  # VictoriaLogs is compiled first
]
ARRIVE_S = 40  # takes a few seconds on an idle host

SLOW = """\
# User@Host: shop[shop] @  [10.77.1.11]
# Thread_id: 12  Schema: shop  QC_hit: No
# Query_time: 3.000123  Lock_time: 0.000100  Rows_sent: 1  Rows_examined: 1000
SET timestamp=1766527200;
SELECT *
 FROM wp_users WHERE user_email = 'SECRET';"""
RELEASE = "/srv/shop/releases/" + 8 * "6d14a9d5"
SLOW_PAGE = f"""
[27-Dec-2026 14:02:57]  [pool shop] pid 758
script_filename = /srv/shop/current/index.php
[0x00007f50dde144d0] curl_exec() {RELEASE}/wp-includes/Requests/src/Transport/Curl.php:204
[0x00007f50dde14440] wp_remote_get() {RELEASE}/wp-content/plugins/rates/rates.php:31
[0x00007f50dde14360] do_action() {RELEASE}/wp-content/themes/storefront/header.php:9"""  # as PHP-FPM 8.4 writes it
APACHE = "[Wed Dec 23 22:00:0{}.123456 2026] [proxy_fcgi:{}] "

# Ways in which secrets get into logs. The marker keptN must survive the redaction.
LEAKS = (
    "GET /wp-json/wc/v3/orders?consumer_key=ck_SECRET&consumer_secret=cs_SECRET kept1",
    "/?wc-api=WC_Gateway_Payu&token=SECRET kept2",
    "/?download_file=7&order=wc_order_SECRET&email=anna%40SECRET.example&key=SECRET kept3",
    "/wp-admin/admin-ajax.php?action=generate_wpo_wcpdf&order_ids=7&order_key=wc_order_SECRET kept4",
    "/my-account/%3Faction=rp%26key=SECRET kept5",
    "/newsletter/unsubscribe/8f14e45fceea167a5a36dedd4beaSECRET kept6",
    "sent Basic SECRETSECRET== to https://shop:SECRET@api.example.com/v1 kept7",
    "mail for <anna.SECRET@example.com>, anna+SECRET@example.com and b@SECRET.example.com kept8",
    "the application password SECR ETab cdef ghij klmn SECR was refused kept9",
    "Duplicate entry 'SECRET' for key 'user_email' kept10",
    "array('user_pass' => 'SECRET', \"api_key\": \"SECRET\", 'Secret-Key': SECRET) kept11",
    "PHPSESSID=SECRET; wordpress_logged_in_0123abcd=anna|SECRET|SECRET; kept12",
    'kept13 {"Authorization":"Bearer SECRET.SECRET-SECRET"}',
    "kept14 WordPress database error for query INSERT INTO wp_users (user_login) VALUES ('SECRET')",
    "kept15 UPDATE wp_users SET user_activation_key = 'SECRET'",
    "a client at 203.0.113.231, [2001:db8:1:2:3:4:5ec:e7] or ::ffff:203.0.113.231 guesses passwords kept16",
    "kept17 " + " ".join(f"key{n}=SECRET" for n in range(40)),
    "kept18 \x01\x1b[2J" + "\x02" * 70_000 + " SECRET " + "x" * 1_000_000,
)


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LogMachines]:
    patch = pytest.MonkeyPatch()
    machines = LogMachines(tmp_path_factory.mktemp("logs"))
    patch.setenv("PATH", str(machines.folder / "bin"), prepend=":")
    machines.start_store()
    machines.start_monitor()
    machines.start_sender()
    yield machines
    machines.end_all()
    patch.undo()


def found(machines: LogMachines, text: str, count: int = 1) -> list[Line]:
    """Wait for at least `count` entries that match `text` and return them."""
    logs = machines.logs()

    def query() -> list[Line]:
        lines = deduplicate(logs.find(build_filter(LogQuery(text)), count + 1000))
        assert len(lines) >= count, lines[-3:]
        return lines

    return eventually(query, f"{count} lines with {text!r} did not arrive", ARRIVE_S)


def test_logs_of_every_source_arrive_without_secrets(machines: LogMachines, tmp_path: Path) -> None:
    shop, balancer = WebMachine("web"), machines.balancer(tmp_path)
    balancer.start()
    balancer.put_up({"shop-web-1": (shop.address, 100)})
    link = http.client.HTTPConnection("127.0.0.1", balancer.port)
    browser = {"User-Agent": 'Mozilla/5.0 "}, <script>', "Referer": "https://shop.example/pay?key=SECRET"}
    link.request("GET", "/checkout/order-received/12/?key=wc_order_SECRET", headers=browser)
    assert link.getresponse().status == 200
    machines.note("apache2/error.log", APACHE.format(1, "error") + "fatal, at GET /?action=rp&key=SECRET&login=anna")
    machines.note("apache2/error.log", APACHE.format(2, "notice") + "all is well")
    machines.note("php-shop-fpm.log", "[23-Dec-2026 22:00:00] WARNING: [pool shop] server reached pm.max_children (4)")
    machines.note("mysql/slow.log", SLOW, SLOW.replace("wp_users", "wp_options"))
    machines.journal("mariadbd", "2026-12-23 22:00:00 0 [Note] WSREP: Winning thread, SQL: UPDATE t SET a='SECRET'")
    machines.journal("mariadbd", "UPDATE t SET a='SECRET'")
    machines.journal("mysqld", "2026-12-23T22:00:00.000000Z 0 [System] [MY-010931] [Server] ready for connections")
    machines.journal("mysqld", " 0: len 6; hex 534543524554; asc SECRET;;")
    machines.journal("sshd", "Accepted publickey for thems")
    words = ("received", "fatal", "well", "max_children", "wp_users", "WSREP")
    request, fatal, well, busy, slow, winner = entries = [found(machines, word)[0] for word in words]
    assert {line["machine"] for line in entries} == {"shop-web-1"}
    assert (request["path"], request["status"], request["server"]) == (
        "/checkout/order-received/12/",
        "200",
        "shop-web-1",
    )
    assert (request["ip"], request["agent"]) == ("127.0.0.0", browser["User-Agent"])
    assert (fatal["level"], well["level"], busy["app"]) == ("err", "notice", "php")
    assert "1000 rows examined: SELECT * FROM wp_users" in format_entry(slow, "UTC")
    assert winner["_msg"].endswith("Winning thread, …")
    everything = "".join(path.read_text() for path in (machines.folder / "thems").iterdir())
    assert "Accepted" in everything
    assert "ready for connections" in everything
    assert "SECRET" not in everything
    assert [line["_msg"] for line in machines.logs().find(build_filter(LogQuery(errors=True)))] == [fatal["_msg"]]
    balancer.stop()
    shop.close()


def test_a_slow_request_names_the_function_and_the_plugin(machines: LogMachines) -> None:
    machines.note("php-shop-slow.log", SLOW_PAGE)
    (entry,) = found(machines, "slow curl_exec")
    assert entry["_msg"] == "slow request in curl_exec(), called from wp-content/plugins/rates/rates.php:31"


def test_secrets_are_redacted_before_they_leave_the_vm(machines: LogMachines, tmp_path: Path) -> None:
    shop, balancer = WebMachine("web"), machines.balancer(tmp_path)
    balancer.start()
    balancer.put_up({"shop-web-1": (shop.address, 100)})
    machines.note("apache2/error.log", *(APACHE.format(1, "error") + line for line in LEAKS))
    for path in (
        "/pay/%3Fkey=wc_order_SECRET",
        "/a/8f14e45fceea167a5a36SECRET/",
        "/b/anna.SECRET%40example.com",
        "/c;SECRET",
    ):
        link = http.client.HTTPConnection("127.0.0.1", balancer.port)
        headers = {"User-Agent": "App/1 ck_SECRETSECRET", "Referer": f"https://shop.example{path}"}
        link.request("GET", path, headers=headers)
        assert link.getresponse().status == 200
    for number in range(1, len(LEAKS) + 1):
        assert found(machines, f"kept{number}")
    eventually(lambda: machines.logs().find('app:request agent:"App/1"'), "requests did not arrive", ARRIVE_S)
    everything = "".join(path.read_text() for path in (machines.folder / "thems").iterdir())
    assert "App" in everything
    for secret in ("SECRET", "SECR ET", "203.0.113.231", "4:5ec"):
        assert secret not in everything, everything[everything.index(secret) - 300 :][:400]
    balancer.stop()
    shop.close()


def test_a_vm_can_only_insert_entries_under_its_own_name(machines: LogMachines) -> None:
    def ask(method: str, path: str, *certificate: Path, body: str = "") -> int:
        context = ssl.create_default_context(cafile=str(machines.folder / "tls" / "ca.pem"))
        context.check_hostname = False
        if certificate:
            context.load_cert_chain(*certificate)
        link = http.client.HTTPSConnection("127.0.0.1", machines.port, context=context)
        link.request(
            method, path, body, {"Content-Type": "application/stream+json", "VL-Extra-Fields": "machine=forged"}
        )
        return link.getresponse().status

    own = machines.folder / "tls" / "web.pem", machines.folder / "tls" / "web.pem.key"
    line = json.dumps({"_time": f"{time.time():.0f}", "_msg": "I am another", "machine": "shop-db-1"})
    assert ask("POST", "/insert/jsonline?extra_fields=machine=shop-db-2", *own, body=line) == 200
    assert {each["machine"] for each in found(machines, "another")} == {"shop-web-1"}
    assert ask("GET", "/select/logsql/query?query=*", *own) == 403
    assert ask("POST", "/select/logsql/query?query=*", *own) == 403
    with pytest.raises((ssl.SSLError, ConnectionError, http.client.HTTPException)):
        ask("GET", "/select/logsql/query?query=*")


def test_no_entry_is_lost_or_duplicated_when_daemons_restart(machines: LogMachines) -> None:
    def write() -> None:
        numbered = [{"_time": str(time.time_ns()), "app": "counted", "_msg": f"burst {n}"} for n in range(1000)]
        machines.note("thems/lines.json", *map(json.dumps, numbered))

    write()
    machines.end("victoria-logs")
    write()
    machines.end("vlagent", signal.SIGTERM)
    write()
    machines.start_sender()
    machines.start_store()
    assert len(found(machines, "burst", 3000)) == 3000


def test_the_shipper_picks_up_a_new_ca_without_a_restart(machines: LogMachines) -> None:
    """Entries are queued until the log server also presents its new certificate."""
    machines.make_certificates()
    machines.end("haproxy")
    machines.start_monitor()
    machines.journal("sshd", "certificate reissued")
    assert found(machines, "reissued")


@pytest.mark.skipif(os.geteuid() != 0, reason="mounts a small disk")
def test_no_entry_is_lost_while_the_disk_is_full(machines: LogMachines) -> None:
    """Another process fills the disk to the last byte."""
    disk = machines.folder / "store"

    def write(part: str) -> None:
        numbered = [{"_time": str(time.time_ns()), "app": "counted", "_msg": f"{part} {n}"} for n in range(1000)]
        machines.note("thems/lines.json", *map(json.dumps, numbered))

    machines.end("victoria-logs")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64M", "tmpfs", disk], check=True)
    try:
        machines.start_store()
        write("before")
        assert len(found(machines, "before", 1000)) == 1000
        with suppress(OSError), (disk / "other").open("wb", buffering=0) as other:
            while other.write(b"x" * 65536):
                pass
        write("meanwhile")
        time.sleep(5)  # long enough for the insert to fail
        (disk / "other").unlink()
        if machines.running["victoria-logs"].poll() is not None:  # systemd restarts it and the VMs resend
            machines.start_store()
            machines.send_again()
        assert len(found(machines, "meanwhile", 1000)) == 1000
        assert len(found(machines, "before", 1000)) == 1000
    finally:
        machines.end("victoria-logs")
        subprocess.run(["umount", disk], check=True)
        machines.start_store()


def test_vms_resend_entries_after_a_log_server_crash(machines: LogMachines) -> None:
    """VMs poll the time of the last crash. The first poll has no earlier value to compare with."""
    asked = machines.program("send-again.sh", {"/var/lib/thems-logs": "work", "/etc/thems-logs": "tls"})
    asked.write_text(asked.read_text().replace("certificate.pem", "web.pem").replace("key.pem", "web.pem.key"))
    systemctl = machines.folder / "bin" / "systemctl"
    systemctl.write_text("#!/bin/sh\necho $*\n")
    systemctl.chmod(0o755)

    def ask() -> str:
        done = subprocess.run([asked, f"127.0.0.1:{machines.port}", "logs"], capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout

    assert [ask(), ask()] == ["", ""]
    machines.end("haproxy")
    machines.start_monitor(ended_hard="1798000000")
    assert "--signal=KILL thems-ship.service" in ask()
    assert ask() == ""
    (machines.folder / "work" / "ended-hard").unlink()
    os.utime(machines.folder / "tls" / "web.pem", (0, 1799000000))
    assert ask() == "", "the crash predates the VM's certificate"
    (machines.folder / "work" / "ended-hard").unlink()
    os.utime(machines.folder / "tls" / "web.pem", (0, 1797000000))
    assert "--signal=KILL thems-ship.service" in ask(), "a new VM must resend on its first poll"


def test_a_vm_flushes_its_logs_before_removal_or_reports_the_loss(machines: LogMachines, tmp_path: Path) -> None:
    (tmp_path / "platform.yaml").write_text(whole_example())
    platform, logs = read_platform(tmp_path / "platform.yaml", {}), machines.logs()
    unused: Any = None
    clients = Clients(unused, logs.ssh, unused, unused, unused, unused, SystemClock(), {})
    here = {"exists": True, "running": True, "ssh_open": True, "host_key": "known"}
    keeper = Machine("shop-monitor-1", "monitor", 1, KEEPER, **here)  # type: ignore[arg-type]
    stamp = Stamp("shop", "shop-web-1", 2, "web", Phase.DRAINING)
    web = Machine("shop-web-1", "web", 2, "192.0.2.101", stamp=stamp, **here)  # type: ignore[arg-type]
    facts = Facts(time.time(), Record(), machines={keeper.name: keeper}).updated(LogServerFacts({keeper.name: "ok"}))
    machines.note("apache2/error.log", APACHE.format(3, "error") + "the very end")
    burst = [{"_time": str(time.time_ns()), "app": "burst", "_msg": f"{n} {'x' * 60}"} for n in range(30_000)]
    machines.note("thems/lines.json", *map(json.dumps, burst))
    words = flush_logs(platform, clients, facts, web)
    assert len(words) == 3, "one marker each for the journal, files and HAProxy"
    left = web.updated(log_markers=words, signed_off_at=time.time())
    facts = replace(facts, machines={**facts.machines, web.name: left})
    asked = RefreshScope(waits=(Step(Action.AWAIT_LOGS, web.name),))

    def arrived() -> bool:
        return observe_role(platform, clients, facts, asked).machines[web.name].run.lines == LOGS_SHIPPED

    eventually(arrived, "the flush markers did not arrive", ARRIVE_S)
    machines.end("vlagent", signal.SIGKILL)  # stop shipping; VictoriaLogs shows entries after a second
    wanted = build_filter(LogQuery("very end", ("shop-web-1",)))
    eventually(lambda: logs.find(wanted), "an entry written before the flush is lost", ARRIVE_S)
    count = "app:=burst | stats count() lines"
    eventually(lambda: logs.find(count) == [{"lines": "30000"}], "the burst did not arrive exactly once", ARRIVE_S)
    machines.start_sender()
    machines.end("victoria-logs")
    machines.journal("apache", "this cannot be shipped")
    eventually(lambda: (queue := fetch_log_queue(clients, web)) and queue.waiting, "no backlog", ARRIVE_S)
    assert "logs not shipped since" in check_log_loss(platform, clients, facts, web)
    assert (
        "VictoriaLogs failed" in observe_role(platform, clients, facts, asked).get(LogServerFacts).health[keeper.name]
    )
    machines.start_store()
    eventually(lambda: (queue := fetch_log_queue(clients, web)) and not queue.waiting, "a backlog remains", ARRIVE_S)
    assert check_log_loss(platform, clients, facts, web) == ""
