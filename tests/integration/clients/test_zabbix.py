"""The Zabbix client against the real API: objects are created once and removed again."""

import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest

from tests.support.zabbix_server import Zabbix as Server
from thems_jobs import resources
from thems_jobs.clients.zabbix import Zabbix
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.facts import Phase
from thems_jobs.core.monitoring import dashboard, templates
from thems_jobs.core.monitoring.hosts import Changes, Vm
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.zabbix import Telegram, ZabbixConfig
from thems_jobs.errors import StepFailed, Unreachable
from thems_jobs.jobs.doctor.zabbix import check_account
from thems_jobs.ops.monitoring.zabbix import reconcile_hosts, sync_templates

pytestmark = pytest.mark.timeout(600)  # Zabbix is set up first
KEY = "a random secret"
BALANCER = Vm(1201, "shop-balancer-1", Phase.SERVING, True)
WEB, OTHER = Vm(1101, "shop-web-1", Phase.SERVING, True), Vm(1102, "shop-web-2", Phase.SERVING, True)


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with tempfile.TemporaryDirectory() as folder:
        found = Server(Path(folder))
        yield found
        found.stop()


def connect(server: Server, token: str) -> Zabbix:
    return Zabbix("Zabbix", partial(HTTPConnection, "127.0.0.1", server.port, timeout=60), token)


@pytest.fixture(scope="module")
def token(server: Server, platform: Platform) -> str:
    """A token with the least rights that the docs allow."""
    return server.create_shop_admin(platform.tiers)


@pytest.fixture(scope="module")
def zabbix(server: Server, token: str) -> Zabbix:
    found = connect(server, token)
    there = found.fetch_template_versions([*templates.STOCK_TEMPLATES, templates.MACHINE])
    assert there.keys() == {*templates.STOCK_TEMPLATES}, "a stock template is missing, or the project's exists"
    found.import_templates(templates.build_export())
    return found


@pytest.fixture(scope="module")
def platform() -> Platform:
    return read_platform(resources.find_resource("platforms", "lab.yaml"), {})


def sync_hosts(platform: Platform, zabbix: Zabbix, *vms: Vm) -> Changes:
    return reconcile_hosts(platform, zabbix, vms, KEY)


def test_hosts_follow_the_vms(platform: Platform, zabbix: Zabbix, server: Server) -> None:
    by_hand = server.ask("host.create", host="shop-web-2", groups=[{"groupid": server.group}])["hostids"]
    assert str(sync_hosts(platform, zabbix, WEB)) == "new: shop, shop-web-1"
    assert not sync_hosts(platform, zabbix, WEB)
    assert sync_hosts(platform, zabbix, WEB, OTHER).foreign == ("shop-web-2",)

    (host,) = server.ask("host.get", filter={"host": "shop-web-1"}, selectInterfaces=["interfaceid", "ip"])
    assert host["tls_accept"] == "2", "its agent needs a secret"
    server.ask("hostinterface.update", interfaceid=host["interfaces"][0]["interfaceid"], ip="10.0.0.99")
    assert str(sync_hosts(platform, zabbix, WEB)) == "changed: shop-web-1"
    (same,) = server.ask("host.get", filter={"host": "shop-web-1"}, selectInterfaces=["ip"])
    assert (same["hostid"], [each["ip"] for each in same["interfaces"]]) == (host["hostid"], ["10.77.1.11"])

    assert str(sync_hosts(platform, zabbix, replace(WEB, phase=Phase.KEPT, runs=False))) == "removed: shop-web-1"
    assert server.ask("host.get", hostids=by_hand, output=["host"]), "unmanaged hosts are left alone"


@pytest.mark.parametrize(
    ("vm", "metrics"),
    [
        (BALANCER, {"haproxy.uptime"}),
        (replace(BALANCER, vmid=1301, name="shop-proxy-1"), {"haproxy.uptime"}),
        (OTHER, {"apache.requests", "php-fpm.processes_active"}),
        (replace(WEB, vmid=1201, name="shop-db-1"), {"mysql.uptime"}),
    ],
)
def test_each_kind_of_vm_has_its_own_metrics(
    platform: Platform, zabbix: Zabbix, server: Server, vm: Vm, metrics: set[str]
) -> None:
    vm = replace(vm, name="shop-web-3") if vm is OTHER else vm  # shop-web-2 exists as an unmanaged host
    sync_hosts(platform, zabbix, vm)
    (host,) = server.ask("host.get", filter={"host": vm.name}, selectMacros="extend", selectItems=["key_"])
    port = str(platform.tiers["balancer"].health.port)
    expected = [(templates.HAPROXY_PORT, port)] if "haproxy.uptime" in metrics else []
    assert [(macro["macro"], macro["value"]) for macro in host["macros"]] == expected
    assert {*metrics, "system.cpu.util", "thems.health"} <= {item["key_"] for item in host["items"]}


def test_simultaneous_runs_leave_one_host_for_each_vm(platform: Platform, zabbix: Zabbix, server: Server) -> None:
    """A second host gets no values, and would ring until its VM is replaced."""
    vm = replace(BALANCER, name="shop-balancer-2")
    for vms in ([vm], []):
        with ThreadPoolExecutor() as threads:
            for sync in [threads.submit(sync_hosts, platform, zabbix, *vms) for _ in range(2)]:
                sync.result()
        assert len(server.ask("host.get", filter={"host": vm.name}, output=["host"])) == len(vms)


def test_a_change_that_zabbix_keeps_refusing_is_an_error(platform: Platform, zabbix: Zabbix, server: Server) -> None:
    vm = replace(BALANCER, name="shop-balancer-2")
    (group,) = server.ask("hostgroup.create", name="hidden from the account")["groupids"]
    hidden = server.ask("host.create", host=vm.name, groups=[{"groupid": group}])["hostids"]
    with pytest.raises(StepFailed, match="already exists"):
        sync_hosts(platform, zabbix, vm)
    server.ask("host.delete", *hidden)


def test_a_host_from_an_earlier_version_is_updated_in_place(platform: Platform, zabbix: Zabbix, server: Server) -> None:
    sync_hosts(platform, zabbix, replace(WEB, name="shop-web-4"))
    (host,) = server.ask("host.get", filter={"host": "shop-web-4"}, selectItems=["itemid", "key_"])
    (old,) = zabbix.call("template.get", {"filter": {"host": templates.MACHINE}})
    server.ask("host.update", hostid=host["hostid"], templates=[{"templateid": old["templateid"]}], tags=[
        {"tag": "thems-jobs", "value": "shop"}, {"tag": "made-from", "value": "an earlier version"}])  # fmt: skip
    assert str(sync_hosts(platform, zabbix, replace(WEB, name="shop-web-4"))) == "changed: shop-web-4"
    (same,) = server.ask("host.get", filter={"host": "shop-web-4"}, selectItems=["itemid", "key_"])
    assert {(item["key_"], item["itemid"]) for item in host["items"]} == {
        (item["key_"], item["itemid"]) for item in same["items"]
    }, "the items keep their history"
    sync_hosts(platform, zabbix)


def test_an_import_resets_the_templates_to_their_definition(zabbix: Zabbix, server: Server) -> None:
    document = templates.build_export()
    assert zabbix.fetch_template_versions([templates.MACHINE]) == {
        templates.MACHINE: templates.compute_version(document)
    }
    (ours,) = server.ask("template.get", filter={"host": templates.PLATFORM}, selectItems=["key_"])
    server.ask("item.create", hostid=ours["templateid"], name="an old one", key_="thems[old]", type=2, value_type=4)
    zabbix.import_templates(document)
    (again,) = server.ask("template.get", filter={"host": templates.PLATFORM}, selectItems=["key_"])
    assert again == ours, "the same ids, and nothing more"


def list_in_templates(server: Server, kind: str, **filters: object) -> list[tuple[str, str]]:
    """Return the template and the name of each item, trigger or prototype in the platform's templates."""
    ours = [one["templateid"] for one in server.ask("template.get", filter={"host": [*templates.OWN_TEMPLATES]})]
    field = "key_" if kind == "item" else "description"
    rows = server.ask(f"{kind}.get", templateids=ours, filter=filters, output=[field], selectHosts=["host"])
    return sorted((row["hosts"][0]["host"], row[field]) for row in rows)


def import_earlier_version(zabbix: Zabbix) -> None:
    """Import templates that lack the health check, with its trigger."""
    document = templates.build_export()
    for template in document["zabbix_export"]["templates"]:
        template["vendor"]["version"] = "earlier"
        template["items"] = [item for item in template["items"] if item["key"] != "thems.health"]
    zabbix.import_templates(document)


def test_an_interrupted_import_leaves_no_muted_trigger_ringing(zabbix: Zabbix, server: Server, token: str) -> None:
    class Lost(HTTPConnection):
        """Zabbix commits the import, but its response is lost."""

        def request(self, *arguments: Any, **options: Any) -> None:
            super().request(*arguments, **options)
            if "configuration.import" in arguments[2]:
                self.getresponse()
                raise TimeoutError

    import_earlier_version(zabbix)
    with pytest.raises(Unreachable):
        sync_templates(Zabbix("Zabbix", partial(Lost, "127.0.0.1", server.port, timeout=60), token))
    assert [sync_templates(zabbix), sync_templates(zabbix)] == [True, False]
    disabled = list_in_templates(server, "trigger", status=1) + list_in_templates(server, "triggerprototype", status=1)
    assert {name for _, name in disabled} == {*templates.MUTED_TRIGGERS}


@pytest.mark.parametrize("is_new", [False, True], ids=["upgrade", "new server"])
def test_simultaneous_imports_leave_each_check_once(
    platform: Platform, zabbix: Zabbix, server: Server, is_new: bool
) -> None:
    """A duplicate trigger would send each alert twice."""
    sync_templates(zabbix)
    expected = [list_in_templates(server, kind) for kind in ("item", "trigger")]
    if is_new:
        sync_hosts(platform, zabbix)
        ours = server.ask("template.get", filter={"host": [*templates.OWN_TEMPLATES]})
        server.ask("host.delete", *(one["hostid"] for one in server.ask("host.get", filter={"host": platform.name})))
        server.ask("template.delete", *(one["templateid"] for one in ours))
    else:
        import_earlier_version(zabbix)
    with ThreadPoolExecutor() as threads:
        for sync in [threads.submit(sync_templates, zabbix) for _ in range(2)]:
            sync.result()
    assert [list_in_templates(server, kind) for kind in ("item", "trigger")] == expected
    assert not sync_templates(zabbix)


def test_a_template_that_was_created_twice_leaves_no_vm_without_checks(
    platform: Platform, zabbix: Zabbix, server: Server
) -> None:
    """A job and zabbix-sync both set up a new monitor. The import fills only the older of two templates."""
    (ours,) = server.ask("template.get", filter={"host": templates.WEB}, selectTemplateGroups=["groupid"])
    (twin,) = server.ask("template.create", host="twin", groups=ours["templategroups"])["templateids"]
    server.sql("UPDATE hosts SET host = %s, uuid = %s WHERE hostid = %s", [(templates.WEB, ours["uuid"], twin)])
    vm = replace(WEB, name="shop-web-5")

    def find_host_with_checks() -> str:
        (item,) = server.ask("item.get", host=vm.name, filter={"key_": "thems.health"}, output=["hostid"])
        return str(item["hostid"])

    sync_hosts(platform, zabbix, vm)
    host = find_host_with_checks()
    server.ask("host.update", hostid=host, templates_clear=[{"templateid": ours["templateid"]}])
    server.ask("host.update", hostid=host, templates=[{"templateid": twin}])  # as an earlier version did
    assert [sync_templates(zabbix), sync_templates(zabbix)] == [True, False]
    assert str(sync_hosts(platform, zabbix, vm)) == "changed: shop-web-5"
    assert find_host_with_checks() == host
    sync_hosts(platform, zabbix)


def test_a_zabbix_that_lacks_a_template_gets_the_others(zabbix: Zabbix) -> None:
    there = [name for name in templates.STOCK_TEMPLATES if "PHP" not in name]
    zabbix.import_templates(templates.build_export(there))
    assert templates.compute_version(templates.build_export(there)) != templates.compute_version(
        templates.build_export()
    )
    zabbix.import_templates(templates.build_export())


def test_a_host_can_be_removed_while_it_is_the_only_one_in_a_maintenance_window(
    platform: Platform, zabbix: Zabbix, server: Server
) -> None:
    joins = replace(WEB, vmid=1105, name="shop-web-5")
    sync_hosts(platform, zabbix, WEB, joins)
    now = time.time()
    assert zabbix.start_maintenance(platform.name, ["shop-web-9"], now + 300) == "", "it has no host yet"
    work = zabbix.start_maintenance(platform.name, ["shop-web-1", "shop-web-9"], now + 300)
    assert zabbix.start_maintenance(platform.name, ["shop-web-1"], now + 150, work) == work, "it can be shortened"
    assert zabbix.start_maintenance(platform.name, ["shop-web-1"], now + 360, work) == work
    (known,) = server.ask("maintenance.get", maintenanceids=work, selectHosts=["host"])
    assert [host["host"] for host in known["hosts"]] == ["shop-web-1"]
    assert int(known["active_till"]) <= now + 360, "it expires"
    more = zabbix.start_maintenance(platform.name, ["shop-web-1", "shop-web-5"], now + 360, work)
    assert more != work, "a host added to an existing maintenance would be covered only from the next full minute"
    zabbix.end_maintenances(["", work, work, "999"])
    assert [one["maintenanceid"] for one in server.ask("maintenance.get")] == [more]

    assert str(sync_hosts(platform, zabbix)) == "removed: shop-web-1, shop-web-5"
    zabbix.delete_expired_maintenances(platform.name, now)
    assert server.ask("maintenance.get", countOutput=True) == "1"
    zabbix.delete_expired_maintenances(platform.name, now + 3600)
    assert server.ask("maintenance.get", countOutput=True) == "0"


def test_the_dashboard_is_replaced_only_when_its_definition_changes(
    platform: Platform, zabbix: Zabbix, server: Server
) -> None:
    def list_widgets() -> list[dict[str, str]]:
        return list(server.ask("dashboard.get", dashboardids=made, selectPages=["widgets"])[0]["pages"][0]["widgets"])

    made = zabbix.ensure_dashboard(dashboard.build_dashboard(platform))
    before = list_widgets()
    assert (zabbix.ensure_dashboard(dashboard.build_dashboard(platform)), list_widgets()) == (made, before)
    assert zabbix.ensure_dashboard(dashboard.build_dashboard(replace(platform, database=None))) == made
    assert len(list_widgets()) == len(before) - 3, "the Galera graphs are gone"


def test_an_account_with_the_wrong_groups_is_told_which(platform: Platform, zabbix: Zabbix, server: Server) -> None:
    assert [check.ok for check in check_account(platform, zabbix)] == [True, True]
    other = connect(server, server.create_admin("neighbour", ["neighbours"], readable=[templates.GROUP]))
    (group,) = other.find_groups("host", ["neighbours"]).values()
    other.call("host.create", {"host": "bakery", "groups": [{"groupid": group}]})
    with_chat = replace(platform, zabbix=ZabbixConfig("key", telegram=Telegram(token_file="token", chat=1)))
    groups, stock, hosts = (check.measured for check in check_account(with_chat, other) if not check.ok)
    assert groups.endswith("shop/planned work, Templates/thems-jobs.")
    assert "Linux by Zabbix agent active" in stock
    assert hosts == "The account sees 1 other host."
    with pytest.raises(StepFailed, match="no writable template group Templates/thems-jobs"):
        other.import_templates(templates.build_export())
    with pytest.raises(StepFailed, match="no writable host group shop, shop/web"):
        sync_hosts(platform, other, WEB)


def test_api_errors_and_outages_are_reported(zabbix: Zabbix, server: Server) -> None:
    with pytest.raises(StepFailed, match=r"host\.create"):
        zabbix.call("host.create", {"host": ""})
    unauthorized = Zabbix("Zabbix", partial(HTTPConnection, "127.0.0.1", server.port, timeout=60), "0" * 64)
    with pytest.raises(StepFailed, match=r"re-login|authori[sz]|token"):
        unauthorized.list_hosts("shop", [])
    with pytest.raises(StepFailed, match=r"Connection to Zabbix server .* failed\.$"):  # only the frontend runs
        zabbix.push("shop", [("thems[test]", "1")])
    server.stop("pages")
    with pytest.raises(Unreachable, match=r"no response to host\.get"):
        zabbix.list_hosts("shop", [])
