"""The firewall of every tier (who reaches what, lock-outs, reboots, foreign tables), PHP's sandbox, and SSH."""

import json
import shlex
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import replace

import jinja2
import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.shop import Vm
from tests.support.waiting import eventually
from thems_jobs import resources
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.firewall import render_rules
from thems_jobs.core.schema.firewall import ExtraPort, FirewallConfig
from thems_jobs.lab.errors import LabError
from thems_jobs.lab.layout import API_PORT, ARCHIVE_PORT
from thems_jobs.netns import use_network

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

CONTROL, OUTSIDER, PUBLIC = "10.77.0.1", "10.77.200.1", "203.0.113.7"
MAX_EXPOSURE = 3.0  # of systemd-analyze security, from 0 to 10
# Arguments: source IP ("": any), target, ports. Prints the open ports. A port that drops packets raises a timeout.
SCAN = """
import socket, sys
source, target, *ports = sys.argv[1:]
def is_open(port):
    try:
        socket.create_connection((target, port), 10, (source, 0) if source else None).close()
    except ConnectionRefusedError:
        return False
    return True
print([port for port in sorted(map(int, ports)) if is_open(port)])
"""


def list_listeners(shop: DatabaseShop, vm: Vm) -> set[str]:
    """Return the TCP ports on which a VM listens."""
    return {line.split()[3].rpartition(":")[2] for line in shop.ssh(vm, "ss -Hltn").splitlines()}


def run_on_host(shop: DatabaseShop, *command: str) -> str:
    """Run a command in the control node's network."""
    entered = ["nsenter", f"--net={shop.layout.netns}", *command]
    return subprocess.run(entered, stdout=subprocess.PIPE, text=True, check=True, timeout=60).stdout


def scan(shop: DatabaseShop, source: Vm | str, target: Vm, address: str = "") -> list[int]:
    """Return those of the target's listening ports that a VM, or an IP address of the lab's host, reaches."""
    rest = [address or target.address, *list_listeners(shop, target)]
    if isinstance(source, Vm):
        return list(json.loads(shop.ssh(source, shlex.join(["python3", "-c", SCAN, "", *rest]))))
    return list(json.loads(run_on_host(shop, "python3", "-c", SCAN, source, *rest)))


def load(shop: DatabaseShop, vm: Vm, tier: str, firewall: FirewallConfig) -> None:
    """Run the role's script with these settings. A playbook run would first bake the VM again, which takes long."""
    rules = render_rules(replace(read_platform(shop.layout.platform), firewall=firewall), tier)
    template = resources.find_resource("ansible", "roles", "base", "templates", "firewall.sh.j2").read_text()
    script = shop.folder / "firewall.sh"
    script.write_text(jinja2.Template(template).render(base_firewall_rules=rules))
    shop.ssh(vm, "sudo sh", given=script)


@pytest.fixture
def balancer(shop: DatabaseShop) -> Iterator[Vm]:
    """A load balancer whose rules are restored afterwards. Meanwhile, the lab's host also has an outsider's IP."""
    vm = shop.tier("balancer")[0]
    run_on_host(shop, "ip", "address", "add", f"{OUTSIDER}/32", "dev", "vmbr0")
    yield vm
    run_on_host(shop, "ip", "address", "delete", f"{OUTSIDER}/32", "dev", "vmbr0")
    load(shop, vm, "balancer", FirewallConfig())


def test_a_web_server_reaches_only_the_ports_that_the_shop_needs(shop: DatabaseShop) -> None:
    web = shop.tier("web")[0]
    targets = {tier: shop.tier(tier)[-1] for tier in ("balancer", "web", "proxy", "db")}
    with ThreadPoolExecutor(len(targets)) as pool:
        reached = dict(zip(targets, pool.map(lambda vm: scan(shop, web, vm), targets.values()), strict=True))
    assert reached == {"balancer": [80], "web": [], "proxy": [3306], "db": [3306, 9200]}
    assert scan(shop, targets["db"], shop.tier("db")[0]) == [3306, 4567, 9200]
    assert scan(shop, CONTROL, targets["db"]) == [22, 3306, 9200]

    link_local = shop.ssh(targets["db"], "ip -o -6 address show dev eth0 scope link").split()[3].partition("/")[0]
    assert scan(shop, web, targets["db"], f"{link_local}%eth0") == []
    assert f"{web.address} . 4567" in shop.ssh(targets["db"], "sudo nft list set inet thems rejected")


def test_an_outsider_reaches_only_the_shop_and_extra_ports(shop: DatabaseShop, balancer: Vm) -> None:
    assert read_platform(shop.layout.platform).firewall.control_networks == ("10.77.0.0/16",)
    assert scan(shop, OUTSIDER, balancer) == [22, 80, 8404]  # `init` admits the control node's subnet
    load(shop, balancer, "balancer", FirewallConfig((CONTROL,)))
    assert scan(shop, OUTSIDER, balancer) == [80]
    load(shop, balancer, "balancer", FirewallConfig((CONTROL,), (ExtraPort(8404, (OUTSIDER,)),)))
    assert scan(shop, OUTSIDER, balancer) == [80, 8404]


def test_rules_that_exclude_the_control_node_are_neither_loaded_nor_stored(shop: DatabaseShop, balancer: Vm) -> None:
    show = "sudo nft list set inet thems control; cat /etc/thems-firewall.nft*"
    before = shop.ssh(balancer, show)
    with pytest.raises(AssertionError, match=f"would lock out the control node, which connects from {CONTROL}"):
        load(shop, balancer, "balancer", FirewallConfig((OUTSIDER,)))
    assert shop.ssh(balancer, show) == before


def test_the_old_table_of_storage_vms_is_removed_and_foreign_tables_stay(shop: DatabaseShop, balancer: Vm) -> None:
    old = "echo 'table inet thems_store' > /etc/nftables.conf; nft -f /etc/nftables.conf; nft add table inet theirs"
    shop.ssh(balancer, shlex.join(["sudo", "sh", "-ec", old]))
    load(shop, balancer, "balancer", FirewallConfig())
    tables = shop.ssh(balancer, "sudo nft list tables; cat /etc/nftables.conf; sudo nft delete table inet theirs")
    assert {line.split()[2] for line in tables.splitlines() if line.startswith("table")} == {"thems", "theirs"}


@pytest.mark.nightly
def test_provision_reports_a_lock_out(shop: DatabaseShop) -> None:
    wrong = shop.platform_with({"firewall.control_networks": [OUTSIDER]})
    run = shop.start("provision", "balancer", "--yes", platform=wrong).wait()
    assert run.code != 0, run
    assert f"would lock out the control node, which connects from {CONTROL}" in run.said, run
    shop.run("provision", "balancer", "--yes")


@pytest.mark.nightly
def test_the_rules_return_after_a_reboot_and_after_debians_service_flushes_them(shop: DatabaseShop) -> None:
    web, vm = shop.tier("web")[0], shop.tier("balancer")[-1]
    for action in ("shutdown", "start"):
        shop.client.await_task(shop.client.call("POST", f"/nodes/{vm.node}/qemu/{vm.vmid}/status/{action}"))

    def is_closed() -> bool:
        with suppress(LabError):  # the guest agent has not started yet
            return scan(shop, web, vm) == [80]
        return False

    eventually(is_closed, "the rules are not loaded at boot", 60)
    for action in ("start", "reload", "restart", "stop"):
        shop.ssh(vm, f"sudo systemctl {action} nftables")
        eventually(is_closed, f"the rules are gone after a {action} of nftables.service", 30)


def scan_as_php(shop: DatabaseShop, address: str, *ports: int) -> list[int]:
    """Return those of the ports that PHP's account reaches."""
    command = ["sudo", "thems-sandbox", "shop", "python3", "-c", SCAN, "", address, *map(str, ports)]
    return list(json.loads(shop.ssh(shop.tier("web")[0], shlex.join(command))))


def test_php_reaches_the_internet_and_its_services_but_no_other_private_address(shop: DatabaseShop) -> None:
    web, platform = shop.tier("web")[0], read_platform(shop.layout.platform)
    assert platform.database
    assert platform.database.cluster
    assert scan_as_php(shop, CONTROL, API_PORT, ARCHIVE_PORT, 25) == [25]
    assert scan_as_php(shop, platform.database.cluster.vip, 3306) == [3306]
    assert scan_as_php(shop, platform.balancing.vip, 80) == [80]
    assert scan_as_php(shop, shop.tier("db")[0].address, 3306, 9200) == []
    assert f"{CONTROL} . {API_PORT}" in shop.ssh(web, "sudo nft list set inet thems php_rejected")
    with serving_publicly(shop) as port:
        assert scan_as_php(shop, PUBLIC, port) == [port]
    load(shop, web, "web", FirewallConfig(php_destinations=(f"{CONTROL}:{ARCHIVE_PORT}",)))
    assert scan_as_php(shop, CONTROL, API_PORT, ARCHIVE_PORT) == [ARCHIVE_PORT]


@contextmanager
def serving_publicly(shop: DatabaseShop) -> Iterator[int]:
    """Listen on a public IP address of the lab's router, and yield the port."""
    run_on_host(shop, "ip", "address", "add", f"{PUBLIC}/32", "dev", "vmbr0")
    with use_network(shop.layout.netns):
        server = socket.create_server((PUBLIC, 0))
    with server:
        yield server.getsockname()[1]


def test_php_is_sandboxed(shop: DatabaseShop) -> None:
    web = shop.tier("web")[0]
    for unit in ("shop-php@1", "php-fpm"):
        print(verdict := shop.ssh(web, f"systemd-analyze security {unit}").splitlines()[-1])
        assert float(verdict.partition(": ")[2].split()[0]) <= MAX_EXPOSURE
    for process in ("/proc/$(systemctl show --value -p MainPID shop-php@1)", "/proc/self"):
        prefix = "sudo thems-sandbox shop" if "self" in process else ""
        assert shop.ssh(web, f"{prefix} grep -E '^(NoNewPrivs|Seccomp):' {process}/status").split()[1::2] == ["1", "2"]


def test_the_sandbox_passes_arguments_and_exit_codes_and_ends_with_its_caller(shop: DatabaseShop) -> None:
    web, words = shop.tier("web")[0], ["$HOME", "${a} $$ %n", "", "a\n$\n", ";", "hunter2"]
    command = ["sudo", "thems-sandbox", "shop", "python3", "-c", "import sys; print(sys.argv[1:]); sys.exit(7)", *words]
    assert shop.ssh(web, f"{shlex.join(command)}; echo $?") == f"{words}\n7\n"
    assert "hunter2" not in shop.ssh(web, "sudo journalctl _PID=1")
    shop.ssh(web, "sudo timeout 3 thems-sandbox shop sleep 777 > /dev/null || true")
    eventually(lambda: not shop.ssh(web, "pgrep -xf '/usr/bin/sleep 777|sleep 777' || true"), "it still runs", 30)


def test_ssh_audit_finds_no_failure(shop: DatabaseShop) -> None:
    vm = shop.tier("db")[0]
    shop.ssh(vm, "sudo rm /etc/ssh/sshd_config.d/10-lab.conf && sudo systemctl restart ssh")  # it names algorithms too
    command = ["nsenter", f"--net={shop.layout.netns}", "ssh-audit", "--no-colors", vm.address]
    report = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120).stdout
    assert ("ssh-ed25519" in report, [line for line in report.splitlines() if "[fail]" in line]) == (True, [])
