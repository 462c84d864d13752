"""The public certificate of a load balancer or an edge, whose files and programs are on the local host."""

import ssl
from pathlib import Path

import pytest
import trustme

from tests.support.local_ssh import connect_locally
from thems_jobs.clients import certificates, edge_machines
from thems_jobs.clients.ssh import Ssh
from thems_jobs.config.certificate_file import read_certificate
from thems_jobs.core.certificate import certificates_due, find_source
from thems_jobs.errors import StepFailed

VM = ("shop-balancer-1", "192.0.2.1")


@pytest.fixture
def ssh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Ssh:
    for folder in ("certificates", "thems"):
        (tmp_path / folder).mkdir()
    paths = dict.fromkeys(("/etc/haproxy", "/etc/thems-edge"), tmp_path)
    paths |= dict.fromkeys((certificates.NOT_LOADED, edge_machines.NOT_LOADED), tmp_path / "not-loaded")
    return connect_locally(tmp_path, monkeypatch, VM[1], paths)


def issue() -> str:
    return trustme.CA().issue_cert("shop.example").private_key_and_cert_chain_pem.bytes().decode()


def set_exit_code(home: Path, program: str, code: int) -> None:
    (home / "bin" / program).write_text(f"#!/bin/sh\nexit {code}\n")
    (home / "bin" / program).chmod(0o755)


def test_the_certificate_of_a_drill_works_but_counts_as_none(ssh: Ssh, tmp_path: Path) -> None:
    file, domains = tmp_path / "certificates" / "shop.pem", ("shop.example", "www.shop.example")
    certificates.install_self_signed(ssh, *VM, domains)
    ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(file)
    assert read_certificate(file).names == domains
    assert certificates.inspect_certificate(ssh, *VM) is None
    certificates.install(ssh, *VM, issue())
    assert certificates.inspect_certificate(ssh, *VM) == read_certificate(file)


def test_a_certificate_whose_reload_failed_stays_due_and_is_not_issued_again(ssh: Ssh, tmp_path: Path) -> None:
    names, now = ["shop.example"], 0.0
    set_exit_code(tmp_path, "systemctl", 1)
    with pytest.raises(StepFailed):
        certificates.install(ssh, *VM, issue())
    held = {VM[0]: certificates.inspect_certificate(ssh, *VM)}
    assert certificates_due(held, names, now) == {VM[0]: "HAProxy has not loaded its new certificate"}
    assert find_source(held, names, now) == VM[0]
    set_exit_code(tmp_path, "systemctl", 0)
    certificates.install(ssh, *VM, certificates.fetch_pem(ssh, *VM))
    assert certificates_due({VM[0]: certificates.inspect_certificate(ssh, *VM)}, names, now) == {}


def test_an_edge_whose_reload_failed_reports_no_certificate(ssh: Ssh, tmp_path: Path) -> None:
    set_exit_code(tmp_path, "nginx", 1)
    with pytest.raises(StepFailed):
        edge_machines.install_certificate(ssh, *VM, issue())
    assert edge_machines.fetch_state(ssh, *VM).certificate is None
    set_exit_code(tmp_path, "nginx", 0)
    edge_machines.install_certificate(ssh, *VM, issue())
    assert edge_machines.fetch_state(ssh, *VM).certificate == read_certificate(tmp_path / "shop.pem")
