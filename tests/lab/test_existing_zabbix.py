"""A platform on a Zabbix server that has other customers too, with the account of docs/how-to/monitoring.md."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.lab.real_lab import relaying
from tests.lab.shop import Shop
from tests.lab.stages import restore
from tests.lab.terminal import Terminal
from tests.support.lab_api import make_certificates
from tests.support.waiting import eventually
from tests.support.zabbix_daemons import run_server
from tests.support.zabbix_server import Zabbix
from thems_jobs.config.platform_file import read_platform
from thems_jobs.lab import telegram
from thems_jobs.lab.first_day import change_platform
from thems_jobs.lab.layout import ROUTER_ADDRESS
from thems_jobs.netns import use_network

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1800)]

TIERS, PORT, ARRIVE_S = ("balancer", "web", "monitor"), 8444, 240


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with restore("templates", tmp_path) as shop:
        Terminal(shop.layout).run("thems-jobs lab zabbix")
        yield shop


@pytest.fixture
def server(shop: Shop, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Zabbix]:
    """Zabbix on the lab's router, named in the platform file."""
    folder, netns = make_certificates(tmp_path_factory.mktemp("zabbix"), ROUTER_ADDRESS), shop.layout.netns
    with ExitStack() as stack:
        with use_network(netns):
            stack.callback((server := Zabbix(folder)).stop)
            port = stack.enter_context(run_server(server))
            (folder / "token").touch(0o600)
            (folder / "token").write_text(server.create_shop_admin(read_platform(shop.layout.platform).tiers))
        https = f"OPENSSL-LISTEN:{PORT},verify=0,cert={folder}/api.pem,key={folder}/api.key"
        stack.enter_context(relaying(netns, https, f"127.0.0.1:{server.port}"))
        stack.enter_context(relaying(netns, "TCP-LISTEN:10051", f"127.0.0.1:{port}"))
        files = {"zabbix.token_file": f"{folder}/token", "zabbix.ca_file": f"{folder}/ca.pem"}
        change_platform(shop.layout, {"zabbix.url": f"https://{ROUTER_ADDRESS}:{PORT}", **files})
        yield server


def raise_foreign_problem(server: Zabbix) -> None:
    (group,) = server.ask("hostgroup.create", name="bakery")["groupids"]
    (host,) = server.ask("host.create", host="bakery", groups=[{"groupid": group}])["hostids"]
    server.ask("item.create", hostid=host, name="oven", key_="oven", type=2, value_type=3)
    server.ask("trigger.create", description="The oven is cold", expression="last(/bakery/oven)=0", priority=5)

    def is_raised() -> bool:
        server.ask("history.push", host="bakery", key="oven", value=0)
        return bool(server.ask("problem.get", hostids=host))

    eventually(is_raised, "the other customer has no problem", ARRIVE_S)


def test_the_vms_report_and_the_chat_gets_only_their_problems(shop: Shop, server: Zabbix) -> None:
    def list_reporting() -> set[str]:
        items = server.ask("item.get", filter={"key_": "system.uptime"}, monitored=True, selectHosts=["host"])
        return {item["hosts"][0]["host"] for item in items if int(item["lastclock"])}

    shop.run("template", "build", *TIERS, "--yes")
    shop.run("provision", *TIERS, "--yes")
    shop.run("zabbix-sync")
    names = {vm.name for tier in TIERS for vm in shop.tier(tier)}
    with use_network(shop.layout.netns):
        eventually(lambda: list_reporting() == names, "a VM sends no metrics", ARRIVE_S)
        raise_foreign_problem(server)
    assert "rejected" not in shop.run("zabbix-sync").said
    shop.run("alert", "--test")
    chat = "".join(message.text for message in telegram.read_messages(shop.layout))
    assert ("delivery test" in chat, "oven" in chat) == (True, False), chat
    assert shop.run("dashboard").output.startswith(f"https://{ROUTER_ADDRESS}:{PORT}/zabbix.php")
    said = " ".join(shop.start("doctor").wait().said.split())
    assert all(text in said for text in ("All are writable", "All are readable", "sees 0 other hosts")), said
