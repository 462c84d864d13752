"""The public certificate of a load balancer, whose files and programs are on the local host."""

import ssl
from pathlib import Path

import pytest
import trustme

from tests.support.local_ssh import connect_locally
from thems_jobs.clients import certificates
from thems_jobs.clients.ssh import Ssh
from thems_jobs.config.certificate_file import read_certificate

VM = ("shop-balancer-1", "192.0.2.1")


@pytest.fixture
def ssh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Ssh:
    for folder in ("certificates", "thems"):
        (tmp_path / folder).mkdir()
    return connect_locally(tmp_path, monkeypatch, VM[1], {"/etc/haproxy": tmp_path})


def test_the_certificate_of_a_drill_works_but_counts_as_none(ssh: Ssh, tmp_path: Path) -> None:
    file, domains = tmp_path / "certificates" / "shop.pem", ("shop.example", "www.shop.example")
    certificates.install_self_signed(ssh, *VM, domains)
    ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(file)
    assert read_certificate(file).names == domains
    assert certificates.inspect_certificate(ssh, *VM) is None
    issued = trustme.CA().issue_cert(*domains).private_key_and_cert_chain_pem
    certificates.install(ssh, *VM, issued.bytes().decode())
    assert certificates.inspect_certificate(ssh, *VM) == read_certificate(file)
