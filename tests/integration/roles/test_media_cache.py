"""The load balancers' media cache: a real HAProxy with the role's configuration in front of a real S3 server."""

import gzip
import io
import shutil
import socket
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from email.utils import formatdate
from functools import partial
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path
from urllib.parse import quote

import pytest
from minio import Minio

from tests.support.balancer_lab import BalancerLab, log_in_to
from tests.support.platform_files import whole_example
from tests.support.ports import free_port
from tests.support.s3_server import HEALTH_PATH, login, s3_server, store_in
from tests.support.waiting import eventually
from thems_jobs.clients.s3 import Buckets
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.schema.store import BucketConfig
from thems_jobs.jobs.purge import find_versions, purge_at, read

pytestmark = [
    pytest.mark.skipif(not shutil.which("haproxy"), reason="needs the Debian package haproxy"),
]
PATH, STATIC = "/wp-content/uploads/", "static.example.com"


@dataclass
class Pictures:
    """Object storage behind a load balancer. Only one of the three storage addresses is in use."""

    jobs: Minio
    balancer: BalancerLab
    shop: Minio  # writes through the load balancer, like a web server
    endpoint: str

    @property
    def port(self) -> int:
        return self.balancer.port

    def put(self, bucket: str, name: str, content_type: str = "image/jpeg", text: bytes = b"picture") -> None:
        self.jobs.put_object(bucket, name, io.BytesIO(text), len(text), content_type)

    def ask(self, path: str, method: str = "GET", **headers: str) -> tuple[HTTPResponse, bytes]:
        connection = HTTPConnection("127.0.0.1", self.port, timeout=10)
        connection.request(method, path, headers=headers)
        answer = connection.getresponse()
        return answer, answer.read()


@pytest.fixture(scope="module")
def pictures(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pictures]:
    tmp_path = tmp_path_factory.mktemp("pictures")
    with s3_server(tmp_path) as endpoint:
        declared = {
            "uploads": BucketConfig(public=True, path=PATH, version_retention_days=9),
            "releases": BucketConfig(),
        }
        Buckets(store_in(tmp_path), f"http://{endpoint}").ensure(declared)
        (tmp_path / "balancer").mkdir()
        addresses = [f"127.0.0.1:{free_port()}", endpoint, f"127.0.0.1:{free_port()}"]
        balancer = BalancerLab(
            tmp_path / "balancer",
            balancer_media={PATH: "uploads"},
            balancer_store_nodes=addresses,
            balancer_store_health_path=HEALTH_PATH,
            balancer_media_host=STATIC,
            balancer_uploads_port=(uploads := free_port()),
            balancer_uploads_for=["127.0.0.1"],
        )
        balancer.start()
        try:
            yield Pictures(
                login(endpoint, "thems"), balancer, login(f"127.0.0.1:{uploads}", "shop"), f"http://{endpoint}"
            )
        finally:
            balancer.stop()


def test_an_image_comes_from_object_storage_and_then_from_the_cache(pictures: Pictures) -> None:
    pictures.put("uploads", "2026/a b.jpg")
    first, content = pictures.ask(f"{PATH}2026/a%20b.jpg?ver=3")
    assert (first.status, content, first.headers["Content-Type"]) == (200, b"picture", "image/jpeg")
    assert first.headers["X-Content-Type-Options"] == "nosniff"
    of_the_store = ("x-amz", "seaweed", "server", "strict-transport", "x-ratelimit", "x-xss", "vary")
    assert not [name for name in first.headers if name.lower().startswith(of_the_store)]
    pictures.jobs.remove_object("uploads", "2026/a b.jpg")
    again, content = pictures.ask(f"{PATH}2026/a%20b.jpg?ver=3")
    assert (again.status, content) == (200, b"picture"), "the image was not cached"
    assert int(again.headers["Age"]) >= 0
    assert pictures.ask(f"{PATH}2026/missing.jpg")[0].status == 404


def test_one_client_s_origin_is_not_cached_for_the_others(pictures: Pictures) -> None:
    pictures.put("uploads", "fonts/a.woff2", "font/woff2")
    for origin in ("https://other.example", "https://shop.example.com"):
        answer, _ = pictures.ask(f"{PATH}fonts/a.woff2", Origin=origin)
        assert answer.headers.get_all("Access-Control-Allow-Origin") == ["*"]


def odd(sign: str) -> str:
    """Percent-encode a character in lower case, even if it needs no encoding."""
    return "".join(f"%{byte:02x}" for byte in sign.encode())


@pytest.mark.parametrize("name", ["2026/a b.jpg", "2026/Größe 1+1 & 50%.jpg", "2026/~coat(1)'s.jpg"])
def test_deleting_or_replacing_an_upload_invalidates_the_cache(pictures: Pictures, name: str) -> None:
    """This holds for every encoding of the URL."""
    pictures.put("uploads", name)
    spelled = [quote(name), quote(name, safe="/~()'+&"), "".join(sign if sign in "./" else odd(sign) for sign in name)]
    for address in spelled:
        assert pictures.ask(PATH + address)[:1][0].status == 200, address
    pictures.shop.put_object("uploads", name, io.BytesIO(b"another"), 7, "image/jpeg")
    for address in spelled:
        assert pictures.ask(PATH + address)[1] == b"another", address
    pictures.shop.remove_object("uploads", name)
    for address in spelled:
        assert pictures.ask(PATH + address)[0].status == 404, address


def test_a_purged_image_is_removed_from_the_cache(
    pictures: Pictures, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The object is deleted directly in storage while a slow client is still downloading it."""
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    balancers, name, long = log_in_to([pictures.balancer], tmp_path), "2026/12/Größe 1.jpg", b"x" * 3_000_000
    ask = partial(balancers.purge, {"shop-lb-1": "127.0.0.1"}, "shop.example.com")
    pictures.put("uploads", name, text=long)
    with socket.create_connection(("127.0.0.1", pictures.port)) as slow:
        slow.sendall(f"GET {PATH}{quote(name)} HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n".encode())
        assert slow.recv(1000).startswith(b"HTTP/1.1 200")
        pictures.jobs.remove_object("uploads", name)
        assert ask([f"uploads/{name}"], [PATH + quote(name)]) == {"shop-lb-1": {PATH + quote(name): [404]}}
        while slow.recv(1 << 20):
            pass
    assert pictures.ask(PATH + quote(name))[0].status == 404


def test_an_image_is_purged_with_its_thumbnails_and_old_versions(
    pictures: Pictures, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")
    (tmp_path / "bin").mkdir()
    (tmp_path / "platform.yaml").write_text(whole_example())
    platform = read_platform(tmp_path / "platform.yaml", {})
    store = replace(store_in(tmp_path, uploads=BucketConfig(public=True, path=PATH)), endpoint=pictures.endpoint)
    platform = replace(platform, store=store)
    ours, other = {"2027/Hüte.jpg", "2027/Hüte-300x200.jpg", "2027/Hüte-scaled.jpg"}, "2027/Hüte-1.jpg"
    for name in (*ours, other):
        pictures.put("uploads", name)
        assert pictures.ask(PATH + quote(name))[0].status == 200
    pictures.put("uploads", "2027/Hüte.jpg", text=b"replaced")
    pictures.jobs.remove_object("uploads", "2027/Hüte-scaled.jpg")
    found = find_versions(platform, read(platform, [f"{PATH}2027/H%C3%BCte.jpg"]))
    assert {name for _, name in found.versions} == ours, "a deleted object still has noncurrent versions"
    answers = purge_at(platform, log_in_to([pictures.balancer], tmp_path / "bin"), {"shop-lb-1": "127.0.0.1"}, found)
    assert {(answer.who, answer.has) for answer in answers} == {("shop-lb-1", False)}
    assert find_versions(platform, found.wanted).versions == {}
    assert {pictures.ask(PATH + quote(name))[0].status for name in ours} == {404}
    assert pictures.ask(PATH + quote(other))[0].status == 200


def test_browser_caching_and_range_requests_work(pictures: Pictures) -> None:
    film = f"{PATH}2026/12/film.mp4"
    pictures.put("uploads", "2026/12/film.mp4", "video/mp4", b"0123456789")
    whole, _ = pictures.ask(film)
    assert whole.headers["Cache-Control"] == "public, max-age=604800"
    same, content = pictures.ask(film, **{"If-None-Match": whole.headers["ETag"]})
    assert (same.status, content) == (304, b"")
    part, content = pictures.ask(film, Range="bytes=2-4")
    assert (part.status, content) == (206, b"234")


def test_a_changed_etag_counts_more_than_an_unchanged_date(pictures: Pictures) -> None:
    pictures.put("uploads", "2026/12/twice.jpg")
    date = formatdate(time.time() + 60, usegmt=True)
    answer, content = pictures.ask(f"{PATH}2026/12/twice.jpg", **{"If-None-Match": '"old"', "If-Modified-Since": date})
    assert (answer.status, content) == (200, b"picture")


def test_versioned_files_are_cached_long_and_feeds_briefly(pictures: Pictures) -> None:
    """Page builders change ?ver= when they rewrite a file. Product feeds keep one URL."""
    style, products = f"{PATH}elementor/css/post-5.css", f"{PATH}woo-feed/google/xml/hats.xml"
    for color in (b"red", b"blue"):
        pictures.put("uploads", "elementor/css/post-5.css", "text/css", color)
        answer, content = pictures.ask(f"{style}?ver={color.decode()}")
        assert (content, answer.headers["Cache-Control"]) == (color, "public, max-age=2592000")
    assert pictures.ask(f"{style}?ver=red")[1] == b"red", "the stylesheet was not cached"
    pictures.put("uploads", "woo-feed/google/xml/hats.xml", "text/xml", b"<hats/>")
    assert pictures.ask(products)[0].headers["Cache-Control"] == "public, max-age=60"


@pytest.mark.parametrize(
    ("name", "content_type", "max_age_s"),
    [("a/a.css", "text/css", 60), ("2026/12/a.js", "text/javascript", 60), ("2026/12/a.svg", "image/svg+xml", 604800),
     ("a/a.json", "application/json", 60)],
)  # fmt: skip
def test_text_is_compressed_and_revalidated(pictures: Pictures, name: str, content_type: str, max_age_s: int) -> None:
    pictures.put("uploads", name, content_type, text := b"a {}\n" * 7000)
    for _ in ("from the store", "from the cache"):
        answer, content = pictures.ask(PATH + name, **{"Accept-Encoding": "gzip"})
        assert (gzip.decompress(content), answer.headers["Vary"]) == (text, "Accept-Encoding")
        assert answer.headers["Cache-Control"] == f"public, max-age={max_age_s}"
    assert pictures.ask(PATH + name)[1] == text
    known = {"Accept-Encoding": "gzip", "If-None-Match": answer.headers["ETag"]}
    for source in ({}, {"Cache-Control": "no-cache"}):
        assert pictures.ask(PATH + name, **known, **source)[0].status == 304
    pictures.shop.put_object("uploads", name, io.BytesIO(b"b {}"), 4, content_type)
    assert pictures.ask(PATH + name, **known)[0].status == 200


def test_the_media_host_serves_only_media(pictures: Pictures) -> None:
    pictures.put("uploads", "hat.jpg")
    assert pictures.ask(f"{PATH}hat.jpg", Host=STATIC)[0].status == 200
    assert pictures.ask("/wp-login.php", Host=STATIC)[0].status == 404


def test_clients_can_only_read_and_only_the_public_bucket(pictures: Pictures) -> None:
    pictures.put("releases", "shop.zip")
    pictures.put("uploads", "logo.png")
    for method in ("PUT", "POST", "DELETE"):
        assert pictures.ask(f"{PATH}logo.png", method)[0].status == 405
    for path in ("", "?list-type=2", "../releases/shop.zip", "%2e%2e/releases/shop.zip", "2026/"):
        assert pictures.ask(PATH + path)[0].status in (403, 404), path
    assert pictures.ask("/releases/shop.zip")[0].status == 503, "storage is reachable outside the media path"
    assert pictures.ask(f"{PATH}logo.png")[1] == b"picture"


def test_uploads_cannot_run_scripts_on_the_shop_s_domain(pictures: Pictures) -> None:
    for name, content_type in (("a.html", "text/html"), ("a.svg", "image/svg+xml"), ("a.js", "text/javascript")):
        pictures.put("uploads", name, content_type, b"<script>alert(1)</script>")
        answer, _ = pictures.ask(PATH + name)
        assert "sandbox" in answer.headers["Content-Security-Policy"], name
    pictures.put("uploads", "a.pdf", "application/pdf")
    assert pictures.ask(f"{PATH}a.pdf")[0].headers["Content-Security-Policy"] is None


def test_unused_storage_addresses_cause_no_errors(pictures: Pictures) -> None:
    pictures.put("uploads", "many.jpg")
    eventually(lambda: pictures.ask(f"{PATH}many.jpg")[0].status == 200, "no image is served", 30)
    for number in range(50):
        pictures.put("uploads", f"{number}.jpg")
        assert pictures.ask(f"{PATH}{number}.jpg")[0].status == 200
