"""A stuck database node does not stop the orders: it is fenced after a minute and rejoins by IST, if that is safe."""

import re
import shlex
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.orders import connect, writing
from tests.lab.shop import Vm
from tests.support.waiting import eventually

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]

DECIDED_S = 180  # a minute of failed checks, on two busy cores
SERVER = "$(systemctl show --value --property MainPID mariadb)"
FREEZE = f"kill -STOP {SERVER}"
# The appliers wait for this lock, as they do for a careless dump. The member stays Synced.
STOP_APPLIERS = 'systemd-run --unit lock-orders --collect mariadb -e "LOCK TABLES shop.orders WRITE; DO SLEEP(600)"'
RELEASE = "systemctl stop lock-orders; systemctl kill --signal CONT mariadb; true"


def run(shop: DatabaseShop, vm: Vm, command: str) -> str:
    return shop.ssh(vm, "sudo", "sh", "-c", shlex.quote(command)).strip()


def check(shop: DatabaseShop, vm: Vm, path: str = "/") -> str:
    return run(shop, vm, f"curl --silent http://127.0.0.1:9200{path}")


def read_journal(shop: DatabaseShop, vm: Vm, unit: str) -> str:
    """Return what a service has logged since its last start."""
    invocation = f"$(systemctl show --value --property InvocationID {unit})"
    return run(shop, vm, f"journalctl --output cat _SYSTEMD_INVOCATION_ID={invocation}")


@pytest.fixture
def readers(shop: DatabaseShop) -> Iterator[list[Vm]]:
    """The two members that are not the writer. They have not been fenced recently."""
    with writing(shop.layout), connect(shop.layout) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT @@wsrep_node_name")
        found = [vm for ((writer,),) in [cursor.fetchall()] for vm in shop.tier("db") if vm.name != writer]
    for vm in found:
        run(shop, vm, "systemctl restart clustercheck")
        eventually(lambda vm=vm: check(shop, vm, "/reader") == "reader", f"{vm.name} serves no reads", 60)
    yield found
    for vm in found:
        run(shop, vm, RELEASE)
    eventually(lambda: {check(shop, vm) for vm in found} == {"well"}, "the members do not recover", DECIDED_S)


@pytest.mark.parametrize(
    ("fault", "reason"),
    [(FREEZE, "the database does not respond"), (STOP_APPLIERS, "replication lags")],
    ids=["frozen", "stuck appliers"],
)
def test_a_stuck_member_is_fenced_and_rejoins_by_ist(
    shop: DatabaseShop, readers: list[Vm], fault: str, reason: str
) -> None:
    stuck = readers[0]
    with writing(shop.layout) as orders:
        run(shop, stuck, fault)
        eventually(lambda: reason in check(shop, stuck), "the health check does not notice", 60)
        orders.wait_for_more()
        assert read_journal(shop, stuck, "clustercheck") == ""  # the orders did not have to wait for the fencing
        said = eventually(lambda: read_journal(shop, stuck, "clustercheck"), "it is not fenced", DECIDED_S)
        assert said.startswith(f"fenced this member, because {reason}")
        eventually(lambda: check(shop, stuck, "/reader") == "reader", "it does not come back", DECIDED_S)
    print(f"{len(orders.acknowledged)} orders; at most {orders.longest_gap_s:.1f} s without one")
    assert re.search(r"Receiving IST: \d+ writesets", read_journal(shop, stuck, "mariadb"))
    assert "Waiting for SST streaming" not in read_journal(shop, stuck, "mariadb")
    orders.expect_all_at(stuck)


def test_no_member_is_fenced_if_that_would_lose_quorum(shop: DatabaseShop, readers: list[Vm]) -> None:
    servers = [run(shop, vm, f"echo {SERVER}") for vm in readers]
    with writing(shop.layout) as orders:
        for vm in readers:
            run(shop, vm, STOP_APPLIERS)
        for vm in readers:
            said = eventually(lambda vm=vm: read_journal(shop, vm, "clustercheck"), "no decision", DECIDED_S)
            assert re.match("not fencing this member, although replication lags .* a quorum needs 2", said), said
        orders.wait_for_more()
        for vm in readers:
            run(shop, vm, RELEASE)
        eventually(lambda: {check(shop, vm) for vm in readers} == {"well"}, "they do not catch up", DECIDED_S)
    print(f"{len(orders.acknowledged)} orders; at most {orders.longest_gap_s:.1f} s without one")
    assert [run(shop, vm, f"echo {SERVER}") for vm in readers] == servers
    for vm in readers:
        orders.expect_all_at(vm)


def test_a_joiner_loads_the_pages_that_its_donor_had_in_memory(shop: DatabaseShop, readers: list[Vm]) -> None:
    joiner, donor = readers
    run(shop, donor, "rm -f /var/lib/mysql/ib_buffer_pool; systemctl start thems-buffer-pool-dump")
    eventually(
        lambda: run(shop, donor, "find /var/lib/mysql -name ib_buffer_pool"), "the donor saves no list of pages", 30
    )
    run(shop, joiner, "thems-galera leave && find /var/lib/mysql -mindepth 1 -delete")
    run(shop, joiner, f"thems-galera join --donor {donor.name} --members {donor.address}")
    eventually(lambda: check(shop, joiner, "/reader") == "reader", "it serves no reads", DECIDED_S)
    assert "Buffer pool(s) load completed" in read_journal(shop, joiner, "mariadb")


def test_no_connection_hangs_when_the_writer_crashes(shop: DatabaseShop, readers: list[Vm]) -> None:
    """Each connection through the virtual IP gets a greeting or is closed. PHP would wait for either without limit."""
    (writer,) = [vm for vm in shop.tier("db") if vm.name not in {reader.name for reader in readers}]
    probe = f"timeout 30 bash -c 'read -r -N 1 </dev/tcp/{shop.layout.database_vip}/3306' 2>/dev/null; echo $?"
    with ThreadPoolExecutor(1) as pool:
        probing = pool.submit(
            run, shop, shop.tier("web")[0], f"for _ in $(seq 100); do ({probe}) & sleep 0.1; done; wait"
        )
        run(shop, writer, f"sleep 2; kill -KILL {SERVER}")
        codes = Counter(probing.result().split())
    assert codes.keys() == {"0", "1"}, codes  # 124 is a timeout
    eventually(lambda: check(shop, writer) == "well", "it does not come back", DECIDED_S)
