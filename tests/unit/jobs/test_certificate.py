"""The public TLS certificate: errors in its file, and expiry warnings."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
import trustme
from rich.console import Group
from rich.text import Text

from tests.support.fact_builders import seeing
from tests.support.sample_platforms import AT, make_platform, sound_facts
from thems_jobs.config.certificate_file import read_certificate
from thems_jobs.core.certificate import Certificate, certificates_due, find_source
from thems_jobs.core.facts import BackendList, Unknown
from thems_jobs.core.plan import Plan
from thems_jobs.core.planners.failover import drop_certificate_warning
from thems_jobs.core.planners.first_day import plan_all
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.roles.balancer import NO_CERTIFICATE
from thems_jobs.core.schema.platform import AcmeConfig, Https
from thems_jobs.errors import UsageError
from thems_jobs.jobs import certificate as job
from thems_jobs.output.status import render_status

AUTHORITY = trustme.CA()
END = datetime.now(UTC).replace(microsecond=0) + timedelta(days=60)
ISSUED = AUTHORITY.issue_cert("shop.example.com", "*.example.org", not_after=END)
CHAIN, KEY = b"".join(part.bytes() for part in ISSUED.cert_chain_pems), ISSUED.private_key_pem.bytes()


def test_a_certificate_is_read_in_either_order(tmp_path: Path) -> None:
    (tmp_path / "first.pem").write_bytes(CHAIN + KEY)
    (tmp_path / "last.pem").write_bytes(KEY + CHAIN)
    certificate = read_certificate(tmp_path / "first.pem")
    assert certificate == read_certificate(tmp_path / "last.pem")
    assert (certificate.names, certificate.ends_at) == (("shop.example.com", "*.example.org"), END.timestamp())
    assert certificate.covers("www.example.org")
    assert not certificate.covers("example.org")
    assert not certificate.covers("a.b.example.org")


@pytest.mark.parametrize(
    ("content", "sentence"),
    [
        (CHAIN, "expected PEM with a certificate .* its chain and an unencrypted key"),
        (KEY, "expected PEM with a certificate that has subject alternative names"),
        (CHAIN + AUTHORITY.issue_cert("other").private_key_pem.bytes(), "the private key belongs to another"),
    ],
)
def test_a_file_that_haproxy_cannot_use_is_refused(tmp_path: Path, content: bytes, sentence: str) -> None:
    (tmp_path / "shop.pem").write_bytes(content)
    with pytest.raises(UsageError, match=sentence) as caught:
        read_certificate(tmp_path / "shop.pem")
    assert "PRIVATE KEY-" not in str(caught.value)


@pytest.mark.parametrize(("days", "words"), [(15, ""), (13, "expires in 13 days, on "), (-1, "browsers reject it")])
def test_every_run_warns_before_expiry(days: int, words: str) -> None:
    platform = make_platform()
    platform = replace(platform, balancing=replace(platform.balancing, https=Https("certificate.pem")))
    facts = sound_facts(platform)
    certificate = Certificate(("shop.example.com",), facts.at + days * 86400 + 60, "d")
    plan = plan_tiers(platform, seeing(facts, certificates={"": certificate}), {})
    assert len(plan.warnings) == bool(words)
    assert words in "".join(plan.warnings)


def test_before_the_first_certificate_every_run_says_how_to_get_it() -> None:
    platform = make_platform()
    platform = replace(platform, balancing=replace(platform.balancing, https=Https(acme=AcmeConfig("key"))))
    facts = seeing(sound_facts(platform), certificates={"shop-balancer-1": None})
    assert NO_CERTIFICATE in plan_tiers(platform, facts, {}).warnings
    assert NO_CERTIFICATE not in drop_certificate_warning(plan_tiers(platform, facts, {})).warnings


@pytest.mark.parametrize("is_drill", [False, True])
def test_a_drill_plans_a_self_signed_certificate_and_leaves_dns_alone(is_drill: bool) -> None:
    platform = make_platform()
    platform = replace(platform, balancing=replace(platform.balancing, https=Https(acme=AcmeConfig("key"))))
    facts = seeing(sound_facts(platform), certificates={"shop-lb-1": None})
    plan = plan_all(platform, facts, Plan(), lambda _: Plan(), "", is_drill)
    assert {"self-signed" in change.why for change in plan.changes if change.kind == "certify"} == {is_drill}
    assert ("must lead to" in " ".join(plan.notes)) is not is_drill


def test_renewal_is_due_before_expiry_and_for_missing_domains() -> None:
    day, names = 86400, ("shop.example.com", "www.example.com")
    fresh = Certificate(names, 90 * day, "new", 0)
    assert certificates_due({"a": fresh, "b": fresh}, names, 59 * day) == {}
    assert certificates_due({"a": fresh}, names, 61 * day) == {"a": "its certificate expires in 29 days"}
    old = Certificate(names, 80 * day, "old", -10 * day)
    assert certificates_due({"a": fresh, "b": old, "c": None}, names, 0) == {
        "b": "another load balancer has a newer certificate", "c": "it has no certificate"
    }  # fmt: skip
    assert certificates_due({"a": fresh}, (*names, "m.example.com"), 0) == {
        "a": "its certificate does not cover m.example.com"
    }
    assert find_source({"a": old, "b": fresh, "c": None}, names, 0) == "b"
    assert find_source({"a": replace(fresh, is_loaded=False)}, names, 61 * day) is None


@pytest.mark.parametrize(("days", "style"), [(20, ""), (10, "yellow"), (2, "bold red")])
def test_status_shows_the_expiry(days: int, style: str) -> None:
    platform = make_platform()
    platform = replace(platform, balancing=replace(platform.balancing, https=Https("certificate.pem")))
    facts = sound_facts(platform)
    held = {"": Certificate(("shop.example.com",), facts.at + days * 86400, "d")}
    view = render_status(platform, seeing(facts, certificates=held), Plan(), {})
    assert isinstance(view, Group)
    (line,) = [part for part in view.renderables if "the certificate for shop.example.com expires on" in str(part)]
    assert isinstance(line, Text)
    assert str(line.style) == style


def plan_renewal(https: Https, **changes: Any) -> Plan:
    platform = make_platform()
    platform = replace(platform, balancing=replace(platform.balancing, https=https))
    return job.plan(platform, sound_facts(platform, **changes))


@pytest.mark.parametrize(("days", "references"), [(3, []), (2, ["certificate-expiring"])])
def test_a_certificate_file_is_refused_shortly_before_it_expires(days: int, references: list[str]) -> None:
    held = {"": Certificate(("shop.example.com",), AT + days * 86400, "d")}
    plan = plan_renewal(Https("certificate.pem"), certificates=held)
    assert ([refusal.reference for refusal in plan.refusals], plan.steps) == (references, ())


def test_acme_needs_one_reachable_load_balancer_and_warns_of_the_others() -> None:
    https, views = Https(acme=AcmeConfig("key")), {"shop-lb-1": BackendList({}, "1"), "shop-lb-2": Unknown("no route")}
    assert [refusal.reference for refusal in plan_renewal(https, serving={}).refusals] == ["no-balancer"]
    plan = plan_renewal(https, serving=views, certificates={"shop-lb-1": None})
    assert ([step.target for step in plan.steps], plan.refusals) == (["shop-lb-1"], ())
    assert [line.split()[0] for line in plan.warnings if "unreachable" in line] == ["shop-lb-2"]


def test_without_a_load_balancer_the_expiry_is_unknown() -> None:
    platform = make_platform()
    platform = replace(platform, balancing=replace(platform.balancing, https=Https("certificate.pem")))
    assert "the expiry is unknown" in job.plan(platform, seeing(sound_facts(platform), certificates={})).finding
