"""HTTP checks: the error for an unhealthy web server, and which pages the job requests."""

import http.server
import threading
from collections.abc import Iterator

import pytest

from thems_jobs.clients.http_check import WebCheck
from thems_jobs.errors import Transient

pytestmark = pytest.mark.python313

APACHE = """<!DOCTYPE HTML PUBLIC "-//W3C//DTD HTML 4.01//EN" "http://www.w3.org/TR/html4/strict.dtd">
<html><head>
<title>503 Service Unavailable</title>
</head><body>
<h1>Service Unavailable</h1>
<p>The server is temporarily unable to service your request.</p>
</body></html>
"""


class Machine(http.server.BaseHTTPRequestHandler):
    """Returns 503 with the page that the path names."""

    def do_GET(self) -> None:
        body = (APACHE if self.path == "/apache" else '{"ready":false,"missing":["no release"]}\n').encode()
        self.send_response(503)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def port() -> Iterator[int]:
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Machine) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()


def test_an_error_page_is_quoted_without_its_markup(port: int) -> None:
    with pytest.raises(Transient) as error:
        WebCheck().check("shop-web-1", "127.0.0.1", port, "/apache")
    assert str(error.value) == (
        f"shop-web-1: http://127.0.0.1:{port}/apache returned 503, expected 200: 503 Service Unavailable "
        "Service Unavailable The server is temporarily unable to service your request."
    )
    with pytest.raises(Transient, match=r'expected 200: {"ready":false,"missing":\["no release"\]}$'):
        WebCheck().check("shop-web-1", "127.0.0.1", port, "/healthz")


FRONT = """<link rel="stylesheet" href="/style.css"> <a class="x" href="http://shop.example/coats/">Coats</a>
<a href='/cart'>Cart</a> <a href="/?add-to-cart=7">Buy</a> <a href="/wp-login.php">Log in</a>
<a href="https://elsewhere.example/news">News</a> <a href="#top">Up</a>"""


def test_it_visits_the_shop_s_own_pages_and_buys_nothing() -> None:
    asked = set()

    class Shop(http.server.BaseHTTPRequestHandler):
        """Like WordPress, redirects requests by IP address to the shop's host name."""

        def do_GET(self) -> None:
            named = self.headers["Host"] == "shop.example"
            if named:
                asked.add(self.path)
            self.send_response(200 if named else 301)
            if not named:
                self.send_header("Location", "http://shop.example/")
            self.end_headers()
            self.wfile.write(FRONT.encode() if named else b"")

        def log_message(self, *_: object) -> None:
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Shop) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        WebCheck().browse("the shop", "127.0.0.1", server.server_port, 100, 10)
        server.shutdown()
    assert asked == {"/", "/coats/", "/cart"}
