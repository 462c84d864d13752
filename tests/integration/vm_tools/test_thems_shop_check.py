"""The synthetic check against web servers that fail in different ways, and its metrics query in VictoriaLogs."""

import json
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from tests.support.ports import free_port
from tests.support.victorialogs_server import log_store
from thems_jobs import resources
from thems_jobs.clients.shop_check import check_shop
from thems_jobs.core.humanize import format_iso
from thems_jobs.core.monitoring import shop
from thems_vm.monitoring import shop_check
from thems_vm.monitoring.shop_check import NOT_DEPLOYED, fetch_metrics, judge

ROLES = resources.find_resource("ansible", "roles")
URL, PAGE, CART_CHECK = "http://shop.example", "<html>Maison</html>", "/thems-shop-check"
PLACEHOLDER = (ROLES / "web" / "files" / "index.php").read_text().replace("<?= $release ?>", "placeholder")
Pages = dict[str, tuple[int, str]]  # status and body by path; a redirect's body is its target; status 0 hangs
HEALTHY: Pages = {
    "/": (200, PAGE), "/hat/": (200, PAGE), "/koszyk/": (200, PAGE),
    CART_CHECK: (200, json.dumps({"product": f"{URL}/hat/", "cart": f"{URL}/koszyk/"})),
}  # fmt: skip
Serve = Callable[..., dict[str, Any]]


@pytest.fixture
def serve() -> Iterator[Serve]:
    """A function that starts a web server with some pages changed, and returns the check's settings."""
    servers, ended = list[ThreadingHTTPServer](), threading.Event()

    def start(changed: Pages, tls: ssl.SSLContext | None = None) -> dict[str, Any]:
        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                status, body = (HEALTHY | changed)[self.path.partition("?")[0]]
                if not status:
                    ended.wait()
                    return
                self.send_response(status if self.headers["Host"] == "shop.example" else 421)
                self.send_header("Location", body if status == 302 else "")
                self.end_headers()
                self.wfile.write(body.encode())

        servers.append(server := ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        return {"url": URL, "vip": "127.0.0.1", "port": server.server_port, "tls": bool(tls), "timeout_s": 30}

    yield start
    ended.set()
    for server in servers:
        server.shutdown()
        server.server_close()


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ({}, ""),
        ({"/": (302, "/hat/")}, ""),
        ({"/": (302, "https://shop.example.pl/")}, ""),
        ({CART_CHECK: (404, PAGE)}, ""),
        ({"/": (500, PAGE)}, "cannot browse: the front page returns 500"),
        ({"/": (200, "")}, "cannot browse: the front page is blank or cut off"),
        ({"/": (302, f"{URL}/")}, "cannot browse: the front page redirects in a loop"),
        ({"/": (200, PLACEHOLDER)}, "cannot browse: the web servers have no release"),
        ({"/hat/": (404, PAGE)}, "cannot browse: the product page returns 404"),
        ({"/koszyk/": (500, PAGE)}, "cannot buy: the cart page returns 500"),
        ({CART_CHECK: (503, '{"error": "carts cannot be stored"}')}, "cannot buy: carts cannot be stored"),
        ({CART_CHECK: (200, '{"cookie": "thems_shop_check"}')}, "cannot buy: responses lose their cookies"),
        ({CART_CHECK: (200, '{"payments": "PayU does not respond"}')}, "cannot pay: PayU does not respond"),
        ({CART_CHECK: (500, PAGE)}, "cannot buy: the cart returns 500"),
        ({CART_CHECK: (302, "/")}, "cannot buy: the cart returns an unexpected page"),
    ],
)
def test_the_check_says_what_customers_cannot_do(serve: Serve, changed: Pages, expected: str) -> None:
    assert shop_check.check_shop(serve(changed)) == expected


def test_a_page_that_hangs_fails(serve: Serve) -> None:
    settings = serve({"/": (0, "")}) | {"timeout_s": 0.2}
    assert shop_check.check_shop(settings) == "cannot browse: the front page does not load within 0.2 s"


def test_status_runs_the_same_program(serve: Serve) -> None:
    assert check_shop(serve({})) == ""
    assert check_shop(serve({}) | {"port": free_port()}).startswith("cannot browse: no load balancer responds at 127.")


@pytest.mark.parametrize(("name", "is_valid"), [("shop.example", True), ("other.example", False)])
def test_the_certificate_must_name_the_shop(serve: Serve, tmp_path: Path, name: str, is_valid: bool) -> None:
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    for options in (
        "-subj /CN=unknown -keyout ca.key -out ca.pem",
        f"-subj /CN=shop -CA ca.pem -CAkey ca.key -addext subjectAltName=DNS:{name} -keyout key -out pem",
    ):
        subprocess.run(f"{new} {options}".split(), cwd=tmp_path, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "pem", tmp_path / "key")
    problem = shop_check.check_shop(serve({}, context))
    assert problem == "" if is_valid else problem.startswith("cannot browse: the TLS certificate is invalid")


def test_failures_count_only_once_a_shop_was_seen(tmp_path: Path) -> None:
    down, placeholder = "cannot browse: the front page returns 503", NOT_DEPLOYED
    results = [down, placeholder, down, "", down, placeholder]
    assert [judge(result, tmp_path / "state") for result in results] == [None, "", "", "", down, placeholder]


@pytest.mark.parametrize(
    ("path", "p95"),
    [
        ("/wp-json/wc/store/v1/checkout", 9), ("/checkout/", 9), ("/wp-admin/async-upload.php", 0.2),
        ("/wp-json/wp/v2/media", 0.2), ("/pl/wp-json/wc/v3/products/batch", 0.2),
    ],
)  # fmt: skip
def test_the_response_time_is_that_of_customers_and_not_of_staff(tmp_path: Path, path: str, p95: float) -> None:
    common = {"_msg": "-", "app": "request", "status": 200, "orders": "-"}
    entries = [{"path": "/", "ms": 200, "agent": "thems-shop-check"}] * 10 + [{"path": path, "ms": 9000}] * 3
    with log_store(tmp_path) as store:
        store.take(json.dumps({"_time": format_iso(time.time() - 12), **common, **each}) for each in entries)
        assert float(fetch_metrics({"logs": store.url.removeprefix("http://"), "query": shop.QUERY})["p95"]) == p95


def test_metrics_count_customers_pages_and_are_missing_without_the_access_log(tmp_path: Path) -> None:
    def entry(path: str, status: int = 200, **fields: object) -> dict[str, object]:
        return {"app": "request", "path": path, "status": status, "ms": 200, "method": "GET", "orders": "-", **fields}

    entries = [
        *[entry("/", cache="HIT")] * 4, entry("/", 429, waiting="1"), entry("/hat/", 500), entry("/a.css", 500),
        *[entry("/", 500, method="POST", ajax="checkout")] * 3, entry("/wp-json/wc/store/v1/checkout", method="POST"),
        entry("/", 503, method="POST", ajax="checkout", maintenance="1"), entry("/", agent="thems-jobs"),
        {"app": "thems-jobs", "command": "thems-jobs scale --tier web=4", "steps": "9", "changed_vms": "2"},
        {"app": "thems-jobs", "command": "thems-jobs scale --expire", "steps": "1"},
        {"app": "thems-jobs", "command": "thems-jobs os-rollback web", "steps": "9", "changed_vms": "4"},
        {"app": "thems-jobs", "command": "thems-jobs wordpress-update --scheduled", "steps": "0"},
    ]  # fmt: skip
    with log_store(tmp_path) as store:
        settings = {"logs": store.url.removeprefix("http://"), "query": shop.QUERY}

        def fetch_after(*new: dict[str, object]) -> dict[str, float]:
            store.take(json.dumps({"_time": format_iso(time.time() - 12), "_msg": "-", **each}) for each in new)
            return {name: float(value) for name, value in fetch_metrics(settings).items()}

        assert fetch_after(*entries) == {}, "the check's own requests have not arrived"
        metrics = fetch_after(*(entry(CART_CHECK, agent="thems-shop-check", orders=each) for each in ("7", "-")))
    assert metrics == {
        "pages": 10, "orders": 7, "p50": 0.2, "p95": 0.2, "errors": 4, "error_percent": 40, "checkouts": 1,
        "checkout_errors": 3, "checkout_error_percent": 75, "hit_percent": 40, "waiting": 1, "deployments": 0,
        "scalings": 1, "upgrades": 1,
    }  # fmt: skip
    assert shop.judge_health("", metrics).text == "Customers cannot buy: 75 % of checkouts return a server error"
    assert shop.judge_health("", {**metrics, "checkout_errors": 1, "waiting": 0}).runbook == "", "too few to judge"
