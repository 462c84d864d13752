"""GeoDNS: a real PowerDNS with the role's zone, real edges and a real origin."""

import socket
import ssl
import subprocess
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import pytest
import trustme

from tests.support.balancer_lab import render, role_defaults
from tests.support.edge_lab import Edge
from tests.support.geoip_database import write_countries
from tests.support.page_cache_lab import SHOP, Front, Web, start
from tests.support.ports import free_port
from tests.support.waiting import eventually

HOME, AMERICA, BRAZIL, SERVER = "127.0.0.30", "127.0.0.31", "127.0.0.32", "127.0.0.33"
AN_AMERICAN, A_CANADIAN, A_BRAZILIAN, A_POLE = "127.1.1.9", "127.1.2.9", "127.1.3.9", "127.1.4.9"
FROM_NOWHERE = "127.1.9.9"  # not in the GeoIP database
NEAR = {AMERICA: ["US", "CA"], BRAZIL: ["BR"]}


class NameServer:
    """PowerDNS on an edge. `near` maps the IP address of each edge to the countries it serves."""

    def __init__(self, folder: Path, port: int, near: dict[str, list[str]]) -> None:
        (folder / "run").mkdir(exist_ok=True)
        self.port = free_port()
        countries = {f"127.1.{number}.0/24": country for number, country in enumerate(("US", "CA", "BR", "PL"), 1)}
        write_countries(folder / "countries.mmdb", countries)
        given = {
            **role_defaults("edge"), "edge_zones": [SHOP, f"static.{SHOP}"], "edge_names": [SHOP],
            "edge_countries": near,
            "edge_servers": ["us.example.com", "br.example.com"],
            "edge_origin": f"{HOME}:{port}", "edge_https_port": port,
            "edge_dns": str(folder), "edge_dns_run": str(folder / "run"), "edge_dns_port": self.port,
            "edge_addresses": [SERVER],
        }  # fmt: skip
        for name in ("pdns.conf", "named.conf", "shop.zone"):
            (folder / name).write_text(render("edge", f"{name}.j2", given))
        with (folder / "pdns.conf").open("a") as settings:
            settings.write("lua-health-checks-interval=1\n")
        options = ("--guardian=no", "--daemon=no", "--disable-syslog", "--write-pid=no")
        self.process = subprocess.Popen(["/usr/sbin/pdns_server", f"--config-dir={folder}", *options])
        eventually(lambda: self.ask(A_POLE), "PowerDNS does not respond", 20)

    def ask(self, visitor: str, name: str = SHOP, *more: str) -> list[str]:
        """Return the DNS answer for a client at this IP address."""
        question = ["dig", "+short", "+tries=1", "+time=1", f"-b{visitor}", f"-p{self.port}", f"@{SERVER}", name, *more]
        answer = subprocess.run(question, capture_output=True, text=True, check=False)
        return [] if answer.returncode else answer.stdout.splitlines()

    def leads(self, *visitors: str) -> list[str]:
        return [address for visitor in visitors for address in self.ask(visitor)]

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(10)


@pytest.fixture
def port() -> int:
    """The HTTPS port that the origin and all edges share."""
    return free_port()


@pytest.fixture
def home(tmp_path: Path, port: int) -> Iterator[tuple[Front, trustme.CA]]:
    authority, web = trustme.CA(), Web()
    (tmp_path / "certificates").mkdir()
    (tmp_path / "home").mkdir()
    authority.issue_cert(SHOP).private_key_and_cert_chain_pem.write_to_path(tmp_path / "certificates" / "shop.pem")
    front = start(
        tmp_path / "home", HOME, free_port(), balancer_https_port=port,
        balancer_certificates=str(tmp_path / "certificates"), balancer_trusted_proxies=["127.0.0.0/24"],
    )  # fmt: skip
    front.balancer.put_up({"web-1": (web.address, 100)})
    yield front, authority
    front.stop()
    web.server.shutdown()


@pytest.fixture
def edges(tmp_path: Path, port: int, home: tuple[Front, trustme.CA]) -> Iterator[Sequence[Edge]]:
    edges = [
        Edge(tmp_path / name, f"{HOME}:{port}", home[1], address, edge_https_port=f"{address}:{port}")
        for name, address in (("us", AMERICA), ("br", BRAZIL))
    ]
    yield edges
    for edge in edges:
        edge.stop()


def test_each_client_resolves_to_the_nearest_healthy_host(
    tmp_path: Path, port: int, home: tuple[Front, trustme.CA], edges: Sequence[Edge]
) -> None:
    server, all_of_them = NameServer(tmp_path, port, NEAR), (AN_AMERICAN, A_CANADIAN, A_BRAZILIAN, A_POLE)
    try:
        near = [AMERICA, AMERICA, BRAZIL, HOME]
        eventually(lambda: server.leads(*all_of_them) == near, "not all clients get the nearest host", 20)
        assert server.ask(A_BRAZILIAN, f"static.{SHOP}") == [BRAZIL]
        assert {*server.ask(A_POLE, SHOP, "NS")} == {"us.example.com.", "br.example.com."}
        from_elsewhere = server.ask(A_POLE, SHOP, "+subnet=127.1.3.0/24", "+noshort", "+comments")
        assert [line for line in from_elsewhere if "CLIENT-SUBNET" in line and "/24/24" in line], from_elsewhere

        edges[0].processes[0].terminate()
        eventually(lambda: server.leads(*all_of_them) == [HOME, HOME, BRAZIL, HOME], "a dead edge still resolves", 30)
        home[0].balancer.stop()
        eventually(lambda: server.leads(*all_of_them) == [BRAZIL] * 4, "a dead origin still resolves", 30)
        home[0].balancer.start()
        eventually(lambda: server.ask(A_POLE) == [HOME], "the restarted origin does not resolve", 30)
    finally:
        server.stop()
    server = NameServer(tmp_path, port, {BRAZIL: []})  # one edge has no countries; the other was removed
    try:
        eventually(lambda: server.leads(*all_of_them, FROM_NOWHERE) == [HOME] * 5, "an unused edge resolves", 20)
    finally:
        server.stop()


def test_an_edge_failure_under_load_affects_only_its_own_clients_and_only_briefly(
    tmp_path: Path, port: int, home: tuple[Front, trustme.CA], edges: Sequence[Edge]
) -> None:
    server, over = NameServer(tmp_path, port, NEAR), threading.Event()
    orders = {visitor: list[tuple[str, bool]]() for visitor in (AN_AMERICAN, A_CANADIAN, A_BRAZILIAN, "127.1.3.10")}

    def shop_around(visitor: str) -> None:
        """Keep ordering from the host that the domain resolves to. Record the host and whether the order succeeded."""
        while not over.is_set():
            for place in server.ask(visitor):
                try:
                    text = order(place, port, home[1], visitor)
                except (OSError, HTTPException):
                    text = ""
                orders[visitor].append((place, text.endswith(f" for thems_cart={visitor}")))

    def led(visitors: Sequence[str], place: str) -> bool:
        return all(orders[visitor][-3:] == [(place, True)] * 3 for visitor in visitors)

    with ThreadPoolExecutor(len(orders)) as people:
        rush = [people.submit(shop_around, visitor) for visitor in orders]
        try:
            americans, brazilians = [*orders][:2], [*orders][2:]
            eventually(lambda: led(americans, AMERICA) and led(brazilians, BRAZIL), "the edges get no orders", 30)
            began = {visitor: len(orders[visitor]) for visitor in orders}
            edges[0].die()
            eventually(lambda: led(americans, HOME), "clients still resolve to the dead edge", 30)
        finally:
            over.set()
            server.stop()
    for one in rush:
        one.result()
    for visitor in brazilians:
        assert set(orders[visitor][began[visitor] :]) == {(BRAZIL, True)}, "clients of the other edge were affected"
    for visitor in americans:
        assert {succeeded for place, succeeded in orders[visitor] if place == HOME} == {True}


def order(place: str, port: int, authority: trustme.CA, visitor: str) -> str:
    """Place an order at the IP address `place` and return the response body."""
    context = ssl.create_default_context()
    authority.configure_trust(context)
    browser = HTTPConnection(SHOP, timeout=5)
    with socket.create_connection((place, port), 2, source_address=(visitor, 0)) as line:
        browser.sock = context.wrap_socket(line, server_hostname=SHOP)
        browser.request("POST", "/checkout/", "a hat", {"Host": SHOP, "Cookie": f"thems_cart={visitor}"})
        return browser.getresponse().read().decode()
