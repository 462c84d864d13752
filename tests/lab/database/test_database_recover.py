"""All three members lose power while orders are written; `galera-recover` bootstraps the cluster again."""

import json
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

import pytest

from tests.lab.database_cluster import DatabaseCluster
from tests.lab.database_shop import DatabaseShop
from tests.lab.orders import Orders
from tests.lab.real_lab import Lab, Machine
from tests.lab.shop import Run, Shop
from tests.support.waiting import eventually
from thems_jobs.clients.ansible import Ansible
from thems_jobs.clients.ssh import Ssh
from thems_jobs.lab.hypervisor import HOST_KEY_PATH
from thems_jobs.netns import use_network

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]

GIVES_UP_S = 120  # a booting database waits 30 s for other members, then reads its log


@dataclass
class Crashing:
    """A provisioned database tier that can be powered off."""

    shop: Shop
    cluster: DatabaseCluster

    def vms(self) -> dict[str, str]:
        """Return the API path of each database node, by name."""
        return {vm.name: f"/nodes/{vm.node}/qemu/{vm.vmid}" for vm in self.shop.tier("db")}

    def crash(self) -> Orders:
        """Cut all members' power while orders are written; return the orders."""
        with use_network(self.shop.layout.netns), self.cluster.orders() as orders, ThreadPoolExecutor(3) as pool:
            list(pool.map(lambda machine: self.shop.fault(do="kill", vm=machine.vmid), self.cluster.members))
            orders.done.set()
        eventually(lambda: set(map(self.power, self.vms().values())) == {"stopped"}, "one still runs", 20)
        return orders

    def power(self, path: str) -> str:
        """Return running or stopped."""
        return str(self.shop.client.call("GET", f"{path}/status/current")["status"])

    def switch_on(self, *names: str) -> None:
        """Power VMs on."""
        for name in names:
            self.shop.client.await_task(self.shop.client.call("POST", f"{self.vms()[name]}/status/start"))

    def recover(self, *arguments: str, exit_code: int) -> Run:
        """Run galera-recover and assert its exit code."""
        return self.shop.run("galera-recover", *arguments, exit_code=exit_code)

    def refusals(self, *arguments: str) -> dict[str, Any]:
        """Run galera-recover, assert that it refuses, and return its JSON."""
        told: dict[str, Any] = json.loads(self.recover(*arguments, "--json", exit_code=4).output)
        return told

    def newest(self) -> str:
        """Wait until all positions are readable; return the node with the newest data."""
        found: dict[str, Any] = {}

        def all_read() -> bool:
            found.update(self.refusals())
            return {refusal["reference"] for refusal in found["refusals"]} == {"recovery-not-confirmed"}

        eventually(all_read, "the databases cannot be read", GIVES_UP_S)
        return str(found["plan"]["changes"][0]["machine"])

    def expect_all(self, orders: Orders) -> None:
        """Assert that every member has all acknowledged orders and that the cluster is healthy."""
        with use_network(self.shop.layout.netns):
            for machine in self.cluster.members:
                orders.expect_all_at(machine)
        self.shop.run("galera-health")


@pytest.fixture(scope="module")
def tier(database_shop: DatabaseShop, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Crashing]:
    """Three members and two proxies, provisioned."""
    folder, shop = tmp_path_factory.mktemp("recover"), database_shop
    lab = Lab(shop.layout, shop.client)
    ssh = Ssh("thems", lab.layout.ssh_key, folder)
    keys = dict[str, str]()
    members = list[Machine]()
    for vm in shop.tier("db"):
        key = lab.client.call("GET", f"/nodes/{vm.node}/qemu/{vm.vmid}/agent/file-read", file=HOST_KEY_PATH)
        keys[vm.address] = " ".join(key["content"].split()[:2])
        members.append(Machine(lab, vm.vmid, vm.name, vm.address))
    ssh.trust_host_keys(keys)
    yield Crashing(shop, DatabaseCluster(lab, members, [], keys, ssh, Ansible(ssh, folder, 280), folder))
    ssh.close()


def test_a_full_crash_is_recovered_by_name_and_without_losing_an_order(tier: Crashing) -> None:
    names = [machine.name for machine in tier.cluster.members]
    orders = tier.crash()
    dark = tier.refusals("--bootstrap", names[0], "--yes")["refusals"]
    assert {(r["reference"], r["subject"]) for r in dark} >= {("recovery-unreadable", name) for name in names}, dark
    tier.switch_on(*names[:2])
    left = {r["subject"] for r in tier.refusals("--bootstrap", names[0], "--yes")["refusals"]}
    assert names[2] in left, "a VM that is switched off was not named"
    started = tier.recover("--yes", exit_code=6)
    assert (("start", names[2]) in started.steps, "recovery-" in started.said) == (True, True), started
    newest = tier.newest()
    wrong = next(name for name in names if name != newest)
    refused = tier.refusals("--bootstrap", wrong, "--yes")
    assert [r["reference"] for r in refused["refusals"]] == ["recovery-not-confirmed"], refused
    assert newest in refused["refusals"][0]["measured"]
    began = time.monotonic()
    run = tier.recover("--bootstrap", newest, "--yes", exit_code=0)
    took = time.monotonic() - began
    print(f"full-crash recovery of three members: {took:.1f} s; {len(orders.acknowledged)} orders\n{run.said}")
    done = [key for key in run.steps if key[0] in ("forbid-bootstrap", "bootstrap", "join", "await-sync")]
    others = [name for name in names if name != newest]
    assert sorted(done[:2]) == [("forbid-bootstrap", name) for name in others], done
    assert done[2] == ("bootstrap", newest)
    assert [action for action, _ in done[3:]] == ["join", "await-sync", "join", "await-sync"], done
    tier.expect_all(orders)


@pytest.mark.parametrize("until", ["forbid-bootstrap", "bootstrap", "await-sync"])
def test_a_killed_recovery_is_finished_by_the_same_command(tier: Crashing, until: str) -> None:
    orders = tier.crash()
    tier.switch_on(*(machine.name for machine in tier.cluster.members))
    newest = tier.newest()

    def kill(run: Run) -> None:
        if run.steps[-1][0] == until:
            run.send(signal.SIGKILL)

    wish = ("galera-recover", "--bootstrap", newest, "--yes")
    killed = tier.shop.start(*wish, on_step=kill)
    assert killed.wait().code == -signal.SIGKILL, killed

    def finished() -> bool:
        run = tier.shop.start(*wish).wait()
        assert run.code == 0, run
        return True

    eventually(finished, "running it again does not finish it", 90)
    tier.expect_all(orders)
