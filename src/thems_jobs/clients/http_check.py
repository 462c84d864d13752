"""Checks over HTTP whether web machines are healthy, and how fast they answer."""

import http.client
import re
import secrets
import socket
import ssl
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from urllib.parse import urlsplit

from thems_jobs.errors import Transient

USER_AGENT = "thems-jobs"  # balancers count what it asks for apart from visitors' pages
TIMEOUT_S = 5.0
WARM_TIMEOUT_S = 30.0  # on a cold machine, the first pages compile everything
WARM_CONCURRENCY = 4
WARM_ROUNDS = 8
SETTLED_RATIO = 1.2  # stop once a round is not this much faster than the one before
# A link, its host if it names one, and its path. Those with a question mark may put something into a cart.
LINK = re.compile(r"""<a\s[^>]*?href=["'](?:https?://([^/"']+))?(/(?!/|wp-)[^"'?#]*)["']""", re.IGNORECASE)


# Only to look at pages. What the certificate is worth is told from its file, when a run begins.
_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
_TLS.check_hostname, _TLS.verify_mode = False, ssl.CERT_NONE


@dataclass(frozen=True)
class _Answer:
    status: int
    body: str
    seconds: float
    moved_to: str = ""  # the page that it sends us to


class WebCheck:
    """Plain HTTP to one machine, or to the VRRP address."""

    def check(self, name: str, address: str, port: int, path: str, status: int = 200) -> float:
        """Request the page once; return the seconds it took. Raise Transient if the answer is missing or wrong."""
        answer = _get(name, address, port, path, TIMEOUT_S)
        if answer.status != status:
            told = f"answered {answer.status}, expected {status}: {_excerpt(answer.body)}"
            raise Transient(name, f"http://{address}:{port}{path} {told}")
        return answer.seconds

    def warm(self, name: str, address: str, port: int, site: str = "") -> tuple[float, ...]:
        """Request the front page in rounds, several at once, until it gets no faster; return the medians in seconds.

        `site`: where visitors find it; a shop sends everybody there who names another. Raise Transient if one fails.
        """
        medians: list[float] = []

        def ask(_: int) -> float:
            answer = _get(name, address, port, "/", WARM_TIMEOUT_S, site)
            if answer.status >= 500:
                told = f"answered {answer.status}: {_excerpt(answer.body)}"
                raise Transient(name, f"http://{address}:{port}/ {told}")
            return answer.seconds

        with ThreadPoolExecutor(WARM_CONCURRENCY) as pool:
            while len(medians) < WARM_ROUNDS:
                medians.append(statistics.median(pool.map(ask, range(WARM_CONCURRENCY))))
                if len(medians) > 1 and medians[-1] * SETTLED_RATIO >= medians[-2]:
                    break
        return tuple(medians)

    def browse(
        self, name: str, address: str, port: int, times: int, limit_s: float, https_port: int | None = None
    ) -> None:
        """Open the shop's front page and pages that it links to, so many or for so long, one after the other.

        Which one comes next is chance: in a fixed order, the balancers could give a machine the same page every time.
        Answers are not judged here, as balancers count them. A shop that has a name tells it when asked by address.
        From then on we speak HTTPS, if there is a port for it.
        """
        began, site, paths = time.monotonic(), "", ["/"]
        for _ in range(times):
            if time.monotonic() - began > limit_s:
                return
            with suppress(Transient):
                tls_port = https_port if site.startswith("https://") else None
                path = secrets.choice(paths)
                answer = _get(name, address, tls_port or port, path, TIMEOUT_S, site, encrypted=bool(tls_port))
                site = site or answer.moved_to
                links = [path for of, path in LINK.findall(answer.body) if of in ("", urlsplit(site).netloc)]
                paths = paths if len(paths) > 1 else ["/", *dict.fromkeys(links)]


def _excerpt(body: str) -> str:
    """Given an answer's body, return the start of its text, without markup."""
    return " ".join(re.sub(r"<[^>]*>", " ", body).split())[:200]


def _get(
    name: str, address: str, port: int, path: str, timeout_s: float, site: str = "", *, encrypted: bool = False
) -> _Answer:
    """Request a page on a new connection: as a visitor of `site` if `encrypted`, otherwise as balancers pass it on.

    Raise Transient without answer.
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
        raise Transient(name, f"http://{address}:{port}{path} does not answer: {error!r}") from error
    finally:
        connection.close()
    location = response.headers.get("Location", "")
    return _Answer(response.status, body, time.monotonic() - started, location if "://" in location else "")
