"""`doctor` checks the SMTP relay in the way that WordPress uses it."""

from dataclasses import replace
from pathlib import Path

import pytest
import trustme

from tests.support.ports import free_port
from tests.support.smtp_relay import Relay, smtp_relay
from thems_jobs import resources
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.shop import SmtpLogin
from thems_jobs.jobs.doctor.services import check_mail

pytestmark = pytest.mark.python313


def run_check(platform: Platform) -> str:
    (check,) = check_mail(platform)
    assert not check.needed or check.ok, "the jobs do not depend on email"
    return f"{'ok' if check.ok else 'wrong'}: {check.measured}"


def test_doctor_checks_the_smtp_relay(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    port, relay, authority = free_port(), Relay(), trustme.CA()
    platform = read_platform(resources.find_resource("platforms", "lab.yaml"), {})
    shop = platform.shop
    assert shop
    platform = replace(platform, shop=replace(shop, smtp_relay=f"localhost:{port}"))
    assert "refused" in run_check(platform)
    with smtp_relay(port, relay):
        assert run_check(platform) == f"ok: localhost:{port} is reachable, encrypted."
    password, login = tmp_path / "password", SmtpLogin("shop", str(tmp_path / "password"))
    platform = replace(platform, shop=replace(shop, smtp_relay=f"localhost:{port}", smtp_login=login))
    password.write_text("secret\n")
    with smtp_relay(port, relay, authority=authority):
        assert "CERTIFICATE_VERIFY_FAILED" in run_check(platform)
        authority.cert_pem.write_to_path(str(tmp_path / "ca.pem"))
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
        assert run_check(platform) == f"ok: localhost:{port} is reachable, encrypted, login shop accepted."
        password.write_text("of last year")
        assert "wrong: " in run_check(platform)
        assert "of last year" not in run_check(platform)
