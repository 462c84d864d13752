"""HTTP health checks, warm-up and synthetic traffic for web servers."""

import http.client
import re
import secrets
import socket
import ssl
import time
from contextlib import suppress
from dataclasses import dataclass
from urllib.parse import urlsplit

from thems_jobs.errors import Transient

USER_AGENT = "thems-jobs"  # the load balancers count these requests separately from real traffic
TIMEOUT_S = 5.0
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
    redirect_url: str = ""  # absolute redirect URL
    header_names: tuple[str, ...] = ()


class WebCheck:
    """HTTP client for one web server or the VIP."""

    def check(self, name: str, address: str, port: int, path: str, status: int = 200) -> float:
        """Request a page and return the response time in seconds. Raise Transient unless it returns `status`."""
        response = _get(name, address, port, path, TIMEOUT_S)
        if response.status != status:
            detail = f"returned {response.status}, expected {status}: {_excerpt(response.body)}"
            raise Transient(name, f"http://{address}:{port}{path} {detail}")
        return response.seconds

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
            if response.status >= 500 and "X-Maintenance" not in response.header_names:
                detail = f"returned {response.status}: {_excerpt(response.body)}"
                raise Transient(name, f"http://{address}:{port}/ {detail}")
            times.append(response.seconds)
        return tuple(times)

    def browse(
        self, name: str, address: str, port: int, times: int, limit_s: float, https_port: int | None = None
    ) -> None:
        """Request the front page and pages linked from it, sequentially, up to `times` requests or `limit_s`.

        The order is random: with a fixed order, a web server could get the same page every time. Responses are not
        checked here, because the load balancers count them. The shop's first redirect reveals its public URL.
        If that is HTTPS and `https_port` is set, later requests use TLS.
        """
        began, site, paths = time.monotonic(), "", ["/"]
        for _ in range(times):
            if time.monotonic() - began > limit_s:
                return
            with suppress(Transient):
                tls_port = https_port if site.startswith("https://") else None
                path = secrets.choice(paths)
                response = _get(name, address, tls_port or port, path, TIMEOUT_S, site, encrypted=bool(tls_port))
                site = site or response.redirect_url
                links = [path for of, path in LINK.findall(response.body) if of in ("", urlsplit(site).netloc)]
                paths = paths if len(paths) > 1 else ["/", *dict.fromkeys(links)]


def _excerpt(body: str) -> str:
    """Return the first 200 characters of a response body, without markup."""
    return " ".join(re.sub(r"<[^>]*>", " ", body).split())[:200]


def _get(
    name: str, address: str, port: int, path: str, timeout_s: float, site: str = "", *, encrypted: bool = False
) -> _Response:
    """Request a page on a new connection: over TLS if `encrypted`, otherwise as the load balancers forward it.

    Raise Transient if there is no response.
    """
    started, visited = time.monotonic(), urlsplit(site)
    connection = http.client.HTTPConnection(address, port, timeout=timeout_s)
    headers = {"Connection": "close", "User-Agent": USER_AGENT}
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
    names = tuple(name.title() for name in response.headers)
    return _Response(response.status, body, time.monotonic() - started, location if "://" in location else "", names)
