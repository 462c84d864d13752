"""Certificates from an authority: Pebble, the test server of Let's Encrypt, visits a real haproxy."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from balancer_lab import BalancerLab

from pebble import ELSEWHERE, account_key, pebble
from ports import free_port
from thems_jobs.clients.authority import get_certificate, thumbprint
from thems_jobs.core.platform import Authority
from thems_jobs.errors import EffectFailed, Unreachable, UsageError
from thems_jobs.files.certificate_file import read_certificate

pytestmark = [pytest.mark.python313, pytest.mark.timeout(600)]  # without Debian's package, Pebble is compiled first


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Authority]:
    """An authority that visits a balancer which knows our account."""
    folder = tmp_path_factory.mktemp("authority")
    key_file = account_key(folder)
    (folder / "certificates").mkdir()  # without one, nobody can visit by HTTPS, but the authority comes by HTTP
    balancer = BalancerLab(
        folder, balancer_https_port=free_port(), balancer_certificates=str(folder / "certificates"),
        balancer_authority_account=thumbprint(Authority(str(key_file))),
    )  # fmt: skip
    balancer.start()
    with pebble(folder, key_file, "127.0.0.1", balancer.address, balancer.port) as authority:
        yield authority
    balancer.stop()


def test_a_certificate_for_all_names(authority: Authority, tmp_path: Path) -> None:
    names = ("shop.example", "www.shop.example")
    for _ in range(2):  # the second time, the authority knows us
        (tmp_path / "shop.pem").write_text(get_certificate(authority, names))
        certificate = read_certificate(tmp_path / "shop.pem")
        assert set(certificate.names) == set(names)
        assert certificate.began_at < certificate.ends_at


def test_a_name_that_leads_elsewhere_is_named(authority: Authority) -> None:
    with pytest.raises(EffectFailed, match=r"elsewhere\.example: .*Each name must lead to this platform") as caught:
        get_certificate(authority, ["shop.example", ELSEWHERE])
    assert caught.value.reference == "authority-refused"


def test_an_authority_that_is_away_or_has_another_certificate(authority: Authority) -> None:
    with pytest.raises(Unreachable, match="no useful answer"):
        get_certificate(Authority(authority.key_file, f"https://127.0.0.1:{free_port()}/dir"), ["shop.example"])
    with pytest.raises(Unreachable, match="certificate verify failed"):
        get_certificate(Authority(authority.key_file, authority.url), ["shop.example"])


def test_a_file_without_a_key(tmp_path: Path) -> None:
    (tmp_path / "key").write_text("no key")
    with pytest.raises(UsageError, match="expected a private key as PEM"):
        thumbprint(Authority(str(tmp_path / "key")))
