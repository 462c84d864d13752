"""The load generator against a small server that fails in each way a shop can."""

import json
import ssl
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
import trustme

from tests.support.waiting import eventually
from thems_jobs.lab.load_generator import LoadProfile, LoadStats, format_load_summary, generate_load


class Shop(ThreadingHTTPServer):
    """Counts connections and finished requests."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Pages)
        self.connections = 0
        self.asked = 0
        self.answered = 0
        self.secure = ""  # the redirect target of /moved

    def url(self, path: str) -> str:
        return f"http://127.0.0.1:{self.server_address[1]}{path}"


class Pages(BaseHTTPRequestHandler):
    """One page for each kind of response."""

    protocol_version = "HTTP/1.1"
    server: Shop

    def setup(self) -> None:
        super().setup()
        self.server.connections += 1

    def do_GET(self) -> None:
        self.server.asked += 1
        if self.path == "/cut":
            self.close_connection = True
            return
        self.send_response({"/busy": 503, "/moved": 301}.get(self.path, 200))
        if self.path == "/moved":
            self.send_header("location", self.server.secure)  # as HAProxy spells it
        self.send_header("Content-Length", "5")
        self.send_header("x-served-by", "shop-web-1")
        if self.path == "/last":
            self.send_header("Connection", "close")
        self.end_headers()
        self.server.answered += 1  # before the client can see the response
        self.wfile.write(b"he" if self.path == "/half" else b"hello")
        self.close_connection = self.path in ("/half", "/idle-close", "/last")

    def log_message(self, *_: object) -> None:
        """Keep the test's output clean."""


@pytest.fixture
def shop() -> Iterator[Shop]:
    """A server on the loopback."""
    with Shop() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def visit(url: str, stop: threading.Event, report: Path | None = None, pause_s: float = 0.01) -> dict[str, object]:
    """Request a page with three clients until `stop` is set; return the summary."""
    return generate_load([LoadProfile(3, url, pause_s, timeout_s=10.0)], stop, report, every_s=0.05)


def once(true: Callable[[], object]) -> threading.Event:
    """Return an event that is set once the condition holds."""
    event = threading.Event()

    def wait() -> None:
        try:
            eventually(true, "the stop condition was not reached", within_s=20)
        finally:
            event.set()

    threading.Thread(target=wait, daemon=True).start()
    return event


def visit_some(shop: Shop, path: str, pause_s: float = 0.01) -> dict[str, object]:
    """Generate load until all clients have connected and sent several requests."""
    stop = once(lambda: shop.asked > 10 and shop.connections >= 3)
    return visit(shop.url(path), stop, pause_s=pause_s)


def test_successful_responses_are_counted_over_keep_alive_connections(shop: Shop) -> None:
    summary = visit_some(shop, "/")
    assert summary["requests"] == shop.answered > 10
    assert summary["failed"] == 0
    assert shop.connections == 3
    assert summary["served_by"] == {"shop-web-1": shop.answered}
    assert sum(second["requests"] for second in summary["timeline"]) == shop.answered  # type: ignore[attr-defined]


@pytest.mark.parametrize("path", ["/last", "/idle-close"])
def test_a_connection_closed_between_requests_is_no_failure(shop: Shop, path: str) -> None:
    summary = visit_some(shop, path, pause_s=0.5)  # time for the server to close
    assert summary["failed"] == 0
    assert shop.connections == summary["requests"]


@pytest.mark.parametrize(
    ("path", "reason"),
    [
        ("/busy", "HTTP 503"),
        ("/cut", "connection closed before the response"),
        ("/half", "connection closed during the response"),
    ],
)
def test_every_request_that_was_not_served_is_counted_with_its_reason(shop: Shop, path: str, reason: str) -> None:
    summary = visit_some(shop, path)
    assert summary["requests"] == summary["failed"]
    assert summary["failures"] == {reason: summary["failed"]}
    assert summary["failure_samples"][0]["url"] == shop.url(path)  # type: ignore[index]


def test_a_client_redirected_to_https_stays_there_without_a_failure(shop: Shop, tmp_path: Path) -> None:
    """This happens when `lab https` runs under load."""
    authority, trusted = trustme.CA(), tmp_path / "authority.pem"
    authority.cert_pem.write_to_path(str(trusted))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("localhost").configure_cert(context)
    with Shop() as secure:
        secure.socket = context.wrap_socket(secure.socket, server_side=True)
        threading.Thread(target=secure.serve_forever, daemon=True).start()
        shop.secure = f"https://localhost:{secure.server_address[1]}/"
        stop = once(lambda: secure.asked > 10)
        summary = generate_load([LoadProfile(2, shop.url("/moved"), 0.01, 10.0, trusted)], stop, None, every_s=0.05)
        secure.shutdown()
    assert summary["failed"] == 0
    assert list(summary["latency_ms"]) == [shop.secure]
    assert shop.asked == 2


def test_a_refused_connection_is_counted(tmp_path: Path) -> None:
    with Shop() as closed:
        url = closed.url("/")
    report = tmp_path / "visitors.json"
    stop = once(lambda: json.loads(report.read_text())["requests"] > 3)
    assert set(visit(url, stop, report)["failures"]) == {"connection refused"}  # type: ignore[call-overload]


def test_the_report_can_be_read_during_the_run(shop: Shop, tmp_path: Path) -> None:
    report, stop = tmp_path / "visitors.json", threading.Event()
    visitors = threading.Thread(target=visit, args=(shop.url("/"), stop, report))
    visitors.start()
    eventually(lambda: json.loads(report.read_text())["requests"] > 5, "no report", within_s=10)
    stop.set()
    visitors.join()
    assert json.loads(report.read_text())["requests"] == shop.answered
    assert [path.name for path in tmp_path.iterdir()] == ["visitors.json"]


def test_percentiles_of_known_latencies() -> None:
    tally = LoadStats()
    for age_s in range(100):
        tally.add("http://shop/", tally.began - age_s, None, None)
    found = tally.summarize()["latency_ms"]["http://shop/"]
    assert found["count"] == 100
    assert [round(found[name] / 1000) for name in ("p50", "p95", "max")] == [49, 94, 99]


def test_the_summary_lists_failures_and_ends_with_the_verdict(shop: Shop) -> None:
    lines = format_load_summary(visit_some(shop, "/busy"))
    assert any(line.endswith("times: HTTP 503") for line in lines)
    assert lines[-1].endswith(" failed.")
