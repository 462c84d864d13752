"""What edges need, and what is said of those that cannot have it."""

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
from thems_jobs.core.schema.platform import Administrator, Https, Platform, ShopConfig

CERTIFICATE, OLD = (
    Certificate(("shop.example.com",), 9e9, "new", 2.0),
    Certificate(("shop.example.com",), 9e9, "old", 1.0),
)
WELL = Edge("edge", "as it should be", True, 0.08, True, CERTIFICATE, ("0.0.0.0:443",), "debian 13")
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
    return facts.updated(held, EdgeFacts("as it should be", {"us": WELL, "br": WELL, **edges}))


def test_one_edge_after_the_other_is_made_and_the_balancers_know_them_first(platform: Platform) -> None:
    new = Edge(system="debian 12")
    home = Plan((Step(Action.CONVERGE, "shop-lb-1"), Step(Action.CONVERGE, "shop-web-1")))
    plan = add_edge_steps(platform, seen(platform, us=new, br=replace(WELL, certificate=OLD)), home)
    assert [step.key for step in plan.steps[2:]] == ["converge us", "certify us", "certify br"]
    assert [step.after for step in plan.steps[2:]] == [
        {"converge shop-lb-1"}, {"converge us"}, {"certify us"},
    ]  # fmt: skip
    assert add_edge_steps(platform, seen(platform), Plan()) == Plan()


@pytest.mark.parametrize(
    ("edge", "why"),
    [
        (Unknown("cannot be asked: no answer."), "cannot be asked: no answer"),
        (replace(WELL, role="web"), "is a machine with role web, and was left alone"),
        (Edge(others=("0.0.0.0:80",), system="debian 12"), "has a program at 0.0.0.0:80, and was left alone"),
        (Edge(system="ubuntu 24.04"), "has ubuntu 24.04, and was left alone: an edge needs Debian 12"),
    ],
)
def test_a_machine_that_is_no_edge_is_left_alone_and_the_others_go_on(
    platform: Platform, edge: Edge | Unknown, why: str
) -> None:
    plan = add_edge_steps(platform, seen(platform, us=edge, br=replace(WELL, serves=False)), Plan())
    assert [step.key for step in plan.steps] == ["converge br"]
    assert [warning for warning in plan.warnings if warning.startswith(f"us {why}")]
    assert describe_edge_state(edge)[0].startswith(why)


def test_a_renewed_certificate_goes_from_the_balancers_to_the_edges_under_one_approval(platform: Platform) -> None:
    renewal = Plan((Step(Action.CERTIFY, "shop-lb-1"),))
    plan = add_edge_steps(platform, seen(platform, br=Edge(system="debian 12")), renewal, [Action.CERTIFY])
    assert [step.key for step in plan.steps] == ["certify shop-lb-1", "certify us"]
    assert plan.steps[1].after == {"certify shop-lb-1"}


def test_what_an_edge_does_is_said() -> None:
    assert describe_edge_state(WELL) == ("serves, and home answers it within 0.08 s", True)
    assert "does not reach home" in describe_edge_state(replace(WELL, home_s=None))[0]
    assert "balancing.in_front" in describe_edge_state(replace(WELL, known=False))[0]
    assert "no edge yet" in describe_edge_state(Edge(system="debian 12"))[0]


def test_what_to_enter_at_a_dns_provider_is_said_word_for_word(platform: Platform) -> None:
    hosts = {"us": replace(HOSTS["us"], countries=("US", "CA")), "br": HOSTS["br"]}
    by_country = replace(platform, edges=Edges(hosts))
    assert describe_dns_records(by_country, "us", "198.51.100.1") == (
        "At your DNS provider, have shop.example.com lead to 203.0.113.1 for visitors from US, CA, and to 198.51.100.1 "
        "for all others."
    )
    assert "docs/edges.md" in describe_dns_records(by_country, "br", "198.51.100.1")
    themselves = replace(platform, edges=Edges(hosts, dns=Dns("example.com", "countries.mmdb")))
    assert validate(themselves) == []
    assert describe_dns_records(themselves, "us", "198.51.100.1") == (
        "At your DNS provider, enter us.example.com A 203.0.113.1, br.example.com A 203.0.113.2; "
        "and for shop.example.com nothing but NS us.example.com and NS br.example.com."
    )
    assert [is_dns_only(themselves, name) for name in hosts] == [False, True]


def test_whoever_answers_for_names_is_not_alone_and_has_one(platform: Platform) -> None:
    alone = Edges({"us": replace(HOSTS["us"], countries=("usa",))}, dns=Dns("shop.example.com", "countries.mmdb"))
    found = [mistake.path for mistake in validate(replace(platform, edges=alone))]
    assert found == ["edges.hosts.us.countries", "edges.hosts", "edges.dns.domain"]


def test_mistakes_about_edges_are_named(platform: Platform) -> None:
    assert validate(platform) == []
    assert validate(make_platform()) == []
    wrong = Edges({"shop-web-1": Host("us.example.com", "AAAA")}, "home", 1)
    found = validate(replace(platform, edges=wrong, balancing=replace(platform.balancing, https=None)))
    assert [mistake.path for mistake in found] == [
        "edges", "edges.hosts.shop-web-1.address", "edges.hosts.shop-web-1.host_key", "edges.hosts.shop-web-1",
        "edges.home", "edges.disk_gib",
    ]  # fmt: skip
