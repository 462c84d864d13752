"""Synthetic check of the shop through the load balancers' VIP: uncached pages, and whether a cart can be stored.

`thems-shop-check once SETTINGS` prints what customers cannot do, or nothing. `thems-jobs status` runs this.
`thems-shop-check watch SETTINGS` repeats the check, logs each failure, and sends the result and the access log's
metrics to Zabbix. It sends only what it knows, so that missing data never looks like a recovery.

SETTINGS is a JSON file; see `build_check_settings` in core/monitoring/shop.py.
"""

import http.client
import json
import math
import os
import socket
import ssl
import struct
import sys
import time
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlencode, urljoin, urlsplit

from thems_vm.common.systemd import ERROR, NOTICE, notify_systemd

# Without text/html in Accept and without cookies, neither the waiting room nor a rate limit applies.
HEADERS = {"User-Agent": "thems-shop-check", "Accept": "*/*", "Connection": "close"}
CART_CHECK = "/thems-shop-check"  # shop-check.php of the role web
PLACEHOLDER = "<p>Release placeholder,"  # index.php of the role web
NOT_DEPLOYED = "cannot browse: the web servers have no release"
MAINTENANCE, CANNOT_PAY = "maintenance since ", "cannot pay: "
REDIRECTS, MAX_REDIRECTS = (301, 302, 303, 307, 308), 5
MAX_BODY_BYTES = 16 * 2**20
SEND_TIMEOUT_S = 3.0  # for VictoriaLogs and Zabbix
ZABBIX_PORT = 10051

Settings = dict[str, Any]


class CheckError(Exception):
    """A request failed. The message completes the sentence "Customers cannot browse: …"."""


class InMaintenance(Exception):
    """The shop is in maintenance mode. The message is since when, in Unix time."""


class Response(NamedTuple):
    """An HTTP response. `location` is "" unless it is a redirect."""

    status: int
    body: str
    location: str
    cookies: str  # the Set-Cookie headers


def main() -> None:
    command, file = sys.argv[1:]
    settings = json.loads(Path(file).read_text())
    if command == "watch":
        watch(settings, Path(os.environ["STATE_DIRECTORY"]) / "shop")
    else:
        print(check_shop(settings))


def check_shop(settings: Settings) -> str:
    """Return "cannot browse: REASON", "cannot buy: REASON", "maintenance since UNIX_TIME", or "" if the shop works.

    With the setting `payments`, a shop that otherwise works may also give "cannot pay: REASON".
    """
    activity = "browse"
    try:
        if PLACEHOLDER in load_page(settings, "the front page", "/"):
            return NOT_DEPLOYED
        activity = "buy"
        pages = store_cart(settings)
        for name, activity in (("product", "browse"), ("cart", "buy")):  # noqa: B007 - used after an error
            if pages.get(name):
                load_page(settings, f"the {name} page", urlsplit(pages[name])._replace(scheme="", netloc="").geturl())
    except CheckError as error:
        return f"cannot {activity}: {error}"
    except InMaintenance as since:
        return f"{MAINTENANCE}{since}"
    return f"{CANNOT_PAY}{pages['payments'][:200]}" if pages.get("payments") else ""


def load_page(settings: Settings, name: str, path: str) -> str:
    """Return a page's HTML; "" if it redirects to another site. Raise CheckError unless it is complete."""
    response = follow(settings, name, path)
    if response.location:
        return ""
    if response.status != 200:
        raise CheckError(f"{name} returns {response.status}")
    if "</html>" not in response.body.lower() and PLACEHOLDER not in response.body:
        raise CheckError(f"{name} is blank or cut off")
    return response.body


def store_cart(settings: Settings) -> dict[str, str]:
    """Make the shop write to its database. Return the URLs of its `product` and `cart` pages. Raise CheckError."""
    response = follow(settings, "the cart", f"{CART_CHECK}?cookie{'&payments' if settings.get('payments') else ''}")
    if response.status == 404 or response.location:  # provision has not reached all VMs yet
        return {}
    try:
        result = {key: str(value) for key, value in json.loads(response.body).items()}
    except (ValueError, AttributeError):
        result = {"error": f"the cart returns {'an unexpected page' if response.status == 200 else response.status}"}
    if response.status != 200 or "error" in result:
        raise CheckError(result.get("error", f"the cart returns {response.status}")[:200])
    if result.get("cookie", "") not in response.cookies:
        raise CheckError("responses lose their cookies")
    return result


def follow(settings: Settings, name: str, path: str) -> Response:
    """Request a path past all caches, and follow redirects within the shop. Raise CheckError without a response."""
    site, deadline = urlsplit(settings["url"]), time.monotonic() + settings["timeout_s"]
    path += f"{'&' if '?' in path else '?'}thems-shop-check={time.time_ns()}"
    for _ in range(MAX_REDIRECTS):
        try:
            response = request(settings, path, deadline)
        except TimeoutError:
            raise CheckError(f"{name} does not load within {settings['timeout_s']:g} s") from None
        except ssl.SSLCertVerificationError as error:
            raise CheckError(f"the TLS certificate is invalid ({error.verify_message})") from None
        except ssl.SSLError:
            raise CheckError("the TLS handshake fails") from None
        except OSError as error:
            raise CheckError(f"no load balancer responds at {settings['vip']} ({error.strerror or error})") from None
        except (http.client.HTTPException, ValueError):
            raise CheckError(f"{name} is blank or cut off") from None
        target = urlsplit(response.location)
        if not response.location or target[:2] != site[:2]:
            return response
        path = target._replace(scheme="", netloc="", fragment="").geturl() or "/"
    raise CheckError(f"{name} redirects in a loop")


def request(settings: Settings, path: str, deadline: float) -> Response:
    """Send one request to the VIP. Raise TimeoutError at `deadline` (monotonic), even if the body still trickles."""
    site = urlsplit(settings["url"])
    with connect(settings, deadline) as link:
        connection = http.client.HTTPConnection(site.netloc)
        connection.sock = link
        connection.request("GET", path, headers={**HEADERS, "Host": site.netloc})
        with http.client.HTTPResponse(link) as response:
            response.begin()
            body = b""
            while len(body) < MAX_BODY_BYTES and (chunk := response.read1(2**16)):
                body += chunk
                link.settimeout(compute_remaining_s(deadline))
    if response.status == 503 and (since := response.headers.get("X-Maintenance", "")).isdecimal():
        raise InMaintenance(since)
    location = response.headers.get("Location", "") if response.status in REDIRECTS else ""
    target, cookies = location and urljoin(site.geturl() + path, location), response.getheader("Set-Cookie", "")
    return Response(response.status, body.decode(errors="replace"), target, cookies)


def connect(settings: Settings, deadline: float) -> socket.socket:
    """Connect to the VIP. With TLS, verify the certificate's name and dates; its CA may be unknown to this VM."""
    address, name = (settings["vip"], settings["port"]), urlsplit(settings["url"]).hostname
    link = socket.create_connection(address, compute_remaining_s(deadline))
    if not settings["tls"]:
        return link
    unverified, context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
    with unverified.wrap_socket(link, server_hostname=name) as first:
        context.load_verify_locations(cadata=first.getpeercert(binary_form=True))
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context.wrap_socket(socket.create_connection(address, compute_remaining_s(deadline)), server_hostname=name)


def compute_remaining_s(deadline: float) -> float:
    """Return the seconds until a monotonic time. Raise TimeoutError if it has passed."""
    if (remaining_s := deadline - time.monotonic()) <= 0:
        raise TimeoutError
    return remaining_s


def watch(settings: Settings, state: Path) -> None:
    """Check the shop and report to Zabbix, for ever. `state` is the file of `judge`."""
    reported = ""
    while True:
        began = time.monotonic()
        notify_systemd(os.environ.get("NOTIFY_SOCKET", ""))
        result = check_shop(settings)
        payments = result if not result or result.startswith(CANNOT_PAY) else None  # it has an alert of its own
        # zabbix-sync reports a long maintenance.
        problem = judge("" if result.startswith((MAINTENANCE, CANNOT_PAY)) else result, state)
        if problem:
            print(f"{ERROR}customers {problem}", flush=True)
        trouble = report(settings, problem, payments) if settings["zabbix"] else ""
        if trouble and trouble != reported:
            print(f"{NOTICE}{trouble}", flush=True)
        reported = trouble
        time.sleep(max(0.0, began + settings["interval_s"] - time.monotonic()))


def judge(problem: str, state: Path) -> str | None:
    """Return the problem, but "" before the first deployment, and None if the shop has never responded.

    `state` keeps across restarts whether a release or only the placeholder was seen.
    """
    known = state.read_text() if state.exists() else None
    is_deployed = known == "deployed" or not problem.startswith("cannot browse")
    seen = "deployed" if is_deployed else "placeholder" if problem == NOT_DEPLOYED else known
    if seen and seen != known:
        state.write_text(seen)
    return problem if is_deployed else "" if seen else None


def report(settings: Settings, problem: str | None, payments: str | None = None) -> str:
    """Send the check's results, unless they are None, and the metrics to Zabbix. Return what went wrong, or ""."""
    results, trouble = {"check": problem, "payments": payments if settings.get("payments") else None}, ""
    values = {name: value for name, value in results.items() if value is not None}
    try:
        values |= fetch_metrics(settings)
    except (OSError, ValueError, http.client.HTTPException) as error:
        trouble = f"no metrics from VictoriaLogs: {error}"
    try:
        send(settings, values)
    except OSError as error:
        trouble = f"Zabbix at {settings['zabbix']} is unreachable: {error}"
    return trouble


def fetch_metrics(settings: Settings) -> dict[str, str]:
    """Return the metrics by name; {} if the access log lacks even this check's requests."""
    connection = http.client.HTTPConnection(settings["logs"], timeout=SEND_TIMEOUT_S)
    try:
        connection.request("GET", f"/select/logsql/query?{urlencode({'query': settings['query']})}")
        response = connection.getresponse()
        body = response.read()
    finally:
        connection.close()
    if response.status != 200:
        raise ValueError(f"status {response.status}: {body[:200]!r}")
    return {name: value for name, value in json.loads(body or "{}").items() if value and math.isfinite(float(value))}


def send(settings: Settings, values: dict[str, str]) -> None:
    """Send values to the trapper items thems.shop[NAME] (Zabbix manual: "Zabbix sender protocol")."""
    data = [{"host": settings["host"], "key": f"thems.shop[{name}]", "value": value} for name, value in values.items()]
    body = json.dumps({"request": "sender data", "data": data}).encode()
    server = urlsplit(f"//{settings['zabbix']}")
    with socket.create_connection((server.hostname, server.port or ZABBIX_PORT), SEND_TIMEOUT_S) as link:
        link.sendall(b"ZBXD\x01" + struct.pack("<II", len(body), 0) + body)
        link.recv(4096)  # rejected values need no handling: Zabbix alerts on missing data
