"""Media through an edge cache: real nginx in front of real HAProxy and object storage."""

import io
import os
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
import trustme
from minio import Minio

from tests.support.balancer_lab import BalancerLab, log_in_to
from tests.support.edge_lab import GIVEN_UP_S, Edge, unplugged
from tests.support.page_cache_lab import NEW_S, SHOP
from tests.support.ports import free_port
from tests.support.s3_server import HEALTH_PATH, login, s3_server, store_in
from tests.support.waiting import eventually
from thems_jobs.clients.s3 import Buckets
from thems_jobs.core.schema.store import BucketConfig

PATH = "/wp-content/uploads/"
pytestmark = pytest.mark.timeout(180)


@dataclass
class Pictures:
    """Object storage behind a load balancer behind an edge."""

    store: Minio
    balancer: BalancerLab
    edge: Edge

    def put(self, name: str, content: bytes, kind: str = "image/jpeg") -> None:
        self.store.put_object("uploads", name, io.BytesIO(content), len(content), kind)


@pytest.fixture(scope="module")
def pictures(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pictures]:
    folder, authority = tmp_path_factory.mktemp("edge"), trustme.CA()
    for name in ("store", "balancer", "certificates"):
        (folder / name).mkdir()
    authority.issue_cert(SHOP).private_key_and_cert_chain_pem.write_to_path(folder / "certificates" / "shop.pem")
    with s3_server(folder / "store") as endpoint:
        Buckets(store_in(folder), f"http://{endpoint}").ensure({"uploads": BucketConfig(public=True, path=PATH)})
        balancer = BalancerLab(
            folder / "balancer", balancer_https_port=(port := free_port()),
            balancer_certificates=str(folder / "certificates"), balancer_trusted_proxies=["127.0.0.1"],
            balancer_media={PATH: "uploads"}, balancer_store_nodes=[endpoint],
            balancer_store_health_path=HEALTH_PATH,
            balancer_uploads_port=(uploads := free_port()), balancer_uploads_for=["127.0.0.1"],
        )  # fmt: skip
        balancer.start()
        edge = Edge(folder / "us", f"127.0.0.1:{port}", authority, edge_media_paths=[PATH])
        try:
            yield Pictures(login(f"127.0.0.1:{uploads}", "shop"), balancer, edge)
        finally:
            edge.stop()
            balancer.stop()


def test_an_image_is_cached_at_the_edge_until_it_is_replaced_or_deleted(pictures: Pictures) -> None:
    edge, hat = pictures.edge, f"{PATH}2026/12/a%20hat.jpg"
    pictures.put("2026/12/a hat.jpg", b"red")
    answer, content = edge.ask(hat, Cookie="thems_cart=1")
    assert (answer.status, content, answer.headers["Cache-Control"]) == (200, "red", "public, max-age=604800")
    assert answer.headers["X-Content-Type-Options"] == "nosniff"
    pictures.put("2026/12/a hat.jpg", b"blue")
    eventually(lambda: edge.ask(hat)[1] == "blue", "the old image is still served", 5 * NEW_S)
    same, content = edge.ask(hat, **{"If-None-Match": edge.ask(hat)[0].headers["ETag"]})
    assert (same.status, content) == (304, "")
    pictures.store.remove_object("uploads", "2026/12/a hat.jpg")
    eventually(lambda: edge.ask(hat)[0].status == 404, "the deleted image is still served", 5 * NEW_S)
    assert edge.ask(hat, "PUT", "x")[0].status == 405


def test_the_media_cache_cannot_be_poisoned(pictures: Pictures) -> None:
    """The attack uses a URL that the edge normalizes to the same cache key but the origin does not."""
    edge = pictures.edge
    pictures.put("2026/12/coat.jpg", b"coat")
    for odd in ("/wp-content//uploads/2026/12/coat.jpg", "/wp-content/uploads/x/../2026/12/coat.jpg",
                "/wp-content/uploads/2026/12/coat%2Ejpg", "/wp-content/uploads/2026/12/coat.jpg?x=1"):  # fmt: skip
        edge.ask(odd)
        assert edge.ask(f"{PATH}2026/12/coat.jpg")[1] == "coat", odd


def test_a_range_request_fetches_only_the_needed_slices_of_a_video(pictures: Pictures) -> None:
    edge, film = pictures.edge, os.urandom(5 << 20)
    pictures.put("2026/12/show.mp4", film, "video/mp4")
    address = f"{PATH}2026/12/show.mp4"
    browser = edge.connect()
    for first, last in ((5_000_000, 5_000_099), (1_048_570, 1_048_585), (0, 9)):
        browser.request("GET", address, headers={"Host": SHOP, "Range": f"bytes={first}-{last}"})
        answer = browser.getresponse()
        assert (answer.status, answer.read()) == (206, film[first : last + 1])
        assert answer.headers["Content-Range"] == f"bytes {first}-{last}/{len(film)}"
    # nginx writes a slice as KEY.NUMBER and renames it to KEY, also when it refreshes one.
    kept = {path.stem for path in (edge.folder / "cache" / "films").iterdir()}
    assert len(kept) == 3, "the edge fetched slices that were not requested"
    browser.request("GET", address, headers={"Host": SHOP})
    assert browser.getresponse().read() == film
    browser.close()


@pytest.mark.load_sensitive(reason="a response that is 2 s late looks as if the edge had waited for the origin")
def test_stale_images_are_served_during_an_origin_outage(pictures: Pictures) -> None:
    edge, addresses = pictures.edge, [f"{PATH}2026/11/{number}.jpg" for number in range(5)]
    for address in addresses:
        pictures.put(address.removeprefix(PATH), address.encode())
        assert edge.ask(address)[1] == address
    assert pictures.balancer.process
    with unplugged(pictures.balancer.process):
        time.sleep(2 * NEW_S)  # all are stale now
        browser, slowest = edge.connect(), 0.0
        for address in addresses * 10:
            began = time.monotonic()
            browser.request("GET", address, headers={"Host": SHOP, "Cookie": "thems_cart=1"})
            answer = browser.getresponse()
            assert (answer.status, answer.read().decode()) == (200, address)
            slowest = max(slowest, time.monotonic() - began)
        browser.close()
        assert slowest < GIVEN_UP_S


def test_a_changed_stylesheet_is_served_under_its_new_version(pictures: Pictures) -> None:
    for color in ("red", "blue"):
        pictures.put("elementor/css/post-5.css", color.encode(), "text/css")
        assert pictures.edge.ask(f"{PATH}elementor/css/post-5.css?ver={color}")[1] == color


def test_text_is_compressed_and_revalidated_at_the_edge(pictures: Pictures) -> None:
    pictures.put("2026/12/logo.svg", b"<svg/>" * 1000, "image/svg+xml")
    url, gzip = f"{PATH}2026/12/logo.svg", {"Accept-Encoding": "gzip"}
    answer, _ = pictures.edge.ask(url, **gzip)
    assert answer.headers["Content-Encoding"] == "gzip"
    assert pictures.edge.ask(url, **gzip, **{"If-None-Match": answer.headers["ETag"]})[0].status == 304
    assert pictures.edge.ask(url)[1] == "<svg/>" * 1000


def test_purged_media_is_removed_from_the_edge(
    pictures: Pictures, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    edge, balancer = pictures.edge, pictures.balancer
    names = ["2026/12/Größe 1.jpg", "2026/12/show-2.mp4", "elementor/old.css"]
    addresses = [f"{PATH}2026/12/Gr%C3%B6%C3%9Fe%201.jpg", f"{PATH}2026/12/show-2.mp4", f"{PATH}elementor/old.css"]
    for name, address in zip(names, addresses, strict=True):
        pictures.put(name, b"x")
        assert edge.ask(address)[0].status == 200
        pictures.store.remove_object("uploads", name)
    balancer.stop()  # the edge cannot refresh, so it would serve stale copies for a month
    time.sleep(2 * NEW_S)
    assert [edge.ask(address)[0].status for address in addresses] == [200] * 3
    balancer.start()
    hosts, objects = {"lb": balancer.address, "us": edge.address}, [f"uploads/{name}" for name in names]
    statuses = log_in_to([balancer, edge], tmp_path).purge(hosts, SHOP, objects, addresses)
    assert statuses["us"] == {address: [404] for address in addresses}
