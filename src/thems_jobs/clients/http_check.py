"""HTTP health checks, warm-up and synthetic traffic for web servers."""

import base64
import http.client
import re
import secrets
import socket
import ssl
import time
from contextlib import suppress
from dataclasses import dataclass
from urllib.parse import quote, urlsplit

from thems_jobs.errors import Transient

USER_AGENT = "thems-jobs"  # the load balancers count these requests separately from real traffic
CACHED_AGENT = "thems-shop-check"  # no visitor either, but it does not bypass the page cache
CART_CHECK = "/thems-shop-check"  # shop-check.php of the role web
COOKIE = "thems_shop_check"  # which that sets on request, and names in its body; older versions do neither
PROBE = "thems-shop-check"  # with this parameter, WooCommerce shows its checkout page without a cart
MAX_REDIRECTS = 5
TIMEOUT_S, CONNECT_TIMEOUT_S = 5.0, 2.0
WARM_TIMEOUT_S = 30.0  # the first requests to a cold server fill OPcache
WARM_REQUESTS = 2  # the first fills OPcache; the second shows that the cached code works
# Captures a link's host (if any) and path. Links with a query string are skipped: they may add to the cart.
LINK = re.compile(r"""<a\s[^>]*?href=["'](?:https?://([^/"']+))?(/(?!/|wp-)[^"'?#]*)["']""", re.IGNORECASE)


# Unverified: used only to load pages. The certificate is validated from its file at the start of a run.
_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
_TLS.check_hostname, _TLS.verify_mode = False, ssl.CERT_NONE


@dataclass(frozen=True)
class _Response:
    status: int
    body: str
    seconds: float
    redirect_url: str  # absolute; "" if there is none
    headers: http.client.HTTPMessage


class WebCheck:
    """HTTP client for one web server or the VIP."""

    def check(self, name: str, address: str, port: int, path: str, status: int = 200) -> float:
        """Request a page and return the response time in seconds. Raise Transient unless it returns `status`."""
        response = _get(name, address, port, path, TIMEOUT_S)
        if response.status != status:
            detail = f"returned {response.status}, expected {status}: {_excerpt(response.body)}"
            raise Transient(name, f"http://{address}:{port}{path} {detail}")
        return response.seconds

    def fetch_status(self, address: str, port: int, url: str, encrypted: bool, login: str) -> int:
        """Return the status of a URL at a load balancer, for `login` (USER:PASSWORD). Raise Transient without one."""
        return _get(
            url, address, port, urlsplit(url).path, WARM_TIMEOUT_S, url, encrypted=encrypted, login=login
        ).status

    def fetch_text(self, name: str, address: str, port: int, path: str) -> str:
        """Return the start of a page's body on one line, whatever its status. Raise Transient without a response."""
        return _excerpt(_get(name, address, port, path, TIMEOUT_S).body)

    def warm(self, name: str, address: str, port: int, site: str = "") -> tuple[float, ...]:
        """Request the front page to fill OPcache. Return each response time in seconds.

        All PHP workers share OPcache, so one request at a time is enough. `site` is the public URL; WordPress redirects
        other hosts to it. Raise Transient on a 5xx or no response.
        """
        times: list[float] = []
        for _ in range(WARM_REQUESTS):
            response = _get(name, address, port, "/", WARM_TIMEOUT_S, site)
            if response.status >= 500 and "X-Maintenance" not in response.headers:
                detail = f"returned {response.status}: {_excerpt(response.body)}"
                raise Transient(name, f"http://{address}:{port}/ {detail}")
            times.append(response.seconds)
        return tuple(times)

    def connect(self, name: str, address: str, port: int) -> None:
        """Raise Transient unless a TCP connection is accepted within CONNECT_TIMEOUT_S."""
        try:
            socket.create_connection((address, port), CONNECT_TIMEOUT_S).close()
        except OSError as error:
            raise Transient(name, f"{address}:{port} accepts no connection ({error.strerror or error}).") from error

    def store_cart(self, name: str, address: str, port: int, site: str) -> None:
        """Make a web server write to the database as a buyer's request does. Raise Transient if that fails."""
        response = _get(name, address, port, f"{CART_CHECK}?cookie", WARM_TIMEOUT_S, site)
        if response.status >= 400 and "X-Maintenance" not in response.headers:
            raise Transient(name, f"storing a cart returns {response.status} {_excerpt(response.body)}".strip())
        if COOKIE in response.body and COOKIE not in "".join(response.headers.get_all("Set-Cookie", [])):
            raise Transient(name, "its responses lose their cookies, so carts and logins do not work.")

    def fetch_cache_status(self, name: str, address: str, port: int, site: str, encrypted: bool) -> str:
        """Request the front page from a load balancer as an anonymous visitor. Return its X-Cache-Status, or "".

        Raise Transient unless the response is a complete page or a redirect.
        """
        response = _get(name, address, port, "/", WARM_TIMEOUT_S, site, encrypted=encrypted, agent=CACHED_AGENT)
        if response.status >= 400 or (response.status < 300 and "</html>" not in response.body.lower()):
            found = response.status if response.status >= 400 else "an incomplete page"
            raise Transient(name, f"through the page cache, the front page returns {found}.")
        return response.headers.get("X-Cache-Status", "")

    def fetch_page(self, name: str, address: str, port: int, path: str, site: str, encrypted: bool) -> tuple[str, str]:
        """Return a page's HTML past the page cache, and "". If it redirects to another site, return "" and that host.

        Raise Transient unless the response is a complete page.
        """
        for _ in range(MAX_REDIRECTS):
            path += "" if PROBE in path else f"{'&' if '?' in path else '?'}{PROBE}={time.time_ns()}"
            response = _get(name, address, port, path, WARM_TIMEOUT_S, site, encrypted=encrypted)
            if not (response.redirect_url and 300 <= response.status < 400):
                break
            if (target := urlsplit(response.redirect_url)).netloc != urlsplit(site).netloc:
                return "", re.sub(r"[^\w.:-]", "?", target.netloc)[:100]
            path = quote(target._replace(scheme="", netloc="", fragment="").geturl() or "/", safe="/?&=%")
        if response.status != 200 or "</html>" not in response.body.lower():
            raise Transient(name, f"it returns {response.status if response.status != 200 else 'an incomplete page'}.")
        return response.body, ""

    def browse(
        self, name: str, address: str, port: int, times: int, limit_s: float, site: str = "", encrypted: bool = False
    ) -> None:
        """Request the front page and pages linked from it, sequentially, up to `times` requests or `limit_s`.

        The order is random: with a fixed order, a web server could get the same page every time. Responses are not
        checked here, because the load balancers count them. Without `site`, the first redirect reveals the public URL.
        """
        began, paths = time.monotonic(), ["/"]
        for _ in range(times):
            if time.monotonic() - began > limit_s:
                return
            with suppress(Transient):
                response = _get(name, address, port, secrets.choice(paths), TIMEOUT_S, site, encrypted=encrypted)
                site = site or response.redirect_url
                links = [path for of, path in LINK.findall(response.body) if of in ("", urlsplit(site).netloc)]
                paths = paths if len(paths) > 1 else ["/", *dict.fromkeys(links)]


def _excerpt(body: str) -> str:
    """Return the first 200 characters of a response body, without markup."""
    return " ".join(re.sub(r"(?s)<style.*?</style>|<[^>]*>", " ", body).split())[:200]


def _get(
    name: str, address: str, port: int, path: str, timeout_s: float, site: str = "", *, encrypted: bool = False,
    agent: str = USER_AGENT, login: str = "",
) -> _Response:  # fmt: skip
    """Request a page on a new connection: over TLS if `encrypted`, otherwise as the load balancers forward it.

    Raise Transient if there is no response.
    """
    started, visited = time.monotonic(), urlsplit(site)
    connection = http.client.HTTPConnection(address, port, timeout=timeout_s)
    headers = {"Connection": "close", "User-Agent": agent}
    if login:
        headers["Authorization"] = f"Basic {base64.b64encode(login.encode()).decode()}"
    if site:
        headers |= {"Host": visited.netloc, "X-Forwarded-Proto": visited.scheme}
    try:
        if encrypted:
            plain = socket.create_connection((address, port), timeout_s)
            connection.sock = _TLS.wrap_socket(plain, server_hostname=visited.hostname)
        connection.request("GET", path, headers=headers)
        response = connection.getresponse()
        body = response.read().decode(errors="replace")
    except (OSError, http.client.HTTPException) as error:
        raise Transient(name, f"http://{address}:{port}{path} does not respond: {error!r}") from error
    finally:
        connection.close()
    location = response.headers.get("Location", "")
    redirect_url = location if "://" in location else ""
    return _Response(response.status, body, time.monotonic() - started, redirect_url, response.headers)
