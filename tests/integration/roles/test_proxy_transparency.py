"""What works on one plain WordPress server works through the load balancer, its page cache and an edge.

Each case is an unusual but valid request or response. Apache alone gives the expected answer.
"""

import gzip
import http.client
import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from itertools import count
from typing import NamedTuple

import pytest
import trustme

from tests.support.edge_lab import Edge, connect_tls
from tests.support.loopback_shop import LIMITS
from tests.support.page_cache_lab import SHOP, start
from tests.support.ports import free_port
from tests.support.web_lab import WebLab

pytestmark = pytest.mark.timeout(300)

# /case/NUMBER/… sends the status and headers in the file NUMBER.json, and describes the request in its body.
PAGE = """<?php
preg_match('~^/case/(\\d+)~', $_SERVER['REQUEST_URI'], $found) || exit;
$case = json_decode(file_get_contents(__DIR__ . "/../$found[1].json"), true);
foreach ($case['response'] as $line) header($line, false);
http_response_code($case['status']);
echo json_encode([
    'method' => $_SERVER['REQUEST_METHOD'], 'url' => $_SERVER['REQUEST_URI'],
    'bytes' => strlen(file_get_contents('php://input')), ...array_intersect_key($_SERVER, array_flip($case['echo'])),
]);
"""
OF_PROXIES = {
    "connection", "keep-alive", "transfer-encoding", "content-length", "date", "server",
    "x-cache-status", "x-edge-cache-status", "x-memory", "strict-transport-security",
}  # fmt: skip
LONGEST = 8000  # Apache takes lines of 8,190 bytes


@dataclass(frozen=True)
class Case:
    """`path` follows /case/NUMBER. `echo` names the entries of $_SERVER that the page depends on."""

    path: str = "/"
    method: str = "GET"
    request: dict[str, str] = field(default_factory=dict)
    body: bytes | tuple[bytes, ...] | None = None  # a tuple is sent in chunks
    status: int = 200
    response: tuple[str, ...] = ()
    echo: tuple[str, ...] = ()


class Answer(NamedTuple):
    status: int
    headers: list[tuple[str, str]]  # only those that a proxy must pass on
    body: bytes


def vary_by(header: str, value: str) -> Case:
    variable = f"HTTP_{header.upper().replace('-', '_')}"
    return Case(request={header: value}, response=(f"Vary: Accept-Encoding, {header}",), echo=(variable,))


POLICY = "Content-Security-Policy: img-src " + "https://images.example " * 200
PRELOADS = tuple(f"Link: </wp-includes/js/{number}.js>; rel=preload; as=script" for number in range(150))
CASES = {
    "plain": Case(),
    "long response header": Case(response=(POLICY,)),
    "14 kB of response headers": Case(response=(POLICY,) * 3),
    "long path and headers": Case(f"/{'a/' * 1900}", response=(POLICY,) * 3),
    "many response headers": Case(response=PRELOADS),
    "many cookies": Case(response=tuple(f"Set-Cookie: c{number}={'x' * 200}" for number in range(40))),
    "long redirect": Case(status=301, response=(f"Location: /{'x' * 7000}",)),
    "redirect with a cookie": Case(status=301, response=("Location: /a/", "Set-Cookie: ref=7")),
    "permanent redirect": Case(status=308, response=("Location: https://other.example/a?b#c",)),
    "refresh": Case(response=("Refresh: 5; url=/a/",)),
    "download": Case(response=("Content-Type: text/csv", "Content-Disposition: attachment; filename=größe.csv")),
    "own lifetime": Case(response=("Cache-Control: public, max-age=5", "Expires: Thu, 01 Jan 2099 00:00:00 GMT")),
    **{f"status {status}": Case(status=status) for status in (202, 204, 300, 403, 404, 410, 421, 429, 451, 500)},
    "status 503": Case(status=503, response=("Retry-After: 120",)),
    "login prompt": Case(status=401, response=('WWW-Authenticate: Basic realm="preview"',)),
    "vary by origin": vary_by("Origin", "https://partner.example"),
    "vary by client hint": vary_by("Sec-CH-Prefers-Color-Scheme", "dark"),
    "vary by partial page": vary_by("HX-Request", "true"),
    "long path": Case(f"/{'a/' * 1900}"),
    "long query": Case(f"/?q={'x' * LONGEST}"),
    "long tracking parameter": Case(f"/?gclid={'x' * LONGEST}", status=301, response=("Location: /a/",)),
    "escapes": Case("/%C5%BC%c3%b3%20a+b%25/%3F%23"),
    "reserved characters": Case("/a;b=c,d:e@f!$&'()*/[g]|{h}"),
    "empty segments": Case("//a///b"),
    "array parameters": Case("/?a[]=1&a[]=2&b=%26&c"),
    "long cookie": Case(request={"Cookie": f"wp_a={'x' * LONGEST}"}, echo=("HTTP_COOKIE",)),
    "14 kB of request headers": Case(request={"Cookie": f"_ga={'x' * LONGEST}", "Referer": f"/{'x' * 6000}"}),
    "many request headers": Case(request={f"X-{number}": "1" for number in range(90)}),
    "range": Case(request={"Range": "bytes=0-9"}),
    "revalidation": Case(request={"If-None-Match": '"other"', "Cache-Control": "max-age=0"}),
    "head": Case(method="HEAD"),
    "preflight": Case(method="OPTIONS", request={"Origin": "https://a.example"}, echo=("HTTP_ORIGIN",)),
    **{method.lower(): Case(method=method, body=b"{}") for method in ("PUT", "PATCH", "DELETE", "PROPFIND")},
    "empty post": Case(method="POST"),
    "large post": Case(method="POST", body=b"x" * 3_000_000, request={"Content-Type": "image/png"}),
    "expect": Case(method="POST", body=b"x" * 2000, request={"Expect": "100-continue"}),
}
Connect = Callable[[], http.client.HTTPConnection]
numbers = count()


@pytest.fixture(scope="module")
def web(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WebLab]:
    home = tmp_path_factory.mktemp("web")
    (home / "release" / "wp-admin").mkdir(parents=True)
    (home / "release" / "index.php").write_text(PAGE)
    web = WebLab(home, home / "release", web_site={"address": f"https://{SHOP}"})
    web.start()
    yield web
    web.stop()


@pytest.fixture(scope="module")
def ways(web: WebLab, tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Connect]]:
    """How to connect to Apache, to the load balancer and to an edge."""
    authority, certificates = trustme.CA(), tmp_path_factory.mktemp("certificates")
    authority.issue_cert(SHOP).private_key_and_cert_chain_pem.write_to_path(certificates / "shop.pem")
    with ExitStack() as running:
        front = start(
            tmp_path_factory.mktemp("front"), "127.0.0.1", free_port(), balancer_https_port=free_port(),
            balancer_certificates=str(certificates), balancer_trusted_proxies=["127.0.0.1"], balancer_cache_ttl_s=600,
            balancer_rate_limits=LIMITS, balancer_server_maxconn=8, balancer_server_health_path="/",
        )  # fmt: skip
        running.callback(front.stop)
        front.balancer.put_up({"web-1": (f"127.0.0.1:{web.port}", 100)})
        folder = tmp_path_factory.mktemp("edges") / "us"
        edge = Edge(folder, f"127.0.0.1:{front.https_port}", authority, edge_pages_s=600)
        running.callback(edge.stop)
        yield {
            "plain": lambda: http.client.HTTPConnection("127.0.0.1", web.port, timeout=30),
            "load balancer": lambda: connect_tls(front.https_port, authority),
            "edge": edge.connect,
        }


@pytest.fixture(params=["load balancer", "edge"])
def proxy(ways: dict[str, Connect], request: pytest.FixtureRequest) -> Connect:
    return ways[request.param]


def publish(web: WebLab, case: Case) -> str:
    """Make PHP answer as the case says. Return a path that no cache has seen."""
    number = next(numbers)
    page = {"status": case.status, "response": case.response, "echo": case.echo}
    (web.home / f"{number}.json").write_text(json.dumps(page))
    return f"/case/{number}{case.path}"


def send(connect: Connect, case: Case, path: str) -> Answer:
    with closing(connect()) as connection:
        connection.request(case.method, path, case.body, {"Host": SHOP, **case.request})
        response = connection.getresponse()
        headers = [(name.lower(), value.strip()) for name, value in response.getheaders()]
        return Answer(response.status, sorted(one for one in headers if one[0] not in OF_PROXIES), response.read())


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_the_answer_is_that_of_a_plain_server(
    web: WebLab, ways: dict[str, Connect], proxy: Connect, case: Case, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(http.client, "_MAXHEADERS", 1000)
    path = publish(web, case)
    plain = send(ways["plain"], case, path)
    assert plain.status == case.status, "the case does not work on a plain server"
    assert send(proxy, case, path) == plain, "the first request"
    assert send(proxy, case, path) == plain, "the second request, which may come from the cache"


@pytest.mark.parametrize("status", [500, 502, 503, 504])
def test_a_page_that_fails_does_not_affect_others(web: WebLab, proxy: Connect, status: int) -> None:
    broken = Case(status=status)
    for _ in range(3):
        assert send(proxy, broken, publish(web, broken)).status >= 500
        assert send(proxy, Case(), publish(web, Case())).status == 200


@pytest.mark.parametrize(
    "header", ["Vary: accept, content-type", "Vary: User-Agent,Accept-Encoding", POLICY], ids=lambda one: one[:23]
)
def test_these_pages_are_cached(web: WebLab, proxy: Connect, header: str) -> None:
    case = Case(response=(header,))
    first = send(proxy, case, path := publish(web, case))
    (web.home / f"{path.split('/')[2]}.json").unlink()  # PHP would fail now
    assert send(proxy, case, path) == first


def test_a_url_that_is_too_long_is_no_server_error(proxy: Connect) -> None:
    assert send(proxy, Case(), f"/?utm_source={'a' * 9000}").status < 500


@pytest.mark.parametrize("size", [4, 50_000])
def test_a_body_without_a_length_reaches_php(web: WebLab, proxy: Connect, size: int) -> None:
    case = Case(method="POST", body=(b"x" * size,) * 4, request={"Content-Type": "application/json"})
    assert json.loads(send(proxy, case, publish(web, case)).body)["bytes"] == 4 * size


@pytest.mark.parametrize("host", [SHOP, f"{SHOP}:8443"])
def test_apache_and_php_know_the_public_scheme_and_port(web: WebLab, proxy: Connect, host: str) -> None:
    case = Case("/?a", request={"Host": host}, echo=("REQUEST_SCHEME", "SERVER_PORT"))
    assert ("location", f"https://{host}/wp-admin/?a=1") in send(proxy, case, "/wp-admin?a=1").headers
    seen = json.loads(send(proxy, case, publish(web, case)).body)
    assert (seen["REQUEST_SCHEME"], seen["SERVER_PORT"]) == ("https", host.partition(":")[2] or "443")


def test_json_is_compressed(web: WebLab, proxy: Connect) -> None:
    case = Case(f"/?{'a' * 500}", request={"Accept-Encoding": "gzip"}, response=("Content-Type: application/json",))
    path = publish(web, case)
    assert json.loads(gzip.decompress(send(proxy, case, path).body))["url"] == path
