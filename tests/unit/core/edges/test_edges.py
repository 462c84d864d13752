"""Edge caches: planned steps, status messages and validation."""

from dataclasses import replace

import pytest

from tests.support.sample_platforms import make_platform, sound_facts
from thems_jobs.core.certificate import Certificate
from thems_jobs.core.edges.edges import Edge, EdgeFacts, add_edge_steps, describe_edge_state, validate
from thems_jobs.core.edges.geodns import describe_dns_records, is_dns_only
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.plan import Action, Plan, Step
from thems_jobs.core.roles.balancer import BalancerFacts
from thems_jobs.core.schema.edges import Dns, Edges, Host
from thems_jobs.core.schema.platform import Https, Platform
from thems_jobs.core.schema.shop import Administrator, ShopConfig

CERTIFICATE, OLD = (
    Certificate(("shop.example.com",), 9e9, "new", 2.0),
    Certificate(("shop.example.com",), 9e9, "old", 1.0),
)
HEALTHY = Edge("edge", "digest", True, 0.08, True, CERTIFICATE, ("0.0.0.0:443",), "debian 13")
HOSTS = {name: Host(f"203.0.113.{n}", "ssh-ed25519 AAAA") for n, name in enumerate(("us", "br"), 1)}


@pytest.fixture
def platform() -> Platform:
    shop = ShopConfig(
        "https://shop.example.com", "site.yaml", "key", Administrator("anna", "a@example.com", "p"), "folder"
    )
    made = make_platform()
    https = replace(made.balancing, https=Https(certificate_file="certificate"))
    return replace(made, shop=shop, balancing=https, edges=Edges(HOSTS))


def seen(platform: Platform, **edges: Edge | Unknown) -> Facts:
    facts = sound_facts(platform)
    held = replace(facts.get(BalancerFacts), certificates={"": CERTIFICATE})
    return facts.updated(held, EdgeFacts("digest", {"us": HEALTHY, "br": HEALTHY, **edges}))


def test_edges_are_configured_one_at_a_time_after_the_load_balancers(platform: Platform) -> None:
    new = Edge(system="debian 12")
    home = Plan((Step(Action.CONVERGE, "shop-lb-1"), Step(Action.CONVERGE, "shop-web-1")))
    plan = add_edge_steps(platform, seen(platform, us=new, br=replace(HEALTHY, certificate=OLD)), home)
    assert [step.key for step in plan.steps[2:]] == ["converge us", "issue-certificate us", "issue-certificate br"]
    assert [step.after for step in plan.steps[2:]] == [
        {"converge shop-lb-1"}, {"converge us"}, {"issue-certificate us"},
    ]  # fmt: skip
    assert add_edge_steps(platform, seen(platform), Plan()) == Plan()


@pytest.mark.parametrize(
    ("edge", "why"),
    [
        (Unknown("is unreachable: timed out."), "is unreachable: timed out"),
        (replace(HEALTHY, role="web"), "has the role web and was skipped"),
        (Edge(others=("0.0.0.0:80",), system="debian 12"), "has a service listening on 0.0.0.0:80 and was skipped"),
        (Edge(system="ubuntu 24.04"), "runs ubuntu 24.04 and was skipped: an edge needs Debian 12"),
    ],
)
def test_an_unsuitable_host_is_skipped_and_the_other_edges_continue(
    platform: Platform, edge: Edge | Unknown, why: str
) -> None:
    plan = add_edge_steps(platform, seen(platform, us=edge, br=replace(HEALTHY, serves=False)), Plan())
    assert [step.key for step in plan.steps] == ["converge br"]
    assert [warning for warning in plan.warnings if warning.startswith(f"us {why}")]
    assert describe_edge_state(edge)[0].startswith(why)


def test_a_renewed_certificate_goes_from_the_balancers_to_the_edges_under_one_approval(platform: Platform) -> None:
    renewal = Plan((Step(Action.ISSUE_CERTIFICATE, "shop-lb-1"),))
    plan = add_edge_steps(platform, seen(platform, br=Edge(system="debian 12")), renewal, [Action.ISSUE_CERTIFICATE])
    assert [step.key for step in plan.steps] == ["issue-certificate shop-lb-1", "issue-certificate us"]
    assert plan.steps[1].after == {"issue-certificate shop-lb-1"}


def test_the_state_of_an_edge_is_described() -> None:
    assert describe_edge_state(HEALTHY) == ("is serving; the origin responds within 0.08 s", True)
    assert "cannot reach the origin" in describe_edge_state(replace(HEALTHY, home_s=None))[0]
    assert "balancing.trusted_proxies" in describe_edge_state(replace(HEALTHY, known=False))[0]
    assert "not configured yet" in describe_edge_state(Edge(system="debian 12"))[0]


def test_the_required_dns_records_are_listed_exactly(platform: Platform) -> None:
    hosts = {"us": replace(HOSTS["us"], countries=("US", "CA")), "br": HOSTS["br"]}
    by_country = replace(platform, edges=Edges(hosts))
    assert describe_dns_records(by_country, "us", "198.51.100.1") == (
        "At your DNS provider, make shop.example.com resolve to 203.0.113.1 for clients from US, CA, and to "
        "198.51.100.1 for all others."
    )
    assert "docs/how-to/edge-caches.md" in describe_dns_records(by_country, "br", "198.51.100.1")
    themselves = replace(platform, edges=Edges(hosts, dns=Dns("example.com", "countries.mmdb")))
    assert validate(themselves) == []
    assert describe_dns_records(themselves, "us", "198.51.100.1") == (
        "At your DNS provider, create us.example.com A 203.0.113.1, br.example.com A 203.0.113.2; "
        "and for shop.example.com only NS us.example.com and NS br.example.com."
    )
    assert [is_dns_only(themselves, name) for name in hosts] == [False, True]


def test_geodns_needs_two_edges_and_a_domain_other_than_the_shop_s(platform: Platform) -> None:
    alone = Edges({"us": replace(HOSTS["us"], countries=("usa",))}, dns=Dns("shop.example.com", "countries.mmdb"))
    found = [error.path for error in validate(replace(platform, edges=alone))]
    assert found == ["edges.hosts.us.countries", "edges.hosts", "edges.dns.domain"]


def test_validation_errors_name_the_invalid_edge_settings(platform: Platform) -> None:
    assert validate(platform) == []
    assert validate(make_platform()) == []
    wrong = Edges({"shop-web-1": Host("us.example.com", "AAAA")}, "home", 1)
    found = validate(replace(platform, edges=wrong, balancing=replace(platform.balancing, https=None)))
    assert [error.path for error in found] == [
        "edges", "edges.hosts.shop-web-1.address", "edges.hosts.shop-web-1.host_key", "edges.hosts.shop-web-1",
        "edges.origin", "edges.cache_gib",
    ]  # fmt: skip


def test_an_upgrade_that_was_interrupted_before_the_reboot_is_finished(platform: Platform) -> None:
    facts = seen(platform, us=replace(HEALTHY, needs_reboot=True))
    assert [step.key for step in add_edge_steps(platform, facts, Plan(), [Action.UPGRADE]).steps] == ["upgrade us"]
    assert add_edge_steps(platform, facts, Plan()) == Plan(), "provision reboots nothing"
