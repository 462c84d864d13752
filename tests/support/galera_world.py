"""A simulated platform with a Galera cluster. Run it under `unshare --net` with an empty folder and a proxy type.

Proxmox is the lab's API with fake guests. Three database nodes speak the MySQL protocol. A fake `ssh`, first on PATH,
responds like `thems-balancer` on two proxies. With proxysql, their admin interfaces are served instead, and ssh reports
only IP addresses. It reads one JSON change per line from stdin ({"member": 2, "status": {...}},
{"proxy": 1, "writer": ...}) and confirms each with a line.
"""

import json
import socket
import socketserver
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any

import yaml

from tests.support.fake_galera import Galera
from tests.support.fake_proxysql import ProxySqlServer, write_file
from tests.support.mysql_wire import open_wires
from thems_jobs import resources
from thems_jobs.core.facts import Phase, Stamp
from thems_jobs.core.machines.identity import build_tags, write_stamp
from thems_jobs.core.record import Lease, Record, write
from thems_jobs.lab.api import Latencies, NodeSpec, Settings, create_api_server
from thems_jobs.lab.client import RootClient
from thems_jobs.lab.hypervisor import FakeHypervisor
from thems_jobs.lab.layout import API_PORT, ROUTER_ADDRESS, LabLayout
from thems_jobs.lab.operator_setup import POOL, prepare_cluster
from thems_jobs.lab.secrets import make_certificates, make_ssh_key

NODES = ("pve1", "pve2", "pve3")
HOST_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ5M6k0r3C8O1FmM7J7c7l7yJYk3m0a0b0c0d0e0f0g0"
VIP = "10.77.0.20"

# Each proxy has a file with two lines: the exit code and the output. vrrp-state is the script of clients/keepalived.py.
SSH = """#!/bin/sh
case " $* " in *" vrrp-state "*) exec echo BACKUP ;; *" -O "*) exit 255 ;; esac
for file in '{answers}'/*; do
    case "$*" in *"@${{file##*/}}"*) {{ read -r code; cat; exit "$code"; }} <"$file" ;; esac
done
exit 255
"""


class World:
    """The fake database nodes and proxies."""

    def __init__(self, layout: LabLayout, proxy: str) -> None:
        self.proxy = proxy
        self.members = {f"shop-db-{n}": Galera(index=n - 1) for n in (1, 2, 3)}
        self.proxies = {name: self._picture(name) for name in ("shop-proxy-1", "shop-proxy-2")}
        self.answers = layout.directory / "answers"
        self.answers.mkdir()
        behind = {f"10.77.3.{10 + n}:3306": member for n, member in enumerate(self.members.values(), 1)}
        file = write_file(layout.directory / "proxysql.cnf", "correct horse")
        self.admins = [ProxySqlServer(behind, file=file), ProxySqlServer(behind, file=file)]
        for admin in self.admins:
            admin.fill(dict(zip(behind, self.members, strict=True)))
        for name in self.proxies:
            self.tell(name)

    def _picture(self, name: str) -> dict[str, Any]:
        listed = {f"shop-db-{n}": {"address": f"10.77.3.{10 + n}:3306", "weight": 100} for n in (1, 2, 3)}
        servers = {key: {**entry, "state": "up", "connections": 2} for key, entry in listed.items()}
        return {
            "servers": servers, "list": listed, "frontend": {"requests": 0, "5xx": 0, "cut": 0, "connections": 2},
            "generation": "1", "holds": [VIP] if name == "shop-proxy-1" else [], "haproxy": "running",
            "keepalived": "running", "order": list(listed), "writer": "shop-db-1", "pending": [],
        }  # fmt: skip

    def tell(self, name: str, code: int = 0) -> None:
        """Publish a proxy's current state to the fake ssh."""
        picture = self.proxies[name]
        if self.proxy == "proxysql":
            picture = [
                {"ifname": "eth0", "addr_info": [{"local": address} for address in ["10.1.1.1", *picture["holds"]]]}
            ]
        (self.answers / f"10.77.4.{10 + int(name[-1])}").write_text(f"{code}\n{json.dumps(picture)}")

    def change(self, order: dict[str, Any]) -> None:
        """Apply one change."""
        if name := order.pop("member", None):
            for field, value in order.items():
                seen = getattr(self.members[name], field)
                setattr(self.members[name], field, {**seen, **value} if isinstance(seen, dict) else value)
        elif name := order.pop("proxy", None):
            code = int(order.pop("code", 0))
            self.proxies[name] |= order
            self.tell(name, code)


def make_machine(client: RootClient, name: str, tier: str, vmid: int, node: str) -> None:
    stamp = Stamp("shop", name, vmid, tier, Phase.SERVING, converged="as it should be", host_key=HOST_KEY)
    config: dict[str, str | int] = {
        "vmid": vmid, "name": name, "pool": POOL, "memory": 256, "cores": 1, "tags": ";".join(build_tags(stamp)),
        "description": write_stamp(stamp), "scsi0": "shared:4", "net0": "virtio,bridge=vmbr0", "agent": 1,
    }  # fmt: skip
    client.await_task(client.call("POST", f"/nodes/{node}/qemu", **config))
    client.await_task(client.call("POST", f"/nodes/{node}/qemu/{vmid}/status/start"))


def write_lease(client: RootClient, work: str | None) -> None:
    """Give the lock to another run of this job, or to none."""
    lease = Lease("token", "anna", time.time() + 600, work=work) if work else None
    client.call("PUT", "/nodes/pve1/qemu/9000/config", description=write(Record(lease), "shop"))


def greet(address: str) -> None:
    """Serve an SSH banner on port 22 of an address."""

    class Greeting(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            self.request.sendall(b"SSH-2.0-fake\r\n")

    server = socketserver.ThreadingTCPServer((address, 22), Greeting)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()


def write_files(layout: LabLayout, proxy: str) -> None:
    """Write the platform file, its secrets, and the fake ssh."""
    platform = yaml.safe_load(resources.find_resource("platforms", "lab.yaml").read_text())
    platform["proxmox"]["nodes"] = list(NODES)
    platform["database"]["cluster"] |= {"sample_s": 0.3, "proxy": proxy, "proxysql_password_file": "database-password"}
    layout.platform.write_text(yaml.safe_dump(platform))
    for name in ("database-password", "shop-database-password", "database-ca.key", "shop-key"):
        (layout.directory / name).write_text("correct horse\n")
        (layout.directory / name).chmod(0o600)
    ssh = layout.directory / "bin" / "ssh"
    ssh.parent.mkdir()
    ssh.write_text(SSH.format(answers=str(layout.directory / "answers")))
    ssh.chmod(0o755)


def main() -> None:
    layout, proxy = LabLayout(Path(sys.argv[1])), sys.argv[2]
    for command in ("link set lo up", f"address add {ROUTER_ADDRESS}/32 dev lo", "route add local 10.77.0.0/16 dev lo"):
        subprocess.run(["ip", *command.split()], check=True)
    layout.state.mkdir(mode=0o700)
    make_certificates(layout, NODES)
    make_ssh_key(layout)
    write_files(layout, proxy)
    world = World(layout, proxy)
    server = create_api_server(
        layout.state, FakeHypervisor(), [socket.create_server((ROUTER_ADDRESS, API_PORT))], layout.certificate,
        layout.certificate_key, Latencies(),
        Settings(nodes=tuple(NodeSpec(node, memory_gib=64, cores=64) for node in NODES), images={}),
    )  # fmt: skip
    server.start()
    client = RootClient(layout, f"https://{ROUTER_ADDRESS}:{API_PORT}")
    prepare_cluster(client, layout, "pve1")
    for number in (1, 2, 3):
        make_machine(client, f"shop-db-{number}", "db", 1199 + number, f"pve{number}")
        greet(f"10.77.3.{10 + number}")
    for number in (1, 2):
        make_machine(client, f"shop-proxy-{number}", "proxy", 1299 + number, f"pve{number}")
        greet(f"10.77.4.{10 + number}")
    with open_wires(layout.directory) as wires:
        for number, member in enumerate(world.members.values(), 11):
            wires.serve(member.answer, dict.fromkeys(("thems", "shop"), "correct horse"), at=f"10.77.3.{number}:3306")
        for number, admin in enumerate(world.admins if proxy == "proxysql" else [], 11):
            wires.serve(admin.answer, {"thems": "correct horse"}, at=f"10.77.4.{number}:6032")
        print("ready", flush=True)
        for order in map(json.loads, sys.stdin):
            if "lease" in order:
                write_lease(client, order["lease"])
            world.change(order)
            print("done", flush=True)


if __name__ == "__main__":
    main()
