"""The load balancers' frontend: TLS connections, and page cache hits in nginx and in Varnish."""

import os
import re
import shutil
import socket
import ssl
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path

import pytest
import requests
import trustme

from tests.bench.bench_lab import NOISE, Tell
from tests.bench.per_core import cpu_s, per_cpu_second
from tests.bench.wan_link import HERE, far_line
from tests.support.balancer_lab import BalancerLab, WebMachine, render, role_defaults, write_nginx_config
from tests.support.ports import free_port
from tests.support.processes import running
from tests.support.waiting import eventually
from thems_jobs.netns import enter_network

SHOP = "shop.example.com"
ROUNDS, CONNECTIONS = 20, 100
PACKET = 1448  # bytes
FAR_S = 0.04  # one way, as from one end of Europe to the other


def per_core(*ways: Callable[[], HTTPConnection]) -> list[float]:
    """Repeatedly connect and request one page; return each way's connections per CPU second of HAProxy.

    The ways take turns, because the host's speed varies by more than they differ.
    """
    used_s = dict.fromkeys(ways, 0.0)
    for connect in ways * ROUNDS:
        before = cpu_s("haproxy")
        for _ in range(CONNECTIONS):
            visitor = connect()
            visitor.request("GET", "/", headers={"Host": SHOP})
            assert visitor.getresponse().read()
            visitor.close()
        used_s[connect] += cpu_s("haproxy") - before
    return [ROUNDS * CONNECTIONS / seconds for seconds in used_s.values()]


@pytest.mark.timeout(300)
def test_https_connections(tmp_path: Path, tell: Tell) -> None:
    authority, port, web = trustme.CA(), free_port(), WebMachine("web-1")
    (certificates := tmp_path / "certificates").mkdir()
    authority.issue_cert(SHOP).private_key_and_cert_chain_pem.write_to_path(certificates / "shop.pem")
    context = ssl.create_default_context()
    authority.configure_trust(context)
    context.set_ecdh_curve("prime256v1")  # like browsers, which use no more expensive curve
    balancer = BalancerLab(tmp_path, balancer_https_port=port, balancer_certificates=str(certificates))
    balancer.start()

    def connect(session: ssl.SSLSession | None = None) -> HTTPSConnection:
        visitor = HTTPSConnection(SHOP, port, timeout=10, context=context)
        plain = HTTPConnection("127.0.0.1", port, timeout=10)
        plain.connect()
        visitor.sock = context.wrap_socket(plain.sock, server_hostname=SHOP, session=session)
        assert visitor.sock.session_reused == (session is not None)
        return visitor

    try:
        balancer.put_up({"web-1": (web.address, 100)})
        first = connect()
        first.request("GET", "/", headers={"Host": SHOP})
        first.getresponse().read()
        session = first.sock.session  # the server sends it with the first response
        new, again = per_core(connect, lambda: connect(session))
    finally:
        balancer.stop()
        web.close()
    tell(f"HTTPS: {new:.0f} new sessions per CPU second, {again:.0f} resumed = {again / new:.1f} ×")
    assert again > new


@pytest.mark.timeout(300)
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root for a network namespace")
def test_time_to_first_byte_over_a_wan_link(tmp_path: Path, tell: Tell) -> None:
    """Compare the role's TLS record size with HAProxy's default, which exceeds the first TCP window."""
    authority, web = trustme.CA(), WebMachine("web-1")
    (certificates := tmp_path / "certificates").mkdir()
    authority.issue_cert(SHOP).private_key_and_cert_chain_pem.write_to_path(certificates / "shop.pem")
    context = ssl.create_default_context()
    authority.configure_trust(context)

    def first_words_s(port: int) -> float:
        began = time.monotonic()
        with (
            socket.create_connection((HERE, port), 10) as line,
            context.wrap_socket(line, server_hostname=SHOP) as visitor,
        ):
            visitor.sendall(f"GET /long HTTP/1.1\r\nHost: {SHOP}\r\n\r\n".encode())
            read = len(visitor.recv(PACKET))
            while read < PACKET:  # the headers may come alone
                read += len(visitor.recv(PACKET))
            return time.monotonic() - began

    def from_afar(network: str, port: int) -> float:
        enter_network(network)
        return min(first_words_s(port) for _ in range(9))

    taken = dict[bool, float]()
    for ours in (True, False):
        (folder := tmp_path / str(ours)).mkdir()
        balancer = BalancerLab(
            folder, address=HERE, balancer_https_port=(port := free_port()), balancer_certificates=str(certificates)
        )
        if not ours:
            text = balancer.config.read_text()
            assert "tune.ssl.maxrecord" in text
            balancer.config.write_text(re.sub("tune.ssl.maxrecord.*", "", text))
        with far_line(FAR_S) as network, ThreadPoolExecutor(1) as visitors:
            balancer.start()
            try:
                balancer.put_up({"web-1": (web.address, 100)})
                taken[ours] = visitors.submit(from_afar, network, port).result()
            finally:
                balancer.stop()
    web.close()
    share = taken[True] / taken[False]
    tell(f"time to first byte, {FAR_S * 1000:.0f} ms away: {taken[True] * 1000:.0f} ms = {share:.2f} × before")
    assert share <= 0.9 * NOISE


@pytest.mark.timeout(300)
def test_cache_hits_in_nginx_and_varnish(tmp_path: Path, tell: Tell) -> None:
    missing = [program for program in ("wrk", "nginx", "varnishd") if not shutil.which(program)]
    if missing:
        pytest.skip(f"needs {', '.join(missing)}: run make bench")
    web, varnish_port = WebMachine("web-1"), free_port()
    ports = {f"balancer_{name}_port": free_port() for name in ("cache", "peers", "cache_for_peers")}
    web_port = web.address.rpartition(":")[2]
    given = {
        **role_defaults("balancer"), **ports, "balancer_web_port": web_port, "balancer_cache_ttl_s": 600,
        "balancer_cache_folder": str(tmp_path / "pages"), "balancer_cache_run": str(tmp_path),
    }  # fmt: skip
    config = tmp_path / "nginx.conf"
    write_nginx_config(config, render("balancer", "nginx.conf.j2", given))
    varnish = ("varnishd", "-F", "-a", f"127.0.0.1:{varnish_port}", "-b", web.address, "-n", tmp_path / "varnish")
    urls = [f"http://127.0.0.1:{port}/long" for port in (ports["balancer_cache_port"], varnish_port)]
    with running("nginx", "-c", config, "-e", "stderr", "-g", "daemon off;"), running(*varnish):
        for url in urls:
            eventually(lambda url=url: answers(url), f"{url} does not respond", 20)
        asked = web.asked
        nginx = per_cpu_second(urls[0], "nginx", host=SHOP)
        other = per_cpu_second(urls[1], "varnishd", "cache-main", host=SHOP)
        assert web.asked <= asked + 2, "not served from the cache"
    web.close()
    tell(f"cached pages of 200 kB: nginx {nginx:.0f} per CPU second = {nginx / other:.2f} × Varnish ({other:.0f})")


def answers(url: str) -> bool:
    try:
        return requests.get(url, headers={"Host": SHOP}, timeout=5).ok
    except requests.ConnectionError:
        return False
