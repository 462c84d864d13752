"""An edge on an existing VM: provisioned, used while the origin is down, purged and upgraded."""

import http.client
import json
import socket
import ssl
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest
import trustme
import yaml

from tests.lab.real_lab import BASE_VMID, CACHE, Lab, Machine
from tests.lab.shop import BALANCERS, Shop
from tests.support.geoip_database import write_countries
from tests.support.waiting import eventually
from thems_jobs.config.platform_file import read_platform
from thems_jobs.lab.apt_repository import publish_backports
from thems_jobs.lab.first_day import BUILD, IMAGE
from thems_jobs.lab.hypervisor import HOST_KEY_PATH
from thems_jobs.lab.layout import ARCHIVE_PORT, ROUTER_ADDRESS
from thems_jobs.lab.zabbix_packages import fetch
from thems_jobs.netns import use_network

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]

NAME, PAGE = "shop.example.com", "/hats/"
POWERDNS = ("pdns-server", "pdns-backend-bind", "pdns-backend-geoip", "bind9-host", "python3-apt")
HERE, ELSEWHERE = "10.77.0.0/16", "192.0.2.0/24"  # client networks; the first is the lab's own


def create_hosts(shop: Shop, *names: str) -> list[Machine]:
    """Return running Debian hosts outside the platform. Unlike that of `init`, their image has a guest agent."""
    lab, url = Lab(shop.layout, shop.client), f"http://{ROUTER_ADDRESS}:{ARCHIVE_PORT}/cloud/{BUILD}/{IMAGE}"
    download = {"content": "import", "filename": "debian.qcow2", "url": url}
    lab.client.await_task(lab.client.call("POST", "/nodes/pve1/storage/local/download-url", **download))
    lab.create_base()
    return [lab.clone(BASE_VMID, name).boot() for name in names]


def with_edges(shop: Shop, edges: Sequence[Machine], authority: trustme.CA, folder: Path) -> Path:
    """Return a platform file with these edges, HTTPS and the page cache.

    GeoDNS on the edges resolves clients in the lab's network to the first edge.
    """
    authority.issue_cert(NAME).private_key_and_cert_chain_pem.write_to_path(str(folder / "certificate.pem"))
    authority.cert_pem.write_to_path(str(folder / "ca.pem"))
    path = shop.platform_with()
    document = yaml.safe_load(path.read_text())
    document["balancing"] |= {"https": {"certificate_file": str(folder / "certificate.pem")}, "page_cache_ttl_s": 2}
    document["shop"]["url"] = f"https://{NAME}"
    countries = write_countries(folder / "countries.mmdb", {HERE: "US", ELSEWHERE: "PL"})
    hosts = {
        edge.name: {"address": edge.address, "host_key": " ".join(edge.read(HOST_KEY_PATH).split()[:2])}
        for edge in edges
    }
    document["edges"] = {
        "hosts": hosts | {edges[0].name: {**hosts[edges[0].name], "countries": ["US"]}},
        "ca_file": str(folder / "ca.pem"), "cache_gib": 2,
        "dns": {"domain": "example.com", "geoip_file": str(countries)},
    }  # fmt: skip
    path.write_text(yaml.safe_dump(document))
    return path


def offer_powerdns(shop: Shop) -> None:
    """Publish PowerDNS in the lab's APT repository, the only one that lab VMs can reach."""
    root = Path((shop.layout.images / "debian" / "lower").read_text().splitlines()[-1])
    publish_backports(shop.layout.apt_repository, fetch(root, CACHE / f"powerdns-{root.name}", POWERDNS))


def led_to(shop: Shop, server: Machine, network: str) -> str:
    """Return the address that a name server gives a client in this network; "" if it does not respond."""
    question = ["dig", "+short", "+tries=1", "+time=2", f"@{server.address}", NAME, f"+subnet={network}"]
    with use_network(shop.layout.netns):
        answer = subprocess.run(question, capture_output=True, text=True, check=False)
    return "" if answer.returncode else answer.stdout.strip()


def visit(shop: Shop, edge: Machine, authority: trustme.CA, method: str = "GET") -> tuple[int, str]:
    """Request a page from an edge; return its status and cache status ("home" if it came from the origin)."""
    context = trusting(authority)
    client = http.client.HTTPConnection(edge.address, 443, timeout=20)
    with use_network(shop.layout.netns):
        client.sock = context.wrap_socket(socket.create_connection((edge.address, 443), 5), server_hostname=NAME)
    client.request(method, PAGE, headers={"Host": NAME})
    answer = client.getresponse()
    answer.read()
    client.close()
    return answer.status, answer.headers.get("X-Edge-Cache-Status", "home")


def trusting(authority: trustme.CA) -> ssl.SSLContext:
    context = ssl.create_default_context()
    authority.configure_trust(context)
    return context


def certificate_at(shop: Shop, edge: Machine, authority: trustme.CA) -> str:
    """Return the serial number of an edge's TLS certificate."""
    with use_network(shop.layout.netns), socket.create_connection((edge.address, 443), 5) as line:
        shown = trusting(authority).wrap_socket(line, server_hostname=NAME).getpeercert()
    return str(shown and shown["serialNumber"])


def test_an_edge_from_its_first_day_to_its_first_upgrade(shop: Shop, tmp_path: Path) -> None:
    authority, (edge, other) = trustme.CA(), create_hosts(shop, "edge-us", "edge-home")
    offer_powerdns(shop)
    platform = with_edges(shop, (edge, other), authority, tmp_path)
    assert f"{edge.name} is not configured yet" in shop.run("status", platform=platform).output
    shop.run("provision", "balancer", "edge", "--yes", platform=platform)
    assert "Nothing to do" in shop.run("provision", "edge", "--yes", platform=platform).said
    home = read_platform(platform).balancing.vip
    near = {HERE: edge.address, ELSEWHERE: home}
    for server in (edge, other):
        eventually(lambda s=server: {n: led_to(shop, s, n) for n in near} == near, "GeoDNS resolves differently", 30)
    eventually(lambda: visit(shop, edge, authority) == (200, "HIT"), "there is no cache hit", 30)
    assert visit(shop, edge, authority, "POST") == (200, "home")
    eventually(
        lambda: f"{edge.name} is serving; the origin" in shop.run("status", platform=platform).output, "home", 30
    )

    balancers = [vm for vm in shop.tier("balancer") if vm.name in BALANCERS]
    for vm in balancers:
        shop.fault(do="cut", vm=vm.vmid, cut=True)
    try:
        eventually(lambda: visit(shop, edge, authority, "POST")[0] == 503, "no 503 while the origin is down", 60)
        assert visit(shop, edge, authority)[0] == 200
        eventually(lambda: led_to(shop, edge, ELSEWHERE) != home, "DNS still resolves to the origin", 60)
    finally:
        for vm in balancers:
            shop.fault(do="cut", vm=vm.vmid, cut=False)
    eventually(lambda: visit(shop, edge, authority, "POST") == (200, "home"), "the origin is not used again", 60)

    told = json.loads(shop.run("purge", PAGE, "--yes", "--json", platform=platform, exit_code=5).output)
    assert {answer["who"] for answer in told} == {*BALANCERS, edge.name, other.name}, "a cache did not report"
    before = certificate_at(shop, edge, authority)
    authority.issue_cert(NAME).private_key_and_cert_chain_pem.write_to_path(str(tmp_path / "certificate.pem"))
    shop.run("provision", "balancer", "edge", "--yes", platform=platform)
    assert certificate_at(shop, edge, authority) != before
    edge.says("sudo apt-get update -q")
    shop.run("os-upgrade", "edge", "--yes", platform=platform)
    edge.says("sudo touch /run/reboot-required")  # as a run leaves it that is killed after the upgrade
    assert ("upgrade", edge.name) in shop.run("os-upgrade", "edge", "--yes", platform=platform).steps
    assert "reboot-required" not in edge.says("ls /run")
    assert visit(shop, edge, authority)[0] == 200

    document = yaml.safe_load(platform.read_text())
    document["edges"]["dns"] = None
    platform.write_text(yaml.safe_dump(document))
    edge.says("sudo mkdir /run/thems-pending")  # as an interrupted play leaves it
    shop.run("provision", "edge", "--yes", platform=platform)
    assert not led_to(shop, edge, HERE), "it still serves the zone"
    assert visit(shop, edge, authority)[0] == 200
