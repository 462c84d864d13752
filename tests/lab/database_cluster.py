"""Database nodes and proxies in the lab, cloned directly and configured by their Ansible roles."""

import json
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pymysql

from tests.lab.orders import Orders, connect, writing
from tests.lab.real_lab import Lab, Machine
from tests.lab.shop import Shop
from tests.support.waiting import eventually
from thems_jobs.clients.ansible import Ansible
from thems_jobs.clients.ssh import Ssh
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.machines.identity import get_address
from thems_jobs.lab.hypervisor import HOST_KEY_PATH
from thems_jobs.ops.ansible_vars import collect_secrets, collect_variables, compute_tier_digest

NIL_UUID = "00000000-0000-0000-0000-000000000000"
JOIN_S = 60


@dataclass
class DatabaseCluster:
    """Database nodes and proxies. No Galera cluster runs before `begin`."""

    lab: Lab
    members: list[Machine]
    proxies: list[Machine]
    keys: dict[str, str]
    ssh: Ssh
    ansible: Ansible
    logs: Path

    def __post_init__(self) -> None:
        self.platform = read_platform(self.lab.layout.platform, {})

    # Setup

    @classmethod
    def make(cls, lab: Lab, logs: Path, members: int, proxies: int) -> "DatabaseCluster":
        """Return a cluster of new, running, unconfigured VMs."""
        ssh = Ssh("thems", lab.layout.ssh_key, logs)
        cluster = cls(lab, [], [], {}, ssh, Ansible(ssh, logs, 280), logs)
        cluster.members = cluster.new("db", [f"shop-db-{number + 1}" for number in range(members)])
        cluster.proxies = cluster.new("proxy", [f"shop-proxy-{number + 1}" for number in range(proxies)])
        return cluster

    def new(self, tier: str, names: Sequence[str]) -> list[Machine]:
        """Clone and boot VMs from a tier's template. They get the tier's addresses, which the firewall allows."""
        wanted = self.platform.tiers[tier].template.name
        vms = Shop(self.lab.layout, self.lab.client, self.logs).vms()
        template = next(vm for vm in vms if vm.template and vm.name == wanted)
        machines = [
            self.lab.clone(template.vmid, name, node=template.node, address=get_address(self.platform, name))
            for name in names
        ]
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(Machine.boot, machines))
        self.keys |= {machine.name: " ".join(machine.read(HOST_KEY_PATH).split()[:2]) for machine in machines}
        return machines

    def converge(self, tier: str, machines: Sequence[Machine]) -> None:
        """Configure VMs of a tier."""
        variables = {
            **collect_variables(self.platform, tier), **collect_secrets(self.platform, tier),
            "thems_roles_digest": compute_tier_digest(self.platform, tier),
        }  # fmt: skip
        variables["database_settings"] |= {"addresses": [machine.address for machine in self.members]}
        if tier == "proxy":
            variables["vrrp_machines"] = [machine.address for machine in self.proxies]
        hosts = {machine.name: (machine.address, self.keys[machine.name]) for machine in machines}
        errors = self.ansible.converge(hosts, variables)
        assert errors == {}, errors

    def converge_all(self) -> None:
        """Configure all VMs."""
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(self.converge, ("db", "proxy"), (self.members, self.proxies)))

    def begin(self) -> None:
        """Bootstrap the first node, join the others one at a time, and add all to the proxies."""
        first, *others = self.members
        self.galera(first, "bootstrap", "--uuid", NIL_UUID, "--seqno", "-1", "--absent", self.addresses(self.members))
        for number, machine in enumerate(others, 1):
            self.join(machine, self.members[:number], donor=self.members[number - 1])
        self.serve(self.members)

    def remove(self) -> None:
        """Remove all VMs."""
        self.ssh.close()
        for machine in (*self.members, *self.proxies):
            self.lab.remove(machine)

    # Database nodes

    def does(self, machine: Machine, command: str, code: int = 0) -> str:
        """Run a shell command as root on a VM, assert its exit code, and return its output."""
        answer = self.ssh.run(machine.address, ["sudo", "sh", "-c", command], timeout_s=120)
        assert answer.code == code, f"{machine.name}: {command}: {answer.code} {answer.error}{answer.output}"
        return answer.output

    def galera(self, machine: Machine, *arguments: str, code: int = 0) -> dict[str, Any]:
        """Run `thems-galera …` on a node; return its JSON."""
        answer = self.ssh.run(machine.address, ["sudo", "/usr/local/sbin/thems-galera", *arguments], timeout_s=120)
        assert answer.code == code, f"{machine.name}: {arguments}: {answer.code} {answer.error}{answer.output}"
        told: dict[str, Any] = json.loads(answer.output)
        return told

    @staticmethod
    def addresses(machines: Sequence[Machine]) -> str:
        """Return the VMs' addresses as thems-galera takes them."""
        return ",".join(machine.address for machine in machines)

    def join(self, machine: Machine, members: Sequence[Machine], donor: Machine) -> float:
        """Join a node to these members; return the seconds until it is synced."""
        began = time.monotonic()
        self.galera(machine, "join", "--donor", donor.name, "--members", self.addresses(members))
        eventually(lambda: self.synced(machine), f"{machine.name} does not join", JOIN_S)
        return time.monotonic() - began

    def synced(self, machine: Machine) -> bool:
        """Return whether a node passes its health check."""
        return self.check(machine) == "well"

    def check(self, machine: Machine) -> str:
        """Return the response of clustercheck on a node."""
        command = ["curl", "--silent", "--max-time", "3", "http://127.0.0.1:9200/"]
        return self.ssh.run(machine.address, command).output.strip()

    def size(self, machine: Machine) -> int:
        """Return the cluster size that a node reports."""
        return int(self.status(machine, "wsrep_cluster_size"))

    def status(self, machine: Machine, name: str) -> str:
        """Return one value of SHOW GLOBAL STATUS."""
        return self.does(machine, f"mariadb -BNe \"SHOW GLOBAL STATUS LIKE '{name}'\"").split()[1]

    def journal(self, machine: Machine) -> str:
        """Return what its database logged since it was last started."""
        return self.does(machine, "journalctl --unit mariadb --output cat _SYSTEMD_INVOCATION_ID="
                         "$(systemctl show --value --property InvocationID mariadb)")  # fmt: skip

    # Proxies

    def view(self, proxy: Machine) -> dict[str, Any]:
        """Return a proxy's state."""
        view: dict[str, Any] = json.loads(self.does(proxy, "thems-balancer show"))
        return view

    def views(self) -> list[dict[str, Any]]:
        """Return the state of all proxies."""
        with ThreadPoolExecutor(4) as pool:
            return list(pool.map(self.view, self.proxies))

    def apply(
        self, order: Sequence[Machine], drained: Sequence[Machine] = (), at: Sequence[Machine] | None = None
    ) -> None:
        """Set the backend order on the proxies `at` (default: all). Drained nodes get no sessions."""
        servers = {
            machine.name: {"address": f"{machine.address}:3306", "weight": 0 if machine in drained else 100}
            for machine in order
        }
        text = json.dumps({"servers": servers, "order": [machine.name for machine in order]})

        def change(proxy: Machine) -> None:
            command = ["sudo", "thems-balancer", "apply", "--expect", self.view(proxy)["generation"]]
            answer = self.ssh.run(proxy.address, command, text, timeout_s=60)
            assert answer.code == 0, answer

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(change, self.proxies if at is None else at))

    def serve(self, order: Sequence[Machine]) -> None:
        """Set the backend order and wait until both proxies have all nodes up and the first as writer."""
        self.apply(order)
        self.expect_writer(order[0], [machine.name for machine in order])

    def expect_writer(self, writer: Machine, up: Sequence[str] = ()) -> None:
        """Wait until both proxies have this writer, and these VMs up."""

        def agreed() -> bool:
            views = self.views()
            seen = [(view["writer"], *(view["servers"][name]["state"] for name in up)) for view in views]
            assert set(seen) == {(writer.name, *("up" for _ in up))}, seen
            return True

        eventually(agreed, f"{writer.name} is not the writer of both proxies", 20)

    def holders(self) -> list[str]:
        """Return the proxies that hold the VIP."""
        views = dict(zip([proxy.name for proxy in self.proxies], self.views(), strict=True))
        return [name for name, view in views.items() if self.lab.layout.database_vip in view["holds"]]

    # The shop

    def connect(self, address: str = "", user: str = "shop") -> "pymysql.Connection[Any]":
        """Log in to the database as the shop, or as the jobs."""
        return connect(self.lab.layout, address, user)

    def orders(self, sessions: int = 4) -> AbstractContextManager[Orders]:
        """Write orders through the VIP in parallel sessions until the block ends."""
        return writing(self.lab.layout, sessions)
