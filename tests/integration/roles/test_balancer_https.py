"""TLS termination in a real HAProxy: accepted handshakes, redirects, and the headers sent to web servers."""

import http.client
import socket
import ssl
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest
import trustme

from tests.support.balancer_lab import BalancerLab, WebMachine
from tests.support.ports import free_port

SHOP = "shop.example.com"
PACKET, FIRST_FLIGHT = 1448, 14480  # TCP payload of one packet and of the initial congestion window, in bytes
pytestmark = pytest.mark.timeout(60)


@pytest.fixture(scope="module")
def authority() -> trustme.CA:
    return trustme.CA()


@pytest.fixture(scope="module")
def balancer(authority: trustme.CA, tmp_path_factory: pytest.TempPathFactory) -> Iterator[BalancerLab]:
    folder, certificates = tmp_path_factory.mktemp("https"), tmp_path_factory.mktemp("certificates")
    authority.issue_cert(SHOP).private_key_and_cert_chain_pem.write_to_path(certificates / "shop.pem")
    balancer = BalancerLab(folder, balancer_https_port=free_port(), balancer_certificates=str(certificates))
    balancer.start()
    web = WebMachine("web-1")
    balancer.put_up({"web-1": (web.address, 100)})
    yield balancer
    balancer.stop()
    web.close()


def https_port(balancer: BalancerLab) -> int:
    line = next(line for line in balancer.config.read_text().splitlines() if " ssl crt " in line)
    return int(line.split()[1].rpartition(":")[2])


def connect(
    balancer: BalancerLab, authority: trustme.CA, name: str = SHOP, protocols: Sequence[str] = ("h2", "http/1.1"),
    newest: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3,
) -> ssl.SSLSocket:  # fmt: skip
    """Open a TLS connection like a browser whose newest protocol version is `newest`."""
    context = ssl.create_default_context()
    authority.configure_trust(context)
    context.set_alpn_protocols(protocols)
    if newest < ssl.TLSVersion.TLSv1_2:
        context.set_ciphers("ALL:@SECLEVEL=0")  # otherwise the client itself refuses
        context.minimum_version = newest
    context.maximum_version = newest
    return context.wrap_socket(socket.create_connection(("127.0.0.1", https_port(balancer)), 5), server_hostname=name)


def ask(balancer: BalancerLab, path: str, host: str, connection: ssl.SSLSocket | None = None) -> tuple[int, str, str]:
    """Return the status, the Location header and the body."""
    client = http.client.HTTPConnection("127.0.0.1", balancer.port, timeout=5)
    client.sock = connection or client.sock
    client.request("GET", path, headers={"Host": host, "X-Forwarded-Proto": "gopher"})
    answer = client.getresponse()
    result = answer.status, answer.headers.get("Location", ""), answer.read().decode()
    client.close()
    return result


def test_a_browser_gets_http_2_and_the_web_server_gets_x_forwarded_proto(
    balancer: BalancerLab, authority: trustme.CA
) -> None:
    with connect(balancer, authority) as connection:
        assert (connection.selected_alpn_protocol(), connection.version()) == ("h2", "TLSv1.3")
    status, _, headers = ask(balancer, "/headers", SHOP, connect(balancer, authority, protocols=["http/1.1"]))
    assert status == 200
    assert "x-forwarded-proto: https" in headers
    assert "gopher" not in headers


def test_hsts_is_enabled_for_five_minutes(balancer: BalancerLab, authority: trustme.CA) -> None:
    client = http.client.HTTPConnection("127.0.0.1", balancer.port, timeout=5)
    client.sock = connect(balancer, authority, protocols=["http/1.1"])
    client.request("GET", "/", headers={"Host": SHOP})
    assert client.getresponse().headers["Strict-Transport-Security"] == "max-age=300"


def test_the_first_tls_records_fit_into_one_packet_each(balancer: BalancerLab, authority: trustme.CA) -> None:
    """A record that extends beyond the first ten packets costs the client another round trip."""
    sizes = records_of(balancer, authority, "/long")
    assert sum(sizes) > 200_000
    assert max(sizes[: FIRST_FLIGHT // PACKET]) <= PACKET, sizes[:20]
    assert max(sizes) > 10 * PACKET, "records never grow, which wastes CPU"


def records_of(balancer: BalancerLab, authority: trustme.CA, path: str) -> list[int]:
    """Return the length of each TLS record of the response."""
    context, came, sent, sizes = ssl.create_default_context(), ssl.MemoryBIO(), ssl.MemoryBIO(), list[int]()
    authority.configure_trust(context)
    tls = context.wrap_bio(came, sent, server_hostname=SHOP)
    with socket.create_connection(("127.0.0.1", https_port(balancer)), 5) as line, line.makefile("rb") as answer:

        def next_record() -> int:
            line.sendall(sent.read())
            head = answer.read(5)
            came.write(head + answer.read(int.from_bytes(head[3:])))
            return len(head) + int.from_bytes(head[3:])

        while True:
            try:
                tls.do_handshake()
                break
            except ssl.SSLWantReadError:
                next_record()
        tls.write(f"GET {path} HTTP/1.1\r\nHost: {SHOP}\r\nConnection: close\r\n\r\n".encode())
        while True:
            try:
                if not tls.read(1 << 20):
                    return sizes
            except ssl.SSLWantReadError:
                sizes.append(next_record())
            except ssl.SSLZeroReturnError:
                return sizes


def test_http_is_redirected_to_https(balancer: BalancerLab) -> None:
    there = f"https://{SHOP}:{https_port(balancer)}/cart/?product=hat"
    assert ask(balancer, "/cart/?product=hat", SHOP)[:2] == (301, there)
    status, _, headers = ask(balancer, "/headers", f"127.0.0.1:{balancer.port}")  # a health check by IP address
    assert status == 200
    assert "x-forwarded-proto: http\n" in headers


def test_without_a_certificate_http_is_not_redirected(tmp_path: Path) -> None:
    """The certificate is issued some time after HTTPS is configured."""
    (tmp_path / "certificates").mkdir()
    early = BalancerLab(tmp_path, balancer_https_port=free_port(), balancer_certificates=str(tmp_path / "certificates"))
    early.start()
    web = WebMachine("web-1")
    early.put_up({"web-1": (web.address, 100)})
    assert ask(early, "/headers", SHOP)[0] == 200
    early.stop()
    web.close()


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion.TLSv1_1 is deprecated")  # which is why it is refused
def test_old_protocols_and_other_names_are_refused(balancer: BalancerLab, authority: trustme.CA) -> None:
    connect(balancer, authority, newest=ssl.TLSVersion.TLSv1_2).close()
    with pytest.raises(ssl.SSLError, match="alert protocol version"):
        connect(balancer, authority, newest=ssl.TLSVersion.TLSv1_1)
    with pytest.raises(ssl.SSLError, match="unrecognized name"):
        connect(balancer, authority, "other.example.com")
