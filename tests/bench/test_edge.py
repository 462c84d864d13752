"""Latency of a page, an image and an order, through an edge and directly from the origin."""

import io
import os
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from pathlib import Path

import pytest
import trustme

from tests.bench.bench_lab import Tell
from tests.bench.wan_link import HERE, far_line
from tests.support.edge_lab import Edge, unplugged
from tests.support.page_cache_lab import NEW_S, SHOP, Web, start
from tests.support.ports import free_port
from tests.support.s3_server import HEALTH_PATH, login, s3_server, store_in
from tests.support.waiting import eventually
from thems_jobs.clients.s3 import Buckets
from thems_jobs.core.schema.store import BucketConfig
from thems_jobs.netns import enter_network

NEAR_S, FAR_S = 0.04, 0.12  # one way, as from Europe to the east of North America, and to South America
TIMES = 9  # the fastest counts, because the others waited for this host
PATH, PICTURE = "/wp-content/uploads/", "/wp-content/uploads/2026/12/hat.jpg"
AIMS = {  # as a fraction of the time directly from the origin
    FAR_S: {"a page": 0.1, "a picture": 0.1, "an order": 0.5},
    NEAR_S: {"a page": 0.3, "a picture": 0.3, "an order": 0.8},
}


@pytest.mark.timeout(600)
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root for a network namespace")
@pytest.mark.parametrize("one_way_s", AIMS)
def test_far_visitors(one_way_s: float, tmp_path: Path, tell: Tell) -> None:
    authority, web = trustme.CA(), Web()
    for name in ("certificates", "home", "store"):
        (tmp_path / name).mkdir()
    authority.issue_cert(SHOP, HERE).private_key_and_cert_chain_pem.write_to_path(tmp_path / "certificates/shop.pem")
    context = ssl.create_default_context()
    authority.configure_trust(context)

    def taken_s(address: str, port: int, method: str, path: str) -> float:
        """Return the seconds until a new client has the complete response."""
        began = time.monotonic()
        browser = HTTPConnection(address, port, timeout=20)
        browser.connect()
        browser.sock = context.wrap_socket(browser.sock, server_hostname=SHOP)
        browser.request(method, path, "order" if method == "POST" else None, {"Host": SHOP})
        answer = browser.getresponse()
        assert (answer.status, bool(answer.read())) == (200, True)
        browser.close()
        return time.monotonic() - began

    with s3_server(tmp_path / "store") as endpoint, far_line(one_way_s) as network, ThreadPoolExecutor(1) as far:
        Buckets(store_in(tmp_path), f"http://{endpoint}").ensure({"uploads": BucketConfig(public=True, path=PATH)})
        login(endpoint, "thems").put_object("uploads", "2026/12/hat.jpg", io.BytesIO(os.urandom(200_000)), 200_000)
        home = start(
            tmp_path / "home", HERE, free_port(), balancer_https_port=(port := free_port()),
            balancer_certificates=str(tmp_path / "certificates"), balancer_trusted_proxies=["198.18.0.0/15"],
            balancer_media={PATH: "uploads"}, balancer_store_nodes=[endpoint],
            balancer_store_health_path=HEALTH_PATH,
        )  # fmt: skip
        home.balancer.put_up({"web-1": (web.address, 100)})
        near = Edge(
            tmp_path / "edge", f"{HERE}:{port}", authority, within=("nsenter", f"--net={network}"),
            edge_media_paths=[PATH],
        )  # fmt: skip
        far.submit(enter_network, network).result()

        def compare(method: str, path: str) -> tuple[float, float]:
            def ask(address: str, port: int) -> float:
                return min(taken_s(address, port, method, path) for _ in range(TIMES))

            return far.submit(ask, "127.0.0.1", near.port).result(), far.submit(ask, HERE, port).result()

        try:
            eventually(lambda: compare("GET", "/hats/")[0] < one_way_s, "pages do not stay at the edge", 30)
            taken, aims = dict[str, float](), AIMS[one_way_s]
            for what, method, path in (
                ("a page", "GET", "/hats/"), ("a picture", "GET", PICTURE), ("an order", "POST", "/checkout/"),
            ):  # fmt: skip
                through, straight = compare(method, path)
                taken[path] = straight
                tell(
                    f"{what}, origin {one_way_s * 1000:.0f} ms away: {through * 1000:.0f} ms by the edge = "
                    f"{through / straight:.2f} × direct ({straight * 1000:.0f} ms); aim {aims[what]}"
                )
                assert through / straight <= aims[what], what
            assert home.balancer.process
            with unplugged(home.balancer.process, home.nginx):
                time.sleep(2 * NEW_S)  # until all cached entries are stale
                for what, path in (("a page", "/hats/"), ("a picture", PICTURE)):
                    slowest = max(
                        far.submit(taken_s, "127.0.0.1", near.port, "GET", path).result() for _ in range(TIMES)
                    )
                    tell(
                        f"{what}, origin down: {slowest * 1000:.0f} ms at most = "
                        f"{slowest / taken[path]:.2f} × direct, with the origin up"
                    )
                    assert slowest < taken[path], what
        finally:
            near.stop()
            home.stop()
            web.server.shutdown()
