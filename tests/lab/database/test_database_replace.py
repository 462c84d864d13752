"""Database nodes are replaced and rebooted while orders are written."""

from datetime import datetime

import pytest

from tests.lab import percona
from tests.lab.database_shop import DatabaseShop
from tests.lab.orders import connect, writing
from tests.lab.shop import later
from tests.lab.turns import in_turn
from tests.support.waiting import eventually

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]


def test_a_new_cluster_is_healthy(shop: DatabaseShop) -> None:
    assert shop.members() == ["shop-db-1", "shop-db-2", "shop-db-3"]
    shop.health()


@in_turn("the writer is replaced")
def test_the_writer_is_replaced_after_a_switchover(shop: DatabaseShop) -> None:
    with writing(shop.layout) as orders:
        run = shop.run("provision", "--replace", "shop-db-1", "--yes")
    assert "shop-db-1" not in shop.members()
    assert len(shop.members()) == 3
    assert run.steps.index(("serve", "shop-db-4")) < run.steps.index(("drain", "shop-db-1"))
    step = next(step for step in run.report["steps"] if step["key"] == "drain shop-db-1")
    began, ended = (datetime.fromisoformat(step[key]).timestamp() for key in ("started_at", "ended_at"))
    early = [at for at in orders.refused_at if not began - 1 <= at <= ended + 1]
    print(f"writer replaced: {orders.longest_gap_s:.2f} s without an acknowledged order; the report: {step['message']}")
    assert "writes were interrupted for" in step["message"], "the report does not state the write interruption"
    assert not early, f"orders were refused outside the switchover: {orders.refused[:3]}"
    for vm in shop.tier("db"):
        orders.expect_all_at(vm)
    shop.health()
    # The SST donor skipped MariaDB's fixed ten-second wait.
    logs = [shop.ssh(vm, "sudo journalctl --identifier=-wsrep-sst-donor") for vm in shop.tier("db")]
    assert percona.IS_SELECTED or any("Retrying until the joiner listens" in log for log in logs)


@pytest.mark.nightly
def test_after_a_replacement_a_member_that_reboots_finds_the_others_by_itself(shop: DatabaseShop) -> None:
    """The previous test removed the first member, which all others originally joined."""
    vm = next(vm for vm in shop.tier("db") if vm.name == "shop-db-2")
    path = f"/nodes/{vm.node}/qemu/{vm.vmid}/status"

    def well() -> bool:
        return shop.start("galera-health").wait().code == 0

    with writing(shop.layout) as orders:
        shop.fault(do="kill", vm=vm.vmid)
        eventually(lambda: shop.client.call("GET", f"{path}/current")["status"] == "stopped", "it still runs", 20)
        orders.wait_for_more()
        shop.client.await_task(shop.client.call("POST", f"{path}/start"))
        eventually(well, f"{vm.name} does not come back", 90)
    print(f"member rebooted: longest time without an acknowledged order {orders.longest_gap_s:.2f} s")
    for vm in shop.tier("db"):
        orders.expect_all_at(vm)


def test_gates_refuse_database_changes_and_name_the_cause(shop: DatabaseShop) -> None:
    member = shop.tier("db")[-1]
    with connect(shop.layout, member.address, "thems") as connection, connection.cursor() as cursor:
        cursor.execute("SET GLOBAL wsrep_desync = ON")
        run = shop.run("scale", "--tier", "db=5", "--event", "test", "--until", later(4), "--yes", exit_code=4)
        cursor.execute("SET GLOBAL wsrep_desync = OFF")
    found = {(refusal["reference"], refusal["subject"]) for refusal in run.report["refusals"]}
    assert ("galera-maintenance", member.name) in found, run
    assert not run.steps
