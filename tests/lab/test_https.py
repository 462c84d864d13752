"""HTTPS on a running platform: it is enabled, and its certificate is renewed, under traffic."""

import http.client
import socket
import ssl
from contextlib import ExitStack
from dataclasses import asdict
from pathlib import Path

import pytest
import requests
import trustme

from tests.lab.shop import Shop, Visitors
from tests.support.pebble import MANAGEMENT, account_key, pebble, programs
from thems_jobs.lab.layout import ROUTER_ADDRESS, SHOP_NAME
from thems_jobs.netns import use_network

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]

NAME, BALANCERS = SHOP_NAME, ("10.77.0.10", 443)
BALANCERS_ONLY = ("provision", "balancer", "--yes")


def with_https(shop: Shop, **https: object) -> Path:
    """Return a platform file whose load balancers terminate TLS."""
    return shop.platform_with({"balancing.https": https, "shop.url": f"https://{NAME}"})


def visit(shop: Shop, authority: str) -> str:
    """Request a page over HTTPS, trusting this CA (PEM); return the certificate's serial number."""
    context = ssl.create_default_context(cadata=authority)
    client = http.client.HTTPConnection(*BALANCERS, timeout=5)
    with use_network(shop.layout.netns):
        client.sock = context.wrap_socket(socket.create_connection(BALANCERS, 5), server_hostname=NAME)
    number = str(client.sock.getpeercert()["serialNumber"])
    client.request("GET", "/healthz", headers={"Host": NAME})
    assert client.getresponse().status == 200
    client.close()
    return number


def test_a_certificate_is_renewed_with_zero_downtime(shop: Shop, tmp_path: Path) -> None:
    authority, numbers = trustme.CA(), list[str]()
    platform = with_https(shop, certificate_file=str(tmp_path / "certificate.pem"))
    trusted = authority.cert_pem.bytes().decode()

    def renew() -> None:
        authority.issue_cert(NAME).private_key_and_cert_chain_pem.write_to_path(str(tmp_path / "certificate.pem"))

    with pytest.MonkeyPatch.context() as patch:  # the visitors follow the redirect to HTTPS
        (tmp_path / "ca.pem").write_text(trusted)
        patch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
        visitors = Visitors.enter(shop, count=12, slow=2)
    renew()
    shop.run(*BALANCERS_ONLY, platform=platform)
    renew()
    run = shop.start(*BALANCERS_ONLY, platform=platform)
    while run.process.poll() is None:
        numbers.append(visit(shop, trusted))
    assert run.wait().code == 0, run
    numbers.append(visit(shop, trusted))
    assert len({*numbers}) == 2, "the certificate before, and the new one"
    saw = visitors.leave()
    assert saw["failed"] == 0, saw["failure_samples"]
    assert any(url.startswith("https:") for url in saw["latency_ms"]), "no visitor used HTTPS"


def test_a_certificate_is_loaded_although_the_play_that_installed_it_failed(shop: Shop, tmp_path: Path) -> None:
    platform = with_https(shop, certificate_file=str(tmp_path / "certificate.pem"))
    obstacle = "/etc/keepalived/keepalived.conf.new"  # a later task of the play writes this file

    def issue() -> str:
        authority = trustme.CA()
        authority.issue_cert(NAME).private_key_and_cert_chain_pem.write_to_path(str(tmp_path / "certificate.pem"))
        return authority.cert_pem.bytes().decode()

    issue()
    shop.run(*BALANCERS_ONLY, platform=platform)
    trusted = issue()
    for vm in shop.tier("balancer"):
        shop.ssh(vm, f"sudo mkdir {obstacle}")
    assert obstacle in shop.run(*BALANCERS_ONLY, platform=platform, exit_code=6).said
    for vm in shop.tier("balancer"):
        shop.ssh(vm, f"sudo rmdir {obstacle}")
    shop.run(*BALANCERS_ONLY, platform=platform)
    for vm in shop.tier("balancer"):
        handshake = f"openssl s_client -connect 127.0.0.1:443 -servername {NAME} -verify_return_error -CAfile ca.pem"
        shop.ssh(vm, f"echo '{trusted}' > ca.pem; {handshake} < /dev/null")


def test_an_acme_ca_issues_the_certificate_and_new_load_balancers_get_it(shop: Shop, tmp_path: Path) -> None:
    programs()  # the lab's network has no internet
    with ExitStack() as stack:
        with use_network(shop.layout.netns):
            serving = pebble(tmp_path, account_key(tmp_path), ROUTER_ADDRESS, BALANCERS[0], 80)
            authority = stack.enter_context(serving)
            about = f"https://{ROUTER_ADDRESS}:{MANAGEMENT}/roots/0"
            root = requests.get(about, verify=authority.ca_file, timeout=5).text
        platform = with_https(shop, acme=asdict(authority), extra_domains=[f"www.{NAME}"])
        assert shop.start(*BALANCERS_ONLY, platform=platform).wait().code in (0, 5), "5: there is no certificate yet"
        shop.run("certificate", "--yes", platform=platform)
        number = visit(shop, root)
        shop.run(*BALANCERS_ONLY, "--replace", "shop-balancer-1", platform=platform)
        assert "is valid until" in " ".join(shop.run("certificate", "--yes", platform=platform).said.split())
        shop.run(*BALANCERS_ONLY, "--replace", "shop-balancer-2", platform=platform)
        assert visit(shop, root) == number, "the certificate outlives all load balancers that had it"
