"""A new `zabbix.key_file` on the platform with everything on: it changes the jobs' token and every agent's PSK."""

import secrets
import time

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.monitored_shop import WatchedShop
from tests.support.waiting import eventually

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1800)]


def test_a_new_key_rings_nobody_and_loses_no_agent(full_shop: DatabaseShop) -> None:
    shop, began = WatchedShop(full_shop.layout, full_shop.client, full_shop.folder), time.time()
    shop.layout.zabbix_key.write_text(f"{secrets.token_urlsafe(24)}\n")
    print(run := full_shop.start("provision", "--yes").wait(1200))
    assert run.code == 0
    done_at, converged = time.time(), [step[1] for step in run.steps if step[0] == "converge"]
    assert converged[0] == shop.monitor.name
    assert {*converged} == {vm.name for vm in shop.vms() if "phase-serving" in vm.tags}
    eventually(lambda: all("thems.heal" in shop.values_since(vm, done_at) for vm in converged), "a silent agent", 300)
    shop.expect_no_ringing_alert(began)
