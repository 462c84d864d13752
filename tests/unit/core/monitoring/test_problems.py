"""The problems sent to Zabbix: none for a healthy platform, otherwise what is wrong and what to do."""

from dataclasses import replace

import pytest

from tests.support.sample_platforms import AT, make_platform, serving, sound_facts
from thems_jobs.core.edges.edges import Edge, EdgeFacts
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.monitoring.problems import PROBLEMS, ExtraStatus, describe_problems
from thems_jobs.core.monitoring.templates import build_export
from thems_jobs.core.record import Lease
from thems_jobs.core.shop.backlog import Backlog, QueuedEmails, StuckPayments

PLATFORM, NOTHING = make_platform(), ExtraStatus()


def wrong(facts: Facts, known: ExtraStatus = NOTHING) -> dict[str, str]:
    return {key: text for key, text in describe_problems(PLATFORM, facts, known).items() if text}


def test_a_healthy_platform_has_no_problems() -> None:
    assert describe_problems(PLATFORM, sound_facts(PLATFORM), ExtraStatus()).keys() == PROBLEMS.keys()
    assert not wrong(sound_facts(PLATFORM))


@pytest.mark.parametrize(
    ("holders", "message"),
    [
        ((), "lb: no VM holds the VIP"),
        (("shop-lb-1", "shop-lb-2"), "lb: shop-lb-1 and shop-lb-2 hold the VIP"),
    ],
)
def test_exactly_one_vm_must_hold_the_vip(holders: tuple[str, ...], message: str) -> None:
    assert wrong(sound_facts(PLATFORM, vip_holders=holders)) == {"addresses": message}


def test_missing_and_unhealthy_vms_are_reported_except_during_a_run() -> None:
    facts = sound_facts(PLATFORM)
    unhealthy = serving(PLATFORM, "web", 2, health="503 from the health check")
    facts = replace(facts, machines={**facts.machines, unhealthy.name: unhealthy})
    problems = wrong(facts)["machines"]
    assert "web: 1 of 2 serving: thems-jobs provision web" in problems
    assert "shop-web-2: 503 from the health check" in problems

    record = replace(facts.known_record, lease=Lease("token", "anna", AT + 60))
    assert "machines" not in describe_problems(PLATFORM, replace(facts, record=record), ExtraStatus())


def test_an_unhealthy_edge_is_reported() -> None:
    healthy = Edge("edge", "", serves=True, home_s=0.08, known=True, system="debian 13")
    seen = EdgeFacts(
        "", {"edge-us": healthy, "edge-br": replace(healthy, serves=False), "edge-in": Unknown("timed out")}
    )
    problems = wrong(sound_facts(PLATFORM).updated(seen))
    assert problems == {"machines": "edge-br is not serving: thems-jobs provision edge · edge-in timed out"}


def test_backlogs_in_the_shop_are_reported() -> None:
    known = ExtraStatus(
        vulnerabilities=["form 1.2: anybody can log in"],
        backlog=Backlog(QueuedEmails(2, AT, "no route"), StuckPayments(1, AT)),
        late_actions=3, late_since=AT, orders="No orders for 3 h.",
    )  # fmt: skip
    problems = wrong(sound_facts(PLATFORM), known)
    assert problems.keys() == {"holes", "mails", "payments", "actions", "orders"}
    assert problems["mails"].startswith("2 emails since ")
    assert "3 actions are overdue" in problems["actions"]


def test_each_problem_has_an_item_and_a_trigger() -> None:
    templates = build_export()["zabbix_export"]["templates"]
    platform = templates[-1]
    items = {item["key"]: item for item in platform["items"]}
    assert {f"thems[{key}]" for key in PROBLEMS} < items.keys()
    ids = [part["uuid"] for template in templates for item in template["items"]
           for part in (template, item, *item["triggers"])]  # fmt: skip
    assert len({*ids}) == sum(1 + 2 * len(template["items"]) for template in templates)
    assert all(len(one) == 32 and one[12] == "4" and one[16] in "89ab" for one in ids), (
        "Zabbix requires version 4 UUIDs"
    )
