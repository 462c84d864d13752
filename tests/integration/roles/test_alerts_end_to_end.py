"""From a finding or a VM's agent to the chat, through the real Zabbix server."""

import json
import subprocess
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

import pytest

from tests.support import sample_database_tier
from tests.support.alerts_world import Watch
from tests.support.fact_builders import seeing
from tests.support.ports import free_port
from tests.support.sample_platforms import AT, make_platform, sound_facts
from tests.support.waiting import eventually
from tests.support.zabbix_daemons import run_agent, run_server
from tests.support.zabbix_server import Zabbix as Server
from thems_jobs import resources
from thems_jobs.clients.zabbix import Zabbix
from thems_jobs.core.monitoring import templates, triggers
from thems_jobs.core.monitoring.findings import ExtraStatus, list_findings
from thems_jobs.core.monitoring.hosts import Changes, DesiredHost, compare
from thems_jobs.core.monitoring.problems import MAX_TEST_S, TEST, Finding, Problem, Unchecked, format_resolution
from thems_jobs.core.monitoring.shop import ALERTS, METRICS
from thems_jobs.core.roles.database.archive import ArchiveFacts, ArchiveStatus, Window
from thems_jobs.jobs.zabbix_sync import report_findings
from thems_jobs.ops.monitoring.zabbix import reconcile_hosts, sync_templates
from thems_vm.monitoring import shop_check

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(900)]
SAY = resources.find_resource("ansible", "roles/zabbix_agent/files/say.sh")
PLATFORM, RUNBOOKS = make_platform(), "https://docs.example/runbooks/{name}/"


@dataclass
class Site:
    server: Server
    client: Zabbix
    port: int
    watch: Watch

    def report(self, *findings: Finding) -> None:
        """Do what zabbix-sync does, and wait until the server has processed it."""
        assert report_findings(self.client, "shop", findings, time.time()) == []
        time.sleep(4)

    def measure(self, count: int, **metrics: float) -> None:
        """Send `count` results as thems-shop-check does: of a passed check, and a quiet minute but for `metrics`."""
        values = dict.fromkeys(METRICS, 0.0) | {"pages": 100, "checkouts": 3} | metrics
        for _ in range(count):
            texts = {"check": "", **{name: str(value) for name, value in values.items()}}
            shop_check.send({"host": "shop", "zabbix": f"127.0.0.1:{self.port}"}, texts)
            time.sleep(1)  # Zabbix orders values by their time, and evaluates them about once a second

    def await_ring(self, text: str) -> None:
        number = self.watch.reads(text)
        assert next(message.rings for message in self.watch.telegram.messages if message.number == number)

    def list_subjects(self) -> list[str]:
        return sorted(problem.subject for problem in self.client.list_open_problems("shop"))

    def list_names(self) -> list[str]:
        return [problem["name"] for problem in self.server.ask("problem.get", output=["name"])]


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with tempfile.TemporaryDirectory() as folder:  # short enough for Unix sockets
        server = Server(Path(folder))
        (made,) = server.ask("token.create", name="jobs", userid="1")["tokenids"]
        token = server.ask("token.generate", made)[0]["token"]
        client = Zabbix("Zabbix", partial(HTTPConnection, "127.0.0.1", server.port, timeout=300), token)
        Path(folder, "watch").mkdir()
        watch = Watch(Path(folder, "watch"), server, server.token())
        watch.run = watch.run.replace("'REMIND_S': 3.0", "'REMIND_S': 900")
        try:
            sync_templates(client, RUNBOOKS)
            client.apply_changes("shop", Changes((DesiredHost("shop"),)))
            with run_server(server) as port:
                watch.start()
                eventually((watch.folder / "book.json").exists, "the notifier does not start", 60)
                yield Site(server, client, port, watch)
        finally:
            print(watch.said)
            watch.kill()
            watch.telegram.close()
            server.stop()


def test_each_subject_opens_and_resolves_by_itself_and_only_with_data(site: Site) -> None:
    holes = {f"form CVE-{n}": f'form 1.2: CVE-{n} Form <= 1.3 - "Zażółć" {{$A}} | <b>\\1</b>' for n in (1, 2, 3)}
    facts = sound_facts(PLATFORM, ca_expiries={"logs.ca_file": AT + 20 * 86400})
    extra = ExtraStatus(vulnerabilities=holes, orders="no orders for 5 min")
    for _ in range(2):
        site.report(*list_findings(PLATFORM, facts, extra))
    everything = ["CA logs.ca_file", *holes, "orders"]
    assert site.list_subjects() == everything
    site.watch.reads(
        "🔥 Customers may be unable to buy: no orders for 5 min.\nWhat to do: Place a test order\n"
        "Runbook: https://docs.example/runbooks/no-orders/\n"
    )
    site.watch.reads('form 1.2: CVE-3 Form <= 1.3 - "Zażółć" {$A} / \\1')

    site.report(*list_findings(PLATFORM, facts, ExtraStatus(vulnerabilities={"": None}, orders=None)))
    assert site.list_subjects() == everything

    del holes["form CVE-2"]
    full = {"control node /": "control node: / has 0 MiB left: it is nearly full"}
    site.report(*list_findings(PLATFORM, facts, replace(extra, early_warnings=full)))
    site.watch.reads("✅ Resolved: Vulnerable plugin, theme or core (form CVE-2), began")
    site.await_ring("control node: / has 0 MiB left")
    assert site.watch.said.count("✅") == 1
    site.report()
    assert site.list_subjects() == []


def test_the_problem_of_an_earlier_version_is_replaced_without_a_recovery(site: Site) -> None:
    (trigger,) = site.server.ask(
        "trigger.get", host=templates.PLATFORM, filter={"description": "Email queue stuck"}, output=["triggerid"]
    )
    site.server.ask(
        "trigger.update", **trigger, expression=f'count(/{templates.PLATFORM}/thems[mails],#1,"regexp",".")=1', type=0,
        correlation_mode=0, correlation_tag="", manual_close=0, tags=[], url="", event_name="Email queue stuck: old",
    )  # fmt: skip
    time.sleep(4)
    site.client.push("shop", [("thems[mails]", "2 emails since noon")])
    site.watch.reads("Email queue stuck: old")
    site.client.import_templates(templates.build_export(runbook_url=RUNBOOKS))
    time.sleep(4)
    site.report(Unchecked("mails"))
    assert site.list_subjects() == [""]
    site.report(Problem("mails", "emails", "2 emails wait", "Check the relay"))
    site.watch.reads("⚪ Closed by hand or replaced: shop: Email queue stuck: old")
    assert site.list_subjects() == ["emails"]
    assert "Resolved: shop: Email" not in site.watch.said
    site.report()
    site.watch.reads("✅ Resolved: Email queue stuck (emails)")


# By alert: a minute's metrics, and what the chat says.
BAD_MINUTES: dict[str, tuple[dict[str, float], str]] = {
    "Checkouts fail": ({"checkout_error_percent": 66.7, "checkout_errors": 6}, "cannot buy: 67 % of checkouts return"),
    "High 5xx share": ({"error_percent": 12.25, "errors": 12}, "see errors: 12 % of requests return a server error"),
    "Waiting room open": ({"waiting": 1234}, "cannot get in: 1234 requests a minute are sent to the waiting room"),
    "Slow pages": ({"p95": 7.8}, "wait: one page in twenty takes 8 s or longer"),
}


@pytest.mark.parametrize("name", [alert.name for alert in ALERTS])
def test_an_alert_of_the_access_log_ignores_a_burst_rings_once_and_resolves(site: Site, name: str) -> None:
    metrics, text = BAD_MINUTES[name]
    site.measure(1)
    site.measure(4, **metrics)  # one burst is in four values
    site.measure(4)
    site.measure(5, **metrics)
    site.await_ring(f"Customers {text}")
    site.measure(4)
    site.watch.reads(f"✅ Resolved: {name}")
    assert len(site.server.ask("event.get", value=1, search={"name": text})) == 1


def test_failing_payments_ring_and_resolve(site: Site) -> None:
    def report(count: int, payments: str) -> None:
        for _ in range(count):
            shop_check.send({"host": "shop", "zabbix": f"127.0.0.1:{site.port}"}, {"check": "", "payments": payments})
            time.sleep(1)

    report(3, "cannot pay: PayU does not respond")
    site.await_ring("Customers cannot pay: PayU does not respond")
    report(4, "")
    site.watch.reads("✅ Resolved: Payments fail")


def test_a_binlog_gap_and_forgotten_maintenance_mode_ring_and_resolve(site: Site) -> None:
    platform = sample_database_tier.PLATFORM
    facts = seeing(sample_database_tier.facts_with_databases(platform), backup=sample_database_tier.saved(900))

    def report(behind_s: float, extra: ExtraStatus) -> None:
        status = ArchiveStatus((Window(facts.at - 86400, facts.at - behind_s, bool(behind_s)),), facts.at - behind_s)
        site.report(*list_findings(platform, facts.updated(ArchiveFacts(status)), extra))

    report(900, ExtraStatus(maintenance_since=facts.at - 86400))
    site.await_ring("the binlog archive has a gap after")
    site.await_ring("Customers cannot browse or buy: maintenance mode is on since")
    report(0, ExtraStatus())
    site.watch.reads("✅ Resolved: Binlog archive lags or has a gap")
    site.watch.reads("✅ Resolved: Maintenance mode left on")


def test_a_host_that_was_created_twice_gets_values_once_it_is_repaired(site: Site) -> None:
    """The server finds a host by its name. If that host is deleted, it does not find the other."""
    platform, beat = replace(PLATFORM, name="twice"), [(triggers.HEARTBEAT_KEY, "1")]
    reconcile_hosts(platform, site.client, [], "")
    site.client.call("host.delete", [host.id for host in site.client.list_hosts("twice", [])])  # its group stays
    with ThreadPoolExecutor() as threads:
        list(threads.map(site.client.apply_changes, ["twice"] * 2, [compare(platform, [], [], "")] * 2))
    eventually(lambda: not site.client.push("twice", beat), "the server does not know the host", 60)
    assert str(reconcile_hosts(platform, site.client, [], "")) == "removed: twice"
    time.sleep(4)
    assert site.client.push("twice", beat) == []
    site.client.call("host.delete", [host.id for host in site.client.list_hosts("twice", [])])


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    """A small file system. It is in RAM, so the test makes the discovery rule accept tmpfs."""
    folder = tmp_path / "data"
    folder.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", folder], check=False).returncode:
        pytest.skip("this account cannot mount a file system")
    yield folder
    subprocess.run(["umount", "--lazy", folder], check=True)


def test_the_agent_reports_each_disk_and_service(site: Site, disk: Path) -> None:
    """At the real intervals."""
    folder, name = site.server.folder, "shop-db-1"
    document = json.dumps(templates.build_export(runbook_url=RUNBOOKS))
    only = json.dumps({"macro": "{#FSNAME}", "value": f"^{disk}$"})[:-1]
    stock = json.dumps({"macro": "{#FSTYPE}", "value": triggers.FILE_SYSTEMS})[:-1]
    site.client.import_templates(json.loads(document.replace(stock, only)))
    site.client.apply_changes("shop", Changes((DesiredHost(name, tier="db", template=templates.DATABASE),)))
    (heal := folder / "heal").mkdir()
    (down := folder / "down").write_text("\n")
    checks = [
        f"thems.down,cat {down}", f"thems.heal,sh {SAY} healed {heal}",
        f"thems.health,sh {SAY} health http://127.0.0.1:{site.server.port}/none.php 200",
    ]  # fmt: skip
    settings = {"Hostname": name, "ListenPort": free_port(), "UserParameter": "\nUserParameter=".join(checks)}
    with run_agent(folder, site.port, settings):
        free = {"host": name, "search": {"key_": "pfree"}, "output": ["lastvalue"]}
        eventually(
            lambda: {"100"} & {item["lastvalue"] for item in site.server.ask("item.get", **free)}, "no disk", 120
        )
        began = time.time()
        (disk / "big").write_bytes(bytes(2**20))
        down.write_text("mariadb.service cron.service\n")
        for unit in ("shop-php@a.service", "apache2.service", "rsyslog.service"):
            (heal / unit).write_text(f'{unit} hung and was "restarted" at 03:12.\n')
        site.watch.reads(f"may have seen errors: the disk {disk} on shop-db-1 is full", 120)
        print(f"The full disk was in the chat after {time.time() - began:.0f} s")
        site.watch.reads('on shop-db-1, shop-php@a.service hung and was "restarted" at 03:12', 60)
        site.watch.reads("on shop-db-1, rsyslog.service hung", 60)
        site.watch.reads("cron.service on shop-db-1 is down", 120)
        site.watch.reads("shop-db-1 fails its health check (HTTP 404)", 120)
        site.watch.reads("the database on shop-db-1 does not respond", 120)  # a stock trigger
        quiet = site.server.ask("problem.get", search={"name": "rsyslog"}, output=["name", "severity"])
        assert [(one["name"].partition(":")[0], one["severity"]) for one in quiet] == [(triggers.UNNOTICED, "2")]
        (disk / "big").unlink()
        (heal / "apache2.service").unlink()
        down.write_text("mariadb.service\n")
        for title in (f"Disk {disk} is full", "apache2.service hung or crashed", "cron.service is down"):
            site.watch.reads(f"✅ Resolved: {title} (shop-db-1)", 90)
        down.write_text("?\n")
        time.sleep(40)
        assert "mariadb.service on shop-db-1 is down" in " ".join(site.list_names())
        assert "shop-php@a.service hung" in " ".join(site.list_names())
        down.write_text("\n")
        (heal / "shop-php@a.service").unlink()
        for title in ("shop-php@a.service hung or crashed", "mariadb.service is down"):
            site.watch.reads(f"✅ Resolved: {title} (shop-db-1)", 90)
    site.watch.reads("shop-db-1 has stopped reporting to Zabbix", 150)


def test_a_restart_of_mariadb_rings_for_the_database_but_not_for_the_monitor(site: Site) -> None:
    hosts = {"shop-db-7": templates.DATABASE, "shop-monitor-1": templates.MACHINE}
    desired = tuple(DesiredHost(name, tier=name.split("-")[1], template=one) for name, one in hosts.items())
    site.client.apply_changes("shop", Changes(desired))
    with ExitStack() as stack:
        for name in hosts:
            (folder := site.server.folder / name).mkdir()
            check = "thems.heal,echo mariadb.service MariaDB exited"
            settings = {"Hostname": name, "ListenPort": free_port(), "UserParameter": check}
            stack.enter_context(run_agent(folder, site.port, settings))
        for name in hosts:
            site.watch.reads(f"on {name}, MariaDB exited", 180)
        problems = site.server.ask("problem.get", search={"name": "MariaDB exited"})
    assert {one["name"]: one["severity"] for one in problems} == {
        f"{triggers.MAYBE_NOTICED}: on shop-db-7, MariaDB exited": "4",
        f"{triggers.UNNOTICED}: on shop-monitor-1, MariaDB exited": "2",
    }


def test_a_new_host_rings_only_when_its_agent_has_missed_a_retry(site: Site) -> None:
    """An agent that Zabbix has rejected retries every 60 s, and Zabbix learns of a new host up to 10 s late."""
    site.client.apply_changes("shop", Changes((DesiredHost("shop-new-1", tier="new", template=templates.MACHINE),)))
    time.sleep(110)
    assert "shop-new-1" not in " ".join(site.list_names())
    site.watch.reads("shop-new-1 has stopped reporting to Zabbix", 180)


def test_a_sync_resolves_a_test_alert_only_once_its_command_must_have_been_killed(site: Site) -> None:
    running, left = (f"{time.time() - age_s:.0f}" for age_s in (0, MAX_TEST_S + 1))
    site.report(*(Problem(TEST, subject, "this is a delivery test", "Nothing") for subject in (running, left)))
    site.report()
    assert site.list_subjects() == [running]
    site.client.push("shop", [format_resolution(TEST, running)])
    eventually(lambda: not site.list_subjects(), "the test alert stays open", 60)
