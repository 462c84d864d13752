"""The platform behind a real ProxySQL: make test-proxysql."""

import secrets
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pymysql
import pytest

from tests.lab import proxysql
from tests.lab.database_shop import DatabaseShop
from tests.lab.orders import connect, find_writer, writing
from tests.lab.shop import Vm
from tests.lab.wordpress_shop import Browser, shopping, told_of
from tests.support.waiting import eventually
from thems_jobs.core.roles.database.proxysql_version import describe_vulnerabilities

pytestmark = [
    pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900),
    pytest.mark.skipif(not proxysql.PACKAGE, reason="needs a ProxySQL package: make test-proxysql"),
]  # fmt: skip


def await_health(shop: DatabaseShop) -> None:
    def is_healthy() -> bool:
        run = shop.start("galera-health").wait()
        assert run.code == 0, run
        return True

    eventually(is_healthy, "the cluster does not recover", 180)


def find_vip_holder(shop: DatabaseShop) -> Vm:
    (holder,) = [vm for vm in shop.tier("proxy") if f" {shop.layout.database_vip}/" in shop.ssh(vm, "ip -4 address")]
    return holder


def find_writer_vm(shop: DatabaseShop) -> Vm:
    name = find_writer(shop.layout)
    return next(vm for vm in shop.tier("db") if vm.name == name)


@contextmanager
def reject_queries(shop: DatabaseShop, *members: Vm) -> Iterator[None]:
    """Take members out of service, as a drain does."""
    try:
        for vm in members:
            shop.ssh(vm, "sudo mariadb --execute 'SET GLOBAL wsrep_reject_queries = ALL'")
        yield
    finally:
        for vm in members:
            shop.ssh(vm, "sudo mariadb --execute 'SET GLOBAL wsrep_reject_queries = NONE'")
    await_health(shop)


def test_status_and_doctor_warn_only_about_a_vulnerable_version(shop: DatabaseShop) -> None:
    vm = shop.tier("proxy")[0]
    print(version := shop.ssh(vm, "proxysql --version 2>&1"))
    for command in ("status", "doctor"):
        run = shop.run(command)
        assert ("lacks the fix" in " ".join(run.said.split())) == bool(describe_vulnerabilities(vm.name, version)), run


@pytest.mark.parametrize("find_victim", [find_writer_vm, find_vip_holder])
def test_no_order_is_lost_when_a_vm_loses_power(shop: DatabaseShop, find_victim: Callable[[DatabaseShop], Vm]) -> None:
    vm = find_victim(shop)
    path = f"/nodes/{vm.node}/qemu/{vm.vmid}/status"
    with writing(shop.layout) as orders:
        shop.fault(do="kill", vm=vm.vmid)
        eventually(lambda: shop.client.call("GET", f"{path}/current")["status"] == "stopped", "it still runs", 20)
        orders.wait_for_more()
        shop.client.await_task(shop.client.call("POST", f"{path}/start"))
        await_health(shop)
    print(f"{vm.name} killed: {orders.longest_gap_s:.2f} s without an order; refused: {Counter(orders.refused)}")
    for member in shop.tier("db"):
        orders.expect_all_at(member)


def test_the_proxy_with_the_vip_is_replaced_under_orders(shop: DatabaseShop) -> None:
    old, writer = find_vip_holder(shop), find_writer(shop.layout)
    with writing(shop.layout) as orders:
        shop.run("provision", "--replace", old.name, "--yes")
    print(f"{old.name} replaced: {orders.longest_gap_s:.2f} s without an order; refused: {Counter(orders.refused)}")
    assert old.name not in {vm.name for vm in shop.tier("proxy")}
    assert find_writer(shop.layout) == writer
    orders.expect_all_at(shop.tier("db")[0])
    shop.health()


def test_a_pinned_session_is_killed_when_the_writer_changes(shop: DatabaseShop) -> None:
    """A returning writer takes over again. Sessions with state would go on writing to the other member."""
    preferred, session = find_writer_vm(shop), None

    def is_killed() -> bool:
        assert session
        try:
            session.query("SELECT @pinned")
        except pymysql.OperationalError:
            return True
        return False

    with reject_queries(shop, preferred):
        eventually(lambda: shop.start("galera-health").wait().code and find_writer(shop.layout), "no failover", 60)
        session = connect(shop.layout)
        session.query("SELECT @pinned := 1")
    eventually(is_killed, "the session stays on the former writer", 30)
    assert find_writer(shop.layout) == preferred.name


def test_all_database_passwords_are_rotated_under_orders(installed: DatabaseShop) -> None:
    shop = installed
    with shopping(shop):
        for path in (*shop.layout.database_passwords, shop.layout.directory / proxysql.PASSWORD_FILE):
            path.write_text(f"{secrets.token_urlsafe(24)}\n")
        run = shop.run("provision", "--yes")
    assert "revoke-password" in [action for action, _ in run.steps], run
    assert "Nothing to do" in shop.run("provision", "--yes").said
    shop.health()


def test_without_a_writer_the_shop_shows_a_database_error(installed: DatabaseShop) -> None:
    """ProxySQL still accepts logins."""
    shop = installed
    with reject_queries(shop, *shop.tier("db")):
        eventually(lambda: told_of(shop, shop.tier("web")[0])["database"] != "answers", "healthz does not notice", 30)
        assert Browser(shop).visit("GET", "/").status_code == 500
