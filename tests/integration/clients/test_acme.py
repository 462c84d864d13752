"""The ACME client against Pebble, Let's Encrypt's test server, which sends HTTP-01 challenges to a real HAProxy."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.balancer_lab import BalancerLab
from tests.support.pebble import ELSEWHERE, account_key, pebble
from tests.support.ports import free_port
from thems_jobs.clients.acme import compute_thumbprint, request_certificate
from thems_jobs.config.certificate_file import read_certificate
from thems_jobs.core.schema.platform import AcmeConfig
from thems_jobs.errors import StepFailed, Unreachable, UsageError

pytestmark = [pytest.mark.python313, pytest.mark.timeout(600)]  # without Debian's package, Pebble is compiled first


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AcmeConfig]:
    """An ACME CA that validates against a load balancer that has the account's thumbprint."""
    folder = tmp_path_factory.mktemp("authority")
    key_file = account_key(folder)
    (folder / "certificates").mkdir()  # empty: HTTPS does not work yet, but HTTP-01 does not need it
    balancer = BalancerLab(
        folder, balancer_https_port=free_port(), balancer_certificates=str(folder / "certificates"),
        balancer_acme_thumbprint=compute_thumbprint(AcmeConfig(str(key_file))),
    )  # fmt: skip
    balancer.start()
    with pebble(folder, key_file, "127.0.0.1", balancer.address, balancer.port) as authority:
        yield authority
    balancer.stop()


def test_a_certificate_for_all_names(authority: AcmeConfig, tmp_path: Path) -> None:
    names = ("shop.example", "www.shop.example")
    for _ in range(2):  # the second time, the account exists
        (tmp_path / "shop.pem").write_text(request_certificate(authority, names))
        certificate = read_certificate(tmp_path / "shop.pem")
        assert set(certificate.names) == set(names)
        assert certificate.began_at < certificate.ends_at


def test_a_domain_that_resolves_elsewhere_is_named(authority: AcmeConfig) -> None:
    with pytest.raises(StepFailed, match=r"elsewhere\.example: .*Each domain must resolve to this platform") as caught:
        request_certificate(authority, ["shop.example", ELSEWHERE])
    assert caught.value.reference == "acme-failed"


def test_a_ca_that_is_down_or_untrusted_is_unreachable(authority: AcmeConfig) -> None:
    with pytest.raises(Unreachable, match="no valid response"):
        request_certificate(
            AcmeConfig(authority.account_key_file, f"https://127.0.0.1:{free_port()}/dir"), ["shop.example"]
        )
    with pytest.raises(Unreachable, match="certificate verify failed"):
        request_certificate(AcmeConfig(authority.account_key_file, authority.directory_url), ["shop.example"])


def test_a_file_without_a_key(tmp_path: Path) -> None:
    (tmp_path / "key").write_text("no key")
    with pytest.raises(UsageError, match="expected a private key as PEM"):
        compute_thumbprint(AcmeConfig(str(tmp_path / "key")))
