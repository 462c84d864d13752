"""A load balancer with its nginx page cache, and a fake web server behind it."""

import json
import subprocess
import threading
import time
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import requests

from tests.support.balancer_lab import BalancerLab, start_page_cache
from tests.support.ports import free_port

SHOP = "shop.example.com"
NEW_S = 1  # cache TTL; longer in production


class Web:
    """A fake web server that numbers its responses and echoes the client's cookie."""

    def __init__(self) -> None:
        self.asked, self.status, self.takes_s, self.headers = 0, 200, 0.05, dict[str, str]()
        self.is_in_maintenance = False  # then responses are uncacheable, like the 503 page of maintenance mode
        self.purges: list[str] | None = []  # the tags of each entry of the purge log; None: it cannot be read
        web = self

        class Page(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            wbufsize = -1  # send each response in one piece, as a real web server does

            def do_GET(self) -> None:
                if self.path == "/healthz":
                    return self.answer(200, "well")
                if self.path.startswith("/thems-purges"):
                    since = int(self.path.partition("=")[2] or len(web.purges or ()))
                    entries = [[at, "id", tags] for at, tags in enumerate(web.purges or (), 1) if at >= since]
                    return self.answer(
                        404 if web.purges is None else 200, json.dumps({"release": "a", "entries": entries})
                    )
                web.asked += 1
                web.headers = {name.lower(): value for name, value in self.headers.items()}
                time.sleep(web.takes_s)
                if "/moved" in self.path:  # like WordPress, keep the query string
                    return self.answer(301, "", self.path.replace("/moved", "/hats/"))
                if "/home" in self.path:  # redirect by the browser's language
                    return self.answer(302, "", f"/{self.headers.get('Accept-Language', 'en')}/")
                if self.path == "/" and self.headers.get("Accept-Language", "").startswith("pl"):
                    return self.answer(302, "", "/pl/")  # all others see the page
                return self.answer(web.status, f"{self.path} {web.asked} for {self.headers.get('Cookie', 'all')}")

            def do_POST(self) -> None:
                self.rfile.read(int(self.headers["Content-Length"]))
                self.do_GET()

            def answer(self, status: int, text: str, location: str = "") -> None:
                self.send_response(status)
                self.send_header("Content-Type", "text/html")
                self.send_header("Content-Length", str(len(text)))
                if location:
                    self.send_header("Location", location)
                if self.path.startswith("/tagged/"):  # as thems-page-cache.php does
                    position = len(web.purges or ())
                    self.send_header("X-Cache-Tags", f"{time.time():.0f} {position} a {self.path.split('/')[2]}")
                    self.send_header("X-Accel-Expires", f"@{int(time.time()) + 3600}")
                if "/prices/" in self.path:
                    self.send_header("Vary", "Accept-Encoding, Accept-Language")
                if "/cart/" in self.path:
                    self.send_header("Set-Cookie", f"thems_cart={web.asked}")
                if "/private/" in self.path or web.is_in_maintenance:
                    self.send_header("Cache-Control", "no-cache, max-age=0")
                self.end_headers()
                self.wfile.write(text.encode())

            def log_message(self, *args: object) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Page)
        self.address = f"127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, daemon=True).start()


@dataclass
class Front:
    """A load balancer with its nginx."""

    balancer: BalancerLab
    nginx: "subprocess.Popen[bytes]"
    https_port: int = 0
    web_port: int = 0  # where nginx and thems-purge reach the web servers

    @property
    def url(self) -> str:
        return f"http://{self.balancer.address}:{self.balancer.port}"

    def ask(self, path: str = "/", host: str = SHOP, **headers: str) -> requests.Response:
        return requests.get(self.url + path, headers={"Host": host, **headers}, timeout=10, allow_redirects=False)

    def stop(self) -> None:
        self.balancer.stop()
        self.nginx.terminate()
        self.nginx.wait(10)


def start(folder: Path, address: str, for_peers: int, log: Path | None = None, **more: object) -> Front:
    """Start a load balancer with a cache TTL of NEW_S. `more` holds variables of the role.

    It sends its access log to the socket `log`.
    """
    ports = {f"balancer_{name}_port": free_port() for name in ("cache", "peers", "web", "cache_for_peers")}
    given = {
        **ports, "balancer_for_peers_port": for_peers, "balancer_peers": ["127.0.0.1", "127.0.0.2"],
        "balancer_cache_host": SHOP, "balancer_cache_ttl_s": NEW_S,
        "balancer_cache_folder": str(folder / "pages"), "balancer_cache_run": str(folder), **more,
    }  # fmt: skip
    balancer = BalancerLab(folder, address=address, **given)
    if log:
        noting = f"frontend shop\n    log {log} len 8192 local0\n"
        balancer.config.write_text(balancer.config.read_text().replace("frontend shop\n", noting))
    nginx = start_page_cache(folder, given)
    balancer.start()
    return Front(balancer, nginx, int(str(more.get("balancer_https_port", 0))), ports["balancer_web_port"])
